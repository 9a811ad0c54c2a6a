//! The start of a system that a file describes: its files, `init`, the roles in order, and `setup`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tribunal_history::NodeId;

use super::log_summary::log_summary;
use super::probes::Request;
use super::shared::Shared;
use crate::error::WorldError;
use crate::host::Job;
use crate::system::file::{NodeCommand, Nodes, Role, Route, SystemFile};
use crate::system::template::{Template, Values};

/// Interval between attempts of a step that waits for the cluster.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Shared {
    /// Starts the nodes, and waits until the cluster can serve clients. Each stage has the time limit `within`.
    pub(super) async fn start_cluster(&self, within: Duration) -> Result<(), WorldError> {
        let Some(file) = self.config.system.file() else {
            self.start_all()?;
            return self.wait_until_ready(within, true).await;
        };
        if self.config.system.is_running() {
            self.start_all()?;
            self.wait_until_ready(within, true).await?;
        } else {
            for image in self.details.roles.iter().filter_map(|(role, _)| role.image.as_ref()) {
                image.unpack(&file.folder, &self.config.trampoline).await?;
            }
            let members = self.membership.members().into_keys();
            try_join_all(members.map(|node| self.prepare_node(node))).await?;
            for (role, numbers) in self.details.roles.iter() {
                let nodes: Vec<NodeId> = numbers.map(NodeId).collect();
                let (first, rest) = nodes.split_at(usize::from(role.bootstrap.is_some()));
                for group in [first, rest].into_iter().filter(|group| !group.is_empty()) {
                    for node in group {
                        self.start_node(&mut self.lock(), *node)?;
                    }
                    self.wait_until_ready(within, true).await?;
                }
            }
        }
        let _ = self.probes.has_started.set(());
        self.set_up(file, within).await?;
        self.wait_for_leader(file, within).await
    }

    /// Prepares the empty data directory of a node: writes its files and runs `init`. No volatile disk is mounted yet,
    /// so all of it is durable.
    pub(super) async fn prepare_node(&self, node: NodeId) -> Result<(), WorldError> {
        self.make_directories(node)?;
        let Some(file) = self.config.system.file() else {
            return Ok(());
        };
        self.write_files(file, node, &self.values(file, node))?;
        for step in &self.details.roles.of(node).init {
            self.run_step(file, "init", step, node, self.config.start_timeout)
                .await?;
        }
        Ok(())
    }

    /// Writes those files of a node that do not exist: the system may have stored its state in the others.
    fn write_files(&self, file: &SystemFile, node: NodeId, values: &Values) -> Result<(), WorldError> {
        for (name, text) in &node_command(file, self.details.roles.of(node))?.files {
            let path = self.data(node).join(name);
            self.host(node).write_new(&path, values.fill(text).as_bytes())?;
        }
        Ok(())
    }

    /// Returns the job that starts a node. `is_new` is true if it has not run on its data directory yet, and `joins` if
    /// it was added to a running cluster.
    pub(super) fn start_described(
        &self,
        file: &SystemFile,
        node: NodeId,
        is_new: bool,
        joins: bool,
    ) -> Result<Job, WorldError> {
        let (role, values) = (self.details.roles.of(node), self.values(file, node));
        self.write_files(file, node, &values)?;
        let bootstrap = role
            .bootstrap
            .as_ref()
            .filter(|_| !joins && self.details.roles.is_first(node));
        let special = bootstrap.or(role.first_start.as_ref()).filter(|_| is_new);
        let join = self
            .details
            .membership
            .as_ref()
            .and_then(|commands| commands.join.as_ref());
        let command = join
            .filter(|_| joins)
            .or(special)
            .unwrap_or(&node_command(file, role)?.command);
        Ok(self.described_job(file, node, command.render(&values), self.log(node)))
    }

    /// Returns the job for a node's program or for one of its commands, with the user and the variables of its role.
    pub(super) fn described_job(&self, file: &SystemFile, node: NodeId, words: Vec<OsString>, log: PathBuf) -> Job {
        let role = self.details.roles.of(node);
        let starts_node = log == self.log(node);
        let mut job = self
            .job(node, words, log)
            .directory(&file.folder)
            .user(role.user.clone());
        if let Some(path) = self.details.search_path().filter(|_| role.image.is_none()) {
            job = job.env("PATH", path);
        }
        if let Some(path) = role.data_path.as_ref().filter(|_| role.image.is_none()) {
            job = job.data_at(path);
        }
        if !role.env.is_empty() {
            let values = self.values(file, node);
            for (name, value) in &role.env {
                job = job.env(name, values.fill(value));
            }
        }
        match &role.image {
            Some(image) => image.enter(job, starts_node, role.data_path.as_deref()),
            None => job,
        }
    }

    /// Returns the members to which clients connect.
    pub(super) fn serving_nodes(&self) -> Vec<NodeId> {
        let members = self.membership.members().into_keys();
        members
            .filter(|node| self.details.roles.serves_clients(*node))
            .collect()
    }

    async fn set_up(&self, file: &SystemFile, within: Duration) -> Result<(), WorldError> {
        let nodes = self.serving_nodes();
        for step in &self.details.setup {
            match nodes.first() {
                Some(node) if !step.is_client() => self.run_step(file, "setup", step, *node, within).await?,
                _ => self.set_up_by_client(&nodes, within).await?,
            }
        }
        if !self.details.setup.is_empty() {
            // The setup is not under test, so a kill must not undo it.
            for node in self.membership.members().into_keys() {
                self.sync_disk(node)
                    .await
                    .map_err(WorldError::file("sync", self.data(node)))?;
            }
        }
        Ok(())
    }

    /// Sends `setup` to the client of each node in turn, until one succeeds: only the leader may be able to.
    async fn set_up_by_client(&self, nodes: &[NodeId], within: Duration) -> Result<(), WorldError> {
        let deadline = Instant::now() + within;
        for node in nodes.iter().cycle() {
            let left = deadline.saturating_duration_since(Instant::now());
            let left = left.max(self.details.timeouts.probe);
            let Err(reason) = self.ask_client(*node, Request::Setup, left).await else {
                break;
            };
            self.check_startup()?;
            if Instant::now() > deadline {
                return Err(self.not_ready(*node, within, format!("`setup` failed on {node}: {reason}")));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs a command of `init` or `setup`.
    async fn run_step(
        &self,
        file: &SystemFile,
        key: &str,
        step: &Template,
        node: NodeId,
        within: Duration,
    ) -> Result<(), WorldError> {
        let (values, log) = (self.values(file, node), self.directory(node).join(format!("{key}.log")));
        let result = self.command(file, step, Some(node), &values, &log, within).await;
        result.map(drop).map_err(|reason| WorldError::DiedAtStart {
            node,
            status: format!("`{key}`: {reason}"),
            tail: log_summary(&log),
            log,
        })
    }

    /// Waits for the first leader, if clients need one.
    async fn wait_for_leader(&self, file: &SystemFile, within: Duration) -> Result<(), WorldError> {
        let deadline = Instant::now() + within;
        while self.details.route == Route::Leader && file.leader.is_some() && self.probes.leader.get().is_none() {
            self.check_startup()?;
            if let Some(node) = self.serving_nodes().first().filter(|_| Instant::now() > deadline) {
                let output = self.query(file, Request::Leader, *node).await;
                let output =
                    output.map_or_else(|reason| format!("failed: {reason}"), |text| format!("printed {text:?}"));
                return Err(self.not_ready(
                    *node,
                    within,
                    format!("there is no leader; on {node}, `leader` {output}"),
                ));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the command and the files of a role's nodes.
fn node_command<'a>(file: &'a SystemFile, role: &'a Role) -> Result<&'a NodeCommand, WorldError> {
    match (&role.node, &file.nodes) {
        (Some(node), _) | (None, Nodes::Started(node)) => Ok(node),
        (None, Nodes::Running(_)) => Err(WorldError::Closed),
    }
}
