//! The order of rows that are whole operations, with a start and an end time.
//!
//! A client's operations form a *session*, in which each follows the previous one, even if it starts in the clock tick
//! in which that one ended. Operations of different sessions that share a tick are concurrent.
//!
//! A sequence of events can express both rules for only one session per tick: its events go between the invocations and
//! the completions of all others. The others continue as new processes, which name their session in
//! [`SESSION_FIELD`](crate::operation::SESSION_FIELD).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::clients::ClientNumbering;
use super::rows::{ProcessKey, RowHeader, Rows};
use super::{RowError, row_error};
use crate::event::Ending;

/// Bits for the index of a row. More rows would not fit into memory.
const ROW_BITS: u32 = 31;

/// The times of an operation.
#[derive(Clone, Copy)]
struct Interval {
    /// The index of its invocation. Its completion, if it has one, is the next row.
    row: usize,
    start: i64,
    end: Option<i64>,
    is_ok: bool,
}

impl Interval {
    fn bounds(&self) -> (i64, i64) {
        (self.start, self.end.unwrap_or(i64::MAX))
    }
}

/// The place of an event among those of the same clock tick.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum OrderWithinTick {
    Invocations,
    OrderedSession,
    Completions,
}

/// Sorts the rows, and assigns them to processes.
pub(super) fn sort_and_assign_processes(rows: &mut Rows, clients: &mut ClientNumbering) -> Result<(), RowError> {
    let mut sessions = Vec::new();
    for (client, intervals) in intervals_by_client(rows)? {
        match client {
            ProcessKey::Number(client) => sessions.extend(split_into_sessions(client, intervals, clients)),
            _ => sessions.extend(
                intervals
                    .into_iter()
                    .map(|interval| (clients.allocate_number(), vec![interval])),
            ),
        }
    }
    // The result must not depend on the names of the clients.
    sessions.sort_by_key(|(_, intervals)| intervals[0].row);

    let part_of = |head: &RowHeader| {
        head.ending
            .map_or(OrderWithinTick::Invocations, |_| OrderWithinTick::Completions)
    };
    let mut places: Vec<(OrderWithinTick, usize)> = rows.heads.iter().map(part_of).zip(0..).collect();
    let mut tick_owners: BTreeMap<i64, u32> = BTreeMap::new();
    for (session, intervals) in sessions {
        for pair in intervals.windows(2).filter(|pair| pair[0].end == Some(pair[1].start)) {
            tick_owners.entry(pair[1].start).or_insert(session);
        }
        let owns = |tick: i64| tick_owners.get(&tick) == Some(&session);
        assign_processes(rows, (session, &intervals), &owns, clients);

        // The session's events take the ranks of its rows in turn, so a sorted file keeps its order within each tick.
        let events = || {
            intervals
                .iter()
                .flat_map(|one| (one.row..).zip([one.start].into_iter().chain(one.end)))
        };
        let mut ranks: Vec<usize> = events().map(|(row, _)| row).collect();
        ranks.sort_unstable();
        for ((row, tick), rank) in events().zip(ranks) {
            let part = if owns(tick) {
                OrderWithinTick::OrderedSession
            } else {
                places[row].0
            };
            places[row] = (part, rank);
        }
    }

    // One number for each row sorts several times as fast as looking its parts up: 64 bits of time, then the place.
    let sort_key = |(row, (part, rank)): (usize, (OrderWithinTick, usize))| {
        let time = rows.heads[row].time_ns().unwrap_or(i64::MIN);
        i128::from(time) << 64 | (part as i128) << (2 * ROW_BITS) | (rank as i128) << ROW_BITS | row as i128
    };
    let mut order: Vec<i128> = places.into_iter().enumerate().map(sort_key).collect();
    order.sort_unstable();
    rows.heads = order
        .iter()
        .map(|key| rows.heads[(key & ((1 << ROW_BITS) - 1)) as usize])
        .collect();
    Ok(())
}

