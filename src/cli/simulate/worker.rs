//! `tribunal __seeds`: a job of a sweep. Reads seeds from standard input, one per line, and answers each with a line.

use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Record as _, SeedOutcome};
use tribunal_runner::settings::{CoverageFlags, SimulationFlags};
use tribunal_runner::sweep::{run_seed, run_seed_with_old_copies, run_seed_with_slow_links};

use crate::cli::exit::{Exit, usage};
use crate::cli::interrupt;

/// In a sweep with default settings, one seed in this many also tests slow links.
const SLOW_LINKS_PERIOD: u64 = 8;

/// Flags of `tribunal __seeds`.
#[derive(Clone, Debug, Args)]
pub struct WorkerArgs {
    /// Directory for the run directory of each seed; without it, none is written
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    #[command(flatten)]
    settings: SimulationFlags,
    #[command(flatten)]
    coverage: CoverageFlags,
    /// Replace the data directories with older copies
    #[arg(long)]
    old_copies: bool,
    /// Test only the progress on slow links
    #[arg(long)]
    slow_links: bool,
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
    let run = args.settings.allowing(&args.coverage);
    let is_default = !args.old_copies && !args.slow_links && args.settings.words().is_empty();
    // Ctrl-C reaches the whole process group, but the sweep decides when its jobs end.
    let interrupted = interrupt::flag()?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let seed = line.trim().parse().with_context(|| format!("{line:?} is not a seed"))?;
        let defect = args.settings.defect();
        let mut outcome = if args.old_copies {
            run_seed_with_old_copies(seed, defect.as_deref())?
        } else if args.slow_links {
            run_seed_with_slow_links(seed, defect.as_deref())?
        } else {
            run_seed(&run, seed, args.write.as_deref(), &interrupted)?
        };
        if is_default && seed % SLOW_LINKS_PERIOD == 0 && outcome.outcome == RunOutcome::Pass {
            outcome = with_slow_links(outcome)?;
        }

        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", outcome.to_json_line())?;
        out.flush()?;
    }
    Ok(())
}

/// Adds the test of slow links to a seed that has passed. It has its own cluster, so the seed's run stays the same.
fn with_slow_links(mut passed: SeedOutcome) -> anyhow::Result<SeedOutcome> {
    let slow = run_seed_with_slow_links(passed.seed, None)?;
    if slow.outcome != RunOutcome::Pass {
        return Ok(slow);
    }
    passed.counters.extend(slow.counters);
    Ok(passed)
}
