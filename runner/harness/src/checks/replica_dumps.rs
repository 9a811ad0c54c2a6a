//! Compares the contents of the nodes while there are no writes, for systems that a file describes.
//!
//! Clients of such a system may all be answered by the leader. The system's command `holds` asks each node alone, which
//! shows replicas that differ, and which of them still has an element that no client can read any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, NodeId, Text, text};
use tribunal_nemesis::Waited;
use tribunal_secrets::hide;
use tribunal_world_process::Cluster;

use crate::checks::agreement::grouped_by;
use crate::support::waiting::watch;
use crate::support::{counted, grouped};
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// Interval between polls of replicas that are still catching up.
const LOOK: Duration = Duration::from_millis(200);

/// Time for which replicas may differ before they get a write.
const WRITE_AFTER: Duration = Duration::from_secs(1);

/// The file with the contents of a node, beside its log.
pub(crate) const DUMP_FILE: &str = "holds.txt";

/// Limits of the differences that a finding shows: the sets of nodes, the lines of each, and their length.
const GROUPS_MAX: usize = 6;
const LINES_MAX: usize = 6;
const LINE_CHARS_MAX: usize = 200;

/// A line of a dump, with the number of equal lines before it. A request that was applied twice may show only there.
type Entry = (String, usize);

/// The contents of each node when there are no more writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDumps {
    held: BTreeMap<NodeId, BTreeSet<Entry>>,
    /// The error of each node that has returned nothing.
    errors: BTreeMap<NodeId, String>,
    /// True if no write of the run shows in the dumps.
    is_unchanged: bool,
    /// The start of the comparison, if that was before the end of the run.
    began_ns: Option<u64>,
}

/// Returns false for a workload after which a correct node may hold nothing.
pub fn leaves_data(workload: &str) -> bool {
    !["queue", "unique-ids", "lock", "lease"].contains(&workload)
}

fn entries(lines: impl IntoIterator<Item = String>) -> BTreeSet<Entry> {
    let counted = lines.into_iter().sorted_unstable().dedup_with_count();
    let copies = counted.flat_map(|(count, line)| (0..count).map(move |copy| (line.clone(), copy)));
    copies.collect()
}

impl NodeDumps {
    /// Waits until all nodes hold the same, or have not come closer for `bound`; none if the system has no such command.
    /// The caller drops the future to end the wait early.
    ///
    /// A follower may learn of a commit only from the next entry, so `write` is called if the nodes keep differing. It must
    /// overwrite nothing that could have diverged.
    pub async fn at_rest(cluster: &Cluster, bound: Duration, write: impl AsyncFnOnce()) -> Option<Self> {
        let before = Self::settled(cluster, bound.min(WRITE_AFTER), &Self::default()).await?;
        if bound.is_zero() || before.distance() == (0, 0) {
            return Some(before);
        }
        if !before.differing_items().is_empty() {
            write().await;
        }
        Self::settled(cluster, bound, &before).await
    }

    async fn settled(cluster: &Cluster, bound: Duration, earlier: &Self) -> Option<Self> {
        let watch = watch(LOOK, || false);
        let mut found = Self::of(cluster).await?.or_common_with(earlier);
        while !bound.is_zero() && found.distance() > (0, 0) {
            // A replica that is still catching up has not diverged.
            let closer = async || {
                let next = Self::of(cluster).await.unwrap_or_default().or_common_with(earlier);
                if next.distance() < found.distance() {
                    Ok(next)
                } else {
                    Err(next)
                }
            };
            watch.pause(LOOK).await;
            match watch.retry(bound, closer).await {
                Waited::Met(next) => found = next,
                Waited::Missed(last) => return Some(last),
                Waited::Blind => return None,
            }
        }
        Some(found)
    }

    /// Returns the contents that every node has had, now or `earlier`, if there are any.
    fn or_common_with(mut self, earlier: &Self) -> Self {
        let is_common = |contents: &&BTreeSet<Entry>| {
            let mut nodes = self.held.iter();
            nodes.all(|(node, held)| held == *contents || earlier.held.get(node) == Some(contents))
        };
        if let Some(common) = earlier.held.values().find(is_common) {
            self.held.values_mut().for_each(|held| held.clone_from(common));
        }
        self
    }

