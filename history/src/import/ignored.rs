//! The data that no check has seen.
//!
//! Every cell that does not become a part of an operation ends up here, whatever its name. A field that varies is named in
//! the verdict. If its values behave like a key, a condition, a version, a result or a duration, it also gets a [`Trial`].
//!
//! If one of these trials changes the verdict, `check` asks for a mapping:
//!
//! - A repeating `id`, or an unknown field that repeats, as a part of the key.
//! - An unknown field of writes that has earlier values, as the expected value, even if its name is `if_match`.
//! - A put whose expected value is null, as one that requires a missing key. If every row has the field, as in CSV, the
//!   condition is not checked.
//! - The `value` of an increment as its result, with the amount 1 or in another field.
//! - Durations without a unit that are shorter than a tick of the clock, as seconds.
//! - A delete's `value` of 0 or 1, or its success if other deletes found nothing, as whether the key had a value.

use crate::import::edn::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;

use super::edn::Edn;
use super::fields::{Field, FieldId, FieldScope, FieldTable, is_go_zero_value};
use super::interpretation::Ambiguity;
use super::mapping::{Mapping, Section};
use super::outcome::{contains_any, indicates_no_error, is_one_of};
use super::reading::{Row, ValueUse, Who, is_write};
use super::trial::{Trial, TrialKind};
use super::vocabulary::FieldRole;

/// Most values, keys or clients that are remembered for a field.
const REMEMBERED_MAX: usize = 256;

/// Most fields that are tried in one role. Each costs a check of the history.
const CANDIDATES_MAX: usize = 4;

/// Number of equal values from which a field is taken for a constant, and not for a store that repeats itself.
const CONSTANT_MIN: usize = 5;

/// Parts of names that say where or how a request ran, and never which object it concerns.
const CIRCUMSTANCES: &str = "region zone rack datacenter site host node server replica leader attempt retr latency \
                             thread worker trace span color colour priority batch round phase";

/// The names of versions, besides those that contain the word.
const VERSIONS: &str = "ver rev revision modrevision modrev etag generation modifyindex ifmatch";

/// Beginnings of the names of conditions.
const CONDITIONS: [&str; 7] = ["expected", "expect", "if", "prev", "base", "old", "cas"];

/// The rows of one row of the file, with what their ignored cells are compared to.
pub(super) struct RowContext<'a> {
    /// The invocation, or the completion if it has a row of its own.
    pub row: &'a Row,
    pub usual: &'static str,
    /// The value that a read returned, if it succeeded.
    pub read: Option<&'a Edn>,
}

/// The ignored data of a file.
#[derive(Debug, Default)]
pub(super) struct IgnoredData {
    fields: BTreeMap<FieldId, IgnoredField>,
    /// By the usual name of the function.
    results: BTreeMap<&'static str, IgnoredResults>,
    rows: usize,
    invocations: usize,
    /// Hashes of the first values that were written.
    written: BTreeSet<u64>,
    /// The field that made puts conditional, and whether its value was ever one that was written.
    condition: Option<(FieldId, Position, bool)>,
    /// True if a write failed because its condition did not hold.
    pub has_rejections: bool,
}

#[derive(Debug)]
struct IgnoredField {
    first: Position,
    values: Variation,
    /// Number of invocations in which it could be a key.
    in_invocations: usize,
    distinct: BTreeSet<u64>,
    has_repeats: bool,
    /// The last number of each client, and true if it has increased; `None` once the field is no counter.
    counters: Option<BTreeMap<Who, (i64, bool)>>,
    is_amount: bool,
    is_set_in_reads: bool,
    is_set_in_additions: bool,
    in_writes: Variation,
    /// Number of writes in which it was another value that had been written, among those that were looked at.
    written_before: (usize, usize),
    /// The last row of each key: the value that it read, and this field.
    last_by_key: BTreeMap<u64, (Option<u64>, u64)>,
    /// Number of times that a key had the same content twice in a row.
    steady: usize,
    /// Number of times that two reads had the same value and another content.
    drifts: usize,
}

/// The results of one function that changes objects.
#[derive(Debug)]
struct IgnoredResults {
    first: Position,
    function: String,
    fields: BTreeSet<FieldId>,
    values: Variation,
    repeat_inputs: bool,
    /// True if all are the zeros that Go writes for a function without a result.
    are_unset: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Variation {
    count: usize,
    first: Option<u64>,
    varies: bool,
}

impl Variation {
    fn add(&mut self, hash: u64) {
        self.count += 1;
        self.varies |= *self.first.get_or_insert(hash) != hash;
    }

