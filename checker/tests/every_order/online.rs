//! Online checkers agree with the engines that check a complete history, and report a violation with the event that
//! causes it.

use std::assert_matches;
use std::io::Cursor;
use std::path::Path;

use crate::small::{HistoryOdds, rounds, small};
use tribunal_checker::CheckError;
use tribunal_checker::entries;
use tribunal_checker::generate::{self, Draw, Shape, Wrong};
use tribunal_checker::linearizability::{Answer, Entry, brute, zones};
use tribunal_checker::online::{Follow, Followed, Reason, Violation, Zones, follow, read_ahead};
use tribunal_checker::spec::register::Op;
use tribunal_checker::spec::{Register, Spec};
use tribunal_history::binary::{BinaryError, Compression, Reader, Writer};
use tribunal_history::operation::{PairError, pair};
use tribunal_history::{Ending, Event, Value};

/// Follows all events. Returns the violation, if there is one, with the index of its event.
fn check_online(events: &[Event]) -> (Option<(usize, Violation)>, Followed) {
    let mut zones = Zones::<Register>::default();
    for (index, event) in events.iter().enumerate() {
        if let Some(violation) = zones.event(event).expect("a history of registers") {
            return (Some((index, violation)), zones.followed());
        }
    }
    (None, zones.followed())
}

/// Returns the entries as they were known after the event at `until`.
fn entries_known_at(entries: &[Entry<Register>], until: u64) -> Vec<Entry<Register>> {
    let begun = entries.iter().filter(|entry| entry.call <= until);
    begun
        .map(|entry| {
            let is_over = entry.end.is_some_and(|end| end <= until);
            Entry {
                ret: entry.ret.clone().filter(|_| is_over),
                end: entry.end.filter(|_| is_over),
                ..entry.clone()
            }
        })
        .collect()
}

/// Draws an operation on a register. Most values are unique.
fn random_op(draw: &mut Draw, made: usize, repeats: u32) -> Op {
    let last = made as i64 + 1;
    let known = |draw: &mut Draw| -> Value {
        let value = last - draw.below(4) as i64;
        (value > 0).then_some(value).into()
    };
    let value = if draw.percent(repeats) { 1 } else { last };
    match draw.below(3) {
        0 => Op::read("k"),
        1 => Op::write("k", value),
        _ => Op::cas("k", known(draw), value),
    }
}

#[test]
fn online_check_matches_brute_force_on_every_prefix() {
    let mut counts = [0u64; 3];
    for round in 0..5 * rounds() {
        let mut draw = Draw::new(round);
        let odds = HistoryOdds {
            erased: 0,
            ..HistoryOdds::any(&mut draw)
        };
        let repeats = [0, 0, 10][draw.below(3) as usize];
        let entries = small::<Register>(&mut draw, 7, odds, |draw, made| random_op(draw, made, repeats));
        let events = generate::events(&entries);
        match check_online(&events) {
            (Some((index, violation)), _) => {
                counts[0] += 1;
                let now = events[index].seq().0;
                let before = index.checked_sub(1).map(|index| events[index].seq().0);
                assert!(
                    !brute::try_every_order(&entries_known_at(&entries, now)),
                    "round {round}: {violation:?} is none: {entries:#?}"
                );
                if let Some(before) = before {
                    assert!(
                        brute::try_every_order(&entries_known_at(&entries, before)),
                        "round {round}: {violation:?} was certain before: {entries:#?}"
                    );
                }
            }
            (None, Followed { given_up: 0, .. }) => {
                counts[1] += 1;
                assert!(brute::try_every_order(&entries), "round {round}: {entries:#?}");
            }
            (None, _) => counts[2] += 1,
        }
    }
    assert!(counts[0] > rounds() / 10 && counts[1] > rounds(), "{counts:?}");
    // Only histories with repeated values are left to other engines.
    assert!(counts[2] > 0 && counts[2] < rounds(), "{counts:?}");
}

#[test]
fn online_check_handles_definite_failures() {
    let written = [
        Entry {
            id: 0,
            op: Op::write("k", 1),
            ret: Some(Register::default().invoke(&Op::write("k", 1))),
            call: 0,
            end: Some(3),
        },
        Entry {
            id: 1,
            op: Op::read("k"),
            ret: Some(tribunal_checker::spec::register::Ret::Value(Value::Int(1))),
            call: 1,
            end: Some(2),
        },
    ];
    let mut events = generate::events(&written);
    assert_eq!(check_online(&events).0, None);
    let Some(Event::Ok(completion)) = events.pop() else {
        panic!("the write ends last");
    };
    events.push(Event::Fail(completion));
    let (found, _) = check_online(&events);
    let (index, violation) = found.expect("it had been seen");
    assert_eq!((index, violation.reason), (3, Reason::DidNotHappen));
    // A failed write that was not seen had no effect, and its value may be written again.
    let failed = [events[0].clone(), events[3].clone()];
    let mut zones = Zones::<Register>::default();
    for event in &failed {
        assert_eq!(zones.event(event), Ok(None));
    }
    let again = generate::events(&[Entry {
        call: 10,
        end: Some(11),
        ..written[0].clone()
    }]);
    for event in &again {
        assert_eq!(zones.event(event), Ok(None));
    }
    assert_eq!(zones.followed().given_up, 0);
}

