//! Reports of etcd's robustness tests (`tests/robustness` in etcd's repository): `operations.json` and `watch.json`.
//!
//! Both contain JSON objects one after another, one per line or, since etcd 3.7, indented. An object in
//! `operations.json` is an operation for Porcupine, with a request and a response of etcd's model; it is read as an
//! operation of the specification `etcd-kv`. An object in `watch.json` is a watch with all its responses: each event is
//! read as a serializable range that returns its key at the event's revision, which says the same; [`read_watches`]
//! reads the watch itself. A report directory has both files for each client, in `client-1/`, `client-2/`, …;
//! `for_each_report_event` merges them by time.
//!
//! The tests record a value of twenty bytes or more by its hash, and nothing about the result of an indeterminate
//! operation. The response to a range of keys only has no values, which does not mean that the keys have none.

use std::fs::File;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use super::edn::Position;
use super::{ImportError, text};
use crate::event::Event;
use crate::fields::Fields;
use crate::file::within;
use crate::value::Value;

mod error;
mod objects;
mod operations;
mod watches;
mod wire;

use error::ReportError;
use objects::{JsonObjectSplitter, NextObject};
use operations::Operations;
use wire::{Kv, Operation, Range, ReportLine, Request, Response, Txn, ValueOrHash, WatchEvent};

/// Size in bytes from which values are recorded by their hash.
const HASHED_BYTES_MIN: usize = 20;

/// Revision in a response that may be stale.
const STALE: i64 = -1;

/// A recorded operation.
struct RecordedOperation {
    /// The client; watches have their own numbers.
    client: Client,
    call: i64,
    end: i64,
    function: &'static str,
    input: Value,
    ended: RecordedOutcome,
}

enum RecordedOutcome {
    Ok { output: Value, revision: Option<i64> },
    Fail(String),
    Info(String),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    Id(i64),
    /// A watch, by its number.
    Watch(usize),
}

/// Receives an event, and may reject it with a reason.
type EventCallback<'a> = dyn FnMut(Event) -> io::Result<()> + 'a;

/// Reads one file, and passes on its events. Returns true if it has a watch.
pub(super) fn read_report_file(
    path: &Path,
    source: impl BufRead,
    each: &mut EventCallback<'_>,
) -> Result<bool, ImportError> {
    let mut recorded = Operations::default();
    load_file(path, source, WatchMode::AsRanges, &mut recorded)?;
    let has_watches = recorded.has_watches;
    recorded
        .emit_events_in_order(each)
        .map(|()| has_watches)
        .map_err(|error| import_error(path, 1, 1, error.to_string()))
}

/// Representation of watches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchMode {
    /// Each event as a range that returns its key, for the specification `etcd-kv`.
    AsRanges,
    /// Each watch as an operation, for the specification `watch`.
    Whole,
}

/// Reads a file or a directory of reports for the specification `watch`: operations as usual, and each watch as one
/// operation with all its responses.
pub fn read_watches(path: &Path) -> Result<Vec<Event>, ImportError> {
    if !path.is_dir() {
        return read_watches_from(path, File::open(path).map_err(|source| ImportError::io(path, source))?);
    }
    let mut recorded = Operations::default();
    load_directory(path, WatchMode::Whole, &mut recorded)?;
    collect_events(path, recorded)
}

/// Like [`read_watches`], for the content of one file; `path` is for messages.
#[doc(hidden)]
pub fn read_watches_from(path: &Path, source: impl io::Read + Send + 'static) -> Result<Vec<Event>, ImportError> {
    let mut recorded = Operations::default();
    load_file(path, text::open_decoded(path, source)?, WatchMode::Whole, &mut recorded)?;
    collect_events(path, recorded)
}

fn collect_events(path: &Path, recorded: Operations) -> Result<Vec<Event>, ImportError> {
    let mut events = Vec::new();
    let mut each = |event| {
        events.push(event);
        Ok(())
    };
    recorded
        .emit_events_in_order(&mut each)
        .map_err(|error| import_error(path, 1, 1, error.to_string()))?;
    Ok(events)
}

/// Returns true if a directory has reports of clients.
pub fn is_reports(directory: &Path) -> bool {
    !report_files(directory).is_empty()
}

/// Passes on each event of the reports of all clients in a directory. Errors name the affected file, or the directory.
pub(super) fn for_each_report_event(directory: &Path, each: &mut EventCallback<'_>) -> Result<(), ImportError> {
    let mut recorded = Operations::default();
    load_directory(directory, WatchMode::AsRanges, &mut recorded)?;
    recorded
        .emit_events_in_order(each)
        .map_err(|error| import_error(directory, 1, 1, error.to_string()))
}

