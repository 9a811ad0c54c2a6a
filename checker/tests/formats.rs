//! One history has one verdict, whatever its format, with or without keys, whatever the order of its rows if they have
//! an index or a time, and whatever the names of its clients.
//!
//! Histories of a few clients are generated for each kind of object, some with stale answers. Each is checked as the
//! events that Tribunal would have recorded, and must get the same verdict in every supported format.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::path::Path;

use tribunal_checker::generate::Draw;
use tribunal_checker::{Options, check};
use tribunal_history::binary::{Compression, Writer};
use tribunal_history::import::Stream;
use tribunal_history::{Event, Outcome};

/// A value, which each format writes in its own way.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Datum {
    Nil,
    Int(i64),
    Text(String),
    /// A keyword in EDN.
    Word(&'static str),
    List(Vec<Datum>),
}

use Datum::{Int, List, Nil, Text, Word};

impl Datum {
    fn edn(&self) -> String {
        match self {
            Nil => "nil".to_owned(),
            Int(number) => number.to_string(),
            Text(text) => format!("{text:?}"),
            Word(name) => format!(":{name}"),
            List(list) => format!("[{}]", list.iter().map(Self::edn).collect::<Vec<_>>().join(" ")),
        }
    }

    fn json(&self) -> String {
        match self {
            Nil => "null".to_owned(),
            Int(number) => number.to_string(),
            Text(text) => format!("{text:?}"),
            Word(name) => format!("{name:?}"),
            List(list) => format!("[{}]", list.iter().map(Self::json).collect::<Vec<_>>().join(",")),
        }
    }

    fn list(&self) -> &[Datum] {
        match self {
            List(list) => list,
            _ => &[],
        }
    }

    fn int(&self) -> i64 {
        match self {
            Int(number) => *number,
            other => panic!("expected a number, found {other:?}"),
        }
    }
}

/// The state of an object: the value of a register, the elements of a set or of a queue, or the keys of transactions.
type State = BTreeMap<i64, Vec<Datum>>;

