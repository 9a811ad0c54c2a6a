//! Starts, signals and reaps the nodes, and decides whether an exit is a crash.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tribunal_agent::ThreadTimes;
use tribunal_disk::model::FileTree;
use tribunal_disk::{RecordingSettings, monotonic_ns};
use tribunal_history::crash::{CrashCause, NodeExit};
use tribunal_history::evidence::MAGIC;
use tribunal_history::{Incarnation, NodeId, NodeState, Term};
use tribunal_world::recorder::ClusterRecorder;

use super::launcher::Launcher;
use super::node::{Lifecycle, Node, NodeProcess, UnexpectedExit};
use super::port_in_use::{REUSE_ADDRESS, is_port_in_use};
use super::power::PowerLoss;
use crate::hosts::host::RunningProgram;
use crate::hosts::links::ClusterNetwork;
use crate::support::error::WorldError;
use crate::support::harness::Harness;
use crate::support::log_tail::{log_size, read_tail};
use crate::support::{lock, wait_until};
use crate::system::layout::{Layout, remove_directory};
use tribunal_history::status::Status;

/// Number of times that a node is restarted after its own crashes.
const RESTARTS_AFTER_CRASH_MAX: usize = 3;

/// Time for a killed process to disappear. One that is in an fsync exits after it, which can take seconds.
const REAP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a node to exit on SIGTERM before it is killed.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a restarted node to become ready before the next one is restarted, so that a rolling restart leaves a
/// majority.
const SERVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum time that a fault waits for restarted nodes. It is well below the time that the nemesis allows for its end.
const RESTART_TIMEOUT: Duration = Duration::from_secs(8);

/// Number of bytes at the end of a log in which the cause of a crash is searched. Go prints every goroutine after it.
const CAUSE_BYTES_MAX: u64 = 256 << 10;

/// Time after the disk first rejects a call within which an exit is put down to that. A node that only probes for the
/// call keeps running.
const REJECTION_WINDOW: Duration = Duration::from_secs(2);

/// The owner of the nodes' processes.
pub(crate) struct Supervisor {
    pub(crate) layout: Arc<Layout>,
    pub(crate) launcher: Arc<Launcher>,
    pub(crate) network: ClusterNetwork,
    pub(crate) harness: Harness,
    recorder: Arc<dyn ClusterRecorder>,
    /// Other locks of the cluster may be taken while this one is held, but never the other way around.
    table: Mutex<NodeTable>,
}

/// The disk of a new member in a crash test.
#[derive(Debug)]
pub(crate) struct RecordedJoin {
    pub(crate) settings: RecordingSettings,
    /// The files with which its recording has begun.
    pub(crate) files: Option<FileTree>,
}

/// The states of all nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeTable {
    nodes: BTreeMap<NodeId, Node>,
    exits: Vec<UnexpectedExit>,
    pub(crate) crashes: Vec<NodeExit>,
    pub(crate) power_losses: Vec<PowerLoss>,
    /// Describes the first of those exits that the simulated disk has caused.
    pub(crate) exit_caused_by_disk: Option<String>,
    /// The node that was restarted last, if any.
    pub(crate) restarted: Option<NodeId>,
    /// True while a trigger waits for the nemesis, which then does not wait for restarted nodes.
    pub(crate) is_hurried: bool,
    pub(crate) recorded_join: Option<RecordedJoin>,
    /// True once the shutdown has begun. Nothing is started or recorded from then on.
    pub(crate) is_closed: bool,
}

impl NodeTable {
    /// Returns a node of this cluster; panics if there is none with this id.
    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        let node = self.nodes.get_mut(&id);
        node.unwrap_or_else(|| panic!("{id} is not a node of this cluster"))
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// Returns those of `nodes` that are up with a process for which `is_wanted` holds.
    pub(crate) fn filter_up_nodes(&self, nodes: &[NodeId], is_wanted: impl Fn(&NodeProcess) -> bool) -> Vec<NodeId> {
        let is_selected = |id: &NodeId| self.nodes[id].process().is_some_and(&is_wanted);
        nodes.iter().copied().filter(is_selected).collect()
    }

