//! Faults on a simulated cluster, with proof of their effects.
//!
//! Several faults may be in force at a time. The state of links, disks and clocks is a function of the faults in force:
//! it is recomputed whenever one starts or stops, so that the end of one fault does not undo another. A node is started
//! again when the last fault that keeps it down has ended.
//!
//! Proofs come from the simulator's counters: each fault stores their values at its start.

mod admin;
mod crashes;
mod data_directories;
mod disks;
mod links;
mod members;
mod provoke;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::{ClockEffect, Fault, FaultKind, Moment, NodeId};
use tribunal_nemesis::links::{Pair, pairs};
use tribunal_nemesis::{Effect, FaultError, Permit, Target};
use tribunal_simulation::{Crash, DiskCounters, DiskSettings, Host, LinkCounters, World as Simulator};

use super::audit::Audit;
use super::lifecycle::{Lifecycle, Lifecycles};
pub(crate) use admin::SimAdmin;

use links::LinkState;
use members::may_lose_durable_data;
use tribunal_world::operator::{Change, ChangeHandle, Membership, Operator, PendingEffect};

/// The nemesis' access to a simulated cluster.
pub struct SimTarget {
    simulator: Simulator,
    lifecycles: Arc<Lifecycles>,
    membership: Arc<Membership>,
    operator: Arc<Operator<SimAdmin>>,
    audit: Audit,
    /// Copies of the disks from some time ago.
    copies: BTreeMap<NodeId, data_directories::DiskCopy>,
    /// The faults in force, in order of their start.
    in_force: Vec<ActiveFault>,
    /// The state of each link that a fault affects.
    links: BTreeMap<Pair, LinkState>,
    /// The disk settings without faults.
    disks: BTreeMap<NodeId, DiskSettings>,
    /// The clock drifts without faults.
    drifts: BTreeMap<NodeId, i32>,
    /// Nodes without a member that will crash at a point, if they become members in time.
    armed_newcomers: BTreeSet<NodeId>,
}

/// A fault in force, with the counters and clocks at its start.
struct ActiveFault {
    fault: Fault,
    nodes: Vec<NodeId>,
    /// The start, in true time.
    since: Duration,
    links: BTreeMap<Pair, LinkCounters>,
    disks: BTreeMap<NodeId, DiskCounters>,
    /// The monotonic and the wall clock of each node.
    clocks: BTreeMap<NodeId, (Duration, Duration)>,
    /// The effect, if it is known from the start.
    done: Option<Effect>,
    /// The store's response, for a fault that is a request.
    answer: Option<PendingEffect>,
    /// The requested change, for a fault that changes members.
    order: Option<ChangeHandle>,
    provocation: provoke::Provocation,
}

impl ActiveFault {
    /// Returns whether a node that goes down stays down while the fault lasts. A crash that is still armed at a point
    /// may need the next incarnation.
    fn keeps_down(&self, node: NodeId, lifecycles: &Lifecycles) -> bool {
        let is_of_death = match &self.fault {
            Fault::Crash {
                moment: Moment::Point { .. },
                ..
            } => !lifecycles.has_armed_crash(node),
            Fault::Kill { .. } | Fault::Crash { .. } => true,
            Fault::Disk { effect, .. } => disks::may_stop_node(*effect),
            _ => false,
        };
        is_of_death && self.nodes.contains(&node)
    }
}

impl SimTarget {
    pub(super) fn new(
        simulator: Simulator,
        lifecycles: Arc<Lifecycles>,
        membership: Arc<Membership>,
        operator: Arc<Operator<SimAdmin>>,
        audit: Audit,
    ) -> Self {
        let nodes = membership.hosts();
        let disks = nodes.iter().map(|node| (*node, simulator.disk(*node))).collect();
        let drift = |node: &NodeId| (*node, simulator.drift(Host::Node(*node)));
        let drifts = nodes.iter().map(drift).collect();
        Self {
            simulator,
            lifecycles,
            membership,
            operator,
            audit,
            copies: BTreeMap::new(),
            in_force: Vec::new(),
            links: BTreeMap::new(),
            disks,
            drifts,
            armed_newcomers: BTreeSet::new(),
        }
    }

