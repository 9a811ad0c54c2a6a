//! Recognizes the stack traces of Rust, Go, Java, Python and C in a node's output.

use super::{FATAL_MARKS, LAST_LINES, find_error, rust};

/// Maximum number of lines of a stack trace.
const TRACE_LINES_MAX: usize = 40;

/// Maximum number of characters of a line.
const LINE_MAX: usize = 300;

/// The beginnings of the frames that only pass an error on.
const LIBRARY_FRAMES: [&str; 10] = [
    "panic(",
    "runtime.",
    "log.",
    "go.uber.org/zap",
    "github.com/sirupsen/logrus",
    "java.",
    "jdk.",
    "sun.",
    "com.google.common.",
    "kotlin.",
];

/// An exception or a panic.
pub(super) struct Exception<'a> {
    pub message: String,
    pub site: Option<String>,
    /// The lines after the message.
    pub rest: &'a [&'a str],
}

/// Returns the last stack trace in a log with the lines just before it. Without one, returns the last lines of the log,
/// from its fatal error on if a long report follows that.
pub fn stack_trace(log: &str) -> Vec<String> {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    let start = (0..lines.len()).rfind(|index| parse_exception(&lines[*index..]).is_some());
    let start = start.map(|start| start.saturating_sub(2)).unwrap_or_else(|| {
        let fatal = find_error(&lines).filter(|cause| cause.has_mark(&FATAL_MARKS));
        let length = fatal.map_or(0, |cause| cause.lines_after + 3);
        lines.len().saturating_sub(length.max(3 * LAST_LINES))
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
pub fn exception_at(lines: &[&str]) -> Option<String> {
    match lines {
        // A panic that Go has recovered from, or an error of JavaScript or .NET.
        [first, next, ..]
            if next.starts_with("goroutine ") && first.to_lowercase().contains("panic")
                || !is_indented(first) && next.starts_with("  ") && next.trim_start().starts_with("at ") =>
        {
            Some(truncate_line(first))
        }
        _ => parse_exception(lines).map(|exception| exception.message),
    }
}

/// Returns the exception or panic that begins at the first of `lines`.
pub(super) fn parse_exception<'a>(lines: &'a [&'a str]) -> Option<Exception<'a>> {
    let (first, rest) = lines.split_first()?;
    let (message, site, rest) = if first.starts_with("panic: ") {
        (truncate_line(first), go_function(rest), rest)
    } else if first.starts_with("fatal error: ") {
        // Go's runtime reports a race or a deadlock on whichever goroutine meets it.
        (truncate_line(first), None, rest)
    } else if first.starts_with("Traceback (most recent call last)") {
        let index = rest.iter().position(|line| !is_indented(line))?;
        let site = rest[..index].iter().rev().find_map(|frame| python_function(frame));
        (truncate_line(rest[index]), site, &rest[index + 1..])
    } else if first.starts_with("thread '") && first.contains(" panicked at ") {
        // Since Rust 1.73, the message has a line of its own.
        let (message, rest) = match rest.split_first().filter(|_| first.ends_with(':')) {
            Some((message, rest)) => (format!("{first} {message}"), rest),
            None => ((*first).to_owned(), rest),
        };
        (truncate_line(&message), rust::source_file(first), rest)
    } else if first.starts_with("SUMMARY: ") && first.contains("Sanitizer: ") {
        let function = first.rsplit_once(" in ").map(|(_, name)| name.to_owned());
        (truncate_line(first), function, rest)
    } else if first.starts_with("terminate called after throwing") && rest.first()?.starts_with("  what():") {
        (truncate_line(&format!("{first} {}", rest[0].trim())), None, &rest[1..])
    } else if !is_indented(first) && rest.first()?.starts_with("\tat ") {
        // The last exception of a Java trace is its root cause.
        let message = truncate_line(first.trim_start_matches("Caused by: "));
        (message, java_method(rest), rest)
    } else {
        return None;
    };
    Some(Exception { message, site, rest })
}

/// Returns the source line in the innermost frame of the program, from a traceback of Python at the first of `lines`.
pub(super) fn python_statement(lines: &[&str]) -> Option<String> {
    let (_, rest) = lines
        .split_first()
        .filter(|(first, _)| first.starts_with("Traceback "))?;
    let frames = &rest[..rest.iter().position(|line| !is_indented(line))?];
    let statement = frames.get(frames.iter().rposition(|line| python_function(line).is_some())? + 1)?;
    statement.starts_with("    ").then(|| truncate_line(statement))
}

/// Removes the name of the thread from the first line of a Rust panic or a Java exception, and the place from a panic.
pub(super) fn without_thread_and_place(error: &str) -> &str {
    if let Some(rest) = error.strip_prefix("Exception in thread \"") {
        return rest.split_once("\" ").map_or(error, |(_, message)| message);
    }
    let Some((_, rest)) = error.split_once(" panicked at ") else {
        return error;
    };

    // Before Rust 1.73, the quoted message came first.
    let quoted = rest
        .strip_prefix('\'')
        .and_then(|rest| Some(rest.rsplit_once("', ")?.0));
    quoted.unwrap_or_else(|| rest.split_once(": ").map_or("", |(_, message)| message))
}

/// Returns the innermost function of the program in the first goroutine, such as `raft.(*Log).commitTo`.
fn go_function(lines: &[&str]) -> Option<String> {
    let start = lines
        .iter()
        .take(LAST_LINES)
        .position(|line| line.starts_with("goroutine "))?;
    let frames = lines[start + 1..].iter().filter(|line| !is_indented(line));
    let mut calls = frames.take_while(|line| line.ends_with(')'));
    let call = calls.find(|call| !is_library_frame(call) && !call.contains(".Panic"))?;
    Some(call.rsplit_once('(')?.0.rsplit('/').next()?.to_owned())
}

/// Returns the innermost method of the program, such as `FileLog.append`.
fn java_method(lines: &[&str]) -> Option<String> {
    let mut frames = lines.iter().map_while(|line| line.strip_prefix("\tat "));
    let (method, _) = frames.find(|frame| !is_library_frame(frame))?.split_once('(')?;
    let class_at = method.rmatch_indices('.').nth(1).map_or(0, |(index, _)| index + 1);
    Some(method[class_at..].to_owned())
}

/// Returns the module and the function of a frame outside the standard library, such as `wal.append`.
fn python_function(frame: &str) -> Option<String> {
    let (path, rest) = frame.trim_start().strip_prefix("File \"")?.split_once("\", line ")?;
    if path.starts_with("<frozen") || path.contains("/lib/python") && !path.contains("-packages/") {
        return None;
    }
    let module = path.rsplit('/').next()?.trim_end_matches(".py");
    Some(format!("{module}.{}", rest.split_once(", in ")?.1))
}

fn is_library_frame(frame: &str) -> bool {
    LIBRARY_FRAMES.iter().any(|start| frame.starts_with(start))
}

/// Returns true if the first of `lines` is part of a stack trace. Go prints a function, and indents its file below it.
pub(super) fn is_stack_frame(lines: &[&str]) -> bool {
    const MARKS: [&str; 5] = ["goroutine ", "[signal ", "exit status ", "note: ", "stack backtrace:"];
    lines.iter().take(2).any(|line| is_indented(line)) || MARKS.iter().any(|mark| lines[0].starts_with(mark))
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

pub(super) fn truncate_line(line: &str) -> String {
    line.trim().chars().take(LINE_MAX).collect()
}
