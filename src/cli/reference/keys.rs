//! The reference of a TOML file, from its JSON Schema: a section for each table, and a row for each key.

use std::collections::VecDeque;

use clap::Args as _;
use itertools::Itertools as _;
use serde_json::Value;
use tribunal_harness::config::RunConfig;

use super::{format_code_list, help_to_markdown, markdown_table};

/// A TOML table with fixed keys.
struct TableSection<'a> {
    /// Its dotted path, such as `fault.NAME`.
    path: String,
    /// True if it is an element of a list.
    is_repeated: bool,
    schema: &'a Value,
    description: &'a str,
}

impl TableSection<'_> {
    fn header(&self) -> String {
        match self.is_repeated {
            true => format!("[[{}]]", self.path),
            false => format!("[{}]", self.path),
        }
    }

    fn link(&self) -> String {
        format!("[`{}`](#{})", self.header(), self.path.replace('.', "").to_lowercase())
    }
}

/// Removes the keys of `[[runs]]` that are flags of `tribunal run`, which the reference of the commands describes.
pub(super) fn without_run_flags(mut campaign: Value) -> Value {
    let command = RunConfig::augment_args(clap::Command::new("run"));
    let runs = &mut campaign["properties"]["runs"];
    let mut names = Vec::new();
    if let Some(keys) = runs["items"]["properties"].as_object_mut() {
        // In a campaign, `name` has a meaning of its own.
        for arg in command.get_arguments().filter(|arg| arg.get_id() != "name") {
            names.extend(arg.get_long().filter(|long| keys.shift_remove(*long).is_some()));
        }
    }
    let about = runs["description"].as_str().unwrap_or_default();
    let flags = "These [flags of `tribunal run`](commands.md#tribunal-run) are also keys";
    runs["description"] = format!("{about} {flags}: {}.", format_code_list(names)).into();
    campaign
}

pub(super) fn render_page(schema: &Value) -> String {
    let mut queue = VecDeque::new();
    let mut page = "\n## Top-level keys\n".to_owned() + &render_key_table("", schema, &mut queue);
    let mut done: Vec<TableSection<'_>> = Vec::new();
    while let Some(section) = queue.pop_front() {
        page += &format!(
            "\n## `{}`\n\n{}\n",
            section.header(),
            help_to_markdown(split_default(section.description).0)
        );
        let properties = &section.schema["properties"];
        match done.iter().find(|other| other.schema["properties"] == *properties) {
            Some(same) => page += &format!("\nIt has the same keys as {}.\n", same.link()),
            None => {
                // Nested tables follow their parent.
                let mut nested = VecDeque::new();
                page += &render_key_table(&format!("{}.", section.path), section.schema, &mut nested);
                nested.append(&mut queue);
                queue = nested;
            }
        }
        done.push(section);
    }
    page
}

/// Returns the table of an object's keys, and adds the tables below it to `sections`.
fn render_key_table<'a>(prefix: &str, object: &'a Value, sections: &mut VecDeque<TableSection<'a>>) -> String {
    let is_required = |key: &str| {
        array_or_empty(&object["required"])
            .iter()
            .any(|required| required == key)
    };
    let rows = object["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, schema)| {
            let description = schema["description"].as_str().unwrap_or_default();
            let (meaning, default) = split_default(description);
            let (kind, meaning) = match section_for_key(format!("{prefix}{key}"), schema, description) {
                Some(section) => {
                    let link = section.link();
                    sections.push_back(section);
                    (
                        link,
                        meaning.split_inclusive(". ").next().unwrap_or_default().to_owned(),
                    )
                }
                None => (
                    describe_type(schema),
                    meaning.to_owned() + &describe_allowed_values(schema),
                ),
            };
            let default = if is_required(key) { "required" } else { default };
            [format_code_list([key]), kind, default.to_owned(), meaning]
        });
    markdown_table(["Key", "Type", "Default", "Meaning"], rows)
}

/// Returns the section for a key whose value is a table, a list of tables, or named tables.
fn section_for_key<'a>(path: String, schema: &'a Value, description: &'a str) -> Option<TableSection<'a>> {
    let forms = [
        (path.clone(), false, schema),
        (path.clone(), true, &schema["items"]),
        (path + ".NAME", false, &schema["additionalProperties"]),
    ];
    let (path, is_repeated, schema) = forms
        .into_iter()
        .find(|(_, _, schema)| schema["properties"].is_object())?;
    Some(TableSection {
        path,
        is_repeated,
        schema,
        description,
    })
}

/// Splits a description into the meaning and the default in its last sentence, if it has one.
fn split_default(description: &str) -> (&str, &str) {
    let mut splits = [" Default: ", " The default is "]
        .into_iter()
        .filter_map(|mark| description.rsplit_once(mark));
    let split = splits.find(|(_, default)| !default.contains(". "));
    split.map_or((description, ""), |(meaning, default)| {
        (meaning, default.trim_end_matches('.'))
    })
}

fn array_or_empty(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn schema_alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    array_or_empty(&schema["anyOf"])
        .iter()
        .chain(array_or_empty(&schema["oneOf"]))
}

/// Describes the type of a value.
fn describe_type(schema: &Value) -> String {
    let plural = |schema: &Value| match describe_type(schema) {
        kind if kind.contains(' ') => format!("({kind})"),
        kind => kind + "s",
    };
    let constants = array_or_empty(&schema["enum"]).iter().chain(schema.get("const"));
    match (schema["title"].as_str(), schema["type"].as_str()) {
        (Some(title), _) => title.to_owned(),
        _ if constants.clone().next().is_some() => format_code_list(constants),
        _ if schema_alternatives(schema).next().is_some() => {
            schema_alternatives(schema).map(describe_type).unique().join(" or ")
        }
        (_, Some("array")) => format!("list of {}", plural(&schema["items"])),
        (_, Some("object")) if schema["additionalProperties"].is_object() => {
            format!("table of {}", plural(&schema["additionalProperties"]))
        }
        (_, Some("object")) => "table".to_owned(),
        (_, Some(kind)) => kind.to_owned(),
        (_, None) => "value".to_owned(),
    }
}

/// Describes the documented constants that a key accepts, unless its own description does.
fn describe_allowed_values(schema: &Value) -> String {
    let description = schema["description"].as_str().unwrap_or_default();
    let choices =
        schema_alternatives(schema).filter_map(|choice| Some((choice.get("const")?, choice["description"].as_str()?)));
    let choices: Vec<_> = choices.collect();
    if choices
        .iter()
        .all(|(value, _)| description.contains(&value.to_string()))
    {
        return String::new();
    }
    choices
        .iter()
        .map(|(value, meaning)| format!(" `{value}`: {meaning}"))
        .collect()
}
