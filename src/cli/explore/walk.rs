//! `tribunal explore walk`: follows random traces of the model.

use std::time::Duration;

use clap::Args;
use tribunal_exploration::{ModelLayer, Scope};

use super::{Bounds, report_exploration, require_visible_defect};
use crate::cli::console::report_args::{ReportArgs, duration_argument};
use crate::cli::process::interrupt;
use crate::cli::run::draw_seed;
use crate::cli::values::positive_duration;
use tribunal_harness::support::program::program;
use tribunal_runner::explore::Exploration;

/// Flags of `tribunal explore walk`.
#[derive(Clone, Debug, Args)]
pub(crate) struct WalkArgs {
    /// Protocol layer: basic, core, failovers, reads, members, snapshots or messages
    #[arg(long, value_name = "NAME")]
    layer: Option<ModelLayer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Maximum length of a trace
    #[arg(long, default_value_t = 200, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    steps: u64,
    /// Stop after this time
    #[arg(long, default_value = "30s", value_parser = positive_duration, value_name = "TIME")]
    time_limit: Duration,
    /// Seed for the traces [default: random]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore walk`.
pub(crate) fn run(args: &WalkArgs) -> anyhow::Result<u8> {
    let mut scope = args.bounds.scope(args.layer)?;
    require_visible_defect(&[&scope])?;
    // Smaller bounds can be explored completely, so random traces use the largest ones by default.
    scope = Scope {
        terms: args.bounds.terms.unwrap_or(tribunal_exploration::TERMS_MAX),
        entries: args.bounds.entries.unwrap_or(tribunal_exploration::ENTRIES_MAX as u8),
        ..scope
    };
    let seed = args.seed.map_or_else(draw_seed, Ok)?;
    let layer = args.layer.map_or_else(String::new, |layer| format!(" --layer {layer}"));
    let command = format!(
        "explore walk{layer}{} --steps {}{} --seed {seed}",
        args.bounds.to_arguments(),
        args.steps,
        duration_argument("time-limit", args.time_limit)
    );
    status!("{} {command}\n{scope}", program());
    let interrupted = interrupt::install_flag()?;
    let mut exploration = Exploration::new(args.bounds.defect);
    let (traces, steps) = exploration.walk(scope, seed, args.steps, args.time_limit, &interrupted)?;
    status!("{traces} traces, {steps} steps");
    report_exploration(&exploration, &args.report, &command)
}