fn load_directory(directory: &Path, watches: WatchMode, recorded: &mut Operations) -> Result<(), ImportError> {
    for path in report_files(directory) {
        let inside = within(directory, path.trim_prefix(directory));
        let file = inside
            .and_then(|_| File::open(&path))
            .map_err(|source| ImportError::io(&path, source))?;
        load_file(&path, text::open_decoded(&path, file)?, watches, recorded)?;
    }
    Ok(())
}

/// Returns the reports in a directory, sorted by name.
fn report_files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("client-") {
            let names = ["operations.json", "watch.json"];
            found.extend(
                names
                    .map(|name| entry.path().join(name))
                    .into_iter()
                    .filter(|path| path.is_file()),
            );
        }
    }
    found.sort();
    found
}

fn import_error(path: &Path, line: usize, column: usize, what: impl Into<String>) -> ImportError {
    ImportError::Foreign {
        path: path.to_owned(),
        at: Position::new(line, column),
        what: what.into(),
    }
}

fn load_file(
    path: &Path,
    source: impl BufRead,
    watches: WatchMode,
    recorded: &mut Operations,
) -> Result<(), ImportError> {
    let mut objects = JsonObjectSplitter::new(source);
    let mut text = Vec::new();
    loop {
        let found = objects
            .next_object(&mut text)
            .map_err(|source| ImportError::io(path, source))?;
        let begun = match found {
            NextObject::Object(line) => line,
            NextObject::Other(line) => return Err(import_error(path, line, 1, "expected a JSON object")),
            NextObject::TooLong(line) => return Err(import_error(path, line, 1, "the object is too large")),
            NextObject::End => return Ok(()),
        };
        let line: ReportLine = serde_json::from_slice(&text).map_err(|error| {
            if let Err(wrong) = std::str::from_utf8(&text) {
                let before = text[..wrong.valid_up_to()].iter().filter(|byte| **byte == b'\n');
                return import_error(path, begun + before.count(), 1, text::invalid_utf8_message(&text));
            }
            let what = error.to_string();
            let position = format!(" at line {} column {}", error.line(), error.column());
            let what = what.trim_suffix(&position);
            let line = begun + error.line().saturating_sub(1);
            import_error(
                path,
                line,
                error.column().max(1),
                format!("not an etcd operation: {what}"),
            )
        })?;
        record_line(line, watches, recorded).map_err(|error| import_error(path, begun, 1, error.to_string()))?;
    }
}

fn record_line(line: ReportLine, watches: WatchMode, recorded: &mut Operations) -> Result<(), ReportError> {
    if let (Some(request), Some(responses)) = (line.request, line.responses) {
        recorded.has_watches = true;
        let client = Client::Watch(recorded.count());
        if watches == WatchMode::Whole {
            recorded.push(&watches::convert_watch(client, request, responses)?);
            return Ok(());
        }
        for response in responses {
            for event in response.events.into_iter().flatten() {
                recorded.push(&watch_event_as_read(client, response.time, event)?);
            }
        }
        return Ok(());
    }
    let (Some(client), Some(input), Some(output)) = (line.client_id, line.input, line.output) else {
        return Err(ReportError::MissingFields);
    };
    let Some((function, mut input, requests)) = convert_request(input)? else {
        // A defragmentation changes nothing that is checked.
        return Ok(());
    };
    let ended = if !output.error.is_empty() {
        RecordedOutcome::Info(output.error)
    } else if output.partial_response || output.persisted {
        RecordedOutcome::Info("it took effect, but its response was not recorded".to_owned())
    } else if !output.client_error.is_empty() {
        RecordedOutcome::Fail(output.client_error)
    } else {
        if output.revision == STALE
            && let Value::Map(fields) = &mut input
        {
            fields.insert("serializable", true.into());
        }
        RecordedOutcome::Ok {
            revision: Some(output.revision).filter(|revision| *revision > 0),
            output: convert_response(function, &requests, output)?,
        }
    };
    if matches!(ended, RecordedOutcome::Ok { .. }) && line.r#return < line.call {
        return Err(ReportError::EndsBeforeStart {
            start: line.call,
            end: line.r#return,
        });
    }
    recorded.push(&RecordedOperation {
        client: Client::Id(client),
        call: line.call,
        end: line.r#return,
        function,
        input,
        ended,
    });
    Ok(())
}

