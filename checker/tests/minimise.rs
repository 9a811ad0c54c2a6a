//! Counterexamples are small, true, and wrong by themselves.
//!
//! Violations are planted in generated histories of 2,000 operations, and every order of the minimised operations is
//! tried. On small random histories, every counterexample must consist of operations of the history.

use crate::support::{History, LongHistoryShape, Planted, SmallHistoryShape};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tribunal_checker::Options;
use tribunal_checker::budget::Budget;
use tribunal_checker::generate::{Shape, Wrong, hundred_keys};
use tribunal_checker::linearizability::rounds::{Decision, decide};
use tribunal_checker::linearizability::{brute, by_key};
use tribunal_checker::minimise::minimise;
use tribunal_checker::spec::Register;
use tribunal_checker::{self, check};
use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Outcome, Value};

/// Returns the minimised findings of a planted violation over several seeds: `(class, remaining operations)`.
fn minimised_findings(planted: Planted) -> Vec<(AnomalyClass, usize)> {
    let mut found = Vec::new();
    for seed in 0..10 {
        let shape = LongHistoryShape {
            operations: 2_000,
            clients: 5,
            keys: 3,
            info: 5,
            seed,
        };
        let history = shape.history(planted);
        let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
        assert_eq!(verdict.outcome, Outcome::Fail, "seed {seed}: {}", verdict.detail);
        let operations = pair(&history.events).expect("well formed");
        for finding in &verdict.findings {
            assert!(finding.minimised.proved_again, "seed {seed}: {finding:#?}");
            assert!(finding.minimised.from > 500, "seed {seed}: {:?}", finding.minimised);
            assert_eq!(finding.minimised.to, finding.operations.len());
            for drawn in &finding.operations {
                let recorded = operations.iter().find(|operation| operation.invoked == drawn.invoked);
                let recorded = recorded.expect("what is drawn was recorded");
                assert_eq!(
                    (&recorded.input, &recorded.output, recorded.completed_ns),
                    (&drawn.input, &drawn.output, drawn.completed_ns)
                );
            }
            found.push((finding.class, finding.operations.len()));
        }
    }
    found
}

#[test]
fn planted_stale_read_gives_small_counterexample() {
    let found = minimised_findings(Planted::StaleReads);
    assert!(found.len() >= 10, "each seed has one: {found:?}");
    assert!(found.iter().all(|(_, left)| *left <= 6), "{found:?}");
    let typical = found.iter().filter(|(_, left)| *left <= 4).count();
    assert!(typical * 10 >= found.len() * 9, "{found:?}");
    let named = found
        .iter()
        .filter(|(class, _)| *class == AnomalyClass::StaleRead)
        .count();
    assert!(named * 10 >= found.len() * 9, "{found:?}");
}

#[test]
fn planted_lost_write_gives_small_counterexample() {
    let found = minimised_findings(Planted::LostWrites);
    assert!(found.len() >= 10, "each seed has one: {found:?}");
    assert!(found.iter().all(|(_, left)| *left <= 6), "{found:?}");
    let typical = found.iter().filter(|(_, left)| *left <= 4).count();
    assert!(typical * 10 >= found.len() * 9, "{found:?}");
    // A write that is overwritten before a second read looks the same as a stale read.
    let named = found
        .iter()
        .filter(|(class, _)| matches!(class, AnomalyClass::LostWrite | AnomalyClass::LostUpdate))
        .count();
    assert!(named * 2 > found.len(), "{found:?}");
}

