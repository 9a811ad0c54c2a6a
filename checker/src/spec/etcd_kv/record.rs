//! Parses recorded requests and answers.

use tribunal_history::{Ending, Operation, Value, format_short};

use super::{Answer, Compare, Comparison, EtcdKv, Few, Key, Kv, Op, Range, Request, Ret, Target, Txn, TxnRet};
use crate::spec::fields::{as_list, describe_with_result, non_null_field};
use crate::spec::{Fields, ParseOperation, Recorded, Register, Spec};

/// Maximum nesting of transactions; etcd's own limit is lower for any sensible use.
const DEPTH_MAX: usize = 16;

impl Recorded for EtcdKv {
    const NAME: &'static str = "etcd-kv";
    const SUMMARY: &'static str = "an etcd key space with revisions: range, put, delete, txn, leases";

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        let input = &operation.input;
        let asks = || fields.wrong_input("a key-value request in the format of the etcd-kv specification");
        let txn = match operation.function.as_str() {
            "range" | "read" => Txn::one(Request::Range(parse_range(input).ok_or_else(asks)?)),
            "put" | "write" => Txn::one(parse_put(input).ok_or_else(asks)?),
            "delete" => Txn::one(parse_delete(input).ok_or_else(asks)?),
            "txn" => parse_txn(input, DEPTH_MAX).ok_or_else(asks)?,
            "cas" => parse_cas(input).ok_or_else(asks)?,
            "lease-revoke" => {
                let lease = input.get("lease").and_then(Value::as_int).ok_or_else(asks)?;
                let ret = Ret {
                    revision: None,
                    txn: None,
                };
                return Ok((Op::End { lease }, fields.is_done().then_some(ret)));
            }
            function @ ("lease-grant" | "compact") => {
                let name = if function == "compact" { "revision" } else { "lease" };
                input.get(name).and_then(Value::as_int).ok_or_else(asks)?;
                let ret = Ret {
                    revision: None,
                    txn: Some(TxnRet {
                        succeeded: true,
                        answers: Few::default(),
                    }),
                };
                return Ok((Op::Txn(Txn::default()), fields.is_done().then_some(ret)));
            }
            _ => {
                return Err(fields.wrong_function(
                    "range, put, delete, txn, lease-grant, lease-revoke, compact, read, write or cas",
                ));
            }
        };
        if !fields.is_done() {
            return Ok((Op::Txn(txn), None));
        }
        let answered = match operation.function.as_str() {
            "read" => Some(TxnRet::from_response(true, parse_read_result(input, &operation.output))),
            "write" if operation.output.is_null() => Some(TxnRet::from_response(true, Answer::Put { prev: None })),
            "cas" => parse_cas_result(input, &operation.output),
            "txn" => parse_txn_response(&txn, &operation.output),
            _ => parse_response(&txn.then[0], &operation.output).map(|answer| TxnRet::from_response(true, answer)),
        };
        let unreadable = || fields.wrong_output("a response in the format of the etcd-kv specification");
        let ret = Ret {
            revision: operation.revision.and_then(|revision| u64::try_from(revision.0).ok()),
            txn: Some(answered.ok_or_else(unreadable)?),
        };
        Ok((Op::Txn(txn), Some(ret)))
    }

    fn observes(_: &Op, ret: &Ret) -> bool {
        // The response to a put has a revision.
        ret.revision.is_some()
            || ret.txn.as_ref().is_some_and(|txn| {
                !txn.answers
                    .iter()
                    .all(|answer| matches!(answer, Answer::Put { prev: None }))
            })
    }

    fn may_be_stale(op: &Op) -> bool {
        matches!(op, Op::Txn(txn) if txn.may_be_stale())
    }

    fn may_follow(operation: &Operation) -> Option<Op> {
        let lease = (operation.function == "lease-grant").then(|| operation.input.get("lease")?.as_int())??;
        Some(Op::End { lease })
    }

    fn answer_as_told(&mut self, op: &Op, recorded: &Ret) -> Ret {
        self.invoke(op).restrict_to_recorded(recorded)
    }

    fn corrected(&mut self, op: &Op, recorded: &Ret) -> Option<Ret> {
        let now = self.invoke(op);
        (!now.agrees_with(recorded)).then(|| now.restrict_to_recorded(recorded))
    }

    fn label(operation: &Operation) -> String {
        let input = &operation.input;
        let key = input.get("key").map_or_else(String::new, ToString::to_string);
        let keys = non_null_field(input, "end")
            .map(|end| format_short!("{key}..{end}"))
            .unwrap_or(key);
        let is_done = operation.ending == Ending::Ok;
        match operation.function.as_str() {
            "read" | "write" | "cas" => Register::label(operation),
            "put" => format_short!("put {keys} = {}", input.get("value").cloned().unwrap_or_default()),
            "range" if is_done => format_short!("range {keys} → {}", format_kvs(&operation.output)),
            "delete" | "range" => format_short!("{} {keys}", operation.function),
            "txn" if is_done => {
                let held = operation.output.get("succeeded").and_then(Value::as_bool) == Some(true);
                format_short!("txn, conditions {}", if held { "held" } else { "did not hold" })
            }
            _ => describe_with_result(operation),
        }
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let fits = self.clone().is_valid_step(op, ret);
        let why = || self.explain_mismatch(op, ret);
        (!fits).then(|| why().unwrap_or_else(|| "the response does not match the contents of the store".to_owned()))
    }
}

