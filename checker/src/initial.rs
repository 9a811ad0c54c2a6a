//! Checks a history whose objects had a value before its first operation.
//!
//! That value is a state, and not a write: no model can order it after an operation, and it counts as no success.

use std::collections::BTreeSet;

use tribunal_history::finding::{DrawnOperation, Evidence};
use tribunal_history::operation::pair;
use tribunal_history::{Event, Finding, Invocation, NodeId, Outcome, ProcessId, Seq, Value, format_short};

use crate::consistency::Consistency;
use crate::guarantees::counters;
use crate::guarantees::objects::check_objects;
use crate::guarantees::transactions::{LONG_FORK, RW_REGISTER};
use crate::registry::{MULTI_REGISTER_SEARCHED_MAX, check, is_kv_of_registers};
use crate::spec::erased::{Op, PresetReader, Ret};
use crate::spec::multi_register::{self, Part};
use crate::spec::{CasRegister, Counter, Kv, MultiRegister, ParseOperation, Recorded, Register, Spec, fields};
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// The specifications whose objects can start with any value.
pub const SPECIFICATIONS: [&str; 7] = [
    Register::NAME,
    CasRegister::NAME,
    Kv::NAME,
    Counter::NAME,
    MultiRegister::NAME,
    RW_REGISTER,
    LONG_FORK,
];

/// Reasons why a history cannot be checked from an initial value.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitialError {
    /// The objects of the specification always start empty, or cannot hold the value.
    #[error("the objects of {specification} cannot start with the value {value}")]
    Unsupported {
        /// The specification.
        specification: String,
        /// The initial value.
        value: Value,
    },
    /// The history itself cannot be checked.
    #[error(transparent)]
    Check(#[from] CheckError),
}

/// Returns the function that gives an empty object of the specification a value.
pub fn write_function(specification: &str) -> Option<&'static str> {
    match specification {
        Register::NAME | CasRegister::NAME => Some("write"),
        Kv::NAME => Some("put"),
        Counter::NAME => Some("add"),
        _ => None,
    }
}

/// Checks `events` against a model, or else the default one. Every object starts with `initial`, or is empty if that is null.
pub fn check_from(
    specification: &str,
    model: Option<Consistency>,
    initial: Option<&Value>,
    events: &[Event],
    options: &Options,
) -> Result<HistoryVerdict, InitialError> {
    let options = &Options {
        consistency: model,
        ..options.clone()
    };
    let from_default = |events: &[Event]| check(specification, events, options);
    // Only the registers of `multi-register` are not empty by default.
    let Some(initial) = initial.filter(|value| !value.is_null() || specification == MultiRegister::NAME) else {
        return Ok(from_default(events)?);
    };
    // This rejects a model that the specification lacks.
    from_default(&[])?;

    let reader = match specification {
        RW_REGISTER | LONG_FORK => {
            return Ok(restore_initial(
                from_default(&with_initial_as_null(events, initial)?)?,
                initial,
            ));
        }
        MultiRegister::NAME => return Ok(check_multi_register(events, initial, options)?),
        Register::NAME => reader_from::<Register>(initial),
        CasRegister::NAME => reader_from::<CasRegister>(initial),
        Kv::NAME if is_kv_of_registers(events) => reader_from::<CasRegister>(initial),
        Kv::NAME => reader_from::<Kv>(initial),
        Counter::NAME => reader_from::<Counter>(initial),
        _ => None,
    };
    let reader = reader.ok_or_else(|| InitialError::Unsupported {
        specification: specification.to_owned(),
        value: initial.clone(),
    })?;
    Ok(match specification {
        Counter::NAME => counters::check_counter_history(&reader, events, options)?,
        // The dependencies of single operations are those of transactions.
        _ if options.consistency == Some(Consistency::Sequential) => {
            restore_initial(check_objects(&reader, events, options)?, initial)
        }
        _ => check_objects(&reader, events, options)?,
    })
}

/// Returns a reader whose objects start in the state that a write of `value` leaves; `None` if they cannot hold it.
fn reader_from<S: Recorded>(value: &Value) -> Option<PresetReader> {
    let write = Event::Invoke(Invocation {
        seq: Seq(0),
        time_ns: 0,
        process: ProcessId(0),
        node: NodeId::UNKNOWN,
        function: write_function(S::NAME)?.to_owned(),
        input: Value::map([("key", "any".into()), ("value", value.clone())]),
    });
    let (write, _) = S::parse(pair([&write]).ok()?.first()?).ok()?;

    let mut state = S::default();
    state.invoke(&write);
    Some(PresetReader::new(state))
}

