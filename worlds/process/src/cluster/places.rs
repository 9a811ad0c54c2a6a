//! Chooses the host of each node.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tribunal_history::NodeId;

use super::ClusterConfig;
use crate::children::Spawner;
use crate::compose::{Container, Project};
use crate::error::WorldError;
use crate::host::{Host, Local};
use crate::network::{Dialer, Site};
use crate::ssh::{Remote, SshError, Survey, concurrently};

/// Returns the host of each node.
pub(super) fn open_hosts(
    config: &ClusterConfig,
    nodes: &[NodeId],
    dialer: &Dialer,
    project: Option<&Arc<Project>>,
) -> Result<BTreeMap<NodeId, Box<dyn Host>>, WorldError> {
    let directory = |node: &NodeId| config.run_dir.join("nodes").join(node.to_string());
    let hosts = match Survey::of(&config.system).map_err(ssh_failed)? {
        Some(survey) => {
            let network = dialer.network();
            let open = |node: &NodeId| -> Result<Box<dyn Host>, SshError> {
                let remote = Remote::open(
                    &survey,
                    (*node, nodes),
                    &directory(node),
                    network.as_ref(),
                    config.own_disks,
                );
                Ok(Box::new(remote?))
            };
            concurrently(nodes, open).map_err(ssh_failed)?
        }
        None if let Some(project) = project => {
            let open =
                |node: &NodeId| -> Box<dyn Host> { Box::new(Container::new(project.clone(), *node, dialer.clone())) };
            nodes.iter().map(open).collect()
        }
        None => {
            let agents = Spawner::new(config.trampoline.clone())?;
            let is_open = dialer.network().is_none() && may_need_sudo(config);
            let open = |node: &NodeId| -> Box<dyn Host> {
                let agents = Arc::new(agents.on_host(dialer.ticket(Site::Node(*node))));
                Box::new(Local::new(
                    *node,
                    agents,
                    config.trampoline.clone(),
                    directory(node).join("log"),
                    !is_open,
                ))
            };
            nodes.iter().map(open).collect()
        }
    };
    Ok(nodes.iter().copied().zip(hosts).collect())
}

/// Returns whether an ordinary user runs a system with fault commands of its own. Those often use `sudo`, which does
/// not work in a user namespace. A node in an image cannot do without one.
fn may_need_sudo(config: &ClusterConfig) -> bool {
    let details = config.system.details().unwrap_or_default();
    let replaces_faults = config.system.file().is_some_and(|file| !file.faults.is_empty());
    let has_commands = replaces_faults || !details.named_faults.is_empty();
    has_commands && !nix::unistd::geteuid().is_root() && details.roles.iter().all(|(role, _)| role.image.is_none())
}

pub(super) fn ssh_failed(error: SshError) -> WorldError {
    WorldError::Spawn {
        program: PathBuf::from("ssh"),
        source: io::Error::other(error),
    }
}