    /// Adds a fault with the present counters and clocks, before it has changed anything.
    fn add_active_fault(&mut self, fault: &Fault, nodes: &[NodeId]) {
        let pairs = pairs(fault, nodes, &self.membership.concerned(fault));
        let counters = |pair: &Pair| (*pair, links::counters(&self.simulator, *pair));
        let disk = |node: &NodeId| (*node, self.simulator.disk_counters(*node));
        let clocks = |node: &NodeId| (*node, self.simulator.clocks(Host::Node(*node)));
        self.in_force.push(ActiveFault {
            fault: fault.clone(),
            nodes: nodes.to_vec(),
            since: self.simulator.now(),
            links: pairs.iter().map(counters).collect(),
            disks: nodes.iter().map(disk).collect(),
            clocks: nodes.iter().map(clocks).collect(),
            done: None,
            answer: None,
            order: None,
            provocation: provoke::Provocation::default(),
        });
    }

    fn find_active_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Option<usize> {
        self.in_force
            .iter()
            .rposition(|active| active.fault == *fault && active.nodes == nodes)
    }

    /// Sets the effect of the fault that started last.
    fn set_last_effect(&mut self, effect: Effect) {
        if let Some(active) = self.in_force.last_mut() {
            active.done = Some(effect);
        }
    }

    fn pause(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut reached = false;
        for &node in nodes {
            reached |= self.lifecycles.pause(node);
        }
        require_any_reached(reached, nodes)
    }

    fn pause_effect(&self, nodes: &[NodeId]) -> Effect {
        match nodes.iter().find(|node| !self.lifecycles.is_paused(**node)) {
            Some(node) => Effect::NotYet(format!("{node} is not paused")),
            None => Effect::Proved(format!("{} stopped running", format_nodes(nodes))),
        }
    }

    /// Resumes the nodes that no fault in force pauses.
    fn resume(&self, nodes: &[NodeId]) {
        for &node in nodes {
            let is_stopped =
                |active: &ActiveFault| matches!(active.fault, Fault::Pause { .. }) && active.nodes.contains(&node);
            if !self.in_force.iter().any(is_stopped) {
                self.lifecycles.resume(node);
            }
        }
    }

    /// Starts the nodes that are down because of us and that no fault keeps down.
    fn restart(&self, nodes: &[NodeId]) {
        for &node in nodes {
            if self
                .in_force
                .iter()
                .any(|active| active.keeps_down(node, &self.lifecycles))
            {
                continue;
            }
            match self.lifecycles.lifecycle(node) {
                // Its disk failed: the machine reboots, so that its page cache does not show data that is not durable.
                Some(Lifecycle::Down {
                    by_us: true,
                    by_itself: true,
                    ..
                }) => self.lifecycles.restart_machine(node),
                Some(Lifecycle::Down { by_us: true, .. }) => self.lifecycles.restart(node),
                _ => false,
            };
        }
    }

    /// Applies the faults in force to links, disks and clocks.
    fn apply_active_faults(&mut self) {
        links::apply_active_faults(&self.simulator, &self.in_force, &mut self.links);
        for (node, usual) in &self.disks {
            let wanted = disks::settings_under_faults(*usual, *node, &self.in_force);
            if self.simulator.disk(*node) != wanted {
                self.simulator.set_disk(*node, wanted);
            }
        }
        for (node, usual) in &self.drifts {
            let drifts = self.in_force.iter().rev().filter(|active| active.nodes.contains(node));
            let wanted = drifts.filter_map(|active| match active.fault {
                Fault::Clock {
                    effect: ClockEffect::Drift { ppm },
                    ..
                } => Some(ppm),
                _ => None,
            });
            let wanted = wanted.take(1).fold(*usual, |_, ppm| ppm);
            if self.simulator.drift(Host::Node(*node)) != wanted {
                self.simulator.set_drift(Host::Node(*node), wanted);
            }
        }
    }

