//! The result of one check. A property can hold only with a [`ObservationCount`].

use std::fmt;
use std::num::NonZeroU64;

use tribunal_history::{Outcome, Property, PropertyClass};
use tribunal_reports::{grouped, plural};

/// The number of observations that could have refuted a property. Count what happened, never what was planned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObservationCount(NonZeroU64);

impl ObservationCount {
    const ONE: Self = Self(NonZeroU64::MIN);

    /// Formats the count with its noun, as in `3 kills`.
    pub fn format_with_noun(self, noun: &str) -> String {
        plural(self.0.get(), noun)
    }
}

impl fmt::Display for ObservationCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&grouped(self.0.get()))
    }
}

/// What a check has established, with its sentence for the report.
#[derive(Clone, Debug)]
pub(crate) struct Assessment {
    verdict: Outcome,
    witnesses: Option<ObservationCount>,
    detail: String,
    is_required: bool,
}

impl Assessment {
    /// Nothing has refuted the property. It holds if there were any `observations`, and is otherwise untested for
    /// the given reason.
    pub fn pass_if_observed(
        observations: impl TryInto<u64>,
        sentence: impl FnOnce(ObservationCount) -> String,
        reason: impl Into<String>,
    ) -> Self {
        match observations.try_into().ok().and_then(NonZeroU64::new) {
            Some(count) => Self::held(ObservationCount(count), sentence(ObservationCount(count))),
            None => Self::untested(reason),
        }
    }

    /// Like [`Assessment::pass_if_observed`], with a sentence that already has the count and is also true if that is zero.
    pub fn from_observation_count(observations: impl TryInto<u64>, sentence: String) -> Self {
        Self::pass_if_observed(observations, |_| sentence.clone(), &sentence)
    }

    /// Takes over a verdict from another crate. A pass still needs a witness.
    pub fn from_external_verdict(verdict: Outcome, observations: impl TryInto<u64>, sentence: String) -> Self {
        match verdict {
            Outcome::Pass => Self::from_observation_count(observations, sentence),
            verdict => Self::new(verdict, sentence),
        }
    }

    /// A user's own check has passed. It counts as witnessed, since only its author knows what could have refuted it.
    pub fn user_check_passed(sentence: impl Into<String>) -> Self {
        Self::held(ObservationCount::ONE, sentence.into())
    }

    pub fn violated(sentence: impl Into<String>) -> Self {
        Self::new(Outcome::Fail, sentence.into())
    }

    /// Nothing could have refuted the property. `reason` should end with the remedy.
    pub fn untested(reason: impl Into<String>) -> Self {
        Self::new(Outcome::Vacuous, reason.into())
    }

    pub fn undecided(reason: impl Into<String>) -> Self {
        Self::new(Outcome::Unknown, reason.into())
    }

    /// The check itself has failed.
    pub fn error(error: impl Into<String>) -> Self {
        Self::new(Outcome::Error, error.into())
    }

    /// Makes a coverage property fail if it is untested, which gives exit code 3.
    pub fn fail_if_untested(self) -> Self {
        self.fail_if_required_and_untested(true)
    }

    /// Like [`Assessment::fail_if_untested`], for something that is needed only if the user asked for it.
    pub fn fail_if_required_and_untested(self, is_required: bool) -> Self {
        Self { is_required, ..self }
    }

    /// Returns the number of observations that could have refuted a property that holds, and otherwise 0.
    pub fn witnesses(&self) -> u64 {
        self.witnesses.map_or(0, |count| count.0.get())
    }

    /// Returns the row of the report. Built-in properties go through [`super::BuiltIn::property`].
    pub fn into_property(self, id: &str, title: &str, class: PropertyClass) -> Property {
        assert_eq!(self.verdict == Outcome::Pass, self.witnesses() > 0, "{id}: {self:?}");

        // In any other class, a failure would accuse the store.
        let is_missing = self.is_required && class == PropertyClass::Coverage && self.verdict == Outcome::Vacuous;
        Property {
            id: id.to_owned(),
            title: title.to_owned(),
            class,
            verdict: if is_missing { Outcome::Fail } else { self.verdict },
            detail: self.detail,
        }
    }

    fn held(witnesses: ObservationCount, detail: String) -> Self {
        Self {
            witnesses: Some(witnesses),
            ..Self::new(Outcome::Pass, detail)
        }
    }

    fn new(verdict: Outcome, detail: String) -> Self {
        Self {
            verdict,
            witnesses: None,
            detail,
            is_required: false,
        }
    }
}

/// Returns a row that reports a measurement. It claims nothing about the store, and cannot earn a pass.
pub(crate) fn measurement_property(id: &str, title: &str, detail: String) -> Property {
    Assessment::held(ObservationCount::ONE, detail).into_property(id, title, PropertyClass::Coverage)
}

/// Returns a row that points out a limit of the result, without changing the outcome.
pub(crate) fn caveat_property(id: &str, title: &str, detail: String) -> Property {
    Assessment::untested(detail).into_property(id, title, PropertyClass::Coverage)
}

/// Returns a row about Tribunal itself: what it has observed, or its problem. It cannot earn a pass.
pub(crate) fn harness_status(id: &str, title: &str, status: Result<String, Assessment>) -> Property {
    let assessment = status.map_or_else(
        |problem| problem,
        |detail| Assessment::held(ObservationCount::ONE, detail),
    );
    assessment.into_property(id, title, PropertyClass::Harness)
}
