//! Says in one line what a test has shown.

use tribunal_checker::Consistency;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Finding, Outcome, PropertyClass};

use super::{detail_from, property};
use crate::verdict::{Assessed, BuiltInProperty};

/// Returns one line that says what failed, or what was shown.
pub fn headline(
    outcome: RunOutcome,
    properties: &[Assessed],
    findings: &[Finding],
    shown: impl FnOnce() -> String,
) -> String {
    let first = |wanted: &dyn Fn(&Assessed) -> bool| properties.iter().find(|property| wanted(property));
    match outcome {
        RunOutcome::Pass => shown(),
        RunOutcome::Violation => describe_violation(properties, findings),
        RunOutcome::Inconclusive => {
            first(&|one| one.verdict() == Outcome::Unknown && one.class() != PropertyClass::Coverage)
                .or_else(|| first(&|property| property.verdict() == Outcome::Unknown))
                .map_or_else(String::new, brief_detail)
        }
        RunOutcome::InsufficientCoverage => {
            // Unusable responses cause other gaps, such as keys without a final read.
            first(&|property| property.verdict() == Outcome::Fail && BuiltInProperty::ResponseRules.matches(property))
                .or_else(|| first(&|one| one.verdict() == Outcome::Fail && one.class() == PropertyClass::Coverage))
                .or_else(|| first(&|property| property.verdict() == Outcome::Vacuous))
                .map_or_else(String::new, |gap| {
                    format!("not enough was tested · {}", brief_detail(gap))
                })
        }
        RunOutcome::HarnessError => {
            first(&|property| property.verdict() == Outcome::Error).map_or_else(String::new, brief_detail)
        }
        RunOutcome::Interrupted => "no violation was found so far".to_owned(),
    }
}

fn brief_detail(property: &Assessed) -> String {
    detail_from(property.brief().unwrap_or(property.note()), property)
}

/// Returns the headline of a violation. A crash comes first, since it usually causes the rest. Only a violated invariant
/// is closer to the cause.
fn describe_violation(properties: &[Assessed], findings: &[Finding]) -> String {
    let is_violated = |one: &&Assessed| one.verdict() == Outcome::Fail && one.class() != PropertyClass::Coverage;
    let mut violated = properties.iter().filter(is_violated);
    let is_crash = |one: &&Assessed| BuiltInProperty::NoPanic.matches(*one) || BuiltInProperty::NoCrash.matches(*one);

    match (violated.clone().find(is_crash).map(brief_detail), findings.first()) {
        (Some(crash), None) => crash,
        (Some(crash), Some(finding)) if finding.class != AnomalyClass::BrokenPromise => {
            format!("{crash} · also {}", describe_finding(finding))
        }
        (_, Some(finding)) => describe_finding(finding),
        (None, None) => violated.next().map(describe_property).unwrap_or_default(),
    }
}

/// Says how a property was violated.
pub(super) fn describe_property(violated: &Assessed) -> String {
    if BuiltInProperty::NoCrash.matches(violated) {
        brief_detail(violated)
    } else if BuiltInProperty::Recovery.matches(violated) {
        format!("the cluster did not recover · {}", brief_detail(violated))
    } else {
        tribunal_reports::failure(&property(violated))
    }
}

/// Says what happened: the anomaly with its key, or the first sentence of the finding if its class says too little.
pub fn describe_finding(finding: &Finding) -> String {
    let title = tribunal_history::phantom::title(finding);
    let model = Consistency::named(&finding.property).filter(|model| *model != Consistency::Invariant);
    let key = finding.key.as_ref().filter(|key| !key.is_empty());
    let key = key.map(|key| format!("key {key}"));
    match (model.map(Consistency::violated), finding.class) {
        (_, AnomalyClass::BrokenPromise) | (None, AnomalyClass::WrongAnswer | AnomalyClass::NotLinearizable) => {
            finding.sentence.first_sentence().to_owned()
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
    use tribunal_history::FaultKind;
    use tribunal_nemesis::Coverage;

    use super::*;
    use crate::verdict::Assessment;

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
        let properties = [
            BuiltInProperty::Recovery.property(Assessment::violated("n1 is late")),
            BuiltInProperty::NoCrash
                .property(Assessment::violated("n1 exited · n2 exited").with_brief(Some("n1 exited"))),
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
        let (injected, misses) = coverage.property_and_misses(&[], &[]);
        let effective = Assessment::from_external_verdict(injected.verdict, 1, injected.detail).with_brief(misses);
        assert_eq!(
            headline(
                RunOutcome::InsufficientCoverage,
                &[BuiltInProperty::FaultsEffective.property(effective)],
                &[],
                String::new
            ),
            "not enough was tested · never took effect: pause 0 of 1 (n1 is down)"
        );
    }
}