/// Returns the operations of each client, in the order of their indexes or else of the file.
fn intervals_by_client(rows: &Rows) -> Result<BTreeMap<ProcessKey, Vec<Interval>>, RowError> {
    let mut by_client: BTreeMap<ProcessKey, Vec<Interval>> = BTreeMap::new();
    for (row, head) in rows.heads.iter().enumerate() {
        if head.ending.is_some() || head.who == ProcessKey::Nemesis {
            continue;
        }

        let completion = rows
            .heads
            .get(row + 1)
            .filter(|next| next.ending.is_some() && next.who == head.who);
        let start = head.time_ns().unwrap_or(i64::MIN);
        let end = completion.and_then(RowHeader::time_ns);
        if end.is_some_and(|end| end < start) {
            return row_error(rows.unpack_row(head).at, "the operation ends before it starts");
        }
        let is_ok = completion.is_some_and(|completion| completion.ending == Some(Ending::Ok));
        by_client
            .entry(head.who)
            .or_default()
            .push(Interval { row, start, end, is_ok });
    }

    if rows.heads.iter().any(|head| head.index().is_some()) {
        for intervals in by_client.values_mut() {
            intervals.sort_by_key(|interval| rows.heads[interval.row].index());
        }
    }
    Ok(by_client)
}

/// Returns a client's sessions with their numbers. It has several only if its operations overlap.
fn split_into_sessions(
    client: u32,
    mut intervals: Vec<Interval>,
    clients: &mut ClientNumbering,
) -> BTreeMap<u32, Vec<Interval>> {
    let is_listed_in_order = intervals
        .iter()
        .filter(|one| one.is_ok)
        .is_sorted_by_key(|one| one.start);
    intervals.sort_by_key(Interval::bounds);

    // Equal times prove no order if the client sends requests concurrently.
    let successful = intervals.iter().filter(|one| one.is_ok);
    let is_sequential = successful.is_sorted_by(|one, next| one.end <= Some(next.start));
    let follows = |(start, end): (i64, i64), next: &Interval| {
        let is_order_known = is_sequential && (is_listed_in_order || (start, end) != next.bounds());
        end < next.start || end == next.start && is_order_known
    };

    let mut sessions: BTreeMap<u32, Vec<Interval>> = BTreeMap::new();
    let mut session = client;
    // Only a successful operation is known to precede the later ones.
    let mut previous: Option<(i64, i64)> = None;
    // The client's other sessions, by the end of their last operation.
    let mut others: BTreeSet<(i64, u32)> = BTreeSet::new();
    for interval in intervals {
        if let Some((_, end)) = previous.take_if(|previous| !follows(*previous, &interval)) {
            clients.overlaps += 1;
            others.insert((end, session));
            let idle = others.range(..(interval.start, 0)).next_back().copied();
            let idle = idle.and_then(|idle| others.take(&idle));
            session = idle.map_or_else(|| clients.allocate_successor(client), |(_, idle)| idle);
        }
        if interval.is_ok {
            previous = Some(interval.bounds());
        }
        sessions.entry(session).or_default().push(interval);
    }
    sessions
}

/// Gives each operation of a session a process that is idle when it starts. `owns` returns true for the ticks in which
/// the session's events keep their order.
fn assign_processes(
    rows: &mut Rows,
    (session, intervals): (u32, &[Interval]),
    owns: &dyn Fn(i64) -> bool,
    clients: &mut ClientNumbering,
) {
    let mut idle = BinaryHeap::from([Reverse(session)]);
    let mut busy: BinaryHeap<Reverse<(i64, u32)>> = BinaryHeap::new();
    for interval in intervals {
        while let Some(&Reverse((end, process))) = busy.peek()
            && (end < interval.start || end == interval.start && owns(end))
        {
            busy.pop();
            idle.push(Reverse(process));
        }

        let Reverse(process) = idle
            .pop()
            .unwrap_or_else(|| Reverse(clients.allocate_session_successor(session)));
        rows.heads[interval.row].who = ProcessKey::Number(process);
        if let Some(end) = interval.end {
            rows.heads[interval.row + 1].who = ProcessKey::Number(process);
            busy.push(Reverse((end, process)));
        }
    }
}
