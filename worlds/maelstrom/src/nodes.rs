//! The processes of the nodes.
//!
//! A node's output is read line by line and sent over the network; lines that are not messages are counted and ignored.
//! Its standard error is its log. A node fails if it exits, closes its output, fills its log or rejects `init`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use itertools::Itertools as _;
use nix::sys::signal::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tribunal_history::crash::{CrashCause, NodeExit, Termination};
use tribunal_history::{Incarnation, NodeId, NodeState};
use tribunal_maelstrom::{BadLine, Body, Lines, Value, excerpt, json};
use tribunal_world::ClusterRecorder;
use tribunal_world_process::supervisor::{ChildError, ChildOutput, SupervisedChild};
use tribunal_world_process::{Harness, Launch, Spawner, helper, log_tail};

use crate::network::{Inbox, Network, PendingRequest};
use crate::{Config, Printer, lock};

/// Time limit for the first response of a node: enough to start a JVM on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Largest size of a node's log.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// Largest part of a log that is printed at a time.
const PRINTED_BYTES_MAX: u64 = 64 << 10;

/// Number of lines that are shown from the end of a failed node's log.
const TAIL_LINES: usize = 8;

/// Interval between checks for failed nodes and new log lines.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why the nodes did not become ready.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("{}", .0.join("; "))]
    Failed(Vec<String>),
    #[error(
        "{node} did not respond to `{kind}` within {} s; does it read its standard input and flush its output?",
        START_TIMEOUT.as_secs()
    )]
    Timeout { node: NodeId, kind: &'static str },
}

/// The nodes of a cluster.
pub(crate) struct Nodes {
    config: Config,
    logs: PathBuf,
    /// The number of the client that initializes the first node. Each node has such a client.
    first_client: u32,
    pub network: Network,
    recorder: Arc<dyn ClusterRecorder>,
    spawner: Spawner,
    processes: Mutex<BTreeMap<NodeId, Process>>,
}

/// The latest process of a node.
struct Process {
    child: SupervisedChild,
    incarnation: Incarnation,
    status: Status,
    is_paused: bool,
    /// Number of bytes of the log that were printed.
    printed: u64,
}

#[derive(PartialEq, Eq)]
enum Status {
    /// It has not acknowledged the request of this type yet.
    Starting(&'static str),
    Ready,
    Killed,
    /// It failed, as described.
    Failed(String, NodeExit),
}

impl Process {
    fn is_up(&self) -> bool {
        matches!(self.status, Status::Starting(_) | Status::Ready)
    }

    fn signal(&self, signal: Signal) {
        // This fails only if the process has just exited, which its reader reports.
        let _ = self.child.lock().signal(signal);
    }
}

impl Nodes {
    pub(crate) fn new(
        config: &Config,
        dir: &Path,
        first_client: u32,
        network: Network,
        recorder: Arc<dyn ClusterRecorder>,
    ) -> io::Result<Arc<Self>> {
        let logs = dir.join("node-logs");
        std::fs::create_dir_all(&logs)?;
        Ok(Arc::new(Self {
            config: config.clone(),
            logs,
            first_client,
            network,
            recorder,
            spawner: Spawner::of_trees(helper::path()).map_err(io::Error::other)?,
            processes: Mutex::default(),
        }))
    }

    pub(crate) fn node_ids(&self) -> &[NodeId] {
        &self.config.nodes
    }

    fn log_path(&self, node: NodeId) -> PathBuf {
        self.logs.join(format!("{node}.log"))
    }

    /// Starts a process for each of `nodes`, and initializes it in the background.
    pub(crate) fn start(self: &Arc<Self>, nodes: &[NodeId]) -> io::Result<()> {
        // Every inbox has its `init` before any of these nodes can send to it.
        let all = (self.first_client..).zip(self.node_ids().iter().copied());
        let connected = all.filter(|(_, node)| nodes.contains(node)).map(|(client, node)| {
            let init = Body::init(&node.to_string(), self.node_ids().iter().map(NodeId::to_string));
            (client, node, self.network.connect(client, node, init))
        });
        for (client, node, (inbox, init)) in connected.collect_vec() {
            let launch = Launch {
                program: self.config.program.clone(),
                arguments: self.config.arguments.clone(),
                log: self.log_path(node),
            };
            let started = SupervisedChild::start(&self.spawner, launch, None);
            let (child, input, mut output) = started.map_err(io::Error::other)?;
            output.log_bytes_max = LOG_BYTES_MAX;
            let mut processes = lock(&self.processes);
            let before = processes.get(&node);
            let incarnation = Incarnation(before.map_or(0, |before| before.incarnation.0 + 1));
            let process = Process {
                child,
                incarnation,
                status: Status::Starting("init"),
                is_paused: false,
                printed: before.map_or(0, |before| before.printed),
            };
            processes.insert(node, process);
            self.recorder.node(node, incarnation, NodeState::Started, "");
            let harness = Harness::current();
            harness.spawn("the input of a node", write_inbox_to_stdin(input, inbox));
            harness.spawn(
                "the output of a node",
                Arc::clone(self).read_output(node, incarnation, output),
            );
            harness.spawn(
                "the start of a node",
                Arc::clone(self).initialize(client, node, incarnation, init),
            );
        }
        Ok(())
    }

