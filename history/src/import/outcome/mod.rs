//! Outcomes of operations, in the words, flags and status codes of many tools.
//!
//! A row may have several [`OutcomeSignal`]s: a type, a status, an error, boolean flags. Each has a [`OutcomeMeaning`], from the
//! user's mapping or from the words below, and the one with the greatest [`Precedence`] decides. Only Jepsen's `fail`
//! and a few synonyms mean that an operation certainly did not happen. Any other error leaves the outcome unknown. A
//! signal that could mean something else is recorded as an [`Ambiguity`].

mod combined;
mod omitted;
mod words;

use crate::import::edn::Position;
use std::collections::BTreeSet;

use self::combined::CombinedOutcome;
use self::words::{NO_ERRORS, is_error_status, is_success, may_be_mismatch, may_be_not_found, names_known_cause};
pub(super) use self::words::{
    contains_any, find_indeterminate_phrase, indicates_no_error, is_error, is_mismatch, is_not_found, is_one_of,
    is_placeholder, known_flag_meaning, known_word_meaning, may_be_not_found_phrase, may_mean_missing,
};
use super::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use super::edn::Edn;
use super::fields::{FieldId, FieldScope, FieldTable};
use super::functions::Function;
use super::interpretation::MappingEntry;
use super::mapping::{Mapping, OTHER_ERRORS, Section, outcome_entry_names};
use super::reading::{ValueUse, abbreviate, is_write, mapping_entry_name};
use super::vocabulary::{FieldRole, normalize_name};

/// The meaning of a word for an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeMeaning {
    Ok,
    Fail,
    Info,
    /// The key does not exist: a read succeeded and returned nothing.
    Absent,
    /// A compare-and-set had no effect, because the key did not have the expected value.
    Mismatch,
    /// The row is an invocation.
    Invoke,
    /// The row is a completion, and other fields have the outcome.
    Return,
}

impl OutcomeMeaning {
    pub(crate) const ALL: [Self; 7] = [
        Self::Ok,
        Self::Fail,
        Self::Info,
        Self::Absent,
        Self::Mismatch,
        Self::Invoke,
        Self::Return,
    ];

    /// Returns its name in a mapping.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
            Self::Absent => "absent",
            Self::Mismatch => "mismatch",
            Self::Invoke => "invoke",
            Self::Return => "return",
        }
    }
}

/// The kind of field that a signal comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SignalSource {
    Type,
    Outcome,
    Error,
    /// A boolean field without a role.
    Flag,
}

/// A value that may say how an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OutcomeSignal {
    pub field: FieldId,
    pub source: SignalSource,
    pub word: Edn,
}

/// The precedence of a signal over the others in its row, from lowest to highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    /// No error, or a word such as `done`. The operation succeeded if it has an end.
    NoError,
    /// A flag such as `Found: false`, which Go also writes for a call that failed.
    AbsentFlag,
    /// An error message, or an unknown word.
    Message,
    Success,
    /// `Ok: false`, which does not say why.
    False,
    /// A word such as `timeout` or `fail`.
    Failure,
    /// A word that the mapping declares a definite failure.
    StatedFailure,
    /// "Not found", which explains a generic failure next to it.
    NotFound,
}

fn may_have_condition(function: &Function) -> bool {
    matches!(function.usual, "put" | "write" | "delete" | "cas")
}

/// A signal's meaning for one function.
#[derive(Clone, Copy, Debug)]
struct WeightedMeaning {
    meaning: OutcomeMeaning,
    weight: Precedence,
    is_stated: bool,
}

impl OutcomeSignal {
    /// Returns the meaning that the mapping gives the signal.
    pub(crate) fn mapped_meaning(
        &self,
        function: &str,
        fields: &FieldTable,
        mapping: &Mapping,
    ) -> Option<OutcomeMeaning> {
        mapping.outcome_of(function, &fields[self.field].path, &self.word)
    }

