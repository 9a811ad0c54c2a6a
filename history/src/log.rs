//! Log lines of nodes, on the clock of the history.
//!
//! Next to the log of each node is a stamped copy. Each of its lines starts with the time at which Tribunal read the
//! line, in seconds since the start of the run, so `sort -n nodes/*/log.stamped` merges the logs of a cluster:
//!
//! ```text
//! 8.633412 +switch-master primary 127.0.0.2 6379 127.0.0.3 6379
//! ```

use std::fmt;

use crate::NodeId;

/// The suffix that turns the name of a log into the name of its stamped copy.
pub const STAMPED_SUFFIX: &str = ".stamped";

/// Maximum length of a line in a stamped copy. The rest of a longer line is only in the log.
pub const LINE_BYTES_MAX: usize = 8 << 10;

/// Maximum length of the result of [`kind`], in characters.
const KIND_CHARS_MAX: usize = 200;

/// Words of timestamps that contain no digit.
const CALENDAR: [&str; 19] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Mon", "Tue", "Wed", "Thu",
    "Fri", "Sat", "Sun",
];

/// Lowercase texts that mark a line as a report of a problem.
const PROBLEM_MARKS: [&str; 31] = [
    "error",
    "fatal",
    "panic",
    "exception",
    "caused by",
    "fail",
    "abort",
    "denied",
    "assert",
    "corrupt",
    "crashed",
    "critical",
    "mismatch",
    "violat",
    "severe",
    "[err]",
    " err ",
    "[emerg]",
    "cannot",
    "can't",
    "could not",
    "unable",
    "invalid",
    "unknown",
    "unrecognized",
    "not found",
    "no such",
    "already in use",
    "hint:",
    "\"s\":\"f\"",
    "\"s\":\"e\"",
];

/// Phrases of the errors that any kill, pause or partition causes, with only their letters.
const ROUTINE: &str = "connectionrefused connectionreset connectionabort connectionclosed connectionlos connectionerror \
    connectionbroken connectionwasclosed closedconnection closedtheconnection closednetworkconnection connectionfail \
    connectexception toconnect notconnect errorconnecting disconnect brokenpipe socketexception \
    socketclosed closedsocket closedchannel timedout timeout deadline unreachable noroutetohost endofstream eofexception \
    incompleteread interrupted cancel noleader notleader nottheleader unavailable noresponse";

/// A line that a node logged. Its `Display` form is the line in a stamped copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogLine {
    /// The node that logged it.
    pub node: NodeId,
    /// The time at which it was read, since the start of the run.
    pub time_ns: u64,
    /// The line without its line ending. It comes from the system under test and may contain anything.
    pub text: String,
}

impl LogLine {
    /// Creates a line.
    pub fn new(node: NodeId, time_ns: u64, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { node, time_ns, text }
    }

    /// Parses a line of the stamped copy of a node's log. Returns `None` if it has no stamp.
    pub fn parse(node: NodeId, stamped: &str) -> Option<Self> {
        let (stamp, text) = stamped.split_once(' ')?;
        let (seconds, micros) = stamp.split_once('.').filter(|(_, micros)| micros.len() == 6)?;
        let time_ns = seconds.parse::<u64>().ok()?.checked_mul(1_000_000_000)?;
        let time_ns = time_ns.checked_add(micros.parse::<u64>().ok()? * 1_000)?;
        Some(Self::new(node, time_ns, text))
    }
}

impl fmt::Display for LogLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.time_ns / 1_000;
        write!(
            formatter,
            "{}.{:06} {}",
            micros / 1_000_000,
            micros % 1_000_000,
            self.text
        )
    }
}

/// Returns the node whose log is the file `name`, which is relative to the run directory.
pub fn node_of(name: &str) -> Option<NodeId> {
    let of_cluster = name.strip_circumfix("nodes/", "/log");
    let of_maelstrom = || name.strip_circumfix("node-logs/", ".log");
    of_cluster.or_else(of_maelstrom)?.parse().ok()
}

/// Reduces a line to its kind, which is the same for lines that one statement logged, in any run and on any node.
///
/// Numbers, ids, addresses and timestamps become `#`. Of a line in JSON, only the message is kept.
///
/// ```
/// use tribunal_history::log::kind;
///
/// assert_eq!(kind("8e9e05c52164694d became leader at term 3"), "# became leader at term #");
/// ```
pub fn kind(line: &str) -> String {
    let message = json_message(line);
    let mut rest = message.as_deref().unwrap_or(line).trim();
    let mut kind = String::new();
    // The length of `kind` after its last `#`, if only separators have followed.
    let mut number_end = None;
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len());
        let (token, after) = rest.split_at(word.max(first.len_utf8()));
        rest = after;
        if word > 0 && is_variable_token(token) {
            // A timestamp, an address or a list of numbers is one value.
            match number_end {
                Some(end) => kind.truncate(end),
                None => kind.push('#'),
            }
            number_end = Some(kind.len());
        } else if first.is_whitespace() {
            kind.extend((!kind.ends_with(' ')).then_some(' '));
        } else {
            number_end = number_end.filter(|_| ".,:/-+".contains(first));
            kind.push_str(token);
        }
    }
    kind.chars().take(KIND_CHARS_MAX).collect()
}

fn is_variable_token(word: &str) -> bool {
    let is_hexadecimal = word.len() >= 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hexadecimal || word.bytes().any(|byte| byte.is_ascii_digit()) || CALENDAR.contains(&word)
}

fn json_message(line: &str) -> Option<String> {
    let fields: serde_json::Value = line.starts_with('{').then(|| serde_json::from_str(line).ok())??;
    let message = fields.get("msg").or_else(|| fields.get("message"));
    let message = message.or_else(|| fields.get("fields")?.get("message"));
    message?.as_str().map(str::to_owned)
}

/// Returns true for an error that says only that a node could not be reached in time.
pub fn is_routine(text: &str) -> bool {
    let letters = text
        .replace(|c: char| !c.is_ascii_alphabetic(), "")
        .to_ascii_lowercase();
    ["ECONN", "EPIPE"].iter().any(|code| text.contains(code))
        || ROUTINE.split(' ').any(|phrase| letters.contains(phrase))
}

/// Returns true if a line of a log looks like the report of a problem.
pub fn is_problem(line: &str) -> bool {
    // The format of glog begins with the level and the date, as in `F0102`.
    let date = line.strip_prefix(['E', 'F']).and_then(|rest| rest.split_once(' '));
    let has_level = date.is_some_and(|(date, _)| date.len() >= 4 && date.bytes().all(|byte| byte.is_ascii_digit()));

    // Stack frames name exceptions and panics too.
    let line = line.to_ascii_lowercase();
    let is_frame = line.starts_with([' ', '\t']) && (line.contains('(') || line.contains(", line "));
    let is_reported = |mark: &&str| {
        let mut places = line.match_indices(mark);
        places.any(|(index, _)| !is_count_of_zero(&line[..index], &line[index + mark.len()..]))
    };
    has_level || !is_frame && PROBLEM_MARKS.iter().any(is_reported)
}

/// Returns true if the text around a word makes it a statistic such as `0 errors` or `failures=0`.
fn is_count_of_zero(before: &str, after: &str) -> bool {
    let value = after.trim_start_matches(char::is_alphabetic).strip_prefix([':', '=']);
    let value = value.and_then(|rest| rest.trim_start().split([' ', ',', ')']).next());
    before == "0 " || before.ends_with(", 0 ") || before.ends_with(": 0 ") || value == Some("0")
}
