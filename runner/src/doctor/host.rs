//! Tests which faults this machine allows.
//!
//! Each fault is injected into the bundled store while clients write, as in any run, so the result shows what really
//! happened.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tribunal_history::report::{FaultSummary, RunOutcome};
use tribunal_history::{DiskEffect, Fault, FaultKind, LinkEffect, Schedule};
use tribunal_nemesis::{is_certain, kinds_in};
use tribunal_world_process::network::PRIVATE_FAULTS;
use tribunal_world_process::{NetworkMode, helper, try_own_disks};

use crate::run::TestRunner;
use tribunal_harness::backend::Test;
use tribunal_harness::config::{Registry, RunConfig};

/// Longest duration of a fault.
const LASTS_MS: u64 = 1_200;

/// Time for a change of members.
const CHANGE_MS: u64 = 4_000;

/// Time between the end of a fault and the start of the next.
const PAUSE_MS: u64 = 300;

/// Factor by which the times of a second try are longer.
const LONGER: u64 = 4;

/// The result of trying a kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultStatus {
    /// It took effect.
    Works,
    /// It should have taken effect, and did not.
    Broken,
    /// It was injected and had no effect, which can happen by chance.
    Unproven,
    /// This machine supports it, but the runs ended before its turn.
    NotReached,
    /// This machine does not support it.
    Unavailable,
}

/// The result of [`check_host`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HostDiagnosis {
    /// Each kind of fault, with its result and the reason for it.
    pub faults: Vec<(FaultKind, FaultStatus, String)>,
    /// The reason why nodes cannot have volatile disks, if they cannot.
    pub disk_error: Option<String>,
    /// The directory of the last run.
    pub dir: PathBuf,
}

/// Injects every kind of fault into the bundled store. Returns `None` if it was interrupted.
///
/// # Errors
/// Returns an error if the test cannot be run, or the cluster does not start or serve.
pub fn check_host(runs_dir: &Path, runner: &mut dyn TestRunner) -> anyhow::Result<Option<HostDiagnosis>> {
    // The runs below may use the private network, but other runs use loopback addresses by default.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    listener
        .and_then(|listener| TcpStream::connect(listener.local_addr()?))
        .context("a cluster cannot start without the loopback interface; try `ip link set lo up`")?;
    let binary = helper::path();
    let settings = RunConfig {
        name: "doctor".to_owned(),
        runs_dir: runs_dir.to_owned(),
        nemesis: Some("all".to_owned()),
        network: Some(NetworkMode::Auto),
        // Some faults need five nodes.
        nodes: Some(5),
        // The other version is the same program again, in a process of its own.
        upgrade_to: Some(binary.display().to_string()),
        seed: Some(1),
        no_sensitivity: true,
        ..RunConfig::default()
    };
    let test = settings.test(&Registry::default())?;
    let Some((faults, dir)) = try_each_fault(&test, |test| run_fault_trial(test, runner))? else {
        return Ok(None);
    };
    let disk_error = try_own_disks(&binary).err();
    let tried = best_attempt_per_kind(&faults);
    let mut kinds = kinds_in("process");
    kinds.extend(PRIVATE_FAULTS);
    let faults = kinds.into_iter().map(|kind| match tried.get(&kind) {
        Some(fault) if fault.effective => (kind, FaultStatus::Works, fault.detail.clone()),
        Some(fault) if is_certain(kind) => (kind, FaultStatus::Broken, fault.detail.clone()),
        Some(fault) => (kind, FaultStatus::Unproven, fault.detail.clone()),
        None if test.spec.nemesis.kinds.contains(&kind) => (
            kind,
            FaultStatus::NotReached,
            "the run ended before its turn".to_owned(),
        ),
        None => (
            kind,
            FaultStatus::Unavailable,
            unavailable_reason(kind, disk_error.as_deref()),
        ),
    });
    Ok(Some(HostDiagnosis {
        faults: faults.collect(),
        disk_error,
        dir,
    }))
}

/// The faults of a run and its directory, or `None` if it was interrupted.
type TrialResult = anyhow::Result<Option<(Vec<FaultSummary>, PathBuf)>>;

/// Tries each kind of fault. A short fault can end before a busy node has noticed it, so kinds that should have taken
/// effect and did not, or had no turn, are tried once more, for longer.
fn try_each_fault(test: &Test, mut inject: impl FnMut(Test) -> TrialResult) -> TrialResult {
    let Some((faults, dir)) = inject(with_one_fault_per_kind(test.clone(), 1))? else {
        return Ok(None);
    };
    let mut kinds = test.spec.nemesis.kinds.clone();
    let best = best_attempt_per_kind(&faults);
    kinds.retain(|kind| best.get(kind).is_none_or(|fault| is_certain(*kind) && !fault.effective));
    if kinds.is_empty() {
        return Ok(Some((faults, dir)));
    }
    let second = inject(with_one_fault_per_kind(
        test.with_spec(test.spec.with_fault_kinds(kinds)),
        LONGER,
    ))?;
    Ok(second.map(|(more, dir)| ([faults, more].concat(), dir)))
}