    /// Returns its meaning for a function; `None` if it says nothing about the outcome.
    fn weighted_meaning(&self, function: &Function, fields: &FieldTable, mapping: &Mapping) -> Option<WeightedMeaning> {
        let stated = self.mapped_meaning(&function.name, fields, mapping);
        let known = || known_word_meaning(&self.word).filter(|_| self.source <= SignalSource::Outcome);
        let is_success_flag = is_one_of("ok success succeeded", &fields[self.field].normalized);
        let (meaning, weight) = match (stated.or_else(known), self.source) {
            (Some(OutcomeMeaning::Invoke | OutcomeMeaning::Return), _) => return None,
            (Some(OutcomeMeaning::Ok), SignalSource::Type | SignalSource::Outcome)
                if known_word_meaning(&self.word).is_some() =>
            {
                (OutcomeMeaning::Ok, Precedence::Success)
            }
            (Some(OutcomeMeaning::Ok), _) => (OutcomeMeaning::Ok, Precedence::NoError),
            (Some(OutcomeMeaning::Absent), SignalSource::Flag) => (OutcomeMeaning::Absent, Precedence::AbsentFlag),
            (Some(OutcomeMeaning::Absent), _) => (OutcomeMeaning::Absent, Precedence::NotFound),
            (Some(OutcomeMeaning::Mismatch), _) if self.word != Edn::Bool(false) => {
                (OutcomeMeaning::Mismatch, Precedence::StatedFailure)
            }
            (Some(OutcomeMeaning::Fail), _) if stated.is_some() => (OutcomeMeaning::Fail, Precedence::StatedFailure),
            (Some(meaning), _) if self.word == Edn::Bool(false) => (meaning, Precedence::False),
            (Some(meaning), _) => (meaning, Precedence::Failure),
            (None, SignalSource::Flag) => match known_flag_meaning(&fields[self.field])? {
                (value, _) if self.word != Edn::Bool(value) => (OutcomeMeaning::Ok, Precedence::NoError),
                (_, OutcomeMeaning::Absent) => (OutcomeMeaning::Absent, Precedence::AbsentFlag),
                (true, meaning) => (meaning, Precedence::Failure),
                (false, meaning) if function.usual == "cas" => (meaning, Precedence::False),
                (false, _) => return None,
            },
            (None, _) if is_not_found(&self.word) => (OutcomeMeaning::Absent, Precedence::NotFound),
            (None, SignalSource::Type) => return None,
            (None, SignalSource::Outcome) if is_success_flag && self.word == Edn::Int(1) => {
                (OutcomeMeaning::Ok, Precedence::NoError)
            }
            (None, _) if may_have_condition(function) && is_mismatch(&self.word) => {
                (OutcomeMeaning::Fail, Precedence::Failure)
            }
            (None, SignalSource::Outcome) if is_success(&self.word) => (OutcomeMeaning::Ok, Precedence::NoError),
            (None, SignalSource::Error) if self.is_no_error() => (OutcomeMeaning::Ok, Precedence::NoError),
            (None, _) => (OutcomeMeaning::Info, Precedence::Message),
        };
        let (meaning, weight) = match meaning {
            // Go writes the flag for every function, but only reads set it.
            OutcomeMeaning::Absent if weight == Precedence::AbsentFlag && is_write(function.usual) => return None,
            // Only for a delete is it clear what a missing key leaves behind.
            OutcomeMeaning::Absent
                if is_write(function.usual) && function.usual != "delete" || function.usual == "txn" =>
            {
                (OutcomeMeaning::Info, Precedence::Message)
            }
            _ => (meaning, weight),
        };
        let is_stated = stated.is_some();
        Some(WeightedMeaning {
            meaning,
            weight,
            is_stated,
        })
    }

    fn is_no_error(&self) -> bool {
        let text = normalize_name(&mapping_entry_name(&self.word));
        text.is_empty() && !matches!(self.word, Edn::Map(_)) || is_one_of(NO_ERRORS, &text) || is_success(&self.word)
    }

    /// Returns the name of its entry in a mapping. Booleans, numbers and empty cells mean nothing without their field.
    fn entry_name(&self, fields: &FieldTable) -> String {
        match mapping_entry_name(&self.word) {
            word if matches!(self.word, Edn::Text(_) | Edn::Keyword(_)) && !word.is_empty() => word,
            word => format!("{}={word}", fields[self.field].path),
        }
    }
}

/// Most combinations of a function and its signals that are recorded.
const CASES_MAX: usize = 64;

/// A combination of a function and signals, which always has the same outcome.
#[derive(Debug)]
struct OutcomeCase {
    function: Function,
    signals: Vec<OutcomeSignal>,
    meanings: Vec<Option<WeightedMeaning>>,
    /// The index of the signal that decides, if one says something.
    decisive: Option<usize>,
    /// The meaning of the signals together, which overrides the decisive one.
    combined: Option<CombinedOutcome>,
    first: Position,
    count: usize,
    /// True if such an operation returned nothing, or a zero value.
    has_empty_output: bool,
    /// True if such an operation has an end.
    has_end: bool,
}

