//! Gives a walk the disks' traps of a cluster of processes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::NodeId;
use tribunal_nemesis::walk::NodeControl;
use tribunal_world_process::cluster::observer::{Matcher, Observer, Trap};
use tribunal_world_process::{Cluster, Harness};

/// The ID of a walk's first trap, far above those of the triggers.
const FIRST_TRAP: u64 = 1 << 32;

pub(in crate::execution::phases) struct ClusterControl {
    observer: Observer,
    has_traps: bool,
    /// The ID of each disk's trap. A disk also remembers what it held when it was killed.
    traps: RefCell<BTreeMap<NodeId, u64>>,
    last_trap: Cell<u64>,
}

impl ClusterControl {
    pub(in crate::execution::phases) fn new(cluster: &Cluster, may_set_traps: bool) -> Self {
        let observer = cluster.observer();
        Self {
            has_traps: may_set_traps && cluster.nodes().iter().all(|node| observer.disk(*node).is_some()),
            observer,
            traps: RefCell::default(),
            last_trap: Cell::new(FIRST_TRAP),
        }
    }
}

impl NodeControl for ClusterControl {
    fn set_hurried(&self, is_hurried: bool) {
        self.observer.hurry(is_hurried);
    }

    fn has_traps(&self) -> bool {
        self.has_traps
    }

    fn set_trap(&self, node: NodeId, except: Option<&BTreeSet<String>>) {
        // A spare node has no disk until it joins.
        let Some(disk) = self.observer.disk(node).filter(|disk| disk.folder().exists()) else {
            return;
        };

        self.last_trap.update(|id| id + 1);
        let id = self.last_trap.get();
        self.traps.borrow_mut().insert(node, id);
        let trap = except.map(|except| Trap::new(id, Matcher::AnyExcept(except.clone())));
        if let Err(error) = disk.set_traps(trap.as_slice()) {
            Harness::current().report(format_args!("cannot reach the disk of {node}: {error}"));
        }
    }

    fn held(&self, node: NodeId) -> Option<String> {
        let held = self.observer.disk(node)?.held()?;
        (self.traps.borrow().get(&node) == Some(&held.trap)).then_some(held.point)
    }
}
