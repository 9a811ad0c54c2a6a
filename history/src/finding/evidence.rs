//! The evidence of a finding, from which its sentence, its picture and its ID are made.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Text, text};

/// The kind of evidence that a finding has, with the data that only this kind needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// Its operations have no legal order, or its picture shows a violated invariant.
    #[default]
    Order,
    /// Its transactions depend on each other.
    Cycle(Cycle),
    /// A watch of the stream at this index among its operations went wrong.
    Watch(usize, WatchViolation),
    /// A node exited by itself.
    Exit,
    /// The cluster did not serve.
    Outage,
}

/// A cycle of dependencies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// The transactions, in order.
    pub transactions: Vec<CycleTransaction>,
    /// True if the finding's sentence needs the edges after it. That of a stale read does not.
    pub lists_edges: bool,
}

/// A transaction of a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CycleTransaction {
    /// Index into the finding's `operations`.
    pub operation: usize,
    /// The label of each step, with true if the step explains an edge.
    pub steps: Vec<(String, bool)>,
    /// The edge to the next transaction.
    pub edge: Dependency,
}

/// An edge of a dependency cycle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// Number of the earlier transaction, from 1.
    pub from: usize,
    /// Number of the later transaction.
    pub to: usize,
    /// Kind of the dependency.
    pub kind: DependencyKind,
    /// The key, unless the edge comes from the order of a client or from real time.
    pub key: Option<String>,
    /// The observations that prove the edge, as the end of a sentence.
    pub evidence: Text,
    /// The steps that the evidence names besides the two that the kind and the key imply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cited: Vec<CitedStep>,
}

/// A read or a write of a key by one of the two transactions of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CitedStep {
    /// True if it belongs to the later transaction.
    pub is_later: bool,
    /// True for a read.
    pub is_read: bool,
    /// The key.
    pub key: String,
}

crate::named_enum! {
    /// The reason why one transaction precedes another.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum DependencyKind: Option<[bool; 2]> {
        /// The later one overwrote a write of the earlier one.
        WriteWrite = "write-write" => Some([false, false]),
        /// The later one read a write of the earlier one.
        WriteRead = "write-read" => Some([false, true]),
        /// The earlier one missed a write of the later one.
        ReadWrite = "read-write" => Some([true, false]),
        /// One client ran both.
        #[serde(rename = "session order")]
        Session = "session order" => None,
        /// The earlier one ended before the later one began.
        #[serde(rename = "real time")]
        RealTime = "real time" => None,
    }
}

impl Dependency {
    /// Returns true if a step of the transaction between two edges explains one of them. `is_on` says whether the
    /// step concerns a key.
    pub fn is_formed_by([incoming, outgoing]: [&Self; 2], is_read: bool, is_on: impl Fn(&str) -> bool) -> bool {
        [(outgoing, false), (incoming, true)]
            .into_iter()
            .any(|(edge, is_later)| {
                // For each end of an edge, the details say whether it is a read.
                let has_kind = edge
                    .kind
                    .details()
                    .is_some_and(|reads| reads[usize::from(is_later)] == is_read);
                let is_cited =
                    |step: &CitedStep| step.is_later == is_later && step.is_read == is_read && is_on(&step.key);
                has_kind && edge.key.as_deref().is_some_and(&is_on) || edge.cited.iter().any(is_cited)
            })
    }

    /// Returns the kind with the key: `write-read on k3`.
    pub fn label(&self) -> Text {
        match &self.key {
            Some(key) => text!("{} on {}", self.kind.name(), Text::data(key)),
            None => self.kind.name().into(),
        }
    }

    /// Returns a sentence such as `T1 must precede T2 (write-read on k3): T2 read …`.
    pub fn sentence(&self) -> Text {
        let Self { from, to, evidence, .. } = self;
        text!("T{from} must precede T{to} ({}): {evidence}.", self.label())
    }
}

/// The place at which a watch went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchViolation {
    /// ID of the watch in its stream, from 1.
    pub watch: i64,
    /// The revision that was missed or delivered incorrectly.
    pub revision: i64,
    /// What the watch did, as the end of a sentence.
    pub what: String,
}

impl WatchViolation {
    /// Returns a clause such as `at revision 7, watch 2 of this stream never received …`.
    pub fn clause(&self) -> Text {
        let Self { watch, revision, what } = self;
        text!("at revision {revision}, watch {watch} of this stream {what}")
    }
}

/// Lines that support a finding, such as the last output of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt {
    /// The heading.
    pub heading: Heading,
    /// The lines, none of which is empty.
    pub text: String,
}

/// The heading of an excerpt. Reports treat those with a variant of their own differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heading {
    /// The story of the violation.
    Story,
    /// Its main steps, in place of which the page has the lanes.
    Steps,
    /// The warnings in the nodes' logs.
    Warnings,
    /// Any other.
    Other(String),
}

impl fmt::Display for Heading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Story => "What happened",
            Self::Steps => "The steps before the violation",
            Self::Warnings => "Warnings and errors that began after the first fault",
            Self::Other(words) => words,
        })
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for Heading {
    fn from(words: &T) -> Self {
        Self::Other(words.as_ref().to_owned())
    }
}