/// Formats the keys in the response to a range for people.
fn format_kvs(output: &Value) -> String {
    let Some(Value::List(kvs)) = output.get("kvs") else {
        return output.get("count").cloned().unwrap_or_default().to_string();
    };
    let pair = |kv: &Value| format!("{}={}", field_or_null(kv, "key"), field_or_null(kv, "value"));
    match kvs.as_slice() {
        [] => "nothing".to_owned(),
        kvs => kvs.iter().map(pair).collect::<Vec<_>>().join(" "),
    }
}

fn field_or_null(value: &Value, name: &str) -> Value {
    value.get(name).cloned().unwrap_or_default()
}

fn text_field(input: &Value, name: &str) -> Option<Key> {
    input.get(name)?.as_text().map(Key::from)
}

/// Parses a non-negative whole number that may be absent or null.
fn number_field(input: &Value, name: &str) -> Option<Option<u64>> {
    non_null_field(input, name).map_or(Some(None), |number| number.as_int()?.try_into().ok().map(Some))
}

fn bool_field(input: &Value, name: &str) -> Option<bool> {
    non_null_field(input, name).map_or(Some(false), Value::as_bool)
}

fn parse_range_end(input: &Value) -> Option<Option<Key>> {
    non_null_field(input, "end").map_or(Some(None), |end| Some(Some(end.as_text()?.into())))
}

fn parse_range(input: &Value) -> Option<Range> {
    Some(Range {
        key: text_field(input, "key")?,
        end: parse_range_end(input)?,
        revision: number_field(input, "revision")?.unwrap_or(0),
        limit: number_field(input, "limit")?.unwrap_or(0),
        count_only: bool_field(input, "count_only")?,
        serializable: bool_field(input, "serializable")?,
    })
}

fn parse_put(input: &Value) -> Option<Request> {
    Some(Request::Put {
        key: text_field(input, "key")?,
        value: input.get("value")?.clone(),
        lease: non_null_field(input, "lease").map_or(Some(0), Value::as_int)?,
    })
}

fn parse_delete(input: &Value) -> Option<Request> {
    Some(Request::Delete {
        key: text_field(input, "key")?,
        end: parse_range_end(input)?,
    })
}

fn parse_txn(input: &Value, depth: usize) -> Option<Txn> {
    let depth = depth.checked_sub(1)?;
    let list = |name: &str| non_null_field(input, name).map_or(Some(&[][..]), as_list);
    let requests =
        |name: &str| -> Option<Few<Request>> { list(name)?.iter().map(|one| parse_request(one, depth)).collect() };
    Some(Txn {
        compares: list("if")?.iter().map(parse_compare).collect::<Option<_>>()?,
        then: requests("then")?,
        otherwise: requests("else")?,
    })
}

