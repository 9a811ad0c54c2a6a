//! `tribunal explore check`: explores every state within the bounds.

use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use itertools::Itertools as _;
use tribunal_exploration::{ModelLayer, Progress, STATE_BYTES, Scope};

use super::{Bounds, report_exploration, require_visible_defect};
use crate::cli::console::progress::StatusLine;
use crate::cli::console::report_args::{ReportArgs, duration_argument};
use crate::cli::process::{interrupt, limits};
use crate::cli::values::{positive_duration, size};
use tribunal_harness::support::grouped;
use tribunal_runner::explore::{Exploration, StopReason};

/// Flags of `tribunal explore check`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArgs {
    /// Protocol layers to check, one after another: basic, core, failovers, reads, members, snapshots, messages
    /// [default: all except basic, or the layer of --defect]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    layer: Vec<ModelLayer>,
    #[command(flatten)]
    bounds: Bounds,
    /// Number of threads [default: one per core]
    #[arg(long, alias = "threads", value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Time limit for each layer; the report then covers the states visited so far
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    time_limit: Option<Duration>,
    /// Memory limit for each layer [default: three quarters of the free memory]
    #[arg(long, value_parser = size, value_name = "SIZE")]
    memory: Option<u64>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore check`.
pub(crate) fn run(args: &CheckArgs) -> anyhow::Result<u8> {
    let plan = plan(&args.layer, &args.bounds)?;
    require_visible_defect(&plan.iter().map(|(_, scope)| scope).collect_vec())?;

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
    let layers = plan.len();
    for (number, (layer, scope)) in (1..).zip(plan) {
        let name = layer.name();
        let title = match layers {
            1 => format!("layer {name}"),
            _ => format!("layer {number} of {layers}, {name}"),
        };
        status!("{title}: {scope}");
        let mut line = StatusLine::new(title);
        let progress = exploration.check(name, scope, args.jobs.unwrap_or(cores), &mut |progress| {
            line.show(progress.took, progress_text(progress));
            if interrupted.load(Ordering::SeqCst) {
                Some(StopReason::Interrupted)
            } else if args.time_limit.is_some_and(|limit| progress.took >= limit) {
                Some(StopReason::Time)
            } else {
                (progress.distinct * STATE_BYTES >= memory).then_some(StopReason::Memory)
            }
        })?;
        drop(line);
        status!("  {}", progress_text(&progress));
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

/// Returns the layers to check, with their bounds.
fn plan(layers: &[ModelLayer], bounds: &Bounds) -> anyhow::Result<Vec<(ModelLayer, Scope)>> {
    let with_scope = |layer: &ModelLayer| anyhow::Ok((*layer, bounds.scope(Some(*layer))?));
    if !layers.is_empty() {
        return layers.iter().map(with_scope).collect();
    }
    if let Some(defect) = bounds.defect {
        return Ok(vec![with_scope(&defect.layer())?]);
    }

    let mut plan: Vec<_> = ModelLayer::DEFAULT.iter().map(with_scope).try_collect()?;
    for (layer, scope) in &mut plan {
        // With bounds that suit the other layers, these two would run out of memory.
        if matches!(layer, ModelLayer::Failovers | ModelLayer::Messages) {
            let most = layer.scope();
            scope.nodes = scope.nodes.min(most.nodes);
            scope.founders = scope.nodes;
            scope.terms = scope.terms.min(most.terms);
            scope.entries = scope.entries.min(most.entries);
        }
    }
    Ok(plan)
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

#[cfg(test)]
mod tests {
    use tribunal_exploration::ModelDefect;

    use super::*;

    const NO_FLAGS: Bounds = Bounds {
        nodes: None,
        terms: None,
        entries: None,
        no_pre_vote: false,
        defect: None,
    };

    #[test]
    fn defect_is_searched_within_the_bounds_of_the_default_check() {
        let healthy = plan(&[], &NO_FLAGS).expect("within range");
        for defect in ModelDefect::ALL.into_iter().map(Some) {
            let (layer, scope) = plan(&[], &Bounds { defect, ..NO_FLAGS })
                .expect("within range")
                .remove(0);
            assert_eq!(scope.defect, defect);
            assert!(healthy.contains(&(layer, scope.with_defect(None))), "{defect:?}");
        }
    }

    #[test]
    fn flags_enlarge_messages_layer_only_if_it_is_named() {
        let bounds = Bounds {
            terms: Some(3),
            ..NO_FLAGS
        };
        for (layers, terms) in [(&[][..], 2), (&[ModelLayer::Messages][..], 3)] {
            let (layer, scope) = plan(layers, &bounds).expect("within range").pop().expect("a layer");
            assert_eq!((layer, scope.terms), (ModelLayer::Messages, terms));
        }
    }
}
