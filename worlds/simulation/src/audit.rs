//! The auditor of a simulated cluster: it sees every event of every node at the instant at which it is recorded, and
//! every disk.
//!
//! Nothing happens between an event and the inspection of the disks, so an acknowledgement without a quorum of durable
//! copies is found at that instant, together with the state of each disk. The disks are read by a parser that shares no
//! code with the store, and only as far as they have changed.
//!
//! If a node's disk has lied about a sync or suffered bit rot, the auditor trusts the node's events from then on and
//! does not read the disk. If the disk has lied, the node may also lose data that it acknowledged. The faults of a run
//! affect a minority at most.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tribunal_checker::raft::{Auditor, Changes, DurableLog, Files, LogReader, Moment, PropertyResult, Scope};
use tribunal_history::{Evidence, Finding, Incarnation, NodeId};
use tribunal_simulation::{DiskCounters, DurableView, Host, Recorded, World as Simulator};

/// The auditor of a simulation; clones share its state.
#[derive(Clone)]
pub struct Audit {
    simulator: Simulator,
    state: Arc<Mutex<AuditState>>,
}

struct AuditState {
    auditor: Auditor,
    logs: BTreeMap<NodeId, DurableLog>,
    /// The counters of each disk when it was last wiped: what happened before concerns other members.
    wiped: BTreeMap<NodeId, DiskCounters>,
    /// Nodes whose directories were modified by a fault. They had kept their acknowledged data, so until such a node starts
    /// from its modified directory, the auditor uses the log from before.
    aside: BTreeSet<NodeId>,
}

/// The result of an audit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audited {
    /// The verdict on each invariant.
    pub judged: Vec<PropertyResult>,
    /// The first violation of each violated invariant.
    pub findings: Vec<Finding>,
    /// Number of events processed.
    pub events: u64,
}

impl Audit {
    /// Creates an auditor that has seen no events.
    pub fn new(simulator: Simulator) -> Self {
        Self {
            simulator,
            state: Arc::new(Mutex::new(AuditState {
                auditor: Auditor::new(Scope::Exact),
                logs: BTreeMap::new(),
                wiped: BTreeMap::new(),
                aside: BTreeSet::new(),
            })),
        }
    }

    fn lock(&self) -> MutexGuard<'_, AuditState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Processes an event.
    pub fn hear(&self, recorded: &Recorded) {
        let Host::Node(node) = recorded.place else { return };
        let AuditState {
            auditor,
            logs,
            wiped,
            aside,
        } = &mut *self.lock();
        if let Evidence::Boot { .. } = recorded.stamped.evidence {
            // Recovery is checked by what the disk did until now. A node that finds bit rot may refuse to start but must
            // not start with less data, so bit rot is no excuse here.
            let counters = self.simulator.disk_counters(node);
            auditor.suspect(node, data_loss_reason(counters, wiped.get(&node)));
            aside.remove(&node);
        }
        let moment = Moment {
            node,
            incarnation: Incarnation(recorded.incarnation),
            time_ns: nanos(recorded.at),
            own_ns: recorded.stamped.time_ns,
        };
        let mut logs = SimulatorView {
            simulator: &self.simulator,
            logs,
            wiped,
            aside,
        };
        auditor.hear(moment, &recorded.stamped.evidence, &mut logs);
    }

    /// Reports a write that its client considers failed without effect.
    pub fn failed(&self, operation: u64) {
        let AuditState {
            auditor,
            logs,
            wiped,
            aside,
        } = &mut *self.lock();
        let mut logs = SimulatorView {
            simulator: &self.simulator,
            logs,
            wiped,
            aside,
        };
        auditor.failed(operation, nanos(self.simulator.now()), &mut logs);
    }

    /// Returns whether a node's events can be held against it, because its disk has not lied.
    pub(crate) fn trusts(&self, node: NodeId) -> bool {
        let state = self.lock();
        let known = state.auditor.view().node(node);
        known.is_none_or(|known| known.suspect.is_none())
    }