/// Runs a test on the bundled store.
fn run_fault_trial(test: Test, runner: &mut dyn TestRunner) -> TrialResult {
    let spec = &test.spec;
    let faults = match spec.nemesis.kinds.len() {
        1 => "One fault is".to_owned(),
        count => format!("{count} faults are"),
    };
    let seconds = spec.time_limit.as_secs();
    runner.status(&format!("{faults} tried on the bundled store, for about {seconds} s."));
    let (report, dir) = runner.run(test)?;
    if report.verdict.outcome == RunOutcome::Interrupted {
        return Ok(None);
    }
    // Faults prove nothing on a cluster that does not work.
    let has_served = report.operations.iter().any(|counts| counts.ok > 0);
    ensure!(
        has_served && report.verdict.outcome != RunOutcome::HarnessError,
        "the bundled store could not be tested (see {}): {}",
        dir.display(),
        report.verdict.headline
    );
    Ok(Some((report.faults, dir)))
}

/// Returns the same test with one fault of each kind, one after the other. All times are multiplied by `stretch`.
fn with_one_fault_per_kind(test: Test, stretch: u64) -> Test {
    let spec = &test.spec;
    let mut faults = Schedule {
        seed: spec.seed,
        ..Schedule::default()
    };
    let mut at_ms = 1_000;
    // Other faults may be aimed at any of the first members, so changes of members come last.
    let is_change = |kind: &&FaultKind| kind.group() == "membership";
    let (changes, others): (Vec<&FaultKind>, Vec<&FaultKind>) = spec.nemesis.kinds.iter().partition(is_change);
    for kind in others.into_iter().chain(changes) {
        let drawn = tribunal_nemesis::Plan {
            spares: spec.spare_node_count(),
            aims_at_single_links: *kind == FaultKind::Bridge,
            ..tribunal_nemesis::Plan::new(spec.seed, spec.cluster.nodes, [*kind].into(), Duration::from_secs(20))
        };
        let Some(mut step) = tribunal_nemesis::draw(&drawn, &[]).steps.into_iter().next() else {
            faults.not_tried.push(*kind);
            continue;
        };
        step.at_ms = at_ms;
        let duration_ms = match kind.group() {
            "membership" => CHANGE_MS,
            _ => step.duration_ms.min(LASTS_MS),
        };
        step.duration_ms = stretch * duration_ms;
        raise_fault_probability(&mut step.fault);
        at_ms += step.duration_ms + stretch * PAUSE_MS;
        faults.steps.push(step);
    }
    test.with_spec(spec.with_schedule(faults, Duration::from_millis(at_ms + 1_000)))
}

/// Raises the probability of faults that only strike now and then.
fn raise_fault_probability(fault: &mut Fault) {
    match fault {
        Fault::Link {
            effect:
                LinkEffect::Loss { percent } | LinkEffect::Duplicate { percent } | LinkEffect::Reorder { percent, .. },
            ..
        }
        | Fault::Disk {
            effect: DiskEffect::SyncError { percent } | DiskEffect::WriteError { percent },
            ..
        } => *percent = 50,
        _ => {}
    }
}

/// Returns a fault of each kind that was tried: one that took effect, or else the last.
fn best_attempt_per_kind(faults: &[FaultSummary]) -> BTreeMap<FaultKind, &FaultSummary> {
    let mut tried = BTreeMap::new();
    for fault in faults {
        let best = tried.entry(fault.kind).or_insert(fault);
        if fault.effective || !best.effective {
            *best = fault;
        }
    }
    tried
}

/// Explains why a kind of fault was left out.
fn unavailable_reason(kind: FaultKind, disks: Option<&str>) -> String {
    match (kind.group(), disks) {
        ("disk", Some(reason)) => reason.to_owned(),
        ("clock", _) if !cfg!(target_arch = "x86_64") => "needs an x86-64 processor".to_owned(),
        ("link", _) if PRIVATE_FAULTS.contains(&kind) => "needs the private network".to_owned(),
        _ => "this machine does not support it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries kills and pauses, of which pauses take effect only from run `works_from` on. Returns the kinds and
    /// durations of each run, and whether pauses count as working.
    fn run_trials(works_from: usize) -> (Vec<Vec<(FaultKind, u64)>>, bool) {
        let test = RunConfig::from_words(&["--nemesis=kill,pause", "--seed=1"]).test(&Registry::default());
        let mut runs = Vec::new();
        let tried = try_each_fault(&test.expect("valid flags"), |test| {
            let steps = test.schedule().steps;
            runs.push(steps.iter().map(|step| (step.fault.kind(), step.duration_ms)).collect());
            let faults = steps.iter().map(|step| FaultSummary {
                step: 0,
                kind: step.fault.kind(),
                fault: step.fault.clone(),
                nodes: Vec::new(),
                start_ns: 0,
                stop_ns: None,
                effective: step.fault.kind() == FaultKind::Kill || runs.len() >= works_from,
                detail: String::new(),
                ok_meanwhile: 0,
            });
            Ok(Some((faults.collect(), PathBuf::new())))
        });
        let (faults, _) = tried.ok().flatten().expect("every run ends");
        let works = best_attempt_per_kind(&faults)[&FaultKind::Pause].effective;
        (runs, works)
    }

    #[test]
    fn only_ineffective_fault_gets_one_longer_retry() {
        let (once, works) = run_trials(1);
        assert!(once.len() == 1 && works, "{once:?}");
        let pause = once[0].iter().find(|(kind, _)| *kind == FaultKind::Pause);
        let twice = vec![
            once[0].clone(),
            vec![(FaultKind::Pause, LONGER * pause.expect("it is tried").1)],
        ];
        assert_eq!(run_trials(2), (twice.clone(), true));
        assert_eq!(run_trials(3), (twice, false));
    }
}
