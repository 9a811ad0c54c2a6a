//! Online checkers for objects of every kind: each report is true and in time, and no violation is missed.

use std::collections::BTreeMap;

use crate::small::rounds;
use crate::worlds::Run;
use tribunal_checker::entries;
use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::brute;
use tribunal_checker::online::{Followed, Violation, follow};
use tribunal_checker::spec::{
    Counter, EtcdKv, FifoQueue, Kv, MultiRegister, Mutex, Recorded, ReentrantMutex, Set, UniqueIds, UnorderedQueue,
};
use tribunal_checker::{CheckError, Options, check};
use tribunal_history::operation::pair;
use tribunal_history::{Completion, Event, Invocation, NodeId, Outcome, ProcessId, Seq, Value};

/// Returns the violations with the indexes of the events at which they were reported, and the statistics. Violations
/// reported at the end get the index after the last event.
fn check_online(kind: &str, events: &[Event]) -> (Vec<(usize, Violation)>, Followed) {
    let mut follow = follow(kind).expect("every kind is followed");
    let mut reported = Vec::new();
    for (index, event) in events.iter().enumerate() {
        let violation = follow.event(event).expect("a history of this kind");
        reported.extend(violation.map(|violation| (index, violation)));
    }
    let last = follow.finish().into_iter().map(|violation| (events.len(), violation));
    reported.extend(last);
    (reported, follow.followed())
}

/// Returns by key whether some order explains these events, by trying every order.
fn brute_force_by_key<S: Recorded>(events: &[Event]) -> BTreeMap<Option<String>, bool> {
    let operations = pair(events).expect("well formed");
    let entries = entries::<S>(&operations).expect("operations of this kind");
    let each = entries.partitions().into_iter();
    each.map(|partition| (partition.key.clone(), brute::try_every_order(&partition.to_vec())))
        .collect()
}

/// Returns the index at which every operation has ended that was open at the event at `index`.
fn index_when_open_operations_end(events: &[Event], index: usize) -> usize {
    let mut open = BTreeMap::new();
    for event in &events[..=index] {
        match event {
            Event::Invoke(invocation) => drop(open.insert(invocation.process, ())),
            Event::Ok(end) | Event::Fail(end) | Event::Info(end) => drop(open.remove(&end.process)),
            _ => {}
        }
    }
    let is_one = |event: &Event| match event {
        Event::Ok(end) | Event::Fail(end) | Event::Info(end) => open.contains_key(&end.process),
        _ => false,
    };
    let last = events.iter().rposition(is_one);
    // Processes that continue ended their earlier operations long before.
    let mut left = open.clone();
    for (at, event) in events.iter().enumerate().skip(index + 1) {
        if is_one(event)
            && let Event::Ok(end) | Event::Fail(end) | Event::Info(end) = event
        {
            left.remove(&end.process);
        }
        if left.is_empty() {
            return at;
        }
    }
    if left.is_empty() {
        last.unwrap_or(index).max(index)
    } else {
        events.len()
    }
}

/// Formats events for people, one per line.
fn format_events(events: &[Event]) -> String {
    let shown = events.iter().map(|event| match event {
        Event::Invoke(event) => format!(
            "{} client {}: {} {}",
            event.seq, event.process, event.function, event.input
        ),
        Event::Ok(event) => format!("{} client {}: ok {}", event.seq, event.process, event.output),
        Event::Fail(event) => format!("{} client {}: fail", event.seq, event.process),
        Event::Info(event) => format!("{} client {}: info", event.seq, event.process),
        other => format!("{other:?}"),
    });
    shown.map(|line| format!("\n{line}")).collect()
}

/// The number of histories of a kind by result.
#[derive(Debug, Default)]
struct VerdictCounts {
    holds: u64,
    violated: u64,
    given_up: u64,
}