    /// Starts those of `nodes` that were killed.
    pub(crate) fn restart(self: &Arc<Self>, nodes: &[NodeId]) -> io::Result<()> {
        let is_killed = |node: &NodeId| self.process_matches(*node, |process| process.status == Status::Killed);
        let killed = nodes.iter().copied().filter(is_killed).collect_vec();
        // A process must be gone before its successor starts, since they may share files.
        killed
            .iter()
            .for_each(|node| lock(&self.processes)[node].child.lock().kill_and_reap());
        self.start(&killed)
    }

    /// Calls `change` if this process of the node is still up.
    fn update_if_up<T>(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        change: impl FnOnce(&mut Process) -> T,
    ) -> Option<T> {
        let mut processes = lock(&self.processes);
        let process = processes.get_mut(&node)?;
        (process.incarnation == incarnation && process.is_up()).then(|| change(process))
    }

    async fn initialize(self: Arc<Self>, client: u32, node: NodeId, incarnation: Incarnation, init: PendingRequest) {
        let topology = self.config.topology.map(|topology| topology.neighbors(self.node_ids()));
        let topology = topology.map(|neighbors| Body::of_type("topology").with("topology", json!(neighbors)));
        let later = topology
            .into_iter()
            .map(|body| ("topology", self.network.send_request(client, node, body)));
        for (kind, request) in [("init", init)].into_iter().chain(later) {
            self.update_if_up(node, incarnation, |process| process.status = Status::Starting(kind));
            let Some(response) = request.response().await else {
                return;
            };
            if response.kind() != Some(&format!("{kind}_ok")) {
                let response = excerpt(Value::Object(response.0).to_string().as_bytes());
                let how = format!("it responded to `{kind}` with {response} instead of `{kind}_ok`");
                return self.record_failure_and_kill(node, incarnation, &how);
            }
        }
        self.update_if_up(node, incarnation, |process| {
            process.status = Status::Ready;
            self.recorder.node(node, incarnation, NodeState::Ready, "");
        });
    }

    /// Reads the output of a process until it ends.
    async fn read_output(self: Arc<Self>, node: NodeId, incarnation: Incarnation, mut output: ChildOutput) {
        loop {
            match output.next(Lines::next_with_text).await {
                Ok((message, text)) => self.network.send_from(node, message, text.trim().to_owned()),
                // A node that is killed may be in the middle of a line.
                Err(ChildError::BadLine(bad @ BadLine::Unfinished { .. })) => {
                    self.update_if_up(node, incarnation, |_| {
                        self.network.record_protocol_error(format!("{node}: {bad}"))
                    });
                }
                Err(ChildError::BadLine(bad)) => self.network.record_protocol_error(format!("{node} printed {bad}")),
                Err(error) => return self.record_failure_and_kill(node, incarnation, &error.to_string()),
            }
        }
    }

    /// Records the failure of a process, and kills it in case it still runs.
    fn record_failure_and_kill(&self, node: NodeId, incarnation: Incarnation, how: &str) {
        self.update_if_up(node, incarnation, |process| {
            let description = match log_tail(&self.log_path(node), TAIL_LINES).trim() {
                "" => format!("stopped ({how}); no log"),
                log => format!("stopped ({how}); the log ends with: {log}"),
            };
            let cause = CrashCause::from_output(&log_tail(&self.log_path(node), usize::MAX), Termination::Unknown);
            process.status = Status::Failed(
                description,
                NodeExit::new(node, incarnation, Termination::Unknown, cause),
            );
            process.signal(Signal::SIGKILL);
            self.network.disconnect(node);
            self.recorder.node(node, incarnation, NodeState::Exited, how);
        });
    }

    pub(crate) fn crashes(&self) -> Vec<NodeExit> {
        let processes = lock(&self.processes);
        let exits = processes.values().filter_map(|process| match &process.status {
            Status::Failed(_, exit) => Some(exit.clone()),
            _ => None,
        });
        exits.collect()
    }

