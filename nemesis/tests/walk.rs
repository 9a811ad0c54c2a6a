//! Tests the walk between majorities against a model of a store, in virtual time.
#![expect(clippy::disallowed_methods, reason = "tests run in tokio's paused time")]

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId, Schedule};
use tribunal_nemesis::drive::{StoreObserver, drive};
use tribunal_nemesis::walk::{self, WalkLink, WalkResult, WalkRules};
use tribunal_nemesis::{Effect, Exclusion, FaultError, Nemesis, NemesisRecorder, Permit, Target};

use crate::support::{self, World};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A store whose first connected node leads, and serves one failover time after each change.
#[derive(Clone)]
struct Store {
    world: World,
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Default)]
struct State {
    failover_ms: u64,
    needs_first_node: bool,
    /// From the first kill on, nothing is served until all nodes were killed together.
    deadlocks: bool,
    outlasts_outages: bool,
    /// Network faults have no effect, and only the leader serves.
    bypasses_network: bool,
    is_walk_proved: bool,
    exclusion: Option<Exclusion>,
    stop_after: Option<Duration>,
    active: Vec<(FaultKind, Vec<NodeId>)>,
    /// The active faults on single links, which disable no node.
    single_links: Vec<(FaultKind, Vec<NodeId>)>,
    /// For each refusal on a single link, whether that link was held.
    reset_while_held: Vec<bool>,
    changed: Duration,
    /// The number of connected nodes after each change, with the time of that change.
    connected: Vec<(usize, Duration)>,
    connected_at_kill: Vec<usize>,
    started: Vec<(FaultKind, Vec<NodeId>)>,
}

impl State {
    fn has_effect(&self, kind: FaultKind) -> bool {
        !self.bypasses_network || matches!(kind, FaultKind::Kill | FaultKind::Pause)
    }

    fn connected_nodes(&self) -> Vec<NodeId> {
        let disabling = || {
            self.active
                .iter()
                .filter(|(kind, _)| kind.group() != "link" || *kind == FaultKind::LinkHold)
                .filter(|(kind, _)| self.has_effect(*kind))
        };
        NODES
            .into_iter()
            .filter(|node| !disabling().any(|(_, nodes)| nodes.contains(node)))
            .collect()
    }

    fn note_change(&mut self, now: Duration) {
        self.changed = now;
        self.connected.push((self.connected_nodes().len(), now));
    }
}

impl Store {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }
}

impl StoreObserver for Store {
    fn leader(&self) -> Option<NodeId> {
        self.state().connected_nodes().first().copied()
    }

    fn has_acknowledged(&self, _: Duration, except: &[NodeId]) -> bool {
        let state = self.state();
        let connected = state.connected_nodes();
        let is_deadlocked = state.deadlocks && !state.started.is_empty() && !state.connected_at_kill.contains(&0);
        connected.len() > 1
            && !is_deadlocked
            && !(state.bypasses_network && except.contains(&connected[0]))
            && (!state.needs_first_node || connected[0] == NODES[0])
            && self.world.now() >= state.changed + Duration::from_millis(state.failover_ms)
    }

    fn is_starting(&self) -> bool {
        false
    }

    fn notice(&self, _: &str) {}
}

impl NemesisRecorder for Store {
    fn nemesis(&self, step: u32, action: NemesisAction, _: &Fault, _: &[NodeId], _: &str) {
        self.state().is_walk_proved |= step == 0 && action == NemesisAction::Effective;
    }
}

impl Target for Store {
    fn nodes(&self) -> Vec<NodeId> {
        NODES.into()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        FaultKind::ALL.into()
    }

    fn exclusions(&self, _: bool) -> Vec<Exclusion> {
        Vec::from_iter(self.state().exclusion.clone())
    }

