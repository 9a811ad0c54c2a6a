//! Fingerprints of failures, equal under every seed: property, class, shape of the counterexample, faults.
//!
//! Two runs with the same defect differ in keys, clients, times and the number of operations
//! in their counterexamples. They have in common the property that is violated, the way in
//! which it is violated, and whether a read or an update shows it. The faults are those
//! requested for the run, since it is chance which of them was active when a client noticed.
//!
//! An invariant of the protocol identifies the defect, so the first one that was violated names the failure. Where none
//! is checked, the first finding of the report does, which is the clearest. The others may be symptoms of the same
//! failure, and differ from seed to seed, so each of them refers to the one that it was seen with.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use itertools::Itertools as _;
use tribunal_checker::raft::{Auditor, Scope};
use tribunal_history::campaign::Failure;
use tribunal_history::reason::{Dependency, WatchViolation};
use tribunal_history::{AnomalyClass, Finding, Outcome, Property, PropertyClass, Report, log};
use tribunal_reports::outage::{self, is_outage};

use super::plan::sanitize_name;
use crate::checks::evidence::ACKNOWLEDGED;
use crate::checks::quorum::is_from_probe;
use crate::verdict::BuiltInProperty;
use crate::verdict::headline::EXIT_SEPARATOR;

/// The cause of a crash or an outage in which no error stands out.
const NO_ERROR: &str = "no-error";

/// Number of words of an error that name a cause.
const CAUSE_WORDS_MAX: usize = 12;

/// Returns the failures of a run with the faults `nemesis`, each once.
pub fn failures(report: &Report, nemesis: &str) -> Vec<Failure> {
    let mut failures = Vec::new();
    let mut ids = BTreeSet::new();
    let mut first: Option<String> = None;
    let mut add = |parts: &[&str], property: &str, class, sentence: &str, is_symptom: bool| {
        let id = parts.iter().filter(|part| !part.is_empty()).join("/");
        let after = first.clone().filter(|first| is_symptom && *first != id);
        if is_symptom {
            first.get_or_insert_with(|| id.clone());
        }
        if ids.insert(id.clone()) {
            failures.push(Failure {
                id,
                property: property.to_owned(),
                class,
                sentence: sentence.to_owned(),
                after,
            });
        }
    };
    let faults = sanitize_name(nemesis);

    // The ID of a crash, an outage or an unproved write comes from its property.
    let mut findings = report
        .findings
        .iter()
        .filter(|finding| !is_outage(finding) && finding.property != ACKNOWLEDGED)
        // Baselines know a failed recall by its property alone.
        .filter(|finding| !finding.property.starts_with(BuiltInProperty::MajorityRecall.id()))
        .collect_vec();
    findings.sort_by_key(|finding| match finding.class {
        // The probes come last, and must not rename what a baseline knows from the run before them.
        AnomalyClass::BrokenPromise if !is_from_probe(finding) => (false, finding.time_ns),
        _ => (true, 0),
    });
    for finding in &findings {
        let class = report
            .properties
            .iter()
            .find(|property| property.id == finding.property);
        let class = class.map_or(PropertyClass::Safety, |property| property.class);
        add(
            &[&symptom_id(&finding.property, finding), &faults],
            &finding.property,
            class,
            &finding.sentence,
            true,
        );
    }
    for property in report.properties.iter().filter(|property| is_failure(property)) {
        if findings.iter().any(|finding| finding.property == property.id) {
            continue;
        }
        let class = match property.verdict {
            Outcome::Error => PropertyClass::Harness,
            _ => property.class,
        };
        let sentence = tribunal_reports::failure(property);
        // Lost writes show in findings too, but a node that crashes is a failure of its own.
        let is_symptom = property.id == ACKNOWLEDGED;
        for cause in causes(property, report) {
            add(
                &[&property.id, &cause, &faults],
                &property.id,
                class,
                &sentence,
                is_symptom,
            );
        }
    }
    failures
}