    /// Describes the failures. Nodes of one program often fail for the same reason, so equal ones are merged.
    pub(crate) fn failures(&self) -> Vec<String> {
        let mut failed: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (node, process) in lock(&self.processes).iter() {
            if let Status::Failed(how, _) = &process.status {
                failed.entry(how.clone()).or_default().push(*node);
            }
        }
        let sentences = failed
            .iter()
            .map(|(how, nodes)| format!("{} {how}", nodes.iter().join(", ")));
        sentences.collect()
    }

    pub(crate) async fn wait_until_ready(&self) -> Result<(), StartError> {
        let all_ready = async {
            while !self.node_ids().iter().all(|node| self.is_ready(*node)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            () = all_ready => return Ok(()),
            () = self.supervise() => return Err(StartError::Failed(self.failures())),
            () = tokio::time::sleep(START_TIMEOUT) => {}
        }
        let processes = lock(&self.processes);
        let late = processes.iter().find_map(|(node, process)| match process.status {
            Status::Starting(kind) => Some(StartError::Timeout { node: *node, kind }),
            _ => None,
        });
        late.map_or(Ok(()), Err)
    }

    pub(crate) async fn supervise(&self) {
        while self.failures().is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.print_logs();
        }
        // Other nodes may fail for the same reason a moment later.
        tokio::time::sleep(2 * POLL_INTERVAL).await;
    }

    fn process_matches(&self, node: NodeId, condition: impl FnOnce(&mut Process) -> bool) -> bool {
        lock(&self.processes).get_mut(&node).is_some_and(condition)
    }

    pub(crate) fn is_ready(&self, node: NodeId) -> bool {
        self.process_matches(node, |process| process.status == Status::Ready)
    }

    pub(crate) fn has_exited(&self, node: NodeId) -> bool {
        self.process_matches(node, |process| process.child.lock().poll().is_some())
    }

    /// Returns true if every thread of the node's process is stopped.
    pub(crate) fn is_stopped(&self, node: NodeId) -> bool {
        self.process_matches(node, |process| process.child.lock().is_stopped())
    }

    /// Calls `change` for each of `nodes` that is up.
    fn for_each_running(&self, nodes: &[NodeId], change: impl Fn(NodeId, &mut Process)) {
        let mut processes = lock(&self.processes);
        let chosen = processes
            .iter_mut()
            .filter(|(node, process)| nodes.contains(node) && process.is_up());
        chosen.for_each(|(node, process)| change(*node, process));
    }

    pub(crate) fn kill(&self, nodes: &[NodeId]) {
        self.for_each_running(nodes, |node, process| {
            process.status = Status::Killed;
            process.signal(Signal::SIGKILL);
            self.network.disconnect(node);
            self.recorder.node(node, process.incarnation, NodeState::Killed, "");
        });
    }

    pub(crate) fn set_paused(&self, nodes: &[NodeId], is_paused: bool) {
        let (signal, state) = match is_paused {
            true => (Signal::SIGSTOP, NodeState::Paused),
            false => (Signal::SIGCONT, NodeState::Resumed),
        };
        self.for_each_running(nodes, |node, process| {
            if std::mem::replace(&mut process.is_paused, is_paused) != is_paused {
                process.signal(signal);
                self.recorder.node(node, process.incarnation, state, "");
            }
        });
    }

    /// Kills every node with its process group.
    pub(crate) fn shutdown(&self) {
        self.kill(self.node_ids());
        lock(&self.processes)
            .values()
            .for_each(|process| process.child.lock().kill_and_reap());
        self.print_logs();
    }

    fn print_logs(&self) {
        let Some(print) = self.config.log_stderr else { return };
        for (node, process) in lock(&self.processes).iter_mut() {
            process.printed += print_lines(*node, &self.log_path(*node), process.printed, print).unwrap_or(0);
        }
    }
}

/// Prints the lines of a log from byte `start` on, and returns their length.
fn print_lines(node: NodeId, log: &Path, start: u64, print: Printer) -> io::Result<u64> {
    let mut log = File::open(log)?;
    let mut new = Vec::new();
    log.seek(SeekFrom::Start(start))?;
    log.take(PRINTED_BYTES_MAX).read_to_end(&mut new)?;
    // An incomplete line waits for its end, unless it is longer than what is read at a time.
    let end = match new.iter().rposition(|byte| *byte == b'\n') {
        Some(end) => end + 1,
        None if new.len() as u64 == PRINTED_BYTES_MAX => new.len(),
        None => 0,
    };
    for line in String::from_utf8_lossy(&new[..end]).lines() {
        print(&format!("{node}: {line}"));
    }
    Ok(end as u64)
}

/// Writes the messages for a node to its standard input.
async fn write_inbox_to_stdin(mut input: pipe::Sender, mut inbox: Inbox) {
    while let Some(lines) = inbox.next_lines().await {
        if input.write_all(lines.as_bytes()).await.is_err() {
            return;
        }
    }
}
