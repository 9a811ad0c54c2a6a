//! Meaning of a row's members, by their names.
//!
//! Jepsen's names come first. Other tools use `client`, `op`, `k` or `start_ms`; spelling does not matter, so `Client
//! ID`, `client_id` and `clientId` are the same name. Unknown names are never ignored silently: see [`Unread`].

use std::collections::{BTreeMap, BTreeSet};

use super::edn::{Edn, Position};
use super::reading::{RowError, shortened, wrong};

/// Meaning of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// The client.
    Client,
    /// The function.
    Function,
    /// The type of event: the beginning of an operation, its outcome, or something else altogether.
    Kind,
    /// The outcome.
    Outcome,
    /// The arguments or the result.
    Value,
    /// The arguments.
    Input,
    /// The result.
    Output,
    /// The outcome or the result.
    Result,
    /// The expected value of a compare-and-set.
    Expected,
    Key,
    Index,
    /// Time at which the row was written.
    Time,
    /// Time at which the operation began.
    Begin,
    /// Time at which the operation ended.
    End,
    Node,
    Error,
    /// Data on which no verdict depends.
    Aside,
}

/// The names of each role, the most common first.
const NAMES: [(Role, &str); 15] = [
    (
        Role::Client,
        "process client clientid clientname processid proc p worker workerid thread threadid session sessionid actor user \
         caller connection pid",
    ),
    (
        Role::Function,
        "f fn func function op operation opname optype operationtype action method command cmd verb",
    ),
    (Role::Kind, "type event eventtype kind state phase"),
    (Role::Outcome, "outcome status ok success succeeded"),
    (Role::Value, "value v val data"),
    (
        Role::Input,
        "input arg args argument arguments params payload written wrote new newvalue",
    ),
    (
        Role::Output,
        "output out returned returnvalue ret response reply answer got observed seen",
    ),
    (Role::Result, "result res"),
    (Role::Expected, "expected expect old oldvalue compare previous prev"),
    (
        Role::Key,
        "key k keyname register reg object obj item resource variable var lock queue",
    ),
    (Role::Index, "index idx"),
    (Role::Time, "time t ts timestamp datetime date at when"),
    (
        Role::Node,
        "node nodeid host hostname server replica member endpoint address target",
    ),
    (
        Role::Error,
        "error exception err reason errormessage message msg detail",
    ),
    (
        Role::Aside,
        "duration elapsed latency took rtt attempt attempts retry retries bytes size id opid uuid requestid seq revision \
         version term leader comment note final debug level logger link",
    ),
];

/// Words for the two ends of an operation, alone or followed by one of [`CLOCK`].
const BEGINS: &str = "start started begin began invoke invoked invocation call called sent request";
const ENDS: &str =
    "end ended finish finished complete completed completion return returned stop stopped done response received";

/// Last words in the name of a time.
const CLOCK: [&str; 6] = ["timestamp", "time", "date", "ts", "at", ""];

/// Units at the end of the name of a time, in nanoseconds.
const UNITS: [(&str, Option<i64>); 5] = [
    ("nanoseconds nanos ns", Some(1)),
    ("microseconds micros us", Some(1_000)),
    ("milliseconds millis ms", Some(1_000_000)),
    ("seconds secs sec s", Some(1_000_000_000)),
    ("", None),
];

/// Meaning of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Named {
    pub role: Role,
    /// Position among the names of the role: of two members with the same role the lower one counts.
    pub rank: usize,
    /// Unit of a time in nanoseconds, if the name gives it.
    pub unit_ns: Option<i64>,
}

/// Cache of names, since each of them occurs again in the next row.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeMap<String, Option<Named>>);

impl Names {
    /// Returns the meaning of a name; `None` if it is unknown.
    pub fn of(&mut self, name: &str) -> Option<Named> {
        if let Some(known) = self.0.get(name) {
            return *known;
        }
        let named = named(name);
        if self.0.len() < NAMES_MAX {
            self.0.insert(name.to_owned(), named);
        }
        named
    }
}

/// Most names that are kept.
const NAMES_MAX: usize = 256;

