//! `tribunal run --isolation all`: runs each isolation level, and prints the table of their anomalies.

use tribunal_batch::batch::{StopRule, in_turn};
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::report::RunOutcome;
use tribunal_reports::isolation::IsolationTable;
use tribunal_runner::isolation::IsolationTests;
use tribunal_runner::isolation::{add_isolation_result, write_isolation_page};

use super::announce_and_run;
use crate::cli::console::{results, terminal};
use crate::cli::exit::CommandResult;
use crate::cli::process::interrupt;

/// Runs the tests. The exit code is that of the worst run.
pub(super) fn run(levels: &IsolationTests, policy: &ExitPolicy, json: bool, open: bool) -> CommandResult {
    for reason in &levels.skipped {
        say!("warning: leaving out a level: {reason}");
    }
    let mut table = IsolationTable::default();
    let totals = in_turn(&levels.tests, StopRule::Never, |&test, _| {
        if interrupt::was_requested() {
            return Ok(RunOutcome::Interrupted);
        }
        let (report, dir) = announce_and_run(test.clone(), policy, None)?;
        status!(
            "{}  {}",
            terminal::verdict(report.verdict.outcome),
            report.verdict.headline
        );
        add_isolation_result(test, &mut table, &report, &dir)?;
        anyhow::Ok(report.verdict.outcome)
    })?;

    let page = write_isolation_page(&levels.tests[0], &table).map_err(anyhow::Error::from)?;
    if json {
        answer!("{}", serde_json::to_string(&table).map_err(anyhow::Error::from)?);
    } else {
        detail!("\n{}\n", table.text());
        terminal::print_closing_lines(&format!(
            "report: {}\n{}  {totals}",
            page.display(),
            terminal::verdict(totals.outcome())
        ));
    }
    if open {
        results::open_in_browser(&page);
    }
    Ok(policy.code(totals.outcome()))
}
