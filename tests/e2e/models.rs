//! The model templates of `tribunal init`, and the same model in the library, agree with trying every order.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::process::Command;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_checker::Options;
use tribunal_harness::config::ExternalModel;
use tribunal_history::operation::pair;
use tribunal_history::{Completion, Ending, Event, Invocation, NodeId, Operation, Outcome, ProcessId, Seq, Value};
use tribunal_runner::{Check, History, Model, ModelCheck};

use crate::support::{program, skip};

const HISTORIES: u64 = 2_000;

/// The templates' model: a register for each key.
#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Value;
    type Op = (String, Value);
    type Ret = Value;

    fn initial(&self) -> Value {
        Value::Null
    }

    fn step(&self, state: &mut Value, (function, input): &Self::Op) -> Value {
        let field = |name| input.get(name).cloned().unwrap_or_default();
        let swaps = function == "cas" && *state == field("expect");
        if function == "write" || swaps {
            *state = field("value");
        }
        match function.as_str() {
            "read" => state.clone(),
            "write" => Value::Null,
            _ => Value::map([("swapped", swaps.into())]),
        }
    }

    fn partition(&self, (_, input): &Self::Op) -> Option<String> {
        input.get("key").map(Value::to_string)
    }

    fn is_read(&self, (function, _): &Self::Op) -> bool {
        function == "read"
    }
}

fn register_check() -> ModelCheck<Register> {
    ModelCheck::new(Register, |one| {
        Some(((one.function.clone(), one.input.clone()), Some(one.output.clone())))
    })
}

/// Returns up to eight overlapping operations on two keys, some failed or indeterminate, with random results.
fn history(seed: u64) -> Vec<Event> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let value = |rng: &mut ChaCha8Rng| Value::from(Some(rng.random_range(0..3_i64)).filter(|value| *value > 0));
    let mut events = Vec::new();
    let mut open = Vec::new();
    let mut left = rng.random_range(2..=8);
    while left > 0 || !open.is_empty() {
        let seq = Seq(events.len() as u64);
        let time_ns = events.len() as u64;
        if left > 0 && (open.is_empty() || rng.random_bool(0.6)) {
            left -= 1;
            let key = ("key", Value::from(if rng.random_bool(0.85) { "a" } else { "b" }));
            let written = ("value", rng.random_range(1..3_i64).into());
            let expect = ("expect", value(&mut rng));
            let (function, input, output) = match rng.random_range(0..3) {
                0 => ("read", Value::map([key]), value(&mut rng)),
                1 => ("write", Value::map([key, written]), Value::Null),
                _ => (
                    "cas",
                    Value::map([key, expect, written]),
                    Value::map([("swapped", rng.random_bool(0.5).into())]),
                ),
            };
            let process = ProcessId(left);
            let node = NodeId(1);
            let function = function.to_owned();
            events.push(Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node,
                function,
                input,
            }));
            open.push((process, output));
        } else {
            let (process, output) = open.swap_remove(rng.random_range(0..open.len()));
            let completion = Completion::new(seq, time_ns, process);
            events.push(match rng.random_range(0..10) {
                0 => Event::Fail(completion),
                1 => Event::Info(completion),
                _ => Event::Ok(Completion { output, ..completion }),
            });
        }
    }
    events
}

/// Tries every order of the operations that are `left`, on both keys together.
fn has_order(left: &[&Operation], states: &[Value; 2]) -> bool {
    let is_ok = |operation: &Operation| operation.ending == Ending::Ok;
    !left.iter().any(|one| is_ok(one))
        || left.iter().any(|next| {
            let rest: Vec<&Operation> = left.iter().copied().filter(|one| one.invoked != next.invoked).collect();
            let mut states = states.clone();
            let state = &mut states[usize::from(next.input.get("key") == Some(&"b".into()))];
            let output = Register.step(state, &(next.function.clone(), next.input.clone()));
            next.ending != Ending::Fail
                && (!is_ok(next) || output == next.output)
                && !rest.iter().any(|one| is_ok(one) && one.completed < Some(next.invoked))
                && has_order(&rest, &states)
        })
}

fn assert_agrees_with_every_order(judge: impl Fn(&[Event]) -> Outcome) {
    let mut legal = 0;
    for seed in 0..HISTORIES {
        let events = history(seed);
        let operations = pair(&events).unwrap();
        let expected = match has_order(&Vec::from_iter(&operations), &[Value::Null, Value::Null]) {
            _ if operations.iter().all(|one| one.ending != Ending::Ok) => Outcome::Vacuous,
            true => Outcome::Pass,
            false => Outcome::Fail,
        };
        assert_eq!(judge(&events), expected, "seed {seed}: {operations:#?}");
        legal += u64::from(expected == Outcome::Pass);
    }
    assert!(
        (HISTORIES / 4..HISTORIES * 3 / 4).contains(&legal),
        "{legal} histories are legal"
    );
}

/// Writes a template into a new directory, runs `build` there, and checks all histories with the program `model`.
fn assert_template_agrees(files: &[(&str, &str)], build: &[&str], model: &str) {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("NAME", "toy")).unwrap();
    }
    let Ok(built) = Command::new(build[0])
        .args(&build[1..])
        .current_dir(&directory)
        .output()
    else {
        return skip(format_args!("{} is not installed", build[0]));
    };
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    tribunal_runner::use_tribunal_program(program());
    let model = ExternalModel::new(vec![model.into()], directory.path().to_owned());
    assert_eq!(
        model.probe().unwrap(),
        "initial state null; one object for each \"key\"; reads: read"
    );
    assert_agrees_with_every_order(|events| {
        model
            .judge(events, &Options::default(), false)
            .unwrap()
            .judgement
            .outcome
    });
}

#[test]
fn library_model_matches_brute_force() {
    let check = register_check();
    assert_agrees_with_every_order(|events| check.check(&History::new(events, &Options::default())).outcome());
}

#[test]
fn python_model_matches_brute_force() {
    let files = [("model.py", include_str!("../../src/cli/init/python/model.py"))];
    assert_template_agrees(&files, &["python3", "--version"], "./model.py");
}

#[test]
#[ignore = "full tier: compiles the template"]
fn go_model_matches_brute_force() {
    let files = [
        ("go.mod", include_str!("../../src/cli/init/go/go.mod.txt")),
        ("model/main.go", include_str!("../../src/cli/init/go/model/main.go")),
    ];
    assert_template_agrees(&files, &["go", "build", "-o", "bin/", "./model"], "bin/model");
}

#[test]
#[ignore = "full tier: compiles the template"]
fn rust_model_matches_brute_force() {
    let files = [
        ("Cargo.toml", include_str!("../../src/cli/init/rust/Cargo.toml.txt")),
        ("src/bin/model.rs", include_str!("../../src/cli/init/rust/model.rs.txt")),
    ];
    let build = ["cargo", "build", "--offline", "--target-dir", "target"];
    assert_template_agrees(&files, &build, "target/debug/model");
}
