//! `tribunal demo`: shows how a planted bug is caught.

use std::path::PathBuf;

use clap::Args;

use super::exit::{Exit, usage};
use super::run::{RunArgs, execute};
use tribunal_runner::outcome::ExitPolicy;

/// Flags of `tribunal demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Bug to plant; see `tribunal list defects`
    #[arg(long, default_value = "ack-before-quorum", value_name = "NAME")]
    defect: String,
    /// Folder for run directories
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal demo`. Returns 0 if the bug was caught, and 1 if it was not.
pub fn run(args: DemoArgs) -> Exit {
    // The seed is fixed, so that everybody gets the same faults. A client of a leader that is cut off hangs at its
    // first read; with many clients, some write before that, which shows a lost write.
    let mut run = RunArgs::from_words(&["--name=demo", "--time-limit=15s", "--seed=1", "--concurrency=6n"]);
    run.plant(&args.defect, args.runs_dir);
    let plan = run.plan().map_err(usage)?;
    say!(
        "The bundled store runs with the planted bug `{}`. A correct checker must object.",
        args.defect
    );
    let policy = ExitPolicy::new(true);
    let code = execute(&plan, &policy, false, None)?.verdict.exit_code;
    if code == 0 {
        say!("The planted bug was caught; the report shows how.");
    } else {
        say!("The planted bug was not caught this time; another seed may have the faults that it takes.");
    }
    Ok(code)
}