/// Follows small histories, correct and incorrect, and compares the results with trying every order.
fn compare_with_brute_force<S: Recorded>(names: &[u64]) -> VerdictCounts {
    let mut tally = VerdictCounts::default();
    let mut draw = Draw::new(7);
    for seed in 0..rounds() {
        let run = Run {
            kind: S::NAME,
            operations: 3 + draw.below(5) as usize,
            clients: 1 + draw.below(4) as usize,
            names: names[draw.below(names.len() as u64) as usize],
            indeterminate: [0, 100, 300][draw.below(3) as usize],
            lies: [0, 300, 600][draw.below(3) as usize],
            seed,
        };
        let mut events = Vec::new();
        run.events(|event| events.push(event));
        if draw.percent(20) {
            events.truncate(1 + draw.below(events.len() as u64) as usize);
        }
        let (reported, followed) = check_online(S::NAME, &events);
        let truth = brute_force_by_key::<S>(&events);
        let of_others = |key: &Option<String>| reported.iter().filter(|(_, violation)| violation.key != *key).count();
        let of = |key: &Option<String>| {
            reported
                .iter()
                .filter(|(_, violation)| violation.key == *key)
                .collect::<Vec<_>>()
        };
        for (key, &holds) in &truth {
            let reported = of(key);
            if holds {
                assert!(
                    reported.is_empty(),
                    "{run:?}: {reported:?} is none: {}",
                    format_events(&events)
                );
                continue;
            }
            let [(index, _)] = reported[..] else {
                assert!(reported.is_empty(), "{run:?}: reported more than once: {reported:?}");
                assert!(
                    followed.given_up > 0,
                    "{run:?}: {key:?} is violated: {}",
                    format_events(&events)
                );
                continue;
            };
            let certain =
                (0..events.len()).find(|&at| brute_force_by_key::<S>(&events[..=at]).get(key) == Some(&false));
            let certain = certain.expect("the whole history is one of them");
            assert!(
                certain <= *index,
                "{run:?}: reported at {index}, certain at {certain}: {}",
                format_events(&events)
            );
            let mut due = index_when_open_operations_end(&events, certain);
            if S::NAME == FifoQueue::NAME && due < events.len() {
                // Of two dequeues that returned the same value, the one that ends last is reported.
                due = index_when_open_operations_end(&events, due);
            }
            // Each event reports one violation, and the next event the next one.
            let latest = due + of_others(key);
            assert!(
                *index <= latest,
                "{run:?}: reported at {index}, due at {latest}: {}",
                format_events(&events)
            );
        }
        assert!(
            reported.iter().all(|(_, reported)| truth.contains_key(&reported.key)),
            "{run:?}: {reported:?}"
        );
        assert_eq!(followed.keys, truth.len(), "{run:?}: {}", format_events(&events));
        match (reported.len(), followed.given_up) {
            (0, 0) => tally.holds += 1,
            (_, 0) => tally.violated += 1,
            _ => tally.given_up += 1,
        }
    }
    println!("{}: {tally:?}", S::NAME);
    tally
}

impl VerdictCounts {
    fn assert_undecided_below(&self, percent: u64) {
        let least = rounds() / 100;
        assert!(self.holds > least && self.violated > least, "both kinds: {self:?}");
        assert!(self.given_up * 100 <= rounds() * percent, "{self:?}");
    }
}

#[test]
fn strings_match_brute_force() {
    compare_with_brute_force::<Kv>(&[1, 2]).assert_undecided_below(0);
}

#[test]
fn multi_registers_match_brute_force() {
    compare_with_brute_force::<MultiRegister>(&[1, 2]).assert_undecided_below(0);
}

#[test]
fn locks_match_brute_force() {
    compare_with_brute_force::<Mutex>(&[1]).assert_undecided_below(0);
    compare_with_brute_force::<ReentrantMutex>(&[1]).assert_undecided_below(0);
}

#[test]
fn sets_match_brute_force() {
    compare_with_brute_force::<Set>(&[0, 2, 4]).assert_undecided_below(0);
}

#[test]
fn counters_match_brute_force() {
    compare_with_brute_force::<Counter>(&[1]).assert_undecided_below(0);
}

#[test]
fn queues_match_brute_force() {
    compare_with_brute_force::<FifoQueue>(&[0]).assert_undecided_below(1);
    compare_with_brute_force::<FifoQueue>(&[2, 4]).assert_undecided_below(5);
    compare_with_brute_force::<UnorderedQueue>(&[0, 2]).assert_undecided_below(0);
}

#[test]
fn unique_ids_match_brute_force() {
    compare_with_brute_force::<UniqueIds>(&[1]).assert_undecided_below(0);
}

