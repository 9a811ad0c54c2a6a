//! The ways in which a store fails a crash test.

use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{Finding, NodeId};

use super::series::FindingKind;
use crate::checks::replica_dumps::NodeDumps;
use crate::verdict::headline;

pub(super) const EXITS: &str = "the node exits";
pub(super) const DIVERGES: &str = "the replicas diverge";
pub(super) const FLOODS_DISK: &str = "the node floods its disk";
pub(super) const BREAKS_PROTOCOL: &str = "the client does not follow the protocol";

/// Number of words of a message that tell it from others.
const SIGNATURE_WORDS: usize = 24;

/// The way in which a run of the nodes failed.
#[derive(Clone, Debug)]
pub(super) struct Symptom {
    /// A few words that are the same for similar failures.
    pub kind: String,
    pub detail: String,
    /// The stable part of the store's or a check's own message, if there is one.
    pub signature: String,
    /// True if the nodes have only failed to serve. Nothing else can be excused by the absence of their peers.
    pub is_outage: bool,
    /// True if the nodes may only have been slow.
    pub is_timeout: bool,
    /// The overload of the machine that can explain such a timeout.
    pub starvation: Option<String>,
    /// The finding of a check of the history.
    pub finding: Option<Box<Finding>>,
    /// The contents of replicas that differ.
    pub dumps: Option<Box<NodeDumps>>,
}

impl Symptom {
    pub fn new(kind: &str, detail: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            detail: detail.to_owned(),
            signature: String::new(),
            is_outage: false,
            is_timeout: false,
            starvation: None,
            finding: None,
            dumps: None,
        }
    }

    /// Creates a symptom whose message names its cause, so that different messages make different findings.
    pub fn with_message(kind: &str, message: &str) -> Self {
        // Numbers, IDs, paths and quoted data differ between the failures of one cause.
        let words = message
            .split([' ', ',', ':', '"', '(', ')'])
            .map(|word| word.trim_end_matches('.'));
        let stable = words.filter(|word| word.len() > 2 && word.chars().all(|c| c.is_ascii_alphabetic() || c == '.'));
        Self {
            signature: stable.take(SIGNATURE_WORDS).join(" "),
            ..Self::new(kind, message)
        }
    }

    pub fn timeout(kind: &str, patience: Duration, last_error: &str) -> Self {
        let detail = format!("waited {:.0} s; {last_error}", patience.as_secs_f64());
        Self {
            is_outage: true,
            is_timeout: true,
            ..Self::new(kind, &detail)
        }
    }

    pub fn into_outage(self) -> Self {
        Self {
            is_outage: true,
            ..self
        }
    }

    pub fn from_finding(finding: Finding) -> Self {
        let mut symptom = Self::new(finding.class.title(), &headline::describe_finding(&finding));
        symptom.finding = Some(Box::new(finding));
        symptom
    }

    pub fn finding_kind(&self) -> FindingKind {
        match (&self.finding, self.kind.as_str()) {
            (Some(finding), _) => FindingKind::History(finding.property.clone()),
            (None, EXITS) => {
                let after_node = self
                    .detail
                    .split_once(": ")
                    .filter(|(node, _)| node.parse::<NodeId>().is_ok());
                FindingKind::Exit(after_node.map_or(&*self.detail, |(_, rest)| rest).to_owned())
            }
            (None, DIVERGES) => FindingKind::Divergence,
            (None, kind) => FindingKind::Other(format!("{kind} {}", self.signature)),
        }
    }

    pub fn is_same_symptom(&self, other: &Self) -> bool {
        self.kind == other.kind && self.signature == other.signature
    }

    /// Returns the reason why this symptom proves nothing, if the nodes could not run.
    pub fn inconclusive_reason(&self) -> Option<String> {
        Some(format!("{}, but {}", self.kind, self.starvation.as_ref()?))
    }

    /// Returns a clause that starts in lower case.
    pub fn describe(&self) -> String {
        format!("{} ({})", self.kind, self.detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symptom_comparison_ignores_numbers() {
        let exit = |message| Symptom::with_message(EXITS, message);
        let first = exit("n1: exit code 1: cannot open /runs/a/1.snap at index 17");
        assert!(first.is_same_symptom(&exit("n3: exit code 1: cannot open /runs/b/f.snap at index 2a")));
        assert!(!first.is_same_symptom(&exit("n1: exit code 1: bad checksum at index 17")));
    }
}
