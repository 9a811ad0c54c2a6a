//! Read atomic, causal consistency and repeatable read; and histories that are given event by event.

use itertools::Itertools;
use tribunal_checker::generate::{Shape, Wrong, list_transactions};
use tribunal_checker::sensitivity::sensitivity;
use tribunal_checker::transactions::LongHistory;
use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::{Outcome, binary};

use super::history::{Txn, events};

const MODELS: [Consistency; 4] = [
    Consistency::ReadAtomic,
    Consistency::StrongSessionReadAtomic,
    Consistency::Causal,
    Consistency::RepeatableRead,
];

/// Checks transactions, each with its client.
fn check_transactions(steps: &[(u32, &str)], model: Consistency) -> HistoryVerdict {
    let txn = |(at, (process, steps)): (u64, &(u32, &str))| Txn {
        process: *process,
        began: 2 * at,
        ended: 2 * at + 1,
        ending: tribunal_history::Ending::Ok,
        steps: (*steps).to_owned(),
    };
    let appends = steps.iter().any(|(_, steps)| steps.contains('a'));
    let specification = if appends { "list-append" } else { "rw-register" };
    let events = events(&(0..).zip(steps).map(txn).collect_vec());
    check(specification, &events, &Options::default().under(model)).unwrap()
}

#[test]
fn each_model_forbids_its_anomalies_and_no_others() {
    // For each of the models, P if it passes.
    type Steps = &'static [(u32, &'static str)];
    let cases: [(&str, Steps, &str); 14] = [
        ("whole read", &[(0, "wx=1 wy=2"), (1, "rx=1 ry=2")], "PPPP"),
        ("fractured read", &[(0, "wx=1 wy=2"), (1, "rx=1 ry=")], "FFFF"),
        (
            "fractured both ways",
            &[(0, "wx=1 wy=2"), (1, "wx=3 wy=4"), (2, "rx=1 ry=4")],
            "FFFF",
        ),
        ("unrepeatable read", &[(0, "wx=1"), (1, "rx= rx=1")], "FFFF"),
        ("own write missed", &[(0, "wx=1"), (0, "rx=")], "PFFP"),
        (
            "effect without cause",
            &[(0, "wx=1"), (1, "rx=1 wy=2"), (2, "ry=2 rx=")],
            "PPFF",
        ),
        (
            "read goes back",
            &[(0, "wx=1"), (0, "wx=2"), (1, "rx=2"), (1, "rx=1")],
            "PPFP",
        ),
        ("lost update", &[(0, "rx= wx=1"), (1, "rx= wx=2")], "PPPF"),
        ("write skew", &[(0, "rx= wy=1"), (1, "ry= wx=2")], "PPPF"),
        (
            "long fork",
            &[(0, "ax=1"), (1, "ay=2"), (2, "rx=1 ry="), (3, "rx= ry=2")],
            "PPPF",
        ),
        ("fractured lists", &[(0, "ax=1 ay=2"), (1, "rx=1 ry=")], "FFFF"),
        (
            "fractured after an append",
            &[(0, "ax=1 ay=2"), (1, "ax=3 rx=1,3 ry=")],
            "FFFF",
        ),
        (
            "earlier element without its cause",
            &[(0, "ay=2"), (1, "ry=2 ax=1"), (2, "ax=3"), (3, "rx=1,3 ry=")],
            "PPFF",
        ),
        (
            "fractured in an earlier element",
            &[(0, "ax=1 ay=2"), (1, "ax=3"), (2, "rx=1,3 ry=")],
            "FFFF",
        ),
    ];
    for (name, steps, expected) in cases {
        for (model, expected) in MODELS.into_iter().zip(expected.chars()) {
            let verdict = check_transactions(steps, model);
            let expected = if expected == 'P' { Outcome::Pass } else { Outcome::Fail };
            assert_eq!(
                (verdict.outcome, verdict.consistency),
                (expected, model),
                "{name}: {verdict:?}"
            );
            assert!(verdict.findings.iter().all(|finding| finding.property == model.name()));
        }
    }
    let sentence = check_transactions(cases[13].1, Consistency::ReadAtomic).findings[0]
        .full_sentence()
        .to_string();
    let (first, rest) = sentence
        .split_once("visible to it. ")
        .expect("the missed write comes first");
    assert!(
        first.contains("read y as [] and missed the append of 2") && !rest.contains("serial"),
        "{sentence}"
    );
    let sentence = check_transactions(cases[6].1, Consistency::Causal).findings[0]
        .full_sentence()
        .to_string();
    assert!(
        sentence.contains("read x as 1 from T") && sentence.contains("which also wrote x"),
        "{sentence}"
    );
}