    /// Signals those of `nodes` that are up, as close together as one thread can, and calls `mark` for each. Returns
    /// the nodes that got the signal.
    pub(crate) fn signal(
        &mut self,
        nodes: &[NodeId],
        signal: Signal,
        mark: impl Fn(&mut NodeProcess),
    ) -> Result<Vec<NodeId>, WorldError> {
        let mut reached = Vec::new();
        let mut failed = None;
        for &id in nodes {
            let Some(process) = self.node(id).process_mut() else {
                continue;
            };
            match process.program.signal(signal) {
                Ok(()) => {
                    mark(process);
                    reached.push(id);
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(reached), Err)
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor")
            .field("table", &self.table)
            .finish_non_exhaustive()
    }
}

impl Supervisor {
    pub(crate) fn new(launcher: Arc<Launcher>, network: ClusterNetwork, recorder: Arc<dyn ClusterRecorder>) -> Self {
        let layout = Arc::clone(&launcher.layout);
        let table = NodeTable {
            nodes: layout.nodes.iter().map(|&id| (id, Node::new(id))).collect(),
            ..NodeTable::default()
        };
        Self {
            layout,
            launcher,
            network,
            harness: Harness::current(),
            recorder,
            table: Mutex::new(table),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, NodeTable> {
        lock(&self.table)
    }

    /// Like [`Supervisor::lock`], and first reaps the nodes that have exited.
    pub(crate) fn lock_and_reap(&self) -> MutexGuard<'_, NodeTable> {
        let mut table = self.lock();
        let is_closed = table.is_closed;
        let (exits, crashes): (Vec<_>, Vec<_>) = table
            .nodes
            .values_mut()
            .filter_map(|node| self.reap_node(node, is_closed))
            .collect();
        if table.exit_caused_by_disk.is_none() {
            table.exit_caused_by_disk = exits.iter().find_map(|exit| self.describe_disk_rejection(exit.node));
        }
        table.exits.extend(exits);
        table.crashes.extend(crashes);
        table
    }

    /// Describes the call that the disk has just rejected, if a node has exited right after one.
    fn describe_disk_rejection(&self, node: NodeId) -> Option<String> {
        let calls = self.layout.disk_control(node).rejected_calls();
        let calls = calls.inspect_err(|error| {
            self.harness
                .report(format_args!("cannot read the disk of {node}: {error}"))
        });
        let is_recent = |time_ns| Duration::from_nanos(monotonic_ns().saturating_sub(time_ns)) < REJECTION_WINDOW;
        let (call, _) = calls.ok()?.into_iter().find(|(_, time_ns)| is_recent(*time_ns))?;
        Some(format!(
            "{node} exited right after it used {call}, which the simulated disk does not support; configure the store \
             to do without, or use --disk real without disk faults and file triggers"
        ))
    }

    /// Records the exit of a node whose process has ended, and returns the exit if it was a crash.
    fn reap_node(&self, node: &mut Node, is_closed: bool) -> Option<(UnexpectedExit, NodeExit)> {
        let id = node.id;
        let incarnation = node.incarnation;
        let process = node.process()?;
        let pid = process.program.pid();
        let status = process.program.poll()?;
        self.harness
            .log(|| tracing::info!(node = %id, pid, %status, "node exited"));
        self.ensure_evidence(id, incarnation);
        self.network.set_process(id, None);
        self.launcher.ports.mark_stopping(id);
        let is_ended_by_us = is_closed
            // Exiting is correct for a node whose disk fails.
            || node.failing_disk_faults > 0
            || self.harness.has_failed()
            || process.is_terminated
            || process.is_killed && status.signal() == Some(Signal::SIGKILL as i32)
            // A node that finds its port taken has not crashed.
            || self.launcher.ports.check_blocking(id).is_err();
        let loss = process
            .power_loss
            .as_ref()
            .map_or_else(String::new, |loss| format!("; {loss}"));
        let is_expected = is_ended_by_us || node.damage.is_some();
        node.was_ready = process.is_ready;
        node.lifecycle = Lifecycle::Down {
            pid,
            status,
            is_expected,
        };

        // Only etcd and the bundled store are known to exit 0 after their removal.
        let may_leave = status.code() == Some(0) || self.layout.system_file().is_some();
        let record = |state, detail: String| self.recorder.node(id, incarnation, state, &detail);
        if is_ended_by_us {
            if !is_closed {
                record(NodeState::Killed, format!("{status}{loss}"));
            }
        } else if node.is_leaving && may_leave {
            record(NodeState::Exited, format!("{status}: its member was removed"));
            node.lifecycle = Lifecycle::Removed;
        } else if node.is_joining && status.code() == Some(1) {
            record(NodeState::Exited, format!("{status}: it could not join yet"));
        } else if is_expected {
            record(NodeState::Exited, format!("{status}: files of it are damaged"));
        } else {
            let log = self.layout.log_path(id);
            // The lines of earlier incarnations say nothing about this exit.
            let size = log_size(&log).checked_sub(node.log_start).unwrap_or(u64::MAX);
            let cause = CrashCause::from_output(&read_tail(&log, size.min(CAUSE_BYTES_MAX)), status.termination());
            let mut last_line = cause.to_string();
            if incarnation > Incarnation(0) && is_port_in_use(&last_line, &self.layout.data_dir(id)) {
                last_line = format!("{last_line}; {REUSE_ADDRESS}");

                // A real power failure leaves no connections behind, so only after a plain kill is this the store's fault.
                if self.layout.config.own_disks {
                    self.harness.report(format_args!("{id} cannot restart: {last_line}"));
                }
            }
            let separator = if last_line.is_empty() { "" } else { ": " };
            record(NodeState::Exited, format!("{status}{separator}{last_line}"));
            let exit = UnexpectedExit {
                node: id,
                incarnation,
                ending: status,
                last_line,
                log,
            };
            return Some((exit, NodeExit::new(id, incarnation, status.termination(), cause)));
        }
        None
    }

    /// Creates the evidence file of an incarnation that ended before it could do so: an incarnation without evidence
    /// would leave every write of the run unproved.
    fn ensure_evidence(&self, node: NodeId, incarnation: Incarnation) {
        if self.layout.config.system.writes_evidence()
            && let Ok(mut file) = File::create_new(self.layout.evidence_path(node, incarnation))
            // An empty file would be read as a truncated one.
            && let Err(error) = file.write_all(&MAGIC)
        {
            self.harness
                .report(format_args!("cannot write the evidence of {node}: {error}"));
        }
    }

    pub(crate) fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.lock_and_reap().exits.clone()
    }

    /// Returns the program of a node that is up.
    pub(crate) fn program(&self, node: NodeId) -> Option<Arc<dyn RunningProgram>> {
        self.lock()
            .node(node)
            .process()
            .map(|process| Arc::clone(&process.program))
    }

    /// Returns true if a node is ready, and none of our faults keeps the others from reaching it.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        let is_serving = |process: &NodeProcess| process.is_ready && process.is_running();
        self.lock().node(node).process().is_some_and(is_serving) && !self.network.is_isolated(node)
    }

    pub(crate) fn cpu_time(&self) -> io::Result<Duration> {
        let roots: Vec<_> = self
            .lock()
            .nodes()
            .filter_map(|node| Some(node.process()?.program.root()))
            .collect();
        let mut sum = Duration::ZERO;
        for root in roots {
            let root = root.ok_or_else(|| io::Error::other("a node does not run on this machine"))?;
            let others = root.descendants().into_iter();
            sum += root.processor_time()? + others.filter_map(|one| one.processor_time().ok()).sum::<Duration>();
        }
        Ok(sum)
    }

    pub(crate) fn thread_times(&self) -> BTreeMap<(NodeId, u32), ThreadTimes> {
        let root = |node: &Node| Some((node.id, node.process()?.program.root()?));
        let roots: Vec<_> = self.lock().nodes().filter_map(root).collect();
        let mut all = BTreeMap::new();
        for (node, root) in roots {
            let threads = root
                .descendants()
                .into_iter()
                .chain([root])
                .flat_map(|process| process.thread_times());
            all.extend(threads.map(|(thread, times)| ((node, thread), times)));
        }
        all
    }

    fn record_node_state(&self, table: &mut NodeTable, id: NodeId, state: NodeState) {
        if !table.is_closed {
            self.recorder.node(id, table.node(id).incarnation, state, "");
        }
    }

    pub(crate) fn record_leader(&self, table: &NodeTable, node: NodeId, term: Term) {
        if !table.is_closed {
            self.recorder.leader(node, term);
        }
    }

    /// Records the status of a process, unless it has ended since it was asked.
    pub(crate) fn record_status(&self, id: NodeId, incarnation: Incarnation, status: &Status) {
        let mut table = self.lock();
        let is_current = table.node(id).incarnation == incarnation && table.node(id).is_up();
        if !table.is_closed && (is_current || self.layout.config.system.is_running()) {
            self.recorder.status(id, incarnation, status);
        }
    }

    /// Records the first response of a node's current incarnation.
    pub(crate) fn set_ready(&self, table: &mut NodeTable, id: NodeId) {
        if let Some(process) = table.node(id).process_mut().filter(|process| !process.is_ready) {
            process.is_ready = true;
            self.record_node_state(table, id, NodeState::Ready);
        }
    }

    /// Starts the next incarnation of a node, unless it is up.
    pub(crate) fn start(&self, table: &mut NodeTable, id: NodeId) -> Result<(), WorldError> {
        if table.is_closed {
            return Err(WorldError::Closed);
        }
        let node = table.node(id);
        let incarnation = match node.lifecycle {
            Lifecycle::NotStarted => Incarnation(0),
            Lifecycle::Up(_) => return Ok(()),
            Lifecycle::Down { .. } | Lifecycle::Removed => Incarnation(node.incarnation.0 + 1),
        };
        node.log_start = log_size(&self.layout.log_path(id));
        let program = self.launcher.start(node, incarnation)?;
        let pid = program.pid();
        self.harness
            .log(|| tracing::info!(node = %id, %incarnation, pid, "node started"));
        self.network.set_process(id, program.root());
        node.incarnation = incarnation;
        node.has_old_files = false;
        node.lifecycle = Lifecycle::Up(NodeProcess::new(program));
        if incarnation > Incarnation(0) {
            table.restarted = Some(id);
        }
        let detail = format!("process {pid} at {}", self.layout.addresses.client(id));
        self.recorder.node(id, incarnation, NodeState::Started, &detail);
        Ok(())
    }

    /// Starts those of `nodes` that are down because of a fault. With `also_crashed`, it starts all that are down.
    pub(crate) fn restart(&self, nodes: &[NodeId], also_crashed: bool) -> Result<(), WorldError> {
        let mut table = self.lock_and_reap();
        let mut result = Ok(());
        for &id in nodes {
            let is_due =
                matches!(table.node(id).lifecycle, Lifecycle::Down { is_expected, .. } if is_expected || also_crashed);
            // A node whose member was removed is never started with its old data.
            if is_due && self.layout.membership.member(id).is_some() {
                result = self.start(&mut table, id).and(result);
            }
        }
        result
    }

    /// Restarts the nodes that have crashed after they were ready, unless they keep doing so.
    pub(crate) fn restart_crashed(&self) -> Result<(), WorldError> {
        let mut table = self.lock_and_reap();
        for &id in &self.layout.nodes {
            let crashes = table.exits.iter().filter(|exit| exit.node == id).count();
            let node = table.node(id);
            let has_crashed = matches!(node.lifecycle, Lifecycle::Down { is_expected: false, .. }) && node.was_ready;
            if has_crashed && crashes <= RESTARTS_AFTER_CRASH_MAX && self.layout.membership.member(id).is_some() {
                self.start(&mut table, id)?;
            }
        }
        Ok(())
    }

    /// Sends SIGSTOP to those of `nodes` that are up, and returns them.
    pub(crate) fn pause(&self, nodes: &[NodeId]) -> Result<Vec<NodeId>, WorldError> {
        let mut table = self.lock_and_reap();
        let paused = table.signal(nodes, Signal::SIGSTOP, |process| process.is_paused = true)?;
        for &node in &paused {
            self.record_node_state(&mut table, node, NodeState::Paused);
        }
        Ok(paused)
    }

    pub(crate) fn resume(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        let mut table = self.lock_and_reap();
        let paused = table.filter_up_nodes(nodes, |process| process.is_paused);
        for node in table.signal(&paused, Signal::SIGCONT, |process| process.is_paused = false)? {
            self.record_node_state(&mut table, node, NodeState::Resumed);
        }
        Ok(())
    }

    /// Kills those of `nodes` that are up, and returns them once they have been reaped.
    pub(crate) async fn kill(&self, nodes: &[NodeId]) -> Result<Vec<NodeId>, WorldError> {
        let _window = self.launcher.stops.open_for_scope(nodes);
        nodes.iter().for_each(|node| self.launcher.ports.mark_stopping(*node));
        super::power::cut_power(self, nodes).await;
        let killed = self
            .lock_and_reap()
            .signal(nodes, Signal::SIGKILL, |process| process.is_killed = true)?;
        self.wait_until_reaped(&killed).await?;
        Ok(killed)
    }

    /// Waits until those of `nodes` that were killed have been reaped.
    pub(crate) async fn wait_until_reaped(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        let survivor = || {
            self.lock_and_reap()
                .filter_up_nodes(nodes, |process| process.is_killed)
                .first()
                .copied()
        };
        wait_until(REAP_TIMEOUT, || survivor().is_none()).await;
        match survivor().and_then(|node| self.program(node)) {
            None => Ok(()),
            Some(program) => Err(WorldError::Signal {
                signal: "SIGKILL",
                pid: program.pid(),
                reason: format!("it is still there after {REAP_TIMEOUT:?}"),
            }),
        }
    }

    /// Terminates a node, or kills it if that takes too long. Returns the time that it took to exit.
    pub(crate) async fn terminate(&self, node: NodeId) -> Result<Duration, WorldError> {
        let began = Instant::now();
        let _window = self.launcher.stops.open_for_scope(&[node]);
        self.launcher.ports.mark_stopping(node);
        let image = self.layout.roles.role_of(node).image.as_ref();
        let signal = image.and_then(|image| image.stop_signal()).unwrap_or(Signal::SIGTERM);
        self.lock_and_reap()
            .signal(&[node], signal, |process| process.is_terminated = true)?;
        if !wait_until(TERMINATE_TIMEOUT, || !self.lock_and_reap().node(node).is_up()).await {
            self.kill(&[node]).await?;
        }
        Ok(began.elapsed())
    }

    /// Terminates a node and starts it again. Returns the time that it took to exit, or `None` if its member was
    /// removed in the meantime, since it then stays down.
    pub(crate) async fn restart_gracefully(&self, node: NodeId) -> Result<Option<Duration>, WorldError> {
        let took = self.terminate(node).await?;
        {
            let mut table = self.lock();
            let is_removed = matches!(table.node(node).lifecycle, Lifecycle::Removed);
            if is_removed || self.layout.membership.member(node).is_none() {
                return Ok(None);
            }
            self.start(&mut table, node)?;
        }
        self.wait_until_serving(node).await;
        Ok(Some(took))
    }

    /// Waits a while for a node that is starting, and returns whether it is ready.
    pub(crate) async fn wait_until_serving(&self, node: NodeId) -> bool {
        let is_ready = || self.lock().node(node).process().map(|process| process.is_ready);
        wait_until(SERVE_TIMEOUT, || is_ready() != Some(false)).await;
        is_ready() == Some(true)
    }

    /// Waits a while for restarted nodes of a system file. Runtimes such as the JVM start slowly, and a fault on a node
    /// that is still starting has no visible effect.
    pub(crate) async fn wait_for_slow_starts(&self, nodes: &[NodeId]) {
        let is_over = || {
            let table = self.lock_and_reap();
            table.is_hurried
                || table
                    .filter_up_nodes(nodes, |process| !process.is_ready && !process.is_paused)
                    .is_empty()
        };
        if self.layout.system_file().is_some() {
            wait_until(RESTART_TIMEOUT, is_over).await;
        }
    }

    /// Stops a node whose member was removed, and deletes its data. Only [`Supervisor::start_new_member`] starts it again.
    pub(crate) async fn wipe(&self, id: NodeId) -> Result<(), WorldError> {
        self.kill(&[id]).await?;
        let mut table = self.lock();
        let node = table.node(id);
        node.lifecycle = Lifecycle::Removed;
        node.is_leaving = false;
        node.damage = None;
        remove_directory(&self.layout.data_dir(id))
    }

    /// Starts a new member on a node without data.
    pub(crate) fn start_new_member(&self, id: NodeId) -> Result<(), WorldError> {
        let mut table = self.lock();
        if table.node(id).is_up() {
            return Ok(());
        }
        table.node(id).has_joined = true;
        self.layout.make_directories(id)?;
        if let Some(join) = &mut table.recorded_join {
            let data = self.layout.data_dir(id);
            join.files = Some(FileTree::load(&data).map_err(WorldError::file_error_mapper("read", &data))?);
            let recording = self.layout.disk_control(id).start_recording(&join.settings);
            recording.map_err(WorldError::file_error_mapper("write to", self.layout.directory(id)))?;
        }
        self.start(&mut table, id)
    }

    /// Heals the links, sends SIGTERM to every node, and waits at most `timeout` for them to exit.
    pub(crate) async fn terminate_all(&self, timeout: Duration) {
        self.lock().is_closed = true;
        self.network.heal_all();
        // A node that cannot be signaled is killed afterwards.
        let _ = self.lock().signal(&self.layout.nodes, Signal::SIGTERM, |_| ());
        let _ = self
            .lock()
            .signal(&self.layout.nodes, Signal::SIGCONT, |process| process.is_paused = false);
        wait_until(timeout, || !self.lock_and_reap().nodes().any(Node::is_up)).await;
    }

    /// Kills and reaps all remaining nodes, and closes the hosts and the network. It needs no async runtime.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        let deadline = Instant::now() + REAP_TIMEOUT;
        // Closing a host also stops a node that cannot be signaled.
        let _ = self
            .lock()
            .signal(&self.layout.nodes, Signal::SIGKILL, |process| process.is_killed = true);
        while self.lock_and_reap().nodes().any(Node::is_up) && Instant::now() < deadline {
            thread::sleep(crate::support::POLL_INTERVAL);
        }
        self.launcher.close();
        self.network.close();
    }
}
