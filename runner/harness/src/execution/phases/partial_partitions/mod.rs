//! Injects partial partitions after the cluster has recovered from its other faults, and observes whether it serves.
//!
//! A partition lasts until a node serves, or until none has for the whole bound. A schedule could not do that: a fault that
//! ends sooner hides a permanent outage, and one that always lasts that long leaves time for few others.

mod links;
mod shapes;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::{Direction, Fault, NodeId, Select};
use tribunal_nemesis::{FaultContext, FaultError, Target as _};
use tribunal_workload::{Client as _, Recorder as _, Worker};
use tribunal_world::World;
use tribunal_world_process::Cluster;

use self::links::CutLinks;
use self::shapes::Shape;
use super::{ClientState, POLL_INTERVAL, PhaseRunner};
use crate::checks::observations::Observations;
use crate::checks::partial_partitions::{MissingService, PartialPartition, PartitionRound};
use crate::support::nanos;

/// The step before the first partition: far above those of a schedule, and not one of a walk or a quorum probe.
const STEP_MIN: u32 = 499_000_000;

/// The pause of a client that has been served.
const PAUSE: Duration = Duration::from_millis(250);

/// Limits the time that a run loses if its partitions never take effect.
const LONG_HOLDS_MAX: usize = 3;

type Client<W> = ClientState<<W as World>::Env, <W as World>::Client>;

struct Partitioner<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    target: W::Target,
    voters: Vec<NodeId>,
    /// One at each node.
    clients: Vec<Client<W>>,
    rounds: Vec<PartitionRound>,
}

/// The times at which some node has completed a write and a read, since the links last changed.
struct ServiceTimeline {
    last_served: Duration,
    /// The latest time at which such a write was first sent.
    last_begun: Option<Duration>,
    longest_outage: Range<Duration>,
    /// The writes that were not followed by a read, with their nodes and times.
    unread_writes: Vec<(NodeId, Duration)>,
}

/// Returns the longest time that the partitions of a simulation can take. It always knows its leader.
#[cfg(feature = "bundled")]
pub(crate) fn duration_max(spec: &crate::config::spec::RunSpec) -> Duration {
    let rounds = 2 * Shape::ALL.len() as u32 * u32::from(spec.config.partial_partitions);
    (spec.partial_partition_hold() + spec.partial_partition_bound()) * rounds
}

impl<W: World> PhaseRunner<'_, W> {
    /// Returns what was observed under each partition, and after it.
    pub(super) async fn probe_partial_partitions(&self, seen: &mut Observations) -> Vec<PartitionRound> {
        let voters = self.cluster.map_or_else(|| self.world.nodes(), Cluster::voters);
        let has_recovered = seen.progress.is_some() && !seen.has_unrecovered_node();
        if !self.spec.config.partial_partitions || self.has_workload_ended() || !has_recovered || voters.len() < 3 {
            return Vec::new();
        }

        self.progress.phase("partitions", "injecting partial partitions");
        let mut clients = Vec::new();
        for (number, node) in (self.spec.first_partial_partition_client()..).zip(self.world.nodes()) {
            let mut state = self.new_client_state(node, number);
            // A routed client might wait for the old leader, and an operation that shrinking skips would count as served.
            state.client.stay_at_node();
            state.kept = None;
            clients.push(state);
        }
        self.start_clients(&mut clients).await;

        let mut partitioner = Partitioner {
            run: self,
            target: self.world.target(),
            voters,
            clients,
            rounds: Vec::new(),
        };
        if let Err(error) = partitioner.try_all_shapes().await {
            seen.harness_errors
                .push(format!("a partial partition could not be injected or undone: {error}"));
        }
        partitioner.rounds
    }

    /// Writes and reads through one node until `is_over` is set.
    async fn request_service(&self, state: &mut Client<W>, is_over: &Arc<AtomicBool>, seen: &RefCell<ServiceTimeline>) {
        while !is_over.load(Ordering::SeqCst) {
            // An earlier operation of this client may still be open.
            state.process = state.recorder.new_process();
            let (worker, generator) = state.worker_and_generator();
            let worker = Worker {
                stop: is_over,
                ..worker
            };

            let began = self.recorder.elapsed();
            let progress = tribunal_workload::liveness(worker, generator, self.spec.partial_partition_bound()).await;
            if progress.read_after.is_some() && !is_over.load(Ordering::SeqCst) {
                let mut seen = seen.borrow_mut();
                let now = self.recorder.elapsed();
                seen.extend_outage(now);
                seen.last_served = now;
                seen.last_begun = seen.last_begun.max(Some(began));
            } else if let Some(after) = progress.write_after {
                seen.borrow_mut().unread_writes.push((progress.node, began + after));
            }
            <W::Env as Env>::Runtime::sleep(PAUSE).await;
        }
    }
}

