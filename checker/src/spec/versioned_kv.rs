//! Values with versions under keys, whose changes may have conditions and report results.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `get`, `read` | `{"key":"k"}` | the value, or `{"value":"x","version":3}` |
//! | `put`, `write`, `append`, `add` | `{"key":"k","value":"x"}` | null, or any of the results below |
//! | `cas` | `{"key":"k","expect":"x","value":"y"}` | the same |
//! | `delete` | `{"key":"k"}` | the same |
//!
//! A change with a `version` in its input takes effect only at that version. Its results are `swapped` (false if its
//! condition did not hold), `found`, the `previous` and the `new` value, and the new `version`. A client that
//! chooses that version itself may have it in the input, as `new_version`.
//!
//! Values are compared as text, and an absent one reads as null, `""` or 0. Stores number their versions in many ways, so
//! only two rules apply: a key keeps its version until it changes, and a change of its value gives it a greater number, or
//! another tag. The first operation that names the new version determines it.

use tribunal_history::{Operation, Value};

use super::fields::{describe_with_result, operation_key};
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The value under one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VersionedKv {
    /// Empty if the key is absent.
    value: String,
    version: KnownVersion,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum KnownVersion {
    #[default]
    Any,
    Exactly(Version),
    /// A greater number, or another tag.
    After(Version),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Version {
    Number(i64),
    Tag(String),
}

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Op {
    key: String,
    action: Action,
    expected_value: Option<String>,
    expected_version: Option<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Action {
    Get,
    Put(String),
    Append(String),
    Add(i64),
    Delete,
}

/// The parts of a result that were recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Ret {
    is_rejected: bool,
    found: Option<bool>,
    previous: Option<String>,
    new: Option<String>,
    version: Option<Version>,
}

impl KnownVersion {
    fn admits(&self, version: &Version) -> bool {
        match (self, version) {
            (Self::Any, _) => true,
            (Self::Exactly(known), _) => known == version,
            (Self::After(Version::Number(old)), Version::Number(new)) => new > old,
            (Self::After(old), _) => old != version,
        }
    }

    /// Returns what is known after a write. Some stores keep the version if the value stays the same.
    fn after_write(self, has_changed: bool) -> Self {
        match self {
            Self::Exactly(version) if has_changed => Self::After(version),
            Self::Exactly(Version::Number(number)) => Self::After(Version::Number(number.saturating_sub(1))),
            Self::After(Version::Number(_)) => self,
            // A tag may be a hash of the value, and come back with it.
            _ => Self::Any,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Any => "unknown".to_owned(),
            Self::Exactly(version) => version.to_text(),
            Self::After(version) => format!("newer than {}", version.to_text()),
        }
    }
}

impl Version {
    fn of(value: &Value) -> Option<Self> {
        let text = to_text(value);
        (!text.is_empty()).then(|| text.parse().map_or(Self::Tag(text), Self::Number))
    }

    fn to_text(&self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Tag(tag) => tag.clone(),
        }
    }
}

impl VersionedKv {
    fn holds(&self, text: &str) -> bool {
        self.value == text || self.value.is_empty() && text == "0"
    }

    fn describe_value(&self) -> String {
        match self.value.is_empty() {
            true => "absent".to_owned(),
            false => self.value().to_string(),
        }
    }

    /// Returns why the condition of an operation cannot hold; `None` if it can.
    fn unmet_condition(&self, op: &Op) -> Option<Conflict> {
        if op
            .expected_value
            .as_ref()
            .is_some_and(|expected| self.value != *expected)
        {
            return Some(Conflict::ExpectedValue);
        }
        let version = op.expected_version.as_ref();
        version
            .filter(|version| !self.version.admits(version))
            .map(|_| Conflict::ExpectedVersion)
    }

    fn apply(&mut self, op: &Op) {
        let new = match &op.action {
            Action::Get => return,
            Action::Delete => return *self = Self::default(),
            Action::Put(text) => text.clone(),
            Action::Append(text) => format!("{}{text}", self.value),
            Action::Add(more) => (self
                .value
                .parse::<i128>()
                .unwrap_or(0)
                .saturating_add(i128::from(*more)))
            .to_string(),
        };
        let before = op.expected_version.clone().map(KnownVersion::Exactly);
        self.version = before
            .unwrap_or(std::mem::take(&mut self.version))
            .after_write(new != self.value);
        self.value = new;
    }

    /// Applies an operation, or returns the part of its result that is impossible.
    fn step(&mut self, op: &Op, ret: &Ret) -> Result<(), Conflict> {
        if ret.is_rejected {
            let is_current = |version| matches!(&self.version, KnownVersion::Exactly(known) if known == version);
            let is_met = self.unmet_condition(op).is_none() && op.expected_version.as_ref().is_none_or(is_current);
            return if is_met { Err(Conflict::Rejection) } else { Ok(()) };
        }
        self.unmet_condition(op).map_or(Ok(()), Err)?;
        if ret.found.is_some_and(|found| found == self.value.is_empty()) {
            return Err(Conflict::Found);
        }
        if ret.previous.as_ref().is_some_and(|previous| !self.holds(previous)) {
            return Err(Conflict::Previous);
        }

        self.apply(op);
        if ret.new.as_ref().is_some_and(|new| !self.holds(new)) {
            return Err(Conflict::New);
        }
        if let Some(version) = ret.version.as_ref().filter(|_| op.action != Action::Delete) {
            if !self.version.admits(version) {
                return Err(Conflict::Version);
            }
            self.version = KnownVersion::Exactly(version.clone());
        }
        Ok(())
    }
}

/// The part of an operation that does not fit a state.
enum Conflict {
    ExpectedValue,
    ExpectedVersion,
    Rejection,
    Found,
    Previous,
    New,
    Version,
}

impl Spec for VersionedKv {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        let previous = (op.action == Action::Get).then(|| self.value.clone());
        let is_rejected = self.unmet_condition(op).is_some();
        if !is_rejected {
            self.apply(op);
        }
        Ret {
            is_rejected,
            previous,
            ..Ret::default()
        }
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        self.step(op, ret).is_ok()
    }

    fn partition(op: &Op) -> Option<&str> {
        Some(&op.key)
    }

    // A read that returns a version may determine it, which changes the state.
    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match ret {
            Some(ret) if ret.is_rejected || op.action == Action::Get && ret.version.is_none() => Class::Read(None),
            _ => Class::Opaque,
        }
    }

    fn value(&self) -> Value {
        from_text(&self.value)
    }
}

