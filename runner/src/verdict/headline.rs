//! Orders the findings of a run, and says in one line what the first one shows.

use super::BuiltInProperty;
use tribunal_checker::{Consistency, ConsistencyModel};
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Finding, Outcome, Property, PropertyClass};

/// The text between two exits in the detail of the property `no-crash`.
pub(crate) const EXIT_SEPARATOR: &str = " · ";

/// Returns one line that says what failed, or what was shown.
pub fn headline(
    outcome: RunOutcome,
    properties: &[Property],
    findings: &[Finding],
    shown: impl FnOnce() -> String,
) -> String {
    let first = |wanted: &dyn Fn(&Property) -> bool| properties.iter().find(|property| wanted(property));
    match outcome {
        RunOutcome::Pass => shown(),
        RunOutcome::Violation => describe_violation(properties, findings),
        RunOutcome::Inconclusive => {
            first(&|one| one.verdict == Outcome::Unknown && one.class != PropertyClass::Coverage)
                .or_else(|| first(&|property| property.verdict == Outcome::Unknown))
                .map_or_else(String::new, |property| property.detail.clone())
        }
        RunOutcome::InsufficientCoverage => {
            // Unusable responses cause other gaps, such as keys without a final read.
            first(&|property| property.verdict == Outcome::Fail && BuiltInProperty::ResponseRules.matches(property))
                .or_else(|| first(&|one| one.verdict == Outcome::Fail && one.class == PropertyClass::Coverage))
                .or_else(|| first(&|property| property.verdict == Outcome::Vacuous))
                .map_or_else(String::new, |property| {
                    let cause = property.detail.split(" · all kinds: ").next().unwrap_or_default();
                    format!("not enough was tested · {cause}")
                })
        }
        RunOutcome::HarnessError => first(&|property| property.verdict == Outcome::Error)
            .map_or_else(String::new, |property| property.detail.clone()),
        RunOutcome::Interrupted => "no violation was found so far".to_owned(),
    }
}

/// Orders findings from cause to symptom. The first is a violated invariant of the protocol, if one precedes everything
/// that clients saw. Findings with operations follow in the checker's order, which is the simplest first,
/// except for a lost update under a lock.
pub(crate) fn sort_causes_first(findings: &mut [Finding]) {
    let is_internal = |finding: &Finding| finding.operations.is_empty() || finding.picture.is_some();
    let seen_by_clients = findings.iter().filter(|finding| !is_internal(finding));
    let first_seen_ns = seen_by_clients.map(|finding| finding.time_ns).min();
    // An update under a lock is lost because two clients held it.
    let is_symptom = |finding: &Finding| finding.property == "lock" && finding.class == AnomalyClass::LostUpdate;
    findings.sort_by_key(|finding| match (is_internal(finding), finding.class) {
        // Saved tests and baselines know such a failure by what its clients saw.
        _ if finding.property == BuiltInProperty::QuorumDurability.id() => 5,
        (true, AnomalyClass::BrokenPromise) if first_seen_ns.is_none_or(|ns| finding.time_ns <= ns) => 0,
        (false, _) if is_symptom(finding) => 2,
        (false, _) => 1,
        (true, AnomalyClass::BrokenPromise) => 3,
        (true, _) => 4,
    });
}

/// Returns the headline of a violation. A crash comes first, since it usually causes the rest. Only a violated invariant
/// is closer to the cause.
pub(crate) fn describe_violation(properties: &[Property], findings: &[Finding]) -> String {
    let is_failure = |one: &&Property| one.verdict == Outcome::Fail && one.class != PropertyClass::Coverage;
    let mut failures = properties.iter().filter(is_failure);
    let crash = failures
        .clone()
        .find(|one| ["no-panic", "no-crash"].contains(&one.id.as_str()));
    let crash = crash.and_then(|crash| crash.detail.split(EXIT_SEPARATOR).next());
    match (crash, findings.first()) {
        (Some(crash), None) => crash.to_owned(),
        (Some(crash), Some(finding)) if finding.class != AnomalyClass::BrokenPromise => {
            format!("{crash} · also {}", describe_finding(finding))
        }
        (_, Some(finding)) => describe_finding(finding),
        (None, None) => failures
            .next()
            .map_or_else(String::new, |failure| match failure.id.as_str() {
                "progress-after-heal" => format!("the cluster did not recover · {}", failure.detail),
                _ => tribunal_reports::failure(failure),
            }),
    }
}

