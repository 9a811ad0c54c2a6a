//! Faults of the links between the nodes, and proof of their effects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tribunal_history::{Direction, Fault, LinkEffect, NodeId};
use tribunal_nemesis::links::{CUT, Pair, pairs};
use tribunal_nemesis::{Effect, FaultError};
use tribunal_switch::Impairment;

use super::shared::{Shared, State};
use crate::link::{Blocked, Links, Terms, bypass};
use crate::network::{Rule, Site};

/// A link fault in force.
#[derive(Debug)]
pub(super) struct LinkFault {
    fault: Fault,
    nodes: Vec<NodeId>,
    pairs: BTreeSet<Pair>,
    /// Its rule in the switch, on the private network. Dropping the fault ends the rule.
    rule: Option<Rule>,
    bypass: Bypass,
}

/// The result of looking for a path around the proxies.
#[derive(Debug)]
enum Bypass {
    Unchecked,
    NotFound,
    Found(String),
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
            Fault::DirectedLink { effect: CUT, .. } => None,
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
    let mut fault = LinkFault {
        fault: fault.clone(),
        nodes: nodes.to_vec(),
        pairs: pairs(fault, nodes, &shared.membership.concerned(fault)),
        rule: None,
        bypass: Bypass::Unchecked,
    };
    let mut state = shared.lock();
    if let Some(network) = &state.network {
        let routes = fault.pairs.iter().map(|&(from, to)| (Site::Node(from), Site::Node(to)));
        fault.rule = Some(network.impair(routes, impairment(fault.effect())));
    } else if fault.effect().is_some_and(|effect| !Terms::default().add(effect)) {
        let kind = fault.fault.kind();
        return Err(FaultError(format!(
            "{kind} is not possible with proxies, which forward byte streams; use --network private"
        )));
    } else if state.links.is_none() {
        return Err(FaultError(
            "the links between the nodes are bypassed or gone, so they cannot be impaired".to_owned(),
        ));
    }
    state.link_faults.push(fault);
    enforce(&state);
    Ok(())
}

