//! The fields of operations on logs. In these rows, `message` is a value and not an error.

use super::super::edn::Edn;
use super::super::mapping::{Mapping, Section};
use super::super::reading::{LOG_FUNCTIONS, mapping_entry_name};
use super::super::vocabulary::{FieldRole, normalize_name};
use super::{Field, FieldId, FieldScope, FieldTable};

fn role_of(normalized_name: &str) -> Option<FieldRole> {
    match normalized_name {
        "message" | "msg" => Some(FieldRole::Value),
        "messages" | "msgs" => Some(FieldRole::Output),
        "offset" | "offsets" => Some(FieldRole::Offset),
        _ => None,
    }
}

/// Returns true for Jepsen's form of an operation on a log: a list of steps such as `[:poll]`.
fn is_jepsen_step_list(value: &Edn) -> bool {
    let Edn::List(steps) = value else { return false };
    let Some(Edn::List(step)) = steps.first() else {
        return false;
    };
    matches!(step.first(), Some(Edn::Keyword(name) | Edn::Text(name)) if LOG_FUNCTIONS.contains(&name.trim_start_matches(':')))
}

impl Field {
    /// Returns its role in an operation on a log. `has_value` is true if another field has the message.
    pub(super) fn role_in_log(&self, has_value: bool) -> Option<FieldRole> {
        let role = role_of(&self.normalized).filter(|role| !(self.is_stated || has_value && *role == FieldRole::Value));
        role.or(self.role)
    }
}

impl FieldTable {
    /// Returns true if a row is an operation on a log, and not in Jepsen's form. If so, replaces its request and its
    /// response with the fields in them.
    pub(super) fn flatten_if_log_row(&mut self, row: &mut Vec<(FieldId, Edn)>, mapping: &Mapping) -> bool {
        let is_log_function = |(id, value): &(FieldId, Edn)| {
            if !matches!(self[*id].role, Some(FieldRole::Function | FieldRole::Type)) {
                return false;
            }
            let name = match value {
                Edn::Text(name) | Edn::Keyword(name) => mapping.get(Section::Functions, name).unwrap_or(name),
                number => mapping
                    .get(Section::Functions, &mapping_entry_name(number))
                    .unwrap_or_default(),
            };
            LOG_FUNCTIONS.iter().any(|function| function.eq_ignore_ascii_case(name))
        };
        if !row.iter().any(is_log_function) || row.iter().any(|(_, value)| is_jepsen_step_list(value)) {
            return false;
        }

        let has_type = row.iter().any(|(id, _)| self[*id].role == Some(FieldRole::Type));
        let is_group = |(id, value): &mut (FieldId, Edn)| {
            let Edn::Map(pairs) = value else { return false };
            let is_request_or_response = self[*id].parent.is_none() && self[*id].inner_scope() != FieldScope::Row;
            // An export has the request or the response as the value of a row.
            let is_exported = self[*id].is_jepsen && pairs.len() == 1 && has_type;
            (is_request_or_response || is_exported)
                && pairs
                    .iter()
                    .any(|(name, _)| role_of(&normalize_name(&mapping_entry_name(name))).is_some())
        };
        let groups: Vec<_> = row.extract_if(.., is_group).collect();
        for (id, group) in groups {
            if let Edn::Map(pairs) = group {
                self.append_fields(row, Some(id), pairs, mapping);
            }
        }
        true
    }
}