fn generate_history(operations: usize, wrong: Wrong) -> Vec<tribunal_history::Event> {
    list_transactions(&Shape {
        operations,
        clients: 8,
        info: 3,
        wrong,
        seed: 3,
    })
}

#[test]
fn streaming_check_gives_same_verdict() {
    for wrong in [Wrong::Nothing, Wrong::Stale, Wrong::Lost] {
        let events = generate_history(1_000, wrong);
        let options = Options::default();
        for model in [None, Some(Consistency::Causal)] {
            let mut long = LongHistory::new("list-append", model).unwrap();
            events.iter().for_each(|event| long.event(event).unwrap());
            let whole = match model {
                Some(model) => check("list-append", &events, &options.under(model)),
                None => check("list-append", &events, &options),
            };
            let mut writer = binary::Writer::new(Vec::new(), binary::Compression::None).unwrap();
            events.iter().for_each(|event| writer.write(event).unwrap());
            let bytes = std::io::Cursor::new(writer.finish().unwrap());
            let mut reader = binary::Reader::new("memory".as_ref(), bytes).unwrap();
            let mut batch = binary::Batch::default();
            let mut viewed = LongHistory::new("list-append", model).unwrap();
            while reader.next_batch(&mut batch).is_ok() && !batch.is_empty() {
                for (event, steps) in batch.events_and_values() {
                    viewed.event_with_steps(&event, steps).unwrap();
                }
            }
            assert_eq!(viewed.finish(&[], &options).unwrap().as_ref(), whole.as_ref().ok());
            assert_eq!(long.finish(&[], &options).unwrap().as_ref(), whole.as_ref().ok());
            assert!(wrong != Wrong::Nothing || whole.unwrap().outcome == Outcome::Pass);
        }
    }
}

#[test]
fn long_history_sensitivity_stays_within_step_budget() {
    // Checking the whole history for each error would take fifteen times as many steps.
    let options = Options {
        steps: 16_000,
        ..Options::default()
    };
    let found = sensitivity("list-append", &generate_history(4_000, Wrong::Nothing), 20, &options)
        .unwrap()
        .unwrap();
    assert!(
        found.caught.iter().all(|kind| kind.tried == 20 && kind.caught >= 19),
        "{found:?}"
    );
}

#[test]
fn multi_register_with_unique_values_needs_no_search() {
    for (last, outcome) in [(300, Outcome::Pass), (299, Outcome::Fail)] {
        let mut texts = (1..=300).map(|value| format!("wx={value} wy={value}")).collect_vec();
        texts.push(format!("rx=300 ry={last}"));
        let events = events(&super::history::sequential_txns(
            &texts.iter().map(String::as_str).collect_vec(),
        ));
        let verdict = check("multi-register", &events, &Options::default()).unwrap();
        assert_eq!(verdict.outcome, outcome);
        assert_eq!(verdict.engine == "dependencies", outcome == Outcome::Pass);
    }
}

#[test]
fn finds_multi_register_violation_with_unknown_initial_values() {
    for (last, outcome) in [(1_100, Outcome::Pass), (1_099, Outcome::Fail)] {
        // The first read shows an initial value that is also written later.
        let mut texts = vec!["rx=7 ry=".to_owned()];
        texts.extend((1..=1_100).map(|value| format!("wx={value} wy={value}")));
        texts.push(format!("rx=1100 ry={last}"));
        let txns = super::history::sequential_txns(&texts.iter().map(String::as_str).collect_vec());
        let verdict = check("multi-register", &events(&txns), &Options::default()).unwrap();
        assert_eq!(verdict.outcome, outcome, "{}", verdict.detail);
        assert_eq!(verdict.engine == "dependencies", outcome == Outcome::Fail);
    }
}