/// Returns the rule of the switch for an effect; no effect means a cut.
fn impairment(effect: Option<LinkEffect>) -> Impairment {
    let time = Duration::from_millis;
    match effect {
        None => Impairment::Cut,
        Some(LinkEffect::Delay { min_ms, max_ms }) => Impairment::Delay(time(min_ms), time(max_ms)),
        Some(LinkEffect::Loss { percent }) => Impairment::Loss(percent),
        Some(LinkEffect::Duplicate { percent }) => Impairment::Duplicate(percent),
        Some(LinkEffect::Reorder { percent, max_ms }) => Impairment::Reorder(percent, time(max_ms)),
        Some(LinkEffect::Slow { bytes_per_second }) => Impairment::Throttle(bytes_per_second),
        Some(LinkEffect::Hold) => Impairment::Hold,
        Some(LinkEffect::Refuse) => Impairment::Refuse,
    }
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

/// Applies the faults in force to the proxies, but does not heal links whose cuts have ended.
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

/// Returns whether a fault has affected traffic. A cut with a path around its proxies is never proved.
pub(super) async fn effect(shared: &Shared, fault: &Fault, nodes: &[NodeId]) -> Effect {
    let is_this = |active: &&mut LinkFault| active.is(fault, nodes);
    let (effect, processes, pairs) = {
        let mut state = shared.lock();
        let State { link_faults, links, .. } = &mut *state;
        let Some(active) = link_faults.iter_mut().find(is_this) else {
            return Effect::NotYet("it is not in effect".to_owned());
        };
        let effect = active.proof(shared, links.as_ref());
        // The sockets are read when the cut begins, and again before it counts as proved.
        let needs_check = match &active.bypass {
            Bypass::Found(path) => return unverified(path),
            Bypass::Unchecked => true,
            Bypass::NotFound => matches!(effect, Effect::Proved(_)),
        };
        match links.as_ref().filter(|_| needs_check && active.effect().is_none()) {
            Some(links) => (effect, links.processes(), active.pairs.clone()),
            None => return effect,
        }
    };
    let Ok(sockets) = shared
        .harness
        .spawn_blocking("the scan of sockets", move || bypass::sockets(&processes))
        .await
    else {
        return unverified("cannot read the sockets of the nodes");
    };
    let at = &shared.addresses;
    let ports = |node| [at.client(node), at.peer(node), at.second_peer(node)].map(|address| address.port());
    let path = bypass::find(&sockets, &pairs, ports);
    if let Some(active) = shared.lock().link_faults.iter_mut().find(is_this) {
        active.bypass = path.clone().map_or(Bypass::NotFound, Bypass::Found);
    }
    path.map_or(effect, |path| unverified(&path))
}

fn unverified(path: &str) -> Effect {
    Effect::NotYet(format!("unverified: {path}; use --network private to cut all traffic"))
}

impl LinkFault {
    /// Returns the proof from the counters of the switch or of the proxies.
    fn proof(&self, shared: &Shared, links: Option<&Links>) -> Effect {
        let affected = |&(from, to): &Pair| match (&self.rule, links) {
            (Some(rule), _) => rule.affected((Site::Node(from), Site::Node(to))),
            (None, Some(links)) if self.effect().is_some() => links.touched(from, to),
            (None, Some(links)) => links.blocked(from, to),
            (None, None) => Blocked::default(),
        };
        let what = match (self.effect(), self.rule.is_some()) {
            (None | Some(LinkEffect::Loss { .. }), true) => "dropped",
            (None | Some(LinkEffect::Hold), _) => "held",
            (Some(LinkEffect::Refuse), _) => "refused or reset",
            (Some(LinkEffect::Duplicate { .. }), _) => "duplicated",
            (Some(_), _) => "delayed",
        };
        let Fault::Isolate { direction, .. } = self.fault else {
            return match sum(self.pairs.iter().map(affected)) {
                total if total.is_nothing() => Effect::NotYet(format!("no traffic on its links was {what}")),
                total => Effect::Proved(format!("{what} {}", BlockedTraffic(total))),
            };
        };
        // Each isolated node needs proof in each direction. Single pairs need none, since Raft followers send each other
        // nothing. For a system file one direction is enough: a node that only responds is silent without requests.
        let mut proofs = Vec::new();
        for &node in &self.nodes {
            let inbound = ("to", sum(self.pairs.iter().filter(|pair| pair.1 == node).map(affected)));
            let outbound = (
                "from",
                sum(self.pairs.iter().filter(|pair| pair.0 == node).map(affected)),
            );
            let ways = match direction {
                Direction::Both => vec![inbound, outbound],
                Direction::Inbound => vec![inbound],
                Direction::Outbound => vec![outbound],
            };
            let is_described = shared.config.system.file().is_some();
            let is_enough = is_described && ways.iter().any(|(_, blocked)| !blocked.is_nothing());
            for (way, blocked) in ways {
                if blocked.is_nothing() && !is_enough {
                    return Effect::NotYet(format!("nothing was sent {way} {node} that could be {what}"));
                }
                proofs.push(format!("{} {way} {node}", BlockedTraffic(blocked)));
            }
        }
        Effect::Proved(format!("{what} {}", proofs.join(", ")))
    }
}

fn sum(blocked: impl Iterator<Item = Blocked>) -> Blocked {
    blocked.fold(Blocked::default(), |sum, next| Blocked {
        bytes: sum.bytes + next.bytes,
        dials: sum.dials + next.dials,
    })
}

/// Formatted for people: `512 bytes and 3 connection attempts`.
struct BlockedTraffic(Blocked);

impl fmt::Display for BlockedTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blocked { bytes, dials } = self.0;
        match dials {
            0 => write!(f, "{bytes} bytes"),
            1 => write!(f, "{bytes} bytes and 1 connection attempt"),
            _ => write!(f, "{bytes} bytes and {dials} connection attempts"),
        }
    }
}
