//! Faults that slow down, restart or upgrade a node's program.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::node::Lifecycle;
use super::shared::Shared;
use crate::error::WorldError;

/// The period in which a slowed process is stopped and continued once.
const RHYTHM: Duration = Duration::from_millis(100);

/// Number of stops that prove that a process is slowed.
const STOPS: u32 = 3;

/// Time for a node to exit on SIGTERM; then it is killed.
const END_WITHIN: Duration = Duration::from_secs(5);

/// Time for a restarted node to become ready before the next one is restarted, so that a rolling restart leaves a
/// majority.
const SERVE_WITHIN: Duration = Duration::from_secs(3);

/// Interval between checks whether a node has exited or become ready.
const LOOK: Duration = Duration::from_millis(5);

/// Slowed nodes.
#[derive(Debug)]
pub(super) struct Slowed {
    fault: Fault,
    nodes: Vec<NodeId>,
    stops: Arc<AtomicU32>,
    /// Dropping it ends the task.
    _until: watch::Sender<()>,
    task: JoinHandle<()>,
}

/// Nodes that were restarted, with the same program or another one.
#[derive(Debug)]
pub(super) struct Renewed {
    fault: Fault,
    nodes: Vec<NodeId>,
    proof: String,
}

impl Renewed {
    pub(super) fn is(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.fault == *fault && self.nodes == nodes
    }
}

/// Starts to stop nodes for `percent` of the time, until the fault ends.
pub(super) fn slow(shared: &Arc<Shared>, fault: &Fault, percent: u32, nodes: &[NodeId]) {
    let (until, ended) = watch::channel(());
    let stops = Arc::new(AtomicU32::new(0));
    let rhythm = rhythm(Arc::clone(shared), nodes.to_vec(), percent, Arc::clone(&stops), ended);
    shared.lock().slowed.push(Slowed {
        fault: fault.clone(),
        nodes: nodes.to_vec(),
        stops,
        _until: until,
        task: shared.harness.spawn("the slow-process fault", rhythm),
    });
}

async fn rhythm(
    shared: Arc<Shared>,
    nodes: Vec<NodeId>,
    percent: u32,
    stops: Arc<AtomicU32>,
    mut ended: watch::Receiver<()>,
) {
    let stopped = RHYTHM * percent.min(99) / 100;
    loop {
        let held = shared.hold(&nodes);
        if !held.is_empty() {
            stops.fetch_add(1, Ordering::Relaxed);
        }
        let is_over = tokio::time::timeout(stopped, ended.changed()).await.is_ok();
        shared.release(&held);
        if is_over || shared.is_closed() || tokio::time::timeout(RHYTHM - stopped, ended.changed()).await.is_ok() {
            return;
        }
    }
}

impl Shared {
    /// Stops those of `nodes` that run, and returns them.
    fn hold(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let mut state = self.lock();
        if state.is_closed() {
            return Vec::new();
        }
        self.reap(&mut state);
        let running = nodes.iter().copied();
        let running = running.filter(|id| state.node(*id).up().is_some_and(|up| !up.paused && !up.killed));
        let running: Vec<NodeId> = running.collect();
        // A node that exits at this moment needs no signal.
        self.signal(&mut state, &running, Signal::SIGSTOP, |_| ())
            .unwrap_or_default()
    }

    /// Continues the nodes, unless they were paused in the meantime.
    fn release(&self, nodes: &[NodeId]) {
        let mut state = self.lock();
        let held = nodes
            .iter()
            .copied()
            .filter(|id| state.node(*id).up().is_some_and(|up| !up.paused));
        let held: Vec<NodeId> = held.collect();
        let _ = self.signal(&mut state, &held, Signal::SIGCONT, |_| ());
    }

