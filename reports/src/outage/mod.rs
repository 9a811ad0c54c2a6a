//! Findings for a node that crashed, and for a cluster that did not serve.
//!
//! No operation has a wrong result in such a failure, so its evidence is elsewhere: in the fault before it, the errors
//! of the clients, the logs, and the stacks of the nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use tribunal_history::crash::{NodeExit, stack_trace};
use tribunal_history::finding::Evidence;
use tribunal_history::operation::pair;
use tribunal_history::report::FaultSummary;
use tribunal_history::{
    AnomalyClass, Ending, Event, Finding, NodeEvent, NodeId, NodeState, Operation, Phase, Text, log, text,
};

use crate::html::log_text::{Level, ShortLine};
use crate::html::logs::node_log;
use crate::log_clues::is_routine;
use crate::stored::without_code;
use crate::words::{self, moment, plural};

mod inspection;
mod onset;
mod stacks;
mod stored;

pub use self::inspection::{InspectedNode, Inspection};
use self::onset::Onset;
pub use self::stacks::IdleStacks;
pub use self::stored::cause;

const NO_CRASH: &str = "no-crash";
const RECOVERY: &str = "progress-after-heal";
const FOLLOWERS: &str = "followers";

/// The properties that such a finding explains.
pub const PROPERTIES: [&str; 3] = [NO_CRASH, RECOVERY, FOLLOWERS];

const RECURRING: &str = "Log lines that are new and keep recurring";
const CLIENT_ERROR: &str = "The most common client error since then";

/// Number of lines before an exit in which its stack trace can start. Go prints every goroutine.
const TAIL_LINES_MAX: usize = 5_000;

/// Maximum number of kinds of line that are counted in one log.
const KINDS_MAX: usize = 10_000;

/// Number of occurrences from which a line recurs, and the number of such lines that are shown.
const RECURRENCES_MIN: u64 = 3;
const RECURRING_SHOWN: usize = 6;

/// Maximum length of a quoted line or error, in characters.
const QUOTE_CHARS_MAX: usize = 300;

/// Returns the heading of a finding, in lower case.
pub(crate) fn title(finding: &Finding) -> &str {
    match finding.evidence {
        Evidence::Exit => "crash",
        Evidence::Outage => "outage",
        _ => tribunal_history::phantom::title(finding),
    }
}

/// Returns true if a line of a log reads like an error.
pub fn names_error(text: &str) -> bool {
    let words = [
        "error",
        "fail",
        "fatal",
        "panic",
        "exception",
        "assert",
        "corrupt",
        "cannot",
    ];
    ShortLine::parse(text).level == Level::Error || words.iter().any(|word| text.to_lowercase().contains(word))
}

fn is_cause(text: &str) -> bool {
    names_error(text) && !is_routine(text)
}

/// The evidence of a run in which a node crashed, or the cluster did not recover.
pub struct FailedRun<'a> {
    faults: &'a [FaultSummary],
    events: &'a [Event],
    operations: Vec<Operation>,
    dir: &'a Path,
}

/// The lines of one kind in one node's log.
struct RecurringLogLine {
    first_ns: u64,
    count: u64,
    last: log::LogLine,
}

impl<'a> FailedRun<'a> {
    /// Prepares the findings of the run in `dir`.
    pub fn new(faults: &'a [FaultSummary], events: &'a [Event], dir: &'a Path) -> Self {
        Self {
            faults,
            events,
            // The checker has already reported a history that cannot be paired.
            operations: pair(events).unwrap_or_default(),
            dir,
        }
    }

    fn node_events(&self, state: NodeState) -> impl Iterator<Item = &NodeEvent> {
        self.events.iter().filter_map(move |event| match event {
            Event::Node(event) if event.state == state => Some(event),
            _ => None,
        })
    }

