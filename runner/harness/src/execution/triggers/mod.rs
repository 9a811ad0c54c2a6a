//! Triggers: faults that start on an event, such as a log line or a file operation, instead of at a time.
//!
//! `points.rs` orders the crash points, and `scenario.rs` generates the faults around them.

mod engine;
mod live_tour;
mod points;
pub mod record;
pub(crate) mod scenario;
mod search;
mod sensors;
mod stalls;

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::{Fault, FaultKind, NodeId, Record as _, Select};
use tribunal_nemesis::triggers::Triggers;
use tribunal_world_process::{Cluster, Harness, ToolRuntime};

use self::engine::{TriggerConfig, TriggerEngine};
use self::live_tour::LiveTourHost;
use self::record::TriggerCount;
use self::scenario::ScenarioLimits;
pub use self::search::CrashPointHistory;
use self::stalls::{DiskStallInjector, StallConfig, TOUR_STALL_MAX};
use crate::config::capabilities::Leadership;
use crate::config::nemesis::trigger::{TOUR, Trigger, TriggerKind};
use crate::config::nemesis::trigger_set::KILL;
use crate::execution::ActiveRun;
use crate::execution::bursts::LoadControl;
use crate::execution::tour::{self, Tour};
use crate::output::RunError;

/// Interval at which the cluster is checked for events.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// Operations per second from which a node that is away for a few seconds has a large backlog.
const HEAVY_RATE: f64 = 500.0;

/// The random stream of the tour, apart from that of the other triggers.
const TOUR_STREAM: u64 = 1;

/// The default time between two stalls.
const STALL_INTERVAL: Duration = Duration::from_secs(1);

/// The triggers of a running test. They stop when this is dropped.
pub(crate) struct RunningTriggers {
    engine: Arc<TriggerEngine>,
    stalls: Option<Arc<DiskStallInjector>>,
    /// The steps of the tour, if the run has one.
    tour: Option<RefCell<TriggerCount>>,
    /// Dropping it ends the thread that polls.
    _alive: Sender<()>,
}

