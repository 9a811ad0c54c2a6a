//! The phase in which clients work while the nemesis injects faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tribunal_env::{Clock as _, Env as _};
use tribunal_history::{NodeId, Phase, Schedule};
use tribunal_nemesis::drive::{NemesisResult, StalledChange, drive};
use tribunal_nemesis::walk::{WalkLink, WalkResult};
use tribunal_nemesis::{Nemesis, Target as _};
use tribunal_world::World;

use super::walk::ClusterControl;
use super::{PhaseRunner, RunNemesis, RunWorker, UsedKeys, join_tasks};
use crate::checks::coverage::upgrade::Rollout;
use crate::checks::follower_reads::FollowerReads;
use crate::checks::observations::Observations;
use crate::config::capabilities::ReplicaComparison;
use crate::execution::Stage;
use crate::execution::bursts::LoadControl;
use crate::execution::forecast::{Forecast, announcement};
use crate::execution::inspection::Expectation;
use crate::execution::timing::RunObserver;
use crate::support::nanos;

/// What the later phases and the checks need to know of this one.
pub(super) struct SafetyPhase {
    pub keys: UsedKeys,
    pub walk: WalkResult,
    pub follower_reads: FollowerReads,
    /// The time from which the clients only waited for their open requests.
    pub clients_stopped: Duration,
    /// The first error of each node in the comparisons between faults.
    pub dump_errors: BTreeMap<NodeId, String>,
}

