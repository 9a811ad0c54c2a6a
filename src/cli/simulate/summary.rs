//! Formats the results of a sweep.

use std::path::Path;
use std::time::Duration;

use tribunal_batch::sweep::Scenario;
use tribunal_harness::support::grouped;
use tribunal_harness::support::program::program;
use tribunal_history::report::RunOutcome;
use tribunal_history::{FailingSeed, SweepSummary};
use tribunal_reports::plural;
use tribunal_reports::shell_word;

/// Number of seeds that the last line lists.
const LISTED_MAX: usize = 20;

/// Describes the counts so far, for the display.
pub(super) fn format_progress(sums: &SweepSummary, elapsed: Duration) -> String {
    let elections = sums.counters.get("elections").copied().unwrap_or(0);
    format!(
        "{:.1} seeds/s, {:.2} simulated hours, {} elections, {} failing",
        seeds_per_second(sums, elapsed),
        simulated_hours(sums),
        grouped(elections),
        sums.failing.len()
    )
}

fn simulated_hours(summary: &SweepSummary) -> f64 {
    summary.lasted_ns as f64 / 3.6e12
}

fn seeds_per_second(summary: &SweepSummary, took: Duration) -> f64 {
    summary.seeds as f64 / took.as_secs_f64().max(1e-3)
}

/// Returns the lines before the verdict. `words` are the flags of each run, and `file` contains all counts.
pub(super) fn format_seeds(summary: &SweepSummary, took: Duration, words: &[String], file: &Path) -> Vec<String> {
    let mut lines = vec![format!(
        "{}, {:.2} simulated hours, {} successful operations, in {:.1} s ({:.1} seeds/s)",
        plural(summary.seeds, "seed"),
        simulated_hours(summary),
        grouped(summary.ok),
        took.as_secs_f64(),
        seeds_per_second(summary, took)
    )];
    let is_scenario = Scenario::ALL.iter().any(|scenario| words.contains(&scenario.flag()));
    for (what, seeds) in [("violated", &summary.failing), ("undecided", &summary.undecided)] {
        for failing in seeds {
            let doubt = match failing.confirmed {
                Some(false) => " (not confirmed)",
                _ => "",
            };
            lines.push(format!(
                "  {what:<10} seed {}{doubt}: {}",
                failing.seed, failing.headline
            ));
            lines.push(match &failing.dir {
                Some(dir) => format!("             report: {dir}/report.html"),
                None => {
                    let verb = match is_scenario {
                        true => "simulate",
                        false => "run --world simulation",
                    };
                    let words = words.join(" ");
                    format!(
                        "             repeat: {} {verb} --seed {} {words}",
                        program(),
                        failing.seed
                    )
                }
            });
        }
    }
    lines.push(format!("statistics: {}", file.display()));
    let mut shrinkable = summary.failing.iter().filter(|_| !is_scenario);
    if let Some(dir) = shrinkable.find_map(|failing| failing.dir.as_deref()) {
        lines.push(format!("shrink: {} shrink {}", program(), shell_word(dir)));
    }
    if summary.outcome == RunOutcome::Pass && words.iter().any(|word| word.starts_with("--defect=")) {
        lines.push("the planted bug was not caught; try more seeds".to_owned());
    }
    lines
}

/// Returns the counts of seeds, with the numbers of the first ones that did not pass. The `headline` of their sum names a gap.
pub(super) fn describe_seed_counts(summary: &SweepSummary, headline: &str) -> String {
    let listed = |seeds: &[FailingSeed]| {
        let mut numbers: Vec<String> = seeds.iter().take(LISTED_MAX).map(|one| one.seed.to_string()).collect();
        numbers.extend((seeds.len() > LISTED_MAX).then(|| "…".to_owned()));
        numbers.join(" ")
    };
    let mut text = format!("{}, {} failing", plural(summary.seeds, "seed"), summary.failing.len());
    if !summary.failing.is_empty() {
        text += &format!(": {}", listed(&summary.failing));
    }
    if !summary.undecided.is_empty() {
        text += &format!(
            "; {} without a verdict: {}",
            summary.undecided.len(),
            listed(&summary.undecided)
        );
    }
    if summary.outcome == RunOutcome::InsufficientCoverage {
        text += &format!("; {headline}");
    }
    text
}

#[cfg(test)]
mod tests {
    use tribunal_history::FaultKind;

    use super::*;

    #[test]
    fn summary_shows_report_next_step_and_caveats() {
        let mut summary = SweepSummary {
            outcome: RunOutcome::Violation,
            exit_code: 1,
            seeds: 1,
            lasted_ns: 1,
            ok: 1,
            failing: vec![FailingSeed {
                seed: 2,
                headline: "x".to_owned(),
                dir: Some("runs/simulate/x-2".to_owned()),
                confirmed: Some(false),
            }],
            undecided: Vec::new(),
            faults: [(FaultKind::Pause, [2, 0])].into(),
            counters: [("elections".to_owned(), 7)].into(),
        };
        let file = "runs/simulate/summary.json";
        let text = format_seeds(&summary, Duration::from_secs(1), &[], Path::new(file)).join("\n");
        let next = format!("shrink: {} shrink runs/simulate/x-2", program());
        for expected in ["report: runs/simulate/x-2/report.html", &next, file, "not confirmed"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(!text.contains("elections"), "counters are in the file: {text}");

        assert_eq!(describe_seed_counts(&summary, "1 new failure"), "1 seed, 1 failing: 2");
        summary.outcome = RunOutcome::InsufficientCoverage;
        assert!(describe_seed_counts(&summary, "the gap").ends_with("; the gap"));
    }
}
