//! Checks the keys of `[client]` that declare a client.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_clients::net::{TlsOptions, Verification};

use super::function::{
    ADD_MEMBER, DeclaredFunction, LIST_MEMBERS, OutputKind, REMOVE_MEMBER, RuleKind, SIGNATURES, Signature,
};
use super::request::{Headers, RequestTemplate};
use super::rule::{ResponseRule, RuleValue, compile_pattern};
use super::status::FieldRules;
use super::template::{DERIVED_PLACEHOLDERS, MEMBER_PLACEHOLDERS, NODE_PLACEHOLDERS, TextTemplate};
use super::{ClientDeclaration, Protocol};
use crate::system::file::Spanned;
use crate::system::file::client::ClientTable;
use crate::system::file::error::{SpannedError, unknown_name_message};

/// The requests of a workload, by function.
pub(crate) type RequestTables = BTreeMap<Spanned<String>, RequestTable>;

/// A request, and the rules for its responses.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestTable {
    /// The method and path, the Redis command, or the line.
    send: Spanned<String>,
    /// The body of an HTTP request.
    body: Option<Spanned<String>>,
    /// Further HTTP headers for this request.
    #[serde(default)]
    headers: Headers,
    /// The request succeeded. This rule also selects the returned value. It is required, except for `holds`, the list of members, and reads with `resp`.
    ok: Option<Spanned<RuleValue>>,
    /// The key has no value, or the collection is empty.
    absent: Option<Spanned<RuleValue>>,
    /// A `cas` found another value or version, or a `create` found the key. If the request can also fail spuriously with this
    /// response, use `rejected` instead.
    mismatch: Option<Spanned<RuleValue>>,
    /// The request had no effect, and never will.
    rejected: Option<Spanned<RuleValue>>,
    /// In `register.read`, selects the version of the value, which `register.cas` sends as `{version}`.
    version: Option<Spanned<RuleValue>>,
}

/// Declared requests in place of the commands of `[membership]`. They go to another member, and have the placeholders of the
/// node that changes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MemberRequests {
    /// Adds the node to the cluster.
    add: Option<RequestTable>,
    /// Removes the node from the cluster.
    remove: Option<RequestTable>,
    /// Returns the members.
    list: Option<RequestTable>,
}

/// The TLS settings of a declared client.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TlsTable {
    /// A PEM file with the trusted certificates. Default: those of this machine.
    ca: Option<String>,
    /// A PEM file with the client's certificate.
    cert: Option<String>,
    /// A PEM file with the client's key. Default: `cert`.
    key: Option<Spanned<String>>,
    /// The name in the nodes' certificates. Default: `{host}`.
    server_name: Option<Spanned<String>>,
    /// Whether to verify the nodes' certificates. Default: true.
    verify: Option<bool>,
}

impl ClientDeclaration {
    /// Returns the client that a table declares, or `None` if it names another kind of client.
    pub(crate) fn parse(table: &mut ClientTable, directory: &Path) -> Result<Option<Self>, SpannedError> {
        let protocol = table.api.as_ref().and_then(|api| {
            let protocol = Protocol::ALL
                .into_iter()
                .find(|protocol| protocol.name() == api.get_ref())?;
            Some((protocol, api.span()))
        });
        let Some((protocol, span)) = protocol else {
            reject_if_present(
                table.first_declared_key(),
                "this key needs api = \"http\", \"resp\" or \"line\"; set that, or remove the key",
            )?;
            return Ok(None);
        };

        table.reject_keys_of_other_clients(protocol)?;
        if protocol == Protocol::Resp {
            table.add_get_and_set(&span);
        }
        let functions = table.declared_functions(protocol)?;
        if functions.iter().all(|function| function.signature.workload.is_none()) {
            let message =
                "this `api` needs requests; add `register.read` and `register.write`, as `tribunal init --api` does";
            return Err((span, message.to_owned()));
        }

        table.check_versions()?;

        let on_connect = table
            .on_connect
            .iter()
            .map(|command| RequestTemplate::parse_resp(command, &NODE_PLACEHOLDERS));
        let of_node = |text: &Spanned<String>| TextTemplate::parse(text.get_ref(), text.span(), &NODE_PLACEHOLDERS);
        let tls = table.tls.as_ref().map(Spanned::get_ref);
        Ok(Some(Self {
            protocol,
            functions,
            status_fields: match &table.status {
                Some(status) => FieldRules::parse(status, protocol)?,
                None => FieldRules::default(),
            },
            on_connect: on_connect.collect::<Result<_, _>>()?,
            tls: tls.map(|tls| tls.to_tls_options(directory)).transpose()?,
            server_name: tls.and_then(|tls| tls.server_name.as_ref()).map(of_node).transpose()?,
            node_id: table.node_id.as_ref().map(of_node).transpose()?,
            ignore: table
                .ignore
                .as_ref()
                .map(|text| compile_pattern(text.get_ref(), text.span()))
                .transpose()?,
        }))
    }
}