impl<W: World> PhaseRunner<'_, W> {
    /// Clients work while the nemesis follows its schedule; then every fault is undone.
    pub(super) async fn run_safety_phase(
        &self,
        mut clients: Vec<RunWorker<W>>,
        schedule: &Schedule,
        seen: &mut Observations,
    ) -> SafetyPhase {
        self.inspector.read_idle_stacks(self.cluster).await;
        let _expected = self.inspector.expect(Expectation::Writes, self.recorder);

        let forecast = Forecast::new(self.spec, self.recorder.since_first_start());
        if !self.spec.kind.is_simulated() && !self.spec.kind.is_crash() {
            self.progress.forecast(&announcement(forecast.total));
        }
        self.progress.stage(Stage::Safety);
        self.begin_phase(Phase::Safety);
        if let Some(first) = clients.first_mut() {
            self.run_workload_setup(first, seen).await;
        }

        // If the faults wait for the store, the end is not known yet, so the clients work until they are told to stop.
        let is_open_ended = self.spec.nemesis.adaptive_timing.is_some() || self.gives_orders();
        let is_over = is_open_ended.then(Arc::<AtomicBool>::default);
        let limit = if is_open_ended {
            Duration::MAX
        } else {
            self.spec.time_limit
        };
        let is_quiet = Arc::<AtomicBool>::default();

        let began = self.recorder.elapsed();
        let mut tasks = Vec::new();
        for (number, mut worker) in (0..).zip(clients) {
            worker.stop = Arc::clone(is_over.as_ref().unwrap_or(self.ends_workload));
            let is_quiet = Arc::clone(&is_quiet);
            let load = self.load.clone();
            tasks.push(self.world.spawn(number, async move {
                let must_wait = |load: &Arc<LoadControl>| load.is_paused() || !load.has_spare_rate();
                let is_paused = || is_quiet.load(Ordering::Relaxed) || load.as_ref().is_some_and(must_wait);
                tribunal_workload::drive::work(&mut worker, limit, is_paused).await
            }));
        }

        // The replica comparison and the extra clients run alongside the workload until this flag is set.
        let workload_done = Arc::new(AtomicBool::new(false));
        let compares_continuously = self.spec.system.replica_comparison == ReplicaComparison::Continuous;
        let comparison = compares_continuously.then(|| self.monitor_replicas(&workload_done));
        let readers = self.start_follower_readers(&workload_done);

        let mut nemesis = Nemesis::new(self.world.env().clone(), self.world.target(), self.recorder.clone());
        let observer = self.observer();
        let walked = self.cluster.filter(|_| self.spec.has_walk());
        let control = walked.map(|cluster| ClusterControl::new(cluster, self.spec.can_watch_disks()));
        let link = WalkLink::new(&observer, self.walk_rules(&nemesis.target))
            .with_control(control.as_ref().map(|control| control as _));
        let faults_and_workload = async {
            let nemesis_result = match &is_over {
                Some(is_over) => {
                    let plan = (schedule, forecast.allowance);
                    self.run_adaptive_nemesis(&mut nemesis, plan, &link, is_over).await
                }
                None => drive(&mut nemesis, (schedule, None), None, limit, self.ends_workload).await,
            };

            let clients_stopped = if is_open_ended {
                self.recorder.elapsed()
            } else {
                began.saturating_add(limit)
            };
            let mut keys = BTreeSet::new();
            for report in join_tasks(tasks, seen).await {
                keys.extend(report.keys);
            }
            workload_done.store(true, Ordering::SeqCst);
            (nemesis_result, keys, clients_stopped)
        };
        let ((nemesis_result, mut keys, clients_stopped), pile_up_keys, walk) = futures_util::future::join3(
            faults_and_workload,
            self.run_pile_up_clients(&workload_done),
            self.run_walk_clients(&link, &is_quiet, &workload_done),
        )
        .await;
        keys.extend(pile_up_keys.into_iter().chain(walk.sampled_keys));
        let keys = UsedKeys {
            main: keys,
            rest_of_walk: walk.other_keys,
            set: walk.set,
        };
        seen.holdings = walk.divergence;
        seen.has_violation_ended_faults = link.result().has_violation();
        seen.rollout = Rollout {
            nodes: nemesis.target.nodes(),
            serving: self.world.nodes(),
            audits: walk.upgrade_audits,
        };
        seen.harness_errors.extend(walk.lost_task.map(|lost| lost.to_string()));
        if let Some(comparison) = comparison {
            seen.agreement = join_tasks(vec![comparison], seen).await.pop();
        }

        let mut follower_reads = FollowerReads::default();
        for reads in join_tasks(readers, seen).await {
            follower_reads.add(reads);
        }

        // The nemesis healed the cluster before it returned. This phase only marks that in the history.
        self.progress.stage(Stage::Heal);
        self.begin_phase(Phase::Heal);
        seen.stalled_change = nemesis_result.stalled_change.map(|StalledChange { change, waited }| {
            let in_history = |time: Duration| nanos(time.saturating_sub(self.recorder.start_time()));
            (change, in_history(waited.start)..in_history(waited.end))
        });
        if let Err(error) = nemesis_result.healed {
            seen.harness_errors
                .push(format!("a fault could not be undone: {error}"));
        }
        SafetyPhase {
            keys,
            walk: link.result().clone(),
            follower_reads,
            clients_stopped,
            dump_errors: walk.dump_errors,
        }
    }

    fn observer(&self) -> RunObserver<'_> {
        RunObserver {
            recorder: self.recorder,
            progress: self.progress,
            is_simulated: self.spec.kind.is_simulated(),
        }
    }

    /// Follows the schedule at the pace of the store, and sets `is_over` at the extended time limit.
    async fn run_adaptive_nemesis(
        &self,
        nemesis: &mut RunNemesis<W>,
        (schedule, allowance): (&Schedule, Duration),
        link: &WalkLink<'_>,
        is_over: &AtomicBool,
    ) -> NemesisResult {
        let env = self.world.env();
        let began = env.clock().monotonic();
        let limit = self.spec.time_limit;

        // The total delay is known only when the nemesis returns. Until then, the clients have no deadline.
        let end = OnceLock::new();

        let drive = async {
            let observer = self.observer();
            let mut timing = self
                .spec
                .nemesis
                .adaptive_timing
                .map(|bounds| bounds.to_adaptive_timing(&observer).with_allowance(allowance));
            let nemesis_result = drive(
                nemesis,
                (schedule, timing.as_mut()),
                self.gives_orders().then_some(link),
                limit,
                self.ends_workload,
            )
            .await;
            end.get_or_init(|| match link.has_found_violation() {
                true => began,
                false => began + limit + timing.map(|timing| timing.delay()).unwrap_or_default(),
            });
            nemesis_result
        };

        let stop_clients = async {
            let has_ended = || end.get().is_some_and(|end| env.clock().monotonic() >= *end);
            let _ = self.workload_watch().until(Duration::MAX, has_ended).await;
            is_over.store(true, Ordering::SeqCst);
        };

        futures_util::future::join(drive, stop_clients).await.0
    }

    /// Performs the workload's setup operations. If one does not succeed, the run ends with a harness error.
    async fn run_workload_setup(&self, worker: &mut RunWorker<W>, seen: &mut Observations) {
        if worker.generator.setup().is_empty() {
            return;
        }

        // An indeterminate operation retires its process, so the setup has one of its own.
        let own = worker.process.take();
        let bound = self.spec.checks.liveness_bound;
        let result = tribunal_workload::drive::set_up(worker, bound).await;
        worker.process = own;

        if let Err(function) = result
            && !self.stop.swap(true, Ordering::SeqCst)
        {
            self.ends_workload.store(true, Ordering::SeqCst);
            let error = format!("the setup operation `{function}` did not succeed within {bound:?}");
            seen.harness_errors.push(error);
        }
    }
}
