//! What the runner observes beside the history, and the properties that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
#[cfg(feature = "bundled")]
use tribunal_checker::raft::PropertyResult;
#[cfg(feature = "bundled")]
use tribunal_history::Outcome;
use tribunal_history::crash::NodeExit;
use tribunal_history::text::listed;
use tribunal_history::{Event, Finding, NodeId, Phase, Text, Value};
use tribunal_reports::grouped;
use tribunal_reports::outage::Inspection;
#[cfg(feature = "bundled")]
use tribunal_reports::plural;
use tribunal_workload::{NodeProgress, NodeReads};
use tribunal_world_process::cluster::PowerLoss;
use tribunal_world_process::network::Capture;
#[cfg(feature = "bundled")]
use tribunal_world_simulation::Audited;

use crate::checks::agreement::{Agreement, MinimalRepro};
use crate::checks::coverage::upgrade::Rollout;
use crate::checks::evidence::Snapshots;
use crate::checks::follower_reads::FollowerReads;
use crate::checks::load::{MachineLoad, format_percent};
use crate::checks::partial_partitions::PartitionRound;
use crate::checks::quorum::QuorumProbes;
use crate::checks::replica_dumps::NodeDumps;
use crate::checks::status::StatusLog;
use crate::config::extensions::NodeOutput;
use crate::support::counted;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty, Cause, harness_status};
use tribunal_nemesis::OpenChange;
use tribunal_nemesis::walk::plan::Move;
use tribunal_nemesis::walk::situation::Situation;

/// Observations of the runner that are not in the history.
#[derive(Debug, Default)]
pub struct Observations {
    /// True if the cluster was up at all.
    pub started: bool,
    /// The nodes that served clients when the faults had ended, or at the start if the run did not get there.
    pub members: Vec<NodeId>,
    /// Results of the liveness phase, node by node; none if the run did not get there.
    pub progress: Option<Vec<NodeProgress>>,
    /// Results of the final reads, node by node; none if the run did not get there.
    pub final_reads: Option<Vec<NodeReads>>,
    /// Longest time in which the test machine did not let this process run.
    pub stall_max: Duration,
    /// Descriptions of the nodes that exited unexpectedly.
    pub unexpected_exits: Vec<Text>,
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
    pub acknowledged: Option<tribunal_history::Property>,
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
    /// True if an outage, a divergence or a stuck follower has ended the faults, or the checks that a walk makes between them.
    /// The later phases go on.
    pub has_violation_ended_faults: bool,
    /// The wait of a walk in which the connected cluster acknowledged no write, before a restart helped.
    pub restarted_after: Option<Range<u64>>,
    pub rollout: Rollout,
    /// The properties that a backend, a built-in client or the triggers have decided themselves.
    pub properties: Vec<Assessed>,
    pub output: NodeOutput,
    /// Present if a failover is promised, or if some nodes served none of the routed clients after the heal.
    pub followers: Option<FollowerProbeResult>,
    pub follower_reads: FollowerReads,
    /// The time from which the clients of the workload sent no new requests.
    pub clients_stopped: Option<Duration>,
    pub quorum: Option<QuorumProbes>,
    pub partial_partitions: Vec<PartitionRound>,
    /// An example of the writes that a majority did not recall.
    pub missed_write: Option<Finding>,
    /// An example of what violates [`Self::acknowledged`].
    pub unproved_write: Option<Finding>,
    /// The nodes that have created no file in their data directories.
    pub nodes_without_files: Vec<NodeId>,
    /// The files that nodes had open for writing, and that no power failure affects.
    pub files_outside_data: BTreeSet<PathBuf>,
    /// The number of transactions that began while the server had another one open, if the client can tell.
    pub overlapping_transactions: Option<u64>,
    /// The number of successful final reads of the keys of a walk that are not in its sample.
    pub extra_final_reads: u64,
    /// The exits that [`Self::unexpected_exits`] describes.
    pub exits: Vec<NodeExit>,
    /// The cause of the first of [`Self::faulty_code`].
    pub panic_cause: Option<Cause>,
    pub power_losses: Vec<PowerLoss>,
    /// The latest packets between the nodes; none without the private network.
    pub traffic: Option<Capture>,
    /// For each node that kept serving other keys, those that it never returned.
    pub unreadable_keys: BTreeMap<NodeId, BTreeSet<String>>,
    /// The member change that has ended the faults, and the wait for it in the history's time.
    pub stalled_change: Option<(OpenChange, Range<u64>)>,
    /// Descriptions of the faults whose `check` could not show an effect on some node.
    pub blind_checks: Vec<String>,
    /// True if all nodes were restarted at the end.
    pub has_final_restart: bool,
    pub statuses: StatusLog,
    /// What the nodes were doing whenever the cluster was late.
    pub inspections: Vec<Inspection>,
    /// The latest moves of the walks, each with its time in the history.
    pub walk_moves: Vec<(u64, Move)>,
    pub walk_openings: Vec<String>,
    /// The situations that the walk has reached.
    pub situations: BTreeSet<Situation>,
    /// The history of the set beside the registers of a walk.
    pub set_history: Option<Vec<Event>>,
}

