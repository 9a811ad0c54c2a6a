//! The lines of the nodes' logs that belong into a bug report.

use std::collections::BTreeMap;
use std::path::Path;

use tribunal_history::log::{self, LogLine};
use tribunal_history::{NodeId, Report};

use crate::html::log_text::{Level, ShortLine};
pub use crate::html::logs::node_log;
use crate::outage::{add_excerpt, clip_to_one_line};
use crate::words::{moment, plural};

/// The heading of the excerpt from [`add_warnings`].
pub(crate) const WARNINGS: &str = "Warnings and errors that began after the first fault";

const WARNINGS_MAX: usize = 6;
const KINDS_MAX: usize = 10_000;

/// Number of lines at the start of a log in which a server names its version.
const BANNER_LINES_MAX: usize = 200;

/// Phrases of the errors that any kill, pause or partition causes, with only their letters.
const ROUTINE: &str = "connectionrefused connectionreset connectionabort connectionclosed connectionlos connectionerror \
    connectionbroken connectionwasclosed closedconnection closedtheconnection closednetworkconnection connectionfail \
    connectexception toconnect notconnect errorconnecting disconnect brokenpipe socketexception \
    socketclosed closedsocket closedchannel timedout timeout deadline unreachable noroutetohost endofstream eofexception \
    incompleteread interrupted cancel noleader notleader nottheleader unavailable noresponse";

/// Returns true for an error that says only that a node could not be reached in time.
pub fn is_routine(text: &str) -> bool {
    let letters = text
        .replace(|c: char| !c.is_ascii_alphabetic(), "")
        .to_ascii_lowercase();
    ["ECONN", "EPIPE"].iter().any(|code| text.contains(code))
        || ROUTINE.split(' ').any(|phrase| letters.contains(phrase))
}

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

/// Adds the warnings and errors before each of the first `count` findings, errors and rare ones first.
pub fn add_warnings(report: &mut Report, dir: &Path, count: usize) {
    let Some(fault_ns) = report.faults.first().map(|fault| fault.start_ns) else {
        return;
    };

    let mut kinds: BTreeMap<String, (LogLine, Level, u64)> = BTreeMap::new();
    for line in (1..)
        .map(NodeId)
        .take(report.run.nodes)
        .flat_map(|node| node_log(dir, node))
    {
        let short = ShortLine::parse(&line.text);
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

    for finding in report.findings.iter_mut().take(count) {
        let mut lines = Vec::from_iter(kinds.values().filter(|(first, ..)| {
            (fault_ns..=finding.time_ns).contains(&first.time_ns) && !finding.context.contains(&first.text)
        }));
        lines.sort_by_key(|(_, level, times)| (*level != Level::Error, *times));
        lines.truncate(WARNINGS_MAX);
        lines.sort_by_key(|(first, ..)| first.time_ns);

        let lines = lines.iter().map(|(first, _, times)| {
            format!(
                "{}, first on {} at {}: {}",
                plural(*times, "time"),
                first.node,
                moment(first.time_ns),
                first.text
            )
        });
        add_excerpt(finding, WARNINGS, &Vec::from_iter(lines));
    }
}