impl RunningTriggers {
    /// Starts to observe the cluster, if the test has triggers. `may_hit` tells whether a fault may hit a node.
    pub(crate) fn start(
        run: ActiveRun<'_>,
        cluster: &Cluster,
        may_hit: impl Fn(&Fault, NodeId) -> bool,
    ) -> Option<Self> {
        let spec = run.spec;
        let set = &run.spec.nemesis.triggers;
        let nodes = cluster.hosts();
        if set.is_empty() {
            return None;
        }
        let permitted = |trigger: &Trigger| {
            let nodes = nodes.iter().copied();
            nodes.filter(|node| may_hit(&trigger.fault, *node)).collect()
        };
        let leader = Select::Leader { otherwise: NodeId(1) };
        let majority = Select::Majority { first: NodeId(1) };
        let spares_leader = |trigger: &Trigger| !spec.may_target(&trigger.fault, &leader);
        let may_kill_all = spec.may_target(&KILL, &Select::All) && spec.may_target(&KILL, &majority);
        let triggers = set.of_kind(TriggerKind::Fault);

        // A trigger that names its own fault, target or duration only hits the node of each point.
        let leaves_choice = |trigger: &Trigger| {
            trigger.fault.kind() == FaultKind::Kill && trigger.target.is_none() && trigger.duration.is_none()
        };
        let mut searches = triggers.iter().filter(|trigger| trigger.is_crash_point_search());
        let scenarios = ScenarioLimits {
            is_replicated: nodes.len() > 1 && searches.all(leaves_choice),
            may_kill_all,
            has_heavy_load: spec.clients.rate >= HEAVY_RATE,
            may_hit_leader: spec.system.leadership != Leadership::Unknown && spec.may_target(&KILL, &leader),
        };
        let config = TriggerConfig {
            triggers: triggers.clone(),
            steps: set.steps.clone(),
            seed: spec.seed,
            permitted: triggers.iter().map(permitted).collect(),
            spares_leader: triggers.iter().map(spares_leader).collect(),
            nodes,
            scenarios,
            history: run.crash_points.cloned().unwrap_or_default(),
            is_volatile: spec.disk_model().loses_unsynced_writes(),
            interval: spec.config.nemesis_interval,
            // An election takes up to two timeouts, and may have to be repeated after a split vote.
            failover: spec.cluster.election_timeout * 5,
            ok_min: spec.checks.ok_min,
        };

        share_cluster_names(&config.history, cluster);

        let has_tour = !set.of_kind(TriggerKind::Tour).is_empty();
        let stalling = set.of_kind(TriggerKind::Stall);
        let stalls = stalling.first().map(|first| {
            let config = StallConfig {
                triggers: stalling.clone(),
                nodes: cluster
                    .nodes()
                    .into_iter()
                    .filter(|node| may_hit(&first.fault, *node))
                    .collect(),
                spares_leader: spares_leader(first),
                follows_tour: has_tour,
                duration: if has_tour { TOUR_STALL_MAX } else { config.failover },
                interval: if has_tour {
                    Duration::ZERO
                } else {
                    config.interval.unwrap_or(STALL_INTERVAL)
                },
                history: config.history.clone(),
            };
            Arc::new(DiskStallInjector::new(config, cluster.observer(), run.recorder.clone()))
        });

        let engine = Arc::new(TriggerEngine::new(config, cluster.observer(), run.recorder.clone()));
        let reader = Arc::downgrade(&engine);
        run.logs.subscribe(move |line| match reader.upgrade() {
            Some(engine) => {
                engine.handle_log_line(line);
                ControlFlow::Continue(())
            }
            None => ControlFlow::Break(()),
        });

        let (alive, dropped) = mpsc::channel();
        let polled = Arc::clone(&engine);
        let polled_stalls = stalls.clone();
        let poll = move || {
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                polled.poll();
                if let Some(stalls) = &polled_stalls {
                    stalls.poll(polled.is_in_fault_phase());
                }
            }
        };
        // Events must be seen while the runtime is busy with a fault. The harness reports a failure to start.
        Harness::current().spawn_thread("the trigger engine", poll).ok()?;
        Some(Self {
            engine,
            stalls,
            tour: has_tour.then(|| RefCell::new(TriggerCount::new(TOUR))),
            _alive: alive,
        })
    }

    /// Performs the run's tour, if it has one, during the phase under faults. The nemesis undoes its last faults.
    pub(crate) async fn run_tour(&self, run: ActiveRun<'_>, cluster: &Cluster, load: &LoadControl) {
        let Some(count) = &self.tour else { return };
        let until_open_is = async |wanted: bool| {
            while self.engine.is_in_fault_phase() != wanted {
                ToolRuntime::sleep(tour::POLL_INTERVAL).await;
            }
        };

        let patience = run.spec.checks.liveness_bound.min(tour::FAILOVER_MAX);
        let host = LiveTourHost::new(
            &self.engine.requests,
            run.recorder,
            load,
            self.stalls.as_deref(),
            patience,
        );
        let mut rng = ChaCha8Rng::seed_from_u64(run.spec.seed);
        rng.set_stream(TOUR_STREAM);
        let tour = Tour {
            host: &host,
            spec: run.spec,
            target: cluster.target(),
            replicas: cluster
                .nodes()
                .into_iter()
                .filter(|node| cluster.serves_clients(*node))
                .collect(),
            rng,
        };

        until_open_is(true).await;
        tokio::select! {
            () = host.run(tour, count) => {}
            () = until_open_is(false) => {}
        }
        load.set_clients_paused(false);
    }

    /// Returns the interface for the nemesis.
    pub(crate) fn nemesis_handle(&self) -> Arc<dyn Triggers> {
        self.engine.clone()
    }

    /// Stops, and writes what the triggers did into the run directory.
    pub(crate) fn finish(self, dir: &Path) -> Result<(), RunError> {
        self.engine.close();
        let mut record = self.engine.finish();
        record.triggers.extend(self.tour.map(RefCell::into_inner));
        if let Some(stalls) = self.stalls.map(|stalls| stalls.trigger_record()) {
            record.triggers.extend(stalls.triggers);
            record.firings.extend(stalls.firings);
            record.firings.sort_by_key(|firing| firing.time_ns);
        }

        let path = dir.join(record::FILE);
        record.save(&path).map_err(RunError::write(path))
    }
}

/// Makes the disks name their points like those of earlier clusters.
fn share_cluster_names(history: &CrashPointHistory, cluster: &Cluster) {
    let names = history.cluster_names();
    let disks = cluster
        .hosts()
        .into_iter()
        .filter_map(|node| cluster.observer().disk(node));

    // A spare node has no disk until it joins.
    for disk in disks.filter(|disk| !names.is_empty() && disk.folder().exists()) {
        if let Err(error) = disk.set_cluster_names(&names) {
            Harness::current().report(format_args!("cannot write to {}: {error}", disk.folder().display()));
        }
    }
}