#[test]
fn online_check_of_long_history_uses_little_memory() {
    for (seed, wrong) in (0..12).zip([Wrong::Nothing, Wrong::Stale, Wrong::Lost].into_iter().cycle()) {
        let shape = Shape {
            operations: 20_000,
            clients: 20,
            info: if seed % 2 == 0 { 0 } else { 1 },
            wrong,
            seed,
        };
        let mut events = Vec::new();
        let made = generate::stream(&shape, 1, |event| {
            events.push(event.clone());
            Ok::<_, CheckError>(())
        });
        made.expect("a sink that takes everything");
        let operations = pair(&events).expect("well formed");
        let entries = entries::<Register>(&operations).expect("registers");
        let expected = zones::decide(&entries.partitions()[0].entries).expect("all values are different");
        let (found, seen) = check_online(&events);
        assert_eq!(
            found.is_some(),
            expected == Answer::NotLinearizable,
            "seed {seed}, {wrong:?}: {found:?}"
        );
        assert_eq!(seen.given_up, 0);
        let indeterminate = operations.iter().filter(|one| one.ending == Ending::Info).count();
        assert!(
            seen.remembered_max < 200 + indeterminate,
            "{} values of {} operations",
            seen.remembered_max,
            seen.operations
        );
    }
}

#[test]
fn online_check_finds_planted_violations_among_many_keys() {
    for (wrong, expected) in [(Wrong::Nothing, false), (Wrong::Stale, true), (Wrong::Lost, true)] {
        let shape = Shape {
            operations: 30_000,
            clients: 10,
            info: 1,
            wrong,
            seed: 3,
        };
        let mut zones = Zones::<Register>::default();
        let mut all = Vec::new();
        let mut found = None;
        let made = generate::stream(&shape, 20, |event| {
            all.push(event.clone());
            let violation = zones.event(event)?;
            found = found.take().or(violation);
            Ok::<_, CheckError>(())
        });
        made.expect("a history of registers");
        assert_eq!(found.is_some(), expected, "{wrong:?}");
        assert_eq!(zones.followed().keys, 20);
        let checked = tribunal_checker::check("register", &all, &tribunal_checker::Options::default());
        let is_violated = checked.expect("a history of registers").outcome == tribunal_history::Outcome::Fail;
        assert_eq!(is_violated, expected, "{wrong:?}");
    }
}

#[test]
fn read_ahead_delivers_all_events_until_stopped() {
    let shape = Shape {
        operations: 30_000,
        clients: 10,
        info: 1,
        wrong: Wrong::Stale,
        seed: 3,
    };
    let mut writer = Writer::new(Vec::new(), Compression::None).expect("a vector takes everything");
    let mut events = 0;
    let made = generate::stream(&shape, 20, |event| {
        events += 1;
        writer.write(event)
    });
    made.expect("a vector takes everything");
    let bytes = writer.finish().expect("a vector takes everything");
    let reader = || Reader::new(Path::new("x.bin"), Cursor::new(bytes.clone())).expect("a head");
    let mut one_by_one = Zones::<Register>::default();
    let mut ahead = Zones::<Register>::default();
    let mut expected = Vec::new();
    let mut found = Vec::new();
    let mut direct = reader();
    while let Some(event) = direct.next_view().expect("just written") {
        expected.extend(one_by_one.look(event).expect("a history of registers"));
    }
    let mut seen = 0;
    let read = read_ahead(&mut reader(), |event| {
        seen += 1;
        found.extend(ahead.look(event).expect("a history of registers"));
        Ok::<_, BinaryError>(())
    });
    read.expect("just written");
    assert_eq!((seen, ahead.followed()), (events, one_by_one.followed()));
    assert_eq!((found.len(), found), (1, expected));

    let enough = |seen| BinaryError::Head {
        path: "x.bin".into(),
        what: format!("{seen} events are enough"),
    };
    let mut seen = 0;
    let read = read_ahead(&mut reader(), |_| {
        seen += 1;
        if seen == 100 { Err(enough(seen)) } else { Ok(()) }
    });
    assert_eq!(read.expect_err("he said so").to_string(), enough(100).to_string());
}

#[test]
fn reports_inconsistent_events() {
    let one = generate::events(&[Entry {
        id: 0,
        op: Op::read("k"),
        ret: None,
        call: 5,
        end: None,
    }]);
    let mut zones = follow("register").expect("registers are followed");
    assert_eq!(zones.event(&one[0]), Ok(None));
    let error = zones.event(&one[0]).expect_err("again").to_string();
    assert!(error.contains("strictly increasing"), "{error}");
    let mut zones = follow("cas-register").expect("registers are followed");
    let Event::Invoke(invocation) = &one[0] else {
        panic!("an invocation comes first");
    };
    let completion = tribunal_history::Completion {
        seq: invocation.seq,
        time_ns: 0,
        process: invocation.process,
        output: Value::Null,
        revision: None,
        term: None,
        member: None,
        cause: None,
    };
    let error = zones.event(&Event::Ok(completion)).expect_err("never invoked");
    assert_matches!(error, CheckError::Pair(PairError::NotInvoked { .. }));
    assert!(follow("list-append").is_none());
}
