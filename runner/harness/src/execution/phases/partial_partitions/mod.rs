//! Injects partial partitions after the cluster has recovered from its other faults, and observes whether it serves.
//!
//! A partition lasts until a node serves, or until none has for the whole bound. A schedule could not do that: a fault that
//! ends sooner hides a permanent outage, and one that always lasts that long leaves time for few others.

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
use tribunal_history::fault::Injected;
use tribunal_history::{Fault, NodeId, Select};
use tribunal_nemesis::links::CUT;
use tribunal_nemesis::{FaultError, PlacedFault, Target as _, Waited};
use tribunal_world::World;
use tribunal_world_process::Cluster;

use self::shapes::Shape;
use super::{POLL_INTERVAL, PhaseRunner, RunNemesis, RunWorker};
use crate::checks::observations::Observations;
use crate::checks::partial_partitions::{MissingService, PartialPartition, PartitionRound};
use crate::config::nemesis::trigger_set::ISOLATE;
use crate::execution::inspection::Expectation;
use crate::support::nanos;

/// The one fault that cuts all the links of a partition. They are named by the nodes that it is applied to.
const CUT_LINKS: Fault = Fault::DirectedLink {
    from: Select::All,
    to: Select::All,
    effect: CUT,
};

/// A search for the effect may inspect the sockets of all nodes.
const EFFECT_INTERVAL: Duration = Duration::from_millis(250);

/// The pause of a client that has been served.
const PAUSE: Duration = Duration::from_millis(250);

/// Limits the time that a run loses if its partitions never take effect.
const LONG_HOLDS_MAX: usize = 3;

struct Partitioner<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    nemesis: &'a mut RunNemesis<W>,
    voters: Vec<NodeId>,
    /// One at each node.
    clients: Vec<RunWorker<W>>,
    rounds: &'a mut Vec<PartitionRound>,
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
            let mut worker = self.new_pinned_worker(node, number);
            // An operation that shrinking skips would count as served.
            worker.kept = None;
            clients.push(worker);
        }
        self.start_clients(&mut clients).await;

        let _expected = self.inspector.expect(Expectation::Writes, self.recorder);
        let mut rounds = Vec::new();
        let try_all_shapes = async |nemesis: &mut _| {
            let mut partitioner = Partitioner {
                run: self,
                nemesis,
                voters,
                clients,
                rounds: &mut rounds,
            };
            partitioner.try_all_shapes().await
        };
        self.with_nemesis("a partial partition", self.world.target(), seen, try_all_shapes)
            .await;
        rounds
    }

    /// Writes and reads through one node until `is_over` is set.
    async fn request_service(
        &self,
        worker: &mut RunWorker<W>,
        is_over: &Arc<AtomicBool>,
        seen: &RefCell<ServiceTimeline>,
    ) {
        worker.stop = Arc::clone(is_over);
        while !is_over.load(Ordering::SeqCst) {
            let began = self.recorder.elapsed();
            let progress = tribunal_workload::liveness(worker, self.spec.partial_partition_bound()).await;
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
            let leader = self
                .nemesis
                .target
                .leader()
                .await
                .filter(|node| self.voters.contains(node));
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
                if !self.run.may_hit(&ISOLATE, &partition.outsiders, &self.voters, leader) {
                    continue;
                }

                let hold = pending_long_hold(spec.partial_partition_long_hold(), self.rounds);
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

    /// Cuts the links until a node has served a request that began after `hold`. Returns false if none has served for the
    /// whole bound, or if the run was stopped.
    async fn observe(&mut self, partition: PartialPartition, hold: Duration) -> Result<bool, FaultError> {
        let Self {
            run, nemesis, clients, ..
        } = self;
        let ends = Vec::from_iter(partition.cut.iter().flat_map(|(from, to)| [*from, *to]));
        let mut cut = None;
        if !ends.is_empty() {
            let placed =
                PlacedFault::new(CUT_LINKS, ends).shown_as(Injected::PartialPartition, partition.outsiders.clone());
            cut = Some(nemesis.start(placed.because(partition.to_string())).await?);
        }

        let began = run.recorder.elapsed();
        let timeline = RefCell::new(ServiceTimeline::starting_at(began));
        let is_over = Arc::default();
        let requests = clients
            .iter_mut()
            .map(|worker| run.request_service(worker, &is_over, &timeline));

        let mut duration = Duration::ZERO;
        let supervise = async {
            let bound = run.spec.partial_partition_bound();
            let mut next_look = began;
            let has_ended = async || {
                if let Some(cut) = cut.as_ref().filter(|_| run.recorder.elapsed() >= next_look) {
                    next_look = run.recorder.elapsed() + EFFECT_INTERVAL;
                    nemesis.look_for_proof(cut).await;
                }

                // The bound applies to one outage, and not to the whole wait.
                let mut timeline = timeline.borrow_mut();
                timeline.extend_outage(run.recorder.elapsed());
                if timeline.longest_outage.end - timeline.longest_outage.start >= bound {
                    return Ok(false);
                }
                (timeline.last_begun >= Some(began + hold)).then_some(true).ok_or(())
            };

            // The requests get a turn before the first look.
            <W::Env as Env>::Runtime::sleep(POLL_INTERVAL).await;
            let has_served = run.workload_watch().retry(Duration::MAX, has_ended).await == Waited::Met(true);
            is_over.store(true, Ordering::SeqCst);
            duration = run.recorder.elapsed() - began;
            nemesis.undo_all().await.map(|()| has_served)
        };
        let has_served = join(supervise, join_all(requests)).await.0?;

        // A partition that was interrupted has shown nothing.
        if has_served || !run.has_workload_ended() {
            let timeline = timeline.into_inner();
            let outage = &timeline.longest_outage;
            self.rounds.push(PartitionRound {
                partition,
                is_confirmed: cut.is_some_and(|cut| cut.is_proved()),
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