/// Converts an event of a watch to a read of its key at its revision.
fn watch_event_as_read(client: Client, time: i64, event: WatchEvent) -> Result<RecordedOperation, ReportError> {
    let event = event.into_flat_form();
    let revision: Value = event.revision.into();
    let kvs = match event.r#type.as_str() {
        "put-operation" | "put" => {
            let mut fields = Fields::from_iter([
                ("key", Value::Text(event.key.clone())),
                ("value", value_or_hash(event.value)),
                ("mod", revision.clone()),
            ]);
            if event.is_create == Some(true) {
                fields.insert("create", revision);
                fields.insert("version", Value::Int(1));
            }
            vec![Value::Map(fields)]
        }
        "delete-operation" | "delete" => Vec::new(),
        other => return Err(ReportError::UnknownEventType(other.to_owned())),
    };
    Ok(RecordedOperation {
        client,
        call: time,
        end: time,
        function: "range",
        input: Value::map([("key", event.key.into()), ("serializable", true.into())]),
        ended: RecordedOutcome::Ok {
            output: Value::map([("kvs", Value::List(kvs))]),
            revision: Some(event.revision),
        },
    })
}

/// The kind of request that a result belongs to.
#[derive(Clone, Copy)]
enum RequestKind {
    /// A range of keys, with or without their values.
    Range {
        keys_only: bool,
    },
    Put,
    Delete,
}

type BranchRequestKinds = [Vec<RequestKind>; 2];

/// Returns function, input, and the kinds of requests in both branches; `None` if there is nothing to check.
fn convert_request(request: Request) -> Result<Option<(&'static str, Value, BranchRequestKinds)>, ReportError> {
    let missing = || ReportError::EmptyRequest(request.r#type.clone());
    let no_branches = [Vec::new(), Vec::new()];
    Ok(Some(match request.r#type.as_str() {
        "range" => {
            let content = request.range.ok_or_else(missing)?;
            let keys_only = content.keys_only;
            (
                "range",
                range_input(content),
                [vec![RequestKind::Range { keys_only }], Vec::new()],
            )
        }
        "leaseGrant" => {
            let id = request.lease_grant.ok_or_else(missing)?.id;
            ("lease-grant", Value::map([("lease", id.into())]), no_branches)
        }
        "leaseRevoke" => {
            let id = request.lease_revoke.ok_or_else(missing)?.id;
            ("lease-revoke", Value::map([("lease", id.into())]), no_branches)
        }
        "compact" => {
            let revision = request.compact.ok_or_else(missing)?.revision;
            ("compact", Value::map([("revision", revision.into())]), no_branches)
        }
        "defragment" => return Ok(None),
        "txn" => convert_txn(request.txn.ok_or_else(missing)?)?,
        other => return Err(ReportError::UnknownRequestType(other.to_owned())),
    }))
}

fn convert_txn(txn: Txn) -> Result<(&'static str, Value, BranchRequestKinds), ReportError> {
    let conditions = txn.conditions.unwrap_or_default();
    let branch = |operations: Option<Vec<Operation>>| -> Result<(Vec<Value>, Vec<RequestKind>), ReportError> {
        let operations = operations.unwrap_or_default().into_iter().map(convert_operation);
        Ok(operations.collect::<Result<Vec<_>, _>>()?.into_iter().unzip())
    };
    let (mut then, then_kinds) = branch(txn.operations_on_success)?;
    let (otherwise, otherwise_kinds) = branch(txn.operations_on_failure)?;
    let kinds = [then_kinds, otherwise_kinds];
    if conditions.is_empty()
        && otherwise.is_empty()
        && let [kind @ (RequestKind::Put | RequestKind::Delete)] = kinds[0][..]
    {
        // A transaction with one operation and no comparison is that operation.
        let function = if matches!(kind, RequestKind::Put) {
            "put"
        } else {
            "delete"
        };
        let input = match then.pop() {
            Some(Value::Map(fields)) => fields.into_values().next().unwrap_or_default(),
            _ => Value::Null,
        };
        return Ok((function, input, kinds));
    }
    let compares = conditions.into_iter().map(|condition| {
        let (target, value) = match condition.expected_version {
            0 => ("mod", condition.expected_revision),
            version => ("version", version),
        };
        Value::map([
            ("key", condition.key.into()),
            ("target", target.into()),
            ("is", "=".into()),
            ("value", value.into()),
        ])
    });
    let input = Value::map([
        ("if", Value::List(compares.collect())),
        ("then", Value::List(then)),
        ("else", Value::List(otherwise)),
    ]);
    Ok(("txn", input, kinds))
}

