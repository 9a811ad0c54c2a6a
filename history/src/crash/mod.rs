//! The exits of nodes, and the errors in their output that explain them.

mod rust;
mod trace;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::rust::PanicPlace;
pub use self::trace::{exception_at, stack_trace};
use self::trace::{is_stack_frame, parse_exception, truncate_line};
use crate::log::{self, is_problem, is_routine};
use crate::{Incarnation, NodeId};

/// Number of lines at the end of a log in which any error can be the cause.
const LAST_LINES: usize = 5;

/// Number of lines after an error, apart from stack frames, within which it can still be the cause. Servers on the JVM
/// log their whole shutdown after it, and others print statistics.
const LINES_AFTER_MAX: usize = 100;

/// Number of recurring messages after an exception which show that the program has gone on with its work.
const WORK_LINES_MIN: usize = 10;

/// Lowercase texts that mark a message as part of a shutdown, and so as no sign of work.
const SHUTDOWN_MARKS: [&str; 6] = ["shut", "stopp", "closing", "closed", "exit", "terminat"];

/// Lowercase texts with which a program reports that a part of it has died, which an earlier exception may explain.
const CONSEQUENCE_MARKS: [&str; 6] = ["exception", "panick", "thread", "task", "worker", "channel"];

/// Lowercase texts with which Python introduces an exception that does not end the process.
const HANDLED_MARKS: [&str; 3] = [
    "during processing of request",
    "exception ignored",
    "exception in callback",
];

/// Lowercase texts that mark an error which a program does not expect to survive.
const FATAL_MARKS: [&str; 6] = ["fatal", "unrecoverable", "panic", "abort", "assert", "crashed"];

/// The words of a line that only announces the exit, such as `FATAL: aborting due to previous errors`.
const ANNOUNCEMENT: &str = "a abort aborted aborting an because code core critical down due dumped error errors exit exited \
    exiting failed failure fatal now of panic previous process server shutting status stopping terminating the to unrecoverable \
    with";

/// Lowercase texts that are too common to mark a problem anywhere but in the last line before an exit.
const LAST_LINE_MARKS: [&str; 7] = [
    "missing",
    "bad ",
    "unexpected",
    "truncated",
    "malformed",
    "damaged",
    "inconsistent",
];

/// Lowercase texts that mark an error which a program has handled.
const RECOVERY_MARKS: [&str; 3] = ["panic serving", "recovered", "recovering from"];

/// Lowercase texts with which a program, or its runtime, reports the signal that ends it.
const SIGNAL_MARKS: [&str; 7] = [
    "signal",
    "sigsegv",
    "sigbus",
    "segmentation",
    "sanitizer",
    "memory",
    "crashed",
];

/// Texts with which the C library reports a damaged heap or stack before it aborts.
const LIBC_MARKS: [&str; 4] = ["(): ", "double free", "corrupted ", "*** "];

const SIGABRT: i32 = 6;

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Termination {
    /// It has exited with this code.
    Code(i32),
    /// This signal has ended it.
    Signal(i32),
    /// The node has no exit status, as in a simulation.
    Unknown,
}

impl Termination {
    /// A shell reports a signal as an exit code above 128.
    fn signal(self) -> Option<i32> {
        match self {
            Self::Signal(signal) => Some(signal),
            Self::Code(code @ 129..=143) => Some(code - 128),
            _ => None,
        }
    }
}

/// The exit of a node that Tribunal did not end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeExit {
    node: NodeId,
    incarnation: Incarnation,
    status: Termination,
    cause: CrashCause,
}

impl NodeExit {
    /// Creates an exit.
    pub fn new(node: NodeId, incarnation: Incarnation, status: Termination, cause: CrashCause) -> Self {
        Self {
            node,
            incarnation,
            status,
            cause,
        }
    }

    /// Returns the node, and its incarnation that has ended.
    pub fn process(&self) -> (NodeId, Incarnation) {
        (self.node, self.incarnation)
    }

    /// Returns the exit status.
    pub fn status(&self) -> Termination {
        self.status
    }

    /// Returns what the node's output says about the exit.
    pub fn cause(&self) -> &CrashCause {
        &self.cause
    }
}

/// What the output of a program says about its crash. All of it is the program's own text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashCause {
    error: Option<String>,
    /// The function or source file that raised the error, without a line number, which moves with every change.
    site: Option<String>,
    /// The last line, unless it belongs to the error.
    last_line: Option<String>,
    /// The number of messages after the error.
    lines_after: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    place: Option<Box<PanicPlace>>,
    /// A fatal error after the exception, if either of them may have ended the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    later_error: Option<Box<str>>,
    /// The source line that raised the exception, if the trace quotes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    statement: Option<Box<str>>,
    /// The last exception, if the process has survived it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    survived: Option<Box<Self>>,
}

