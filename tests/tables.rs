//! Writes valid and invalid histories in each tabular form, with columns renamed, added and removed. A verdict must be
//! right, name what it has not checked, or be refused.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::Path;

use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use tribunal_check::{CheckRequest, HistoryCheck, HistoryInput, mapping};
use tribunal_checker::Options;
use tribunal_history::report::RunOutcome;

/// What the store offers. Except in `Plain`, only one column shows the planted error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    Plain,
    Condition,
    Version,
    Append,
    Sum,
    Delete,
    Bucket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Csv,
    JsonLines,
    /// One row for the call and one for the return, which does not repeat the request.
    Events,
    /// A table with a time and a duration.
    StartAndLatency,
    EndAndLatency,
    Porcupine,
}

/// The cells of an operation, by their usual names.
type Row = BTreeMap<&'static str, Value>;

/// Other names of columns: some that Tribunal knows, and some that it does not.
const NAMES: [(&str, &[&str]); 9] = [
    ("client", &["client", "worker", "Client ID"]),
    ("op", &["op", "method"]),
    ("key", &["key", "key", "k", "sku", "id"]),
    ("value", &["value", "value", "val"]),
    ("expected", &["expected", "old_value", "if_equal", "guard"]),
    ("version", &["version", "expected_version", "etag", "stamp"]),
    ("output", &["output", "returned", "echo"]),
    ("bucket", &["bucket", "table", "tenant"]),
    ("status", &["status", "status", "outcome"]),
];

/// Returns the operations of three clients. Each ends before the next but one starts, and takes effect in this order.
fn history(rng: &mut ChaCha8Rng, feature: Feature, is_valid: bool) -> Vec<Row> {
    // The values of each object so far, and its version.
    let mut objects: BTreeMap<(&str, &str), (Vec<Value>, i64)> = BTreeMap::new();
    let mut is_error_due = !is_valid;
    let mut rows: Vec<Row> = Vec::new();
    while rows.len() < 40 || is_error_due {
        let index = rows.len() as i64;
        let key = *["x", "y"].choose(rng).expect("a key");
        let bucket = if feature == Feature::Bucket && rng.random() {
            "b"
        } else {
            "a"
        };
        let (values, version) = objects.entry((bucket, key)).or_default();
        let current = values.last().cloned().unwrap_or_default();

        // The operations around the error do not overlap, so that no other order explains it.
        let is_late = index >= 30;
        let is_wrong = is_error_due && index > 32 && values.len() > 2 && !current.is_null();
        let length = rng.random_range(20..if is_late { 90 } else { 180 });
        let mut row = Row::from([
            ("client", json!(index % 3)),
            ("key", json!(key)),
            ("start", json!(1_000 + 100 * index)),
            ("end", json!(1_000 + 100 * index + length)),
            ("status", json!("ok")),
        ]);
        row.extend((feature == Feature::Bucket).then(|| ("bucket", json!(bucket))));
        let older = || values[values.len() - 2].clone();
        let fresh = json!(format!("v{index}"));

        let is_stale_read = is_wrong && matches!(feature, Feature::Plain | Feature::Bucket);
        let (function, new) = match feature {
            _ if is_stale_read || !is_wrong && rng.random_bool(0.4) => {
                row.insert("value", if is_wrong { older() } else { current });
                row.extend((feature == Feature::Version).then(|| ("version", json!(*version))));
                (if feature == Feature::Sum { "read" } else { "get" }, None)
            }
            Feature::Delete if is_wrong || rng.random_bool(0.3) => {
                row.insert(
                    "status",
                    json!(if is_wrong || current.is_null() {
                        "not_found"
                    } else {
                        "ok"
                    }),
                );
                ("delete", Some(Value::Null))
            }
            Feature::Sum => {
                let amount = rng.random_range(1..9);
                let sum = current.as_i64().unwrap_or(0) + amount;
                row.extend([("value", json!(amount)), ("output", json!(sum + i64::from(is_wrong)))]);
                ("add", Some(json!(sum)))
            }
            Feature::Append => {
                let appended = format!("{}v{index}", current.as_str().unwrap_or_default());
                row.extend([("value", fresh), ("output", if is_wrong { older() } else { current })]);
                ("append", Some(json!(appended)))
            }
            _ => {
                row.insert("value", fresh.clone());
                row.extend(
                    (feature == Feature::Condition).then(|| ("expected", if is_wrong { older() } else { current })),
                );
                row.extend((feature == Feature::Version).then(|| ("version", json!(*version - i64::from(is_wrong)))));
                ("put", Some(fresh))
            }
        };
        row.insert("op", json!(function));
        *version += i64::from(new.is_some());
        values.extend(new);
        is_error_due &= !is_wrong;
        rows.push(row);
    }
    rows
}

