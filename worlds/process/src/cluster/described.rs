//! Nodes of a system that a file describes: its own commands start, check and fault them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tribunal_history::{NodeId, NodeState};

use super::node::{Lifecycle, Node, log_tail};
use super::probes::Request;
use super::shared::Shared;
use crate::children::{Child, Ending, Launch, NOT_FOUND, Surroundings};
use crate::error::WorldError;
use crate::host::{self, Output};
use crate::messages::{ClientStart, MessageClient, Troubles};
use crate::system::System;
use crate::system::file::{ClientKind, Route, SystemFile};
use crate::system::template::{Place, Template, Values};

/// Time within which the nemesis needs the leader; after 2 seconds it would choose another node.
const LEADER_WITHIN: Duration = Duration::from_millis(1_800);

/// Interval between checks for the leader: commands cost more than a request.
const LEADER_LOOK: Duration = Duration::from_millis(500);

/// Timeout of a command that faults a node: container engines need seconds, and the nemesis waits for 20.
const FAULT_WITHIN: Duration = Duration::from_secs(18);

/// Maximum time that a fault waits for restarted nodes; well below the time that the nemesis allows for its end.
const RESTART_WITHIN: Duration = Duration::from_secs(8);

/// Timeout for connecting to a node.
const CONNECT_WITHIN: Duration = Duration::from_millis(300);

/// Maximum size of a command's output, in bytes.
const OUTPUT_MAX: usize = 4_096;

/// Maximum size of the output that shows a node's data, in bytes.
const HOLDS_MAX: usize = 64 << 20;

/// Interval between checks whether a command without output has ended.
const END_LOOK: Duration = Duration::from_millis(10);

/// The limits of a command.
#[derive(Clone, Copy)]
struct Limits {
    /// The timeout.
    within: Duration,
    /// Maximum size of its output, in bytes; the rest is dropped.
    output_max: usize,
    /// True if processes that it leaves behind continue to run.
    leaves_others: bool,
}

/// Reads the output of a command until the command ends. Processes that it leaves behind may keep the pipe open
/// forever.
async fn read_to_end(
    child: &mut Child,
    mut output: pipe::Receiver,
    output_max: usize,
    printed: &mut Vec<u8>,
) -> Ending {
    let mut buffer = vec![0; 1 << 14];
    let mut ending = None;
    loop {
        let read = tokio::time::timeout(END_LOOK, output.read(&mut buffer)).await;
        if let Ok(Ok(length @ 1..)) = read {
            let room = output_max.saturating_sub(printed.len());
            printed.extend_from_slice(&buffer[..length.min(room)]);
            continue;
        }
        // All output from before its end has been read.
        if let Some(ending) = ending {
            return ending;
        }
        ending = child.poll();
        if ending.is_none() && read.is_ok() {
            tokio::time::sleep(END_LOOK).await;
        }
    }
}

impl Shared {
    /// Runs the system's build command, if its file has one.
    pub(super) async fn build(&self) -> Result<(), WorldError> {
        let System::File(file) = &self.config.system else {
            return Ok(());
        };
        let Some(build) = &file.build else { return Ok(()) };
        let folder = &self.config.run_dir;
        std::fs::create_dir_all(folder).map_err(WorldError::file("make", folder))?;
        let log = folder.join("build.log");
        let values = Values::of_endpoint(NodeId(1), &file.folder, "");
        let built = self
            .command(file, build, None, &values, &log, self.details.timeouts.build)
            .await;
        built.map(drop).map_err(|reason| WorldError::Build {
            reason,
            tail: log_tail(&log, 15),
            log,
        })
    }

    /// Returns the values of the placeholders in the system's file for a node.
    pub(super) fn values(&self, file: &SystemFile, node: NodeId) -> Values {
        let mut members: BTreeSet<NodeId> = self.membership.members().into_keys().collect();
        members.insert(node);
        let members = members.into_iter().map(|member| self.own_values(file, member));
        self.own_values(file, node).with_members(members.collect())
    }

