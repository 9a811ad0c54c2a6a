//! `tribunal check`: checks recorded histories.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use tribunal_check::{CheckRequest, HistoryCheck, HistoryInput, InitialState, mapping};
use tribunal_checker::Consistency;
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::output::run_dir::{self, STAMP};
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::report::RunOutcome;
use tribunal_reports::shell_word;

use self::export::ExportArgs;
use self::monitor::TerminalMonitor;
use self::progress::FileProgress;
use super::console::{results, terminal};
use super::exit::{CommandResult, FatalError, usage_error};
use super::values::{consistency_model, positive_duration, size};

mod export;
pub(super) mod follow;
mod monitor;
mod progress;

/// Flags of `tribunal check`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArgs {
    /// History files or run directories, or - for standard input. Formats such as those of Jepsen, Porcupine and CSV
    /// are detected automatically, also under gzip
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check the files as one history, such as one file for each client. Their times must come from one clock
    #[arg(long, conflicts_with = "follow")]
    merge: bool,
    /// Built-in specification to check against; see `tribunal list specifications` [default: that of the run, or
    /// inferred from the operations]
    #[arg(long, value_name = "NAME")]
    spec: Option<String>,
    /// Check against your own model, a program that exchanges JSON lines; `tribunal init --with model` writes an
    /// example
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["spec", "consistency", "follow", "export"])]
    model: Option<String>,
    /// Meanings of the fields, function numbers and error words in another tool's history: a TOML file, or entries such
    /// as 'functions.2="delete"'
    #[arg(long, value_name = "FILE")]
    mapping: Option<String>,
    /// Initial value of each key, `nil`, or `unknown` for excerpts; for etcd-kv, a revision
    #[arg(long, value_name = "VALUE")]
    initial: Option<InitialState>,
    /// Consistency model to check; see `tribunal list consistency` [default: that of the run, or the strongest]
    #[arg(long, value_parser = consistency_model, value_name = "MODEL")]
    consistency: Option<Consistency>,
    /// Time limit, including reading; exceeding it is inconclusive [default: 60s without --follow]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    check_time: Option<Duration>,
    /// Memory limit; exceeding it makes the check inconclusive
    #[arg(hide_short_help = true, long, default_value = "4GiB", value_parser = size, value_name = "SIZE")]
    check_memory: u64,
    /// Limit on search steps; exceeding it makes the check inconclusive
    #[arg(hide_short_help = true, long, default_value_t = tribunal_checker::Options::default().steps, value_name = "COUNT")]
    check_steps: u64,
    /// Skip the sensitivity test, which adds errors to a valid history and counts how many the checker finds
    #[arg(hide_short_help = true, long)]
    no_sensitivity: bool,
    #[command(flatten)]
    coverage: CoverageFlags,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    #[command(flatten)]
    verdict: results::VerdictArgs,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(hide_short_help = true, long)]
    expect_fail: bool,
    /// Print each report as one JSON object
    #[arg(long)]
    json: bool,
    /// Check one history until its input ends, and print each violation as soon as it is certain; writes no report
    #[arg(long, conflicts_with = "export")]
    follow: bool,
    #[command(flatten)]
    export: ExportArgs,
    /// Continue with the results of another process
    #[arg(long, hide = true, value_parser = FileProgress::parse)]
    after: Option<FileProgress>,
}

impl CheckArgs {
    /// Returns the request. With `--merge`, it takes all files but the first.
    fn take_request(&mut self) -> anyhow::Result<CheckRequest> {
        let mut request = CheckRequest::default();
        if let Some(argument) = &self.mapping {
            request.mapping = mapping::load(argument).with_context(|| format!("--mapping {}", shell_word(argument)))?;
        }
        if self.merge {
            request.merged_files = self.files.split_off(1);
        }
        request.specification = self.spec.take();
        request.own_model = self.model.take();
        request.consistency = self.consistency;
        request.initial = self.initial.take();
        request.mapping_argument = self.mapping.take();
        request.is_one_of_several = self.files.len() > 1;
        request.coverage = Some(self.coverage.clone());
        request.measures_sensitivity = !self.no_sensitivity;
        request.validate(&self.files[0])?;
        Ok(request)
    }

    /// Locates the history for a flag that takes only one.
    fn single_input(&self, flag: &str) -> anyhow::Result<HistoryInput> {
        match self.files.as_slice() {
            [file] => HistoryInput::locate(file),
            _ => bail!("{flag} takes one history"),
        }
    }

    fn exit_policy(&self) -> ExitPolicy {
        self.verdict.exit_policy(self.expect_fail)
    }
}

/// Runs `tribunal check`, and returns the worst exit code of all files.
pub(crate) fn run(mut args: CheckArgs) -> CommandResult {
    let request = args.take_request().map_err(usage_error)?;
    let mut progress = args.after.clone().unwrap_or_default();
    progress.total = args.files.len();

    if let Some(format) = args.export.format() {
        return export::run(&args, &request, format).map(|()| 0).map_err(usage_error);
    }
    if args.follow {
        return follow::run(&args, &request, &progress).map_err(usage_error);
    }

    for file in args.files.iter().skip(progress.checked) {
        let checked = check_file(&args, &request, file, &progress);
        progress.add(checked.map_err(FatalError::report));
    }
    results::update_index(&args.runs_dir);
    if args.files.len() > 1 && !args.json {
        let count = args.files.len();
        let verdict = progress.verdict();
        terminal::print_closing_lines(&format!("{verdict}  worst result of {count} histories"));
    }
    Ok(progress.exit_code(&args.exit_policy()))
}

fn check_file(
    args: &CheckArgs,
    request: &CheckRequest,
    file: &Path,
    progress: &FileProgress,
) -> Result<RunOutcome, FatalError> {
    // Opening a named pipe already waits for its writer.
    let monitor = TerminalMonitor::enforcing_limits(args, file, progress);
    let input = HistoryInput::locate(file).map_err(usage_error)?;
    run_dir::writable(&args.runs_dir, "check")?;

    let check = HistoryCheck::new(&input, request, &monitor);
    let decision = check.decide().map_err(usage_error)?;
    let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
    let (report, dir) = check.write_report(&decision, &args.runs_dir, &stamp, &args.exit_policy())?;
    drop(monitor);

    args.verdict.open_if_requested(&dir.join("report.html"));
    results::print_report(&report, &dir, args.json);
    Ok(report.verdict.outcome)
}
