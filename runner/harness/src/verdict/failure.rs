//! The identity of a failure, which is the same under every seed and in every command.
//!
//! Two runs with the same bug differ in keys, clients, times and the size of their counterexamples. They have in common
//! the property, the promise, the anomaly, whether a read or an update shows it, and the cause.
//!
//! An invariant of the protocol identifies the bug, so the first one that was violated names the failure. Where none is
//! checked, the first finding does, which is the clearest. The others may be its symptoms, and differ from seed to seed,
//! so each of them refers to the one that it was seen with.

use std::fmt;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::crash::CrashCause;
use tribunal_history::finding::Evidence;
use tribunal_history::{AnomalyClass, Finding, Outcome, PropertyClass};

use super::{Assessed, BuiltInProperty, Cause};

/// One of a few fixed words.
type Word = &'static str;

const OPERATIONS: [Word; 2] = ["read", "update"];
const PROMISES: [Word; 2] = ["replicated", "durable"];

/// The identity of a failure. Its text has the parts in this order, with slashes between them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct FailureId {
    property: String,
    anomaly: Option<AnomalyClass>,
    /// The kind of operation that shows the anomaly.
    operation: Option<Word>,
    promise: Option<Word>,
    cause: Vec<String>,
}

impl FailureId {
    pub fn of_property(property: &str) -> Self {
        Self {
            property: property.to_owned(),
            anomaly: None,
            operation: None,
            promise: None,
            cause: Vec::new(),
        }
    }

    pub fn of_finding(property: &str, finding: &Finding) -> Self {
        Self {
            anomaly: Some(finding.class),
            operation: revealing_operation(finding),
            ..Self::of_property(property)
        }
    }

    /// Returns the identity of replicas that differ.
    pub fn divergence() -> Self {
        Self {
            anomaly: Some(AnomalyClass::MembersDiffer),
            ..Self::of_property(BuiltInProperty::MembersAgree.id())
        }
    }

    /// Reads the ID of a failure in a campaign, which ends with the faults of its test. Returns those too.
    pub fn with_faults(id: &str) -> (Self, &str) {
        let (identity, faults) = id.rsplit_once('/').unwrap_or((id, ""));
        (Self::from(identity.to_owned()), faults)
    }

    #[must_use]
    pub fn with_cause(mut self, cause: Option<&Cause>) -> Self {
        self.cause = cause.map(|cause| cause.parts().to_vec()).unwrap_or_default();
        self
    }

    #[must_use]
    pub fn with_promise(mut self, promise: Option<&str>) -> Self {
        self.promise = PROMISES.into_iter().find(|known| Some(*known) == promise);
        self
    }

    /// Returns the ID of the violated property.
    pub fn property(&self) -> &str {
        &self.property
    }

    pub fn anomaly(&self) -> Option<AnomalyClass> {
        self.anomaly
    }

    pub fn promise(&self) -> Option<&str> {
        self.promise
    }

    pub fn cause(&self) -> &[String] {
        &self.cause
    }

    pub fn is_lost_write(&self) -> bool {
        self.anomaly == Some(AnomalyClass::LostWrite)
    }

    pub fn is_crash(&self) -> bool {
        [BuiltInProperty::NoCrash.id(), BuiltInProperty::NoPanic.id()].contains(&self.property())
    }

    /// Returns true if it names the bug itself. Two such failures are two bugs, even if clients see the same.
    pub fn names_the_bug(&self) -> bool {
        self.is_crash() || self.anomaly == Some(AnomalyClass::BrokenPromise)
    }

    /// Returns true if `other` may be the same bug in a repeated or smaller test. One bug shows as a lost write in one run
    /// and as a stale read in the next, so the anomaly does not count. The error of a crash does.
    ///
    /// If the system `has_status`, a run ends at whichever symptom a sample or a client happens to see first.
    pub fn may_recur_as(&self, other: &Self, has_status: bool) -> bool {
        let symptoms = [
            "linearizable",
            BuiltInProperty::MembersAgree.id(),
            BuiltInProperty::OneLeader.id(),
        ];
        if self.property != other.property {
            return has_status && [self, other].iter().all(|id| symptoms.contains(&id.property()));
        }
        !self.is_crash() || self.cause.is_empty() || self.cause.first() == other.cause.first()
    }
}

