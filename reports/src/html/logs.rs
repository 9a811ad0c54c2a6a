//! The log lines of the page: which of them fit, and which are worth a look first.
//!
//! A line is worth a look if its [kind](log::kind) is rare in the run and it was logged close to a finding. Rarity is
//! counted in seconds of the run, not in lines, because all nodes log one event at once and often several times.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::ops::RangeInclusive;
use std::path::Path;

use tribunal_history::log::{self, LINE_BYTES_MAX, LogLine, STAMPED_SUFFIX};
use tribunal_history::{NodeId, Report, file};

use super::log_text::{Level, ShortLine};

const SECOND_NS: u64 = 1_000_000_000;

/// Maximum size of the lines on a page, before compression.
const BYTES_MAX: usize = 3 << 20;

/// Size that a line takes on the page in addition to its text.
const LINE_OVERHEAD_BYTES: usize = 40;

/// Maximum number of kinds that are counted. Further kinds are treated as common.
const KINDS_MAX: usize = 50_000;

/// A kind is common if it was logged in more than a quarter of the run's seconds, within these bounds.
const COMMON_SECONDS: RangeInclusive<u64> = 5..=60;

/// Minimum weight of a notable line, divided by the square root of the number of seconds with its kind.
const INTEREST_MIN: f64 = 0.55;

/// Maximum distance between a notable line and a finding.
const NEAR_NS: u64 = 3 * SECOND_NS;

/// Words with which systems name their leader.
const LEADER_WORDS: [&str; 5] = ["leader", "master", "primary", "election", "failover"];

/// Phrases with which well-known systems report a new leader.
pub(crate) const NEW_LEADER: [&str; 8] = [
    "became leader",
    "elected leader",
    "new leader",
    "leads in term",
    "leading -",
    "switch-master",
    "promoted self",
    "transition to primary",
];

/// A line that is on the page.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShownLogLine {
    pub time_ns: u64,
    pub node: NodeId,
    /// Its position in the node's log, from 0.
    pub number: u64,
    pub text: String,
    /// Index of its kind, if that was counted.
    kind: Option<usize>,
}

/// The logs of all nodes, as far as they fit on the page.
#[derive(Default)]
pub(crate) struct Logs {
    /// The lines, in order of time.
    pub lines: Vec<ShownLogLine>,
    /// Number of lines in the files.
    pub total: u64,
    /// For each kind, the seconds of the run in which it was logged. Counting stops once a kind is common.
    seconds: Vec<BTreeSet<u64>>,
    common_seconds: usize,
    /// The kinds that announce a new leader. They are notable even in a run with many elections.
    announcements: BTreeSet<usize>,
}

impl Logs {
    /// Reads the stamped logs in a run directory, in bounded memory. If they are too long, the lines that are closest
    /// to `findings_ns` and to faults are kept. A log that cannot be read is left out.
    pub(crate) fn read(dir: &Path, report: &Report, findings_ns: &[u64]) -> Self {
        let quarter = report.run.duration_ns / SECOND_NS / 4;
        let mut logs = Self {
            common_seconds: quarter.clamp(*COMMON_SECONDS.start(), *COMMON_SECONDS.end()) as usize,
            ..Self::default()
        };
        let faults = report.faults.iter();
        let faults_ns = faults.flat_map(|fault| [fault.start_ns, fault.stop_ns.unwrap_or(fault.start_ns)]);
        let faults_ns = SortedTimes::new(faults_ns.chain([0]));
        let findings_ns = SortedTimes::new(findings_ns.iter().copied());
        let mut kinds = BTreeMap::new();
        let mut kept = BinaryHeap::new();
        let mut bytes = 0;
        let names: BTreeSet<&String> = report.files.iter().collect();
        for (node, reader) in names.into_iter().filter_map(|name| open_node_log(dir, name)) {
            for (number, line) in (0..).zip(read_log_lines(node, reader)) {
                logs.total += 1;
                // Only findings need kinds, and they take most of the time here.
                let kind = (!report.findings.is_empty()).then(|| logs.count_line(&mut kinds, &line));
                let is_new = kind.flatten().is_some_and(|(_, is_new)| is_new);
                let to_finding = findings_ns.distance_to_nearest(line.time_ns);
                let distance = match is_new && to_finding <= NEAR_NS {
                    true => 0,
                    false => (to_finding / 4).min(faults_ns.distance_to_nearest(line.time_ns)),
                };
                bytes += line.text.len() + LINE_OVERHEAD_BYTES;
                let line = ShownLogLine {
                    time_ns: line.time_ns,
                    node,
                    number,
                    text: line.text,
                    kind: kind.flatten().map(|(kind, _)| kind),
                };
                kept.push((distance, line));
                while bytes > BYTES_MAX
                    && let Some((_, farthest)) = kept.pop()
                {
                    bytes -= farthest.text.len() + LINE_OVERHEAD_BYTES;
                }
            }
        }
        logs.lines = kept.into_iter().map(|(_, line)| line).collect();
        logs.lines.sort();
        logs
    }

