//! Check whether permissions cover the keys of a request; several of them may cover a range together.

use std::borrow::Cow;

use crate::kv::KeyRange;

/// Returns true if the granted ranges cover every key of the wanted one. An empty range is covered if its first key is.
pub(super) fn is_covered<'a>(wanted: KeyRange<'a>, mut granted: impl Iterator<Item = KeyRange<'a>>) -> bool {
    let (first, end) = range_bounds(wanted);
    if let KeyRange::One(key) = wanted {
        return granted.any(|range| range.contains(key));
    }
    let mut granted: Vec<_> = granted.map(range_bounds).collect();
    granted.sort_unstable();
    let mut reached = Some(Cow::Borrowed(first));
    let mut is_begun = false;
    for (from, to) in granted {
        let Some(at) = &reached else { break };
        if from > &at[..] {
            break;
        }
        if to.as_ref().is_none_or(|to| to > at) {
            reached = to;
            is_begun = true;
        }
    }
    is_begun
        && match (reached, end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(reached), Some(end)) => reached >= end,
        }
}

/// Returns the first key and the exclusive end of a range, which is `None` if the range is unbounded.
fn range_bounds(range: KeyRange<'_>) -> (&[u8], Option<Cow<'_, [u8]>>) {
    match range {
        KeyRange::One(key) => (key, Some([key, &[0]].concat().into())),
        KeyRange::From(first) => (first, None),
        KeyRange::Between(first, end) => (first, Some(end.into())),
    }
}
