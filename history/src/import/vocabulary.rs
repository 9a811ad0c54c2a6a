//! The usual names of fields, and their roles.
//!
//! Jepsen's names come first. Other tools use `client`, `op`, `k` or `start_ms`; spelling does not matter, so `Client
//! ID`, `client_id` and `clientId` are the same name.

/// The role of a field. A row has at most one value for each role up to [`FieldRole::Node`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FieldRole {
    Client,
    Function,
    Key,
    /// The input or the output, depending on the function.
    Value,
    Input,
    Output,
    /// The outcome or the output.
    Result,
    /// The expected value of a compare-and-set.
    Expected,
    /// The offset that a `send` returned, or that a `poll` requested.
    Offset,
    /// The version that an operation returned.
    Version,
    /// The version that a write requires, or that a read returned.
    ExpectedVersion,
    Index,
    /// The ID of the transaction that the operation is a step of. Only a mapping states it.
    Transaction,
    Node,
    /// A key and a value together, as in Jepsen's independent tests.
    Pair,
    /// The type of the row: an invocation, a completion with its outcome, or something else.
    Type,
    Outcome,
    Error,
    /// A boolean that says something about the outcome, such as `Found`.
    Flag,
    /// The time at which the row was written.
    Time,
    Start,
    End,
    /// The time between the start and the end.
    Duration,
    /// One of the arguments, in their order: the value, or the expected and the new value.
    Argument,
    /// The mark of a final read.
    Final,
    /// Data on which no verdict depends.
    Ignore,
    /// Like [`Self::Expected`], and a null requires a missing key. Only a mapping states it.
    ExpectedOrAbsent,
    /// Like [`Self::Duration`], in seconds. Only a mapping states it.
    DurationSeconds,
}

impl FieldRole {
    pub(crate) const ALL: [Self; 28] = [
        Self::Client,
        Self::Function,
        Self::Key,
        Self::Value,
        Self::Input,
        Self::Output,
        Self::Result,
        Self::Expected,
        Self::Offset,
        Self::Version,
        Self::ExpectedVersion,
        Self::Index,
        Self::Transaction,
        Self::Node,
        Self::Pair,
        Self::Type,
        Self::Outcome,
        Self::Error,
        Self::Flag,
        Self::Time,
        Self::Start,
        Self::End,
        Self::Duration,
        Self::Argument,
        Self::Final,
        Self::Ignore,
        Self::ExpectedOrAbsent,
        Self::DurationSeconds,
    ];

    /// Returns the role that this one refines, or else itself.
    pub(crate) fn base(self) -> Self {
        match self {
            Self::ExpectedOrAbsent => Self::Expected,
            Self::DurationSeconds => Self::Duration,
            other => other,
        }
    }

    /// Returns its name in a mapping.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Function => "function",
            Self::Key => "key",
            Self::Value => "value",
            Self::Input => "input",
            Self::Output => "output",
            Self::Result => "result",
            Self::Expected => "expected",
            Self::Offset => "offset",
            Self::Version => "version",
            Self::ExpectedVersion => "expected-version",
            Self::Index => "index",
            Self::Transaction => "transaction",
            Self::Node => "node",
            Self::Pair => "pair",
            Self::Type => "type",
            Self::Outcome => "outcome",
            Self::Error => "error",
            Self::Flag => "flag",
            Self::Time => "time",
            Self::Start => "start",
            Self::End => "end",
            Self::Duration => "duration",
            Self::Argument => "argument",
            Self::Final => "final",
            Self::Ignore => "ignore",
            Self::ExpectedOrAbsent => "expected-or-absent",
            Self::DurationSeconds => "duration-seconds",
        }
    }

    /// Returns the role of one of Jepsen's own names.
    pub(crate) fn from_jepsen_name(name: &str) -> Option<Self> {
        Some(match name {
            "process" => Self::Client,
            "f" => Self::Function,
            "key" => Self::Key,
            "value" => Self::Value,
            "index" => Self::Index,
            "node" => Self::Node,
            "type" => Self::Type,
            "error" => Self::Error,
            "time" => Self::Time,
            "final?" => Self::Final,
            _ => return None,
        })
    }
}

