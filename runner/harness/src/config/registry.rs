//! Finds workloads, checks, clients and faults by name.

use std::fmt;
use std::sync::Arc;

use tribunal_history::FaultKind;
use tribunal_history::names::UnknownName;
use tribunal_workload::definition::{Protocol, Workload};

use crate::config::client::SystemClient;
use crate::config::{Check, ClientFactory, Fault, Injection};

/// The parts that a test can name. [`Registry::default`] has the built-in ones. Adding a part replaces an earlier one
/// with the same name.
#[derive(Clone)]
pub struct Registry {
    workloads: Entries<dyn Workload>,
    checks: Entries<dyn Check>,
    clients: Entries<dyn ClientFactory>,
    faults: Entries<dyn Fault>,
}

impl Default for Registry {
    fn default() -> Self {
        let mut registry = Self {
            workloads: Entries::new("workload"),
            checks: Entries::new("check"),
            clients: Entries::new("client"),
            faults: Entries::new("fault"),
        };
        for workload in tribunal_workload::Workload::ALL {
            registry.add_workload(workload);
        }
        for specification in tribunal_checker::specifications() {
            registry.add_check(*specification);
        }
        for protocol in [Protocol::Etcd, Protocol::Messages] {
            registry.add_client(SystemClient(protocol));
        }
        for kind in FaultKind::ALL {
            registry.add_fault(kind);
        }
        registry.add_fault(MajorityWalk);
        registry
    }
}

impl Registry {
    /// Adds a workload.
    pub fn add_workload(&mut self, workload: impl Workload) {
        self.workloads.add(workload.name().to_owned(), Arc::new(workload));
    }

    /// Adds a check.
    pub fn add_check(&mut self, check: impl Check) {
        self.checks.add(check.name().to_owned(), Arc::new(check));
    }

    /// Adds a kind of client.
    pub fn add_client(&mut self, client: impl ClientFactory) {
        self.clients.add(client.name().to_owned(), Arc::new(client));
    }

    /// Adds a fault.
    pub fn add_fault(&mut self, fault: impl Fault) {
        self.faults.add(fault.name().to_owned(), Arc::new(fault));
    }

    /// Returns the workloads.
    pub fn workloads(&self) -> &Entries<dyn Workload> {
        &self.workloads
    }

    /// Returns the checks.
    pub fn checks(&self) -> &Entries<dyn Check> {
        &self.checks
    }

    /// Returns the kinds of clients.
    pub fn clients(&self) -> &Entries<dyn ClientFactory> {
        &self.clients
    }

    /// Returns the faults.
    pub fn faults(&self) -> &Entries<dyn Fault> {
        &self.faults
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

/// The entries of one kind in a [`Registry`], in the order in which they were added.
pub struct Entries<T: ?Sized> {
    kind: &'static str,
    entries: Vec<(String, Arc<T>)>,
}

impl<T: ?Sized> Clone for Entries<T> {
    fn clone(&self) -> Self {
        Self {
            kind: self.kind,
            entries: self.entries.clone(),
        }
    }
}

impl Entries<dyn Fault> {
    /// Returns the names of the faults that are not built-in kinds.
    pub(crate) fn custom_names(&self) -> Vec<&str> {
        let custom = self.iter().filter(|fault| fault.built_in_kind().is_none());
        custom.map(Fault::name).collect()
    }
}

impl<T: ?Sized> Entries<T> {
    fn new(kind: &'static str) -> Self {
        Self {
            kind,
            entries: Vec::new(),
        }
    }

    fn add(&mut self, name: String, entry: Arc<T>) {
        self.entries.retain(|(known, _)| *known != name);
        self.entries.push((name, entry));
    }

    /// Returns the entry with this name.
    ///
    /// # Errors
    /// Returns an error that suggests a known name if there is none.
    pub fn get(&self, name: &str) -> anyhow::Result<Arc<T>> {
        let found = self.entries.iter().find(|(known, _)| known == name);
        found.map(|(_, entry)| Arc::clone(entry)).ok_or_else(|| {
            let known = self.entries.iter().map(|(known, _)| known);
            UnknownName::new(self.kind, name, known).into()
        })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|(name, _)| name.as_str())
    }

    /// Returns all entries.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().map(|(_, entry)| &**entry)
    }
}

/// The walk's entry in the registry, which makes its name known to flags and sequences.
struct MajorityWalk;

impl Fault for MajorityWalk {
    fn name(&self) -> &str {
        tribunal_nemesis::walk::NAME
    }

    fn about(&self) -> &str {
        "connects one bare majority after another, and often restarts the node that they share"
    }

    /// The nemesis performs the walk itself.
    fn inject(&self, _: &mut Injection<'_>) {}
}
