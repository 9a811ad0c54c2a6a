//! The engine is compared with brute force: trying every order, exact sets of configurations, and stateright's tester.
//!
//! The histories are small and drawn from fixed seeds: some results are wrong, values repeat, operations fail or stay
//! indeterminate, compares fail, and keys are absent.

use crate::many::Many;
use crate::support::SmallHistoryShape;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use tribunal_checker::Options;
use tribunal_checker::linearizability::{Answer, Entry, Partition, Search, Wgl, brute, by_key, verify};
use tribunal_checker::spec::{Recorded, Register, Spec};
use tribunal_checker::{self, check};
use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Operation, Outcome};

fn read(events: &[Event]) -> (Vec<Operation>, Vec<Entry<Register>>) {
    let operations = pair(events).expect("generated histories are well formed");
    let entries = tribunal_checker::entries(&operations).expect("and of registers");
    (operations, entries.done)
}

/// Returns a lower number without optimisation, where each round takes ten times as long.
fn rounds(optimised: usize) -> usize {
    if cfg!(debug_assertions) {
        crate::support::cases(optimised / 6)
    } else {
        optimised
    }
}

/// Returns the verdict of the search, and verifies its certificate. The steps are small, to test stopping and
/// continuing too.
fn engine_verdict<S: Spec>(partition: &Partition<'_, S>) -> bool {
    let mut search = Wgl::new(partition);
    loop {
        match search.advance(3) {
            None => {}
            Some(Answer::NotLinearizable) => return false,
            Some(Answer::Linearizable(order)) => {
                verify(&partition.entries, &order).expect("a certificate that holds");
                return true;
            }
        }
    }
}

#[test]
fn engine_matches_brute_force() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut legal = [0, 0];
    for round in 0..rounds(30_000) {
        let history = SmallHistoryShape::any(&mut rng, 7).history(&mut rng);
        for partition in by_key(&read(&history.events).1) {
            let expected = brute::try_every_order(&partition.to_vec());
            legal[usize::from(expected)] += 1;
            assert_eq!(engine_verdict(&partition), expected, "round {round}: {partition:#?}");
            assert_eq!(
                brute::by_sets(&partition.to_vec(), usize::MAX),
                Some(expected),
                "round {round}: {partition:#?}"
            );
        }
    }
    assert!(
        legal.iter().all(|count| *count > rounds(4_000)),
        "both kinds are there: {legal:?}"
    );
}

/// Up to 20 operations with much concurrency, where trying every order takes too long.
#[test]
fn engine_matches_breadth_first_search_on_wider_histories() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    let mut legal = [0, 0];
    for round in 0..rounds(2_000) {
        let shape = SmallHistoryShape {
            operations: rng.random_range(8..=20),
            processes: 6,
            keys: 1,
            lies: [0, 3, 10][rng.random_range(0..3)],
            ..SmallHistoryShape::any(&mut rng, 8)
        };
        let history = shape.history(&mut rng);
        for partition in by_key(&read(&history.events).1) {
            let Some(expected) = brute::by_sets(&partition.to_vec(), 200_000) else {
                continue;
            };
            legal[usize::from(expected)] += 1;
            assert_eq!(engine_verdict(&partition), expected, "round {round}: {partition:#?}");
        }
    }
    assert!(
        legal.iter().all(|count| *count >= rounds(300)),
        "both kinds are there: {legal:?}"
    );
}

/// The checker checks each key separately; here all keys are checked together.
#[test]
fn checking_by_key_agrees_with_checking_all_keys_at_once() {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    for round in 0..rounds(5_000) {
        let history = SmallHistoryShape::any(&mut rng, 7).history(&mut rng);
        let (operations, entries) = read(&history.events);
        let by_key = by_key(&entries);
        let together = merge_keys(&entries);
        let expected = brute::try_every_order(&together);
        assert_eq!(
            by_key.iter().all(engine_verdict),
            expected,
            "round {round}: {operations:#?}"
        );
        let verdict = check("register", &history.events, &Options::default()).expect("checked");
        match verdict.outcome {
            Outcome::Pass | Outcome::Vacuous => assert!(expected, "round {round}: {operations:#?}"),
            Outcome::Fail => assert!(!expected, "round {round}: {operations:#?}"),
            other => panic!("round {round}: {other:?}: {}", verdict.detail),
        }
    }
}

