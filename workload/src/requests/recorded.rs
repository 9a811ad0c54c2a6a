//! The recorded format of key-value requests and responses: conversion in both directions.
//!
//! | function | input | output |
//! |---|---|---|
//! | `range` | `{"key":"k1","end":"l","revision":7,"limit":2,"order":"descend","by":"mod"}`, … | `{"kvs":[…],"count":3,"more":true}` |
//! | `put` | `{"key":"k1","value":"17","prev":true}`, … | the previous key-value pair, if it was requested and existed |
//! | `delete` | `{"key":"k1","end":"k4","prev":true}` | `{"deleted":2,"prev":[…]}` |
//! | `txn` | `{"if":[…],"then":[{"put":{…}},…],"else":[…]}` | `{"succeeded":true,"answers":[…]}` |
//! | `compact` | `{"revision":7,"physical":true}` | null |
//! | `defragment` | `{}` | null |
//!
//! Fields with default values are omitted. A key-value pair is a list: key, value, create revision, mod revision,
//! version, lease. A condition is `{"key":"k1","of":"mod","is":"=","to":7}`, with `end` for a range.
//!
//! Keys and values are strings here. Invalid UTF-8 is replaced, so that a value that a store made up is never taken for
//! one that a client wrote.

use bytes::Bytes;
use tribunal_history::Value;
use tribunal_history::text::plural;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::response_op::Response as Part;
use tribunal_proto::mvccpb::KeyValue;

use crate::client::{Call, Response, Service};
use crate::generator::BadReply;

/// Names of the functions in histories.
pub mod function {
    /// Reads keys.
    pub const RANGE: &str = "range";
    /// Writes a key.
    pub const PUT: &str = "put";
    /// Deletes keys.
    pub(crate) const DELETE: &str = "delete";
    /// Compares, then performs one of two lists of operations.
    pub const TXN: &str = "txn";
    /// Compacts the revisions before a given one.
    pub const COMPACT: &str = "compact";
    /// Defragments a member's backend.
    pub const DEFRAGMENT: &str = "defragment";
}

/// Names of sort orders and targets, indexed by their numbers in the API; the first of each is the default.
const ORDERS: [&str; 3] = ["none", "ascend", "descend"];
const TARGETS: [&str; 5] = ["key", "version", "create", "mod", "value"];

/// Names of the compared fields and of the comparisons, indexed by their numbers in the API.
const COMPARED: [&str; 5] = ["version", "create", "mod", "value", "lease"];
const RESULTS: [&str; 4] = ["=", ">", "<", "!="];

/// Returns the function and the recorded input of a request.
pub fn input(call: &Call) -> (&'static str, Value) {
    match call {
        Call::Range(request) => (function::RANGE, encode_range(request)),
        Call::Put(request) => (function::PUT, encode_put(request)),
        Call::DeleteRange(request) => (function::DELETE, encode_delete(request)),
        Call::Txn(request) => (function::TXN, encode_txn(request)),
        // This workload sends no messages.
        Call::Message(_) => ("message", Value::Null),
    }
}

/// Returns the recorded input of a compaction.
pub fn compaction(revision: i64, physical: bool) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_number("revision", revision);
    fields.add_flag("physical", physical);
    fields.into()
}

/// Parses a recorded request of another service; `None` if it is a key-value request.
pub fn service(function: &str, input: &Value) -> Option<Service> {
    match function {
        function::COMPACT => Some(Service::Compact(pb::CompactionRequest {
            revision: number_field(input, "revision"),
            physical: flag_field(input, "physical"),
        })),
        function::DEFRAGMENT => Some(Service::Defragment(pb::DefragmentRequest {})),
        _ => None,
    }
}

/// Parses a recorded key-value request; `None` if it is another one, or the input does not have our format.
pub fn call(function: &str, input: &Value) -> Option<Call> {
    Some(match function {
        function::RANGE => Call::Range(decode_range(input)?),
        function::PUT => Call::Put(decode_put(input)?),
        function::DELETE => Call::DeleteRange(decode_delete(input)?),
        function::TXN => Call::Txn(decode_txn(input)?),
        _ => return None,
    })
}

