//! Finds the writers of a key in the causal past of its readers, with vector clocks.
//!
//! A clock with an entry for every session is too wide when clients time out, since each timeout starts a new session.
//! But few writers are in question. A writer that the order already puts before the source of a read gives an edge that
//! agrees with the order, and such edges cannot form a cycle alone. So a writer needs an entry only while a read of an
//! older version is still to come, and sessions take turns in the columns of the clock.

use std::ops::{ControlFlow, Range};

use itertools::Itertools;

use super::super::accesses::INITIAL;
use super::super::groups::GroupedItems;
use super::{TopologicalRanks, VisibilityRelation, VisibleWrite, Visitor};

/// Visits enough visible writes to close every cycle that all of them together would close.
pub(super) fn visit_visible_writes(
    visibility: &VisibilityRelation<'_>,
    ranks: &TopologicalRanks,
    visit: &mut Visitor<'_>,
) -> ControlFlow<VisibleWrite> {
    let accesses = visibility.accesses;
    let writers = GroupedItems::new(accesses.key_count(), || {
        let ranked = (1..).zip(&ranks.order);
        ranked.flat_map(|(rank, node)| accesses.writes(*node).iter().map(move |key| (*key, rank)))
    });
    // First, the edges that contradict the order. By rank: the highest rank from which one leads to it.
    let mut back_from = vec![0; ranks.order.len() + 1];
    VectorClockPass::new(visibility, ranks, &writers, Some).run(&mut |one| {
        let highest = &mut back_from[ranks.rank_of(one.source) as usize];
        *highest = ranks.rank_of(one.writer).max(*highest);
        visit(one)
    })?;
    // A cycle must go back over every position that it spans, so it lies within one stretch of the order that such
    // edges cover without a gap. Only there do the edges that agree with the order matter.
    let mut floors = Vec::with_capacity(back_from.len());
    let mut stretch = 0..0;
    for (rank, highest) in (0..).zip(back_from) {
        if highest > 0 {
            let start = if stretch.contains(&rank) { stretch.start } else { rank };
            stretch = start..stretch.end.max(highest + 1);
        }
        floors.push(stretch.contains(&rank).then(|| stretch.start - 1));
    }
    if stretch.is_empty() {
        return ControlFlow::Continue(());
    }
    let mut visit_forward = |one: VisibleWrite| match ranks.rank_of(one.writer) < ranks.rank_of(one.source) {
        true => visit(one),
        false => ControlFlow::Continue(()),
    };
    VectorClockPass::new(visibility, ranks, &writers, |source| floors[source as usize]).run(&mut visit_forward)
}

/// A read for which the visible writers with a rank above `floor` are sought.
struct VisibilityQuery {
    reader: u32,
    key: u32,
    source: u32,
    floor: u32,
}

/// The writers of one key in one column, as a range of [`VectorClockPass::column_writers`].
#[derive(Clone, Copy, Default)]
struct ColumnWriterRange {
    column: u32,
    begin: u32,
    end: u32,
}

/// The queries of one pass, and the writers that they concern.
///
/// A clock holds, for each column, the highest rank of a visible writer in it. A column passes to another session only
/// after the last query about its writers, so whoever sees a later writer in it has seen the one in question.
struct VectorClockPass<'a> {
    visibility: &'a VisibilityRelation<'a>,
    ranks: &'a TopologicalRanks,
    /// In the order of their readers.
    queries: Vec<VisibilityQuery>,
    /// By node: its column, if a query concerns it.
    columns: Vec<Option<u32>>,
    column_count: usize,
    /// By key: its writers in each column, sorted by column.
    runs: GroupedItems<ColumnWriterRange>,
    /// The ranks of writers, sorted by key, column and rank.
    column_writers: Vec<u32>,
}

