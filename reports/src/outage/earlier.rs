//! The functions of earlier releases, which work on a finished report and so have to read its sentences.

use std::collections::BTreeSet;
use std::path::Path;

use tribunal_history::{AnomalyClass, Event, Finding, NodeState, Outcome, Report, log};

use super::{CLIENT_ERROR, FOLLOWERS, FailedRun, NO_CRASH, RECOVERY, RECURRING, is_cause, split_context, without_code};
use crate::log_clues::is_routine;

/// Maximum number of different crashes that get a finding.
const CRASHES_MAX: usize = 5;

/// Returns the error that sets a failed recovery apart from others: one that keeps recurring in a log, or else the one
/// that the clients got.
pub fn cause(finding: &Finding) -> Option<&str> {
    let (sentences, excerpts) = split_context(finding);
    let recurring = excerpts.iter().find(|(heading, _)| *heading == RECURRING);
    let logged = recurring
        .and_then(|(_, lines)| lines.lines().next()?.split_once(": "))
        .filter(|(_, text)| is_cause(text));
    let returned = || {
        sentences
            .split_once(CLIENT_ERROR)?
            .1
            .split_once(": ")
            .filter(|(_, text)| !is_routine(without_code(text)))
    };
    logged.or_else(returned).map(|(_, text)| without_code(text))
}

/// Adds the findings to the report of the run in `dir`. `stack_trace` selects the lines of a log that explain an exit.
pub fn add_findings(report: &mut Report, events: &[Event], dir: &Path, stack_trace: fn(&str) -> Vec<String>) {
    let failed = |id| {
        report
            .properties
            .iter()
            .find(|property| property.id == id && property.verdict == Outcome::Fail)
    };

    // A crash also explains a failed recovery.
    let Some(property) = failed(NO_CRASH).or(failed(RECOVERY)).or(failed(FOLLOWERS)) else {
        return;
    };
    let run = FailedRun::new(&report.faults, events, dir);
    if property.id != NO_CRASH {
        let (finding, _) = run.outage_finding(property);
        return report.findings.push(finding);
    }

    let mut kinds = BTreeSet::new();
    let exits = run.node_events(NodeState::Exited).filter(|exit| {
        // The property leaves out the exits that were expected.
        let message = exit.detail.rsplit(": ").next().unwrap_or_default();
        property.detail.contains(message) && kinds.insert(log::kind(&exit.detail))
    });
    let crashes = Vec::from_iter(exits.take(CRASHES_MAX).map(|exit| run.describe_exit(exit, stack_trace)));

    // As in the headline, only a violated invariant comes before a crash.
    let invariants = report.findings.iter();
    let index = invariants
        .take_while(|finding| finding.class == AnomalyClass::BrokenPromise)
        .count();
    report.findings.splice(index..index, crashes);
}
