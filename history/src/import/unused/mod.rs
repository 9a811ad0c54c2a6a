//! The data that no check has seen.
//!
//! Every cell that does not become a part of an operation ends up here. A field that varies is named in the verdict. It
//! also gets an [`Ambiguity`] for each role that its values fit, whatever its name: a part of the key, a transaction, a
//! condition, a version, an amount, a duration, a [time](times), an [outcome](outcomes) or a [value](values). A name can only
//! add a role.

mod outcomes;
mod times;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;

use self::outcomes::OutcomeCandidates;
use self::times::TimeCandidates;
use self::values::ValueCandidates;
use super::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use super::edn::{Edn, Position};
use super::fields::{Field, FieldId, FieldScope, FieldTable, is_go_zero_value};
use super::functions::Function;
use super::mapping::Section;
use super::outcome::{contains_any, indicates_no_error, is_one_of};
use super::reading::{Row, ValueUse, Who, is_transaction, is_write};
use super::vocabulary::FieldRole;

/// Most values, keys or clients that are remembered for a field.
const REMEMBERED_MAX: usize = 256;

/// Most fields that are tried in one role. Each costs a check of the history.
const CANDIDATES_MAX: usize = 8;

/// Number of equal values from which a field is taken for a constant, and not for a store that repeats itself.
const CONSTANT_MIN: usize = 5;

/// Parts of the names of transactions' IDs.
const TRANSACTIONS: &str = "tx trx trans xid";

/// Names that a transaction's ID may have, like other fields.
const GROUPS: &str = "tid batch batchid group groupid unit";

/// Most steps that transactions have on average, if only the values of a field suggest them.
const STEPS_MAX: usize = 32;

/// The names of versions, besides those that contain the word.
const VERSIONS: &str = "ver rev revision modrevision modrev etag generation modifyindex ifmatch";

/// Beginnings of the names of conditions.
const CONDITIONS: [&str; 7] = ["expected", "expect", "if", "prev", "base", "old", "cas"];

/// The rows of one row of the file, with what their ignored cells are compared to.
pub(super) struct RowContext<'a> {
    /// The invocation, or the completion if it has a row of its own.
    pub row: &'a Row,
    pub function: &'a Function,
    /// The value that a read returned, if it succeeded.
    pub read: Option<&'a Edn>,
}

/// The ignored data of a file.
#[derive(Debug, Default)]
pub(super) struct UnusedData {
    fields: BTreeMap<FieldId, IgnoredField>,
    /// By the usual name of the function.
    results: BTreeMap<&'static str, IgnoredResults>,
    rows: usize,
    invocations: usize,
    /// Hashes of the first values that were written.
    written: BTreeSet<u64>,
    /// The field that made puts conditional, and whether its value was ever one that was written.
    condition: Option<(FieldId, Position, bool)>,
    /// True if a condition differs from the value that its put writes. Otherwise it may be the expected result.
    has_real_conditions: bool,
    /// True if a write failed because its condition did not hold.
    pub has_rejections: bool,
    /// True if a row is a whole transaction.
    has_transactions: bool,
    pub outcomes: OutcomeCandidates,
    pub times: TimeCandidates,
    pub values: ValueCandidates,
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
    /// The first pairs of a value and a client, and the number of the rows that have them.
    by_client: BTreeMap<(u64, Who), usize>,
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

pub(super) fn hash_of(value: &Edn) -> u64 {
    let state = foldhash::fast::FixedState::default();
    match value {
        Edn::Int(number) => state.hash_one(number),
        Edn::Text(text) => state.hash_one(text),
        other => state.hash_one(other.to_string()),
    }
}

impl UnusedData {
    /// Records a client's row with its ignored cells.
    pub(crate) fn record_row(&mut self, context: &RowContext<'_>, cells: &[(FieldId, &Edn)]) {
        let RowContext { row, function, .. } = *context;
        self.rows += 1;
        self.invocations += usize::from(row.ending.is_none());
        self.has_transactions = self.has_transactions || is_transaction(&row.value);
        for &(id, value) in cells {
            let field = self.fields.entry(id).or_insert_with(|| IgnoredField::new(row.at));
            field.record(context, value, &self.written);
            if row.ending.is_none() && is_write(function.usual) {
                self.values.record_write((row.at, &function.name), (id, value));
            }
        }

        if row.ending.is_none() && is_write(context.function.usual) && self.written.len() < 4 * REMEMBERED_MAX {
            match &row.value {
                Edn::List(pair) if context.function.usual == "cas" => self.written.extend(pair.last().map(hash_of)),
                value @ (Edn::Int(_) | Edn::Text(_)) => _ = self.written.insert(hash_of(value)),
                _ => {}
            }
        }
    }

