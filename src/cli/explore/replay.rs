//! `tribunal explore replay`: replays traces of the model on the store.

use std::time::Instant;

use anyhow::ensure;
use clap::Args;
use tribunal_exploration::{ModelLayer, Scope};
use tribunal_harness::support::grouped;
use tribunal_runner::explore::Replay;
use tribunal_store::defect::Defect;

use super::defects::store_defect;
use super::print_steps;
use crate::cli::console::progress::Throttle;
use crate::cli::console::report_args::ReportArgs;
use crate::cli::process::interrupt;

/// Flags of `tribunal explore replay`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReplayArgs {
    /// Number of nodes
    #[arg(short, long, default_value_t = 3, value_name = "N")]
    nodes: u8,
    /// Highest term
    #[arg(long, default_value_t = 2, value_name = "N")]
    terms: u8,
    /// Maximum log length
    #[arg(long, default_value_t = 2, value_name = "N")]
    entries: u8,
    /// Plant a bug in the bundled store; see `tribunal list defects --world simulation`
    #[arg(long, value_parser = store_defect, value_name = "NAME")]
    defect: Option<Defect>,
    /// Number of traces to replay, sampled evenly [default: all]
    #[arg(long, value_name = "COUNT")]
    traces: Option<usize>,
    /// Number of threads [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore replay`.
pub(crate) fn run(args: &ReplayArgs) -> anyhow::Result<u8> {
    let scope = Scope {
        nodes: args.nodes,
        founders: args.nodes,
        terms: args.terms,
        entries: args.entries,
        ..ModelLayer::Basic.scope()
    };
    let mut replay = Replay::new(scope.clone(), args.defect)?;
    let cover = replay.cover();
    let [states, transitions, all] = [cover.states, cover.transitions, cover.ways.len()];
    let count = |number: usize| grouped(number as u64);
    status!(
        "{scope}: {} states, {} transitions, covered by {} traces",
        count(states),
        count(transitions),
        count(all)
    );
    ensure!(args.traces != Some(0), "--traces must be at least 1");
    replay.traces = args.traces.unwrap_or(all).min(all);
    replay.threads = args.jobs.map_or(replay.threads, usize::from);
    let interrupted = interrupt::install_flag()?;
    let began = Instant::now();
    let lines = Throttle::default();
    let (report, trace) = replay.run(&interrupted, &|done| {
        if lines.is_due(began.elapsed()) {
            status!("{} of {} traces", count(done), count(replay.traces));
        }
    });
    if args.report.prints_text() {
        print_steps(trace.iter().map(|taken| taken.sentence.as_str()));
    }
    let planted = args.defect.map(|defect| format!(" --defect {}", defect.name()));
    let nodes = args.nodes;
    let terms = args.terms;
    let entries = args.entries;
    let planted = planted.unwrap_or_default();
    let mut command = format!("explore replay --nodes {nodes} --terms {terms} --entries {entries}{planted}");
    command.extend(args.traces.map(|count| format!(" --traces {count}")));
    args.report.write_and_print_report(report, &command)
}