impl<'a> VectorClockPass<'a> {
    /// Prepares a pass. `writers` has their ranks by key, and `floor_of` maps the rank of a read's source to the floor
    /// of its query.
    fn new(
        visibility: &'a VisibilityRelation<'a>,
        ranks: &'a TopologicalRanks,
        writers: &GroupedItems<u32>,
        floor_of: impl Fn(u32) -> Option<u32>,
    ) -> Self {
        let accesses = visibility.accesses;
        // By write, in the order of `writers`: the rank of the last reader for which it is the first above the floor.
        let mut queries = Vec::new();
        let mut last_readers = vec![0; accesses.version_count()];
        for (rank, &reader) in (1..).zip(&ranks.order) {
            for &(key, source) in accesses.reads(reader) {
                let Some(floor) = floor_of(ranks.rank_of(source)) else {
                    continue;
                };
                let first = writers.get(key).partition_point(|writer| *writer <= floor);
                if writers.get(key).get(first).is_some_and(|writer| *writer < rank) {
                    last_readers[writers.offset(key) + first] = rank;
                    queries.push(VisibilityQuery {
                        reader,
                        key,
                        source,
                        floor,
                    });
                }
            }
        }
        let mut needed_until = vec![0; ranks.order.len() + 1];
        let mut writes = Vec::new();
        for key in 0..writers.len() as u32 {
            let mut until = 0;
            for (&writer, &reader) in writers.get(key).iter().zip(&last_readers[writers.offset(key)..]) {
                until = reader.max(until);
                if until > writer {
                    needed_until[writer as usize] = until.max(needed_until[writer as usize]);
                    writes.push((key, 0, writer));
                }
            }
        }
        let (columns, column_count) = assign_columns(visibility, ranks, &needed_until);
        for (_, column, writer) in &mut writes {
            *column = columns[ranks.node_at_rank(*writer) as usize].expect("a writer that is needed has a column");
        }
        for of_key in writes.chunk_by_mut(|one, other| one.0 == other.0) {
            of_key.sort_unstable();
        }
        let runs = GroupedItems::new(accesses.key_count(), || {
            let runs = writes.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1));
            runs.scan(0, |next, run| {
                let (key, column, _) = run[0];
                let begin = *next;
                *next += run.len() as u32;
                Some((
                    key,
                    ColumnWriterRange {
                        column,
                        begin,
                        end: *next,
                    },
                ))
            })
        });
        Self {
            visibility,
            ranks,
            queries,
            columns,
            column_count,
            runs,
            column_writers: writes.into_iter().map(|(.., writer)| writer).collect(),
        }
    }

    /// Answers all queries, for as many columns at a time as fit into memory.
    fn run(&self, visit: &mut Visitor<'_>) -> ControlFlow<VisibleWrite> {
        let versions = self.visibility.previous_writers.map_or(0, <[u32]>::len);
        let rows = self.ranks.order.len() + versions;
        let width_max = (self.visibility.clock_entries_max / rows.max(1)).max(1);
        let mut entries = vec![0; rows * width_max.min(self.column_count)];
        for first in (0..self.column_count).step_by(width_max) {
            let columns = first..self.column_count.min(first + width_max);
            self.run_columns(
                VectorClocks {
                    entries: &mut entries,
                    columns,
                },
                visit,
            )?;
        }
        ControlFlow::Continue(())
    }

    /// Computes a clock for each transaction, and for each version of a list, since its readers see all its writers.
    fn run_columns(&self, mut clocks: VectorClocks<'_>, visit: &mut Visitor<'_>) -> ControlFlow<VisibleWrite> {
        let VisibilityRelation {
            accesses,
            previous_writers,
            session_before,
            ..
        } = self.visibility;
        let row_of_version = |version: u32| accesses.nodes().end + version;
        let row_shown_by = |(key, source): (u32, u32)| match previous_writers {
            _ if source == INITIAL => None,
            Some(_) => accesses.version(key, source).map(row_of_version),
            None => Some(source),
        };
        let mut queries = self.queries.iter().peekable();
        let mut candidates = Vec::new();
        for (rank, &node) in (1..).zip(&self.ranks.order) {
            let sources = accesses.reads(node).iter().copied().filter_map(row_shown_by);
            clocks.join(node, sources.chain(session_before[node as usize]));
            for query in queries.peeking_take_while(|query| query.reader == node) {
                self.answer_query(query, &clocks, &mut candidates);
                let VisibilityQuery {
                    reader, key, source, ..
                } = *query;
                for &(rank, _) in &candidates {
                    visit(VisibleWrite {
                        reader,
                        key,
                        source,
                        writer: self.ranks.node_at_rank(rank),
                    })?;
                }
            }
            if let Some(column) = self.columns[node as usize] {
                clocks.set(node, column, rank);
            }
            let Some(previous_writers) = previous_writers else {
                continue;
            };
            for (version, key) in accesses.written_versions(node) {
                let before = row_shown_by((key, previous_writers[version as usize]));
                clocks.join(row_of_version(version), before.into_iter().chain([node]));
            }
        }
        ControlFlow::Continue(())
    }

    /// Collects the rank and the column of each writer that a query asks for. It leaves out those that the source or
    /// another of them has seen, since their edges follow from the rest.
    fn answer_query(&self, query: &VisibilityQuery, clocks: &VectorClocks<'_>, writers: &mut Vec<(u32, u32)>) {
        writers.clear();
        let runs = self.runs.get(query.key);
        let index = |column: usize| runs.partition_point(|run| (run.column as usize) < column);
        for run in &runs[index(clocks.columns.start)..index(clocks.columns.end)] {
            let seen_by_source = match query.source {
                INITIAL => 0,
                source => clocks.get(source, run.column),
            };
            let floor = query.floor.max(seen_by_source);
            let visible = clocks.get(query.reader, run.column);
            if visible > floor {
                let ranks = &self.column_writers[run.begin as usize..run.end as usize];
                let last = ranks[..ranks.partition_point(|rank| *rank <= visible)].last();
                writers.extend(last.filter(|last| **last > floor).map(|last| (*last, run.column)));
            }
        }
        writers.sort_unstable_by(|one, other| other.cmp(one));
        let mut kept = 0;
        for at in 0..writers.len() {
            let (rank, column) = writers[at];
            let has_seen = |(later, _): &(u32, u32)| clocks.get(self.ranks.node_at_rank(*later), column) >= rank;
            if !writers[..kept].iter().any(has_seen) {
                writers.swap(kept, at);
                kept += 1;
            }
        }
        writers.truncate(kept);
    }
}