    /// Returns true if a node that had crashed was not ready at some time in this period.
    pub fn has_crashed_node(&self, period_ns: &Range<u64>) -> bool {
        let mut exits = self.node_events(NodeState::Exited);
        exits.any(|exit| {
            let mut returns = self.node_events(NodeState::Ready);
            let ready = returns.find(|ready| ready.node == exit.node && ready.seq > exit.seq);
            exit.time_ns < period_ns.end && ready.is_none_or(|ready| ready.time_ns > period_ns.start)
        })
    }

    /// Returns the finding for an exit, if the history has it.
    pub fn crash_finding(&self, exit: &NodeExit) -> Option<Finding> {
        let mut exits = self.node_events(NodeState::Exited);
        let event = exits.find(|event| (event.node, event.incarnation) == exit.process())?;
        Some(self.describe_exit(event, stack_trace))
    }

    fn describe_exit(&self, exit: &NodeEvent, stack_trace: fn(&str) -> Vec<String>) -> Finding {
        let sentence = text!(
            "{} crashed at {} with {}.",
            exit.node,
            moment(exit.time_ns),
            Text::quote(exit.detail.trim_end_matches('.'))
        );
        let mut finding = self.build_finding(NO_CRASH, sentence, exit.time_ns..u64::MAX, &[exit.node].into());
        finding.evidence = Evidence::Exit;
        finding.add_excerpt(
            &format!("The last output of {}", exit.node),
            &stack_trace(&self.output_before(exit)),
        );
        finding
    }

    /// Returns the end of the output of the process that exited. Its last lines may be stamped after the exit.
    fn output_before(&self, exit: &NodeEvent) -> String {
        let starts = || {
            self.node_events(NodeState::Started)
                .filter(|start| start.node == exit.node)
        };
        let from_ns = starts()
            .filter(|start| start.seq < exit.seq)
            .last()
            .map_or(0, |start| start.time_ns);
        let to_ns = starts()
            .find(|start| start.seq > exit.seq)
            .map_or(u64::MAX, |start| start.time_ns);

        let mut tail = VecDeque::new();
        for line in node_log(self.dir, exit.node).filter(|line| (from_ns..to_ns).contains(&line.time_ns)) {
            if tail.len() == TAIL_LINES_MAX {
                tail.pop_front();
            }
            tail.push_back(line.text);
        }
        Vec::from(tail).join("\n")
    }

