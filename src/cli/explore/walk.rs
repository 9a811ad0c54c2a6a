//! `tribunal explore walk`: follows random traces of the model.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;
use tribunal_exploration::{Explored, Layer, Progress, Settings, walk};

use super::Bounds;
use super::check::{Part, Stopped};
use super::report::{Exploration, report};
use crate::cli::bare::ReportArgs;
use crate::cli::interrupt;
use crate::cli::run::draw_seed;
use crate::cli::values::positive_duration;
use tribunal_runner::program::program;

/// Flags of `tribunal explore walk`.
#[derive(Clone, Debug, Args)]
pub struct WalkArgs {
    /// Layer of the protocol: basic, core, reads, members or snapshots
    #[arg(long, value_name = "NAME")]
    layer: Option<Layer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Number of steps of the longest trace
    #[arg(long, default_value_t = 200, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    steps: u64,
    /// Stop after this time
    #[arg(long, default_value = "30s", value_parser = positive_duration, value_name = "TIME")]
    time_limit: Duration,
    /// Seed of the traces [default: random, and printed]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore walk`.
pub fn run(args: &WalkArgs) -> anyhow::Result<u8> {
    let usual = args.bounds.settings(args.layer)?;
    // Smaller bounds can be explored completely, so random traces use the largest ones by default.
    let settings = Settings {
        terms: args.bounds.terms.unwrap_or(tribunal_exploration::TERMS_MAX),
        entries: args.bounds.entries.unwrap_or(tribunal_exploration::ENTRIES_MAX as u8),
        ..usual
    };
    let seed = args.seed.map_or_else(draw_seed, Ok)?;
    let layer = args.layer.map_or_else(String::new, |layer| format!(" --layer {layer}"));
    let command = format!(
        "{} explore walk{layer}{} --steps {} --seed {seed}",
        program(),
        args.bounds.words(),
        args.steps
    );
    say!("{command}\n{settings}");
    let interrupted = interrupt::flag()?;
    let started = jiff::Timestamp::now();
    let begun = Instant::now();
    let walked = walk(&settings, seed, args.steps, |_| {
        begun.elapsed() < args.time_limit && !interrupted.load(Ordering::SeqCst)
    })?;
    let is_interrupted = interrupted.load(Ordering::SeqCst) && walked.violation.is_none();
    say!("{} traces, {} steps", walked.ways, walked.steps);
    let part = Part {
        name: "walk",
        settings,
        explored: Explored {
            progress: Progress {
                distinct: walked.steps,
                generated: walked.steps,
                depth: args.steps,
                took: begun.elapsed(),
            },
            is_complete: false,
            violations: walked.violation.into_iter().collect(),
            happened: Vec::new(),
        },
        stopped: is_interrupted.then_some(Stopped::Interrupted),
        traces: Some(walked.ways),
    };
    report(&Exploration {
        command,
        started,
        defect: args.bounds.defect,
        parts: &[part],
        report: &args.report,
    })
}
