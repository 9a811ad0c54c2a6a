//! Reads the facts that the files of a run directory have only as text.
//!
//! Every page can be made again from the files of any release, so it cannot use anything that they do not have. This
//! and `outage::stored` are the only modules of the crate that look into a sentence or a command.

use tribunal_history::Report;
use tribunal_history::report::{RunOutcome, RunSummary};

/// The commands of a report. A run on processes records its repetition first, and the command that started it last.
#[derive(Clone, Copy, Debug)]
pub struct Commands<'a>(&'a [String]);

impl<'a> Commands<'a> {
    /// Returns those of a report.
    pub fn of(report: &'a Report) -> Self {
        Self(&report.commands)
    }

    /// Returns the command of the Rust test that made the run, if one did.
    pub fn rust_test(self) -> Option<&'a str> {
        Some(self.first()).filter(|command| command.contains(" cargo test"))
    }

    /// Returns the command that started the run.
    pub(crate) fn original(self) -> Option<&'a String> {
        self.0.last().filter(|_| self.has_rerun()).or(self.0.first())
    }

    /// Returns the command that works best without the run directory.
    pub(crate) fn self_contained(self) -> Option<&'a String> {
        let with_seed = self.0.iter().rfind(|command| command.contains(" --seed"));
        with_seed.or(self.0.first())
    }

    /// Returns true if `rerun` works in any directory. It does not if it starts the user's programs, whose paths are relative.
    pub(crate) fn can_rerun_anywhere(self) -> bool {
        self.has_rerun() && !self.first().contains(" --system ") && !self.first().contains(" --trust ")
    }

    pub(crate) fn has_check(self) -> bool {
        self.0.iter().any(|command| command.contains(" check "))
    }

    pub(crate) fn has_lie(self) -> bool {
        self.0.iter().any(|command| command.contains(" --lie"))
    }

    pub(crate) fn program(self) -> &'a str {
        program_name(self.first())
    }

    /// Earlier releases repeated a run with `run --from`.
    fn has_rerun(self) -> bool {
        self.first().contains(" rerun ") || self.first().contains(" run --from ")
    }

    fn first(self) -> &'a str {
        self.0.first().map_or("", String::as_str)
    }
}

/// Returns true if a command is `tribunal run`.
pub(crate) fn is_run(command: &str) -> bool {
    command.contains(" run ")
}

/// Returns the program of one of Tribunal's commands. A relative path is replaced by `tribunal`, since it would not
/// work in the run directory.
pub(crate) fn program_name(command: &str) -> &str {
    let called = match command.split_once(" -- ") {
        Some((cargo, _)) if cargo.starts_with("cargo run") => return &command[..cargo.len() + " --".len()],
        _ if command.starts_with('\'') => command[1..].find('\'').map_or("", |end| &command[..end + 2]),
        _ => command.split(' ').next().unwrap_or_default(),
    };
    match called.trim_start_matches('\'').starts_with('/') {
        true => called,
        false => "tribunal",
    }
}

/// Returns the headline of a report, and the lines from a node's log with which that of a failed start continues.
pub(crate) fn headline_and_log(report: &Report) -> (&str, &str) {
    let headline = report.verdict.headline.as_str();
    let split = headline.split_once(":\n");
    let split = split.filter(|_| report.verdict.outcome == RunOutcome::HarnessError);
    split.unwrap_or((headline, ""))
}

/// Returns true if the headline includes these words.
pub(crate) fn is_in_headline(report: &Report, words: &str) -> bool {
    report.verdict.headline.contains(words)
}

/// Returns true if the detail of a property was made from the first finding, or the other way around.
pub(crate) fn repeats_first_finding(report: &Report, detail: &str) -> bool {
    let sentence = report.findings.first().map(|finding| finding.sentence.as_str());
    sentence.is_some_and(|sentence| sentence.contains(detail) || detail.contains(sentence))
}

/// Returns the kind of disk, from a description such as `volatile: a kill loses unsynced writes`.
pub(crate) fn disk_kind(run: &RunSummary) -> Option<&str> {
    Some(run.disk.as_ref()?.split_once(':')?.0)
}

/// Returns the description of the disk without the advice after it.
pub(crate) fn disk_without_advice(run: &RunSummary) -> Option<&str> {
    run.disk.as_ref()?.split(". ").next()
}

/// Removes a prefix such as `error 11 (temporarily-unavailable): `, with which a history stores the code of an error.
pub(crate) fn without_code(text: &str) -> &str {
    let rest = text
        .strip_prefix("error ")
        .filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    rest.and_then(|rest| rest.split_once("): "))
        .map_or(text, |(_, message)| message)
}

/// Returns a recorded statement as a line of a script. Its result follows it as a comment.
pub(crate) fn terminated_statement(statement: &str) -> String {
    match statement.split_once(" -- ") {
        _ if statement.starts_with("--") => statement.to_owned(),
        Some((sql, result)) => format!("{sql}; -- {result}"),
        None => format!("{statement};"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_commands_use_original_program_name() {
        let called = |command| program_name(command);
        assert_eq!(called("cargo run --release -- run --seed 1"), "cargo run --release --");
        assert_eq!(called("/opt/tribunal run --seed 1"), "/opt/tribunal");
        assert_eq!(called("'/my tools/tribunal' run"), "'/my tools/tribunal'");
        assert_eq!(called("target/debug/tribunal run"), "tribunal");
        assert_eq!(called(""), "tribunal");
    }
}
