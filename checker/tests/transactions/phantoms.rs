//! Reads of ranges: their anomalies are named as phantoms, and repeatable read allows them.

use tribunal_checker::{Consistency, Options, check};
use tribunal_history::phantom::{Phantom, RANGE_READ};
use tribunal_history::{Event, Outcome, Value};

use super::history::{concurrent_txns, events};

/// Builds concurrent transactions as a run records them. With `has_ranges`, every read is part of a range.
fn history(transactions: &[&str], has_ranges: bool) -> Vec<Event> {
    let plain_steps = |steps: &Value, is_marked: bool| {
        let steps = steps.get("value").unwrap_or(steps).as_elements().unwrap();
        let steps = steps.iter().map(|step| {
            let [function, key, value] = step.as_elements().unwrap() else {
                panic!("{step}");
            };
            let function = function.as_name().unwrap();
            let value = if is_marked && function == "r" {
                RANGE_READ.into()
            } else {
                value.clone()
            };
            Value::List(vec![function.into(), key.clone(), value])
        });
        Value::List(steps.collect())
    };

    let mut events = events(&concurrent_txns(transactions));
    for event in &mut events {
        match event {
            Event::Invoke(invocation) => invocation.input = plain_steps(&invocation.input, has_ranges),
            Event::Ok(completion) => completion.output = plain_steps(&completion.output, false),
            _ => {}
        }
    }
    events
}

#[test]
fn phantom_is_violation_only_where_forbidden() {
    use Outcome::{Fail, Pass};

    let models = [
        Consistency::ReadCommitted,
        Consistency::RepeatableRead,
        Consistency::SnapshotIsolation,
        Consistency::Serializable,
    ];
    let appears = ["rz=3 rx= rx=1", "ax=1", "az=3"];
    let both_insert = ["rz=3 rx= ry= ax=1", "rx= ry= ay=2", "az=3"];
    // These concern only rows that the ranges returned.
    let changes = ["rx=1 rx=1,2", "ax=1", "ax=2"];
    let both_update = ["ax=1 ay=2", "rx=1 ry=2 ax=3", "rx=1 ry=2 ay=4"];

    for (transactions, has_ranges, phantom, outcomes) in [
        (appears, true, Some(Phantom::Pmp), [Pass, Pass, Fail, Fail]),
        (both_insert, true, Some(Phantom::G2), [Pass, Pass, Pass, Fail]),
        (appears, false, None, [Pass, Fail, Fail, Fail]),
        (both_insert, false, None, [Pass, Fail, Pass, Fail]),
        (changes, true, None, [Pass, Fail, Fail, Fail]),
        (both_update, true, None, [Pass, Fail, Pass, Fail]),
    ] {
        let events = history(&transactions, has_ranges);
        let verdicts = models.map(|model| check("list-append", &events, &Options::default().under(model)).unwrap());
        assert_eq!(
            verdicts.each_ref().map(|verdict| verdict.outcome),
            outcomes,
            "{transactions:?}"
        );

        let finding = &verdicts[3].findings[0];
        assert_eq!(Phantom::of(finding), phantom, "{}", finding.sentence);
        assert!(phantom.is_none_or(|phantom| finding.sentence.as_str().contains(phantom.title())));
    }
}
