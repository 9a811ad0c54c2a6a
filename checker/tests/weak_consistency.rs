//! Sequential consistency and session guarantees: by hand, and compared with trying every order.

use std::collections::BTreeMap;

use crate::support::{History, differs, swapped};
use tribunal_checker::generate::{self, Draw, Shape, Wrong};
use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Outcome, Value};

use Consistency::{MonotonicReads, MonotonicWrites, ReadYourWrites, Sequential, WritesFollowReads};

const SESSIONS: [Consistency; 4] = [MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads];

fn check_under_model(history: &History, model: Consistency) -> HistoryVerdict {
    let options = Options {
        consistency: Some(model),
        ..Options::default()
    };
    check("register", &history.events, &options).expect("well formed")
}

/// Returns the violated guarantees.
fn violated_guarantees(history: &History) -> Vec<Consistency> {
    SESSIONS
        .into_iter()
        .filter(|model| check_under_model(history, *model).outcome == Outcome::Fail)
        .collect()
}

#[test]
fn a_stale_read_is_sequentially_consistent_and_not_linearizable() {
    let mut history = History::default();
    history
        .write(0, "x", 1)
        .write(0, "x", 2)
        .read(1, "x", 1)
        .read(1, "x", 2);
    assert_eq!(
        check_under_model(&history, Consistency::Linearizable).outcome,
        Outcome::Fail
    );
    let verdict = check_under_model(&history, Sequential);
    assert_eq!((verdict.outcome, verdict.certificates_verified), (Outcome::Pass, 1));
    assert_eq!(violated_guarantees(&history), []);
}

#[test]
fn clients_missing_each_others_writes_violate_sequential_model() {
    // Each key by itself is sequentially consistent, but this is not a local property.
    let mut history = History::default();
    history
        .write(0, "x", 1)
        .read(0, "y", Value::Null)
        .write(1, "y", 2)
        .read(1, "x", Value::Null);
    let verdict = check_under_model(&history, Sequential);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    let finding = &verdict.findings[0];
    assert_eq!((finding.property.as_str(), finding.operations.len()), ("sequential", 4));
    assert_eq!(finding.operations[0].function, "write");
    assert_eq!(violated_guarantees(&history), []);
}

#[test]
fn each_session_guarantee_can_be_violated_alone() {
    let mut reads = History::default();
    reads
        .write(0, "x", 1)
        .write(1, "x", 2)
        .read(2, "x", 2)
        .read(2, "x", 1)
        .read(3, "x", 1)
        .read(3, "x", 2);
    assert_eq!(violated_guarantees(&reads), [MonotonicReads]);
    let finding = &check_under_model(&reads, MonotonicReads).findings[0];
    assert_eq!(finding.class, AnomalyClass::SessionGuarantee);
    assert!(
        finding
            .sentence
            .as_str()
            .contains("2 precedes 1, because read x → 2 by client 2 on n3 at 0.004 s was followed by"),
        "{}",
        finding.sentence
    );

    let mut own = History::default();
    own.write(0, "x", 1).read(0, "x", Value::Null);
    assert_eq!(violated_guarantees(&own), [ReadYourWrites]);

    let mut writes = History::default();
    writes
        .write(0, "x", 1)
        .write(0, "x", 2)
        .cas(1, "x", 2, 3, swapped())
        .cas(2, "x", 3, 4, swapped());
    assert_eq!(violated_guarantees(&writes), []);
    let mut writes = History::default();
    writes
        .cas(1, "x", 2, 1, swapped())
        .write(0, "x", 1_000)
        .write(0, "x", 2);
    assert_eq!(violated_guarantees(&writes), []);
    let mut writes = History::default();
    writes.cas(0, "x", 2, 1, swapped()).write(0, "x", 2);
    assert_eq!(violated_guarantees(&writes), [MonotonicWrites]);

    let mut follow = History::default();
    follow
        .write(0, "x", 1)
        .cas(1, "x", 2, 1_000, swapped())
        .read(1, "x", 1_000)
        .write(1, "x", 2);
    assert!(
        violated_guarantees(&follow).contains(&WritesFollowReads),
        "{:?}",
        violated_guarantees(&follow)
    );
}

