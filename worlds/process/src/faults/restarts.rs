//! Faults that restart a node gracefully, with the same program or with another version.

use std::path::Path;

use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use crate::lifecycle::supervisor::Supervisor;
use crate::support::active_faults::ActiveFaults;
use crate::support::fault_error;

/// The restarts and upgrades in effect, each with its proof.
#[derive(Debug, Default)]
pub(super) struct RestartFaults(ActiveFaults<String>);

impl RestartFaults {
    /// Restarts nodes one after the other: each is terminated and started again, and must be ready before the next one.
    pub(super) async fn start(
        &self,
        supervisor: &Supervisor,
        fault: &Fault,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        let layout = &supervisor.layout;
        let is_upgrade = matches!(fault, Fault::Upgrade { .. });
        if is_upgrade {
            if layout.config.upgrade_to.is_none() {
                return Err(fault_error("there is no other version to run"));
            }
            for &node in nodes {
                let mut table = supervisor.lock();
                let node = table.node(node);
                node.has_old_files |= !node.is_upgraded;
                node.is_upgraded = true;
            }
        }

        // The caller wants to interrupt the start, so it decides when that comes.
        let is_hurried = supervisor.lock().is_hurried;
        if let (&[node], true) = (nodes, is_upgrade && is_hurried) {
            let took = supervisor.terminate(node).await.map_err(fault_error)?.as_millis();
            let proof = format!("{node} ended after {took} ms, to start as {}", layout.system(true));
            self.0.add(fault, nodes, proof);
            return Ok(());
        }

        let mut proofs = Vec::new();
        for &node in nodes {
            let before = supervisor.lock().node(node).incarnation;
            let Some(took) = supervisor.restart_gracefully(node).await.map_err(fault_error)? else {
                continue;
            };
            let is_new = supervisor.lock().node(node).incarnation != before;
            let program = match supervisor.program(node).filter(|_| is_new) {
                Some(program) => program,
                None if layout.membership.member(node).is_none() => continue,
                None => return Err(FaultError(format!("{node} did not start again"))),
            };
            let mut proof = format!(
                "{node} ended after {} ms and runs as process {}",
                took.as_millis(),
                program.pid()
            );
            if is_upgrade {
                let system = layout.system(supervisor.lock().node(node).is_upgraded);
                let path = std::fs::canonicalize(system.program()).unwrap_or_default();
                let processes = program.processes().await.map_err(fault_error)?;
                // The program of a system file is a command line, which may be the same in both versions.
                if system.file().is_none() && processes.iter().all(|process| path != Path::new(&process.program)) {
                    return Err(FaultError(format!(
                        "{node} does not run {}",
                        system.program().display()
                    )));
                }
                proof = format!("{proof} of {system}");
            }
            proofs.push(proof);
        }
        if proofs.is_empty() {
            return Err(fault_error("the members of these nodes were removed"));
        }
        self.0.add(fault, nodes, proofs.join(", "));
        Ok(())
    }

    pub(super) fn observed_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let proof = self.0.with_oldest_match(fault, nodes, |active| active.state.clone());
        proof.map_or_else(|| Effect::NotYet("it was not started anew".to_owned()), Effect::Proved)
    }

    /// A node stays upgraded, because few stores promise that an older version can open their data.
    pub(super) fn stop(&self, supervisor: &Supervisor, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.0.remove_all(Some((fault, nodes)));
        // This starts the nodes that could not be started at once.
        supervisor.restart(nodes, false).map_err(fault_error)
    }
}
