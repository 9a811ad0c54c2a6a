//! Enums as serde writes them: an object with one member, which is named after the variant.

use super::super::edn::Edn;
use super::super::functions::canonical_name;
use super::super::mapping::{ReadOptions, Section};
use super::super::outcome::is_error;
use super::super::vocabulary::FieldRole;
use super::{FieldId, FieldTable};

/// The content of a field for results.
pub(super) enum ResultVariant {
    Success(Edn),
    Error(Edn),
    /// It is not a variant.
    Plain(Edn),
}

/// Unwraps a result such as `{"Ok": 5}`, `{"Ok": {"Value": 5}}`, `{"ReadOk": 5}` or `{"Err": "Timeout"}`.
pub(super) fn unwrap_result(value: Edn) -> ResultVariant {
    let Edn::Map(pairs) = &value else {
        return ResultVariant::Plain(value);
    };
    let [(name @ Edn::Text(variant), content)] = &pairs[..] else {
        return ResultVariant::Plain(value);
    };
    let is_success =
        variant.ends_with("Ok") || matches!(variant.as_str(), "Value" | "Found") || canonical_name(variant).is_some();

    match content.clone() {
        _ if !variant.starts_with(char::is_uppercase) => ResultVariant::Plain(value),
        content if is_success => match unwrap_result(content) {
            ResultVariant::Plain(content) => ResultVariant::Success(content),
            inner => inner,
        },
        Edn::Nil if variant == "Err" => ResultVariant::Error(Edn::Bool(true)),
        error if variant == "Err" => ResultVariant::Error(error),
        _ if is_error(name) => ResultVariant::Error(name.clone()),
        _ => ResultVariant::Plain(value),
    }
}

impl FieldTable {
    /// Replaces a function such as `{"Put": {"key": "x", "value": 5}}` or `{"Write": 5}` with its name and its arguments.
    pub(super) fn flatten_function_variant(&mut self, row: &mut Vec<(FieldId, Edn)>, options: &ReadOptions) {
        let is_function =
            |name: &str| canonical_name(name).is_some() || options.mapping.get(Section::Functions, name).is_some();
        let variant = row.iter_mut().find_map(|(id, value)| match value {
            Edn::Map(pairs) if self[*id].role == Some(FieldRole::Function) => {
                let is_variant = matches!(&pairs[..], [(Edn::Text(name), _)] if is_function(name));
                let (name, arguments) = pairs.pop_if(|_| is_variant)?;
                *value = name;
                Some((*id, arguments))
            }
            _ => None,
        });

        if let Some((id, arguments)) = variant {
            let pairs = match arguments {
                Edn::Map(pairs) => pairs,
                value => vec![(Edn::Text("input".to_owned()), value)],
            };
            self.append_fields(row, Some(id), pairs, &options.mapping);
        }
    }
}
