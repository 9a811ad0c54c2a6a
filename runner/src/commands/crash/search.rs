//! The loop of a worker: record, try crash states, and reduce those that fail.

mod reduce;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_clients::BuiltInClient;
use tribunal_history::{Event, Finding, Outcome, PropertyClass};
use tribunal_workload::Completion;
use tribunal_workload::definition::Demand;
use tribunal_world_process::cluster::{SingleNode, StartOptions};
use tribunal_world_process::disk::model::{DiskModel, FileTree, Level, LossPattern};
use tribunal_world_process::log_tail;

use super::execute::{BREAKS_PROTOCOL, DEPTH_MAX, EXITS, Execution, Executor, Script, Symptom, WorkloadScript};
use super::queue::{Candidate, StateQueue};
use super::recording::{CrashKind, CrashState, Recording, history};
use super::{SharedSearch, WORKERS_DIR};
use crate::checks::exercised;
use crate::config::client::ClientChoice;
use crate::config::{History, check};
use crate::support::threads::lock;
use crate::verdict::headline;

/// The numbers of client operations in successive recordings, and of the states that are tried from each. A short one
/// gives quick and small findings, and a long one reaches compactions and checkpoints.
const ROUNDS: [(usize, u64); 3] = [(60, 300), (1_000, 2_000), (250, 2_000)];

/// Number of client operations after the one whose sync fails, to give the program time to build on the lost pages.
const STEPS_AFTER_FAILED_SYNC: usize = 45;

/// The percentage of the time that each kind of crash gets.
const SHARES: [(CrashKind, u32); 4] = [
    (CrashKind::Workload, 50),
    (CrashKind::Recovery, 20),
    (CrashKind::AfterKill, 15),
    (CrashKind::FailedSync, 15),
];

/// Limit of the memory for a worker's recordings other than its workload, in bytes.
const RECORDINGS_BYTES_MAX: u64 = 256 << 20;

/// Shortest wait for a node. A state that fails by a timeout is tried again with the whole liveness bound.
const PATIENCE_MIN: Duration = Duration::from_secs(2);

/// Runs the worker with this number until the test is over.
pub(super) async fn work(shared: &SharedSearch, number: usize) -> anyhow::Result<()> {
    let (spec, dir) = (&shared.test.spec, shared.dir.join(WORKERS_DIR).join(number.to_string()));
    let config = shared.test.backend.driver().single_node(spec, &dir);
    let config = config.context("the system cannot run as a single node")?;
    let client = ClientChoice::of(spec).map(|choice| Arc::new(BuiltInClient::new(choice.api, choice.options, None)));
    let options = StartOptions::default()
        .client(client)
        .workload(spec.clients.workload.name())
        .etcd_flags(spec.config.etcd_flag.clone());
    let node = SingleNode::open_with(config, spec.cluster.network, options)?;
    let Some(files) = crate::backend::run::unless_stopped(&shared.stop, prepare(shared, &node, number)).await else {
        return Ok(());
    };
    let files = files.map_err(|error| anyhow!("the system could not be started: {error}"))?;
    let mut rng = ChaCha8Rng::seed_from_u64(spec.seed);
    rng.set_stream(number as u64);
    let mut worker = SearchWorker {
        shared,
        executor: Executor::new(shared, &node),
        dir,
        files,
        rng,
        slowest: Duration::ZERO,
        stale_clients: 0,
    };
    for round in 0.. {
        if shared.is_over() {
            break;
        }
        let (length, states_max) = ROUNDS[(round + number) % ROUNDS.len()];
        worker.search(length, states_max, round == 0).await?;
    }
    Ok(())
}

