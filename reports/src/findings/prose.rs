//! The sentences around the picture of a finding.

use tribunal_history::finding::Evidence;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::is_time;
use tribunal_history::{AnomalyClass, DrawnOperation, Ending, Finding, NodeId, Report};

use crate::words;

/// Maximum length of the line of a folded finding, in characters.
const SUMMARY_CHARS_MAX: usize = 110;

/// Classes whose names do not say what happened, so that the first sentence is their title.
const UNNAMED: [AnomalyClass; 2] = [AnomalyClass::BrokenPromise, AnomalyClass::WrongAnswer];

/// Returns a few words for a finding: `lost update on key k3`.
pub(super) fn title(finding: &Finding) -> String {
    match (finding.class, &finding.key) {
        (class, _) if UNNAMED.contains(&class) => words::clip(finding.sentence.first_sentence(), SUMMARY_CHARS_MAX),
        (_, Some(key)) => format!(
            "{} on key {}",
            tribunal_history::phantom::title(finding),
            words::clip(key, 40)
        ),
        (_, None) => tribunal_history::phantom::title(finding).to_owned(),
    }
}

/// Returns the line of a folded finding: `lost update on key k3 at 2.104 s, 2 operations`.
pub(super) fn summary(finding: &Finding) -> String {
    let mut line = title(finding);
    if UNNAMED.contains(&finding.class) {
        return line;
    }
    // The sentence and the picture give an operation the time of its request, so this line does too.
    let culprits = finding.culprits().into_iter();
    let requested_ns = culprits.map(|index| finding.operations[index].invoked_ns).max();
    if finding.time_ns > 0 {
        let time_ns = requested_ns.filter(|ns| is_time(*ns)).unwrap_or(finding.time_ns);
        line += &format!(" at {}", words::moment(time_ns));
    }
    if !finding.operations.is_empty() {
        line += &format!(", {}", plural(finding.operations.len(), "operation"));
    }
    line
}

/// Returns the faults and the leaders at the time. If the responses came from different terms, or from a term that was
/// already over, it also names the leader of each, which often is the cause.
pub(super) fn describe_faults_and_leaders(finding: &Finding, report: &Report) -> String {
    let culprits = finding.culprits();
    let term = |operation: &DrawnOperation| operation.term.map(|term| term.0).filter(|term| *term > 0);
    let Some(culprit) = culprits.first().map(|index| &finding.operations[*index]) else {
        return finding.context.to_string();
    };
    let in_term = |operation: &DrawnOperation| {
        let term = term(operation).filter(|_| operation.node != NodeId::UNKNOWN)?;
        let leader = report.leaders.iter().find(|span| span.term == term);
        let role = match leader.map(|span| span.node) {
            Some(leader) if leader == operation.node => format!("as the leader of term {term}"),
            Some(leader) => format!("as a follower of {leader} in term {term}"),
            None => format!("in term {term}"),
        };
        let DrawnOperation {
            node,
            process,
            function,
            ..
        } = operation;
        Some(format!("{node} served client {process}'s {function} request {role}"))
    };
    let is_other_term = |other: &&DrawnOperation| term(other).is_some() && term(other) != term(culprit);
    let other = finding.operations.iter().rfind(is_other_term);
    let is_newer = |term| {
        let mut spans = report.leaders.iter();
        spans.any(|span| span.term > term && span.start_ns < culprit.invoked_ns)
    };
    let responses = match (other.and_then(in_term), in_term(culprit)) {
        (Some(other), Some(culprit)) => format!(" The responses are from different terms: {other}, and {culprit}."),
        (None, Some(served)) if term(culprit).is_some_and(is_newer) => format!(" {served}, which was already over."),
        _ => String::new(),
    };
    format!("{}{responses}", finding.context).trim_start().to_owned()
}

/// Explains the marks in the timeline of the operations.
pub(super) fn legend(finding: &Finding) -> String {
    let mut legend = match finding.longest_legal.as_slice() {
        [] => "Each bar is an operation, from request to response. Red marks the operations at fault.",
        _ => "The numbers show the longest legal order. The red operation (✗) cannot follow it.",
    }
    .to_owned();
    if !finding.longest_legal.is_empty() && finding.minimised.to < finding.minimised.from {
        legend += " The states count only the operations that are shown.";
    }
    if finding.operations.iter().any(|one| one.ending == Ending::Info) {
        legend += " A dashed operation is indeterminate: it may or may not have taken effect.";
    }
    legend
}

/// Says how the finding was detected or reduced.
pub(super) fn footnote(finding: &Finding) -> String {
    let from = finding.minimised.from;
    let to = finding.minimised.to;
    let detected = format!("Detected at {}", words::moment(finding.time_ns));
    match finding.class {
        _ if finding.evidence == Evidence::Outage => format!("The outage began at {}.", words::moment(finding.time_ns)),
        // Its context says how it was reduced.
        AnomalyClass::MembersDiffer if !finding.operations.is_empty() => String::new(),
        AnomalyClass::MembersDiffer => format!("{detected}, when the replicas were compared."),
        // A user's check names its operations itself, so there was no search.
        _ if from == 0 || finding.operations.is_empty() => format!("{detected}."),
        _ if finding.minimised.proved_again && from == to => "Confirmed by a second check.".to_owned(),
        _ if finding.minimised.proved_again => format!(
            "Reduced from {} to {}, and confirmed by a second check.",
            plural(from, "operation"),
            grouped(to)
        ),
        _ => format!("Showing {} of {}.", grouped(to), plural(from, "operation")),
    }
}
