//! Turns the results of a run into properties, each with its counts, and into one verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use itertools::Itertools as _;
#[cfg(feature = "bundled")]
use tribunal_checker::raft::Judged;
use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Outcome, Phase, Property, PropertyClass, Value};
use tribunal_reports::{grouped, plural};
use tribunal_workload::{NodeProgress, NodeReads};
#[cfg(feature = "bundled")]
use tribunal_world_simulation::Audited;

use crate::checks::agreement::{Agreement, MinimalRepro};
use crate::checks::availability::WriteTimeline;
use crate::checks::evidence::Snapshots;
use crate::checks::load::{MachineLoad, percent};
use crate::checks::replica_dumps::NodeDumps;
use crate::config::spec::RunSpec;
use crate::config::{CheckResult, History, check, planted};
use crate::support::counted;
use crate::verdict::headline::EXIT_SEPARATOR;
use crate::verdict::{coverage, property, safety};

/// Observations of the runner that are not in the history.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// True if the cluster was up at all.
    pub started: bool,
    /// Results of the liveness phase, node by node; none if the run did not get there.
    pub progress: Option<Vec<NodeProgress>>,
    /// Results of the final reads, node by node; none if the run did not get there.
    pub final_reads: Option<Vec<NodeReads>>,
    /// Longest time in which the test machine did not let this process run.
    pub stall_max: Duration,
    /// Descriptions of the nodes that exited unexpectedly.
    pub unexpected_exits: Vec<String>,
    /// Errors that the simulator found in the code that ran in it; none in other worlds.
    pub faulty_code: Option<Vec<FaultyCode>>,
    /// Results of a simulation's auditor; none in other worlds.
    #[cfg(feature = "bundled")]
    pub audited: Option<Audited>,
    /// The comparison of the members; none if the run did not get there.
    pub agreement: Option<Agreement>,
    /// The contents of each node at the end, by the system's own
    /// command; none if it has none or the run did not get there.
    pub holdings: Option<NodeDumps>,
    /// The request that makes the members differ, if it was found.
    pub narrowed: Option<MinimalRepro>,
    /// The property that acknowledged writes were durable; none for nodes that record no evidence.
    pub acknowledged: Option<Property>,
    /// Counts of snapshots and purges, if the run has any.
    pub snapshots: Option<Snapshots>,
    /// Violations of the protocol by clients that are processes, and how often each occurred.
    pub troubles: BTreeMap<String, u64>,
    /// Errors of Tribunal or of starting the system, for people.
    pub harness_errors: Vec<String>,
    /// True if the run was interrupted.
    pub interrupted: bool,
    /// True if the run ended before its time, for any reason: phases that it did not reach prove nothing.
    pub is_cut_short: bool,
}

#[doc(hidden)]
pub use Observations as Observed;

impl Observations {
    /// Adds failures of Tribunal's own parts, and drops the observations that they could explain. Nodes that a broken
    /// switch separates make no progress and do not converge, however correct they are.
    pub(crate) fn add_harness_errors(&mut self, errors: Vec<String>) {
        if !errors.is_empty() {
            (self.progress, self.holdings) = (None, None);
        }
        // They are the cause of the errors that the phases have seen.
        self.harness_errors.splice(..0, errors);
    }
}

/// A task of the system under test that panicked or acted after its node's death.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultyCode {
    /// The error, its time and its place, in one line.
    pub title: String,
    /// The backtrace of a panic.
    pub backtrace: Option<String>,
}

/// A recorded history with its counts and the results of its checks.
pub(crate) struct CheckedHistory<'a> {
    /// All events, or those that are not part of operations if the history is too long to hold.
    pub events: &'a [Event],
    pub writes: WriteTimeline,
    /// The counts of operations by function.
    pub counts: Vec<FunctionCounts>,
    /// One result for each check of the test.
    pub results: Vec<CheckResult>,
}

impl<'a> CheckedHistory<'a> {
    /// Applies every check of a run to a history that is held in memory.
    pub fn of(spec: &RunSpec, events: &'a [Event]) -> Self {
        let history = History::new(events, &spec.checks.options).with_sensitivity(spec.measures_sensitivity());
        let checks = spec.checks.history.iter();
        Self {
            events,
            writes: WriteTimeline::of(events),
            results: checks.map(|each| check::run(&**each, &history)).collect(),
            counts: tribunal_reports::function_counts(history.operations()),
        }
    }
}

