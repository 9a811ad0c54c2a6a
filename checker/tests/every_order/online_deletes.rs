//! Keys that are deleted are followed by the store's revisions: *holds* is never wrong, and keys are rarely given up.

use crate::numbered::{RevisionedOp, RevisionedRegister, Run, completion, invocation};
use crate::small::{HistoryOdds, rounds, small};
use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::{Entry, brute};
use tribunal_checker::online::{Follow, Followed, Violation, Zones};
use tribunal_checker::spec::Register;
use tribunal_checker::spec::register::{Action, Op, Ret};
use tribunal_history::{Event, ProcessId, Value};

/// Draws a request on one key. Values may repeat, and the key is often absent.
fn random_op(draw: &mut Draw, made: usize, repeats: u32) -> RevisionedOp {
    let last = made as i64 + 1;
    let known = |draw: &mut Draw| -> Value {
        let value = last - draw.below(4) as i64;
        (value > 0 && !draw.percent(30)).then_some(value).into()
    };
    let value = if draw.percent(repeats) { 1 } else { last };
    let op = match draw.below(5) {
        0 | 1 => Op::read("k"),
        2 => Op::write("k", value),
        3 => Op::cas("k", known(draw), value),
        _ => Op {
            key: "k".into(),
            action: Action::Delete,
        },
    };
    RevisionedOp {
        op,
        others: draw.below(3) as i64,
    }
}

/// Generates a small history, as events with revisions and as entries for brute force.
fn generate_history(draw: &mut Draw, odds: HistoryOdds, repeats: u32) -> (Vec<Event>, Vec<Entry<Register>>) {
    let numbered = small::<RevisionedRegister>(draw, 7, odds, |draw, made| random_op(draw, made, repeats));
    let mut moments: Vec<(u64, Event)> = Vec::new();
    let mut entries = Vec::new();
    for (index, entry) in numbered.into_iter().enumerate() {
        let process = ProcessId(index as u32);
        let Entry { id, op, ret, call, end } = entry;
        moments.push((call, invocation(call, process, &op.op)));
        match (&ret, end) {
            (Some((ret, revision)), Some(end)) => {
                let is_lie = draw.percent(odds.lies / 2);
                let reported = if is_lie { draw.below(8) as i64 } else { *revision };
                moments.push((end, completion(end, process, Some((ret, reported)))));
            }
            // An indeterminate operation may end with `info` at some moment, or stay open.
            _ if draw.percent(70) => {
                let moment = call + 1 + 2 * draw.below(8);
                moments.push((moment, completion(moment, process, None)));
            }
            _ => {}
        }
        entries.push(Entry {
            id,
            op: op.op,
            ret: ret.filter(|_| end.is_some()).map(|(ret, _)| ret),
            call,
            end,
        });
    }
    moments.sort_by_key(|(moment, _)| *moment);
    // Only the ends of indeterminate operations can be at the same moment; they are put one after the other.
    let numbered = moments.into_iter().zip(0..).map(|((_, mut event), next)| {
        match &mut event {
            Event::Invoke(invocation) => invocation.seq.0 = next,
            Event::Ok(completion) | Event::Info(completion) => completion.seq.0 = next,
            _ => {}
        }
        event
    });
    let events = numbered.collect();
    (events, entries)
}

fn check_online(events: &[Event]) -> (Option<Violation>, Followed) {
    let mut zones = Zones::<Register>::default();
    for event in events {
        if let Some(violation) = zones.event(event).expect("a history of registers") {
            return (Some(violation), zones.followed());
        }
    }
    (None, zones.followed())
}