fn parse_request(input: &Value, depth: usize) -> Option<Request> {
    let Value::Map(map) = input else { return None };
    let (name, input) = map.iter().next().filter(|_| map.len() == 1)?;
    match name {
        "range" => parse_range(input).map(Request::Range),
        "put" => parse_put(input),
        "delete" => parse_delete(input),
        "txn" => parse_txn(input, depth).map(|txn| Request::Txn(Box::new(txn))),
        _ => None,
    }
}

fn parse_compare(input: &Value) -> Option<Compare> {
    let target = Target::from_name(input.get("target")?.as_text()?)?;
    let is = Comparison::from_symbol(input.get("is")?.as_text()?)?;
    let value = input.get("value")?.clone();
    (target == Target::Value || value.as_int().is_some()).then_some(Compare {
        key: text_field(input, "key")?.into(),
        target,
        is,
        value,
    })
}

/// Converts a register's compare-and-set to a transaction. An expected null means that the key is absent.
fn parse_cas(input: &Value) -> Option<Txn> {
    let key = text_field(input, "key")?;
    let expect = input.get("expect")?;
    let (target, value) = match expect {
        Value::Null => (Target::Created, 0.into()),
        expect => (Target::Value, expect.clone()),
    };
    Some(Txn {
        compares: vec![Compare {
            key: key.clone().into(),
            target,
            is: Comparison::Equal,
            value,
        }],
        then: Few::One(parse_put(input)?),
        otherwise: Few::One(Request::Range(Range::one(&key))),
    })
}

/// Converts the result of a register's read to a response.
fn parse_read_result(input: &Value, output: &Value) -> Answer {
    let key = text_field(input, "key").filter(|_| !output.is_null());
    let kvs = key.iter().map(|key| Kv::with_value_only(key, output)).collect();
    Answer::Range { kvs, count: None }
}

fn parse_cas_result(input: &Value, output: &Value) -> Option<TxnRet> {
    match (output.get("swapped")?.as_bool()?, output.get("actual")) {
        (true, None) => Some(TxnRet::from_response(true, Answer::Put { prev: None })),
        (false, Some(actual)) => Some(TxnRet::from_response(false, parse_read_result(input, actual))),
        _ => None,
    }
}

fn parse_txn_response(txn: &Txn, output: &Value) -> Option<TxnRet> {
    let succeeded = output.get("succeeded")?.as_bool()?;
    let requests = if succeeded { &txn.then } else { &txn.otherwise };
    let answers: &[Value] = match output.get("responses") {
        None if requests.is_empty() => &[],
        Some(Value::List(list)) if list.len() == requests.len() => list,
        _ => return None,
    };
    let answers = requests
        .iter()
        .zip(answers)
        .map(|(request, output)| parse_response(request, output));
    Some(TxnRet {
        succeeded,
        answers: answers.collect::<Option<_>>()?,
    })
}

fn parse_response(request: &Request, output: &Value) -> Option<Answer> {
    let kvs = |kvs: &Value| as_list(kvs)?.iter().map(parse_kv).collect::<Option<Few<Kv>>>();
    match request {
        Request::Range(range) => Some(Answer::Range {
            kvs: match output.get("kvs") {
                Some(list) => kvs(list)?,
                None if range.count_only => Few::default(),
                None => return None,
            },
            count: number_field(output, "count")?,
        }),
        Request::Put { .. } => Some(Answer::Put {
            prev: match output.get("prev") {
                None => None,
                Some(Value::Null) => Some(None),
                Some(prev) => Some(Some(parse_kv(prev)?)),
            },
        }),
        Request::Delete { .. } => Some(Answer::Delete {
            deleted: number_field(output, "deleted")??,
            prev: output.get("prev").map(kvs).map_or(Some(None), |prev| prev.map(Some))?,
        }),
        // These requests are not recorded in this form.
        Request::Select(_) | Request::Edit { .. } => None,
        Request::Txn(inner) => parse_txn_response(inner, output).map(|txn| Answer::Txn(Box::new(txn))),
    }
}

fn parse_kv(value: &Value) -> Option<Kv> {
    Some(Kv {
        key: text_field(value, "key")?,
        value: value.get("value").cloned(),
        modified: number_field(value, "mod")?,
        created: number_field(value, "create")?,
        version: number_field(value, "version")?,
        lease: non_null_field(value, "lease").map_or(Some(None), |lease| lease.as_int().map(Some))?,
    })
}
