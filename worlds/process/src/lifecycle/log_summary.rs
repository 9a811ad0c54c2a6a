//! The lines of a log that explain why a node did not start.

use std::collections::BTreeSet;
use std::path::Path;

use tribunal_history::log::is_problem;

use crate::support::log_tail::read_tail;

/// Number of reports of problems that are shown.
const PROBLEMS: usize = 8;

/// Number of lines at the end of the log that are always shown.
const LAST: usize = 4;

/// Maximum number of characters of a line.
const LINE_MAX: usize = 400;

/// Number of bytes at the end of the log that are searched.
const SEARCHED_BYTES: u64 = 1 << 20;

/// Returns the lines of a log that report a problem, each kind once, and its last lines. If no line looks like a report,
/// it returns more of the last ones.
pub(crate) fn log_summary(log: &Path) -> String {
    let text = read_tail(log, SEARCHED_BYTES);
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let mut kinds = BTreeSet::new();
    let problems = (0..lines.len()).rev().filter(|&index| {
        is_problem(lines[index]) && kinds.insert(tribunal_history::log::kind(&lines[index].to_ascii_lowercase()))
    });
    let mut shown: BTreeSet<usize> = problems.take(PROBLEMS).collect();
    let last = if shown.is_empty() { LAST + PROBLEMS } else { LAST };
    shown.extend(lines.len().saturating_sub(last)..lines.len());
    let mut summary = Vec::new();
    for &index in &shown {
        if !summary.is_empty() && !shown.contains(&(index - 1)) {
            summary.push("...".to_owned());
        }
        let printable = lines[index].chars().filter(|c| *c == '\t' || !c.is_control());
        summary.push(printable.take(LINE_MAX).collect());
    }
    // A user namespace without root has only one user id.
    if lines
        .iter()
        .any(|line| line.starts_with("chown:") && line.ends_with("Invalid argument"))
    {
        summary.push("(without root, a node cannot change owners; set `user` in the system file)".to_owned());
    }
    if summary.is_empty() {
        return "(the log is empty)".to_owned();
    }
    summary.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_summary_keeps_error_before_long_shutdown_output() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let retries: String = (0..50).map(|n| format!("cannot reach peer, attempt {n}\n")).collect();
        let shutdown: String = (0..3000).map(|n| format!("stopping worker {n}\n")).collect();
        let log = format!("starting\nFATAL: \x1bbad setting\n\tat Main.fail(Main.java:7)\n{retries}{shutdown}");
        std::fs::write(file.path(), log).expect("written");
        let summary = log_summary(file.path());
        let lines: Vec<&str> = summary.lines().collect();
        assert_eq!(
            lines[..4],
            ["FATAL: bad setting", "...", "cannot reach peer, attempt 49", "..."]
        );
        assert_eq!((lines.len(), lines[7]), (8, "stopping worker 2999"));
    }
}
