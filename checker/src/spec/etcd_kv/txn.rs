//! Transactions.
//!
//! All comparisons, including those of nested transactions, see the state before the transaction. Then the requests of
//! the branches taken are applied in order, in one revision. Source: `compareToPath` and `executeTxn` in etcd's
//! `server/etcdserver/txn/txn.go`.

use std::ops::Deref;

use tribunal_history::Value;

use super::{Answer, EtcdKv, Few, Key, Range, Request};

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Txn {
    /// The conditions, all of which must hold.
    pub compares: Vec<Compare>,
    /// The requests to apply if they hold.
    pub then: Few<Request>,
    /// The requests to apply otherwise.
    pub otherwise: Few<Request>,
}

/// One comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Compare {
    /// The key, or the range of keys.
    pub key: Keys,
    /// The field to compare.
    pub target: Target,
    /// The comparison operator.
    pub is: Comparison,
    /// The value to compare with.
    pub value: Value,
}

/// A key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Keys {
    /// The key, or the first of the range.
    pub first: Key,
    /// The end of the range, exclusive; none for a single key.
    pub end: Option<Key>,
}

/// The field of a key that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// The value. An absent key has none, so no comparison with a value holds.
    Value,
    /// The mod revision; 0 for an absent key.
    Modified,
    /// The create revision; 0 for an absent key.
    Created,
    /// The number of changes in this generation; 0 for an absent key.
    Version,
    /// The lease; 0 for none.
    Lease,
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Comparison {
    /// `=`.
    Equal,
    /// `!=`.
    Differs,
    /// `<`.
    Less,
    /// `>`.
    Greater,
}

/// The response to a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TxnRet {
    /// True if the comparisons held.
    pub succeeded: bool,
    /// The responses to the requests of the branch taken.
    pub answers: Few<Answer>,
}

impl<K: Into<Key>> From<K> for Keys {
    fn from(key: K) -> Self {
        Self {
            first: key.into(),
            end: None,
        }
    }
}

impl Deref for Keys {
    type Target = Key;

    fn deref(&self) -> &Key {
        &self.first
    }
}

impl Txn {
    /// Creates a read of one key.
    pub fn get(key: &str) -> Self {
        Self::one(Request::Range(Range::one(key)))
    }

    /// Creates a put of one key.
    pub fn put(key: &str, value: impl Into<Value>) -> Self {
        Self::one(Request::Put {
            key: key.into(),
            value: value.into(),
            lease: 0,
        })
    }

    /// Creates a delete of one key.
    pub fn delete(key: &str) -> Self {
        Self::one(Request::Delete {
            key: key.into(),
            end: None,
        })
    }

    /// Creates a transaction of one request without conditions.
    pub fn one(request: Request) -> Self {
        Self {
            then: Few::One(request),
            ..Self::default()
        }
    }

    /// Returns the requests of one branch.
    pub(crate) fn branch(&self, succeeded: bool) -> &[Request] {
        if succeeded { &self.then } else { &self.otherwise }
    }

    /// Visits all requests and comparisons of both branches, including those of nested transactions.
    pub(crate) fn visit_requests_and_compares<'a>(
        &'a self,
        request: &mut impl FnMut(&'a Request),
        compare: &mut impl FnMut(&'a Compare),
    ) {
        self.compares.iter().for_each(&mut *compare);
        for one in self.then.iter().chain(&self.otherwise) {
            request(one);
            if let Request::Txn(inner) = one {
                inner.visit_requests_and_compares(request, compare);
            }
        }
    }

    /// Visits all requests of both branches, including those of nested transactions.
    pub(crate) fn for_each_request<'a>(&'a self, see: &mut dyn FnMut(&'a Request)) {
        self.visit_requests_and_compares(&mut |request| see(request), &mut |_| {});
    }

    /// Returns whether the transaction or a nested one has a request that matches `like`.
    pub(crate) fn any_request(&self, like: impl Fn(&Request) -> bool) -> bool {
        let mut found = false;
        self.for_each_request(&mut |request| found |= like(request));
        found
    }

    /// Returns the keys and ranges that the transaction or a nested one requests or compares.
    pub(crate) fn key_ranges(&self) -> Vec<(&Key, Option<&Key>)> {
        let mut spans = Vec::new();
        let mut compared = Vec::new();
        self.visit_requests_and_compares(&mut |request| spans.extend(request.key_range()), &mut |compare| {
            compared.push((&compare.key.first, compare.key.end.as_ref()))
        });
        spans.extend(compared);
        spans
    }

    /// Returns the oldest revision that a request of either branch names.
    pub(crate) fn oldest_revision(&self) -> Option<u64> {
        let mut oldest = None;
        self.for_each_request(&mut |request| oldest = oldest.into_iter().chain(request.revision()).min());
        oldest
    }

    /// Returns whether the transaction only reads.
    pub(crate) fn is_read_only(&self) -> bool {
        !self.any_request(|request| request.range().is_none() && !matches!(request, Request::Txn(_)))
    }

    /// Returns whether the transaction may see any earlier state: all of its requests are serializable ranges
    /// (`IsTxnSerializable`). This includes a transaction that has only comparisons.
    pub(crate) fn may_be_stale(&self) -> bool {
        let mut all = self.then.iter().chain(&self.otherwise);
        all.all(|request| request.range().is_some_and(|range| range.serializable))
    }
}

impl TxnRet {
    /// Creates the response to a transaction whose branch has one request.
    pub(crate) fn from_response(succeeded: bool, answer: Answer) -> Self {
        let answers = Few::One(answer);
        Self { succeeded, answers }
    }

