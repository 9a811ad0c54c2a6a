//! The nodes during one run: starts and kills them, watches them, and collects their file operations.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use tribunal_harness::support::waiting::watch;
use tribunal_history::NodeId;
use tribunal_nemesis::Waited;
use tribunal_world_process::cluster::RecordedCluster;
use tribunal_world_process::disk::model::{DiskModel, FileTree, Loss};
use tribunal_world_process::disk::{FileOperation, RecordingSettings, monotonic_ns};

use super::symptom::DOES_NOT_START;
use super::symptom::{BREAKS_PROTOCOL, FLOODS_DISK, FLOODS_OUTPUT, Symptom};

/// The data directory of each node.
pub(super) type ClusterFiles = BTreeMap<NodeId, FileTree>;

/// Size at which a recording ends, in bytes.
const RECORDING_BYTES_MAX: u64 = 256 << 20;

/// Size of a node's output at which it counts as a flood, in bytes.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// Time for a disk to receive the stores to mapped memory. It usually takes milliseconds.
const WRITEBACK_TIMEOUT: Duration = Duration::from_secs(30);

/// What the disks have recorded in one run.
#[derive(Default)]
pub(super) struct DiskActivity {
    pub operations: BTreeMap<NodeId, Vec<FileOperation>>,
    /// The calls that a disk has rejected, each with the time of its first use.
    pub rejected_calls: BTreeMap<String, u64>,
    /// Times at which the disks had seen every store to mapped memory.
    pub flushed_at: Vec<u64>,
    /// The time from which on a disk's operations are missing, because there were too many.
    pub overflowed_at: Option<u64>,
    /// The node whose member was replaced, and the files to which its operations apply.
    pub joined: Option<(NodeId, FileTree)>,
    bytes: u64,
}

/// The nodes of one run. The tour, the clients and the watchdog share them within one task.
pub(super) struct Nodes<'a> {
    pub cluster: &'a RecordedCluster,
    initial_files: &'a ClusterFiles,
    settings: RecordingSettings,
    /// The protocol errors of earlier runs.
    known_errors: BTreeMap<String, u64>,
    /// The nodes that should be running.
    up: RefCell<BTreeSet<NodeId>>,
    /// The nodes whose latest recording has not been collected. A kill may be interrupted before it does that.
    recording: RefCell<BTreeSet<NodeId>>,
    activity: RefCell<DiskActivity>,
}

impl<'a> Nodes<'a> {
    pub(crate) fn new(
        cluster: &'a RecordedCluster,
        initial_files: &'a ClusterFiles,
        settings: RecordingSettings,
    ) -> Self {
        Self {
            cluster,
            initial_files,
            settings,
            known_errors: cluster.cluster().troubles().all(),
            up: RefCell::default(),
            recording: RefCell::default(),
            activity: RefCell::default(),
        }
    }

    pub(crate) fn all(&self) -> Vec<NodeId> {
        self.initial_files.keys().copied().collect()
    }

    /// Returns those of `nodes` to which clients connect.
    pub(crate) fn client_facing_nodes(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let cluster = self.cluster.cluster();
        nodes
            .iter()
            .copied()
            .filter(|node| cluster.serves_clients(*node))
            .collect()
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.up.borrow().contains(&node)
    }

    fn running(&self) -> Vec<NodeId> {
        self.up.borrow().iter().copied().collect()
    }

    /// Puts the name of a node before a message about it, unless it is the only one.
    pub(crate) fn prefix_with_node_name(&self, node: NodeId, message: &str) -> String {
        match self.initial_files.len() {
            1 => message.to_owned(),
            _ => format!("{node}: {message}"),
        }
    }

    /// Starts those of `nodes` that are down.
    pub(crate) fn start(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        for &node in nodes.iter().filter(|node| !self.is_up(**node)) {
            // A kill can come between an operation and its record, so the files are rebuilt from the records.
            let activity = self.activity.borrow();
            let joined = activity.joined.as_ref().filter(|(joined, _)| *joined == node);
            let files = joined.map_or(&self.initial_files[&node], |(_, files)| files);
            let mut disk = DiskModel::new(files.clone(), false);
            for operation in activity.operations.get(&node).into_iter().flatten() {
                disk.apply(operation)?;
            }

            self.cluster.start(node, &disk.state(&Loss::new()), &self.settings)?;
            self.up.borrow_mut().insert(node);
            self.recording.borrow_mut().insert(node);
        }
        Ok(())
    }

    /// Leaves a node to the operator who replaces it, and forgets its disk.
    pub(crate) fn begin_replacement(&self, node: NodeId) {
        self.up.borrow_mut().remove(&node);
        self.recording.borrow_mut().remove(&node);
        self.activity.borrow_mut().operations.remove(&node);
        self.cluster.record_next_join(self.settings.clone());
    }

    /// Takes over the new member on that node.
    pub(crate) fn end_replacement(&self, node: NodeId) -> anyhow::Result<()> {
        let files = self.cluster.take_files_at_join();
        let files = files.with_context(|| format!("no new member has started on {node}"))?;
        self.activity.borrow_mut().joined = Some((node, files));
        self.up.borrow_mut().insert(node);
        self.recording.borrow_mut().insert(node);
        Ok(())
    }