impl ClientTable {
    fn workloads(&self) -> [(&'static str, &RequestTables); 6] {
        [
            ("register", &self.register),
            ("set", &self.set),
            ("counter", &self.counter),
            ("queue", &self.queue),
            ("unique-ids", &self.unique_ids),
            ("listing", &self.listing),
        ]
    }

    fn requests(&self) -> impl Iterator<Item = &RequestTable> {
        let of_workloads = self.workloads().into_iter().flat_map(|(_, requests)| requests.values());
        of_workloads.chain(SIGNATURES.iter().filter_map(|signature| self.probe_request(signature)))
    }

    fn probe_request(&self, signature: &Signature) -> Option<&RequestTable> {
        let members = self.membership.as_ref();
        match signature.output {
            _ if signature.workload.is_some() => None,
            _ if signature.name == ADD_MEMBER => members?.add.as_ref(),
            _ if signature.name == REMOVE_MEMBER => members?.remove.as_ref(),
            _ if signature.name == LIST_MEMBERS => members?.list.as_ref(),
            OutputKind::Leader => self.leader.as_ref(),
            OutputKind::Status => self.status.as_ref().map(|status| &status.request),
            OutputKind::Dump => self.holds.as_ref(),
            _ => self.ready.as_ref(),
        }
    }

    fn first_declared_key(&self) -> Option<Range<usize>> {
        let texts = self
            .requests()
            .map(|request| &request.send)
            .chain(self.headers.values());
        let texts = texts
            .chain(&self.node_id)
            .chain(&self.ignore)
            .chain(&self.on_connect)
            .map(Spanned::span);
        let rules = self.rejected.iter().chain(&self.redirect).map(Spanned::span);
        texts
            .chain(rules)
            .chain(span_of(&self.tls))
            .min_by_key(|span| span.start)
    }

    fn reject_keys_of_other_clients(&self, protocol: Protocol) -> Result<(), SpannedError> {
        reject_if_present(
            span_of(&self.command),
            "the client has both `command` and `api`; remove one",
        )?;
        reject_if_present(
            span_of(&self.url),
            "this `api` connects to each node's {client}; remove `url`",
        )?;
        reject_if_present(span_of(&self.isolation), "this `api` has no isolation levels")?;
        reject_if_present(
            self.functions.keys().next().map(Spanned::span),
            "the declared requests are this client's functions; remove `functions`",
        )?;

        if protocol != Protocol::Line {
            reject_if_present(span_of(&self.ignore), "this key needs api = \"line\"; remove it")?;
        }
        if protocol != Protocol::Resp {
            reject_if_present(
                self.on_connect.first().map(Spanned::span),
                "this key needs api = \"resp\"; remove it",
            )?;
        }
        if protocol != Protocol::Http {
            let of_requests = self
                .requests()
                .flat_map(|request| request.headers.values().chain(&request.body));
            let first = self.headers.values().chain(of_requests).next();
            reject_if_present(
                first.map(Spanned::span),
                "only HTTP has headers and a body; put the whole request into `send`",
            )?;
        }
        Ok(())
    }

    /// Checks that a version is selected if, and only if, one is sent.
    fn check_versions(&self) -> Result<(), SpannedError> {
        let selected = self.register.values().find_map(|request| span_of(&request.version));
        let sender = self.register.values().find(|request| request.uses("version", self));
        match (selected, sender) {
            (selected, None) => reject_if_present(
                selected,
                "no request sends this version; use {version} in `register.cas`",
            ),
            (None, Some(cas)) => {
                let message = "{version} comes from a read; add a rule to `register.read`, such as version = { header = \"ETag\" }";
                Err((cas.send.span(), message.to_owned()))
            }
            (Some(_), Some(_)) => Ok(()),
        }
    }

    /// Adds the defaults of `resp`, unless the file declares only other workloads.
    fn add_get_and_set(&mut self, span: &Range<usize>) {
        if self.register.is_empty() && self.workloads().iter().any(|(_, requests)| !requests.is_empty()) {
            return;
        }
        for (name, send, ok) in [("read", "GET {key}", ""), ("write", "SET {key} {value}", "^OK$")] {
            self.register
                .entry(Spanned::new(span.clone(), name.to_owned()))
                .or_insert(RequestTable::new(
                    Spanned::new(span.clone(), send.to_owned()),
                    None,
                    Headers::new(),
                    Some(Spanned::new(span.clone(), RuleValue(ok.into()))),
                ));
        }
    }

    fn declared_functions(&self, protocol: Protocol) -> Result<Vec<DeclaredFunction>, SpannedError> {
        let mut functions = Vec::new();
        for (workload, requests) in self.workloads() {
            let signatures = || {
                SIGNATURES
                    .iter()
                    .filter(|signature| signature.workload == Some(workload))
            };
            for (name, request) in requests {
                let Some(signature) = signatures().find(|signature| signature.name == name.get_ref()) else {
                    let known = signatures().map(|signature| signature.name);
                    return Err((
                        name.span(),
                        format!(
                            "{workload}: {}",
                            unknown_name_message("function", name.get_ref(), known)
                        ),
                    ));
                };
                functions.push(request.to_function(signature, self, protocol)?);
            }

            let has = |name: &str| requests.keys().any(|key| key.get_ref() == name);
            let is_required = |name: &str| match (workload, name) {
                ("register", "write") => !has("cas") || !has("create"),
                ("register", "create") => has("remove"),
                ("register", "cas" | "remove") => false,
                _ => true,
            };
            if let Some(missing) = signatures().find(|signature| is_required(signature.name) && !has(signature.name)) {
                let mut message = format!("these requests also need `{}`; add it", missing.key());
                if missing.name == "write" {
                    message += ", or `register.create` and `register.cas` if every write has a condition";
                }
                reject_if_present(requests.keys().next().map(Spanned::span), &message)?;
            }
        }

        for signature in SIGNATURES {
            if let Some(request) = self.probe_request(signature) {
                functions.push(request.to_function(signature, self, protocol)?);
            }
        }
        Ok(functions)
    }
}

impl RequestTable {
    /// Creates a request that has no other rule than `ok`.
    pub(super) fn new(
        send: Spanned<String>,
        body: Option<Spanned<String>>,
        headers: Headers,
        ok: Option<Spanned<RuleValue>>,
    ) -> Self {
        Self {
            send,
            body,
            headers,
            ok,
            absent: None,
            mismatch: None,
            rejected: None,
            version: None,
        }
    }

