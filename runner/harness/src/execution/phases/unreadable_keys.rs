//! Tells a key that a node cannot return from a node that was not serving during the final reads.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::NodeId;
use tribunal_workload::NodeReads;
use tribunal_workload::definition::ReadResult;
use tribunal_world::World;

use super::{PhaseRunner, join_tasks};
use crate::checks::observations::Observations;

/// Number of keys that each node is asked for again. One is enough for a violation.
const KEYS_MAX: usize = 3;

impl<W: World> PhaseRunner<'_, W> {
    /// Asks again for some keys that a node has not returned within the liveness bound, between two reads of a key that it
    /// has. Returns those that still fail although both of these succeed.
    pub(super) async fn find_unreadable_keys(
        &self,
        reads: &mut [NodeReads],
        seen: &mut Observations,
    ) -> BTreeMap<NodeId, BTreeSet<String>> {
        // Other reads may have effects, so they cannot be repeated.
        let profile = self.spec.clients.workload.profile();
        let can_read_twice = profile.is_built_in && profile.reads != ReadResult::Dequeued;
        if !can_read_twice || self.is_stopped() || seen.has_unrecovered_node() || self.has_lost_quorum() {
            return BTreeMap::new();
        }

        // The clients of the final reads have ended, so their numbers are free.
        let numbers = self.spec.clients.count + self.spec.nodes_max()..;
        let doubtful = numbers
            .zip(&*reads)
            .filter(|(_, node)| !node.unread.is_empty() && !node.read.is_empty());
        let (mut clients, doubtful): (Vec<_>, Vec<_>) = doubtful
            .map(|(number, node)| (self.new_worker(node.node, number), node))
            .unzip();
        self.start_clients(&mut clients).await;

        let bound = self.spec.config.op_timeout() * 2;
        let tasks = clients.into_iter().zip(doubtful).map(|(mut worker, earlier)| {
            let node = earlier.node;
            let control = BTreeSet::from_iter(earlier.read.first().cloned());
            let missing = BTreeSet::from_iter(earlier.unread.iter().take(KEYS_MAX).cloned());
            self.world.spawn(worker.lane.index, async move {
                let mut rounds = Vec::new();
                for keys in [&control, &missing, &control] {
                    worker.retire_process();
                    rounds.push(tribunal_workload::final_reads(&mut worker, keys, bound).await);
                }
                let again = rounds.remove(1);
                (node, again, rounds.iter().all(|control| control.unread.is_empty()))
            })
        });

        let mut unreadable = BTreeMap::new();
        for (node, again, was_serving) in join_tasks(tasks.collect(), seen).await {
            for earlier in reads.iter_mut().filter(|earlier| earlier.node == node) {
                earlier.unread.retain(|key| !again.read.contains(key));
                earlier.read.extend(again.read.iter().cloned());
            }
            if was_serving && !again.unread.is_empty() && !self.is_stopped() {
                unreadable.insert(node, again.unread);
            }
        }
        unreadable
    }
}
