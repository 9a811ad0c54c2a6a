//! Other readings of a file, in which data that was ignored has a meaning.

use super::interpretation::Ambiguity;
use super::mapping::Mapping;

/// Ignored data with its plausible meanings. Unlike an [`Ambiguity`], it is mentioned only if it changes the verdict.
#[derive(Clone, Debug)]
pub struct Trial {
    pub(super) kind: TrialKind,
    pub(super) question: Ambiguity,
    pub(super) readings: Vec<(&'static str, Mapping)>,
    /// The entries of [`Interpretation::unchecked`](super::Interpretation::unchecked) that the readings use.
    pub(super) covers: Vec<String>,
    pub(super) is_speculative: bool,
}

/// The way in which a [`Trial`] can change a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrialKind {
    /// It may explain a violation, as a part of the key does.
    Excuse,
    /// It may reveal a violation, and may as well be meaningless.
    Doubt,
    /// Results of changes. If a reading explains all of them, they are checked. If it explains only the first ones, that
    /// shows both their meaning and a violation.
    Results,
    /// Data such as versions, which a reading may explain. If none does, it may mean something else.
    Detail,
    /// Data that has one of these meanings. If none explains it, the history has a violation.
    Evidence,
}

impl Trial {
    /// Returns the way in which it can change a verdict.
    pub fn kind(&self) -> TrialKind {
        self.kind
    }

    /// Returns true if the readings are so unlikely that a violation only leaves the data unchecked.
    pub fn is_speculative(&self) -> bool {
        self.is_speculative
    }

    /// Returns the question for the user.
    pub fn question(&self) -> &Ambiguity {
        &self.question
    }

    /// Returns each meaning, with the mapping that states it.
    pub fn readings(&self) -> &[(&'static str, Mapping)] {
        &self.readings
    }

    /// Returns true if the readings use this entry of [`Interpretation::unchecked`](super::Interpretation::unchecked).
    pub fn covers(&self, unchecked: &str) -> bool {
        self.covers.iter().any(|covered| covered == unchecked)
    }
}
