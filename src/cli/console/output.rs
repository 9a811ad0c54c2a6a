//! Prints to standard output and standard error. Everything goes through this module, because text from a system under
//! test may contain control characters and commands to CI services, which [`printed`] makes harmless.
//!
//! | macro | stream | use |
//! |---|---|---|
//! | [`answer!`] | standard output | results |
//! | [`detail!`] | standard output | parts of a result that `--quiet` hides |
//! | [`say!`] | standard error | errors and warnings |
//! | [`status!`] | standard error | progress, which `--quiet` hides |
//!
//! The reader may be gone, as with `| head -1`. That must not stop a run, which still has faults to undo and a report to
//! write. Unlike `println!`, these macros therefore ignore write errors.

use std::fmt;
use std::io::{self, BufWriter, Write};
use std::sync::OnceLock;

use clap::{ArgAction, Args, ColorChoice};
use indicatif::ProgressBar;
use tribunal_history::Record;
use tribunal_reports::{Verbosity, json, printed};

use super::terminal;

/// Prints a line to standard output.
macro_rules! answer {
    ($($text:tt)*) => {
        $crate::cli::console::output::print_to_stdout(format_args!($($text)*))
    };
}

/// Prints a line to standard output, unless `--quiet` is given.
macro_rules! detail {
    ($($text:tt)*) => {
        if !$crate::cli::console::output::is_quiet() {
            answer!($($text)*)
        }
    };
}

/// Prints a line to standard error.
macro_rules! say {
    ($($text:tt)*) => {
        $crate::cli::console::output::print_to_stderr(format_args!($($text)*))
    };
}

/// Prints a line of progress to standard error, unless `--quiet` is given.
macro_rules! status {
    ($($text:tt)*) => {
        if !$crate::cli::console::output::is_quiet() {
            say!($($text)*)
        }
    };
}

/// Heading of these flags in the help.
const HEADING: &str = "Global options";

// The flags that every command accepts. A doc comment would replace the description of the program in the help.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct OutputArgs {
    /// Print more, such as every property that was checked
    #[arg(help_heading = HEADING, short, long, global = true, action = ArgAction::Count)]
    verbose: u8,
    /// Print only errors, the path of the report and the verdict
    #[arg(help_heading = HEADING, short, long, global = true, overrides_with = "quiet")]
    quiet: bool,
    /// When to use color
    #[arg(help_heading = HEADING, long, global = true, overrides_with = "color", default_value = "auto", value_name = "WHEN")]
    color: ColorChoice,
}

static ARGS: OnceLock<OutputArgs> = OnceLock::new();

impl OutputArgs {
    /// Applies these flags to all later output.
    pub(crate) fn install(self) {
        use_color(self.color);
        let _ = ARGS.set(self);
    }
}

/// Turns color on or off. With `auto`, terminals get color unless `NO_COLOR` is set.
pub(crate) fn use_color(choice: ColorChoice) {
    if choice != ColorChoice::Auto {
        console::set_colors_enabled(choice == ColorChoice::Always);
        console::set_colors_enabled_stderr(choice == ColorChoice::Always);
    }
}

/// Returns the flags that give another process the same output.
pub(crate) fn flags_for_child_process() -> Vec<String> {
    let args = ARGS.get().cloned().unwrap_or_default();
    let mut flags = vec!["-v".to_owned(); args.verbose.into()];
    flags.extend(args.quiet.then(|| "-q".to_owned()));
    flags.extend((args.color != ColorChoice::Auto).then(|| format!("--color={}", args.color)));
    flags
}

/// Returns how often `--verbose` was given.
pub(crate) fn verbose_count() -> u8 {
    ARGS.get().map_or(0, |args| args.verbose)
}

/// Returns how much to print. `--verbose` overrides `--quiet`.
pub(crate) fn verbosity() -> Verbosity {
    match ARGS.get() {
        Some(args) if args.verbose > 0 => Verbosity::Verbose,
        Some(args) if args.quiet => Verbosity::Quiet,
        _ => Verbosity::Normal,
    }
}

/// Returns true if progress is hidden.
pub(crate) fn is_quiet() -> bool {
    verbosity() == Verbosity::Quiet
}

pub(crate) fn print_to_stdout(text: fmt::Arguments<'_>) {
    write(
        io::stdout().lock(),
        &(terminal::wrap(&printed(&text.to_string()), &console::Term::stdout()) + "\n"),
    );
}

pub(crate) fn print_to_stderr(text: fmt::Arguments<'_>) {
    let text = terminal::colored_for_stderr(&printed(&text.to_string()));
    write(io::stderr().lock(), &(text + "\n"));
}

/// Prints our own text to standard output unchanged, with colors and commands to a CI service.
pub(crate) fn print_raw(text: &str) {
    write(io::stdout().lock(), text);
}

/// Writes the text in one piece, so that lines of different threads do not mix.
fn write(mut to: impl Write, text: &str) {
    let _ = to.write_all(text.as_bytes()).and_then(|()| to.flush());
}

/// Prints many lines to standard output, until its reader is gone.
pub(crate) fn print_lines(lines: impl Iterator<Item = String>) {
    let mut out = BufWriter::new(io::stdout().lock());
    for line in lines {
        if writeln!(out, "{}", printed(&line)).is_err() {
            return;
        }
    }
    let _ = out.flush();
}

/// Prints a record to standard output, on one line.
pub(crate) fn print_json_record(record: &impl Record) {
    answer!("{}", json(&record.to_json_line()));
}

/// Prints a line to standard error, above the progress bar if there is one.
pub(crate) fn print_above_bar(bar: Option<&ProgressBar>, line: &str) {
    match bar {
        Some(bar) if !bar.is_finished() => bar.println(terminal::colored_for_stderr(&printed(line))),
        _ => status!("{line}"),
    }
}
