use std::panic::{AssertUnwindSafe, catch_unwind};

use stateright::semantics::{ConsistencyTester, LinearizabilityTester};
use tribunal_history::Ending;

use super::*;
use crate::spec::{ParseOperation, Recorded, Spec};
use crate::support::random::Draw;
use crate::verdict::Options;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Op {
    Push(u64),
    Pop,
    Peek,
}

/// A stack. If it is lossy, a push may be ignored, and a pop of an empty stack is impossible.
#[derive(Clone)]
struct Stack {
    is_lossy: bool,
}

const STACK: Stack = Stack { is_lossy: false };

impl Model for Stack {
    type State = Vec<u64>;
    type Op = Op;
    type Ret = Option<u64>;

    fn initial(&self) -> Vec<u64> {
        Vec::new()
    }

    fn step(&self, stack: &mut Vec<u64>, op: &Op) -> Option<u64> {
        match op {
            Op::Push(value) => {
                stack.push(*value);
                None
            }
            Op::Pop => stack.pop(),
            Op::Peek => stack.last().copied(),
        }
    }

    fn outcomes(&self, stack: &Vec<u64>, op: &Op, _: Option<&Self::Ret>, all: &mut Vec<(Vec<u64>, Self::Ret)>) {
        match op {
            Op::Push(_) if self.is_lossy => all.push((stack.clone(), None)),
            Op::Pop if self.is_lossy && stack.is_empty() => return,
            _ => {}
        }
        let mut next = stack.clone();
        let ret = self.step(&mut next, op);
        all.push((next, ret));
    }

    fn is_read(&self, op: &Op) -> bool {
        *op == Op::Peek
    }
}

type StackRecorder = Recorder<Op, Option<u64>>;
type StackHistory = History<Op, Option<u64>>;

/// The definition of linearizability, which shares nothing with the engines or the adapter.
fn is_linearizable_by_brute_force(model: &Stack, history: &StackHistory, state: &Vec<u64>, left: &[usize]) -> bool {
    let end = |index: usize| {
        Some(&history.operations[index])
            .filter(|one| one.ending == Ending::Ok)?
            .completed
    };
    left.iter().all(|&index| end(index).is_none())
        || left.iter().any(|&index| {
            let invoked = history.operations[index].invoked;
            let (op, ret) = &history.calls[index];
            let mut outcomes = Vec::new();
            model.outcomes(state, op, None, &mut outcomes);
            outcomes.retain(|(_, result)| ret.is_none_or(|ret| ret == *result));
            let rest: Vec<usize> = left.iter().copied().filter(|&other| other != index).collect();
            rest.iter().all(|&other| end(other).is_none_or(|end| end > invoked))
                && outcomes
                    .iter()
                    .any(|(next, _)| is_linearizable_by_brute_force(model, history, next, &rest))
        })
}

#[test]
fn verdicts_match_brute_force_and_stateright() {
    let mut counts = [[0; 2]; 2];
    for seed in 0..3_000 {
        let mut draw = Draw::new(seed);
        let mut below = |limit: u64| draw.bits() % limit;
        let model = Stack {
            is_lossy: seed % 2 == 0,
        };
        let mut tester = LinearizabilityTester::new(Sequential::new(model.clone()));
        let recorder = Recorder::new();
        let mut open = Vec::new();
        let mut count = 0;
        while count < 2 + seed % 6 || !open.is_empty() {
            if count < 2 + seed % 6 && (open.is_empty() || below(2) == 0) {
                let op = [Op::Push(0), Op::Push(1), Op::Pop, Op::Peek][below(4) as usize];
                tester.on_invoke(count, op).unwrap();
                open.push((count, op, recorder.invoke(op)));
                count += 1;
                continue;
            }
            let (client, op, call) = open.swap_remove(below(open.len() as u64) as usize);
            let ret = Some(below(3)).filter(|value| *value < 2 && !matches!(op, Op::Push(_)));
            if below(6) > 0 {
                tester.on_return(client, ret).unwrap();
                call.ok(ret);
            }
        }
        let history = recorder.history();
        let expected =
            is_linearizable_by_brute_force(&model, &history, &Vec::new(), &Vec::from_iter(0..history.calls.len()));
        let verdict = check(&model, &history);
        let is_legal = matches!(verdict.outcome(), Outcome::Pass | Outcome::Vacuous);
        assert!(is_legal || verdict.outcome() == Outcome::Fail, "seed {seed}: {verdict}");
        assert_eq!(is_legal, expected, "seed {seed}: {verdict}");
        assert_eq!(tester.is_consistent(), expected, "seed {seed}");
        counts[usize::from(model.is_lossy)][usize::from(expected)] += 1;
    }
    assert!(counts.as_flattened().iter().all(|count| *count > 300), "{counts:?}");
}

