//! Orders the findings of a test.

use tribunal_history::{AnomalyClass, Finding};

use super::BuiltInProperty;

/// Orders findings from cause to symptom. The first is a violated invariant of the protocol or a divergence, if one precedes
/// everything that clients saw. Findings with operations follow in the checker's order, which is the earliest or the
/// smallest first, except for a lost update under a lock.
pub(crate) fn sort_causes_first(findings: &mut [Finding]) {
    let is_internal = |finding: &Finding| finding.operations.is_empty() || finding.picture.is_some();
    let seen_by_clients = findings.iter().filter(|finding| !is_internal(finding));
    let first_request = seen_by_clients
        .clone()
        .next()
        .and_then(|finding| finding.operations.iter().map(|one| one.invoked_ns).min());
    let first_seen_ns = seen_by_clients.map(|finding| finding.time_ns).min();
    // An update under a lock is lost because two clients held it.
    let is_symptom = |finding: &Finding| finding.property == "lock" && finding.class == AnomalyClass::LostUpdate;
    let is_early = |finding: &Finding| first_seen_ns.is_none_or(|ns| finding.time_ns <= ns);
    // A later divergence is a part of that finding's story.
    let precedes_requests =
        |finding: &Finding| is_early(finding) && first_request.is_none_or(|ns| finding.time_ns < ns);
    findings.sort_by_key(|finding| match (is_internal(finding), finding.class) {
        // Saved tests and baselines know such a failure by what its clients saw.
        _ if finding.property == BuiltInProperty::QuorumDurability.id() => (5, 0),
        (true, AnomalyClass::BrokenPromise) if is_early(finding) => (0, finding.time_ns),
        (true, AnomalyClass::MembersDiffer) if precedes_requests(finding) => (0, finding.time_ns),
        (false, _) if is_symptom(finding) => (2, 0),
        (false, _) => (1, 0),
        (true, AnomalyClass::BrokenPromise) => (3, 0),
        (true, _) => (4, 0),
    });
}

#[cfg(test)]
mod tests {
    use tribunal_history::event::Invocation;
    use tribunal_history::operation::pair;
    use tribunal_history::{Event, NodeId, ProcessId, Seq, Value};

    use super::*;

    fn finding(property: &str, class: AnomalyClass, time_ns: u64) -> Finding {
        Finding {
            time_ns,
            ..Finding::new(property, class, "")
        }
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
}