    /// Counts a line. Returns the index of its kind, and whether the line may turn out to be notable.
    fn count_line(&mut self, kinds: &mut BTreeMap<String, usize>, line: &LogLine) -> Option<(usize, bool)> {
        let kind = log::kind(&line.text);
        if kinds.len() == KINDS_MAX && !kinds.contains_key(&kind) {
            return None;
        }
        let index = *kinds.entry(kind).or_insert_with_key(|kind| {
            let index = self.seconds.len();
            let kind = kind.to_lowercase();
            self.seconds.push(BTreeSet::new());
            if NEW_LEADER.iter().any(|phrase| kind.contains(phrase)) {
                self.announcements.insert(index);
            }
            index
        });
        let seconds = &mut self.seconds[index];
        let is_new = seconds.len() <= self.common_seconds && seconds.insert(line.time_ns / SECOND_NS);
        Some((index, is_new || self.announcements.contains(&index)))
    }

    /// Returns the indexes of the rare lines near `moments_ns` and within `period_ns`, one of each kind, the most
    /// notable first.
    pub(crate) fn notable_line_indexes(
        &self,
        moments_ns: &[u64],
        period_ns: &RangeInclusive<u64>,
        ready_ns: u64,
    ) -> Vec<usize> {
        // Each restart repeats the warnings of the first start, which was over at `ready_ns`.
        let of_start = self.lines.iter().take_while(|line| line.time_ns < ready_ns);
        let of_start = BTreeSet::from_iter(of_start.filter_map(|line| line.kind));
        let moments = SortedTimes::new(moments_ns.iter().copied());
        let mut best: BTreeMap<usize, (f64, usize)> = BTreeMap::new();
        for (index, line) in self.lines.iter().enumerate() {
            let (Some(kind), distance) = (line.kind, moments.distance_to_nearest(line.time_ns)) else {
                continue;
            };
            let seconds = self.seconds[kind].len();
            let is_common =
                (seconds > self.common_seconds || of_start.contains(&kind)) && !self.announcements.contains(&kind);
            if is_common || distance > NEAR_NS || !period_ns.contains(&line.time_ns) {
                continue;
            }
            let interest = line_importance(&line.text) / (seconds as f64).sqrt();
            if interest < INTEREST_MIN {
                continue;
            }
            let score = interest / (0.5 + distance as f64 / 1e9);
            let best = best.entry(kind).or_insert((score, index));
            if score > best.0 {
                *best = (score, index);
            }
        }
        let mut best: Vec<_> = best.into_values().collect();
        best.sort_by(|one, other| other.0.total_cmp(&one.0).then(one.1.cmp(&other.1)));
        best.into_iter().map(|(_, index)| index).collect()
    }
}

/// Returns how much a line counts, whatever its rarity: errors and changes of leader count more.
fn line_importance(line: &str) -> f64 {
    let readable = ShortLine::parse(line);
    let message = readable.message().to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| message.contains(word));
    match readable.level {
        _ if !message.contains(char::is_alphabetic) => 0.0,
        _ if has(&NEW_LEADER) => 20.0,
        Level::Error => 6.0,
        _ if has(&LEADER_WORDS) => 2.0,
        Level::Warning => 1.5,
        Level::Other => 1.0,
    }
}

/// Returns the lines of a node's log in a run directory, or none if it cannot be read.
pub fn node_log(dir: &Path, node: NodeId) -> impl Iterator<Item = LogLine> + use<> {
    let log = open_node_log(dir, &format!("nodes/{node}/log{STAMPED_SUFFIX}"));
    log.into_iter().flat_map(|(node, reader)| read_log_lines(node, reader))
}

/// Opens the file `name` if it is the stamped log of a node.
fn open_node_log(dir: &Path, name: &str) -> Option<(NodeId, BufReader<File>)> {
    let node = log::node_of(name.strip_suffix(STAMPED_SUFFIX)?)?;
    let path = file::within(dir, name).ok()??;
    Some((node, BufReader::new(File::open(path).ok()?)))
}

fn read_log_lines(node: NodeId, mut reader: BufReader<File>) -> impl Iterator<Item = LogLine> {
    let next = move || {
        let mut bytes = Vec::new();
        let mut line = (&mut reader).take(LINE_BYTES_MAX as u64);
        line.read_until(b'\n', &mut bytes).ok().filter(|read| *read > 0)?;
        if bytes.pop_if(|byte| *byte == b'\n').is_none() {
            reader.skip_until(b'\n').ok()?;
        }
        Some(LogLine::parse(node, &String::from_utf8_lossy(&bytes)))
    };
    std::iter::from_fn(next).flatten()
}

/// Points in time, sorted.
struct SortedTimes(Vec<u64>);

impl SortedTimes {
    fn new(times_ns: impl Iterator<Item = u64>) -> Self {
        let mut times_ns: Vec<u64> = times_ns.collect();
        times_ns.sort_unstable();
        Self(times_ns)
    }

    /// Returns the distance to the nearest one.
    fn distance_to_nearest(&self, time_ns: u64) -> u64 {
        let next = self.0.partition_point(|moment| *moment < time_ns);
        let around = self.0.iter().skip(next.saturating_sub(1)).take(2);
        around.map(|moment| moment.abs_diff(time_ns)).min().unwrap_or(u64::MAX)
    }
}
