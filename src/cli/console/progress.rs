//! Shows the progress of one run or of many: a bar on a terminal, plain lines elsewhere.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tribunal_checker::online::Violation;
use tribunal_reports::printed;

use super::output;
use crate::cli::check::follow::describe_violation;
use tribunal_harness::execution::Progress;
use tribunal_harness::execution::Stage;
use tribunal_harness::execution::recorder::Counts;
use tribunal_harness::support::counted;
use tribunal_harness::support::threads::lock;

/// Interval between two plain lines: short enough to show in a CI log that the run is alive, long enough to be read.
const PLAIN_EVERY: Duration = Duration::from_secs(5);

/// Largest number of failing runs that are shown at once; the summary has them all.
const FAILING_MAX: usize = 50;

/// Largest number of violations that are shown while one run goes on.
const VIOLATIONS_MAX: usize = 3;

/// Limits how often plain lines of progress are printed.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Duration>);

impl Throttle {
    /// Returns true if the next line is due, `elapsed` after the start.
    pub(crate) fn is_due(&self, elapsed: Duration) -> bool {
        let mut last = lock(&self.0);
        let is_due = elapsed >= *last + PLAIN_EVERY;
        if is_due {
            *last = elapsed;
        }
        is_due
    }
}

/// The display of one run while the end of its phase is known, and otherwise. The terminal cuts off what does not fit.
const TIMED: &str = "{prefix:<11.bold} {bar:10.green} {wide_msg}";
const OPEN_ENDED: &str = "{prefix:<11.bold} {spinner:<10.green} {wide_msg}";

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// Creates a bar, if standard error is a terminal. It is cleared when it is dropped.
fn new_progress_bar(length: Option<u64>, template: &str) -> Option<ProgressBar> {
    let style = style(template);
    let bar = || ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr_with_hz(8)).with_style(style);
    (std::io::stderr().is_terminal() && !output::is_quiet()).then(bar)
}

/// Shows the progress of many runs on standard error, until it is dropped.
pub(crate) struct BatchProgressDisplay {
    bar: Option<ProgressBar>,
    lines: Throttle,
    total: Option<u64>,
    noun: &'static str,
    /// Present if the bar shows the time instead of the number of runs.
    budget: Option<Duration>,
    failing: AtomicUsize,
}

impl BatchProgressDisplay {
    /// Creates a display for `total` runs, each of which is called a `noun`. Their number is none if it is unlimited.
    pub(crate) fn new(total: Option<u64>, noun: &'static str) -> Self {
        let of = total.map_or_else(|| format!(" {noun}s"), |total| format!(" of {total} {noun}s"));
        let bar = new_progress_bar(total, &format!("{{elapsed}} {{pos}}{of} {{wide_bar:.green}} {{msg}}"));
        Self {
            bar: bar.inspect(|bar| bar.enable_steady_tick(Duration::from_secs(1))),
            lines: Throttle::default(),
            total,
            noun,
            budget: None,
            failing: AtomicUsize::new(0),
        }
    }

    /// Creates a display for as many runs as fit into a budget.
    pub(crate) fn with_budget(budget: Duration, noun: &'static str) -> Self {
        Self {
            bar: new_progress_bar(Some(budget.as_secs()), "{bar:10.green} {prefix} {wide_msg}"),
            lines: Throttle::default(),
            total: None,
            noun,
            budget: Some(budget),
            failing: AtomicUsize::new(0),
        }
    }

    /// Shows the rest of the budget, and the run that was started last.
    pub(crate) fn show_time_left(&self, left: Duration, current: &str) {
        if let Some((bar, budget)) = self.bar.as_ref().zip(self.budget) {
            bar.set_position(budget.saturating_sub(left).as_secs());
            bar.set_prefix(format!(
                "{}:{:02} left · {current}",
                left.as_secs() / 60,
                left.as_secs() % 60
            ));
        }
    }

    /// Shows a run that did not pass.
    pub(crate) fn show_failing_run(&self, line: &str) {
        if self.failing.fetch_add(1, Ordering::Relaxed) < FAILING_MAX {
            output::print_above_bar(self.bar.as_ref(), line);
        }
    }

