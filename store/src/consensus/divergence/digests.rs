//! Digests of a member's state after each of the last entries, so that members can be compared while they take writes.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::kv::Kv;

/// Number of marks kept: members further apart than this many entries are compared once they have caught up.
const DIGESTS_MAX: usize = 1_024;

/// The state after an entry. The digest covers every change ever made, so no other field needs to be stored elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct StateDigest {
    /// The entry's index.
    pub index: u64,
    pub revision: i64,
    compacted: i64,
    digest: u128,
}

/// The marks of the last entries, by index and without gaps.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct RecentDigests(VecDeque<StateDigest>);

impl RecentDigests {
    /// Adds the state after the next entry.
    pub(crate) fn push(&mut self, index: u64, kv: &Kv) {
        if self.0.len() == DIGESTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(StateDigest {
            index,
            revision: kv.revision().0,
            compacted: kv.compacted(),
            digest: kv.digest(),
        });
    }

    /// Returns the mark of an entry, or `None` if the entry is too old or not applied.
    pub(crate) fn digest_at(&self, index: u64) -> Option<StateDigest> {
        let first = self.0.front()?.index;
        self.0.get(usize::try_from(index.checked_sub(first)?).ok()?).copied()
    }

    pub(crate) fn newest(&self) -> Option<StateDigest> {
        self.0.back().copied()
    }

    /// Returns the mark here of the first entry where `theirs` differs, and whether the one before is known to be
    /// equal.
    pub(crate) fn first_difference(&self, theirs: &[StateDigest]) -> Option<(StateDigest, bool)> {
        let mut agreed = false;
        for their in theirs {
            match self.digest_at(their.index) {
                Some(own) if own != *their => return Some((own, agreed)),
                own => agreed = own.is_some(),
            }
        }
        None
    }

    pub(crate) fn all(&self) -> Vec<StateDigest> {
        self.0.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_proto::etcdserverpb::PutRequest;
    use tribunal_proto::peer::{Command, command::Request};

    use super::*;

    fn digests(values: &[&'static str]) -> RecentDigests {
        let mut kv = Kv::new();
        let mut digests = RecentDigests::default();
        for (index, value) in values.iter().enumerate() {
            kv.apply(&Command {
                operation: 0,
                request: Some(Request::Put(PutRequest {
                    key: "k".into(),
                    value: (*value).into(),
                    ..PutRequest::default()
                })),
                ..Command::default()
            });
            digests.push(7 + index as u64, &kv);
        }
        digests
    }

    #[test]
    fn finds_first_differing_digest() {
        let own = digests(&["a", "b", "c", "d"]);
        let other = digests(&["a", "b", "x", "d"]);
        assert_eq!(own.first_difference(&own.all()), None);
        let (first, agreed) = own.first_difference(&other.all()).expect("they differ");
        assert_eq!((first.index, first.revision, agreed), (9, 4, true));
        let (first, agreed) = own.first_difference(&other.all()[3..]).expect("they still differ");
        assert_eq!((first.index, agreed), (10, false));
        assert_eq!(own.digest_at(6), None);
        assert_eq!(own.digest_at(11), None);
    }

    #[test]
    fn oldest_digests_are_evicted_at_capacity() {
        let many = digests(&vec!["v"; DIGESTS_MAX + 5]);
        assert_eq!((many.digest_at(11), many.digest_at(12).is_some()), (None, true));
        assert_eq!(many.newest().map(|mark| mark.index), Some(11 + DIGESTS_MAX as u64));
    }
}