/// Returns the files that each recording begins with. The first worker builds the system while the others wait.
async fn prepare(shared: &SharedSearch, node: &SingleNode, number: usize) -> anyhow::Result<FileTree> {
    let spec = &shared.test.spec;
    if number == 0 {
        node.build().await?;
        let demand = Demand::new(spec.seed, DEPTH_MAX, 3_000.0, Duration::from_secs(1));
        spec.clients.workload.prepare(&demand).map_err(|error| anyhow!(error))?;
        let files = node.prepare().await?;
        shared.deadline.get_or_init(|| Instant::now() + spec.time_limit);
        return Ok(files);
    }
    while shared.deadline.get().is_none() {
        if shared.harness.has_failed() {
            shared.stop.store(true, Ordering::SeqCst);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(node.prepare().await?)
}

struct SearchWorker<'a> {
    shared: &'a SharedSearch,
    executor: Executor<'a>,
    dir: PathBuf,
    files: FileTree,
    rng: ChaCha8Rng,
    /// The longest recovery that has succeeded.
    slowest: Duration,
    /// Number of failures that a new client did not repeat. After a few, no client is kept.
    stale_clients: u32,
}

/// The result of checking the history of one state.
enum Checked {
    Held,
    Violated(Symptom),
    NoVerdict,
}

/// The work that follows from one recording of the workload.
#[derive(Default)]
struct Round {
    queues: BTreeMap<CrashKind, StateQueue>,
    spent: BTreeMap<CrashKind, Duration>,
    /// Runs in which a sync fails; the next one is last.
    failing_syncs: Vec<WorkloadScript>,
    /// The contexts of the recoveries whose states were queued.
    contexts: BTreeSet<String>,
    recordings: Vec<Weak<Recording>>,
    positions_tried: BTreeSet<usize>,
}

impl Round {
    fn classes(&self, kind: CrashKind) -> usize {
        self.queues.get(&kind).map_or(0, StateQueue::classes)
    }

    /// Returns the kind of crash that is furthest behind its share of the time. The simplest states of the workload get
    /// up to `head_start` before all others, since they make the clearest findings. Its untried kinds of operation get
    /// four times as long, since a pass needs them all.
    fn next_kind(&self, head_start: Duration) -> Option<CrashKind> {
        let first = CrashKind::Workload;
        let spent = self.spent.get(&first).copied().unwrap_or_default();
        if self.queues.get(&first).is_some_and(|queue| {
            spent < head_start && queue.has_simple_untried() || spent < 4 * head_start && queue.has_untried_kind()
        }) {
            return Some(first);
        }
        let kinds = SHARES.into_iter().filter(|(kind, _)| self.has_work(*kind));
        let next = kinds.min_by_key(|(kind, share)| self.spent.get(kind).copied().unwrap_or_default() / *share);
        next.map(|(kind, _)| kind)
    }

    fn has_work(&self, kind: CrashKind) -> bool {
        self.classes(kind) > 0 || kind == CrashKind::FailedSync && !self.failing_syncs.is_empty()
    }

    fn has_room(&mut self) -> bool {
        self.recordings.retain(|recording| recording.strong_count() > 0);
        let alive = self.recordings.iter().filter_map(Weak::upgrade);
        alive.map(|recording| recording.bytes()).sum::<u64>() < RECORDINGS_BYTES_MAX
    }
}

impl SearchWorker<'_> {
    /// Records a workload of this length, and tries its states.
    async fn search(&mut self, length: usize, states_max: u64, is_first: bool) -> anyhow::Result<()> {
        let script = WorkloadScript {
            seed: self.rng.random(),
            operations: length,
            time: self.shared.test.spec.time_limit / 6,
            failing_sync: None,
        };
        let Some(recording) = self.record(&script).await? else {
            return Ok(());
        };
        self.count_possible(&recording, is_first);
        let mut round = Round {
            failing_syncs: self.failing_syncs(&recording, &script),
            ..Round::default()
        };
        self.enqueue(&mut round, &recording, "");
        let mut tried = 0;
        while let Some(kind) = round
            .next_kind(script.time)
            .filter(|_| !self.shared.is_over() && tried < states_max)
        {
            let began = Instant::now();
            if let Some(candidate) = round.queues.entry(kind).or_default().take(&mut self.rng) {
                tried += u64::from(self.try_candidate(&mut round, candidate).await?);
            } else if let Some(script) = round.failing_syncs.pop()
                && let Some(recording) = self.record(&script).await?
            {
                self.enqueue(&mut round, &recording, "");
            }
            *round.spent.entry(kind).or_default() += began.elapsed();
            self.note_waiting(&round, kind);
        }
        Ok(())
    }

    /// Records which kinds of crash a pass still has to try, after a turn of the kind `last`.
    fn note_waiting(&self, round: &Round, last: CrashKind) {
        let waiting = &mut lock(&self.shared.results).waiting;

        // All states of a kind may turn out to be ones that were already tried.
        waiting.remove(&last);
        waiting.extend(
            SHARES
                .iter()
                .map(|(kind, _)| *kind)
                .filter(|kind| round.has_work(*kind)),
        );
    }

    fn enqueue(&mut self, round: &mut Round, recording: &Arc<Recording>, context: &str) {
        let queue = round.queues.entry(recording.kind).or_default();
        queue.add(recording, context, self.shared.level, &self.shared.tries, &mut self.rng);
    }

    fn patience(&self) -> Duration {
        (self.slowest * 10)
            .max(PATIENCE_MIN)
            .min(self.shared.test.spec.checks.liveness_bound)
    }

    fn model_of(&self, files: FileTree) -> DiskModel {
        DiskModel::new(files, self.shared.test.spec.config.torn_sectors)
    }

    async fn record(&mut self, script: &WorkloadScript) -> anyhow::Result<Option<Arc<Recording>>> {
        let (kind, patience) = match script.failing_sync {
            Some(_) => (CrashKind::FailedSync, self.patience()),
            None => (CrashKind::Workload, self.shared.test.spec.checks.liveness_bound),
        };
        // A client that has lost its connection would fail the first operation.
        self.executor.client = None;
        let executed = self.executor.execute(&self.files, Script::Workload(script), patience);
        let Some(execution) = executed.await? else {
            return Ok(None);
        };
        // After a failed sync, a program may refuse to go on.
        if kind == CrashKind::Workload {
            let (log, problem) = (self.executor.node.log(), execution.symptom.as_ref());
            let exit = problem.map(|symptom| symptom.sentence.replace("After the crash, ", ""));
            if let Some(error) = exit.as_ref().filter(|exit| exit.starts_with(BREAKS_PROTOCOL)) {
                bail!("{}", error.trim_end_matches('.'));
            }
            let completions = || execution.steps.iter().filter_map(|step| step.completion.as_ref());
            if !completions().any(|completion| matches!(completion, Completion::Ok(_))) {
                let cause = completions().find_map(|completion| match completion {
                    Completion::Fail(cause) | Completion::Info(cause) => Some(cause.text.clone()),
                    Completion::Ok(_) => None,
                });
                let what = if execution.was_ready {
                    "no operation succeeded"
                } else {
                    "the system could not be started"
                };
                let reason = exit
                    .or(cause)
                    .unwrap_or_else(|| "the client did not connect".to_owned());
                let (reason, tail) = (reason.trim_end_matches('.'), log_tail(&log, 12));
                bail!("{what}: {reason}; see {}:\n{tail}", log.display());
            }
            if problem.is_some_and(|symptom| symptom.kind == EXITS) {
                lock(&self.shared.results).unprovoked_exit = exit;
                self.shared.stop.store(true, Ordering::SeqCst);
            }
        }
        let model = self.model_of(self.files.clone());
        Ok(Some(Arc::new(Recording::new(kind, None, model, execution)?)))
    }

    fn count_possible(&self, recording: &Recording, is_first: bool) {
        let mut results = lock(&self.shared.results);
        recording.for_each_position(|position, model| {
            let coverage = results.coverage.entry(recording.kind_before(position)).or_default();
            coverage.is_required |= is_first;
            coverage.points += 1;
            coverage.states += 2_f64.powi(model.unsynced().choices(self.shared.level).min(200) as i32);
        });
        match recording.is_truncated {
            true => results.truncated_recordings += 1,
            false => results.whole_recordings += 1,
        }
        if results.history.is_empty() {
            results.history = history(&recording.steps, &[]);
        }
    }

    /// Returns runs that repeat `script` and fail one of its syncs. Each kind of file gets a turn before any gets a second.
    fn failing_syncs(&mut self, recording: &Recording, script: &WorkloadScript) -> Vec<WorkloadScript> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        let mut by_kind: BTreeMap<String, Vec<WorkloadScript>> = BTreeMap::new();
        recording.for_each_position(|position, model| {
            let Some(sync) = recording
                .operations
                .get(position)
                .filter(|operation| operation.is_sync())
            else {
                return;
            };
            let count = counts.entry(sync.kind()).or_default();
            if model.is_dirty(sync.path()) {
                let steps = recording.steps.partition_point(|step| step.span.0 < sync.end());
                by_kind.entry(sync.kind()).or_default().push(WorkloadScript {
                    operations: steps + STEPS_AFTER_FAILED_SYNC,
                    failing_sync: Some((sync.kind(), *count)),
                    ..script.clone()
                });
            }
            *count += 1;
        });
        let mut turns = Vec::new();
        for scripts in by_kind.values() {
            // Early syncs make for short runs.
            let early = scripts[..scripts.len().min(24)].sample(&mut self.rng, 24).cloned();
            turns.extend(early.enumerate());
        }
        turns.shuffle(&mut self.rng);
        turns.sort_by_key(|(turn, _)| std::cmp::Reverse(*turn));
        turns.into_iter().map(|(_, script)| script).collect()
    }

    /// Builds a state and recovers from it. Returns false if it has been tried before.
    async fn try_candidate(&mut self, round: &mut Round, candidate: Candidate) -> anyhow::Result<bool> {
        let (recording, position) = (candidate.recording, candidate.position);
        let (kind, model) = (recording.kind, recording.model(position));
        let loss = model.unsynced().loss(self.shared.level, &candidate.pattern);
        let (files, point) = (model.state(&loss), recording.kind_before(position));
        // Recoveries after a failed sync are not crashed: hardly any program can tell what its cache then holds.
        let has_sequel = kind != CrashKind::FailedSync && recording.depth() + 1 < DEPTH_MAX;
        let is_kill = has_sequel && candidate.pattern == LossPattern::Nothing;
        let is_kill = is_kill && model.unsynced().choices(self.shared.level) > 0;
        let state = CrashState {
            recording,
            position,
            loss,
        };
        let digest = digest(&state, &files, is_kill);
        {
            let mut results = lock(&self.shared.results);
            let is_new = results.seen.insert(digest);
            if let Some(coverage) = results.coverage.get_mut(&point).filter(|_| kind == CrashKind::Workload) {
                coverage.points_tried += u64::from(round.positions_tried.insert(position));
                coverage.states_tried += u64::from(is_new);
            }
            if !is_new {
                return Ok(false);
            }
        }
        if self.stale_clients > 2 {
            self.executor.client = None;
        }
        let (had_client, patience) = (self.executor.client.is_some(), self.patience());
        let Some(execution) = self.recover(&state, &files, patience).await? else {
            return Ok(false);
        };
        *lock(&self.shared.results).tried.entry(kind).or_default() += 1;
        lock(&self.shared.results).witnesses += u64::from(execution.is_witness);
        if execution.symptom.is_some() {
            let failed = self.failure(state, execution)?;
            self.investigate(failed, had_client).await?;
        } else if has_sequel {
            let (kind, context) = match is_kill {
                true => (CrashKind::AfterKill, point),
                false => (CrashKind::Recovery, candidate.name),
            };
            if (round.contexts.insert(context.clone()) || round.classes(kind) < 20) && round.has_room() {
                let model = if is_kill { model } else { self.model_of(files) };
                let recording = Arc::new(Recording::new(kind, Some(state), model, execution)?);
                round.recordings.push(Arc::downgrade(&recording));
                self.enqueue(round, &recording, &context);
            }
        }
        Ok(true)
    }

    /// Starts the node on a crash state, and checks what it does. Returns `None` if the test was stopped.
    async fn recover(
        &mut self,
        state: &CrashState,
        files: &FileTree,
        patience: Duration,
    ) -> anyhow::Result<Option<Execution>> {
        let (spec, began) = (&self.shared.test.spec, Instant::now());
        let (keys, depth) = (&state.recording.keys, state.recording.depth());
        let before = state.steps(self.shared.level == Level::Posix);
        let script = Script::Recovery {
            keys,
            depth,
            before: &before,
        };
        let executed = self.executor.execute(files, script, patience);
        let Some(mut execution) = executed.await? else {
            return Ok(None);
        };
        if execution.symptom.is_some() {
            return Ok(Some(execution));
        }
        self.slowest = self.slowest.max(began.elapsed());
        match self.check(&history(&before, &execution.steps))? {
            Checked::Violated(symptom) => execution.symptom = Some(symptom),
            Checked::Held => execution.is_witness = before.iter().any(|step| step.is_acknowledged_write()),
            Checked::NoVerdict => {}
        }
        if execution.symptom.is_none() {
            let mut results = spec.checks.extensions.inspect_nodes(&self.dir).into_iter();
            let failed =
                results.find(|one| one.outcome() == Outcome::Fail && one.property.class == PropertyClass::Safety);
            execution.symptom = failed.map(|one| Symptom::new("the node reports a problem", &one.property.detail));
        }
        if execution.symptom.is_none() {
            let error = self.executor.node.check_integrity(spec.checks.liveness_bound).await;
            execution.symptom = error.map(|error| Symptom::new("the integrity check fails", &error));
        }
        Ok(Some(execution))
    }

    /// Applies the checks of the test to a history.
    fn check(&self, events: &[Event]) -> anyhow::Result<Checked> {
        let checks = &self.shared.test.spec.checks;
        let (history, mut findings) = (History::new(events, &checks.options), Vec::<Finding>::new());
        let mut properties = Vec::new();
        for each in &checks.history {
            let result = check::run(&**each, &history);
            properties.push(result.property);
            findings.extend(result.findings);
        }
        if let Some(specification) = checks.specification() {
            exercised::add_durability(specification, events, &mut properties, &mut findings);
        }
        let with = |verdict| properties.iter().find(|property| property.verdict == verdict);
        if let Some(finding) = findings.into_iter().next() {
            return Ok(Checked::Violated(Symptom {
                kind: finding.class.title().to_owned(),
                sentence: headline::of_finding(&finding),
                is_timeout: false,
                finding: Some(Box::new(finding)),
            }));
        }
        if let Some(property) = with(Outcome::Error) {
            bail!("{}", property.detail);
        }
        if let Some(property) = with(Outcome::Unknown) {
            let undecided = &mut lock(&self.shared.results).undecided;
            *undecided = (undecided.0 + 1, property.detail.clone());
        }
        let failed = with(Outcome::Fail).filter(|property| property.class == PropertyClass::Safety);
        Ok(match failed {
            Some(property) => Checked::Violated(Symptom::new("a check fails", &property.detail)),
            None if properties.first().is_some_and(|main| main.verdict == Outcome::Pass) => Checked::Held,
            None => Checked::NoVerdict,
        })
    }
}

/// Returns a number that is the same for states with the same files, the same promises and the same sequel.
fn digest(state: &CrashState, files: &FileTree, is_kill: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    let steps = state.steps(true);
    let acknowledged = steps.iter().filter(|step| step.completion.is_some()).count();
    // The time of the first operation stands for the recording of the workload.
    let workload = steps.first().map(|step| step.times_ns.0);
    (files.digest(), workload, acknowledged, is_kill).hash(&mut hasher);
    hasher.finish()
}