    /// Like [`Shared::values`], without the nodes that lists cover.
    pub(super) fn own_values(&self, file: &SystemFile, node: NodeId) -> Values {
        let role = self.details.roles.name_of(node);
        if let Some(endpoint) = file.endpoint(node) {
            return Values::of_endpoint(node, &file.folder, endpoint).with_role(role);
        }
        let place = |node| Place {
            node,
            peer: self.addresses.peer(node),
            link: self.advertised(node),
        };
        let places: Vec<Place> = self.hosts().into_iter().map(place).collect();
        let data = std::path::absolute(self.data(node)).unwrap_or_else(|_| self.data(node));
        let [folder, data] = [&file.folder, &data].map(|path| self.host(node).locate(path));
        Values::of_node(node, (&folder, &data), self.addresses.client(node), &places).with_role(role)
    }

    /// Runs a command to its end, and returns the beginning of its output. It runs on `node`, if Tribunal
    /// starts that. The error is human-readable.
    pub(super) async fn command(
        &self,
        file: &SystemFile,
        command: &Template,
        node: Option<NodeId>,
        values: &Values,
        log: &Path,
        within: Duration,
    ) -> Result<String, String> {
        let limits = Limits {
            within,
            output_max: OUTPUT_MAX,
            leaves_others: false,
        };
        self.command_with(file, command, node, values, log, limits).await
    }

    /// Like [`Shared::command`], with other limits.
    async fn command_with(
        &self,
        file: &SystemFile,
        command: &Template,
        node: Option<NodeId>,
        values: &Values,
        log: &Path,
        limits: Limits,
    ) -> Result<String, String> {
        let name = command.program();
        let words = command.render(values);
        let output = match node.filter(|_| !self.config.system.is_running()) {
            Some(node) => {
                let job = self.described_job(file, node, words, log.to_owned());
                let job = if limits.leaves_others { job.leaves_others() } else { job };
                let Limits { within, output_max, .. } = limits;
                let ran = self.host(node).run(job, host::Limits { within, output_max }).await;
                ran.map_err(|error| error.to_string())?
            }
            None => self.run_here(file, words, log, limits).await?,
        };
        let printed = || String::from_utf8_lossy(&output.stdout).trim().to_owned();
        match output.ending {
            Some(ending) if ending.code() == Some(0) => Ok(printed()),
            Some(ending) => {
                let last = log_tail(log, 1);
                let said = if last.is_empty() { printed() } else { last };
                let reason = format!(
                    "{name:?} failed with {ending}: {}",
                    tribunal_maelstrom::excerpt(said.as_bytes())
                );
                if let Some(node) = node.filter(|_| ending.code() == Some(NOT_FOUND.into())) {
                    let _ = self.probes.fatal.set((node, reason.clone(), "commands.log"));
                }
                Err(reason)
            }
            None => Err(format!("{name:?} timed out after {:?}; see [timeouts]", limits.within)),
        }
    }

    /// Runs a probe that is a program. `is_dump` is true if it prints the node's data.
    pub(super) async fn run_probe(
        &self,
        file: &SystemFile,
        command: &Template,
        node: NodeId,
        within: Duration,
        is_dump: bool,
    ) -> Result<String, String> {
        let (values, log) = (self.values(file, node), self.hook_log(node));
        let limits = Limits {
            within,
            output_max: if is_dump { HOLDS_MAX } else { OUTPUT_MAX },
            leaves_others: false,
        };
        self.command_with(file, command, Some(node), &values, &log, limits)
            .await
    }

    /// Runs a command on this machine, outside of any node. What it leaves running, such as a server that it restarted,
    /// is the user's.
    async fn run_here(
        &self,
        file: &SystemFile,
        words: Vec<OsString>,
        log: &Path,
        limits: Limits,
    ) -> Result<Output, String> {
        let surroundings = Surroundings {
            directory: Some(file.folder.clone()),
            is_piped: true,
            leaves_others: limits.leaves_others,
            disk: None,
        };
        let mut words = words.into_iter();
        let launch = Launch {
            program: words.next().unwrap_or_default().into(),
            arguments: words.collect(),
            log: log.to_owned(),
        };
        let child = self.spawner.start_in(launch, surroundings);
        let mut child = Guard(child.map_err(|error| error.to_string())?);
        let (input, output) = child.0.take_pipes().ok_or("it has no pipes")?;
        drop(input);
        let output = pipe::Receiver::from_owned_fd(output.into()).map_err(|error| error.to_string())?;
        let mut stdout = Vec::new();
        let ended = read_to_end(&mut child.0, output, limits.output_max, &mut stdout);
        let ending = tokio::time::timeout(limits.within, ended).await.ok();
        Ok(Output { ending, stdout })
    }

