//! Parses requests and answers as the workload `requests` records them. The format is documented where they are
//! recorded.

use tribunal_history::{Ending, Operation, Value};

use crate::spec::etcd_kv::{Answer, Compare, Comparison, Few, Key, Keys, Kv, Order, Range, Request, Ret, Select};
use crate::spec::etcd_kv::{Target, Txn, TxnRet, range_response};
use crate::spec::fields::{as_list, text_field_or_empty};
use crate::spec::{Fields, ParseOperation};

/// Maximum nesting of transactions; etcd's own limit is lower for any sensible use.
const DEPTH_MAX: usize = 16;

/// A parsed request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are of the large variant, and each is taken apart at once"
)]
pub(crate) enum KvCall {
    /// A request on keys, with its response if it succeeded. A plain request is a transaction without comparisons.
    Keys(Txn, Option<Ret>),
    /// A compaction up to a revision.
    Compact(u64),
    /// A defragmentation.
    Defragment,
}

/// Parses an operation. Errors name `specification`.
pub(crate) fn parse_call(specification: &'static str, operation: &Operation) -> Result<KvCall, ParseOperation> {
    let fields = Fields::with_specification_name(specification, operation);
    let call = parse_invocation(&operation.function, &operation.input)
        .ok_or_else(|| fields.wrong_input("a request in the format of the `requests` workload"))?;
    let KvCall::Keys(txn, _) = call else {
        return Ok(call);
    };
    if operation.ending != Ending::Ok {
        return Ok(KvCall::Keys(txn, None));
    }
    let answered = match operation.function.as_str() {
        "txn" => parse_txn_response(&txn, &operation.input, &operation.output),
        _ => parse_response(&txn.then[0], &operation.input, &operation.output)
            .map(|answer| TxnRet::from_response(true, answer)),
    };
    let answered =
        answered.ok_or_else(|| fields.wrong_output("a response in the format of the `requests` workload"))?;
    let revision = operation.revision.and_then(|revision| u64::try_from(revision.0).ok());
    let txn_ret = Some(answered);
    Ok(KvCall::Keys(txn, Some(Ret { revision, txn: txn_ret })))
}

impl KvCall {
    /// Creates a put of one key, for workloads with a format of their own.
    pub(crate) fn put(operation: &Operation, key: &str, value: String, lease: i64) -> Self {
        let key = key.into();
        let value = value.into();
        Self::from_single_request(
            operation,
            Request::Put { key, value, lease },
            Answer::Put { prev: None },
        )
    }

    /// Creates a read of one key that returned this value; `None` if the key was absent.
    pub(crate) fn get(operation: &Operation, key: &str, value: Option<String>) -> Self {
        let kvs = value
            .map(|value| Kv::with_value_only(&key.into(), &value.into()))
            .into_iter()
            .collect();
        Self::from_single_request(
            operation,
            Request::Range(Range::one(key)),
            Answer::Range { kvs, count: None },
        )
    }

    /// Creates a read of one key that shows only its revision and, if known, whether the key existed.
    pub(crate) fn existence_read(operation: &Operation, key: &str, exists: Option<bool>) -> Self {
        let range = Range {
            count_only: true,
            ..Range::one(key)
        };
        let kvs = Few::default();
        let count = exists.map(u64::from);
        Self::from_single_request(operation, Request::Range(range), Answer::Range { kvs, count })
    }

    fn from_single_request(operation: &Operation, request: Request, answer: Answer) -> Self {
        let ret = (operation.ending == Ending::Ok).then(|| Ret {
            revision: operation.revision.and_then(|revision| u64::try_from(revision.0).ok()),
            txn: Some(TxnRet::from_response(true, answer)),
        });
        Self::Keys(Txn::one(request), ret)
    }
}

/// Parses a request without its response.
pub(crate) fn parse_invocation(function: &str, input: &Value) -> Option<KvCall> {
    let Value::Map(_) = input else { return None };
    Some(match function {
        "txn" => KvCall::Keys(parse_txn(input, DEPTH_MAX)?, None),
        "compact" => KvCall::Compact(number_field(input, "revision")?),
        "defragment" => KvCall::Defragment,
        _ => KvCall::Keys(Txn::one(parse_request(function, input, 0)?), None),
    })
}

fn parse_request(function: &str, input: &Value, depth: usize) -> Option<Request> {
    Some(match function {
        "range" => Request::Select(Box::new(Select {
            range: Range {
                key: text_field_or_empty(input, "key")?.into(),
                end: parse_range_end(input)?,
                revision: number_field(input, "revision")?,
                limit: number_field(input, "limit")?,
                count_only: bool_field(input, "count_only")?,
                serializable: bool_field(input, "serializable")?,
            },
            order: match text_field_or_empty(input, "order")? {
                "" | "none" => Order::None,
                "ascend" => Order::Ascend,
                "descend" => Order::Descend,
                _ => return None,
            },
            by: match text_field_or_empty(input, "by")? {
                "" | "key" => None,
                name => Some(Target::from_name(name)?),
            },
            keys_only: bool_field(input, "keys_only")?,
            bounds: [
                number_field(input, "min_mod")?,
                number_field(input, "max_mod")?,
                number_field(input, "min_create")?,
                number_field(input, "max_create")?,
            ],
        })),
        "put" => {
            let key = text_field_or_empty(input, "key")?.into();
            let value = Value::from(text_field_or_empty(input, "value")?);
            let lease = input.get("lease").map_or(Some(0), Value::as_int)?;
            match (bool_field(input, "ignore_value")?, bool_field(input, "ignore_lease")?) {
                (false, false) if lease == 0 => Request::Put { key, value, lease },
                (keeps_value, keeps_lease) => Request::Edit {
                    key,
                    value: (!keeps_value).then_some(value),
                    lease: (!keeps_lease).then_some(lease),
                },
            }
        }
        "delete" => Request::Delete {
            key: text_field_or_empty(input, "key")?.into(),
            end: parse_range_end(input)?,
        },
        "txn" => Request::Txn(Box::new(parse_txn(input, depth)?)),
        _ => return None,
    })
}