    async fn leader(&mut self) -> Option<NodeId> {
        StoreObserver::leader(self)
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        let mut state = self.state();
        if let Fault::DirectedLink { .. } = fault {
            state.started.push((fault.kind(), nodes.to_vec()));
            let is_held = state.single_links.contains(&(FaultKind::LinkHold, nodes.to_vec()));
            let resets = fault.kind() == FaultKind::LinkRefuse;
            state.reset_while_held.extend(resets.then_some(is_held));
            state.single_links.push((fault.kind(), nodes.to_vec()));
            return Ok(());
        }
        state.active.push((fault.kind(), nodes.to_vec()));
        let connected = state.connected_nodes().len();
        state
            .connected_at_kill
            .extend((fault.kind() == FaultKind::Kill).then_some(connected));
        state.started.push((fault.kind(), nodes.to_vec()));
        state.note_change(self.world.now());
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, _: &[NodeId]) -> Effect {
        match self.state().has_effect(fault.kind()) {
            true => Effect::Proved(String::new()),
            false => Effect::NotYet(String::new()),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let mut state = self.state();
        if let Fault::DirectedLink { .. } = fault {
            state.single_links.retain(|one| one.0 != fault.kind() || one.1 != nodes);
            return Ok(());
        }
        let index = state
            .active
            .iter()
            .position(|one| one.0 == fault.kind() && one.1 == nodes);
        state.active.remove(index.expect("the fault is active"));
        state.note_change(self.world.now());
        Ok(())
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        assert_eq!(self.state().active, [], "the walk undoes its own faults");
        assert_eq!(self.state().single_links, []);
        Ok(())
    }
}

fn walk_with(change: impl FnOnce(&mut State)) -> (State, WalkResult) {
    let mut state = State {
        failover_ms: 150,
        ..State::default()
    };
    change(&mut state);
    let limit = Duration::from_secs(12);
    let stop_after = state.stop_after.unwrap_or(Duration::MAX);
    let mut schedule = Schedule::default();
    walk::add_to(&mut schedule, Duration::ZERO..limit);

    support::run(async {
        let world = World::new(1);
        let store = Store {
            world: world.clone(),
            state: Arc::new(Mutex::new(state)),
        };
        let mut rules = WalkRules::default();
        rules.may_restart = true;
        rules.failover_bound = Some(Duration::from_secs(3));
        rules.recovery_bound = Duration::from_secs(3);
        rules.outlasts_outages = store.state().outlasts_outages;
        let link = WalkLink::new(&store, rules);

        let stop = AtomicBool::new(false);
        let mut nemesis = Nemesis::new(world.clone(), store.clone(), store.clone());
        let mut walk = std::pin::pin!(drive(&mut nemesis, (&schedule, None), Some(&link), limit, &stop));
        while tokio::time::timeout(Duration::from_millis(5), &mut walk).await.is_err() {
            link.complete_order();
            stop.store(world.now() >= stop_after, Ordering::Relaxed);
        }
        (store.state().clone(), link.result().clone())
    })
}

#[test]
fn walk_kills_the_leader_and_then_moves_without_healing() {
    let (state, result) = walk_with(|_| {});
    assert_eq!(state.started[0], (FaultKind::Kill, vec![NODES[0]]));
    assert!(
        state.connected_at_kill.len() > 3 && result.outage.is_none() && result.dispensable.len() == 3,
        "{result:?}"
    );

    // A heal between two majorities would last no time at all.
    let mut changes = state.connected.windows(2);
    assert!(
        changes.all(|pair| pair[0].0 < 3 || pair[1].1 > pair[0].1),
        "{:?}",
        state.connected
    );
}

#[test]
fn walk_resets_links_that_it_has_held_unless_that_is_excluded() {
    for (exclusion, resets) in [(None, true), (Some("link-refuse:n1"), false)] {
        let (state, _) = walk_with(|state| {
            state.failover_ms = 20;
            state.exclusion = exclusion.map(|text| text.parse().expect(text));
        });
        let mut refusals = state.started.iter().filter(|(kind, _)| *kind == FaultKind::LinkRefuse);
        assert_eq!(refusals.any(|(_, link)| link.contains(&NODES[0])), resets);
        assert!(!state.reset_while_held.contains(&false));
    }
}

#[test]
fn pace_follows_the_failover_time() {
    let faults = |ms| walk_with(|state| state.failover_ms = ms).0.started.len();
    assert!(faults(150) > 3 * faults(900));
}

#[test]
fn bypassed_cuts_show_no_outage_and_do_not_prove_the_walk() {
    for bypasses_network in [false, true] {
        let (state, result) = walk_with(|state| state.bypasses_network = bypasses_network);
        assert_eq!(result.outage, None);
        assert_eq!(state.is_walk_proved, !bypasses_network);
    }
}

#[test]
fn missed_failover_ends_the_walk() {
    let (state, result) = walk_with(|state| state.needs_first_node = true);
    assert_eq!(result.outage.map(|(cut_off, _)| cut_off), Some(vec![NODES[0]]));
    assert_eq!(state.started.len(), 1);
}

#[test]
fn walk_goes_on_after_an_outage_and_restarts_nodes_only_if_it_must() {
    for deadlocks in [false, true] {
        let (state, result) = walk_with(|state| {
            state.outlasts_outages = true;
            state.needs_first_node = !deadlocks;
            state.deadlocks = deadlocks;
        });
        assert!(result.outage.is_some() && !result.has_ended_at_outage(), "{result:?}");
        assert_eq!(result.unrecovered.is_some(), deadlocks);
        assert_eq!(state.started[1] == (FaultKind::Kill, NODES.to_vec()), deadlocks);
        assert!(state.started.len() > 3, "{:?}", state.started);
    }
}

#[test]
fn exclusions_count_cut_and_restarted_nodes_together() {
    let excluding = |text: &str| walk_with(|state| state.exclusion = text.parse().ok()).0;
    for text in ["kill:majority", "kill:all", "isolate:majority", "majority"] {
        let state = excluding(text);
        assert!(state.started.len() > 20, "{text}");

        // Only a move from a healed cluster leaves a node untouched during its restart.
        let fewest = if text == "kill:all" { 1 } else { 2 };
        let mut kills = state.connected_at_kill.iter();
        assert!(kills.all(|connected| *connected >= fewest), "{text}");
    }

    let state = excluding("n2");
    assert!(state.started.len() > 20 && state.started.iter().all(|(_, nodes)| !nodes.contains(&NODES[1])));
}

#[test]
fn stopped_walk_undoes_its_faults_and_reports_no_outage() {
    for ms in (1_050..3_000).step_by(130) {
        let stop_after = Duration::from_millis(ms);
        let (state, result) = walk_with(|state| state.stop_after = Some(stop_after));
        assert!(
            state.changed < stop_after + Duration::from_millis(20) && result.outage.is_none(),
            "{ms}"
        );
    }
}