/// Checks a long history of an object whose operations do not name the values that they make, with a wrong last
/// operation. The sentence of the finding must contain `why`.
fn check_with_wrong_last_operation(
    specification: &str,
    operation: impl Fn(i64) -> (&'static str, Value, Value),
    wrong: (&str, Value),
    why: &str,
) {
    let mut history = History::default();
    for round in 0..400 {
        let (function, input, output) = operation(round);
        let client = (round % 3) as u32;
        history.invoke(client, function, input).ok(client, output);
    }
    history.invoke(7, wrong.0, Value::Null).ok(7, wrong.1);
    let verdict = check(specification, &history.events, &Options::default()).expect("operations of the specification");
    let [finding] = verdict.findings.as_slice() else {
        panic!("{specification}: {}", verdict.detail);
    };
    assert!(finding.minimised.proved_again, "{specification}: {finding:#?}");
    assert!(finding.operations.len() <= 6, "{specification}: {finding:#?}");
    assert!(finding.sentence.as_str().contains(why), "{}", finding.sentence);
}

#[test]
fn counterexample_replaces_long_prefix_with_its_state() {
    let value = |value: i64| Value::map([("value", value.into())]);
    let lock = |round| (["acquire", "release"][(round % 2) as usize], Value::Null, Value::Null);
    let why = "No order of the";
    check_with_wrong_last_operation("mutex", lock, ("release", Value::Null), why);
    check_with_wrong_last_operation("counter", |_| ("add", value(1), Value::Null), ("read", 300.into()), why);
    check_with_wrong_last_operation(
        "set",
        |round| ("add", value(round), Value::Null),
        ("read", Value::List(vec![7.into()])),
        "399 acknowledged elements were missing",
    );
    check_with_wrong_last_operation(
        "fifo-queue",
        |round| ("enqueue", value(round), Value::Null),
        ("dequeue", 300.into()),
        why,
    );
}

/// Writes of a value that was overwritten before any read are dropped, however many there are.
#[test]
fn repeated_values_give_small_counterexample() {
    let mut history = History::default();
    for round in 0..200 {
        history.write(0, "k", round % 2);
    }
    history.read(1, "k", 0);
    let verdict = check("register", &history.events, &Options::default()).expect("registers");
    assert_eq!(
        verdict.findings[0].operations.len(),
        3,
        "{}",
        verdict.findings[0].sentence
    );
    assert!(verdict.findings[0].minimised.proved_again);
}

/// A delete hides the value that it found, so the counterexample is taken from the operations after a later write.
#[test]
fn stale_read_after_a_delete_keeps_the_newer_write() {
    let mut history = History::default();
    history.write(0, "k", 1);
    let deleted = Value::map([("deleted", true.into())]);
    history
        .invoke(0, "delete", Value::map([("key", "k".into())]))
        .ok(0, deleted);
    history.write(0, "k", 2);
    history.write(0, "k", 3);
    history.read(1, "k", 2);

    let verdict = check("register", &history.events, &Options::default()).expect("registers");
    let finding = &verdict.findings[0];
    assert!(finding.minimised.proved_again);
    assert_eq!(finding.operations.len(), 2, "{finding:#?}");
    assert!(
        finding.sentence.as_str().contains("was 3, not 2"),
        "{}",
        finding.sentence
    );
}

/// Twenty clients on one key: a search takes millions of steps to refute the whole history, but shrinking must not.
#[test]
fn shrinks_highly_concurrent_history() {
    for planted in [Planted::StaleReads, Planted::LostWrites] {
        let shape = LongHistoryShape {
            operations: 4_000,
            clients: 20,
            keys: 1,
            info: 10,
            seed: 7,
        };
        let operations = pair(&shape.history(planted).events).expect("well formed");
        let entries = tribunal_checker::entries::<Register>(&operations).expect("registers");
        let minimal = minimise(&entries.partitions()[0], 2_000_000);
        assert!(minimal.entries.len() <= 6, "{planted:?}: {minimal:#?}");
        assert_eq!(minimal.proved_again, Some(true), "{planted:?}: {minimal:#?}");
    }
}

#[test]
fn minimized_counterexamples_are_still_not_linearizable() {
    let mut rng = ChaCha8Rng::seed_from_u64(11);
    let mut counterexamples = 0;
    for round in 0..crate::support::cases(20_000) {
        let history = SmallHistoryShape::any(&mut rng, 9).history(&mut rng);
        let operations = pair(&history.events).expect("well formed");
        for partition in tribunal_checker::entries::<Register>(&operations)
            .expect("registers")
            .partitions()
        {
            if brute::try_every_order(&partition.to_vec()) {
                continue;
            }
            let minimal = minimise(&partition, 1_000_000);
            counterexamples += 1;
            assert_eq!(minimal.proved_again, Some(true), "round {round}: {minimal:#?}");
            // Without any of its reads the result would be legal, so nothing in it is superfluous.
            for index in 0..minimal.entries.len() {
                let mut fewer = minimal.entries.clone();
                let entry = fewer.remove(index);
                if entry.ret.is_some() && matches!(entry.op.action, tribunal_checker::spec::register::Action::Read) {
                    assert!(brute::try_every_order(&fewer), "round {round}: {minimal:#?}");
                }
            }
        }
    }
    assert!(counterexamples > crate::support::cases(2_000), "{counterexamples}");
}

/// No operation can be removed from the middle of an appended string, and indeterminate ones allow many explanations.
#[test]
fn strings_with_many_timeouts_give_small_counterexample() {
    let shape = Shape {
        operations: 100_000,
        clients: 100,
        info: 5,
        wrong: Wrong::Lost,
        seed: 9,
    };
    let history = hundred_keys(&shape);
    let partitions = by_key(&history);
    let mut budget = Budget::new(u64::MAX, None, u64::MAX);
    let decisions = decide(&partitions, &mut budget).decisions;
    let decided = partitions.iter().zip(decisions);
    let wrong = decided.filter(|(_, decision)| *decision == Decision::NotLinearizable);
    let minimal: Vec<_> = wrong
        .take(12)
        .map(|(partition, _)| minimise(partition, 1_000_000))
        .collect();
    let left: Vec<_> = minimal
        .iter()
        .map(|one| (one.entries.len(), one.proved_again))
        .collect();
    assert_eq!(left.len(), 12);
    assert!(left.iter().all(|one| one.0 <= 12 && one.1 == Some(true)), "{left:?}");
}