    /// Returns the error of each node that has returned nothing.
    pub(crate) fn errors(&self) -> &BTreeMap<NodeId, String> {
        &self.errors
    }

    /// Adds the errors of earlier comparisons. A restart or a snapshot may have repaired those nodes unseen.
    pub(crate) fn add_errors(&mut self, earlier: BTreeMap<NodeId, String>) {
        self.errors.extend(earlier);
    }

    async fn of(cluster: &Cluster) -> Option<Self> {
        let mut found = Self::default();
        for (node, lines) in cluster.holdings().await? {
            match lines {
                Ok(lines) => drop(found.held.insert(node, entries(lines))),
                Err(error) => drop(found.errors.insert(node, error)),
            }
        }
        Some(found)
    }

    /// Returns how far the nodes are from an agreement.
    fn distance(&self) -> (usize, usize) {
        (self.errors.len(), self.differing_items().len())
    }

    /// Notes whether the dumps are those from before the first request. A dump of the wrong table always agrees.
    pub fn compare_with_start(&mut self, initial: &Self) {
        self.is_unchanged = self.held.values().all(|held| initial.held.values().contains(held));
    }

    /// Marks the dumps as those of a comparison between two faults.
    pub(crate) fn compared_from(self, time_ns: u64) -> Self {
        Self {
            began_ns: Some(time_ns),
            ..self
        }
    }

    /// Returns the entries that some nodes hold and others lack, in order.
    fn differing_items(&self) -> Vec<&Entry> {
        let all: BTreeSet<&Entry> = self.held.values().flatten().collect();
        let is_disputed = |entry: &&Entry| !self.held.values().all(|held| held.contains(*entry));
        all.into_iter().filter(is_disputed).collect()
    }

    /// Describes how the nodes differ, in a sentence without a full stop; none if they hold the same.
    fn describe_divergence(&self) -> Option<Text> {
        let disputed = self.differing_items();
        let first = disputed.first()?;
        let of_first = self.held.iter().map(|(node, held)| {
            let what = if held.contains(*first) { "present" } else { "absent" };
            (*node, what.to_owned())
        });
        let each = self
            .held
            .iter()
            .map(|(node, held)| text!("{node} has {}", counted(held.len(), "entry")));
        Some(text!(
            "{}; {} missing from some nodes, for example {}{}, which is {}",
            Text::join(each, ", "),
            match disputed.len() {
                1 => "1 is".to_owned(),
                number => format!("{} are", grouped(number as u64)),
            },
            if first.1 > 0 { "a further copy of " } else { "" },
            Text::quote(format!("{:?}", hide(&first.0).chars().take(80).collect::<String>())),
            grouped_by(of_first)
        ))
    }

    /// Returns the property that the nodes hold the same.
    pub fn assess(&self) -> Assessed {
        BuiltInProperty::MembersAgree.property(match self.describe_divergence() {
            Some(difference) => Assessment::violated(difference),
            None if self.has_one_node() => Assessment::untested("there is only one node"),
            None => self.assess_each_node(),
        })
    }

    /// Returns the property that the comparison, which the system file asks for, could have shown a difference.
    pub fn coverage_property(&self, workload: &str) -> Option<Assessed> {
        let is_required = self.has_errors() || leaves_data(workload);
        let applies = !self.has_one_node() && self.differing_items().is_empty();
        let remedy = "check `holds` with `tribunal doctor`";
        applies.then(|| {
            BuiltInProperty::Replicas.property(
                self.assess_each_node()
                    .with_remedy(remedy)
                    .fail_if_required_and_untested(is_required),
            )
        })
    }

    /// Returns true if a node did not return its data.
    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    fn has_one_node(&self) -> bool {
        self.held.len() + self.errors.len() < 2
    }

    /// Assesses dumps that do not differ.
    fn assess_each_node(&self) -> Assessment {
        let errors = self.errors.iter().map(|(node, error)| {
            let reason = text!("{node} did not return its data: {}", Text::quote(error));
            (node, Assessment::untested(reason))
        });
        let dumps = self.held.iter().map(|(node, held)| {
            let assessment = match self.is_unchanged && !held.is_empty() {
                true => Assessment::untested("`holds` printed the same as before the first write"),
                false => Assessment::pass_if_observed(held.len(), |_| String::new(), "no node printed any data"),
            };
            (node, assessment)
        });
        let size = self.held.values().next().map_or(0, BTreeSet::len);
        let sentence = |_| format!("{} on each node", counted(size, "entry"));
        Assessment::of_subjects(errors.chain(dumps), sentence, "no node printed any data")
    }

