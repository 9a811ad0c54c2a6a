//! `tribunal doctor` without a file: tests which faults this machine allows.
//!
//! Each fault is injected into the bundled store while clients
//! write, as in any run, so the output shows what really happened.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tribunal_history::report::FaultSummary;
use tribunal_history::{DiskEffect, Fault, FaultKind, LinkEffect, Report, Schedule};
use tribunal_nemesis::{is_certain, kinds_in};

use crate::cli::run::{RunArgs, interrupted, on_processes};
use crate::cli::{EXIT_HARNESS, complain, progress};
use crate::runner::outcome::{EXIT_USAGE, ExitPolicy, exit_code};
use crate::runner::program::program;
use crate::runner::{Plan, SystemUnderTest};
use crate::world::process::{own_executable, try_own_disks};
use tribunal_history::report::RunOutcome;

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

/// Injects every kind of fault, and prints the results. Returns 0 if each fault that this machine allows took effect.
pub(super) fn run(runs_dir: &Path) -> u8 {
    let binary = own_executable();
    // The other version is this program again, in a process of its own.
    let other = format!("--upgrade-to={}", binary.display());
    let words: Vec<&str> = WORDS.into_iter().chain([other.as_str()]).collect();
    let mut args = RunArgs::from_words(&words);
    args.write_into(runs_dir.to_owned());
    let plan = match args.plan() {
        Ok(plan) => one_of_each(plan),
        Err(error) => {
            complain(&error);
            return EXIT_USAGE;
        }
    };
    let SystemUnderTest::Process(system) = &plan.defendant else {
        unreachable!("a run on processes is what was asked for")
    };
    say!(
        "Every fault is tried on the bundled store, for about {} s.",
        plan.time_limit.as_secs()
    );
    let shown = progress::Shown::new(plan.time_limit);
    let ended = on_processes(&plan, system, &ExitPolicy::default(), &shown, interrupted());
    shown.finish();
    let (report, dir) = match ended {
        Ok(ended) => ended,
        Err(error) => {
            complain(&error);
            return EXIT_HARNESS;
        }
    };
    if report.verdict.outcome == RunOutcome::Interrupted {
        return exit_code(RunOutcome::Interrupted);
    }
    let disks = try_own_disks(&binary).err();
    tell(&report, disks.as_deref(), &dir)
}

/// Returns the same plan with one fault of each kind, one after the other.
fn one_of_each(mut plan: Plan) -> Plan {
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
            ..tribunal_nemesis::Plan::new(plan.seed, plan.nodes, [*kind].into(), Duration::from_secs(20))
        };
        let Some(mut step) = tribunal_nemesis::draw(&drawn).steps.into_iter().next() else {
            faults.not_tried.push(*kind);
            continue;
        };
        step.at_ms = at_ms;
        step.duration_ms = match kind.group() {
            "membership" => CHANGE_MS,
            _ => step.duration_ms.min(LASTS_MS),
        };
        make_certain(&mut step.fault);
        at_ms += step.duration_ms + PAUSE_MS;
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

/// Prints a line for each kind of fault.
fn tell(report: &Report, disks: Option<&str>, dir: &Path) -> u8 {
    let mut tried: BTreeMap<FaultKind, &FaultSummary> = BTreeMap::new();
    for fault in &report.faults {
        let best = tried.entry(fault.kind).or_insert(fault);
        if fault.effective {
            *best = fault;
        }
    }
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
