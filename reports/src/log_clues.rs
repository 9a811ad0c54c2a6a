//! The lines of the nodes' logs that belong into a bug report.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use tribunal_history::finding::Heading;
pub use tribunal_history::log::is_routine;
use tribunal_history::log::{self, LogLine};
use tribunal_history::{Finding, NodeId};

use crate::html::log_text::{Level, ShortLine};
use crate::html::logs::NEW_LEADER;
pub use crate::html::logs::node_log;
use crate::outage::clip_to_one_line;
use crate::words::{grouped, moment, plural};

const WARNINGS_MAX: usize = 6;
const KINDS_MAX: usize = 10_000;

/// Number of lines at the start of a log in which a server names its version.
const BANNER_LINES_MAX: usize = 200;

/// Returns the line in which the first node names its version, if it does.
pub fn version_line(dir: &Path) -> Option<String> {
    let has_version = |line: &String| {
        let lower = line.to_lowercase();
        let after = lower
            .split("version")
            .skip(1)
            .map(|rest| rest.trim_start_matches([' ', ':', '=', '"', 'v']));
        after
            .filter_map(|rest| rest.split_once('.'))
            .any(|(major, _)| major.parse::<u32>().is_ok())
    };
    let mut lines = node_log(dir, NodeId(1))
        .take(BANNER_LINES_MAX)
        .map(|line| clip_to_one_line(&ShortLine::parse(&line.text).text));
    lines.find(has_version)
}

/// The beginnings of the words in lines about an election, or about the repair of a log after one.
const ELECTION_WORDS: [&str; 16] = [
    "leader", "leads", "leading", "elect", "vot", "prevot", "candida", "campaign", "ballot", "promis", "master",
    "primary", "failover", "stepp", "truncat", "install",
];

/// Returns the lines of a node's log within a period that concern an election, without their timestamps.
pub fn election_lines(dir: &Path, node: NodeId, period_ns: RangeInclusive<u64>) -> impl Iterator<Item = LogLine> {
    let end_ns = *period_ns.end();
    let lines = node_log(dir, node).take_while(move |line| line.time_ns <= end_ns);
    lines
        .filter(move |line| period_ns.contains(&line.time_ns))
        .filter_map(move |line| {
            let short = ShortLine::parse(&line.text);
            let message = short.message().to_lowercase();
            let mut words = message.split(|c: char| !c.is_alphabetic());
            let is_election =
                words.any(|word| word == "term" || ELECTION_WORDS.iter().any(|start| word.starts_with(start)));
            is_election.then(|| LogLine::new(node, line.time_ns, clip_to_one_line(&short.text)))
        })
}

/// Returns true if a line of a log reports a new leader.
pub fn announces_leader(text: &str) -> bool {
    let text = text.to_lowercase();
    NEW_LEADER.iter().any(|phrase| text.contains(phrase))
}

/// The warnings and errors in the logs of a run: for each kind its first line, its level and its count.
#[derive(Debug, Default)]
pub struct Warnings {
    kinds: BTreeMap<String, (LogLine, Level, u64)>,
    first_fault_ns: u64,
    /// The number of all of them since the first fault, including routine ones.
    total: u64,
}

impl Warnings {
    /// Reads the logs of so many nodes.
    pub fn read(dir: &Path, nodes: usize, first_fault_ns: u64) -> Self {
        let mut kinds = BTreeMap::new();
        let mut total = 0;
        for line in (1..).map(NodeId).take(nodes).flat_map(|node| node_log(dir, node)) {
            let short = ShortLine::parse(&line.text);
            total += u64::from(short.level != Level::Other && line.time_ns >= first_fault_ns);
            if short.level == Level::Other || kinds.len() == KINDS_MAX || is_routine(&short.text) {
                continue;
            }

            let shown = LogLine::new(line.node, line.time_ns, clip_to_one_line(&short.text));
            let (first, _, times) = kinds
                .entry(log::kind(short.message()))
                .or_insert((shown.clone(), short.level, 0));
            *times += 1;
            if shown.time_ns < first.time_ns {
                *first = shown;
            }
        }
        Self {
            kinds,
            first_fault_ns,
            total,
        }
    }

    /// Adds those before a finding that it does not quote yet, errors and rare ones first, and counts the rest.
    pub fn add_to(&self, finding: &mut Finding) {
        let quoted = finding.full_context();
        let mut lines = Vec::from_iter(self.kinds.values().filter(|(first, ..)| {
            (self.first_fault_ns..=finding.time_ns).contains(&first.time_ns) && !quoted.contains(&first.text)
        }));
        lines.sort_by_key(|(_, level, times)| (*level != Level::Error, *times));
        lines.truncate(WARNINGS_MAX);
        lines.sort_by_key(|(first, ..)| first.time_ns);

        let listed: u64 = lines.iter().map(|(.., times)| times).sum();
        let rest = (listed > 0 && listed < self.total).then(|| {
            format!(
                "The logs have {} more since the first fault.",
                grouped(self.total - listed)
            )
        });
        let lines = lines.iter().map(|(first, _, times)| {
            format!(
                "{}, first on {} at {}: {}",
                plural(*times, "time"),
                first.node,
                moment(first.time_ns),
                first.text
            )
        });
        finding.add_excerpt(Heading::Warnings, &Vec::from_iter(lines.chain(rest)));
    }
}
