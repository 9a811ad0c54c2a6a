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
    let of_cluster = name.strip_prefix("nodes/").and_then(|rest| rest.strip_suffix("/log"));
    let of_maelstrom = || name.strip_prefix("node-logs/")?.strip_suffix(".log");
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
