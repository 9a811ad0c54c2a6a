//! Hosts, on which tasks run.

use std::cmp::Ordering;
use std::fmt;

use tribunal_history::NodeId;

/// The host of a task: a node, a client, or the harness. Each has its own clock, disk, links and incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Host {
    /// The code that drives the simulation. It has no links and never crashes.
    Harness,
    /// A node of the cluster.
    Node(NodeId),
    /// A client, by number.
    Client(u32),
}

impl Host {
    /// Returns a number that no other host has; labels of random streams and the trace use it.
    pub fn number(self) -> u64 {
        match self {
            Self::Harness => 0,
            Self::Node(node) => u64::from(node.0) + 1,
            Self::Client(client) => (1 << 32) | u64::from(client),
        }
    }
}

/// Compares by number, which is a single comparison: hosts are looked up all the time.
impl Ord for Host {
    fn cmp(&self, other: &Self) -> Ordering {
        self.number().cmp(&other.number())
    }
}

impl PartialOrd for Host {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<NodeId> for Host {
    fn from(node: NodeId) -> Self {
        Self::Node(node)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Harness => f.pad("harness"),
            Self::Node(node) => node.fmt(f),
            Self::Client(client) => f.pad(&format!("c{client}")),
        }
    }
}

/// A map from hosts to values. Every poll reads it several times, so the keys are stored side by side.
pub(crate) struct HostMap<T> {
    /// Numbers of the hosts, sorted.
    numbers: Vec<u64>,
    values: Vec<T>,
}

impl<T> HostMap<T> {
    pub(crate) fn new() -> Self {
        Self {
            numbers: Vec::new(),
            values: Vec::new(),
        }
    }

    pub(crate) fn get(&self, host: Host) -> Option<&T> {
        let at = self.numbers.binary_search(&host.number()).ok()?;
        Some(&self.values[at])
    }

    pub(crate) fn get_mut(&mut self, host: Host) -> Option<&mut T> {
        let at = self.numbers.binary_search(&host.number()).ok()?;
        Some(&mut self.values[at])
    }

    /// Adds a host that is not in the map yet.
    pub(crate) fn insert(&mut self, host: Host, value: T) {
        let at = self.numbers.partition_point(|number| *number < host.number());
        self.numbers.insert(at, host.number());
        self.values.insert(at, value);
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.values.iter_mut()
    }
}

/// An incarnation of a host: tasks of an earlier one cannot act anymore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostIncarnation {
    pub host: Host,
    pub incarnation: u32,
}

impl HostIncarnation {
    pub(crate) const HARNESS: Self = Self {
        host: Host::Harness,
        incarnation: 0,
    };
}