/// Returns the meaning of a name; `None` if it is unknown.
pub(super) fn named(name: &str) -> Option<Named> {
    let plain: String = name
        .chars()
        .filter(|char| char.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect();
    let known = NAMES.iter().find_map(|(role, names)| {
        let rank = names.split(' ').position(|name| name == plain)?;
        Some(Named {
            role: *role,
            rank,
            unit_ns: None,
        })
    });
    known.or_else(|| time_named(&plain))
}

/// Like [`named`], for times, whose names may end with a unit.
fn time_named(plain: &str) -> Option<Named> {
    let units = UNITS
        .iter()
        .flat_map(|(units, ns)| units.split(' ').map(move |unit| (unit, *ns)));
    units.into_iter().find_map(|(unit, unit_ns)| {
        let rest = plain.strip_suffix(unit)?;
        let is = |words: &str| {
            let mut heads = CLOCK.iter().filter_map(|clock| rest.strip_suffix(clock));
            heads.any(|head| !head.is_empty() && words.split(' ').any(|word| word == head))
        };
        let role = match rest {
            "time" | "ts" | "timestamp" | "t" => Role::Time,
            "duration" | "elapsed" | "latency" | "took" | "rtt" => Role::Aside,
            _ if is(BEGINS) => Role::Begin,
            _ if is(ENDS) => Role::End,
            _ => return None,
        };
        Some(Named { role, rank: 0, unit_ns })
    })
}

/// Most distinct values that are counted for a member.
const VALUES_MAX: usize = 256;

/// Members with unknown names.
///
/// One of them may be what an operation lacks: then its row is rejected with the name. If no operation has a key, a
/// member that repeats a few values may be the key, and checking all objects as one would report false violations: that
/// is an error as well. All others are named in a note.
#[derive(Debug, Default)]
pub(super) struct Unread(BTreeMap<String, Seen>);

/// Values of a member where operations begin.
#[derive(Debug)]
struct Seen {
    first: Position,
    values: BTreeSet<String>,
    comes_again: bool,
}

impl Unread {
    /// Records a member of a client's row; `begins` is true if an operation begins there.
    pub fn add(&mut self, at: Position, name: &str, value: &Edn, begins: bool) {
        if !self.0.contains_key(name) && self.0.len() == NAMES_MAX {
            return;
        }
        let seen = self.0.entry(name.to_owned()).or_insert_with(|| Seen {
            first: at,
            values: BTreeSet::new(),
            comes_again: false,
        });
        let is_name = matches!(value, Edn::Int(_) | Edn::Text(_) | Edn::Keyword(_));
        if begins && is_name && seen.values.len() < VALUES_MAX {
            seen.comes_again |= !seen.values.insert(shortened(value));
        }
    }

    /// Returns a note about the members, or an error if no operation `has_keys` and one of them may be the key.
    pub fn finish(self, has_keys: bool) -> Result<Option<String>, RowError> {
        let may_be_key = |(_, seen): &(&String, &Seen)| seen.comes_again && seen.values.len() > 1;
        if !has_keys && let Some((name, seen)) = self.0.iter().find(may_be_key) {
            return wrong(
                seen.first,
                format!(
                    "unknown field {name:?}: rename it to \"key\" if it names the object of the operation, or \
                     remove it if it does not affect the verdict"
                ),
            );
        }
        let names: Vec<String> = self.0.keys().map(|name| format!("{name:?}")).collect();
        Ok((!names.is_empty()).then(|| format!("ignored unknown fields: {}", names.join(", "))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_known_however_it_is_spelled() {
        for (name, role, unit_ns) in [
            ("process", Role::Client, None),
            ("Client ID", Role::Client, None),
            ("clientId", Role::Client, None),
            ("k", Role::Key, None),
            ("v", Role::Value, None),
            ("t", Role::Time, None),
            ("ts", Role::Time, None),
            ("time_ms", Role::Time, Some(1_000_000)),
            ("start", Role::Begin, None),
            ("invoke_ts", Role::Begin, None),
            ("start_time_us", Role::Begin, Some(1_000)),
            ("startedAt", Role::Begin, None),
            ("return_ts", Role::End, None),
            ("end (s)", Role::End, Some(1_000_000_000)),
            ("latency_ms", Role::Aside, Some(1_000_000)),
        ] {
            let found = named(name).map(|named| (named.role, named.unit_ns));
            assert_eq!(found, Some((role, unit_ns)), "{name}");
        }
        for unknown in ["shard", "class", "", "-", "words"] {
            assert_eq!(named(unknown), None, "{unknown}");
        }
    }
}
