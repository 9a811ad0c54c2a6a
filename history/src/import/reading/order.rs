//! Order of the rows.
//!
//! 1. By `:index`, if each row of a client has a distinct one.
//! 2. Otherwise by `:time`, if each of these rows has one and the file is not sorted by it. An operation that begins
//!    when another one ends overlaps with it: clocks are coarse, and an order that was not observed is never assumed.
//! 3. Otherwise as in the file.
//!
//! Rows that are whole operations are ordered by their times only ([`intervals`]), and so are those of several files.
//!
//! An index and a time are not taken at the same instant, so they may contradict each other a little. Then one
//! operation precedes another only if both say so. If they contradict each other more, one of them is not an order of
//! the whole history, and only its author can tell which: that is an error, which names the row.

use std::collections::BTreeMap;

use super::clients::ClientNumbering;
use super::rows::{ProcessKey, RowHeader, Rows};
use super::{RowError, intervals, request_ids, row_error, transactions};

/// Largest contradiction that results from taking an index and a time one after the other.
const JITTER_NS: i64 = 10_000_000;

/// The data that determines the position of a client's row.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct TimedRow<'a> {
    pub client: u32,
    pub is_end: bool,
    /// True for the end of an operation that takes no time: nothing comes between its two rows.
    pub is_instant: bool,
    pub time_ns: i64,
    pub function: &'a str,
}

/// Sorts the rows.
pub(super) fn sort_rows(rows: &mut Rows, clients: &mut ClientNumbering) -> Result<(), RowError> {
    rows.unify_time_units();
    require_shared_clock(rows)?;
    if rows.has_steps {
        transactions::group_steps(rows)?;
    }
    if rows.is_whole {
        return intervals::sort_and_assign_processes(rows, clients);
    }
    request_ids::separate_overlapping_requests(rows, clients);
    if !rows.file_starts.is_empty() {
        sort_by_time(rows, clients);
        return Ok(());
    }

    let count = rows.client_rows().count();
    let mut indices: Vec<i64> = rows.client_rows().map_while(RowHeader::index).collect();
    let is_distinct = |indices: &[i64]| indices.is_sorted_by(|before, after| before < after);
    let is_numbered = indices.len() == count && {
        is_distinct(&indices) || {
            indices.sort_unstable();
            is_distinct(&indices)
        }
    };
    drop(indices);
    let is_timed = rows.client_rows().all(|head| head.time_ns().is_some());
    if is_numbered {
        let order = sort_permutation(rows.heads.iter().map(RowHeader::index));
        apply_permutation(rows, order);
        return match is_timed {
            true => reconcile_index_and_time(rows),
            false => Ok(()),
        };
    }
    if is_timed && !rows.client_rows().map(RowHeader::time_ns).is_sorted() {
        sort_by_time(rows, clients);
    }
    Ok(())
}

/// Returns the positions, sorted by number; an item without a number stays behind its predecessor. `None` if they are
/// sorted.
fn sort_permutation(numbers: impl Iterator<Item = Option<i64>>) -> Option<Vec<u32>> {
    let mut last = i64::MIN;
    let numbers: Vec<i64> = numbers
        .map(|number| {
            last = number.unwrap_or(last);
            last
        })
        .collect();
    if numbers.is_sorted() {
        return None;
    }
    let mut positions: Vec<u32> = (0..numbers.len() as u32).collect();
    positions.sort_by_key(|position| numbers[*position as usize]);
    Some(positions)
}

fn apply_permutation(rows: &mut Rows, order: Option<Vec<u32>>) {
    let Some(order) = order else { return };
    rows.heads = order.iter().map(|position| rows.heads[*position as usize]).collect();
}

