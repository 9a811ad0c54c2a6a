//! The links between the nodes, their faults, and the proof of their effects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tribunal_history::{Direction, Fault, LinkEffect, NodeId};
use tribunal_nemesis::links::{CUT, Pair, pairs};
use tribunal_nemesis::{Effect, FaultError};
use tribunal_switch::{Capture, Impairment};

use crate::hosts::link::{BlockedTraffic, LinkConfig, Links, bypass};
use crate::hosts::network::{ClientPartitions, Dialer, LinkLayer, NetworkHost, PortGuard, RuleGuard, unix_sockets};
use crate::support::active_faults::{ActiveFault, ActiveFaults};
use crate::support::children::Process;
use crate::support::harness::Harness;
use crate::support::{fault_error, lock};
use crate::system::layout::Layout;

/// The links of a cluster, with the faults in effect on them.
#[derive(Debug)]
pub(crate) struct ClusterNetwork {
    layout: Arc<Layout>,
    pub(crate) dialer: Dialer,
    pub(crate) client_cuts: ClientPartitions,
    /// Locked before `faults`, whenever both are needed.
    links: Mutex<LinkLayer>,
    faults: ActiveFaults<ImpairedLinks>,
    /// The first process of each node that runs on this machine.
    processes: Mutex<BTreeMap<NodeId, Process>>,
    lacks_private_network: bool,
}

type LinkFault = ActiveFault<ImpairedLinks>;

/// The links that one fault affects.
#[derive(Debug)]
pub(super) struct ImpairedLinks {
    pairs: BTreeSet<Pair>,
    /// Its rule in the switch, on the private network. Dropping the fault ends the rule.
    rule: Option<RuleGuard>,
    bypass: BypassSearch,
}

/// The result of looking for a path around the proxies.
#[derive(Debug)]
enum BypassSearch {
    Unchecked,
    NotFound,
    Found(String),
}

/// Returns how a fault degrades its links, or `None` if it cuts them.
fn degradation(fault: &Fault) -> Option<LinkEffect> {
    match fault {
        Fault::DirectedLink { effect: CUT, .. } => None,
        Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => Some(*effect),
        _ => None,
    }
}