fn parse_txn(input: &Value, depth: usize) -> Option<Txn> {
    let depth = depth.checked_sub(1)?;
    let branch = |name| -> Option<Few<Request>> {
        let part = |operation| {
            function_and_input(operation).and_then(|(function, input)| parse_request(function, input, depth))
        };
        as_list(input.get(name)?)?.iter().map(part).collect()
    };
    Some(Txn {
        compares: as_list(input.get("if")?)?
            .iter()
            .map(parse_compare)
            .collect::<Option<_>>()?,
        then: branch("then")?,
        otherwise: branch("else")?,
    })
}

fn parse_compare(input: &Value) -> Option<Compare> {
    let target = Target::from_name(text_field_or_empty(input, "of")?)?;
    let to = input.get("to")?;
    Some(Compare {
        key: Keys {
            first: text_field_or_empty(input, "key")?.into(),
            end: parse_range_end(input)?,
        },
        target,
        is: Comparison::from_symbol(text_field_or_empty(input, "is")?)?,
        // A value of another type counts as empty or 0.
        value: match target {
            Target::Value => to.as_text().unwrap_or_default().into(),
            _ => to.as_int().unwrap_or_default().into(),
        },
    })
}

/// Returns the function and the input of a request in a transaction.
pub(crate) fn function_and_input(operation: &Value) -> Option<(&str, &Value)> {
    match operation {
        Value::Map(fields) => fields.iter().next(),
        _ => None,
    }
}

fn parse_range_end(input: &Value) -> Option<Option<Key>> {
    text_field_or_empty(input, "end").map(|end| Some(end).filter(|end| !end.is_empty()).map(Key::from))
}

/// Returns the number in a field; 0 if it is absent or negative.
fn number_field(input: &Value, name: &str) -> Option<u64> {
    let number = input.get(name).map_or(Some(0), Value::as_int)?;
    Some(u64::try_from(number).unwrap_or(0))
}

fn bool_field(input: &Value, name: &str) -> Option<bool> {
    input.get(name).map_or(Some(false), Value::as_bool)
}

fn parse_txn_response(txn: &Txn, input: &Value, output: &Value) -> Option<TxnRet> {
    let succeeded = output.get("succeeded")?.as_bool()?;
    let inputs = as_list(input.get(if succeeded { "then" } else { "else" })?)?;
    let parts = txn.branch(succeeded);
    let outputs = as_list(output.get("answers")?)?;
    let parts_of = parts.iter().zip(inputs).zip(outputs);
    let answers = parts_of.map(|((part, input), output)| parse_response(part, function_and_input(input)?.1, output));
    (parts.len() == outputs.len()).then_some(TxnRet {
        succeeded,
        answers: answers.collect::<Option<_>>()?,
    })
}

fn parse_response(request: &Request, input: &Value, output: &Value) -> Option<Answer> {
    // Unless requested, a response does not hold the previous key, so its absence says nothing.
    let tells_before = bool_field(input, "prev")?;
    Some(match request {
        Request::Put { .. } | Request::Edit { .. } => Answer::Put {
            prev: match output {
                Value::Null => tells_before.then_some(None),
                prev => Some(Some(parse_kv(prev)?)),
            },
        },
        Request::Delete { .. } => Answer::Delete {
            deleted: number_field(output, "deleted")?,
            prev: Some(parse_kvs(output.get("prev")?)?).filter(|prev| tells_before || !prev.is_empty()),
        },
        Request::Txn(txn) => Answer::Txn(Box::new(parse_txn_response(txn, input, output)?)),
        Request::Range(_) | Request::Select(_) => {
            let mut kvs = parse_kvs(output.get("kvs")?)?;
            if matches!(request, Request::Select(select) if select.keys_only) {
                for kv in &mut kvs {
                    kv.value = None;
                    // etcd 3.7 reads the keys from its index, which has no leases.
                    kv.lease = kv.lease.filter(|lease| *lease != 0);
                }
            }
            range_response(kvs, number_field(output, "count")?, bool_field(output, "more")?)
        }
    })
}

fn parse_kvs(value: &Value) -> Option<Few<Kv>> {
    as_list(value)?.iter().map(parse_kv).collect()
}

fn parse_kv(value: &Value) -> Option<Kv> {
    let [key, value, create, modified, version, lease] = as_list(value)? else {
        return None;
    };
    let number = |value: &Value| value.as_int().map(|number| u64::try_from(number).unwrap_or(0));
    Some(Kv {
        key: key.as_text()?.into(),
        value: Some(value.as_text()?.into()),
        modified: Some(number(modified)?),
        created: Some(number(create)?),
        version: Some(number(version)?),
        lease: Some(lease.as_int()?),
    })
}
