//! The direct checks of sets, counters and queues, and the search for sequential orders, compared with trying every order.

use itertools::Itertools;
use tribunal_checker::budget::Budget;
use tribunal_checker::generate::{Draw, Shape, Wrong};
use tribunal_checker::linearizability::rounds::{Decision, Engine, decide};
use tribunal_checker::linearizability::{Entry, Partition, brute};
use tribunal_checker::minimise::minimise;
use tribunal_checker::spec::{Counter, FifoQueue, Set, counter, fifo_queue, set};
use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Completion, Event, Invocation, NodeId, Outcome, ProcessId, Seq, Value};

use super::small::{HistoryOdds, rounds, small};

fn set_op(draw: &mut Draw, _: usize) -> set::Op {
    match draw.below(8) {
        element @ 0..4 => set::Op::Add((element as i64).into()),
        _ => set::Op::Read,
    }
}

/// Returns the events of a counter's history, with the client of each operation.
fn counter_events(entries: &[Entry<Counter>], client: impl Fn(usize) -> usize) -> Vec<Event> {
    let mut events = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let (function, input) = match entry.op {
            counter::Op::Add(amount) => ("add", Value::map([("value", amount.into())])),
            counter::Op::Read => ("read", Value::Null),
        };
        let seq = Seq(entry.call);
        let process = ProcessId(client(index) as u32);
        let function = function.to_owned();
        events.push(Event::Invoke(Invocation {
            seq,
            time_ns: seq.0,
            process,
            node: NodeId(1),
            function,
            input,
        }));
        let output = match entry.ret {
            Some(counter::Ret::Sum(sum)) => Value::Int(sum as i64),
            _ => Value::Null,
        };
        events.extend(entry.end.map(|end| {
            Event::Ok(Completion {
                output,
                ..Completion::new(Seq(end), end, process)
            })
        }));
    }
    events.sort_by_key(Event::seq);
    events
}

fn small_counter(draw: &mut Draw, operations_max: u64, least: i64) -> Vec<Entry<Counter>> {
    let odds = HistoryOdds {
        erased: 0,
        ..HistoryOdds::any(draw)
    };
    small(draw, operations_max, odds, |draw, _| match draw.percent(50) {
        true => counter::Op::Add(least + draw.below(4) as i64),
        false => counter::Op::Read,
    })
}

fn check_counter_bounds(entries: &[Entry<Counter>]) -> HistoryVerdict {
    check(
        "counter",
        &counter_events(entries, |index| index),
        &Options::default().under(Consistency::CounterBounds),
    )
    .unwrap()
}

#[test]
fn direct_set_check_matches_brute_force() {
    let mut draw = Draw::new(1);
    let mut illegal = 0;
    for _ in 0..5 * rounds() {
        let odds = HistoryOdds {
            erased: 0,
            ..HistoryOdds::any(&mut draw)
        };
        let mut entries = small::<Set>(&mut draw, 8, odds, set_op);
        // Also reads of any subset, which may not form a chain.
        for entry in entries
            .iter_mut()
            .filter(|entry| entry.op == set::Op::Read && entry.is_required())
        {
            if draw.percent(10) {
                entry.ret = Some(set::Ret::elements((0..3).filter(|_| draw.percent(50)).map(Value::Int)));
            }
        }
        if entries.iter().all(|entry| entry.op == set::Op::Read) {
            continue;
        }
        let partition = [Partition::new(None, &entries)];
        let decided = decide(&partition, &mut Budget::new(1 << 20, None, 1 << 20));
        assert_eq!(Vec::from_iter(decided.engines), [Engine::Elements], "{entries:?}");
        let is_legal = matches!(decided.decisions[0], Decision::Linearizable(_));
        assert_eq!(is_legal, brute::try_every_order(&entries), "{entries:?}");
        if !is_legal {
            illegal += 1;
            assert_eq!(minimise(&partition[0], 1 << 20).proved_again, Some(true), "{entries:?}");
        }
    }
    assert!(illegal > rounds() / 4, "{illegal}");
}

#[test]
fn set_check_takes_linear_steps_despite_timeouts() {
    for (wrong, is_legal) in [(Wrong::Nothing, true), (Wrong::Stale, false)] {
        let mut element = 0;
        let shape = Shape {
            operations: 2_000,
            clients: 20,
            info: 30,
            wrong,
            seed: 2,
        };
        let entries = shape.history::<Set>(|draw, _| {
            element += 1;
            if draw.percent(5) {
                set::Op::Read
            } else {
                set::Op::Add(element.into())
            }
        });
        let mut budget = Budget::new(1 << 20, None, 1 << 20);
        let decided = decide(&[Partition::new(None, &entries)], &mut budget);
        assert_eq!(matches!(decided.decisions[0], Decision::Linearizable(_)), is_legal);
        assert_eq!(budget.steps_used(), 2_000);
    }
}

#[test]
fn counter_bounds_are_sound_and_find_most_violations() {
    let mut draw = Draw::new(3);
    let mut illegal = 0;
    let mut found = 0;
    for round in 0..3 * rounds() {
        let entries = small_counter(&mut draw, 8, if round % 3 == 0 { -2 } else { 1 });
        let is_legal = brute::try_every_order(&entries);
        let is_found = check_counter_bounds(&entries).outcome == Outcome::Fail;
        assert!(!(is_legal && is_found), "{entries:?}");
        let whole = check("counter", &counter_events(&entries, |index| index), &Options::default()).unwrap();
        assert_eq!(
            (whole.outcome != Outcome::Fail, whole.consistency),
            (is_legal, Consistency::Linearizable)
        );
        illegal += u64::from(!is_legal);
        found += u64::from(is_found);
    }
    assert!(
        illegal > rounds() / 20 && 4 * found > 3 * illegal,
        "{found} of {illegal}"
    );
}

