//! `tribunal merge`: merges the shards of a campaign.

use std::path::PathBuf;

use clap::Args;
use tribunal_batch::campaigns::{Reuse, Shards};

use super::FinishArgs;
use crate::cli::exit::{CommandResult, usage_error};

/// Flags of `tribunal merge`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MergeArgs {
    /// Result directories of the shards
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    finish: FinishArgs,
}

/// Runs `tribunal merge`.
pub(crate) fn run(args: MergeArgs) -> CommandResult {
    let shards = Shards::find(&args.directories).map_err(usage_error)?;
    let baseline = args.finish.load_baseline()?;

    // The results of an earlier merge would hide new ones with the same seeds, unless they are an input themselves.
    let out = args.finish.out_dir().and_then(|out| out.canonicalize().ok());
    let is_input = out.is_some() && args.directories.iter().any(|dir| dir.canonicalize().ok() == out);
    let reuse = if is_input { Reuse::Everything } else { Reuse::Nothing };
    let (mut results, _) = args
        .finish
        .open_results(shards.plan(), None, reuse, baseline.as_ref())?;
    results.merge(shards)?;
    args.finish.report_results(&results, baseline.as_ref(), false)
}
