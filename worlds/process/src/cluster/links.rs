//! Faults of the links between the nodes, and proof of their effects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tribunal_history::{Direction, Fault, LinkEffect, NodeId};
use tribunal_nemesis::links::{Pair, pairs};
use tribunal_nemesis::{Effect, FaultError};

use super::shared::{Shared, State};
use crate::link::{Blocked, Links, Terms};
use crate::system::System;

/// A link fault in force.
#[derive(Debug)]
pub(super) struct LinkFault {
    fault: Fault,
    nodes: Vec<NodeId>,
    pairs: BTreeSet<Pair>,
}

impl LinkFault {
    fn is(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.fault == *fault && self.nodes == nodes
    }

    /// Returns whether the fault cuts this link.
    pub(super) fn cuts(&self, pair: Pair) -> bool {
        self.effect().is_none() && self.pairs.contains(&pair)
    }

    /// Returns how the links are degraded, if they are not cut.
    fn effect(&self) -> Option<LinkEffect> {
        match self.fault {
            Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => Some(effect),
            _ => None,
        }
    }
}

/// Returns whether a fault is a link fault.
pub(super) fn is_of_links(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Isolate { .. }
            | Fault::Split { .. }
            | Fault::Bridge { .. }
            | Fault::Ring { .. }
            | Fault::Link { .. }
            | Fault::DirectedLink { .. }
    )
}

pub(super) fn begin(shared: &Shared, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
    let fault = LinkFault {
        fault: fault.clone(),
        nodes: nodes.to_vec(),
        pairs: pairs(fault, nodes, &shared.membership.concerned(fault)),
    };
    if fault.effect().is_some_and(|effect| !Terms::default().add(effect)) {
        return Err(FaultError(format!(
            "{} is not possible with processes: no byte of a connection comes twice or out of order",
            fault.fault.kind()
        )));
    }
    let mut state = shared.lock();
    if state.links.is_none() {
        return Err(FaultError(
            "the links between the nodes are bypassed or gone: nothing can be done to them".to_owned(),
        ));
    }
    state.link_faults.push(fault);
    enforce(&state);
    Ok(())
}

/// Ends a fault, and undoes the effects that no other fault needs.
pub(super) fn end(shared: &Shared, fault: &Fault, nodes: &[NodeId]) {
    let mut state = shared.lock();
    if let Some(index) = state.link_faults.iter().position(|active| active.is(fault, nodes)) {
        let ended = state.link_faults.remove(index);
        let is_healed = |pair: &&Pair| !state.link_faults.iter().any(|fault| fault.cuts(**pair));
        if let Some(links) = &state.links {
            links.heal(&ended.pairs.iter().filter(is_healed).copied().collect::<Vec<_>>());
        }
        enforce(&state);
    }
}

/// Applies the faults in force to the links, but does not heal links whose cuts have ended.
fn enforce(state: &State) {
    let Some(links) = &state.links else { return };
    let mut terms: BTreeMap<Pair, Terms> = BTreeMap::new();
    for fault in &state.link_faults {
        match fault.effect() {
            None => links.cut(&fault.pairs.iter().copied().collect::<Vec<_>>()),
            Some(effect) => {
                for pair in &fault.pairs {
                    terms.entry(*pair).or_default().add(effect);
                }
            }
        }
    }
    links.set_terms(terms);
}

/// Returns whether the links of a fault have held, delayed or refused something.
pub(super) fn effect(shared: &Shared, fault: &Fault, nodes: &[NodeId]) -> Effect {
    let all = shared.hosts();
    let state = shared.lock();
    let Some(links) = &state.links else {
        return Effect::NotYet("there are no links".to_owned());
    };
    let touched: fn(&Links, NodeId, NodeId) -> Blocked = match fault {
        Fault::Isolate { direction, .. } => {
            let is_described = matches!(shared.config.system, System::File(_));
            return isolated(links, nodes, &all, *direction, is_described);
        }
        Fault::Link { .. } | Fault::DirectedLink { .. } => Links::touched,
        _ => Links::blocked,
    };
    let Some(active) = state.link_faults.iter().find(|active| active.is(fault, nodes)) else {
        return Effect::NotYet("it is not in force".to_owned());
    };
    let felt = sum(active.pairs.iter().map(|&(from, to)| touched(links, from, to)));
    let what = match fault {
        Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => match effect {
            LinkEffect::Refuse => "refused or broken off",
            LinkEffect::Hold => "held",
            _ => "late",
        },
        _ => "held",
    };
    if felt.is_nothing() {
        return Effect::NotYet(format!("nothing was sent on its links that could be {what}"));
    }
    Effect::Proved(format!("{what}: {}", Felt(felt)))
}

/// Returns whether something was held in each direction for each node. For a system that a file describes one direction
/// is enough, since a node that only sends responses is silent once no request reaches it. Single pairs need no proof:
/// Raft followers send each other nothing while there is a leader.
fn isolated(links: &Links, nodes: &[NodeId], all: &[NodeId], direction: Direction, is_described: bool) -> Effect {
    let mut proofs = Vec::new();
    for &node in nodes {
        let others = || all.iter().copied().filter(|other| *other != node);
        let into = || sum(others().map(|other| links.blocked(other, node)));
        let out_of = || sum(others().map(|other| links.blocked(node, other)));
        let held = match direction {
            Direction::Both => vec![("to", into()), ("from", out_of())],
            Direction::Inbound => vec![("to", into())],
            Direction::Outbound => vec![("from", out_of())],
        };
        let enough = is_described && held.iter().any(|(_, blocked)| !blocked.is_nothing());
        for (way, blocked) in held {
            if blocked.is_nothing() && !enough {
                return Effect::NotYet(format!("nothing was sent {way} {node} that could be held"));
            }
            proofs.push(format!("{way} {node}: {}", Felt(blocked)));
        }
    }
    Effect::Proved(format!("held {}", proofs.join("; ")))
}

fn sum(blocked: impl Iterator<Item = Blocked>) -> Blocked {
    blocked.fold(Blocked::default(), |sum, next| Blocked {
        bytes: sum.bytes + next.bytes,
        dials: sum.dials + next.dials,
    })
}

/// Formatted for people: `512 bytes and 3 connection attempts`.
struct Felt(Blocked);

impl fmt::Display for Felt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blocked { bytes, dials } = self.0;
        match dials {
            0 => write!(f, "{bytes} bytes"),
            1 => write!(f, "{bytes} bytes and 1 connection attempt"),
            _ => write!(f, "{bytes} bytes and {dials} connection attempts"),
        }
    }
}