impl Observations {
    pub(crate) fn has_unrecovered_node(&self) -> bool {
        self.progress.iter().flatten().any(|node| node.read_after.is_none())
    }

    pub(crate) fn have_replicas_diverged(&self) -> bool {
        self.agreement
            .as_ref()
            .is_some_and(|agreement| agreement.difference.is_some())
            || self.holdings.as_ref().is_some_and(|dumps| dumps.finding(0).is_some())
    }

    /// Adds failures of Tribunal's own parts, and drops the observations that they could explain. Nodes that a broken
    /// switch separates make no progress and do not converge, however correct they are.
    pub(crate) fn add_harness_errors(&mut self, errors: Vec<String>) {
        if !errors.is_empty() {
            self.progress = None;
            self.holdings = None;
        }
        // They are the cause of the errors that the phases have seen.
        self.harness_errors.splice(..0, errors);
    }
}

/// The result of making a majority depend on each follower.
#[derive(Debug)]
pub enum FollowerProbeResult {
    /// Their clients found another node by themselves.
    Bypassed {
        nodes: Vec<NodeId>,
    },
    Skipped {
        followers: Vec<NodeId>,
        reason: &'static str,
    },
    Failed {
        paused: Vec<NodeId>,
        running: Vec<NodeId>,
        span_ns: Range<u64>,
    },
    /// The clients do not show which nodes are followers, and the run could not disable each in turn.
    NoFailover {
        reason: &'static str,
    },
    /// A majority did not serve under a move of a walk, or under a fault of the schedule.
    FailedUnderFault {
        cut_off: Vec<NodeId>,
        connected: Vec<NodeId>,
        span_ns: Range<u64>,
    },
    Passed {
        followers: Vec<NodeId>,
    },
}