/// The outcome of an operation.
pub(super) struct ResolvedOutcome {
    pub meaning: OutcomeMeaning,
    /// False if the row only reports no error, so that it also needs an end to have succeeded.
    pub is_explicit: bool,
    /// The word that best explains an outcome other than success.
    pub cause: Option<Edn>,
}

/// Determines the outcomes of a file's operations, and records how it did.
#[derive(Debug, Default)]
pub(super) struct OutcomeTable {
    cases: Vec<OutcomeCase>,
    /// The functions that succeeded at least once.
    succeeded: BTreeSet<String>,
    /// The questions of the cases that were evicted. One covers all unclear errors of a function.
    overflow: Vec<Ambiguity>,
    /// The entries of the mapping that matched a signal.
    matched: BTreeSet<String>,
    last_case: Option<usize>,
}

impl OutcomeTable {
    /// Returns the index of the case that was resolved last.
    pub(crate) fn last_case(&self) -> Option<usize> {
        self.last_case
    }

    /// Records that the operation that was resolved last has an end.
    pub(crate) fn record_end(&mut self) {
        if let Some(index) = self.last_case {
            self.cases[index].has_end = true;
        }
    }

    /// Counts another operation of a case. Returns `None` if the table is full, since cases then change their indexes.
    pub(crate) fn repeat_case(&mut self, index: usize) -> Option<()> {
        (self.cases.len() < CASES_MAX).then(|| self.cases[index].count += 1)
    }

    /// Returns the outcome of an operation with these signals.
    pub(crate) fn resolve(
        &mut self,
        at: Position,
        (function, has_empty_output): (&Function, bool),
        signals: Vec<OutcomeSignal>,
        fields: &FieldTable,
        mapping: &Mapping,
    ) -> ResolvedOutcome {
        let is_it = |case: &OutcomeCase| case.signals == signals && case.function == *function;
        let index = self.cases.iter().position(is_it).unwrap_or_else(|| {
            let case = OutcomeCase::new(at, function, signals, fields, mapping);
            self.record_matches(&function.name, &case.signals, fields, mapping);
            self.matched
                .extend(case.combined.iter().map(|combined| combined.name.clone()));

            // Messages may contain addresses or IDs. If they fill the table, keep the cases that raise questions.
            if self.cases.len() >= CASES_MAX {
                let is_plain = |case: &OutcomeCase| {
                    case.count == 1
                        && case.conflict_ambiguity().is_none()
                        && case.alternative_meanings(fields, true, true).is_empty()
                };
                let rarest = || (0..self.cases.len()).min_by_key(|index| self.cases[*index].count);
                let index = self.cases.iter().rposition(is_plain).or_else(rarest);
                let evicted = self.cases.remove(index.unwrap_or_default());
                self.keep_evicted_ambiguity(&evicted, fields);

                // The summary counts all errors under the default together.
                let entry = |case: &OutcomeCase| case.combined.as_ref().map(|combined| combined.name.clone());
                if evicted.combined.is_some()
                    && let Some(same) = self.cases.iter_mut().find(|other| entry(other) == entry(&evicted))
                {
                    same.count += evicted.count;
                }
            }
            if case.meaning() == OutcomeMeaning::Ok && self.succeeded.len() < CASES_MAX {
                self.succeeded.insert(function.name.clone());
            }
            self.cases.push(case);
            self.cases.len() - 1
        });
        self.last_case = Some(index);
        let case = &mut self.cases[index];
        case.count += 1;
        case.has_empty_output |= has_empty_output;
        let weight = case
            .decisive
            .and_then(|index| case.meanings[index])
            .map(|weighted| weighted.weight);
        let is_cause = |(signal, weighted): &(&OutcomeSignal, &Option<WeightedMeaning>)| {
            signal.word != Edn::Nil && weighted.is_some_and(|weighted| weighted.meaning != OutcomeMeaning::Ok)
        };
        let causes = case.signals.iter().zip(&case.meanings).filter(is_cause);
        // A word such as "fail" only repeats the outcome.
        let cause = causes
            .filter(|(signal, _)| signal.source >= SignalSource::Error || known_word_meaning(&signal.word).is_none());
        let cause = cause.min_by_key(|(signal, _)| signal.source != SignalSource::Error);
        ResolvedOutcome {
            meaning: case.meaning(),
            is_explicit: weight > Some(Precedence::AbsentFlag),
            cause: cause.map(|(signal, _)| match signal.word {
                Edn::Bool(_) => Edn::Other(signal.entry_name(fields)),
                _ => signal.word.clone(),
            }),
        }
    }