    fn to_function(
        &self,
        signature: &'static Signature,
        client: &ClientTable,
        protocol: Protocol,
    ) -> Result<DeclaredFunction, SpannedError> {
        let mut known = Vec::from_iter(signature.parameters.iter().copied().flat_map(forms_of));
        known.push("unique");
        known.extend(NODE_PLACEHOLDERS);
        known.extend(MEMBER_PLACEHOLDERS.into_iter().filter(|_| signature.is_about_member()));

        let headers = client.headers.iter().chain(&self.headers);
        let request = match protocol {
            Protocol::Http => RequestTemplate::parse_http(&self.send, headers, self.body.as_ref(), &known)?,
            Protocol::Resp => RequestTemplate::parse_resp(&self.send, &known)?,
            Protocol::Line => RequestTemplate::parse_line(&self.send, &known)?,
        };

        // A request that ignored its key or its value would make a correct store look broken.
        let is_sent = |parameter| forms_of(parameter).any(|name| self.uses(name, client));
        if let Some(unused) = signature.parameters.iter().find(|name| !is_sent(**name)) {
            return Err((
                self.send.span(),
                format!("`{}` does not send {{{unused}}}; add it to the request", signature.name),
            ));
        }

        Ok(DeclaredFunction {
            signature,
            request,
            rules: self.parse_rules(signature, client, protocol, &known)?,
            has_padding: client.value_bytes.is_some(),
            version_rules: self.parse_version_rules(signature, protocol, &known)?,
            sends_version: self.uses("version", client),
        })
    }

    fn uses(&self, placeholder: &str, client: &ClientTable) -> bool {
        let headers = client.headers.values().chain(self.headers.values());
        let mut texts = headers.chain([&self.send]).chain(&self.body);
        texts.any(|text| text.get_ref().contains(&format!("{{{placeholder}}}")))
    }

