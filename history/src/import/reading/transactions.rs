//! Transactions that have one row, or one pair of rows, for each step.
//!
//! A transaction starts with its first step and ends with its last. It failed if it was aborted, and it is indeterminate
//! if a change or its commit is, or if other transactions have a commit and it has none.

use std::collections::BTreeMap;

use super::super::edn::Edn;
use super::super::outcome::is_one_of;
use super::super::vocabulary::normalize_name;
use super::rows::{ProcessKey, RowHeader, Rows};
use super::{Row, RowError, abbreviate, row_error, strip_read_results};
use crate::event::Ending;

const BEGINS: &str = "begin start begintxn begintransaction starttransaction";
const COMMITS: &str = "commit end committxn";
const ABORTS: &str = "abort rollback";

/// The indexes of a step's first row, and of its completion if it has one. They are equal if it has only that.
type Step = (usize, Option<usize>);

/// Replaces the rows of the steps with those of their transactions. An operation that belongs to none is one itself.
pub(super) fn group_steps(rows: &mut Rows) -> Result<(), RowError> {
    let ids: BTreeMap<usize, u64> = std::mem::take(&mut rows.transaction_ids).into_iter().collect();
    let mut transactions: Vec<Vec<Step>> = Vec::new();
    let mut by_id: BTreeMap<(ProcessKey, u64), usize> = BTreeMap::new();
    let mut open: BTreeMap<(ProcessKey, Option<u64>), (usize, usize)> = BTreeMap::new();
    // A completion need not repeat the ID, unless nothing else pairs the rows.
    let pairing = |row: usize, who| (who, ids.get(&row).copied().filter(|_| who == ProcessKey::Anonymous));
    let mut placed: Vec<(usize, RowHeader)> = Vec::new();

    for (row, head) in rows.heads.iter().enumerate() {
        if head.who == ProcessKey::Nemesis {
            placed.push((row, *head));
        } else if let (Some(_), Some((transaction, step))) = (head.ending, open.remove(&pairing(row, head.who))) {
            transactions[transaction][step].1 = Some(row);
        } else {
            let new = transactions.len();
            let transaction = ids
                .get(&row)
                .map_or(new, |id| *by_id.entry((head.who, *id)).or_insert(new));
            transactions.resize_with(new.max(transaction + 1), Vec::new);
            if head.ending.is_none() {
                open.insert(pairing(row, head.who), (transaction, transactions[transaction].len()));
            }
            transactions[transaction].push((row, head.ending.map(|_| row)));
        }
    }

    let has_commits = rows
        .client_rows()
        .any(|head| is_one_of(COMMITS, &normalize_name(rows.function(head))));
    for mut steps in transactions {
        steps.sort_by_key(|(first, _)| (rows.heads[*first].time_ns(), rows.heads[*first].index()));
        let needs_commit = has_commits && ids.contains_key(&steps[0].0);
        let (value, ending) = merge_steps(rows, &steps, needs_commit)?;
        if value == Edn::List(Vec::new()) {
            continue;
        }

        let first = steps[0].0;
        let has_start = steps[0].1 != Some(first);
        let last = steps[steps.len() - 1].1;
        let mut place = |row: usize, value, ending| {
            let head = rows.heads[row];
            let mut packed = rows.pack(&Row {
                function: "txn".to_owned(),
                key: None,
                value,
                ending,
                is_mismatch: false,
                ..rows.unpack_row(&head)
            });
            packed.clock = head.clock;
            // The two rows of a whole operation are adjacent.
            placed.push((if rows.is_whole { first } else { row }, packed));
        };
        if has_start {
            place(first, strip_read_results(&value), None);
        }
        if let Some(last) = last {
            place(last, value, Some(ending));
        }
    }

    placed.sort_by_key(|(row, _)| *row);
    rows.heads = placed.into_iter().map(|(_, head)| head).collect();
    rows.request_ids.clear();
    Ok(())
}

/// Returns the list of steps and the outcome of a transaction.
fn merge_steps(rows: &Rows, steps: &[Step], needs_commit: bool) -> Result<(Edn, Ending), RowError> {
    let mut list = Vec::new();
    let mut endings = Vec::new();
    let mut commit = None;
    for (first, last) in steps {
        let begin = rows.unpack_row(&rows.heads[*first]);
        let end = last.map(|last| rows.unpack_row(&rows.heads[last]));
        let ending = end.as_ref().and_then(|end| end.ending).unwrap_or(Ending::Info);
        let key = begin.key.unwrap_or(Edn::Int(0));
        let mut push =
            |name: &str, value| list.push(Edn::List(vec![Edn::Keyword(name.to_owned()), key.clone(), value]));

        match (normalize_name(&begin.function).as_str(), begin.value, end) {
            (name, ..) if is_one_of(BEGINS, name) => continue,
            (name, ..) if is_one_of(COMMITS, name) => commit = Some(ending),
            (name, ..) if is_one_of(ABORTS, name) => commit = Some(Ending::Fail),
            ("read" | "get" | "r", _, Some(end)) if ending == Ending::Ok => push("r", end.value),
            ("read" | "get" | "r", ..) => {}
            ("write" | "put", value, _) => push("w", value),
            ("w", value, end) => push("w", end.filter(|_| value == Edn::Nil).map_or(value, |end| end.value)),
            ("append", value, _) => push("append", value),
            _ => {
                let function = abbreviate(&Edn::Text(begin.function));
                return row_error(
                    begin.at,
                    format!("expected read, write, append, begin, commit or abort in a transaction, found {function}"),
                );
            }
        }
        endings.push(ending);
    }

    // A step that failed may or may not have ended its transaction, unless all others did too.
    let ending = match commit {
        Some(Ending::Fail) => Ending::Fail,
        None if endings.iter().all(|ending| *ending == Ending::Fail) => Ending::Fail,
        None if needs_commit => Ending::Info,
        _ if endings.iter().all(|ending| *ending == Ending::Ok) => Ending::Ok,
        _ => Ending::Info,
    };
    Ok((Edn::List(list), ending))
}
