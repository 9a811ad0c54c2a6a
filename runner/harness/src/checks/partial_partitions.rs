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
pub struct PartialPartition {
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
pub struct PartitionRound {
    pub partition: PartialPartition,
    /// True if the cut links have blocked traffic, and the nodes had no way around them.
    pub is_confirmed: bool,
    /// The time for which the links were in this state.
    pub duration: Duration,
    /// The longest time in which no node completed a write and a read.
    pub longest_outage_ns: Range<u64>,
    /// The requests that failed in that time.
    pub missing: MissingService,
}

/// The requests that failed during an outage. A client reads only after its write has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingService {
    Writes,
    Reads,
    WritesOrReads,
}

impl PartitionRound {
    pub(crate) fn longest_outage(&self) -> Duration {
        Duration::from_nanos(self.longest_outage_ns.end - self.longest_outage_ns.start)
    }
}

impl PartialPartition {
    /// Names each cut link, and a pair of opposite ones only once.
    fn describe_cut_links(&self) -> Vec<String> {
        let describe = |&(from, to): &Pair| match self.cut.contains(&(to, from)) {
            true => (from < to).then(|| format!("{from} <-> {to}")),
            false => Some(format!("{from} -> {to}")),
        };
        self.cut.iter().filter_map(describe).collect()
    }
}

impl fmt::Display for PartialPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = if self.majority.len() > 2 { " all" } else { "" };
        write!(f, "{}{all} reached each other", listed(&self.majority))?;
        match &self.describe_cut_links()[..] {
            [] => return Ok(()),
            [link] => write!(f, "; the link {link} was cut")?,
            links => write!(f, "; the links {} were cut", listed(links))?,
        }
        self.leader
            .map_or(Ok(()), |leader| write!(f, ", and {leader} had been the leader"))
    }
}

/// Returns the property, and the gap in the coverage if it is untested. A run without the partitions has neither.
pub(super) fn properties(run: FinishedRun<'_>, events: &[Event]) -> Vec<Assessed> {
    if !run.spec.config.partial_partitions {
        return Vec::new();
    }

    let rounds = &run.seen.partial_partitions;
    let bound = run.spec.partial_partition_bound();
    let property = decide(rounds, bound);
    if let Some(round) = first_failed(rounds, bound) {
        let span_ns = round.longest_outage_ns.clone();
        let load = run.load.of_nodes(&round.partition.majority);
        return vec![inconclusive_if_machine_slow(
            property, span_ns, bound, run.seen, events, &load,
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
        let missing = match round.missing {
            MissingService::Writes => "no node completed a write",
            MissingService::Reads => "writes succeeded, but no node completed a read",
            MissingService::WritesOrReads => "no node completed a write and a read",
        };
        return BuiltInProperty::PartialPartitions.property(Assessment::violated(format!(
            "{missing} for {:.0} s, from {} on, although {}",
            bound.as_secs_f64(),
            moment(round.longest_outage_ns.start),
            round.partition
        )));
    }

    let confirmed = rounds.iter().filter(|round| round.is_confirmed).collect_vec();
    let longest = confirmed.iter().map(|round| round.longest_outage()).max();
    let longest_hold = confirmed.iter().map(|round| round.duration).max();
    let reason = match rounds.iter().any(|round| !round.partition.cut.is_empty()) {
        true => "no partial partition took effect; see the reason among the faults of the report",
        false => "no partial partition was tried, because the run ended early or its exclusions allow none",
    };
    BuiltInProperty::PartialPartitions.property(Assessment::pass_if_observed(
        confirmed.len(),
        |count| {
            format!(
                "some node served under {}, after at most {:.1} s; the longest partition lasted {:.1} s",
                count.format_with_noun("partial partition"),
                longest.unwrap_or_default().as_secs_f64(),
                longest_hold.unwrap_or_default().as_secs_f64()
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
            duration: Duration::from_secs(seconds + 2),
            missing: MissingService::Reads,
            longest_outage_ns: SECOND..(1 + seconds) * SECOND,
        };
        decide(&rounds.iter().map(round).collect_vec(), Duration::from_secs(15))
    }

    #[test]
    fn partition_of_three_nodes_names_its_cut_link() {
        let [n1, n2, n3] = [1, 2, 3].map(NodeId);
        let partition = PartialPartition {
            majority: vec![n2, n3],
            outsiders: vec![n1],
            leader: None,
            cut: [(n1, n2), (n2, n1)].into(),
        };
        let expected = "n2 and n3 reached each other; the link n1 <-> n2 was cut";
        assert_eq!(partition.to_string(), expected);
    }

    #[test]
    fn outage_of_the_bound_fails_and_only_confirmed_partitions_pass() {
        let served = property(&[(true, 14), (false, 3)]);
        assert_eq!(
            served.detail(),
            "some node served under 1 partial partition, after at most 14.0 s; the longest partition lasted 16.0 s"
        );

        let blocked = property(&[(true, 2), (true, 15)]);
        let links = "n2, n3 and n4 all reached each other; the links n1 -> n3 and n1 <-> n4 were cut, and n1 had been the leader";
        let missing = "writes succeeded, but no node completed a read for 15 s";
        assert!(blocked.detail().starts_with(missing), "{blocked:?}");
        assert!(blocked.detail().ends_with(links), "{blocked:?}");

        BuiltInProperty::PartialPartitions.assert_expected_outcomes([served, blocked, property(&[(false, 3)])]);
    }
}