    /// Keeps the question that an evicted case raises, in a form that does not depend on its exact message.
    fn keep_evicted_ambiguity(&mut self, case: &OutcomeCase, fields: &FieldTable) {
        let function = &case.function.name;
        let question = case.conflict_ambiguity().or_else(|| {
            let (_, alternatives) = case.alternative_meanings(fields, true, true).pop()?;
            let problem = format!("it is unclear what this and many other errors mean for {function}");
            Some(case.ambiguity(&format!("{function}: {OTHER_ERRORS}"), alternatives, problem))
        });

        let is_new = |new: &Ambiguity| self.overflow.iter().all(|old| old.name != new.name);
        if let Some(question) = question.filter(is_new)
            && self.overflow.len() < CASES_MAX
        {
            self.overflow.push(question);
        }
    }

    /// Records the entries of the mapping that match these signals.
    pub(crate) fn record_matches(
        &mut self,
        function: &str,
        signals: &[OutcomeSignal],
        fields: &FieldTable,
        mapping: &Mapping,
    ) {
        if self.unmatched_mapping_entries(mapping).next().is_none() {
            return;
        }
        let names = signals
            .iter()
            .flat_map(|signal| outcome_entry_names(function, &fields[signal.field].path, &signal.word));
        self.matched
            .extend(names.filter(|name| mapping.get(Section::Outcomes, name).is_some()));
    }

