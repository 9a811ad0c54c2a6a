//! The flags and the output of commands that record no history.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::output::report::ReportWithoutHistory;
use tribunal_harness::support::program::program;

use super::results;

/// Flags of every such command.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReportArgs {
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    pub runs_dir: PathBuf,
    #[command(flatten)]
    coverage: CoverageFlags,
    #[command(flatten)]
    verdict: results::VerdictArgs,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(long)]
    pub expect_fail: bool,
    /// Print the result as one JSON object
    #[arg(long)]
    pub json: bool,
}

impl ReportArgs {
    /// Returns true if standard output may have details besides the report.
    pub(crate) fn prints_text(&self) -> bool {
        !self.json && !super::output::is_quiet()
    }

    /// Writes the report, prints it or its closing lines, and returns the exit code. `arguments` repeat the command.
    pub(crate) fn write_and_print_report(
        &self,
        mut report: ReportWithoutHistory,
        arguments: &str,
    ) -> anyhow::Result<u8> {
        report.allow_untested(&self.coverage);
        let command = format!("{} {arguments}", program());
        let (report, dir) = report.write(&self.runs_dir, command, &self.verdict.exit_policy(self.expect_fail))?;
        results::update_index(&self.runs_dir);
        self.verdict.open_if_requested(&dir.join("report.html"));
        results::print_report(&report, &dir, self.json);
        Ok(report.verdict.exit_code)
    }
}

/// Returns a flag with its value, to be appended to the arguments that repeat a command.
pub(crate) fn duration_argument(flag: &str, time: Duration) -> String {
    let value = humantime::format_duration(time).to_string().replace(' ', "");
    format!(" --{flag} {value}")
}
