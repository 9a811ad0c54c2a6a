//! Read atomic, causal consistency and repeatable read; and histories that are given event by event.

use itertools::Itertools;
use tribunal_checker::generate::{Draw, Shape, Wrong, list_transactions};
use tribunal_checker::sensitivity::sensitivity;
use tribunal_checker::transactions::LongHistory;
use tribunal_checker::{ConsistencyModel, HistoryVerdict, Options, check, check_under};
use tribunal_history::Outcome;

use super::history::{Txn, events};
use crate::small::rounds;

const MODELS: [ConsistencyModel; 4] = [
    ConsistencyModel::ReadAtomic,
    ConsistencyModel::StrongSessionReadAtomic,
    ConsistencyModel::Causal,
    ConsistencyModel::RepeatableRead,
];

/// Checks transactions, each with its client.
fn checked(steps: &[(u32, &str)], model: ConsistencyModel) -> HistoryVerdict {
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
    check_under(specification, model, &events, &Options::default()).unwrap()
}

#[test]
fn each_model_forbids_its_anomalies_and_no_others() {
    // For each of the models, P if it passes.
    type Steps = &'static [(u32, &'static str)];
    let cases: [(&str, Steps, &str); 13] = [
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
            &[(0, "ax=1 ay=2"), (1, "ax=3"), (2, "rx=1,3 ry=")],
            "PPFF",
        ),
    ];
    for (name, steps, expected) in cases {
        for (model, expected) in MODELS.into_iter().zip(expected.chars()) {
            let verdict = checked(steps, model);
            let expected = if expected == 'P' { Outcome::Pass } else { Outcome::Fail };
            assert_eq!(
                (verdict.outcome, verdict.model()),
                (expected, model),
                "{name}: {verdict:?}"
            );
            assert!(verdict.findings.iter().all(|finding| finding.property == model.name()));
        }
    }
    let sentence = &checked(cases[6].1, ConsistencyModel::Causal).findings[0].sentence;
    assert!(
        sentence.contains("read x as 1 from T") && sentence.contains("which also wrote x"),
        "{sentence}"
    );
}

/// The definition: some order of commits extends sessions and reads, and no read misses a later visible write.
#[test]
fn the_verdict_on_registers_is_that_of_trying_every_order() {
    let (mut draw, mut outcomes) = (Draw::new(7), [0, 0]);
    for _ in 0..rounds() {
        let count = 2 + draw.below(4) as usize;
        let clients = (0..count).map(|_| draw.below(3) as u32).collect_vec();
        let writes = (0..count).map(|_| [draw.percent(50), draw.percent(50)]).collect_vec();
        // The reader, the key, and the writer unless it is the initial value.
        let mut reads: Vec<(usize, usize, Option<usize>)> = Vec::new();
        for (reader, key) in (0..count).cartesian_product(0..2) {
            let writers = (0..count)
                .filter(|writer| *writer != reader && writes[*writer][key])
                .collect_vec();
            if draw.percent(45) || key == 0 && writes[reader] == [false; 2] {
                reads.push((
                    reader,
                    key,
                    writers.get(draw.below(writers.len() as u64 + 1) as usize).copied(),
                ));
            }
        }
        let text = |txn: usize| {
            let value = |writer: Option<usize>| writer.map_or(String::new(), |writer| (writer + 1).to_string());
            let own = reads.iter().filter(|(reader, ..)| *reader == txn);
            let read = own.map(|(_, key, writer)| format!("r{key}={}", value(*writer)));
            read.chain(
                (0..2)
                    .filter(|key| writes[txn][*key])
                    .map(|key| format!("w{key}={}", txn + 1)),
            )
            .join(" ")
        };
        let texts = (0..count).map(text).collect_vec();
        let steps = clients
            .iter()
            .copied()
            .zip(texts.iter().map(String::as_str))
            .collect_vec();
        for model in &MODELS[..3] {
            let pairs = || (0..count).cartesian_product(0..count);
            let is_direct = |&(one, other): &(usize, usize)| {
                let in_session =
                    *model != ConsistencyModel::ReadAtomic && one < other && clients[one] == clients[other];
                in_session
                    || reads
                        .iter()
                        .any(|(reader, _, writer)| (*writer, *reader) == (Some(one), other))
            };
            let mut visible = pairs().filter(is_direct).collect_vec();
            for via in (0..count).filter(|_| *model == ConsistencyModel::Causal) {
                let more =
                    pairs().filter(|&(one, other)| visible.contains(&(one, via)) && visible.contains(&(via, other)));
                visible.extend(more.collect_vec());
            }
            let is_legal = (0..count).permutations(count).any(|rank| {
                visible.iter().all(|&(one, other)| {
                    let mut read = reads
                        .iter()
                        .filter(|(reader, key, _)| *reader == other && writes[one][*key]);
                    rank[one] < rank[other]
                        && read.all(|(.., writer)| writer.is_some_and(|writer| rank[one] <= rank[writer]))
                })
            });
            let verdict = checked(&steps, *model);
            assert_eq!(verdict.outcome != Outcome::Fail, is_legal, "{model}: {steps:?}");
            assert!(
                verdict.findings.iter().all(|finding| finding.minimised.proved_again),
                "{verdict:?}"
            );
            outcomes[usize::from(is_legal)] += 1;
        }
    }
    assert!(outcomes.iter().all(|count| *count > rounds() / 4), "{outcomes:?}");
}

fn generated(operations: usize, wrong: Wrong) -> Vec<tribunal_history::Event> {
    list_transactions(&Shape {
        operations,
        clients: 8,
        info: 3,
        wrong,
        seed: 3,
    })
}

#[test]
fn a_history_gets_the_same_verdict_event_by_event() {
    for wrong in [Wrong::Nothing, Wrong::Stale, Wrong::Lost] {
        let (events, options) = (generated(1_000, wrong), Options::default());
        for model in [None, Some(ConsistencyModel::Causal)] {
            let mut long = LongHistory::new("list-append", model).unwrap();
            events.iter().for_each(|event| long.event(event).unwrap());
            let whole = match model {
                Some(model) => check_under("list-append", model, &events, &options),
                None => check("list-append", &events, &options),
            };
            assert_eq!(long.finish(&[], &options).unwrap().as_ref(), whole.as_ref().ok());
            assert!(wrong != Wrong::Nothing || whole.unwrap().outcome == Outcome::Pass);
        }
    }
}

#[test]
fn errors_in_a_long_history_are_injected_into_windows() {
    // Checking the whole history for each error would take fifteen times as many steps.
    let options = Options {
        steps: 16_000,
        ..Options::default()
    };
    let found = sensitivity("list-append", &generated(4_000, Wrong::Nothing), 20, &options)
        .unwrap()
        .unwrap();
    assert!(
        found.caught.iter().all(|kind| kind.tried == 20 && kind.caught >= 19),
        "{found:?}"
    );
}

#[test]
fn a_long_multi_register_with_different_values_needs_no_search() {
    for (last, outcome) in [(300, Outcome::Pass), (299, Outcome::Fail)] {
        let mut texts = (1..=300).map(|value| format!("wx={value} wy={value}")).collect_vec();
        texts.push(format!("rx=300 ry={last}"));
        let events = events(&super::history::in_turn(
            &texts.iter().map(String::as_str).collect_vec(),
        ));
        let verdict = check("multi-register", &events, &Options::default()).unwrap();
        assert_eq!(verdict.outcome, outcome);
        assert_eq!(verdict.engine == "dependencies", outcome == Outcome::Pass);
    }
}