    pub(super) fn slow_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let state = self.lock();
        let slowed = state
            .slowed
            .iter()
            .find(|slowed| slowed.fault == *fault && slowed.nodes == nodes);
        match slowed.map_or(0, |slowed| slowed.stops.load(Ordering::Relaxed)) {
            stops if stops < STOPS => Effect::NotYet(format!("stopped {stops} times so far")),
            stops => Effect::Proved(format!("stopped {stops} times, and went on")),
        }
    }

    /// Returns whether a fault slows this node.
    pub(super) fn is_slowed(&self, node: NodeId) -> bool {
        self.lock().slowed.iter().any(|slowed| slowed.nodes.contains(&node))
    }

    /// Restores the full speed of the nodes that a fault has slowed, or of all.
    pub(super) async fn end_slow(&self, which: Option<(&Fault, &[NodeId])>) {
        let ended: Vec<Slowed> = {
            let mut state = self.lock();
            let is_over = |slowed: &mut Slowed| {
                which.is_none_or(|(fault, nodes)| slowed.fault == *fault && slowed.nodes == nodes)
            };
            state.slowed.extract_if(.., is_over).collect()
        };
        for Slowed {
            _until: until, task, ..
        } in ended
        {
            drop(until);
            // The task continues all nodes before it ends.
            let _ = task.await;
        }
    }

    /// Restarts nodes one after the other: each is terminated and started again, and must be ready before the next one.
    pub(super) async fn renew(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut proofs = Vec::new();
        for &node in nodes {
            let before = self.lock().node(node).incarnation;
            let took = self
                .renew_one(node)
                .await
                .map_err(|error| FaultError(error.to_string()))?;
            let Some(took) = took else { continue };
            let is_new = self.lock().node(node).incarnation != before;
            let now = self.running(node).filter(|_| is_new);
            let Some(now) = now else {
                if self.membership.member(node).is_none() {
                    continue;
                }
                return Err(FaultError(format!("{node} did not start again")));
            };
            if matches!(fault, Fault::Upgrade { .. }) {
                let program = self.program_of(node);
                let path = std::fs::canonicalize(&program).unwrap_or_default();
                let processes = now.processes().await.map_err(FaultError)?;
                if processes.iter().all(|process| path != Path::new(&process.program)) {
                    return Err(FaultError(format!("{node} does not run {}", program.display())));
                }
            }
            let what = match fault {
                Fault::Upgrade { .. } => format!(" of {}", self.title_of(node)),
                _ => String::new(),
            };
            proofs.push(format!(
                "{node} ended after {} ms and runs as process {}{what}",
                took.as_millis(),
                now.pid()
            ));
        }
        if proofs.is_empty() {
            return Err(FaultError("the members of these nodes were removed".to_owned()));
        }
        self.lock().renewed.push(Renewed {
            fault: fault.clone(),
            nodes: nodes.to_vec(),
            proof: proofs.join(", "),
        });
        Ok(())
    }

    /// Terminates a node, or kills it if that takes too long. Returns the time that it took to exit.
    pub(super) async fn terminate(&self, node: NodeId) -> Result<Duration, WorldError> {
        let began = Instant::now();
        {
            let mut state = self.lock();
            self.reap(&mut state);
            let image = self.details.roles.of(node).image.as_ref();
            let signal = image.and_then(|image| image.stop_signal()).unwrap_or(Signal::SIGTERM);
            self.signal(&mut state, &[node], signal, |up| up.asked_to_end = true)?;
        }
        let is_up = || {
            let mut state = self.lock();
            self.reap(&mut state);
            state.node(node).is_up()
        };
        while is_up() && began.elapsed() < END_WITHIN {
            tokio::time::sleep(LOOK).await;
        }
        if is_up() {
            self.signal(&mut self.lock(), &[node], Signal::SIGKILL, |up| up.killed = true)?;
            self.wait_until_reaped(&[node]).await?;
        }
        Ok(began.elapsed())
    }

    /// Restarts a node, and returns the time that it took to exit; none if its member was removed meanwhile, since it
    /// then stays down.
    pub(super) async fn renew_one(&self, node: NodeId) -> Result<Option<Duration>, WorldError> {
        let took = self.terminate(node).await?;
        {
            let mut state = self.lock();
            let is_gone = matches!(state.node(node).lifecycle, Lifecycle::Gone);
            if is_gone || self.membership.member(node).is_none() {
                return Ok(None);
            }
            self.start_node(&mut state, node)?;
        }
        self.wait_until_serving(node).await;
        Ok(Some(took))
    }

    /// Waits a while for a node that is starting, and returns whether it is ready.
    pub(super) async fn wait_until_serving(&self, node: NodeId) -> bool {
        let started = Instant::now();
        let serves = || self.lock().node(node).up().map(|up| up.ready);
        while serves() == Some(false) && started.elapsed() < SERVE_WITHIN {
            tokio::time::sleep(LOOK).await;
        }
        serves() == Some(true)
    }

    pub(super) fn renewed_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let state = self.lock();
        let renewed = state.renewed.iter().find(|renewed| renewed.is(fault, nodes));
        match renewed {
            Some(renewed) => Effect::Proved(renewed.proof.clone()),
            None => Effect::NotYet("it was not started anew".to_owned()),
        }
    }

    /// Selects the program that the nodes run from their next start on: the other version, or their own.
    pub(super) fn set_upgraded(&self, nodes: &[NodeId], upgraded: bool) {
        let mut state = self.lock();
        for node in nodes {
            if upgraded {
                state.upgraded.insert(*node);
            } else {
                state.upgraded.remove(node);
            }
        }
    }

    /// Restarts the nodes that run the other version with their own program.
    pub(super) async fn end_upgrades(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let upgraded: Vec<NodeId> = {
            let state = self.lock();
            nodes
                .iter()
                .copied()
                .filter(|node| state.upgraded.contains(node))
                .collect()
        };
        self.set_upgraded(&upgraded, false);
        for node in upgraded {
            self.renew_one(node)
                .await
                .map_err(|error| FaultError(error.to_string()))?;
        }
        Ok(())
    }
}
