//! The state of the directed links: cuts, degradations, and what they have held back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use tribunal_history::NodeId;

use super::Pair;
use super::config::LinkConfig;

/// Data and connections that a link fault has held back, as proof of its effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockedTraffic {
    /// Bytes that arrived and were not forwarded. Only one buffer per connection is read, so this is a lower bound. An
    /// end of stream that was held counts as one byte.
    pub bytes: u64,
    /// Connections that were left hanging since the link was cut.
    pub dials: u64,
}

impl BlockedTraffic {
    /// Returns whether nothing was held back.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// The state of all links, which connections watch.
#[derive(Debug, Default)]
pub(super) struct LinkTable {
    rules: watch::Sender<LinkRules>,
    blocked: Mutex<BTreeMap<Route, BlockedTraffic>>,
    /// Data and connections that degraded links have affected.
    touched: Mutex<BTreeMap<Route, BlockedTraffic>>,
    /// Bytes that were forwarded to each node.
    received: Mutex<BTreeMap<NodeId, u64>>,
}

/// The links that are cut or degraded.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkRules {
    /// Links that are cut.
    cuts: BTreeSet<Pair>,
    /// Links that are degraded, with their settings.
    config: BTreeMap<Pair, LinkConfig>,
}

/// A direction of a connection: the link that it belongs to, or all links of a node if its dialler is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// From one node to another.
    Link(Pair),
    /// To or from this node; the other side is unknown.
    Unknown(NodeId),
}

impl Route {
    /// Returns whether its bytes are held.
    pub(super) fn is_partitioned(self, rules: &LinkRules) -> bool {
        rules.cuts.iter().any(|link| self.may_use_link(*link))
    }

    /// Returns how its bytes are carried; those of an unknown dialler are never degraded.
    pub(super) fn config(self, rules: &LinkRules) -> LinkConfig {
        match self {
            Self::Link(link) => rules.config.get(&link).copied().unwrap_or_default(),
            Self::Unknown(_) => LinkConfig::default(),
        }
    }

    fn may_use_link(self, (from, to): Pair) -> bool {
        match self {
            Self::Link(link) => link == (from, to),
            Self::Unknown(node) => from == node || to == node,
        }
    }
}

impl LinkTable {
    pub(super) fn partition(&self, links: &[Pair]) {
        let mut blocked = self.blocked_counts();
        self.rules.send_modify(|rules| {
            for link in links {
                if rules.cuts.insert(*link) {
                    blocked.remove(&Route::Link(*link));
                }
            }
        });
    }

    pub(super) fn heal(&self, links: &[Pair]) {
        self.rules
            .send_modify(|rules| rules.cuts.retain(|link| !links.contains(link)));
    }

    pub(super) fn heal_all(&self) {
        self.rules.send_modify(|rules| *rules = LinkRules::default());
    }

    /// Degrades these links, and restores all others. The counters of a link that was not degraded before start
    /// at 0.
    pub(super) fn set_configs(&self, config: BTreeMap<Pair, LinkConfig>) {
        let mut touched = self.degraded_counts();
        self.rules.send_modify(|rules| {
            for link in config.keys().filter(|link| !rules.config.contains_key(link)) {
                touched.remove(&Route::Link(*link));
            }
            rules.config = config;
        });
    }

    pub(super) fn watch(&self) -> watch::Receiver<LinkRules> {
        self.rules.subscribe()
    }

    pub(super) fn blocked_traffic(&self, route: Route) -> BlockedTraffic {
        self.blocked_counts().get(&route).copied().unwrap_or_default()
    }

    pub(super) fn degraded_traffic(&self, route: Route) -> BlockedTraffic {
        self.degraded_counts().get(&route).copied().unwrap_or_default()
    }

    /// Updates the counters of a degraded link.
    pub(super) fn count_degraded(&self, route: Route, add: impl FnOnce(&mut BlockedTraffic)) {
        add(self.degraded_counts().entry(route).or_default());
    }

    pub(super) fn received_byte_counts(&self) -> MutexGuard<'_, BTreeMap<NodeId, u64>> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn degraded_counts(&self) -> MutexGuard<'_, BTreeMap<Route, BlockedTraffic>> {
        self.touched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count_blocked(&self, route: Route, add: impl FnOnce(&mut BlockedTraffic)) {
        add(self.blocked_counts().entry(route).or_default());
    }

    fn blocked_counts(&self) -> MutexGuard<'_, BTreeMap<Route, BlockedTraffic>> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn link_cut_is_one_way() {
        let table = LinkTable::default();
        table.partition(&[(N[0], N[1])]);
        let rules = table.watch();
        assert!(Route::Link((N[0], N[1])).is_partitioned(&rules.borrow()));
        assert!(!Route::Link((N[1], N[0])).is_partitioned(&rules.borrow()));
    }

    #[test]
    fn unknown_peer_is_blocked_while_node_has_partitioned_link() {
        let table = LinkTable::default();
        table.partition(&[(N[0], N[1])]);
        let rules = table.watch();
        let held = N.map(|node| Route::Unknown(node).is_partitioned(&rules.borrow()));
        assert_eq!(held, [true, true, false]);
        table.heal(&[(N[0], N[1])]);
        assert!(!Route::Unknown(N[0]).is_partitioned(&rules.borrow()));
    }

    #[test]
    fn counters_reset_on_cut_and_survive_heal() {
        let table = LinkTable::default();
        let link = (N[0], N[1]);
        let route = Route::Link(link);
        let bytes = |count| BlockedTraffic { bytes: count, dials: 0 };
        table.partition(&[link]);
        table.count_blocked(route, |blocked| blocked.bytes += 7);
        table.partition(&[link]);
        assert_eq!(table.blocked_traffic(route), bytes(7), "it was cut already");
        table.heal_all();
        assert_eq!(table.blocked_traffic(route), bytes(7));
        table.partition(&[link]);
        assert!(table.blocked_traffic(route).is_empty());
    }
}
