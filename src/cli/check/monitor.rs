//! Prints the progress of a check, and ends it at its limits.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{env, io};

use tribunal_check::{CheckEvent, CheckMonitor, unfinished_report};
use tribunal_checker::Options;
use tribunal_harness::support::counted;

use super::{CheckArgs, FileProgress};
use crate::cli::console::{output, terminal};
use crate::cli::process::limits::{ExceededLimit, LimitWatchdog, Limits};
use crate::cli::warn_if_debug_build;

const DEFAULT_CHECK_TIME: Duration = Duration::from_secs(60);

/// The limits and the output of the check of one history.
pub(super) struct TerminalMonitor {
    limits: Limits,
    steps: u64,
    watchdog: Option<LimitWatchdog>,
    /// The first violation, which a limit must not turn into an inconclusive result.
    violation: Arc<OnceLock<String>>,
}

impl TerminalMonitor {
    /// Creates a monitor whose limits apply only to searches.
    pub(crate) fn new(args: &CheckArgs) -> Self {
        Self {
            limits: Limits::new(args.check_memory, args.check_time.unwrap_or(DEFAULT_CHECK_TIME)),
            steps: args.check_steps,
            watchdog: None,
            violation: Arc::default(),
        }
    }

    /// Creates a monitor that prints a verdict and ends the process as soon as a limit is exceeded.
    pub(crate) fn enforcing_limits(args: &CheckArgs, history: &Path, progress: &FileProgress) -> Self {
        let mut monitor = Self::new(args);
        let violation = Arc::clone(&monitor.violation);
        let history = history.to_owned();
        let policy = args.exit_policy();
        let is_json = args.json;
        let mut progress = progress.clone();

        monitor.watchdog = Some(monitor.limits.start_watchdog(move |limit| {
            let reason = match limit {
                ExceededLimit::Memory => "the checker ran out of memory; raise --check-memory",
                ExceededLimit::AddressSpace => "the checker ran out of address space; raise `ulimit -v`",
                ExceededLimit::Time => "the checker ran out of time; raise --check-time",
            };
            let report = unfinished_report(&history, reason, violation.get().map(String::as_str), &policy);
            say!(
                "{}  {}: {}",
                terminal::verdict(report.verdict.outcome),
                history.display(),
                report.verdict.headline
            );
            if is_json {
                output::print_json_record(&report);
            }

            progress.add(Ok(report.verdict.outcome));
            if let left @ 1.. = progress.total - progress.checked {
                let error = continue_in_new_process(&progress);
                say!("error: cannot check the remaining {}: {error}", counted(left, "file"));
            }
            progress.exit_code(&policy)
        }));
        monitor
    }

    pub(crate) fn lift_time_limit(&self) {
        self.watchdog.iter().for_each(LimitWatchdog::lift_time_limit);
    }
}

impl CheckMonitor for TerminalMonitor {
    fn limits(&self) -> Options {
        Options {
            time: Some(self.limits.time_left()),
            memory_bytes: self.limits.memory_left(),
            steps: self.steps,
            ..Options::default()
        }
    }

    fn notify(&self, event: CheckEvent<'_>) {
        match event {
            CheckEvent::Note(line) => status!("{line}"),
            CheckEvent::Warning(line) => say!("warning: {line}"),
            CheckEvent::Long => warn_if_debug_build("checking"),
            CheckEvent::Violated(sentence) => _ = self.violation.get_or_init(|| sentence.to_owned()),
            CheckEvent::SelfTimed => self.lift_time_limit(),
            _ => {}
        }
    }
}

/// Checks the remaining files in a process that replaces this one, since nothing else frees the memory of a search.
fn continue_in_new_process(progress: &FileProgress) -> io::Error {
    let mut arguments = env::args_os().skip(1).peekable();
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    // Global flags may come before the command.
    let mut verb: Vec<OsString> = std::iter::from_fn(|| arguments.next_if(|word| word != "check")).collect();
    verb.extend(arguments.next());
    // This process may itself have replaced another one.
    let is_ours = |argument: &OsString| argument.as_encoded_bytes().starts_with(b"--after=");
    let _ = arguments.next_if(is_ours);
    Command::new(program)
        .args(verb)
        .arg(format!("--after={}", serde_json::json!(progress)))
        .args(arguments)
        .exec()
}