/// Returns the recorded output of a response to `call`.
///
/// # Errors
/// Returns an error if the response has another kind than `call`, or another number of parts.
pub fn output(call: &Call, response: &Response) -> Result<Value, BadReply> {
    match (call, response) {
        (Call::Range(_), Response::Range(response)) => Ok(encode_range_response(response)),
        (Call::Put(_), Response::Put(response)) => Ok(encode_put_response(response)),
        (Call::DeleteRange(_), Response::DeleteRange(response)) => Ok(encode_delete_response(response)),
        (Call::Txn(request), Response::Txn(response)) => encode_txn_response(request, response),
        _ => Err(BadReply::wrong_kind()),
    }
}

/// Named fields; those with default values are omitted.
#[derive(Default)]
pub(crate) struct FieldsBuilder(Vec<(&'static str, Value)>);

impl FieldsBuilder {
    pub(crate) fn add_value(&mut self, name: &'static str, value: Value) {
        self.0.push((name, value));
    }

    pub(crate) fn add_text(&mut self, name: &'static str, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.0.push((name, encode_text(bytes)));
        }
    }

    pub(crate) fn add_number(&mut self, name: &'static str, number: i64) {
        if number != 0 {
            self.0.push((name, number.into()));
        }
    }

    pub(crate) fn add_flag(&mut self, name: &'static str, is_set: bool) {
        if is_set {
            self.0.push((name, true.into()));
        }
    }

    /// Adds the name of a number, or the number itself if it has no name.
    fn add_enum(&mut self, name: &'static str, number: i32, names: &[&str]) {
        if number != 0 {
            self.0.push((name, encode_enum(number, names)));
        }
    }
}

impl From<FieldsBuilder> for Value {
    fn from(fields: FieldsBuilder) -> Self {
        Self::Map(fields.0.into_iter().collect())
    }
}

fn encode_enum(number: i32, names: &[&str]) -> Value {
    let known = usize::try_from(number).ok().and_then(|index| names.get(index));
    known.map_or_else(|| i64::from(number).into(), |name| (*name).into())
}

pub(crate) fn encode_text(bytes: &[u8]) -> Value {
    Value::Text(String::from_utf8_lossy(bytes).into_owned())
}

fn encode_range(request: &pb::RangeRequest) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_text("key", &request.key);
    fields.add_text("end", &request.range_end);
    fields.add_number("revision", request.revision);
    fields.add_number("limit", request.limit);
    fields.add_enum("order", request.sort_order, &ORDERS);
    fields.add_enum("by", request.sort_target, &TARGETS);
    fields.add_flag("serializable", request.serializable);
    fields.add_flag("keys_only", request.keys_only);
    fields.add_flag("count_only", request.count_only);
    fields.add_number("min_mod", request.min_mod_revision);
    fields.add_number("max_mod", request.max_mod_revision);
    fields.add_number("min_create", request.min_create_revision);
    fields.add_number("max_create", request.max_create_revision);
    fields.into()
}

fn encode_put(request: &pb::PutRequest) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_text("key", &request.key);
    fields.add_text("value", &request.value);
    fields.add_number("lease", request.lease);
    fields.add_flag("prev", request.prev_kv);
    fields.add_flag("ignore_value", request.ignore_value);
    fields.add_flag("ignore_lease", request.ignore_lease);
    fields.into()
}

fn encode_delete(request: &pb::DeleteRangeRequest) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_text("key", &request.key);
    fields.add_text("end", &request.range_end);
    fields.add_flag("prev", request.prev_kv);
    fields.into()
}

fn encode_txn(request: &pb::TxnRequest) -> Value {
    let branch = |operations: &[pb::RequestOp]| Value::List(operations.iter().map(encode_operation).collect());
    Value::map([
        (
            "if",
            Value::List(request.compare.iter().map(encode_condition).collect()),
        ),
        ("then", branch(&request.success)),
        ("else", branch(&request.failure)),
    ])
}

fn encode_operation(operation: &pb::RequestOp) -> Value {
    match &operation.request {
        Some(Request::RequestRange(request)) => Value::map([(function::RANGE, encode_range(request))]),
        Some(Request::RequestPut(request)) => Value::map([(function::PUT, encode_put(request))]),
        Some(Request::RequestDeleteRange(request)) => Value::map([(function::DELETE, encode_delete(request))]),
        Some(Request::RequestTxn(request)) => Value::map([(function::TXN, encode_txn(request))]),
        None => FieldsBuilder::default().into(),
    }
}

