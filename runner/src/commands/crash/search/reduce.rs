//! Turns a failing crash state into a finding: confirms it, reduces its loss, and groups it with those of its cause.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tribunal_world_process::disk::model::{Fate, Level};
use tribunal_world_process::log_tail;

use super::{Checked, SearchWorker};
use crate::commands::crash::execute::{BREAKS_PROTOCOL, Execution};
use crate::commands::crash::explain::{Condition, CrashFinding, FailedState};
use crate::commands::crash::recording::{CrashKind, CrashState, history};
use crate::support::threads::lock;

/// Time after which the reduction of a failing state ends.
const REDUCTION_TIME: Duration = Duration::from_secs(8);

/// Number of recoveries from a state that does not always fail.
const RECOVERIES: u32 = 5;

/// Number of findings after which further failing states are only counted.
const FINDINGS_MAX: usize = 10;

impl SearchWorker<'_> {
    /// Collects what a finding needs from a recovery that has just failed.
    pub(super) fn failure(&self, state: CrashState, execution: Execution) -> anyhow::Result<FailedState> {
        let (symptom, before) = (
            execution.symptom.expect("it has failed"),
            state.steps(self.shared.level == Level::Posix),
        );
        let needs_reads = symptom.finding.is_some()
            && state.recording.kind == CrashKind::AfterKill
            && !matches!(
                self.check(&history(&state.steps(false), &execution.steps))?,
                Checked::Violated(_)
            );
        let losses = state.model().unsynced().cause(&state.loss);
        let mut conditions = BTreeSet::from_iter(losses.into_iter().map(Condition::Loses));
        conditions.extend((!state.is_ext4()).then_some(Condition::Posix));
        conditions.extend(state.recording.origin.is_some().then_some(Condition::SecondCrash));
        conditions.extend(
            before
                .iter()
                .all(|step| step.completion.is_none())
                .then_some(Condition::NoResponse),
        );
        conditions.extend(needs_reads.then_some(Condition::ReadAfterKill));
        Ok(FailedState {
            history: history(&before, &execution.steps),
            log: log_tail(&self.executor.node.log(), 200),
            symptom,
            state,
            conditions,
        })
    }

    /// Confirms and reduces a failure, and adds its finding.
    pub(super) async fn investigate(&mut self, mut failed: FailedState, had_client: bool) -> anyhow::Result<()> {
        if self.is_known(&failed) {
            return Ok(());
        }
        let spec = &self.shared.test.spec;
        let is_excusable = failed.symptom.is_timeout || had_client && failed.symptom.kind == BREAKS_PROTOCOL;
        match self.retry(failed.state.clone(), spec.checks.liveness_bound).await? {
            Some(again) if is_excusable => failed = again,
            Some(_) => {}
            // The first wait is shorter than the liveness bound, and a client may still have its old connection.
            None if is_excusable => {
                self.stale_clients += u32::from(had_client);
                let retried = &mut lock(&self.shared.results).retried;
                *retried = (retried.0 + 1, failed.symptom.kind);
                return Ok(());
            }
            None => return self.report_intermittent(failed).await,
        }

        // A state that a common file system can produce is worth more than a smaller one that it cannot.
        let deadline = Instant::now() + REDUCTION_TIME;
        if !failed.is_ext4() {
            failed = self.reduce(failed, Level::Posix, deadline).await?;
        }
        if !failed.is_ext4() && failed.state.recording.origin.as_ref().is_none_or(CrashState::is_ext4) {
            let on_ext4 = failed
                .state
                .model()
                .unsynced()
                .restrict(Level::Ext4, &failed.state.loss);
            failed = self.prefer(failed.state.with(on_ext4), failed).await?;
        }
        if failed.is_ext4() {
            failed = self.reduce(failed, Level::Ext4, deadline).await?;
        }
        if !self.is_known(&failed) {
            failed = self.crash_earlier(failed, deadline).await?;
            if !self.is_known(&failed) {
                self.add_finding(CrashFinding::new(failed));
            }
        }
        self.shared.stop.fetch_or(spec.config.fail_fast, Ordering::SeqCst);
        Ok(())
    }

    /// Adds the finding for a state that has failed once and recovered once. Such a state cannot be reduced.
    async fn report_intermittent(&mut self, failed: FailedState) -> anyhow::Result<()> {
        let mut failures = 1;
        for _ in 2..RECOVERIES {
            let again = self.retry(failed.state.clone(), self.patience()).await?;
            failures += u32::from(again.is_some_and(|again| again.is_like(&failed)));
        }

        if !self.is_known(&failed) {
            let mut finding = CrashFinding::new(failed);
            if !self.shared.is_stopped() {
                finding.note_rate(failures, RECOVERIES);
            }
            self.add_finding(finding);
        }
        self.shared
            .stop
            .fetch_or(self.shared.test.spec.config.fail_fast, Ordering::SeqCst);
        Ok(())
    }

    /// Counts a failure toward the finding that explains it, and returns false if there is none.
    fn is_known(&self, failed: &FailedState) -> bool {
        let mut results = lock(&self.shared.results);
        // The end of the test cuts a reduction short, which is only acceptable for the first finding.
        let is_closed = results.findings.len() >= if self.shared.is_stopped() { 1 } else { FINDINGS_MAX };
        let known = results.findings.iter_mut().find(|finding| finding.explains(failed));
        let is_known = known.map(|finding| finding.states += 1).is_some() || is_closed;
        results.failed += u64::from(is_known);
        is_known
    }

    fn add_finding(&self, mut finding: CrashFinding) {
        let mut results = lock(&self.shared.results);
        let replaced = results.findings.extract_if(.., |old| finding.replaces(old));
        let states: u64 = replaced.map(|old| old.states).sum();
        if states == 0 {
            results.news.push(finding.headline.clone());
        }
        finding.states += states;
        results.failed += 1;
        results.findings.push(finding);
    }

    /// Keeps ever smaller parts of the loss on the disk, as long as the state still fails in the same way. Then loses
    /// torn writes completely, which is easier to follow.
    async fn reduce(
        &mut self,
        mut failed: FailedState,
        level: Level,
        deadline: Instant,
    ) -> anyhow::Result<FailedState> {
        let (model, mut size, mut tried) = (failed.state.model(), failed.state.loss.len(), Vec::new());
        while size > 0 {
            let indexes = Vec::from_iter(failed.state.loss.keys().copied());
            for kept in indexes.chunks(size) {
                let mut loss = failed.state.loss.clone();
                loss.retain(|index, _| !kept.contains(index));
                let loss = model.unsynced().restrict(level, &loss);
                if Instant::now() < deadline && loss.len() < failed.state.loss.len() && !tried.contains(&loss) {
                    tried.push(loss.clone());
                    failed = self.prefer(failed.state.with(loss), failed).await?;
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
            failed = self.prefer(failed.state.with(whole), failed).await?;
        }
        Ok(failed)
    }

    /// Bisects for an earlier position at which the same loss fails. The last operation before the crash is then one that
    /// the failure needs, and the explanation can name it.
    async fn crash_earlier(&mut self, mut failed: FailedState, deadline: Instant) -> anyhow::Result<FailedState> {
        let level = if failed.is_ext4() { Level::Ext4 } else { Level::Posix };
        let mut first = 0;
        while first < failed.state.position && !failed.state.loss.is_empty() && Instant::now() < deadline {
            let middle = first.midpoint(failed.state.position);
            let other = match failed.state.backdated(middle, level) {
                Some(state) => self.retry(state, self.patience()).await?,
                None => None,
            };
            match other.filter(|other| other.is_like(&failed) && other.conditions.is_subset(&failed.conditions)) {
                Some(other) => failed = other,
                None => first = middle + 1,
            }
        }
        Ok(failed)
    }

    /// Returns the failure of `state` if it is like `failed`, and otherwise `failed`.
    async fn prefer(&mut self, state: CrashState, failed: FailedState) -> anyhow::Result<FailedState> {
        let other = self.retry(state, self.patience()).await?;
        Ok(other.filter(|other| other.is_like(&failed)).unwrap_or(failed))
    }

    /// Tries a state with a new client, and returns the failure if there is one.
    async fn retry(&mut self, state: CrashState, patience: Duration) -> anyhow::Result<Option<FailedState>> {
        if self.shared.is_stopped() {
            return Ok(None);
        }
        self.executor.client = None;
        let execution = self
            .recover(&state, &state.model().state(&state.loss), patience)
            .await?;
        let failed = execution.filter(|execution| execution.symptom.is_some());
        failed.map(|execution| self.failure(state, execution)).transpose()
    }
}
