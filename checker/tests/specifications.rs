//! Every specification: the engine is compared with trying every order on small random histories, and examples are
//! checked.

use std::collections::BTreeSet;

use crate::many::Many;
use crate::support::History;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tribunal_checker::linearizability::{Answer, Entry, Search, Wgl, brute, by_key, verify};
use tribunal_checker::minimise::minimise;
use tribunal_checker::spec::{
    CasRegister, Counter, FifoQueue, Kv, MultiRegister, Mutex, Register, Set, Spec, UniqueIds, UnorderedQueue,
    cas_register, counter, fifo_queue, kv, multi_register, mutex, register, set, unique_ids, unordered_queue,
};
use tribunal_checker::{Options, check, specifications};
use tribunal_history::{Outcome, Value};

/// Generates up to seven operations of up to four clients on one store. Some results are those of another store, and
/// some operations are indeterminate.
fn generate_entries<S: Spec>(
    rng: &mut ChaCha8Rng,
    draw: &impl Fn(&mut ChaCha8Rng) -> S::Op,
    forget: &impl Fn(&mut ChaCha8Rng, S::Ret) -> S::Ret,
) -> Vec<Entry<S>> {
    let mut store = Many::<S>::default();
    let mut other = Many::<S>::default();
    let mut entries: Vec<Entry<S>> = Vec::new();
    let mut open: Vec<Option<usize>> = vec![None; rng.random_range(1..=4)];
    let lies = [0, 10, 30][rng.random_range(0..3)];
    let indeterminate = [0, 20, 40][rng.random_range(0..3)];
    let operations = rng.random_range(1..=7);
    for now in 0..operations * 3 {
        let client = rng.random_range(0..open.len());
        let Some(id) = open[client].take() else {
            if entries.len() < operations {
                open[client] = Some(entries.len());
                entries.push(Entry {
                    id: entries.len(),
                    op: draw(rng),
                    ret: None,
                    call: now as u64,
                    end: None,
                });
            }
            continue;
        };
        let response = store.invoke(&entries[id].op);
        // The other store has a history of its own.
        other.invoke(&draw(rng));
        let invented = other.invoke(&entries[id].op);
        if rng.random_range(0..100) >= indeterminate {
            let ret = if rng.random_range(0..100) < lies {
                invented
            } else {
                response
            };
            entries[id].ret = Some(forget(rng, ret));
            entries[id].end = Some(now as u64);
        }
    }
    entries
}

/// Compares the engine, its certificates and its counterexamples with trying every order. There must be legal and
/// illegal histories.
fn assert_matches_brute_force<S: Spec + std::fmt::Debug>(
    draw: impl Fn(&mut ChaCha8Rng) -> S::Op,
    forget: impl Fn(&mut ChaCha8Rng, S::Ret) -> S::Ret,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let mut legal = [0, 0];
    for round in 0..4_000 {
        for partition in by_key(&generate_entries::<S>(&mut rng, &draw, &forget)) {
            let expected = brute::try_every_order(&partition.to_vec());
            legal[usize::from(expected)] += 1;
            match Wgl::new(&partition)
                .advance(u64::MAX)
                .expect("a search without a limit ends")
            {
                Answer::Linearizable(order) => {
                    assert!(expected, "round {round}: {partition:#?}");
                    verify(&partition.entries, &order).expect("a certificate that holds");
                    let part = restrict_to_parts(&mut rng, &partition.to_vec());
                    assert!(brute::try_every_order(&part), "round {round}: {partition:#?} {part:#?}");
                }
                Answer::NotLinearizable => {
                    assert!(!expected, "round {round}: {partition:#?}");
                    let minimal = minimise(&partition, 1_000_000);
                    assert_eq!(minimal.proved_again, Some(true), "round {round}: {minimal:#?}");
                }
            }
        }
    }
    assert!(
        legal.iter().all(|count| *count > 150),
        "both kinds are there: {legal:?}"
    );
}