    /// Shows that `done` runs have ended, and their counts.
    pub(crate) fn show_counts(&self, elapsed: Duration, done: u64, counts: &str) {
        if let Some(bar) = self.bar.as_ref().filter(|_| self.budget.is_some()) {
            bar.set_message(format!("· {}, {counts}", counted(done as usize, self.noun)));
        } else if let Some(bar) = &self.bar {
            bar.set_position(done);
            bar.set_message(counts.to_owned());
        } else if self.lines.is_due(elapsed) {
            let done = match self.total {
                Some(total) => format!("{done} of {total} {}s", self.noun),
                None => counted(done as usize, self.noun),
            };
            status!("  {:>5.0} s  {done}, {counts}", elapsed.as_secs_f64());
        }
    }
}

/// Shows the progress of a task without a known end in one line that changes. A log gets that line only once a minute.
pub(crate) struct StatusLine {
    bar: Option<ProgressBar>,
    logged_minutes: u64,
}

impl StatusLine {
    pub(crate) fn new(name: String) -> Self {
        let bar = new_progress_bar(None, "{prefix:.bold} {spinner:.green} {elapsed} {wide_msg}");
        Self {
            bar: bar.map(|bar| bar.with_prefix(name)),
            logged_minutes: 0,
        }
    }

    pub(crate) fn show(&mut self, elapsed: Duration, line: String) {
        let minutes = elapsed.as_secs() / 60;
        if let Some(bar) = &self.bar {
            bar.set_message(line);
        } else if std::mem::replace(&mut self.logged_minutes, minutes) < minutes {
            status!("  {line}");
        }
    }
}

/// Shows the progress of one run on standard error.
pub(crate) struct ProgressDisplay {
    bar: Option<ProgressBar>,
    lines: Throttle,
    stage: Mutex<Option<Stage>>,
    time_limit: Duration,
    /// The time at which the workload began, by the clock of the run.
    began: OnceLock<Duration>,
    violations: AtomicUsize,
    /// False for one of many runs, whose time does not interest the user.
    shows_forecast: bool,
}

impl ProgressDisplay {
    /// Creates a display for a run whose phase under faults has this length.
    pub(crate) fn new(time_limit: Duration, shows_forecast: bool) -> Self {
        let bar = new_progress_bar(Some(time_limit.as_millis() as u64), OPEN_ENDED);
        Self {
            bar: bar.inspect(|bar| bar.enable_steady_tick(Duration::from_millis(250))),
            lines: Throttle::default(),
            stage: Mutex::default(),
            time_limit,
            began: OnceLock::new(),
            violations: AtomicUsize::new(0),
            shows_forecast,
        }
    }

    /// Clears the display.
    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }

    /// Shows how much of the time limit is `used`, and returns the rest. A phase that outlasts it gets a spinner, since
    /// a full bar would look like a hang.
    fn show_time(&self, bar: &ProgressBar, used: Option<Duration>) -> Option<Duration> {
        let used = used.filter(|used| *used < self.time_limit);
        bar.set_style(style(if used.is_some() { TIMED } else { OPEN_ENDED }));
        bar.set_position(used?.as_millis() as u64);
        Some(self.time_limit - used?)
    }

    /// Prints a line to a log, unless the last one was printed just before.
    fn print_log_line(&self, elapsed: Duration, line: &str) {
        if self.lines.is_due(elapsed) {
            status!("  {:>5.1} s  {line}", elapsed.as_secs_f64());
        }
    }
}

impl Progress for ProgressDisplay {
    fn stage(&self, stage: Stage) {
        if lock(&self.stage).replace(stage) == Some(stage) {
            return;
        }
        match &self.bar {
            Some(bar) => {
                self.show_time(bar, None);
                bar.set_prefix(stage.to_string());
            }
            None => status!("{}", describe_stage(stage)),
        }
    }

    fn phase(&self, name: &'static str, description: &str) {
        self.bar.iter().for_each(|bar| bar.set_prefix(name));
        self.notice(description);
    }

    fn forecast(&self, line: &str) {
        if self.shows_forecast {
            self.notice(line);
        }
    }

    fn violated(&self, violation: &Violation) {
        match self.violations.fetch_add(1, Ordering::Relaxed) {
            ..VIOLATIONS_MAX => output::print_above_bar(self.bar.as_ref(), &describe_violation(violation)),
            VIOLATIONS_MAX => self.notice("there are more violations; the summary counts them"),
            _ => {}
        }
    }

