//! Nodes that are started again and again, each time on other files and on disks that record their operations.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use tribunal_disk::model::FileTree;
use tribunal_disk::{Control, Faults, RecordingSettings};
use tribunal_history::crash::{CrashCause, NodeExit};
use tribunal_history::{MemberId, NodeId};
use tribunal_world::ClusterRecorder;

use super::{Cluster, ClusterTarget, startup};
use crate::lifecycle::launcher::node_command;
use crate::lifecycle::node::Lifecycle;
use crate::lifecycle::supervisor::RecordedJoin;
use crate::observation::monitor::LEADER_TIMEOUT;
use crate::observation::probes::Probe;
use crate::support::error::WorldError;
use crate::support::log_tail::{log_size, read_tail};
use crate::system::config::ClusterConfig;
use crate::system::layout::{ASSERTIONS_PREFIX, Layout};
use crate::system::{DiskMode, System};

/// The cluster of a crash test. Nothing monitors or restarts its nodes.
#[derive(Debug)]
pub struct RecordedCluster(Cluster);

/// Clients with `route = "leader"` need to know the leader at all times, and a slow probe never runs on demand.
fn follows_leader(layout: &Layout) -> bool {
    layout.routes_to_leader() || layout.timeouts().leader > LEADER_TIMEOUT
}

impl RecordedCluster {
    /// Claims the addresses of the nodes. This blocks, and must be called in a Tokio runtime.
    pub fn open(mut config: ClusterConfig, recorder: Arc<dyn ClusterRecorder>) -> Result<Self, WorldError> {
        let is_alone = config.nodes == 1;
        config.own_disks = true;
        config.bypass_links = is_alone;
        config.no_evidence = true;
        if let System::Builtin(builtin) = &mut config.system {
            builtin.disk = DiskMode::Real;
        }
        let (monitor, _) = Cluster::open(config, recorder)?;
        let layout = Arc::clone(&monitor.supervisor.layout);

        monitor.probes.clients.leader.set(is_alone.then_some(NodeId(1)));
        let routing = (!is_alone && follows_leader(&layout)).then(|| Arc::clone(&monitor));
        let monitor_task = monitor.supervisor.harness.spawn("the cluster's monitor", async move {
            if let Some(monitor) = routing {
                monitor.sample_repeatedly().await;
            }
        });
        Ok(Self(Cluster {
            layout,
            target: ClusterTarget::new(monitor),
            monitor_task,
        }))
    }

    /// Returns the cluster, for clients and faults.
    pub fn cluster(&self) -> &Cluster {
        &self.0
    }

    /// Samples the statuses of the nodes until the future is dropped, unless that happens all the time anyway.
    pub async fn sample_statuses(&self) {
        if !follows_leader(&self.0.layout) {
            self.0.target.monitor.sample_repeatedly().await;
        }
        std::future::pending::<()>().await;
    }

    /// Runs the system's build command, if it has one.
    pub async fn build(&self) -> Result<(), WorldError> {
        self.0.target.monitor.probes.commands.run_build_command().await
    }

    /// Does what precedes the test, and returns the files that it leaves. A single node usually needs only its `init`.
    /// Several nodes, a `setup`, a built-in client and a special first start need a first run.
    pub async fn prepare(&self) -> Result<BTreeMap<NodeId, FileTree>, WorldError> {
        let layout = &self.0.layout;
        let monitor = &self.0.target.monitor;
        for &node in &layout.nodes {
            layout.make_directories(node)?;
            let control = self.control(node);
            control
                .keep_all_writes()
                .map_err(WorldError::file_error_mapper("write to", control.folder()))?;
        }

        let role = layout.roles.role_of(NodeId(1));
        let is_special = role.first_start.is_some() || role.bootstrap.is_some() || role.image.is_some();
        if layout.nodes.len() > 1
            || is_special
            || layout.declares(|file| file.client.api.is_some() || !file.setup.is_empty())
        {
            startup::start_nodes(monitor).await?;
            match layout.system_file() {
                Some(_) => {
                    drop(try_join_all(layout.nodes.iter().map(|node| monitor.supervisor.terminate(*node))).await?)
                }
                // etcd's leader would wait for seconds to hand over its role.
                None => self.kill(&layout.nodes).await?,
            }
        } else if let Some(file) = layout.system_file() {
            monitor.probes.commands.prepare_node(file, NodeId(1)).await?;
        }
        monitor.has_started.store(true, Ordering::SeqCst);

        let mut files = BTreeMap::new();
        for &node in &layout.nodes {
            let control = self.control(node);
            control
                .set(&Faults::default())
                .map_err(WorldError::file_error_mapper("write to", control.folder()))?;
            let data = layout.data_dir(node);
            files.insert(
                node,
                FileTree::load(&data).map_err(WorldError::file_error_mapper("read", &data))?,
            );
        }
        Ok(files)
    }

