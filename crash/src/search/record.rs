//! Records a workload, and decides what its own failure means.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::bail;
use itertools::Itertools as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tribunal_history::{NodeId, text};
use tribunal_world_process::log_tail;

use super::SearchWorker;
use crate::evaluate::HistoryChecks;
use crate::execution_record::ExecutionRecord;
use crate::finding::CrashFinding;
use crate::history::{ClientOperation, build_workload_history};
use crate::recording::{CrashKind, Recording, RunStart};
use crate::symptom::{BREAKS_PROTOCOL, EXITS, FLOODS_DISK, Symptom};
use crate::workload::{WorkloadScript, WorkloadShape};
use tribunal_harness::checks::observations::Observations;
use tribunal_harness::execution::tour::NoEffectReason;
use tribunal_harness::support::threads::lock;

/// Number of client operations after the one whose sync fails, to give the program time to build on the lost pages.
const STEPS_AFTER_FAILED_SYNC: usize = 45;

/// Number of the first syncs of each kind that are made to fail. Early syncs make for short runs.
const FAILING_SYNCS_MAX: usize = 24;

/// Number of times that the history of a failed tour is halved to find a valid beginning.
const HALVINGS_MAX: usize = 8;

impl SearchWorker<'_> {
    /// Runs a workload. Returns `None` if it has no states to try.
    pub(super) async fn record_workload(&mut self, script: &WorkloadScript) -> anyhow::Result<Option<Arc<Recording>>> {
        let (kind, patience) = match script.failing_sync {
            Some(_) => (CrashKind::FailedSync, self.recovery_stage_timeout()),
            None => (CrashKind::Workload, self.executor.spec.checks.liveness_bound),
        };
        let Some(mut execution) = self.executor.run_workload(&self.files, script, patience).await? else {
            return Ok(None);
        };

        // After a failed sync, a program may refuse to go on.
        if kind == CrashKind::Workload {
            let is_usable = self.is_usable(script, &mut execution)?;
            if let Some(reason) = &execution.open_change {
                self.give_up_after_open_change(reason);
                return Ok(None);
            }
            if !is_usable {
                return Ok(None);
            }
            if self.shared.plan.is_cluster {
                self.slowest = execution.first_success_after.unwrap_or_default();
            }
            self.kinds.learn(execution.disks.operations.values().flatten());
            self.executor.cluster.control(NodeId(1)).set_file_kinds(&self.kinds)?;

            let largest = &mut lock(&self.shared.results).value_bytes_max;
            *largest = self.executor.spec.padded_value_bytes().max(*largest);
        }

        let mut files = self.files.clone();
        files.extend(execution.disks.joined.clone());
        let disks = self.disks_with_durable_files(files);
        self.build_recording(
            RunStart {
                kind,
                origin: None,
                disks,
            },
            execution,
        )
        .map(Some)
    }

    pub(super) fn build_recording(
        &self,
        start: RunStart,
        execution: ExecutionRecord,
    ) -> anyhow::Result<Arc<Recording>> {
        Ok(Arc::new(Recording::new(
            start,
            execution,
            &self.kinds,
            self.shared.plan.file_operations_max(),
        )?))
    }

    /// Reports what has gone wrong in a workload, and returns true if its crash states still mean something.
    fn is_usable(&self, script: &WorkloadScript, execution: &mut ExecutionRecord) -> anyhow::Result<bool> {
        if let Some(evidence) = &execution.outside_state {
            self.reject_outside_state(evidence);
            return Ok(false);
        }
        if self.needs_rejected_call(execution) {
            self.shared.stop.store(true, Ordering::SeqCst);
            return Ok(false);
        }

        if let Some(error) = execution.setup_error.take() {
            bail!(error);
        }
        let symptom = execution.symptom.as_ref();
        if let Some(symptom) = symptom.filter(|symptom| symptom.kind == BREAKS_PROTOCOL) {
            bail!(symptom.describe());
        }
        if !execution.steps.iter().any(ClientOperation::is_ok) {
            return match script.shape == WorkloadShape::Tour && symptom.is_none() && self.shared.is_over() {
                true => Ok(false),
                false => Err(self.start_error(execution)),
            };
        }

        if script.shape == WorkloadShape::Tour {
            execution.symptom.take_if(|symptom| symptom.kind == FLOODS_DISK);
            return self.check_workload(execution, HistoryChecks::All);
        }
        if let Some(exit) = execution.symptom.take().filter(|symptom| symptom.kind == EXITS) {
            lock(&self.shared.results).workloads.add(false);
            lock(&self.shared.results).totals.unprovoked_exit = Some((
                Observations {
                    started: true,
                    unexpected_exits: vec![text!("without any fault, {}", exit.describe())],
                    ..Observations::default()
                },
                Vec::from_iter(exit.exit.map(|exit| *exit)),
            ));
            self.shared.stop.store(true, Ordering::SeqCst);
            return Ok(true);
        }

        // The history of a sequence is checked with each of its states, which can tell a bug from state outside {data}.
        self.check_workload(execution, HistoryChecks::None)
    }

    fn give_up_after_open_change(&self, reason: &str) {
        // Otherwise the test is over anyway.
        if !self.shared.is_over() {
            lock(&self.shared.results).obstacle = Some(format!(
                "a member change did not complete: {reason}; correct its commands, or leave it out with `nemesis.faults`"
            ));
            self.shared.stop.store(true, Ordering::SeqCst);
        }
    }

    /// Ends the test, since the store has state that no crash state includes.
    pub(super) fn reject_outside_state(&self, evidence: &str) {
        lock(&self.shared.results).obstacle = Some(format!(
            "{evidence}, so no crash state can be built; make the store keep all its state in {{data}}"
        ));
        self.shared.stop.store(true, Ordering::SeqCst);
    }

    /// Reports a failure that needed no crash state, and returns false if no part of the recording is left to try.
    fn check_workload(&self, execution: &mut ExecutionRecord, checks: HistoryChecks) -> anyhow::Result<bool> {
        let steps = &mut execution.steps;
        let liveness = execution
            .liveness_ns
            .map(|ns| steps.split_off(steps.partition_point(|step| step.invoked_ns < ns)));
        execution.end_ns = execution.liveness_ns.unwrap_or(execution.end_ns);

        let events = build_workload_history(&execution.steps, liveness.as_deref());
        let verdict = self.executor.evaluate(execution, &events, checks)?;
        lock(&self.shared.results).totals.responses.add(verdict.responses);
        lock(&self.shared.results).workloads.add(verdict.symptom.is_none());
        let Some(symptom) = verdict.symptom else {
            return Ok(true);
        };

        // Otherwise every later tour would begin with this step, and get no further.
        if let Some(visit) = execution.tour.visits.last().filter(|visit| visit.effect.is_none()) {
            let mut results = lock(&self.shared.results);
            let coverage = results.tour.entry(visit.step.name()).or_default();
            coverage.ended += 1;
            coverage.miss = Some(NoEffectReason("the store failed during it".to_owned()));
        }

        // The times of a history begin with its first operation.
        let first_ns = execution.steps[0].invoked_ns;
        let violated_ns = symptom.finding.as_ref().map(|finding| first_ns + finding.time_ns);
        match symptom.inconclusive_reason() {
            Some(excuse) => lock(&self.shared.results).undecided.add(&excuse),
            None => self.add_finding(CrashFinding::from_workload_failure(
                symptom,
                execution,
                events,
                &self.executor.variation,
                self.executor.log_tails(),
            )),
        }

        // Every later state would repeat the failure, so the recording ends before its step, unless that is the first.
        let failed_ns = violated_ns.unwrap_or(execution.end_ns).min(execution.end_ns);
        let mut later_steps = execution.tour.visits.iter().skip(1).map(|visit| visit.began_ns);
        execution.end_ns = later_steps.rfind(|ns| *ns <= failed_ns).unwrap_or(failed_ns);
        Ok(violated_ns.is_none() || self.shorten_until_valid(execution)?)
    }

    /// Moves the end of a recording before all violations, since a finding need not be the earliest one. Returns false if
    /// too little would be left.
    fn shorten_until_valid(&self, execution: &mut ExecutionRecord) -> anyhow::Result<bool> {
        for _ in (0..HALVINGS_MAX).take_while(|_| !self.shared.is_stopped()) {
            let end_ns = execution.end_ns;
            let begun = execution.steps.iter().take_while(|step| step.invoked_ns <= end_ns);
            let steps = begun.map(|step| match step.completed_ns > end_ns {
                true => step.interrupted_at(end_ns),
                false => step.clone(),
            });
            if !self
                .executor
                .is_invalid(&build_workload_history(&steps.collect_vec(), None))?
            {
                return Ok(true);
            }
            execution.end_ns = end_ns.midpoint(execution.steps[0].invoked_ns);
        }
        Ok(false)
    }

    /// Returns true if a run has failed after the disk rejected a call, which is then not the store's fault. Many programs
    /// only probe for such a call, and show that by going on without it.
    pub(super) fn needs_rejected_call(&self, execution: &ExecutionRecord) -> bool {
        let mut results = lock(&self.shared.results);
        let last_write = execution.steps.iter().rfind(|step| step.is_acknowledged_write());
        let has_failed = execution.symptom.is_some() || execution.steps.iter().any(|step| step.error().is_some());

        for (call, time_ns) in &execution.disks.rejected_calls {
            if last_write.is_some_and(|step| step.invoked_ns > *time_ns) {
                results.dispensable_calls.insert(call.clone());
            } else if has_failed && !results.dispensable_calls.contains(call) {
                results.obstacle = Some(format!(
                    "the store failed after it used {call}, which the simulated disk does not support; configure it to do without"
                ));
                return true;
            }
        }
        false
    }

    fn start_error(&self, execution: &ExecutionRecord) -> anyhow::Error {
        let what = match execution.was_ready {
            true => "no operation succeeded",
            false => "the system could not be started",
        };
        let error = execution
            .steps
            .iter()
            .find_map(ClientOperation::error)
            .unwrap_or("the client did not connect");
        let mut reason = execution
            .symptom
            .as_ref()
            .map_or(error.trim_end_matches('.').to_owned(), Symptom::describe);
        if execution
            .symptom
            .as_ref()
            .is_some_and(|symptom| symptom.kind == FLOODS_DISK)
        {
            reason += "; if it preallocates files, set `setup = \"true\"` to leave its first start out";
        }

        let node = execution.symptom.as_ref().and_then(|symptom| symptom.node);
        let log = self.executor.cluster.log(node.unwrap_or(NodeId(1)));
        anyhow::anyhow!("{what}: {reason}; see {}:\n{}", log.display(), log_tail(&log, 12))
    }

    /// Returns runs that repeat a sequence and fail one of its syncs. Each kind of file gets a turn before any gets a second.
    pub(super) fn failing_sync_scripts(
        &mut self,
        recording: &Recording,
        script: &WorkloadScript,
    ) -> Vec<WorkloadScript> {
        if script.shape == WorkloadShape::Tour || !self.shared.plan.fails_syncs {
            return Vec::new();
        }

        let mut by_kind: BTreeMap<String, Vec<WorkloadScript>> = BTreeMap::new();
        recording.for_each_position(|position, _, model| {
            let next = recording.operations.get(position);
            let Some((_, sync)) = next.filter(|(_, next)| next.is_sync() && model.is_dirty(next.path())) else {
                return;
            };
            let kind = sync.kind();
            let scripts = by_kind.entry(kind.clone()).or_default();
            if scripts.len() < FAILING_SYNCS_MAX {
                // The disk counts from its mount, which includes the syncs of the workload's setup.
                let earlier = recording.operations[..position]
                    .iter()
                    .filter(|(_, one)| one.is_sync() && one.kind() == kind)
                    .count();
                let steps = recording.steps.partition_point(|step| step.invoked_ns < sync.time_ns());
                scripts.push(WorkloadScript {
                    shape: WorkloadShape::Sequence(steps + STEPS_AFTER_FAILED_SYNC),
                    failing_sync: Some((kind, earlier)),
                    ..script.clone()
                });
            }
        });

        let mut turns = Vec::new();
        for scripts in by_kind.values() {
            turns.extend(scripts.sample(self.rng, FAILING_SYNCS_MAX).cloned().enumerate());
        }
        turns.shuffle(self.rng);
        turns.sort_by_key(|(turn, _)| std::cmp::Reverse(*turn));
        turns.into_iter().map(|(_, script)| script).collect()
    }
}
