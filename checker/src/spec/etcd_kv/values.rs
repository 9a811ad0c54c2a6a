//! etcd's contract without revisions: values under keys.
//!
//! Where a history violates the contract, this specification tells whether the values violate linearizability as well.
//! Revisions, versions, and reads of earlier states are erased, which can only weaken the check.

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::{Operation, Value};

use super::{Answer, Compare, Comparison, EtcdKv, Few, Key, Kv, Op, Request, Ret, Target, Txn, TxnRet, range_bounds};
use crate::spec::{Class, Fields, ParseOperation, Recorded, Spec};

/// Values under keys. If `LOCAL`, each operation concerns one key, and each key is checked separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Values<const LOCAL: bool>(BTreeMap<Key, Value>);

/// Returns whether an operation can be checked without revisions. An operation on a lease cannot, nor an indeterminate
/// txn that compares revisions.
fn is_checkable_without_revisions(op: &Op, ret: Option<&Ret>) -> bool {
    let Op::Txn(txn) = op else { return false };
    let mut has_lease = false;
    let mut is_nested = false;
    let mut names_revisions = false;
    txn.visit_requests_and_compares(
        &mut |request| match request {
            // Null stands for an absent key here.
            Request::Put { lease, value, .. } => has_lease |= *lease != 0 || value.is_null(),
            // These requests are always recorded with their revisions.
            Request::Txn(_) | Request::Select(_) | Request::Edit { .. } => is_nested = true,
            _ => {}
        },
        &mut |compare| names_revisions |= !compares_value_or_existence(compare),
    );
    !has_lease && !is_nested && (ret.is_some() || !names_revisions)
}

/// Returns whether a comparison concerns the value or the existence of a key.
fn compares_value_or_existence(compare: &Compare) -> bool {
    match compare.target {
        Target::Value => true,
        Target::Modified | Target::Created | Target::Version => {
            compare.value == Value::Int(0) && compare.is != Comparison::Less
        }
        Target::Lease => false,
    }
}

/// Returns whether operations can be checked by [`Values`], and if so, whether each of them concerns one key.
pub(crate) fn erasable(operations: impl IntoIterator<Item = (Op, Option<Ret>)>) -> Option<bool> {
    let mut is_local = true;
    for (op, ret) in operations {
        if !is_checkable_without_revisions(&op, ret.as_ref()) {
            return None;
        }
        is_local &= matches!(&op, Op::Txn(txn) if only_key(txn).is_some() || txn.then.len() + txn.otherwise.len() == 0);
    }
    Some(is_local)
}

/// Returns the key of a txn that concerns only one.
fn only_key(txn: &Txn) -> Option<&Key> {
    let (key, end) = txn.key_ranges().into_iter().all_equal_value().ok()?;
    (end.is_none() && txn.any_request(|request| request.key_range().is_some())).then_some(key)
}

fn strip_revisions(op: Op, ret: Option<Ret>) -> (Txn, Option<TxnRet>) {
    let Op::Txn(mut txn) = op else {
        return (Txn::default(), None);
    };
    let Some(mut ret) = ret.and_then(|ret| ret.txn) else {
        return (txn, None);
    };
    if ret.succeeded {
        // All comparisons held, so the remaining ones did too.
        txn.compares.retain(compares_value_or_existence);
    } else if !txn.compares.iter().all(compares_value_or_existence) {
        // One of the comparisons failed, but it is not known which.
        txn = Txn {
            compares: Vec::new(),
            then: txn.otherwise,
            otherwise: Few::default(),
        };
        ret.succeeded = true;
    }
    // Reads of an earlier state cannot be checked without revisions.
    let requests = if ret.succeeded {
        &mut txn.then
    } else {
        &mut txn.otherwise
    };
    let says_nothing =
        |request: &Request| matches!(request, Request::Range(range) if range.revision != 0 || range.serializable);
    if requests.iter().any(says_nothing) {
        let all = std::mem::take(requests);
        let answers = std::mem::take(&mut ret.answers);
        let said = all
            .into_iter()
            .zip(answers)
            .filter(|(request, _)| !says_nothing(request));
        let (kept, answers): (Vec<_>, Vec<_>) = said.unzip();
        *requests = kept.into();
        ret.answers = answers.into();
    }
    ret.answers.iter_mut().for_each(strip_response_revisions);
    (txn, Some(ret))
}

fn strip_response_revisions(answer: &mut Answer) {
    let erase = |kv: &mut Kv| {
        kv.modified = None;
        kv.created = None;
        kv.version = None;
        kv.lease = None;
    };
    match answer {
        Answer::Range { kvs, .. } => kvs.iter_mut().for_each(erase),
        Answer::Put { prev: Some(Some(prev)) } => erase(prev),
        Answer::Put { .. } => {}
        Answer::Delete { prev, .. } => prev.iter_mut().flatten().for_each(erase),
        Answer::Txn(inner) => inner.answers.iter_mut().for_each(strip_response_revisions),
    }
}

impl<const LOCAL: bool> Values<LOCAL> {
    fn kvs_in_range(&self, key: &Key, end: Option<&Key>) -> Few<Kv> {
        let keys = self.0.range::<Key, _>(range_bounds(key, end));
        keys.map(|(key, value)| Kv::with_value_only(key, value)).collect()
    }

    fn comparison_holds(&self, compare: &Compare) -> bool {
        let now = self.0.get(&*compare.key);
        match compare.target {
            Target::Value => now.is_some_and(|now| compare.is.holds(now, &compare.value)),
            _ => (compare.is == Comparison::Equal) == now.is_none(),
        }
    }