/// The names of each role, the most common first.
const NAMES: [(FieldRole, &str); 16] = [
    (
        FieldRole::Client,
        "process client clientid clientname processid proc p worker workerid thread threadid session sessionid actor user \
         caller connection pid",
    ),
    (
        FieldRole::Function,
        "f fn func function op operation opname optype operationtype action method command cmd verb",
    ),
    (FieldRole::Type, "type event eventtype kind state phase"),
    (FieldRole::Outcome, "outcome status ok success succeeded"),
    (FieldRole::Value, "value v val data"),
    (
        FieldRole::Input,
        "input arg args argument arguments params payload written wrote new newvalue",
    ),
    (
        FieldRole::Output,
        "output out returned returnvalue ret response reply answer got observed seen",
    ),
    (FieldRole::Result, "result res"),
    (
        FieldRole::Expected,
        "expected expect old oldvalue compare previous prev expectedvalue prevvalue previousvalue ifvalue",
    ),
    (
        FieldRole::Key,
        "key k keyname register reg object obj item resource variable var lock queue",
    ),
    (FieldRole::Argument, "arg1 arg2"),
    (FieldRole::Index, "index idx"),
    (FieldRole::Time, "time t ts timestamp datetime date at when"),
    (
        FieldRole::Node,
        "node nodeid host hostname server replica member endpoint address target",
    ),
    (
        FieldRole::Error,
        "error exception err reason errormessage message msg detail",
    ),
    (
        FieldRole::Ignore,
        "attempt attempts retry retries bytes size id opid uuid requestid seq revision \
         version term leader comment note final isfinal debug level logger link metadata \
         cached retried created existed replaced forwarded redirected replayed",
    ),
];

/// Words for the two ends of an operation, alone or followed by one of [`CLOCK`].
const STARTS: &str = "start started begin began invoke invoked invocation call called sent request";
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
pub(super) struct NameMeaning {
    pub role: FieldRole,
    /// Position among the names of the role: of two fields with the same role, the lower one counts.
    pub rank: usize,
    /// Unit of a time in nanoseconds, if the name gives it.
    pub unit_ns: Option<i64>,
}

/// Returns a name in lowercase, without anything but letters and digits.
pub(super) fn normalize_name(name: &str) -> String {
    let letters = name.chars().filter(|char| char.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

/// Returns the meaning of a name; `None` if it is unknown.
pub(super) fn meaning_of(name: &str) -> Option<NameMeaning> {
    let plain = normalize_name(name);
    let known = NAMES.iter().find_map(|(role, names)| {
        let rank = names.split(' ').position(|name| name == plain)?;
        Some(NameMeaning {
            role: *role,
            rank,
            unit_ns: None,
        })
    });
    known.or_else(|| meaning_of_time(&plain))
}

/// Like [`meaning_of`], for times, whose names may end with a unit.
fn meaning_of_time(plain: &str) -> Option<NameMeaning> {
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
            "time" | "ts" | "timestamp" | "t" => FieldRole::Time,
            "duration" | "dur" | "elapsed" | "elapsedtime" | "latency" | "lat" | "took" | "timetaken" | "rtt" => {
                FieldRole::Duration
            }
            _ if is(STARTS) => FieldRole::Start,
            _ if is(ENDS) => FieldRole::End,
            _ => return None,
        };
        Some(NameMeaning { role, rank: 0, unit_ns })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_field_names_in_any_spelling() {
        for (name, role, unit_ns) in [
            ("process", FieldRole::Client, None),
            ("Client ID", FieldRole::Client, None),
            ("clientId", FieldRole::Client, None),
            ("k", FieldRole::Key, None),
            ("v", FieldRole::Value, None),
            ("t", FieldRole::Time, None),
            ("ts", FieldRole::Time, None),
            ("time_ms", FieldRole::Time, Some(1_000_000)),
            ("start", FieldRole::Start, None),
            ("invoke_ts", FieldRole::Start, None),
            ("start_time_us", FieldRole::Start, Some(1_000)),
            ("startedAt", FieldRole::Start, None),
            ("return_ts", FieldRole::End, None),
            ("end (s)", FieldRole::End, Some(1_000_000_000)),
            ("latency_ms", FieldRole::Duration, Some(1_000_000)),
        ] {
            let found = meaning_of(name).map(|meaning| (meaning.role, meaning.unit_ns));
            assert_eq!(found, Some((role, unit_ns)), "{name}");
        }
        for unknown in ["shard", "class", "", "-", "words"] {
            assert_eq!(meaning_of(unknown), None, "{unknown}");
        }
    }
}
