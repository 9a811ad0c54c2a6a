//! Decides whether the output of `list` proves a member change.
//!
//! A proof lets Tribunal delete a node's data, so absence alone is none: the list may be empty, use other names, or
//! come from a follower that has not applied the previous change yet.

use std::collections::BTreeMap;

use tribunal_history::NodeId;

/// The words by which a store may call the node that changes, and each of the other members.
pub(super) type Naming = BTreeMap<NodeId, Vec<String>>;

/// Returns whether the list from `source` has `node`, or `None` if no naming finds the other members in it. A node may
/// list only its peers.
pub(super) fn is_listed(list: &str, source: NodeId, node: NodeId, namings: &[Naming]) -> Option<bool> {
    namings.iter().find_map(|naming| {
        let has = |member: &NodeId| naming[member].iter().any(|word| has_word(list, word));
        let mut others = naming.keys().filter(|member| ![source, node].contains(member));
        (others.all(has) && naming.keys().any(has)).then(|| has(&node))
    })
}

/// Returns true if `word` occurs in `text`, and not as a part of a longer name, number or IP address.
fn has_word(text: &str, word: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    text.match_indices(word).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + word.len()..];
        let is_in_address = word.chars().all(is_digit)
            && (before.strip_suffix('.').is_some_and(|rest| rest.ends_with(is_digit))
                || after.strip_prefix('.').is_some_and(|rest| rest.starts_with(is_digit)));
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric) && !is_in_address
    })
}

/// For each member whose list was understood, whether it shows the change.
pub(super) type Lists = BTreeMap<NodeId, bool>;

/// What the lists have shown since before a change was requested.
#[derive(Debug)]
pub(super) struct ListHistory {
    node: NodeId,
    /// True for a member that has listed the state before the change, and false for one that showed the change too early.
    is_current: BTreeMap<NodeId, bool>,
}

impl ListHistory {
    /// Returns `None` if none of the lists from before the request could change.
    pub(super) fn begin(node: NodeId, lists: &Lists) -> Option<Self> {
        let is_current = BTreeMap::from_iter(lists.iter().map(|(member, has_changed)| (*member, !has_changed)));
        is_current.values().any(|one| *one).then_some(Self { node, is_current })
    }

    /// Returns true if these lists prove the change. Unless the store `has_accepted` the request, they must outnumber
    /// the unchanged ones, since a leader may list a change that never commits.
    pub(super) fn proves_change(&mut self, lists: &Lists, has_accepted: bool, leader: Option<NodeId>) -> bool {
        let mut changed = 0;
        let mut unchanged = 0;
        for (&member, &has_changed) in lists {
            if has_changed {
                // A store may list its members only on the leader, which a removal can replace.
                let is_trusted = has_accepted || leader == Some(member);
                changed += u32::from(self.is_current.get(&member).copied().unwrap_or(is_trusted));
            } else {
                self.is_current.insert(member, true);

                // A removed node may never learn of its removal.
                unchanged += u32::from(member != self.node && !has_accepted);
            }
        }
        changed > unchanged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lists(shown: &[(u16, bool)]) -> Lists {
        shown.iter().map(|(node, has)| (NodeId(*node), *has)).collect()
    }

    #[test]
    fn member_lookup_matches_only_whole_words() {
        let list = "8e9e05c5, started, n12, http://127.0.0.1:23801\n{\"name\":\"n2\"} server.3=host";
        for (word, expected) in [
            ("n2", true),
            ("n1", false),
            ("127.0.0.1:23801", true),
            ("127.0.0.1:2380", false),
            ("1", false),
            ("3", true),
        ] {
            assert_eq!(has_word(list, word), expected, "{word}");
        }
    }

    #[test]
    fn list_is_understood_only_if_it_names_the_other_members() {
        let naming = |prefix: &str| -> Naming {
            (1..=3)
                .map(|number| (NodeId(number), vec![format!("{prefix}{number}")]))
                .collect()
        };
        let namings = [naming("n"), naming("node")];
        for (list, expected) in [
            ("n1 n2 n3", Some(true)),
            ("n1 n3", Some(false)),
            ("n3", Some(false)),
            ("node1 node2 node3", Some(true)),
            ("node1 node3", Some(false)),
            ("n1", None),
            ("a b c", None),
            ("", None),
        ] {
            assert_eq!(is_listed(list, NodeId(1), NodeId(2), &namings), expected, "{list}");
        }
    }

    #[test]
    fn list_that_showed_the_change_before_the_request_proves_nothing() {
        assert!(ListHistory::begin(NodeId(1), &lists(&[(2, true), (3, true)])).is_none());
        assert!(ListHistory::begin(NodeId(1), &lists(&[])).is_none());

        let before = lists(&[(2, false), (3, true)]);
        let mut history = ListHistory::begin(NodeId(1), &before).expect("n2 is current");
        assert!(!history.proves_change(&before, true, None));
        assert!(!history.proves_change(&lists(&[(3, true)]), false, Some(NodeId(3))));

        // n3 has caught up with the previous change, so its next list counts.
        assert!(!history.proves_change(&lists(&[(3, false)]), true, None));
        assert!(history.proves_change(&lists(&[(3, true)]), true, None));
    }

    #[test]
    fn change_whose_request_failed_needs_most_lists() {
        let before = lists(&[(1, false), (2, false), (3, false)]);
        let mut history = ListHistory::begin(NodeId(1), &before).expect("all are current");
        let split = lists(&[(2, true), (3, false)]);
        assert!(!history.proves_change(&split, false, Some(NodeId(2))));
        assert!(history.proves_change(&split, true, None));
        assert!(history.proves_change(&lists(&[(1, false), (2, true)]), false, None));
    }
}
