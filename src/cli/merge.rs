//! `tribunal merge`: merges the shards of a campaign.

use std::path::PathBuf;

use clap::Args;
use tribunal_runner::campaigns::Shards;

use super::campaign::FinishArgs;
use super::exit::{Exit, usage};

/// Flags of `tribunal merge`.
#[derive(Clone, Debug, Args)]
pub struct MergeArgs {
    /// Result directories of the shards
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    finish: FinishArgs,
}

/// Runs `tribunal merge`.
pub fn run(args: MergeArgs) -> Exit {
    let shards = Shards::find(&args.directories).map_err(usage)?;
    let baseline = args.finish.baseline()?;
    let mut results = args.finish.open(shards.plan())?;
    results.merge(shards)?;
    args.finish.finish(&results, baseline.as_ref(), false)
}
