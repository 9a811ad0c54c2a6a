//! The `[[accepted]]` tables of campaign files and system files.

use std::ops::Range;

use tribunal_history::campaign::Accepted;
use tribunal_world_process::system::file::tables::AcceptedTable;
use tribunal_world_process::system::file::{Spanned, SpannedError};

use super::settings::secrets::redact_value;

pub fn parse_accepted_table(table: AcceptedTable) -> Result<Accepted, SpannedError> {
    let text = |value: Spanned<String>| require_non_empty(value.get_ref(), value.span());
    Ok(Accepted {
        failure: text(table.failure)?,
        system: table.system.map(text).transpose()?.as_deref().map(redact_value),
        reason: text(table.reason)?,
        until: parse_date(&table.until)?,
    })
}

pub fn require_non_empty(text: &str, at: Range<usize>) -> Result<String, SpannedError> {
    match text.trim() {
        "" => Err((at, "the value must not be empty".to_owned())),
        _ => Ok(text.to_owned()),
    }
}

/// Returns a string without its quotes, and any other value as it is written.
pub fn to_unquoted_string(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Datetime(day) => day.to_string(),
        other => other.to_string(),
    }
}

/// Parses a day in ISO 8601.
fn parse_date(value: &Spanned<toml::Value>) -> Result<String, SpannedError> {
    let text = to_unquoted_string(value.get_ref());
    match text.parse::<jiff::civil::Date>() {
        Ok(day) if day.to_string() == text => Ok(text),
        _ => Err((value.span(), "expected a date, such as 2027-03-31".to_owned())),
    }
}
