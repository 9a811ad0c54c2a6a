//! Runs the engine on a scripted cluster and clock. Each test plays the nemesis.

use tribunal_env::Clock;
use tribunal_history::{Incarnation, Select, Term};
use tribunal_nemesis::triggers::Triggers as _;
use tribunal_world::recorder::ClusterRecorder as _;
use tribunal_world_process::cluster::observer::Control;

use super::*;
use crate::config::nemesis::trigger_set::KILL;
use crate::support::threads::lock;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

const ON_LOG: &str = "kill on log compacting";
const TIME_LIMIT: Duration = Duration::from_secs(100);

#[derive(Clone, Default)]
struct ScriptedCluster {
    now: Arc<Mutex<Duration>>,
    restarted: Arc<Mutex<Option<NodeId>>>,
}

impl Clock for ScriptedCluster {
    fn monotonic(&self) -> Duration {
        *lock(&self.now)
    }

    fn wall(&self) -> Duration {
        self.monotonic()
    }
}

impl ClusterView for ScriptedCluster {
    fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        Some(Incarnation((*lock(&self.restarted) == Some(node)).into()))
    }

    fn is_ready(&self, _: NodeId) -> bool {
        true
    }

    fn disk(&self, _: NodeId) -> Option<Control> {
        None
    }

    fn received_bytes(&self, _: NodeId) -> u64 {
        0
    }

    fn hurry(&self, _: bool) {}
}

struct Fixture {
    engine: TriggerEngine,
    cluster: ScriptedCluster,
    recorder: Recorder,
}

impl Fixture {
    /// Opens an engine on three nodes, of which n1 leads.
    fn new(triggers: &[&str], change: impl FnOnce(&mut TriggerConfig)) -> Self {
        let nodes = vec![N1, N2, N3];
        let mut config = TriggerConfig {
            triggers: triggers.iter().map(|text| Trigger::parse(text, &[]).unwrap()).collect(),
            steps: Vec::new(),
            seed: 1,
            permitted: vec![nodes.clone(); triggers.len()],
            spares_leader: vec![false; triggers.len()],
            nodes,
            scenarios: ScenarioLimits::default(),
            history: CrashPointHistory::default(),
            is_volatile: false,
            interval: None,
            failover: Duration::from_secs(5),
            ok_min: 0,
        };
        change(&mut config);

        let cluster = ScriptedCluster::default();
        let recorder = Recorder::in_memory(Box::new(cluster.clone()), 1);
        recorder.leader(N1, Term(1));
        let engine = TriggerEngine::new(config, cluster.clone(), recorder.clone());
        engine.open(TIME_LIMIT);
        Self {
            engine,
            cluster,
            recorder,
        }
    }

    fn advance(&self, time: Duration) {
        *lock(&self.cluster.now) += time;
        self.engine.poll();
    }

    fn log(&self, node: NodeId, text: &str) -> &Self {
        self.engine.handle_log_line(&LogLine::new(node, 0, text));
        self
    }

    /// Injects and ends the fault that is due, and returns its nodes.
    fn inject(&self) -> Vec<NodeId> {
        let Some(firing) = self.engine.fired() else {
            return Vec::new();
        };
        let nodes = match firing.fault.as_ref().map(|(fault, _)| fault.select().clone()) {
            Some(Select::Nodes { nodes }) => nodes,
            _ => vec![firing.node],
        };
        assert!(self.engine.prepare(&KILL, &nodes).is_some());
        self.engine.started(true);
        self.engine.ending(&nodes, firing.fault.is_some());
        nodes
    }

    fn fired_and_skipped(&self) -> [u64; 2] {
        let count = &self.engine.finish().triggers[0];
        [count.fired, count.skipped]
    }
}

#[test]
fn only_matching_line_fires() {
    let run = Fixture::new(&[ON_LOG], |_| {});
    assert_eq!(run.log(N2, "serving").inject(), []);
    assert_eq!(run.log(N2, "compacting 7 files").inject(), [N2]);
    assert_eq!(run.fired_and_skipped(), [1, 0]);
}

