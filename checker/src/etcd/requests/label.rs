//! Formats requests and answers in one line, for people.

use std::fmt::{self, Display};

use itertools::Itertools;
use tribunal_history::Value;
use tribunal_history::text::plural;

use super::parse::KvCall;
use crate::explanations::explain::phrase_if_nonzero;
use crate::spec::etcd_kv::{Answer, Compare, Key, Kv, Order, Range, Request, Select, Target, Txn, TxnRet};

/// Maximum number of keys that are shown of a response.
const SHOWN_MAX: usize = 4;

/// Formats a request with its response: `txn(put k1 = 17; get k3 at revision 99)`.
pub(super) fn format_call(function: &str, call: &KvCall) -> String {
    let (txn, ret) = match call {
        KvCall::Keys(txn, ret) => (txn, ret.as_ref().and_then(|ret| ret.txn.as_ref())),
        KvCall::Compact(revision) => return format!("compact revision {revision}"),
        KvCall::Defragment => return "defragment".to_owned(),
    };
    let text = match function {
        "txn" => txn.to_string(),
        _ => txn.then[0].to_string(),
    };
    let Some(ret) = ret else { return text };
    let branch = (!txn.compares.is_empty()).then(|| if ret.succeeded { "then" } else { "else" }.to_owned());
    match branch.into_iter().chain(format_responses(ret)).join("; ") {
        said if said.is_empty() => text,
        said => format!("{text} → {said}"),
    }
}

/// Formats the responses that say anything. The branches of nested transactions are left out.
fn format_responses(ret: &TxnRet) -> Vec<String> {
    let each = ret.answers.iter().flat_map(|answer| match answer {
        Answer::Range { kvs, .. } if !kvs.is_empty() => vec![format_kvs(kvs)],
        Answer::Range { count, .. } => match count {
            None | Some(0) => vec!["nothing".to_owned()],
            Some(count) => vec![plural(count, "key").to_string()],
        },
        Answer::Put { prev: Some(Some(kv)) } => vec![format!(
            "was {}",
            format_unquoted(&kv.value.clone().unwrap_or_default())
        )],
        Answer::Put { .. } => Vec::new(),
        Answer::Delete { deleted, .. } => vec![format!("{deleted} deleted")],
        Answer::Txn(ret) => format_responses(ret),
    });
    each.collect()
}

/// Formats the keys of a response.
fn format_kvs(kvs: &[Kv]) -> String {
    let mut shown = kvs.iter().take(SHOWN_MAX).map(|kv| match &kv.value {
        Some(value) => format!("{} = {}", kv.key, format_unquoted(value)),
        None => kv.key.to_string(),
    });
    shown.join(", ") + &phrase_if_nonzero(kvs.len().saturating_sub(SHOWN_MAX), |n| format!(" and {n} more"))
}

/// Formats a value as it was sent. All values are strings here, so they need no quotes.
fn format_unquoted(value: &Value) -> String {
    value.as_text().map_or_else(|| value.to_string(), str::to_owned)
}

/// Formats a key or a range of keys.
fn format_key_range(first: &Key, end: Option<&Key>) -> String {
    match end.map(Key::as_str) {
        None => first.to_string(),
        Some("\0") => format!("{first} and all later keys"),
        Some(end) => format!("[{first}, {end})"),
    }
}

impl Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "get {}", format_key_range(&self.key, self.end.as_ref()))?;
        if self.revision > 0 {
            write!(f, " at revision {}", self.revision)?;
        }
        if self.limit > 0 {
            write!(f, ", limit {}", self.limit)?;
        }
        f.write_str(if self.count_only { ", count only" } else { "" })?;
        f.write_str(if self.serializable { ", serializable" } else { "" })
    }
}

impl Display for Select {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.range.fmt(f)?;
        let order = match self.order {
            Order::Descend => "descending",
            Order::None | Order::Ascend => "ascending",
        };
        if self.order != Order::None || self.by.is_some() {
            write!(f, ", {order} by {}", self.by.map_or("key", target_name))?;
        }
        let names = ["min mod", "max mod", "min create", "max create"];
        for (name, bound) in names.iter().zip(self.bounds).filter(|(_, bound)| *bound != 0) {
            write!(f, ", {name} revision {bound}")?;
        }
        f.write_str(if self.keys_only { ", keys only" } else { "" })
    }
}

impl Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with_lease = |f: &mut fmt::Formatter<'_>, lease: i64| match lease {
            0 => Ok(()),
            lease => write!(f, " with lease {lease}"),
        };
        match self {
            Self::Range(range) => range.fmt(f),
            Self::Select(select) => select.fmt(f),
            Self::Put { key, value, lease } => {
                write!(f, "put {key} = {}", format_unquoted(value))?;
                with_lease(f, *lease)
            }
            Self::Edit { key, value, lease } => {
                match value {
                    Some(value) => write!(f, "put {key} = {}", format_unquoted(value))?,
                    None => write!(f, "put {key}, keeping its value")?,
                }
                match lease {
                    Some(lease) => with_lease(f, *lease),
                    None => f.write_str(", keeping its lease"),
                }
            }
            Self::Delete { key, end } => write!(f, "delete {}", format_key_range(key, end.as_ref())),
            Self::Txn(txn) => txn.fmt(f),
        }
    }
}

impl Display for Txn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("txn(")?;
        if !self.compares.is_empty() {
            write!(f, "if {} then ", self.compares.iter().format(" and "))?;
        }
        if self.then.is_empty() {
            f.write_str("nothing")?;
        }
        write!(f, "{}", self.then.iter().format("; "))?;
        // Without conditions the else branch is never taken.
        if !self.compares.is_empty() && !self.otherwise.is_empty() {
            write!(f, " else {}", self.otherwise.iter().format("; "))?;
        }
        f.write_str(")")
    }
}

impl Display for Compare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = format_key_range(&self.key, self.key.end.as_ref());
        write!(f, "{} of {keys} {} ", target_name(self.target), self.is.symbol())?;
        match self.value.as_text() {
            Some("") => f.write_str("\"\""),
            _ => format_unquoted(&self.value).fmt(f),
        }
    }
}

fn target_name(target: Target) -> &'static str {
    match target {
        Target::Version => "version",
        Target::Created => "create revision",
        Target::Modified => "mod revision",
        Target::Value => "value",
        Target::Lease => "lease",
    }
}