    /// Records the expected value of a put or a delete.
    pub(crate) fn record_condition(&mut self, at: Position, field: FieldId, expected: &Edn, value: Option<&Edn>) {
        self.has_real_conditions |= value != Some(expected);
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
        self.values
            .of_changes
            .extend(field.filter(|_| !is_go_zero_value(result)));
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
            varies(ignored)
                && !identifies_requests
                && !is_jepsens_remark
                && !matches!(field.role, Some(FieldRole::Node | FieldRole::Index))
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

    /// Returns the other meanings that the data suggests. `has_keys` is true if the operations name their objects.
    pub(crate) fn ambiguities(&self, fields: &FieldTable, has_keys: bool) -> Vec<Ambiguity> {
        let candidates = |is_candidate: &dyn Fn(&Field, &IgnoredField) -> bool| {
            let all = self.fields.iter().map(|(id, ignored)| (&fields[*id], ignored));
            let found = all.filter(|(field, ignored)| !field.has_fixed_role() && is_candidate(field, ignored));
            found.take(CANDIDATES_MAX).collect::<Vec<_>>()
        };
        let with_role = |(field, ignored): (&Field, &IgnoredField), role: FieldRole, effect, may| {
            ignored_field(field, ignored.first, may)
                .or(effect, [role.name()])
                .covering([field_phrase(field)])
        };
        let mut all = Vec::new();

        // Jepsen's fields mean what they say, whatever is next to them.
        if !fields.uses_only_jepsen_fields() {
            all.extend(self.times.ambiguities(fields));
            all.extend(self.values.ambiguities(fields, &self.written));
            all.extend(self.outcomes.ambiguities(fields));
            all.extend(self.rival_ambiguities(fields));
        }

        let key = fields.field_used_as(FieldRole::Key);
        let may_be_key = |field: &Field, ignored: &IgnoredField| {
            // A zero may be omitted.
            let is_in_all = ignored.in_invocations == self.invocations;
            let varies = match is_in_all {
                true => ignored.distinct.len() > 1,
                false => has_keys && ignored.is_set_in_reads && ignored.in_writes.count > 0,
            };
            varies && ignored.has_repeats && key.is_some() == has_keys && !is_version(field)
        };
        for (field, ignored) in candidates(&may_be_key) {
            let is_likely = !has_keys && (ignored.may_be_record_id(field) || field.may_be_address());
            let effects = [Effect::Splits]
                .into_iter()
                .chain(is_likely.then_some(Effect::Restricts));
            all.extend(effects.map(|effect| {
                let ambiguity = with_role((field, ignored), FieldRole::Key, effect, "name the object");
                key.into_iter().fold(ambiguity, |ambiguity, key| {
                    ambiguity.with_entry(Section::Fields, &key.path, FieldRole::Key.name())
                })
            }));
        }

        for (field, ignored) in candidates(&|field, ignored| !self.has_transactions && ignored.groups_steps(field)) {
            let role = FieldRole::Transaction;
            let may = "name the transaction that a row is a step of";
            let mut ambiguity = with_role((field, ignored), role, Effect::Groups, may);
            // Even if both verdicts were the same, a finding about single steps would be false.
            if is_named_as_transaction(field) {
                ambiguity.guess = None;
                ambiguity = ambiguity.or(Effect::Changes, [FieldRole::Ignore.name()]);
            }
            all.push(ambiguity);
        }

        for (field, ignored) in
            candidates(&|field, ignored| !ignored.holds_versions(field) && ignored.holds_earlier_values())
        {
            let may = "be the value that a write expects";
            let ambiguity = with_role((field, ignored), FieldRole::Expected, Effect::Restricts, may);
            let as_version = is_version(field).then_some(FieldRole::ExpectedVersion.name());
            all.push(ambiguity.or(Effect::Relaxes, as_version));
        }
        if let Some((id, at, is_value)) = self.condition.filter(|(id, ..)| !fields[*id].is_stated) {
            let name = &fields[id].path;
            let problem = format!("the field {name:?} may be the value that a write requires, or something else");
            let others = [
                (!is_value).then_some(FieldRole::ExpectedVersion.name()),
                (!self.has_real_conditions).then_some(FieldRole::Ignore.name()),
            ];
            let ambiguity = Ambiguity::new(at, (Section::Fields, name), Some(FieldRole::Expected.name()), problem);
            all.push(
                ambiguity
                    .or(Effect::Relaxes, others.into_iter().flatten())
                    .of_kind(AmbiguityKind::Usual),
            );
        }

        let durations =
            candidates(&|_, ignored| self.invocations == 0 && ignored.is_amount && ignored.values.count == self.rows);
        for field in durations {
            all.push(with_role(field, FieldRole::Duration, Effect::Splits, "be a duration"));
        }
        for field in candidates(&|_, ignored| ignored.is_set_in_additions && !ignored.is_set_in_reads) {
            all.push(with_role(
                field,
                FieldRole::Input,
                Effect::Relaxes,
                "be the amount of an increment",
            ));
        }

        all.extend(version_ambiguity(&candidates(&|field, ignored| {
            ignored.holds_versions(field)
        })));
        let results = self.results.iter();
        all.extend(results.filter_map(|(usual, results)| results.ambiguity(usual, fields)));
        all.retain(|one| !one.alternatives.is_empty());
        all
    }

    /// Returns the fields that have lost the role of their name to another field.
    fn rival_ambiguities(&self, fields: &FieldTable) -> Vec<Ambiguity> {
        use FieldRole::{Client, End, Function, Key, Start, Time};

        let rivals = self.fields.iter().filter_map(|(id, ignored)| {
            let field = &fields[*id];
            let role = field
                .role
                .filter(|role| matches!(role, Client | Function | Key | Time | Start | End))?;
            let winner = fields.field_used_as(role).filter(|winner| winner.path != field.path)?;
            (!winner.is_stated).then_some((field, ignored.first, role, winner))
        });
        let ambiguities = rivals.clone().map(|(field, at, role, _)| {
            let ambiguity = ignored_field(field, at, &format!("be the real {}", role.name()));
            let ambiguity = ambiguity.or(Effect::Splits, [role.name()]);
            // The start and the end must come from the same clock.
            let is_swapped = |other: FieldRole| other == role || role >= Time && other >= Time;
            let swapped = rivals.clone().filter(|(_, _, other, _)| is_swapped(*other));
            swapped.fold(ambiguity, |ambiguity, (other, _, other_role, winner)| {
                let ambiguity = ambiguity.with_entry(Section::Fields, &winner.path, FieldRole::Ignore.name());
                match other_role == role {
                    true => ambiguity,
                    false => ambiguity.with_entry(Section::Fields, &other.path, other_role.name()),
                }
            })
        });
        ambiguities.collect()
    }
}

/// The entry of [`UnusedData::unchecked`] for the results of deletes.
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

fn is_named_as_transaction(field: &Field) -> bool {
    contains_any(TRANSACTIONS, &field.normalized) && !contains_any("ctx transport transfer", &field.normalized)
}

/// Returns the ambiguity of a field that `may` have a meaning, without its alternatives.
fn ignored_field(field: &Field, at: Position, may: &str) -> Ambiguity {
    let problem = format!("the field {:?} may {may}", field.path);
    Ambiguity::new(
        at,
        (Section::Fields, &field.path),
        Some(FieldRole::Ignore.name()),
        problem,
    )
    .of_kind(AmbiguityKind::Usual)
}

/// Returns one ambiguity for all versions of a file: those that writes send, and those that operations return.
fn version_ambiguity(candidates: &[(&Field, &IgnoredField)]) -> Option<Ambiguity> {
    let sent = candidates
        .iter()
        .find(|(field, ignored)| is_sent(field) && !ignored.in_writes.is_constant());
    // The revision of a whole store also grows while a key stays the same.
    let returned = candidates.iter().find(|(field, ignored)| {
        !is_sent(field) && !ignored.values.is_constant() && ignored.steady > 4 * ignored.drifts
    });

    let (field, ignored) = sent.or(returned)?;
    let both = [FieldRole::ExpectedVersion, FieldRole::Version].map(FieldRole::name);
    let roles = match field.scope {
        _ if is_named_as_condition(field) => &both[..1],
        FieldScope::Output => &both[1..],
        FieldScope::Input | FieldScope::Row => &both[..],
    };
    // Growing values also pass as versions, which says little about them.
    let may_be_value = is_neutral_condition(field) && ignored.written_before.0 > 0;
    // Stores that do not check the version often accept 0 for every write.
    let kind = match sent.is_some() && ignored.in_writes.varies && !may_be_value {
        true => AmbiguityKind::Evidence,
        false => AmbiguityKind::Detail,
    };
    let ambiguity = ignored_field(field, ignored.first, "be the version of the key")
        .or(Effect::Restricts, roles.iter().copied())
        .of_kind(kind)
        .covering((!may_be_value).then(|| field_phrase(field)));
    Some(match sent.and(returned) {
        Some((other, _)) => ambiguity
            .with_entry(Section::Fields, &other.path, FieldRole::Version.name())
            .covering([field_phrase(other)]),
        None => ambiguity,
    })
}

impl IgnoredResults {
    fn may_be_values(&self) -> bool {
        // A few sums of 1 after adding 1 may repeat the input, or show that the additions were lost.
        let is_echo = self.repeat_inputs && (self.values.varies || self.function != "add");
        !is_echo && !self.are_unset && !self.values.is_constant()
    }

