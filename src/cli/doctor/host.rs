//! `tribunal doctor` without a file: tests which faults this machine allows.
//!
//! Each fault is injected into the bundled store while clients
//! write, as in any run, so the output shows what really happened.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tribunal_history::report::FaultSummary;
use tribunal_history::{DiskEffect, Fault, FaultKind, LinkEffect, Schedule};
use tribunal_nemesis::{is_certain, kinds_in};

use crate::cli::run::{RunArgs, interrupted, on_processes};
use crate::cli::{EXIT_HARNESS, complain, progress};
use tribunal_history::report::RunOutcome;
use tribunal_runner::outcome::{EXIT_USAGE, ExitPolicy, exit_code};
use tribunal_runner::program::program;
use tribunal_runner::{Plan, SystemUnderTest};
use tribunal_world_process::{own_executable, try_own_disks};

/// Flags of the run. Some faults need five nodes.
const WORDS: [&str; 5] = [
    "--name=doctor",
    "--nemesis=all",
    "--nodes=5",
    "--seed=1",
    "--no-sensitivity",
];

/// Longest duration of a fault.
const LASTS_MS: u64 = 1_200;

/// Time for a change of members.
const CHANGE_MS: u64 = 4_000;

/// Time between the end of a fault and the start of the next.
const PAUSE_MS: u64 = 300;

/// Factor by which the times of a second try are longer.
const LONGER: u64 = 4;

/// Injects every kind of fault, and prints the results. Returns 0 if each fault that this machine allows took effect.
pub(super) fn run(runs_dir: &Path) -> u8 {
    let binary = own_executable();
    // The other version is this program again, in a process of its own.
    let other = format!("--upgrade-to={}", binary.display());
    let words: Vec<&str> = WORDS.into_iter().chain([other.as_str()]).collect();
    let mut args = RunArgs::from_words(&words);
    args.write_into(runs_dir.to_owned());
    let plan = match args.plan() {
        Ok(plan) => plan,
        Err(error) => {
            complain(&error);
            return EXIT_USAGE;
        }
    };
    match try_each(&plan, inject) {
        Ok((faults, dir)) => tell(&faults, try_own_disks(&binary).err().as_deref(), &dir),
        Err(code) => code,
    }
}

/// The faults of a run and its directory, or the exit code if it did not come to its end.
type Tried = Result<(Vec<FaultSummary>, PathBuf), u8>;

/// Tries each kind of fault. A short fault can end before a busy node has noticed it, so kinds that should have taken
/// effect and did not are tried once more, for longer.
fn try_each(plan: &Plan, mut inject: impl FnMut(&Plan) -> Tried) -> Tried {
    let (mut faults, dir) = inject(&one_of_each(plan.clone(), 1))?;
    let mut again = plan.clone();
    let best = best_of_each(&faults);
    again
        .kinds
        .retain(|kind| is_certain(*kind) && best.get(kind).is_some_and(|fault| !fault.effective));
    if again.kinds.is_empty() {
        return Ok((faults, dir));
    }
    let (more, dir) = inject(&one_of_each(again, LONGER))?;
    faults.extend(more);
    Ok((faults, dir))
}

/// Runs a plan on the bundled store.
fn inject(plan: &Plan) -> Tried {
    let SystemUnderTest::Process(system) = &plan.defendant else {
        unreachable!("a run on processes is what was asked for")
    };
    say!(
        "{} tried on the bundled store, for about {} s.",
        match plan.kinds.len() {
            1 => "One fault is".to_owned(),
            count => format!("{count} faults are"),
        },
        plan.time_limit.as_secs()
    );
    let shown = progress::Shown::new(plan.time_limit);
    let ended = on_processes(plan, system, &ExitPolicy::default(), &shown, interrupted());
    shown.finish();
    let (report, dir) = ended.map_err(|error| {
        complain(&error);
        EXIT_HARNESS
    })?;
    if report.verdict.outcome == RunOutcome::Interrupted {
        return Err(exit_code(RunOutcome::Interrupted));
    }
    Ok((report.faults, dir))
}