/// Restricts the entries to some parts of the object.
fn restrict_to_parts<S: Spec>(rng: &mut ChaCha8Rng, entries: &[Entry<S>]) -> Vec<Entry<S>> {
    let parts = entries.iter().flat_map(|entry| S::parts(&entry.op, entry.ret.as_ref()));
    let kept: BTreeSet<Value> = parts.filter(|_| rng.random_range(0..2) == 0).collect();
    let left = entries.iter().filter_map(|entry| {
        let (op, ret) = S::within(&entry.op, entry.ret.as_ref(), &kept)?;
        Some(Entry {
            op,
            ret,
            ..entry.clone()
        })
    });
    left.collect()
}

fn small_value(rng: &mut ChaCha8Rng) -> Value {
    rng.random_range(1..=3i64).into()
}

fn as_returned<R>(_: &mut ChaCha8Rng, ret: R) -> R {
    ret
}

/// A deleted key is absent again, so the states of a key are not unique.
#[test]
fn register_with_deletes_matches_brute_force() {
    use register::{Action, Op};
    let draw = |rng: &mut ChaCha8Rng| {
        let action = match rng.random_range(0..4) {
            0 => Action::Read,
            1 => Action::Write(small_value(rng)),
            2 => Action::Delete,
            _ => Action::Cas {
                expect: Value::Null,
                value: small_value(rng),
            },
        };
        Op {
            key: "k".into(),
            action,
        }
    };
    assert_matches_brute_force::<Register>(draw, as_returned);
}

