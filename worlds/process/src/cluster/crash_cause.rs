//! Finds the cause of a crash in a node's log.

use super::log_summary::is_problem;

/// Number of lines at the end of a log in which an error without a stack trace can be the cause.
const LAST_LINES: usize = 5;

/// Number of lines after an exception, apart from stack frames, within which it can still be the cause. Servers on the
/// JVM log their whole shutdown after it.
const LINES_AFTER_MAX: usize = 100;

/// Maximum number of lines of a stack trace.
const TRACE_LINES_MAX: usize = 40;

/// Maximum number of characters of a line.
const LINE_MAX: usize = 300;

/// Returns the last exception or panic of Go, Java, Python or Rust in a log, or else an error near its end, or else its
/// last line. A server may have survived an error, so the last line is added if other messages follow it.
pub(super) fn crash_cause(log: &str) -> String {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = truncate_line(lines.last().unwrap_or(&""));
    let found = (0..lines.len())
        .rev()
        .find_map(|index| parse_exception(&lines[index..]));
    let found = found.map(|(exception, rest)| {
        let later = (0..rest.len()).filter(|index| !is_stack_frame(&rest[*index..]));
        (later.count(), exception)
    });
    let error = || {
        let mut end = lines.iter().rev().take(LAST_LINES).enumerate();
        end.find_map(|(later, line)| is_problem(line).then(|| (later, truncate_line(line))))
    };
    match found.filter(|(later, _)| *later <= LINES_AFTER_MAX).or_else(error) {
        Some((0, cause)) => cause,
        Some((_, cause)) => format!("{cause}; its last line: {last}"),
        None => last,
    }
}

/// Returns the last stack trace in a log with the lines just before it, or else the last lines of the log.
pub fn stack_trace(log: &str) -> Vec<String> {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let start = (0..lines.len()).rfind(|index| parse_exception(&lines[*index..]).is_some());
    let start = start.map_or(lines.len().saturating_sub(3 * LAST_LINES), |start| {
        start.saturating_sub(2)
    });

    // Python prints the innermost frame last, and a server may have survived the exception, so the end matters too.
    let mut shown = lines[start..].to_vec();
    if shown.len() > TRACE_LINES_MAX {
        shown.splice(TRACE_LINES_MAX - 2 * LAST_LINES..=shown.len() - 2 * LAST_LINES, ["..."]);
    }
    shown
        .iter()
        .map(|line| line.replace('\t', "    ").chars().take(LINE_MAX).collect())
        .collect()
}

/// Returns the message of the exception or panic that begins at the first of `lines`, even if it was caught.
#[doc(hidden)]
pub fn exception_at(lines: &[&str]) -> Option<String> {
    match lines {
        // A panic that Go has recovered from, or an error of JavaScript or .NET.
        [first, next, ..]
            if next.starts_with("goroutine ") && first.to_lowercase().contains("panic")
                || !is_indented(first) && next.starts_with("  ") && next.trim_start().starts_with("at ") =>
        {
            Some(truncate_line(first))
        }
        _ => parse_exception(lines).map(|(message, _)| message),
    }
}

/// Returns the message of the exception or panic that begins at the first of `lines`, and the lines after that message.
fn parse_exception<'a>(lines: &'a [&'a str]) -> Option<(String, &'a [&'a str])> {
    let (first, rest) = lines.split_first()?;
    if first.starts_with("panic: ") || first.starts_with("fatal error: ") {
        Some((truncate_line(first), rest))
    } else if first.starts_with("Traceback (most recent call last)") {
        let index = rest.iter().position(|line| !is_indented(line))?;
        Some((truncate_line(rest[index]), &rest[index + 1..]))
    } else if first.starts_with("thread '") && first.contains(" panicked at ") {
        // Since Rust 1.73, the message has a line of its own.
        Some(match rest.split_first().filter(|_| first.ends_with(':')) {
            Some((message, rest)) => (truncate_line(&format!("{first} {message}")), rest),
            None => (truncate_line(first), rest),
        })
    } else {
        // The last exception of a Java trace is its root cause.
        let is_java = !is_indented(first) && rest.first()?.starts_with("\tat ");
        is_java.then(|| (truncate_line(first.trim_start_matches("Caused by: ")), rest))
    }
}

/// Returns true if the first of `lines` is part of a stack trace. Go prints a function, and indents its file below it.
fn is_stack_frame(lines: &[&str]) -> bool {
    const MARKS: [&str; 5] = ["goroutine ", "[signal ", "exit status ", "note: ", "stack backtrace:"];
    lines.iter().take(2).any(|line| is_indented(line)) || MARKS.iter().any(|mark| lines[0].starts_with(mark))
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn truncate_line(line: &str) -> String {
    line.trim().chars().take(LINE_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_crash_cause_from_stack_traces_of_each_language() {
        let go = "up\npanic: out of range\n\ngoroutine 1 [running]:\nmain.main()\n\tmain.go:7 +0x24\n";
        let java = "ERROR Fatal\njava.lang.IllegalStateException: cannot load\n\tat a.B.c(B.java:1)\n\
                    Caused by: java.io.IOException: bad CRC\n\tat a.B.d(B.java:2)\n\t... 3 more\nExiting JVM with code 1\n";
        let python =
            "Traceback (most recent call last):\n  File \"a.py\", line 1\n    load()\nValueError: torn record\n";
        let rust = "thread 'main' (7) panicked at src/wal.rs:3:5:\nshort read\nnote: run with `RUST_BACKTRACE=1`\n";
        for (log, expected) in [
            (go.to_owned(), "panic: out of range"),
            (
                java.to_owned(),
                "java.io.IOException: bad CRC; its last line: Exiting JVM with code 1",
            ),
            (python.to_owned(), "ValueError: torn record"),
            (
                rust.to_owned(),
                "thread 'main' (7) panicked at src/wal.rs:3:5: short read",
            ),
            (format!("{python}{}disk full\n", "served\n".repeat(200)), "disk full"),
            ("Traceback (most recent call last):\n  File".to_owned(), "File"),
            (
                "  [ERROR] bad node id\n  [INFO] exit code 1\n".to_owned(),
                "[ERROR] bad node id; its last line: [INFO] exit code 1",
            ),
            (format!("[ERROR] slow peer\n{}", "served\n".repeat(5)), "served"),
            (String::new(), ""),
        ] {
            assert_eq!(crash_cause(&log), expected);
        }
    }
}