impl CrashCause {
    /// Finds the exception, panic or error in the output of a process that the process did not survive.
    pub fn from_output(output: &str, status: Termination) -> Self {
        let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
        let found = match status.signal() {
            None => find_cause(&lines),
            Some(SIGABRT) => find_cause_of_abort(&lines),
            // No error sends such a signal, so whatever the process has logged before is another matter.
            Some(_) => find_cause(&lines).filter(|cause| cause.has_mark(&SIGNAL_MARKS)),
        };
        let is_last = found
            .as_ref()
            .is_some_and(|cause| cause.error.is_some() && cause.lines_after == 0);
        Self {
            last_line: lines.last().filter(|_| !is_last).map(|line| truncate_line(line)),
            ..found.unwrap_or_default()
        }
    }

    /// Takes a message that is known to be the error.
    pub fn from_error(message: &str) -> Self {
        Self {
            error: Some(message.to_owned()).filter(|message| !message.is_empty()),
            site: rust::source_file(message),
            place: PanicPlace::find(message, &[]),
            ..Self::default()
        }
    }

    /// Returns the error, if the output has one.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Returns the error without the name of its thread and its place, which differ between the crashes of one bug.
    pub fn message(&self) -> Option<&str> {
        self.error().map(trace::without_thread_and_place)
    }

    /// Returns the function or the source file that raised the error, if the output names it.
    pub fn site(&self) -> Option<&str> {
        self.site.as_deref()
    }

    /// Returns what else the output says about the place of a Rust panic.
    pub fn place(&self) -> Option<&PanicPlace> {
        self.place.as_deref()
    }

    /// Returns the source line that raised the exception, if the trace quotes it.
    pub fn statement(&self) -> Option<&str> {
        self.statement.as_deref()
    }

    /// Returns a fatal error that follows the exception, if either of them may have ended the process.
    pub fn later_error(&self) -> Option<&str> {
        self.later_error.as_deref()
    }

    /// Returns the last exception in the output, if the process has survived it.
    pub fn survived(&self) -> Option<&Self> {
        self.survived.as_deref()
    }

    /// Returns the last line of the output, unless it belongs to the error.
    pub fn last_line(&self) -> Option<&str> {
        self.last_line.as_deref()
    }

    fn has_mark(&self, marks: &[&str]) -> bool {
        self.error().is_some_and(|error| has_mark(error, marks))
    }

    /// Returns true if the error is an exception, or among the last few lines.
    pub fn is_at_end(&self) -> bool {
        self.error.is_some() && (self.site.is_some() || self.lines_after < LAST_LINES)
    }
}

impl fmt::Display for CrashCause {
    /// A server may have survived an error, so the last line is added if other messages follow it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.error, &self.last_line) {
            (Some(error), Some(last)) => write!(f, "{error}; its last line: {last}"),
            (Some(error), None) => f.write_str(error),
            (None, Some(last)) => write!(f, "its last line: {last}"),
            (None, None) => Ok(()),
        }
    }
}

fn find_cause(lines: &[&str]) -> Option<CrashCause> {
    let Some((exception, after)) = find_exception(lines) else {
        return find_error(lines);
    };

    let later = find_error(&after.messages);
    let later = later.filter(|later| {
        later
            .error()
            .is_some_and(|error| !is_announcement(error) && !is_warning(error))
    });
    let has_survived = match &later {
        Some(later) => after.is_handled || after.work() >= WORK_LINES_MIN && !later.has_mark(&CONSEQUENCE_MARKS),
        None => after.work() >= WORK_LINES_MIN && after.ends_at_work(),
    };
    if has_survived {
        return Some(CrashCause {
            survived: Some(Box::new(exception)),
            ..later.unwrap_or_default()
        });
    }

    // The other errors of a shutdown differ from run to run.
    let later = later.filter(|later| later.has_mark(&FATAL_MARKS) || later.lines_after == 0);
    Some(CrashCause {
        later_error: later.and_then(|later| later.error).map(String::into_boxed_str),
        ..exception
    })
}

/// What a program has done after its last exception.
struct Aftermath<'a> {
    /// Its output, without stack frames.
    messages: Vec<&'a str>,
    /// True if servers routinely survive such an exception, as when a client has hung up.
    is_handled: bool,
}

impl Aftermath<'_> {
    /// Returns the number of messages of each kind that recurs.
    fn recurring_kinds(&self) -> BTreeMap<String, usize> {
        let mut kinds = BTreeMap::new();
        for line in self.messages.iter().filter(|line| !has_mark(line, &SHUTDOWN_MARKS)) {
            *kinds.entry(log::kind(line)).or_insert(0) += 1;
        }
        kinds.retain(|_, count| *count > 1);
        kinds
    }

    fn work(&self) -> usize {
        self.recurring_kinds().values().sum()
    }

    fn ends_at_work(&self) -> bool {
        let last = self.messages.last();
        last.is_some_and(|line| self.recurring_kinds().contains_key(&log::kind(line)))
    }
}

