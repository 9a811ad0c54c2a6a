//! The log of a node as its events describe it: the term of every entry, and the chain at the end of each batch.

use std::collections::VecDeque;

use super::{Chain, Position};
use crate::id::{LogIndex, Term};

/// Number of batch ends that are remembered; older ones were committed long ago.
const POINTS_MAX: usize = 1024;

/// The entries that a node reported as durable or recovered.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// Runs of entries of one term, in order. Entries between two runs are not known.
    runs: Vec<TermRun>,
    points: VecDeque<Position>,
    last: Option<LogIndex>,
    purged: Option<LogIndex>,
}

#[derive(Clone, Copy, Debug)]
struct TermRun {
    from: LogIndex,
    to: LogIndex,
    term: Term,
}

impl Log {
    /// Returns the last entry.
    pub fn last(&self) -> Option<LogIndex> {
        self.last
    }

    /// Returns the index after the last entry.
    pub fn next(&self) -> LogIndex {
        LogIndex(self.last.map_or(0, |last| last.0 + 1))
    }

    /// Returns the term of the last entry; 0 if there is none.
    pub fn last_term(&self) -> Term {
        self.last.and_then(|last| self.term_ever(last)).unwrap_or_default()
    }

    /// Returns the term of an entry, if it is known and the entry was not purged.
    pub fn term(&self, index: LogIndex) -> Option<Term> {
        self.term_ever(index).filter(|_| Some(index) > self.purged)
    }

    /// Returns the term of an entry, if it is known, even if the entry was purged since.
    pub fn term_ever(&self, index: LogIndex) -> Option<Term> {
        let at = self.runs.partition_point(|run| run.to < index);
        let run = self.runs.get(at)?;
        (run.from <= index).then_some(run.term)
    }

    /// Returns the chain up to an entry, if it is known.
    pub fn chain(&self, index: LogIndex) -> Option<Chain> {
        let at = self.points.partition_point(|point| point.index < index);
        let point = self.points.get(at)?;
        (point.index == index).then_some(point.chain)
    }

    /// Adds entries `from` to `end`, all of one term.
    pub fn extend(&mut self, from: LogIndex, end: Position) {
        self.cut(from.0.checked_sub(1).map(LogIndex));
        match self.runs.last_mut() {
            Some(run) if run.term == end.term && run.to.0 + 1 == from.0 => run.to = end.index,
            _ => self.runs.push(TermRun {
                from,
                to: end.index,
                term: end.term,
            }),
        }
        self.points.push_back(end);
        if self.points.len() > POINTS_MAX {
            self.points.pop_front();
        }
        self.last = Some(end.index);
    }

    /// Removes everything after an entry.
    pub fn cut(&mut self, after: Option<LogIndex>) {
        let goes = |index: LogIndex| after.is_none_or(|after| index > after);
        self.runs.truncate(self.runs.partition_point(|run| !goes(run.from)));
        if let (Some(run), Some(after)) = (self.runs.last_mut(), after) {
            run.to = run.to.min(after);
        }
        while self.points.back().is_some_and(|point| goes(point.index)) {
            self.points.pop_back();
        }
        self.last = self.last.and_then(|last| if goes(last) { after } else { Some(last) });
        self.purged = self.purged.min(after);
    }

    /// Removes everything up to an entry; the log may start after one that it never held.
    pub fn purge(&mut self, upto: Position) {
        while self.points.front().is_some_and(|point| point.index < upto.index) {
            self.points.pop_front();
        }
        if self.last.is_none_or(|last| last <= upto.index) {
            self.extend(upto.index, upto);
        }
        self.purged = Some(upto.index);
    }

    /// Replaces the log by the one that a node recovered, which ends with `last`. Unknown entries stay unknown.
    pub fn recover(&mut self, last: Option<Position>) {
        let Some(last) = last else {
            *self = Self::default();
            return;
        };
        self.cut(Some(last.index));
        if self.last != Some(last.index) || self.term(last.index).is_some_and(|term| term != last.term) {
            self.extend(last.index, last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_position(index: u64, term: u64) -> Position {
        Position {
            index: LogIndex(index),
            term: Term(term),
            chain: Chain(u128::from(index * 100 + term)),
        }
    }

    #[test]
    fn term_is_unknown_in_log_gaps() {
        let mut log = Log::default();
        log.extend(LogIndex(0), log_position(4, 1));
        log.extend(LogIndex(5), log_position(7, 2));
        assert_eq!(log.term(LogIndex(4)), Some(Term(1)));
        assert_eq!(log.term(LogIndex(5)), Some(Term(2)));
        assert_eq!(log.chain(LogIndex(7)), Some(Chain(702)));
        assert_eq!(log.chain(LogIndex(6)), None);
        log.cut(Some(LogIndex(5)));
        assert_eq!((log.last(), log.term(LogIndex(6))), (Some(LogIndex(5)), None));
        log.recover(Some(log_position(9, 3)));
        assert_eq!((log.last(), log.term(LogIndex(8))), (Some(LogIndex(9)), None));
        assert_eq!(log.term(LogIndex(9)), Some(Term(3)));
        log.purge(log_position(5, 2));
        assert_eq!((log.term(LogIndex(5)), log.term(LogIndex(9))), (None, Some(Term(3))));
        log.purge(log_position(20, 4));
        assert_eq!(
            (log.last(), log.chain(LogIndex(20))),
            (Some(LogIndex(20)), Some(Chain(2004)))
        );
        log.cut(None);
        assert_eq!(log.last(), None);
    }
}