    fn is_constant(self) -> bool {
        self.count == 0 || !self.varies && self.count >= CONSTANT_MIN
    }
}

fn hash_of(value: &Edn) -> u64 {
    let state = foldhash::fast::FixedState::default();
    match value {
        Edn::Int(number) => state.hash_one(number),
        Edn::Text(text) => state.hash_one(text),
        other => state.hash_one(other.to_string()),
    }
}

impl IgnoredData {
    /// Records a client's row with its ignored cells.
    pub(crate) fn record_row<'a>(&mut self, context: &RowContext<'_>, cells: impl Iterator<Item = (FieldId, &'a Edn)>) {
        let row = context.row;
        self.rows += 1;
        self.invocations += usize::from(row.ending.is_none());
        for (id, value) in cells {
            let field = self.fields.entry(id).or_insert_with(|| IgnoredField::new(row.at));
            field.record(context, value, &self.written);
        }

        if row.ending.is_none() && is_write(context.usual) && self.written.len() < 4 * REMEMBERED_MAX {
            match &row.value {
                Edn::List(pair) if context.usual == "cas" => self.written.extend(pair.last().map(hash_of)),
                value @ (Edn::Int(_) | Edn::Text(_)) => _ = self.written.insert(hash_of(value)),
                _ => {}
            }
        }
    }

    /// Records the expected value of a put or a delete.
    pub(crate) fn record_condition(&mut self, at: Position, field: FieldId, expected: &Edn) {
        let (_, _, is_value) = self.condition.get_or_insert((field, at, false));
        *is_value |= !matches!(expected, Edn::Int(_)) && self.written.contains(&hash_of(expected));
    }

    /// Records the result of a successful change. `field` is `None` if it is a part of the outcome.
    pub(crate) fn record_result(
        &mut self,
        end: &Row,
        usual: &'static str,
        (field, result): (Option<FieldId>, &Edn),
        is_nested: bool,
    ) {
        if usual != "delete" && matches!(result, Edn::Text(_)) && indicates_no_error(result) {
            return;
        }
        let results = self.results.entry(usual).or_insert_with(|| IgnoredResults {
            first: end.at,
            function: end.function.clone(),
            fields: BTreeSet::new(),
            values: Variation::default(),
            repeat_inputs: true,
            are_unset: matches!(usual, "put" | "write"),
        });
        results.fields.extend(field);
        results.values.add(hash_of(result));
        results.are_unset &= is_go_zero_value(result);
        results.repeat_inputs &= *result == end.value;
        // Deletes that always report success say nothing, and Go writes false for a field that was never set.
        results.values.varies |= usual == "delete" && *result == Edn::Bool(false) && !is_nested;
    }

    /// Returns a phrase for each ignored field that varies.
    pub(crate) fn unchecked(&self, fields: &FieldTable) -> Vec<String> {
        let complete = [self.rows, self.invocations, self.rows - self.invocations];
        let varies = |ignored: &IgnoredField| ignored.values.varies || !complete.contains(&ignored.values.count);
        let is_evidence = |(id, ignored): &(&FieldId, &IgnoredField)| {
            let field = &fields[**id];
            let identifies_requests = field.is_request_id() && !ignored.may_be_record_id(field);
            let is_jepsens_remark = field.is_irrelevant() && !is_version(field) && fields.uses_only_jepsen_fields();
            varies(ignored) && !identifies_requests && !is_jepsens_remark
        };
        let ids = self.fields.iter().filter(is_evidence).map(|(id, _)| *id);
        let results = self.results.values().filter(|results| results.may_be_values());
        let of_results = results.flat_map(|results| results.fields.iter().copied());
        let ids: BTreeSet<FieldId> = ids.chain(of_results).collect();
        let mut phrases: Vec<String> = ids.into_iter().map(|id| field_phrase(&fields[id])).collect();
        phrases.extend(
            self.results
                .get("delete")
                .filter(|all| all.values.varies)
                .map(|_| FOUND_PHRASE.to_owned()),
        );

        // After a write, `versioned-kv` may only know that the version is greater, and then accepts any rejection.
        let is_sent_version = |(id, ignored): (&FieldId, &IgnoredField)| {
            ignored.holds_versions(&fields[*id]) && is_sent(&fields[*id]) && ignored.in_writes.count > 0
        };
        let has_versions =
            fields.field_used_as(FieldRole::ExpectedVersion).is_some() || self.fields.iter().any(is_sent_version);
        if self.has_rejections && has_versions {
            phrases.push("whether each rejected write had a wrong version".to_owned());
        }
        phrases
    }