#[test]
fn etcd_revisions_match_brute_force() {
    compare_with_brute_force::<EtcdKv>(&[1, 2]).assert_undecided_below(25);
}

/// The shape of histories that are too long to try every order.
const LONGER: Run = Run {
    kind: "",
    operations: 0,
    clients: 20,
    names: 0,
    indeterminate: 10,
    lies: 0,
    seed: 3,
};

#[test]
fn online_and_offline_verdicts_agree_on_longer_histories() {
    let options = Options {
        findings_max: 0,
        // Histories that are hard to check say nothing here.
        steps: 200_000,
        time: None,
        ..Options::default()
    };
    let mut reported_of_all = 0;
    let mut undecided_of_all = 0;
    let histories = if cfg!(debug_assertions) { 10 } else { 100 };
    for (kind, names, given_up_max) in [
        ("kv", 5, 5),
        ("set", 0, 0),
        ("mutex", 1, 0),
        ("reentrant-mutex", 1, 0),
        ("counter", 1, 5),
        ("fifo-queue", 0, 10),
        ("unordered-queue", 0, 0),
        ("unique-ids", 1, 0),
        ("multi-register", 5, 50),
        ("etcd-kv", 5, 50),
    ] {
        let mut reported = 0;
        let mut given_up = 0;
        let mut undecided = 0;
        for seed in 0..histories {
            let run = Run {
                kind,
                names,
                operations: 300,
                clients: 5,
                lies: [0, 20][seed as usize % 2],
                seed,
                ..LONGER
            };
            let mut events = Vec::new();
            run.events(|event| events.push(event));
            let (violations, followed) = check_online(kind, &events);
            let verdict = check(kind, &events, &options).expect("a history of this kind");
            let is_sure = followed.given_up == 0;
            match verdict.outcome {
                Outcome::Fail => assert!(!violations.is_empty() || !is_sure, "{run:?}: {}", verdict.detail),
                Outcome::Pass | Outcome::Vacuous => assert_eq!(violations, [], "{run:?}"),
                _ => undecided += 1,
            }
            reported += u64::from(!violations.is_empty());
            given_up += u64::from(!is_sure);
        }
        println!("{kind}: of {histories} histories {reported} violated, {given_up} given up, {undecided} not checked");
        assert!(given_up * 100 <= given_up_max * histories, "{kind}: {given_up}");
        reported_of_all += reported;
        undecided_of_all += undecided;
    }
    assert!(reported_of_all > histories, "{reported_of_all}");
    assert!(undecided_of_all < 3 * histories, "{undecided_of_all}");
}

#[test]
fn online_check_finishes_long_histories_in_little_memory() {
    for (kind, names, given_up_max) in [
        // Indeterminate appends may have any order, so some keys are too hard.
        ("kv", 100, 2),
        ("set", 1_000, 0),
        ("mutex", 1, 0),
        ("reentrant-mutex", 1, 0),
        ("fifo-queue", 0, 0),
        ("unordered-queue", 0, 0),
        ("unique-ids", 1, 0),
        ("etcd-kv", 100, 0),
    ] {
        let run = Run {
            kind,
            names,
            operations: 20_000,
            ..LONGER
        };
        let mut follow = follow(kind).expect("every kind is followed");
        let mut indeterminate = 0;
        run.events(|event| {
            indeterminate += usize::from(matches!(event, Event::Info(_)));
            assert_eq!(follow.event(&event), Ok(None), "{run:?}");
        });
        assert_eq!(follow.finish(), []);
        let followed = follow.followed();
        assert!(followed.given_up <= given_up_max, "{run:?}: {followed:?}");
        assert!(
            followed.remembered_max < 10_000 + indeterminate,
            "{run:?}: {followed:?}"
        );
    }
}

