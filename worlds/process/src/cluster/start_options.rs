//! The settings of a cluster that [`ClusterConfig`](super::ClusterConfig) has no field for.

use std::sync::Arc;

use tribunal_clients::BuiltInClient;

/// Further settings for [`Cluster::start_with`](super::Cluster::start_with).
#[derive(Clone, Default)]
pub struct StartOptions {
    pub(super) built_in: Option<Arc<BuiltInClient>>,
    pub(super) etcd_flags: Vec<String>,
    pub(super) workload: Option<String>,
    pub(super) disturbs_member_changes: bool,
    pub(super) lacks_private_network: bool,
}

impl StartOptions {
    /// Sets the built-in client that the system file names. On nodes that are already running, the caller must tear it
    /// down.
    #[must_use]
    pub fn client(self, built_in: Option<Arc<BuiltInClient>>) -> Self {
        Self { built_in, ..self }
    }

    /// Sets flags that each node of etcd or of the bundled store gets after Tribunal's own.
    #[must_use]
    pub fn etcd_flags(self, etcd_flags: Vec<String>) -> Self {
        Self { etcd_flags, ..self }
    }

    /// Says whether this machine is known not to allow the private network, so that messages do not recommend it.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_private_network(self, lacks_private_network: bool) -> Self {
        Self {
            lacks_private_network,
            ..self
        }
    }

    /// Lets member changes begin during faults, leave a removed node running, and crash a new one.
    #[must_use]
    pub fn disturbs_member_changes(self, disturbs_member_changes: bool) -> Self {
        Self {
            disturbs_member_changes,
            ..self
        }
    }

    /// Names the workload, for an embedded engine.
    #[must_use]
    pub fn workload(self, name: &str) -> Self {
        Self {
            workload: Some(name.to_owned()),
            ..self
        }
    }
}
