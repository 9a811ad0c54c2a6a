//! A check that is a command: it reads the operations on its standard input, and prints findings and a count.
#![expect(clippy::disallowed_methods, reason = "child processes run in real time")]

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::json;
use tribunal_history::{Ending, Operation};
use tribunal_reports::plural;

use crate::config::{Check, CheckResult, History};
use crate::support::user_program::UserProgram;

/// Time limit of one execution if the run's checks have none.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

/// Maximum size of the messages and operation ids that a check may print, beyond [`BYTES_PER_OPERATION`].
const BYTES_MAX: usize = 16 << 20;

/// Allowance for each operation in the history, so that a check can object to every one of them.
const BYTES_PER_OPERATION: usize = 256;

/// Maximum number of operations that are drawn for one finding.
const DRAWN_MAX: usize = 50;

/// Maximum length of a finding's message in a report, in characters.
const MESSAGE_CHARS_MAX: usize = 2_000;

pub(super) struct CommandCheck {
    name: String,
    about: Option<String>,
    command: Vec<OsString>,
    directory: PathBuf,
}

/// A line of the command's output: a finding, or the count at the end.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckOutputLine {
    message: Option<String>,
    #[serde(default)]
    operations: BTreeSet<usize>,
    checked: Option<u64>,
}

/// Everything that one execution printed. The order of findings does not matter.
#[derive(PartialEq)]
struct CheckOutput {
    findings: BTreeSet<(BTreeSet<usize>, String)>,
    checked: u64,
}

impl CommandCheck {
    pub(crate) fn new(name: String, about: Option<String>, command: Vec<OsString>, directory: &Path) -> Self {
        Self {
            name,
            about,
            command,
            directory: directory.to_owned(),
        }
    }

    /// Executes the command once. With `earlier`, it is an error if the output differs from that.
    fn execute(&self, history: &History<'_>, earlier: Option<&CheckOutput>) -> Result<CheckOutput, String> {
        let operations = history.operations();
        let mut program = UserProgram::start("check", &self.command, &self.directory)?;
        program.send(operations.iter().enumerate().flat_map(encode_operation).collect());
        program.close_input();
        let deadline = Instant::now() + history.options().time.unwrap_or(TIME_LIMIT);
        let mut findings = BTreeSet::new();
        let mut count = None;
        let mut room = BYTES_MAX + operations.len() * BYTES_PER_OPERATION;
        while let Some(line) = program.read::<CheckOutputLine>(deadline)? {
            match (line.message, line.checked) {
                _ if count.is_some() => return Err(program.error("printed more lines after `checked`")),
                (None, Some(checked)) => count = Some(checked),
                (Some(message), None) => {
                    if let Some(id) = line.operations.last().filter(|id| **id >= operations.len()) {
                        return Err(program.error(format_args!("named operation {id}, which is not in the history")));
                    }
                    let size =
                        size_of::<CheckOutputLine>() + message.len() + line.operations.len() * size_of::<usize>();
                    room = room
                        .checked_sub(size)
                        .ok_or_else(|| program.error("printed too many findings"))?;
                    findings.insert((line.operations, message));
                }
                _ => return Err(program.error("printed a line that has not exactly one of `message` and `checked`")),
            }
        }
        let checked = count.ok_or_else(|| program.error(r#"exited without the last line, {"checked": COUNT}"#))?;
        let output = CheckOutput { findings, checked };
        match earlier {
            Some(earlier) if *earlier != output => {
                Err(program.error("gave two different results for the same history"))
            }
            _ => Ok(output),
        }
    }
}

impl Check for CommandCheck {
    fn name(&self) -> &str {
        &self.name
    }

    fn about(&self) -> &str {
        self.about.as_deref().unwrap_or(&self.name)
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let first = self.execute(history, None);
        let CheckOutput { findings, checked } = match first.and_then(|first| self.execute(history, Some(&first))) {
            Ok(output) => output,
            Err(error) => return CheckResult::error(error),
        };
        // The violation that was complete first is most likely the cause of the others.
        let mut findings = Vec::from_iter(findings);
        findings.sort_by_key(|(ids, _)| ids.last().copied().unwrap_or(usize::MAX));
        let shown = findings
            .iter()
            .take(history.options().findings_max.max(1))
            .map(|(ids, message)| {
                let operations = ids.iter().rev().take(DRAWN_MAX).map(|id| &history.operations()[*id]);
                CheckResult::violation(
                    tribunal_secrets::hide(message)
                        .chars()
                        .take(MESSAGE_CHARS_MAX)
                        .collect::<String>(),
                    operations,
                )
            });
        match shown.reduce(CheckResult::and) {
            Some(mut result) if findings.len() > 1 => {
                result
                    .property
                    .add_to_note(format!(" ({} in all)", plural(findings.len() as u64, "finding")));
                result
            }
            Some(result) => result,
            None if checked == 0 => CheckResult::not_exercised("the check found no operation that it applies to"),
            None => CheckResult::pass(format!("no violation in {}", plural(checked, "operation"))),
        }
    }
}

/// Returns an operation as a line of the command's input. `start` and `end` are positions in the history's total order,
/// which decides what happened before what. An indeterminate operation has no `end`: it may take effect at any time.
fn encode_operation((id, operation): (usize, &Operation)) -> Vec<u8> {
    let (outcome, is_over) = match operation.ending {
        Ending::Ok => ("ok", true),
        Ending::Fail => ("fail", true),
        Ending::Info => ("info", false),
    };
    let line = json!({
        "id": id,
        "type": operation.function,
        "input": operation.input,
        "outcome": outcome,
        "output": operation.output,
        "error": operation.cause.as_ref().map(|cause| &cause.text),
        "start": operation.invoked,
        "end": operation.completed.filter(|_| is_over),
        "start_ns": operation.invoked_ns,
        "end_ns": operation.completed_ns.filter(|_| is_over),
        "process": operation.process,
        "node": operation.node,
    });
    format!("{line}\n").into_bytes()
}