#[test]
fn repeated_values_are_decided_by_a_search() {
    let mut twice = History::default();
    twice
        .write(0, "x", 1)
        .write(1, "x", 1)
        .write(1, "x", 2)
        .read(0, "x", 1)
        .read(0, "x", 1);
    for model in [Sequential, MonotonicReads] {
        assert_eq!(check_under_model(&twice, model).outcome, Outcome::Pass);
    }
    twice.read(0, "x", Value::Null);
    assert_eq!(check_under_model(&twice, Sequential).outcome, Outcome::Fail);
    assert_eq!(violated_guarantees(&twice), [MonotonicReads, ReadYourWrites]);

    // Two writes of 1 could explain reading it on both sides of 2, but not in the order of their client.
    let mut unclear = History::default();
    unclear
        .write(0, "x", 1)
        .write(0, "x", 1)
        .write(0, "x", 2)
        .read(1, "x", 1)
        .read(1, "x", 2)
        .read(1, "x", 1);
    let open = check_under_model(&unclear, MonotonicReads);
    assert_eq!(open.outcome, Outcome::Unknown);
    assert!(
        open.detail.as_str().contains("a value was written twice"),
        "{}",
        open.detail
    );
    let mut phantom = History::default();
    phantom.read(0, "x", 7);
    assert_eq!(
        check_under_model(&phantom, Sequential).findings[0].class,
        AnomalyClass::PhantomValue
    );
    let mut failed = History::default();
    failed
        .invoke(0, "write", crate::support::write("x", 7))
        .fail(0)
        .read(1, "x", 7);
    assert_eq!(
        check_under_model(&failed, Sequential).findings[0].class,
        AnomalyClass::FailedTookEffect
    );
    let mut silent = History::default();
    silent.write(0, "x", 1);
    assert_eq!(check_under_model(&silent, Sequential).outcome, Outcome::Vacuous);
}

/// The effect of one operation on one key.
#[derive(Clone, Copy, Debug)]
struct Op {
    process: u32,
    key: usize,
    observed: Option<i64>,
    made: Option<i64>,
    is_certain: bool,
}

/// Generates operations of a few clients on replicas that may lag; 0 stands for no value.
fn generate_operations(draw: &mut Draw) -> Vec<Op> {
    let lag = [0, 30, 60][draw.below(3) as usize];
    let mut written: [Vec<i64>; 2] = [vec![0], vec![0]];
    let mut ops = Vec::new();
    let mut retired = [false; 3];
    for number in 0..2 + draw.below(6) as i64 {
        let process = draw.below(3) as u32;
        if retired[process as usize] {
            continue;
        }
        let key = draw.below(2) as usize;
        let versions = &mut written[key];
        let seen = match draw.percent(lag) {
            // A value that may be written later.
            true if draw.percent(30) => number + 2,
            true => versions[draw.below(versions.len() as u64) as usize],
            false => versions[versions.len() - 1],
        };
        let (observed, made) = match draw.below(6) {
            0..3 => (Some(seen), None),
            3..5 => (None, Some(number + 1)),
            _ => (Some(seen), Some(number + 1)),
        };
        if let Some(made) = made {
            versions.push(made);
        }
        let is_certain = !draw.percent(10);
        retired[process as usize] = !is_certain;
        ops.push(Op {
            process,
            key,
            observed,
            made,
            is_certain,
        });
    }
    ops
}

fn to_history(ops: &[Op]) -> History {
    let mut history = History::default();
    let value = |value: i64| (value != 0).then_some(value);
    for op in ops {
        let key = ["x", "y"][op.key];
        match (op.observed, op.made) {
            (Some(_), None) => history.invoke(op.process, "read", crate::support::read(key)),
            (None, Some(made)) => history.invoke(op.process, "write", crate::support::write(key, made)),
            (Some(found), Some(made)) => {
                history.invoke(op.process, "cas", crate::support::cas(key, value(found), made))
            }
            (None, None) => unreachable!("it does something"),
        };
        match (op.is_certain, op.observed, op.made) {
            (false, ..) => history.info(op.process),
            (_, Some(read), None) => history.ok(op.process, value(read).into()),
            (_, None, _) => history.ok(op.process, Value::Null),
            (_, Some(_), Some(_)) => history.ok(op.process, swapped()),
        };
    }
    history
}