/// Adds columns on which no verdict depends.
fn add_harmless_columns(rng: &mut ChaCha8Rng, rows: &mut [Row]) {
    let names: Vec<_> = ["request_id", "attempt", "region", "bytes", "note"]
        .sample(rng, 2)
        .collect();
    for (index, row) in rows.iter_mut().enumerate() {
        row.extend(names.iter().map(|name| match **name {
            "request_id" => (**name, json!(index)),
            "region" | "note" => (**name, json!(["east", "west"].choose(rng))),
            _ => (**name, json!(rng.random_range(1..4))),
        }));
    }
}

fn write(form: Form, rows: &[Row], names: &BTreeMap<&str, &str>) -> String {
    let name = |usual: &'static str| names.get(usual).copied().unwrap_or(usual).to_owned();
    let object = |row: &Row, is_included: &dyn Fn(&str) -> bool| -> Map<String, Value> {
        let cells = row.iter().filter(|(usual, _)| is_included(usual));
        cells.map(|(usual, value)| (name(usual), value.clone())).collect()
    };
    let is_response = |row: &Row, usual: &str| {
        let is_read = row["op"] == "get" || row["op"] == "read";
        matches!(usual, "output" | "status") || is_read && matches!(usual, "value" | "version")
    };
    let is_time = |usual: &str| matches!(usual, "start" | "end");

    let lines: Vec<String> = match form {
        Form::JsonLines => rows
            .iter()
            .map(|row| json!(object(row, &|_| true)).to_string())
            .collect(),
        Form::Events => {
            let mut events = BTreeMap::new();
            for row in rows {
                for (time, kind) in [("start", "call"), ("end", "return")] {
                    let is_included = |usual: &str| {
                        usual == "client" || !is_time(usual) && is_response(row, usual) == (kind == "return")
                    };
                    let mut event = object(row, &is_included);
                    event.insert("event".to_owned(), json!(kind));
                    events.insert((row[time].as_i64(), kind, events.len()), json!(event).to_string());
                }
            }
            events.into_values().collect()
        }
        Form::Porcupine => {
            let operation = |row: &Row| {
                let input = object(row, &|usual| {
                    !is_time(usual) && usual != "client" && !is_response(row, usual)
                });
                let output = object(row, &|usual| is_response(row, usual));
                let [client, start, end] = ["client", "start", "end"].map(|usual| &row[usual]);
                format!(
                    r#"{{"ClientId":{client},"Input":{},"Call":{start},"Output":{},"Return":{end}}}"#,
                    json!(input),
                    json!(output)
                )
            };
            rows.iter().map(operation).collect()
        }
        Form::Csv | Form::StartAndLatency | Form::EndAndLatency => {
            let mut rows = rows.to_vec();
            for row in rows.iter_mut().filter(|_| form != Form::Csv) {
                let [start, end] =
                    ["start", "end"].map(|usual| row.remove(usual).and_then(|time| time.as_i64()).unwrap_or(0));
                let time = if form == Form::StartAndLatency { start } else { end };
                row.extend([("timestamp", json!(time)), ("latency", json!(end - start))]);
            }
            let mut columns: Vec<&'static str> = rows.iter().flat_map(|row| row.keys().copied()).collect();
            columns.sort_unstable();
            columns.dedup();
            let cell = |value: Option<&Value>| match value {
                None | Some(Value::Null) => String::new(),
                Some(value) => value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            };
            let header = columns.iter().map(|usual| name(usual)).collect();
            let body = rows
                .iter()
                .map(|row| columns.iter().map(|usual| cell(row.get(usual))).collect::<Vec<_>>());
            [header].into_iter().chain(body).map(|cells| cells.join(",")).collect()
        }
    };
    lines.join("\n") + "\n"
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Pass,
    QualifiedPass,
    Violation,
    Refused,
}

