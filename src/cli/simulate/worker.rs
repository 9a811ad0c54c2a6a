//! `tribunal __seeds`: a job of a sweep. Reads seeds from standard input, one per line, and answers each with a line.

use std::io::{BufRead as _, Write as _};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_history::Record as _;
use tribunal_runner::settings::{CoverageFlags, SimulationFlags};
use tribunal_runner::sweep::{run_seed, run_seed_with_old_copies};

use crate::cli::exit::{Exit, usage};
use crate::cli::interrupt;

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
    // Ctrl-C reaches the whole process group, but the sweep decides when its jobs end.
    let interrupted = interrupt::flag()?;
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let seed = line.trim().parse().with_context(|| format!("{line:?} is not a seed"))?;
        let outcome = match args.old_copies {
            true => run_seed_with_old_copies(seed, args.settings.defect().as_deref())?,
            false => run_seed(&run, seed, args.write.as_deref(), &interrupted)?,
        };
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", outcome.to_json_line())?;
        out.flush()?;
    }
    Ok(())
}
