//! The same operations are the same history in every format, in any order that the rows give, with clients of any name,
//! and with or without keys.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::Path;

use proptest::prelude::*;
use tribunal_history::import::{Guess, ImportError, Stream};
use tribunal_history::operation::pair;
use tribunal_history::{Event, FaultKind, NemesisAction, Seq, Value};

fn read(text: &str) -> Result<Vec<Event>, ImportError> {
    Stream::new(Path::new("x"), Cursor::new(text.as_bytes().to_vec()))?.read_all()
}

fn notes(text: &str) -> Vec<String> {
    let stream = Stream::new(Path::new("x"), Cursor::new(text.as_bytes().to_vec())).expect("reads");
    stream.notes().to_vec()
}

fn guess(text: &str) -> Guess {
    let stream = Stream::new(Path::new("x"), Cursor::new(text.as_bytes().to_vec())).expect("reads");
    stream.guess().clone()
}

/// Returns each operation with those that it overlaps, which is all that a checker knows of their order.
fn describe_operations(text: &str) -> Vec<String> {
    describe_events(&read(text).unwrap_or_else(|error| panic!("{error}: {text}")))
}

fn describe_events(events: &[Event]) -> Vec<String> {
    let operations = pair(events).expect("importers pair");
    let ended = |index: usize| operations[index].completed.unwrap_or(Seq(u64::MAX));
    let mut described: Vec<String> = (0..operations.len())
        .map(|index| {
            let one = &operations[index];
            let before = (0..operations.len()).filter(|other| ended(*other) < one.invoked);
            let mut before: Vec<String> = before
                .map(|other| format!("{} {}", operations[other].function, operations[other].input))
                .collect();
            before.sort();
            format!(
                "{} {} {:?} {} after {}",
                one.function,
                one.input,
                one.ending,
                one.output,
                before.join(", ")
            )
        })
        .collect();
    described.sort();
    described
}

/// An operation of a register, set or queue.
#[derive(Clone, Debug)]
struct Request {
    client: usize,
    key: u8,
    function: usize,
    value: i64,
    ending: usize,
}

#[derive(Clone, Debug)]
struct Row {
    client: usize,
    kind: &'static str,
    function: &'static str,
    key: u8,
    value: String,
}