fn check(text: &str) -> (Verdict, String) {
    check_with_mapping(text, "")
}

fn check_with_mapping(text: &str, entries: &str) -> (Verdict, String) {
    let input = HistoryInput::from_pipe(Path::new("-"), Cursor::new(text.to_owned()));
    let limits = Options::default();
    let mut request = CheckRequest::default();
    if !entries.is_empty() {
        request.mapping = mapping::load(entries).expect("a mapping");
    }
    let check = HistoryCheck::new(&input, &request, &limits);
    let decision = match check.decide() {
        Ok(decision) => decision,
        Err(error) => return (Verdict::Refused, error.to_string()),
    };
    match (check.evaluate(&decision), decision.gap()) {
        ((RunOutcome::Pass, _), Some(gap)) => (Verdict::QualifiedPass, gap.to_owned()),
        ((RunOutcome::Pass, _), None) => (Verdict::Pass, String::new()),
        ((RunOutcome::Violation, reason), _) => (Verdict::Violation, reason),
        ((_, reason), _) => (Verdict::Refused, reason),
    }
}

#[test]
fn verdict_on_a_table_is_never_silently_wrong() {
    use Feature::{Append, Bucket, Condition, Delete, Plain, Sum, Version};
    use Form::{Csv, EndAndLatency, Events, JsonLines, Porcupine, StartAndLatency};

    let rounds = if std::env::var_os("TRIBUNAL_THOROUGH").is_some() {
        16
    } else {
        4
    };
    let mut wrong = Vec::new();
    let mut decided: BTreeMap<(Feature, bool), usize> = BTreeMap::new();
    let mut seeds = 0..;
    for feature in [Plain, Condition, Version, Append, Sum, Delete, Bucket] {
        for form in [Csv, JsonLines, Events, StartAndLatency, EndAndLatency, Porcupine] {
            for (round, seed) in (0..2 * rounds).zip(&mut seeds) {
                let rng = &mut ChaCha8Rng::seed_from_u64(seed);
                let is_valid = round % 2 == 0;
                let mut rows = history(rng, feature, is_valid);
                let mut names: BTreeMap<&str, &str> = BTreeMap::new();
                if round >= 2 {
                    names.extend(NAMES.map(|(usual, others)| (usual, *others.choose(rng).expect("a name"))));
                }
                // Without an outcome, an operation with an end has succeeded.
                if feature != Delete && rng.random() {
                    rows.iter_mut().for_each(|row| _ = row.remove("status"));
                }
                if matches!(form, Csv | JsonLines | Porcupine) && rng.random() {
                    rows.shuffle(rng);
                }

                let text = write(form, &rows, &names);
                let (verdict, reason) = check(&text);
                let evidence =
                    ["expected", "version", "output"].map(|usual| names.get(usual).copied().unwrap_or(usual));
                let is_acceptable = match verdict {
                    Verdict::Pass => is_valid,
                    Verdict::QualifiedPass => is_valid || evidence.iter().any(|name| reason.contains(name)),
                    Verdict::Violation => !is_valid,
                    Verdict::Refused => true,
                };
                let is_right = (verdict == Verdict::Violation) != is_valid && verdict != Verdict::Refused;
                *decided.entry((feature, is_valid)).or_default() += usize::from(is_right);
                wrong.extend(
                    (!is_acceptable).then(|| format!("seed {seed}, valid: {is_valid}, {verdict:?} {reason}\n{text}")),
                );

                // Harmless columns keep the verdict, unless one of them may be the key that the file lacks.
                add_harmless_columns(rng, &mut rows);
                let text = write(form, &rows, &names);
                let (other, reason) = check(&text);
                let has_key = names.get("key").is_none_or(|name| matches!(*name, "key" | "k"));
                let is_same = other == verdict || (verdict, other) == (Verdict::Pass, Verdict::QualifiedPass);
                let is_acceptable = is_same || other == Verdict::Refused && !has_key;
                wrong.extend(
                    (!is_acceptable).then(|| format!("seed {seed}: {verdict:?}, then {other:?} {reason}\n{text}")),
                );
            }
        }
    }
    let first_lines: Vec<_> = wrong
        .iter()
        .map(|case| case.lines().take(3).collect::<Vec<_>>().join("\n"))
        .collect();
    assert!(
        wrong.is_empty(),
        "{}\n\nThe first one:\n{}",
        first_lines.join("\n"),
        wrong[0]
    );

    // An importer that refused everything would never be wrong. Only the user knows that a column is a part of the key.
    decided.remove(&(Bucket, true));
    assert!(decided.values().all(|count| *count >= 3), "{decided:?}");
}