#[test]
fn nothing_fires_at_end_of_run() {
    let run = Fixture::new(&[ON_LOG], |_| {});
    run.advance(TIME_LIMIT - MARGIN);
    assert_eq!(run.log(N2, "compacting").inject(), []);
}

#[test]
fn trigger_fires_again_only_after_recovery() {
    for (trigger, ok_min, again) in [
        (ON_LOG, 0, &[N3][..]),
        ("kill once on log compacting", 0, &[]),
        // The run is behind with the operations that it needs.
        (ON_LOG, 100, &[]),
    ] {
        let run = Fixture::new(&[trigger], |config| config.ok_min = ok_min);
        assert_eq!(run.log(N2, "compacting").inject(), [N2]);
        run.advance(2 * MARGIN);
        assert_eq!(run.log(N3, "compacting").inject(), []);

        run.advance(RECOVERY_MAX);
        run.advance(MARGIN);
        assert_eq!(run.log(N3, "compacting").inject(), again, "{trigger} {ok_min}");
    }
}

#[test]
fn delay_postpones_fault() {
    let run = Fixture::new(&["kill delay 1s on log compacting"], |_| {});
    assert_eq!(run.log(N2, "compacting").inject(), []);
    run.advance(Duration::from_secs(1));
    assert_eq!(run.inject(), [N2]);
}

#[test]
fn stale_or_refused_event_counts_as_skipped() {
    let run = Fixture::new(&[ON_LOG], |_| {});
    run.log(N2, "compacting").advance(2 * RESPONSE_MAX);
    assert_eq!(run.inject(), []);

    run.advance(BACKOFF);
    assert!(run.log(N2, "compacting").engine.fired().is_some());
    run.engine.skipped();
    assert_eq!(run.fired_and_skipped(), [0, 2]);
}

#[test]
fn spared_nodes_are_not_targeted() {
    let spare_leader_and_n2 = |config: &mut TriggerConfig| {
        config.spares_leader = vec![true];
        config.permitted = vec![vec![N1, N3]];
    };
    let run = Fixture::new(&[ON_LOG], spare_leader_and_n2);
    assert_eq!(
        [N1, N2, N3].map(|node| run.log(node, "compacting").inject()).concat(),
        [N3]
    );

    let run = Fixture::new(&["kill other on log compacting"], spare_leader_and_n2);
    assert_eq!(run.log(N3, "compacting").inject(), []);
    run.advance(BACKOFF);
    assert_eq!(run.log(N2, "compacting").inject(), [N3]);
}

#[test]
fn first_leader_is_no_leader_change() {
    let run = Fixture::new(&["kill on leader-change"], |_| {});
    assert_eq!(run.inject(), []);
    run.recorder.leader(N3, Term(2));
    run.advance(BACKOFF);
    assert_eq!(run.inject(), [N3]);
}

#[test]
fn recovery_trigger_needs_earlier_fault() {
    for (line, expected) in [("compacting", &[N2][..]), ("serving", &[])] {
        let run = Fixture::new(&[ON_LOG, "kill in-recovery on restart"], |_| {});
        run.log(N2, line).inject();
        *lock(&run.cluster.restarted) = Some(N2);
        run.advance(BACKOFF);
        assert_eq!(run.inject(), expected);
    }
}

#[test]
fn step_fires_only_while_it_waits() {
    let step = Step {
        at_ms: 0,
        duration_ms: 1,
        fault: KILL,
    };
    let event = "on log compacting".parse().unwrap();
    let run = Fixture::new(&[], |config| config.steps = vec![(step.clone(), event)]);
    assert_eq!(run.log(N2, "compacting").inject(), []);

    assert!(run.engine.wait_for(Some(&step)));
    assert_eq!(run.log(N2, "compacting").inject(), [N2]);
    assert_eq!(run.log(N2, "compacting").inject(), []);
}
