//! The habits of recorders.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};

use super::store::{Action, Operation, Workload};

type Fields = Map<String, Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Json,
    Csv,
    /// CSV with an index column, and with decimals in the columns of integers that have gaps.
    Pandas,
    /// One row for the call and one for the return.
    Events,
    Porcupine,
    /// The arguments and the response are objects next to the function and the key.
    Nested,
    /// The request is an enum, and the response a `Result`.
    Serde,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListSyntax {
    Json,
    Python,
    Go,
    /// Without brackets.
    Joined,
}

/// The content of `value` in a read whose result is in another field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leftover {
    Nothing,
    Zero,
    /// The result that the harness expected.
    Expectation,
}

#[derive(Clone, Debug)]
pub(crate) struct Dialect {
    format: Format,
    /// Go's `omitempty`.
    omits_zeros: bool,
    first_time: u64,
    /// The first value, and true if values are strings.
    values: (u64, bool),
    /// True if reads return numbers as strings.
    prints_results: bool,
    /// The result of a read that found nothing.
    missing: Value,
    /// The field for the outcome, with its values for success and for a timeout.
    outcome: (&'static str, Value, Value),
    /// The field that says whether a compare-and-set swapped, with its values for yes and no.
    swapped: (&'static str, Value, Value),
    result: (&'static str, Leftover),
    key: &'static str,
    /// A field that tells the two objects apart, which then have the same key.
    key_part: Option<&'static str>,
    lists: ListSyntax,
    /// The field for the transaction, if each step has a row.
    transaction: Option<&'static str>,
    extras: Vec<&'static str>,
}

/// The parts of a row.
struct Row {
    head: Fields,
    function: &'static str,
    request: Fields,
    response: Fields,
    times: [u64; 2],
}

fn pick<T: Clone>(rng: &mut ChaCha8Rng, all: &[T]) -> T {
    all.choose(rng).expect("a choice").clone()
}

/// Replaces a habit in a third of the dialects.
fn vary<T: Clone>(rng: &mut ChaCha8Rng, habit: &mut T, others: &[T]) {
    if rng.random_ratio(1, 3) {
        *habit = pick(rng, others);
    }
}

impl Dialect {
    /// Returns a dialect that follows the manual.
    pub(crate) fn plain(rng: &mut ChaCha8Rng) -> Self {
        Self {
            format: pick(rng, &[Format::Json, Format::Csv, Format::Events]),
            omits_zeros: false,
            first_time: pick(rng, &[0, 1_000]),
            values: (rng.random_range(0..2), rng.random()),
            prints_results: false,
            missing: Value::Null,
            outcome: ("status", json!("ok"), json!("timeout")),
            swapped: ("status", json!("ok"), json!("fail")),
            result: ("value", Leftover::Nothing),
            key: "key",
            key_part: None,
            lists: ListSyntax::Json,
            transaction: None,
            extras: Vec::new(),
        }
    }

    pub(crate) fn random(rng: &mut ChaCha8Rng, workload: Workload) -> Self {
        use Format::{Csv, Events, Json, Nested, Pandas, Porcupine, Serde};

        let mut dialect = Self::plain(rng);
        dialect.format = pick(rng, &[Json, Json, Csv, Pandas, Events, Porcupine, Nested, Serde]);
        dialect.omits_zeros = matches!(dialect.format, Json | Events | Porcupine | Nested) && rng.random();
        dialect.lists = pick(
            rng,
            &[ListSyntax::Json, ListSyntax::Python, ListSyntax::Go, ListSyntax::Joined],
        );
        dialect.prints_results = workload == Workload::Register && rng.random_ratio(1, 8);

        let flag = |name| (name, json!(true), json!(false));
        let outcomes = [
            flag("ok"),
            flag("success"),
            flag("acked"),
            ("error", json!(""), json!("context deadline exceeded")),
            ("trouble", json!(""), json!("no response")),
            ("timed_out", json!(false), json!(true)),
            ("code", json!(0), json!(14)),
        ];
        dialect.outcome = if rng.random() {
            pick(rng, &outcomes)
        } else {
            dialect.outcome
        };
        let swaps = [
            flag("swapped"),
            flag("succeeded"),
            flag("applied"),
            ("rows", json!(1), json!(0)),
        ];
        if dialect.outcome.0 != "status" || rng.random() {
            dialect.swapped = pick(rng, &swaps);
        }
        if rng.random() {
            let name = pick(rng, &["output", "result", "response", "actual"]);
            dialect.result = (
                name,
                pick(rng, &[Leftover::Nothing, Leftover::Zero, Leftover::Expectation]),
            );
        }

        vary(
            rng,
            &mut dialect.missing,
            &[json!(""), json!(0), json!(-1), json!("<nil>"), json!("EMPTY")],
        );
        dialect.values.0 += u64::from(dialect.missing == json!(0));
        vary(rng, &mut dialect.key, &["k", "address", "register", "sku"]);
        dialect.key_part = rng
            .random_ratio(1, 8)
            .then(|| pick(rng, &["bucket", "region", "server"]));
        if workload == Workload::Transactions && rng.random() {
            dialect.transaction = Some(pick(rng, &["txn_id", "tx", "unit", "id"]));
        }
        let extras = [
            "request_id",
            "attempt",
            "zone",
            "node",
            "note",
            "cached",
            "latency_us",
            "term",
        ];
        let count = rng.random_range(0..3);
        dialect.extras = extras.sample(rng, count).copied().collect();
        dialect
    }

    pub(crate) fn write(&self, rng: &mut ChaCha8Rng, operations: &[Operation]) -> String {
        let mut rows = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            match (&operation.action, self.transaction) {
                (Action::Transaction(steps), Some(field)) => {
                    for (start, (key, action)) in (operation.start..).step_by(10).zip(steps) {
                        let mut row = self.row(&Operation {
                            start,
                            end: start + 5,
                            key: *key,
                            action: action.clone(),
                            ..operation.clone()
                        });
                        row.head.insert(field.to_owned(), json!(index));
                        rows.push(row);
                    }
                }
                _ => rows.push(self.row(operation)),
            }
        }

        for (index, row) in rows.iter_mut().enumerate() {
            row.head.extend(self.extras.iter().map(|&name| {
                let value = match name {
                    "request_id" => json!(index + 1),
                    "attempt" => json!(rng.random_range(1..4)),
                    "zone" | "note" => json!(pick(rng, &["east", "west"])),
                    "node" => json!(pick(rng, &["n1", "n2", "n3"])),
                    "cached" => json!(rng.random::<bool>()),
                    "term" => json!(1 + index / 10),
                    _ => json!(row.times[1] - row.times[0]),
                };
                (name.to_owned(), value)
            }));
        }
        let objects = self.objects(rows);
        match self.format {
            Format::Csv | Format::Pandas => self.table(&objects),
            _ => objects
                .into_iter()
                .map(|object| self.without_zeros(object.into()).to_string() + "\n")
                .collect(),
        }
    }

    fn value(&self, value: u64) -> Value {
        match self.values {
            (first, true) => json!(format!("v{}", first + value)),
            (first, false) => json!(first + value),
        }
    }

    fn read_value(&self, value: Option<u64>) -> Value {
        match value.map(|value| self.value(value)) {
            Some(Value::Number(number)) if self.prints_results => json!(number.to_string()),
            value => value.unwrap_or_else(|| self.missing.clone()),
        }
    }

    fn row(&self, operation: &Operation) -> Row {
        let mut request = Fields::new();
        let mut response = Fields::new();
        let name = ["x", "y"][operation.key as usize];
        if !matches!(operation.action, Action::Transaction(_)) {
            request.insert(
                self.key.to_owned(),
                json!(if self.key_part.is_some() { "x" } else { name }),
            );
            request.extend(self.key_part.map(|part| (part.to_owned(), json!(name))));
        }
        let (field, ok, timeout) = self.outcome.clone();
        response.insert(field.to_owned(), if operation.has_timed_out { timeout } else { ok });

        let mut set_result = |result: Value, expectation: Value| {
            let leftover = match self.result.1 {
                Leftover::Nothing => None,
                Leftover::Zero => Some(if self.values.1 { json!("") } else { json!(0) }),
                Leftover::Expectation => Some(expectation),
            };
            response.extend(leftover.map(|value| ("value".to_owned(), value)));
            response.insert(self.result.0.to_owned(), result);
        };
        let (function, value) = match &operation.action {
            Action::Put(value) => ("put", Some(self.value(*value))),
            Action::Add(value) => ("add", Some(self.value(*value))),
            Action::Get(value, right) => {
                set_result(self.read_value(*value), self.read_value(*right));
                ("get", None)
            }
            Action::ReadSet(values) => {
                let list = json!(Vec::from_iter(values.iter().map(|value| self.value(*value))));
                set_result(list.clone(), list);
                ("read", None)
            }
            Action::Cas {
                expected,
                new,
                is_swapped,
            } => {
                let (field, yes, no) = self.swapped.clone();
                request.insert("expected".to_owned(), self.value(*expected));
                if !operation.has_timed_out {
                    response.insert(field.to_owned(), if *is_swapped { yes } else { no });
                }
                ("cas", Some(self.value(*new)))
            }
            Action::Transaction(steps) => {
                let list = |has_results: bool| {
                    let step = |(key, action): &(u64, Action)| match action {
                        Action::Get(value, _) => {
                            json!(["r", key, value.filter(|_| has_results).map(|one| self.value(one))])
                        }
                        Action::Put(value) => json!(["w", key, self.value(*value)]),
                        other => panic!("{other:?} is not a step"),
                    };
                    json!(Vec::from_iter(steps.iter().map(step)))
                };
                response.insert(self.result.0.to_owned(), list(true));
                ("txn", Some(list(false)))
            }
        };
        request.extend(value.map(|value| ("value".to_owned(), value)));
        Row {
            head: Fields::from_iter([("client".to_owned(), json!(operation.client))]),
            function,
            request,
            response,
            times: [operation.start, operation.end].map(|time| time + self.first_time),
        }
    }

    fn objects(&self, rows: Vec<Row>) -> Vec<Fields> {
        let join = |parts: [Value; 3]| -> Fields {
            let parts = parts.into_iter().filter_map(|part| part.as_object().cloned());
            parts.flatten().collect()
        };
        let mut objects = BTreeMap::new();
        for mut row in rows {
            let [start, end] = row.times;
            let head = json!(row.head);
            let request = join([json!({"op": row.function}), json!(row.request), Value::Null]);
            let times = json!({"start": start, "end": end});
            let object = match self.format {
                Format::Json | Format::Csv | Format::Pandas => join([
                    head,
                    json!(join([json!(request), json!(row.response), Value::Null])),
                    times,
                ]),
                Format::Events => {
                    let event = json!({"event": "return", "time": end});
                    objects.insert((end, Some(start)), join([head.clone(), event, json!(row.response)]));
                    join([head, json!({"event": "call", "time": start}), json!(request)])
                }
                Format::Porcupine => {
                    let client = json!({"ClientId": row.head.remove("client")});
                    let rest = json!({"Input": request, "Call": start, "Output": row.response, "Return": end});
                    join([client, rest, json!(row.head)])
                }
                Format::Nested => {
                    let input: Fields = ["value", "expected"]
                        .iter()
                        .filter_map(|name| row.request.remove_entry(*name))
                        .collect();
                    let status: Fields = row.response.remove_entry(self.outcome.0).into_iter().collect();
                    let operation = json!({"op": row.function, "input": input, "output": row.response});
                    join([head, json!(join([operation, json!(row.request), json!(status)])), times])
                }
                Format::Serde => {
                    let output = row.response.remove(self.result.0);
                    let status = row.response.remove(self.outcome.0);
                    let result = match status {
                        Some(status) if status == self.outcome.1 => json!({"Ok": output}),
                        Some(status) if status == self.outcome.2 => json!({"Err": "Timeout"}),
                        _ => json!({"Err": "Mismatch"}),
                    };
                    let variant = row.function[..1].to_uppercase() + &row.function[1..];
                    let operation = json!({"op": {variant: row.request}, "result": result});
                    join([head, json!(join([operation, json!(row.response), Value::Null])), times])
                }
            };
            objects.insert((start, None), object);
        }
        objects.into_values().collect()
    }

    fn without_zeros(&self, value: Value) -> Value {
        match value {
            Value::Object(fields) if self.omits_zeros => {
                let zeros = [Value::Null, json!(0), json!(""), json!(false), json!([])];
                let fields = fields.into_iter().filter(|(_, value)| !zeros.contains(value));
                fields.map(|(name, value)| (name, self.without_zeros(value))).collect()
            }
            other => other,
        }
    }

    fn table(&self, rows: &[Fields]) -> String {
        let is_pandas = self.format == Format::Pandas;
        let names: Vec<&String> = rows.iter().flat_map(Fields::keys).unique().collect();
        let is_float = |name: &String| {
            let cells = || rows.iter().map(|row| row.get(name).unwrap_or(&Value::Null));
            is_pandas && cells().any(Value::is_null) && cells().all(|cell| cell.is_null() || cell.is_number())
        };
        let cell = |row: &Fields, name: &String| match row.get(name) {
            None | Some(Value::Null) => String::new(),
            Some(Value::Number(number)) if is_float(name) => format!("{number}.0"),
            Some(Value::Bool(truth)) if is_pandas => String::from(if *truth { "True" } else { "False" }),
            Some(Value::String(text)) => text.clone(),
            Some(Value::Array(items)) if self.lists == ListSyntax::Joined && !items.iter().any(Value::is_array) => {
                items.iter().map(|item| print(item, ListSyntax::Go)).join(";")
            }
            Some(list @ Value::Array(_)) => format!("\"{}\"", print(list, self.lists).replace('"', "\"\"")),
            Some(other) => other.to_string(),
        };

        let index = |text: String| if is_pandas { text + "," } else { String::new() };
        let mut text = format!("{}{}\n", index(String::new()), names.iter().join(","));
        for (number, row) in rows.iter().enumerate() {
            let cells = names.iter().map(|name| cell(row, name)).join(",");
            text += &format!("{}{cells}\n", index(number.to_string()));
        }
        text
    }
}

fn print(value: &Value, syntax: ListSyntax) -> String {
    let items = |items: &[Value], separator| items.iter().map(|item| print(item, syntax)).join(separator);
    match (syntax, value) {
        (ListSyntax::Python, Value::Null) => "None".to_owned(),
        (ListSyntax::Python, Value::String(text)) => format!("'{text}'"),
        (ListSyntax::Python, Value::Array(all)) => format!("[{}]", items(all, ", ")),
        (ListSyntax::Go, Value::Null) => "<nil>".to_owned(),
        (ListSyntax::Go, Value::String(text)) => text.clone(),
        (ListSyntax::Go, Value::Array(all)) => format!("[{}]", items(all, " ")),
        _ => value.to_string(),
    }
}