    /// Returns the finding for a `property` of liveness that is violated during `proved_ns`, as `detail` says. Its time is
    /// that at which the outage began.
    ///
    /// It also returns the error that sets this outage apart from others: one that keeps recurring in a log, or else the
    /// one that the clients got.
    pub fn outage_finding(
        &self,
        property: &str,
        detail: &Text,
        mut proved_ns: Range<u64>,
        inspections: &[Inspection],
    ) -> (Finding, Option<String>) {
        let healed_ns = self.events.iter().find_map(|event| match event {
            Event::Phase(event) if event.phase == Phase::Liveness => Some(event.time_ns),
            _ => None,
        });
        let after_faults_ns = healed_ns.unwrap_or(u64::MAX)..u64::MAX;
        let is_lasting = property == RECOVERY && proved_ns.start >= after_faults_ns.start;
        if is_lasting {
            // Nodes that had recovered from the other faults can only have failed after the final restart.
            let starts = self.faults.iter().map(|fault| fault.start_ns);
            proved_ns.start = starts
                .filter(|ns| proved_ns.contains(ns))
                .max()
                .unwrap_or(proved_ns.start);
        }
        let onset = Onset::find(&self.operations, self.events, &proved_ns);
        let began_ns = onset.as_ref().map_or(proved_ns.start, |onset| onset.time_ns);

        let mut sentence = match property {
            FOLLOWERS => text!("A majority did not take over: {detail}."),
            RECOVERY => text!("The cluster did not recover after the faults: {detail}."),
            _ => text!("The cluster stopped serving: {detail}."),
        };
        if onset.is_some() {
            sentence += text!(" Requests failed from {} on.", moment(began_ns));
        }

        let nodes = onset.map(|onset| onset.nodes).unwrap_or_default();
        let outage_ns = began_ns..if is_lasting { u64::MAX } else { proved_ns.end };
        let mut finding = self.build_finding(property, sentence, outage_ns.clone(), &nodes);
        if let Some(inspection) = Inspection::during(inspections, &(began_ns..proved_ns.end)) {
            inspection.add_to(&mut finding);
        }

        // One node can be damaged long before the cluster needs it, so any line counts that a healthy cluster did not log.
        // The cause may be logged at any time after the last request that was served.
        let mut earlier = self.operations.iter().filter(|one| one.invoked_ns < began_ns);
        let served_ns = earlier
            .rfind(|one| one.ending == Ending::Ok)
            .map_or(began_ns, |one| one.invoked_ns);
        let healthy_until_ns = self
            .faults
            .first()
            .map_or(served_ns, |fault| fault.start_ns.min(served_ns));
        let recurring = self.recurring_lines(healthy_until_ns, if is_lasting { &after_faults_ns } else { &outage_ns });
        finding.add_excerpt(
            RECURRING,
            &Vec::from_iter(recurring.iter().map(|(line, _)| line.clone())),
        );

        let first_line = |lines: Vec<(String, String)>| lines.into_iter().next().map(|(_, text)| text);
        let mut logged = first_line(recurring);
        let mut returned = self.most_common_error(&outage_ns, &nodes).map(|(_, text)| text);

        // A failover can be missed under any of several faults. Its ID has only an error that also outlasts them.
        if property == FOLLOWERS {
            let is_same =
                |own: &String, later: Option<String>| later.is_some_and(|later| log::kind(&later) == log::kind(own));
            logged = logged.filter(|own| {
                is_same(
                    own,
                    first_line(self.recurring_lines(healthy_until_ns, &after_faults_ns)),
                )
            });
            let later = self
                .most_common_error(&after_faults_ns, &BTreeSet::new())
                .map(|(_, text)| text);
            returned = returned.filter(|own| is_same(own, later));
        }
        let error = (logged.filter(|text| is_cause(text))).or(returned.filter(|text| !is_routine(without_code(text))));
        (finding, error.map(|text| without_code(&text).to_owned()))
    }

    /// Creates a finding at the start of a period, with the fault before it, and the errors of the clients of `nodes` in it.
    fn build_finding(
        &self,
        property: &str,
        sentence: Text,
        period_ns: Range<u64>,
        nodes: &BTreeSet<NodeId>,
    ) -> Finding {
        let time_ns = period_ns.start;
        let before = self.faults.iter().filter(|fault| fault.start_ns <= time_ns);
        let mut context = match before.max_by_key(|fault| fault.start_ns) {
            Some(fault) => {
                let end = fault.stop_ns.map_or_else(|| "the end".to_owned(), moment);
                text!(
                    "The last fault before that was {}, from {} to {end}.",
                    words::fault(fault),
                    moment(fault.start_ns)
                )
            }
            None => "No fault had been injected yet.".into(),
        };

        if let Some((count, text)) = self.most_common_error(&period_ns, nodes) {
            context += text!(" {CLIENT_ERROR} ({}): {}", plural(count, "time"), Text::quote(&text));
        }

        Finding {
            context,
            evidence: Evidence::Outage,
            time_ns,
            ..Finding::new(property, AnomalyClass::BrokenPromise, sentence)
        }
    }

    /// Returns that error with its count. Without `nodes`, those of all count.
    fn most_common_error(&self, period_ns: &Range<u64>, nodes: &BTreeSet<NodeId>) -> Option<(u64, String)> {
        let mut errors: BTreeMap<String, (u64, &str)> = BTreeMap::new();
        let ended = self.operations.iter().filter(|operation| {
            operation.completed_ns.is_some_and(|ns| period_ns.contains(&ns))
                && (nodes.is_empty() || nodes.contains(&operation.node))
        });
        for cause in ended.filter_map(|operation| operation.cause.as_ref()) {
            errors.entry(log::kind(&cause.text)).or_insert((0, &cause.text)).0 += 1;
        }
        let (count, text) = errors.into_values().max()?;
        Some((count, clip_to_one_line(text)))
    }

