//! Turns a failing crash state into a finding: has it confirmed and reduced, and groups it with those of its cause.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tribunal_history::AnomalyClass;
use tribunal_world_process::disk::model::Level;

use super::SearchWorker;
use super::reduce::{Confirmation, Doubts, Patience, Recoveries, Reduction, confirm};
use crate::execution_record::ExecutionRecord;
use crate::failed_state::{FailedState, FailureCondition};
use crate::finding::CrashFinding;
use crate::history::build_history;
use crate::recording::{CrashKind, CrashState};
use crate::results::SearchResults;
use crate::symptom::Symptom;
use tribunal_harness::support::threads::lock;

/// Time after which the reduction of a failing state ends.
const REDUCTION_TIME: Duration = Duration::from_secs(8);

/// Number of recoveries from a state that does not always fail.
const RECOVERIES: u32 = 5;

/// Number of findings after which further failing states are only counted.
const FINDINGS_MAX: usize = 10;

/// The same limit for one symptom of a cluster. Damage from one step of the tour is still there in all later steps.
const CLUSTER_FINDINGS_PER_SYMPTOM: usize = 3;

impl SearchWorker<'_> {
    /// Collects what a finding needs from the recovery that has just ended, if the store has failed it.
    pub(super) fn collect_failed_state(
        &self,
        state: CrashState,
        execution: ExecutionRecord,
    ) -> anyhow::Result<Option<FailedState>> {
        let is_excused = self.needs_rejected_call(&execution);
        let Some(symptom) = execution.symptom.filter(|_| !is_excused) else {
            return Ok(None);
        };
        let before = state.client_operations(self.shared.plan.level == Level::Posix);
        let needs_reads = symptom.finding.is_some()
            && state.recording.kind == CrashKind::AfterKill
            && !self
                .executor
                .is_invalid(&build_history(&state.client_operations(false), &execution.steps))?;

        let losses = state
            .disks()
            .into_iter()
            .flat_map(|(_, model, loss)| model.unsynced().cause(&loss));
        let mut conditions = BTreeSet::from_iter(losses.map(FailureCondition::Loses));
        conditions.extend(state.tour_step().map(|step| FailureCondition::Step(step.name())));
        conditions.extend((!state.is_possible_on_ext4()).then_some(FailureCondition::Posix));
        conditions.extend(
            state
                .recording
                .origin
                .is_some()
                .then_some(FailureCondition::SecondCrash),
        );
        conditions.extend(
            before
                .iter()
                .all(|step| step.completion.is_none())
                .then_some(FailureCondition::NoResponse),
        );
        conditions.extend(needs_reads.then_some(FailureCondition::ReadAfterKill));
        Ok(Some(FailedState {
            history: build_history(&before, &execution.steps),
            logs: self.executor.log_tails(),
            symptom,
            state,
            conditions,
            is_rest_down: execution.is_rest_down,
            harmless_order: None,
        }))
    }

    /// Confirms and reduces a failure, and adds its finding.
    pub(super) async fn confirm_and_reduce_failure(
        &mut self,
        failed: FailedState,
        had_client: bool,
    ) -> anyhow::Result<()> {
        if self.count_known_failure(&failed) {
            return Ok(());
        }
        let was_hurried = self.recovery_stage_timeout() < self.executor.spec.checks.liveness_bound;

        // Files from before the workload cannot have its data. A file outside the data directories shows no other way if
        // the store closes it after each write.
        let first = match std::mem::replace(&mut self.has_tried_first_state, true) {
            true => None,
            false => {
                self.retry(failed.state.state_before_workload(), Patience::Short)
                    .await?
            }
        };
        let finding = first.as_ref().and_then(|first| first.symptom.finding.as_ref());
        if finding.is_some_and(|finding| finding.class == AnomalyClass::PhantomValue) {
            self.reject_outside_state(
                "the store returned values after its data was reset to the start of the recording",
            );
            return Ok(());
        }

        let kind = failed.symptom.kind;
        let quorum = BTreeSet::from_iter(failed.state.order.first.iter().copied());
        let served = lock(&self.shared.results).quorums.get(&quorum).copied();
        let doubts = Doubts {
            may_need_peers: !self.shared.plan.promises_failover && served.unwrap_or_default().succeeded == 0,
            had_old_client: had_client,
            was_hurried,
        };
        match confirm(self, failed, doubts).await? {
            Confirmation::Repeated(failed) => return self.report_reduced(failed).await,
            Confirmation::Intermittent(failed) => return self.report_intermittent(failed).await,
            Confirmation::NeedsPeers => lock(&self.shared.results).quorums.entry(quorum).or_default().add(false),
            Confirmation::Undecided(reason) => lock(&self.shared.results).undecided.add(&reason),
            Confirmation::Transient => {
                self.stale_clients += u32::from(had_client);
                lock(&self.shared.results).retried.add(&kind.to_string());
            }
        }

        // That excuse does not cover what the other state has shown.
        if let Some(first) = first.filter(|first| !first.symptom.is_outage && !first.symptom.is_timeout) {
            self.report_reduced(first).await?;
        }
        Ok(())
    }

    async fn report_reduced(&mut self, mut failed: FailedState) -> anyhow::Result<()> {
        // Once the time is over, only the first finding is worth the wait.
        let is_late = self.shared.is_over() && !lock(&self.shared.results).findings.is_empty();
        let is_reduced = lock(&self.shared.series.symptoms)
            .iter()
            .any(|known| known.is_same_symptom(&failed.symptom));
        let time = if is_late || is_reduced {
            Duration::ZERO
        } else {
            REDUCTION_TIME.max(self.slowest * 2)
        };
        let deadline = Instant::now() + time;
        failed = Reduction::new(self, deadline).reduce_loss(failed).await?;

        if !self.count_known_failure(&failed) {
            failed = Reduction::new(self, deadline).bisect_crash_position(failed).await?;
            if !self.shared.is_over() {
                self.try_other_quorum(&mut failed).await?;
            }
            self.add_finding(CrashFinding::from_failed_state(
                failed,
                self.executor.setup(),
                self.shared.plan.level,
            ));
        }
        Ok(())
    }

    /// Finds out whether the failure depends on the nodes that start first.
    async fn try_other_quorum(&mut self, failed: &mut FailedState) -> anyhow::Result<()> {
        let state = failed.state.clone();
        let Some(&joining) = state.order.rest.first() else {
            return Ok(());
        };
        let order = self
            .roles
            .restart_orders(joining)
            .into_iter()
            .max_by_key(|order| order.first.contains(&state.node));
        if let Some(order) = order {
            let other = CrashState {
                order: order.clone(),
                ..state
            };
            let recovers = self.retry(other, Patience::Short).await?.is_none() && !self.shared.is_stopped();
            failed.harmless_order = recovers.then_some(order);
        }
        Ok(())
    }

    /// Adds the finding for a state that has failed once and recovered once. Such a state cannot be reduced.
    async fn report_intermittent(&mut self, failed: FailedState) -> anyhow::Result<()> {
        let mut failures = 1;
        for _ in 2..RECOVERIES {
            let again = self.retry(failed.state.clone(), Patience::Short).await?;
            failures += u32::from(again.is_some_and(|again| again.is_same_failure(&failed)));
        }

        let mut finding = CrashFinding::from_failed_state(failed, self.executor.setup(), self.shared.plan.level);
        if !self.shared.is_stopped() {
            finding.note_failure_rate(failures, RECOVERIES);
        }
        self.add_finding(finding);
        Ok(())
    }

    /// Counts a failure toward the finding that explains it, and returns false if there is none.
    fn count_known_failure(&self, failed: &FailedState) -> bool {
        self.count_if_known(&mut lock(&self.shared.results), &failed.symptom, &failed.conditions, 1)
    }

    fn count_if_known(
        &self,
        results: &mut SearchResults,
        symptom: &Symptom,
        conditions: &BTreeSet<FailureCondition>,
        states: u64,
    ) -> bool {
        // The end of the test cuts a reduction short, which is only acceptable for the first finding.
        let findings_max = if self.shared.is_stopped() { 1 } else { FINDINGS_MAX };
        let alike = results
            .findings
            .iter()
            .filter(|finding| finding.symptom.is_same_symptom(symptom))
            .count();
        let is_closed = results.findings.len() >= findings_max
            || self.shared.plan.is_cluster && alike >= CLUSTER_FINDINGS_PER_SYMPTOM;

        let known = results
            .findings
            .iter_mut()
            .find(|finding| finding.explains(symptom, conditions));
        let is_known = known.map(|finding| finding.states += states).is_some() || is_closed;
        results.failed += if is_known { states } else { 0 };
        is_known
    }

    /// Adds a finding, unless another worker has added one for its cause in the meantime.
    pub(super) fn add_finding(&self, finding: CrashFinding) {
        let mut results = lock(&self.shared.results);

        // Another worker has found out that the crash states of this store mean nothing.
        if results.obstacle.is_some() {
            return;
        }
        if !self.count_if_known(&mut results, &finding.symptom, &finding.conditions, finding.states) {
            let is_replaced =
                |old: &mut CrashFinding| finding.explains(&old.symptom, &old.conditions) || finding.is_same_cause(old);
            let replaced: Vec<_> = results.findings.extract_if(.., is_replaced).collect();
            if replaced.is_empty() {
                results.news.push(finding.headline.clone());
            }
            results.failed += finding.states;
            results
                .findings
                .push(replaced.into_iter().fold(finding, CrashFinding::merge));
        }
        self.shared
            .stop
            .fetch_or(self.executor.spec.config.fail_fast, Ordering::SeqCst);
    }
}

impl Recoveries for SearchWorker<'_> {
    async fn retry(&mut self, state: CrashState, patience: Patience) -> anyhow::Result<Option<FailedState>> {
        if self.shared.is_stopped() {
            return Ok(None);
        }
        let patience = match patience {
            Patience::Short => self.recovery_stage_timeout(),
            Patience::Full => self.executor.spec.checks.liveness_bound,
        };

        self.executor.kept_client.take();
        match self
            .recover(&state.to_recovery_input(self.shared.plan.level), patience)
            .await?
        {
            Some(execution) => self.collect_failed_state(state, execution),
            None => Ok(None),
        }
    }
}