    /// Returns whether this invariant has been violated.
    pub fn has_found(&self, property: &str) -> bool {
        let state = self.lock();
        state
            .auditor
            .findings()
            .iter()
            .any(|finding| finding.property == property)
    }

    /// Reports that a node has an empty disk for a new member.
    pub(crate) fn wiped(&self, node: NodeId) {
        let counters = self.simulator.disk_counters(node);
        let mut state = self.lock();
        state.wiped.insert(node, counters);
        state.aside.remove(&node);
    }

    /// Reports that a fault is about to modify the directory of a node that is down.
    pub(crate) fn set_aside(&self, node: NodeId) {
        let AuditState { logs, wiped, aside, .. } = &mut *self.lock();
        let mut logs = SimulatorView {
            simulator: &self.simulator,
            logs,
            wiped,
            aside,
        };
        // The log in its present state becomes the reference. There is none for a node whose disk has lied, which is
        // trusted.
        if logs.log(node).is_some() {
            aside.insert(node);
        }
    }

    /// Returns the result so far.
    pub fn audited(&self) -> Audited {
        let state = self.lock();
        Audited {
            judged: state.auditor.results(),
            findings: state.auditor.findings().to_vec(),
            events: state.auditor.events(),
        }
    }
}

/// Returns the reason why a node may lose acknowledged data, if there is one, from its disk's counters since the last
/// wipe.
fn data_loss_reason(counters: DiskCounters, wiped: Option<&DiskCounters>) -> Option<String> {
    let before = wiped.map_or(0, |before| before.lying_syncs);
    (counters.lying_syncs > before).then(|| "its disk skipped a sync".to_owned())
}

/// Returns whether the contents of a disk can be relied on.
fn is_disk_reliable(counters: DiskCounters, wiped: Option<&DiskCounters>) -> bool {
    let before = wiped.map_or(0, |before| before.bits_flipped);
    data_loss_reason(counters, wiped).is_none() && counters.bits_flipped == before
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The auditor's access to the simulator.
struct SimulatorView<'a> {
    simulator: &'a Simulator,
    logs: &'a mut BTreeMap<NodeId, DurableLog>,
    wiped: &'a BTreeMap<NodeId, DiskCounters>,
    aside: &'a BTreeSet<NodeId>,
}

impl LogReader for SimulatorView<'_> {
    fn log(&mut self, node: NodeId) -> Option<&DurableLog> {
        let log = self.logs.entry(node).or_default();
        if self.aside.contains(&node) {
            return Some(log);
        }
        let wiped = self.wiped.get(&node);
        let is_honest = self.simulator.with_durable(node, |durable| {
            let is_honest = is_disk_reliable(durable.counters(), wiped);
            if is_honest {
                log.refresh(&DurableFiles(durable));
            }
            is_honest
        });
        is_honest.then_some(&*log)
    }

    fn is_up(&self, node: NodeId) -> Option<bool> {
        Some(self.simulator.is_up(node))
    }
}

/// The durable contents of a simulated disk, for the parser.
pub struct DurableFiles<'a, 'b>(pub &'a DurableView<'b>);

impl Files for DurableFiles<'_, '_> {
    fn changes(&self) -> Changes {
        let changed = self.0.changed();
        Changes {
            synced: changed.synced,
            names: changed.names,
            otherwise: changed.otherwise,
        }
    }

    fn paths(&self, start: &str) -> Vec<String> {
        let paths = self.0.paths().filter(|path| path.starts_with(start));
        paths.map(str::to_owned).collect()
    }

    fn read_on(&self, path: &str, offset: u64) -> impl AsRef<[u8]> {
        self.0.read_on(path, offset).unwrap_or_default()
    }

    fn read_at(&self, path: &str, offset: u64, length: usize) -> impl AsRef<[u8]> {
        self.0.read_at(path, offset, length).unwrap_or_default()
    }
}
