//! The settings of a system file for which [`SystemFile`] has no field.

use std::ffi::OsString;
use std::path::PathBuf;

#[cfg(doc)]
use super::SystemFile;
use super::requires::Requires;
use super::{Roles, Route, Timeouts};
use crate::system::template::Template;

/// The checked settings of a system file beyond the fields of [`SystemFile`]; see [`SystemFile::details`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// True if the file prefers a disk that loses unsynced writes.
    pub has_volatile_disk: bool,

    /// The faults that the file defines under its own names.
    pub named_faults: std::collections::BTreeMap<String, super::NamedFault>,
    /// The commands that change the members.
    pub(crate) membership: Option<super::MembershipCommands>,
    /// The network between the nodes, if the file chooses one.
    pub network: Option<crate::system::network_mode::NetworkMode>,
    /// The SSH hosts on which the nodes run.
    pub(crate) ssh: Option<super::SshHosts>,
    /// The services of a Compose file, if they are the nodes.
    pub compose: Option<super::compose::Compose>,
    /// The kinds of node.
    pub roles: Roles,
    /// The nodes to which clients send their requests.
    pub route: Route,
    /// True if any majority of the nodes elects a leader by itself.
    pub(crate) promises_failover: bool,
    pub(crate) has_stale_followers: bool,
    pub(crate) quorum: Option<super::quorum::DeclaredQuorum>,
    pub(crate) value_bytes: Option<u32>,
    pub(crate) is_embedded: bool,
    /// The share of the operations that read, if the file sets one.
    pub read_share: Option<f64>,
    /// The built-in client, unless it is that of etcd.
    pub api: Option<super::ApiSettings>,
    /// The client that the file declares.
    pub(crate) declared: Option<std::sync::Arc<crate::system::declared::ClientDeclaration>>,
    /// The value of `client.workload`.
    pub(super) default_workload: Option<String>,
    /// The time limits.
    pub timeouts: Timeouts,
    /// The command that prints the status of a node.
    pub(crate) status: Option<Template>,
    pub(super) status_checks: super::StatusChecks,
    /// The commands that run once, after all nodes are ready.
    pub(crate) setup: Vec<Template>,
    /// The command that checks the files of a stopped node in a crash test.
    pub(crate) integrity: Option<Template>,
    /// Directories in which programs are found, after those in `PATH`.
    pub(super) path: Vec<PathBuf>,
    pub(super) requires: Requires,
}

impl Details {
    /// Returns true if the nodes run on SSH hosts or in containers, and not directly on this machine.
    pub(crate) fn has_other_hosts(&self) -> bool {
        self.ssh.is_some() || self.compose.is_some()
    }

    /// Returns the value of `PATH` for the nodes and their commands, unless it is that of Tribunal.
    pub(crate) fn search_path(&self) -> Option<OsString> {
        let own = std::env::var_os("PATH").unwrap_or_default();
        let all = std::env::split_paths(&own).chain(self.path.iter().cloned());
        std::env::join_paths(all).ok().filter(|_| !self.path.is_empty())
    }
}

impl Details {
    /// Returns `client.failover`.
    pub fn promises_failover(&self) -> bool {
        self.promises_failover
    }

    /// Returns `client.stale_followers`.
    pub fn has_stale_followers(&self) -> bool {
        self.has_stale_followers
    }

    /// Returns true if the file declares its client's requests.
    pub fn has_declared_client(&self) -> bool {
        self.declared.is_some()
    }

    /// Returns true if the declared compare-and-set sends the version from an earlier read.
    pub fn has_versions(&self) -> bool {
        self.declared.as_ref().is_some_and(|declared| declared.has_versions())
    }

    /// Returns true if the file has `status`.
    pub fn has_status(&self) -> bool {
        self.status.is_some()
    }

    /// Returns true if that is a command, and no request of the client.
    pub fn has_status_command(&self) -> bool {
        self.status.as_ref().is_some_and(|status| !status.is_client())
    }

    /// Returns `status_checks`.
    pub fn status_checks(&self) -> super::StatusChecks {
        self.status_checks
    }

    /// Returns `quorum`.
    pub fn quorum(&self) -> Option<&super::quorum::DeclaredQuorum> {
        self.quorum.as_ref()
    }

    /// Returns `client.value_bytes`.
    pub fn value_bytes(&self) -> Option<u32> {
        self.value_bytes
    }

    /// Returns true if the client opens the data itself, in place of a server.
    pub fn is_embedded(&self) -> bool {
        self.is_embedded
    }
}
