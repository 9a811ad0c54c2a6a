//! The evidence and the callbacks that the writer holds back until a batch is durable.

use tribunal_history::{Evidence, Term};

use super::{DurableCallback, Position, WalError};
use crate::points::{self, Point};

/// The effects of a batch, reported once it is durable.
#[derive(Default)]
pub(super) struct BatchEffects {
    pub evidence: Vec<Evidence>,
    pub callbacks: Vec<DurableCallback>,
    pub purged: bool,
    /// True if a request needs the watermark to be durable too.
    pub syncs_watermark: bool,
    pub kind: BatchKind,
}

/// The kind of a batch. A batch with mixed requests takes the kind that is declared last.
///
/// The kind selects the fault points and planted defects that apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BatchKind {
    /// The batch holds only entries and commit points.
    #[default]
    Entries,
    Flush,
    Purge,
    Vote,
    Truncate,
}

impl BatchKind {
    /// Returns the fault points before and after the sync.
    pub(super) fn fault_points(self) -> (Point, Option<Point>) {
        match self {
            Self::Entries | Self::Flush => (points::APPEND_BEFORE_SYNC, Some(points::APPEND_AFTER_SYNC)),
            Self::Purge => (points::PURGE_BEFORE_SYNC, None),
            Self::Vote => (points::VOTE_BEFORE_SYNC, Some(points::VOTE_AFTER_SYNC)),
            Self::Truncate => (points::TRUNCATE_BEFORE_SYNC, Some(points::TRUNCATE_AFTER_SYNC)),
        }
    }
}

impl BatchEffects {
    pub(super) fn fail_callbacks(self, error: &WalError) {
        for done in self.callbacks {
            done(Err(error.clone()));
        }
    }
}

/// Adds an entry to the evidence of a batch. Successive entries of one term under one vote are merged into one event,
/// so that the term of every entry is known.
pub(super) fn push_persist_evidence(evidence: &mut Vec<Evidence>, position: Position, under: Term) {
    let Position { index, term, chain } = position;
    if let Some(Evidence::Persist {
        to,
        term: last_term,
        chain: last_chain,
        under: before,
        ..
    }) = evidence.last_mut()
        && (*before, *last_term) == (under, term)
        && to.0 + 1 == index.0
    {
        *to = index;
        *last_chain = chain;
        return;
    }
    evidence.push(Evidence::Persist {
        from: index,
        to: index,
        term,
        chain,
        under,
    });
}