    fn parse_version_rules(
        &self,
        signature: &Signature,
        protocol: Protocol,
        known: &[&'static str],
    ) -> Result<Vec<ResponseRule>, SpannedError> {
        let Some(version) = &self.version else {
            return Ok(Vec::new());
        };
        let rules = ResponseRule::parse_all(version, protocol, known)?;

        let problem = if signature.key() != "register.read" {
            "only `register.read` selects a version; remove this rule"
        } else if !rules.iter().all(ResponseRule::extracts_value) {
            "this rule selects nothing; use { header = \"ETag\" }, { pointer = \"/version\" } or a pattern with a group"
        } else {
            return Ok(rules);
        };
        Err((version.span(), problem.to_owned()))
    }

    /// Returns the rules in the order in which they are tried. `ok` is last, since it is often just a status that the
    /// other responses have too.
    fn parse_rules(
        &self,
        signature: &Signature,
        client: &ClientTable,
        protocol: Protocol,
        known: &[&'static str],
    ) -> Result<Vec<(RuleKind, ResponseRule)>, SpannedError> {
        let own = [
            (RuleKind::Rejected, &self.rejected),
            (RuleKind::Absent, &self.absent),
            (RuleKind::Mismatch, &self.mismatch),
        ];
        for (kind, value) in own.iter().filter(|(kind, _)| !signature.allows(*kind)) {
            reject_if_present(
                span_of(value),
                &format!("`{}` has no result `{}`; remove this rule", signature.name, kind.name()),
            )?;
        }

        let is_resp_read = protocol == Protocol::Resp && signature.returns_data();
        let accepts_any = is_resp_read || matches!(signature.output, OutputKind::Status | OutputKind::Dump);
        let default = |pattern: &str| Spanned::new(self.send.span(), RuleValue(pattern.into()));
        let nil = is_resp_read.then(|| default(r"^\(nil\)$"));
        let ok = self.ok.clone().or(accepts_any.then(|| default("")));
        if ok.is_none() {
            let example = if protocol == Protocol::Http { "200" } else { "'^OK$'" };
            return Err((
                self.send.span(),
                format!(
                    "`{}` has no rule for success; add one, such as ok = {example}",
                    signature.name
                ),
            ));
        }

        let others = [
            (RuleKind::Absent, &nil),
            (RuleKind::Redirect, &client.redirect),
            (RuleKind::Rejected, &client.rejected),
            (RuleKind::Ok, &ok),
        ];
        let mut rules = Vec::new();
        for (kind, value) in own.into_iter().chain(others) {
            if let Some(value) = value.as_ref().filter(|_| signature.allows(kind)) {
                rules.extend(
                    ResponseRule::parse_all(value, protocol, known)?
                        .into_iter()
                        .map(|rule| (kind, rule)),
                );
            }
        }
        Ok(rules)
    }
}

impl TlsTable {
    fn to_tls_options(&self, directory: &Path) -> Result<TlsOptions, SpannedError> {
        if self.cert.is_none() {
            reject_if_present(span_of(&self.key), "`key` needs the client's certificate; add `cert`")?;
        }
        let identity = self.cert.as_ref().map(|cert| {
            let key = self.key.as_ref().map_or(cert, Spanned::get_ref);
            (directory.join(cert), directory.join(key))
        });

        Ok(TlsOptions {
            verification: if self.verify == Some(false) {
                Verification::None
            } else {
                Verification::Full
            },
            roots: self.ca.as_ref().map(|ca| directory.join(ca)),
            identity,
            ..TlsOptions::default()
        })
    }
}

/// Returns the placeholders by which a request can send a parameter.
fn forms_of(parameter: &'static str) -> impl Iterator<Item = &'static str> {
    let derived = DERIVED_PLACEHOLDERS
        .into_iter()
        .filter(move |(source, _)| *source == parameter);
    [parameter].into_iter().chain(derived.map(|(_, name)| name))
}

fn span_of<T>(value: &Option<Spanned<T>>) -> Option<Range<usize>> {
    value.as_ref().map(Spanned::span)
}

/// Reports a mistake at a key, if the file has it.
fn reject_if_present(key: Option<Range<usize>>, message: &str) -> Result<(), SpannedError> {
    key.map_or(Ok(()), |span| Err((span, message.to_owned())))
}
