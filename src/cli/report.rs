//! `tribunal report`: writes the report of a run directory again.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use super::exit::{Exit, usage};

/// Flags of `tribunal report`.
#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// Run directory, such as runs/run/latest
    dir: PathBuf,
}

/// Runs `tribunal report`.
pub fn run(args: ReportArgs) -> Exit {
    let written = tribunal_reports::rebuild_annotated(&args.dir, tribunal_runner::report::annotate)
        .with_context(|| format!("no report can be made of {}", args.dir.display()));
    for name in written.map_err(usage)? {
        answer!("{}", args.dir.join(name).display());
    }
    Ok(0)
}