    fn notice(&self, line: &str) {
        output::print_above_bar(self.bar.as_ref(), line);
    }

    fn unavailable(&self, line: &str) {
        // A command such as `shrink` starts many runs, which all lack the same features.
        static SHOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        if lock(&SHOWN).insert(line.to_owned()) {
            self.notice(line);
        }
    }

    fn crash_states(&self, elapsed: Duration, tried: u64, failed: u64) {
        let line = format!("{tried} crash states tried, {failed} failed");
        let Some(bar) = &self.bar else {
            return self.print_log_line(elapsed, &line);
        };
        bar.set_prefix("crash test");
        self.show_time(bar, Some(elapsed));
        bar.set_message(line);
    }

    fn narrowed(&self, elapsed: Duration, request: usize, of: usize) {
        let line = format!("resending request {request} of {of} to find the one that made the replicas diverge");
        match &self.bar {
            Some(bar) => bar.set_message(line),
            None => self.print_log_line(elapsed, &line),
        }
    }

    fn counts(&self, elapsed: Duration, counts: &Counts) {
        // The start has notices of its own, and nothing to count.
        if *lock(&self.stage) == Some(Stage::Start) {
            return self
                .bar
                .iter()
                .for_each(|bar| bar.set_message(format!("{} s", elapsed.as_secs())));
        }
        let line = format_counts(counts);
        let Some(bar) = &self.bar else {
            return self.print_log_line(elapsed, &line);
        };
        let is_running = *lock(&self.stage) == Some(Stage::Safety);
        let used = is_running.then(|| elapsed.saturating_sub(*self.began.get_or_init(|| elapsed)));
        let left = self.show_time(bar, used);
        let left = left.map_or_else(String::new, |left| format!(", {} s left", left.as_secs()));
        bar.set_message(printed(&format!("{} s{left} · {line}", elapsed.as_secs())));
    }
}

/// Describes a stage for a log.
fn describe_stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Start => "starting",
        Stage::Safety => "running the workload",
        Stage::Heal => "ending the workload and any faults",
        Stage::Narrow => "narrowing down the failure",
        Stage::Liveness => "checking that every node serves requests",
        Stage::FinalReads => "reading the final state",
        Stage::Check => "checking the history",
        Stage::Report => "writing the report",
    }
}

/// Formats the counts. What fits into 80 columns comes first.
fn format_counts(counts: &Counts) -> String {
    let leader = counts
        .leader
        .map_or_else(String::new, |(node, _)| format!(" · leader {node}"));
    let fault = counts.fault.as_deref().unwrap_or("no fault");
    format!(
        "{fault} · {} ok, {} indeterminate, {} failed{leader}",
        counts.ok, counts.info, counts.fail
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_is_timed_only_while_the_workload_is_within_its_limit() {
        let bar = ProgressBar::hidden();
        let display = ProgressDisplay {
            bar: Some(bar.clone()),
            ..ProgressDisplay::new(Duration::from_secs(10), false)
        };
        let message_at = |seconds| {
            display.counts(Duration::from_secs(seconds), &Counts::default());
            bar.message()
        };

        // A slow start does not count.
        display.stage(Stage::Safety);
        assert!(message_at(30).contains("left"));
        assert!(message_at(34).contains("left"));
        assert_eq!(bar.position(), 4_000);
        assert!(!message_at(40).contains("left"));

        display.stage(Stage::Liveness);
        display.phase("quorum", "probing the quorum");
        assert!(!message_at(41).contains("left"));
        assert_eq!((bar.prefix().as_str(), bar.position()), ("quorum", 4_000));
    }

    #[test]
    fn progress_line_shows_fault_within_80_columns() {
        let counts = Counts {
            ok: 123_456,
            fault: Some("isolate-outbound n1 n2".to_owned()),
            ..Counts::default()
        };
        // The stage and the bar take 23 columns, the time up to 18.
        let seen: String = format_counts(&counts).chars().take(80 - 23 - 18).collect();
        assert!(seen.contains("isolate-outbound n1 n2"), "{seen}");
    }
}
