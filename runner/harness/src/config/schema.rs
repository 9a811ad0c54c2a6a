//! The JSON Schema of the system file, for editors and for the reference in the manual.
//!
//! It is derived from the types that parse the file, and the doc comments of those types become the descriptions.
//! A schema checks keys and types. Only the parser checks how the values fit together.

use clap::Arg;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use tribunal_world_process::system::file::Document as SystemDocument;

/// Returns the schema of a system file.
pub fn system() -> Value {
    let mut schema = derive_inline_schema::<SystemDocument>();
    schema["title"] = json!("Tribunal system file");
    schema
}

/// Returns the help of a flag as sentences, and its default.
pub fn describe_flag(arg: &Arg) -> (String, Option<String>) {
    let values: Vec<_> = arg
        .get_default_values()
        .iter()
        .map(|value| value.to_string_lossy())
        .collect();
    let mut default =
        (arg.get_action().takes_values() && !values.is_empty()).then(|| format!("`{}`", values.join(",")));
    let help = arg.get_long_help().or(arg.get_help()).unwrap_or_default().to_string();
    let paragraphs = help.split("\n\n").map(|paragraph| {
        let (text, written) = paragraph.split_once(" [default: ").unwrap_or((paragraph, ""));
        if let Some(written) = written.strip_suffix(']') {
            default = Some(written.to_owned());
        }
        format!("{}.", text.trim_end_matches('.'))
    });
    (paragraphs.collect::<Vec<_>>().join(" "), default)
}

/// Returns the keys of the struct that a schema describes.
pub fn properties_mut(schema: &mut Value) -> &mut Map<String, Value> {
    schema["properties"]
        .as_object_mut()
        .expect("the schema describes a struct")
}

/// Derives a schema without references, in the draft that most editors support.
pub fn derive_inline_schema<T: JsonSchema>() -> Value {
    let mut settings = SchemaSettings::draft07();
    settings.inline_subschemas = true;
    let settings = settings.with_transform(schemars::transform::RecursiveTransform(adapt_to_toml));
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// Removes what is specific to JSON and Rust: `null`, formats of numbers, and the line breaks of doc comments.
fn adapt_to_toml(schema: &mut schemars::Schema) {
    let Some(schema) = schema.as_object_mut() else { return };
    for keyword in ["anyOf", "type", "enum"] {
        let Some(Value::Array(choices)) = schema.get_mut(keyword) else {
            continue;
        };
        choices.retain(|choice| !choice.is_null() && choice != "null" && choice["type"] != "null");
        match (keyword, choices.clone().as_slice()) {
            ("type", [only]) => schema["type"] = only.clone(),
            ("anyOf", [Value::Object(only)]) => {
                schema.shift_remove("anyOf");
                for (key, value) in only {
                    schema.entry(key).or_insert_with(|| value.clone());
                }
            }
            _ => {}
        }
    }
    schema.shift_remove("format");
    schema.shift_remove("default");
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.split_whitespace().collect::<Vec<_>>().join(" ");
    }
}