/// Returns whether some order that preserves the order of each client explains all certain operations.
fn has_sequential_order(ops: &[Op], linearized: &mut Vec<usize>, held: [i64; 2]) -> bool {
    let left = |at: &usize| !linearized.contains(at);
    let waiting: Vec<usize> = (0..ops.len()).filter(left).collect();
    if waiting.iter().all(|at| !ops[*at].is_certain) {
        return true;
    }
    waiting.iter().any(|&at| {
        let op = ops[at];
        let is_next = waiting
            .iter()
            .all(|other| *other >= at || ops[*other].process != op.process);
        let finds = op.observed.is_none_or(|found| held[op.key] == found);
        // An indeterminate read says nothing; an indeterminate compare that fails has no effect.
        if !is_next || !finds {
            return false;
        }
        let mut after = held;
        if let Some(made) = op.made {
            after[op.key] = made;
        }
        linearized.push(at);
        let found = has_sequential_order(ops, linearized, after);
        linearized.pop();
        found
    })
}

/// Returns whether some order of each key's versions satisfies a guarantee for all pairs of operations of a client.
fn has_valid_version_order(ops: &[Op], model: Consistency) -> bool {
    (0..2).all(|key| {
        let of_key: Vec<&Op> = ops.iter().filter(|op| op.key == key).collect();
        // Indeterminate operations took effect if an operation that took effect saw their value.
        let mut happened: Vec<&Op> = of_key.iter().copied().filter(|op| op.is_certain).collect();
        loop {
            let seen = |made: i64| happened.iter().any(|op| op.observed == Some(made));
            let more: Vec<&Op> = of_key
                .iter()
                .copied()
                .filter(|op| !op.is_certain && op.made.is_some_and(seen))
                .filter(|op| !happened.iter().any(|other| other.made == op.made))
                .collect();
            if more.is_empty() {
                break;
            }
            happened.extend(more);
        }
        let mut versions: Vec<i64> = happened.iter().filter_map(|op| op.made).collect();
        versions.sort_unstable();
        if happened
            .iter()
            .any(|op| op.observed.is_some_and(|read| read != 0 && !versions.contains(&read)))
        {
            return false;
        }
        let mut older: Vec<(i64, i64)> = versions.iter().map(|version| (0, *version)).collect();
        older.extend(happened.iter().filter_map(|op| op.observed.zip(op.made)));
        for (at, one) in of_key.iter().enumerate().filter(|(_, one)| one.is_certain) {
            for other in &of_key[at + 1..] {
                let is_in = happened.iter().any(|op| std::ptr::eq(*op, *other));
                if one.process == other.process && is_in {
                    // A client that reads its own write has not written again in between.
                    let is_read_later = |made| {
                        of_key
                            .iter()
                            .skip_while(|op| !std::ptr::eq(**op, *other))
                            .skip(1)
                            .any(|op| {
                                op.process == one.process
                                    && op.observed == made
                                    && happened.iter().any(|done| std::ptr::eq(*done, *op))
                            })
                    };
                    if model == ReadYourWrites && other.is_certain && is_read_later(one.made) {
                        older.extend(one.made.zip(other.made));
                    }
                    older.extend(match model {
                        MonotonicReads => one.observed.zip(other.observed),
                        ReadYourWrites => one.made.zip(other.observed),
                        MonotonicWrites => one.made.zip(other.made),
                        _ => one.observed.zip(other.made),
                    });
                }
            }
        }
        permutations(&versions).iter().any(|order| {
            let position: BTreeMap<i64, usize> = std::iter::once(0).chain(order.iter().copied()).zip(0..).collect();
            older.iter().all(|(one, other)| position[one] <= position[other])
        })
    })
}

fn permutations(versions: &[i64]) -> Vec<Vec<i64>> {
    let Some((first, rest)) = versions.split_first() else {
        return vec![Vec::new()];
    };
    let mut all = Vec::new();
    for order in permutations(rest) {
        for at in 0..=order.len() {
            let mut order = order.clone();
            order.insert(at, *first);
            all.push(order);
        }
    }
    all
}