    /// Returns the entries of the mapping that matched no signal. A default need not match any.
    pub(crate) fn unmatched_mapping_entries<'a>(&self, mapping: &'a Mapping) -> impl Iterator<Item = &'a str> {
        mapping
            .names(Section::Outcomes)
            .filter(|name| *name != OTHER_ERRORS && !self.matched.contains(*name))
    }

    /// Returns true if a case is one of the many rare errors that a single question covers.
    fn is_in_overflow(&self, case: &OutcomeCase, fields: &FieldTable) -> bool {
        let name = format!("{}: {OTHER_ERRORS}", case.function.name);
        case.count == 1
            && self.overflow.iter().any(|question| question.name == name)
            && !case.alternative_meanings(fields, true, true).is_empty()
    }

    /// Returns the words that decided outcomes, each with the number of its operations.
    pub(crate) fn mapping_entries(&self, fields: &FieldTable) -> Vec<MappingEntry> {
        let mut entries: Vec<MappingEntry> = Vec::new();
        for case in self.cases.iter().filter(|case| !self.is_in_overflow(case, fields)) {
            let Some(signal) = case.decisive.map(|index| &case.signals[index]) else {
                continue;
            };
            let mut name = signal.entry_name(fields);
            let meaning = case.meaning().name();
            let differs = |other: &OutcomeCase| {
                let is_same_word = |index: usize| other.signals[index].entry_name(fields) == name;
                other.combined.is_none()
                    && other.meaning() != case.meaning()
                    && other.decisive.is_some_and(is_same_word)
            };
            if let Some(combined) = &case.combined {
                name.clone_from(&combined.name);
            } else if self.cases.iter().any(differs) {
                name = format!("{}: {name}", case.function.name);
            }
            match entries.iter_mut().find(|entry| entry.name == name) {
                Some(entry) => entry.count += case.count,
                None => entries.push(MappingEntry {
                    section: Section::Outcomes,
                    name,
                    meaning: meaning.to_owned(),
                    count: case.count,
                }),
            }
        }
        entries
    }

    /// Returns a phrase for each error that leaves its operations indeterminate only because its meaning is unknown.
    pub(crate) fn unknown_errors(&self, fields: &FieldTable) -> Vec<String> {
        let unknown = self.cases.iter().filter_map(|case| {
            let index = case.decisive.filter(|_| case.combined.is_none())?;
            let signal = &case.signals[index];
            let weighted = case.meanings[index]?;
            let is_unknown = weighted.weight == Precedence::Message
                && !weighted.is_stated
                && !matches!(signal.word, Edn::Bool(_))
                // An operation that never returned has no outcome to record.
                && (signal.word != Edn::Nil || case.has_end)
                && !names_known_cause(&signal.word)
                && !is_not_found(&signal.word);
            is_unknown.then(|| match signal.word {
                Edn::Nil => format!("operations with an empty {:?}", fields[signal.field].path),
                _ => format!(
                    "operations with the outcome {}",
                    abbreviate(&Edn::Text(signal.entry_name(fields)))
                ),
            })
        });
        Vec::from_iter(unknown.collect::<BTreeSet<_>>())
    }

    /// Returns the readings in which a delete that returned false has found nothing, and has not failed.
    pub(crate) fn delete_ambiguities(&self, fields: &FieldTable) -> impl Iterator<Item = Ambiguity> {
        let deletes = self.cases.iter().filter(|case| case.function.usual == "delete");
        deletes.filter_map(|case| {
            let index = case.decisive?;
            let signal = &case.signals[index];
            let weighted = case.meanings[index]?;
            (weighted.weight == Precedence::False && !weighted.is_stated && fields[signal.field].has_results())
                .then_some(())?;
            let word = signal.entry_name(fields);
            let name = format!("{}: {word}", case.function.name);
            let problem = format!("it is unclear what {word:?} means for {}", case.function.name);
            let ambiguity = case.ambiguity(&name, [OutcomeMeaning::Absent], problem);
            let ambiguity = ambiguity.with_entry(Section::Values, &case.function.name, ValueUse::Found.name());
            Some(ambiguity.of_kind(AmbiguityKind::Detail))
        })
    }

    /// Returns the flags that occurred, each with its position and true if it may affect an outcome.
    pub(crate) fn seen_flag_fields(&self, fields: &FieldTable) -> Vec<(FieldId, Position, bool)> {
        let mut flags = Vec::new();
        for case in &self.cases {
            for (signal, weighted) in case.signals.iter().zip(&case.meanings) {
                let is_varying = || self.varying_flags(case, fields).any(|flag| flag == signal);
                if signal.source == SignalSource::Flag {
                    flags.push((signal.field, case.first, weighted.is_some() || is_varying()));
                }
            }
        }
        flags
    }

    /// Returns the signals whose meaning is a guess.
    pub(crate) fn ambiguities(&self, fields: &FieldTable) -> Vec<Ambiguity> {
        let mut ambiguities: Vec<Ambiguity> = self.overflow.clone();
        for case in self.cases.iter().filter(|case| !self.is_in_overflow(case, fields)) {
            let conflict = case
                .conflict_ambiguity()
                .filter(|new| ambiguities.iter().all(|old| old.name != new.name));
            ambiguities.extend(conflict);

            let function = &case.function.name;
            let has_succeeded = self.succeeded.contains(function);
            let mut found = case.alternative_meanings(fields, has_succeeded, case.has_empty_output);
            found.extend(self.varying_flags(case, fields).map(|signal| {
                let is_rejection = case.function.usual == "cas" && signal.word == Edn::Bool(false);
                let is_result = is_write(case.function.usual) && fields[signal.field].scope == FieldScope::Output;
                let others = [
                    Some(OutcomeMeaning::Info),
                    (is_result || is_rejection).then_some(OutcomeMeaning::Fail),
                    is_rejection.then_some(OutcomeMeaning::Mismatch),
                ];
                (signal, others.into_iter().flatten().collect())
            }));
            for (signal, alternatives) in found {
                let word = signal.entry_name(fields);
                let name = format!("{function}: {word}");
                if ambiguities.iter().any(|other| other.name == name) {
                    continue;
                }
                // The word may be the file's word for success, and then there is nothing left to check.
                let is_unknown =
                    signal.source == SignalSource::Outcome && !matches!(signal.word, Edn::Bool(_) | Edn::Nil);
                let is_open = is_unknown && !has_succeeded && alternatives.contains(&OutcomeMeaning::Ok);
                let problem = match is_open {
                    true => format!("unknown outcome {word:?}, and no {function} is known to have succeeded"),
                    false => format!("it is unclear what {word:?} means for {function}"),
                };
                let mut ambiguity = case.ambiguity(&name, alternatives, problem);
                if case.function.usual == "delete" && signal.source == SignalSource::Flag {
                    let output = format!("{function}: {}", fields[signal.field].path);
                    let mut mapping = Mapping::of(Section::Fields, &output, FieldRole::Output.name());
                    mapping.insert(Section::Values, function, ValueUse::Found.name());
                    ambiguity = ambiguity.or_mapping(Effect::Restricts, ValueUse::Found.name(), mapping);
                }
                if is_open {
                    ambiguity.guess = None;
                    ambiguity = ambiguity.or(Effect::Changes, [OutcomeMeaning::Info.name()]);
                }
                ambiguities.push(ambiguity);
            }
        }
        ambiguities
    }

    /// Returns the unknown flags of a successful operation that may say that it did not succeed.
    fn varying_flags<'a>(
        &'a self,
        case: &'a OutcomeCase,
        fields: &'a FieldTable,
    ) -> impl Iterator<Item = &'a OutcomeSignal> {
        let is_write = is_write(case.function.usual);
        let varies = move |flag: &OutcomeSignal| {
            let others = self
                .cases
                .iter()
                .filter(|other| !is_write || other.function.name == case.function.name);
            // If the mapping declares the other value a failure, this one is success.
            let mut successful = others.filter(|other| other.meaning() == OutcomeMeaning::Ok);
            let differs = |other: &OutcomeCase| match other.signals.iter().find(|signal| signal.field == flag.field) {
                Some(signal) => signal.word != flag.word,
                // Go's `omitempty` writes a flag only where it is set.
                None => other.function.name == case.function.name,
            };
            successful.any(differs)
                || flag.word == Edn::Bool(true) && find_indeterminate_phrase(&fields[flag.field].path).is_some()
        };
        // A read that returned a value did succeed.
        let is_doubtful = case.meaning() == OutcomeMeaning::Ok && (is_write || case.has_empty_output);
        let signals = case.signals.iter().zip(&case.meanings);
        let unknown = signals.filter(move |(signal, weighted)| {
            is_doubtful
                && signal.source == SignalSource::Flag
                && weighted.is_none()
                && known_flag_meaning(&fields[signal.field]).is_none()
        });
        unknown.map(|(signal, _)| signal).filter(move |signal| varies(signal))
    }
}