    /// Returns whether the transaction changed anything, and so created a revision.
    pub(crate) fn has_written(&self) -> bool {
        self.answers.iter().any(|answer| match answer {
            Answer::Range { .. } => false,
            Answer::Put { .. } => true,
            Answer::Delete { deleted, .. } => *deleted > 0,
            Answer::Txn(inner) => inner.has_written(),
        })
    }

    /// Returns whether `seen` agrees with this answer in all fields that it has.
    pub(super) fn agrees_with(&self, seen: &Self) -> bool {
        let answers = self.answers.iter().zip(&seen.answers);
        self.succeeded == seen.succeeded
            && self.answers.len() == seen.answers.len()
            && answers.into_iter().all(|(now, seen)| now.agrees_with(seen))
    }
}

impl EtcdKv {
    /// Applies a transaction as a part of the change that would create revision `next`. `seen` is the response that the
    /// client got, if there was one: see [`EtcdKv::select_response`].
    pub(super) fn apply_txn(&mut self, txn: &Txn, next: u64, seen: Option<&TxnRet>) -> TxnRet {
        let succeeded = self.comparisons_hold(txn, next - 1);
        let requests = txn.branch(succeeded).iter().enumerate();
        let answers = requests.map(|(at, request)| {
            let seen = seen.and_then(|seen| seen.answers.get(at));
            match request {
                Request::Range(range) => self.range(range, next),
                Request::Select(select) => self.select_response(select, next, seen),
                Request::Put { key, value, lease } => self.put(key, Some(value), Some(*lease), next),
                Request::Edit { key, value, lease } => self.put(key, value.as_ref(), *lease, next),
                Request::Delete { key, end } => self.delete(key, end.as_ref(), next),
                Request::Txn(inner) => {
                    let seen = match seen {
                        Some(Answer::Txn(seen)) => Some(&**seen),
                        _ => None,
                    };
                    Answer::Txn(Box::new(self.apply_txn(inner, next, seen)))
                }
            }
        });
        TxnRet {
            succeeded,
            answers: answers.collect(),
        }
    }

    /// Returns whether all comparisons of a transaction hold at a revision.
    pub(super) fn comparisons_hold(&self, txn: &Txn, revision: u64) -> bool {
        txn.compares
            .iter()
            .all(|compare| self.comparison_holds(compare, revision))
    }

    /// Visits the keys that determine the effect of a transaction at a revision: those of one comparison that fails, or
    /// of all. The last argument of `see` is true if more than the value and its revision matters. With `has_deletes`,
    /// the keys of deletes are included, which matter where nothing was deleted.
    pub(crate) fn visit_decisive_keys<'t>(
        &self,
        txn: &'t Txn,
        revision: u64,
        has_deletes: bool,
        see: &mut dyn FnMut(&'t Key, Option<&'t Key>, bool),
    ) {
        let fails = txn
            .compares
            .iter()
            .find(|compare| !self.comparison_holds(compare, revision));
        for compare in fails.map_or(&txn.compares[..], std::slice::from_ref) {
            let is_counted = matches!(compare.target, Target::Created | Target::Version | Target::Lease);
            see(&compare.key.first, compare.key.end.as_ref(), is_counted);
        }
        for request in txn.branch(fails.is_none()) {
            match (request, request.key_range()) {
                (Request::Txn(inner), _) => self.visit_decisive_keys(inner, revision, has_deletes, see),
                (Request::Edit { .. }, Some((key, end))) => see(key, end, false),
                (Request::Delete { .. }, Some((key, end))) if has_deletes => see(key, end, false),
                _ => {}
            }
        }
    }

    fn comparison_holds(&self, compare: &Compare, revision: u64) -> bool {
        let Some(end) = &compare.key.end else {
            return compare.holds(self.version_at(&compare.key, revision));
        };
        let versions = self.versions_in_range(&compare.key, Some(end), revision);
        let mut versions = versions.map(|(_, version)| version).peekable();
        // A range without any key is compared like one absent key.
        match versions.peek() {
            None => compare.holds(None),
            Some(_) => versions.all(|version| compare.holds(Some(version))),
        }
    }
}

impl Compare {
    fn holds(&self, now: Option<&super::KeyVersion>) -> bool {
        let number = |of: fn(&super::KeyVersion) -> u64| now.map_or(0, of) as i64;
        let now: Value = match self.target {
            Target::Value => match now {
                Some(version) => return self.is.holds(&version.value, &self.value),
                None => return false,
            },
            Target::Modified => number(|version| version.modified).into(),
            Target::Created => number(|version| version.created).into(),
            Target::Version => number(|version| version.version).into(),
            Target::Lease => now.map_or(0, |version| version.lease).into(),
        };
        self.is.holds(&now, &self.value)
    }
}

impl Target {
    /// Parses the recorded name of a field.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "value" => Self::Value,
            "mod" => Self::Modified,
            "create" => Self::Created,
            "version" => Self::Version,
            "lease" => Self::Lease,
            _ => return None,
        })
    }
}

impl Comparison {
    /// Returns the operator as it is recorded and shown.
    pub(crate) fn symbol(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::Differs => "!=",
            Self::Less => "<",
            Self::Greater => ">",
        }
    }

    /// Parses an operator.
    pub(crate) fn from_symbol(sign: &str) -> Option<Self> {
        let all = [Self::Equal, Self::Differs, Self::Less, Self::Greater];
        all.into_iter().find(|is| is.symbol() == sign)
    }

    pub(super) fn holds(self, now: &Value, other: &Value) -> bool {
        match self {
            Self::Equal => now == other,
            Self::Differs => now != other,
            Self::Less => now < other,
            Self::Greater => now > other,
        }
    }
}
