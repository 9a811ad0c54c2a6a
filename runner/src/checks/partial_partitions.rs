//! The property that some node serves while a majority is connected, and the other nodes have only some of their links.
//!
//! Any node may be the one that serves. A leader outside the majority can keep its quorum, and then a node that does not
//! reach it cannot serve in any Raft store.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{Event, NodeId, Outcome};
use tribunal_nemesis::links::Pair;

use super::liveness::inconclusive_if_machine_slow;
use super::run::FinishedRun;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// The state of the links between the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartialPartition {
    /// These all reach each other, in both directions.
    pub majority: Vec<NodeId>,
    pub outsiders: Vec<NodeId>,
    /// The leader before the partition, if it is known.
    pub leader: Option<NodeId>,
    /// Each has an outsider at one end.
    pub cut: BTreeSet<Pair>,
}

/// What the clients have seen during one state of the links.
#[derive(Clone, Debug)]
pub(crate) struct PartitionRound {
    pub partition: PartialPartition,
    /// True if the cut links have blocked traffic, and the nodes had no way around them.
    pub is_confirmed: bool,
    /// The longest time in which no node completed a write and a read.
    pub longest_outage_ns: Range<u64>,
}

impl PartitionRound {
    pub fn longest_outage(&self) -> Duration {
        Duration::from_nanos(self.longest_outage_ns.end - self.longest_outage_ns.start)
    }
}

impl PartialPartition {
    /// Describes the links that an outsider still has.
    fn describe_outsider(&self, node: NodeId) -> String {
        let others = || {
            self.majority
                .iter()
                .chain(&self.outsiders)
                .filter(|other| **other != node)
        };
        let sends_to = others().filter(|to| !self.cut.contains(&(node, **to)));
        let receives_from = others().filter(|from| !self.cut.contains(&(**from, node)));
        let sends_to = sends_to.sorted().collect_vec();
        let receives_from = receives_from.sorted().collect_vec();

        let role = if self.leader == Some(node) { "the leader " } else { "" };
        let names = |nodes: &[&NodeId]| match nodes {
            [] => "no node".to_owned(),
            nodes => listed(nodes),
        };
        if sends_to == receives_from {
            return format!("{role}{node} reached {}", names(&sends_to));
        }
        let (sends_to, receives_from) = (names(&sends_to), names(&receives_from));
        format!("{role}{node} could send to {sends_to}, and receive from {receives_from}")
    }
}

impl fmt::Display for PartialPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} all reached each other", listed(&self.majority))?;
        let mut outsiders = self.outsiders.iter();
        outsiders.try_for_each(|node| write!(f, "; {}", self.describe_outsider(*node)))
    }
}

/// Returns the property, and the gap in the coverage if it is untested. A run without the partitions has neither.
pub(super) fn properties(run: FinishedRun<'_>, events: &[Event]) -> Vec<Assessed> {
    if !run.spec.config.partial_partitions {
        return Vec::new();
    }

    let rounds = &run.measured.partial_partitions;
    let bound = run.spec.partial_partition_bound();
    let property = decide(rounds, bound);
    if let Some(round) = first_failed(rounds, bound) {
        let span_ns = round.longest_outage_ns.clone();
        return vec![inconclusive_if_machine_slow(
            property, span_ns, bound, run.seen, events, run.load,
        )];
    }

    let gap = (property.verdict() == Outcome::Vacuous).then(|| property.to_gap().fail_if_untested());
    let gap = gap.map(|gap| BuiltInProperty::Exercised.property(gap));
    gap.into_iter().chain([property]).collect()
}

fn first_failed(rounds: &[PartitionRound], bound: Duration) -> Option<&PartitionRound> {
    rounds.iter().find(|round| round.longest_outage() >= bound)
}

fn decide(rounds: &[PartitionRound], bound: Duration) -> Assessed {
    if let Some(round) = first_failed(rounds, bound) {
        return BuiltInProperty::PartialPartitions.property(Assessment::violated(format!(
            "no node completed a write and a read for {:.0} s, from {} on, although {}",
            bound.as_secs_f64(),
            moment(round.longest_outage_ns.start),
            round.partition
        )));
    }

    let confirmed = rounds.iter().filter(|round| round.is_confirmed).collect_vec();
    let longest = confirmed.iter().map(|round| round.longest_outage()).max();
    let reason = match rounds.iter().any(|round| !round.partition.cut.is_empty()) {
        true => "no partial partition took effect; see the reason among the faults of the report",
        false => "no partial partition was tried, because the run ended early or its exclusions allow none",
    };
    BuiltInProperty::PartialPartitions.property(Assessment::pass_if_observed(
        confirmed.len(),
        |count| {
            format!(
                "some node served under {}, after at most {:.1} s",
                count.format_with_noun("partial partition"),
                longest.unwrap_or_default().as_secs_f64()
            )
        },
        reason,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::load::tests::SECOND;

    fn property(rounds: &[(bool, u64)]) -> Assessed {
        let [n1, n2, n3, n4] = [1, 2, 3, 4].map(NodeId);
        let round = |&(is_confirmed, seconds): &(bool, u64)| PartitionRound {
            partition: PartialPartition {
                majority: vec![n2, n3, n4],
                outsiders: vec![n1],
                leader: Some(n1),
                cut: [(n1, n3), (n1, n4), (n4, n1)].into(),
            },
            is_confirmed,
            longest_outage_ns: SECOND..(1 + seconds) * SECOND,
        };
        decide(&rounds.iter().map(round).collect_vec(), Duration::from_secs(15))
    }

    #[test]
    fn outage_of_the_bound_fails_and_only_confirmed_partitions_pass() {
        let served = property(&[(true, 14), (false, 3)]);
        assert_eq!(
            served.detail(),
            "some node served under 1 partial partition, after at most 14.0 s"
        );

        let blocked = property(&[(true, 2), (true, 15)]);
        let links = "n2, n3 and n4 all reached each other; the leader n1 could send to n2, and receive from n2 and n3";
        assert!(blocked.detail().ends_with(links), "{blocked:?}");

        BuiltInProperty::PartialPartitions.assert_expected_outcomes([served, blocked, property(&[(false, 3)])]);
    }
}
