//! The questions that unknown fields raise before a file is read any further.

use super::super::ambiguity::{Ambiguity, Effect};
use super::super::edn::Position;
use super::super::mapping::Section;
use super::super::vocabulary::FieldRole;
use super::FieldTable;

impl FieldTable {
    /// Returns the unknown fields that repeat a few values. If no operation has a key, one of them may be the key, and
    /// checking all objects as one would report false violations.
    pub(crate) fn key_field_ambiguities(&self) -> impl Iterator<Item = Ambiguity> {
        self.fields.iter().filter_map(|field| {
            let values = field.ignored.as_ref()?;
            (values.has_repeats && values.distinct.len() > 1).then(|| {
                let problem = format!("the unknown field {:?} may be the key of the operation", field.path);
                Ambiguity::new(values.first, (Section::Fields, &field.path), None, problem).or(
                    Effect::Changes,
                    [FieldRole::Key, FieldRole::Ignore].map(FieldRole::name),
                )
            })
        })
    }

    /// Returns the ignored fields whose names suggest a role that a check depends on.
    pub(crate) fn role_ambiguities(&self) -> impl Iterator<Item = Ambiguity> {
        let is_log = self.field_used_as(FieldRole::Offset).is_some();
        let unstated = self.fields.iter().filter(|field| !field.is_stated);
        unstated.filter_map(move |field| {
            let (role, effect, may) = match field.normalized.as_str() {
                "final" | "isfinal" => (FieldRole::Final, Effect::Restricts, "mark the final reads"),
                "topic" | "partition" if is_log => (FieldRole::Key, Effect::Relaxes, "be a part of the key"),
                name if is_log && name.contains("offset") => {
                    (FieldRole::Offset, Effect::Changes, "be the requested offset")
                }
                _ => return None,
            };
            let is_ignored =
                field.used_as == Some(FieldRole::Ignore) || field.used_as.is_none() && field.ignored.is_some();
            is_ignored.then(|| {
                let at = field.ignored.as_ref().map_or(Position::FIRST, |values| values.first);
                let problem = format!("the field {:?} may {may}", field.path);
                let ambiguity = Ambiguity::new(
                    at,
                    (Section::Fields, &field.path),
                    Some(FieldRole::Ignore.name()),
                    problem,
                );
                let ambiguity = ambiguity.or(effect, [role.name()]);
                match self.field_used_as(role).filter(|_| role == FieldRole::Key) {
                    Some(key) => ambiguity.with_entry(Section::Fields, &key.path, role.name()),
                    None => ambiguity,
                }
            })
        })
    }
}