    /// Returns the other readings that the data suggests. `has_keys` is true if the operations name their objects.
    pub(crate) fn trials(&self, fields: &FieldTable, has_keys: bool) -> Vec<Trial> {
        let candidates = |is_candidate: &dyn Fn(&Field, &IgnoredField) -> bool| {
            let all = self.fields.iter().map(|(id, ignored)| (&fields[*id], ignored));
            let found = all.filter(|(field, ignored)| is_candidate(field, ignored));
            found.take(CANDIDATES_MAX).collect::<Vec<_>>()
        };
        let mut trials = Vec::new();

        let key = fields.field_used_as(FieldRole::Key);
        let may_be_key = |field: &Field, ignored: &IgnoredField| {
            let is_plausible = field.normalized == "id"
                || has_keys && !field.is_irrelevant() && !contains_any(CIRCUMSTANCES, &field.normalized);
            let is_in_all = ignored.in_invocations == self.invocations;
            is_plausible && is_in_all && ignored.has_repeats && ignored.distinct.len() > 1 && key.is_some() == has_keys
        };
        for (field, ignored) in candidates(&may_be_key) {
            let doubt = (!has_keys && ignored.may_be_record_id(field)).then_some(TrialKind::Doubt);
            for kind in [TrialKind::Excuse].into_iter().chain(doubt) {
                let mut trial = field_trial(kind, (field, ignored.first), &[FieldRole::Key], "name the object");
                key.iter()
                    .for_each(|key| trial.readings[0].1.insert(Section::Fields, &key.path, "key"));
                trials.push(trial);
            }
        }

        let may_be_condition = |field: &Field, ignored: &IgnoredField| {
            !field.is_irrelevant() && !ignored.holds_versions(field) && ignored.holds_earlier_values()
        };
        trials.extend(candidates(&may_be_condition).into_iter().map(|(field, ignored)| {
            let roles = [FieldRole::Expected];
            let may = "be the value that a write expects";
            let mut trial = field_trial(TrialKind::Doubt, (field, ignored.first), &roles, may);
            let as_version = is_version(field).then_some(FieldRole::ExpectedVersion.name());
            trial.question.alternatives.extend(as_version);
            trial
        }));
        if let Some((id, at, false)) = self.condition.filter(|(id, ..)| !fields[*id].is_stated) {
            let roles = [FieldRole::ExpectedVersion];
            let mut trial = field_trial(TrialKind::Excuse, (&fields[id], at), &roles, "be a version");
            trial.question.guess = Some(FieldRole::Expected.name());
            trial.question.problem = format!("the field {:?} may be an expected value or a version", fields[id].path);
            trials.push(trial);
        }

        let may_be_duration = |field: &Field, ignored: &IgnoredField| {
            self.invocations == 0 && !field.is_irrelevant() && ignored.is_amount && ignored.values.count == self.rows
        };
        trials.extend(candidates(&may_be_duration).into_iter().map(|(field, ignored)| {
            field_trial(
                TrialKind::Excuse,
                (field, ignored.first),
                &[FieldRole::Duration],
                "be a duration",
            )
        }));

        let may_be_amount = |field: &Field, ignored: &IgnoredField| {
            !field.is_irrelevant() && ignored.is_set_in_additions && !ignored.is_set_in_reads
        };
        trials.extend(candidates(&may_be_amount).into_iter().map(|(field, ignored)| {
            let may = "be the amount of an increment";
            field_trial(TrialKind::Excuse, (field, ignored.first), &[FieldRole::Input], may)
        }));

        trials.extend(version_trial(&candidates(&|field, ignored| {
            ignored.holds_versions(field)
        })));
        trials.extend(
            self.results
                .iter()
                .filter_map(|(usual, results)| results.trial(usual, fields)),
        );
        trials
    }
}

/// The entry of [`IgnoredData::unchecked`] for the results of deletes.
const FOUND_PHRASE: &str = "whether deletes found a value";

fn field_phrase(field: &Field) -> String {
    format!("the field {:?}", field.path)
}

fn is_version(field: &Field) -> bool {
    let name = &field.normalized;
    let rest = CONDITIONS.iter().find_map(|prefix| name.strip_prefix(prefix));
    name.contains("version") || is_one_of(VERSIONS, name) || rest.is_some_and(|rest| is_one_of(VERSIONS, rest))
}

/// Returns true for a condition whose name does not say whether it is a version or a value.
fn is_neutral_condition(field: &Field) -> bool {
    field.normalized == "ifmatch"
}

fn is_named_as_condition(field: &Field) -> bool {
    CONDITIONS.iter().any(|prefix| field.normalized.starts_with(prefix))
}

fn is_sent(field: &Field) -> bool {
    field.scope == FieldScope::Input || is_named_as_condition(field)
}

/// Returns the trial in which an ignored field has one of these roles.
pub(super) fn field_trial(kind: TrialKind, (field, at): (&Field, Position), roles: &[FieldRole], may: &str) -> Trial {
    let reading = |role: &FieldRole| {
        let mut mapping = Mapping::default();
        mapping.insert(Section::Fields, &field.path, role.name());
        (role.name(), mapping)
    };
    Trial {
        kind,
        question: Ambiguity {
            at,
            section: Section::Fields,
            name: field.path.clone(),
            guess: Some(FieldRole::Ignore.name()),
            alternatives: roles.iter().map(|role| role.name()).collect(),
            problem: format!("the ignored field {:?} may {may}", field.path),
        },
        readings: roles.iter().map(reading).collect(),
        covers: vec![field_phrase(field)],
        is_speculative: false,
    }
}

/// Returns one trial for all versions of a file: those that writes send, and those that operations return.
fn version_trial(candidates: &[(&Field, &IgnoredField)]) -> Option<Trial> {
    let sent = candidates
        .iter()
        .find(|(field, ignored)| is_sent(field) && !ignored.in_writes.is_constant());
    // The revision of a whole store also grows while a key stays the same.
    let returned = candidates.iter().find(|(field, ignored)| {
        !is_sent(field) && !ignored.values.is_constant() && ignored.steady > 4 * ignored.drifts
    });

    let (field, ignored) = sent.or(returned)?;
    let both = [FieldRole::ExpectedVersion, FieldRole::Version];
    let roles = match field.scope {
        _ if is_named_as_condition(field) => &both[..1],
        FieldScope::Output => &both[1..],
        FieldScope::Input | FieldScope::Row => &both[..],
    };
    // Stores that do not check the version often accept 0 for every write.
    let may_be_value = is_neutral_condition(field) && ignored.written_before.0 > 0;
    let is_certain = sent.is_some() && ignored.in_writes.varies && !may_be_value;
    let kind = if is_certain {
        TrialKind::Evidence
    } else {
        TrialKind::Detail
    };
    let mut trial = field_trial(kind, (field, ignored.first), roles, "be the version of the key");
    // Growing values also pass as versions, which says little about them.
    trial.covers.retain(|_| !may_be_value);
    if let Some((other, _)) = sent.and(returned) {
        trial.covers.push(field_phrase(other));
        for (_, mapping) in &mut trial.readings {
            mapping.insert(Section::Fields, &other.path, FieldRole::Version.name());
        }
    }
    Some(trial)
}

impl IgnoredResults {
    fn may_be_values(&self) -> bool {
        // A few sums of 1 after adding 1 may repeat the input, or show that the additions were lost.
        let is_echo = self.repeat_inputs && (self.values.varies || self.function != "add");
        !is_echo && !self.are_unset && !self.values.is_constant()
    }

