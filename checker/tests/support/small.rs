//! Small histories of any object, correct and incorrect, for comparison with brute force.
#![allow(dead_code, reason = "each test file uses its part of this module")]

use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::Entry;
use tribunal_checker::spec::Spec;

/// Percentages, drawn for each history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryOdds {
    /// Results of another object: an earlier state, or one with other operations.
    pub lies: u32,
    /// Operations that stay indeterminate.
    pub indeterminate: u32,
    /// Results that are erased: the operation took effect, but its result is not known.
    pub erased: u32,
}

impl HistoryOdds {
    pub(crate) fn any(draw: &mut Draw) -> Self {
        Self {
            lies: [0, 10, 30][draw.below(3) as usize],
            indeterminate: [0, 20, 50][draw.below(3) as usize],
            erased: [0, 0, 0, 10][draw.below(4) as usize],
        }
    }
}

/// Generates up to `operations_max` operations of a few clients on one object. `op` makes a request, given the number
/// of those before it.
pub(crate) fn small<S: Spec>(
    draw: &mut Draw,
    operations_max: u64,
    odds: HistoryOdds,
    op: impl FnMut(&mut Draw, usize) -> S::Op,
) -> Vec<Entry<S>> {
    let operations = 1 + draw.below(operations_max);
    let clients = 1 + draw.below(4);
    small_history_with_size(draw, operations, clients, odds, op)
}

/// Generates the given number of operations of the given number of clients on one object.
pub(crate) fn small_history_with_size<S: Spec>(
    draw: &mut Draw,
    operations: u64,
    clients: u64,
    odds: HistoryOdds,
    mut op: impl FnMut(&mut Draw, usize) -> S::Op,
) -> Vec<Entry<S>> {
    let operations = operations as usize;
    let clients = clients as usize;
    let mut object = S::default();
    let mut other = S::default();
    let mut entries: Vec<Entry<S>> = Vec::new();
    let mut open: Vec<Option<(usize, Option<S::Ret>)>> = vec![None; clients];
    for now in (0..operations as u64 * 4).map(|turn| 2 * turn) {
        let client = draw.below(clients as u64) as usize;
        match open[client].take() {
            None if entries.len() < operations => {
                let made = entries.len();
                open[client] = Some((made, None));
                entries.push(Entry {
                    id: made,
                    op: op(draw, made),
                    ret: None,
                    call: now,
                    end: None,
                });
            }
            None => {}
            Some((id, None)) => {
                if draw.percent(20) {
                    other = object.clone();
                }
                let response = object.invoke(&entries[id].op);
                // Half of the indeterminate operations had no effect that later ones can see.
                let lie = draw.percent(odds.lies).then(|| other.invoke(&entries[id].op));
                open[client] = Some((id, Some(lie.unwrap_or(response))));
            }
            Some((id, ret)) if !draw.percent(odds.indeterminate) => {
                entries[id].ret = ret.filter(|_| !draw.percent(odds.erased));
                entries[id].end = Some(now);
            }
            // The operation is indeterminate, and its client continues.
            Some(_) => {}
        }
    }
    entries
}

/// Returns the number of histories to try: 25,000 in an optimised build, four times as many with
/// `TRIBUNAL_THOROUGH=1`, fewer in a debug build, or the number in `TRIBUNAL_DIFFERENTIAL`.
pub(crate) fn rounds() -> u64 {
    match std::env::var("TRIBUNAL_DIFFERENTIAL") {
        Ok(rounds) => rounds.parse().expect("TRIBUNAL_DIFFERENTIAL is a number of histories"),
        Err(_) if cfg!(debug_assertions) => 2_000,
        Err(_) if std::env::var("TRIBUNAL_THOROUGH").is_ok_and(|value| value == "1") => 100_000,
        Err(_) => 25_000,
    }
}
