//! Faults that the nemesis can inject: the built-in kinds, and your own.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{Direction, Fault as Scheduled, FaultKind, NodeId, Select, Step};
use tribunal_nemesis::sequence::Role;
use tribunal_nemesis::triggers::Triggers;
use tribunal_nemesis::{Effect, Exclusion, FaultError, Footprint, Retarget, Target};

use crate::nemesis::Composition;
use crate::threads::blocking;
use crate::{Node, Test};

/// A fault. The nemesis gives it turns between the other faults, on one node at a time, and records it in the history.
///
/// `start` and `stop` run on a thread of their own and may block for up to 20 seconds. An error or a panic in `start`
/// means that the fault had no effect. If it never takes effect, the run has insufficient coverage.
pub trait Fault: Send + Sync + 'static {
    /// Returns the name in flags and reports.
    fn name(&self) -> &str;

    /// Returns a one-line description.
    fn about(&self) -> &str {
        ""
    }

    /// Returns a built-in fault that begins before `start` and ends after `stop`: a kill, a pause or an isolation. For
    /// example, [`FaultKind::Kill`] lets you change a node's files while it is down.
    fn during(&self) -> Option<FaultKind> {
        None
    }

    /// Injects the fault. Returns the proof of its effect, which the report shows.
    ///
    /// # Errors
    /// Returns the reason if the fault had no effect.
    fn start(&self, node: &Node) -> io::Result<String>;

    /// Undoes the fault. It is called after every `start`, also after one that failed and when the run ends early.
    ///
    /// # Errors
    /// Returns the reason if an effect remains.
    fn stop(&self, _node: &Node) -> io::Result<()> {
        Ok(())
    }
}

/// A built-in kind adds nothing to what the world does for it.
impl Fault for FaultKind {
    fn name(&self) -> &str {
        Self::name(*self)
    }

    fn about(&self) -> &str {
        self.declaration().does
    }

    fn during(&self) -> Option<FaultKind> {
        Some(*self)
    }

    fn start(&self, _: &Node) -> io::Result<String> {
        Ok(String::new())
    }
}

/// Returns the kind if a fault is nothing but that kind, so that the world injects it on its own.
pub(crate) fn as_kind(fault: &dyn Fault) -> Option<FaultKind> {
    fault.during().filter(|kind| FaultKind::name(*kind) == fault.name())
}

/// Returns the built-in fault for [`Fault::during`], or `None` if this kind cannot surround another fault.
pub(crate) fn surrounding(kind: FaultKind, nodes: &[NodeId]) -> Option<Scheduled> {
    let select = Select::Nodes { nodes: nodes.to_vec() };
    let direction = match kind {
        FaultKind::Kill => return Some(Scheduled::Kill { select }),
        FaultKind::Pause => return Some(Scheduled::Pause { select }),
        FaultKind::Isolate => Direction::Both,
        FaultKind::IsolateInbound => Direction::Inbound,
        FaultKind::IsolateOutbound => Direction::Outbound,
        _ => return None,
    };
    Some(Scheduled::Isolate { select, direction })
}

/// A world's target, extended by the faults that the schedule has by name, and limited by the test's exclusions.
pub(crate) struct NamedFaults<T> {
    world: T,
    faults: Vec<Arc<dyn Fault>>,
    /// Those of the faults whose commands the world runs, with their targets.
    commanded: BTreeMap<String, Option<Role>>,
    composition: Composition,
    triggers: Option<Arc<dyn Triggers>>,
    nodes: BTreeMap<NodeId, Node>,
    seed: u64,
    /// Number of turns that each fault has had.
    turns: BTreeMap<String, u64>,
    /// Faults that were started on a node and not stopped yet, each with its proof.
    active: BTreeMap<(String, NodeId), Option<String>>,
}

impl<T: Target> NamedFaults<T> {
    pub fn new(world: T, test: &Test, nodes: impl Iterator<Item = Node>) -> Self {
        let commanded = test.extensions.faults.iter();
        Self {
            commanded: commanded
                .map(|(name, fault)| (name.clone(), fault.target.clone()))
                .collect(),
            world,
            faults: test.faults.clone(),
            composition: test.composition.clone(),
            triggers: None,
            nodes: nodes.map(|node| (node.id(), node)).collect(),
            seed: test.seed(),
            turns: BTreeMap::new(),
            active: BTreeMap::new(),
        }
    }

    /// Adds faults that start on events.
    pub fn with_triggers(self, triggers: Option<Arc<dyn Triggers>>) -> Self {
        Self { triggers, ..self }
    }

    fn find(&self, name: &str) -> Option<Arc<dyn Fault>> {
        self.faults.iter().find(|fault| fault.name() == name).cloned()
    }

    /// Splits a step into the parts that the world injects, from the outside in, and the part that is written in Rust.
    fn split(&self, fault: &Scheduled, nodes: &[NodeId]) -> (Vec<Scheduled>, Option<Arc<dyn Fault>>) {
        let Scheduled::Recorded { name } = fault else {
            return (vec![fault.clone()], None);
        };
        let (named, is_commanded) = (self.find(name), self.commanded.contains_key(name));
        let around = named.as_ref().and_then(|named| surrounding(named.during()?, nodes));
        let parts = around.into_iter().chain(is_commanded.then(|| fault.clone()));
        (parts.collect(), named.filter(|_| !is_commanded))
    }

