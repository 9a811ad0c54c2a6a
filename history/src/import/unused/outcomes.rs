//! Unused fields whose values behave like the outcomes of operations.

use std::collections::{BTreeMap, BTreeSet};

use super::super::ambiguity::{Ambiguity, Effect};
use super::super::edn::{Edn, Position};
use super::super::fields::{Field, FieldId, FieldScope, FieldTable, is_go_zero_value};
use super::super::functions::Function;
use super::super::mapping::{Mapping, OTHER_ERRORS, Omitted, Section};
use super::super::outcome::{
    OutcomeMeaning, contains_any, find_indeterminate_phrase, indicates_no_error, may_mean_missing,
};
use super::super::reading::{Row, is_write, mapping_entry_name};
use super::super::vocabulary::{FieldRole, normalize_name};
use super::ignored_field;
use crate::event::Ending;

/// Parts of error messages that are rare in other text.
const ERROR_WORDS: &str = "error fail exception unavailable unreachable refused reject abort cancel denied dropped";

/// Most distinct values of a field that holds codes. One with more holds amounts, unless it is usually 0.
const CODES_MAX: usize = 4;

/// The unused fields of the completions that have a definite outcome.
#[derive(Debug, Default)]
pub(in super::super) struct OutcomeCandidates {
    fields: BTreeMap<FieldId, Candidate>,
    /// By the usual name of the function.
    completions: BTreeMap<&'static str, Completions>,
}

#[derive(Debug)]
struct Completions {
    function: String,
    count: usize,
    /// Number of reads that returned a value, which shows that they succeeded.
    proven: usize,
}

#[derive(Debug)]
struct Candidate {
    first: Position,
    /// Number of values that report something: neither zeros nor words for success.
    reports: usize,
    /// Number of ones, which report success in a flag, and something else among other numbers.
    ones: usize,
    codes: BTreeSet<String>,
    has_texts: bool,
    has_error_words: bool,
    /// By the usual name of the function.
    flags: BTreeMap<&'static str, FlagValues>,
}

/// The values of a field in one function, as far as they are those of a flag.
#[derive(Debug, Default)]
struct FlagValues {
    count: usize,
    /// False or 0.
    no: Option<String>,
    /// True, 1, or an acknowledgment.
    yes: Option<String>,
    /// Number of [proven](Completions::proven) reads that say yes.
    proven_yes: usize,
    has_others: bool,
}

impl OutcomeCandidates {
    pub(crate) fn record<'a>(
        &mut self,
        end: &Row,
        function: &Function,
        cells: impl Iterator<Item = (FieldId, &'a Edn)>,
    ) {
        if !matches!(end.ending, Some(Ending::Ok | Ending::Fail)) {
            return;
        }
        let is_proven = !is_write(function.usual) && !is_go_zero_value(&end.value) && !may_mean_missing(&end.value);
        let completions = self.completions.entry(function.usual).or_insert_with(|| Completions {
            function: function.name.clone(),
            count: 0,
            proven: 0,
        });
        completions.count += 1;
        completions.proven += usize::from(is_proven);

        for (id, value) in cells.filter(|(_, value)| **value != Edn::Nil) {
            let candidate = self.fields.entry(id).or_insert_with(|| Candidate {
                first: end.at,
                reports: 0,
                ones: 0,
                codes: BTreeSet::new(),
                has_texts: false,
                has_error_words: false,
                flags: BTreeMap::new(),
            });
            candidate.record(function.usual, value, is_proven);
        }
    }

    pub(super) fn ambiguities(&self, fields: &FieldTable) -> Vec<Ambiguity> {
        let all: usize = self.completions.values().map(|all| all.count).sum();
        let ambiguities = self.fields.iter().map(|(id, candidate)| {
            let field = &fields[*id];
            let ambiguity = ignored_field(field, candidate.first, "be the outcome of the operation");
            let ambiguity = self.add_flag_meanings(ambiguity, field, candidate);

            let is_rare = candidate.has_texts || candidate.codes.len() <= CODES_MAX || 2 * candidate.reports <= all;
            let is_in_some =
                (1..all - candidate.ones).contains(&candidate.reports) && is_rare && !self.follows_function(candidate);
            match candidate.has_error_words || is_in_some && !field.has_results() {
                true => {
                    let error = FieldRole::Error.name();
                    let mut mapping = Mapping::of(Section::Fields, &field.path, error);
                    mapping.insert(Section::Outcomes, OTHER_ERRORS, OutcomeMeaning::Info.name());
                    ambiguity.or_mapping(Effect::Relaxes, error, mapping)
                }
                false => ambiguity,
            }
        });
        ambiguities.filter(|one| !one.alternatives.is_empty()).collect()
    }

