//! Consistent views of a state that keeps changing.
//!
//! The state keeps every version since the last compaction, so a revision is already a consistent view. A [`View`] only
//! has to prevent a later compaction from freeing the versions that it reads. Taking one costs a reference count.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Kv;

/// The state at one moment. Its versions stay in memory until the view is dropped.
pub(crate) struct View {
    /// The newest revision at that moment.
    pub(super) revision: i64,
    /// The oldest readable revision at that moment.
    pub(super) compacted: i64,
    pin: Arc<()>,
}

/// The open views of a state. They are not part of its value: clones have none, and comparisons ignore them.
#[derive(Debug, Default)]
pub(super) struct OpenViews {
    /// Shared by the views that were taken since the last compaction.
    current: Arc<()>,
    /// The same for earlier compacted revisions, the oldest first.
    earlier: VecDeque<(i64, Arc<()>)>,
}

impl OpenViews {
    /// Records that a compaction moves on from revision `compacted`.
    pub(crate) fn record_compaction(&mut self, compacted: i64) {
        if Arc::strong_count(&self.current) > 1 {
            self.earlier.push_back((compacted, std::mem::take(&mut self.current)));
        }
    }

    /// Returns the oldest revision that a view from before the last compaction may still read.
    pub(crate) fn oldest_pinned_revision(&mut self) -> Option<i64> {
        self.earlier.retain(|(_, pin)| Arc::strong_count(pin) > 1);
        self.earlier.front().map(|(compacted, _)| *compacted)
    }
}

impl Clone for OpenViews {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for OpenViews {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Kv {
    /// Takes a view of the newest revision.
    pub(crate) fn view(&self) -> View {
        View {
            revision: self.revision,
            compacted: self.compacted,
            pin: Arc::clone(&self.views.current),
        }
    }

    /// Returns true if `view` was taken of this state, and not of one that this state has replaced.
    pub(crate) fn owns_view(&self, view: &View) -> bool {
        let earlier = self.views.earlier.iter().map(|(_, pin)| pin);
        let mut pins = std::iter::once(&self.views.current).chain(earlier);
        pins.any(|pin| Arc::ptr_eq(pin, &view.pin))
    }
}