/// A kind of object, with its requests and its answers; none if it refuses a request.
struct ObjectKind {
    specification: &'static str,
    /// A request that changes nothing for others.
    asks: (&'static str, Datum),
    draw: fn(&mut Draw, i64) -> (&'static str, Datum),
    answer: fn(&mut State, &str, &Datum) -> Option<Datum>,
}

fn random_number(draw: &mut Draw, below: u64) -> i64 {
    draw.below(below) as i64
}

fn apply_to_register(state: &mut State, function: &str, request: &Datum) -> Option<Datum> {
    let held = state.entry(0).or_insert_with(|| vec![Nil]);
    match (function, request.list()) {
        ("read", _) => return Some(held[0].clone()),
        ("cas", [expect, value]) if held[0] == *expect => held[0] = value.clone(),
        ("cas", _) => return None,
        _ => held[0] = request.clone(),
    }
    Some(request.clone())
}

fn apply_to_string(state: &mut State, function: &str, request: &Datum) -> Option<Datum> {
    let held = state.entry(0).or_insert_with(|| vec![Nil]);
    match (function, request, &held[0]) {
        ("get", _, text) => return Some(text.clone()),
        ("append", Text(more), Text(text)) => held[0] = Text(format!("{text}{more}")),
        _ => held[0] = request.clone(),
    }
    Some(request.clone())
}

fn apply_to_collection(state: &mut State, function: &str, request: &Datum) -> Option<Datum> {
    let held = state.entry(0).or_default();
    match function {
        "read" => Some(List(held.clone())),
        "drain" => Some(List(std::mem::take(held))),
        "dequeue" if held.is_empty() => Some(Nil),
        "dequeue" => Some(held.remove(0)),
        _ => {
            held.push(request.clone());
            Some(request.clone())
        }
    }
}

fn apply_to_counter(state: &mut State, function: &str, request: &Datum) -> Option<Datum> {
    let held = state.entry(0).or_insert_with(|| vec![Int(0)]);
    if function == "read" {
        return Some(held[0].clone());
    }
    held[0] = Int(held[0].int() + request.int());
    Some(request.clone())
}

fn apply_to_lock(state: &mut State, function: &str, _: &Datum) -> Option<Datum> {
    let held = state.entry(0).or_default();
    match (function, held.is_empty()) {
        ("acquire", true) => held.push(Nil),
        ("release", false) => held.clear(),
        _ => return None,
    }
    Some(Nil)
}

fn apply_transaction(state: &mut State, _: &str, request: &Datum) -> Option<Datum> {
    let steps = request.list().iter().map(|step| {
        let [function, key, value] = step.list() else {
            panic!("no step: {step:?}");
        };
        let held = state.entry(key.int()).or_default();
        let value = match function {
            Word("append") => {
                held.push(value.clone());
                value.clone()
            }
            Word("w") => {
                *held = vec![value.clone()];
                value.clone()
            }
            Word("r") => List(held.clone()),
            other => panic!("no function: {other:?}"),
        };
        List(vec![function.clone(), key.clone(), value])
    });
    Some(List(steps.collect()))
}

/// Like [`apply_transaction`], for registers, whose reads return a single value.
fn transaction_on_registers(state: &mut State, function: &str, request: &Datum) -> Option<Datum> {
    let answer = apply_transaction(state, function, request)?;
    let steps = answer.list().iter().map(|step| match step.list() {
        [Word("r"), key, List(held)] => List(vec![Word("r"), key.clone(), held.first().cloned().unwrap_or(Nil)]),
        _ => step.clone(),
    });
    Some(List(steps.collect()))
}

fn random_steps(draw: &mut Draw, index: i64, write: &'static str) -> Datum {
    let count = 1 + random_number(draw, 2);
    let first = random_number(draw, 2);
    let step = |at: i64, writes: bool| match writes {
        true => List(vec![Word(write), Int(first + at), Int(10 * index + at)]),
        false => List(vec![Word("r"), Int(first + at), Nil]),
    };
    List((0..count).map(|at| step(at, draw.percent(50))).collect())
}

const OBJECTS: [ObjectKind; 12] = [
    ObjectKind {
        specification: "cas-register",
        asks: ("read", Nil),
        draw: |draw, _| match draw.below(4) {
            0 => ("write", Int(random_number(draw, 4))),
            1 => (
                "cas",
                List(vec![Int(random_number(draw, 4)), Int(random_number(draw, 4))]),
            ),
            _ => ("read", Nil),
        },
        answer: apply_to_register,
    },
    // The same without compare-and-sets, for formats that have none.
    ObjectKind {
        specification: "cas-register",
        asks: ("read", Nil),
        draw: |draw, index| match draw.below(2) {
            0 => ("write", Int(index)),
            _ => ("read", Nil),
        },
        answer: apply_to_register,
    },
    ObjectKind {
        specification: "kv",
        asks: ("get", Nil),
        draw: |draw, index| match draw.below(5) {
            0 => ("put", Text(format!("p{index}"))),
            1 | 2 => ("append", Text(format!("a{index}"))),
            _ => ("get", Nil),
        },
        answer: apply_to_string,
    },
    ObjectKind {
        specification: "set",
        asks: ("read", Nil),
        draw: |draw, index| match draw.below(2) {
            0 => ("add", Int(index)),
            _ => ("read", Nil),
        },
        answer: apply_to_collection,
    },
    ObjectKind {
        specification: "counter",
        asks: ("read", Nil),
        draw: |draw, index| match draw.below(2) {
            0 => ("add", Int(1 + index)),
            _ => ("read", Nil),
        },
        answer: apply_to_counter,
    },
    ObjectKind {
        specification: "fifo-queue",
        asks: ("dequeue", Nil),
        draw: |draw, index| match draw.below(2) {
            0 => ("enqueue", Int(index)),
            _ => ("dequeue", Nil),
        },
        answer: apply_to_collection,
    },
    ObjectKind {
        specification: "unordered-queue",
        asks: ("dequeue", Nil),
        draw: |draw, index| match draw.below(2) {
            0 => ("enqueue", Int(index)),
            _ => ("dequeue", Nil),
        },
        // A dequeue that finds nothing must end with `fail`.
        answer: |state, function, request| {
            apply_to_collection(state, function, request).filter(|answer| *answer != Nil)
        },
    },
    ObjectKind {
        specification: "total-queue",
        asks: ("dequeue", Nil),
        draw: |draw, index| match draw.below(7) {
            0..=2 => ("enqueue", Int(index)),
            3 => ("drain", Nil),
            _ => ("dequeue", Nil),
        },
        answer: apply_to_collection,
    },
    ObjectKind {
        specification: "mutex",
        asks: ("acquire", Nil),
        draw: |draw, _| match draw.below(2) {
            0 => ("acquire", Nil),
            _ => ("release", Nil),
        },
        answer: apply_to_lock,
    },
    ObjectKind {
        specification: "unique-ids",
        asks: ("generate", Nil),
        draw: |_, _| ("generate", Nil),
        answer: |state, _, _| {
            apply_to_counter(state, "add", &Int(1)).and_then(|_| apply_to_counter(state, "read", &Nil))
        },
    },
    ObjectKind {
        specification: "list-append",
        asks: ("txn", List(Vec::new())),
        draw: |draw, index| ("txn", random_steps(draw, index, "append")),
        answer: apply_transaction,
    },
    ObjectKind {
        specification: "rw-register",
        asks: ("txn", List(Vec::new())),
        draw: |draw, index| ("txn", random_steps(draw, index, "w")),
        answer: transaction_on_registers,
    },
];

/// A row of a client.
#[derive(Clone, Debug)]
struct Row {
    client: usize,
    kind: &'static str,
    function: &'static str,
    key: Option<u64>,
    value: Datum,
}

/// An open operation.
struct PendingOperation {
    row: Row,
    /// The result, once the operation has taken effect.
    answer: Option<Option<Datum>>,
}

const CLIENTS: usize = 4;

/// Generates the rows of concurrent clients. `lies` is the percentage of operations that are answered from an earlier
/// state and have no effect.
fn generate_rows(object: &ObjectKind, draw: &mut Draw, is_keyed: bool, lies: u32) -> Vec<Row> {
    let (mut rows, mut open) = (Vec::new(), BTreeMap::<usize, PendingOperation>::new());
    let mut states: BTreeMap<Option<u64>, Vec<State>> = BTreeMap::new();
    let operations = 6 + random_number(draw, 20);
    let mut begun = 0;
    // A request for a value shows whether the rows have keys.
    let asks = Row {
        client: CLIENTS,
        kind: "invoke",
        function: object.asks.0,
        key: is_keyed.then_some(0),
        value: object.asks.1.clone(),
    };
    if object.asks.1 == Nil {
        rows.extend([asks.clone(), Row { kind: "fail", ..asks }]);
    }
    while begun < operations || !open.is_empty() {
        let client = draw.below(CLIENTS as u64) as usize;
        let Some(mut one) = open.remove(&client) else {
            if begun < operations {
                let (function, value) = (object.draw)(draw, begun);
                let row = Row {
                    client,
                    kind: "invoke",
                    function,
                    key: is_keyed.then(|| draw.below(2)),
                    value,
                };
                rows.push(row.clone());
                open.insert(client, PendingOperation { row, answer: None });
                begun += 1;
            }
            continue;
        };
        if one.answer.is_none() {
            let past = states.entry(one.row.key).or_insert_with(|| vec![State::new()]);
            let is_lie = draw.percent(lies);
            let from = if is_lie {
                draw.below(past.len() as u64) as usize
            } else {
                past.len() - 1
            };
            let mut state = past[from].clone();
            one.answer = Some((object.answer)(&mut state, one.row.function, &one.row.value));
            if !is_lie {
                past.push(state);
            }
            open.insert(client, one);
            continue;
        }
        let (kind, value) = match one.answer.flatten() {
            None => ("fail", one.row.value.clone()),
            Some(_) if draw.percent(8) => ("info", one.row.value.clone()),
            Some(answer) => ("ok", answer),
        };
        rows.push(Row { kind, value, ..one.row });
    }
    rows
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Format {
    /// Tribunal's JSON Lines, and its binary format.
    Own,
    OwnBinary,
    /// Maps, one after another or in a vector.
    Edn,
    EdnVector,
    /// `[process type f value]`, as in old histories.
    EdnRows,
    JsonLines,
    JsonArray,
    Log,
    /// `operations.json` of etcd's robustness tests.
    Etcd,
}

const FORMATS: [Format; 9] = [
    Format::Own,
    Format::OwnBinary,
    Format::Edn,
    Format::EdnVector,
    Format::EdnRows,
    Format::JsonLines,
    Format::JsonArray,
    Format::Log,
    Format::Etcd,
];

/// Formats the rows as Tribunal records them, one event per line.
fn format_native(rows: &[Row]) -> Vec<String> {
    let mut processes: Vec<usize> = (0..=CLIENTS).collect();
    let mut next = processes.len();
    let event = |(seq, row): (usize, &Row)| {
        let process = processes[row.client];
        let head = format!(r#""seq":{seq},"time_ns":{},"process":{process}"#, 1_000 * seq);
        let value = row.value.json();
        if row.kind == "invoke" {
            let key = row.key.map(|key| format!(r#""key":"k{key}""#));
            let value = match (row.function, row.value.list()) {
                (_, _) if row.value == Nil => None,
                ("cas", [expect, value]) => Some(format!(r#""expect":{},"value":{}"#, expect.json(), value.json())),
                _ => Some(format!(r#""value":{value}"#)),
            };
            let input: Vec<String> = key.into_iter().chain(value).collect();
            let function = row.function;
            let input = input.join(",");
            return format!(r#"{{"type":"invoke",{head},"node":"n1","function":"{function}","input":{{{input}}}}}"#);
        }
        if row.kind == "info" {
            // The operation may still be running, so its client continues as another process.
            processes[row.client] = next;
            next += 1;
        }
        let output = match (row.kind, row.function) {
            ("ok", "read" | "get" | "dequeue" | "drain" | "generate" | "txn") => value,
            ("ok", "cas") => r#"{"swapped":true}"#.to_owned(),
            _ => "null".to_owned(),
        };
        format!(r#"{{"type":"{}",{head},"output":{output}}}"#, row.kind)
    };
    rows.iter().enumerate().map(event).collect()
}

/// Formats the rows as operations of etcd's tests; none if these have no such operations.
fn format_etcd(rows: &[Row]) -> Option<Vec<String>> {
    let mut open: BTreeMap<usize, (usize, &Row)> = BTreeMap::new();
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        if row.kind == "invoke" {
            open.insert(row.client, (index, row));
            continue;
        }
        let (call, begun) = open.remove(&row.client)?;
        let key = format!("k{}", row.key.unwrap_or(9));
        let (input, mut output) = match (row.function, &row.value) {
            ("write", value) => {
                let value = value.int();
                let put =
                    format!(r#"{{"Type":"put-operation","Put":{{"Key":"{key}","Value":{{"Value":"{value}"}}}}}}"#);
                (
                    format!(r#"{{"Type":"txn","Txn":{{"OperationsOnSuccess":[{put}]}}}}"#),
                    r#"{"Txn":{"Results":[{}]}}"#.to_owned(),
                )
            }
            ("read", value) => {
                let kvs = match value {
                    Int(value) => format!(r#"{{"Key":"{key}","Value":{{"Value":"{value}"}}}}"#),
                    _ => String::new(),
                };
                let count = usize::from(!kvs.is_empty());
                (
                    format!(r#"{{"Type":"range","Range":{{"Start":"{key}"}}}}"#),
                    format!(r#"{{"Range":{{"KVs":[{kvs}],"Count":{count}}}}}"#),
                )
            }
            _ => return None,
        };
        match row.kind {
            "fail" => output = r#"{"ClientError":"not done"}"#.to_owned(),
            "info" => output = r#"{"Error":"timed out"}"#.to_owned(),
            _ => {}
        }
        let client = begun.client;
        let call = 10 * call;
        let end = 10 * index;
        lines.push(format!(
            r#"{{"ClientId":{client},"Input":{input},"Call":{call},"Output":{output},"Return":{end}}}"#
        ));
    }
    Some(lines)
}

/// The format of the rows.
#[derive(Clone, Debug)]
struct RowStyle {
    format: Format,
    /// The fields that give the order, apart from the position in the file.
    has_index: bool,
    has_time: bool,
    /// True if clients have names.
    is_named: bool,
}

/// Formats a row as Jepsen does.
fn format_jepsen(index: usize, row: &Row, style: &RowStyle) -> String {
    let value = match row.key {
        Some(key) => List(vec![Text(format!("k{key}")), row.value.clone()]),
        None => row.value.clone(),
    };
    let Row { kind, function, .. } = row;
    let is_json = matches!(style.format, Format::JsonLines | Format::JsonArray);
    let client = match (style.is_named, is_json) {
        (false, _) => format!("{}", 3 * row.client),
        (true, false) => format!(":worker-{}", row.client),
        (true, true) => format!("\"worker {}\"", row.client),
    };
    let mut order: Vec<(&str, usize)> = Vec::new();
    order.extend(style.has_index.then_some(("index", 2 * index)));
    order.extend(style.has_time.then_some(("time", 1_000_000 * index)));
    match style.format {
        Format::EdnRows => format!("[{client} :{kind} :{function} {}]", value.edn()),
        Format::Log => format!("INFO  jepsen.util - {client}\t:{kind}\t:{function}\t{}", value.edn()),
        _ if is_json => {
            let order: Vec<String> = order.iter().map(|(name, at)| format!(r#","{name}":{at}"#)).collect();
            let value = value.json();
            let order = order.concat();
            format!(r#"{{"process":{client},"type":"{kind}","f":"{function}","value":{value}{order}}}"#)
        }
        _ => {
            let order: Vec<String> = order.iter().map(|(name, at)| format!(", :{name} {at}")).collect();
            let value = value.edn();
            format!(
                "{{:process {client}, :type :{kind}, :f :{function}, :value {value}{}}}",
                order.concat()
            )
        }
    }
}

/// Returns the file; none if the format does not support such a history.
fn encode_file(rows: &[Row], style: &RowStyle, draw: &mut Draw) -> Option<Vec<u8>> {
    let mut lines = match style.format {
        Format::Own | Format::OwnBinary => format_native(rows),
        Format::Etcd => format_etcd(rows)?,
        _ => rows
            .iter()
            .enumerate()
            .map(|(index, row)| format_jepsen(index, row, style))
            .collect(),
    };
    let tells_order = match style.format {
        Format::Own | Format::Etcd => true,
        Format::OwnBinary | Format::EdnRows | Format::Log => false,
        _ => style.has_index || style.has_time,
    };
    if tells_order {
        for index in (1..lines.len()).rev() {
            lines.swap(index, draw.below(index as u64 + 1) as usize);
        }
    }
    Some(
        match style.format {
            Format::OwnBinary => {
                let mut writer = Writer::new(Vec::new(), Compression::Deflate).expect("a head");
                for line in lines {
                    let event: Event = serde_json::from_str(&line).expect("an event");
                    writer.write(&event).expect("it fits");
                }
                return Some(writer.finish().expect("an end"));
            }
            Format::Own => format!(
                "{{\"format\":\"tribunal-history\",\"version\":2}}\n{}\n",
                lines.join("\n")
            ),
            Format::EdnVector => format!("[{}]", lines.join("\n ")),
            Format::JsonArray => format!("[{}]", lines.join(",\n")),
            _ => lines.join("\n"),
        }
        .into_bytes(),
    )
}

fn verdict(specification: &str, file: Vec<u8>) -> Result<Outcome, String> {
    let read = Stream::new(Path::new("history"), Cursor::new(file)).and_then(|mut stream| stream.read_all());
    let events = read.map_err(|error| error.to_string())?;
    // Only the verdict is used.
    let options = Options {
        findings_max: 0,
        minimise_steps: 1_000,
        ..Options::default()
    };
    let checked = check(specification, &events, &options);
    checked.map(|result| result.outcome).map_err(|error| error.to_string())
}

/// Tries 25 histories of each kind of object, or the number in `TRIBUNAL_DIFFERENTIAL`.
#[test]
fn verdict_is_same_in_every_history_format() {
    let each = std::env::var("TRIBUNAL_DIFFERENTIAL");
    let each: u64 = each.map_or(25, |each| each.parse().expect("a number of histories"));
    let mut used = BTreeSet::new();
    for (kind, object) in OBJECTS.iter().enumerate() {
        let mut outcomes = BTreeMap::new();
        for seed in 0..each {
            let mut draw = Draw::new(1_000 * seed + kind as u64);
            let is_keyed = draw.percent(50);
            let lies = [0, 25][draw.below(2) as usize];
            let rows = generate_rows(object, &mut draw, is_keyed, lies);
            let mut expected = None;
            for format in FORMATS {
                let style = RowStyle {
                    format,
                    has_index: draw.percent(50),
                    has_time: draw.percent(50),
                    is_named: draw.percent(50),
                };
                let Some(file) = encode_file(&rows, &style, &mut draw) else {
                    continue;
                };
                used.insert(format);
                let specification = match format {
                    Format::Etcd => "etcd-kv",
                    _ => object.specification,
                };
                let text = String::from_utf8_lossy(&file).into_owned();
                let found = verdict(specification, file);
                let expected = expected.get_or_insert_with(|| found.clone());
                assert_eq!(found, *expected, "{specification}, seed {seed}, {style:?}:\n{text}");
            }
            *outcomes
                .entry(format!("{:?}", expected.expect("a verdict")))
                .or_insert(0) += 1;
        }
        let has = |outcome: &str| outcomes.contains_key(&format!("Ok({outcome})"));
        assert!(has("Pass") && has("Fail"), "{}: {outcomes:?}", object.specification);
        assert!(
            outcomes.keys().all(|outcome| outcome.starts_with("Ok(")),
            "{outcomes:?}"
        );
    }
    assert_eq!(used.len(), FORMATS.len(), "each format had a history: {used:?}");
}