#[test]
fn weak_model_verdicts_match_brute_force() {
    let mut counts: BTreeMap<(Consistency, bool), usize> = BTreeMap::new();
    for seed in 0..crate::support::cases(3_000) {
        let ops = generate_operations(&mut Draw::new(seed));
        let history = to_history(&ops);
        for model in SESSIONS.into_iter().chain([Sequential]) {
            let expected = match model {
                Sequential => has_sequential_order(&ops, &mut Vec::new(), [0; 2]),
                _ => has_valid_version_order(&ops, model),
            };
            let verdict = check_under_model(&history, model);
            assert!(
                !matches!(verdict.outcome, Outcome::Unknown | Outcome::Error),
                "{}",
                verdict.detail
            );
            assert_eq!(
                verdict.outcome != Outcome::Fail,
                expected,
                "{seed} {model}: {}: {ops:#?}",
                verdict.detail
            );
            *counts.entry((model, expected)).or_default() += 1;
        }
    }
    for model in SESSIONS.into_iter().chain([Sequential]) {
        for expected in [false, true] {
            let count = counts.get(&(model, expected)).copied().unwrap_or(0);
            assert!(count > crate::support::cases(5), "{model} {expected}: {count}");
        }
    }
}

#[test]
fn failed_cas_counts_as_read() {
    let mut history = History::default();
    history.write(0, "x", 1).cas(0, "x", 9, 5, differs(Value::Null));
    assert_eq!(violated_guarantees(&history), [ReadYourWrites]);
}

/// With many keys, the read that contradicts a wrong order of two writes comes long after them.
#[test]
fn sequential_search_hardly_backtracks_on_a_linearizable_history() {
    for seed in 0..20 {
        let shape = Shape {
            operations: 2_000,
            clients: 30,
            info: 5,
            wrong: Wrong::Nothing,
            seed,
        };
        let mut events = Vec::new();
        let keep = |event: &mut tribunal_history::Event| {
            events.push(event.clone());
            Ok::<(), ()>(())
        };
        generate::stream(&shape, 40, keep).expect("every event is kept");

        let options = Options {
            consistency: Some(Sequential),
            steps: 20_000,
            ..Options::default()
        };
        let verdict = check("register", &events, &options).expect("well formed");
        assert_eq!(verdict.outcome, Outcome::Pass, "seed {seed}: {}", verdict.detail);
    }
}

#[test]
fn repeated_value_leaves_other_keys_decided() {
    let mut history = History::default();
    history
        .write(2, "y", 7)
        .write(2, "y", 7)
        .write(0, "x", 1)
        .write(0, "x", 2)
        .read(1, "x", 2)
        .read(1, "x", 1);
    assert_eq!(check_under_model(&history, MonotonicReads).outcome, Outcome::Pass);

    history.read(1, "x", 2);
    assert_eq!(check_under_model(&history, MonotonicReads).outcome, Outcome::Fail);
}

#[test]
fn overwritten_repeated_value_is_refuted_without_search() {
    let options = Options {
        consistency: Some(Sequential),
        steps: 0,
        ..Options::default()
    };
    let mut history = History::default();
    history
        .write(0, "x", 1)
        .write(0, "x", 1)
        .write(0, "x", 2)
        .read(0, "x", 1);
    assert_eq!(
        check("register", &history.events, &options)
            .expect("well formed")
            .outcome,
        Outcome::Fail
    );

    history.write(1, "x", 1);
    assert_eq!(check_under_model(&history, Sequential).outcome, Outcome::Pass);
}

#[test]
fn guarantee_that_could_not_be_violated_is_untested() {
    let outcomes = |history: &History| SESSIONS.map(|model| check_under_model(history, model).outcome);
    let mut history = History::default();
    history.write(0, "x", 1).write(0, "x", 2).read(1, "x", 2);
    assert_eq!(outcomes(&history), [Outcome::Vacuous; 4]);

    history.cas(1, "x", 2, 3, swapped()).read(1, "x", 3);
    assert_eq!(outcomes(&history), [Outcome::Pass; 4]);
}
