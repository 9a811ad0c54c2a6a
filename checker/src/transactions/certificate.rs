//! Replays an order of all transactions, so that the verdict *valid* rests on more than the absence of a violation.

use tribunal_history::Value;

use super::cycles::Times;
use super::nodes::Nodes;
use super::parse::{Kind, Step, Transactions};
use crate::linearizability::QuickMap;

/// Replays transactions in the given order. If `is_split`, each begins (`2 * node`) with a snapshot and
/// commits (`2 * node + 1`) later; otherwise it is atomic. Every read must return what it returned, no transaction may
/// follow one that began after it had ended, and of two that write a key, one must have committed before the other
/// begins.
pub(super) fn replay(
    parsed: &Transactions<'_>,
    nodes: &Nodes,
    order: &[u32],
    is_split: bool,
    times: Option<&Times>,
) -> Result<(), String> {
    // All values written to each key, and the moment of the last write.
    let mut written: Vec<(Vec<&Value>, usize)> = vec![(Vec::new(), 0); parsed.keys.len()];
    let mut begun: QuickMap<u32, usize> = QuickMap::default();
    let mut own: QuickMap<u32, Vec<&Value>> = QuickMap::default();
    let mut began_last = 0;
    let mut done = 0;
    for (moment, &state) in order.iter().enumerate() {
        let (node, commits) = match is_split {
            true => (state / 2, state % 2 == 1),
            false => (state, true),
        };
        let index = nodes.operations[node as usize] as usize;
        let operation = &parsed.operations[index];
        let wrong = |what: &str| {
            Err(format!(
                "in this order, the transaction at event {} {what}",
                operation.invoked
            ))
        };
        if !is_split || !commits {
            own.clear();
            for step in parsed.steps(index) {
                match *step {
                    Step::Write { key, value } => own.entry(key).or_default().push(value),
                    Step::Read { key, value: Some(read) } => {
                        let own = own.get(&key).into_iter().flatten();
                        let mut values = written[key as usize].0.iter().chain(own).copied();
                        let fits = match parsed.kind {
                            Kind::Lists => values.eq(read.elements),
                            Kind::Registers => values.next_back().unwrap_or(&Value::Null) == read.value(),
                        };
                        if !fits {
                            return wrong("would read a different value");
                        }
                    }
                    Step::Read { .. } => {}
                }
            }
            begun.insert(node, moment);
            if let Some(times) = times {
                began_last = began_last.max(times.began[node as usize]);
            }
        }
        if commits {
            if times.is_some_and(|times| times.ended[node as usize] < began_last) {
                return wrong("follows one that started after it had completed");
            }
            let Some(begun) = begun.remove(&node) else {
                return wrong("commits before it starts");
            };
            for (key, value) in parsed.writes(index as u32) {
                let (values, since) = &mut written[key as usize];
                if *since > begun && *since != moment {
                    return wrong("overwrites a value that it has not seen");
                }
                values.push(value);
                *since = moment;
            }
            done += 1;
        }
    }
    match done == nodes.operations.len() && begun.is_empty() {
        true => Ok(()),
        false => Err("the order omits transactions".to_owned()),
    }
}