#[test]
fn unfinished_operation_does_not_block_online_check() {
    let mut follow = follow("kv").expect("strings are followed");
    let mut seq = 0;
    let mut invoke = |process, function: &str, key: &str| {
        seq += 1;
        Event::Invoke(Invocation {
            seq: Seq(2 * seq),
            time_ns: 0,
            process: ProcessId(process),
            node: NodeId(1),
            function: function.to_owned(),
            input: Value::map([("key", key.into()), ("value", "a".into())]),
        })
    };
    let ok = |begun: &Event, process, output: &str| {
        let completion = Completion::new(Seq(begun.seq().0 + 1), 0, ProcessId(process));
        Event::Ok(Completion {
            output: Some(output).filter(|output| !output.is_empty()).into(),
            ..completion
        })
    };
    assert_eq!(follow.event(&invoke(1, "put", "late")), Ok(None));
    let wrong = invoke(2, "get", "k");
    assert_eq!(follow.event(&wrong), Ok(None));
    assert_eq!(follow.event(&ok(&wrong, 2, "never written")), Ok(None));
    let mut reported = Vec::new();
    for _ in 0..100_000 {
        let get = invoke(2, "get", "late");
        reported.extend(follow.event(&get).expect("strings"));
        reported.extend(follow.event(&ok(&get, 2, "")).expect("strings"));
    }
    assert_eq!(reported.len(), 1, "{reported:?}");
    assert_eq!((reported[0].seq, reported[0].key.as_deref()), (Seq(5), Some("k")));
    assert_eq!(follow.followed().given_up, 0, "an indeterminate put may happen later");
    // The late effect is not checked.
    let end = ok(&invoke(3, "get", "late"), 1, "");
    assert_eq!(follow.event(&end), Ok(None));
    assert_eq!(follow.followed().given_up, 1);
}

/// Breaks one event.
fn corrupt_one_event(draw: &mut Draw, events: &mut Vec<Event>) {
    let index = draw.below(events.len() as u64) as usize;
    let other = ProcessId(draw.below(4) as u32);
    let odd = [
        Value::Int(7),
        "x".into(),
        Value::List(vec![1.into(), 1.into()]),
        Value::Null,
    ];
    let odd = odd[draw.below(4) as usize].clone();
    match (&mut events[index], draw.below(4)) {
        (_, 0) => drop(events.remove(index)),
        (Event::Invoke(event), 1) => event.process = other,
        (Event::Invoke(event), 2) => event.function = "nonsense".to_owned(),
        (Event::Invoke(event), _) => event.input = odd,
        (Event::Ok(event) | Event::Fail(event) | Event::Info(event), 1) => event.process = other,
        (Event::Ok(event) | Event::Fail(event) | Event::Info(event), 2) => event.seq = Seq(0),
        (Event::Ok(event) | Event::Fail(event) | Event::Info(event), _) => event.output = odd,
        _ => {}
    }
}

/// Compares the errors for malformed histories with those of `read`, which the check calls first.
fn assert_same_errors_as<S: Recorded>() {
    let mut draw = Draw::new(5);
    let mut mistakes = 0;
    for seed in 0..rounds() / 10 {
        let run = Run {
            kind: S::NAME,
            operations: 6,
            clients: 3,
            names: 2,
            indeterminate: 200,
            lies: 0,
            seed,
        };
        let mut events = Vec::new();
        run.events(|event| events.push(event));
        corrupt_one_event(&mut draw, &mut events);
        let read = |events: &[Event]| -> Result<(), CheckError> {
            entries::<S>(&pair(events)?)?;
            Ok(())
        };
        let mut follow = follow(S::NAME).expect("every kind is followed");
        let said = events.iter().try_for_each(|event| follow.event(event).map(drop));
        match (&said, read(&events)) {
            // The check pairs all events before it parses any.
            (Err(CheckError::Parse(_)), Err(CheckError::Pair(_))) => {}
            (_, expected) => assert_eq!(said, expected, "{run:?}: {}", format_events(&events)),
        }
        mistakes += u64::from(said.is_err());
        follow.finish();
        // A caller that continues after an error gets results.
        for event in &events {
            let _ = follow.event(event);
        }
        let _ = follow.followed();
    }
    assert!(mistakes > rounds() / 50, "{mistakes}");
}

#[test]
fn online_and_offline_checks_report_same_input_errors() {
    assert_same_errors_as::<Kv>();
    assert_same_errors_as::<MultiRegister>();
    assert_same_errors_as::<Mutex>();
    assert_same_errors_as::<ReentrantMutex>();
    assert_same_errors_as::<Set>();
    assert_same_errors_as::<Counter>();
    assert_same_errors_as::<FifoQueue>();
    assert_same_errors_as::<UnorderedQueue>();
    assert_same_errors_as::<UniqueIds>();
    assert_same_errors_as::<EtcdKv>();
}