/// Returns an error if merged files lack times, or if their times obviously come from different clocks.
fn require_shared_clock(rows: &Rows) -> Result<(), RowError> {
    /// The same date in two units differs by a factor of about a thousand.
    const RATIO_MAX: i128 = 500;
    /// The longest plausible pause before a file, as a multiple of the time that the file covers.
    const PAUSE_MAX: i128 = 10_000;
    /// The smallest number that looks like a date.
    const DATE_MIN: i128 = 1_000_000_000;

    let ends = rows.file_starts.iter().skip(1).copied().chain([rows.heads.len()]);
    let mut spans = Vec::new();
    for (start, end) in rows.file_starts.iter().zip(ends) {
        let heads = || {
            rows.heads[*start..end]
                .iter()
                .filter(|head| head.who != ProcessKey::Nemesis)
        };
        if let Some(head) = heads().find(|head| head.time_ns().is_none()) {
            let what = "this row has no time: to merge files, give every row a time from one shared clock";
            return row_error(rows.unpack_row(head).at, what);
        }
        let times = || heads().filter_map(RowHeader::time_ns).map(i128::from);
        spans.extend(heads().next().zip(times().min().zip(times().max())));
    }

    let earliest_end = spans.iter().map(|(_, (_, last))| *last).min().unwrap_or(0);
    for (head, (first, last)) in spans {
        if first >= DATE_MIN && first > RATIO_MAX * earliest_end && first > PAUSE_MAX * (last - first) {
            let what = "the times in this file are far from those in another: to merge files, take all times from one \
                        shared clock, in one unit";
            return row_error(rows.unpack_row(head).at, what);
        }
    }
    Ok(())
}

/// Moves an invocation before the completions that came later by `:time`, though earlier by `:index`.
fn reconcile_index_and_time(rows: &mut Rows) -> Result<(), RowError> {
    // Completions that are later than all before them: position and time.
    let mut ends: Vec<(usize, i64)> = Vec::new();
    // The last completion of each client, before which its next operation cannot begin.
    let mut own: BTreeMap<ProcessKey, usize> = BTreeMap::new();
    let mut moved: Vec<(usize, usize)> = Vec::new();
    let heads = rows.heads.iter().enumerate();
    for (position, head) in heads.filter(|(_, head)| head.who != ProcessKey::Nemesis) {
        let time_ns = head.time_ns().unwrap_or(i64::MAX);
        if head.ending.is_some() {
            if ends.last().is_none_or(|(_, last)| *last < time_ns) {
                ends.push((position, time_ns));
            }
            own.insert(head.who, position);
            continue;
        }
        let Some(&(_, latest)) = ends.last().filter(|(_, latest)| *latest > time_ns) else {
            continue;
        };
        let (before, _) = ends[ends.partition_point(|(_, end)| *end <= time_ns)];
        if latest.saturating_sub(time_ns) > JITTER_NS {
            let end = rows.unpack_row(&rows.heads[before]).at.line;
            return row_error(
                rows.unpack_row(head).at,
                format!(
                    ":time and :index disagree about whether this operation started before the one on line {end} \
                     completed: remove the field that does not give the order of the whole history"
                ),
            );
        }
        let before = before.max(own.get(&head.who).map_or(0, |end| end + 1));
        if before < position {
            moved.push((position, before));
        }
    }
    if moved.is_empty() {
        return Ok(());
    }
    let mut keys: Vec<(usize, bool)> = (0..rows.heads.len()).map(|position| (position, true)).collect();
    for (position, before) in moved {
        keys[position] = (before, false);
    }
    let mut order: Vec<u32> = (0..rows.heads.len() as u32).collect();
    order.sort_by_key(|position| keys[*position as usize]);
    apply_permutation(rows, Some(order));
    Ok(())
}

