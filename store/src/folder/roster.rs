//! The identity of a restored cluster.
//!
//! A restored cluster usually has the names, URLs and member IDs of the one that it replaces, and its members are
//! restored without talking to each other. Two facts tell it from every other cluster:
//!
//! - The *origin* is a hash of the restored state. It differs from that of a cluster that was restored from another
//!   snapshot, and a cluster that was never restored has no roster at all.
//! - The IDs of the founders' *directories* tell two restores of the same snapshot apart. A member begins with its own,
//!   and adds those that its peers know before it relies on a peer. Two majorities of the founders share a member. If
//!   they come from different restores, they know different directories of it, and so their rosters conflict.
//!
//! A member that has met no peer yet cannot know which restore of its snapshot it belongs to. It joins the first
//! cluster that contacts it and has not met another directory of this member, like any member that is restored late.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a member knows of the restore that created its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// A hash of the restored state and of the founders' IDs.
    pub(crate) origin: u64,
    /// The directory IDs of the founders, by member.
    pub(crate) directories: BTreeMap<u64, u64>,
}

impl Roster {
    /// Returns true if the two rosters describe different clusters.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        let differs = |(member, own): (&u64, &u64)| other.directories.get(member).is_some_and(|their| their != own);
        self.origin != other.origin || self.directories.iter().any(differs)
    }

    /// Returns true if `other` describes the same cluster, and adds nothing to this roster.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let is_known = |(member, their): (&u64, &u64)| self.directories.get(member) == Some(their);
        self.origin == other.origin && other.directories.iter().all(is_known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(origin: u64, directories: &[(u64, u64)]) -> Roster {
        let directories = directories.iter().copied().collect();
        Roster { origin, directories }
    }

    #[test]
    fn rosters_conflict_on_origin_or_shared_member() {
        let own = roster(7, &[(1, 10), (2, 20)]);
        for (other, conflicts, is_included) in [
            (roster(7, &[(2, 20)]), false, true),
            (roster(7, &[(3, 30)]), false, false),
            (roster(7, &[(2, 21), (3, 30)]), true, false),
            (roster(8, &[(2, 20)]), true, false),
        ] {
            assert_eq!(own.conflicts_with(&other), conflicts, "{other:?}");
            assert_eq!(other.conflicts_with(&own), conflicts, "{other:?}");
            assert_eq!(own.includes(&other), is_included, "{other:?}");
        }
    }
}