fn encode_condition(condition: &pb::Compare) -> Value {
    let to = match &condition.target_union {
        Some(
            TargetUnion::Version(number)
            | TargetUnion::CreateRevision(number)
            | TargetUnion::ModRevision(number)
            | TargetUnion::Lease(number),
        ) => Value::Int(*number),
        Some(TargetUnion::Value(value)) => encode_text(value),
        None => Value::Null,
    };
    let mut fields = FieldsBuilder::default();
    fields.add_text("key", &condition.key);
    fields.add_text("end", &condition.range_end);
    fields.0.extend([
        ("of", encode_enum(condition.target, &COMPARED)),
        ("is", encode_enum(condition.result, &RESULTS)),
        ("to", to),
    ]);
    fields.into()
}

pub(crate) fn encode_key_value(kv: &KeyValue) -> Value {
    Value::List(vec![
        encode_text(&kv.key),
        encode_text(&kv.value),
        kv.create_revision.into(),
        kv.mod_revision.into(),
        kv.version.into(),
        kv.lease.into(),
    ])
}

fn encode_range_response(response: &pb::RangeResponse) -> Value {
    let mut fields = FieldsBuilder(vec![
        ("kvs", Value::List(response.kvs.iter().map(encode_key_value).collect())),
        ("count", response.count.into()),
    ]);
    fields.add_flag("more", response.more);
    fields.into()
}

fn encode_put_response(response: &pb::PutResponse) -> Value {
    response.prev_kv.as_ref().map_or(Value::Null, encode_key_value)
}

fn encode_delete_response(response: &pb::DeleteRangeResponse) -> Value {
    Value::map([
        ("deleted", response.deleted.into()),
        (
            "prev",
            Value::List(response.prev_kvs.iter().map(encode_key_value).collect()),
        ),
    ])
}

fn encode_txn_response(request: &pb::TxnRequest, response: &pb::TxnResponse) -> Result<Value, BadReply> {
    let branch = if response.succeeded {
        &request.success
    } else {
        &request.failure
    };
    if branch.len() != response.responses.len() {
        return Err(BadReply(format!(
            "a branch with {} returned {}",
            plural(branch.len(), "operation"),
            plural(response.responses.len(), "result")
        )));
    }
    let answer = |(operation, part): (&pb::RequestOp, &pb::ResponseOp)| match (&operation.request, &part.response) {
        (Some(Request::RequestRange(_)), Some(Part::ResponseRange(response))) => Ok(encode_range_response(response)),
        (Some(Request::RequestPut(_)), Some(Part::ResponsePut(response))) => Ok(encode_put_response(response)),
        (Some(Request::RequestDeleteRange(_)), Some(Part::ResponseDeleteRange(response))) => {
            Ok(encode_delete_response(response))
        }
        (Some(Request::RequestTxn(request)), Some(Part::ResponseTxn(response))) => {
            encode_txn_response(request, response)
        }
        _ => Err(BadReply("the type of a result does not match its request".to_owned())),
    };
    let answers: Vec<Value> = branch
        .iter()
        .zip(&response.responses)
        .map(answer)
        .collect::<Result<_, _>>()?;
    Ok(Value::map([
        ("succeeded", response.succeeded.into()),
        ("answers", Value::List(answers)),
    ]))
}

pub(crate) fn bytes_field(input: &Value, name: &str) -> Bytes {
    let text = input.get(name).and_then(Value::as_text).unwrap_or_default();
    Bytes::copy_from_slice(text.as_bytes())
}

pub(crate) fn number_field(input: &Value, name: &str) -> i64 {
    input.get(name).and_then(Value::as_int).unwrap_or_default()
}

pub(crate) fn flag_field(input: &Value, name: &str) -> bool {
    input.get(name).and_then(Value::as_bool).unwrap_or_default()
}

/// Returns the number of a name, or a number given as such; 0 if the field is missing.
fn decode_enum(input: &Value, name: &str, names: &[&str]) -> Option<i32> {
    match input.get(name) {
        None => Some(0),
        Some(Value::Int(number)) => i32::try_from(*number).ok(),
        Some(Value::Text(text)) => {
            let index = names.iter().position(|known| known == text)?;
            i32::try_from(index).ok()
        }
        Some(_) => None,
    }
}