    /// Returns true if a field reports something in all operations of some functions, like an argument, and in no other.
    fn follows_function(&self, candidate: &Candidate) -> bool {
        let reporting = candidate.flags.iter().filter(|(_, flag)| flag.has_others);
        reporting.map(|(usual, _)| self.completions[usual].count).sum::<usize>() == candidate.reports
    }

    /// Adds the meanings of a field that has two states in the operations of one function, one of which may be its absence.
    fn add_flag_meanings(&self, mut ambiguity: Ambiguity, field: &Field, candidate: &Candidate) -> Ambiguity {
        let [mut if_no, mut if_yes, mut if_rejected] = [(); 3].map(|()| Mapping::default());
        for (usual, flag) in &candidate.flags {
            let Completions {
                function,
                count,
                proven,
            } = &self.completions[usual];
            // The results of these functions are values, or say whether there was one.
            let has_values = field.has_results() && matches!(*usual, "add" | "append" | "delete");
            let is_unset = flag.no.is_some() && field.has_results() && field.scope != FieldScope::Row;
            let (Some(yes), true) = (&flag.yes, flag.no.is_some() || flag.count < *count) else {
                continue;
            };
            if flag.has_others || has_values || is_unset {
                continue;
            }

            let entry = |word: &str| format!("{function}: {}={word}", field.path);
            let state_no = |mapping: &mut Mapping, meaning: OutcomeMeaning| {
                let no = flag.no.as_deref().unwrap_or("false");
                mapping.insert(Section::Outcomes, &entry(no), meaning.name());
                if flag.no.is_none() {
                    let name = format!("{function}: {}", field.path);
                    mapping.insert(Section::Omitted, &name, Omitted::False.name());
                }
            };
            if flag.proven_yes == *proven {
                state_no(&mut if_no, OutcomeMeaning::Info);
            }
            if *usual == "cas" {
                state_no(&mut if_rejected, OutcomeMeaning::Mismatch);
            }
            if flag.proven_yes == 0 && !field.has_results() && matches!(yes.as_str(), "true" | "1") {
                if_yes.insert(Section::Outcomes, &entry(yes), OutcomeMeaning::Info.name());
            }
        }

        for (effect, meaning, mapping) in [
            (Effect::Relaxes, OutcomeMeaning::Info, if_no),
            (Effect::Relaxes, OutcomeMeaning::Info, if_yes),
            (Effect::Changes, OutcomeMeaning::Mismatch, if_rejected),
        ] {
            if !mapping.is_empty() {
                ambiguity = ambiguity.or_mapping(effect, meaning.name(), mapping);
            }
        }
        ambiguity
    }
}

impl Candidate {
    fn record(&mut self, usual: &'static str, value: &Edn, is_proven: bool) {
        let flag = self.flags.entry(usual).or_default();
        flag.count += 1;
        self.ones += usize::from(*value == Edn::Int(1));
        let word = || mapping_entry_name(value);
        match value {
            Edn::Bool(false) | Edn::Int(0) => _ = flag.no.get_or_insert_with(word),
            _ if is_go_zero_value(value) => {}
            _ if *value == Edn::Int(1) || !matches!(value, Edn::Int(..200 | 205..)) && indicates_no_error(value) => {
                flag.yes.get_or_insert_with(word);
                flag.proven_yes += usize::from(is_proven);
            }
            _ => {
                flag.has_others = true;
                if matches!(value, Edn::Text(_) | Edn::Keyword(_) | Edn::Map(_)) {
                    let text = normalize_name(&word());
                    self.has_texts = true;
                    self.has_error_words |= contains_any(ERROR_WORDS, &text)
                        || text.starts_with("err")
                        || text.contains("false")
                        || find_indeterminate_phrase(&text).is_some();
                }
                self.reports += 1;
                if self.codes.len() <= CODES_MAX {
                    self.codes.insert(word());
                }
            }
        }
    }
}
