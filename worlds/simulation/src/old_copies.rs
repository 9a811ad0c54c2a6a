//! Restores whole data directories from older copies, on any number of members.
//!
//! Each node is copied at a different moment, with writes in between. Then some nodes get their copies back: after all
//! were killed, or one after the other while the rest continues. Acknowledged writes may be lost permanently, since no
//! store can keep data that a majority has lost, so the history is not checked. Instead, all members that response
//! linearizable reads must give the same answers, and a member that cannot continue with the others must stop.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{Environment, Event, NodeId};
use tribunal_proto::etcdserverpb::{PutRequest, RangeRequest};
use tribunal_simulation::{Crash, DiskImage, Settings, Simulation};
use tribunal_store::defect::Defects;
use tribunal_workload::{Call, Client as _, Response};
use tribunal_world::World as _;

use super::scenario_history::ScenarioHistory;
use super::{SimClient, SimulatedCluster, SimulationWorld, swarm};

/// The result of one seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Nodes whose directories were replaced by older copies.
    pub restored: Vec<NodeId>,
    /// A sentence for each node that exited after its start.
    pub stopped: Vec<String>,
    /// Panics of the store, and other behaviour that is never allowed in a simulation.
    pub findings: Vec<String>,
    /// The final answer of each node: its keys, and the revision that wrote each. Nodes that do not serve requests are
    /// missing.
    pub answers: BTreeMap<NodeId, BTreeMap<Vec<u8>, i64>>,
    /// Number of acknowledged writes.
    pub written: u64,
    /// Duration in virtual time.
    pub lasted: Duration,
    /// Hash of all events.
    pub hash: u128,
}

impl Outcome {
    /// Returns whether all members that response agree.
    pub fn agrees(&self) -> bool {
        let mut answers = self.answers.values();
        let first = answers.next();
        answers.all(|other| Some(other) == first)
    }
}

/// Time to settle: longer than elections and starts take.
const SETTLES: Duration = Duration::from_secs(10);

/// Timeout of a client's request.
const PATIENCE: Duration = Duration::from_secs(2);

/// Limit on virtual time, far longer than a seed takes.
const TIME_LIMIT: Duration = Duration::from_secs(1_200);

/// Runs a seed, and returns its outcome with the events of the nodes.
///
/// # Errors
/// Returns a human-readable error if the cluster did not start or the simulation stopped.
pub fn run(seed: u64, defects: Defects) -> Result<(Outcome, Vec<Event>), String> {
    let mut simulation = Simulation::new(Settings {
        seed,
        forget_evidence: true,
        ..Settings::default()
    });
    let stream = Stream {
        purpose: Purpose::Nemesis,
        a: 0,
        b: 0,
    };
    let mut rng = seeded(seed, 0, stream);
    let cluster = SimulatedCluster {
        nodes: if rng.random_ratio(1, 4) { 5 } else { 3 },
        spares: 0,
        heartbeat: Duration::from_millis(100),
        election: Duration::from_millis(1000),
        defects,
        weather: Environment {
            // In every third seed the copies have snapshots and short logs.
            snapshot_count: if rng.random_ratio(1, 3) { 15 } else { 100_000 },
            entries_kept: 3,
            ..swarm::calm()
        },
    };
    let simulator = simulation.world();
    let history = ScenarioHistory::new(&simulator);
    let world = SimulationWorld::boot(&simulator, &cluster, history.clone(), None);
    let ended = simulation.run_until(TIME_LIMIT, run_scenario(&world, &mut rng));
    let outcome = ended.map_err(|error| error.to_string())??;
    let findings = simulator.findings().0;
    let outcome = Outcome {
        findings: findings.iter().map(ToString::to_string).collect(),
        lasted: simulator.now(),
        hash: simulation.digest().hash,
        ..outcome
    };
    Ok((outcome, history.take_events()))
}

