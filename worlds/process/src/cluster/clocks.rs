//! Clock faults.

use std::io;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tribunal_history::{ClockEffect, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::shared::Shared;
use crate::procfs::{Process, followers};
use crate::vdso::{Skewed, skew};

/// Time for all threads of a node to stop, and to leave the code that is replaced.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Time for one attempt. A node does not stop while the thread that got the signal waits for its disk, which is stopped.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Interval between checks whether a node has stopped.
const LOOK: Duration = Duration::from_millis(1);

impl Shared {
    pub(super) async fn begin_clock_fault(&self, effect: ClockEffect, nodes: &[NodeId]) -> Result<(), FaultError> {
        for &node in nodes {
            // A slowed node would be continued while its clock is being changed.
            if self.is_slowed(node) || self.lock().skewed.contains_key(&node) {
                return Err(FaultError(format!("another fault slows {node} or skews its clocks")));
            }
            // A node that writes evidence compares its clocks while it starts.
            if self.config.system.writes_evidence() && !self.wait_until_serving(node).await {
                return Err(FaultError(format!("{node} does not serve")));
            }
            let skew_once = |process| {
                let mut state = self.lock();
                // A membership change may have restarted the node since the wait above.
                if self.config.system.writes_evidence() && state.node(node).up().is_none_or(|up| !up.ready) {
                    return Err(io::Error::new(io::ErrorKind::WouldBlock, "it is starting"));
                }
                let skewed = state.skewed.entry(node).or_default();
                if skewed.iter().all(|skewed| skewed.process != process) {
                    skewed.push(skew(process, effect)?);
                }
                Ok(())
            };
            if let Err(error) = self.while_stopped(node, skew_once).await {
                self.end_clock_faults(nodes).await?;
                return Err(FaultError(format!("the clock of {node} cannot be set: {error}")));
            }
        }
        Ok(())
    }

    /// Returns whether every affected node has clocks of its own.
    pub(super) fn clock_effect(&self, nodes: &[NodeId]) -> Effect {
        let state = self.lock();
        let mut pids = Vec::new();
        for skewed in nodes.iter().filter_map(|node| state.skewed.get(node)).flatten() {
            if !skewed.acts() {
                return Effect::NotYet(format!("process {} has the system's clocks", skewed.process.pid));
            }
            pids.push(skewed.process.pid.to_string());
        }
        if pids.is_empty() {
            return Effect::NotYet("no clock was set".to_owned());
        }
        Effect::Proved(format!("skewed clocks in process {}", pids.join(" and ")))
    }

    /// Restores the clocks of these nodes. A monotonic clock must never go back, so a node whose monotonic clock is
    /// ahead is restarted.
    pub(super) async fn end_clock_faults(&self, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut result = Ok(());
        for &node in nodes {
            let Some(all) = self.lock().skewed.get(&node).cloned() else {
                continue;
            };
            let undo = |process| {
                let mut own = all.iter().filter(|skewed| skewed.process == process);
                own.try_for_each(|skewed| match skewed.effect {
                    ClockEffect::Jump { .. } | ClockEffect::Drift { ppm: 1.. } => Ok(()),
                    _ => skewed.undo(),
                })
            };
            // If this fails, the restart restores the clocks.
            let _ = self.while_stopped(node, undo).await;
            if all.iter().any(Skewed::acts) {
                let restarted = self.renew_one(node).await;
                result = result.and(restarted.map(drop).map_err(|error| FaultError(error.to_string())));
            }
            self.lock().skewed.remove(&node);
        }
        result
    }

    /// Stops a node briefly and calls `act` for each of its processes, again if a thread was in the way. A node that is
    /// down has no processes.
    async fn while_stopped(&self, node: NodeId, mut act: impl FnMut(Process) -> io::Result<()>) -> io::Result<()> {
        let deadline = Instant::now() + STOP_WITHIN;
        loop {
            let Some(leader) = self.signal_running(node, Signal::SIGSTOP)? else {
                return Ok(());
            };
            let mut processes = vec![leader];
            processes.extend(followers(&[leader.pid].into()).into_iter().map(|(_, process)| process));
            let retry_at = Instant::now() + RETRY_AFTER;
            while !processes.iter().all(Process::is_halted) && Instant::now() < retry_at {
                tokio::time::sleep(LOOK).await;
            }
            let done = match processes.iter().all(Process::is_halted) {
                true => processes.iter().copied().try_for_each(&mut act),
                false => Err(io::Error::new(io::ErrorKind::WouldBlock, "it does not stop")),
            };
            self.signal_running(node, Signal::SIGCONT)?;
            match done {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {
                    tokio::time::sleep(LOOK).await;
                }
                done => return done,
            }
        }
    }

    /// Signals a node that is up and not paused, and returns its main process.
    fn signal_running(&self, node: NodeId, signal: Signal) -> io::Result<Option<Process>> {
        let mut state = self.lock();
        self.reap(&mut state);
        let Some(up) = state.node(node).up_mut().filter(|up| !up.paused && !up.killed) else {
            return Ok(None);
        };
        up.child.signal(signal).map_err(io::Error::other)?;
        Ok(Some(up.child.process()))
    }
}
