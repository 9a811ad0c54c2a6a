//! Clients that a system file declares, with a request template and response rules for each function.
//!
//! ```toml
//! [client]
//! api = "http"
//! register.read = { send = "GET /keys/{key}", ok = 200, absent = 404 }
//! register.write = { send = "PUT /keys/{key}", body = "{value}", ok = 204 }
//! ```
//!
//! A wrong definite result would cause a false violation, so the client assumes nothing. An operation succeeded or
//! failed only if a rule says so, or if its request was never sent. Everything else is indeterminate. A request is sent
//! a second time only after a `redirect`, which the file declares to have no effect.

mod advice;
mod client;
mod errors;
mod function;
mod http;
mod redirect;
mod request;
mod resp;
mod rule;
mod status;
mod table;
mod template;
#[cfg(test)]
mod tests;
mod value;
mod versions;
mod wire;

use std::collections::BTreeSet;

use regex_lite::Regex;
use tribunal_clients::net::TlsOptions;

pub(crate) use self::client::{DeclaredClient, DeclaredCluster, NodeEndpoint};
use self::function::DeclaredFunction;
pub(crate) use self::request::Headers;
use self::request::RequestTemplate;
pub(crate) use self::rule::RuleValue;
use self::status::FieldRules;
pub(crate) use self::status::{StatusRequest, StatusTable};
pub(crate) use self::table::{RequestTable, RequestTables, TlsTable};
use self::template::TextTemplate;

/// The protocol of a declared client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    /// Redis' protocol.
    Resp,
    /// One line of text in each direction.
    Line,
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Http, Self::Resp, Self::Line];

    /// Returns the value of `api`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Resp => "resp",
            Self::Line => "line",
        }
    }
}

/// The checked declaration of a client.
#[derive(Debug)]
pub(crate) struct ClientDeclaration {
    pub(crate) protocol: Protocol,
    functions: Vec<DeclaredFunction>,
    status_fields: FieldRules,
    tls: Option<TlsOptions>,
    /// The name in the nodes' certificates, unless it is their address.
    server_name: Option<TextTemplate>,
    /// The store's own name for a node.
    node_id: Option<TextTemplate>,
    /// Matches the lines that are not responses.
    ignore: Option<Regex>,
    /// The commands with which each connection begins.
    on_connect: Vec<RequestTemplate>,
}

impl ClientDeclaration {
    /// Returns the names of a workload's functions. Without a workload, returns those of the probes.
    pub(crate) fn function_names(&self, workload: Option<&str>) -> BTreeSet<String> {
        let signatures = self.functions.iter().map(|function| function.signature);
        let own = signatures.filter(|signature| signature.workload == workload);
        own.map(|signature| signature.name.to_owned()).collect()
    }

    /// Returns true if a compare-and-set needs the version from an earlier read.
    pub(crate) fn has_versions(&self) -> bool {
        self.functions.iter().any(|function| function.sends_version)
    }

    /// Returns a function of a workload. Without a workload, returns the first one with this name.
    fn find_function(&self, workload: Option<&str>, name: &str) -> Option<&DeclaredFunction> {
        self.functions.iter().find(|function| {
            let signature = function.signature;
            signature.name == name && (workload.is_none() || workload == signature.workload)
        })
    }
}
