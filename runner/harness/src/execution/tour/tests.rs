//! Performs the steps of the tour in paused time, on a model of a store with majority quorums.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use rand::SeedableRng as _;
use tribunal_history::FaultKind;
use tribunal_nemesis::{FaultError, Permit, Target};

use super::*;
use crate::config::capabilities::Leadership;
use crate::config::nemesis::trigger_set::KILL;
use crate::fixtures::resolved;
use crate::support::threads::lock;

#[derive(Clone)]
struct ModelStore(Arc<Mutex<ModelState>>);

#[derive(Default)]
struct ModelState {
    /// The length of each node's log.
    logs: BTreeMap<NodeId, u64>,
    quorum: usize,
    leader: Option<NodeId>,
    away: BTreeMap<NodeId, FaultKind>,
    killed_at_once_max: usize,
    ever_killed: BTreeSet<NodeId>,
    has_killed_leader: bool,
}

impl TourHost for ModelStore {
    type Abort = !;

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), !> {
        self.start_fault(&KILL, nodes).await.unwrap();
        let state = &mut *lock(&self.0);
        let killed = state.away.values().filter(|kind| **kind == FaultKind::Kill).count();
        state.killed_at_once_max = state.killed_at_once_max.max(killed);
        state.ever_killed.extend(nodes);
        state.has_killed_leader |= state.leader.is_some_and(|leader| nodes.contains(&leader));
        Ok(())
    }

    async fn restart(&self, nodes: &[NodeId]) -> Result<(), !> {
        self.stop_fault(&KILL, nodes).await
    }

    async fn start_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), NoEffectReason> {
        for node in nodes {
            assert_eq!(lock(&self.0).away.insert(*node, fault.kind()), None);
        }
        Ok(())
    }

    async fn effect(&self, _: &Fault, _: &[NodeId]) -> Effect {
        Effect::Proved(String::new())
    }

    async fn stop_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), !> {
        for node in nodes {
            assert_eq!(lock(&self.0).away.remove(node), Some(fault.kind()));
        }
        Ok(())
    }

    async fn write(&self, count: u64) -> Result<bool, !> {
        let state = &mut *lock(&self.0);
        let mut present = state.logs.clone();
        present.retain(|node, _| !state.away.contains_key(node));
        if present.len() < state.quorum {
            return Ok(false);
        }

        let (leader, length) = present
            .iter()
            .max_by_key(|(node, length)| (**length, state.leader == Some(**node)))
            .unwrap();
        state.leader = Some(*leader);
        state.logs.extend(present.keys().map(|node| (*node, length + count)));
        Ok(true)
    }

    async fn write_without_some(&self, count: u64) -> Result<bool, !> {
        self.write(count).await
    }

    fn start_writing(&self, _: u64) {}

    async fn rest(&self) {}
}

impl Target for ModelStore {
    fn nodes(&self) -> Vec<NodeId> {
        lock(&self.0).logs.keys().copied().collect()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        [FaultKind::Kill, FaultKind::Isolate, FaultKind::Snapshot].into()
    }

    async fn leader(&mut self) -> Option<NodeId> {
        lock(&self.0).leader
    }

    async fn start(&mut self, _: &Fault, _: &[NodeId], _: Permit) -> Result<(), FaultError> {
        unreachable!("faults go through the host")
    }

    async fn effect(&mut self, _: &Fault, _: &[NodeId]) -> Effect {
        unreachable!("faults go through the host")
    }

    async fn stop(&mut self, _: &Fault, _: &[NodeId]) -> Result<(), FaultError> {
        unreachable!("faults go through the host")
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        unreachable!("faults go through the host")
    }
}

/// Performs every step, and returns the final state and the steps without an effect.
async fn perform_tour(nodes: u16, quorum: usize, exclusion: &str) -> (ModelState, Vec<TourStep>) {
    let flags = ["--nodes", &nodes.to_string(), "--exclude", exclusion];
    let spec = resolved(&flags, |capabilities| {
        capabilities.system.leadership = Leadership::Elected
    })
    .unwrap();
    let store = ModelStore(Arc::new(Mutex::new(ModelState {
        logs: (1..=nodes).map(|node| (NodeId(node), 0)).collect(),
        quorum,
        ..ModelState::default()
    })));
    let mut tour = Tour {
        host: &store,
        spec: &spec,
        target: store.clone(),
        replicas: store.nodes(),
        rng: ChaCha8Rng::seed_from_u64(1),
    };

    let mut without_effect = Vec::new();
    for step in tour.steps() {
        assert_eq!(store.write(1).await, Ok(true));
        let roles = tour.assign_roles().await;
        let Ok(effect) = tour.perform_step(&step, &roles).await;
        assert!(lock(&store.0).away.is_empty(), "{step:?} leaves a fault");
        without_effect.extend(effect.is_err().then_some(step));
    }
    (std::mem::take(&mut *lock(&store.0)), without_effect)
}

#[tokio::test(start_paused = true)]
async fn every_step_takes_effect_on_majority_store() {
    for (nodes, quorum) in [(3, 2), (5, 3)] {
        let (state, without_effect) = perform_tour(nodes, quorum, "none").await;
        assert_eq!(without_effect, []);
        assert_eq!(state.killed_at_once_max, usize::from(nodes));
        assert!(state.has_killed_leader);
    }
}

#[tokio::test(start_paused = true)]
async fn only_maintenance_takes_effect_if_store_needs_every_node() {
    let (_, without_effect) = perform_tour(3, 3, "none").await;
    assert_eq!(without_effect.len(), 7);
    assert!(
        !without_effect
            .iter()
            .any(|step| matches!(step, TourStep::Maintenance { .. }))
    );
}

#[tokio::test(start_paused = true)]
async fn exclusion_skips_only_steps_that_need_its_target() {
    use TourStep::{DeposedLeader, LateLeader, LateQuorum};
    for (nodes, exclusion, killed_max, skipped) in [
        (3, "kill:all", 2, &[LateQuorum][..]),
        (5, "kill:all", 4, &[LateQuorum]),
        (3, "kill:majority", 1, &[LateQuorum, LateLeader]),
        (5, "majority", 1, &[LateQuorum, LateLeader]),
        (3, "isolate:leader", 3, &[DeposedLeader]),
        (3, "pause:all", 3, &[]),
    ] {
        let (state, without_effect) = perform_tour(nodes, usize::from(nodes / 2 + 1), exclusion).await;
        assert_eq!(
            (state.killed_at_once_max, &without_effect[..]),
            (killed_max, skipped),
            "{exclusion}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn excluded_leader_or_node_is_never_killed() {
    let (state, _) = perform_tour(3, 2, "kill:leader").await;
    assert!(!state.has_killed_leader && !state.ever_killed.is_empty());

    for node in [1, 2, 3].map(NodeId) {
        let (state, _) = perform_tour(3, 2, &node.to_string()).await;
        assert!(!state.ever_killed.contains(&node));
    }
}
