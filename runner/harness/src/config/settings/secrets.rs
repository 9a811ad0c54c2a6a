//! Keeps the passwords in a command line out of all output.
//!
//! Only `--url` parses its value into a type that cannot display a password. Any other flag would treat the URL as a
//! path or a name, and print or record it, so it is rejected there before the arguments are parsed.

use std::ffi::OsString;

use itertools::Itertools as _;
pub use tribunal_clients::redact_argument;
use tribunal_clients::{Url, has_secret, redact_message};

/// The commands that pass the arguments after `--` to another program.
const FORWARDING_COMMANDS: [&str; 2] = ["maelstrom", "__child"];

/// A URL with a password that is not the value of `--url`.
#[derive(Debug, thiserror::Error)]
#[error(
    "unexpected URL '{redacted}' (its password is hidden); use `tribunal run --url URL`, with a --url for each server"
)]
pub struct MisplacedUrl {
    redacted: String,
}

/// Checks the arguments, apart from those for another program.
///
/// # Errors
/// Returns an error if an argument or the value of a flag is a URL with a secret, unless the flag is `--url`.
pub fn reject_misplaced_urls(arguments: &[OsString]) -> Result<(), MisplacedUrl> {
    let forwards = FORWARDING_COMMANDS
        .iter()
        .any(|command| arguments.contains(&command.into()));
    let mut may_be_url = false;
    for argument in arguments.iter().take_while(|argument| !forwards || *argument != "--") {
        let text = argument.to_string_lossy();
        if !may_be_url && !text.starts_with("--url=") && is_url(&text) && has_secret(&text) {
            let redacted = redact_argument(&text);
            return Err(MisplacedUrl { redacted });
        }
        // The value of --etcd-flag looks like a flag of our own, but is passed on.
        may_be_url = text == "--url" || text == "--etcd-flag";
    }
    Ok(())
}

/// Returns true if the whole value is a URL. A command or an option of a system file may legitimately contain one.
fn is_url(argument: &str) -> bool {
    let Some((before, _)) = argument.trim_start().split_once("://") else {
        // A single `password=...` may be meant for something else.
        return argument
            .parse::<Url>()
            .is_ok_and(|url| !url.host.is_empty() || !url.path.is_empty());
    };
    let scheme = match before.split_once('=') {
        Some((flag, value)) if flag.starts_with('-') => value,
        _ => before,
    };
    !scheme.contains(['=', ' '])
}

/// Returns the command line of this process, starting with the program, in the form that may be printed or recorded.
pub fn redacted_command_line() -> impl Iterator<Item = String> {
    std::env::args_os().map(|argument| redact_argument(&argument.to_string_lossy()))
}

/// Returns the value of a flag without its secrets. It may have a line for each use of the flag, and each may be a list.
pub fn redact_value(value: &str) -> String {
    let redact_line = |line: &str| match line.to_ascii_lowercase().contains(".toml:") {
        true => redact_argument(line),
        false => line.split(',').map(redact_argument).join(","),
    };
    value.split('\n').map(redact_line).join("\n")
}

/// Returns an error message without the secrets of the arguments that it quotes.
pub fn redact_error(message: &str, arguments: &[OsString]) -> String {
    // Only the argument shows where a URL ends whose password has a space.
    let mut message = message.to_owned();
    for argument in arguments {
        let argument = argument.to_string_lossy();
        let value = argument.split_once('=').map_or("", |(_, value)| value);
        for quoted in [&*argument, value] {
            message = message.replace(quoted, &redact_argument(quoted));
        }
    }
    redact_message(&message)
}
