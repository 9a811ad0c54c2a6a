//! The commands of `tribunal cluster` for a cluster that is running.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tribunal_runner::control;

/// The commands for a running cluster.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Kill nodes (SIGKILL); they stay down until `heal`
    Kill(Targets),
    /// Pause nodes (SIGSTOP) until `heal`
    Pause(Targets),
    /// Partition nodes from their peers until `heal`; clients can still reach them
    Isolate(Targets),
    /// Gracefully restart nodes, one at a time
    Restart(Targets),
    /// Repair all faults and start the nodes that are down
    Heal(ClusterDir),
    /// Show the state and the faults of each node
    Status(ClusterDir),
    /// Stop the cluster, as Ctrl-C does
    Stop(ClusterDir),
}

/// The nodes that a command applies to.
#[derive(Clone, Debug, Args)]
pub(crate) struct Targets {
    /// Nodes, such as n1, or `leader`
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    cluster: ClusterDir,
}

/// The cluster that a command applies to.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClusterDir {
    /// Directory of the cluster, which it prints when it starts
    #[arg(long, default_value = "runs/cluster/latest", value_name = "DIR")]
    dir: PathBuf,
}

/// Sends a command to the cluster, and prints the response.
pub(crate) fn send(act: &ClusterCommand) -> anyhow::Result<()> {
    let (command, nodes, cluster) = match act {
        ClusterCommand::Kill(targets) => ("kill", &targets.nodes[..], &targets.cluster),
        ClusterCommand::Pause(targets) => ("pause", &targets.nodes[..], &targets.cluster),
        ClusterCommand::Isolate(targets) => ("isolate", &targets.nodes[..], &targets.cluster),
        ClusterCommand::Restart(targets) => ("restart", &targets.nodes[..], &targets.cluster),
        ClusterCommand::Heal(cluster) => ("heal", &[][..], cluster),
        ClusterCommand::Status(cluster) => ("status", &[][..], cluster),
        ClusterCommand::Stop(cluster) => ("stop", &[][..], cluster),
    };
    answer!("{}", control::send(&cluster.dir, command, nodes)?);
    Ok(())
}
