//! The cells of one row.

use super::super::clock::RecordedTime;
use super::super::edn::Edn;
use super::super::outcome::OutcomeSignal;
use super::super::vocabulary::FieldRole;
use super::FieldId;

/// The content of one row, by role.
#[derive(Debug, Default)]
pub(in super::super) struct RowCells {
    pub(super) slots: [Option<(FieldId, Edn)>; FieldRole::Node as usize + 1],
    /// The words that may give the type of the row or the outcome, the most reliable first.
    pub signals: Vec<OutcomeSignal>,
    pub time: Option<RecordedTime>,
    pub start: Option<RecordedTime>,
    pub end: Option<RecordedTime>,
    /// The field of the last time in the row.
    pub time_field: Option<FieldId>,
    /// True if that time is written with a fraction.
    pub has_fraction: bool,
    /// The duration; nil if its cell is empty.
    pub duration: Option<(FieldId, Edn)>,
    /// The numbered arguments, in order.
    pub arguments: Vec<(FieldId, Edn)>,
    /// The field for the expected value, if it is null.
    pub null_condition: Option<FieldId>,
    /// Whether a delete found a value, with the field that says so, unless the outcome does.
    pub found: Option<(Option<FieldId>, bool)>,
    pub is_final: bool,
    /// A hash of the ID of the request, which may pair its two rows.
    pub request_id: Option<u64>,
    /// The flags among the signals, once those have decided the outcome.
    pub flags: Vec<(FieldId, Edn)>,
    /// The fields that have no role.
    pub unknown: Vec<(FieldId, Edn)>,
    /// The values of fields that are usually irrelevant, such as `note`.
    pub remarks: Vec<(FieldId, Edn)>,
    /// True if the row is an operation on a log, with its messages and offsets in fields.
    pub is_log: bool,
    /// The field with the list that looks most like operations, and the number of known names in its first object.
    pub list: Option<(usize, FieldId)>,
    /// The field from which the result of a read was taken.
    pub output: Option<FieldId>,
    /// The fields that have a value, if the mapping has values for the omitted ones.
    pub(super) present: Vec<FieldId>,
}

impl RowCells {
    pub(crate) fn get(&self, role: FieldRole) -> Option<&Edn> {
        self.slots[role as usize].as_ref().map(|(_, value)| value)
    }

    pub(crate) fn field(&self, role: FieldRole) -> Option<FieldId> {
        self.slots[role as usize].as_ref().map(|(field, _)| *field)
    }

    pub(crate) fn take(&mut self, role: FieldRole) -> Option<Edn> {
        self.slots[role as usize].take().map(|(_, value)| value)
    }

    /// Returns the field and the value of a role.
    pub(crate) fn cell(&self, role: FieldRole) -> Option<(FieldId, &Edn)> {
        self.slots[role as usize].as_ref().map(|(field, value)| (*field, value))
    }

    /// Returns the cells that have no role.
    pub(crate) fn unused(&self) -> impl Iterator<Item = (FieldId, &Edn)> {
        self.unknown.iter().chain(&self.remarks).map(|(id, value)| (*id, value))
    }

    /// Removes the cell of a field, whether or not it has a role.
    pub(crate) fn take_field(&mut self, is_it: impl Fn(FieldId) -> bool) -> Option<(FieldId, Edn)> {
        let mut slots = self.slots.iter_mut();
        let in_slot = slots.find_map(|slot| slot.take_if(|(id, _)| is_it(*id)));
        let mut others = [&mut self.unknown, &mut self.remarks].into_iter();
        in_slot.or_else(|| others.find_map(|cells| cells.extract_if(.., |(id, _)| is_it(*id)).next()))
    }

    pub(crate) fn set(&mut self, role: FieldRole, field: FieldId, value: Edn) {
        self.slots[role as usize] = Some((field, value));
    }
}
