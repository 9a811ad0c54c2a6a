//! Says whether reads have reached the nodes that did not acknowledge a write.

use std::collections::BTreeSet;

use tribunal_history::NodeId;
use tribunal_history::text::listed;

use crate::config::spec::RunSpec;
use crate::support::grouped;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// The reads that were sent to a node directly after another one had acknowledged a write.
#[derive(Debug, Default)]
pub struct FollowerReads {
    pub sent: u64,
    /// Those that succeeded without a redirect.
    pub served: u64,
    pub serving_nodes: BTreeSet<NodeId>,
}

impl FollowerReads {
    pub(crate) fn add(&mut self, other: Self) {
        self.sent += other.sent;
        self.served += other.served;
        self.serving_nodes.extend(other.serving_nodes);
    }

    /// Returns the coverage of the followers. A run whose ordinary clients read from every node has no gap without these reads.
    pub(super) fn property(&self, spec: &RunSpec) -> Option<Assessed> {
        let nodes = u32::from(spec.cluster.nodes);
        let misses_nodes = nodes > 1 && (spec.system.routes_to_leader() || spec.clients.count < nodes);
        let reason = if !spec.system.takes_extra_clients || !misses_nodes && self.sent == 0 {
            return None;
        } else if spec.system.has_stale_followers() {
            "the system file declares them stale by design, so they were not checked"
        } else if spec.clients.reads_followers {
            "no follower took a request after a write"
        } else if spec.clients.workload.profile().can_read_after_write {
            "that needs extra clients; use --concurrency 2 or more, without --no-pile-ups"
        } else {
            return None;
        };

        let sentence = |sent| match self.served {
            0 => format!("of {sent} reads directly after a write on another node, none was served without a redirect"),
            served => format!(
                "of {sent} reads directly after a write on another node, {} served {}",
                listed(&self.serving_nodes),
                grouped(served)
            ),
        };
        Some(BuiltInProperty::FollowerReads.property(Assessment::pass_if_observed(self.sent, sentence, reason)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{describe, resolved};

    fn property(flags: &[&str], is_routed: bool, is_stale: bool, sent: u64) -> Option<Assessed> {
        let route = if is_routed { "leader" } else { "node" };
        let keys =
            format!("leader = 'leader'\n[client]\ncommand = 'client'\nroute = '{route}'\nstale_followers = {is_stale}");
        let spec = resolved(flags, |machine| {
            machine.system.takes_extra_clients = true;
            describe(machine, &keys);
        });
        let spec = spec.expect("valid flags");
        let sent = if spec.clients.reads_followers { sent } else { 0 };
        FollowerReads {
            sent,
            ..FollowerReads::default()
        }
        .property(&spec)
    }

    #[test]
    fn followers_that_were_not_asked_are_named() {
        let asked = || property(&[], true, false, 9).expect("a row");
        for (flags, is_routed, is_stale, sent, reason) in [
            (&[][..], true, true, 9, "stale by design"),
            (&[], true, false, 0, "no follower took"),
            (&["--no-pile-ups"], true, false, 9, "extra clients"),
            (&["--concurrency=1"], false, false, 9, "extra clients"),
        ] {
            let gap = property(flags, is_routed, is_stale, sent).expect(reason);
            assert!(gap.detail().contains(reason), "{gap:?}");
            BuiltInProperty::FollowerReads.assert_expected_outcomes([asked(), gap]);
        }
        assert_eq!(property(&["--no-pile-ups"], false, false, 9), None);
    }
}