#[test]
fn a_panic_is_indeterminate_and_a_failure_has_no_effect() {
    let popped_after = |push: &dyn Fn(&StackRecorder), popped| {
        let recorder = Recorder::new();
        push(&recorder);
        recorder.record(Op::Pop, || popped);
        check(&STACK, &recorder.history()).outcome()
    };
    let panics = |recorder: &Recorder<_, _>| {
        let push = || recorder.record(Op::Push(1), || panic!("in the system under test"));
        assert!(catch_unwind(AssertUnwindSafe(push)).is_err());
    };
    let fails = |recorder: &Recorder<_, _>| recorder.invoke(Op::Push(1)).fail();
    assert_eq!(popped_after(&panics, Some(1)), Outcome::Pass);
    assert_eq!(popped_after(&panics, None), Outcome::Pass);
    assert_eq!(popped_after(&fails, Some(1)), Outcome::Fail);
    assert_eq!(popped_after(&fails, None), Outcome::Pass);
}

/// Returns the message with which `assert_linearizable` panics.
fn panic_message(history: &StackHistory) -> String {
    let verdict = check(&STACK, history);
    *catch_unwind(|| verdict.assert_linearizable())
        .unwrap_err()
        .downcast()
        .unwrap()
}

#[test]
fn an_empty_history_does_not_pass() {
    assert!(panic_message(&Recorder::new().history()).starts_with("Nothing was checked"));
}

#[test]
fn long_history_gets_small_counterexample_and_html_page() {
    let recorder = Recorder::new();
    // The order of these two stays open, so no single state can replace what follows.
    let pushes = [100, 101].map(|value| recorder.invoke(Op::Push(value)));
    pushes.into_iter().for_each(|call| call.ok(None));
    for value in 0..50 {
        recorder.record(Op::Push(value), || None);
        recorder.record(Op::Peek, || Some(value));
        recorder.record(Op::Pop, || Some(value));
    }
    recorder.record(Op::Push(7), || None);
    let pops = [Op::Pop; 2].map(|op| recorder.invoke(op));
    pops.into_iter().for_each(|call| call.ok(Some(7)));
    recorder.record(Op::Push(8), || None);

    let message = panic_message(&recorder.history());
    for part in [
        "No order of the 6 operations",
        "excerpt",
        "Push(7) → None",
        "✗",
        "the model returns Some(10",
    ] {
        assert!(message.contains(part), "{part} in {message}");
    }
    assert!(!message.contains("Peek") && !message.contains("Push(8)"), "{message}");
    if cfg!(feature = "page") {
        let path = message.rsplit_once("Timeline: ").unwrap().1;
        let page = std::fs::read_to_string(path).unwrap();
        std::fs::remove_file(path).unwrap();
        assert!(
            page.contains("<svg") && page.contains("Pop → Some(7)") && page.contains(", 7]"),
            "{page}"
        );
    }
}

/// A log for each key. A read returns the whole log. It declares appends of "!" as reads, which is wrong.
#[derive(Clone)]
struct Logs;

