//! Runs the steps of a schedule through the faults in the registry.
//!
//! A built-in kind has one action, whose parameters the schedule has drawn.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::{Fault as Scheduled, FaultKind, NodeId, Select, Step};
use tribunal_nemesis::triggers::Triggers;
use tribunal_nemesis::{Effect, Exclusion, FaultError, Footprint, OpenChange, Permit, Retarget, Target, fault_name};
use tribunal_world_process::{Harness, ToolRuntime};

use crate::config::fault::injection::{FaultAction, Injection};
use crate::config::spec::{NemesisSpec, RunSpec};
use crate::config::{Fault, Node};
use crate::execution::bursts::LoadControl;
use crate::support::threads::run_blocking;

/// Time for the reads of a pile-up to reach a paused node.
const PILE_UP_TIME: Duration = Duration::from_millis(30);

/// A world's target that looks each fault up in the registry, and respects the run's exclusions.
pub(crate) struct RegistryTarget<T> {
    world: T,
    nemesis: NemesisSpec,
    triggers: Option<Arc<dyn Triggers>>,
    /// Present if clients wait for the end of a pause.
    load: Option<Arc<LoadControl>>,
    nodes: BTreeMap<NodeId, Node>,
    seed: u64,
    /// The names of the custom faults that are requests to the store. Other faults may hit their nodes meanwhile.
    maintenance: Vec<String>,
    /// Number of turns that each custom fault has had.
    turns: BTreeMap<String, u64>,
    active: Vec<ActiveFault>,
}

/// A fault that has started and has not been undone.
struct ActiveFault {
    scheduled: Scheduled,
    targets: Vec<NodeId>,
    fault: Arc<dyn Fault>,
    /// The actions that have begun, in order. Each has its proof if it was a successful call of [`Fault::start`].
    actions: Vec<(FaultAction, Option<String>)>,
}

impl<T: Target> RegistryTarget<T> {
    pub(crate) fn new(
        world: T,
        spec: &RunSpec,
        nodes: impl Iterator<Item = Node>,
        triggers: Option<Arc<dyn Triggers>>,
        load: &Arc<LoadControl>,
    ) -> Self {
        Self {
            world,
            nemesis: spec.nemesis.clone(),
            triggers,
            load: (spec.clients.pile_ups.readers > 0).then(|| Arc::clone(load)),
            nodes: nodes.map(|node| (node.id(), node)).collect(),
            seed: spec.seed,
            maintenance: spec.checks.extensions.search.maintenance.clone(),
            turns: BTreeMap::new(),
            active: Vec::new(),
        }
    }

    fn find_registered_fault(&self, scheduled: &Scheduled) -> Result<Arc<dyn Fault>, FaultError> {
        match scheduled {
            _ if let Some(name) = scheduled.injected().own_name() => {
                self.nemesis.registered.get(name).map_err(fault_error)
            }
            // A custom fault may have taken the name of a kind that a group or `all` still draws.
            built_in => Ok(Arc::new(built_in.kind())),
        }
    }

    fn active_fault_index(&self, scheduled: &Scheduled, targets: &[NodeId]) -> Option<usize> {
        let mut active = self.active.iter();
        active.rposition(|fault| fault.scheduled == *scheduled && fault.targets == targets)
    }

    /// Returns the target of a custom fault. Its turns begin with a node that the seed selects.
    fn next_custom_target(&mut self, scheduled: &Scheduled) -> Option<Select> {
        let target = self.find_registered_fault(scheduled).ok()?.target();
        let members = self.world.nodes();
        let turn = self.turns.entry(fault_name(scheduled).to_owned()).or_insert(self.seed);
        *turn = turn.wrapping_add(1);
        let node = members[turn.checked_rem(members.len() as u64)? as usize];
        let exclusions = self.nemesis.exclusions.iter();
        exclusions
            .filter(|exclusion| exclusion.applies_to(scheduled))
            .try_fold(target.select(node), |select, exclusion| {
                exclusion.instead_of(&select, members.len() as u16)
            })
    }

    /// Calls a method of a custom fault for a node, on a thread on which it may block.
    fn call_fault_method<R: Send + 'static>(
        &self,
        fault: &Arc<dyn Fault>,
        id: NodeId,
        method: fn(&dyn Fault, &Node) -> io::Result<R>,
    ) -> impl Future<Output = Result<R, FaultError>> + use<T, R> {
        let fault = Arc::clone(fault);
        let node = self.nodes.get(&id).cloned();
        async move {
            let node = node.ok_or_else(|| FaultError(format!("there is no node {id}")))?;
            let result = run_blocking(move || method(&*fault, &node)).await;
            result.map_err(fault_error)?.map_err(fault_error)
        }
    }

    /// Undoes the actions of an active fault, the latest first.
    async fn undo(&mut self, index: usize) -> Result<(), FaultError> {
        let mut result = Ok(());
        // An action is removed only after it is undone, so that a heal can finish what a timeout interrupted.
        while let Some((action, _)) = self.active[index].actions.last().cloned() {
            match action {
                FaultAction::Apply(primitive, nodes) => result = result.and(self.world.stop(&primitive, &nodes).await),
                FaultAction::Start(id) => {
                    let stopped = self.call_fault_method(&self.active[index].fault, id, |fault, node| fault.stop(node));
                    stopped.await?;
                }
            }
            self.active[index].actions.pop();
        }
        self.active.remove(index);
        result
    }
}

fn fault_error(error: impl ToString) -> FaultError {
    FaultError(error.to_string())
}

impl<T: Target> Target for RegistryTarget<T> {
    fn nodes(&self) -> Vec<NodeId> {
        self.world.nodes()
    }

    fn spares(&self) -> Vec<NodeId> {
        self.world.spares()
    }

