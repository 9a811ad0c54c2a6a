//! Sets that only grow: every acknowledged element must be in the
//! last read of every node, once, and no read may have others.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tribunal_history::{AnomalyClass, Ending, Finding, Operation, Outcome, Value};

use super::{FINDINGS_MAX, History, Judged, brief, finding, safety};
use tribunal_runner::judge::{counted, grouped};

/// The names of a set and its elements.
pub struct Words {
    id: &'static str,
    title: &'static str,
    /// The function that adds an element.
    add: &'static str,
    one: &'static str,
}

/// Messages of a broadcast.
pub const MESSAGES: Words = Words {
    id: "broadcast",
    title: "Acknowledged messages reach every node",
    add: "broadcast",
    one: "message",
};

/// Elements of a set.
pub const ELEMENTS: Words = Words {
    id: "g-set",
    title: "Acknowledged elements stay in the set",
    add: "add",
    one: "element",
};

fn element(add: &Operation) -> &Value {
    add.input.get("value").unwrap_or(&Value::Null)
}

/// Judges the history of a set.
pub fn judge(history: &History<'_>, words: &Words) -> Judged {
    let added: BTreeMap<&Value, &Operation> = history.of(words.add).map(|add| (element(add), add)).collect();
    let acknowledged = added.values().filter(|add| add.ending == Ending::Ok).count();
    let mut findings = Vec::new();
    let reads = history.last_reads();
    // One finding for each node, since others would only name another element.
    let mut missing = BTreeSet::new();
    for read in &reads {
        let seen: HashSet<&Value> = read.output.as_elements().unwrap_or_default().iter().collect();
        let lost: Vec<&Operation> = added
            .values()
            .copied()
            .filter(|add| add.ending == Ending::Ok && !seen.contains(element(add)))
            .collect();
        let Some(first) = lost.first() else { continue };
        missing.extend(lost.iter().map(|add| element(add)));
        let sentence = format!(
            "{} does not have {} {}, which {} acknowledged: {} of {} acknowledged are missing in its last read.",
            read.node,
            words.one,
            brief(element(first)),
            first.node,
            grouped(lost.len() as u64),
            counted(acknowledged, words.one),
        );
        findings.push(finding(words.id, AnomalyClass::LostWrite, sentence, &[first, read]));
    }
    let lost = missing.len();
    findings.truncate(FINDINGS_MAX);
    let strange = strange(history, words, &added);
    let is_strange = !strange.is_empty();
    findings.extend(strange);
    let (outcome, detail) = if lost > 0 {
        let detail = format!(
            "{} of {} acknowledged are missing in the last read of a node",
            grouped(lost as u64),
            counted(acknowledged, words.one)
        );
        (Outcome::Fail, detail)
    } else if is_strange {
        let detail = format!(
            "all {} arrived, and reads show more than was sent",
            counted(acknowledged, words.one)
        );
        (Outcome::Fail, detail)
    } else if reads.is_empty() {
        (Outcome::Unknown, "no node had settled at its last read".to_owned())
    } else if acknowledged == 0 {
        (Outcome::Vacuous, format!("no {} was acknowledged", words.one))
    } else {
        let detail = format!(
            "{} in the last reads of {}{}",
            counted(acknowledged, words.one),
            counted(reads.len(), "node"),
            visible_after(history, &added)
        );
        (Outcome::Pass, detail)
    };
    Judged {
        properties: vec![safety(words.id, words.title, outcome, detail)],
        findings,
    }
}

/// Returns the first read with a duplicate element, and the first with an element that cannot have been added.
fn strange(history: &History<'_>, words: &Words, added: &BTreeMap<&Value, &Operation>) -> Vec<Finding> {
    let (mut twice, mut unknown) = (None, None);
    for read in history.of("read").filter(|read| read.ending == Ending::Ok) {
        let mut seen = HashSet::new();
        for value in read.output.as_elements().unwrap_or_default() {
            if twice.is_none() && !seen.insert(value) {
                let sentence = format!("{} has {} {} twice in one read.", read.node, words.one, brief(value));
                twice = Some(finding(words.id, AnomalyClass::DuplicateElements, sentence, &[read]));
            }
            // An element that is added later cannot be read yet, and one whose addition failed never.
            let add = added.get(value).copied();
            let is_possible = |add: &Operation| {
                let is_before = read.completed.is_none_or(|end| add.invoked < end);
                is_before && add.ending != Ending::Fail
            };
            if unknown.is_none() && !add.is_some_and(is_possible) {
                let (class, why) = match add {
                    Some(add) if add.ending == Ending::Fail => (
                        AnomalyClass::FailedTookEffect,
                        format!("{} had refused it for good", add.node),
                    ),
                    Some(_) => (AnomalyClass::PhantomValue, "it was sent only later".to_owned()),
                    None => (AnomalyClass::PhantomValue, "nobody ever sent it".to_owned()),
                };
                let sentence = format!("{} has {} {}, but {why}.", read.node, words.one, brief(value));
                let operations: Vec<&Operation> = add.into_iter().chain([read]).collect();
                unknown = Some(finding(words.id, class, sentence, &operations));
            }
        }
        if twice.is_some() && unknown.is_some() {
            break;
        }
    }
    unknown.into_iter().chain(twice).collect()
}

/// Describes how long it took from an acknowledgement until every read had the element.
fn visible_after(history: &History<'_>, added: &BTreeMap<&Value, &Operation>) -> String {
    let mut last_missed: BTreeMap<&Value, u64> = BTreeMap::new();
    let acknowledged: Vec<(&Value, u64)> = added
        .iter()
        .filter(|(_, add)| add.ending == Ending::Ok)
        .filter_map(|(value, add)| Some((*value, add.completed_ns?)))
        .collect();
    for read in history.of("read").filter(|read| read.ending == Ending::Ok) {
        let seen: HashSet<&Value> = read.output.as_elements().unwrap_or_default().iter().collect();
        let known = acknowledged.iter().filter(|(_, since)| *since < read.invoked_ns);
        for (value, since) in known.filter(|(value, _)| !seen.contains(value)) {
            last_missed.insert(value, read.invoked_ns - since);
        }
    }
    let mut after_ms: Vec<u64> = acknowledged
        .iter()
        .map(|(value, _)| last_missed.get(value).copied().unwrap_or(0) / 1_000_000)
        .collect();
    after_ms.sort_unstable();
    let at = |part: f64| after_ms[((after_ms.len() - 1) as f64 * part).round() as usize];
    format!(
        "; visible everywhere after {} ms (median), {} ms (95 %), {} ms (99 %), {} ms (last)",
        at(0.5),
        at(0.95),
        at(0.99),
        at(1.0)
    )
}
