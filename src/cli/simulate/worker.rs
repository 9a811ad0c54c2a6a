//! `tribunal __seeds`: a job of a sweep. Reads seeds from standard input, one per line, and answers each with a line.

use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_history::{FaultKind, Record as _, Report, SeedOutcome};

use super::{Passed, restored};
use crate::cli::exit::{Exit, usage};
use crate::cli::interrupt;
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::{Quiet, simulated};

/// Flags of `tribunal __seeds`.
#[derive(Clone, Debug, Args)]
pub struct WorkerArgs {
    /// Folder for the run directory of each seed; without it, none is written
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    #[command(flatten)]
    passed: Passed,
    /// Replace the data folders of nodes by older copies
    #[arg(long)]
    old_copies: bool,
}

/// Runs `tribunal __seeds`.
pub fn run(args: WorkerArgs) -> Exit {
    match serve(&args) {
        Ok(()) => Ok(0),
        Err(error) if error.is::<std::io::Error>() => Err(error.into()),
        Err(error) => Err(usage(error)),
    }
}

fn serve(args: &WorkerArgs) -> anyhow::Result<()> {
    let mut run = args.passed.run()?;
    if let Some(dir) = &args.write {
        run.write_into(dir.clone());
    }
    let policy = ExitPolicy::default();
    // Ctrl-C reaches the whole process group, but the sweep decides when its jobs end.
    let interrupted = interrupt::flag()?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let seed = line.trim().parse().with_context(|| format!("{line:?} is not a seed"))?;
        let plan = run.with_seed(seed).plan()?;
        let outcome = if args.old_copies {
            restored::run(seed, args.passed.defect())?
        } else if args.write.is_some() {
            let (report, dir, ended) = simulated::run(&plan, &policy, &Quiet, &interrupted, false)?;
            outcome(seed, &report, ended.summary, Some(dir.display().to_string()))
        } else {
            let looked = simulated::look(&plan, &policy, &Quiet, &interrupted, false);
            outcome(seed, &looked.report, looked.ended.summary, None)
        };
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", outcome.to_json_line())?;
        out.flush()?;
    }
    Ok(())
}

fn outcome(seed: u64, report: &Report, summary: tribunal_history::TraceSummary, dir: Option<String>) -> SeedOutcome {
    let mut faults: std::collections::BTreeMap<FaultKind, [u64; 2]> = std::collections::BTreeMap::new();
    for fault in &report.faults {
        let [tried, effective] = faults.entry(fault.kind).or_default();
        *tried += 1;
        *effective += u64::from(fault.effective);
    }
    SeedOutcome {
        seed,
        outcome: report.verdict.outcome,
        headline: report.verdict.headline.clone(),
        hash: summary.hash,
        ok: report.operations.iter().map(|count| count.ok).sum(),
        lasted_ns: summary.lasted_ns,
        faults,
        counters: summary.counters,
        dir,
    }
}