    /// Returns the finding that the nodes differ. `time_ns` is the end of the run.
    pub(crate) fn finding(&self, time_ns: u64) -> Option<Finding> {
        let difference = self.describe_divergence()?;
        let when = self.began_ns.map_or_else(
            || "At the end of the run".to_owned(),
            |ns| format!("From {} on", moment(ns)),
        );
        let sentence = text!("The replicas diverged. {when}, {difference}.");
        let mut finding = Finding::new("members-agree", AnomalyClass::MembersDiffer, sentence);
        finding.time_ns = self.began_ns.unwrap_or(time_ns);
        self.add_differences(&mut finding);
        Some(finding)
    }

    /// Adds the lines that differ to a finding, by the nodes that have them.
    pub fn add_differences(&self, finding: &mut Finding) {
        let mut by_holders: BTreeMap<Vec<NodeId>, Vec<&String>> = BTreeMap::new();
        for entry in self.differing_items() {
            let holders = self
                .held
                .iter()
                .filter(|(_, held)| held.contains(entry))
                .map(|(node, _)| *node);
            by_holders.entry(holders.collect()).or_default().push(&entry.0);
        }

        let mut shown = Vec::new();
        for (holders, lines) in by_holders.iter().take(GROUPS_MAX) {
            let others = self.held.keys().filter(|node| !holders.contains(node));
            shown.push(format!(
                "{} on {}, but not on {}:",
                counted(lines.len(), "line"),
                listed(holders),
                listed(others)
            ));
            shown.extend(
                lines
                    .iter()
                    .take(LINES_MAX)
                    .map(|line| format!("  {:.LINE_CHARS_MAX$}", hide(line).replace('\n', " "))),
            );
            shown.extend((lines.len() > LINES_MAX).then(|| "  …".to_owned()));
        }
        finding.add_excerpt(&format!("Lines that differ (each node's {DUMP_FILE} has all)"), &shown);
    }

    /// Returns the contents of each node, unless they are the same.
    pub(crate) fn differing_dumps(&self) -> impl Iterator<Item = (NodeId, String)> {
        let differ = !self.held.values().all_equal();
        self.held
            .iter()
            .filter(move |_| differ)
            .map(|(node, lines)| (*node, lines.iter().map(|(line, _)| line).join("\n") + "\n"))
    }

    /// Describes how many of the elements whose addition to a set was acknowledged each node lacks.
    pub(crate) fn lacking(&self, events: &[Event]) -> Option<String> {
        let operations = tribunal_history::operation::pair(events).ok()?;
        let added = operations
            .iter()
            .filter(|operation| operation.function == "add" && operation.ending == Ending::Ok);
        let added: BTreeSet<Entry> = added
            .filter_map(|operation| Some((operation.input.get("value")?.to_string(), 0)))
            .collect();
        let lacks = self.held.iter().map(|(node, held)| {
            let lacking = added.difference(held).count();
            format!("{} on {node}", grouped(lacking as u64))
        });
        // A long history keeps no operations, which must not read as "nothing is missing".
        (!self.held.is_empty() && !added.is_empty()).then(|| {
            format!(
                "; missing acknowledged elements: {}",
                lacks.collect::<Vec<_>>().join(", ")
            )
        })
    }
}

