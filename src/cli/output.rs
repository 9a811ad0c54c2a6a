//! Prints to standard output and standard error. Everything goes through this module: [`printed`] makes visible the
//! control characters and commands to CI services that text from elsewhere may contain.
//!
//! The reader may be gone, like `head -1` after a line, or a terminal that was closed. That is no error and no reason
//! to stop, since a run has faults to undo and a report to write. So [`answer!`] and [`say!`] print like `println!` and
//! `eprintln!`, but go on where these would panic.

use std::fmt;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use indicatif::ProgressBar;
use tribunal_history::{Record, Report};
use tribunal_reports::{json, last_lines, printed};

/// Prints a line to standard output.
macro_rules! answer {
    ($($text:tt)*) => {
        $crate::cli::output::line(std::io::stdout().lock(), format_args!($($text)*))
    };
}

/// Prints a line to standard error.
macro_rules! say {
    ($($text:tt)*) => {
        $crate::cli::output::line(std::io::stderr().lock(), format_args!($($text)*))
    };
}

/// Writes the text and a newline in one piece, so that lines of several threads do not mix.
pub(crate) fn line(mut to: impl Write, text: fmt::Arguments<'_>) {
    let text = printed(&text.to_string()) + "\n";
    let _ = to.write_all(text.as_bytes()).and_then(|()| to.flush());
}

/// Prints text made by this program to standard output as it is, with colours and commands to a CI service.
pub(crate) fn raw(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Prints many lines to standard output, until its reader is gone.
pub(crate) fn lines(lines: impl Iterator<Item = String>) {
    let mut out = BufWriter::new(io::stdout().lock());
    for line in lines {
        if writeln!(out, "{}", printed(&line)).is_err() {
            return;
        }
    }
    let _ = out.flush();
}

/// Prints a record to standard output, on one line.
pub(crate) fn record(record: &impl Record) {
    answer!("{}", json(&record.to_json_line()));
}

/// Prints the report that was written to `dir`: as JSON, or its closing lines.
pub(crate) fn report(report: &Report, dir: &Path, is_json: bool) {
    match is_json {
        true => record(report),
        false => answer!("{}", last_lines(report, &dir.display().to_string()).trim_end()),
    }
}

/// Prints a line to standard error, above the bar if there is one.
pub(crate) fn above(bar: Option<&ProgressBar>, line: &str) {
    match bar {
        Some(bar) if !bar.is_finished() => bar.println(printed(line)),
        _ => say!("{line}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Gone;

    impl Write for Gone {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn it_goes_on_when_nobody_reads() {
        line(Gone, format_args!("{}", 1));
        let mut text = Vec::new();
        line(&mut text, format_args!("{}", 1));
        assert_eq!(text, b"1\n");
    }
}
