//! Replays an order of all transactions, so that the verdict *valid* rests on more than the absence of a violation.

use tribunal_history::{Seq, Value};

use super::cycles::TransactionTimes;
use super::nodes::CommittedTransactions;
use super::parse::{ObjectKind, Step, Transactions};

/// The reason why an order does not explain the history.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    #[error("in this order, the transaction at event {0} would read a different value")]
    WrongRead(Seq),
    #[error("in this order, the transaction at event {0} follows one that started after it had completed")]
    RealTimeViolation(Seq),
    #[error("in this order, the transaction at event {0} commits before it starts")]
    CommitBeforeStart(Seq),
    #[error("in this order, the transaction at event {0} overwrites a value that it has not seen")]
    WriteConflict(Seq),
    #[error("the order omits transactions")]
    Incomplete,
}

/// Replays transactions in the given order. If `is_split`, each begins (`2 * node`) with a snapshot and
/// commits (`2 * node + 1`) later; otherwise it is atomic. Every read must return what it returned, no transaction may
/// follow one that began after it had ended, and of two that write a key, one must have committed before the other
/// begins.
pub(super) fn verify_order_by_replay(
    parsed: &Transactions<'_>,
    nodes: &CommittedTransactions,
    order: &[u32],
    is_split: bool,
    times: Option<&TransactionTimes>,
) -> Result<(), ReplayError> {
    // All values written to each key, and the moment of the last write.
    let mut written: Vec<(Vec<&Value>, usize)> = vec![(Vec::new(), 0); parsed.keys.len()];
    let mut begun: Vec<Option<usize>> = vec![None; nodes.operations.len()];
    let mut began_last = 0;
    let mut done = 0;

    for (moment, &state) in order.iter().enumerate() {
        let (node, commits) = match is_split {
            true => (state / 2, state % 2 == 1),
            false => (state, true),
        };
        let index = nodes.operations[node as usize] as usize;
        let operation = &parsed.operations[index];

        if !is_split || !commits {
            for step in parsed.steps(index) {
                match *step {
                    Step::Write { key, value } => written[key as usize].0.push(value),
                    Step::Read { key, value: Some(read) } => {
                        let mut values = written[key as usize].0.iter().copied();
                        let fits = match parsed.kind {
                            ObjectKind::Lists => values.eq(read.elements),
                            ObjectKind::Registers => values.next_back().unwrap_or(&Value::Null) == read.value(),
                        };
                        if !fits {
                            return Err(ReplayError::WrongRead(operation.invoked));
                        }
                    }
                    Step::Read { .. } => {}
                }
            }

            // Others see its writes only once it commits.
            for (key, _) in parsed.writes(index as u32) {
                written[key as usize].0.pop();
            }
            begun[node as usize] = Some(moment);
            if let Some(times) = times {
                began_last = began_last.max(times.began[node as usize]);
            }
        }

        if commits {
            if times.is_some_and(|times| times.ended[node as usize] < began_last) {
                return Err(ReplayError::RealTimeViolation(operation.invoked));
            }
            let Some(begun) = begun[node as usize].take() else {
                return Err(ReplayError::CommitBeforeStart(operation.invoked));
            };
            for (key, value) in parsed.writes(index as u32) {
                let (values, since) = &mut written[key as usize];
                if *since > begun && *since != moment {
                    return Err(ReplayError::WriteConflict(operation.invoked));
                }
                values.push(value);
                *since = moment;
            }
            done += 1;
        }
    }

    match done == nodes.operations.len() && begun.iter().all(Option::is_none) {
        true => Ok(()),
        false => Err(ReplayError::Incomplete),
    }
}