impl fmt::Display for FailureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = [self.anomaly.map(AnomalyClass::name), self.operation, self.promise];
        let parts = [self.property()].into_iter().chain(known.into_iter().flatten());
        let parts = parts.chain(self.cause.iter().map(String::as_str));
        write!(f, "{}", parts.format("/"))
    }
}

impl From<String> for FailureId {
    fn from(text: String) -> Self {
        let mut parts = text.split('/').peekable();
        let mut id = Self::of_property(parts.next().unwrap_or_default());

        id.anomaly = AnomalyClass::ALL
            .into_iter()
            .find(|class| parts.next_if_eq(&class.name()).is_some());
        if id.anomaly.is_some() {
            id.operation = OPERATIONS.into_iter().find(|name| parts.next_if_eq(name).is_some());
            id.promise = PROMISES.into_iter().find(|name| parts.next_if_eq(name).is_some());
        }
        id.cause = parts.map(str::to_owned).collect();
        id
    }
}

impl From<FailureId> for String {
    fn from(id: FailureId) -> Self {
        id.to_string()
    }
}

/// A failure of one test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestFailure {
    pub id: FailureId,
    pub class: PropertyClass,
    /// The clearest failure of the test, if this one may be its symptom.
    pub after: Option<FailureId>,
    /// The index of the finding that describes it. Without one, its property does.
    pub finding: Option<usize>,
    /// The system's output that its cause comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<CrashCause>,
}

/// Returns the failures of a test, each once. `causes` has an entry for each finding.
pub fn identify_failures(properties: &[Assessed], findings: &[Finding], causes: &[Option<Cause>]) -> Vec<TestFailure> {
    // These findings only illustrate a property that has failed without them.
    let is_example = |finding: &Finding| {
        finding.is_outage()
            || finding.property == BuiltInProperty::QuorumDurability.id()
            || finding.property.starts_with(BuiltInProperty::MajorityRecall.id())
    };
    let own = findings.iter().enumerate().filter(|(_, finding)| !is_example(finding));
    let own = own.sorted_by_key(|(_, finding)| match finding.class {
        // The probes come last, and must not rename what a baseline knows from the run before them.
        AnomalyClass::BrokenPromise if !is_from_probe(finding) => (0, finding.time_ns),
        // Whether a sample shows a divergence before a client does is luck.
        AnomalyClass::MembersDiffer if finding.operations.is_empty() => (3, 0),
        // A finding with a narrow name says most.
        AnomalyClass::NotLinearizable if finding.key.is_some() && finding.property == findings[0].property => (2, 0),
        _ => (1, 0),
    });

    let mut failures = Vec::new();
    for (index, finding) in own {
        let property = properties.iter().find(|property| property.id() == finding.property);
        let cause = causes.get(index).and_then(Option::as_ref);
        failures.push(TestFailure {
            id: FailureId::of_finding(&finding.property, finding)
                .with_promise(property.and_then(Assessed::promise))
                .with_cause(cause),
            class: property.map_or(PropertyClass::Safety, Assessed::class),
            after: failures.first().map(|first: &TestFailure| first.id.clone()),
            finding: Some(index),
            output: cause.and_then(Cause::output).cloned(),
        });
    }

    let with_findings = failures.len();
    for property in properties.iter().filter(|property| property.is_failure()) {
        if failures[..with_findings]
            .iter()
            .any(|one| one.id.property == property.id())
        {
            continue;
        }
        // An unproved write shows in other findings too.
        let is_symptom = BuiltInProperty::QuorumDurability.matches(property);
        let after = failures[..with_findings]
            .first()
            .filter(|_| is_symptom)
            .map(|first| first.id.clone());

        for cause in property.causes().iter().map(Some).pad_using(1, |_| None) {
            let has_several = property.causes().len() > 1;
            failures.push(TestFailure {
                id: FailureId::of_property(property.id()).with_cause(cause),
                class: match property.verdict() {
                    Outcome::Error => PropertyClass::Harness,
                    _ => property.class(),
                },
                after: after.clone(),
                finding: causes.iter().position(|own| has_several && own.as_ref() == cause),
                output: cause.and_then(Cause::output).cloned(),
            });
        }
    }

    // A node that has crashed makes no progress either. An outage has a finding of its own if no such node explains it.
    let has_outage_finding = findings.iter().any(|one| matches!(one.evidence, Evidence::Outage));
    let crash = failures.iter().find(|one| one.id.is_crash()).map(|one| one.id.clone());
    for failure in failures.iter_mut().filter(|one| one.class == PropertyClass::Liveness) {
        failure.after = failure
            .after
            .take()
            .or_else(|| crash.clone().filter(|_| !has_outage_finding));
    }
    failures
        .into_iter()
        .unique_by(|failure| failure.id.to_string())
        .collect()
}

