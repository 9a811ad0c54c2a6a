//! Faults that the commands of a system file inject: replacements of built-in kinds, and faults with their own names.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use tribunal_history::{Fault, NodeId};
use tribunal_nemesis::{Effect, FaultError};

use super::kill_and_pause::first_responding;
use crate::lifecycle::commands::CommandRunner;
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::Monitor;
use crate::support::active_faults::ActiveFaults;
use crate::system::file::SystemFile;
use crate::system::layout::Layout;
use crate::system::template::Template;

/// Interval at which a running command is checked for a trigger that waits.
const HURRY_INTERVAL: Duration = Duration::from_millis(5);

/// The commands of a fault.
pub(super) struct FaultCommands<'a> {
    file: &'a SystemFile,
    start: &'a Template,
    stop: Option<&'a Template>,
    check: Option<&'a Template>,
}

impl<'a> FaultCommands<'a> {
    /// Returns the commands that the system file has for a fault, if any.
    pub(super) fn for_fault(layout: &'a Layout, fault: &Fault) -> Option<Self> {
        let file = layout.system_file()?;
        let (start, stop, check) = if let Some(name) = fault.injected().own_name() {
            let named = file.named_faults.get(name)?;
            (&named.start, named.stop.as_ref(), named.check.as_ref())
        } else {
            let replaced = file.faults.get(&fault.kind())?;
            (&replaced.start, Some(&replaced.stop), replaced.check.as_ref())
        };
        Some(Self {
            file,
            start,
            stop,
            check,
        })
    }

    /// Returns the effect of the fault, according to its `check` command.
    pub(super) async fn observed_effect(
        &self,
        runner: &CommandRunner,
        supervisor: &Supervisor,
        fault: &Fault,
        nodes: &[NodeId],
    ) -> Effect {
        let Some(check) = self.check else {
            if matches!(fault, Fault::Kill { .. } | Fault::Pause { .. })
                && let Some(node) = first_responding(supervisor, nodes).await
            {
                return Effect::NotYet(format!("{node} still responds on its client port"));
            }
            return Effect::Proved(format!("{:?} exited 0", self.start.program()));
        };
        let mut proofs = Vec::new();
        for &node in nodes {
            match runner
                .run(runner.invocation_on_node(self.file, check, node, runner.layout().timeouts().probe))
                .await
            {
                Ok(output) if output.is_empty() => proofs.push(format!("{node}: `check` exited 0")),
                Ok(output) => proofs.push(format!("{node}: {}", tribunal_maelstrom::excerpt(output.as_bytes()))),
                Err(error) => return Effect::NotYet(format!("{node}: {error}")),
            }
        }
        Effect::Proved(proofs.join(", "))
    }

    /// Runs a command on all nodes concurrently. What it leaves running stays.
    async fn run(&self, runner: &CommandRunner, command: &Template, nodes: &[NodeId]) -> Result<(), FaultError> {
        let _window = runner.launcher.stops.open_for_scope(nodes);
        let runs = nodes.iter().map(|node| async move {
            let mut call = runner.invocation_on_node(self.file, command, *node, runner.layout().timeouts().fault);
            call.leaves_others = true;
            call.is_cleanup = self.stop == Some(command);
            runner
                .run(call)
                .await
                .map(drop)
                .map_err(|error| FaultError(format!("{node}: {error}")))
        });
        futures_util::future::join_all(runs).await.into_iter().collect()
    }
}

/// The faults in effect that commands have started.
#[derive(Debug, Default)]
pub(super) struct CommandFaults {
    /// The state is true if the nemesis went on before `start` had ended.
    active: ActiveFaults<bool>,
    /// The `start` commands that it did not wait for.
    unfinished: Mutex<Vec<JoinHandle<Result<(), FaultError>>>>,
}

impl CommandFaults {
    pub(super) async fn start(
        &self,
        monitor: &Arc<Monitor>,
        commands: FaultCommands<'_>,
        fault: &Fault,
        nodes: &[NodeId],
    ) -> Result<(), FaultError> {
        self.active.add(fault, nodes, false);
        if commands.stop.is_some() || commands.check.is_some() {
            return commands.run(&monitor.probes.commands, commands.start, nodes).await;
        }
        // A request such as a compaction must not delay a trigger, or its own file operations could never be hit.
        let shared = Arc::clone(monitor);
        let own = fault.clone();
        let targets = nodes.to_vec();
        let task = monitor.supervisor.harness.spawn("a fault's command", async move {
            let runner = &shared.probes.commands;
            match FaultCommands::for_fault(runner.layout(), &own) {
                Some(commands) => commands.run(runner, commands.start, &targets).await,
                None => Ok(()),
            }
        });
        let is_finished = || {
            crate::support::lock(&self.unfinished)
                .last()
                .is_none_or(JoinHandle::is_finished)
        };
        // It is listed first, so that the heal also waits for it if this call is canceled.
        crate::support::lock(&self.unfinished).push(task);
        while !is_finished() {
            if monitor.supervisor.lock().is_hurried {
                self.active
                    .with_oldest_match(fault, nodes, |active| active.state = true);
                return Ok(());
            }
            tokio::time::sleep(HURRY_INTERVAL).await;
        }
        let task = crate::support::lock(&self.unfinished).pop();
        match task {
            Some(task) => task.await.map_err(|error| FaultError(error.to_string()))?,
            None => Ok(()),
        }
    }

    /// Returns true if a trigger fired while the fault's `start` command was running.
    pub(super) fn trigger_fired_during_start(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        self.active.with_oldest_match(fault, nodes, |active| active.state) == Some(true)
    }

    /// Ends a fault, if it was started. It stays listed during its command, so that the heal repeats an interrupted one.
    pub(super) async fn stop(&self, runner: &CommandRunner, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let commands = self
            .active
            .with_oldest_match(fault, nodes, |_| ())
            .and(FaultCommands::for_fault(runner.layout(), fault));
        let result = match &commands {
            Some(commands @ FaultCommands { stop: Some(stop), .. }) => commands.run(runner, stop, nodes).await,
            _ => Ok(()),
        };
        self.active.remove(fault, nodes);
        result
    }

    /// Ends every fault, the latest first.
    pub(super) async fn stop_all(&self, runner: &CommandRunner) -> Result<(), FaultError> {
        let unfinished = std::mem::take(&mut *crate::support::lock(&self.unfinished));
        // They are expected to fail if the trigger hit their node. Their output is in the node's log of commands.
        futures_util::future::join_all(unfinished).await;
        let active: Vec<_> = self
            .active
            .lock()
            .iter()
            .map(|active| (active.fault.clone(), active.nodes.clone()))
            .collect();
        let mut result = Ok(());
        for (fault, nodes) in active.into_iter().rev() {
            result = self.stop(runner, &fault, &nodes).await.and(result);
        }
        result
    }
}
