//! Generates transactions over ten lists at a time, as Elle does. A list that is full is replaced by a fresh one.

use std::collections::BTreeMap;

use tribunal_history::event::{CauseCode, Completion};
use tribunal_history::{Event, ProcessId, Seq, Value};

use super::{Draw, Shape, Wrong, cause, invocation};

/// The number of lists in use at a time.
const LISTS: u64 = 10;

/// The length at which a list is replaced by a fresh one.
const ELEMENTS_MAX: usize = 100;

/// Maximum number of steps in a transaction.
const STEPS_MAX: u64 = 4;

/// The transaction of a client.
enum RunningTransaction {
    /// It was invoked, and has not taken effect yet.
    Open(Vec<(i64, Option<i64>)>),
    /// It took effect, and this is its output.
    Done(Vec<Value>),
}

/// Generates transactions of up to four steps, each an append or a read. An indeterminate one retires its client's
/// process; half of those take effect. [`Wrong::Stale`] makes one transaction read its lists without their last
/// elements, [`Wrong::Lost`] removes the last elements of every list once.
pub fn list_transactions(shape: &Shape) -> Vec<Event> {
    let mut draw = Draw::new(shape.seed);
    let mut lists: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    let mut current: Vec<i64> = (0..LISTS as i64).collect();
    let mut fresh = LISTS as i64;
    let mut element = 0;
    let mut events: Vec<Event> = Vec::new();
    let mut processes: Vec<u32> = (0..shape.clients as u32).collect();
    let mut next_process = shape.clients as u32;
    let mut clients: Vec<Option<RunningTransaction>> = processes.iter().map(|_| None).collect();
    let mut begun = 0;
    let mut open = 0;
    let mut wrong = shape.wrong;
    while begun < shape.operations || open > 0 {
        let client = draw.below(shape.clients as u64) as usize;
        let seq = Seq(events.len() as u64);
        let time_ns = seq.0 * 50_000;
        let process = ProcessId(processes[client]);
        match clients[client].take() {
            None if begun == shape.operations => {}
            None => {
                let count = 1 + draw.below(STEPS_MAX);
                let mut steps = Vec::new();
                for _ in 0..count {
                    let key = current[draw.below(LISTS) as usize];
                    element += 1;
                    steps.push((key, draw.percent(50).then_some(element)));
                }
                let input = steps.iter().map(|(key, appended)| encode_step(*key, *appended, None));
                let request = ("txn", Value::List(input.collect()));
                events.push(invocation(seq, time_ns, process, 1 + (client % 3) as u16, request));
                clients[client] = Some(RunningTransaction::Open(steps));
                begun += 1;
                open += 1;
            }
            Some(RunningTransaction::Open(steps)) if draw.percent(shape.info) => {
                if draw.percent(50) {
                    execute_steps(&steps, &mut lists, 0);
                }
                events.push(Event::Info(completion(seq, time_ns, process, None)));
                processes[client] = next_process;
                next_process += 1;
                open -= 1;
            }
            Some(RunningTransaction::Open(steps)) => {
                let is_late = begun * 3 > shape.operations * 2;
                let reads = steps
                    .iter()
                    .any(|(key, appended)| appended.is_none() && lists.get(key).is_some_and(|list| list.len() > 20));
                let is_read_only = steps.iter().all(|(_, appended)| appended.is_none());
                let mut behind = 0;
                match wrong {
                    Wrong::Stale if is_late && reads && is_read_only => {
                        behind = 10;
                        wrong = Wrong::Nothing;
                    }
                    Wrong::Lost if is_late => {
                        for list in lists.values_mut() {
                            list.truncate(list.len().saturating_sub(5));
                        }
                        wrong = Wrong::Nothing;
                    }
                    _ => {}
                }
                clients[client] = Some(RunningTransaction::Done(execute_steps(&steps, &mut lists, behind)));
                for key in &mut current {
                    if lists.get(key).is_some_and(|list| list.len() >= ELEMENTS_MAX) {
                        *key = fresh;
                        fresh += 1;
                    }
                }
            }
            Some(RunningTransaction::Done(output)) => {
                events.push(Event::Ok(completion(seq, time_ns, process, Some(output))));
                open -= 1;
            }
        }
    }
    events
}

/// Executes the steps. Reads return the lists without their last `behind` elements.
fn execute_steps(steps: &[(i64, Option<i64>)], lists: &mut BTreeMap<i64, Vec<i64>>, behind: usize) -> Vec<Value> {
    let done = steps.iter().map(|(key, appended)| {
        let list = lists.entry(*key).or_default();
        match appended {
            Some(element) => list.push(*element),
            None => return encode_step(*key, None, Some(&list[..list.len().saturating_sub(behind)])),
        }
        encode_step(*key, *appended, None)
    });
    done.collect()
}

fn encode_step(key: i64, appended: Option<i64>, read: Option<&[i64]>) -> Value {
    let read = read.map(|list| Value::List(list.iter().map(|element| (*element).into()).collect()));
    Value::List(match appended {
        Some(element) => vec!["append".into(), key.into(), element.into()],
        None => vec!["r".into(), key.into(), read.unwrap_or_default()],
    })
}

fn completion(seq: Seq, time_ns: u64, process: ProcessId, output: Option<Vec<Value>>) -> Completion {
    Completion {
        cause: output.is_none().then(|| cause(CauseCode::Timeout, "timed out")),
        output: output.map_or(Value::Null, Value::List),
        ..Completion::new(seq, time_ns, process)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;
    use crate::{Options, check};

    #[test]
    fn generated_transactions_get_expected_verdicts() {
        for (wrong, expected) in [
            (Wrong::Nothing, Outcome::Pass),
            (Wrong::Stale, Outcome::Fail),
            (Wrong::Lost, Outcome::Fail),
        ] {
            let events = list_transactions(&Shape {
                operations: 2_000,
                clients: 8,
                // High enough that two transactions end indeterminate between two invocations.
                info: 5,
                wrong,
                seed: 3,
            });
            let verdict = check("list-append", &events, &Options::default()).expect("well formed");
            assert_eq!(verdict.outcome, expected, "{wrong:?}: {}", verdict.detail);
            assert_eq!(verdict.operations, 2_000);
        }
    }
}