/// Makes a failure of coverage inconclusive. A cluster that is too slow to recover also completes too little, and the
/// verdict must name that cause.
pub(crate) fn inconclusive_if_coverage_failed(property: &mut Property) {
    if property.verdict == Outcome::Fail && property.class == PropertyClass::Coverage {
        property.verdict = Outcome::Unknown;
    }
}

/// Makes a failure inconclusive, since the machine may have stalled the members as long as Tribunal.
pub(crate) fn inconclusive_for_stalls(property: &mut Property) {
    if property.verdict == Outcome::Fail {
        property.verdict = Outcome::Unknown;
        property
            .detail
            .push_str(" Tribunal itself was stalled, so this result is inconclusive.");
    }
}

/// Returns the property for a planted bug that did not show, with the commands that find it.
pub(crate) fn not_caught(names: &str) -> Property {
    let mut commands = names.split(',').filter_map(planted::commands);
    let detail = format!("it was not detected in this run; try {}", commands.join(", and "));
    coverage(
        "planted-bug-caught",
        "The planted bug was caught",
        Outcome::Vacuous,
        detail,
    )
}

/// Makes a failure of coverage vacuous, since the rest of the run might have reached it.
pub(crate) fn not_exercised_if_cut_short(property: &mut Property) {
    if property.verdict == Outcome::Fail && property.class == PropertyClass::Coverage {
        property.verdict = Outcome::Vacuous;
        property.detail = format!("the run ended early ({})", property.detail);
    }
}

/// Returns the property for an invariant of the protocol.
#[cfg(feature = "bundled")]
pub(crate) fn invariant(judged: &Judged) -> Property {
    let times = plural(judged.judged, "check");
    let detail = match judged.outcome {
        Outcome::Vacuous => "no relevant event occurred".to_owned(),
        Outcome::Fail => format!("violated in {} of {times}", grouped(judged.broken)),
        _ => format!("no violation in {times}"),
    };
    let title = format!("Protocol: {}", judged.title);
    safety(judged.id, &title, judged.outcome, detail)
}

/// The detail of the property `final-reads` in a run that was cut short.
pub const ENDED_BEFORE_FINAL_READS: &str = "the run ended before its final reads";

/// Returns the property that each key was read through each node at the end, which shows writes that were lost late.
pub(crate) fn final_reads(seen: &Observations) -> Property {
    let reads = seen.final_reads.as_deref().unwrap_or_default();
    let read: usize = reads.iter().map(|node| node.read.len()).sum();
    let unread: Vec<String> = reads
        .iter()
        .filter(|node| !node.unread.is_empty())
        .map(|node| format!("{} on {}", counted(node.unread.len(), "key"), node.node))
        .collect();
    let (verdict, detail) = if reads.is_empty() {
        (Outcome::Vacuous, ENDED_BEFORE_FINAL_READS.to_owned())
    } else if read == 0 && unread.is_empty() {
        (Outcome::Vacuous, "the workload made no final reads".to_owned())
    } else if unread.is_empty() {
        (
            Outcome::Pass,
            format!("{} on {}", counted(read, "read"), counted(reads.len(), "node")),
        )
    } else {
        (Outcome::Fail, format!("{} not read in time", unread.join(", ")))
    };
    coverage(
        "final-reads",
        "Every key was read on every node at the end",
        verdict,
        detail,
    )
}

/// Describes how much of a set each node returned at the end, which shows replicas that differ after a failover.
pub(crate) fn set_sizes(events: &[Event]) -> Option<String> {
    let is_final = |event: &&Event| matches!(event, Event::Phase(phase) if phase.phase == Phase::FinalReads);
    let begins = events.iter().find(is_final)?.seq();
    let operations = tribunal_history::operation::pair(events).ok()?;
    let mut set_sizes = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.invoked > begins) {
        if let Value::List(elements) = &operation.output {
            set_sizes.insert(operation.node, grouped(elements.len() as u64));
        }
    }
    let mut each = set_sizes.iter().map(|(node, size)| format!("{size} on {node}"));
    (!set_sizes.is_empty()).then(|| format!("; elements: {}", each.join(", ")))
}

pub(crate) fn no_crash(seen: &Observations) -> Property {
    let exits = seen.unexpected_exits.iter().unique().join(EXIT_SEPARATOR);
    let (verdict, detail) = if !seen.started {
        (Outcome::Vacuous, "the cluster never started".to_owned())
    } else if exits.is_empty() {
        (Outcome::Pass, "no unexpected crashes".to_owned())
    } else if !seen.harness_errors.is_empty() {
        // A full disk of this machine, for instance, affects Tribunal and the nodes alike.
        (
            Outcome::Unknown,
            format!("{exits}; this is inconclusive, because Tribunal also had errors"),
        )
    } else {
        (Outcome::Fail, exits)
    };
    safety("no-crash", "No node crashes unexpectedly", verdict, detail)
}