impl Recorded for VersionedKv {
    const NAME: &'static str = "versioned-kv";
    const SUMMARY: &'static str = "a value under each key, with versions, conditions and the results of changes";

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let input = |name| operation.input.get(name);
        let value = || input("value").map(to_text).unwrap_or_default();
        let action = match operation.function.as_str() {
            "get" | "read" => Action::Get,
            "cas" if input("expect").is_none() => return Err(fields.wrong_input("an input with \"expect\"")),
            "put" | "write" | "cas" => Action::Put(value()),
            "append" => Action::Append(value()),
            "add" => {
                let wrong = || fields.wrong_input("an input with \"value\", an integer");
                Action::Add(fields.value()?.as_int().ok_or_else(wrong)?)
            }
            "delete" => Action::Delete,
            _ => return Err(fields.wrong_function("get, put, append, add, cas or delete")),
        };

        let output = |name| operation.output.get(name);
        let ret = match (&action, &operation.output) {
            (Action::Get, whole) => {
                let is_versioned = matches!(whole, Value::Map(all) if all.len() == 2) && output("version").is_some();
                let value = output("value").filter(|_| is_versioned);
                Ret {
                    previous: Some(to_text(value.unwrap_or(whole))),
                    version: value.and(output("version")).and_then(Version::of),
                    ..Ret::default()
                }
            }
            (_, Value::Null | Value::Map(_)) => Ret {
                is_rejected: output("swapped") == Some(&Value::Bool(false)),
                found: output("found").and_then(Value::as_bool),
                previous: output("previous").map(to_text),
                new: output("new").map(to_text),
                version: output("version").or(input("new_version")).and_then(Version::of),
            },
            _ => return Err(fields.wrong_output("null or a map of results as output")),
        };
        let op = Op {
            key: operation_key(operation).to_owned(),
            expected_value: input("expect").map(to_text).filter(|_| action != Action::Get),
            expected_version: input("version").and_then(Version::of).filter(|_| action != Action::Get),
            action,
        };
        Ok((op, fields.is_done().then_some(ret)))
    }

    fn observes(op: &Op, ret: &Ret) -> bool {
        *ret != Ret::default() || op.expected_value.is_some() || op.expected_version.is_some()
    }

    fn label(operation: &Operation) -> String {
        let conditions = [("expect", "value"), ("version", "version")].map(|(field, name)| {
            let expected = operation.input.get(field);
            expected.map(|expected| format!(" (if the {name} is {expected})"))
        });
        describe_with_result(operation) + &conditions.into_iter().flatten().collect::<String>()
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let mut after = self.clone();
        let conflict = after.step(op, ret).err()?;
        let value = self.describe_value();
        let text = |text: &Option<String>| from_text(text.as_deref().unwrap_or_default());
        let version = |version: &Option<Version>| version.as_ref().map(Version::to_text).unwrap_or_default();
        Some(match conflict {
            Conflict::ExpectedValue => format!(
                "it succeeded, although the value was {value}, not {}",
                text(&op.expected_value)
            ),
            Conflict::ExpectedVersion => format!(
                "it succeeded, although the version was {}, not {}",
                self.version.describe(),
                version(&op.expected_version)
            ),
            Conflict::Rejection => "it was rejected, although its condition held".to_owned(),
            Conflict::Found if self.value.is_empty() => "it found a value, although the key was absent".to_owned(),
            Conflict::Found => format!("it found nothing, although the value was {value}"),
            Conflict::Previous => format!("the value was {value}, not {}", text(&ret.previous)),
            Conflict::New => format!("the new value was {}, not {}", after.describe_value(), text(&ret.new)),
            Conflict::Version => format!(
                "the version was {}, not {}",
                after.version.describe(),
                version(&ret.version)
            ),
        })
    }
}

fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Text(text) | Value::Literal(text) => text.clone(),
        other => other.to_string(),
    }
}

fn from_text(text: &str) -> Value {
    match text.parse::<i64>() {
        _ if text.is_empty() => Value::Null,
        Ok(number) if number.to_string() == text => Value::Int(number),
        _ => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Event, Outcome};

    use super::*;
    use crate::verdict::Options;

    /// Checks operations that follow each other. Each is `function input output`, with both values in JSON.
    fn outcome(operations: &str) -> Outcome {
        let mut events: Vec<Event> = Vec::new();
        for operation in operations.split("; ") {
            let [function, input, output] = operation.split(' ').collect::<Vec<_>>()[..] else {
                panic!("invalid operation {operation}")
            };
            let seq = events.len();
            let head = |seq| format!(r#""seq":{seq},"time_ns":0,"process":0"#);
            let call = format!(
                r#"{{"type":"invoke",{},"node":"n1","function":"{function}","input":{input}}}"#,
                head(seq)
            );
            let end = format!(r#"{{"type":"ok",{},"output":{output}}}"#, head(seq + 1));
            events.extend([call, end].map(|line| serde_json::from_str::<Event>(&line).expect("an event")));
        }
        let verdict = crate::registry::check(VersionedKv::NAME, &events, &Options::default());
        verdict.expect("well formed").outcome
    }

    #[test]
    fn checks_each_condition_and_result() {
        for (template, right, wrong) in [
            (
                r#"put {"value":"a","version":1} null; put {"value":"b","version":?} null"#,
                "7",
                "1",
            ),
            (
                r#"put {"value":"a"} {"version":"t"}; put {"value":"b","version":"?"} null"#,
                "t",
                "u",
            ),
            (
                r#"put {"value":"a"} {"version":3}; get null {"value":"a","version":?}"#,
                "3",
                "4",
            ),
            (
                r#"put {"value":"a"} {"version":3}; put {"value":"b"} {"version":?}"#,
                "9",
                "3",
            ),
            (
                r#"put {"value":"a"} {"version":3}; put {"value":"b","version":?} {"swapped":false}"#,
                "2",
                "3",
            ),
            (
                r#"put {"value":"a"} {"version":3}; ? {"value":"b"} null; put {"value":"c"} {"version":1}"#,
                "delete",
                "put",
            ),
            (
                r#"put {"value":"a"} null; append {"value":"b"} {"previous":"?"}"#,
                "a",
                "",
            ),
            (r#"add {"value":2} {"previous":0}; add {"value":3} {"new":?}"#, "5", "3"),
            (r#"put {"value":"a"} null; delete null {"found":?}"#, "true", "false"),
            (r#"delete null {"found":?}"#, "false", "true"),
            (
                r#"put {"value":1} null; cas {"expect":?,"value":2} {"swapped":true}"#,
                "1",
                "2",
            ),
        ] {
            assert_eq!(outcome(&template.replace('?', right)), Outcome::Pass, "{template}");
            assert_eq!(outcome(&template.replace('?', wrong)), Outcome::Fail, "{template}");
        }
    }
}