fn check_multi_register(events: &[Event], initial: &Value, options: &Options) -> Result<HistoryVerdict, CheckError> {
    // Dependencies decide a long history much faster. They reject repeated values, which the search then handles.
    if events.len() > MULTI_REGISTER_SEARCHED_MAX
        && options
            .consistency
            .is_none_or(|model| model == Consistency::Linearizable)
        && let Ok(converted) = with_initial_as_null(events, initial)
        && let Ok(mut verdict) = check(RW_REGISTER, &converted, &options.under(Consistency::StrictSerializable))
        && matches!(verdict.outcome, Outcome::Pass | Outcome::Fail)
    {
        MultiRegister::NAME.clone_into(&mut verdict.specification);
        return Ok(restore_initial(verdict.for_model(Consistency::Linearizable), initial));
    }

    let keys: BTreeSet<&Value> = requested_steps(events).map(|(_, (_, key, _))| key).collect();
    let writes = keys
        .into_iter()
        .map(|key| Part::write(&key.to_string(), initial.clone()));
    let mut state = MultiRegister::default();
    state.invoke(&multi_register::Op(writes.collect()));
    check_objects(
        &PresetReader::new(state).refining_results(with_null_as_absent),
        events,
        options,
    )
}

/// Makes each read of null in a result of `multi-register` say that its register had no value.
fn with_null_as_absent(op: &Op, ret: Ret) -> Ret {
    let Some((op, seen)) = op.get::<MultiRegister>().zip(ret.get::<Vec<Option<Value>>>()) else {
        return ret;
    };
    let values =
        op.0.iter()
            .zip(seen)
            .map(|(part, seen)| part.write.is_none().then(|| seen.clone().unwrap_or_default()));
    Ret::new(values.collect::<Vec<_>>())
}

/// Returns the function, the key and the value of every step, with its invocation.
fn requested_steps(events: &[Event]) -> impl Iterator<Item = (&Invocation, (&str, &Value, &Value))> {
    let calls = events.iter().filter_map(|event| match event {
        Event::Invoke(call) => Some(call),
        _ => None,
    });
    calls.flat_map(|call| {
        let steps = fields::transaction_steps(&call.input).unwrap_or_default();
        steps
            .iter()
            .filter_map(move |step| Some((call, fields::split_step(step)?)))
    })
}

/// Makes the findings about dependencies quote the recorded values. Those checks call the initial version nil.
fn restore_initial(mut verdict: HistoryVerdict, initial: &Value) -> HistoryVerdict {
    let replacements = [(&Value::Null, initial), (&absent(), &Value::Null)];
    for finding in verdict.findings.iter_mut().filter(|_| !initial.is_null()) {
        let has_steps = |operation: &DrawnOperation| fields::transaction_steps(&operation.output).is_some();
        if finding.operations.iter().any(has_steps) {
            for (old, new) in replacements {
                replace_read_value(finding, old, new);
            }
        }
    }
    verdict
}

/// Replaces a value that transactions have read, wherever a finding shows it.
fn replace_read_value(finding: &mut Finding, old: &Value, new: &Value) {
    // The description of each step that changes, before and after.
    let mut descriptions = Vec::new();
    for operation in &mut finding.operations {
        let Value::List(steps) = &mut operation.output else {
            continue;
        };
        for step in steps {
            if let Value::List(step) = step
                && let [_, key, value] = &mut step[..]
                && value == old
            {
                value.clone_from(new);
                let [before, after] = [old, new].map(|value| format_short!("r {key} → {value}"));
                operation.label = operation.label.replace(&before, &after);
                descriptions.push((before, after));
            }
        }
    }

    if let Evidence::Cycle(cycle) = &mut finding.evidence {
        for (step, _) in cycle.transactions.iter_mut().flat_map(|one| &mut one.steps) {
            if let Some((_, after)) = descriptions.iter().find(|(before, _)| before == step) {
                step.clone_from(after);
            }
        }
    }
    finding.rewrite_texts(|text| text.with_value_replaced(old, new));
}

/// Returns the value that stands for a read of null, if the registers were never empty. No transaction writes it.
fn absent() -> Value {
    Value::Literal("absent".to_owned())
}

/// Converts transactions to the form in which a read of null returns the initial version.
fn with_initial_as_null(events: &[Event], initial: &Value) -> Result<Vec<Event>, CheckError> {
    let mut writes = requested_steps(events).filter(|(_, (function, ..))| matches!(*function, "w" | "write"));
    if let Some((call, _)) = writes.find(|(_, (.., value))| *value == initial) {
        return Err(CheckError::Parse(ParseOperation {
            seq: call.seq,
            specification: RW_REGISTER,
            function: call.function.clone(),
            expected: "writes of other values than the initial one (multi-register accepts any)",
            found: initial.to_string(),
        }));
    }

    let convert = |step: &Value| match step.as_elements() {
        Some([function, key, value]) if value == initial => {
            Value::List(vec![function.clone(), key.clone(), Value::Null])
        }
        Some([function, key, Value::Null]) => Value::List(vec![function.clone(), key.clone(), absent()]),
        _ => step.clone(),
    };
    let mut events = events.to_vec();
    for event in &mut events {
        if let Event::Ok(end) = event
            && let Some(steps) = fields::transaction_steps(&end.output)
        {
            end.output = Value::List(steps.iter().map(convert).collect());
        }
    }
    Ok(events)
}
