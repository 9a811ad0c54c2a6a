//! Outcomes that no single word of a row decides: words that contradict each other, and the default for errors.

use super::super::ambiguity::Ambiguity;
use super::super::edn::Edn;
use super::super::fields::FieldTable;
use super::super::mapping::{Mapping, OTHER_ERRORS, Section};
use super::super::reading::is_write;
use super::{
    OutcomeCase, OutcomeMeaning, OutcomeSignal, Precedence, WeightedMeaning, find_indeterminate_phrase, is_error,
    known_word_meaning,
};

/// The meaning of all signals of a row together.
#[derive(Debug)]
pub(super) struct CombinedOutcome {
    /// The name of its entry in a mapping.
    pub name: String,
    pub meaning: OutcomeMeaning,
    /// The other possible meaning, unless the mapping has decided.
    alternative: Option<OutcomeMeaning>,
}

impl OutcomeCase {
    /// Returns the outcome that overrides the decisive signal, if there is one.
    pub(super) fn combine_signals(&self, fields: &FieldTable, mapping: &Mapping) -> Option<CombinedOutcome> {
        self.find_contradiction(fields, mapping)
            .or_else(|| self.default_error_outcome(fields, mapping))
    }

    /// Returns the question about signals that contradict each other, unless the mapping has answered it.
    pub(super) fn conflict_ambiguity(&self) -> Option<Ambiguity> {
        let combined = self.combined.as_ref()?;
        let problem = format!("the outcomes in {:?} contradict each other", combined.name);
        Some(self.ambiguity(&combined.name, [combined.alternative?], problem))
    }

    fn weighted_signals(&self) -> impl Iterator<Item = (&OutcomeSignal, WeightedMeaning)> {
        let all = self.signals.iter().zip(&self.meanings);
        all.filter_map(|(signal, weighted)| Some((signal, (*weighted)?)))
    }

    /// Finds a definite failure with a timeout, or a success with an error. Such an operation is indeterminate.
    fn find_contradiction(&self, fields: &FieldTable, mapping: &Mapping) -> Option<CombinedOutcome> {
        let index = self.decisive?;
        let definite = self.meanings[index]?;
        let is_success = definite.weight == Precedence::Success;
        // A read that did not succeed has no effect either way.
        let is_failure = definite.meaning == OutcomeMeaning::Fail && !matches!(self.function.usual, "read" | "get");
        if !is_success && !is_failure {
            return None;
        }

        let mut doubts = self
            .weighted_signals()
            .filter(|(_, weighted)| weighted.meaning == OutcomeMeaning::Info);
        let (doubt, is_doubt_stated) = doubts.find_map(|(signal, weighted)| {
            let is_failure = is_error(&signal.word) || known_word_meaning(&signal.word) == Some(OutcomeMeaning::Fail);
            let doubt = find_indeterminate_phrase(&signal.entry_name(fields))
                .or((is_success && is_failure).then_some("error"))?;
            Some((doubt, weighted.is_stated))
        })?;

        let words = format!("{} + {doubt}", self.signals[index].entry_name(fields));
        let name = format!("{}: {words}", self.function.name);
        if let Some((name, meaning)) = mapping.first_outcome([name.clone(), words]) {
            return Some(CombinedOutcome {
                name,
                meaning,
                alternative: None,
            });
        }

        // A word that the mapping explains outranks one that it does not.
        let has_default = mapping.get(Section::Outcomes, OTHER_ERRORS) == Some(OutcomeMeaning::Info.name());
        let is_decided = definite.is_stated && !(is_success && has_default);
        (!is_decided).then(|| CombinedOutcome {
            name,
            meaning: OutcomeMeaning::Info,
            alternative: (!is_doubt_stated && !has_default).then_some(definite.meaning),
        })
    }

    /// Applies the mapping's default to an error without an entry. A timeout stays indeterminate.
    fn default_error_outcome(&self, fields: &FieldTable, mapping: &Mapping) -> Option<CombinedOutcome> {
        let names = [
            format!("{}: {OTHER_ERRORS}", self.function.name),
            OTHER_ERRORS.to_owned(),
        ];
        let (name, meaning) = mapping.first_outcome(names)?;

        let errors = || {
            self.weighted_signals()
                .filter(|(_, weighted)| matches!(weighted.meaning, OutcomeMeaning::Info | OutcomeMeaning::Fail))
        };
        let has_other_error = errors().any(|(signal, weighted)| {
            weighted.meaning == OutcomeMeaning::Info
                && !weighted.is_stated
                && !matches!(signal.word, Edn::Nil | Edn::Bool(false))
        });
        let is_explained = errors().any(|(signal, weighted)| {
            weighted.is_stated || find_indeterminate_phrase(&signal.entry_name(fields)).is_some()
        });
        let is_read = !is_write(self.function.usual) && !matches!(self.function.usual, "txn" | "send");

        let applies = match self.meaning() {
            OutcomeMeaning::Info => {
                meaning == OutcomeMeaning::Info || !is_explained && (is_read || meaning != OutcomeMeaning::Absent)
            }
            OutcomeMeaning::Fail => matches!(self.function.usual, "read" | "get"),
            _ => false,
        };
        (has_other_error && applies).then_some(CombinedOutcome {
            name,
            meaning,
            alternative: None,
        })
    }
}
