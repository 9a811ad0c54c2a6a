//! `tribunal explore check`: explores every state within the bounds.

use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use itertools::Itertools as _;
use tribunal_exploration::{Layer, Progress, STATE_BYTES};

use super::{Bounds, report_exploration};
use crate::cli::console::report_args::{ReportArgs, duration_argument};
use crate::cli::process::{interrupt, limits};
use crate::cli::values::{positive_duration, size};
use tribunal_runner::explore::{Exploration, StopReason};
use tribunal_runner::verdict::grouped;

/// Flags of `tribunal explore check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// Protocol layers to check, one after another: basic, core, reads, members, snapshots [default: all except basic,
    /// or the layer of --defect]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    layer: Vec<Layer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Number of threads [default: one per core]
    #[arg(long, visible_alias = "jobs", value_name = "N")]
    threads: Option<NonZeroUsize>,
    /// Time limit for each layer; the report then covers the states visited so far
    #[arg(alias = "duration", visible_alias = "budget", long, value_parser = positive_duration, value_name = "TIME")]
    time_limit: Option<Duration>,
    /// Memory limit for each layer [default: three quarters of the free memory]
    #[arg(long, value_parser = size, value_name = "SIZE")]
    memory: Option<u64>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Interval between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Layers that are explored by default: each of them includes the smallest one.
const USUAL: [Layer; 4] = [Layer::Core, Layer::Reads, Layer::Members, Layer::Snapshots];

/// Runs `tribunal explore check`.
pub fn run(args: &CheckArgs) -> anyhow::Result<u8> {
    let mut plan = Vec::new();
    match (args.layer.as_slice(), args.bounds.defect) {
        ([], Some(defect)) => plan.push((defect.name(), args.bounds.settings(None)?)),
        (layers, _) => {
            for layer in if layers.is_empty() { &USUAL } else { layers } {
                plan.push((layer.name(), args.bounds.settings(Some(*layer))?));
            }
        }
    }
    let memory = match args.memory {
        Some(bytes) => bytes,
        None => memory_free()? / 4 * 3,
    };
    let cores = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    status!(
        "memory limit: about {} states in {} MiB",
        grouped(memory / STATE_BYTES),
        memory >> 20
    );
    let interrupted = interrupt::install_flag()?;
    let mut exploration = Exploration::new(args.bounds.defect);
    for (name, settings) in plan {
        status!("{name}: {settings}");
        let mut reported_at = Duration::ZERO;
        let progress = exploration.check(name, settings, args.threads.unwrap_or(cores), &mut |progress| {
            if progress.took >= reported_at + REPORT_EVERY || progress.took < reported_at {
                reported_at = progress.took;
                status!("{name}: {}", progress_text(progress));
            }
            if interrupted.load(Ordering::SeqCst) {
                Some(StopReason::Interrupted)
            } else if args.time_limit.is_some_and(|limit| progress.took >= limit) {
                Some(StopReason::Time)
            } else {
                (progress.distinct * STATE_BYTES >= memory).then_some(StopReason::Memory)
            }
        })?;
        status!("{name}: {}", progress_text(&progress));
        if exploration.is_interrupted() || !exploration.violations().is_empty() {
            break;
        }
    }
    let layers = match args.layer.as_slice() {
        [] => String::new(),
        layers => format!(" --layer {}", layers.iter().join(",")),
    };
    let mut command = format!("explore check{layers}{}", args.bounds.to_arguments());
    command.extend(args.time_limit.map(|limit| duration_argument("time-limit", limit)));
    command.extend(args.memory.map(|bytes| format!(" --memory {bytes}")));
    report_exploration(&exploration, &args.report, &command)
}

/// Formats the progress of a search in one line.
fn progress_text(progress: &Progress) -> String {
    let millis = progress.took.as_millis().max(1);
    let rate = u128::from(progress.generated) * 1000 / millis;
    format!(
        "{} states, depth {}, {} steps/s",
        grouped(progress.distinct),
        progress.depth,
        grouped(u64::try_from(rate).unwrap_or(u64::MAX))
    )
}

/// Returns the memory that programs can still take.
fn memory_free() -> anyhow::Result<u64> {
    let path = "/proc/meminfo";
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}; pass --memory"))?;
    limits::parse_proc_field_bytes(&text, "MemAvailable:")
        .with_context(|| format!("{path} does not show the free memory; pass --memory"))
}