fn convert_operation(operation: Operation) -> Result<(Value, RequestKind), ReportError> {
    let operation = to_nested_form(operation);
    Ok(match operation.r#type.as_str() {
        "range-operation" => {
            let keys_only = operation.range.keys_only;
            (
                Value::map([("range", range_input(operation.range))]),
                RequestKind::Range { keys_only },
            )
        }
        "put-operation" => {
            let put = operation.put;
            let mut fields = Fields::from_iter([("key", Value::Text(put.key)), ("value", value_or_hash(put.value))]);
            if put.lease != 0 {
                fields.insert("lease", put.lease.into());
            }
            (Value::map([("put", Value::Map(fields))]), RequestKind::Put)
        }
        "delete-operation" => {
            let input = Value::map([("key", operation.delete.key.into())]);
            (Value::map([("delete", input)]), RequestKind::Delete)
        }
        other => return Err(ReportError::UnknownOperationType(other.to_owned())),
    })
}

/// Converts an operation to the nested form. Until 2023, the fields of all types were side by side.
fn to_nested_form(mut operation: Operation) -> Operation {
    let key = std::mem::take(&mut operation.key);
    match operation.r#type.as_str() {
        "put" => {
            operation.put = wire::Put {
                key,
                value: std::mem::take(&mut operation.value),
                lease: operation.lease,
            };
        }
        "delete" => operation.delete.key = key,
        "range" => {
            if operation.with_prefix {
                operation.range.end = prefix_end(&key);
            }
            operation.range.start = key;
            operation.range.limit = operation.limit;
        }
        _ => return operation,
    }
    operation.r#type.push_str("-operation");
    operation
}

/// Returns the first key after all keys with a prefix; empty if there is none.
fn prefix_end(prefix: &str) -> String {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < 0x7f {
            end.push(last + 1);
            break;
        }
    }
    String::from_utf8(end).unwrap_or_default()
}

fn range_input(range: Range) -> Value {
    let mut fields = Fields::from_iter([("key", Value::Text(range.start))]);
    if !range.end.is_empty() {
        fields.insert("end", range.end.into());
    }
    for (name, number) in [("limit", range.limit), ("revision", range.revision)] {
        if number != 0 {
            fields.insert(name, number.into());
        }
    }
    Value::Map(fields)
}

/// Returns a value, or its hash if it is long.
fn value_or_hash(content: ValueOrHash) -> Value {
    let ValueOrHash { value, hash } = content;
    if hash == 0 && value.len() < HASHED_BYTES_MIN {
        return Value::Text(value);
    }
    // 32-bit FNV-1a (Fowler, Noll and Vo), the hash of the tests.
    let fnv = |text: &str| {
        text.bytes().fold(0x811c_9dc5u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        })
    };
    let hash = if hash == 0 { fnv(&value) } else { hash };
    Value::map([("hash", i64::from(hash).into())])
}

fn convert_response(function: &str, requests: &BranchRequestKinds, answer: Response) -> Result<Value, ReportError> {
    Ok(match function {
        "range" => {
            let range = answer.range.ok_or(ReportError::MissingResponse("range"))?;
            let keys_only = matches!(requests[0][..], [RequestKind::Range { keys_only: true }]);
            range_output(range.kvs, range.count, keys_only)
        }
        "put" | "delete" | "txn" => {
            let txn = answer.txn.ok_or(ReportError::MissingResponse("txn"))?;
            let kinds = &requests[usize::from(txn.failure)];
            let results = txn.results.unwrap_or_default();
            if results.len() != kinds.len() {
                return Err(ReportError::ResultCountMismatch {
                    operations: kinds.len(),
                    results: results.len(),
                });
            }
            let mut responses: Vec<Value> = kinds
                .iter()
                .zip(results)
                .map(|(kind, result)| match kind {
                    RequestKind::Range { keys_only } => range_output(result.kvs, result.count, *keys_only),
                    RequestKind::Put => Value::Null,
                    RequestKind::Delete => Value::map([("deleted", result.deleted.into())]),
                })
                .collect();
            if function == "txn" {
                Value::map([
                    ("succeeded", (!txn.failure).into()),
                    ("responses", Value::List(responses)),
                ])
            } else {
                responses.pop().unwrap_or_default()
            }
        }
        _ => Value::Null,
    })
}

