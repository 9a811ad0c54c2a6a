//! Reads the keys of a walk that are not in its sample. They are too many for one client per node.
//!
//! Keys whose writes failed or have no result are read too: a store may have applied a write that it rejected, or
//! applied an interrupted one on only some nodes.

use std::collections::BTreeSet;

use tribunal_workload::NodeReads;
use tribunal_world::World;

use crate::checks::observations::Observations;
use crate::execution::phases::{PhaseRunner, join_tasks};

/// The most clients at one node. Some servers have a small pool of threads, with one for each connection.
const CLIENTS_MAX: u32 = 4;

/// The fewest keys that are worth the start of another client.
const KEYS_MIN: usize = 50;

impl<W: World> PhaseRunner<'_, W> {
    /// Reads `keys` through each node of `reads`, and adds the results to them. Returns the number of successful reads.
    pub(in crate::execution::phases) async fn read_rest_of_walk(
        &self,
        keys: &[String],
        reads: &mut [NodeReads],
        seen: &mut Observations,
    ) -> u64 {
        let clients_per_node = self.spec.walk_request_limits().reads.clamp(1, CLIENTS_MAX) as usize;
        let shares = keys.chunks(keys.len().div_ceil(clients_per_node).max(KEYS_MIN));

        // A node that has already missed a key would cost another wait.
        let mut assignments = Vec::new();
        for (index, node) in reads.iter_mut().enumerate() {
            if node.unread.is_empty() && !self.is_stopped() {
                assignments.extend(shares.clone().map(|share| (index, share)));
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
}