    pub(super) fn hook_log(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("commands.log")
    }

    /// Checks the nodes that were started and have not answered yet.
    pub(super) async fn observe_described(&self, file: &SystemFile) {
        let waiting: Vec<NodeId> = {
            let mut state = self.lock();
            self.reap(&mut state);
            let waits = |node: &&Node| node.up().is_some_and(|up| !up.ready && !up.paused && !up.killed);
            state.nodes.values().filter(waits).map(|node| node.id).collect()
        };
        if self.probes.has_started.get().is_some() {
            self.look_at(file, waiting).await;
        }
    }

    /// Checks nodes concurrently and records those that are ready. Returns human-readable reasons
    /// for the others.
    async fn look_at(&self, file: &SystemFile, nodes: Vec<NodeId>) -> BTreeMap<NodeId, String> {
        let looks = nodes
            .into_iter()
            .map(|node| async move { (node, self.query(file, Request::Ready, node).await) });
        let mut missing = BTreeMap::new();
        for (node, answer) in futures_util::future::join_all(looks).await {
            let mut state = self.lock();
            if let Err(reason) = answer {
                missing.insert(node, reason);
            } else if let Some(up) = state.node(node).up_mut().filter(|up| !up.ready) {
                up.ready = true;
                self.record(&mut state, node, NodeState::Ready);
            }
        }
        missing
    }