/// Gives a column to each transaction that is needed until a later rank. Returns the columns and their number.
fn assign_columns(
    visibility: &VisibilityRelation<'_>,
    ranks: &TopologicalRanks,
    needed_until: &[u32],
) -> (Vec<Option<u32>>, usize) {
    let mut columns = vec![None; ranks.order.len()];
    // By column: its last writer, and the rank until which any of its writers is needed.
    let mut tenants: Vec<(u32, u32)> = Vec::new();
    // By node: the last transaction of its session, up to itself, that has a column.
    let mut last_in_session: Vec<Option<u32>> = vec![None; ranks.order.len()];
    for (rank, &node) in (1..).zip(&ranks.order) {
        let before = visibility.session_before[node as usize].and_then(|before| last_in_session[before as usize]);
        let until = needed_until[rank as usize];
        last_in_session[node as usize] = if until == 0 { before } else { Some(node) };
        if until == 0 {
            continue;
        }
        let own = before
            .and_then(|before| columns[before as usize].filter(|column: &u32| tenants[*column as usize].0 == before));
        let free = || tenants.iter().position(|(_, until)| *until <= rank);
        let column = own.map(|own| own as usize).or_else(free).unwrap_or(tenants.len());
        match tenants.get_mut(column) {
            Some(tenant) => *tenant = (node, until.max(tenant.1)),
            None => tenants.push((node, until)),
        }
        columns[node as usize] = Some(column as u32);
    }
    (columns, tenants.len())
}

/// Some columns of all vector clocks.
struct VectorClocks<'a> {
    entries: &'a mut [u32],
    columns: Range<usize>,
}

impl VectorClocks<'_> {
    fn row_range(&self, row: u32) -> Range<usize> {
        row as usize * self.columns.len()..(row as usize + 1) * self.columns.len()
    }

    fn get(&self, row: u32, column: u32) -> u32 {
        self.entries[self.row_range(row).start + column as usize - self.columns.start]
    }

    /// Sets an entry, if its column is one of these.
    fn set(&mut self, row: u32, column: u32, rank: u32) {
        if self.columns.contains(&(column as usize)) {
            self.entries[self.row_range(row).start + column as usize - self.columns.start] = rank;
        }
    }

    /// Sets a row to the maximum of other rows.
    fn join(&mut self, row: u32, others: impl Iterator<Item = u32>) {
        let row = self.row_range(row);
        self.entries[row.clone()].fill(0);
        for other in others {
            let rows = [row.clone(), self.row_range(other)];
            let [own, other] = self
                .entries
                .get_disjoint_mut(rows)
                .expect("no transaction precedes itself");
            own.iter_mut()
                .zip(other)
                .for_each(|(own, other)| *own = (*own).max(*other));
        }
    }
}
