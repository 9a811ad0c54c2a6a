//! Finds the command lines in the manual, and parses them.

use std::sync::LazyLock;

use anyhow::Context as _;
use clap::error::{ContextKind, ErrorKind};
use clap::{Command, FromArgMatches as _};

use tribunal_check::mapping;

use super::{ExampleError, Snippet, assert_error_reported, assert_manual_passes};
use crate::cli::Cli;
use crate::cli::info::help;
use crate::cli::store::node;

static PARSER: LazyLock<Command> = LazyLock::new(help::command);

/// The words after which a command starts, in a shell or in the YAML of a CI service.
const BEFORE_COMMAND: [&str; 9] = ["$", "-", "run:", "exec", "sudo", "time", "&&", "||", "|"];

/// The ways to start Tribunal from a clone.
const CARGO_COMMANDS: [&str; 2] = ["cargo run -- ", "cargo run --release -- "];

fn check_command_lines(snippets: &[Snippet]) -> Vec<Result<(), ExampleError>> {
    let mut results = Vec::new();
    for snippet in snippets {
        for (line, text) in logical_lines(snippet) {
            for arguments in invocations(&text) {
                results.push(
                    parse(&arguments, snippet.language.is_none()).map_err(|error| ExampleError {
                        line,
                        message: format!("tribunal {arguments}: {error:#}"),
                    }),
                );
            }
        }
    }
    results
}

/// Returns the lines with their numbers. A line continues after a backslash, and in folded YAML also before a flag.
fn logical_lines(snippet: &Snippet) -> Vec<(usize, String)> {
    let is_yaml = snippet.language.as_deref() == Some("yaml");
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (number, line) in (snippet.line..).zip(snippet.text.lines().map(str::trim)) {
        match lines.last_mut() {
            Some((_, last)) if last.ends_with('\\') || is_yaml && line.starts_with("--") => {
                *last = format!("{} {line}", last.trim_end_matches('\\'));
            }
            _ => lines.push((number, line.to_owned())),
        }
    }
    lines
}

/// Returns the rest of the line after each place where it starts Tribunal.
fn invocations(line: &str) -> Vec<String> {
    let line = CARGO_COMMANDS
        .iter()
        .fold(line.to_owned(), |line, cargo| line.replace(cargo, "tribunal "));

    let mut found = Vec::new();
    for (start, program) in line.match_indices("tribunal ") {
        let arguments = &line[start + program.len()..];
        let previous = line[..start].split_whitespace().next_back();
        let next = arguments.split_whitespace().next().unwrap_or_default();

        // Elsewhere, the word is the name of a crate, an image or a file.
        if previous.is_none_or(|word| BEFORE_COMMAND.contains(&word)) || PARSER.find_subcommand(next).is_some() {
            found.push(arguments.to_owned());
        }
    }
    found
}

/// Replaces the variables of a shell or a CI service by 1, which is valid as a number, a shard and a path.
fn without_variables(line: &str) -> String {
    let brackets = [("{{", "}}"), ("((", "))"), ("{", "}"), ("(", ")")];
    let mut text = String::new();
    let mut rest = line;
    while let Some((before, after)) = rest.split_once('$') {
        text.extend([before, "1"]);
        rest = match brackets.iter().find(|(open, _)| after.starts_with(open)) {
            Some((_, close)) => after.split_once(close).map_or(after, |(_, rest)| rest),
            None => after.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_'),
        };
    }
    text + rest
}

/// Parses the arguments as `main` does. Inline code may be incomplete, because it often just names a command or a flag.
pub(super) fn parse(arguments: &str, is_inline: bool) -> anyhow::Result<()> {
    let arguments = without_variables(arguments).replace("help COMMAND", "help run");
    let is_operator = |word: &String| word.starts_with(['|', '&', '<', '>', ';']) || word.starts_with("2>");
    let mut words = shlex::split(&arguments).context("a quote is not closed")?;
    words.truncate(words.iter().position(is_operator).unwrap_or(words.len()));

    if words.first().is_some_and(|command| command == "node") {
        let flags = words.split_off(1);
        words.extend(node::etcd_flag_translator().translate(&flags, &[].into())?.arguments);
    }
    for pair in words.windows(2) {
        if pair[0] == "--mapping" && pair[1].contains('=') {
            mapping::load(&pair[1])?;
        }
    }

    words.insert(0, "tribunal".to_owned());
    let matches = PARSER.clone().try_get_matches_from(words);
    match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Err(error) if is_inline && is_incomplete(&error) => Ok(()),
        // clap also reports --help and --version as errors.
        Err(error) if error.use_stderr() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Returns true if the only mistake is a missing subcommand, argument or value.
fn is_incomplete(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        ErrorKind::InvalidValue => error
            .get(ContextKind::InvalidValue)
            .is_some_and(|value| value.to_string().is_empty()),
        _ => false,
    }
}

#[test]
fn every_command_line_parses() {
    assert_manual_passes(check_command_lines, 200);
}

#[test]
fn invalid_command_is_reported_with_line_number() {
    for (page, line, word) in [
        (
            "```sh\ntribunal run\ntribunal run --nodez 3 # five\n```",
            3,
            "'--nodez'",
        ),
        ("```sh\ntribunal run \\\n  --time-limit soon\n```", 2, "'soon'"),
        ("```sh\ntribunal demo && tribunal rnu\n```", 2, "'rnu'"),
        ("```sh\nA=1 ./tribunal run --nodez 3\n```", 2, "'--nodez'"),
        ("```sh\ntribunal campaign\n```", 2, "required"),
        (
            "```sh\ntribunal check --mapping 'fields.a=\"kye\"' a.csv\n```",
            2,
            "kye",
        ),
        (
            "1. Run:\n   ```console\n   $ cargo run -- run --nodez 3\n   ```",
            3,
            "'--nodez'",
        ),
        (
            "```yaml\n- run: >-\n    tribunal campaign ${{ a.b }}\n    --bugdet 5h\n```",
            3,
            "'--bugdet'",
        ),
        (
            "Use `tribunal campaign`,\nor `tribunal check\n--modle`.",
            2,
            "'--modle'",
        ),
        ("| `tribunal init --lang cobol` |", 1, "'cobol'"),
    ] {
        assert_error_reported(check_command_lines, page, line, word);
    }
}