impl OutcomeCase {
    fn new(
        first: Position,
        function: &Function,
        signals: Vec<OutcomeSignal>,
        fields: &FieldTable,
        mapping: &Mapping,
    ) -> Self {
        let meanings: Vec<_> = signals
            .iter()
            .map(|signal| signal.weighted_meaning(function, fields, mapping))
            .collect();
        let weighed = || {
            (0..)
                .zip(&meanings)
                .filter_map(|(index, weighted)| Some((index, (*weighted)?)))
        };
        // Of equal weights the first counts, and `max_by_key` returns the last.
        let heaviest = weighed().max_by_key(|(index, weighted)| (weighted.weight, std::cmp::Reverse(*index)));
        let absent = weighed().find(|(_, weighted)| weighted.weight == Precedence::AbsentFlag);
        let decisive = match heaviest {
            Some((_, weighted)) if weighted.meaning == OutcomeMeaning::Ok => absent.or(heaviest),
            _ => heaviest,
        };
        let mut case = Self {
            combined: None,
            function: function.clone(),
            decisive: decisive.map(|(index, _)| index),
            signals,
            meanings,
            first,
            count: 0,
            has_empty_output: false,
            has_end: false,
        };
        case.combined = case.combine_signals(fields, mapping);
        case
    }

    fn meaning(&self) -> OutcomeMeaning {
        if let Some(combined) = &self.combined {
            return combined.meaning;
        }
        let weighted = self.decisive.and_then(|index| self.meanings[index]);
        weighted.map_or(OutcomeMeaning::Ok, |weighted| weighted.meaning)
    }

    /// Returns the ambiguity of the entry `name`, whose guess is the meaning of this case.
    fn ambiguity(&self, name: &str, others: impl IntoIterator<Item = OutcomeMeaning>, problem: String) -> Ambiguity {
        let guess = self.meaning();
        let ambiguity = Ambiguity::new(self.first, (Section::Outcomes, name), Some(guess.name()), problem);
        others.into_iter().fold(ambiguity, |ambiguity, other| {
            // An indeterminate operation allows everything that any other outcome does.
            let effect = match (guess, other) {
                (OutcomeMeaning::Info, _) => Effect::Restricts,
                (_, OutcomeMeaning::Info) => Effect::Relaxes,
                _ => Effect::Changes,
            };
            ambiguity.or(effect, [other.name()])
        })
    }