impl<W: World> Partitioner<'_, W> {
    /// Stops at the first outage, since each further one would take the whole bound.
    async fn try_all_shapes(&mut self) -> Result<(), FaultError> {
        let spec = self.run.spec;
        let rng = &mut ChaCha8Rng::seed_from_u64(spec.seed);
        let connected = PartialPartition {
            majority: self.voters.clone(),
            outsiders: Vec::new(),
            leader: None,
            cut: [].into(),
        };

        for (turn, shape) in Shape::ALL.into_iter().enumerate() {
            let leader = self.target.leader().await.filter(|node| self.voters.contains(node));
            let centers = match leader {
                Some(leader) => vec![leader],
                None if shape.must_hit_leader() => self.voters.clone(),
                None => vec![self.voters[turn % self.voters.len()]],
            };
            for center in centers {
                let partition = PartialPartition {
                    leader,
                    ..shape.draw(&self.voters, center, rng)
                };
                if !self.is_allowed(&partition) {
                    continue;
                }

                let hold = pending_long_hold(spec.partial_partition_long_hold(), &self.rounds);
                let hold = hold.unwrap_or(spec.partial_partition_hold());

                // The next partition needs to know the leader that results from the end of this one.
                let has_served = self.observe(partition, hold).await?
                    && self.observe(connected.clone(), spec.cluster.election_timeout).await?;
                if !has_served {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns true if the run may isolate the outsiders.
    fn is_allowed(&self, partition: &PartialPartition) -> bool {
        let nodes = &partition.outsiders;
        let isolation = Fault::Isolate {
            select: Select::Nodes { nodes: nodes.clone() },
            direction: Direction::Both,
        };
        let context = FaultContext::new(&self.voters, partition.leader, &[]);
        let mut exclusions = self.run.spec.nemesis.exclusions.iter();
        nodes.iter().all(|node| self.target.may_hit(&isolation, *node))
            && !exclusions.any(|exclusion| exclusion.forbids(&isolation, nodes, context))
    }

    /// Cuts the links until a node has served a request that began after `hold`. Returns false if none has served for the
    /// whole bound, or if the run was stopped.
    async fn observe(&mut self, partition: PartialPartition, hold: Duration) -> Result<bool, FaultError> {
        let Self {
            run, target, clients, ..
        } = self;
        let step = STEP_MIN + self.rounds.len() as u32;
        let mut links = CutLinks::start(target, run.recorder, &partition, step).await?;

        let began = run.recorder.elapsed();
        let timeline = RefCell::new(ServiceTimeline::starting_at(began));
        let is_over = Arc::default();
        let requests = clients
            .iter_mut()
            .map(|state| run.request_service(state, &is_over, &timeline));

        let mut duration = Duration::ZERO;
        let supervise = async {
            let bound = run.spec.partial_partition_bound();
            let has_served = loop {
                <W::Env as Env>::Runtime::sleep(POLL_INTERVAL).await;
                links.look_for_effect().await;

                let mut timeline = timeline.borrow_mut();
                timeline.extend_outage(run.recorder.elapsed());
                if run.has_workload_ended() || timeline.longest_outage.end - timeline.longest_outage.start >= bound {
                    break false;
                } else if timeline.last_begun >= Some(began + hold) {
                    break true;
                }
            };
            is_over.store(true, Ordering::SeqCst);
            duration = run.recorder.elapsed() - began;
            links.stop().await.map(|is_confirmed| (has_served, is_confirmed))
        };
        let (has_served, is_confirmed) = join(supervise, join_all(requests)).await.0?;

        // A partition that was interrupted has shown nothing.
        if has_served || !run.has_workload_ended() {
            let timeline = timeline.into_inner();
            let outage = &timeline.longest_outage;
            self.rounds.push(PartitionRound {
                partition,
                is_confirmed,
                duration,
                missing: timeline.missing_service(self.voters.len()),
                longest_outage_ns: nanos(outage.start)..nanos(outage.end),
            });
        }
        Ok(has_served)
    }
}

/// Returns the long hold until a partition that has taken effect has lasted that long.
fn pending_long_hold(long_hold: Option<Duration>, rounds: &[PartitionRound]) -> Option<Duration> {
    let hold = long_hold?;
    let is_long = |round: &&PartitionRound| !round.partition.cut.is_empty() && round.duration >= hold;
    let long_rounds = Vec::from_iter(rounds.iter().filter(is_long));
    let is_done = long_rounds.len() >= LONG_HOLDS_MAX || long_rounds.iter().any(|round| round.is_confirmed);
    (!is_done).then_some(hold)
}

impl ServiceTimeline {
    fn starting_at(time: Duration) -> Self {
        Self {
            last_served: time,
            last_begun: None,
            longest_outage: time..time,
            unread_writes: Vec::new(),
        }
    }

    fn missing_service(&self, voters: usize) -> MissingService {
        let writes = self.unread_writes.iter();
        let writes = writes.filter(|(_, time)| self.longest_outage.contains(time));
        let writers: BTreeSet<NodeId> = writes.map(|(node, _)| *node).collect();
        match writers.len() {
            0 => MissingService::Writes,
            count if 2 * count > voters => MissingService::Reads,
            // A few writes may have succeeded just before everything failed.
            _ => MissingService::WritesOrReads,
        }
    }

    fn extend_outage(&mut self, now: Duration) {
        if now - self.last_served > self.longest_outage.end - self.longest_outage.start {
            self.longest_outage = self.last_served..now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(15);

    #[test]
    fn partitions_are_long_until_a_long_one_takes_effect() {
        let pending = |rounds: &[(bool, u64)]| {
            let voters = [1, 2, 3].map(NodeId);
            let round = |&(is_confirmed, seconds): &(bool, u64)| PartitionRound {
                partition: Shape::LeaderOnlySends.draw(&voters, voters[0], &mut ChaCha8Rng::seed_from_u64(1)),
                is_confirmed,
                duration: Duration::from_secs(seconds),
                missing: MissingService::Writes,
                longest_outage_ns: 0..0,
            };
            pending_long_hold(Some(LONG), &Vec::from_iter(rounds.iter().map(round)))
        };
        assert_eq!(pending(&[]), Some(LONG));
        assert_eq!(pending(&[(false, 15), (true, 3)]), Some(LONG));
        assert_eq!(pending(&[(false, 15), (true, 15)]), None);
        assert_eq!(pending(&[(false, 15); LONG_HOLDS_MAX]), None);
    }

    #[test]
    fn writes_during_the_outage_decide_what_is_missing() {
        let missing = |writes: &[(u16, u64)]| {
            let mut timeline = ServiceTimeline::starting_at(Duration::ZERO);
            timeline.extend_outage(LONG);
            let write = |&(node, seconds): &(u16, u64)| (NodeId(node), Duration::from_secs(seconds));
            timeline.unread_writes.extend(writes.iter().map(write));
            timeline.missing_service(3)
        };
        assert_eq!(missing(&[(1, 16), (2, 16)]), MissingService::Writes);
        assert_eq!(missing(&[(1, 1), (2, 1)]), MissingService::Reads);
        assert_eq!(missing(&[(1, 1), (1, 2)]), MissingService::WritesOrReads);
    }
}