    /// Stops a named fault if it is active on the node.
    async fn stop_named(&mut self, name: &str, id: NodeId) -> Result<(), FaultError> {
        let key = (name.to_owned(), id);
        let Some(fault) = self.find(name).filter(|_| self.active.contains_key(&key)) else {
            return Ok(());
        };
        let node = self.nodes[&id].clone();
        call(move || fault.stop(&node)).await?;
        self.active.remove(&key);
        Ok(())
    }

    /// Returns the target of a named fault. By default the members take turns, starting with one that the seed selects.
    fn next_turn(&mut self, fault: &Scheduled, name: &str) -> Option<Select> {
        self.find(name)?;
        let members = self.world.nodes();
        let turn = self.turns.entry(name.to_owned()).or_insert(self.seed);
        *turn = turn.wrapping_add(1);
        let node = members[turn.checked_rem(members.len() as u64)? as usize];
        let role = self.commanded.get(name).cloned().flatten();
        let exclusions = self.composition.exclusions.iter();
        exclusions
            .filter(|exclusion| exclusion.applies_to(fault))
            .try_fold(role.unwrap_or(Role::Random).select(node), |select, exclusion| {
                exclusion.instead_of(&select, members.len() as u16)
            })
    }
}

/// Calls a method of a named fault.
async fn call<R: Send + 'static>(method: impl FnOnce() -> io::Result<R> + Send + 'static) -> Result<R, FaultError> {
    blocking(method)
        .await
        .and_then(|result| result.map_err(|error| error.to_string()))
        .map_err(FaultError)
}

impl<T: Target> Target for NamedFaults<T> {
    fn nodes(&self) -> Vec<NodeId> {
        self.world.nodes()
    }

    fn spares(&self) -> Vec<NodeId> {
        self.world.spares()
    }

    fn settles_within(&self) -> Duration {
        self.world.settles_within()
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
        let written = self.composition.sequence.iter().flat_map(|drawn| &drawn.retargets);
        match (written.rev().find(|(other, _)| other == step), &step.fault) {
            (Some((_, retarget)), _) => Some(retarget.clone()),
            (None, Scheduled::Recorded { name }) => self.next_turn(&step.fault, name).map(Retarget::To),
            (None, _) => None,
        }
    }

    fn triggers(&self) -> Option<Arc<dyn Triggers>> {
        self.triggers.clone()
    }

    fn may_hit(&self, fault: &Scheduled, node: NodeId) -> bool {
        let protects = |exclusion: &Exclusion| exclusion.node() == Some(node) && exclusion.applies_to(fault);
        self.world.may_hit(fault, node) && !self.composition.exclusions.iter().any(protects)
    }

    fn footprint(&self, fault: &Scheduled, nodes: &[NodeId]) -> Footprint {
        let all = self.nodes.keys().copied().collect_vec();
        let parts = self.split(fault, nodes).0;
        let parts = parts.iter().map(|part| Footprint::of(part, nodes, &all));
        parts.fold(Footprint::of(fault, nodes, &all), Footprint::and)
    }

    async fn start(&mut self, fault: &Scheduled, nodes: &[NodeId]) -> Result<(), FaultError> {
        let (parts, named) = self.split(fault, nodes);
        for part in parts {
            self.world.start(&part, nodes).await?;
        }
        for (named, &id) in named.iter().cartesian_product(nodes) {
            let (key, node) = ((named.name().to_owned(), id), self.nodes[&id].clone());
            self.active.insert(key.clone(), None);
            let named = Arc::clone(named);
            let proof = call(move || named.start(&node)).await?;
            self.active.insert(key, Some(proof));
        }
        Ok(())
    }

    async fn effect(&mut self, fault: &Scheduled, nodes: &[NodeId]) -> Effect {
        let (parts, named) = self.split(fault, nodes);
        let mut proofs = Vec::new();
        for part in parts {
            match self.world.effect(&part, nodes).await {
                Effect::Proved(proof) => proofs.push(proof),
                not_yet @ Effect::NotYet(_) => return not_yet,
            }
        }
        let keys = named.iter().map(|named| named.name().to_owned());
        let keys = keys.cartesian_product(nodes.iter().copied());
        proofs.extend(keys.filter_map(|key| self.active.get(&key)?.clone()));
        Effect::Proved(proofs.iter().join("; "))
    }

    async fn stop(&mut self, fault: &Scheduled, nodes: &[NodeId]) -> Result<(), FaultError> {
        let (parts, named) = self.split(fault, nodes);
        for (named, &id) in named.iter().cartesian_product(nodes) {
            self.stop_named(named.name(), id).await?;
        }
        let mut result = Ok(());
        for part in parts.iter().rev() {
            result = result.and(self.world.stop(part, nodes).await);
        }
        result
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        let mut result = Ok(());
        for (name, id) in self.active.keys().cloned().collect_vec() {
            result = result.and(self.stop_named(&name, id).await);
        }
        result.and(self.world.heal().await)
    }
}
