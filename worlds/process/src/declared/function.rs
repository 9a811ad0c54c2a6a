//! The functions that a file can declare, and what a response means for each.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex_lite::Regex;
use serde_json::Value;
use tribunal_history::CauseCode;
use tribunal_maelstrom::{Body, ErrorCode};

use super::errors::is_error;
use super::request::RequestTemplate;
use super::rule::{ResponseRule, json_to_text};
use super::template::Arguments;
use super::wire::{Response, Status};

/// What a function returns if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputKind {
    Nothing,
    /// A value, or null.
    Value,
    Count,
    List,
    Id,
    Leader,
}

/// A function of the client protocol.
#[derive(Debug)]
pub(super) struct Signature {
    /// `None` for a probe.
    pub workload: Option<&'static str>,
    pub name: &'static str,
    /// The placeholders that its request must use.
    pub parameters: &'static [&'static str],
    pub output: OutputKind,
}

const fn workload_signature(
    workload: &'static str,
    name: &'static str,
    parameters: &'static [&'static str],
    output: OutputKind,
) -> Signature {
    Signature {
        workload: Some(workload),
        name,
        parameters,
        output,
    }
}

const fn probe_signature(name: &'static str, output: OutputKind) -> Signature {
    Signature {
        workload: None,
        name,
        parameters: &[],
        output,
    }
}

pub(super) const SIGNATURES: &[Signature] = &[
    workload_signature("register", "read", &["key"], OutputKind::Value),
    workload_signature("register", "write", &["key", "value"], OutputKind::Nothing),
    workload_signature("register", "cas", &["key", "from", "to"], OutputKind::Nothing),
    workload_signature("register", "create", &["key", "value"], OutputKind::Nothing),
    workload_signature("register", "remove", &["key"], OutputKind::Nothing),
    workload_signature("set", "add", &["value"], OutputKind::Nothing),
    workload_signature("set", "read", &[], OutputKind::List),
    workload_signature("counter", "add", &[], OutputKind::Nothing),
    workload_signature("counter", "read", &[], OutputKind::Count),
    workload_signature("queue", "enqueue", &["value"], OutputKind::Nothing),
    workload_signature("queue", "dequeue", &[], OutputKind::Value),
    workload_signature("unique-ids", "generate", &[], OutputKind::Id),
    workload_signature("listing", "add", &["value"], OutputKind::Nothing),
    workload_signature("listing", "remove", &["value"], OutputKind::Nothing),
    workload_signature("listing", "list", &[], OutputKind::List),
    probe_signature("leader", OutputKind::Leader),
    probe_signature("ready", OutputKind::Nothing),
];

impl Signature {
    /// Returns true if the function returns stored data, of which there may be none.
    pub(super) fn returns_data(&self) -> bool {
        matches!(self.output, OutputKind::Value | OutputKind::Count | OutputKind::List)
    }

    pub(super) fn allows(&self, kind: RuleKind) -> bool {
        match kind {
            RuleKind::Ok => true,
            RuleKind::Absent => self.returns_data() || matches!(self.name, "cas" | "remove"),
            RuleKind::Mismatch => matches!(self.name, "cas" | "create"),
            RuleKind::Rejected | RuleKind::Redirect => self.workload.is_some(),
        }
    }
}

/// The key of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RuleKind {
    Ok,
    Absent,
    Mismatch,
    Rejected,
    Redirect,
}

impl RuleKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Absent => "absent",
            Self::Mismatch => "mismatch",
            Self::Rejected => "rejected",
            Self::Redirect => "redirect",
        }
    }

    /// Returns true if a rule without a status applies to a response. An error such as "500 leader not found" says
    /// nothing about the data, whatever its words.
    fn applies_to(self, status: Status) -> bool {
        match (self, status) {
            (Self::Rejected | Self::Redirect, _) | (_, Status::Plain | Status::Http(200..=299)) => true,
            (Self::Absent | Self::Mismatch, Status::RespError) => true,
            (_, Status::RespError | Status::Http(_)) => false,
        }
    }
}

/// The reason why a response is indeterminate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum IndeterminateReason {
    #[error("no rule matches")]
    NoRule,
    #[error("no rule matches (without a `status`, `{0}` applies only to 2xx)")]
    NeedsStatus(&'static str),
    #[error(
        "`{0}` needs the body, which may have been cut off (send Content-Length, or give the rule another `status`)"
    )]
    BodyMayBeCut(&'static str),
}

/// A declared function.
#[derive(Debug)]
pub(super) struct DeclaredFunction {
    pub signature: &'static Signature,
    pub request: RequestTemplate,
    /// The first rule that matches decides.
    pub rules: Vec<(RuleKind, ResponseRule)>,
    /// True if values are sent as long text.
    pub has_padding: bool,
}