    fn respond(&mut self, request: &Request) -> Answer {
        match request {
            Request::Range(range) => {
                let kvs = self.kvs_in_range(&range.key, range.end.as_ref());
                let count = Some(kvs.len() as u64);
                let kvs = range.apply_limit(kvs);
                Answer::Range { kvs, count }
            }
            Request::Put { key, value, .. } => {
                let prev = self.0.insert(key.clone(), value.clone());
                let prev = prev.map(|prev| Kv::with_value_only(key, &prev));
                Answer::Put { prev: Some(prev) }
            }
            Request::Delete { key, end } => {
                let prev = self.kvs_in_range(key, end.as_ref());
                for kv in &prev {
                    self.0.remove(&kv.key);
                }
                Answer::Delete {
                    deleted: prev.len() as u64,
                    prev: Some(prev),
                }
            }
            Request::Txn(inner) => Answer::Txn(Box::new(self.invoke(inner))),
            Request::Select(_) | Request::Edit { .. } => unreachable!("what has these is not erased"),
        }
    }
}

impl<const LOCAL: bool> Spec for Values<LOCAL> {
    type Op = Txn;
    type Ret = TxnRet;

    fn invoke(&mut self, txn: &Txn) -> TxnRet {
        let succeeded = txn.compares.iter().all(|compare| self.comparison_holds(compare));
        let requests = if succeeded { &txn.then } else { &txn.otherwise };
        TxnRet {
            succeeded,
            answers: requests.iter().map(|request| self.respond(request)).collect(),
        }
    }

    fn is_valid_step(&mut self, txn: &Txn, ret: &TxnRet) -> bool {
        self.invoke(txn).agrees_with(ret)
    }

    fn partition(txn: &Txn) -> Option<&str> {
        if LOCAL { only_key(txn).map(|key| &**key) } else { None }
    }

    fn class(txn: &Txn, ret: Option<&TxnRet>) -> Class {
        if !LOCAL {
            return match ret {
                Some(ret) if !ret.has_written() => Class::Read(None),
                _ => Class::Opaque,
            };
        }
        let value_of = |kvs: &[Kv]| kvs.first().map_or(Some(Value::Null), |kv| kv.value.clone());
        let put = |requests: &[Request]| match requests {
            [Request::Put { value, .. }] => Some(value.clone()),
            [Request::Delete { .. }] => Some(Value::Null),
            _ => None,
        };
        let expected = match txn.compares.as_slice() {
            [] => None,
            [compare] if compare.is == Comparison::Equal => Some(match compare.target {
                Target::Value => compare.value.clone(),
                _ => Value::Null,
            }),
            _ => return Class::Opaque,
        };
        let Some(ret) = ret else {
            return match (expected, put(&txn.then), &txn.otherwise[..]) {
                (Some(from), Some(to), [] | [Request::Range(_)]) => Class::Update { from, to },
                (None, Some(to), _) => Class::Write(to),
                (None, None, _) if matches!(&txn.then[..], [] | [Request::Range(_)]) => Class::Read(None),
                _ => Class::Opaque,
            };
        };
        match (&ret.answers[..], ret.succeeded) {
            // If there are comparisons, their result says something about the value.
            ([], _) if txn.compares.is_empty() => Class::Read(None),
            ([Answer::Range { kvs, .. }], false) => Class::Read(value_of(kvs)),
            ([Answer::Range { kvs, count: _ }], true) if txn.compares.is_empty() => match &txn.then[0] {
                Request::Range(range) if range.count_only || range.limit != 0 => Class::Opaque,
                _ => Class::Read(value_of(kvs)),
            },
            ([Answer::Put { prev: None }], true) => match (expected, put(&txn.then)) {
                (Some(from), Some(to)) => Class::Update { from, to },
                (None, Some(to)) => Class::Write(to),
                _ => Class::Opaque,
            },
            ([Answer::Delete { deleted: 0, .. }], true) if expected.is_none() => Class::Read(Some(Value::Null)),
            _ => Class::Opaque,
        }
    }

    fn value(&self) -> Value {
        if LOCAL {
            return self.0.values().next().cloned().unwrap_or_default();
        }
        Value::Map(
            self.0
                .iter()
                .map(|(key, value)| (key.to_string(), value.clone()))
                .collect(),
        )
    }
}

impl<const LOCAL: bool> Recorded for Values<LOCAL> {
    const NAME: &'static str = "etcd-kv";
    const SUMMARY: &'static str = "the values of etcd's keys, without revisions";

    fn parse(operation: &Operation) -> Result<(Txn, Option<TxnRet>), ParseOperation> {
        let (op, ret) = EtcdKv::parse(operation)?;
        if !is_checkable_without_revisions(&op, ret.as_ref()) {
            return Err(
                Fields::of::<Self>(operation).wrong_function("an operation that can be checked without revisions")
            );
        }
        Ok(strip_revisions(op, ret))
    }

    fn label(operation: &Operation) -> String {
        EtcdKv::label(operation)
    }

    fn observes(op: &Self::Op, ret: &Self::Ret) -> bool {
        Self::class(op, Some(ret)).observed().is_some()
    }

    fn refusal(&self, op: &Txn, ret: &TxnRet) -> Option<String> {
        if self.clone().is_valid_step(op, ret) {
            return None;
        }
        match only_key(op) {
            Some(key) => Some(format!("{key} was {}", self.0.get(key).cloned().unwrap_or_default())),
            None => Some("the response does not match the contents of the store".to_owned()),
        }
    }
}
