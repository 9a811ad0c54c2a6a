//! Infers whether the beginning of a history is missing.
//!
//! An [excerpt](super::excerpt) may read values that it never writes, so the answer can decide the verdict.

use std::collections::BTreeSet;

use super::RowError;
use super::rows::{ProcessKey, RowHeader, Rows};

/// The number of clients that a history is assumed to have had, even if fewer appear in it.
const CLIENTS_USUAL: usize = 10;

/// Returns true if sorted rows are an excerpt. If that is a guess, also returns the row that causes the doubt.
pub(super) fn infer_excerpt(rows: &Rows) -> (bool, Option<RowError>) {
    let Some(first) = rows.client_rows().next() else {
        return (false, None);
    };
    let doubt = |head: &RowHeader, what: &str| {
        Some(RowError {
            at: rows.unpack_row(head).at,
            what: what.to_owned(),
        })
    };

    if rows.client_rows().all(|head| head.ending.is_some()) {
        // Before the first completion of a whole history there are only invocations, one for each client, and faults.
        let mut seen = BTreeSet::new();
        let clients = rows
            .client_rows()
            .filter(|head| head.who == ProcessKey::Anonymous || seen.insert(head.who))
            .count();
        let faults = rows.heads.len() - rows.client_rows().count();
        return (first.index() > Some((clients.max(CLIENTS_USUAL) + faults) as i64), None);
    }

    // Tools count from 0 or from 1.
    let starts_late = rows
        .heads
        .iter()
        .filter_map(RowHeader::index)
        .min()
        .map(|index| index > 1);
    if starts_late == Some(false) && first.ending.is_none() {
        return (false, None);
    }

    let mut seen = BTreeSet::new();
    let uninvoked = rows
        .client_rows()
        .take_while(|_| !rows.is_whole)
        .find(|head| seen.insert(head.who) && head.ending.is_some());
    match (uninvoked, starts_late) {
        (Some(_), Some(true)) => (true, None),
        (Some(_), None) if first.ending.is_some() => (true, None),
        (Some(head), _) => (true, doubt(head, "this completion has no invocation")),
        // Jepsen also keeps the indexes when it writes the complete history of one key.
        (None, Some(true)) => (false, doubt(first, "the first index is above 1")),
        (None, _) => (false, None),
    }
}
