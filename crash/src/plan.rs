//! What a crash test may do to a system, according to its settings and its promises.

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::NodeId;
use tribunal_history::text::listed;
use tribunal_world_process::disk::model::Level;

use tribunal_harness::config::capabilities::Leadership;
use tribunal_harness::config::nemesis::trigger_set::KILL;
use tribunal_harness::config::search_table::ToleranceAssumption;
use tribunal_harness::config::spec::RunSpec;

/// Number of quorums that are tried for each node.
const QUORUMS_MAX: usize = 6;

/// Limits the memory of a recording, and the time that the check of each state takes.
const SCALE_MAX: u64 = 20;

pub(super) struct CrashPlan {
    pub is_cluster: bool,
    pub level: Level,
    /// False if the store only promises to survive plain kills.
    pub fails_power: bool,
    /// True if some recordings have a sync that fails.
    pub fails_syncs: bool,
    /// True if the store promises that any majority of its nodes serves.
    pub promises_failover: bool,
    /// The factor by which recordings are longer than in a test of 30 seconds.
    pub scale: usize,
}

impl CrashPlan {
    pub(crate) fn from_spec(spec: &RunSpec) -> Self {
        let is_cluster = spec.cluster.nodes > 1;
        let requested = spec.config.filesystem.as_deref();
        let is_ext4 = requested.map_or(is_cluster, |name| name == "ext4");
        let tolerates = |assumption| !spec.checks.extensions.search.not_tolerated.contains(&assumption);
        Self {
            is_cluster,
            level: if is_ext4 { Level::Ext4 } else { Level::Posix },
            // Power failures are the purpose of a test of one node, and of `--filesystem`.
            fails_power: tolerates(ToleranceAssumption::PowerFailures) || !is_cluster || requested.is_some(),
            // A search tests only what the store claims.
            fails_syncs: !is_cluster && (!spec.config.is_part_of_search || tolerates(ToleranceAssumption::DiskErrors)),
            promises_failover: spec.system.promises_failover() || spec.system.leadership == Leadership::Elected,
            scale: (spec.time_limit.as_secs() / 30).clamp(1, SCALE_MAX) as usize,
        }
    }

    /// Returns the number of file operations, from the first response on, after which a recording is cut.
    pub(crate) fn file_operations_max(&self) -> usize {
        20_000 * if self.is_cluster { self.scale.max(5) } else { self.scale }
    }

    /// Returns the reason if the store does not promise to survive any state of this test.
    pub(crate) fn inapplicable_reason(&self, spec: &RunSpec) -> Option<String> {
        let mut exclusions = spec.nemesis.exclusions.iter().filter(|_| self.is_cluster);
        let exclusion = exclusions.find(|exclusion| exclusion.applies_to(&KILL))?;
        Some(format!(
            "every crash state stops all nodes, which the exclusion \"{exclusion}\" rules out; use `tribunal search`, or \
             override it with --exclude none"
        ))
    }

    /// Describes the crashes, for the verdict.
    pub(crate) fn describe(&self, spec: &RunSpec) -> String {
        let level = if self.level == Level::Ext4 { "ext4" } else { "posix" };
        match (self.fails_power, spec.config.torn_sectors) {
            (false, _) => "of plain kills".to_owned(),
            (true, false) => format!("at level {level}"),
            (true, true) => format!("at level {level}, with torn sectors"),
        }
    }
}

/// The nodes of a cluster, by their part in a crash.
pub(super) struct NodeRoles {
    /// The nodes that serve clients, of which a majority is a quorum.
    pub replicas: Vec<NodeId>,
    /// The others, which always start first.
    pub supporting: Vec<NodeId>,
    /// The nodes whose roles allow kills. No other node ever loses unsynced data.
    pub killable: Vec<NodeId>,
}

impl NodeRoles {
    pub(crate) fn quorum_size(&self) -> usize {
        self.replicas.len() / 2 + 1
    }

    /// Returns an order for each bare quorum that includes `node`. There is at least one.
    pub(crate) fn restart_orders(&self, node: NodeId) -> Vec<RestartOrder> {
        let replicas = self.replicas.iter().copied().sorted_by_key(|other| *other != node);
        let quorums = replicas.combinations(self.quorum_size());
        let quorums = quorums.take_while(|quorum| quorum[0] == node || self.supporting.contains(&node));
        let orders = quorums.take(QUORUMS_MAX).map(|quorum| RestartOrder {
            rest: self
                .replicas
                .iter()
                .copied()
                .filter(|other| !quorum.contains(other))
                .collect(),
            first: [&quorum[..], &self.supporting].concat(),
        });
        orders.collect()
    }
}

/// The order in which the nodes start after a crash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct RestartOrder {
    /// A bare quorum with the nodes that only support it, or all nodes. The client reads through the first.
    pub first: Vec<NodeId>,
    pub rest: Vec<NodeId>,
}

impl RestartOrder {
    pub(crate) fn all_at_once(&self) -> Self {
        Self {
            first: [&self.first[..], &self.rest].concat(),
            rest: Vec::new(),
        }
    }

    /// Returns a clause such as `n2 and n3 restarted first, and then n1`.
    pub(crate) fn describe(&self) -> String {
        match self.rest.is_empty() {
            true => "all nodes restarted together".to_owned(),
            false => format!(
                "{} restarted first, and then {}",
                listed(&self.first),
                listed(&self.rest)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_quorums_include_crashed_and_supporting_nodes() {
        let orders = |replicas: &[u16], supporting: &[u16], node| {
            let roles = NodeRoles {
                replicas: replicas.iter().copied().map(NodeId).collect(),
                supporting: supporting.iter().copied().map(NodeId).collect(),
                killable: Vec::new(),
            };
            let orders = roles.restart_orders(NodeId(node)).into_iter();
            orders
                .map(|order| format!("{}|{}", order.first.iter().join(""), order.rest.iter().join("")))
                .join(" ")
        };
        assert_eq!(orders(&[1], &[], 1), "n1|");
        assert_eq!(orders(&[1, 2], &[], 2), "n2n1|");
        assert_eq!(orders(&[1, 2, 3], &[], 2), "n2n1|n3 n2n3|n1");
        assert_eq!(orders(&[2, 3, 4], &[1], 1), "n2n3n1|n4 n2n4n1|n3 n3n4n1|n2");
    }
}
