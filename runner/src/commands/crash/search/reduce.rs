//! Turns a failing crash state into a finding: confirms it, reduces its loss, and groups it with those of its cause.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tribunal_history::AnomalyClass;
use tribunal_world_process::disk::model::{Fate, Level};

use super::SearchWorker;
use crate::commands::crash::execute::ExecutionRecord;
use crate::commands::crash::finding::{CrashFinding, FailedState, FailureCondition};
use crate::commands::crash::history::build_history;
use crate::commands::crash::recording::{CrashKind, CrashState};
use crate::commands::crash::recover::HistoryCheckResult;
use crate::commands::crash::results::SearchResults;
use crate::commands::crash::symptom::{BREAKS_PROTOCOL, Symptom};
use crate::support::threads::lock;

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
            && !matches!(
                self.executor
                    .check_history(&build_history(&state.client_operations(false), &execution.steps))?,
                HistoryCheckResult::Violated(_)
            );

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
            harmless_order: None,
        }))
    }

    /// Confirms and reduces a failure, and adds its finding.
    pub(super) async fn confirm_and_reduce_failure(
        &mut self,
        mut failed: FailedState,
        had_client: bool,
    ) -> anyhow::Result<()> {
        if self.count_known_failure(&failed)
            || self.detect_state_outside_data_dir(&failed).await?
            || self.fails_only_without_peers(&failed).await?
        {
            return Ok(());
        }
        let is_excusable = failed.symptom.is_timeout || had_client && failed.symptom.kind == BREAKS_PROTOCOL;
        match self
            .retry_crash_state(failed.state.clone(), self.executor.spec.checks.liveness_bound)
            .await?
        {
            Some(again) if is_excusable => failed = again,
            Some(_) => {}
            // The first wait is shorter than the liveness bound, and a client may still have its old connection.
            None if is_excusable => {
                self.stale_clients += u32::from(had_client);
                lock(&self.shared.results).retried.add(&failed.symptom.kind);
                return Ok(());
            }
            None => return self.report_intermittent(failed).await,
        }
        if let Some(excuse) = failed.symptom.inconclusive_reason() {
            lock(&self.shared.results).undecided.add(&excuse);
            return Ok(());
        }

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
        failed = self.narrow_to_one_node(failed, deadline).await?;

        // A state that a common file system can produce is worth more than a smaller one that it cannot.
        if !failed.is_possible_on_ext4() {
            failed = self.minimize_data_loss(failed, Level::Posix, deadline).await?;
        }
        if !failed.is_possible_on_ext4()
            && failed
                .state
                .recording
                .origin
                .as_ref()
                .is_none_or(CrashState::is_possible_on_ext4)
        {
            failed = self
                .replace_if_same_failure(failed.state.closest_ext4_state(), failed)
                .await?;
        }
        if failed.is_possible_on_ext4() {
            failed = self.minimize_data_loss(failed, Level::Ext4, deadline).await?;
        }

        if !self.count_known_failure(&failed) {
            failed = self.bisect_crash_position(failed, deadline).await?;
            if !self.shared.is_over() {
                self.try_other_quorum(&mut failed).await?;
            }
            self.add_finding(CrashFinding::from_failed_state(failed, &self.executor));
        }
        Ok(())
    }

    /// Ends the test and returns true if the nodes return data that their files cannot have, because those are from before
    /// the workload. A file outside the data directories shows no other way if the store closes it after each write.
    async fn detect_state_outside_data_dir(&mut self, failed: &FailedState) -> anyhow::Result<bool> {
        if std::mem::replace(&mut self.has_tried_first_state, true) {
            return Ok(false);
        }

        let first = self
            .retry_crash_state(failed.state.state_before_workload(), self.recovery_stage_timeout())
            .await?;
        let finding = first.and_then(|first| first.symptom.finding);
        if finding.is_none_or(|finding| finding.class != AnomalyClass::PhantomValue) {
            return Ok(false);
        }
        self.reject_outside_state("the store returned values after its data was reset to the start of the recording");
        Ok(true)
    }

    /// Returns true if the nodes fail only because they refuse to run without all of their peers.
    async fn fails_only_without_peers(&mut self, failed: &FailedState) -> anyhow::Result<bool> {
        let order = &failed.state.order;
        let quorum = BTreeSet::from_iter(order.first.iter().copied());
        let can_do_without = {
            let results = lock(&self.shared.results);
            results.quorums.get(&quorum).is_some_and(|served| served.succeeded > 0)
        };
        if order.rest.is_empty() || can_do_without || self.shared.plan.promises_failover {
            return Ok(false);
        }

        let together = CrashState {
            order: order.all_at_once(),
            ..failed.state.clone()
        };
        let recovers = self
            .retry_crash_state(together, self.executor.spec.checks.liveness_bound)
            .await?
            .is_none();
        if recovers {
            lock(&self.shared.results).quorums.entry(quorum).or_default().add(false);
        }
        Ok(recovers)
    }

    /// Spares the nodes whose losses the failure does not need. If it needs only one, the crash is aimed at that node.
    async fn narrow_to_one_node(&mut self, mut failed: FailedState, deadline: Instant) -> anyhow::Result<FailedState> {
        let disks = failed.state.disks();
        for (node, _, loss) in disks.iter().skip(1) {
            let mut spared = failed.state.clone();
            spared.others.remove(node);
            match loss.is_empty() {
                true => failed.state = spared,
                false if Instant::now() < deadline => failed = self.replace_if_same_failure(spared, failed).await?,
                false => {}
            }
        }

        if let Some((node, _, loss)) = disks
            .into_iter()
            .find(|(node, ..)| failed.state.others.keys().eq([node]))
        {
            let aimed = CrashState {
                node,
                others: [].into(),
                ..failed.state.with_loss(loss)
            };
            failed = self.replace_if_same_failure(aimed, failed).await?;
        }
        Ok(failed)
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
            let recovers = self
                .retry_crash_state(other, self.recovery_stage_timeout())
                .await?
                .is_none()
                && !self.shared.is_stopped();
            failed.harmless_order = recovers.then_some(order);
        }
        Ok(())
    }

    /// Adds the finding for a state that has failed once and recovered once. Such a state cannot be reduced.
    async fn report_intermittent(&mut self, failed: FailedState) -> anyhow::Result<()> {
        let mut failures = 1;
        for _ in 2..RECOVERIES {
            let again = self
                .retry_crash_state(failed.state.clone(), self.recovery_stage_timeout())
                .await?;
            failures += u32::from(again.is_some_and(|again| again.is_same_failure(&failed)));
        }

        let mut finding = CrashFinding::from_failed_state(failed, &self.executor);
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

    /// Keeps ever smaller parts of the loss on the disk, as long as the state still fails in the same way. Then loses
    /// torn writes completely, which is easier to follow.
    async fn minimize_data_loss(
        &mut self,
        mut failed: FailedState,
        level: Level,
        deadline: Instant,
    ) -> anyhow::Result<FailedState> {
        let model = failed.state.target_disk_model();
        let mut size = failed.state.loss.len();
        let mut tried = Vec::new();
        while size > 0 {
            let indexes = Vec::from_iter(failed.state.loss.keys().copied());
            for kept in indexes.chunks(size) {
                let mut loss = failed.state.loss.clone();
                loss.retain(|index, _| !kept.contains(index));
                let loss = model.unsynced().restrict(level, &loss);
                if Instant::now() < deadline && loss.len() < failed.state.loss.len() && !tried.contains(&loss) {
                    tried.push(loss.clone());
                    failed = self
                        .replace_if_same_failure(failed.state.with_loss(loss), failed)
                        .await?;
                }
            }
            size = if size == 1 {
                0
            } else {
                size.min(failed.state.loss.len()).div_ceil(2)
            };
        }
        let whole = failed.state.loss.keys().map(|index| (*index, Fate::Lost)).collect();
        let whole = model.unsynced().restrict(level, &whole);
        if Instant::now() < deadline && whole != failed.state.loss && whole.len() == failed.state.loss.len() {
            failed = self
                .replace_if_same_failure(failed.state.with_loss(whole), failed)
                .await?;
        }
        Ok(failed)
    }

    /// Bisects for an earlier position at which the same loss fails. The last operation before the crash is then one that
    /// the failure needs, and the explanation can name it.
    async fn bisect_crash_position(
        &mut self,
        mut failed: FailedState,
        deadline: Instant,
    ) -> anyhow::Result<FailedState> {
        let level = if failed.is_possible_on_ext4() {
            Level::Ext4
        } else {
            Level::Posix
        };
        let mut first = 0;
        while first < failed.state.position && !failed.state.loss.is_empty() && Instant::now() < deadline {
            let middle = first.midpoint(failed.state.position);
            let other = match failed.state.at_earlier_position(middle, level) {
                Some(state) => self.retry_crash_state(state, self.recovery_stage_timeout()).await?,
                None => None,
            };
            match other.filter(|other| {
                other.is_same_failure(&failed) && other.causal_conditions().is_subset(&failed.conditions)
            }) {
                Some(other) => failed = other,
                None => first = middle + 1,
            }
        }
        Ok(failed)
    }

    /// Returns the failure of `state` if it is like `failed`, and otherwise `failed`.
    async fn replace_if_same_failure(&mut self, state: CrashState, failed: FailedState) -> anyhow::Result<FailedState> {
        let other = self.retry_crash_state(state, self.recovery_stage_timeout()).await?;
        Ok(other.filter(|other| other.is_same_failure(&failed)).unwrap_or(failed))
    }

    /// Tries a state with a new client, and returns the failure if there is one.
    async fn retry_crash_state(
        &mut self,
        state: CrashState,
        patience: Duration,
    ) -> anyhow::Result<Option<FailedState>> {
        if self.shared.is_stopped() {
            return Ok(None);
        }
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
