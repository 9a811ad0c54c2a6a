//! Errors in a system file: each has a position, a cause and a fix.

use std::ops::Range;
use std::path::Path;

use tribunal_clients::redact_message;
use tribunal_history::names::UnknownName;

use super::SystemFileError;

/// The byte range of an error in the file, and a message with its cause and its fix.
pub type SpannedError = (Range<usize>, String);

impl SystemFileError {
    /// Creates the error at a byte offset in the text of a file.
    pub fn at(path: &Path, text: &str, offset: usize, message: String) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Self {
            path: super::options::split_path_and_options(path).0.to_owned(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message: redact_message(&tribunal_secrets::hide(&message)),
        }
    }
}

/// Returns the message for an unknown name of some `kind`: it suggests the closest known name, or else lists them all.
pub(crate) fn unknown_name_message<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let name: String = name.chars().take(60).collect();
    let mut known = known.into_iter().peekable();
    let note = if known.peek().is_none() {
        "; the file defines none"
    } else {
        ""
    };
    format!("{}{note}", UnknownName::new(kind, &name, known))
}

/// Converts an error of the TOML parser.
pub(super) fn from_toml_error(error: toml::de::Error) -> SpannedError {
    let message = error.message().replace('\n', "; ");
    // Serde puts the unknown name and the known ones between backticks.
    let mut names = message.split('`').skip(1).step_by(2);
    let message = match (message.split('`').next(), names.next()) {
        (Some("unknown field "), Some(name)) => unknown_name_message("key", name, names),
        (Some("unknown variant "), Some(name)) => unknown_name_message("value", name, names),
        (Some("missing field "), Some(name)) => format!("this table has no key `{name}`; add it"),
        _ => message,
    };
    (error.span().unwrap_or(0..0), message)
}

/// Returns the offset of a mistake in `text`. That of a placeholder may be many lines into its string.
pub(super) fn error_offset((span, message): &SpannedError, text: &str) -> usize {
    let placeholder = message
        .strip_prefix("unknown placeholder \"")
        .and_then(|rest| rest.split('"').next());
    let within = placeholder.and_then(|placeholder| text.get(span.clone())?.find(placeholder));
    span.start + within.unwrap_or(0)
}
