//! Findings as files have them. This is the only code that reads the sentences of a finding.
//!
//! In `report.json` and `finding.json`, the edges of a cycle follow the sentence, and the excerpts follow the context.
//! The reason of a blocked operation has a fixed form if it is an edge or the violation of a watch. Later releases also
//! keep those reasons in `results.json`, which is exact whatever the keys look like.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::evidence::{
    Cycle, CycleTransaction, Dependency, DependencyKind, Evidence, Excerpt, Heading, WatchViolation,
};
use super::{AnomalyClass, Blocked, DrawnOperation, Finding, Linearized, Minimised};
use crate::{Picture, Record, Text, Value};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename = "Finding")]
pub(super) struct StoredFinding {
    property: String,
    class: AnomalyClass,
    key: Option<String>,
    sentence: String,
    /// Each excerpt follows an empty line, and starts with its heading.
    context: String,
    operations: Vec<DrawnOperation>,
    state_before: Value,
    longest_legal: Vec<Linearized>,
    blocked: Vec<Blocked>,
    minimised: Minimised,
    time_ns: u64,
    picture: Option<Picture>,
}

impl From<Finding> for StoredFinding {
    fn from(finding: Finding) -> Self {
        Self {
            sentence: finding.full_sentence().into(),
            context: finding.full_context(),
            property: finding.property,
            class: finding.class,
            key: finding.key,
            operations: finding.operations,
            state_before: finding.state_before,
            longest_legal: finding.longest_legal,
            blocked: finding.blocked,
            minimised: finding.minimised,
            time_ns: finding.time_ns,
            picture: finding.picture,
        }
    }
}

impl From<StoredFinding> for Finding {
    fn from(stored: StoredFinding) -> Self {
        let mut paragraphs = stored.context.split("\n\n");
        let context = paragraphs.next().unwrap_or_default().into();
        let excerpts = paragraphs.map(|paragraph| {
            let (heading, text) = paragraph.split_once('\n').unwrap_or((paragraph, ""));
            let mut known = [Heading::Story, Heading::Steps, Heading::Warnings].into_iter();
            Excerpt {
                heading: known
                    .find(|known| known.to_string() == heading)
                    .unwrap_or_else(|| heading.into()),
                text: text.to_owned(),
            }
        });

        let mut finding = Self {
            property: stored.property,
            class: stored.class,
            key: stored.key,
            sentence: stored.sentence.into(),
            context,
            excerpts: excerpts.collect(),
            evidence: Evidence::Order,
            operations: stored.operations,
            state_before: stored.state_before,
            longest_legal: stored.longest_legal,
            blocked: stored.blocked,
            minimised: stored.minimised,
            time_ns: stored.time_ns,
            picture: stored.picture,
        };
        Reasons::parse(&finding.blocked).restore(&mut finding);
        finding
    }
}

/// The evidence of one finding in `results.json`. Each reason has the index of its operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reasons {
    cycle: Vec<(usize, Dependency)>,
    watch: Option<(usize, WatchViolation)>,
}

impl Reasons {
    /// Returns what has to be stored of a finding.
    pub fn of(finding: &Finding) -> Self {
        Self {
            cycle: Vec::from_iter(finding.cycle().iter().map(|one| (one.operation, one.edge.clone()))),
            watch: match &finding.evidence {
                Evidence::Watch(stream, violation) => Some((*stream, violation.clone())),
                _ => None,
            },
        }
    }

    fn parse(blocked: &[Blocked]) -> Self {
        let edges = blocked
            .iter()
            .map(|one| Some((one.operation, parse_edge(one.why.as_str())?)));
        let mut watches = blocked
            .iter()
            .map(|one| Some((one.operation, parse_watch(one.why.as_str())?)));
        Self {
            cycle: edges.flatten().collect(),
            watch: watches.next().flatten(),
        }
    }

    /// Sets the evidence of a stored finding, and takes out of its sentence what belongs there.
    fn restore(self, finding: &mut Finding) {
        let mut sentence = String::from(finding.full_sentence());
        finding.evidence = match (finding.property.as_str(), self.watch) {
            ("no-crash", _) => Evidence::Exit,
            ("progress-after-heal" | "followers", _) => Evidence::Outage,
            (_, Some((stream, violation))) => Evidence::Watch(stream, violation),
            _ if self.cycle.is_empty() => Evidence::Order,
            _ => {
                let edges = Text::concat(self.cycle.iter().map(|(_, edge)| Text::from(" ") + edge.sentence()));
                let lists_edges = sentence.contains(edges.as_str());
                sentence = sentence.replacen(edges.as_str(), "", 1);
                Evidence::Cycle(Cycle {
                    transactions: parse_transactions(&self.cycle, &finding.operations),
                    lists_edges,
                })
            }
        };

        // Other backticks belong to keys or values, and must stay visible.
        let is_label = |label: &str| finding.operations.iter().any(|one| one.label == label);
        finding.sentence = match Vec::from_iter(sentence.split('`'))[..] {
            [before, label, after] if is_label(label) => parse_prose(before) + Text::label(label) + parse_prose(after),
            _ => parse_prose(&sentence),
        };
    }
}

/// The part of a run's `results.json` that belongs to its findings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredReasons {
    findings: Vec<Reasons>,
}

impl StoredReasons {
    /// The name of the file in a run directory.
    pub const FILE: &str = "results.json";

