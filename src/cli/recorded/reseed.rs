//! `tribunal replay --reseed`: finds the time at which the failure of a simulated run became inevitable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tribunal_history::Event;

use tribunal_batch::batch::choice::main_failure;
use tribunal_batch::batch::recurrence::{first_finding, has_recurred};
use tribunal_batch::reseed::{FailureRate, curve, step};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::run::{RunOptions, run_in_memory};
use tribunal_harness::support::threads::cores;
use tribunal_harness::verdict::outcome::{EXIT_USAGE, ExitPolicy};

/// Number of runs at each instant: enough to tell "now and then" from "always".
const SEEDS: u32 = 8;

/// Time before and after the step from which events are shown.
const AROUND: Duration = Duration::from_millis(100);

/// Largest number of events that are shown.
const LINES_MAX: usize = 20;

/// Measures when the failure of this test became inevitable,
/// within `budget`, and prints the curve. `line` formats an event.
pub(crate) fn run(
    test: &Test,
    budget: Duration,
    interrupted: &Arc<AtomicBool>,
    line: impl Fn(&Event) -> String,
) -> anyhow::Result<u8> {
    let deadline = Instant::now() + budget;
    let policy = ExitPolicy::default();
    let first = run_in_memory(test, &policy, RunOptions::new(interrupted));
    let Some(failure) = main_failure(&first.test) else {
        say!(
            "error: --reseed needs a failing run, but this one is not: {}",
            first.test.report.verdict.headline
        );
        return Ok(EXIT_USAGE);
    };
    let found = first_finding(&first.test.report, &failure);
    let end = Duration::from_nanos(found.map_or(first.test.report.run.duration_ns, |finding| finding.time_ns));
    detail!("failure: {}", first.test.report.verdict.headline);
    status!("branching from many points with different delays, losses and task orders");
    let points = curve(end, SEEDS, cores(), |at, seed| {
        if Instant::now() >= deadline || interrupted.load(Ordering::SeqCst) {
            return None;
        }
        let mut options = RunOptions::until_violated(failure.property(), interrupted);
        options.reseed = Some((at, seed));
        let run = run_in_memory(test, &policy, options);
        let fails = has_recurred(&failure, &run.test, false);
        (!interrupted.load(Ordering::SeqCst)).then_some(fails)
    });
    for point in &points {
        answer!("{}", format_bar(point));
    }
    let Some(step) = step(&points) else {
        answer!("{}", explain_flat_curve(&points));
        return Ok(0);
    };
    let [before, after] = [points[step], points[step + 1]];
    answer!(
        "the failure became much more likely between {:.3} s and {:.3} s; events around that time:",
        before.at.as_secs_f64(),
        after.at.as_secs_f64()
    );
    let window = before.at.saturating_sub(AROUND)..=after.at + AROUND;
    let there = first
        .events
        .iter()
        .filter(|event| window.contains(&Duration::from_nanos(event.time_ns())));
    // Faults and leaders have precedence over operations. All of them are shown in their order.
    let shown = there.sorted_by_key(|event| is_operation(event)).take(LINES_MAX);
    for event in shown.sorted_by_key(|event| event.seq()) {
        answer!("{}", line(event));
    }
    Ok(0)
}

fn is_operation(event: &Event) -> bool {
    matches!(event, Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_))
}

/// Formats a point of the curve as a bar.
fn format_bar(point: &FailureRate) -> String {
    let full = usize::try_from(point.failed).unwrap_or(0);
    let empty = usize::try_from(point.runs - point.failed).unwrap_or(0);
    format!(
        "{:>10.3} s  {}{}  {} of {} fail",
        point.at.as_secs_f64(),
        "█".repeat(full),
        "·".repeat(empty),
        point.failed,
        point.runs
    )
}

/// Explains a curve without a step.
fn explain_flat_curve(points: &[FailureRate]) -> &'static str {
    match points {
        [] => "time ran out before the first measurement; raise --budget",
        [first, ..] if first.failed == first.runs => "the failure is inevitable from the start of the run",
        _ => "the failure never became inevitable; it depended on chance until it occurred",
    }
}
