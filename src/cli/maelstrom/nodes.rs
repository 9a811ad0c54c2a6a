//! The nodes: child processes that read messages from standard input and write messages to standard output.
//!
//! The output of a node is read line by line and sent over the network; lines that are not messages are reported and
//! left out. Its standard error is its log, of limited size. A node that exits, closes its output or fills its log ends
//! the test. When [`Nodes`] is dropped, every node is killed, with all processes in its process group.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::sync::{mpsc, watch};
use tribunal_history::{Incarnation, NodeId, NodeState};
use tribunal_maelstrom::Lines;

use super::network::Network;
use tribunal_runner::recorder::Recorder;
use tribunal_runner::threads::lock;
use tribunal_world::ClusterRecorder as _;
use tribunal_world_process::{Child, Launch, Spawner, Surroundings, log_tail, own_executable};

/// Name of the folder for the logs in the run directory.
pub const LOGS: &str = "node-logs";

/// Largest size of a node's log.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// Interval between checks of the logs.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Largest part of a log that is printed at a time.
const PRINTED_BYTES_MAX: u64 = 64 << 10;

/// Largest number of lines that are written to a node at once.
const LINES_AT_ONCE: usize = 256;

/// Number of last lines in the log of an ended node that are shown.
const TAIL_LINES: usize = 8;

/// A node that exited by itself or had to be killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The node.
    pub node: NodeId,
    /// Its exit status, or the reason for killing it.
    pub how: String,
    /// The last lines of its log.
    pub log: String,
}

/// The running nodes.
pub struct Nodes {
    running: Vec<Running>,
    shared: Shared,
    /// Starts the child processes, and keeps them alive with its thread.
    spawner: Spawner,
}

#[derive(Clone)]
struct Running {
    node: NodeId,
    child: Arc<Mutex<Child>>,
    log: PathBuf,
    /// Number of bytes of the log that were printed.
    printed: Arc<AtomicU64>,
}

/// The state that the tasks of all nodes share.
#[derive(Clone)]
struct Shared {
    network: Network,
    recorder: Recorder,
    ended: watch::Sender<Vec<Ended>>,
    /// True once nodes are stopped on purpose.
    is_over: Arc<AtomicBool>,
}

impl Nodes {
    /// Starts one process of the program for each node.
    ///
    /// # Errors
    /// If no process can be started. A program that cannot be executed exits at once instead.
    pub fn start(
        (program, arguments): (&Path, &[OsString]),
        nodes: &[NodeId],
        dir: &Path,
        network: &Network,
        recorder: &Recorder,
    ) -> anyhow::Result<Self> {
        let logs = dir.join(LOGS);
        std::fs::create_dir_all(&logs).with_context(|| format!("{} cannot be made", logs.display()))?;
        let mut started = Self {
            running: Vec::new(),
            shared: Shared {
                network: network.clone(),
                recorder: recorder.clone(),
                ended: watch::Sender::new(Vec::new()),
                is_over: Arc::default(),
            },
            spawner: Spawner::new(own_executable())?,
        };
        for &node in nodes {
            let log = logs.join(format!("{node}.log"));
            let launch = Launch {
                program: program.to_owned(),
                arguments: arguments.to_vec(),
                log: log.clone(),
            };
            let surroundings = Surroundings {
                directory: None,
                is_piped: true,
                ..Surroundings::default()
            };
            let mut child = started.spawner.start_in(launch, surroundings)?;
            recorder.node(node, Incarnation(0), NodeState::Started, "");
            let pipes = child.take_pipes();
            let running = Running {
                node,
                child: Arc::new(Mutex::new(child)),
                log,
                printed: Arc::default(),
            };
            started.running.push(running.clone());
            let (input, output) = pipes.context("a node has no pipes")?;
            let input = pipe::Sender::from_owned_fd(OwnedFd::from(input))?;
            let output = pipe::Receiver::from_owned_fd(OwnedFd::from(output))?;
            let (lines, bytes) = network.add_node(node);
            tokio::spawn(write(input, lines, bytes));
            tokio::spawn(read(output, running, started.shared.clone()));
        }
        Ok(started)
    }

    /// Returns a receiver of the list of ended nodes.
    pub fn ended(&self) -> watch::Receiver<Vec<Ended>> {
        self.shared.ended.subscribe()
    }