/// Says what happened: the anomaly with its key, or the first sentence of the finding if its class says too little.
pub(crate) fn describe_finding(finding: &Finding) -> String {
    let title = tribunal_history::phantom::title(finding);
    let model = ConsistencyModel::named(&finding.property).filter(|model| *model != Consistency::Invariant.into());
    let key = finding.key.as_ref().map(|key| format!("key {key}"));
    match (model.map(ConsistencyModel::violated), finding.class) {
        (_, AnomalyClass::BrokenPromise) | (None, AnomalyClass::WrongAnswer | AnomalyClass::NotLinearizable) => {
            let first = finding.sentence.split(". ").next().unwrap_or_default();
            first.trim_end_matches('.').to_owned()
        }
        (Some(violated), _) if violated == title => key.map_or(violated, |key| format!("{title} · {key}")),
        (Some(violated), _) => match key {
            Some(key) => format!("{violated} · {key}: {title}"),
            None => format!("{violated} · {title}"),
        },
        (None, _) => key.map_or_else(|| title.to_owned(), |key| format!("{title} on {key}")),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::event::Invocation;
    use tribunal_history::operation::pair;
    use tribunal_history::{Event, FaultKind, NodeId, ProcessId, Seq, Value};
    use tribunal_nemesis::Coverage;

    use super::*;

    fn finding(property: &str, class: AnomalyClass, time_ns: u64) -> Finding {
        Finding {
            time_ns,
            key: Some("k5".to_owned()),
            ..Finding::new(property, class, "Two clients held k5 at 1.5 s. More follows.")
        }
    }

    #[test]
    fn headline_describes_outcome() {
        use AnomalyClass::{BrokenPromise, MembersDiffer, NotLinearizable, StaleRead, WrongAnswer};
        for (property, class, expected) in [
            ("linearizable", StaleRead, "not linearizable · key k5: stale read"),
            ("linearizable", NotLinearizable, "not linearizable · key k5"),
            ("members-agree", MembersDiffer, "replicas diverged on key k5"),
            ("lock", WrongAnswer, "Two clients held k5 at 1.5 s"),
            ("committed-once", BrokenPromise, "Two clients held k5 at 1.5 s"),
        ] {
            assert_eq!(describe_finding(&finding(property, class, 0)), expected);
        }
    }

    #[test]
    fn headline_lists_crash_before_other_violations() {
        let failed = |id, detail: &str| crate::verdict::safety(id, id, Outcome::Fail, detail.to_owned());
        let properties = [
            failed("progress-after-heal", "n1 is late"),
            failed("no-crash", "n1 exited · n2 exited"),
        ];
        assert_eq!(describe_violation(&properties, &[]), "n1 exited");
        assert_eq!(
            describe_violation(&properties[..1], &[]),
            "the cluster did not recover · n1 is late"
        );
        let lost = [finding("durability", AnomalyClass::LostWrite, 0)];
        assert_eq!(
            describe_violation(&properties, &lost),
            "n1 exited · also lost write on key k5"
        );
        assert_eq!(describe_violation(&properties[..1], &lost), "lost write on key k5");
    }

    #[test]
    fn cause_is_listed_first_only_if_it_precedes_symptom() {
        use AnomalyClass::{G0, LostUpdate, LostWrite, WrongAnswer};
        let invocation = Event::Invoke(Invocation {
            seq: Seq(0),
            time_ns: 0,
            process: ProcessId(0),
            node: NodeId(1),
            function: "read".to_owned(),
            input: Value::Null,
        });
        let read = tribunal_checker::explain::labelled(&pair(&[invocation]).unwrap()[0], String::new());
        let mut findings = [
            finding("diverged", AnomalyClass::MembersDiffer, 1),
            finding("late", AnomalyClass::BrokenPromise, 40),
            finding("symptom", LostWrite, 37),
            finding("cause", AnomalyClass::BrokenPromise, 7),
        ];
        findings[2].operations.push(read.clone());
        sort_causes_first(&mut findings);
        assert_eq!(
            findings.map(|one| one.property),
            ["cause", "symptom", "late", "diverged"]
        );

        for (one, other, expected) in [
            (("lock", LostUpdate, 1), ("lock", WrongAnswer, 2), WrongAnswer),
            (("durability", LostWrite, 9), ("serializable", G0, 2), LostWrite),
        ] {
            let mut findings = [one, other].map(|(property, class, time_ns)| Finding {
                operations: vec![read.clone()],
                ..finding(property, class, time_ns)
            });
            sort_causes_first(&mut findings);
            assert_eq!(findings[0].class, expected);
        }
    }

    #[test]
    fn headline_lists_only_ineffective_fault_kinds() {
        let counts = |effective, miss: Option<&str>| tribunal_nemesis::KindCoverage {
            tried: 1,
            effective,
            miss: miss.map(str::to_owned),
        };
        let kinds = [
            (FaultKind::Kill, counts(1, None)),
            (FaultKind::Pause, counts(0, Some("n1 is down"))),
        ];
        let coverage = Coverage {
            kinds: kinds.into(),
            not_tried: vec![FaultKind::Isolate],
        };
        assert_eq!(
            headline(
                RunOutcome::InsufficientCoverage,
                &[coverage.property()],
                &[],
                String::new
            ),
            "not enough was tested · never took effect: pause 0 of 1 (n1 is down)"
        );
    }
}
