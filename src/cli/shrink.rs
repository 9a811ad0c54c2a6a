//! `tribunal shrink`: shrinks a failing run until it is small enough to read.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use tribunal_history::report::RunOutcome;
use tribunal_history::{SimulatedPlan, Step};

use super::exit::{Exit, usage};
use super::run::Terminal;
use super::values::positive_duration;
use super::{interrupt, say_if_slow};
use tribunal_runner::judge::counted;
use tribunal_runner::outcome::{EXIT_USAGE, ExitPolicy, exit_code};
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;
use tribunal_runner::shrink::{Size, Tried, chosen, failure_modes, processes, shrink};
use tribunal_runner::simulated::Looked;
use tribunal_runner::{Plan, Quiet, record, run_dir, simulated};

/// Flags of `tribunal shrink`.
#[derive(Clone, Debug, Args)]
pub struct ShrinkArgs {
    /// Run directory of a failing run
    dir: PathBuf,
    /// Time limit [default: 60s for a simulated run, 15m for one on processes]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
    /// System to test, if the run names a program; for runs on processes
    #[arg(long, value_name = "SYSTEM")]
    system: Option<String>,
    /// Folder for run directories
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Default time limits for simulated runs and for runs on processes.
const BUDGETS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(15 * 60)];

/// Folder of the smaller runs, below that of all runs.
const FOLDER: &str = "shrink";

/// Runs `tribunal shrink`. Returns 0 even if no run is smaller.
pub fn run(args: ShrinkArgs) -> Exit {
    let refused = |error: anyhow::Error| usage(error.context(format!("{} cannot be shrunk", args.dir.display())));
    if !processes::is_process_run(&args.dir) {
        return Ok(make_small(&args, record::load_plan(&args.dir).map_err(refused)?)?);
    }
    let budget = args.budget.unwrap_or(BUDGETS[1]);
    let shrunk = processes::shrink(&args.dir, args.system.clone(), &args.runs_dir, budget, &mut Terminal);
    let Some(shrunk) = shrunk.map_err(refused)? else {
        return Ok(exit_code(RunOutcome::Interrupted));
    };
    let runs = counted(shrunk.runs as usize, "run");
    let Some((headline, dir)) = &shrunk.failure else {
        answer!("it did not fail again in {runs}; more may: --budget");
        return Ok(exit_code(RunOutcome::Inconclusive));
    };
    let [before, after] = [shrunk.faults_before, shrunk.steps.len()].map(|count| counted(count, "fault"));
    let (failed, of) = (shrunk.confirmed, shrunk.confirmations);
    answer!("from {before} to {after} in {runs}; with these, {failed} of {of} runs failed");
    list(&shrunk.steps);
    if !shrunk.steps.is_empty() {
        let tries = processes::TRIES;
        answer!("without any one of them, {tries} runs did not fail, unless time ran out before");
    }
    answer!("{headline}\nreport: {}/report.html", dir.display());
    Ok(0)
}

fn make_small(args: &ShrinkArgs, mut plan: Plan) -> anyhow::Result<u8> {
    run_dir::writable(&args.runs_dir, FOLDER)?;
    say_if_slow("shrinking");
    let policy = ExitPolicy::default();
    let interrupted = interrupt::flag()?;
    let deadline = Instant::now() + args.budget.unwrap_or(BUDGETS[0]);
    let tried = |looked: Looked| Tried {
        report: looked.report,
        events: looked.events,
        clients: looked.clients,
    };
    let original = record::of(&plan, &plan.schedule()).context("it is a run on processes")?;
    let first = tried(simulated::look(&plan, &policy, &Quiet, &interrupted, false));
    let Some(mode) = chosen(&first.report) else {
        say!(
            "error: the run does not fail, so there is nothing to shrink: {}",
            first.report.verdict.headline
        );
        return Ok(EXIT_USAGE);
    };
    say!("it fails: {}", first.report.verdict.headline);
    say!("what is to stay is that {} is violated", mode.property);
    let shrunk = shrink(&original, &first, |smaller: &SimulatedPlan, property: &str| {
        if Instant::now() >= deadline || interrupted.load(Ordering::SeqCst) {
            return None;
        }
        let mut candidate = plan.clone();
        record::apply(smaller, &mut candidate).ok()?;
        let looked = simulated::look_until_found(&candidate, property, &interrupted);
        // A run that was cut short proves nothing.
        (!interrupted.load(Ordering::SeqCst)).then(|| tried(looked))
    });
    let shrunk = shrunk.context("the run does not fail")?;
    record::apply(&shrunk.plan, &mut plan)?;
    plan.runs_dir = args.runs_dir.clone();
    plan.name = FOLDER.to_owned();
    plan.argv = std::env::args().collect();
    let (report, dir, _) = simulated::run(&plan, &policy, &Quiet, &interrupted, false)?;
    if failure_modes(&report)
        .iter()
        .all(|other| other.property != mode.property)
    {
        bail!(
            "the smaller run in {} does not fail in the same way; this is a bug of the tool",
            dir.display()
        );
    }
    answer!(
        "from {} to {} in {}",
        words(shrunk.before),
        words(shrunk.after),
        counted(shrunk.runs as usize, "run")
    );
    list(&shrunk.plan.schedule.steps);
    answer!("{}", report.verdict.headline);
    answer!("report: {}/report.html", dir.display());
    answer!(
        "replay: {} replay {}",
        program(),
        shell_word(&dir.display().to_string())
    );
    Ok(0)
}

/// Prints the faults that are left.
fn list(steps: &[Step]) {
    for (index, step) in steps.iter().enumerate() {
        answer!(
            "  fault {}: {} at {:.1} s for {:.1} s",
            index + 1,
            step.fault,
            step.at_ms as f64 / 1e3,
            step.duration_ms as f64 / 1e3
        );
    }
}

fn words(size: Size) -> String {
    format!(
        "{}, {} and {}",
        counted(size.faults, "fault"),
        counted(size.clients, "client"),
        counted(size.operations, "operation")
    )
}