    fn trial(&self, usual: &str, fields: &FieldTable) -> Option<Trial> {
        let (kind, uses) = match usual {
            "delete" if self.values.varies => (TrialKind::Evidence, &[ValueUse::Found][..]),
            _ if usual == "delete" || !self.may_be_values() => return None,
            "put" | "write" => (TrialKind::Results, &[ValueUse::Previous][..]),
            _ => (TrialKind::Results, &[ValueUse::Previous, ValueUse::New][..]),
        };
        let reading = |value_use: &ValueUse| {
            let mut mapping = Mapping::default();
            mapping.insert(Section::Values, &self.function, value_use.name());
            (value_use.name(), mapping)
        };
        let covers = self.fields.iter().map(|id| field_phrase(&fields[*id]));
        Some(Trial {
            kind,
            question: Ambiguity {
                at: self.first,
                section: Section::Values,
                name: self.function.clone(),
                guess: Some(ValueUse::Input.name()),
                alternatives: uses.iter().map(|value_use| value_use.name()).collect(),
                problem: format!("the result of {} may be a value of its key", self.function),
            },
            readings: uses.iter().map(reading).collect(),
            covers: covers
                .chain((usual == "delete").then(|| FOUND_PHRASE.to_owned()))
                .collect(),
            is_speculative: false,
        })
    }
}

impl IgnoredField {
    fn new(first: Position) -> Self {
        Self {
            first,
            values: Variation::default(),
            in_invocations: 0,
            distinct: BTreeSet::new(),
            has_repeats: false,
            counters: Some(BTreeMap::new()),
            is_amount: true,
            is_set_in_reads: false,
            is_set_in_additions: false,
            in_writes: Variation::default(),
            written_before: (0, 0),
            last_by_key: BTreeMap::new(),
            steady: 0,
            drifts: 0,
        }
    }