#[test]
fn cas_register_matches_brute_force() {
    use cas_register::{Action, Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| {
        let nil_or_small = |rng: &mut ChaCha8Rng| match rng.random_range(0..4i64) {
            0 => Value::Null,
            value => value.into(),
        };
        let action = match rng.random_range(0..3) {
            0 => Action::Read,
            1 => Action::Write(nil_or_small(rng)),
            _ => Action::Cas {
                expect: nil_or_small(rng),
                value: nil_or_small(rng),
            },
        };
        Op { key: None, action }
    };
    let forget = |rng: &mut ChaCha8Rng, ret| match ret {
        Ret::Differs(Some(_)) if rng.random_range(0..2) == 0 => Ret::Differs(None),
        ret => ret,
    };
    assert_matches_brute_force::<CasRegister>(draw, forget);
}

#[test]
fn kv_matches_brute_force() {
    use kv::{Action, Op};
    let draw = |rng: &mut ChaCha8Rng| {
        let text = ["a", "b"][rng.random_range(0..2)];
        let action = match rng.random_range(0..5) {
            0..2 => Action::Get,
            2 => Action::Put(text.into()),
            3 => Action::Append(text.into()),
            _ => Action::Delete,
        };
        Op {
            key: ["k", "l"][rng.random_range(0..2)].into(),
            action,
        }
    };
    assert_matches_brute_force::<Kv>(draw, as_returned);
}

#[test]
fn multi_register_matches_brute_force() {
    use multi_register::{Op, Part};
    let draw = |rng: &mut ChaCha8Rng| {
        let part = |rng: &mut ChaCha8Rng| {
            let key = ["x", "y"][rng.random_range(0..2)];
            match rng.random_range(0..2) {
                0 => Part::read(key),
                _ => Part::write(key, rng.random_range(1..=3i64)),
            }
        };
        Op((0..rng.random_range(1..=3)).map(|_| part(rng)).collect())
    };
    let forget = |rng: &mut ChaCha8Rng, mut ret: Vec<Option<Value>>| {
        let index = rng.random_range(0..ret.len());
        match rng.random_range(0..8) {
            0 => ret[index] = None,
            1 => ret[index] = Some(small_value(rng)),
            _ => {}
        }
        ret
    };
    assert_matches_brute_force::<MultiRegister>(draw, forget);
}

#[test]
fn mutex_matches_brute_force() {
    use mutex::{Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| [Op::Acquire, Op::Release][rng.random_range(0..2)];
    // A real lock only reports success.
    let forget = |rng: &mut ChaCha8Rng, ret| if rng.random_range(0..2) == 0 { Ret::Done } else { ret };
    assert_matches_brute_force::<Mutex>(draw, forget);
}

#[test]
fn set_matches_brute_force() {
    use set::Op;
    let draw = |rng: &mut ChaCha8Rng| match rng.random_range(0..2) {
        0 => Op::Read,
        _ => Op::Add(small_value(rng)),
    };
    let forget = |rng: &mut ChaCha8Rng, ret| match ret {
        set::Ret::Elements(elements) if rng.random_range(0..6) == 0 => {
            set::Ret::elements(elements.iter().skip(1).cloned())
        }
        ret => ret,
    };
    assert_matches_brute_force::<Set>(draw, forget);
}

#[test]
fn counter_matches_brute_force() {
    use counter::{Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| match rng.random_range(0..2) {
        0 => Op::Read,
        _ => Op::Add(rng.random_range(-1..=2)),
    };
    let forget = |rng: &mut ChaCha8Rng, ret| match ret {
        Ret::Sum(sum) if rng.random_range(0..6) == 0 => Ret::Sum(sum + 1),
        ret => ret,
    };
    assert_matches_brute_force::<Counter>(draw, forget);
}

#[test]
fn fifo_queue_matches_brute_force() {
    use fifo_queue::{Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| match rng.random_range(0..2) {
        0 => Op::Dequeue,
        _ => Op::Enqueue(small_value(rng)),
    };
    let forget = |rng: &mut ChaCha8Rng, ret| match ret {
        Ret::Out(_) if rng.random_range(0..6) == 0 => Ret::Out(Some(small_value(rng))),
        ret => ret,
    };
    assert_matches_brute_force::<FifoQueue>(draw, forget);
}

#[test]
fn unordered_queue_matches_brute_force() {
    use unordered_queue::{Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| match rng.random_range(0..2) {
        0 => Op::dequeue(small_value(rng)),
        _ => Op::enqueue(small_value(rng)),
    };
    assert_matches_brute_force::<UnorderedQueue>(draw, |_, _| Ret::Done);
}

#[test]
fn unique_ids_match_brute_force() {
    use unique_ids::{Op, Ret};
    let draw = |rng: &mut ChaCha8Rng| Op::generate(rng.random_range(0..8i64).into());
    assert_matches_brute_force::<UniqueIds>(draw, |_, _| Ret::Fresh);
}

/// The function, the value or null, and the output.
type SequentialOperation = (&'static str, Value, Value);

/// Checks a history of sequential operations.
fn outcome(specification: &str, operations: &[SequentialOperation]) -> Outcome {
    let mut history = History::default();
    for (function, value, output) in operations {
        let input = match value {
            Value::Null => Value::Null,
            Value::Map(_) => value.clone(),
            value => Value::map([("value", value.clone())]),
        };
        history.invoke(0, function, input).ok(0, output.clone());
    }
    let verdict = check(specification, &history.events, &Options::default()).expect("operations of the specification");
    for finding in &verdict.findings {
        assert!(finding.minimised.proved_again, "{finding:#?}");
        assert!(!finding.blocked.is_empty(), "{finding:#?}");
    }
    verdict.outcome
}

#[test]
fn checks_recorded_operations_by_specification_name() {
    let nil = || Value::Null;
    let list = |elements: &[i64]| Value::List(elements.iter().map(|&element| element.into()).collect());
    let put = Value::map([("key", "k".into()), ("value", "x".into())]);
    let get = Value::map([("key", "k".into())]);
    let cas = Value::map([("expect", nil()), ("value", 4.into())]);
    let swapped = |swapped: bool| Value::map([("swapped", swapped.into())]);
    let txn = |function: &str, x: i64, y: i64| {
        let part =
            |key: &str, value: i64| Value::List(vec![function.into(), key.into(), (value > 0).then_some(value).into()]);
        Value::List(vec![part("x", x), part("y", y)])
    };
    let checked: [(&str, Vec<SequentialOperation>, Outcome); 21] = [
        (
            "multi-register",
            vec![
                ("txn", txn("write", 1, 2), txn("write", 1, 2)),
                ("txn", txn("r", 0, 0), txn(":read", 1, 2)),
            ],
            Outcome::Pass,
        ),
        (
            "multi-register",
            vec![
                ("txn", txn("write", 1, 2), txn("write", 1, 2)),
                ("txn", txn("read", 0, 0), txn("read", 1, 1)),
            ],
            Outcome::Fail,
        ),
        (
            "cas-register",
            vec![("cas", cas.clone(), swapped(true)), ("read", nil(), 4.into())],
            Outcome::Pass,
        ),
        (
            "cas-register",
            vec![("cas", cas.clone(), swapped(false))],
            Outcome::Fail,
        ),
        ("cas-register", vec![("read", nil(), 4.into())], Outcome::Fail),
        (
            "kv",
            vec![
                ("put", put.clone(), nil()),
                ("append", put.clone(), nil()),
                ("get", get.clone(), "xx".into()),
            ],
            Outcome::Pass,
        ),
        (
            "kv",
            vec![
                ("put", put.clone(), nil()),
                ("delete", get.clone(), nil()),
                ("get", get, "x".into()),
            ],
            Outcome::Fail,
        ),
        ("kv", vec![("put", put, nil())], Outcome::Vacuous),
        (
            "mutex",
            vec![("acquire", nil(), nil()), ("release", nil(), nil())],
            Outcome::Pass,
        ),
        (
            "mutex",
            vec![("acquire", nil(), nil()), ("acquire", nil(), nil())],
            Outcome::Fail,
        ),
        (
            "reentrant-mutex",
            vec![
                ("acquire", 1.into(), nil()),
                ("acquire", 1.into(), nil()),
                ("release", 1.into(), nil()),
                ("release", 1.into(), nil()),
                ("acquire", 2.into(), nil()),
            ],
            Outcome::Pass,
        ),
        (
            "reentrant-mutex",
            vec![
                ("acquire", 1.into(), nil()),
                ("acquire", 1.into(), nil()),
                ("release", 1.into(), nil()),
                ("acquire", 2.into(), nil()),
            ],
            Outcome::Fail,
        ),
        (
            "set",
            vec![
                ("add", 1.into(), nil()),
                ("add", 2.into(), nil()),
                ("read", nil(), list(&[2, 1])),
            ],
            Outcome::Pass,
        ),
        (
            "set",
            vec![("add", 1.into(), nil()), ("read", nil(), list(&[]))],
            Outcome::Fail,
        ),
        (
            "counter",
            vec![
                ("add", i64::MAX.into(), nil()),
                ("add", 1.into(), nil()),
                ("read", nil(), 1.into()),
            ],
            Outcome::Fail,
        ),
        (
            "fifo-queue",
            vec![
                ("enqueue", 1.into(), nil()),
                ("dequeue", nil(), 1.into()),
                ("dequeue", nil(), nil()),
            ],
            Outcome::Pass,
        ),
        (
            "fifo-queue",
            vec![
                ("enqueue", 1.into(), nil()),
                ("enqueue", 2.into(), nil()),
                ("dequeue", nil(), 2.into()),
            ],
            Outcome::Fail,
        ),
        (
            "unordered-queue",
            vec![
                ("enqueue", 1.into(), nil()),
                ("enqueue", 2.into(), nil()),
                ("dequeue", nil(), 2.into()),
            ],
            Outcome::Pass,
        ),
        (
            "unordered-queue",
            vec![
                ("enqueue", 1.into(), nil()),
                ("dequeue", nil(), 1.into()),
                ("dequeue", nil(), 1.into()),
            ],
            Outcome::Fail,
        ),
        (
            "unique-ids",
            vec![("generate", nil(), 1.into()), ("generate", nil(), "1".into())],
            Outcome::Pass,
        ),
        (
            "unique-ids",
            vec![("generate", nil(), 1.into()), ("generate", nil(), 1.into())],
            Outcome::Fail,
        ),
    ];
    for (specification, operations, expected) in checked {
        assert_eq!(
            outcome(specification, &operations),
            expected,
            "{specification}: {operations:?}"
        );
    }
}

#[test]
fn every_specification_rejects_invalid_operations() {
    for specification in specifications() {
        let mut history = History::default();
        history
            .invoke(0, "dance", Value::map([("key", "k".into())]))
            .ok(0, Value::Null);
        let error = check(specification.name, &history.events, &Options::default()).expect_err("no such function");
        let start = format!("event 0: \"dance\" of specification {}: expected ", specification.name);
        assert!(error.to_string().starts_with(&start), "{error}");
    }
}