fn merge_keys(entries: &[Entry<Register>]) -> Vec<Entry<Many<Register>>> {
    let together = entries.iter().map(|entry| Entry {
        id: entry.id,
        op: entry.op.clone(),
        ret: entry.ret.clone(),
        call: entry.call,
        end: entry.end,
    });
    together.collect()
}

/// Adapts a specification to stateright.
#[derive(Clone)]
struct StaterightAdapter<S>(S);

impl<S: Spec> SequentialSpec for StaterightAdapter<S> {
    type Op = S::Op;
    type Ret = S::Ret;

    fn invoke(&mut self, op: &S::Op) -> S::Ret {
        self.0.invoke(op)
    }

    fn is_valid_step(&mut self, op: &S::Op, ret: &S::Ret) -> bool {
        self.0.is_valid_step(op, ret)
    }
}

#[test]
fn the_engine_agrees_with_stateright() {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let mut legal = [0, 0];
    for round in 0..rounds(20_000) {
        let history = SmallHistoryShape::any(&mut rng, 7).history(&mut rng);
        let (operations, entries) = read(&history.events);
        let by_key = by_key(&entries);
        let expected = stateright_verdict(&operations);
        legal[usize::from(expected)] += 1;
        assert_eq!(
            by_key.iter().all(engine_verdict),
            expected,
            "round {round}: {operations:#?}"
        );
    }
    assert!(
        legal.iter().all(|count| *count > rounds(3_000)),
        "both kinds are there: {legal:?}"
    );
}

/// Returns the verdict of stateright's tester on all keys together. An indeterminate operation stays in flight there,
/// and its process sends no more requests, as in these histories.
fn stateright_verdict(operations: &[Operation]) -> bool {
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (id, operation) in operations.iter().enumerate() {
        if operation.ending == Ending::Fail {
            continue;
        }
        events.push((operation.invoked.0, id, false));
        if let Some(end) = operation.completed.filter(|_| operation.ending == Ending::Ok) {
            events.push((end.0, id, true));
        }
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(StaterightAdapter(Many::<Register>::default()));
    for (_, id, ends) in events {
        let operation = &operations[id];
        let (op, ret) = Register::parse(operation).expect("a register's operation");
        let result = if ends {
            tester
                .on_return(operation.process, ret.expect("it ended ok"))
                .map(|_| ())
        } else {
            tester.on_invoke(operation.process, op).map(|_| ())
        };
        result.expect("a well-formed history");
    }
    tester.is_consistent()
}

/// A queue whose operations have no class: no value is known, so no rule about values applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Queue(Vec<u8>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum QueueOp {
    Push(u8),
    Pop,
}

impl Spec for Queue {
    type Op = QueueOp;
    type Ret = Option<u8>;

    fn invoke(&mut self, op: &QueueOp) -> Option<u8> {
        match op {
            QueueOp::Push(value) => {
                self.0.push(*value);
                None
            }
            QueueOp::Pop if self.0.is_empty() => None,
            QueueOp::Pop => Some(self.0.remove(0)),
        }
    }
}

/// Results are drawn at random or erased, and operations stay open at random.
#[test]
fn engine_matches_brute_force_on_unclassified_operations() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let mut legal = [0, 0];
    for round in 0..rounds(20_000) {
        let operations = rng.random_range(1..=7);
        let mut times: Vec<u64> = (0..2 * operations as u64).collect();
        for index in (1..times.len()).rev() {
            times.swap(index, rng.random_range(0..=index));
        }
        let entries: Vec<Entry<Queue>> = (0..operations)
            .map(|id| {
                let a = times[2 * id];
                let b = times[2 * id + 1];
                let op = match rng.random_range(0..2) {
                    0 => QueueOp::Push(rng.random_range(1..=2)),
                    _ => QueueOp::Pop,
                };
                let is_open = rng.random_range(0..4) == 0;
                let erased = is_open || rng.random_range(0..6) == 0;
                let popped = rng.random_range(0..=2);
                let ret = match op {
                    QueueOp::Pop if popped > 0 => Some(popped),
                    _ => None,
                };
                Entry {
                    id,
                    op,
                    ret: (!erased).then_some(ret),
                    call: a.min(b),
                    end: (!is_open).then_some(a.max(b)),
                }
            })
            .collect();
        let partition = Partition::new(None, &entries);
        let expected = brute::try_every_order(&entries);
        legal[usize::from(expected)] += 1;
        assert_eq!(engine_verdict(&partition), expected, "round {round}: {partition:#?}");
    }
    assert!(
        legal.iter().all(|count| *count > rounds(2_000)),
        "both kinds are there: {legal:?}"
    );
}