    fn record(&mut self, context: &RowContext<'_>, value: &Edn, written: &BTreeSet<u64>) {
        let row = context.row;
        let hash = hash_of(value);
        self.values.add(hash);
        self.is_amount = self.is_amount
            && match value {
                Edn::Int(number) => *number >= 0,
                Edn::Text(text) | Edn::Other(text) => text.parse::<f64>().is_ok_and(|number| number >= 0.0),
                _ => false,
            };
        if row.ending.is_none() && matches!(value, Edn::Int(_) | Edn::Text(_) | Edn::Keyword(_)) {
            self.in_invocations += 1;
            self.has_repeats |= match self.distinct.len() < REMEMBERED_MAX {
                true => !self.distinct.insert(hash),
                false => self.distinct.contains(&hash),
            };
            self.record_counter(&row.who, value);
        }

        let is_set = !is_go_zero_value(value);
        if !is_write(context.usual) {
            self.is_set_in_reads |= is_set;
        } else if row.ending.is_none() {
            self.in_writes.add(hash);
            self.is_set_in_additions |= context.usual == "add" && matches!(value, Edn::Int(_));
            if is_set && self.written_before.1 < REMEMBERED_MAX {
                self.written_before.0 += usize::from(*value != row.value && written.contains(&hash));
                self.written_before.1 += 1;
            }
        }

        // The first rows of a field are enough to tell how it behaves.
        if is_set && self.values.count <= 16 * REMEMBERED_MAX {
            let read = context.read.map(hash_of);
            match self
                .last_by_key
                .insert(row.key.as_ref().map_or(0, hash_of), (read, hash))
            {
                Some((_, last)) if last == hash => self.steady += 1,
                Some((last_read, _)) if read.is_some() && last_read == read => self.drifts += 1,
                _ => {}
            }
        }
    }

    fn record_counter(&mut self, who: &Who, value: &Edn) {
        let (Some(counters), Edn::Int(number)) = (&mut self.counters, value) else {
            self.counters = None;
            return;
        };
        let has_room = counters.len() < REMEMBERED_MAX;
        match counters.get_mut(who) {
            Some((last, _)) if *number <= *last => self.counters = None,
            Some(counter) => *counter = (*number, true),
            None if has_room => _ = counters.insert(who.clone(), (*number, false)),
            None => {}
        }
    }

    /// Returns true if only writes have the field, and most have a value in it that was written before.
    fn holds_earlier_values(&self) -> bool {
        let (found, all) = self.written_before;
        !self.is_set_in_reads && 2 * found > all
    }

    fn holds_versions(&self, field: &Field) -> bool {
        is_version(field) && !(is_neutral_condition(field) && self.holds_earlier_values())
    }

    /// Returns true for a field `id` that repeats, and not because each client numbers its requests.
    fn may_be_record_id(&self, field: &Field) -> bool {
        let counting = self
            .counters
            .iter()
            .flat_map(BTreeMap::values)
            .filter(|(_, has_increased)| *has_increased);
        field.normalized == "id" && self.has_repeats && counting.count() < 2
    }
}