async fn run_scenario(world: &SimulationWorld, rng: &mut ChaCha8Rng) -> Result<Outcome, String> {
    world.ready().await?;
    let simulator = &world.simulator;
    let mut nodes = world.nodes();
    let clients = (1..).zip(&nodes).map(|(number, node)| world.client(number, *node).1);
    let mut writer = Writer {
        clients: clients.collect(),
        keys: 0,
        acknowledged: 0,
    };
    let mut copies: BTreeMap<NodeId, DiskImage> = BTreeMap::new();
    nodes.shuffle(rng);
    for &node in &nodes {
        writer.put_keys(rng.random_range(1..30)).await;
        copies.insert(node, simulator.seen_image(node));
    }
    writer.put_keys(rng.random_range(0..10)).await;

    // Mostly a majority, in the order of the copies, so that the other nodes have data that the majority lacks.
    let least = if rng.random_ratio(1, 4) { 1 } else { nodes.len() / 2 + 1 };
    let restored: Vec<NodeId> = nodes[..rng.random_range(least..=nodes.len())].to_vec();
    let kill = |node: NodeId| {
        world
            .lifecycles
            .crash(node, Crash::PROCESS, "its data directory was replaced")
    };
    if rng.random_ratio(3, 4) {
        for &node in &nodes {
            kill(node);
        }
    }
    if rng.random_ratio(1, 3) {
        nodes.shuffle(rng);
    }
    for &node in &nodes {
        if let Some(copy) = copies.remove(&node).filter(|_| restored.contains(&node)) {
            kill(node);
            simulator.replace_disk(node, copy);
            // The node may refuse to start from the copy.
            world.lifecycles.mark_damaged(node);
        }
        world.lifecycles.restart(node);
        simulator.sleep(Duration::from_millis(rng.random_range(0..8_000))).await;
        writer.put_keys(rng.random_range(0..5)).await;
    }
    simulator.sleep(SETTLES).await;
    writer.put_keys(10).await;
    simulator.sleep(SETTLES).await;
    Ok(Outcome {
        restored,
        stopped: world.unexpected_exits(),
        answers: writer.read_from_each_node().await,
        written: writer.acknowledged,
        ..Outcome::default()
    })
}

/// Writes new keys through the clients of all nodes.
struct Writer {
    clients: Vec<SimClient>,
    keys: usize,
    acknowledged: u64,
}

impl Writer {
    /// Writes `count` keys, each through the next node that serves requests. It does not matter which of them are
    /// acknowledged.
    async fn put_keys(&mut self, count: usize) {
        for _ in 0..count {
            self.keys += 1;
            let request = PutRequest {
                key: format!("k{}", self.keys).into(),
                value: "v".into(),
                ..PutRequest::default()
            };
            let nodes = self.clients.len();
            for attempt in 0..nodes {
                let client = &mut self.clients[(self.keys + attempt) % nodes];
                if client.connect(PATIENCE).await.is_ok()
                    && client.call(Call::Put(request.clone()), PATIENCE).await.is_ok()
                {
                    self.acknowledged += 1;
                    break;
                }
            }
        }
    }

    /// Reads all keys through each node that serves requests.
    async fn read_from_each_node(&mut self) -> BTreeMap<NodeId, BTreeMap<Vec<u8>, i64>> {
        let mut answers = BTreeMap::new();
        for client in &mut self.clients {
            let all = RangeRequest {
                key: b"\0"[..].into(),
                range_end: b"\0"[..].into(),
                ..RangeRequest::default()
            };
            if client.connect(PATIENCE).await.is_ok()
                && let Ok(Response::Range(answer)) = client.call(Call::Range(all), PATIENCE).await
            {
                let keys = answer.kvs.into_iter().map(|kv| (kv.key.to_vec(), kv.mod_revision));
                answers.insert(client.node(), keys.collect());
            }
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use tribunal_store::Defect;

    use super::*;

    /// A member that has applied other entries than the others stops. With the injected bug it continues and gives
    /// other answers, unless an assertion in openraft's development builds ends it.
    #[test]
    fn restored_nodes_agree_unless_one_keeps_diverged_log() {
        let mut stopped = 0;
        let mut found = 0;
        for seed in 4..=9 {
            let (sound, _) = run(seed, Defects::new()).expect("runs");
            assert!(sound.agrees() && sound.findings.is_empty(), "seed {seed}: {sound:?}");
            stopped += usize::from(!sound.stopped.is_empty());
            let (faulty, _) = run(seed, [Defect::DivergedStateKept].into()).expect("runs");
            found += usize::from(!faulty.agrees() || !faulty.findings.is_empty());
        }
        assert!(stopped > 0 && found > 0, "{stopped} stopped, {found} found");
    }

    #[test]
    fn seed_determines_outcome() {
        assert_eq!(run(3, Defects::new()), run(3, Defects::new()));
    }
}