/// Returns a table of operations that run one after another. `columns` follow `op`, `key` and `value`.
fn table(columns: &str, rows: &[&str]) -> String {
    let line = |(index, row): (usize, &&str)| format!("1,{},{},{row}\n", 2 * index, 2 * index + 1);
    let lines: String = rows.iter().enumerate().map(line).collect();
    format!("client,start,end,op,key,value{columns}\n{lines}")
}

/// Returns what the guide's recorder writes for calls with a function, an input and an output.
fn recording(calls: &[(&str, Value, Value)]) -> String {
    let mut text = "{\"format\":\"tribunal-history\",\"version\":4}\n".to_owned();
    for (index, (function, input, output)) in calls.iter().enumerate() {
        let events = [
            json!({"type": "invoke", "node": "db-a", "function": function, "input": input}),
            json!({"type": "ok", "output": output}),
        ];
        for (seq, mut event) in (2 * index..).zip(events) {
            event["seq"] = json!(seq);
            event["time_ns"] = json!(1_000 * seq);
            event["process"] = json!(0);
            text += &format!("{event}\n");
        }
    }
    text
}

/// Asserts the verdict under a mapping, and a part of its reason.
#[track_caller]
fn assert_verdict(text: &str, entries: &str, expected: Verdict, part: &str) {
    let (verdict, reason) = check_with_mapping(text, entries);
    assert!(
        verdict == expected && reason.contains(part),
        "{verdict:?} {reason}\n{text}"
    );
}