fn decode_range(input: &Value) -> Option<pb::RangeRequest> {
    Some(pb::RangeRequest {
        key: bytes_field(input, "key"),
        range_end: bytes_field(input, "end"),
        limit: number_field(input, "limit"),
        revision: number_field(input, "revision"),
        sort_order: decode_enum(input, "order", &ORDERS)?,
        sort_target: decode_enum(input, "by", &TARGETS)?,
        serializable: flag_field(input, "serializable"),
        keys_only: flag_field(input, "keys_only"),
        count_only: flag_field(input, "count_only"),
        min_mod_revision: number_field(input, "min_mod"),
        max_mod_revision: number_field(input, "max_mod"),
        min_create_revision: number_field(input, "min_create"),
        max_create_revision: number_field(input, "max_create"),
    })
}

fn decode_put(input: &Value) -> Option<pb::PutRequest> {
    matches!(input, Value::Map(_)).then(|| pb::PutRequest {
        key: bytes_field(input, "key"),
        value: bytes_field(input, "value"),
        lease: number_field(input, "lease"),
        prev_kv: flag_field(input, "prev"),
        ignore_value: flag_field(input, "ignore_value"),
        ignore_lease: flag_field(input, "ignore_lease"),
    })
}

fn decode_delete(input: &Value) -> Option<pb::DeleteRangeRequest> {
    matches!(input, Value::Map(_)).then(|| pb::DeleteRangeRequest {
        key: bytes_field(input, "key"),
        range_end: bytes_field(input, "end"),
        prev_kv: flag_field(input, "prev"),
    })
}

fn decode_txn(input: &Value) -> Option<pb::TxnRequest> {
    let list = |name| match input.get(name) {
        Some(Value::List(list)) => Some(list.as_slice()),
        _ => None,
    };
    Some(pb::TxnRequest {
        compare: list("if")?.iter().map(decode_condition).collect::<Option<_>>()?,
        success: list("then")?.iter().map(decode_operation).collect::<Option<_>>()?,
        failure: list("else")?.iter().map(decode_operation).collect::<Option<_>>()?,
    })
}

fn decode_operation(operation: &Value) -> Option<pb::RequestOp> {
    let Value::Map(fields) = operation else { return None };
    let request = match fields.iter().next() {
        None => None,
        Some((function::RANGE, input)) => Some(Request::RequestRange(decode_range(input)?)),
        Some((function::PUT, input)) => Some(Request::RequestPut(decode_put(input)?)),
        Some((function::DELETE, input)) => Some(Request::RequestDeleteRange(decode_delete(input)?)),
        Some((function::TXN, input)) => Some(Request::RequestTxn(decode_txn(input)?)),
        Some(_) => return None,
    };
    Some(pb::RequestOp { request })
}

fn decode_condition(input: &Value) -> Option<pb::Compare> {
    let target = decode_enum(input, "of", &COMPARED)?;
    let target_union = match (input.get("to")?, CompareTarget::try_from(target).ok()?) {
        (Value::Null, _) => None,
        (Value::Text(text), _) => Some(TargetUnion::Value(Bytes::copy_from_slice(text.as_bytes()))),
        (Value::Int(number), CompareTarget::Version) => Some(TargetUnion::Version(*number)),
        (Value::Int(number), CompareTarget::Create) => Some(TargetUnion::CreateRevision(*number)),
        (Value::Int(number), CompareTarget::Mod) => Some(TargetUnion::ModRevision(*number)),
        (Value::Int(number), CompareTarget::Lease) => Some(TargetUnion::Lease(*number)),
        _ => return None,
    };
    Some(pb::Compare {
        result: decode_enum(input, "is", &RESULTS)?,
        target,
        key: bytes_field(input, "key"),
        range_end: bytes_field(input, "end"),
        target_union,
    })
}

/// The order of the names must follow the API's numbers.
const _: () = {
    assert!(SortOrder::Descend as usize + 1 == ORDERS.len() && SortTarget::Value as usize + 1 == TARGETS.len());
    assert!(
        CompareTarget::Lease as usize + 1 == COMPARED.len() && CompareResult::NotEqual as usize + 1 == RESULTS.len()
    );
};