    fn adjust_clocks(&self, effect: ClockEffect, nodes: &[NodeId], back: bool) {
        for node in nodes {
            let host = Host::Node(*node);
            match effect {
                ClockEffect::Drift { .. } => {}
                ClockEffect::Jump { by_ms } if !back => {
                    self.simulator.leap(host, Duration::from_millis(by_ms));
                }
                ClockEffect::Jump { .. } => {}
                ClockEffect::WallJump { by_ms } => {
                    let by_ms = if back { -by_ms } else { by_ms };
                    self.simulator.set_wall(host, by_ms.saturating_mul(1_000_000));
                }
            }
        }
    }

    fn clock_effect(&self, active: &ActiveFault, effect: ClockEffect) -> Effect {
        let passed = self.simulator.now().saturating_sub(active.since);
        let mut proofs = Vec::new();
        for (node, (monotonic, wall)) in &active.clocks {
            let now = self.simulator.clocks(Host::Node(*node));
            let shown = now.0.saturating_sub(*monotonic);
            let is_off = match effect {
                ClockEffect::Drift { .. } => shown != passed,
                ClockEffect::Jump { by_ms } => shown >= Duration::from_millis(by_ms),
                ClockEffect::WallJump { .. } => now.1 != wall.saturating_add(shown),
            };
            if !is_off {
                return Effect::NotYet(format!("the clock of {node} is unchanged"));
            }
            let micros = |time: Duration| time.as_micros() as f64;
            let (clock, gained_us) = match effect {
                ClockEffect::WallJump { .. } => ("wall clock", micros(now.1) - micros(*wall) - micros(shown)),
                _ => ("clock", micros(shown) - micros(passed)),
            };
            proofs.push(format!("the {clock} of {node} shifted by {:+} ms", gained_us / 1e3));
        }
        Effect::Proved(proofs.join(", "))
    }
}

impl Target for SimTarget {
    fn nodes(&self) -> Vec<NodeId> {
        self.membership.members().into_keys().collect()
    }

    fn spares(&self) -> Vec<NodeId> {
        self.membership.spares()
    }

    fn settles_within(&self) -> Duration {
        self.operator.settles_within()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        ABILITIES.into()
    }