    fn fault_timeout(&self) -> Duration {
        self.world.fault_timeout()
    }

    fn settles_within(&self) -> Duration {
        self.world.settles_within()
    }

    fn open_change(&self) -> Option<OpenChange> {
        self.world.open_change()
    }

    fn give_up_changes(&mut self) {
        self.world.give_up_changes();
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        self.world.abilities()
    }

    fn leader(&mut self) -> impl Future<Output = Option<NodeId>> + Send {
        self.world.leader()
    }

    fn restarted(&self) -> Option<NodeId> {
        self.world.restarted()
    }

    fn retarget(&mut self, step: &Step) -> Option<Retarget> {
        let written = self.nemesis.sequence.iter().flat_map(|drawn| &drawn.retargets);
        match (written.rev().find(|(other, _)| other == step), &step.fault) {
            (Some((_, retarget)), _) => Some(retarget.clone()),
            (None, fault) if !fault.injected().is_built_in() => self.next_custom_target(&step.fault).map(Retarget::To),
            (None, _) => None,
        }
    }

    fn triggers(&self) -> Option<Arc<dyn Triggers>> {
        self.triggers.clone()
    }

    fn may_hit(&self, scheduled: &Scheduled, node: NodeId) -> bool {
        let protects = |exclusion: &Exclusion| exclusion.node() == Some(node) && exclusion.applies_to(scheduled);
        self.world.may_hit(scheduled, node) && !self.nemesis.exclusions.iter().any(protects)
    }

    fn exclusions(&self, is_scheduled: bool) -> Vec<Exclusion> {
        // A sequence runs as it was written, apart from the nodes that it must spare.
        let is_written = is_scheduled && self.nemesis.fixed_schedule.is_some();
        let mut exclusions = self.nemesis.exclusions.clone();
        exclusions.retain(|exclusion| !is_written || exclusion.node().is_some());
        exclusions
    }

    fn footprint(&self, scheduled: &Scheduled, targets: &[NodeId]) -> Footprint {
        let all = self.nodes.keys().copied().collect_vec();
        let Ok(fault) = self.find_registered_fault(scheduled) else {
            return Footprint::default();
        };
        if fault.during().is_none() && self.maintenance.iter().any(|name| name == fault.name()) {
            return Footprint::default();
        }
        let actions = Injection::collect_actions(&*fault, scheduled, &self.world.nodes(), targets);
        let footprints = actions.iter().map(|action| match action {
            FaultAction::Apply(primitive, nodes) => Footprint::of(primitive, nodes, &all),
            FaultAction::Start(node) => Footprint::of(scheduled, &[*node], &all),
        });
        footprints.fold(Footprint::default(), Footprint::and)
    }

    async fn start(&mut self, scheduled: &Scheduled, targets: &[NodeId], permit: Permit) -> Result<(), FaultError> {
        let fault = self.find_registered_fault(scheduled)?;
        let index = self.active.len();
        let actions = Injection::collect_actions(&*fault, scheduled, &self.world.nodes(), targets);
        if let Some(name) = scheduled.injected().own_name() {
            let targets = targets.iter().join(" ");
            Harness::current().log(|| tracing::info!(name, targets, "starting a custom fault"));
        }
        if actions.is_empty() {
            return Err(FaultError("it does nothing in this cluster".to_owned()));
        }
        self.active.push(ActiveFault {
            scheduled: scheduled.clone(),
            targets: targets.to_vec(),
            fault: Arc::clone(&fault),
            actions: Vec::new(),
        });
        for (number, action) in actions.into_iter().enumerate() {
            // Recorded before it begins, so that it is undone even if only a part of it succeeded.
            self.active[index].actions.push((action.clone(), None));
            match action {
                FaultAction::Apply(primitive, nodes) => self.world.start(&primitive, &nodes, permit).await?,
                FaultAction::Start(id) => {
                    let started = self.call_fault_method(&fault, id, |fault, node| fault.start(node));
                    self.active[index].actions[number].1 = Some(started.await?);
                }
            }
        }
        Ok(())
    }

    async fn effect(&mut self, scheduled: &Scheduled, targets: &[NodeId]) -> Effect {
        let Some(index) = self.active_fault_index(scheduled, targets) else {
            return Effect::NotYet("it is not in effect".to_owned());
        };
        let mut proofs = Vec::new();
        for (action, proof) in self.active[index].actions.clone() {
            match action {
                FaultAction::Start(_) => proofs.extend(proof),
                FaultAction::Apply(primitive, nodes) => match self.world.effect(&primitive, &nodes).await {
                    Effect::Proved(proof) => proofs.push(proof),
                    not_yet @ Effect::NotYet(_) => return not_yet,
                },
            }
        }
        Effect::Proved(proofs.join("; "))
    }

    async fn stop(&mut self, scheduled: &Scheduled, targets: &[NodeId]) -> Result<(), FaultError> {
        if let Some(load) = self.load.as_ref().filter(|_| scheduled.kind() == FaultKind::Pause) {
            load.announce_resume(targets);
            ToolRuntime::sleep(PILE_UP_TIME).await;
        }
        match self.active_fault_index(scheduled, targets) {
            Some(index) => self.undo(index).await,
            None => Ok(()),
        }
    }

    /// The world undoes its own actions all at once, so only the calls of [`Fault::stop`] are left to do here.
    async fn heal(&mut self) -> Result<(), FaultError> {
        let mut result = Ok(());
        for index in (0..self.active.len()).rev() {
            let actions = &mut self.active[index].actions;
            actions.retain(|(action, _)| matches!(action, FaultAction::Start(_)));
            result = result.and(self.undo(index).await);
        }
        result.and(self.world.heal().await)
    }
}