    /// Empties the logs and the assertions of all nodes, which must be down.
    pub fn clear_logs(&self) -> Result<(), WorldError> {
        let layout = &self.0.layout;
        let clear = |node| {
            for log in [layout.log_path(node), layout.client_log(node), layout.command_log(node)] {
                File::create(log)?;
            }
            for entry in fs::read_dir(layout.directory(node))? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(ASSERTIONS_PREFIX) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        let mut nodes = layout.nodes.iter();
        nodes.try_for_each(|&node| {
            clear(node).map_err(WorldError::file_error_mapper("write to", layout.directory(node)))
        })
    }

    /// Ends the client processes that serve probes. A driver may refuse a server that is behind what it has seen.
    pub fn reset_probes(&self) {
        self.0.target.monitor.probes.close_clients();
    }

    /// Starts a node on these files, with a new recording. It must be down.
    pub fn start(&self, node: NodeId, files: &FileTree, settings: &RecordingSettings) -> Result<(), WorldError> {
        let layout = &self.0.layout;
        let saved = files.save(&layout.data_dir(node));
        let recording = saved.and_then(|()| self.control(node).start_recording(settings));
        recording.map_err(WorldError::file_error_mapper("write to", layout.directory(node)))?;

        // The files may be those of an earlier member. Its next status has the ID.
        layout.membership.add(node, MemberId::default());
        let supervisor = &self.0.target.supervisor;
        supervisor.start(&mut supervisor.lock(), node)
    }

    /// Says which node has joined later in the files that start next, and so needs the command of a new member.
    pub fn set_joined(&self, joined: Option<NodeId>) {
        let mut table = self.0.target.supervisor.lock();
        for &node in &self.0.layout.nodes {
            table.node(node).has_joined = Some(node) == joined;
        }
    }

    /// Makes the disk of the next new member record its operations. All nodes must be serving.
    pub fn record_next_join(&self, settings: RecordingSettings) {
        let supervisor = &self.0.target.supervisor;
        let mut table = supervisor.lock();
        table.recorded_join = Some(RecordedJoin { settings, files: None });

        // A member change waits for nodes that are known to be ready, and no monitor has noticed that.
        for &node in &self.0.layout.nodes {
            supervisor.set_ready(&mut table, node);
        }
    }

    /// Returns the files with which that member has started.
    pub fn take_files_at_join(&self) -> Option<FileTree> {
        self.0.target.supervisor.lock().recorded_join.take()?.files
    }

    /// Probes a node once, and returns the reason if it is not ready.
    pub async fn unready(&self, node: NodeId) -> Option<String> {
        let monitor = &self.0.target.monitor;
        match self.0.layout.system_file() {
            Some(file) => (monitor.probes.run(file, Probe::Ready, node).await.err()).map(|error| error.to_string()),
            None => match monitor.status(node).await {
                Ok(status) => status.leader.is_none().then(|| "it knows no leader".to_owned()),
                Err(error) => Some(error.to_string()),
            },
        }
    }

    /// Returns the exit status and the last message of a node, if it is down.
    pub fn exit(&self, node: NodeId) -> Option<String> {
        self.crash(node).map(|(_, description)| description)
    }

    /// Like [`RecordedCluster::exit`], with the exit that it describes.
    pub fn crash(&self, node: NodeId) -> Option<(NodeExit, String)> {
        let mut table = self.0.target.supervisor.lock_and_reap();
        let state = table.node(node);
        let Lifecycle::Down { status, .. } = state.lifecycle else {
            return None;
        };

        let log = self.log(node);
        let since_start = log_size(&log).saturating_sub(state.log_start);
        let cause = CrashCause::from_output(&read_tail(&log, since_start.min(256 << 10)), status.termination());
        let description = match cause.to_string() {
            message if message.is_empty() => status.to_string(),
            message => format!("{status}: {message:.300}"),
        };
        Some((
            NodeExit::new(node, state.incarnation, status.termination(), cause),
            description,
        ))
    }

    /// Kills nodes, and waits until they are gone.
    pub async fn kill(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        self.0.target.supervisor.kill(nodes).await.map(drop)
    }

    /// Stops the programs of these nodes. Their disks keep serving.
    pub async fn pause(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        let supervisor = &self.0.target.supervisor;
        supervisor.pause(nodes)?;

        // An agent answers in order, so it has finished stopping the processes once it reports their states.
        for program in nodes.iter().filter_map(|node| supervisor.program(*node)) {
            program.processes().await.map_err(|error| WorldError::Signal {
                signal: "SIGSTOP",
                pid: program.pid(),
                reason: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Ends a pause.
    pub fn resume(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        self.0.target.supervisor.resume(nodes)
    }

    /// Runs the system file's `integrity` command on a node, and returns its error.
    pub async fn check_integrity(&self, node: NodeId, within: Duration) -> Option<String> {
        let layout = &self.0.layout;
        let commands = &self.0.target.monitor.probes.commands;
        let file = layout.system_file()?;
        let call = commands.invocation_on_node(file, file.integrity.as_ref()?, node, within);
        commands.run_for_effect(call).await.err().map(|error| error.to_string())
    }

    /// Returns the paths of the `files` that the system file puts into a node's data directory.
    pub fn provided_files(&self, node: NodeId) -> Vec<PathBuf> {
        let layout = &self.0.layout;
        let command = layout
            .system_file()
            .and_then(|file| node_command(file, layout.roles.role_of(node)).ok());
        command
            .iter()
            .flat_map(|command| command.files.keys())
            .map(PathBuf::from)
            .collect()
    }

    /// Returns the control files of a node's disk.
    pub fn control(&self, node: NodeId) -> Control {
        self.0.layout.disk_control(node)
    }

    /// Returns the path of a node's output.
    pub fn log(&self, node: NodeId) -> PathBuf {
        self.0.layout.log_path(node)
    }

    /// Returns the number of bytes that a node and its clients have printed.
    pub fn printed_bytes(&self, node: NodeId) -> u64 {
        log_size(&self.log(node)) + log_size(&self.0.layout.client_log(node))
    }

    /// Returns the time that the first start may take.
    pub fn start_timeout(&self) -> Duration {
        self.0.layout.config.start_timeout
    }

    /// Returns the first failure of Tribunal's own parts, or of a command that cannot work.
    pub fn harness_error(&self) -> Option<String> {
        let fatal = self.0.target.monitor.probes.commands.fatal.get().cloned();
        (self.0.lost_host()).or_else(|| fatal.map(|fatal| WorldError::from(fatal).to_string()))
    }
}