    /// Returns the kinds of line that first appeared at `from_ns` or later, and still did well into a period. Errors
    /// come first, and then the most frequent lines. Each has its description and its text.
    fn recurring_lines(&self, from_ns: u64, period_ns: &Range<u64>) -> Vec<(String, String)> {
        let start_ns = self
            .operations
            .iter()
            .find(|one| one.ending == Ending::Ok)
            .map_or(0, |one| one.invoked_ns);
        let end_ns = self
            .operations
            .iter()
            .filter_map(|one| one.completed_ns)
            .max()
            .unwrap_or_default()
            .min(period_ns.end)
            .max(period_ns.start);
        let recent_ns = period_ns.start + (end_ns - period_ns.start) / 4;

        let mut recurring = Vec::new();
        for node in BTreeSet::from_iter(self.node_events(NodeState::Started).map(|start| start.node)) {
            let mut kinds: BTreeMap<String, RecurringLogLine> = BTreeMap::new();
            for line in node_log(self.dir, node).filter(|line| (start_ns..=end_ns).contains(&line.time_ns)) {
                let kind = log::kind(&line.text);
                if let Some(known) = kinds.get_mut(&kind) {
                    known.count += 1;
                    known.last = line;
                } else if kinds.len() < KINDS_MAX && kind.contains(char::is_alphabetic) {
                    kinds.insert(
                        kind,
                        RecurringLogLine {
                            first_ns: line.time_ns,
                            count: 1,
                            last: line,
                        },
                    );
                }
            }
            kinds.retain(|_, lines| {
                lines.first_ns >= from_ns && lines.last.time_ns >= recent_ns && lines.count >= RECURRENCES_MIN
            });
            recurring.extend(kinds);
        }

        // The first line names the failure, so lines that are about equally frequent must not swap places between runs.
        let causes = recurring.iter().filter(|(_, lines)| is_cause(&lines.last.text));
        let frequent = causes.map(|(_, lines)| lines.count / 3).max().unwrap_or(u64::MAX);
        recurring.sort_by_cached_key(|(kind, RecurringLogLine { count, last, .. })| {
            (
                Reverse((is_cause(&last.text), names_error(&last.text), frequent.min(*count))),
                kind.clone(),
            )
        });
        let mut shown = BTreeSet::new();
        let distinct = recurring
            .iter()
            .filter(|(kind, _)| shown.insert(kind))
            .take(RECURRING_SHOWN);
        let described = distinct.map(|(_, RecurringLogLine { first_ns, count, last })| {
            let text = clip_to_one_line(&ShortLine::parse(&last.text).text);
            let line = format!(
                "{}, {} since {}: {text}",
                last.node,
                plural(*count, "time"),
                moment(*first_ns)
            );
            (line, text)
        });
        described.collect()
    }
}

pub(crate) fn clip_to_one_line(text: &str) -> String {
    words::clip(&text.replace('\n', " "), QUOTE_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_of_outage_is_an_error_that_is_not_routine() {
        for (returned, logged, expected) in [
            ("timed out", "ERROR bad index", Some("ERROR bad index")),
            ("timed out", "ERROR dial: connection refused", None),
            (
                "error 11 (temporarily-unavailable): no stream",
                "election",
                Some("no stream"),
            ),
            ("error 11 (temporarily-unavailable): not connected", "election", None),
        ] {
            let mut finding = Finding::new(RECOVERY, AnomalyClass::BrokenPromise, "");
            finding.context = text!("{CLIENT_ERROR} (9 times): {returned}");
            finding.add_excerpt(RECURRING, &[format!("n1, 4 times since 1.000 s: {logged}")]);
            assert_eq!(cause(&finding), expected);
        }
    }
}
