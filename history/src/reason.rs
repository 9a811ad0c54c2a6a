//! Reasons in [`Blocked::why`](crate::Blocked) from which a report draws a picture.
//!
//! A [`Finding`] has only a sentence for each, so their form is fixed. [`Reasons::of`] reads them once, when the checker
//! has returned a finding. From then on they are stored as data.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Finding, Record};

/// The reasons of one finding, each with the index of its operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reasons {
    /// The edges of a dependency cycle, in order.
    pub cycle: Vec<(usize, Dependency)>,
    /// The place at which a watch went wrong.
    pub watch: Option<(usize, WatchViolation)>,
}

impl Reasons {
    /// Reads the reasons of a finding from the checker, or from a run directory of an earlier release.
    pub fn of(finding: &Finding) -> Self {
        let blocked = || finding.blocked.iter();
        Self {
            cycle: Vec::from_iter(blocked().filter_map(|one| Some((one.operation, Dependency::parse(&one.why)?)))),
            watch: blocked()
                .next()
                .and_then(|one| Some((one.operation, WatchViolation::parse(&one.why)?))),
        }
    }
}

/// The part of a run's `results.json` from which pictures are drawn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredReasons {
    /// The reasons of each finding of the report.
    pub findings: Vec<Reasons>,
}

impl StoredReasons {
    /// The name of the file in a run directory.
    pub const FILE: &str = "results.json";
}

impl Record for StoredReasons {
    const FORMAT: &'static str = "tribunal-results";
    const VERSION: u32 = 1;
}

/// An edge of a dependency cycle: `T1 must precede T2 (write-read on k3): T2 read …`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Dependency {
    /// Number of the earlier transaction, from 1.
    pub from: usize,
    /// Number of the later transaction.
    pub to: usize,
    /// Kind of the dependency, such as `write-read` or `real time`.
    pub kind: String,
    /// The key, unless the edge comes from the order of a client or from real time.
    pub key: Option<String>,
    /// The observations that prove the edge, as the end of a sentence.
    pub evidence: String,
}

impl Dependency {
    /// Creates an edge.
    pub fn new([from, to]: [usize; 2], kind: &str, key: Option<String>, evidence: String) -> Self {
        Self {
            from,
            to,
            kind: kind.to_owned(),
            key,
            evidence,
        }
    }

    /// Reads a sentence that this type wrote.
    pub fn parse(why: &str) -> Option<Self> {
        let (from, rest) = why.strip_prefix('T')?.split_once(" must precede T")?;
        let (to, rest) = rest.split_once(" (")?;
        let (edge, evidence) = rest.split_once("): ")?;
        let (kind, key) = edge
            .split_once(" on ")
            .map_or((edge, None), |(kind, key)| (kind, Some(key.to_owned())));
        let ends = [from.parse().ok()?, to.parse().ok()?];
        Some(Self::new(ends, kind, key, evidence.strip_suffix('.')?.to_owned()))
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{} must precede T{} ({}", self.from, self.to, self.kind)?;
        if let Some(key) = &self.key {
            write!(f, " on {key}")?;
        }
        write!(f, "): {}.", self.evidence)
    }
}

/// The place at which a watch went wrong: `at revision 7, watch 2 of this stream never received …`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WatchViolation {
    /// ID of the watch in its stream, from 1.
    pub watch: i64,
    /// The revision that was missed or delivered incorrectly.
    pub revision: i64,
    /// What the watch did, as the end of a sentence.
    pub what: String,
}

impl WatchViolation {
    /// Creates a violation.
    pub fn new(watch: i64, revision: i64, what: String) -> Self {
        Self { watch, revision, what }
    }

    /// Reads a sentence that this type wrote.
    pub fn parse(why: &str) -> Option<Self> {
        let (revision, rest) = why.strip_prefix("at revision ")?.split_once(", watch ")?;
        let (watch, what) = rest.split_once(" of this stream ")?;
        Some(Self::new(watch.parse().ok()?, revision.parse().ok()?, what.to_owned()))
    }
}

impl fmt::Display for WatchViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { watch, revision, what } = self;
        write!(f, "at revision {revision}, watch {watch} of this stream {what}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_and_watch_violation_texts_round_trip() {
        for key in [None, Some("k3"), Some("a on b (c")] {
            let evidence = "T2 read x (twice): [1 2]".to_owned();
            let edge = Dependency::new([11, 2], "write-read", key.map(str::to_owned), evidence);
            assert_eq!(Dependency::parse(&edge.to_string()), Some(edge));
        }
        let missed = WatchViolation::new(2, 7, "never received k = , watch 1 of this stream x".to_owned());
        let why = missed.to_string();
        assert_eq!(WatchViolation::parse(&why), Some(missed));
        for end in 0..why.find("never").unwrap() {
            assert_eq!(WatchViolation::parse(&why[..end]), None);
            assert_eq!(Dependency::parse(&why[..end]), None);
        }
    }
}