/// Returns interleaved rows of clients that run one operation after another. No value occurs twice, so that each
/// identifies its operation.
fn interleave_rows(requests: &[Request]) -> Vec<Row> {
    let mut open: BTreeMap<usize, Row> = BTreeMap::new();
    let mut rows: Vec<Row> = Vec::new();
    for (index, one) in requests.iter().enumerate() {
        let end = |begun: Row, rows: &mut Vec<Row>| {
            let kind = ["ok", "ok", "fail", "info"][one.ending];
            let value = match begun.function {
                "read" if kind == "ok" => format!("{}", one.value),
                _ => begun.value.clone(),
            };
            rows.push(Row { kind, value, ..begun });
        };
        if let Some(begun) = open.remove(&one.client) {
            end(begun, &mut rows);
        }
        let function = ["write", "read", "cas"][one.function];
        let value = match function {
            "read" => "nil".to_owned(),
            "cas" => format!("[{} {}]", one.value, 1_000 + index),
            _ => format!("{}", 1_000 + index),
        };
        let row = Row {
            client: one.client,
            kind: "invoke",
            function,
            key: one.key,
            value,
        };
        open.insert(one.client, row.clone());
        rows.push(row);
    }
    rows
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileFormat {
    Edn,
    JsonLines,
    JsonArray,
    Log,
    /// JSON with other names of members than Jepsen's.
    OtherNames,
    /// JSON with a whole operation in each row.
    Whole,
    /// The same as a table.
    Table,
}

/// Form of the rows.
#[derive(Clone, Debug)]
struct RowStyle {
    form: FileFormat,
    is_keyed: bool,
    /// True if the order is given by an index, false if by a time.
    by_index: bool,
    /// True if clients have names.
    is_named: bool,
    order: Vec<usize>,
}

/// Returns each operation in one row, with the times of both its events.
fn format_operation_rows(rows: &[Row], style: &RowStyle) -> Vec<String> {
    let begins = rows.iter().enumerate().filter(|(_, row)| row.kind == "invoke");
    let line = |(index, begun): (usize, &Row)| {
        let mut later = rows.iter().enumerate().skip(index + 1);
        let end = later.find(|(_, row)| row.client == begun.client);
        let value = end
            .map_or(&begun.value, |(_, row)| &row.value)
            .replace("nil", "null")
            .replace(' ', ", ");
        let client = format!("c{}", begun.client);
        let key = format!("k{}", begun.key);
        let function = begun.function;
        let (start, end, kind) = (
            1_000 * index,
            end.map(|(end, _)| 1_000 * end),
            end.map(|(_, row)| row.kind),
        );
        if style.form == FileFormat::Table {
            let key = if style.is_keyed { key } else { String::new() };
            let end = end.map_or_else(String::new, |end| end.to_string());
            return format!(
                "{client},{function},{key},\"{value}\",{start},{end},{}",
                kind.unwrap_or_default()
            );
        }
        let key = if style.is_keyed {
            format!(r#""key": "{key}", "#)
        } else {
            String::new()
        };
        let end = end.map_or_else(String::new, |end| format!(r#", "end_us": {end}"#));
        let kind = kind.map_or_else(String::new, |kind| format!(r#", "status": "{kind}""#));
        format!(
            r#"{{"client": "{client}", "op": "{function}", {key}"value": {value}, "start_us": {start}{end}{kind}}}"#
        )
    };
    begins.map(line).collect()
}

fn format_history(rows: &[Row], style: &RowStyle) -> String {
    let mut lines: Vec<String> = Vec::new();
    if matches!(style.form, FileFormat::Whole | FileFormat::Table) {
        lines = format_operation_rows(rows, style);
        let order = style.order.iter().filter(|index| **index < lines.len());
        let mut ordered: Vec<&str> = order.map(|index| lines[*index].as_str()).collect();
        if style.form == FileFormat::Table {
            ordered.insert(0, "client,operation,key,value,start,end,result");
        }
        return ordered.join("\n");
    }
    for (index, row) in rows.iter().enumerate() {
        let value = match style.is_keyed {
            true => format!("[\"k{}\" {}]", row.key, row.value),
            false => row.value.clone(),
        };
        let client = match (style.is_named, style.form) {
            (false, _) => format!("{}", 7 * row.client),
            (true, FileFormat::Edn | FileFormat::Log) => format!(":c{}", row.client),
            (true, _) => format!("\"c{}\"", row.client),
        };
        let Row { kind, function, .. } = row;
        let order = match style.by_index {
            true => ("index", 3 * index),
            false => ("time", 1_000 * index),
        };
        lines.push(match style.form {
            FileFormat::Edn => format!(
                "{{:process {client}, :type :{kind}, :f :{function}, :value {value}, :{} {}}}",
                order.0, order.1
            ),
            FileFormat::Log => format!("INFO  jepsen.util - {client}\t:{kind}\t:{function}\t{value}"),
            FileFormat::OtherNames => format!(
                r#"{{"worker": {client}, "status": "{kind}", "op": "{function}", {}"v": {}, "{}": {}}}"#,
                if style.is_keyed {
                    format!(r#""k": "k{}", "#, row.key)
                } else {
                    String::new()
                },
                row.value.replace("nil", "null").replace(' ', ", "),
                if style.by_index { "idx" } else { "ts" },
                order.1
            ),
            FileFormat::Whole | FileFormat::Table => unreachable!("written above"),
            FileFormat::JsonLines | FileFormat::JsonArray => format!(
                r#"{{"process": {client}, "type": "{kind}", "f": "{function}", "value": {}, "{}": {}}}"#,
                value.replace("nil", "null").replace(' ', ", "),
                order.0,
                order.1
            ),
        });
    }
    // The order of a log is that of its lines.
    if style.form != FileFormat::Log {
        lines = style
            .order
            .iter()
            .filter(|index| **index < lines.len())
            .map(|index| lines[*index].clone())
            .collect();
    }
    match style.form {
        FileFormat::JsonArray => format!("[{}]", lines.join(",\n")),
        _ => lines.join("\n"),
    }
}

fn styles() -> impl Strategy<Value = RowStyle> {
    let form = prop::sample::select(vec![
        FileFormat::Edn,
        FileFormat::JsonLines,
        FileFormat::JsonArray,
        FileFormat::Log,
        FileFormat::OtherNames,
        FileFormat::Whole,
        FileFormat::Table,
    ]);
    let order = Just((0..200).collect::<Vec<usize>>()).prop_shuffle();
    (form, any::<bool>(), any::<bool>(), any::<bool>(), order).prop_map(
        |(form, is_keyed, by_index, is_named, order)| RowStyle {
            form,
            is_keyed,
            by_index,
            is_named,
            order,
        },
    )
}

fn histories() -> impl Strategy<Value = Vec<Request>> {
    let one =
        (0usize..4, 0u8..3, 0usize..3, 0i64..4, 0usize..4).prop_map(|(client, key, function, value, ending)| Request {
            client,
            key,
            function,
            value,
            ending,
        });
    prop::collection::vec(one, 1..40)
}

proptest! {
    #[test]
    fn all_formats_import_same_history(requests in histories(), one in styles(), other in styles()) {
        let mut rows = interleave_rows(&requests);
        // A read or a compare-and-set shows that rows have keys.
        rows.insert(0, Row { client: 9, kind: "invoke", function: "read", key: 0, value: "nil".to_owned() });
        let other = RowStyle { is_keyed: one.is_keyed, ..other };
        let first = format_history(&rows, &one);
        let second = format_history(&rows, &other);
        prop_assert_eq!(describe_operations(&first), describe_operations(&second), "{}\n\n{}", first, second);
        // Tribunal's own format gives the same events, whatever the order of its lines.
        let events = read(&first).expect("reads");
        let mut lines: Vec<String> = events.iter().map(|event| serde_json::to_string(event).expect("an event")).collect();
        lines.reverse();
        let own = format!("{{\"format\":\"tribunal-history\",\"version\":3}}\n{}", lines.join("\n"));
        prop_assert_eq!(read(&own).expect("reads"), events);
    }
}

#[test]
fn rows_are_sorted_by_index_or_time() {
    let row = |line: &str| format!("{{:process {line}}}");
    let rows = |order: [&str; 4]| {
        let rows = [
            "0, :type :invoke, :f :write, :value 8",
            "0, :type :ok, :f :write, :value 8",
            "1, :type :invoke, :f :read",
            "1, :type :ok, :f :read, :value nil",
        ];
        let rows: Vec<String> = rows
            .iter()
            .zip(order)
            .map(|(rest, order)| row(&format!("{rest}, {order}")))
            .collect();
        describe_operations(&rows.join("\n"))
    };
    let overlap = ["read nil Ok nil after ", "write {value 8} Ok nil after "];
    let apart = ["read nil Ok nil after write {value 8}", "write {value 8} Ok nil after "];
    assert_eq!(rows([":index 0", ":index 3", ":index 1", ":index 2"]), overlap);
    assert_eq!(rows([":time 10", ":time 90", ":time 20", ":time 30"]), overlap);
    assert_eq!(rows([":time 10", ":time 20", ":time 30", ":time 40"]), apart);
    assert_eq!(rows([":index 0", ":index 1", ":index 2", ":index 3"]), apart);
    // The operations are sequential by index, but overlap by time: neither is trusted alone.
    let both = [
        ":index 0, :time 10",
        ":index 1, :time 90",
        ":index 2, :time 20",
        ":index 3, :time 95",
    ];
    assert_eq!(rows(both), overlap);
    // Without either, the order of the lines counts.
    assert_eq!(rows(["", "", "", ""]), apart);
    // Logs of clients one after another, with a coarse clock: the write ended and the read began within one tick, and
    // so did two reads of one client. Their order is unknown.
    let logs = "{:process 1, :type :invoke, :f :read, :time 20}\n{:process 1, :type :ok, :f :read, :value nil, :time 20}
        {:process 1, :type :invoke, :f :read, :time 20}\n{:process 1, :type :ok, :f :read, :value 8, :time 30}
        {:process 0, :type :invoke, :f :write, :value 8, :time 10}\n{:process 0, :type :ok, :f :write, :value 8, :time 20}";
    assert_eq!(
        describe_operations(logs),
        [
            "read nil Ok 8 after ",
            "read nil Ok nil after ",
            "write {value 8} Ok nil after "
        ]
    );
}

#[test]
fn reports_conflicting_index_and_time() {
    let text = "{:process 0, :type :invoke, :f :write, :value 8, :index 0, :time 10}
{:process 0, :type :ok, :f :write, :value 8, :index 1, :time 90000000000}
{:process 1, :type :invoke, :f :read, :index 2, :time 20}
{:process 1, :type :ok, :f :read, :value nil, :index 3, :time 30}";
    let error = read(text).expect_err("a contradiction").to_string();
    assert!(
        error.starts_with(
            "x:3:1: :time and :index disagree about whether this operation started before the one on line 2"
        ),
        "{error}"
    );
}

#[test]
fn every_kind_of_object_may_have_keys() {
    for (function, input, returned, expected) in [
        ("add", "11", "11", "add {key cart, value 11} Ok nil after "),
        ("read", "nil", "#{11}", "read {key cart} Ok #{11} after "),
        ("acquire", "nil", "nil", "acquire {key cart} Ok nil after "),
        ("dequeue", "nil", "4", "dequeue {key cart} Ok 4 after "),
        (
            "txn",
            "[[:append 5 1]]",
            "[[:append 5 1]]",
            "txn {key cart, value [[:append 5 1]]} Ok [[:append 5 1]] after ",
        ),
    ] {
        let text = format!(
            "{{:process 9, :type :invoke, :f :read, :value [\"cart\" nil]}}
             {{:process 0, :type :invoke, :f :{function}, :value [\"cart\" {input}]}}
             {{:process 0, :type :ok, :f :{function}, :value [\"cart\" {returned}]}}"
        );
        assert!(
            describe_operations(&text).contains(&expected.to_owned()),
            "{:?}",
            describe_operations(&text)
        );
    }
    // Elements that are pairs are not keys, since a read has none.
    let pairs = "{:process 0, :type :invoke, :f :add, :value [1 2]}\n{:process 0, :type :ok, :f :add, :value [1 2]}
        {:process 0, :type :invoke, :f :read, :value nil}\n{:process 0, :type :ok, :f :read, :value #{[1 2]}}";
    assert_eq!(describe_operations(pairs)[0], "add {value [1 2]} Ok nil after ");
}

#[test]
fn row_without_key_is_skipped_or_rejected() {
    let keyed =
        "{:process 0, :type :invoke, :f :read, :value [1 nil]}\n{:process 0, :type :ok, :f :read, :value [1 nil]}\n";
    let bare = |f: &str, value: &str, kind: &str| {
        format!(
            "{keyed}{{:process 1, :type :invoke, :f :{f}, :value {value}}}\n{{:process 1, :type :{kind}, :f :{f}, :value {value}}}"
        )
    };
    for (f, value, kind) in [("read", "nil", "fail"), ("read", "nil", "info"), ("write", "4", "fail")] {
        let text = bare(f, value, kind);
        assert_eq!(describe_operations(&text), ["read {key 1} Ok nil after "], "{text}");
        assert!(
            notes(&text)[0].starts_with("ignored 1 operation that had no key"),
            "{:?}",
            notes(&text)
        );
    }
    for (f, value, kind) in [("read", "nil", "ok"), ("write", "4", "info"), ("write", "4", "ok")] {
        let error = read(&bare(f, value, kind)).expect_err("whose is it?").to_string();
        assert!(error.starts_with("x:3:1: expected [key value] as :value"), "{error}");
    }
}

#[test]
fn accepts_arbitrary_client_names() {
    let text = "{:process :loader, :type :invoke, :f :write, :value 1}
        {:process 4, :type :invoke, :f :read}
        {:process -1, :type :invoke, :f :write, :value 2}
        {:process :clock, :type :info, :f :tick}
        {:process :loader, :type :info, :f :write, :value 1}
        {:process :loader, :type :invoke, :f :write, :value 3}";
    let events = read(text).expect("reads");
    let sessions: Vec<u32> = pair(&events).expect("pairs").iter().map(|one| one.process.0).collect();
    assert_eq!(sessions, [5, 4, 6, 5]);

    let processes: Vec<u32> = events
        .iter()
        .filter_map(|event| match event {
            Event::Invoke(one) => Some(one.process.0),
            _ => None,
        })
        .collect();
    assert_eq!(
        processes,
        [5, 4, 6, 7],
        "after an indeterminate operation a client goes on as another process"
    );
    assert_eq!(notes(text), ["client 5 is :loader, client 6 is -1"]);
}

#[test]
fn imports_nemesis_actions_as_nemesis_events() {
    let row = |f: &str, value: &str, time: u64| {
        format!("{{:process :nemesis, :type :info, :f :{f}, :value {value}, :time {time}}}\n")
    };
    let text = [
        "{:process 0, :type :invoke, :f :read, :time 1}\n".to_owned(),
        row("start-partition", ":majority", 2),
        row("start-partition", "[:isolated {\"n1\" #{\"n2\"}}]", 3),
        row("kill", "[\"n2\"]", 4),
        row("kill", "{\"n2\" :killed}", 5),
        row("strobe-clock", "nil", 6),
        row("strobe-clock", "nil", 7),
        row("stop-partition", "nil", 8),
        row("stop-partition", ":healed", 9),
        row("start", ":all", 10),
        row("start", ":all", 12),
    ];
    let events = read(&text.concat()).expect("reads");
    let mut spans: BTreeMap<u32, (String, u64, u64, bool, usize)> = BTreeMap::new();
    for event in &events {
        let Event::Nemesis(event) = event else { continue };
        assert_eq!(event.kind, FaultKind::Recorded);
        let name = event.fault.parameters().unwrap_or_default();
        let span = spans.entry(event.step).or_insert((name, event.time_ns, 0, false, 0));
        span.2 = event.time_ns;
        span.3 |= event.action == NemesisAction::Effective;
        span.4 = span.4.max(event.nodes.len());
    }
    let expected = [
        ("start-partition", 2, 9, true, 0),
        ("kill", 4, 12, true, 1),
        ("strobe-clock", 6, 7, true, 0),
    ];
    let expected = expected.map(|(name, from, to, effective, nodes)| (name.to_owned(), from, to, effective, nodes));
    assert_eq!(spans.into_values().collect::<Vec<_>>(), expected);
}

#[test]
fn nemesis_action_with_one_row_begins_or_ends_a_fault() {
    let actions = [
        "start-cut",
        "stop-cut",
        "kill",
        "compact",
        "start",
        "netem",
        "stop-netem",
        "compact",
    ];
    let rows = (2..)
        .zip(actions)
        .map(|(time, f)| format!("{{:process :nemesis, :type :info, :f :{f}, :value \"n1\", :time {time}}}\n"));
    let text = rows.fold(
        "{:process 0, :type :invoke, :f :read, :time 1}\n".to_owned(),
        |text, row| text + &row,
    );

    let mut spans = BTreeMap::new();
    for event in &read(&text).expect("reads") {
        let Event::Nemesis(event) = event else { continue };
        let (_, stop_ns, nodes) = spans.entry(event.step).or_insert((event.time_ns, None, 0));
        match event.action {
            NemesisAction::Stop => *stop_ns = Some(event.time_ns),
            NemesisAction::Effective => *nodes = event.nodes.len(),
            _ => {}
        }
    }
    assert_eq!(
        Vec::from_iter(spans.into_values()),
        [
            (2, Some(3), 1),
            (4, Some(6), 1),
            (5, Some(5), 1),
            (7, Some(8), 1),
            (9, Some(9), 0)
        ]
    );
}

#[test]
fn guesses_specification_only_if_values_fit() {
    let history = |rows: &[(&str, &str, &str)]| {
        let mut text = String::new();
        for (f, input, returned) in rows {
            text.push_str(&format!(
                "{{:process 0, :type :invoke, :f :{f}, :value {input}}}\n{{:process 0, :type :ok, :f :{f}, :value {returned}}}\n"
            ));
        }
        guess(&text)
    };
    use Guess::{Ask, Certain};
    for (rows, expected) in [
        (
            &[("write", "1", "1"), ("read", "nil", "1")][..],
            Certain("cas-register"),
        ),
        (
            &[("write", "1", "1"), ("read", "nil", "#{1}")],
            Ask(vec!["causal-reverse", "set"]),
        ),
        (
            &[("write", "[1]", "[1]"), ("read", "nil", "[1]")],
            Certain("cas-register"),
        ),
        (
            &[
                ("write", "[[:w 1 1]]", "[[:w 1 1]]"),
                ("read", "[[:r 1 nil]]", "[[:r 1 1]]"),
            ],
            Certain("long-fork"),
        ),
        (&[("txn", "[[:w 1 1]]", "[[:w 1 1]]")], Certain("rw-register")),
        (&[("txn", "[[:append 1 1]]", "[[:append 1 1]]")], Certain("list-append")),
        (
            &[
                ("transfer", "{:from 1, :to 2, :amount 5}", "{:from 1, :to 2, :amount 5}"),
                ("read", "nil", "{1 5}"),
            ],
            Certain("bank"),
        ),
        (&[("add", "1", "1"), ("read", "nil", "#{1}")], Certain("set")),
        (&[("add", "1", "1"), ("read", "nil", "1")], Certain("counter")),
        (
            &[("enqueue", "1", "1"), ("dequeue", "nil", "1")],
            Ask(vec!["fifo-queue", "total-queue", "unordered-queue"]),
        ),
        (
            &[("enqueue", "1", "1"), ("drain", "nil", "[1]")],
            Certain("total-queue"),
        ),
        (
            &[("acquire", "nil", "nil"), ("release", "nil", "nil")],
            Certain("mutex"),
        ),
        (
            &[("acquire", "nil", "nil"), ("acquire", "nil", "nil")],
            Ask(vec!["mutex", "reentrant-mutex"]),
        ),
        (&[("send", "1", "1")], Ask(vec![])),
    ] {
        assert_eq!(history(rows), expected, "{rows:?}");
    }
}

#[test]
fn keys_only_responses_have_no_values() {
    let operation = |input: &str, output: &str| {
        format!(
            "{{\n  \"ClientId\": 1,\n  \"Input\": {input},\n  \"Call\": 10,\n  \"Output\": {output},\n  \"Return\": 20\n}}\n"
        )
    };
    let range = r#"{"Type":"range","Range":{"Start":"a","End":"b","KeysOnly":true}}"#;
    let answer = r#"{"Range":{"KVs":[{"Key":"a","Value":{},"ModRevision":2,"Version":1}],"Count":1},"Revision":2}"#;
    let events = read(&operation(range, answer)).expect("reads");
    let kvs = Value::List(vec![Value::map([
        ("key", "a".into()),
        ("mod", 2.into()),
        ("version", 1.into()),
    ])]);
    assert_eq!(pair(&events).expect("pairs")[0].output.get("kvs"), Some(&kvs));
}

#[test]
fn accepts_dates_as_times() {
    let row = |client: u8, kind: &str, f: &str, value: &str, time: &str| {
        format!(r#"{{"process":{client},"type":"{kind}","f":"{f}","value":{value},"time":"2024-05-01T{time}"}}"#)
    };
    // The file has one client after the other.
    let rows = |zone: &str| {
        let time = |time: &str| format!("{time}{zone}");
        [
            row(1, "INVOKE", "read", "null", &time("10:00:02.25")),
            row(1, "OK", "read", "1", &time("10:00:03")),
            row(0, "INVOKE", "write", "1", &time("10:00:00")),
            row(0, "OK", "write", "1", &time("10:00:01")),
        ]
        .join("\n")
    };
    for zone in ["Z", "+02:00", ""] {
        assert_eq!(
            describe_operations(&rows(zone)),
            ["read nil Ok 1 after write {value 1}", "write {value 1} Ok nil after "]
        );
        let times: Vec<u64> = read(&rows(zone)).expect("reads").iter().map(Event::time_ns).collect();
        assert_eq!(times, [0, 1_000_000_000, 2_250_000_000, 3_000_000_000]);
    }
    let error = read(&rows(" or so")).expect_err("no date").to_string();
    assert!(error.starts_with("x:1:1: expected nanoseconds or a date"), "{error}");
}

#[test]
fn reports_wrapper_object_around_rows() {
    let text = r#"{"f": "run", "history": [{"process":0,"type":"invoke","f":"read","value":null}]}"#;
    let error = read(text).expect_err("no row").to_string();
    assert!(
        error.starts_with("x:1:1: the operations are nested under history"),
        "{error}"
    );
}