/// Returns the middle part of the ID of each failure that a property without findings stands for.
fn causes(property: &Property, report: &Report) -> Vec<String> {
    let named = |error: Option<&str>| {
        let words = error.map(|error| stable_words(error, CAUSE_WORDS_MAX));
        words
            .filter(|words| !words.is_empty())
            .unwrap_or_else(|| NO_ERROR.to_owned())
    };

    if let Some(file) = panic_source_file(&property.detail) {
        vec![file]
    } else if BuiltInProperty::NoCrash.matches(property) {
        // A node that exits without an error has an arbitrary last line.
        let messages = property
            .detail
            .split(EXIT_SEPARATOR)
            .map(|exit| exit.split_once(": ")?.1.split("; its last line").next());
        messages
            .map(|message| named(message.filter(|text| outage::names_error(text))))
            .collect()
    } else if outage::PROPERTIES.contains(&property.id.as_str()) {
        let finding = report.findings.iter().find(|finding| finding.property == property.id);
        vec![named(finding.and_then(outage::cause))]
    } else {
        vec![String::new()]
    }
}

/// Joins the first words of a message that stay the same from run to run.
pub(crate) fn stable_words(message: &str, count: usize) -> String {
    let kind = log::kind(message);
    let plain = kind.split_whitespace().filter(|word| !word.contains(['/', '#']));
    let words = plain.flat_map(|word| word.split(|c: char| !c.is_ascii_alphabetic()));
    words
        .filter(|word| word.len() > 1)
        .take(count)
        .join("-")
        .to_ascii_lowercase()
}

/// Returns true for an invariant of Raft, after whose violation any other property may fail too.
pub(super) fn is_protocol_invariant(property: &str) -> bool {
    static IDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        Auditor::new(Scope::Exact)
            .results()
            .iter()
            .map(|result| result.id)
            .collect()
    });
    IDS.contains(&property)
}

/// Returns the ID of a finding's failure without its last part.
pub(crate) fn symptom_id(property: &str, finding: &Finding) -> String {
    let parts = [property, finding.class.name(), revealing_operation(finding)];
    parts.iter().filter(|part| !part.is_empty()).join("/")
}

/// Returns true if a failure is named by an invariant of the protocol.
/// Two such failures are two defects, even if clients see the same.
pub(super) fn is_invariant_failure(id: &str) -> bool {
    id.split('/').nth(1) == Some(AnomalyClass::BrokenPromise.name())
}

/// Returns true if a verdict is an error or a failure. Too little coverage is no
/// failure of the system, and other runs may make up for it.
pub(super) fn is_failure(property: &Property) -> bool {
    match property.verdict {
        Outcome::Error => true,
        Outcome::Fail => property.class != PropertyClass::Coverage,
        Outcome::Pass | Outcome::Unknown | Outcome::Vacuous => false,
    }
}

/// Returns the kind of operation that shows a finding: a read, or an
/// update that took effect on lost state. Empty if no operation shows it.
fn revealing_operation(finding: &Finding) -> &'static str {
    let blocked = finding
        .blocked
        .first()
        // Cycles and watches had their IDs before their findings marked an operation.
        .filter(|blocked| Dependency::parse(&blocked.why).is_none() && WatchViolation::parse(&blocked.why).is_none())
        .and_then(|blocked| finding.operations.get(blocked.operation));
    match blocked
        .or(finding.operations.last())
        .filter(|_| finding.picture.is_none())
    {
        None => "",
        Some(shown) if ["read", "get", "range"].contains(&shown.function.as_str()) => "read",
        Some(_) => "update",
    }
}

/// Returns the source file of a panic that a text mentions, without the line, which moves with every change.
fn panic_source_file(text: &str) -> Option<String> {
    let end = text.find(".rs:")?;
    let begin = text[..end]
        .rfind(|c: char| c.is_whitespace() || "'\"(".contains(c))
        .map_or(0, |before| before + 1);
    let path = text.get(begin..end)?;
    let name = path.rsplit('/').next().filter(|name| !name.is_empty())?;
    Some(format!("{}_rs", sanitize_name(name)))
}
