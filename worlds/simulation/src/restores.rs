//! Restores a majority from a snapshot while the other members keep their old data.
//!
//! The operator saves a snapshot, and the cluster goes on. Then a majority is restored with the same names and token, all
//! at once or one member after the other. Meanwhile each other member is running, paused, cut off or down. It returns
//! before or after the restored members have begun to serve. Half of the seeds restore a second time, from a new snapshot
//! or from the same one.
//!
//! A restore loses the writes after its snapshot, so it starts a new history. From then on:
//!
//! - Every linearizable read, through any member, returns the snapshot and all writes that were acknowledged since.
//! - The restored members serve, and none of them exits.
//! - The old members exit, and serve again once they are restored too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Env as _, Purpose, Stream, Transport as _, seeded};
use tribunal_history::{Event, NodeId, Value};
use tribunal_proto::etcdserverpb::{PutRequest, RangeRequest};
use tribunal_simulation::{Crash, Cut, DiskImage, Host, Settings, Simulation};
use tribunal_store::defect::Defects;
use tribunal_store::kv::Kv;
use tribunal_workload::{Access, Call, Client as _, Response};
use tribunal_world::World as _;

use super::lifecycle::Lifecycle;
use super::scenario_history::ScenarioHistory;
use super::{SimClient, SimulatedCluster, SimulationWorld, initial_member_id, swarm, wire};

/// Timeout of a client's request.
const PATIENCE: Duration = Duration::from_secs(2);

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The time within which a member must serve or exit: many elections, on links that lose messages.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);

/// Rounds of requests through all members after the old ones have returned.
const ROUNDS: usize = 4;

/// Limit on virtual time, far longer than a seed takes.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

/// The result of one seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The first violation: a wrong read, a member that does not serve or does not exit, an exit or a panic.
    pub violation: Option<String>,
    /// How often each situation occurred, by name.
    pub counters: BTreeMap<String, u64>,
    /// Number of acknowledged writes.
    pub written: u64,
    /// Duration in virtual time.
    pub lasted: Duration,
    /// Hash of all events.
    pub hash: u128,
}

/// What an old member does while the others are restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    Running,
    Paused,
    CutOff,
    Down,
}

impl Absence {
    const ALL: [Self; 4] = [Self::Running, Self::Paused, Self::CutOff, Self::Down];

    fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::CutOff => "cut-off",
            Self::Down => "down",
        }
    }
}

/// A guarantee that the store did not keep.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("a linearizable read through {node} lacks {key}, which the restored cluster must have")]
    MissingKey { node: NodeId, key: String },
    #[error("a linearizable read through {node} returned {key}, which only the cluster before the restore had")]
    ForeignKey { node: NodeId, key: String },
    #[error("{0} served no write and read within {SETTLES_WITHIN:?}")]
    NoService(NodeId),
    #[error("{0} still ran with its old data {SETTLES_WITHIN:?} after the restore")]
    OldMemberRuns(NodeId),
    #[error("{0}")]
    Exit(String),
}

/// Runs a seed, and returns its outcome with the events.
///
/// # Errors
/// Returns a human-readable error if the cluster did not start or the simulation stopped.
pub fn run(seed: u64, defects: Defects) -> Result<(Outcome, Vec<Event>), String> {
    let stream = Stream {
        purpose: Purpose::Nemesis,
        a: 0,
        b: 0,
    };
    let mut rng = seeded(seed, 0, stream);
    let cluster = SimulatedCluster {
        nodes: if rng.random_ratio(1, 4) { 5 } else { 3 },
        spares: 0,
        heartbeat: Duration::from_millis(200),
        election: Duration::from_secs(1),
        defects,
        weather: swarm::environment(seed),
    };

    let mut simulation = Simulation::new(Settings {
        seed,
        forget_evidence: true,
        ..Settings::default()
    });
    let simulator = simulation.world();
    let history = ScenarioHistory::new(&simulator);
    let world = SimulationWorld::boot(&simulator, &cluster, history.clone(), None);

    let clients = world.nodes().into_iter();
    let clients = clients.map(|node| (node, world.client(node.0.into(), node).1));
    let mut scenario = RestoreScenario {
        world: &world,
        history: &history,
        rng,
        clients: clients.collect(),
        outdated: BTreeSet::new(),
        required: BTreeSet::new(),
        allowed: BTreeSet::new(),
        attempts: 0,
        outcome: Outcome::default(),
    };
    let ended = simulation.run_until(TIME_LIMIT, async {
        world.ready().await?;
        Ok::<_, String>(scenario.run().await)
    });
    let checked = ended.map_err(|error| error.to_string())??;

    let panic = simulator.findings().0.first().map(ToString::to_string);
    let outcome = Outcome {
        violation: panic.or(checked.err().map(|violation| violation.to_string())),
        lasted: simulator.now(),
        hash: simulation.digest().hash,
        ..scenario.outcome
    };
    Ok((outcome, history.take_events()))
}