/// Returns whether a fault is a link fault.
pub(crate) fn is_link_fault(fault: &Fault) -> bool {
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

impl ClusterNetwork {
    pub(crate) fn new(
        layout: Arc<Layout>,
        links: LinkLayer,
        ports: Arc<PortGuard>,
        lacks_private_network: bool,
    ) -> Self {
        if let LinkLayer::Switch { network, .. } = &links
            && layout.config.captures_traffic
        {
            network.start_capture(&layout.nodes);
        }

        let dialer = links.dialer().guarded_by(ports);
        Self {
            layout,
            dialer: dialer.clone(),
            client_cuts: ClientPartitions::new(dialer),
            links: Mutex::new(links),
            faults: ActiveFaults::default(),
            processes: Mutex::default(),
            lacks_private_network,
        }
    }

    /// Returns true if the links between the nodes can be impaired.
    pub(crate) fn has_links(&self) -> bool {
        self.layout.nodes.len() > 1 && !matches!(*lock(&self.links), LinkLayer::Direct)
    }

    pub(crate) fn has_faults(&self) -> bool {
        !self.faults.lock().is_empty()
    }

    /// Returns whether faults cut all links from a node, or all links to it.
    pub(crate) fn is_isolated(&self, node: NodeId) -> bool {
        let others = || self.layout.nodes.iter().copied().filter(|other| *other != node);
        others().next().is_some()
            && (others().all(|other| self.is_partitioned((other, node)))
                || others().all(|other| self.is_partitioned((node, other))))
    }

    fn is_partitioned(&self, pair: Pair) -> bool {
        let cuts = |active: &LinkFault| degradation(&active.fault).is_none() && active.state.pairs.contains(&pair);
        self.faults.lock().iter().any(cuts)
    }

    /// Tells the proxies which process belongs to a node, so that they can identify its connections.
    pub(crate) fn set_process(&self, node: NodeId, process: Option<Process>) {
        match process {
            Some(process) => lock(&self.processes).insert(node, process),
            None => lock(&self.processes).remove(&node),
        };
        if let Some(proxies) = lock(&self.links).proxies() {
            proxies.set_process(node, process);
        }
    }

    /// Ends the capture of the packets between the nodes, and returns it with the times of `clock`.
    pub(crate) fn take_capture(&self, clock: &dyn Fn() -> Duration) -> Option<Capture> {
        match &*lock(&self.links) {
            LinkLayer::Direct | LinkLayer::Proxies(_) => None,
            LinkLayer::Switch { network, .. } => network.take_capture(clock),
        }
    }

    /// Returns the number of bytes that a node has received from other nodes so far.
    pub(crate) fn received_bytes(&self, node: NodeId) -> u64 {
        match &*lock(&self.links) {
            LinkLayer::Direct => 0,
            LinkLayer::Proxies(proxies) => proxies.received_bytes(node),
            LinkLayer::Switch { network, .. } => {
                let routes = self
                    .layout
                    .nodes
                    .iter()
                    .map(|from| (NetworkHost::Node(*from), NetworkHost::Node(node)));
                routes.map(|route| network.delivered_bytes(route)).sum()
            }
        }
    }

    pub(crate) fn start(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let pairs = pairs(fault, nodes, &self.layout.membership.concerned(fault));
        let links = lock(&self.links);
        let rule = match &*links {
            LinkLayer::Switch { network, .. } => {
                Some(network.impair_nodes(&pairs, nodes, effect_to_impairment(degradation(fault))))
            }
            _ if degradation(fault).is_some_and(|effect| !LinkConfig::default().add(effect)) => {
                let kind = fault.kind();
                return Err(FaultError(format!(
                    "{kind} is not possible with proxies, which forward byte streams; use --network private"
                )));
            }
            LinkLayer::Proxies(_) => None,
            LinkLayer::Direct => {
                return Err(fault_error(
                    "the links between the nodes are bypassed or gone, so they cannot be impaired",
                ));
            }
        };
        let bypass = BypassSearch::Unchecked;
        self.faults.add(fault, nodes, ImpairedLinks { pairs, rule, bypass });
        if let Some(proxies) = links.proxies() {
            self.apply_active_faults(proxies);
        }
        Ok(())
    }

    /// Ends a fault, and undoes the effects that no other fault needs.
    pub(crate) fn stop(&self, fault: &Fault, nodes: &[NodeId]) {
        let links = lock(&self.links);
        if let Some((ended, proxies)) = self.faults.remove(fault, nodes).zip(links.proxies()) {
            proxies.heal(
                &ended
                    .pairs
                    .into_iter()
                    .filter(|pair| !self.is_partitioned(*pair))
                    .collect::<Vec<_>>(),
            );
            self.apply_active_faults(proxies);
        }
    }

    pub(crate) fn heal_all(&self) {
        let links = lock(&self.links);
        self.faults.remove_all(None);
        if let Some(proxies) = links.proxies() {
            proxies.heal_all();
        }
    }

    /// Stops the proxies or the switch.
    pub(crate) fn close(&self) {
        let links = std::mem::take(&mut *lock(&self.links));
        // This waits for a thread, so the lock is released first.
        drop(links);
    }

    /// Applies the faults in effect to the proxies, but does not heal links whose cuts have ended.
    fn apply_active_faults(&self, proxies: &Links) {
        let mut configs: BTreeMap<Pair, LinkConfig> = BTreeMap::new();
        for active in self.faults.lock().iter() {
            match degradation(&active.fault) {
                None => proxies.cut(&active.state.pairs.iter().copied().collect::<Vec<_>>()),
                Some(effect) => {
                    for pair in &active.state.pairs {
                        configs.entry(*pair).or_default().add(effect);
                    }
                }
            }
        }
        proxies.set_configs(configs);
    }

    /// Returns whether a fault has affected traffic. The proof names the paths that could lead around the switch.
    pub(crate) async fn observed_effect(&self, harness: &Harness, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let effect = self.effect_on_links(harness, fault, nodes).await;
        let Effect::Proved(proof) = &effect else { return effect };
        let bypasses = self.faults.with_oldest_match(fault, nodes, |active| {
            active.state.rule.as_ref().map(RuleGuard::bypasses)
        });
        let Some(mut paths) = bypasses.flatten() else {
            return effect;
        };
        let processes = lock(&self.processes).clone();
        let run_dir = self.layout.config.run_dir.clone();
        let pairs = self.faults.with_oldest_match(fault, nodes, |active| {
            Vec::from_iter(active.state.pairs.iter().copied())
        });
        let cut = pairs.filter(|_| degradation(fault).is_none());
        let scan = move || {
            let sockets =
                unix_sockets::find_shared_sockets(&processes, &std::path::absolute(&run_dir).unwrap_or(run_dir));
            let connection = cut.and_then(|cut| unix_sockets::find_connection(&processes, &sockets, &cut));
            (sockets, connection)
        };

        // The harness has reported a panic of the scan.
        let (sockets, connection) = harness
            .spawn_blocking("the scan of sockets", scan)
            .await
            .unwrap_or_default();
        if let Some(connection) = connection {
            let path = format!("{connection}; make the nodes use the network");
            self.faults.with_oldest_match(fault, nodes, |active| {
                active.state.bypass = BypassSearch::Found(path.clone())
            });
            return unverified_effect(&path);
        }

        paths.extend(sockets.iter().map(|path| format!("the Unix socket {}", path.display())));
        match paths.is_empty() {
            true => effect,
            false => Effect::Proved(format!(
                "{proof}; traffic could still pass through {}",
                paths.join(", ")
            )),
        }
    }

    /// Returns whether a fault has affected traffic on its links. A cut with a path around its proxies is never proved.
    async fn effect_on_links(&self, harness: &Harness, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let is_hold = degradation(fault) == Some(LinkEffect::Hold);
        let (effect, processes, pairs) = {
            let (links, faults) = (lock(&self.links), self.faults.lock());
            let Some(active) = faults.iter().find(|active| active.matches(fault, nodes)) else {
                return Effect::NotYet("it is not in effect".to_owned());
            };
            let effect = active.effect_from_counters(&self.layout, links.proxies());
            // The sockets are read when the cut begins, and again before it counts as proved.
            let needs_check = match &active.state.bypass {
                BypassSearch::Found(path) => return unverified_effect(path),
                BypassSearch::Unchecked => true,
                BypassSearch::NotFound => matches!(effect, Effect::Proved(_)),
            };
            match links
                .proxies()
                .filter(|_| needs_check && (is_hold || degradation(fault).is_none()))
            {
                Some(proxies) => (effect, proxies.processes(), active.state.pairs.clone()),
                None => return effect,
            }
        };
        let Ok(sockets) = harness
            .spawn_blocking("the scan of sockets", move || bypass::list_node_sockets(&processes))
            .await
        else {
            return unverified_effect("cannot read the sockets of the nodes");
        };
        let ports = |node| self.known_ports(node);
        let found = match is_hold {
            // A hold also serves as a long delay, so a path that is merely possible does not count against it.
            true => bypass::find_direct_connection(&sockets, &pairs, ports),
            false => bypass::find_bypass(&sockets, &pairs, ports),
        };
        let path = found.map(|bypass| bypass.explain(self.lacks_private_network));
        self.faults.with_oldest_match(fault, nodes, |active| {
            active.state.bypass = path.clone().map_or(BypassSearch::NotFound, BypassSearch::Found)
        });
        path.map_or(effect, |path| unverified_effect(&path))
    }

    pub(crate) fn find_proxy_bypass(&self) -> Option<String> {
        let processes = lock(&self.links).proxies()?.processes();
        let nodes = &self.layout.nodes;
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let pairs = pairs.filter(|(from, to)| from != to).collect();
        let sockets = bypass::list_node_sockets(&processes);
        let found = bypass::find_bypass(&sockets, &pairs, |node| self.known_ports(node))?;
        Some(found.explain(self.lacks_private_network))
    }

    fn known_ports(&self, node: NodeId) -> bypass::KnownPorts {
        let at = &self.layout.addresses;
        bypass::KnownPorts {
            client: at.client(node).port(),
            peers: [at.peer(node).port(), at.second_peer(node).port()],
        }
    }
}

/// Returns the rule of the switch for an effect; no effect means a cut.
fn effect_to_impairment(effect: Option<LinkEffect>) -> Impairment {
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

fn unverified_effect(path: &str) -> Effect {
    Effect::NotYet(format!("unverified: {path}"))
}

impl LinkFault {
    /// Returns the proof from the counters of the switch or of the proxies.
    fn effect_from_counters(&self, layout: &Layout, links: Option<&Links>) -> Effect {
        let ImpairedLinks { pairs, rule, .. } = &self.state;
        let effect = degradation(&self.fault);
        let affected = |&(from, to): &Pair| match (rule, links) {
            (Some(rule), _) => rule.affected_traffic((NetworkHost::Node(from), NetworkHost::Node(to))),
            (None, Some(links)) if effect.is_some() => links.touched(from, to),
            (None, Some(links)) => links.blocked(from, to),
            (None, None) => BlockedTraffic::default(),
        };
        let what = match (effect, rule.is_some()) {
            (None | Some(LinkEffect::Loss { .. }), true) => "dropped",
            (None | Some(LinkEffect::Hold), _) => "held",
            (Some(LinkEffect::Refuse), _) => "refused or reset",
            (Some(LinkEffect::Duplicate { .. }), _) => "duplicated",
            (Some(_), _) => "delayed",
        };
        let Fault::Isolate { direction, .. } = self.fault else {
            return match sum_blocked_traffic(pairs.iter().map(affected)) {
                total if total.is_empty() => Effect::NotYet(format!("no traffic on its links was {what}")),
                total => Effect::Proved(format!("{what} {}", TrafficText(total))),
            };
        };
        // Each isolated node needs proof in each direction. Single pairs need none, since Raft followers send each other
        // nothing. For a system file one direction is enough: a node that only responds is silent without requests.
        let mut proofs = Vec::new();
        for &node in &self.nodes {
            let inbound = (
                "to",
                sum_blocked_traffic(pairs.iter().filter(|pair| pair.1 == node).map(affected)),
            );
            let outbound = (
                "from",
                sum_blocked_traffic(pairs.iter().filter(|pair| pair.0 == node).map(affected)),
            );
            let ways = match direction {
                Direction::Both => vec![inbound, outbound],
                Direction::Inbound => vec![inbound],
                Direction::Outbound => vec![outbound],
            };
            let is_described = layout.system_file().is_some();
            let is_enough = is_described && ways.iter().any(|(_, blocked)| !blocked.is_empty());
            for (way, blocked) in ways {
                if blocked.is_empty() && !is_enough {
                    return Effect::NotYet(format!("nothing was sent {way} {node} that could be {what}"));
                }
                proofs.push(format!("{} {way} {node}", TrafficText(blocked)));
            }
        }
        Effect::Proved(format!("{what} {}", proofs.join(", ")))
    }
}

fn sum_blocked_traffic(blocked: impl Iterator<Item = BlockedTraffic>) -> BlockedTraffic {
    blocked.fold(BlockedTraffic::default(), |sum, next| BlockedTraffic {
        bytes: sum.bytes + next.bytes,
        dials: sum.dials + next.dials,
    })
}

/// Displays blocked traffic: `512 bytes and 3 connection attempts`.
struct TrafficText(BlockedTraffic);

impl fmt::Display for TrafficText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BlockedTraffic { bytes, dials } = self.0;
        match dials {
            0 => write!(f, "{bytes} bytes"),
            1 => write!(f, "{bytes} bytes and 1 connection attempt"),
            _ => write!(f, "{bytes} bytes and {dials} connection attempts"),
        }
    }
}
