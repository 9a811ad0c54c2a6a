//! The JSON Schema of the campaign file, for editors and for the reference in the manual.

use std::any::TypeId;

use clap::{Arg, Args as _};
use serde_json::{Value, json};
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::schema::{derive_inline_schema, describe_flag, properties_mut};

use super::{RESERVED, document};

/// Returns the schema of a campaign file.
pub fn schema() -> Value {
    let mut schema = derive_inline_schema::<document::Document>();
    let runs = &mut schema["properties"]["runs"]["items"];
    let mut command = RunConfig::augment_args(clap::Command::new("run"));
    command.build();
    for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let Some(name) = arg.get_long().filter(|name| !RESERVED.contains(name)) else {
            continue;
        };
        let (meaning, default) = describe_flag(arg);
        let default = default.map_or_else(String::new, |default| format!(" Default: {default}."));
        properties_mut(runs).insert(name.to_owned(), flag_schema(arg, meaning + &default));
    }

    // Only the command line knows the flags of the other commands.
    let keys = Vec::from_iter(properties_mut(runs).keys().cloned());
    runs["if"] = json!({ "required": ["command"] });
    runs["else"] = json!({ "propertyNames": { "enum": keys } });
    schema["title"] = json!("Tribunal campaign file");
    schema
}

/// Returns the schema of a flag in a `[[runs]]` table, where it takes one value or a list of them.
fn flag_schema(arg: &Arg, description: String) -> Value {
    let parsed = arg.get_value_parser().type_id();
    let is_one_of = |types: &[TypeId]| types.iter().any(|one| parsed == *one);
    let names: Vec<String> = arg
        .get_possible_values()
        .iter()
        .map(|value| value.get_name().to_owned())
        .collect();
    let (title, one) = if !arg.get_action().takes_values() {
        return json!({ "description": description, "const": true });
    } else if !names.is_empty() {
        (format!("`\"{}\"`", names.join("\"` or `\"")), json!({ "enum": names }))
    } else if is_one_of(&[TypeId::of::<String>()]) {
        ("string".to_owned(), json!({ "type": "string" }))
    } else {
        let is_number = is_one_of(&[
            TypeId::of::<u16>(),
            TypeId::of::<u32>(),
            TypeId::of::<u64>(),
            TypeId::of::<f64>(),
        ]);
        let title = match arg.get_value_names().and_then(<[_]>::first).map(|name| name.as_str()) {
            Some("TIME") => "time",
            Some("SIZE") => "size",
            Some("CLIENTS") => "number or string",
            _ if is_number => "number",
            _ => "string",
        };
        // Like on the command line, a number can be written as a string.
        (title.to_owned(), json!({ "type": ["string", "number"] }))
    };
    json!({ "title": title, "description": description, "anyOf": [one, { "type": "array", "items": one, "minItems": 1 }] })
}

#[cfg(test)]
mod tests {
    use clap::Command;
    use tribunal_harness::fixtures::{assert_listed, keys_in};

    use super::*;

    const ALWAYS_APPLIED_CAMPAIGN_KEYS: &[(&str, &str)] = &[
        (
            "",
            "name seeds budget jobs runs.name runs.seeds runs.repeat runs.command",
        ),
        ("runs.bug.", "issue url effect fixed shows unfixed on_request"),
        ("accepted.", "failure system reason until"),
    ];

    #[test]
    fn every_key_always_applies() {
        let mut campaign = keys_in(&schema(), "");
        for arg in RunConfig::augment_args(Command::new("run")).get_arguments() {
            if let Some(name) = arg.get_long().filter(|name| !RESERVED.contains(name)) {
                campaign.remove(&format!("runs.{name}"));
            }
        }
        assert_listed(&campaign, ALWAYS_APPLIED_CAMPAIGN_KEYS, []);
    }
}