    async fn leader(&mut self) -> Option<NodeId> {
        self.lifecycles.leader()
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        if may_lose_durable_data(fault) && !self.can_tolerate_data_loss(nodes) {
            let why = format!(
                "skipped on {}, because a quorum could have lost data",
                format_nodes(nodes)
            );
            return Err(FaultError(why));
        }
        self.add_active_fault(fault, nodes);
        match fault {
            // The machine is back at once, so its peers are refused instead of left waiting, as when a process is
            // killed.
            Fault::Kill { .. } => return self.kill(nodes, Crash::REBOOT),
            Fault::Crash { outage, moment, .. } => return self.crash(nodes, *outage, moment),
            Fault::Pause { .. } => return self.pause(nodes),
            Fault::Disk { effect, .. } => self.damage_disks(*effect, nodes),
            Fault::Folder { effect, .. } => self.modify_directories(*effect, nodes),
            Fault::Clock { effect, .. } => self.adjust_clocks(*effect, nodes, false),
            Fault::Isolate { .. }
            | Fault::Split { .. }
            | Fault::Bridge { .. }
            | Fault::Ring { .. }
            | Fault::Link { .. }
            | Fault::DirectedLink { .. }
            // No schedule of a simulation has these.
            | Fault::Slow { .. }
            | Fault::Restart { .. }
            | Fault::Upgrade { .. }
            | Fault::CutClients { .. }
            | Fault::Recorded { .. } => {}
            Fault::TransferLeader { .. } | Fault::Compact { .. } | Fault::Snapshot { .. } => {
                let answer = self.operator.start_maintenance(fault, nodes);
                if let Some(active) = self.in_force.last_mut() {
                    active.answer = Some(answer);
                }
            }
            Fault::MemberReplace { .. } => self.start_member_change(Change::Replace, nodes),
            Fault::MemberGrow { .. } => self.start_member_change(Change::Grow, nodes),
            Fault::MemberShrink { .. } => self.start_member_change(Change::Shrink, nodes),
        }
        self.apply_active_faults();
        self.copy_disks();
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let Some(index) = self.find_active_fault(fault, nodes) else {
            return Effect::NotYet("it is not in effect".to_owned());
        };
        let active = &self.in_force[index];
        if let Some(done) = &active.done {
            return done.clone();
        }
        if let Some(answer) = &active.answer {
            return answer.get();
        }
        match fault {
            Fault::Kill { .. } | Fault::Crash { .. } => {
                let effect = self.crash_effect(active);
                match effect {
                    Effect::Proved(_) => self.cut_off(index, None),
                    _ => self.provoke_crash_point(index),
                }
                effect
            }
            Fault::Pause { .. } => self.pause_effect(nodes),
            Fault::Disk { effect, .. } => disks::observed_effect(&self.simulator, active, *effect),
            Fault::Clock { effect, .. } => self.clock_effect(active, *effect),
            _ => links::observed_effect(&self.simulator, active),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let Some(index) = self.find_active_fault(fault, nodes) else {
            return Ok(());
        };
        let ended = self.in_force.remove(index);
        if let Some(order) = &ended.order {
            order.end();
        }
        match fault {
            Fault::Crash {
                moment: Moment::Point { .. },
                ..
            } => self.end_crash_at_point(nodes),
            Fault::Crash {
                moment: Moment::Polls { .. },
                ..
            } => self.end_crash_fault(nodes),
            // A crash that is armed at a point of recovery needs the restart.
            Fault::Kill { .. } | Fault::Crash { .. } => self.restart(nodes),
            Fault::Pause { .. } => self.resume(nodes),
            Fault::Disk { effect, .. } => {
                self.apply_active_faults();
                self.repair_disks(*effect, nodes);
            }
            Fault::Folder { .. } => {
                self.replace_lost_members(nodes);
                self.restart(nodes);
            }
            Fault::Clock { effect, .. } => {
                self.adjust_clocks(*effect, nodes, true);
                self.apply_active_faults();
            }
            _ => self.apply_active_faults(),
        }
        Ok(())
    }

    /// Also starts nodes that exited unexpectedly; one that exits again stays down. Membership changes in progress are
    /// completed.
    async fn heal(&mut self) -> Result<(), FaultError> {
        for active in std::mem::take(&mut self.in_force) {
            if let Some(order) = &active.order {
                order.end();
            }
            match &active.fault {
                Fault::Clock { effect, .. } => self.adjust_clocks(*effect, &active.nodes, true),
                Fault::Disk { effect, .. } => self.repair_disks(*effect, &active.nodes),
                _ => {}
            }
        }
        self.apply_active_faults();
        self.simulator.heal_all();
        for node in self.membership.hosts() {
            self.simulator.disarm(node);
            self.simulator.mend(node);
            self.lifecycles.resume(node);
            self.lifecycles.restart(node);
            self.lifecycles.disallow_exit(node);
        }
        // A replacement may have been given up while another member was unavailable.
        let settled: Vec<NodeId> = self.membership.settled().into_iter().collect();
        self.replace_lost_members(&settled);
        self.operator.settle().await
    }
}

/// The kinds of faults that a simulated cluster supports: all but those about programs and their sockets.
pub const ABILITIES: [FaultKind; FaultKind::ALL.len() - PROCESSES_ONLY] = {
    let mut kinds = [FaultKind::Kill; FaultKind::ALL.len() - PROCESSES_ONLY];
    let mut from = 0;
    let mut to = 0;
    while from < FaultKind::ALL.len() {
        let kind = FaultKind::ALL[from];
        if !matches!(
            kind,
            FaultKind::SlowProcess | FaultKind::Restart | FaultKind::Upgrade | FaultKind::CutClients
        ) {
            kinds[to] = kind;
            to += 1;
        }
        from += 1;
    }
    kinds
};

/// Number of fault kinds that only processes have.
const PROCESSES_ONLY: usize = 4;

fn require_any_reached(reached: bool, nodes: &[NodeId]) -> Result<(), FaultError> {
    if reached {
        return Ok(());
    }
    Err(FaultError(format!("{} was not running", format_nodes(nodes))))
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    names.join(" ")
}