    /// Returns the signals of an unsuccessful operation that may mean something else, each with the other meanings.
    fn alternative_meanings(
        &self,
        fields: &FieldTable,
        has_succeeded: bool,
        has_empty_output: bool,
    ) -> Vec<(&OutcomeSignal, Vec<OutcomeMeaning>)> {
        let Some((signal, weighted)) = self
            .decisive
            .and_then(|index| Some((&self.signals[index], self.meanings[index]?)))
        else {
            return Vec::new();
        };
        if self.combined.is_some() || !matches!(weighted.meaning, OutcomeMeaning::Info | OutcomeMeaning::Fail) {
            return Vec::new();
        }
        let is_read = !is_write(self.function.usual) && self.function.usual != "txn";
        let others = self.signals.iter().zip(&self.meanings);
        let mut guessed = others
            .clone()
            .filter(|(_, weighted)| weighted.is_some_and(|weighted| !weighted.is_stated));
        if is_read && let Some((signal, _)) = guessed.find(|(signal, _)| may_be_not_found(&signal.word)) {
            return vec![(signal, vec![OutcomeMeaning::Absent])];
        }
        let is_cas = self.function.usual == "cas";
        // A store must not reject a compare-and-set whose condition holds, but a client that retries can make it seem so.
        if is_cas && !weighted.is_stated && is_mismatch(&signal.word) {
            return vec![(signal, vec![OutcomeMeaning::Mismatch])];
        }
        let field = &fields[signal.field];
        let (may_be_ok, may_be_absent, may_be_fail) = match (weighted.weight, &signal.word) {
            _ if weighted.is_stated => (false, false, false),
            (Precedence::False, _) => {
                // Go's `ok` has many meanings, and is false wherever it was not set.
                let is_go = field.scope == FieldScope::Output
                    || ["ok", "swapped", "output"].contains(&field.normalized.as_str())
                    || is_cas;
                let mut weights = others.filter_map(|(_, weighted)| weighted.map(|weighted| weighted.weight));
                let is_unexplained = is_go && !weights.clone().any(|weight| weight == Precedence::Message);
                let has_absent_flag = weights.any(|weight| weight == Precedence::AbsentFlag);
                let may_be_absent = has_empty_output && !(has_absent_flag && has_succeeded);
                (
                    is_unexplained && !is_cas && !has_succeeded,
                    is_unexplained && may_be_absent,
                    is_unexplained && is_cas,
                )
            }
            (Precedence::Failure, Edn::Bool(true)) => (false, false, field.normalized == "failed" && !is_read),
            (Precedence::Message, Edn::Int(0))
                if has_succeeded && is_one_of("success succeeded", &field.normalized) =>
            {
                (false, false, is_cas)
            }
            (Precedence::Message, Edn::Nil) => (!has_succeeded, false, false),
            (Precedence::Message, word) if is_cas && may_be_mismatch(word) => (false, false, true),
            (Precedence::Message, word) if !is_error_status(word) && !is_not_found(word) => match signal.source {
                SignalSource::Error => (
                    matches!(word, Edn::Int(_)) && !has_succeeded,
                    *word != Edn::Bool(true),
                    false,
                ),
                _ => (true, true, false),
            },
            _ => (false, false, false),
        };
        let all = [
            (may_be_ok, OutcomeMeaning::Ok),
            (may_be_absent && is_read, OutcomeMeaning::Absent),
            (may_be_fail, OutcomeMeaning::Fail),
            (
                (may_be_ok || may_be_fail) && self.function.usual == "cas",
                OutcomeMeaning::Mismatch,
            ),
        ];
        let others: Vec<OutcomeMeaning> = all
            .into_iter()
            .filter_map(|(may_be, meaning)| may_be.then_some(meaning))
            .collect();
        Vec::from_iter((!others.is_empty()).then_some((signal, others)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_key_counts_as_not_found() {
        let text = |text: &str| Edn::Text(text.to_owned());
        for said in [
            "404",
            "HTTP 404 Not Found",
            "not_found",
            "ErrNoKey",
            "ErrNotFound",
            "etcd: key not found",
            "KEY_MISSING",
        ] {
            assert!(is_not_found(&text(said)), "{said}");
        }
        for said in ["leader not found", "no such host", "503", "timeout", "found"] {
            assert!(!is_not_found(&text(said)) && !may_be_not_found(&text(said)), "{said}");
        }
        assert!(may_be_not_found(&text("object x was not found")));
    }
}