fn range_output(kvs: Option<Vec<Kv>>, count: i64, keys_only: bool) -> Value {
    let kv = |kv: Kv| {
        let mut fields = Fields::from_iter([("key", Value::Text(kv.key))]);
        // The tests' model returns a value for a single key even if only keys were requested.
        if !keys_only {
            fields.insert("value", value_or_hash(kv.value));
        }
        for (name, number) in [("mod", kv.mod_revision), ("version", kv.version)] {
            if number != 0 {
                fields.insert(name, number.into());
            }
        }
        Value::Map(fields)
    };
    Value::map([
        ("kvs", Value::List(kvs.into_iter().flatten().map(kv).collect())),
        ("count", count.into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::pair;

    const OPERATIONS: &str = r#"{"ClientId":4,"Input":{"Type":"txn","LeaseGrant":null,"Range":null,"Txn":{"Conditions":null,"OperationsOnSuccess":[{"Type":"put-operation","Range":{"Start":"","End":"","Limit":0},"Put":{"Key":"a","Value":{"Value":"1","Hash":0},"LeaseID":0},"Delete":{"Key":""}}],"OperationsOnFailure":null}},"Call":10,"Output":{"Txn":{"Failure":false,"Results":[{"KVs":null,"Count":0,"Deleted":0}]},"Revision":2,"Error":""},"Return":20}
{"ClientId":4,"Input":{"Type":"txn","Txn":{"Conditions":[{"Key":"a","ExpectedRevision":2}],"OperationsOnSuccess":[{"Type":"delete-operation","Delete":{"Key":"a"}}],"OperationsOnFailure":[{"Type":"range-operation","Range":{"Start":"a"}}]}},"Call":30,"Output":{"Txn":{"Failure":true,"Results":[{"KVs":[{"Key":"a","Value":{"Value":"x"},"ModRevision":3}],"Count":1}]},"Revision":3},"Return":40}
{"ClientId":5,"Input":{"Type":"txn","Txn":{"OperationsOnSuccess":[{"Type":"put-operation","Put":{"Key":"a","Value":{"Value":"x"}}}]}},"Call":12,"Output":{"Error":"etcdserver: request timed out"},"Return":0}
{"ClientId":5,"Input":{"Type":"range","Range":{"Start":"a","End":"c","Limit":0,"Revision":0}},"Call":50,"Output":{"Range":{"KVs":[{"Key":"a","Value":{"Value":"x"},"ModRevision":3}],"Count":1},"Revision":-1},"Return":60}
{"ClientId":5,"Input":{"Type":"range","Range":{"Start":"a","Revision":99}},"Call":70,"Output":{"ClientError":"future rev"},"Return":80}
{"ClientId":5,"Input":{"Type":"defragment","Defragment":{}},"Call":90,"Output":{"Revision":3},"Return":95}
"#;

    const WATCH: &str = r#"{"Request":{"Key":"","Revision":1,"WithPrefix":true},"Responses":[{"Events":[{"Type":"put-operation","Key":"a","Value":{"Value":"1"},"Revision":2,"IsCreate":true},{"Type":"put-operation","Key":"a","Value":{"Value":"x"},"Revision":3,"IsCreate":false}],"Revision":3,"Time":45}]}
"#;

    fn read(path: &Path, text: &[u8]) -> Result<Vec<Event>, ImportError> {
        let mut events = Vec::new();
        read_report_file(path, text, &mut |event| {
            events.push(event);
            Ok(())
        })?;
        Ok(events)
    }

    #[test]
    fn watch_specification_gets_one_operation_per_watch() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let watch = r#"{"Request":{"Key":"/a","Revision":0,"WithPrefix":true,"WithPrevKV":true},"Responses":[{"Events":[{"Type":"put-operation","Key":"/ab","Value":{"Value":"1"},"Revision":7,"IsCreate":true},{"Type":"delete-operation","Key":"/ab","Revision":8,"PrevValue":{"Value":{"Value":"1","Hash":0},"ModRevision":7}}],"Revision":8,"Time":45},{"IsProgressNotify":true,"Revision":9,"Time":50}]}"#;
        std::fs::write(file.path(), watch).expect("writes");
        let events = read_watches(file.path()).expect("reads");
        assert_eq!(
            describe_operations(&events),
            [
                "watch {watches [{end /b, key /a, prev true, revision 0}]} Ok {responses [{created true, revision 6, watch 1} {events [{put [/ab \
                 \"1\" 7 7 1 0]} {delete [/ab 8], prev [/ab \"1\" 0 7 0 0]}], revision 8, watch 1} {revision 9, watch 1}]}"
            ]
        );
    }

    fn describe_operations(events: &[Event]) -> Vec<String> {
        let one = |operation: crate::Operation| {
            let revision = operation
                .revision
                .map_or_else(String::new, |revision| format!(" @{revision}"));
            let function = &operation.function;
            let input = &operation.input;
            let output = &operation.output;
            format!("{function} {input} {:?} {output}{revision}", operation.ending)
        };
        pair(events).expect("importers pair").into_iter().map(one).collect()
    }

    #[test]
    fn converts_robustness_operations_to_etcd_kv() {
        let events = read(Path::new("operations.json"), OPERATIONS.as_bytes()).expect("reads");
        assert_eq!(
            describe_operations(&events),
            [
                r#"put {key a, value "1"} Ok nil @2"#,
                "put {key a, value x} Info nil",
                "txn {else [{range {key a}}], if [{is =, key a, target mod, value 2}], then [{delete {key a}}]} Ok \
                 {responses [{count 1, kvs [{key a, mod 3, value x}]}], succeeded false} @3",
                "range {end c, key a, serializable true} Ok {count 1, kvs [{key a, mod 3, value x}]}",
                "range {key a, revision 99} Fail nil",
            ]
        );
        let processes: Vec<u32> = pair(&events).expect("pairs").iter().map(|one| one.process.0).collect();
        assert_eq!(
            processes,
            [0, 1, 0, 2, 2],
            "an indeterminate operation retires its process"
        );
    }

    #[test]
    fn merges_directory_of_reports() {
        let directory = tempfile::tempdir().expect("a directory");
        for (client, name, text) in [
            ("client-1", "watch.json", WATCH),
            ("client-2", "operations.json", OPERATIONS),
        ] {
            std::fs::create_dir(directory.path().join(client)).expect("a directory");
            std::fs::write(directory.path().join(client).join(name), text).expect("writes");
        }
        assert!(is_reports(directory.path()) && !is_reports(&directory.path().join("client-1")));
        let mut events = Vec::new();
        for_each_report_event(directory.path(), &mut |event| {
            events.push(event);
            Ok(())
        })
        .expect("reads");
        let described = describe_operations(&events);
        assert_eq!(described.len(), 7, "{described:#?}");
        assert_eq!(
            described[3],
            r#"range {key a, serializable true} Ok {kvs [{create 2, key a, mod 2, value "1", version 1}]} @2"#
        );
    }

    #[test]
    fn long_values_are_hashed() {
        let long = |value: &str, hash| {
            value_or_hash(ValueOrHash {
                value: value.to_owned(),
                hash,
            })
        };
        // The hash of Go's hash/fnv.
        assert_eq!(long("", 7), Value::map([("hash", Value::Int(7))]));
        assert_eq!(
            long("aaaaaaaaaaaaaaaaaaaa", 0),
            long("", reference_fnv("aaaaaaaaaaaaaaaaaaaa"))
        );
        assert_eq!(long("short", 0), Value::Text("short".to_owned()));
        assert_eq!(reference_fnv("a"), 0xe40c_292c, "a published value of FNV-1a");
    }

    fn reference_fnv(text: &str) -> u32 {
        let mut hash = 2_166_136_261_u64;
        for byte in text.bytes() {
            hash = (hash ^ u64::from(byte)) * 16_777_619 % (1 << 32);
        }
        hash as u32
    }

    #[test]
    fn errors_have_line_numbers() {
        for (text, expected) in [
            ("{\"ClientId\":1}", "x:1:1: expected an object with ClientId"),
            ("\n{\"ClientId\":", "x:2:12: not an etcd operation"),
            (
                r#"{"ClientId":1,"Input":{"Type":"nosuch"},"Output":{}}"#,
                "x:1:1: expected a request of type range",
            ),
            (
                r#"{"ClientId":1,"Input":{"Type":"range"},"Output":{}}"#,
                "x:1:1: a request of type \"range\" has no content",
            ),
            (
                r#"{"ClientId":1,"Input":{"Type":"range","Range":{}},"Call":5,"Output":{"Range":{}},"Return":4}"#,
                "x:1:1: the operation ends at 4, before it starts at 5",
            ),
        ] {
            let error = read(Path::new("x"), text.as_bytes()).expect_err("wrong").to_string();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }
}