#[test]
fn if_match_may_hold_a_value() {
    let stale = table(
        ",if_match",
        &["put,x,101,", "put,x,102,", "put,x,103,101", "get,x,103,"],
    );
    assert_verdict(&stale, "", Verdict::Refused, "may be the value that a write expects");
    assert_verdict(&stale, r#"fields.if_match="expected""#, Verdict::Violation, "");

    let falling = table(",if_match", &["put,x,9,", "put,x,8,9", "put,x,7,8", "get,x,7,"]);
    assert_verdict(&falling, "", Verdict::Pass, "");
}

#[test]
fn null_condition_may_require_a_missing_key() {
    let text = r#"{"client":1,"op":"put","key":"x","value":"a","expected":null,"start":0,"end":1}
        {"client":2,"op":"put","key":"x","value":"b","expected":null,"start":2,"end":3}
        {"client":1,"op":"get","key":"x","value":"b","start":4,"end":5}"#;
    assert_verdict(text, "", Verdict::Refused, "must not exist");
    assert_verdict(text, r#"fields.expected="expected-or-absent""#, Verdict::Violation, "");
    assert_verdict(text, r#"fields.expected="expected""#, Verdict::Pass, "");

    let empty_cells = table(",expected", &["put,x,a,", "put,x,b,", "put,x,c,b", "get,x,c,"]);
    assert_verdict(&empty_cells, "", Verdict::QualifiedPass, "require a missing key");
}

#[test]
fn pass_names_rejected_versions() {
    let rows = ["put,x,a,0,200", "put,x,b,1,412", "get,x,a,,200"];
    let text = table(",expected_version,status", &rows);
    assert_verdict(&text, "", Verdict::QualifiedPass, "each rejected write");
}

#[test]
fn value_of_delete_may_be_a_count() {
    let wrong = table("", &["put,x,a", "del,x,0", "get,x,", "put,x,b", "del,x,1"]);
    assert_verdict(&wrong, "", Verdict::Refused, "number of keys");
    assert_verdict(&wrong, r#"values.delete="count""#, Verdict::Violation, "");

    let right = table("", &["put,x,a", "del,x,1", "del,x,0", "get,x,"]);
    assert_verdict(&right, "", Verdict::Pass, "");
    let unused = table("", &["put,x,a", "del,x,0", "get,x,"]);
    assert_verdict(&unused, "", Verdict::QualifiedPass, "the values of deletes");
}

#[test]
fn successful_delete_may_have_found_a_value() {
    let rows = [
        "delete,x,,404",
        "put,x,a,200",
        "delete,x,,204",
        "get,x,,404",
        "delete,x,,204",
    ];
    let twice = table(",status", &rows);
    assert_verdict(&twice, "", Verdict::Refused, "may have found a value");
    assert_verdict(&twice, r#"values.delete="existed""#, Verdict::Violation, "");
    assert_verdict(&twice, r#"values.delete="found""#, Verdict::Pass, "");
    assert_verdict(&table(",status", &rows[..4]), "", Verdict::Pass, "");
}

#[test]
fn completion_needs_only_the_id_of_its_request() {
    let text = r#"{"event":"invoke","id":1,"client":1,"op":"put","key":"x","value":1,"ts":1}
        {"event":"ok","id":1,"ts":2}
        {"event":"invoke","id":2,"client":2,"op":"get","key":"x","ts":3}
        {"event":"ok","id":2,"value":1,"ts":4}"#;
    assert_verdict(text, "", Verdict::Pass, "");
    let wrong = text.replace(r#""value":1,"ts":4"#, r#""value":7,"ts":4"#);
    assert_verdict(&wrong, "", Verdict::Violation, "");
    let stray = format!("{text}\n{}", json!({"event": "ok", "id": 9, "value": 7, "ts": 5}));
    assert_verdict(&stray, "", Verdict::QualifiedPass, "matches no request");
}

#[test]
fn unclear_outcomes_are_tried_or_named() {
    let ending_with = |last| table(",status", &["put,x,a,ok", "get,x,a,ok", last]);
    assert_verdict(&ending_with("get,x,,nil"), "", Verdict::Refused, "absent");
    assert_verdict(
        &ending_with("get,x,,"),
        "",
        Verdict::QualifiedPass,
        "an empty \"status\"",
    );
    assert_verdict(&ending_with("put,x,b,conflict"), "", Verdict::QualifiedPass, "conflict");
    assert_verdict(&ending_with("put,x,b,timeout"), "", Verdict::Pass, "");
    assert_verdict(&table(",success", &["put,x,a,1", "get,x,a,1"]), "", Verdict::Pass, "");
}

#[test]
fn value_of_increment_may_be_its_result() {
    let totals = table("", &["INCR,x,1", "INCR,x,2", "GET,x,2"]);
    assert_verdict(&totals, "", Verdict::Refused, "may be its result");
    assert_verdict(&totals, r#"values.add="total""#, Verdict::Pass, "");

    let amounts = table(",delta", &["incr,x,2,2", "incr,x,5,3", "get,x,5,"]);
    assert_verdict(&amounts, "", Verdict::Refused, "may be the amount");
    assert_verdict(&amounts, r#"fields.delta="input""#, Verdict::Pass, "");

    assert_verdict(&table(",result", &["INCR,x,,1", "INCR,x,,2"]), "", Verdict::Pass, "");
    assert_verdict(
        &table("", &["incr,x,1", "incr,x,1", "get,x,1"]),
        "",
        Verdict::Violation,
        "",
    );
}

#[test]
fn result_of_append_is_not_an_outcome() {
    let text = table(",result", &["append,x,a,a", "append,x,b,ab", "get,x,,ab"]);
    assert_verdict(&text, "", Verdict::Pass, "");
}

#[test]
fn duration_below_one_tick_may_be_in_seconds() {
    let text =
        "client,op,key,value,start_ms,elapsed\n1,put,x,a,1000,0.020\n2,get,x,,1005,0.004\n2,get,x,a,1030,0.004\n";
    assert_verdict(text, "", Verdict::Refused, "may be in seconds");
    assert_verdict(text, r#"fields.elapsed="duration-seconds""#, Verdict::Pass, "");
}

#[test]
fn placeholder_is_a_missing_key_unless_it_is_written() {
    for word in ["<nil>", "(nil)", "undefined", "N/A", "-"] {
        let get = format!("get,x,{word}");
        let put = format!("put,x,{word}");
        assert_verdict(&table("", &[&get, "put,x,a", "get,x,a"]), "", Verdict::Pass, "");
        assert_verdict(&table("", &["put,x,a", &get]), "", Verdict::Violation, "");
        assert_verdict(&table("", &["put,x,a", &put, &get]), "", Verdict::Pass, "");
    }
}

#[test]
fn recording_may_have_any_values_and_names() {
    let key = json!({"key": "x"});
    let with_read = |read: f64| {
        let write = ("set", json!({"key": "x", "value": 1.5}), json!({"took": 0.5}));
        recording(&[write, ("get", key.clone(), json!(read))])
    };
    assert_verdict(&with_read(1.5), "", Verdict::QualifiedPass, "output");
    assert_verdict(&with_read(2.5), "", Verdict::Violation, "");

    let renamed = with_read(1.5).replace("\"set\"", "\"save\"");
    assert_verdict(&renamed, "", Verdict::Refused, "--mapping");
    assert_verdict(&renamed, r#"functions.save="put""#, Verdict::QualifiedPass, "output");
    assert_verdict(&format!("{}damage\n", with_read(1.5)), "", Verdict::Refused, "");
}

#[test]
fn results_in_a_recording_are_checked_or_named() {
    let write = ("write", json!({"key": "x", "value": 1, "nx": true}), json!(true));
    let read = |value| ("read", json!({"key": "x"}), value);
    let text = |change, value| recording(&[write.clone(), change, read(value)]);

    let skipped = ("write", json!({"key": "x", "value": 2, "nx": true}), Value::Null);
    assert_verdict(&text(skipped, json!(1)), "", Verdict::QualifiedPass, "input.nx");
    let cas = ("cas", json!({"key": "x", "expect": 5, "value": 2}), Value::Null);
    assert_verdict(&text(cas, json!(1)), "", Verdict::QualifiedPass, "returned nil");
    let rejected = |expect: i64| {
        let cas = ("cas", json!({"key": "x", "expect": expect, "value": 2}), json!(false));
        text(cas, json!(1))
    };
    assert_verdict(&rejected(5), "", Verdict::QualifiedPass, "input.nx");
    assert_verdict(&rejected(1), "", Verdict::Violation, "");
    let delete = ("delete", json!({"key": "x"}), json!(false));
    assert_verdict(&text(delete, Value::Null), "", Verdict::Violation, "");
}

#[test]
fn infers_registers_with_deletes_or_appends() {
    assert_verdict(
        &table("", &["write,x,a", "append,x,b", "read,x,ab"]),
        "",
        Verdict::Pass,
        "",
    );
    assert_verdict(
        &table("", &["write,x,1", "delete,x,", "read,x,"]),
        "",
        Verdict::Pass,
        "",
    );
}

#[test]
fn follow_names_what_it_has_not_checked() {
    let text = table(",nx", &["put,x,a,NX", "put,x,b,NX", "get,x,b,"]);
    let input = HistoryInput::from_pipe(Path::new("-"), Cursor::new(text));
    let request = CheckRequest::default();
    let limits = Options::default();
    let result = HistoryCheck::new(&input, &request, &limits).follow(&mut |_| {});
    assert_eq!(result.expect("a verdict").gap(), Some("the field \"nx\""));
}
