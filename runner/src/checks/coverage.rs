//! The account of a run's coverage: what was requested, what was available, and what happened.
//!
//! Each [`Aspect`] is a coverage property with the same id, so reports and campaigns need no other record of it:
//!
//! | The aspect was | Outcome | Effect |
//! |---|---|---|
//! | exercised | holds | |
//! | requested in a flag or a file, and unavailable or never exercised | violated | The run exits 3. |
//! | only a default, or accepted with `--allow-untested` | not exercised | The headline of a pass names it. |

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::report::{FaultSummary, LeaderSpan};
use tribunal_history::text::listed;
use tribunal_history::{Fault, FaultKind, Outcome, Property, Schedule, Select, Step};

use crate::config::capabilities::{DiskModel, Leadership};
use crate::config::spec::{FaultRequest, OptionalRequest, RunSpec};
use crate::support::counted;
use crate::verdict::aspect::{Aspect, describe_untested};

/// Largest number of untested faults that a headline names one by one. It covers the default faults.
const NAMED_MAX: usize = 6;

/// The reason why a fault never took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultMiss {
    /// The cluster has too few nodes for it.
    NotApplicable,
    NoEffect,
    NoTurn,
    /// The machine or the system does not support it.
    Unavailable,
}

/// Returns the name by which a user selects a fault.
pub(crate) fn fault_name(fault: &FaultSummary) -> &str {
    match &fault.fault {
        Fault::Recorded { name } => name,
        _ => fault.kind.name(),
    }
}

/// A run's description, and the events of it that decide its coverage.
pub(crate) struct CoverageAccount<'a> {
    pub spec: &'a RunSpec,
    pub schedule: &'a Schedule,
    pub faults: &'a [FaultSummary],
    /// The kinds of the schedule that had no turn.
    pub not_tried: &'a [FaultKind],
    pub leaders: &'a [LeaderSpan],
    /// The time of the first acknowledged write.
    pub first_write_ns: Option<u64>,
}