    /// Kills a node whose log is full, and prints new lines of the logs if `is_printed`. Never returns.
    pub async fn watch_logs(&self, is_printed: bool) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            for running in &self.running {
                if is_printed {
                    running.print_new_lines();
                }
                let length = running.log.metadata().map_or(0, |log| log.len());
                if length > LOG_BYTES_MAX {
                    let how = format!("its log grew beyond {} MiB", LOG_BYTES_MAX >> 20);
                    self.shared.end(running, how);
                }
            }
        }
    }

    /// Kills the nodes, and prints the new lines of their logs if `is_printed`.
    pub fn stop(self, is_printed: bool) {
        self.kill();
        for running in self.running.iter().filter(|_| is_printed) {
            running.print_new_lines();
        }
    }

    fn kill(&self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        for running in &self.running {
            let _ = lock(&running.child).signal(Signal::SIGKILL);
        }
        // A killed process exits within a moment, unless the system has a problem.
        let deadline = Instant::now() + Duration::from_secs(2);
        for running in &self.running {
            while lock(&running.child).poll().is_none() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }
}

impl Shared {
    /// Records the end of a node, once, and kills it in case it still runs.
    fn end(&self, running: &Running, how: String) {
        if self.is_over.load(Ordering::SeqCst) {
            return;
        }
        let ended = Ended {
            node: running.node,
            how,
            log: log_tail(&running.log, TAIL_LINES),
        };
        let is_new = self.ended.send_if_modified(|known| {
            let is_new = known.iter().all(|known| known.node != running.node);
            if is_new {
                known.push(ended.clone());
            }
            is_new
        });
        if is_new {
            self.recorder
                .node(running.node, Incarnation(0), NodeState::Exited, &ended.how);
            let _ = lock(&running.child).signal(Signal::SIGKILL);
        }
    }
}

impl Running {
    /// Prints the new lines of the log, each with the name of the node.
    fn print_new_lines(&self) {
        let printed = self.printed.load(Ordering::Relaxed);
        let mut new = Vec::new();
        let read = File::open(&self.log).and_then(|mut log| {
            log.seek(SeekFrom::Start(printed))?;
            log.take(PRINTED_BYTES_MAX).read_to_end(&mut new)
        });
        // An incomplete line waits for its end, unless it is longer than what is read at a time.
        let end = match new.iter().rposition(|byte| *byte == b'\n') {
            Some(end) => end + 1,
            None if new.len() as u64 == PRINTED_BYTES_MAX => new.len(),
            None => 0,
        };
        if read.is_ok() && end > 0 {
            self.printed.store(printed + end as u64, Ordering::Relaxed);
            for line in String::from_utf8_lossy(&new[..end]).lines() {
                say!("{}: {line}", self.node);
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Writes the messages for a node to its standard input.
async fn write(mut input: pipe::Sender, mut lines: mpsc::UnboundedReceiver<String>, held: Arc<AtomicUsize>) {
    let mut taken = Vec::with_capacity(LINES_AT_ONCE);
    while lines.recv_many(&mut taken, LINES_AT_ONCE).await > 0 {
        let bytes = taken.iter().map(String::len).sum();
        let text = taken.drain(..).map(|line| line + "\n").collect::<String>();
        let is_written = input.write_all(text.as_bytes()).await.is_ok();
        held.fetch_sub(bytes, Ordering::Relaxed);
        if !is_written {
            return;
        }
    }
}

/// Reads the output of a node until it ends.
async fn read(mut output: pipe::Receiver, running: Running, shared: Shared) {
    let mut lines = Lines::default();
    let mut buffer = vec![0; 64 << 10];
    while let Ok(length @ 1..) = output.read(&mut buffer).await {
        lines.push(&buffer[..length]);
        while let Some(line) = lines.next_with_text() {
            match line {
                Ok((message, text)) => shared.network.send_from(running.node, message, text.trim().to_owned()),
                Err(bad) => shared.network.trouble(format!("{} printed {bad}", running.node)),
            }
        }
    }
    if let Some(bad) = lines.finish() {
        shared.network.trouble(format!("{}: {bad}", running.node));
    }
    // A process closes its pipes a moment before it can be reaped.
    let deadline = Instant::now() + Duration::from_millis(500);
    let mut ending = lock(&running.child).poll();
    while ending.is_none() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
        ending = lock(&running.child).poll();
    }
    let how = match ending {
        Some(ending) => ending.to_string(),
        None => "it closed its standard output".to_owned(),
    };
    shared.end(&running, how);
}
