//! Porcupine's two benchmark models, written as a user would, and the time that checking histories against them takes.
//!
//! `cargo run --release -p tribunal-checker --example porcupine_models -- checker/tests/data/porcupine/jepsen/*.log`
//!
//! For each file it prints the outcome, the seconds for the verdict alone, and the seconds with the explanation.
#![expect(clippy::disallowed_methods, reason = "this measures time")]

use std::error::Error;
use std::path::Path;
use std::time::Instant;

use tribunal_checker::Options;
use tribunal_checker::model::{History, Model, Operation, Value, check_with};

#[derive(Clone)]
struct Register;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum RegisterOp {
    Read,
    Write(i64),
    Cas(i64, i64),
}

impl Model for Register {
    type State = Option<i64>;
    type Op = RegisterOp;
    /// The value that was read, or 1 if a compare-and-set succeeded.
    type Ret = Option<i64>;

    fn initial(&self) -> Option<i64> {
        None
    }

    fn step(&self, state: &mut Option<i64>, op: &RegisterOp) -> Option<i64> {
        match *op {
            RegisterOp::Read => *state,
            RegisterOp::Write(value) => state.replace(value).and(None),
            RegisterOp::Cas(from, to) if *state == Some(from) => state.replace(to).and(Some(1)),
            RegisterOp::Cas(..) => Some(0),
        }
    }

    fn is_read(&self, op: &RegisterOp) -> bool {
        *op == RegisterOp::Read
    }
}

fn register_call(operation: &Operation) -> Option<(RegisterOp, Option<Option<i64>>)> {
    let number = |name| operation.input.get(name).and_then(Value::as_int);
    let swapped = operation.output.get("swapped").and_then(Value::as_bool);
    let op = match operation.function.as_str() {
        "read" => RegisterOp::Read,
        "write" => RegisterOp::Write(number("value")?),
        "cas" => RegisterOp::Cas(number("expect")?, number("value")?),
        _ => return None,
    };
    Some((op, Some(operation.output.as_int().or(swapped.map(i64::from)))))
}

#[derive(Clone)]
struct Strings;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum StringOp {
    Get,
    Put(String),
    Append(String),
}

impl Model for Strings {
    type State = String;
    type Op = (String, StringOp);
    type Ret = String;

    fn initial(&self) -> String {
        String::new()
    }

    fn step(&self, state: &mut String, (_, op): &Self::Op) -> String {
        match op {
            StringOp::Get => return state.clone(),
            StringOp::Put(text) => state.clone_from(text),
            StringOp::Append(text) => state.push_str(text),
        }
        String::new()
    }

    fn partition(&self, (key, _): &Self::Op) -> Option<String> {
        Some(key.clone())
    }

    fn is_read(&self, (_, op): &Self::Op) -> bool {
        *op == StringOp::Get
    }
}

fn string_call(operation: &Operation) -> Option<((String, StringOp), Option<String>)> {
    let text = |name| Some(operation.input.get(name)?.as_text()?.to_owned());
    let op = match operation.function.as_str() {
        "get" => StringOp::Get,
        "put" => StringOp::Put(text("value")?),
        "append" => StringOp::Append(text("value")?),
        _ => return None,
    };
    Some((
        (text("key")?, op),
        Some(operation.output.as_text().unwrap_or_default().to_owned()),
    ))
}

fn measure<M: Model>(model: &M, history: &History<M::Op, M::Ret>) -> String {
    let [(outcome, verdict), (_, explained)] = [0, 8].map(|findings_max| {
        let started = Instant::now();
        let verdict = check_with(
            model,
            history,
            &Options {
                findings_max,
                ..Options::default()
            },
        );
        (verdict.outcome(), started.elapsed().as_secs_f64())
    });
    format!("{outcome:?}\t{verdict:.6}\t{explained:.6}")
}

fn main() -> Result<(), Box<dyn Error>> {
    for file in std::env::args().skip(1) {
        let events = tribunal_history::import::read_any(Path::new(&file))?.events;
        let line = match file.ends_with(".log") {
            true => measure(&Register, &History::parse(events, register_call)?),
            false => measure(&Strings, &History::parse(events, string_call)?),
        };
        println!("{file}\t{line}");
    }
    Ok(())
}