/// Returns the dumps of three nodes, for tests.
pub(crate) fn node_dumps(held: [&[&str]; 3]) -> NodeDumps {
    let lines = held.map(|lines| entries(lines.iter().map(|line| (*line).to_owned())));
    NodeDumps {
        held: (1..).map(NodeId).zip(lines).collect(),
        ..NodeDumps::default()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;

    #[test]
    fn followers_may_be_one_write_behind_but_must_reach_the_same_contents() {
        let before = node_dumps([&["a", "b"], &["a"], &["a"]]);
        let differs = |after| !node_dumps(after).or_common_with(&before).differing_items().is_empty();
        assert!(!differs([&["a", "b", "c"], &["a", "b"], &["a", "b"]]));
        assert!(differs([&["a", "b", "c"], &["a", "b"], &["a"]]));
        assert!(differs([&["a", "b", "c"], &["a", "c"], &["a", "c"]]));
    }

    #[test]
    fn replica_divergence_finding_names_an_element() {
        let same = node_dumps([&["1", "2"], &["1", "2"], &["1", "2"]]);
        assert_eq!((same.assess().verdict(), same.finding(0)), (Outcome::Pass, None));
        assert_eq!(same.assess().detail(), "2 entries on each node");
        let differ = node_dumps([&["1", "2"], &["1"], &["1", "2"]]);
        assert_eq!(differ.assess().verdict(), Outcome::Fail);
        assert_eq!(
            differ.finding(7).map(|finding| finding.sentence.to_string()).as_deref(),
            Some(
                "The replicas diverged. At the end of the run, n1 has 2 entries, n2 has 1 entry, n3 has 2 entries; 1 is \
                 missing from some nodes, for example \"2\", which is present on n1 and n3, but absent on n2."
            )
        );
        assert!(
            differ
                .finding(7)
                .unwrap()
                .full_context()
                .ends_with("1 line on n1 and n3, but not on n2:\n  2")
        );
    }

    #[test]
    fn duplicates_are_a_difference() {
        let twice = node_dumps([&["1", "2"], &["2", "1", "2"], &["2", "1"]]).assess();
        assert_eq!(
            twice.detail(),
            "n1 has 2 entries, n2 has 3 entries, n3 has 2 entries; 1 is missing from some nodes, for example a further \
             copy of \"2\", which is absent on n1 and n3, but present on n2"
        );
        assert_eq!(node_dumps([&["1", "1"]; 3]).assess().detail(), "2 entries on each node");
    }

    #[test]
    fn node_without_a_dump_is_a_gap_and_hides_no_difference() {
        let without_third = |mut dumps: NodeDumps| {
            dumps.held.remove(&NodeId(3));
            dumps.errors.insert(NodeId(3), "no".to_owned());
            dumps
        };
        let same = node_dumps([&["1"]; 3]);
        let mut constant = same.clone();
        constant.compare_with_start(&without_third(same.clone()));
        let drained = node_dumps([&[]; 3]).coverage_property("queue");
        assert_eq!(drained.map(|row| row.verdict()), Some(Outcome::Vacuous));

        for blind in [without_third(same.clone()), constant, node_dumps([&[]; 3])] {
            assert_eq!(blind.assess().verdict(), Outcome::Vacuous);
            let properties = [&same, &blind].map(|dumps| dumps.coverage_property("set").expect("a row"));
            assert_eq!(properties[1].verdict(), Outcome::Fail);
            BuiltInProperty::Replicas.assert_expected_outcomes(properties);
        }
        assert!(without_third(node_dumps([&["1"], &["2"], &[]])).finding(0).is_some());
    }

    #[test]
    fn reports_missing_acknowledged_elements_per_node() {
        let lines = r#"{"format":"tribunal-history","version":3}
            {"type":"invoke","seq":0,"time_ns":1,"process":0,"node":"n1","function":"add","input":{"value":1}}
            {"type":"ok","seq":1,"time_ns":2,"process":0,"output":null}
            {"type":"invoke","seq":2,"time_ns":3,"process":0,"node":"n1","function":"add","input":{"value":2}}
            {"type":"ok","seq":3,"time_ns":4,"process":0,"output":null}
            {"type":"invoke","seq":4,"time_ns":5,"process":0,"node":"n1","function":"add","input":{"value":3}}"#;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), lines).expect("written");
        let events = tribunal_history::jsonl::read(file.path()).expect("a history");
        assert_eq!(node_dumps([&["1"], &["1"], &[]]).lacking(&[]), None);

        let said = node_dumps([&["1", "2"], &["1"], &[]]).lacking(&events);
        assert_eq!(
            said.as_deref(),
            Some("; missing acknowledged elements: 0 on n1, 1 on n2, 2 on n3")
        );
    }

    #[test]
    fn empty_replicas_do_not_count_as_agreement() {
        let cases = [
            node_dumps([&["1"]; 3]),
            node_dumps([&["1"], &[], &[]]),
            node_dumps([&[]; 3]),
        ];
        BuiltInProperty::MembersAgree.assert_expected_outcomes(cases.map(|dumps| dumps.assess()));
    }
}
