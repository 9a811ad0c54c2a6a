//! The state of the directed links: cuts, degradations, and what they have held back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use tribunal_history::NodeId;

use super::Pair;
use super::terms::Terms;

/// Data and connections that a link fault has held back, as proof of its effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Blocked {
    /// Bytes that arrived and were not forwarded. Only one buffer per connection is read, so this is a lower bound. An
    /// end of stream that was held counts as one byte.
    pub bytes: u64,
    /// Connections that were left hanging since the link was cut.
    pub dials: u64,
}

impl Blocked {
    /// Returns whether nothing was held back.
    pub fn is_nothing(self) -> bool {
        self == Self::default()
    }
}

/// The state of all links, which connections watch.
#[derive(Debug, Default)]
pub(super) struct Gates {
    rules: watch::Sender<Rules>,
    blocked: Mutex<BTreeMap<Route, Blocked>>,
    /// Data and connections that degraded links have affected.
    touched: Mutex<BTreeMap<Route, Blocked>>,
    /// Bytes that were forwarded to each node.
    received: Mutex<BTreeMap<NodeId, u64>>,
}

/// The links that are cut or degraded.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// Links that are cut.
    cuts: BTreeSet<Pair>,
    /// Links that are degraded, with their terms.
    terms: BTreeMap<Pair, Terms>,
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
    pub(super) fn is_cut(self, rules: &Rules) -> bool {
        rules.cuts.iter().any(|link| self.is_on(*link))
    }

    /// Returns how its bytes are carried; those of an unknown dialler are never degraded.
    pub(super) fn terms(self, rules: &Rules) -> Terms {
        match self {
            Self::Link(link) => rules.terms.get(&link).copied().unwrap_or_default(),
            Self::Unknown(_) => Terms::default(),
        }
    }

    fn is_on(self, (from, to): Pair) -> bool {
        match self {
            Self::Link(link) => link == (from, to),
            Self::Unknown(node) => from == node || to == node,
        }
    }
}

impl Gates {
    pub(super) fn cut(&self, links: &[Pair]) {
        let mut blocked = self.counts();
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
        self.rules.send_modify(|rules| *rules = Rules::default());
    }

    /// Sets the terms of links, and removes those of all others. The counters of a link that had no terms before start
    /// at 0.
    pub(super) fn set_terms(&self, terms: BTreeMap<Pair, Terms>) {
        let mut touched = self.touches();
        self.rules.send_modify(|rules| {
            for link in terms.keys().filter(|link| !rules.terms.contains_key(link)) {
                touched.remove(&Route::Link(*link));
            }
            rules.terms = terms;
        });
    }

    pub(super) fn watch(&self) -> watch::Receiver<Rules> {
        self.rules.subscribe()
    }

    pub(super) fn blocked(&self, route: Route) -> Blocked {
        self.counts().get(&route).copied().unwrap_or_default()
    }

    pub(super) fn touched(&self, route: Route) -> Blocked {
        self.touches().get(&route).copied().unwrap_or_default()
    }

    /// Updates the counters of a degraded link.
    pub(super) fn touch(&self, route: Route, add: impl FnOnce(&mut Blocked)) {
        add(self.touches().entry(route).or_default());
    }

    pub(super) fn received(&self) -> MutexGuard<'_, BTreeMap<NodeId, u64>> {
        self.received.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn touches(&self) -> MutexGuard<'_, BTreeMap<Route, Blocked>> {
        self.touched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(&self, route: Route, add: impl FnOnce(&mut Blocked)) {
        add(self.counts().entry(route).or_default());
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Route, Blocked>> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn a_cut_is_directed() {
        let gates = Gates::default();
        gates.cut(&[(N[0], N[1])]);
        let rules = gates.watch();
        assert!(Route::Link((N[0], N[1])).is_cut(&rules.borrow()));
        assert!(!Route::Link((N[1], N[0])).is_cut(&rules.borrow()));
    }

    #[test]
    fn an_unknown_dialler_is_held_while_any_link_of_the_node_is_cut() {
        let gates = Gates::default();
        gates.cut(&[(N[0], N[1])]);
        let rules = gates.watch();
        let held = N.map(|node| Route::Unknown(node).is_cut(&rules.borrow()));
        assert_eq!(held, [true, true, false]);
        gates.heal(&[(N[0], N[1])]);
        assert!(!Route::Unknown(N[0]).is_cut(&rules.borrow()));
    }

    #[test]
    fn counts_begin_anew_with_each_cut_and_stay_after_its_heal() {
        let gates = Gates::default();
        let link = (N[0], N[1]);
        let route = Route::Link(link);
        let bytes = |count| Blocked { bytes: count, dials: 0 };
        gates.cut(&[link]);
        gates.count(route, |blocked| blocked.bytes += 7);
        gates.cut(&[link]);
        assert_eq!(gates.blocked(route), bytes(7), "it was cut already");
        gates.heal_all();
        assert_eq!(gates.blocked(route), bytes(7));
        gates.cut(&[link]);
        assert!(gates.blocked(route).is_nothing());
    }
}