#[test]
fn online_check_with_deletes_matches_brute_force() {
    let mut held = 0u64;
    let mut violated = 0u64;
    let mut given_up = 0u64;
    let mut truthful = 0u64;
    let mut missed = 0u64;
    for round in 0..5 * rounds() {
        let mut draw = Draw::new(round);
        let odds = HistoryOdds {
            erased: 0,
            ..HistoryOdds::any(&mut draw)
        };
        let repeats = [0, 0, 30][draw.below(3) as usize];
        let (events, entries) = generate_history(&mut draw, odds, repeats);
        let is_legal = brute::try_every_order(&entries);
        truthful += u64::from(odds.lies == 0);
        match check_online(&events) {
            (Some(violation), _) => {
                violated += 1;
                assert!(!is_legal, "round {round}: {violation:?} is none: {events:#?}");
            }
            (None, Followed { given_up: 0, .. }) => {
                held += 1;
                assert!(is_legal, "round {round}: no order explains {events:#?}");
            }
            (None, _) => {
                given_up += 1;
                missed += u64::from(odds.lies == 0);
            }
        }
    }
    let counts = [held, violated, given_up];
    assert!(
        held > 2 * rounds() && violated > rounds() / 20 && given_up > rounds() / 10,
        "{counts:?}"
    );
    // If up to half of the operations are indeterminate, the guess that a delete found the oldest value is sometimes
    // wrong.
    assert!(
        missed * 1_000 < truthful,
        "{missed} of {truthful} truthful ones were given up"
    );
}

#[test]
fn online_check_finishes_runs_with_deletes() {
    let mut given_up = 0;
    for seed in 0..20 {
        let run = Run {
            operations: 10_000,
            clients: 10,
            keys: 10,
            indeterminate: 10,
            seed,
        };
        let mut zones = Zones::<Register>::default();
        run.events(|event| {
            let violation = zones.event(&event).expect("a history of registers");
            assert_eq!(violation, None, "seed {seed}");
        });
        let followed = zones.followed();
        assert_eq!(followed.keys, 10);
        given_up += followed.given_up;
    }
    assert!(given_up <= 2, "{given_up} keys of 200 were given up");
}

#[test]
fn long_run_with_deletes_uses_little_memory() {
    let run = Run {
        operations: if cfg!(debug_assertions) { 50_000 } else { 500_000 },
        clients: 20,
        keys: 10,
        indeterminate: 2,
        seed: 1,
    };
    let mut zones = Zones::<Register>::default();
    let mut indeterminate = 0;
    run.events(|event| {
        indeterminate += usize::from(matches!(event, Event::Info(_)));
        assert_eq!(zones.event(&event), Ok(None));
    });
    let followed = zones.followed();
    assert_eq!(followed.given_up, 0);
    assert!(
        followed.remembered_max < 500 + indeterminate,
        "{} of {} operations",
        followed.remembered_max,
        followed.operations
    );
}

#[test]
fn online_check_gives_up_on_deletes_without_revisions() {
    let run = Run {
        operations: 100,
        clients: 3,
        keys: 1,
        indeterminate: 0,
        seed: 1,
    };
    let mut zones = Zones::<Register>::default();
    run.events(|mut event| {
        if let Event::Ok(completion) = &mut event {
            completion.revision = None;
        }
        assert_eq!(zones.event(&event), Ok(None));
    });
    assert_eq!(zones.followed().given_up, 1);
}

/// An operation that never ends is indeterminate at the end of the history, and the operations that waited for it are
/// settled.
#[test]
fn open_operations_are_indeterminate_at_end() {
    let delete = Op {
        key: "k".into(),
        action: Action::Delete,
    };
    let one = ProcessId(1);
    let two = ProcessId(2);
    let read = Op::read("k");
    let value = |value: Value| Ret::Value(value);
    let mut events = vec![
        invocation(0, one, &Op::write("k", 1)),
        completion(1, one, Some((&Ret::Written, 2))),
        invocation(2, two, &delete),
        invocation(3, one, &read),
        completion(4, one, Some((&value(Value::Int(1)), 2))),
        invocation(5, one, &read),
        completion(6, one, Some((&value(Value::Null), 3))),
    ];
    let (violation, seen) = check_online(&events);
    assert_eq!((violation, seen.given_up), (None, 0));
    // Only another write can have restored the value.
    events.push(invocation(7, one, &read));
    events.push(completion(8, one, Some((&value(Value::Int(1)), 3))));
    let (violation, seen) = check_online(&events);
    assert_eq!((violation, seen.given_up), (None, 1));
}