impl DeclaredFunction {
    /// Returns the kind of the rule that matches a response, and the value that it selects.
    pub(super) fn classify(
        &self,
        response: &Response,
        arguments: &Arguments,
    ) -> Result<(RuleKind, Value), IndeterminateReason> {
        let message = self.without_padding(&response.text);
        let mut unmatched = IndeterminateReason::NoRule;

        for &(kind, ref rule) in &self.rules {
            let text = if kind == RuleKind::Ok {
                &response.text
            } else {
                &*message
            };
            let status = rule.matches_status(response);
            if !status.unwrap_or(kind.applies_to(response.status)) {
                if status.is_none() && kind != RuleKind::Ok && rule.extract_value(text, arguments).is_some() {
                    unmatched = IndeterminateReason::NeedsStatus(kind.name());
                }
                continue;
            }

            let returns_text =
                kind == RuleKind::Ok && !matches!(self.signature.output, OutputKind::Nothing | OutputKind::Leader);
            if response.may_be_cut && (rule.reads_text() || returns_text) {
                return Err(IndeterminateReason::BodyMayBeCut(kind.name()));
            }

            let Some(selected) = rule.extract_value(text, arguments) else {
                continue;
            };
            let value = match (kind, self.signature.output) {
                _ if rule.extracts_value() => selected,
                (RuleKind::Redirect, _) => response.location.as_deref().map_or(selected, Value::from),
                // A rule that selects no name recognizes the response of the leader itself.
                (RuleKind::Ok, OutputKind::Leader) => true.into(),
                _ => selected,
            };
            return Ok((kind, value));
        }
        Err(unmatched)
    }

    /// Returns the cause to record for a response that no rule has decided. A bad reply may hide a wrong value.
    pub(super) fn cause_of_unmatched(&self, response: &Response, reason: IndeterminateReason) -> CauseCode {
        let may_be_cut = matches!(reason, IndeterminateReason::BodyMayBeCut(_));
        match may_be_cut || is_error(response.status, &self.without_padding(&response.text)) {
            true => CauseCode::Unknown,
            false => CauseCode::BadReply,
        }
    }

    /// Removes the random letters of padded values, in which a pattern could find any short word.
    fn without_padding<'a>(&self, text: &'a str) -> Cow<'a, str> {
        static PADDED: LazyLock<Regex> = LazyLock::new(|| Regex::new("([0-9]-)[a-z]+").expect("a valid pattern"));
        if self.has_padding {
            PADDED.replace_all(text, "$1")
        } else {
            text.into()
        }
    }

    /// Translates a classified response into the client protocol.
    pub(super) fn to_reply_body(&self, kind: RuleKind, value: Value, response: &Response) -> Body {
        let error = |code| Body::error(code, response.to_string());
        let value = match (kind, self.signature.name) {
            (RuleKind::Rejected | RuleKind::Redirect, _) => return error(ErrorCode::TEMPORARILY_UNAVAILABLE),
            (RuleKind::Mismatch, "create") => return error(ErrorCode::KEY_ALREADY_EXISTS),
            (RuleKind::Mismatch, _) => return error(ErrorCode::PRECONDITION_FAILED),
            (RuleKind::Absent, "cas") => return error(ErrorCode::KEY_DOES_NOT_EXIST),
            (RuleKind::Absent, _) => Value::Null,
            (RuleKind::Ok, _) => unquote_value(value),
        };

        let success = Body::of_type(&format!("{}_ok", self.signature.name));
        match self.signature.output {
            OutputKind::Nothing => success,
            OutputKind::Count if value.is_null() => success.with("value", 0),
            OutputKind::Value | OutputKind::Count => success.with("value", value),
            OutputKind::List => success.with("value", split_into_elements(value)),
            OutputKind::Id => success.with("id", value),
            OutputKind::Leader => success.with("leader", value),
        }
    }
}

/// Undoes a store's quoting, so that the texts `17` and `"17"` are both the number 17. Other text stays as it is, and
/// the checker reports it as a value that nobody wrote.
pub(super) fn unquote_value(value: Value) -> Value {
    match value.as_str().map(serde_json::from_str::<Value>) {
        // A long ID would lose digits as a float.
        Some(Ok(Value::Number(number))) if !number.is_i64() => value,
        Some(Ok(inner)) => unquote_value(inner),
        _ => value,
    }
}

/// Returns the elements of a JSON array, the keys of an object, or the words of a text.
fn split_into_elements(list: Value) -> Vec<Value> {
    match list {
        Value::Null => Vec::new(),
        Value::Array(items) => items.into_iter().map(unquote_value).collect(),
        Value::Object(entries) => entries.into_iter().map(|(key, _)| unquote_value(key.into())).collect(),
        other => {
            let text = json_to_text(&other);
            let words = text.split(|c: char| c == ',' || c.is_whitespace());
            words
                .filter(|word| !word.is_empty())
                .map(|word| unquote_value(word.into()))
                .collect()
        }
    }
}