/// A program that aborts says why at once, if at all.
fn find_cause_of_abort(lines: &[&str]) -> Option<CrashCause> {
    let last = lines.last()?;
    let is_explicit = |cause: &CrashCause| cause.has_mark(&FATAL_MARKS) || cause.has_mark(&SIGNAL_MARKS);
    match find_cause(lines) {
        Some(cause) if cause.lines_after == 0 && cause.error().is_some_and(|error| !is_warning(error)) => Some(cause),
        _ if has_mark(last, &LIBC_MARKS) && !is_warning(last) => Some(CrashCause::from_error(&truncate_line(last))),
        cause => {
            cause.filter(|cause| is_explicit(cause) || cause.is_at_end() && !cause.error().is_some_and(is_warning))
        }
    }
}

fn find_exception<'a>(lines: &'a [&'a str]) -> Option<(CrashCause, Aftermath<'a>)> {
    let exceptions = (0..lines.len())
        .rev()
        .filter_map(|index| Some((index, parse_exception(&lines[index..])?)));
    let causes = exceptions.map(|(index, exception)| {
        let rest = exception.rest;
        let messages = (0..rest.len()).filter(|index| !is_stack_frame(&rest[*index..]));
        let introduction = lines[..index].last();
        let after = Aftermath {
            messages: messages.map(|index| rest[index]).collect(),
            is_handled: introduction.is_some_and(|line| has_mark(line, &HANDLED_MARKS))
                || is_routine(&exception.message) && !is_fatal(&exception.message),
        };
        let cause = CrashCause {
            lines_after: after.messages.len(),
            place: PanicPlace::find(&exception.message, rest),
            error: Some(exception.message),
            site: exception.site,
            statement: trace::python_statement(&lines[index..]).map(String::into_boxed_str),
            ..CrashCause::default()
        };
        (cause, after)
    });
    let mut recent = causes.take_while(|(cause, _)| cause.lines_after <= LINES_AFTER_MAX);

    // One panic of Rust often causes others.
    let is_secondary = |cause: &CrashCause| {
        let marks = ["PoisonError", "JoinError", "cannot unwind", "panic in a destructor"];
        marks
            .iter()
            .any(|mark| cause.error().is_some_and(|error| error.contains(mark)))
    };
    let (last, after) = recent.next()?;
    let first = match is_secondary(&last) {
        true => recent.map(|(cause, _)| cause).find(|cause| !is_secondary(cause)),
        false => None,
    };
    Some((first.unwrap_or(last), after))
}

/// Prefers a fatal error to an ordinary one, that to a warning, and each to a line that only announces the exit.
fn find_error(lines: &[&str]) -> Option<CrashCause> {
    let first = lines.len().saturating_sub(LINES_AFTER_MAX + 1);
    let earliest_recent = lines.len().saturating_sub(LAST_LINES);

    // A server that goes on with its usual messages has survived whatever it logged before them.
    let mut kinds = BTreeSet::new();
    let usual = lines.iter().enumerate().skip(first.saturating_sub(LINES_AFTER_MAX));
    let mut candidates = Vec::new();
    for (index, line) in usual {
        let kind = log::kind(line);
        candidates.retain(|(at, before): &(usize, BTreeSet<String>)| *at >= earliest_recent || !before.contains(&kind));
        let is_harmless = is_routine(line) || is_warning(line);
        let is_error = is_problem(line) || index + 1 == lines.len() && has_mark(line, &LAST_LINE_MARKS);
        if index >= first && is_error && (index >= earliest_recent || !is_harmless || is_fatal(line)) {
            candidates.push((index, kinds.clone()));
        }
        kinds.insert(kind);
    }

    let indexes = candidates.into_iter().map(|(index, _)| index);
    let index = indexes
        .filter(|index| !has_mark(lines[*index], &RECOVERY_MARKS))
        .max_by_key(|&index| {
            let line = lines[index];
            (!is_announcement(line), is_fatal(line), !is_warning(line), index)
        })?;
    Some(CrashCause {
        lines_after: lines.len() - 1 - index,
        ..CrashCause::from_error(&truncate_line(lines[index]))
    })
}

fn has_mark(line: &str, marks: &[&str]) -> bool {
    let line = line.to_ascii_lowercase();
    marks.iter().any(|mark| line.contains(mark))
}

fn is_fatal(line: &str) -> bool {
    has_mark(line, &FATAL_MARKS)
}