/// The operator and the clients of one seed. Each write has a key of its own.
struct RestoreScenario<'a> {
    world: &'a SimulationWorld,
    history: &'a ScenarioHistory,
    rng: ChaCha8Rng,
    clients: BTreeMap<NodeId, SimClient>,
    /// The members with data from before the last restore.
    outdated: BTreeSet<NodeId>,
    /// The keys that every linearizable read must return.
    required: BTreeSet<Bytes>,
    /// The keys that it may return: also those of indeterminate writes.
    allowed: BTreeSet<Bytes>,
    attempts: u64,
    outcome: Outcome,
}

impl RestoreScenario<'_> {
    async fn run(&mut self) -> Result<(), Violation> {
        let mut last_snapshot = None;
        for _ in 0..self.rng.random_range(1..=2) {
            self.change_leader().await?;
            // A member that has never met the first restore of a snapshot could not tell it from the second one.
            let is_repeated = self.outdated.is_empty() && self.rng.random_ratio(2, 3);
            let snapshot = match last_snapshot.take().filter(|_| is_repeated) {
                Some(snapshot) => {
                    self.count("snapshots-restored-twice");
                    snapshot
                }
                None => self.save_snapshot().await?,
            };
            self.serve_through_current_members().await?;

            self.restore_majority(&snapshot).await?;
            if self.rng.random_ratio(3, 4) {
                for node in self.outdated.clone() {
                    self.restore(node, &snapshot).await;
                    self.world.lifecycles.restart(node);
                }
                self.serve_through_current_members().await?;
            }
            last_snapshot = Some(snapshot);
        }
        Ok(())
    }

    /// Restarts up to two leaders, so that the cluster's term is higher than that of a restored one.
    async fn change_leader(&mut self) -> Result<(), Violation> {
        for _ in 0..self.rng.random_range(0..=2) {
            self.serve_through_current_members().await?;
            if let Some(leader) = self.world.lifecycles.leader() {
                self.cut_power(leader);
            }
        }
        Ok(())
    }

    async fn save_snapshot(&mut self) -> Result<Kv, Violation> {
        let node = self.current_members()[0];
        let deadline = self.world.simulator.now() + SETTLES_WITHIN;
        loop {
            self.serve_through(node).await?;
            let transport = self.world.env.transport();
            let saved = transport.call(initial_member_id(node), wire::SAVE_SNAPSHOT, Bytes::new(), PATIENCE);
            if saved.await.is_ok()
                && let Some(snapshot) = self.world.lifecycles.take_saved_snapshot()
            {
                return Ok(snapshot);
            }
            self.pause_until(deadline, Violation::NoService(node)).await?;
        }
    }

    /// Restores a majority, lets the other members return, and checks the cluster until they have exited.
    async fn restore_majority(&mut self, snapshot: &Kv) -> Result<(), Violation> {
        let world = self.world;
        let lifecycles = &world.lifecycles;
        let mut nodes = self.world.nodes();
        nodes.shuffle(&mut self.rng);
        // An old leader is the most dangerous survivor.
        let leader = lifecycles.leader().filter(|_| self.rng.random_ratio(2, 3));
        nodes.sort_by_key(|node| Some(*node) == leader);
        let (majority, old) = nodes.split_at(nodes.len() / 2 + 1);

        self.count("restores");
        self.outdated.extend(&nodes);
        for &node in old {
            self.begin_absence(node);
        }
        if self.rng.random_ratio(1, 2) {
            for &node in majority {
                lifecycles.crash(node, Crash::PROCESS, "it is to be restored");
            }
        }
        for &node in majority {
            self.restore(node, snapshot).await;
            lifecycles.restart(node);
            let pause = Duration::from_millis(self.rng.random_range(0..4_000));
            self.world.simulator.sleep(pause).await;
        }

        let saved = snapshot.range(&all_keys()).unwrap_or_default();
        self.required = saved.kvs.into_iter().map(|kv| kv.key).collect();
        self.allowed = self.required.clone();
        if self.rng.random_ratio(2, 3) {
            self.serve_through_current_members().await?;
        }
        if self.rng.random_ratio(1, 3) {
            self.cut_power(majority[0]);
        }

        self.world.simulator.heal_all();
        for &node in old {
            lifecycles.resume(node);
            lifecycles.restart(node);
        }
        for _ in 0..ROUNDS {
            for &node in nodes.iter().rev() {
                self.read(node).await?;
                self.write(node).await;
            }
        }
        self.serve_through_current_members().await?;
        self.wait_for_exits(old).await
    }

    fn begin_absence(&mut self, node: NodeId) {
        let absence = Absence::ALL.choose(&mut self.rng).copied().unwrap_or(Absence::Running);
        self.count(&format!("old-members-{}", absence.name()));
        match absence {
            Absence::Running => {}
            Absence::Paused => drop(self.world.lifecycles.pause(node)),
            Absence::Down => drop(
                self.world
                    .lifecycles
                    .crash(node, Crash::PROCESS, "it misses the restore"),
            ),
            Absence::CutOff => {
                for other in self.world.nodes().into_iter().filter(|other| *other != node) {
                    self.world
                        .simulator
                        .cut(Host::Node(node), Host::Node(other), Cut::Silent);
                    self.world
                        .simulator
                        .cut(Host::Node(other), Host::Node(node), Cut::Silent);
                }
            }
        }
    }

    /// Replaces a member's directory with one that is restored from a snapshot. The member is down afterward.
    async fn restore(&mut self, node: NodeId, snapshot: &Kv) {
        let lifecycles = &self.world.lifecycles;
        lifecycles.crash(node, Crash::PROCESS, "it is to be restored");
        self.world.simulator.replace_disk(node, DiskImage::default());
        lifecycles.request_restore(node, snapshot.clone());
        lifecycles.restart(node);
        while matches!(lifecycles.lifecycle(node), Some(Lifecycle::Up { is_ready: false, .. })) {
            self.world.simulator.sleep(RETRY_PAUSE).await;
        }
        lifecycles.crash(node, Crash::PROCESS, "its restore is complete");
        self.outdated.remove(&node);
    }

    fn cut_power(&self, node: NodeId) {
        self.world.lifecycles.crash(node, Crash::REBOOT, "its power was cut");
        self.world.lifecycles.restart(node);
    }

    async fn wait_for_exits(&self, old: &[NodeId]) -> Result<(), Violation> {
        let deadline = self.world.simulator.now() + SETTLES_WITHIN;
        while let Some(node) = old.iter().find(|node| self.world.simulator.is_up(**node)) {
            self.pause_until(deadline, Violation::OldMemberRuns(*node)).await?;
        }
        Ok(())
    }

    async fn serve_through_current_members(&mut self) -> Result<(), Violation> {
        for node in self.current_members() {
            self.serve_through(node).await?;
        }
        Ok(())
    }

    /// Waits until a member acknowledges a write and serves a read.
    async fn serve_through(&mut self, node: NodeId) -> Result<(), Violation> {
        let deadline = self.world.simulator.now() + SETTLES_WITHIN;
        while !(self.write(node).await && self.read(node).await?) {
            self.pause_until(deadline, Violation::NoService(node)).await?;
        }
        Ok(())
    }

    /// Pauses before the next attempt. Fails if a member of the current cluster has exited, or at the deadline.
    async fn pause_until(&self, deadline: Duration, late: Violation) -> Result<(), Violation> {
        let exits = self.world.crashes();
        if let Some(exit) = exits.iter().find(|exit| !self.outdated.contains(&exit.process().0)) {
            let node = exit.process().0;
            return Err(Violation::Exit(format!("{node} exited unexpectedly: {}", exit.cause())));
        }
        if self.world.simulator.now() >= deadline {
            return Err(late);
        }
        self.world.simulator.sleep(RETRY_PAUSE).await;
        Ok(())
    }

    /// Writes a new key, and returns true if that was acknowledged.
    async fn write(&mut self, node: NodeId) -> bool {
        self.attempts += 1;
        let name = format!("k{}", self.attempts);
        let key = Bytes::from(name.clone());
        self.allowed.insert(key.clone());

        let request = PutRequest {
            key: key.clone(),
            ..PutRequest::default()
        };
        let input = Value::map([("key", name.as_str().into())]);
        let is_acknowledged = self.call(node, Call::Put(request), input).await.is_some();
        if is_acknowledged {
            self.required.insert(key);
            self.outcome.written += 1;
        }
        is_acknowledged
    }

    /// Reads and checks all keys. Returns false if there was no result.
    async fn read(&mut self, node: NodeId) -> Result<bool, Violation> {
        let Some(Response::Range(range)) = self.call(node, Call::Range(all_keys()), Value::Null).await else {
            return Ok(false);
        };

        let found: BTreeSet<Bytes> = range.kvs.into_iter().map(|kv| kv.key).collect();
        if let Some(key) = found.difference(&self.allowed).next().map(key_name) {
            return Err(Violation::ForeignKey { node, key });
        }
        if let Some(key) = self.required.difference(&found).next().map(key_name) {
            return Err(Violation::MissingKey { node, key });
        }
        self.required = found;
        Ok(true)
    }

    /// Sends a put or a range, and records it in the history.
    async fn call(&mut self, node: NodeId, call: Call, input: Value) -> Option<Response> {
        let client = self.clients.get_mut(&node)?;
        client.connect(PATIENCE).await.ok()?;

        let (function, access) = match call {
            Call::Range(_) => ("list", Access::Read),
            _ => ("write", Access::Write),
        };
        self.history.invoked(node, function, input);
        let result = client.call(call, PATIENCE).await;
        let output = |response: &Response| match response {
            Response::Range(range) => {
                Value::List(range.kvs.iter().map(|kv| key_name(&kv.key).as_str().into()).collect())
            }
            _ => Value::Null,
        };
        self.history.completed(node, access, result.as_ref().map(output));
        result.ok()
    }

    fn current_members(&self) -> Vec<NodeId> {
        let nodes = self.world.nodes().into_iter();
        nodes.filter(|node| !self.outdated.contains(node)).collect()
    }

    fn count(&mut self, what: &str) {
        *self.outcome.counters.entry(what.to_owned()).or_default() += 1;
    }
}

fn all_keys() -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    }
}

fn key_name(key: &Bytes) -> String {
    String::from_utf8_lossy(key).into_owned()
}

#[cfg(test)]
mod tests {
    use tribunal_store::defect::Defect;

    use super::*;

    #[test]
    fn restored_cluster_ignores_old_members() {
        // Each kind of absence, a restore, and a repeated one.
        let situations = Absence::ALL.len() + 2;
        let mut seen = BTreeSet::new();
        let covers_all = (1..=40).any(|seed| {
            let (outcome, _) = run(seed, Defects::new()).expect("runs");
            assert_eq!(outcome.violation, None, "seed {seed}");
            seen.extend(outcome.counters.into_keys());
            seen.len() == situations
        });
        assert!(covers_all, "{seen:?}");
    }

    #[test]
    fn finds_old_cluster_obeyed_defect() {
        let reads_old_data = |seed| {
            let (outcome, _) = run(seed, [Defect::OldClusterObeyed].into()).expect("runs");
            outcome.violation.is_some_and(|text| text.contains("linearizable read"))
        };
        assert!((1..=40).any(reads_old_data));
    }

    #[test]
    fn seed_determines_outcome() {
        assert_eq!(run(3, Defects::new()), run(3, Defects::new()));
    }
}