/// Returns the property that no task panicked. A panic is a finding about the store, whatever became of its node; so is
/// a task that outlives its node, which no real process has.
pub(crate) fn no_panic(found: &[FaultyCode]) -> Property {
    let (verdict, detail) = match found {
        [] => (Outcome::Pass, "no panics".to_owned()),
        [first, rest @ ..] => {
            let more = match rest.len() {
                0 => String::new(),
                more => format!("; and {} more", grouped(more as u64)),
            };
            (
                Outcome::Fail,
                format!("{}{more}; see panics.txt for backtraces", first.title),
            )
        }
    };
    safety("no-panic", "No task of the store panics", verdict, detail)
}

/// Returns the property that clients that are processes kept to the protocol. Their errors say nothing about the store.
pub(crate) fn clients(seen: &Observations) -> Property {
    let (verdict, detail) = match seen.troubles.first_key_value() {
        None => (Outcome::Pass, "every response was well formed".to_owned()),
        Some(_) => (Outcome::Unknown, troubles(&seen.troubles)),
    };
    property(
        "client",
        "Clients follow the protocol",
        PropertyClass::Harness,
        verdict,
        detail,
    )
}

pub(crate) fn harness(seen: &Observations, load: &MachineLoad) -> Property {
    let (verdict, detail) = if seen.harness_errors.is_empty() {
        (
            Outcome::Pass,
            format!(
                "no errors; Tribunal itself was stalled for at most {} ms{}",
                seen.stall_max.as_millis(),
                load.pressure()
                    .map_or_else(String::new, |share| format!("; CPU pressure {}", percent(share)))
            ),
        )
    } else {
        (Outcome::Error, seen.harness_errors.join("; "))
    };
    let title = match (seen.started, verdict) {
        (false, Outcome::Error) => "Starting the cluster",
        _ => "Test machine",
    };
    property("harness", title, PropertyClass::Harness, verdict, detail)
}

/// Lists violations of a protocol, each with its number of occurrences.
pub fn troubles(troubles: &BTreeMap<String, u64>) -> String {
    let mut each = troubles.iter().map(|(what, times)| match times {
        1 => what.clone(),
        times => format!("{what} ({} times)", grouped(*times)),
    });
    each.join("; ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tribunal_history::NodeId;
    use tribunal_workload::Counts;

    use super::*;

    #[test]
    fn final_reads_of_nothing_show_nothing() {
        let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let verdict = |read: &[&str], unread: &[&str]| {
            let reads = NodeReads {
                node: NodeId(1),
                read: keys(read),
                unread: keys(unread),
                counts: Counts::default(),
            };
            final_reads(&Observations {
                final_reads: Some(vec![reads]),
                ..Observations::default()
            })
            .verdict
        };
        assert_eq!(verdict(&["k0"], &[]), Outcome::Pass);
        assert_eq!(verdict(&["k0"], &["k1"]), Outcome::Fail);
        assert_eq!(verdict(&[], &[]), Outcome::Vacuous, "no key was ever used");
    }

    #[test]
    fn the_last_reads_of_a_set_say_how_much_each_node_holds() {
        let lines = r#"{"format":"tribunal-history","version":3}
            {"type":"phase","seq":0,"time_ns":0,"phase":"final-reads"}
            {"type":"invoke","seq":1,"time_ns":1,"process":0,"node":"n1","function":"read","input":null}
            {"type":"ok","seq":2,"time_ns":2,"process":0,"output":[1,2]}
            {"type":"invoke","seq":3,"time_ns":3,"process":1,"node":"n2","function":"read","input":null}
            {"type":"ok","seq":4,"time_ns":4,"process":1,"output":[]}"#;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), lines).expect("written");
        let events = tribunal_history::jsonl::read(file.path()).expect("a history");
        let said = set_sizes(&events);
        assert_eq!(said.as_deref(), Some("; elements: 2 on n1, 0 on n2"));
        assert_eq!(set_sizes(&[]), None);
    }

    #[test]
    fn numbers_are_grouped() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!([counted(1, "fault"), counted(0, "fault")], ["1 fault", "0 faults"]);
    }
}
