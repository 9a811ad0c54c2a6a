//! Histories of transactions in a short notation: `ax=1` appends 1 to x, `wx=1` writes it, `rx=1,2` read x as [1 2],
//! `rx=` read nothing. If a history appends, its reads return lists, otherwise single values.

use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::event::{Cause, CauseCode, Completion, Ending, Invocation};
use tribunal_history::{Event, NodeId, ProcessId, Seq, Value};

/// A transaction: the client, the begin and the end, the outcome, and its steps.
#[derive(Clone, Debug)]
pub(crate) struct Txn {
    pub process: u32,
    pub began: u64,
    pub ended: u64,
    pub ending: Ending,
    pub steps: String,
}

fn of(process: u32, began: u64, ended: u64, text: &str) -> Txn {
    let (ending, steps) = match text.split_once(' ') {
        Some(("fail", steps)) => (Ending::Fail, steps),
        Some(("info", steps)) => (Ending::Info, steps),
        _ => (Ending::Ok, text),
    };
    Txn {
        process,
        began,
        ended,
        ending,
        steps: steps.to_owned(),
    }
}

/// Builds concurrent transactions, each by its own client.
pub(crate) fn concurrent_txns(strings: &[&str]) -> Vec<Txn> {
    let count = strings.len() as u64;
    let all = (0..).zip(strings);
    all.map(|(at, text)| of(at as u32, at, count + at, text)).collect()
}

/// Builds sequential transactions, each by its own client.
pub(crate) fn sequential_txns(strings: &[&str]) -> Vec<Txn> {
    let all = (0..).zip(strings);
    all.map(|(at, text)| of(at as u32, 2 * at, 2 * at + 1, text)).collect()
}

/// Like [`concurrent_txns`], but each group of transactions is run sequentially by one client.
pub(crate) fn txns_by_client(clients: &[&[&str]]) -> Vec<Txn> {
    let mut txns = Vec::new();
    let count = clients.len() as u64;
    for (process, strings) in (0..).zip(clients) {
        for (at, text) in (0..).zip(strings.iter()) {
            // Clients take turns: the second transaction of one begins before the first one of the next has ended.
            let begin = at * 4 * count + u64::from(process);
            let end = begin + 4 * count - 1 + (count - 1 - u64::from(process)) / (count + 1);
            txns.push(of(process, begin, end, text));
        }
    }
    txns
}

/// Builds the events.
pub(crate) fn events(txns: &[Txn]) -> Vec<Event> {
    let is_list = txns
        .iter()
        .any(|txn| txn.steps.split(' ').any(|step| step.starts_with('a')));
    let mut events: Vec<Event> = Vec::new();
    for (index, txn) in txns.iter().enumerate() {
        let steps = |answered: bool| -> Value {
            let all = txn.steps.split(' ').map(|step| parse(step, is_list, answered));
            Value::List(all.collect())
        };
        // Positions only have to be unique; a completion comes before invocations at the same time.
        let index = index as u64;
        let began = txn.began * 1000 + 500 + index % 500;
        let ended = txn.ended * 1000 + index % 500;
        events.push(Event::Invoke(Invocation {
            seq: Seq(began),
            time_ns: began * 1_000_000,
            process: ProcessId(txn.process),
            node: NodeId(1 + (txn.process % 3) as u16),
            function: "txn".to_owned(),
            input: Value::map([("value", steps(false))]),
        }));
        let mut completion = Completion::new(Seq(ended), ended * 1_000_000, ProcessId(txn.process));
        if txn.ending != Ending::Ok {
            completion.cause = Some(Cause {
                code: CauseCode::Unknown,
                text: "who knows".to_owned(),
            });
        }
        events.push(match txn.ending {
            Ending::Ok => {
                completion.output = steps(true);
                Event::Ok(completion)
            }
            Ending::Fail => Event::Fail(completion),
            Ending::Info => Event::Info(completion),
        });
    }
    events.sort_by_key(Event::seq);
    events
}

fn parse(step: &str, is_list: bool, answered: bool) -> Value {
    let (what, values) = step.split_once('=').unwrap_or_else(|| panic!("{step}: no ="));
    let (function, key) = what.split_at(1);
    let number = |text: &str| Value::Int(text.parse().unwrap_or_else(|error| panic!("{step}: {error}")));
    let value = match function {
        "r" if !answered || values.is_empty() => Value::Null,
        "r" if is_list => Value::List(values.split(',').map(number).collect()),
        _ => number(values),
    };
    let function = match function {
        "a" => ":append",
        "w" => ":w",
        "r" => ":r",
        other => panic!("{step}: {other}"),
    };
    Value::List(vec![function.into(), key.into(), value])
}

/// Returns the verdict under a model.
pub(crate) fn check_transactions(txns: &[Txn], model: Consistency) -> HistoryVerdict {
    let writes = txns
        .iter()
        .any(|txn| txn.steps.split(' ').any(|step| step.starts_with('w')));
    let options = Options {
        consistency: Some(model),
        ..Options::default()
    };
    let specification = if writes { "rw-register" } else { "list-append" };
    check(specification, &events(txns), &options).unwrap_or_else(|error| panic!("{txns:?}: {error}"))
}
