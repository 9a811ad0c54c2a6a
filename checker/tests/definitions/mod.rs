//! Compares checkers with brute-force definitions, on small random histories with a coarse clock.
//!
//! Each history is written to files in several forms, which must all get the verdict of the definition.

mod logs;
mod replicas;
mod sessions;

use std::io::Cursor;
use std::path::Path;

use itertools::Itertools as _;
use serde_json::{Value, json};
use tribunal_checker::generate::Draw;
use tribunal_checker::{Consistency, Options, check};
use tribunal_history::import::Stream;
use tribunal_history::{Ending, Event, Outcome, export};

/// One operation, on the only key.
#[derive(Clone, Debug)]
struct Row {
    /// Its position in the file. Each client's rows are in order.
    id: usize,
    client: u64,
    function: &'static str,
    value: Value,
    offset: Option<i64>,
    start: u64,
    end: u64,
    ending: Ending,
    is_final: bool,
}

impl Row {
    fn is_ok(&self) -> bool {
        self.ending == Ending::Ok
    }

    fn precedes_in_session(&self, other: &Self) -> bool {
        self.is_ok() && self.client == other.client && self.id < other.id
    }

    fn precedes(&self, other: &Self) -> bool {
        self.precedes_in_session(other) || self.is_ok() && self.end < other.start
    }

    /// Returns true if this write may have taken effect before `read` ended.
    fn may_be_visible_to(&self, read: &Self) -> bool {
        self.ending != Ending::Fail && !read.precedes(self)
    }
}

/// Returns operations of two clients, many of which share a clock tick. They have no values yet.
fn random_schedule(draw: &mut Draw, count: usize, functions: [&'static str; 2]) -> Vec<Row> {
    let mut clocks = [1; 2];
    let mut rows = Vec::new();
    for id in 0..count {
        let client = draw.below(2);
        let start = clocks[client as usize] + u64::from(draw.percent(30));
        let end = start + draw.below(2);
        clocks[client as usize] = end;

        let ending = match draw.below(10) {
            0 => Ending::Fail,
            1 | 2 => Ending::Info,
            _ => Ending::Ok,
        };
        let function = functions[draw.below(2) as usize];
        rows.push(Row {
            id,
            client,
            function,
            value: Value::Null,
            offset: None,
            start,
            end,
            ending,
            is_final: false,
        });
    }
    rows
}

/// Appends a final read by a new client or by one of the others.
fn push_final_read(rows: &mut Vec<Row>, client: u64, function: &'static str) {
    let id = rows.len();
    let start = 20 + 2 * id as u64;
    rows.push(Row {
        id,
        client,
        function,
        value: Value::Null,
        offset: None,
        start,
        end: start + 1,
        ending: Ending::Ok,
        is_final: true,
    });
}

fn rows_with_function<'a>(rows: &'a [Row], function: &'a str) -> impl Iterator<Item = &'a Row> + Clone {
    rows.iter().filter(move |row| row.function == function)
}

fn import(text: impl Into<Vec<u8>>) -> Vec<Event> {
    let stream = Stream::new(Path::new("history"), Cursor::new(text.into()));
    stream.and_then(|mut stream| stream.read_all()).expect("a history")
}

/// Returns the events of a history as CSV, as JSON with other names and times, and as an export to EDN.
fn import_in_each_format(rows: &[Row], draw: &mut Draw) -> [Vec<Event>; 3] {
    let key = ["4", "\"4\"", "\"a b\""][draw.below(3) as usize];
    let notation = draw.below(5);
    let time = |tick: u64| match notation {
        0 => format!("{}.0", tick * 4_000_000_000),
        1 => format!("1714557600.{tick:09}"),
        2 => format!("{}", 1_714_557_600_000 + tick),
        3 => format!("{}", tick as f64 / 2.0),
        _ => format!("\"2024-05-01T10:00:00.{tick:03}Z\""),
    };

    let mut csv = "client,op,key,value,offset,start,end,status,final?\n".to_owned();
    let mut lines = String::new();
    for row @ Row {
        client,
        function,
        value,
        start,
        end,
        is_final,
        ..
    } in rows
    {
        let status = json!(row.ending);
        let offset = json!(row.offset);
        csv += &format!("{client},{function},x,\"{value}\",{offset},{start},{end},{status},{is_final}\n");

        let fields = format!(
            r#""worker":"w{}","f":"{function}","k":{key},"v":{value},"offset":{offset}"#,
            9 - client
        );
        let times = format!(r#""begin":{},"finish":{}"#, time(*start), time(*end));
        lines += &format!("{{{fields},{times},\"outcome\":{status},\"final?\":{is_final}}}\n");
    }

    let events = import(csv);
    let mut edn = Vec::new();
    export::edn::write(&events, None, &mut edn).expect("an export");
    [events, import(lines), import(edn)]
}

/// A specification, a model, and the definition of the histories that satisfy them.
type Definition<'a> = (&'a str, Option<Consistency>, &'a dyn Fn(&[Row]) -> bool);

fn assert_agreement(generate: impl Fn(&mut Draw) -> Vec<Row>, definitions: &[Definition<'_>]) {
    let cases = crate::support::cases(600);
    let mut outcomes = Vec::new();
    for seed in 0..cases {
        let mut draw = Draw::new(seed);
        let rows = generate(&mut draw);
        let forms = import_in_each_format(&rows, &mut draw);
        for (index, (specification, consistency, is_valid)) in definitions.iter().enumerate() {
            let options = Options {
                consistency: *consistency,
                findings_max: 1,
                ..Options::default()
            };
            let verdicts = forms
                .each_ref()
                .map(|events| check(specification, events, &options).expect("well formed"));

            let shown = || {
                format!(
                    "{specification} {consistency:?}\n{:?}\n{}",
                    rows.iter().format("\n"),
                    verdicts.iter().map(|one| &one.detail).format("\n")
                )
            };
            assert!(
                verdicts.iter().map(|verdict| verdict.outcome).all_equal(),
                "{}",
                shown()
            );
            assert_eq!(verdicts[0].outcome != Outcome::Fail, is_valid(&rows), "{}", shown());
            outcomes.push((index, verdicts[0].outcome));
        }
    }

    for wanted in (0..definitions.len()).cartesian_product([Outcome::Pass, Outcome::Fail]) {
        let count = outcomes.iter().filter(|outcome| **outcome == wanted).count();
        assert!(count as u64 >= cases / 20, "only {count} cases of {wanted:?}");
    }
}
