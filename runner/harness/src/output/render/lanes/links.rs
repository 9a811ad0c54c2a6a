//! Who could reach whom over the course of a run.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use tribunal_history::report::FaultSummary;
use tribunal_history::text::listed;
use tribunal_history::{Fault, FaultKind, LinkEffect, NodeId};
use tribunal_nemesis::links::{CUT, Pair, pairs};

/// The time that starting or ending a cut may take. A walk makes the next cut before it ends the last one.
pub(super) const SWITCH_NS: u64 = 20_000_000;

/// The links that pass no message from one time until the next state.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkState {
    pub since_ns: u64,
    pub cut: BTreeSet<Pair>,
    /// True if the messages on some of them arrive later.
    holds_messages: bool,
}

/// Returns true if a fault stops all messages on its links.
pub(super) fn is_cut(fault: &FaultSummary) -> bool {
    match &fault.fault {
        Fault::Isolate { .. } | Fault::Split { .. } | Fault::Bridge { .. } | Fault::Ring { .. } => true,
        Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => [LinkEffect::Hold, CUT].contains(effect),
        _ => false,
    }
}

/// Returns the states of the links in order, from the start of the run.
pub(super) fn link_states(faults: &[FaultSummary], nodes: &[NodeId]) -> Vec<LinkState> {
    let cuts = faults.iter().filter(|fault| is_cut(fault)).collect_vec();
    let edges = cuts.iter().enumerate().flat_map(|(index, fault)| {
        let stop = fault.stop_ns.map(|ns| (ns, true, index));
        [(fault.start_ns, false, index)].into_iter().chain(stop)
    });

    let mut active = BTreeSet::new();
    let mut states = vec![LinkState::default()];
    for (since_ns, is_stop, index) in edges.sorted() {
        match is_stop {
            true => active.remove(&index),
            false => active.insert(index),
        };
        let faults = active.iter().map(|index| cuts[*index]);
        let mut state = LinkState {
            since_ns,
            cut: faults
                .clone()
                .flat_map(|fault| pairs(&fault.fault, &fault.nodes, nodes))
                .collect(),
            holds_messages: faults.clone().any(|fault| fault.kind == FaultKind::LinkHold),
        };

        // The moment between two moves is no state of its own.
        let is_switch = |last: &mut LinkState| {
            last.since_ns > 0 && since_ns - last.since_ns < SWITCH_NS && state.cut.is_subset(&last.cut)
        };
        if let Some(last) = states.pop_if(is_switch).filter(|_| !state.cut.is_empty()) {
            state.since_ns = last.since_ns;
        }
        if states.last().is_none_or(|last| last.cut != state.cut) {
            states.push(state);
        }
    }
    states
}

impl LinkState {
    pub(crate) fn reached_by(&self, from: NodeId, nodes: &[NodeId]) -> Vec<NodeId> {
        let others = nodes.iter().copied();
        others
            .filter(|to| *to != from && !self.cut.contains(&(from, *to)))
            .collect()
    }

    pub(crate) fn describe(&self, nodes: &[NodeId]) -> String {
        let all_cut = |link: &dyn Fn(NodeId, NodeId) -> Pair| {
            let lacks_links = |node: &NodeId| {
                nodes
                    .iter()
                    .all(|other| other == node || self.cut.contains(&link(*node, *other)))
            };
            nodes.iter().copied().filter(lacks_links).collect_vec()
        };
        let mute = all_cut(&|node, other| (node, other));
        let deaf = all_cut(&|node, other| (other, node));
        let is_explained = self
            .cut
            .iter()
            .all(|(from, to)| mute.contains(from) || deaf.contains(to));
        let rest = nodes.iter().filter(|node| !mute.contains(node) && !deaf.contains(node));

        let text = match (&mute[..], &deaf[..]) {
            _ if self.cut.is_empty() => "all nodes connected".to_owned(),
            _ if mute.len() == nodes.len() => "no nodes connected".to_owned(),
            _ if is_explained && mute == deaf => format!("{} connected, {} cut off", listed(rest), listed(mute)),
            ([], _) if is_explained => format!("{} can send, but not receive", listed(deaf)),
            (_, []) if is_explained => format!("{} can receive, but not send", listed(mute)),
            _ => format!("links cut: {}", self.describe_links()),
        };
        match self.holds_messages {
            true => format!("{text}; held messages arrive later"),
            false => text,
        }
    }

    fn describe_links(&self) -> String {
        let mut links = self
            .cut
            .iter()
            .filter_map(|(from, to)| match self.cut.contains(&(*to, *from)) {
                true => (from < to).then(|| format!("{from} ↔ {to}")),
                false => Some(format!("{from} → {to}")),
            });
        links.join(", ")
    }
}
