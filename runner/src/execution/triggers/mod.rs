//! Triggers: faults that start on an event, such as a log line or a file operation, instead of at a time.

mod engine;
mod points;
pub(crate) mod record;
pub(crate) mod scenario;
mod search;
mod sensors;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use tribunal_history::{Fault, FaultKind, NodeId, Record as _, Select};
use tribunal_nemesis::triggers::Triggers;
use tribunal_world_process::{Cluster, Harness};

use self::engine::{TriggerConfig, TriggerEngine};
use self::scenario::ScenarioLimits;
pub(crate) use self::search::PointHistory;
use crate::config::capabilities::Leadership;
use crate::config::nemesis::trigger::{Trigger, drawn_fault};
use crate::config::nemesis::trigger_set::may_target;
use crate::execution::ActiveRun;
use crate::execution::bursts::LoadControl;
use crate::output::RunError;

/// Interval at which the cluster is checked for events.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Operations per second from which a node that is away for a few seconds has a large backlog.
const HEAVY_RATE: f64 = 500.0;

/// The triggers of a running test. They stop when this is dropped.
pub(crate) struct RunningTriggers {
    engine: Arc<TriggerEngine>,
    /// Dropping it ends the thread that polls.
    _alive: Sender<()>,
}

impl RunningTriggers {
    /// Starts to observe the cluster, if the test has triggers. `may_hit` tells whether a fault may hit a node.
    pub fn start(
        run: ActiveRun<'_>,
        cluster: &Cluster,
        load: &Arc<LoadControl>,
        may_hit: impl Fn(&Fault, NodeId) -> bool,
    ) -> Option<Self> {
        let (spec, set, nodes) = (run.spec, &run.spec.nemesis.triggers, cluster.hosts());
        if set.is_empty() {
            return None;
        }
        let permitted = |trigger: &Trigger| {
            let nodes = nodes.iter().copied();
            nodes.filter(|node| may_hit(&trigger.fault, *node)).collect()
        };
        let (leader, majority) = (
            Select::Leader { otherwise: NodeId(1) },
            Select::Majority { first: NodeId(1) },
        );
        let spares_leader = |trigger: &Trigger| !may_target(spec, &trigger.fault, &leader);
        let kill = Fault::Kill { select: Select::All };
        let may_kill_all = may_target(spec, &kill, &Select::All) && may_target(spec, &kill, &majority);
        // The engine chooses targets by the rules for a kill, so it leaves out faults with stricter rules.
        let follows_kill = |(kind, _): &(FaultKind, u32)| {
            drawn_fault(*kind, 0).is_some_and(|fault| {
                let selects = [&leader, &majority];
                nodes
                    .iter()
                    .all(|node| may_hit(&fault, *node) || !may_hit(&kill, *node))
                    && selects
                        .iter()
                        .all(|select| may_target(spec, &fault, select) || !may_target(spec, &kill, select))
            })
        };
        let is_varied = set.triggers.iter().any(|trigger| trigger.generates_scenarios);
        let faults = set.scenario_faults.iter().copied().filter(|_| is_varied);
        // A trigger that names its own fault, target or duration only hits the node of each point.
        let leaves_choice = |trigger: &Trigger| {
            trigger.fault.kind() == FaultKind::Kill && trigger.target.is_none() && trigger.duration.is_none()
        };
        let mut searches = set.triggers.iter().filter(|trigger| trigger.is_search());
        let scenarios = ScenarioLimits {
            faults: faults.filter(follows_kill).collect(),
            is_replicated: nodes.len() > 1 && searches.all(leaves_choice),
            may_kill_all,
            has_heavy_load: spec.clients.rate >= HEAVY_RATE,
            may_hit_leader: spec.system.leadership != Leadership::Unknown && may_target(spec, &kill, &leader),
        };
        let config = TriggerConfig {
            triggers: set.triggers.clone(),
            steps: set.steps.clone(),
            seed: spec.seed,
            permitted: set.triggers.iter().map(permitted).collect(),
            spares_leader: set.triggers.iter().map(spares_leader).collect(),
            nodes,
            scenarios,
            history: run.crash_points.cloned().unwrap_or_default(),
            is_volatile: spec.disk().loses_unsynced_writes(),
            interval: spec.config.nemesis_interval,
            // An election takes up to two timeouts, and may have to be repeated after a split vote.
            failover: spec.cluster.election_timeout * 5,
            ok_min: spec.checks.ok_min,
        };
        let engine = Arc::new(TriggerEngine::new(
            config,
            cluster.observer(),
            run.recorder.clone(),
            Arc::clone(load),
        ));
        let reader = Arc::downgrade(&engine);
        run.logs.subscribe(move |line| match reader.upgrade() {
            Some(engine) => {
                engine.line(line);
                ControlFlow::Continue(())
            }
            None => ControlFlow::Break(()),
        });
        let ((alive, dropped), polled) = (mpsc::channel(), Arc::clone(&engine));
        let poll = move || {
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                polled.poll();
            }
        };
        // Events must be seen while the runtime is busy with a fault. The harness reports a failure to start.
        Harness::current().spawn_thread("the trigger engine", poll).ok()?;
        Some(Self { engine, _alive: alive })
    }

    /// Returns the interface for the nemesis.
    pub fn handle(&self) -> Arc<dyn Triggers> {
        self.engine.clone()
    }

    /// Stops, and writes what the triggers did into the run directory.
    pub fn finish(self, dir: &Path) -> Result<(), RunError> {
        self.engine.close();
        let path = dir.join(record::FILE);
        self.engine.finish().save(&path).map_err(RunError::write(path))
    }
}