    pub(crate) async fn wait_until_ready(&self, mut unready: &[NodeId], patience: Duration) -> Result<(), Symptom> {
        let all_are_ready = async || {
            while let Some(&node) = unready.first() {
                if let Some(reason) = self.cluster.unready(node).await {
                    return Err((node, self.prefix_with_node_name(node, &reason)));
                }
                unready = &unready[1..];
            }
            Ok(())
        };

        // The script of a run is dropped when the test is stopped.
        let watch = watch(Duration::from_millis(3), || false).slowing_to(Duration::MAX);
        match watch.retry(patience, all_are_ready).await {
            Waited::Met(()) | Waited::Blind => Ok(()),
            Waited::Missed((node, reason)) => Err(Symptom::timeout(DOES_NOT_START, patience, &reason).at(node)),
        }
    }

    /// Creates an instant at which the recording has all that a plain kill would leave.
    pub(crate) async fn flush_all(&self) -> anyhow::Result<()> {
        let nodes = self.running();
        self.cluster.pause(&nodes).await?;
        for &node in &nodes {
            self.flush_mappings(node).await?;
        }
        self.activity.borrow_mut().flushed_at.push(monotonic_ns());
        Ok(self.cluster.resume(&nodes)?)
    }

    /// Makes the kernel send a node's stores to mapped memory to its disk. Returns true if the recording has grown.
    pub(crate) async fn flush_mappings(&self, node: NodeId) -> anyhow::Result<bool> {
        let control = self.cluster.control(node);
        let before = control.recorded_bytes();
        control.request_writeback()?;
        let watch = watch(Duration::from_millis(1), || false);
        let written = watch.until(WRITEBACK_TIMEOUT, || !control.is_writeback_pending()).await;
        anyhow::ensure!(written.is_met(), "the disk of {node} does not respond");
        Ok(control.recorded_bytes() > before)
    }

    /// Kills nodes whose machines keep running. They lose nothing: each disk outlives its program, and so receives its
    /// stores to mapped memory.
    pub(crate) async fn kill(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        self.up.borrow_mut().retain(|node| !nodes.contains(node));
        self.cluster.kill(nodes).await?;

        let activity = &mut *self.activity.borrow_mut();
        for &node in nodes.iter().filter(|node| self.recording.borrow_mut().remove(node)) {
            let control = self.cluster.control(node);
            let mut operations = control.recorded_operations(RECORDING_BYTES_MAX)?;
            activity.bytes += control.recorded_bytes();
            if control.recorded_bytes() > RECORDING_BYTES_MAX {
                let last = operations.last().map(FileOperation::time_ns);
                activity.overflowed_at = activity.overflowed_at.into_iter().chain(last).min();
            }
            for (call, time_ns) in control.rejected_calls()? {
                activity.rejected_calls.entry(call).or_insert(time_ns);
            }

            let earlier = activity.operations.entry(node).or_default();
            if let Some((first, previous)) = operations.first_mut().zip(earlier.last()) {
                first.follow(previous);
            }
            earlier.append(&mut operations);
        }
        Ok(())
    }

    /// Ends the run.
    pub(crate) async fn finish(&self) -> anyhow::Result<DiskActivity> {
        self.kill(&self.all()).await?;
        Ok(self.activity.take())
    }

    /// Returns true if the clients should stop. Half of the limit is left for the operations that are under way.
    pub(crate) fn is_recording_full(&self) -> bool {
        let current = self
            .running()
            .into_iter()
            .map(|node| self.cluster.control(node).recorded_bytes());
        self.activity.borrow().bytes + current.sum::<u64>() > RECORDING_BYTES_MAX / 2
    }

    pub(crate) fn detect_node_exit(&self) -> Option<Symptom> {
        let (exit, detail) = self.running().into_iter().find_map(|node| self.cluster.crash(node))?;
        let (node, _) = exit.process();
        let detail = self.prefix_with_node_name(node, &detail);
        Some(Symptom::from_exit(exit, &detail).at(node).into_outage())
    }

    /// Returns the first protocol error of a client in this run. Corrupt data can cause one.
    pub(crate) fn protocol_error(&self) -> Option<Symptom> {
        let mut errors = self.cluster.cluster().troubles().all().into_iter();
        let (error, _) = errors.find(|(error, count)| self.known_errors.get(error) != Some(count))?;
        Some(Symptom::new(BREAKS_PROTOCOL, &error).into_outage())
    }

    pub(crate) fn detect_excessive_output(&self) -> Option<Symptom> {
        let mut sizes = self.running().into_iter().flat_map(|node| {
            [
                (node, FLOODS_OUTPUT, self.cluster.printed_bytes(node), LOG_BYTES_MAX),
                (
                    node,
                    FLOODS_DISK,
                    self.cluster.control(node).recorded_bytes(),
                    RECORDING_BYTES_MAX,
                ),
            ]
        });
        let (node, kind, _, limit) = sizes.find(|(.., size, limit)| size > limit)?;
        let detail = self.prefix_with_node_name(node, &format!("more than {} MiB", limit >> 20));
        Some(Symptom::new(kind, &detail).at(node).into_outage())
    }
}
