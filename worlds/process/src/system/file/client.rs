//! The table `[client]`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_workload::Workload;

use super::Spanned;
use super::command::{Words, command};
use super::error::{Mistake, unknown};
use super::{ClientKind, Functions, Nodes};

/// The client through which workloads reach the system.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientTable {
    /// The command that runs a client process, which speaks the client protocol on its standard input and output.
    pub command: Option<Spanned<Words>>,
    /// `"etcd"` selects the built-in client of etcd's API, in place of a `command`.
    pub api: Option<Spanned<String>>,
    /// The nodes to which clients send their requests. Default: `"node"`.
    #[serde(default)]
    pub route: Route,
    /// The share of the operations of built-in workloads that read, between 0 and 1. Default: about half, and 0.03 for
    /// `set`.
    pub read_share: Option<Spanned<f64>>,
    /// The functions that the client implements, by workload.
    #[serde(default)]
    pub functions: BTreeMap<Spanned<String>, Vec<Spanned<String>>>,
}

/// The nodes to which clients send their requests.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Route {
    /// Each client stays with one node, and every node must serve.
    #[default]
    Node,
    /// Only the leader must serve. A client moves to the leader when its node returns error 11 or stops responding.
    Leader,
}

impl ClientTable {
    pub(super) fn read_share(&self) -> Result<Option<f64>, Mistake> {
        let Some(share) = &self.read_share else { return Ok(None) };
        match *share.get_ref() {
            value if value > 0.0 && value < 1.0 => Ok(Some(value)),
            _ => Err((
                share.span(),
                "expected a number above 0 and below 1, such as 0.3".to_owned(),
            )),
        }
    }

    pub(super) fn check(self, span: Range<usize>, nodes: &Nodes) -> Result<ClientKind, Mistake> {
        let is_etcd = self.api.is_some();
        let mut functions = Functions::new();
        // These workloads of etcd's API have no functions to choose from. They compact and delete ranges of keys, and
        // their checks need every change since the store was created, so they do not run on existing nodes.
        let needs_new_store =
            |workload: &Workload| is_etcd && workload.is_for_etcd() && workload.functions().is_empty();
        if let Nodes::Started(_) = nodes {
            let all = Workload::ALL.into_iter().filter(needs_new_store);
            functions.extend(all.map(|workload| (workload, BTreeSet::new())));
        }
        for (name, named) in self.functions {
            let workload = workload_of(&name)?;
            if needs_new_store(&workload) {
                let message = match nodes {
                    Nodes::Started(_) => {
                        format!("{workload} has no functions to list; remove this line and run with `-w {workload}`")
                    }
                    Nodes::Running(_) => {
                        format!("{workload} needs an empty store; use a [node] instead of `endpoints`")
                    }
                };
                return Err((name.span(), message));
            }
            functions.insert(workload, functions_of(workload, &name, named, is_etcd)?);
        }
        match (self.command, self.api) {
            (Some(words), None) => Ok(ClientKind::Command(command(words)?, functions)),
            (None, Some(api)) if self.route == Route::Leader => {
                Err((api.span(), "`route` needs a client `command`; remove it".to_owned()))
            }
            (None, Some(api)) if api.get_ref() == "etcd" => Ok(ClientKind::Etcd(functions)),
            (None, Some(api)) => Err((api.span(), "expected \"etcd\", or a `command` in its place".to_owned())),
            (Some(words), Some(_)) => Err((
                words.span(),
                "the client has both `command` and `api`; remove one".to_owned(),
            )),
            (None, None) => Err((span, "[client] needs a `command`, or `api = \"etcd\"`".to_owned())),
        }
    }
}

/// Checks the functions of a workload: all required ones must be present, and no unknown ones.
fn functions_of(
    workload: Workload,
    at: &Spanned<String>,
    named: Vec<Spanned<String>>,
    is_etcd: bool,
) -> Result<BTreeSet<String>, Mistake> {
    let known = workload.functions();
    if known.is_empty() || is_etcd && !workload.is_for_etcd() {
        return Err((at.span(), format!("{workload} cannot be run with this client")));
    }
    for one in &named {
        if !known.iter().any(|known| known.name == one.get_ref()) {
            let names = known.iter().map(|known| known.name);
            let message = format!("{workload}: {}", unknown("function", one.get_ref(), names));
            return Err((one.span(), message));
        }
    }
    let functions: BTreeSet<String> = named.into_iter().map(Spanned::into_inner).collect();
    let has_acks = functions.contains("receive") || functions.contains("ack");
    if has_acks && functions.contains("dequeue") {
        let message = "`receive` and `ack` replace `dequeue`; remove one or the other";
        return Err((at.span(), message.to_owned()));
    }
    let missing = known.iter().find(|known| {
        let is_required = match known.name {
            "dequeue" => !has_acks,
            "receive" | "ack" => has_acks,
            _ => !known.is_optional,
        };
        is_required && !functions.contains(known.name)
    });
    match missing {
        Some(missing) => Err((
            at.span(),
            format!("{workload} needs the function {:?} too", missing.name),
        )),
        None => Ok(functions),
    }
}

pub(super) fn workload_of(name: &Spanned<String>) -> Result<Workload, Mistake> {
    let parsed = name.get_ref().parse::<Workload>();
    parsed.map_err(|error| (name.span(), error.to_string()))
}
