//! `tribunal __seeds`: a job of a sweep. Reads seeds from standard input, one per line, and answers each with a line.

use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_batch::sweep::{Scenario, run_seed};
use tribunal_harness::config::settings::{CoverageFlags, SimulationFlags};
use tribunal_history::Record as _;
use tribunal_history::report::RunOutcome;

use super::ScenarioFlags;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;

/// In a sweep with default settings, one seed in this many also tests slow links.
const SLOW_LINKS_PERIOD: u64 = 8;

/// Flags of `tribunal __seeds`.
#[derive(Clone, Debug, Args)]
pub(crate) struct WorkerArgs {
    /// Directory for the run directory of each seed; without it, none is written
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    #[command(flatten)]
    settings: SimulationFlags,
    #[command(flatten)]
    coverage: CoverageFlags,
    #[command(flatten)]
    scenario: ScenarioFlags,
}

/// Runs `tribunal __seeds`.
pub(crate) fn run(args: WorkerArgs) -> CommandResult {
    match run_requested_seeds(&args) {
        Ok(()) => Ok(0),
        Err(error) if error.is::<std::io::Error>() => Err(error.into()),
        Err(error) => Err(usage_error(error)),
    }
}

fn run_requested_seeds(args: &WorkerArgs) -> anyhow::Result<()> {
    let run = args.settings.allowing(&args.coverage);
    let is_default = args.settings.words().is_empty();
    // Ctrl-C reaches the whole process group, but the sweep decides when its jobs end.
    let interrupted = interrupt::install_flag()?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let seed = line.trim().parse().with_context(|| format!("{line:?} is not a seed"))?;
        let defect = args.settings.defect();
        let run_scenario = |scenario: Scenario| scenario.run_seed(seed, defect.as_deref(), args.write.as_deref());
        let outcome = if let Some(scenario) = args.scenario.selected() {
            run_scenario(scenario)?
        } else if is_default && seed % SLOW_LINKS_PERIOD == 0 {
            let slow = run_scenario(Scenario::SlowLinks)?;

            // A report covers only the ordinary run, so it could say PASS about a seed that has failed.
            let directory = args.write.as_deref().filter(|_| slow.outcome() == RunOutcome::Pass);
            run_seed(&run, seed, directory, &interrupted)?.with_slow_links(slow)
        } else {
            run_seed(&run, seed, args.write.as_deref(), &interrupted)?
        };

        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", outcome.to_json_line())?;
        out.flush()?;
    }
    Ok(())
}
