//! Puts containers behind the switch. Each start gives a container a new network namespace, which needs a new device.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use super::error::ComposeError;
use super::{Project, ServiceContainer};
use crate::hosts::network::Dialer;
use crate::support::children::Process;

/// Interval between checks whether a service has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between requests to the engine whether it has restarted a service.
const RESTART_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Number of such requests after which a service that has exited counts as finished. Podman has no state for a
/// container that it is about to restart.
const EXITED_POLLS_MAX: u32 = 4;

impl Project {
    /// Returns the first process and the network namespace of a container, unless it has exited. `pid` is what the
    /// engine has reported.
    pub(super) fn namespace_of(&self, id: &str, pid: &str) -> Result<Option<(Process, File)>, ComposeError> {
        let Some(root) = pid.parse().ok().and_then(|pid| Process::with_pid(pid).ok()) else {
            let is_running = || {
                self.engine
                    .run(&["inspect", "--format", "{{.State.Running}} {{.State.Pid}}", id])
            };
            return match pid != "0" && is_running()? == format!("true {pid}") {
                true => Err(ComposeError::ProcessNotVisible),
                false => Ok(None),
            };
        };
        let namespace = File::open(format!("/proc/{pid}/ns/net"));
        let cgroup = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if !root.is_alive() {
            return Ok(None);
        }
        // With an engine in a virtual machine, this pid belongs to an unrelated process, whose network is not ours.
        if !cgroup.contains(id) {
            return Err(ComposeError::ProcessNotVisible);
        }
        Ok(Some((
            root,
            namespace.map_err(ComposeError::io("open the container's network"))?,
        )))
    }

    /// Attaches the services that are not nodes, and keeps them attached while the engine restarts them.
    pub(super) fn attach_services(
        self: &Arc<Self>,
        listed: &[ServiceContainer],
        dialer: &Dialer,
    ) -> Result<(), ComposeError> {
        for ServiceContainer { service, id, .. } in listed {
            let Some(&address) = self.isolated.addresses.services.get(service) else {
                continue;
            };
            let mut monitor = ServiceMonitor {
                project: Arc::clone(self),
                dialer: dialer.clone(),
                name: service.clone(),
                id: id.clone(),
                address,
                root: None,
                namespace: None,
                exited_polls: 0,
            };
            monitor.attach()?;
            let thread = self
                .harness
                .spawn_thread("the monitor of a service", move || monitor.run());
            thread.map_err(ComposeError::io("start a thread"))?;
        }
        Ok(())
    }
}

/// Keeps a service that is not a node behind the switch.
struct ServiceMonitor {
    project: Arc<Project>,
    dialer: Dialer,
    name: String,
    id: String,
    address: Ipv4Addr,
    /// Its first process, while it runs.
    root: Option<Process>,
    /// The inode of the namespace that has the device. The device keeps that namespace, and so its inode, in use.
    namespace: Option<u64>,
    exited_polls: u32,
}

impl ServiceMonitor {
    fn run(mut self) {
        while !self.project.engine.is_closed() && self.exited_polls < EXITED_POLLS_MAX {
            if self.root.is_some_and(|root| root.is_alive()) {
                std::thread::sleep(EXIT_POLL_INTERVAL);
            } else if let Err(error) = self.attach() {
                if !self.project.engine.is_closed() {
                    let name = &self.name;
                    self.project
                        .harness
                        .report(format_args!("lost control of the service {name:?}: {error}"));
                }
                return;
            } else if self.root.is_none() {
                std::thread::sleep(RESTART_POLL_INTERVAL);
            }
        }
    }

    fn attach(&mut self) -> Result<(), ComposeError> {
        let state = self
            .project
            .engine
            .run(&["inspect", "--format", "{{.State.Pid}} {{.State.Status}}", &self.id])?;
        let (pid, status) = state.split_once(' ').unwrap_or((&state, ""));
        let running = match self.project.namespace_of(&self.id, pid) {
            // It has just exited. An engine whose processes are never visible fails on the first node.
            Err(ComposeError::ProcessNotVisible) => None,
            running => running?,
        };
        self.exited_polls = if status == "exited" { self.exited_polls + 1 } else { 0 };
        self.root = running.as_ref().map(|(root, _)| *root);
        // The network is gone only when the run has ended.
        let Some(network) = self.dialer.network() else {
            return Ok(());
        };
        network.set_running(&self.name, running.is_some());
        if let Some((_, namespace)) = running {
            let inode = namespace
                .metadata()
                .map_err(ComposeError::io("open the container's network"))?
                .ino();
            // Podman can reuse the namespace for a restart.
            if self.namespace.replace(inode) != Some(inode) {
                network.attach(self.address, &namespace)?;
            }
        }
        Ok(())
    }
}
