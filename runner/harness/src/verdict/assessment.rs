//! The result of one check. A property can hold only with an [`ObservationCount`].

use std::fmt;
use std::num::NonZeroU64;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use tribunal_history::{Outcome, PropertyClass, Text};
use tribunal_reports::{grouped, plural};

use super::{Assessed, Cause, Note};

/// The number of observations that could have refuted a property. Count what happened, never what was planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservationCount(NonZeroU64);

impl ObservationCount {
    pub(super) const ONE: Self = Self(NonZeroU64::MIN);

    pub(crate) fn get(self) -> u64 {
        self.0.get()
    }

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

/// What a check has established, with its note for the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub(super) conclusion: Conclusion,
    /// For a gap, this is the reason.
    pub(super) note: Note,
    /// A shorter form of the note, for a headline.
    pub(super) brief: Option<Note>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Conclusion {
    Held { witnesses: ObservationCount },
    Violated(Violation),
    Untested(Gap),
    Undecided,
    Error,
}

/// What sets a violation apart from others of the same property.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Violation {
    /// The weakest promise that is broken, if the property has several.
    pub promise: Option<String>,
    /// One for each different bug, such as the crashes of several nodes.
    pub causes: Vec<Cause>,
    /// The system's or the user's own words about it.
    #[serde(skip)]
    pub quote: Option<String>,
    /// The time in which it was shown, if it has missed a time limit.
    #[serde(skip)]
    pub span_ns: Option<Range<u64>>,
}

/// Something that was not tested.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gap {
    pub(super) is_required: bool,
    pub(super) excuse: Option<Excuse>,
    /// True if `--allow-untested` can accept it.
    pub(super) is_allowable: bool,
    /// The names of what is missing, such as kinds of faults.
    pub(super) subjects: Vec<String>,
    pub(super) remedy: Option<Note>,
}

/// The reason why a required gap does not decide the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Excuse {
    Allowed,
    /// A failure or an interruption has ended the run, and is its outcome. The gap counts again if that failure does not.
    EndedEarly,
    /// A cluster that is too slow to recover also completes too little.
    Undecided,
}

impl Gap {
    pub(crate) fn excuse(&self) -> Option<Excuse> {
        self.excuse
    }

    /// Returns true if the gap fails the test, and `--allow-untested` can accept it.
    pub(crate) fn can_be_allowed(&self) -> bool {
        self.is_allowable && self.is_required && self.excuse != Some(Excuse::Allowed)
    }

    pub fn subjects(&self) -> &[String] {
        &self.subjects
    }

    pub(crate) fn remedy(&self) -> Option<&Note> {
        self.remedy.as_ref()
    }
}

