//! Reads the keys of a walk that are not in its sample. They are too many for one client per node.
//!
//! Where the replicas are compared, or the leader serves all reads, the nodes divide these keys. One read then shows a
//! lost write, and the comparison a node that differs. If the comparison then fails to show that, each node reads them all.
//!
//! Keys whose writes failed or have no result are read too: a store may have applied a write that it rejected, or
//! applied an interrupted one on only some nodes.

use std::collections::BTreeSet;

use tribunal_history::Outcome;
use tribunal_workload::NodeReads;
use tribunal_world::World;

use crate::checks::observations::Observations;
use crate::config::capabilities::ReplicaComparison;
use crate::execution::phases::{PhaseRunner, join_tasks};

/// The most clients at one node. Some servers have a small pool of threads, with one for each connection.
const CLIENTS_MAX: u32 = 4;

/// The fewest keys that are worth the start of another client.
const KEYS_MIN: usize = 50;

impl<W: World> PhaseRunner<'_, W> {
    /// Reads `keys` through the nodes of `reads`, and adds the results to them. Returns the number of successful reads.
    pub(in crate::execution::phases) async fn read_rest_of_walk(
        &self,
        keys: &[String],
        is_divided: bool,
        reads: &mut [NodeReads],
        seen: &mut Observations,
    ) -> u64 {
        let clients_per_node = self.spec.walk_request_limits().reads.clamp(1, CLIENTS_MAX) as usize;
        let mut parts = keys.chunks(keys.len().div_ceil(reads.len().max(1)).max(1));

        // A node that has already missed a key would cost another wait.
        let mut assignments = Vec::new();
        for (index, node) in reads.iter_mut().enumerate() {
            let keys = if is_divided {
                parts.next().unwrap_or_default()
            } else {
                keys
            };
            if node.unread.is_empty() && !self.is_stopped() {
                let shares = keys.chunks(keys.len().div_ceil(clients_per_node).max(KEYS_MIN));
                assignments.extend(shares.map(|share| (index, share)));
            }
            node.unread.extend(keys.iter().cloned());
        }

        // The clients of the walk have ended, so their numbers are free.
        let mut clients: Vec<_> = (self.spec.clients_without_walk()..)
            .zip(&assignments)
            .map(|(number, (index, _))| self.new_worker(reads[*index].node, number))
            .collect();
        self.start_clients(&mut clients).await;

        let bound = self.final_reads_bound(seen);
        let tasks = clients
            .into_iter()
            .zip(assignments)
            .map(|(mut worker, (index, share))| {
                // Under a limit on the rate, each key waits for its turn.
                let load = self.load.clone().filter(|_| self.spec.clients.limits.binds_rate);
                let batches = share.chunks(if load.is_some() { 1 } else { share.len() });
                let batches = Vec::from_iter(batches.map(|batch| BTreeSet::from_iter(batch.iter().cloned())));
                self.world.spawn(worker.lane.index, async move {
                    let mut ended = Vec::new();
                    for batch in batches {
                        if let Some(load) = &load {
                            load.wait_for_rate::<W::Env>(&worker.stop).await;
                        }
                        worker.retire_process();
                        let reads = tribunal_workload::final_reads(&mut worker, &batch, bound).await;
                        let has_missed = !reads.unread.is_empty();
                        ended.push((index, reads));
                        if has_missed {
                            break;
                        }
                    }
                    ended
                })
            });

        let mut successes = 0;
        // Clients that follow the leader all name that node, so only the index tells their reads apart.
        for (index, share) in join_tasks(tasks.collect(), seen).await.into_iter().flatten() {
            successes += share.counts.ok;
            let node = &mut reads[index];
            for key in &share.read {
                node.unread.remove(key);
            }
            node.read.extend(share.read);
            node.counts += share.counts;
        }
        successes
    }

    /// The final reads may stand in for the audit of an upgraded node, and a weaker model promises nothing about one read.
    pub(in crate::execution::phases) fn may_divide_reads(&self) -> bool {
        let system = &self.spec.system;
        let has_comparison = system.can_dump_replicas() || system.replica_comparison != ReplicaComparison::Never;
        let is_exempt = self.spec.cluster.upgrade_to.is_some() || self.spec.checks.allows_stale_reads();
        let will_compare = has_comparison && !self.has_workload_ended();
        (will_compare || system.routes_to_leader()) && !is_exempt && !self.spec.kind.is_simulated()
    }

    /// Returns true if a node could serve a wrong value for a key that another one has read, and nothing would show it.
    pub(in crate::execution::phases) fn lacks_comparison(&self, seen: &Observations) -> bool {
        let has_dumps = seen
            .holdings
            .as_ref()
            .is_some_and(|dumps| dumps.assess().verdict() == Outcome::Pass);
        let has_hashes = seen.agreement.as_ref().is_some_and(|agreement| agreement.at_rest);
        let is_decided = has_dumps || has_hashes || seen.have_replicas_diverged() || self.has_given_up(seen);
        !is_decided && !self.spec.system.routes_to_leader()
    }
}