impl FollowerProbeResult {
    /// Returns the nodes that should have served, and the time in which they did not.
    pub(super) fn outage(&self) -> Option<(&[NodeId], &Range<u64>)> {
        match self {
            Self::Failed {
                running: nodes,
                span_ns,
                ..
            }
            | Self::FailedUnderFault {
                connected: nodes,
                span_ns,
                ..
            } => Some((nodes.as_slice(), span_ns)),
            _ => None,
        }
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

/// Returns the property for an invariant of the protocol.
#[cfg(feature = "bundled")]
pub(super) fn invariant_property(judged: &PropertyResult) -> Assessed {
    let times = plural(judged.judged, "check");
    let detail = match judged.outcome {
        Outcome::Vacuous => "no relevant event occurred".to_owned(),
        Outcome::Fail => format!("violated in {} of {times}", grouped(judged.broken)),
        _ => format!("no violation in {times}"),
    };
    let title = format!("Protocol: {}", judged.title);
    BuiltInProperty::ProtocolInvariant.property_with_name(
        judged.id,
        &title,
        Assessment::from_external_verdict(judged.outcome, judged.judged, detail),
    )
}

/// Returns the property that each key was read through each node at the end, which shows writes that were lost late.
pub(super) fn final_reads_property(seen: &Observations, served: &[NodeId], is_required: bool) -> Assessed {
    let reads = seen.final_reads.as_deref().unwrap_or_default();
    let read: usize = reads.iter().map(|node| node.read.len()).sum();
    let unread: Vec<String> = reads
        .iter()
        .filter(|node| !node.unread.is_empty())
        .map(|node| format!("{} on {}", counted(node.unread.len(), "key"), node.node))
        .collect();
    let is_served_by_few = (1..reads.len()).contains(&served.len());
    let is_divided = !served.is_empty() && reads.iter().any(|node| node.read != reads[0].read);
    let assessment = if reads.is_empty() {
        Assessment::untested("no final reads were made").fail_if_required_and_untested(is_required && seen.is_cut_short)
    } else if !unread.is_empty() {
        let is_one_down = reads.iter().any(|node| !node.unread.is_empty() && node.read.is_empty());
        let (reason, remedy) = match is_one_down && !seen.unexpected_exits.is_empty() {
            true => (", after a node had crashed", "fix that crash first"),
            false => ("", "see the errors in the report, or raise --liveness-bound"),
        };
        Assessment::untested(format!("{} not read in time{reason}", unread.join(", ")))
            .with_remedy(remedy)
            .fail_if_required_and_untested(is_required)
    } else if is_served_by_few || is_divided {
        let by = if is_served_by_few {
            "all served by"
        } else {
            "divided among"
        };
        let detail = format!("{}, {by} {}", counted(read, "read"), listed(served));
        let title = "Every key was read at the end";
        return BuiltInProperty::FinalReads.property_with_name(
            BuiltInProperty::FinalReads.id(),
            title,
            Assessment::from_observation_count(read, detail),
        );
    } else {
        Assessment::pass_if_observed(
            served.len(),
            |nodes| format!("{} on {}", counted(read, "read"), nodes.format_with_noun("node")),
            "the workload made no final reads",
        )
    };
    BuiltInProperty::FinalReads.property(assessment)
}

/// Describes how much of a set each node returned at the end, which shows replicas that differ after a failover.
pub(super) fn describe_final_set_sizes(events: &[Event]) -> Option<String> {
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

/// Returns the property that no node exited while the cluster handled this many requests.
pub(super) fn no_crash_property(seen: &Observations, crashes: &[NodeExit], requests: u64) -> Assessed {
    let exits = Text::join(seen.unexpected_exits.iter().unique_by(|exit| exit.as_str()), " · ");
    BuiltInProperty::NoCrash.property(if !seen.started {
        Assessment::untested("the cluster never started")
    } else if exits.is_empty() {
        Assessment::pass_if_observed(
            requests,
            |requests| {
                format!(
                    "no unexpected crashes during {}",
                    requests.format_with_noun("operation")
                )
            },
            "no operation was sent",
        )
    } else if !seen.harness_errors.is_empty() {
        // A full disk of this machine, for instance, affects Tribunal and the nodes alike.
        Assessment::undecided(format!(
            "{exits}; this is inconclusive, because Tribunal also had errors"
        ))
    } else {
        Assessment::violated(exits)
            .with_brief(seen.unexpected_exits.first().cloned())
            .with_causes(crashes.iter().map(Cause::of_exit))
    })
}

/// Returns the property that no task panicked. A panic is a finding about the store, whatever became of its node; so is
/// a task that outlives its node, which no real process has.
pub(super) fn no_panic_property(found: &[FaultyCode], cause: Option<&Cause>, requests: u64) -> Assessed {
    BuiltInProperty::NoPanic.property(match found {
        [] => Assessment::pass_if_observed(
            requests,
            |requests| format!("no panics during {}", requests.format_with_noun("operation")),
            "no operation was sent",
        ),
        [first, rest @ ..] => {
            let more = match rest.len() {
                0 => String::new(),
                more => format!("; and {} more", grouped(more as u64)),
            };
            // Later panics tend to follow from the first.
            Assessment::violated(format!("{}{more}; see panics.txt for backtraces", first.title))
                .with_causes(cause.cloned())
        }
    })
}

/// Returns the property that clients that are processes kept to the protocol. Their errors say nothing about the store.
pub(super) fn client_protocol_property(seen: &Observations) -> Assessed {
    let status = match seen.troubles.is_empty() {
        true => Ok("every response was well formed".to_owned()),
        false => Err(Assessment::undecided(troubles(&seen.troubles))),
    };
    harness_status("client", "Clients follow the protocol", status)
}

pub(super) fn harness_property(seen: &Observations, load: &MachineLoad) -> Assessed {
    if !seen.harness_errors.is_empty() {
        let title = if seen.started {
            "Test machine"
        } else {
            "Starting the cluster"
        };
        return harness_status("harness", title, Err(Assessment::error(seen.harness_errors.join("; "))));
    }

    let mut detail = format!(
        "no errors; Tribunal itself was stalled for at most {} ms",
        seen.stall_max.as_millis()
    );
    detail.extend(
        load.cpu_pressure()
            .map(|share| format!("; CPU pressure {}", format_percent(share))),
    );
    harness_status("harness", "Test machine", Ok(detail))
}

/// Lists violations of a protocol, each with its number of occurrences.
pub(crate) fn troubles(troubles: &BTreeMap<String, u64>) -> String {
    let mut each = troubles.iter().map(|(what, times)| match times {
        1 => what.clone(),
        times => format!("{what} ({} times)", grouped(*times)),
    });
    each.join("; ")
}

#[cfg(test)]
mod tests {

    use tribunal_workload::Counts;

    use super::*;

    #[test]
    fn empty_final_reads_are_vacuous() {
        let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let verdict = |read: &[&str], unread: &[&str]| {
            let reads = NodeReads {
                node: NodeId(1),
                read: keys(read),
                unread: keys(unread),
                counts: Counts::default(),
            };
            final_reads_property(
                &Observations {
                    final_reads: Some(vec![reads]),
                    ..Observations::default()
                },
                &[NodeId(1)][..read.len()],
                true,
            )
            .verdict()
        };
        assert_eq!(verdict(&["k0"], &[]), Outcome::Pass);
        assert_eq!(verdict(&["k0"], &["k1"]), Outcome::Fail);
        assert_eq!(verdict(&[], &[]), Outcome::Vacuous, "no key was ever used");
    }

    #[test]
    fn final_set_reads_report_size_per_node() {
        let lines = r#"{"format":"tribunal-history","version":3}
            {"type":"phase","seq":0,"time_ns":0,"phase":"final-reads"}
            {"type":"invoke","seq":1,"time_ns":1,"process":0,"node":"n1","function":"read","input":null}
            {"type":"ok","seq":2,"time_ns":2,"process":0,"output":[1,2]}
            {"type":"invoke","seq":3,"time_ns":3,"process":1,"node":"n2","function":"read","input":null}
            {"type":"ok","seq":4,"time_ns":4,"process":1,"output":[]}"#;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), lines).expect("written");
        let events = tribunal_history::jsonl::read(file.path()).expect("a history");
        let said = describe_final_set_sizes(&events);
        assert_eq!(said.as_deref(), Some("; elements: 2 on n1, 0 on n2"));
        assert_eq!(describe_final_set_sizes(&[]), None);
    }

    #[test]
    fn numbers_have_thousands_separators() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!([counted(1, "fault"), counted(0, "fault")], ["1 fault", "0 faults"]);
    }
}