    /// Waits a while for restarted nodes, which the monitor checks. Virtual machines start slowly, and a fault on a
    /// node that is still starting has no visible effect.
    pub(super) async fn wait_for_described(&self, nodes: &[NodeId]) {
        if self.config.system.file().is_none() {
            return;
        }
        let deadline = Instant::now() + RESTART_WITHIN;
        loop {
            self.reap(&mut self.lock());
            let is_starting = |node: &NodeId| self.lock().node(*node).up().is_some_and(|up| !up.ready && !up.paused);
            if !nodes.iter().any(is_starting) || self.lock().is_hurried || Instant::now() > deadline {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns a human-readable error if a node's client port is not open.
    pub(super) async fn accepts_connections(&self, file: &SystemFile, node: NodeId) -> Result<(), String> {
        let client = match file.endpoint(node) {
            Some(endpoint) => endpoint.to_owned(),
            None => self.addresses.client(node).to_string(),
        };
        match tokio::time::timeout(CONNECT_WITHIN, self.dialer.connect(node, &client)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("{client} accepts no connection: {error}")),
            Err(_) => Err(format!("{client} accepts no connection within {CONNECT_WITHIN:?}")),
        }
    }

    /// Returns the first node that is not ready, with the reason.
    pub(super) async fn missing_described(&self, file: &SystemFile) -> Option<(NodeId, String)> {
        let is_awaited = |node: &NodeId| match &self.lock().node(*node).lifecycle {
            Lifecycle::Up(up) => !up.ready,
            Lifecycle::Down { .. } => true,
            // Its role starts later, or it is not a member.
            Lifecycle::Unborn | Lifecycle::Gone => self.config.system.is_running(),
        };
        let unknown = self.hosts().into_iter().filter(is_awaited).collect();
        let missing = self.look_at(file, unknown).await.into_iter().next();
        missing.map(|(node, reason)| (node, format!("{node} is not ready: {reason}")))
    }

    /// Returns the leader, if the system's file has a command for it.
    pub(super) async fn leader_described(&self, file: &SystemFile) -> Option<NodeId> {
        match self.details.timeouts.leader <= LEADER_WITHIN {
            true => self.poll_leader(file).await,
            false => self.probes.leader.get(),
        }
    }

    async fn poll_leader(&self, file: &SystemFile) -> Option<NodeId> {
        file.leader.as_ref()?;
        let nodes = self.able_to_answer().into_iter();
        let answers = nodes
            .filter(|node| self.details.roles.serves_clients(*node))
            .map(|node| async move {
                let output = self.query(file, Request::Leader, node).await.ok()?;
                self.named_leader(file, node, &output)
            });
        let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
        for named in futures_util::future::join_all(answers).await.into_iter().flatten() {
            *votes.entry(named).or_default() += 1;
        }
        self.lock().named.current(&votes)
    }

    /// Returns the nodes that are neither down nor paused, as far as we know.
    fn able_to_answer(&self) -> Vec<NodeId> {
        let is_running = self.config.system.is_running();
        let state = self.lock();
        let answers = |node: &&Node| is_running || node.up().is_some_and(|up| !up.paused && !up.killed);
        state.nodes.values().filter(answers).map(|node| node.id).collect()
    }

    /// Records changes of the leader until the future is dropped, if the system's file has a command for it.
    pub(super) async fn watch_described_leader(&self) {
        let System::File(file) = &self.config.system else {
            return;
        };
        while file.leader.is_some() {
            if self.probes.has_started.get().is_none() {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            let leader = self.poll_leader(file).await;
            self.probes.leader.set(leader);
            {
                let mut state = self.lock();
                let leader = leader.map(|node| (node, state.node(node).incarnation));
                let term = state.named.note(leader);
                if let (Some((node, _)), Some(term)) = (leader, term.filter(|_| !state.is_closed())) {
                    self.recorder.leader(node, term);
                }
            }
            tokio::time::sleep(LEADER_LOOK).await;
        }
    }

    /// Returns the data that each node holds, line by line, if the system's file has a command for it. The errors are
    /// human-readable.
    pub(super) async fn holdings(&self) -> Option<BTreeMap<NodeId, Result<Vec<String>, String>>> {
        let file = self.config.system.file()?;
        file.holds.as_ref()?;
        let answers = self.serving_nodes().into_iter().map(|node| async move {
            let printed = self.query(file, Request::Holds, node).await;
            (node, printed.map(|text| text.lines().map(str::to_owned).collect()))
        });
        Some(futures_util::future::join_all(answers).await.into_iter().collect())
    }

    /// Returns client `number`, which starts at `node`, if the system's clients are processes.
    pub(super) fn message_client(&self, node: NodeId, number: u32) -> Option<MessageClient> {
        let client = self.pinned_client(node, number, self.troubles.clone())?;
        if self.details.route != Route::Leader {
            return Some(client);
        }
        let nodes = self
            .hosts()
            .into_iter()
            .filter(|node| self.details.roles.serves_clients(*node));
        let starts = nodes.filter_map(|node| Some((node, self.client_start(node)?)));
        let leader = self
            .config
            .system
            .file()?
            .leader
            .as_ref()
            .map(|_| self.probes.leader.clone());
        Some(client.routed(starts.collect(), leader, number))
    }

    /// Returns a client that stays with `node`.
    pub(super) fn pinned_client(&self, node: NodeId, number: u32, troubles: Troubles) -> Option<MessageClient> {
        let start = self.client_start(node)?;
        Some(MessageClient::new(node, number, start, self.client_spawner(), troubles))
    }

    fn client_start(&self, node: NodeId) -> Option<ClientStart> {
        let file = self.config.system.file()?;
        let ClientKind::Command(command, _) = &file.client else {
            return None;
        };
        let mut words = command
            .render(&self.values(file, node).in_folder(&file.folder))
            .into_iter();
        Some(ClientStart {
            launch: Launch {
                program: words.next().unwrap_or_default().into(),
                arguments: words.collect(),
                log: self.directory(node).join("clients.log"),
            },
            directory: file.folder.clone(),
            nodes: self.hosts(),
            init_within: self.details.timeouts.client,
        })
    }

    /// Runs a command that starts or ends a fault. What it leaves running stays.
    pub(super) async fn run_fault_command(
        &self,
        file: &SystemFile,
        command: &Template,
        node: NodeId,
    ) -> Result<String, String> {
        let (values, log) = (self.values(file, node), self.hook_log(node));
        let limits = Limits {
            within: FAULT_WITHIN,
            output_max: OUTPUT_MAX,
            leaves_others: true,
        };
        self.command_with(file, command, Some(node), &values, &log, limits)
            .await
    }
}

/// A command that is killed when it is dropped.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.kill_and_reap();
    }
}