#[test]
fn observed_indeterminate_addition_stays_in_effect() {
    let entry = |op, ret, call, end| Entry::<Counter> {
        id: 0,
        op,
        ret,
        call,
        end,
    };
    let read = |sum, call| entry(counter::Op::Read, Some(counter::Ret::Sum(sum)), call, Some(call + 1));
    let add = entry(counter::Op::Add(3), Some(counter::Ret::Added), 3, Some(4));
    let history = |last| {
        [
            entry(counter::Op::Add(10), None, 0, None),
            read(10, 1),
            add.clone(),
            read(last, 5),
        ]
    };
    assert_eq!(check_counter_bounds(&history(13)).outcome, Outcome::Pass);
    let stale = &check_counter_bounds(&history(10)).findings[0];
    assert_eq!(stale.class, AnomalyClass::StaleRead);
    assert!(
        stale.sentence.as_str().contains("read 10 from") && stale.sentence.as_str().contains("at least 13"),
        "{}",
        stale.sentence
    );
    assert_eq!(
        check_counter_bounds(&history(14)).findings[0].class,
        AnomalyClass::PhantomValue
    );
}

#[test]
fn undecided_counter_suggests_weaker_model() {
    let checked = |wrong, consistency| {
        let shape = Shape {
            operations: 4_000,
            clients: 10,
            info: 7,
            wrong,
            seed: 4,
        };
        let entries = shape.history::<Counter>(|draw, _| match draw.percent(50) {
            true => counter::Op::Add(1 + draw.below(5) as i64),
            false => counter::Op::Read,
        });
        let options = Options {
            steps: 1_000,
            consistency,
            ..Options::default()
        };
        check("counter", &counter_events(&entries, |index| index), &options).unwrap()
    };
    let passed = checked(Wrong::Nothing, None);
    assert_eq!(
        (passed.outcome, passed.consistency),
        (Outcome::Pass, Consistency::CounterBounds)
    );
    assert!(
        passed.detail.as_str().contains("linearizability was not decided"),
        "{}",
        passed.detail
    );
    assert_eq!(
        checked(Wrong::Nothing, Some(Consistency::Linearizable)).outcome,
        Outcome::Unknown
    );
    for wrong in [Wrong::Stale, Wrong::Lost] {
        let failed = checked(wrong, None);
        assert_eq!(
            (failed.outcome, failed.consistency),
            (Outcome::Fail, Consistency::Linearizable)
        );
    }
}

#[test]
fn queue_counterexample_omits_unrelated_timeouts() {
    let mut value = 0;
    let shape = Shape {
        operations: 1_500,
        clients: 5,
        info: 10,
        wrong: Wrong::Nothing,
        seed: 5,
    };
    let correct = shape.history::<FifoQueue>(|draw, _| {
        value += 1;
        if draw.percent(55) {
            fifo_queue::Op::Enqueue(value.into())
        } else {
            fifo_queue::Op::Dequeue
        }
    });
    let is_out = |entry: &Entry<FifoQueue>| entry.op == fifo_queue::Op::Dequeue && entry.is_required();
    let outs = correct.iter().positions(is_out).collect_vec();
    let early = outs[outs.len() / 2];
    let late = outs[outs.len() - 1];
    for is_swapped in [false, true] {
        let mut entries = correct.clone();
        entries[late].ret = correct[early].ret.clone();
        if is_swapped {
            entries[early].ret = correct[late].ret.clone();
        }
        let minimal = minimise(&Partition::new(None, &entries), 1 << 24);
        assert!(
            minimal.entries.len() <= 4 && minimal.proved_again == Some(true),
            "{:?}",
            minimal.entries
        );
    }
}

#[test]
fn sequential_consistency_matches_brute_force() {
    let mut draw = Draw::new(6);
    let mut outcomes = [0, 0];
    for _ in 0..rounds() {
        let entries = small_counter(&mut draw, 6, 1);
        // An operation belongs to the first client that is free.
        let mut clients: Vec<usize> = Vec::new();
        for entry in &entries {
            let is_free = |client: &usize| {
                clients
                    .iter()
                    .zip(&entries)
                    .all(|(own, other)| own != client || other.precedes(entry))
            };
            clients.push((draw.below(2) as usize..).find(is_free).unwrap());
        }
        let explains = |order: &[usize]| {
            let mut state = Counter::default();
            let is_kept = order
                .iter()
                .array_combinations()
                .all(|[one, other]| clients[*one] != clients[*other] || one < other);
            let has_all = entries
                .iter()
                .positions(Entry::is_required)
                .all(|index| order.contains(&index));
            is_kept && has_all && order.iter().all(|index| entries[*index].step(&mut state))
        };
        let mut orders = (0..=entries.len())
            .rev()
            .flat_map(|length| (0..entries.len()).permutations(length));
        let is_legal = orders.any(|order| explains(&order));
        let options = Options {
            consistency: Some(Consistency::Sequential),
            ..Options::default()
        };
        let verdict = check("counter", &counter_events(&entries, |index| clients[index]), &options).unwrap();
        assert_eq!(
            matches!(verdict.outcome, Outcome::Pass | Outcome::Vacuous),
            is_legal,
            "{entries:?} {clients:?}"
        );
        outcomes[usize::from(is_legal)] += 1;
    }
    assert!(outcomes[0] > 10, "{outcomes:?}");
}
