//! Leads nodes to the point at which their crash is armed.
//!
//! A healthy cluster neither votes, truncates its log nor installs a snapshot, so most of these crashes would never occur.
//! Only armed nodes are disturbed, which already count as faulty.

use tribunal_history::{Direction, Fault, Moment, NodeId, Select};
use tribunal_nemesis::links::pairs;
use tribunal_simulation::Crash;
use tribunal_store::points::{self, Point};

use super::crashes::outage_to_crash;
use super::{SimTarget, links};

/// Number of looks for the fault's effect between two requests to the cluster.
const LOOKS_PER_REQUEST: u32 = 4;

/// Number of looks for which a follower first misses entries. It doubles with each attempt.
const LOOKS_CUT_OFF: u32 = 8;

/// What has been tried to reach the point of one fault.
#[derive(Default)]
pub(super) struct Provocation {
    looks: u32,
    cut_off: Option<NodeId>,
    /// The node that is to crash during an append, before it is armed again.
    pub tearing: Option<NodeId>,
}

/// Returns the sizes of the entries to add to the log at each look, where the clients alone write too little.
fn padding_for(activity: &str) -> &'static [usize] {
    match activity {
        "wal.segment" => &[64 << 10],
        // Only a write of several sectors can tear.
        "wal.purge" | "wal.recovery" => &[8 << 10],
        "snapshot.install" | "log.truncate" => &[0; 4],
        _ => &[],
    }
}

impl SimTarget {
    /// Takes the next step towards the point of the fault at `index`, if it has one.
    pub(super) fn provoke_crash_point(&mut self, index: usize) {
        let active = &mut self.in_force[index];
        let Fault::Crash {
            outage,
            moment: Moment::Point { point, .. },
            ..
        } = &active.fault
        else {
            return;
        };
        let Some(point) = points::named(point) else { return };
        let crash = outage_to_crash(*outage);
        let nodes = active.nodes.clone();
        let Provocation { looks, cut_off, .. } = active.provocation;
        active.provocation.looks += 1;

        let leader = self.lifecycles.leader();
        let armed_leader = leader.filter(|leader| nodes.contains(leader));
        let follower_if_any = nodes
            .iter()
            .copied()
            .find(|node| Some(*node) != leader)
            .or(armed_leader);
        let is_request_due = looks % LOOKS_PER_REQUEST == 0;
        let activity = point.name.rsplit_once('.').map_or("", |(activity, _)| activity);
        if let Some(leader) = leader {
            padding_for(activity)
                .iter()
                .for_each(|bytes| self.operator.pad_log(leader, *bytes));
        }

        match activity {
            "snapshot.save" | "snapshot.build" | "wal.purge" if is_request_due => self.request_snapshots(&nodes),
            "wal.vote" if is_request_due => self.request_election(follower_if_any),
            // A leader that is cut off appends entries that its successor will replace.
            "log.truncate" if cut_off.is_some() => {
                self.cut_off(index, cut_off.filter(|_| leader.is_none() || leader == cut_off))
            }
            "log.truncate" if is_request_due && armed_leader.is_some() => self.cut_off(index, armed_leader),
            "log.truncate" if is_request_due => self.request_election(follower_if_any),
            "snapshot.install" => {
                let ends_attempt = |looks: u32| looks >= LOOKS_CUT_OFF && looks.is_power_of_two();
                if ends_attempt(looks) {
                    self.cut_off(index, None);
                } else if ends_attempt(looks + 1) {
                    self.request_snapshots(leader.as_slice());
                } else if is_request_due && cut_off.is_none() {
                    self.cut_off(index, follower_if_any);
                }
            }
            "wal.recovery" => self.tear_log(index, follower_if_any, point, crash),
            _ => {}
        }
    }

    /// Cuts one node off as a part of the fault at `index`, or none.
    pub(super) fn cut_off(&mut self, index: usize, node: Option<NodeId>) {
        if std::mem::replace(&mut self.in_force[index].provocation.cut_off, node) == node {
            return;
        }
        let fault = Fault::Isolate {
            select: Select::All,
            direction: Direction::Both,
        };
        let cut = node
            .into_iter()
            .flat_map(|node| pairs(&fault, &[node], &self.membership.concerned(&fault)));
        self.in_force[index].links = cut.map(|pair| (pair, links::counters(&self.simulator, pair))).collect();
        self.apply_active_faults();
    }

    fn request_snapshots(&self, nodes: &[NodeId]) {
        self.request(&Fault::Snapshot { select: Select::All }, nodes);
    }

    fn request_election(&self, candidate: Option<NodeId>) {
        self.request(&Fault::TransferLeader { select: Select::All }, candidate.as_slice());
    }

    /// The response does not matter, because only the crash proves the fault.
    fn request(&self, maintenance: &Fault, nodes: &[NodeId]) {
        if !nodes.is_empty() {
            self.operator.try_maintenance_once(maintenance, nodes);
        }
    }

    /// Alternates between a power failure during an append, which may tear it, and a recovery with the crash at `point`.
    fn tear_log(&mut self, index: usize, candidate: Option<NodeId>, point: Point, crash: Crash) {
        match self.in_force[index].provocation.tearing {
            Some(node) if !self.lifecycles.has_armed_crash(node) => {
                self.in_force[index].provocation.tearing = None;
                self.arm_crash(node, point, 0, crash);
                self.restart(&[node]);
            }
            Some(_) => {}
            None => {
                if let Some(node) =
                    candidate.filter(|node| self.lifecycles.has_armed_crash(*node) && self.simulator.is_up(*node))
                {
                    self.in_force[index].provocation.tearing = Some(node);
                    self.arm_crash(node, points::APPEND_BEFORE_SYNC, 0, Crash::REBOOT);
                }
            }
        }
    }
}
