//! Explains violations of sets and queues.

use tribunal_history::Value;

use super::ErasedCase;
use super::patterns::AnomalyPattern;
use crate::spec::erased::{Entry, Op, Ret};
use crate::spec::{Class, Erased, Passage, Spec};

/// Returns the story if a value was seen that no one had put in by then, or if one came out more often than it went in.
pub(crate) fn classify_collection_anomaly(case: &ErasedCase<'_>) -> Option<AnomalyPattern> {
    let entries = || case.minimal.entries.iter().filter(|entry| entry.is_required());
    let phantom = entries().find_map(|entry| {
        let seen = returned_values(&entry.op, entry.ret.as_ref());
        seen.into_iter().find_map(|value| explain_phantom(case, entry, value))
    });
    phantom.or_else(|| entries().find_map(|entry| explain_duplicate(case, entry)))
}

/// Returns the value that an operation puts in.
fn inserted_value(op: &Op, ret: Option<&Ret>) -> Option<Value> {
    match (Erased::passage(op, ret), Erased::class(op, ret)) {
        (Some(Passage::In(value)), _) => Some(value),
        (None, Class::Grow(Value::Null)) => Erased::parts(op, ret).pop(),
        _ => None,
    }
}

/// Returns the values that an operation observed or took out.
fn returned_values(op: &Op, ret: Option<&Ret>) -> Vec<Value> {
    match (Erased::passage(op, ret), Erased::class(op, ret)) {
        (Some(Passage::Out(value)), _) => value.into_iter().collect(),
        (None, Class::Read(Some(_))) => Erased::parts(op, ret),
        _ => Vec::new(),
    }
}

fn explain_phantom(case: &ErasedCase<'_>, observer: &Entry, value: Value) -> Option<AnomalyPattern> {
    let puts = |entry: &Entry| inserted_value(&entry.op, entry.ret.as_ref()).as_ref() == Some(&value);
    let mut makers = case.partition.entries.iter().filter(|entry| puts(entry));
    if makers.clone().any(|maker| Some(maker.call) < observer.end) {
        return None;
    }
    let later = makers.next().map(|maker| maker.id);
    let failed = case.find_failed_operation(observer, puts).map(|failure| failure.id);
    let observed = match observer.class() {
        Class::Read(Some(observed)) => observed,
        _ => value.clone(),
    };
    Some(AnomalyPattern::Phantom {
        observer: observer.id,
        is_part: observed != value,
        observed,
        value,
        later,
        failed,
    })
}

/// Returns the story if `observer` took out a value that came out more often than it was put in.
fn explain_duplicate(case: &ErasedCase<'_>, observer: &Entry) -> Option<AnomalyPattern> {
    let Some(Passage::Out(Some(value))) = Erased::passage(&observer.op, observer.ret.as_ref()) else {
        return None;
    };
    let mut ins = 0;
    let mut outs = 0;
    for entry in &case.partition.entries {
        match Erased::passage(&entry.op, entry.ret.as_ref()) {
            Some(Passage::In(other)) if other == value => ins += 1,
            Some(Passage::Out(Some(other))) if other == value && entry.is_required() => outs += 1,
            _ => {}
        }
    }
    (outs > ins).then_some(AnomalyPattern::Repeated {
        observer: observer.id,
        value,
        ins,
        outs,
    })
}