fn sort_by_time(rows: &mut Rows, clients: &mut ClientNumbering) {
    // Rows without a process belong to one client.
    let of = |head: &RowHeader| match head.who {
        ProcessKey::Number(number) => Some(number),
        ProcessKey::Anonymous => Some(u32::MAX),
        ProcessKey::Name(_) | ProcessKey::Nemesis => None,
    };
    let (positions, marks): (Vec<u32>, Vec<TimedRow<'_>>) = (0..)
        .zip(&rows.heads)
        .filter_map(|(position, head)| {
            let mark = TimedRow {
                client: of(head)?,
                is_end: head.ending.is_some(),
                is_instant: false,
                time_ns: head.time_ns()?,
                function: rows.function(head),
            };
            Some((position, mark))
        })
        .unzip();
    let ordered = order_timed_rows(&marks, clients);
    drop(marks);
    for &(mark, client) in &ordered {
        let head = &mut rows.heads[positions[mark as usize] as usize];
        if head.who != ProcessKey::Anonymous || client != u32::MAX {
            head.who = ProcessKey::Number(client);
        }
    }
    // The other rows are merged by their own times.
    let mut order: Vec<u32> = ordered.iter().map(|(mark, _)| positions[*mark as usize]).collect();
    let mut last = i64::MIN;
    let mut others: Vec<(i64, u32)> = Vec::new();
    for (position, head) in (0..).zip(&rows.heads) {
        last = head.time_ns().unwrap_or(last);
        if of(head).is_none() || head.time_ns().is_none() {
            others.push((last, position));
        }
    }
    others.sort_by_key(|(time, _)| *time);
    if !others.is_empty() {
        let mut others = others.into_iter().peekable();
        let mut merged = Vec::with_capacity(rows.heads.len());
        for position in order {
            while let Some((_, other)) =
                others.next_if(|(time, _)| Some(*time) < rows.heads[position as usize].time_ns())
            {
                merged.push(other);
            }
            merged.push(position);
        }
        merged.extend(others.map(|(_, other)| other));
        order = merged;
    }
    apply_permutation(rows, Some(order));
}

/// Returns the order of rows with times, and the client of each. A client that begins an operation at the time at which
/// it ended another one continues as another process, since both may be in either order with other operations of that time.
pub(in super::super) fn order_timed_rows(marks: &[TimedRow<'_>], clients: &mut ClientNumbering) -> Vec<(u32, u32)> {
    let mut by_time: Vec<u32> = (0..marks.len() as u32).collect();
    by_time.sort_by_key(|position| marks[*position as usize].time_ns);
    // The completion of each invocation.
    let mut ends: Vec<u32> = vec![u32::MAX; marks.len()];
    let mut of_clients: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for position in by_time {
        of_clients
            .entry(marks[position as usize].client)
            .or_default()
            .push(position);
    }
    for positions in of_clients.values() {
        let same_time = |one: &u32, other: &u32| marks[*one as usize].time_ns == marks[*other as usize].time_ns;
        let mut open: Option<u32> = None;
        for group in positions.chunk_by(same_time) {
            let mut group = group.to_vec();
            while !group.is_empty() {
                // Rows with the same time have no order, so take the first one that fits.
                let fits = |position: &u32| {
                    let mark = &marks[*position as usize];
                    match open {
                        None => !mark.is_end,
                        Some(begun) => mark.is_end && mark.function == marks[begun as usize].function,
                    }
                };
                let position = group.remove(group.iter().position(fits).unwrap_or(0));
                if marks[position as usize].is_end {
                    if let Some(begun) = open.take() {
                        ends[begun as usize] = position;
                    }
                } else {
                    open = Some(position);
                }
            }
        }
    }
    // Only if a client's rows are sorted by time does the file give the order of those with the same time.
    of_clients.retain(|_, positions| !positions.is_sorted());
    let unsorted_clients = of_clients;
    let mut last_starts: BTreeMap<u32, i64> = BTreeMap::new();

    let mut order: Vec<u32> = (0..marks.len() as u32).collect();
    order.sort_by_key(|position| {
        let mark = &marks[*position as usize];
        (mark.time_ns, mark.is_end && !mark.is_instant)
    });
    let mut now: Vec<u32> = marks.iter().map(|mark| mark.client).collect();
    // The current number of each client, and the row until which it is busy.
    let mut busy: BTreeMap<u32, (u32, u32)> = BTreeMap::new();
    let mut is_over = vec![false; marks.len()];
    for &position in &order {
        let at = position as usize;
        let mark = &marks[position as usize];
        if mark.is_end {
            is_over[at] = true;
            continue;
        }
        let starts_later = last_starts.insert(mark.client, mark.time_ns) < Some(mark.time_ns);
        let who = match busy.get(&mark.client) {
            Some((who, end)) if *end != u32::MAX && !is_over[*end as usize] => match mark.client {
                u32::MAX => clients.allocate_number(),
                client if starts_later || !unsorted_clients.contains_key(&client) => {
                    clients.allocate_session_successor(*who)
                }
                client => clients.allocate_successor(client),
            },
            Some((who, _)) => *who,
            None => mark.client,
        };
        busy.insert(mark.client, (who, ends[at]));
        now[at] = who;
        if ends[at] != u32::MAX {
            now[ends[at] as usize] = who;
        }
    }
    order
        .into_iter()
        .map(|position| (position, now[position as usize]))
        .collect()
}