impl Model for Logs {
    type State = String;
    type Op = (u8, String);
    type Ret = String;

    fn initial(&self) -> String {
        String::new()
    }

    fn step(&self, log: &mut String, (_, text): &Self::Op) -> String {
        log.push_str(text);
        if text.is_empty() { log.clone() } else { String::new() }
    }

    fn partition(&self, (key, _): &Self::Op) -> Option<String> {
        Some(key.to_string())
    }

    fn is_read(&self, (_, text): &Self::Op) -> bool {
        text.is_empty() || text == "!"
    }
}

/// Records concurrent appends of single characters to each of two keys, then a read of each.
fn concurrent_append_history(appended: &str, read: &str) -> History<(u8, String), String> {
    let recorder = Recorder::new();
    for key in 0..2 {
        let calls: Vec<_> = appended.chars().map(|c| recorder.invoke((key, c.into()))).collect();
        calls.into_iter().for_each(|call| call.ok(String::new()));
        recorder.record((key, String::new()), || read.to_owned());
    }
    recorder.history()
}

#[test]
fn concurrent_appends_take_few_steps() {
    let verdict = check(
        &Logs,
        &concurrent_append_history("abcdefghijklmnop", "ponmlkjihgfedcba"),
    );
    assert!(verdict.is_linearizable(), "{verdict}");
    assert_eq!(verdict.judgement().partitions, 2);
    assert!(verdict.judgement().steps < 1_000, "{}", verdict.judgement().steps);
}

#[test]
fn write_mislabeled_as_read_does_not_change_verdict() {
    assert_eq!(
        check(&Logs, &concurrent_append_history("!a", "a!")).outcome(),
        Outcome::Pass
    );
    let verdict = check(&Logs, &concurrent_append_history("!a", "a"));
    assert_eq!(verdict.outcome(), Outcome::Fail);
    assert_eq!(verdict.judgement().findings[0].operations.len(), 3, "{verdict}");
}

#[cfg(feature = "page")]
#[test]
fn page_escapes_html() {
    for read in ["<", "<b>"] {
        let page = check(&Logs, &concurrent_append_history("<", read)).page();
        assert!(page.contains("&quot;&lt;&quot;") && !page.contains("<b>"), "{page}");
    }
}

#[test]
fn injected_errors_are_detected() {
    let recorder = Recorder::new();
    for value in 0..20 {
        recorder.record(Op::Push(value), || None);
        recorder.record(Op::Peek, || Some(value));
    }
    let found = sensitivity(&STACK, &recorder.history(), 5, &Options::default()).unwrap();
    assert!(
        found.caught[..2]
            .iter()
            .all(|kind| kind.tried > 0 && kind.caught == kind.tried),
        "{found:?}"
    );
}

#[test]
fn spec_with_only_required_methods_can_be_checked() {
    #[derive(Clone, Default, PartialEq, Eq, Hash)]
    struct Tickets(i64);

    impl Spec for Tickets {
        type Op = ();
        type Ret = String;

        fn invoke(&mut self, (): &()) -> String {
            self.0 += 1;
            self.0.to_string()
        }
    }

    impl Recorded for Tickets {
        const NAME: &'static str = "tickets";
        const SUMMARY: &'static str = "consecutive numbers";

        fn parse(operation: &Operation) -> Result<((), Option<String>), ParseOperation> {
            Ok(((), Some(operation.output.to_string())))
        }

        fn refusal(&self, (): &(), _: &String) -> Option<String> {
            None
        }
    }

    for (second, expected) in [(2, Outcome::Pass), (1, Outcome::Fail)] {
        let recorder = Recorder::new();
        recorder.record((), || 1);
        recorder.record((), || second);
        let result = crate::registry::check_as::<Tickets>(recorder.history().events(), &Options::default());
        assert_eq!(result.unwrap().outcome, expected);
    }
}
