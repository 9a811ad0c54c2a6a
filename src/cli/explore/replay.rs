//! `tribunal explore replay`: replays traces of the model on the store.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::bail;
use clap::Args;
use tribunal_exploration::{Cover, Layer, Settings, cover};
use tribunal_history::{AnomalyClass, Finding, Outcome};
use tribunal_store::defect::{Defect, Defects};

use super::conform::{Difference, replay, shorten};
use super::report::{in_one_line, print_steps, sequence};
use crate::cli::bare::{Bare, ReportArgs};
use crate::cli::interrupt;
use crate::cli::progress::Throttle;
use tribunal_runner::judge::{coverage, grouped, safety};
use tribunal_runner::program::program;
use tribunal_runner::threads::{cores, find_first};

/// Flags of `tribunal explore replay`.
#[derive(Clone, Debug, Args)]
pub struct ReplayArgs {
    /// Number of nodes
    #[arg(short, long, default_value_t = 3, value_name = "N")]
    nodes: u8,
    /// Highest term
    #[arg(long, default_value_t = 2, value_name = "N")]
    terms: u8,
    /// Longest log, in entries
    #[arg(long, default_value_t = 2, value_name = "N")]
    entries: u8,
    /// Plant a bug in the bundled store; see `tribunal list defects --world simulation`
    #[arg(long, value_name = "NAME")]
    defect: Option<Defect>,
    /// Number of traces to replay, spread over all of them [default: all]
    #[arg(long, alias = "ways", value_name = "COUNT")]
    traces: Option<usize>,
    /// Number of threads [default: one for each core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: Option<u16>,
    #[command(flatten)]
    pub(super) report: ReportArgs,
}

/// Runs `tribunal explore replay`.
pub fn run(args: &ReplayArgs) -> anyhow::Result<u8> {
    let settings = Settings {
        nodes: args.nodes,
        founders: args.nodes,
        terms: args.terms,
        entries: args.entries,
        ..Layer::Basic.settings()
    };
    let Cover {
        ways: mut traces,
        states,
        transitions,
    } = cover(&settings)?;
    say!(
        "{settings}: {} states, {} transitions, {} traces that take them all",
        grouped(states as u64),
        grouped(transitions as u64),
        grouped(traces.len() as u64)
    );
    let all = traces.len();
    if let Some(wanted) = args.traces.filter(|wanted| *wanted < all) {
        if wanted == 0 {
            bail!("--traces must be at least 1");
        }
        traces = (0..wanted).map(|index| traces[index * all / wanted].clone()).collect();
    }
    let defects: Defects = args.defect.into_iter().collect();
    let interrupted = interrupt::flag()?;
    let started = jiff::Timestamp::now();
    let begun = Instant::now();
    let replayed = AtomicUsize::new(0);
    let lines = Throttle::default();
    let found = find_first(&traces, args.threads.map_or_else(cores, usize::from), |trace| {
        if interrupted.load(Ordering::SeqCst) {
            return None;
        }
        let before = replayed.fetch_add(1, Ordering::SeqCst);
        if lines.is_due(begun.elapsed()) {
            say!("{} of {} traces", grouped(before as u64), grouped(traces.len() as u64));
        }
        replay(args.nodes, &defects, trace)
    });
    let gone = found.as_ref().map_or(replayed.into_inner(), |(index, _)| index + 1);
    let difference = found.map(|(_, difference)| shorten(&settings, &defects, difference));
    let is_interrupted = interrupted.load(Ordering::SeqCst);
    let steps: usize = traces.iter().take(gone).map(Vec::len).sum();

    let is_covered = difference.is_none() && gone == all;
    let [steps, gone, all, transitions] = [steps, gone, all, transitions].map(|count| grouped(count as u64));
    let same = format!("{steps} steps on {gone} traces without a difference");
    let (verdict, detail) = match &difference {
        Some(difference) => (Outcome::Fail, difference.what.clone()),
        None if is_interrupted => (Outcome::Unknown, same),
        None => (Outcome::Pass, same),
    };
    let properties = vec![
        safety(
            "store-follows-model",
            "The store does what the model does",
            verdict,
            detail,
        ),
        coverage(
            "transitions-taken",
            "Every transition of the model was taken",
            if is_covered { Outcome::Pass } else { Outcome::Vacuous },
            format!("{gone} of {all} traces, which together take all {transitions} transitions with {settings}"),
        ),
    ];
    if let Some(difference) = difference.as_ref().filter(|_| !args.report.json) {
        print_steps(&difference.trace);
    }
    let defect = args.defect.map(|defect| defect.name().to_owned());
    let planted = defect
        .as_ref()
        .map_or_else(String::new, |name| format!(" --defect {name}"));
    let headline = properties[0].detail.clone();
    Bare {
        report: &args.report,
        name: "explore",
        workload: "traces of the model".to_owned(),
        system: "the bundled store".to_owned(),
        nodes: usize::from(args.nodes),
        defect,
        started,
        took: begun.elapsed(),
        command: format!(
            "{} explore replay --nodes {} --terms {} --entries {}{planted}",
            program(),
            args.nodes,
            args.terms,
            args.entries
        ),
        properties,
        findings: difference.iter().map(finding).collect(),
        traces: difference
            .iter()
            .map(|found| Some(sequence(&settings, &found.trace)))
            .collect(),
        is_interrupted: is_interrupted && difference.is_none(),
        headline: &|_| headline.clone(),
    }
    .finish()
}

fn finding(difference: &Difference) -> Finding {
    let sentence = format!("After {} steps {}", difference.trace.len(), difference.what);
    Finding {
        context: format!("The trace: {}.", in_one_line(&difference.trace)),
        ..Finding::new("store-follows-model", AnomalyClass::BrokenPromise, sentence)
    }
}
