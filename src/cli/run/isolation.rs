//! `tribunal run --isolation all`: runs each isolation level, and prints the table of their anomalies.

use tribunal_history::report::RunOutcome;
use tribunal_reports::isolation::IsolationTable;
use tribunal_runner::isolation::IsolationTests;
use tribunal_runner::outcome::ExitPolicy;

use super::announced;
use super::tally::OutcomeCounts;
use crate::cli::exit::Exit;
use crate::cli::{results, terminal};

/// Runs the tests. The exit code is that of the worst run.
pub(super) fn run(levels: &IsolationTests, policy: &ExitPolicy, json: bool, open: bool) -> Exit {
    for reason in &levels.skipped {
        say!("warning: leaving out a level: {reason}");
    }
    let (mut table, mut tally) = (IsolationTable::default(), OutcomeCounts::default());
    for test in &levels.tests {
        let (report, dir) = announced(test.clone(), policy, None)?;
        let outcome = report.verdict.outcome;
        status!("{}  {}", terminal::verdict(outcome), report.verdict.headline);
        tally.count(outcome, policy.code(outcome));
        table.levels.push(test.isolation_result(&report, &dir)?);
        if outcome == RunOutcome::Interrupted {
            break;
        }
    }
    let page = levels.tests[0]
        .write_isolation_page(&table)
        .map_err(anyhow::Error::from)?;
    if json {
        answer!("{}", serde_json::to_string(&table).map_err(anyhow::Error::from)?);
    } else {
        detail!("\n{}\n", table.text());
        terminal::closing(&format!("report: {}\n{}", page.display(), tally.verdict()));
    }
    if open {
        results::open(&page);
    }
    Ok(tally.code)
}