impl CoverageAccount<'_> {
    /// Returns the properties for the machine, the faults and the leader.
    pub fn properties(&self) -> Vec<Property> {
        let mut properties = unavailable(self.spec);
        properties.extend(
            [self.requested_faults(), self.leader_change(), self.power_failure()]
                .into_iter()
                .flatten(),
        );
        properties
    }

    /// Returns what follows the operations in the headline of a pass: the faults, the leader changes if any were seen,
    /// and everything that was not tested.
    pub fn summary(&self, properties: &[Property]) -> String {
        let effective = self.faults.iter().filter(|fault| fault.effective).count();
        let changes = match self.leader_changes() {
            0 => String::new(),
            changes => format!(" and {}", counted(changes, "leader change")),
        };
        let faults = match self.untested_faults() {
            names if names.len() > NAMED_MAX => format!("{} kinds of faults", names.len()),
            names => names.into_keys().join(", "),
        };
        let untested = describe_untested(properties, &faults);
        format!("under {}{changes}{untested}", counted(effective, "fault"))
    }

    fn has_taken_effect(&self, request: &FaultRequest) -> bool {
        self.faults
            .iter()
            .any(|fault| fault.effective && request.includes(&fault.fault))
    }

    /// Returns the requests that never took effect.
    fn missed_requests(&self) -> impl Iterator<Item = &FaultRequest> {
        let requests = self.spec.requested.faults.iter();
        requests.filter(|request| !self.has_taken_effect(request))
    }

    /// Returns the names of all faults and requests that never took effect, each with the reason.
    fn untested_faults(&self) -> BTreeMap<&str, FaultMiss> {
        let applicable = crate::config::nemesis::schedule::plan(self.spec).applicable();
        let mut untested = BTreeMap::new();
        untested.extend(
            self.spec
                .nemesis
                .custom
                .iter()
                .map(|name| (name.as_str(), FaultMiss::NoTurn)),
        );
        for kind in self.not_tried {
            let miss = match applicable.contains(kind) {
                true => FaultMiss::NoTurn,
                false => FaultMiss::NotApplicable,
            };
            untested.insert(kind.name(), miss);
        }
        for missing in &self.spec.unavailable {
            if let OptionalRequest::Fault(kind) = missing.request {
                untested.insert(kind.name(), FaultMiss::Unavailable);
            }
        }
        untested.extend(self.faults.iter().map(|fault| (fault_name(fault), FaultMiss::NoEffect)));
        for fault in self.faults.iter().filter(|fault| fault.effective) {
            untested.remove(fault_name(fault));
        }
        for request in self.missed_requests() {
            let miss = if self.faults.iter().any(|fault| request.includes(&fault.fault)) {
                FaultMiss::NoEffect
            } else if !request.kinds.is_empty() && request.kinds.is_disjoint(&applicable) {
                FaultMiss::NotApplicable
            } else {
                FaultMiss::NoTurn
            };
            untested.insert(&request.name, miss);
        }
        untested
    }

    fn requested_faults(&self) -> Option<Property> {
        let mut untested = self.untested_faults();
        if untested.is_empty() {
            return (!self.faults.is_empty()).then(|| Aspect::Faults.property(Outcome::Pass, "no fault was left out"));
        }
        // The defaults would hide what the user has to change.
        let requested = self
            .missed_requests()
            .map(|request| request.name.as_str())
            .collect_vec();
        untested.retain(|name, _| requested.is_empty() || requested.contains(name));
        let by_reason = untested.iter().map(|(name, miss)| (*miss, name)).sorted().collect_vec();
        let mut reasons = by_reason.chunk_by(|one, other| one.0 == other.0).map(|group| {
            let names = listed(group.iter().map(|(_, name)| name));
            format!("{names} {}", self.explain(group[0].0))
        });
        Some(Aspect::Faults.untested(!requested.is_empty(), reasons.join("; ")))
    }

    fn explain(&self, miss: FaultMiss) -> String {
        match miss {
            FaultMiss::NotApplicable => "cannot be injected into this cluster; raise --nodes".to_owned(),
            FaultMiss::NoEffect => {
                "had no effect; raise --time-limit, or see the reason among the faults of the report".to_owned()
            }
            FaultMiss::NoTurn => "had no turn; raise --time-limit".to_owned(),
            FaultMiss::Unavailable => {
                let mut unavailable = self.spec.unavailable.iter();
                let example = unavailable.find(|missing| matches!(missing.request, OptionalRequest::Fault(_)));
                format!("cannot be injected here ({})", example.into_iter().join(""))
            }
        }
    }

    fn leader_changes(&self) -> usize {
        // Without terms, a primary that restarts is seen as a new leader, but nothing was elected.
        let has_terms = self.spec.system.leadership == Leadership::Elected;
        let pairs = self.leaders.windows(2);
        pairs.filter(|pair| has_terms || pair[0].node != pair[1].node).count()
    }

    /// A change is required if a fault was long enough to depose a leader. A leader that only receives nothing may go
    /// on leading, since its followers still receive its heartbeats.
    fn leader_change(&self) -> Option<Property> {
        let (cluster, aspect) = (&self.spec.cluster, Aspect::LeaderChange);
        let is_deposing = |step: &Step| {
            let is_aimed = !matches!(step.fault.select(), Select::Nodes { .. });
            let is_long = Duration::from_millis(step.duration_ms) > cluster.election_timeout * 4;
            let disables = matches!(
                step.fault.kind(),
                FaultKind::Kill | FaultKind::Crash | FaultKind::Pause | FaultKind::Isolate | FaultKind::IsolateOutbound
            );
            is_aimed && is_long && disables && cluster.nodes > 1
        };
        Some(match (self.leader_changes(), self.spec.system.leadership) {
            (_, Leadership::Ignored | Leadership::Unknown) => return None,
            // Faults were aimed at a leader that was never known.
            (0, Leadership::Named) if self.leaders.is_empty() => aspect.untested(
                !self.faults.is_empty(),
                "`leader` never named a node; see its errors in tribunal.log, and raise timeouts.leader if it is slow",
            ),
            // The system decides when another leader takes over, so a change is not required. One may also have
            // gone unseen while `leader` was failing.
            (0, Leadership::Named) if self.schedule.steps.is_empty() || self.spec.nemesis.adaptive_timing.is_some() => {
                aspect.untested(false, "`leader` showed no change")
            }
            (0, Leadership::Named) => aspect.untested(
                false,
                "`leader` showed no change; with --fault-timing adaptive, faults last until a failover",
            ),
            (0, _) if self.schedule.steps.iter().any(is_deposing) => {
                aspect.untested(true, "the leader never changed, so elections were not tested")
            }
            (0, _) => aspect.untested(false, "no fault affected the leader for long enough"),
            (changes, _) => aspect.property(Outcome::Pass, format!("{} observed", counted(changes, "change"))),
        })
    }

    /// A kill tests durability only if it loses unsynced writes, and there was an acknowledged write to lose.
    fn power_failure(&self) -> Option<Property> {
        let is_kill =
            |fault: &&FaultSummary| fault.effective && matches!(fault.kind, FaultKind::Kill | FaultKind::Crash);
        let kills = self.faults.iter().filter(is_kill).collect_vec();
        let is_after_write = |kill: &&&FaultSummary| self.first_write_ns.is_some_and(|ns| ns < kill.start_ns);
        let count = kills.iter().filter(is_after_write).count();
        let (disk, kinds) = (self.spec.disk(), &self.spec.nemesis.kinds);
        let is_planned = !kills.is_empty() || kinds.contains(&FaultKind::Kill);
        let why = match disk {
            DiskModel::Simulated | DiskModel::Unused => return None,
            // No flag or file can make Tribunal kill a server that it only knows by its URL.
            _ if !self.spec.config.url.is_empty() => return None,
            // That has a property of its own.
            _ if self.spec.lacks(OptionalRequest::VolatileDisk) => return None,
            _ if !is_planned => "no node was killed",
            DiskModel::Unknown => "unless your kill command also drops unsynced writes",
            DiskModel::Real => "unsynced writes survive a kill in the page cache; use --disk volatile to lose them",
            _ if kills.is_empty() => "no node was killed; raise --time-limit",
            _ if count == 0 => "no write was acknowledged before the last kill; kill later, or raise --time-limit",
            DiskModel::Volatile | DiskModel::VolatileFileSystem => {
                let detail = format!("{} after an acknowledged write", counted(count, "kill"));
                return Some(Aspect::PowerFailure.property(Outcome::Pass, detail));
            }
        };
        // Few runs have time for all kinds of faults, and the disk serves its purpose with its own faults too.
        let has_disk_fault = self
            .faults
            .iter()
            .any(|fault| fault.effective && fault.kind.group() == "disk");
        let is_needed = !kills.is_empty() || is_planned && !has_disk_fault;
        let is_requested = self.spec.requested.has_volatile_disk && is_needed && disk.loses_unsynced_writes();
        Some(Aspect::PowerFailure.untested(is_requested, format!("durability was not tested: {why}")))
    }
}

/// Returns the properties for the disk and the network that a run does without. They are known before it starts.
pub(crate) fn unavailable(spec: &RunSpec) -> Vec<Property> {
    let nemesis = &spec.nemesis;
    // Without kills, the two disks behave alike.
    let may_kill =
        nemesis.kinds.contains(&FaultKind::Kill) || !nemesis.custom.is_empty() || !nemesis.triggers.is_empty();
    let properties = spec.unavailable.iter().filter_map(|missing| match missing.request {
        OptionalRequest::PrivateNetwork => Some(Aspect::PrivateNetwork.untested(false, &missing.reason)),
        OptionalRequest::VolatileDisk => {
            let detail = format!(
                "the system file asks for a volatile disk, which is unavailable: {}",
                missing.reason
            );
            Some(Aspect::VolatileDisk.untested(may_kill, detail))
        }
        // These are part of the properties for crash points and faults.
        OptionalRequest::FileEvents | OptionalRequest::Fault(_) => None,
    });
    properties.collect()
}