/// Returns true if the level at the beginning of a line is below that of an error.
fn is_warning(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    let words = line.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 1);
    let mut levels = words.take(4).filter_map(|word| match word {
        "warn" | "warning" | "notice" | "info" | "debug" => Some(true),
        "error" | "fatal" => Some(false),
        _ => None,
    });
    levels.next() == Some(true)
}

fn is_announcement(line: &str) -> bool {
    let kind = log::kind(line).to_ascii_lowercase();
    let mut words = kind.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 1);
    words.all(|word| ANNOUNCEMENT.split_whitespace().any(|known| known == word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_has_the_assertion_before_a_long_report() {
        let assertion = "a.c:63: append: Assertion `first == index' failed.";
        let counters = Vec::from_iter((0..60).map(|number| format!("counter_{number}:0")));
        let excerpt = stack_trace(&format!("started\n{assertion}\n{}\nEND\n", counters.join("\n")));
        assert_eq!(excerpt[1], assertion);
        assert_eq!(excerpt.last().unwrap(), "END");
    }

    #[test]
    fn extracts_crash_cause_from_stack_traces_of_each_language() {
        let go = "up\npanic: out of range\n\ngoroutine 1 [running]:\nmain.main()\n\tmain.go:7 +0x24\n";
        let java = "ERROR Fatal\njava.lang.IllegalStateException: cannot load\n\tat a.B.c(B.java:1)\n\
                    Caused by: java.io.IOException: bad CRC\n\tat a.B.d(B.java:2)\n\t... 3 more\nExiting JVM with code 1\n";
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 1, in load\n    load()\nValueError: torn record\n";
        let rust = "thread 'main' (7) panicked at src/wal.rs:3:5:\nshort read\nnote: run with `RUST_BACKTRACE=1`\n";
        for (log, expected, site) in [
            (go, "panic: out of range", "main.main"),
            (
                java,
                "java.io.IOException: bad CRC; its last line: Exiting JVM with code 1",
                "B.d",
            ),
            (python, "ValueError: torn record", "a.load"),
            (
                rust,
                "thread 'main' (7) panicked at src/wal.rs:3:5: short read",
                "wal.rs",
            ),
        ] {
            let cause = CrashCause::from_output(log, Termination::Code(1));
            assert_eq!((&*cause.to_string(), cause.site()), (expected, Some(site)));
        }
    }

    #[test]
    fn crash_is_named_by_an_error_that_it_did_not_survive() {
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 1\n    load()\nValueError: torn\n";
        let statistics = "keys: 0\nexpired: 0\nerrors: 0\n0 failed checks\ntable 1: ok\ntable 2: ok\nbye\n";
        for (log, expected) in [
            (format!("{python}{}disk full\n", "served\n".repeat(200)), None),
            (format!("{python}{}", "served\n".repeat(40)), None),
            (
                format!("{python}{}FATAL bad index\n", "served\n".repeat(40)),
                Some("FATAL bad index"),
            ),
            (
                format!("{python}{}", "closing a session\n".repeat(40)),
                Some("ValueError: torn"),
            ),
            (
                format!("{python}{}FATAL a task has died\n", "served\n".repeat(40)),
                Some("ValueError: torn"),
            ),
            (
                format!("Exception ignored in: f\n{python}ERROR bad index\n"),
                Some("ERROR bad index"),
            ),
            ("Traceback (most recent call last):\n  File".to_owned(), None),
            (
                "  [ERROR] bad node id\n  [INFO] exit code 1\n".to_owned(),
                Some("[ERROR] bad node id"),
            ),
            (format!("served\n[ERROR] slow peer\n{}", "served\n".repeat(5)), None),
            (format!("error: connection refused\n{statistics}"), None),
            (format!("7:M 05 Jan 2027 # WARNING a save may fail\n{statistics}"), None),
            (
                format!("up\nerror: short file\n{statistics}"),
                Some("error: short file"),
            ),
            (
                "# Unrecoverable error: short file\nerror while checking it\n".to_owned(),
                Some("# Unrecoverable error: short file"),
            ),
            (
                "ERROR bad index\nFATAL: aborting due to previous errors\n".to_owned(),
                Some("ERROR bad index"),
            ),
            (
                "http: panic serving 127.0.0.1:7: nil map\nwal: checksum error\n".to_owned(),
                Some("wal: checksum error"),
            ),
            (
                "ERROR short file\nWARN close failed\n".to_owned(),
                Some("ERROR short file"),
            ),
            ("up\nAborted\n".to_owned(), Some("Aborted")),
            ("up\nentries are missing\n".to_owned(), Some("entries are missing")),
            ("entries are missing\nfetched them\n".to_owned(), None),
            (String::new(), None),
        ] {
            assert_eq!(
                CrashCause::from_output(&log, Termination::Code(1)).error(),
                expected,
                "{log}"
            );
        }
    }
}
