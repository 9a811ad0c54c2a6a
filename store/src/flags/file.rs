//! etcd's YAML configuration file, whose settings are mostly named like the flags.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;

use serde_json::{Map, Value};

use super::FlagError;

/// Maximum size of a file. etcd's sample, which has most settings and their comments, is 4 kB long.
const BYTES_MAX: u64 = 1 << 20;

/// Sections of the file, each with the prefix of the corresponding flags.
const SECTIONS: [(&str, &str); 4] = [
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", ""),
];

/// Settings whose flags have other names.
const RENAMED: [(&str, &str); 4] = [
    ("allowed-cn", "client-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-allowed-cn", "peer-cert-allowed-cn"),
    ("peer-allowed-hostname", "peer-cert-allowed-hostname"),
];

/// Implemented flags whose values are durations.
const DURATIONS: [&str; 3] = [
    "watch-progress-notify-interval",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
];

/// Returns the settings of a file as names of flags with their values.
pub(super) fn read_config_file(path: &str) -> Result<Vec<(String, String)>, FlagError> {
    let failed = |reason: &dyn Display| FlagError(format!("--config-file {path}: {reason}"));
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_string(&mut text));
    if read.map_err(|error| failed(&error))? as u64 > BYTES_MAX {
        return Err(failed(&"it is larger than 1 MiB, so it is not a configuration file"));
    }
    let settings: Option<Map<String, Value>> = serde_saphyr::from_str(&text).map_err(|error| failed(&error))?;
    let mut flags = Vec::new();
    for (name, value) in settings.unwrap_or_default() {
        let section = SECTIONS.iter().find(|(section, _)| *section == name);
        let (prefix, settings) = match (section, value) {
            (Some((_, prefix)), Value::Object(settings)) => (*prefix, settings),
            (_, value) => ("", Map::from_iter([(name, value)])),
        };
        for (name, value) in settings {
            let name = format!("{prefix}{name}");
            let value = flag_value(&name, &value)
                .ok_or_else(|| failed(&format_args!("{name} must be a single value or a list of values")))?;
            let renamed = RENAMED.iter().find(|(setting, _)| *setting == name);
            flags.push((renamed.map_or(name, |(_, flag)| (*flag).to_owned()), value));
        }
    }
    Ok(flags)
}

/// Returns a value as it is written on the command line, or `None` if it is nested.
fn flag_value(name: &str, value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()),
        // etcd reads a duration in the file as a number of nanoseconds.
        Value::Number(number) if DURATIONS.iter().any(|flag| name.ends_with(flag)) => Some(format!("{number}ns")),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) if !items.iter().any(Value::is_array) => {
            let items: Option<Vec<String>> = items.iter().map(|item| flag_value(name, item)).collect();
            Some(items?.join(","))
        }
        Value::Array(_) | Value::Object(_) => None,
    }
}