    /// Gives the findings of the report in `dir` their exact evidence, if the directory has it.
    pub fn restore(findings: &mut [Finding], dir: &Path) {
        let stored = Self::load_within(dir, Self::FILE).map_or_else(|_| Vec::new(), |file| file.findings);
        if stored.len() == findings.len() {
            for (reasons, finding) in stored.into_iter().zip(findings) {
                reasons.restore(finding);
            }
        }
    }
}

impl Record for StoredReasons {
    const FORMAT: &'static str = "tribunal-results";
    const VERSION: u32 = 1;
}

/// Marks the ends of the sentences in a string from a file or from a user's code.
pub(super) fn parse_prose(prose: &str) -> Text {
    Text::concat(prose.split_inclusive(' ').map(|word| {
        let (word, space) = word.split_at(word.trim_end_matches(' ').len());
        match word.strip_suffix('.') {
            Some(last) => Text::from(last) + Text::full_stop() + space,
            None => Text::from(word) + space,
        }
    }))
}

/// Reads what [`Dependency::sentence`] wrote.
fn parse_edge(why: &str) -> Option<Dependency> {
    let (from, rest) = why.strip_prefix('T')?.split_once(" must precede T")?;
    let (to, rest) = rest.split_once(" (")?;
    let (edge, evidence) = rest.split_once("): ")?;
    let (kind, key) = edge
        .split_once(" on ")
        .map_or((edge, None), |(kind, key)| (kind, Some(key.to_owned())));
    Some(Dependency {
        from: from.parse().ok()?,
        to: to.parse().ok()?,
        kind: DependencyKind::ALL.into_iter().find(|known| known.name() == kind)?,
        key,
        evidence: evidence.strip_suffix('.')?.into(),
        cited: Vec::new(),
    })
}

/// Reads what [`WatchViolation::clause`] wrote.
fn parse_watch(why: &str) -> Option<WatchViolation> {
    let (revision, rest) = why.strip_prefix("at revision ")?.split_once(", watch ")?;
    let (watch, what) = rest.split_once(" of this stream ")?;
    Some(WatchViolation {
        watch: watch.parse().ok()?,
        revision: revision.parse().ok()?,
        what: what.to_owned(),
    })
}

/// Reads the steps of each transaction from its label, such as `T1: r k3 → [1 2], append k4 5`.
fn parse_transactions(cycle: &[(usize, Dependency)], operations: &[DrawnOperation]) -> Vec<CycleTransaction> {
    let transactions = cycle.iter().enumerate().map(|(index, (operation, edge))| {
        let incoming = &cycle[(index + cycle.len() - 1) % cycle.len()].1;
        let forms_edge = |step: &str| {
            let (function, rest) = step.split_once(' ').unwrap_or_default();
            let is_on = |key: &str| {
                let after_key = rest.strip_prefix(key);
                after_key.is_some_and(|after| after.is_empty() || after.starts_with(' '))
            };
            Dependency::is_formed_by([incoming, edge], ["r", "read", "get"].contains(&function), is_on)
        };

        let label = operations.get(*operation).map_or("", |one| one.label.as_str());
        let steps = label.split_once(": ").map_or(label, |(_, steps)| steps).split(", ");
        CycleTransaction {
            operation: *operation,
            steps: steps.map(|step| (step.to_owned(), forms_edge(step))).collect(),
            edge: edge.clone(),
        }
    });
    transactions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edge_and_watch_violation_survive_their_text() {
        for key in [None, Some("k3"), Some("a on b (c")] {
            let edge = Dependency {
                from: 11,
                to: 2,
                kind: DependencyKind::WriteRead,
                key: key.map(str::to_owned),
                cited: Vec::new(),
                evidence: "T2 read x (twice): [1 2]".into(),
            };
            assert_eq!(parse_edge(edge.sentence().as_str()), Some(edge));
        }

        let missed = WatchViolation {
            watch: 2,
            revision: 7,
            what: "never received k = , watch 1 of this stream x".to_owned(),
        };
        let why = missed.clause().to_string();
        assert_eq!(parse_watch(&why), Some(missed));
        for end in 0..why.find("never").unwrap() {
            assert_eq!(parse_watch(&why[..end]), None);
            assert_eq!(parse_edge(&why[..end]), None);
        }
    }

    #[test]
    fn stored_sentence_and_context_are_split_and_joined_again() {
        let edge = "T1 must precede T1 (real time): it is late.";
        let mut stored = Finding::new("serializable", AnomalyClass::G0, "").to_value();
        stored["sentence"] = format!("A cycle. {edge}").into();
        stored["context"] = "No fault.\n\nWhat happened\none\ntwo\n\nMore".into();
        stored["blocked"] = serde_json::json!([{"operation": 0, "why": edge}]);

        let finding = Finding::from_json(&stored.to_string()).expect("a finding");
        assert_eq!([&finding.sentence, &finding.context], ["A cycle.", "No fault."]);
        assert_eq!(finding.cycle()[0].edge.kind, DependencyKind::RealTime);
        assert_eq!(finding.sentence.first_sentence(), "A cycle");
        assert_eq!(finding.excerpts[0].heading, Heading::Story);
        assert_eq!(finding.excerpts[0].text, "one\ntwo");
        assert_eq!(finding.to_value(), stored);
    }
}
