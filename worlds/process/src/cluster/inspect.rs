//! Looks inside the nodes: their status, their CPU use and their stacks. Nothing here changes a node, or fails a run.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tribunal_agent::Activity;
use tribunal_history::NodeId;
use tribunal_history::status::Status;
use tribunal_secrets::hide_in_place;

use super::Cluster;
use crate::lifecycle::node::NodeProcess;

/// Time between the two readings of a node's stacks.
const INTERVAL: Duration = Duration::from_millis(300);

/// Timeout for the system file's `stacks`. A debugger or a JVM takes seconds to start.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// What a member was doing. Its texts have no secrets.
#[derive(Clone, Debug)]
pub enum NodeInsight {
    Down,
    Paused,
    Running {
        /// Its response, or the reason why there was none. It is `None` if the system has no status.
        status: Option<Result<Status, String>>,
        /// It is `None` if Tribunal cannot see the node's processes.
        activity: Option<Activity>,
        /// The output or the error of the system file's `stacks`, if it has that command.
        own_stacks: Option<Result<String, String>>,
    },
}

impl Cluster {
    /// Returns what each member is doing. This takes a fraction of a second, unless a request times out.
    pub async fn inspect(&self) -> Vec<(NodeId, NodeInsight)> {
        let _lenient = self.target.monitor.probes.commands.ignore_fatal_errors();
        let inspect = |node| async move {
            let state = self
                .target
                .supervisor
                .lock()
                .node(node)
                .process()
                .map(NodeProcess::is_running);
            match state {
                Some(false) => return (node, NodeInsight::Paused),
                None if !self.layout.config.system.is_running() => return (node, NodeInsight::Down),
                _ => {}
            }

            // The stacks come first, so that they do not show the request for the status.
            let (activity, own_stacks) = join(self.observe(node, INTERVAL), self.run_stacks_command(node)).await;
            let insight = NodeInsight::Running {
                status: self.current_status(node).await,
                activity,
                own_stacks,
            };
            (node, insight)
        };
        join_all(self.nodes().into_iter().map(inspect)).await
    }

    /// Returns the stacks of each member, as [`Cluster::inspect`] would see them.
    pub async fn read_stacks(&self) -> Vec<String> {
        let _lenient = self.target.monitor.probes.commands.ignore_fatal_errors();
        let read = |node| async move {
            match self.run_stacks_command(node).await {
                Some(Ok(stacks)) => stacks,
                _ => self.observe(node, Duration::ZERO).await.unwrap_or_default().stacks,
            }
        };
        join_all(self.nodes().into_iter().map(read)).await
    }

    /// Runs the system file's `stacks` on a node, if it has that command. The error is human-readable.
    pub async fn run_stacks_command(&self, node: NodeId) -> Option<Result<String, String>> {
        let commands = &self.target.monitor.probes.commands;
        let file = self.layout.system_file()?;
        let call = commands.invocation_on_node(file, file.stacks.as_ref()?, node, COMMAND_TIMEOUT);
        Some(match commands.run(call).await {
            Ok(output) if output.is_empty() => Err("it printed nothing".to_owned()),
            Ok(output) => Ok(without_secrets(output)),
            Err(error) => Err(without_secrets(error.to_string())),
        })
    }

    async fn observe(&self, node: NodeId, interval: Duration) -> Option<Activity> {
        let mut activity = self.target.supervisor.program(node)?.observe(interval).await?;
        hide_in_place(&mut activity.stacks);
        hide_in_place(&mut activity.earlier_stacks);
        Some(activity)
    }

    async fn current_status(&self, node: NodeId) -> Option<Result<Status, String>> {
        let monitor = &self.target.monitor;
        let status = match self.layout.system_file() {
            _ if !self.serves_clients(node) => return None,
            Some(file) => (monitor.fetch_status(file, node).await).map_err(|error| error.to_string()),
            None => (monitor.status(node).await.map(|status| status.to_status())).map_err(|error| error.to_string()),
        };
        Some(status.map_err(without_secrets)).filter(|status| *status != Ok(Status::default()))
    }
}

fn without_secrets(mut text: String) -> String {
    hide_in_place(&mut text);
    text
}