    fn ambiguity(&self, usual: &str, fields: &FieldTable) -> Option<Ambiguity> {
        let (kind, uses) = match usual {
            "delete" if self.values.varies => (AmbiguityKind::Evidence, &[ValueUse::Found][..]),
            _ if usual == "delete" || !self.may_be_values() => return None,
            "put" | "write" => (AmbiguityKind::Results, &[ValueUse::Previous][..]),
            _ => (AmbiguityKind::Results, &[ValueUse::Previous, ValueUse::New][..]),
        };
        let problem = format!("the result of {} may be a value of its key", self.function);
        let ambiguity = Ambiguity::new(
            self.first,
            (Section::Values, &self.function),
            Some(ValueUse::Input.name()),
            problem,
        )
        .or(Effect::Restricts, uses.iter().map(|value_use| value_use.name()))
        .of_kind(kind)
        .covering(self.fields.iter().map(|id| field_phrase(&fields[*id])))
        .covering((usual == "delete").then_some(FOUND_PHRASE));
        Some(ambiguity)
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
            by_client: BTreeMap::new(),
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
        // In a file without invocations, the completions are the steps.
        let is_step = row.ending.is_none() || self.in_invocations == 0;
        if is_step && matches!(value, Edn::Int(_) | Edn::Text(_)) && self.by_client.len() < 16 * REMEMBERED_MAX {
            *self.by_client.entry((hash, row.who.clone())).or_default() += 1;
        }

        let is_set = !is_go_zero_value(value);
        if !is_write(context.function.usual) {
            self.is_set_in_reads |= is_set;
        } else if row.ending.is_none() {
            self.in_writes.add(hash);
            self.is_set_in_additions |= context.function.usual == "add" && matches!(value, Edn::Int(_));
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

    /// Returns true if a client has several rows with one value. Unless the name says that this is a transaction, clients
    /// must have several values, and none in common.
    fn groups_steps(&self, field: &Field) -> bool {
        let groups = self.by_client.len();
        let steps = self.by_client.values().sum::<usize>();
        let values: BTreeSet<u64> = self.by_client.keys().map(|(value, _)| *value).collect();
        let clients: BTreeSet<&Who> = self.by_client.keys().map(|(_, who)| who).collect();
        // The values of a single client may as well be keys or nodes.
        let is_private = values.len() == groups && (2..groups).contains(&clients.len()) && steps <= STEPS_MAX * groups;
        let is_on_all_steps = self.is_set_in_reads && self.in_writes.count > 0 && !is_version(field);
        steps > groups
            && (is_named_as_transaction(field) && groups > 1
                || (is_private || is_one_of(GROUPS, &field.normalized)) && is_on_all_steps)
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
