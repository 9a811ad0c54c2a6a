//! The fault `slow-process`, which stops and continues a node's processes several times a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::Effect;

use crate::lifecycle::node::NodeProcess;
use crate::lifecycle::supervisor::Supervisor;
use crate::support::active_faults::ActiveFaults;

/// The period in which a slowed process is stopped and continued once.
const PERIOD: Duration = Duration::from_millis(100);

/// Number of stops that prove that a process is slowed.
const STOPS_MIN: u32 = 3;

/// The task that slows the nodes of one fault.
#[derive(Debug)]
struct Throttle {
    stops: Arc<AtomicU32>,
    /// Dropping it ends the task.
    alive: watch::Sender<()>,
    task: JoinHandle<()>,
}

/// The faults that slow nodes down.
#[derive(Debug, Default)]
pub(super) struct SlowFaults(ActiveFaults<Throttle>);

impl SlowFaults {
    /// Starts to stop nodes for `percent` of the time.
    pub(super) fn start(&self, supervisor: &Arc<Supervisor>, fault: &Fault, percent: u32, nodes: &[NodeId]) {
        let (alive, ended) = watch::channel(());
        let stops = Arc::<AtomicU32>::default();
        let task = throttle(
            Arc::clone(supervisor),
            nodes.to_vec(),
            percent,
            Arc::clone(&stops),
            ended,
        );
        let task = supervisor.harness.spawn("the slow-process fault", task);
        self.0.add(fault, nodes, Throttle { stops, alive, task });
    }

    pub(super) fn observed_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        match self
            .0
            .with_oldest_match(fault, nodes, |active| active.state.stops.load(Ordering::Relaxed))
            .unwrap_or(0)
        {
            stops if stops < STOPS_MIN => Effect::NotYet(format!("stopped {stops} times so far")),
            stops => Effect::Proved(format!("stopped {stops} times, and went on")),
        }
    }

    pub(super) fn affects(&self, node: NodeId) -> bool {
        self.0.lock().iter().any(|active| active.nodes.contains(&node))
    }

    /// Restores the full speed of the nodes that a fault has slowed, or of all.
    pub(super) async fn stop(&self, which: Option<(&Fault, &[NodeId])>) {
        for active in self.0.remove_all(which) {
            drop(active.state.alive);
            // The task continues its nodes before it ends. The harness has its panic.
            let _ = active.state.task.await;
        }
    }
}

async fn throttle(
    supervisor: Arc<Supervisor>,
    nodes: Vec<NodeId>,
    percent: u32,
    stops: Arc<AtomicU32>,
    mut ended: watch::Receiver<()>,
) {
    let stopped_for = PERIOD * percent.min(99) / 100;
    // A node that cannot be signaled is exiting.
    loop {
        let stopped = {
            let mut table = supervisor.lock_and_reap();
            if table.is_closed {
                return;
            }
            let running = table.filter_up_nodes(&nodes, NodeProcess::is_running);
            table.signal(&running, Signal::SIGSTOP, |_| ()).unwrap_or_default()
        };
        stops.fetch_add((!stopped.is_empty()).into(), Ordering::Relaxed);
        let is_over = timeout(stopped_for, ended.changed()).await.is_ok();
        {
            let mut table = supervisor.lock();
            // Another fault may have paused a node in the meantime.
            let unpaused = table.filter_up_nodes(&stopped, |process| !process.is_paused);
            table.signal(&unpaused, Signal::SIGCONT, |_| ()).unwrap_or_default();
        }
        if is_over || timeout(PERIOD - stopped_for, ended.changed()).await.is_ok() {
            return;
        }
    }
}