/// Returns true for the finding of a quorum probe. Unlike the auditor of a simulation, a probe knows no log entry.
pub(crate) fn is_from_probe(finding: &Finding) -> bool {
    finding.property == BuiltInProperty::Quorum.id()
        && finding.picture.as_ref().is_some_and(|picture| picture.entry.is_none())
}

/// Returns the kind of operation that shows a finding: a read, or an update that took effect on lost state.
fn revealing_operation(finding: &Finding) -> Option<&'static str> {
    // Not every run looks for the request behind a divergence, or finds it.
    if finding.property == BuiltInProperty::MembersAgree.id() {
        return None;
    }

    // Cycles and watches had their IDs before their findings marked an operation.
    let blocked = finding
        .blocked
        .first()
        .filter(|_| !matches!(finding.evidence, Evidence::Cycle(_) | Evidence::Watch(..)));
    let blocked = blocked.and_then(|blocked| finding.operations.get(blocked.operation));
    let shown = blocked
        .or(finding.operations.last())
        .filter(|_| finding.picture.is_none())?;

    let [read, update] = OPERATIONS;
    Some(if ["read", "get", "range"].contains(&shown.function.as_str()) {
        read
    } else {
        update
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Assessment;

    #[test]
    fn id_survives_its_text() {
        for text in [
            "linearizable/stale-read/read",
            "quorum-of-3/broken-promise/durable",
            "no-crash/short-read/in-wal-mod_rs",
            "harness",
        ] {
            assert_eq!(FailureId::from(text.to_owned()).to_string(), text);
        }
        let (id, faults) = FailureId::with_faults("durability/lost-write/read/kill");
        assert!(id.is_lost_write() && id.cause().is_empty() && faults == "kill");
    }

    #[test]
    fn bug_may_recur_with_another_anomaly_but_not_with_another_error() {
        let stale = "linearizable/stale-read/read";
        let divergence = "members-agree/members-differ";
        for (id, other, has_status, expected) in [
            (stale, "linearizable/lost-write/update", false, true),
            (stale, divergence, false, false),
            (stale, divergence, true, true),
            (stale, "no-crash/short-read", true, false),
            (
                "no-crash/short-read/in-wal_rs",
                "no-crash/short-read/in-log_rs",
                false,
                true,
            ),
            ("no-crash/short-read", "no-crash/bad-index", false, false),
            ("no-crash", "no-crash/bad-index", false, true),
        ] {
            let [id, other] = [id, other].map(|text| FailureId::from(text.to_owned()));
            assert_eq!(id.may_recur_as(&other, has_status), expected, "{id} as {other}");
        }
    }

    #[test]
    fn each_cause_and_each_promise_is_a_failure_of_its_own() {
        let causes = ["bad index 7", "short read", "bad index 9"].map(|error| Cause::of_error(Some(error)));
        let properties = [
            BuiltInProperty::Recovery.property(Assessment::violated("")),
            BuiltInProperty::NoCrash.property(Assessment::violated("").with_causes(causes)),
            BuiltInProperty::Quorum.property(Assessment::violated("").with_promise("durable")),
        ];
        let finding = Finding::new(BuiltInProperty::Quorum.id(), AnomalyClass::BrokenPromise, "");

        let failures = identify_failures(&properties, &[finding], &[None]).into_iter();
        let described = failures.map(|one| format!("{} {}", one.id, one.after.iter().join("")));
        assert_eq!(
            described.collect_vec(),
            [
                "acknowledged-on-quorum/broken-promise/durable ",
                "progress-after-heal no-crash/bad-index",
                "no-crash/bad-index ",
                "no-crash/short-read "
            ]
        );
    }
}
