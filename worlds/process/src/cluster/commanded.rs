//! Faults that the commands of a system file inject: replacements of built-in kinds, and faults with their own names.

use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::shared::Shared;
use crate::system::file::SystemFile;
use crate::system::template::Template;

/// The commands of a fault.
struct Commands<'a> {
    file: &'a SystemFile,
    start: &'a Template,
    stop: Option<&'a Template>,
    check: Option<&'a Template>,
}

impl Shared {
    /// Returns true if the system's file has commands for this fault.
    pub(super) fn is_commanded(&self, fault: &Fault) -> bool {
        self.commands(fault).is_some()
    }

    fn commands(&self, fault: &Fault) -> Option<Commands<'_>> {
        let file = self.config.system.file()?;
        let (start, stop, check) = if let Fault::Recorded { name } = fault {
            let named = self.details.named_faults.get(name)?;
            (&named.start, named.stop.as_ref(), named.check.as_ref())
        } else {
            let replaced = file.faults.get(&fault.kind())?;
            (&replaced.start, Some(&replaced.stop), replaced.check.as_ref())
        };
        Some(Commands {
            file,
            start,
            stop,
            check,
        })
    }

    /// Starts a fault on all of its nodes concurrently.
    pub(super) async fn start_commanded(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let Some(Commands { file, start, .. }) = self.commands(fault) else {
            return Ok(());
        };
        // Recorded before it starts, so that it is undone even if only a part of it succeeded.
        self.lock().commanded.push((fault.clone(), nodes.to_vec()));
        self.run_on_each(file, start, nodes).await
    }

    /// Ends a fault on all of its nodes concurrently, if it was started.
    pub(super) async fn stop_commanded(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let is_this = |(other, at): &(Fault, Vec<NodeId>)| other == fault && at == nodes;
        let is_active = self.lock().commanded.iter().any(is_this);
        let result = match self.commands(fault) {
            Some(Commands {
                file, stop: Some(stop), ..
            }) if is_active => self.run_on_each(file, stop, nodes).await,
            _ => Ok(()),
        };
        let mut state = self.lock();
        if let Some(index) = state.commanded.iter().position(is_this) {
            state.commanded.remove(index);
        }
        result
    }

    async fn run_on_each(&self, file: &SystemFile, command: &Template, nodes: &[NodeId]) -> Result<(), FaultError> {
        let runs = nodes.iter().map(|node| async move {
            let result = self.run_fault_command(file, command, *node).await;
            result.map_err(|reason| FaultError(format!("{node}: {reason}")))
        });
        let results = futures_util::future::join_all(runs).await;
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Returns the effect of a fault, according to its `check` command.
    pub(super) async fn commanded_effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let Some(Commands { file, start, check, .. }) = self.commands(fault) else {
            return Effect::NotYet("it has no commands".to_owned());
        };
        let Some(check) = check else {
            if matches!(fault, Fault::Kill { .. } | Fault::Pause { .. })
                && let Some(node) = self.first_responding(nodes).await
            {
                return Effect::NotYet(format!("{node} still responds on its client port"));
            }
            return Effect::Proved(format!("{:?} exited 0", start.program()));
        };
        let mut proofs = Vec::new();
        for &node in nodes {
            match self
                .run_probe(file, check, node, self.details.timeouts.probe, false)
                .await
            {
                Ok(output) if output.is_empty() => proofs.push(format!("{node}: `check` exited 0")),
                Ok(output) => proofs.push(format!("{node}: {}", tribunal_maelstrom::excerpt(output.as_bytes()))),
                Err(reason) => return Effect::NotYet(format!("{node}: {reason}")),
            }
        }
        Effect::Proved(proofs.join(", "))
    }

    /// Undoes every active fault, the latest first.
    pub(super) async fn undo_commanded(&self) -> Result<(), FaultError> {
        let active = self.lock().commanded.clone();
        let mut result = Ok(());
        for (fault, nodes) in active.into_iter().rev() {
            result = self.stop_commanded(&fault, &nodes).await.and(result);
        }
        result
    }
}
