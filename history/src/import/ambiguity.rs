//! A part of a file that has several plausible meanings, each of which is a mapping.
//!
//! The importer applies one meaning and proposes the others. It never decides between them: the caller reads the file
//! again with each mapping, and asks the user if the verdicts differ.

use super::edn::Position;
use super::mapping::{Mapping, Section, UNDECIDED};

/// An entry of the mapping that could not be inferred with certainty.
#[derive(Clone, Debug)]
pub struct Ambiguity {
    /// The first row that it affects.
    pub(super) at: Position,
    pub(super) section: Section,
    pub(super) name: String,
    /// The meaning that was applied; `None` if the file cannot be read without a response.
    pub(super) guess: Option<&'static str>,
    pub(super) alternatives: Vec<Alternative>,
    /// A sentence that says what is unclear.
    pub(super) problem: String,
    pub(super) kind: AmbiguityKind,
    /// The entries of [`Interpretation::unchecked`](super::Interpretation::unchecked) that the alternatives use.
    pub(super) covers: Vec<String>,
}

/// The standing of the meaning that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AmbiguityKind {
    /// It is a guess, which the user is told about.
    Guess,
    /// It is the usual meaning. The others are mentioned only if they change the verdict.
    Usual,
    /// It is a guess about the values that a user's model expects, which the model can settle.
    Signature,
    /// It leaves out data such as versions, which an alternative may explain.
    Detail,
    /// It leaves out the results of changes. An alternative that explains many of them has their meaning.
    Results,
    /// It leaves out data that certainly has one of the other meanings.
    Evidence,
}

/// Another meaning, with the mapping that states it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Alternative {
    /// The name of the meaning.
    pub meaning: &'static str,
    /// The entries to add to the user's mapping.
    pub mapping: Mapping,
    /// The way in which it can change a verdict.
    pub effect: Effect,
}

/// The way in which an [`Alternative`] can change a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// It can only explain a violation.
    Relaxes,
    /// Like [`Self::Relaxes`], by dividing objects or sessions. Enough divisions make any violation disappear.
    Splits,
    /// It can only reveal a violation.
    Restricts,
    /// It can do both.
    Changes,
    /// Like [`Self::Changes`], by joining operations to transactions, which may be impossible to check.
    Groups,
}

impl Effect {
    /// Returns true if it could change a verdict that is a violation, or one that is not.
    pub fn could_change(self, is_violated: bool) -> bool {
        match self {
            Self::Relaxes | Self::Splits => is_violated,
            Self::Restricts => !is_violated,
            Self::Changes | Self::Groups => true,
        }
    }
}

impl Ambiguity {
    /// Creates an ambiguity of the kind [`AmbiguityKind::Guess`], without alternatives.
    pub(super) fn new(
        at: Position,
        (section, name): (Section, &str),
        guess: Option<&'static str>,
        problem: impl Into<String>,
    ) -> Self {
        Self {
            at,
            section,
            name: name.to_owned(),
            guess,
            alternatives: Vec::new(),
            problem: problem.into(),
            kind: AmbiguityKind::Guess,
            covers: Vec::new(),
        }
    }

    /// Adds other meanings of the entry.
    pub(super) fn or(mut self, effect: Effect, meanings: impl IntoIterator<Item = &'static str>) -> Self {
        for meaning in meanings {
            let mapping = Mapping::of(self.section, &self.name, meaning);
            self = self.or_mapping(effect, meaning, mapping);
        }
        self
    }

    /// Adds a meaning that other entries state.
    pub(super) fn or_mapping(mut self, effect: Effect, meaning: &'static str, mapping: Mapping) -> Self {
        self.alternatives.push(Alternative {
            meaning,
            mapping,
            effect,
        });
        self
    }

    /// Adds an entry to each alternative.
    pub(super) fn with_entry(mut self, section: Section, name: &str, meaning: &str) -> Self {
        for alternative in &mut self.alternatives {
            alternative.mapping.insert(section, name, meaning);
        }
        self
    }

    pub(super) fn of_kind(self, kind: AmbiguityKind) -> Self {
        Self { kind, ..self }
    }

    pub(super) fn covering(mut self, unchecked: impl IntoIterator<Item: Into<String>>) -> Self {
        self.covers.extend(unchecked.into_iter().map(Into::into));
        self
    }

    /// Returns the position of the first row that it affects.
    pub fn position(&self) -> Position {
        self.at
    }

    /// Returns a sentence that says what is unclear.
    pub fn problem(&self) -> &str {
        &self.problem
    }

    /// Returns the meaning that was applied.
    pub fn guess(&self) -> &'static str {
        self.guess.unwrap_or(UNDECIDED)
    }

    /// Returns the standing of that meaning.
    pub fn kind(&self) -> AmbiguityKind {
        self.kind
    }

    /// Returns the other meanings.
    pub fn alternatives(&self) -> &[Alternative] {
        &self.alternatives
    }

    /// Returns the entries of [`Interpretation::unchecked`](super::Interpretation::unchecked) that the alternatives use.
    pub fn covers(&self) -> &[String] {
        &self.covers
    }

    /// Returns the mapping for each meaning, beginning with the one that was applied.
    pub fn answers(&self) -> Vec<Mapping> {
        let applied = self.guess.map(|guess| Mapping::of(self.section, &self.name, guess));
        let others = self.alternatives.iter().map(|other| other.mapping.clone());
        applied.into_iter().chain(others).collect()
    }
}
