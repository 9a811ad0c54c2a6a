//! Fields that compete for the value of a read or a write.

use std::collections::{BTreeMap, BTreeSet};

use super::super::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use super::super::edn::{Edn, Position};
use super::super::fields::{FieldId, FieldTable, is_go_zero_value};
use super::super::mapping::{Mapping, Section};
use super::super::outcome::indicates_no_error;
use super::super::vocabulary::FieldRole;
use super::{CONSTANT_MIN, REMEMBERED_MAX, hash_of};

/// The values of the fields in successful reads, and of the unused ones in writes.
#[derive(Debug, Default)]
pub(in super::super) struct ValueCandidates {
    in_reads: BTreeMap<FieldId, Candidate>,
    in_writes: BTreeMap<FieldId, Candidate>,
    /// Number of reads that returned something, and hashes of the first such values.
    reads: usize,
    read: BTreeSet<u64>,
    /// True if a result is a list, such as a set or the steps of a transaction.
    reads_lists: bool,
    /// The field from which a read took a zero, because no other field was set.
    zero_field: Option<FieldId>,
    /// The fields that have the results of changes, which explains why reads leave them empty.
    pub(super) of_changes: BTreeSet<FieldId>,
}

/// The values of one field, except zeros.
#[derive(Debug)]
struct Candidate {
    first: Position,
    functions: BTreeSet<String>,
    sample: BTreeSet<u64>,
    count: usize,
    /// Number of reads whose result it equals.
    agreements: usize,
    has_lists: bool,
}

fn record<'a>(
    candidates: &'a mut BTreeMap<FieldId, Candidate>,
    (at, function): (Position, &str),
    (id, value): (FieldId, &Edn),
) -> &'a mut Candidate {
    let candidate = candidates.entry(id).or_insert_with(|| Candidate::new(at, function));
    candidate.count += 1;
    candidate.has_lists |= matches!(value, Edn::List(_));
    if candidate.count <= REMEMBERED_MAX {
        candidate.functions.insert(function.to_owned());
        candidate.sample.insert(hash_of(value));
    }
    candidate
}

impl ValueCandidates {
    /// Records the cells of a read, including the one that was taken for its `result`.
    pub(crate) fn record_read<'a>(
        &mut self,
        row: (Position, &str),
        (field, result): (FieldId, &Edn),
        cells: impl Iterator<Item = (FieldId, &'a Edn)>,
    ) {
        if is_go_zero_value(result) {
            self.zero_field = self.zero_field.or((*result != Edn::Nil).then_some(field));
        } else {
            self.reads += 1;
            self.reads_lists |= matches!(result, Edn::List(_));
            self.read
                .extend((self.reads <= REMEMBERED_MAX).then(|| hash_of(result)));
        }
        let is_status = |value: &Edn| matches!(value, Edn::Bool(_)) || indicates_no_error(value);
        let is_value = |value: &Edn| !is_go_zero_value(value) && (value == result || !is_status(value));
        for cell in cells.filter(|(_, value)| is_value(value)) {
            record(&mut self.in_reads, row, cell).agreements += usize::from(cell.1 == result);
        }
    }

    /// Records a field for results that is empty next to the value of a read, which may then be what the harness expected.
    pub(crate) fn record_empty_output(&mut self, (at, function): (Position, &str), id: FieldId) {
        self.in_reads.entry(id).or_insert_with(|| Candidate::new(at, function));
    }

    /// Records an unused cell of a write.
    pub(super) fn record_write(&mut self, row: (Position, &str), cell: (FieldId, &Edn)) {
        if !is_go_zero_value(cell.1) {
            record(&mut self.in_writes, row, cell);
        }
    }

    /// Returns the other fields that may have the values. `written` has hashes of the first values that were written.
    pub(super) fn ambiguities(&self, fields: &FieldTable, written: &BTreeSet<u64>) -> Vec<Ambiguity> {
        let mut all = Vec::from_iter(self.output_ambiguity(fields, written));

        for (id, candidate) in &self.in_writes {
            let mut unwritten = self.read.difference(written);
            if unwritten.any(|value| candidate.sample.contains(value)) && !fields[*id].is_stated {
                let input = FieldRole::Input.name();
                let mapping = candidate.mapping(&fields[*id].path, input);
                let ambiguity = super::ignored_field(&fields[*id], candidate.first, "be the value that was written");
                all.push(ambiguity.or_mapping(Effect::Relaxes, input, mapping));
            }
        }
        all
    }

    fn output_ambiguity(&self, fields: &FieldTable, written: &BTreeSet<u64>) -> Option<Ambiguity> {
        let is_plausible = |(id, candidate): &(&FieldId, &Candidate)| {
            let is_only_in_reads = !self.in_writes.contains_key(id);
            let holds_values = 2 * candidate.sample.intersection(written).count() > candidate.sample.len();
            match fields[**id].role {
                _ if candidate.count == 0 => !self.of_changes.contains(id),
                Some(FieldRole::Value | FieldRole::Output | FieldRole::Result) => true,
                // Its name says that it is not the result.
                Some(FieldRole::Expected | FieldRole::Input) => false,
                _ if candidate.has_lists && self.reads_lists && is_only_in_reads => true,
                _ if self.reads == 0 => holds_values || is_only_in_reads,
                _ if self.reads < CONSTANT_MIN => holds_values && is_only_in_reads,
                _ => 2 * candidate.agreements > self.reads && candidate.sample.len() > 1,
            }
        };
        let plausible: Vec<_> = self.in_reads.iter().filter(is_plausible).collect();
        let is_applied = |id: FieldId, candidate: &Candidate| {
            candidate.agreements == self.reads
                && candidate.count == self.reads
                && self.zero_field.is_none_or(|other| other == id)
        };
        let (rival, first) = plausible.iter().rfind(|(id, candidate)| !is_applied(**id, candidate))?;
        let applied = plausible.iter().filter(|(_, candidate)| candidate.agreements > 0);
        let applied = applied.max_by_key(|(_, candidate)| candidate.agreements);

        let output = FieldRole::Output.name();
        let problem = format!(
            "the field {:?} may be the value that a read returned",
            fields[**rival].path
        );
        let function = first.functions.first()?;
        let (name, guess) = match applied {
            Some((id, _)) => (format!("{function}: {}", fields[**id].path), output),
            None => (fields[**rival].path.clone(), FieldRole::Ignore.name()),
        };
        let mut ambiguity = Ambiguity::new(first.first, (Section::Fields, &name), Some(guess), problem);
        for (id, candidate) in plausible.iter().filter(|(id, candidate)| !is_applied(**id, candidate)) {
            ambiguity = ambiguity.or_mapping(Effect::Changes, output, candidate.mapping(&fields[**id].path, output));
        }
        Some(ambiguity.of_kind(AmbiguityKind::Usual))
    }
}

impl Candidate {
    fn new(first: Position, function: &str) -> Self {
        Self {
            first,
            functions: BTreeSet::from([function.to_owned()]),
            sample: BTreeSet::new(),
            count: 0,
            agreements: 0,
            has_lists: false,
        }
    }

    /// Returns the mapping that gives the field a role in the functions that have it.
    fn mapping(&self, field: &str, role: &str) -> Mapping {
        let mut mapping = Mapping::default();
        for function in &self.functions {
            mapping.insert(Section::Fields, &format!("{function}: {field}"), role);
        }
        mapping
    }
}