impl Assessment {
    /// Nothing has refuted the property. It holds if there were any `observations`, and is otherwise untested for
    /// the given reason.
    pub fn pass_if_observed(
        observations: impl TryInto<u64>,
        sentence: impl FnOnce(ObservationCount) -> String,
        reason: impl Into<Note>,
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
    pub(crate) fn from_external_verdict(
        verdict: Outcome,
        observations: impl TryInto<u64>,
        sentence: impl Into<Text>,
    ) -> Self {
        let sentence: Text = sentence.into();
        match verdict {
            Outcome::Pass => Self::from_observation_count(observations, sentence.into()),
            Outcome::Fail => Self::violated(sentence),
            Outcome::Vacuous => Self::untested(sentence),
            Outcome::Unknown => Self::undecided(sentence),
            Outcome::Error => Self::error(sentence),
        }
    }

    /// A user's own check has passed. It counts as witnessed, since only its author knows what could have refuted it.
    pub(crate) fn user_check_passed(sentence: impl Into<Note>) -> Self {
        Self::held(ObservationCount::ONE, sentence)
    }

    pub fn violated(sentence: impl Into<Note>) -> Self {
        Self::new(Conclusion::Violated(Violation::default()), sentence)
    }

    /// Nothing could have refuted the property.
    pub fn untested(reason: impl Into<Note>) -> Self {
        Self::new(Conclusion::Untested(Gap::default()), reason)
    }

    pub fn undecided(reason: impl Into<Note>) -> Self {
        Self::new(Conclusion::Undecided, reason)
    }

    /// The check itself has failed.
    pub fn error(error: impl Into<Note>) -> Self {
        Self::new(Conclusion::Error, error)
    }

    /// Makes a coverage property fail if it is untested, which gives exit code 3.
    pub fn fail_if_untested(self) -> Self {
        self.fail_if_required_and_untested(true)
    }

    /// Like [`Assessment::fail_if_untested`], for something that is needed only if the user asked for it.
    pub fn fail_if_required_and_untested(self, is_required: bool) -> Self {
        self.with_gap(|gap| gap.is_required = is_required)
    }

    /// Says how the user can close the gap, if there is one.
    pub fn with_remedy(self, remedy: impl Into<Note>) -> Self {
        self.with_gap(|gap| gap.remedy = Some(remedy.into()))
    }

    /// Names what the gap leaves untested, if there is one.
    pub fn with_subjects(self, names: impl IntoIterator<Item = impl ToString>) -> Self {
        self.with_gap(|gap| gap.subjects.extend(names.into_iter().map(|name| name.to_string())))
    }

    pub fn with_promise(self, promise: &str) -> Self {
        self.with_violation(|violation| violation.promise = Some(promise.to_owned()))
    }

    pub fn with_causes(self, causes: impl IntoIterator<Item = Cause>) -> Self {
        self.with_violation(|violation| {
            for cause in causes {
                if !violation.causes.contains(&cause) {
                    violation.causes.push(cause);
                }
            }
        })
    }

    /// Adds the system's or the user's own words about a violation.
    pub(crate) fn with_quote(self, quote: &str) -> Self {
        self.with_violation(|violation| violation.quote = Some(quote.to_owned()))
    }

    pub fn with_brief(self, brief: Option<impl Into<Note>>) -> Self {
        Self {
            brief: brief.map(Into::into),
            ..self
        }
    }

    /// Returns the number of observations that could have refuted a property that holds, and otherwise 0.
    pub(crate) fn witnesses(&self) -> u64 {
        match self.conclusion {
            Conclusion::Held { witnesses } => witnesses.get(),
            _ => 0,
        }
    }

    /// Names the property. Built-in ones go through [`super::BuiltInProperty::property`].
    pub fn into_property(self, id: &str, title: &str, class: PropertyClass) -> Assessed {
        // Missing coverage never accuses the store, and nothing else can be required.
        let assessment = match (class, &self.conclusion) {
            (PropertyClass::Coverage, Conclusion::Violated(_)) => Self {
                conclusion: Conclusion::Untested(Gap::default()),
                ..self
            }
            .fail_if_untested(),
            (PropertyClass::Coverage, _) => self,
            _ => self.fail_if_required_and_untested(false),
        };
        Assessed::new(id, title, class, assessment)
    }

    pub(super) fn held(witnesses: ObservationCount, note: impl Into<Note>) -> Self {
        Self::new(Conclusion::Held { witnesses }, note)
    }

    fn new(conclusion: Conclusion, note: impl Into<Note>) -> Self {
        Self {
            conclusion,
            note: note.into(),
            brief: None,
        }
    }

    fn with_gap(mut self, change: impl FnOnce(&mut Gap)) -> Self {
        if let Conclusion::Untested(gap) = &mut self.conclusion {
            change(gap);
        }
        self
    }

    fn with_violation(mut self, change: impl FnOnce(&mut Violation)) -> Self {
        if let Conclusion::Violated(violation) = &mut self.conclusion {
            change(violation);
        }
        self
    }
}

/// Returns a row that reports a measurement. It claims nothing about the store, and cannot earn a pass.
pub fn measurement_property(id: &str, title: &str, detail: String) -> Assessed {
    Assessment::held(ObservationCount::ONE, detail).into_property(id, title, PropertyClass::Coverage)
}

/// Returns a row that points out a limit of the result, without changing the outcome.
pub(crate) fn caveat_property(id: &str, title: &str, detail: String) -> Assessed {
    Assessment::untested(detail).into_property(id, title, PropertyClass::Coverage)
}

/// Returns a row about Tribunal itself: what it has observed, or its problem. It cannot earn a pass.
pub fn harness_status(id: &str, title: &str, status: Result<String, Assessment>) -> Assessed {
    let assessment = status.map_or_else(
        |problem| problem,
        |detail| Assessment::held(ObservationCount::ONE, detail),
    );
    assessment.into_property(id, title, PropertyClass::Harness)
}