/// Returns the same plan with one fault of each kind, one after the other. All times are multiplied by `stretch`.
fn one_of_each(mut plan: Plan, stretch: u64) -> Plan {
    let mut faults = Schedule {
        seed: plan.seed,
        ..Schedule::default()
    };
    let mut at_ms = 1_000;
    // Other faults may be aimed at any of the first members, so changes of members come last.
    let is_change = |kind: &&FaultKind| kind.group() == "membership";
    let (changes, others): (Vec<&FaultKind>, Vec<&FaultKind>) = plan.kinds.iter().partition(is_change);
    for kind in others.into_iter().chain(changes) {
        let drawn = tribunal_nemesis::Plan {
            spares: plan.spares(),
            aims_at_single_links: *kind == FaultKind::Bridge,
            ..tribunal_nemesis::Plan::new(plan.seed, plan.nodes, [*kind].into(), Duration::from_secs(20))
        };
        let Some(mut step) = tribunal_nemesis::draw(&drawn).steps.into_iter().next() else {
            faults.not_tried.push(*kind);
            continue;
        };
        step.at_ms = at_ms;
        let duration_ms = match kind.group() {
            "membership" => CHANGE_MS,
            _ => step.duration_ms.min(LASTS_MS),
        };
        step.duration_ms = stretch * duration_ms;
        make_certain(&mut step.fault);
        at_ms += step.duration_ms + stretch * PAUSE_MS;
        faults.steps.push(step);
    }
    plan.faults = Some(faults);
    plan.time_limit = Duration::from_millis(at_ms + 1_000);
    plan
}

/// Raises the probability of faults that only strike now and then.
fn make_certain(fault: &mut Fault) {
    match fault {
        Fault::Link {
            effect: LinkEffect::Loss { percent },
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
fn best_of_each(faults: &[FaultSummary]) -> BTreeMap<FaultKind, &FaultSummary> {
    let mut tried = BTreeMap::new();
    for fault in faults {
        let best = tried.entry(fault.kind).or_insert(fault);
        if fault.effective || !best.effective {
            *best = fault;
        }
    }
    tried
}

/// Prints a line for each kind of fault.
fn tell(faults: &[FaultSummary], disks: Option<&str>, dir: &Path) -> u8 {
    let tried = best_of_each(faults);
    let mut failed = 0;
    for kind in kinds_in("process") {
        let (word, detail) = match tried.get(&kind) {
            Some(fault) if fault.effective => ("ok", fault.detail.clone()),
            Some(fault) if is_certain(kind) => {
                failed += 1;
                ("WRONG", fault.detail.clone())
            }
            Some(fault) => (
                "?",
                format!("possible, and not seen to act this time: {}", fault.detail),
            ),
            None => ("no", missing(kind, disks)),
        };
        answer!(
            "{word:<5}  {:<17}  {}",
            kind.name(),
            detail.lines().next().unwrap_or_default()
        );
    }
    if let Some(reason) = disks {
        answer!("no     --disk volatile    for systems other than the bundled store: {reason}");
    } else {
        answer!("ok     --disk volatile    a killed node of any system loses what it never synced");
    }
    if failed > 0 {
        answer!(
            "{failed} of them should work here and did not: {}/report.html",
            dir.display()
        );
        return exit_code(RunOutcome::InsufficientCoverage);
    }
    answer!("next: {} run --nemesis all", program());
    0
}

/// Explains why a kind of fault was left out.
fn missing(kind: FaultKind, disks: Option<&str>) -> String {
    match (kind.group(), disks) {
        ("disk", Some(reason)) => reason.to_owned(),
        ("clock", _) if !cfg!(target_arch = "x86_64") => "needs a processor of the kind x86-64".to_owned(),
        _ => "was not reached in time".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries kills and pauses, of which pauses take effect only from run `works_from` on. Returns the kinds and
    /// durations of each run, and whether pauses count as working.
    fn runs(works_from: usize) -> (Vec<Vec<(FaultKind, u64)>>, bool) {
        let plan = RunArgs::from_words(&["--nemesis=kill,pause", "--seed=1"]).plan();
        let mut runs = Vec::new();
        let tried = try_each(&plan.expect("valid flags"), |plan| {
            let steps = &plan.faults.as_ref().expect("a schedule").steps;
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
            Ok((faults.collect(), PathBuf::new()))
        });
        let (faults, _) = tried.expect("every run ends");
        let works = best_of_each(&faults)[&FaultKind::Pause].effective;
        (runs, works)
    }

    #[test]
    fn only_a_fault_without_effect_is_tried_again_once_and_for_longer() {
        let (once, works) = runs(1);
        assert!(once.len() == 1 && works, "{once:?}");
        let pause = once[0].iter().find(|(kind, _)| *kind == FaultKind::Pause);
        let twice = vec![
            once[0].clone(),
            vec![(FaultKind::Pause, LONGER * pause.expect("it is tried").1)],
        ];
        assert_eq!(runs(2), (twice.clone(), true));
        assert_eq!(runs(3), (twice, false));
    }
}
