//! The proof that a node was killed or paused.
//!
//! It has two parts. The node's host reports that no process is left, or that every thread is stopped. Then a probe
//! checks from outside that the node's client port no longer responds. The probe catches a server that is not a
//! descendant of the node's program, such as one that a container engine or systemd started for it.
//!
//! After a kill, the port must accept no connection, and after a pause it must be silent for 100 ms. The probe also
//! follows the user's own `kill` and `pause` commands, unless the fault has a `check`.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tribunal_history::NodeId;
use tribunal_nemesis::Effect;

use crate::lifecycle::node::Lifecycle;
use crate::lifecycle::supervisor::Supervisor;

/// Time for a server that still runs to close a connection on which nothing was sent. It delays the proof of a pause.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) async fn kill_effect(supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
    let mut proofs = Vec::new();
    for &id in nodes {
        match &supervisor.lock().node(id).lifecycle {
            Lifecycle::Down {
                pid,
                status,
                is_expected: true,
            } => proofs.push(format!("{id} (process {pid}) {status}")),
            Lifecycle::Down { status, .. } => {
                return Effect::NotYet(format!("{id} had already exited: {status}"));
            }
            Lifecycle::Removed => return Effect::NotYet(format!("the member of {id} was removed")),
            Lifecycle::Up(_) | Lifecycle::NotStarted => return Effect::NotYet(format!("{id} is running")),
        }
    }
    for &id in nodes {
        if connect(supervisor, id).await.is_some() {
            return escaped_process_effect(id, "accepts connections");
        }
    }
    Effect::Proved(proofs.join(", "))
}

pub(super) async fn pause_effect(supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
    let effect = stopped_threads(supervisor, nodes).await;
    if let Effect::Proved(_) = effect
        && let Some(id) = first_responding(supervisor, nodes).await
    {
        return escaped_process_effect(id, "responds");
    }
    effect
}

/// Returns the first part of the proof of a pause.
pub(super) async fn stopped_threads(supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
    let mut proofs = Vec::new();
    for &id in nodes {
        let Some(program) = supervisor.program(id) else {
            return Effect::NotYet(format!("{id} is down"));
        };
        let processes = match program.processes().await {
            Ok(processes) => processes,
            Err(error) => return Effect::NotYet(format!("{id} cannot be inspected: {error}")),
        };
        let all: usize = processes.iter().map(|process| process.threads).sum();
        let stopped: usize = processes.iter().map(|process| process.stopped_threads).sum();
        if all == 0 || stopped < all {
            return Effect::NotYet(format!("{id} has {stopped} of {all} threads stopped"));
        }
        let which = match &processes[..] {
            [only] => format!("process {}", only.pid),
            many => format!("{} processes", many.len()),
        };
        proofs.push(format!("{id} ({which}) is paused: {all} of {all} threads stopped"));
    }
    Effect::Proved(proofs.join(", "))
}

/// Returns the first of these nodes whose client port is served.
pub(super) async fn first_responding(supervisor: &Supervisor, nodes: &[NodeId]) -> Option<NodeId> {
    let responses = futures_util::future::join_all(nodes.iter().map(|id| is_client_port_served(supervisor, *id))).await;
    nodes
        .iter()
        .zip(responses)
        .find_map(|(id, responds)| responds.then_some(*id))
}

/// Returns whether a program serves the node's client port. The kernel accepts connections for a stopped program,
/// but does not close them.
async fn is_client_port_served(supervisor: &Supervisor, node: NodeId) -> bool {
    let Some(mut stream) = connect(supervisor, node).await else {
        return false;
    };
    // If the server has already closed the connection, the read shows that.
    let _ = stream.shutdown().await;
    tokio::time::timeout(RESPONSE_TIMEOUT, stream.read(&mut [0]))
        .await
        .is_ok()
}

/// Connects to the node's client port.
async fn connect(supervisor: &Supervisor, node: NodeId) -> Option<TcpStream> {
    let address = supervisor.layout.client_address(node);
    let dialer = supervisor.network.dialer.unguarded();
    let connect = dialer.connect(node, &address);
    tokio::time::timeout(RESPONSE_TIMEOUT, connect).await.ok()?.ok()
}

fn escaped_process_effect(node: NodeId, sign: &str) -> Effect {
    Effect::NotYet(format!(
        "{node} still {sign} on its client port: its server is not a descendant of the node's command"
    ))
}
