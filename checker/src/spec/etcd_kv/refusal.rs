//! The errors with which etcd refuses requests.
//!
//! A transaction is checked as a whole against the state before it, along the branches that it takes; a refused one
//! changes nothing. Source: `checkTxn`, `checkRange` and `checkPut` in etcd's `server/etcdserver/txn/`;
//! `checkIntervals` in `server/etcdserver/api/v3rpc/key.go`; the messages in `api/v3rpc/rpctypes/error.go`.

use std::collections::BTreeSet;

use tribunal_history::{Cause, Value};

use super::{Compare, EtcdKv, Few, Key, Range, Request, Target, Txn, is_in_range};

/// The reason why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RejectionReason {
    /// It reads a compacted revision.
    Compacted,
    /// It reads a revision that does not exist yet.
    Future,
    /// It keeps the value or the lease of an absent key.
    NoKey,
    /// It names a lease that does not exist.
    NoLease,
    /// It changes a key twice.
    Twice,
}

impl RejectionReason {
    const ALL: [(Self, &str); 5] = [
        (Self::Compacted, "required revision has been compacted"),
        (Self::Future, "required revision is a future revision"),
        (Self::NoKey, "key not found"),
        (Self::NoLease, "requested lease not found"),
        (Self::Twice, "duplicate key given in txn request"),
    ];

    /// Returns the refusal that a cause names; none if it depends on anything but keys, such as permissions.
    pub(crate) fn from_cause(cause: &Cause) -> Option<Self> {
        let named = Self::ALL.iter().find(|(_, text)| cause.text.ends_with(text));
        named.map(|(refusal, _)| *refusal)
    }

    /// Returns etcd's message.
    pub(crate) fn message(self) -> &'static str {
        let named = Self::ALL.iter().find(|(refusal, _)| *refusal == self);
        named.expect("each has a text").1
    }
}

impl Request {
    /// Returns the range that the request reads, if it reads one.
    pub(crate) fn range(&self) -> Option<&Range> {
        match self {
            Self::Range(range) => Some(range),
            Self::Select(select) => Some(&select.range),
            _ => None,
        }
    }

    /// Returns the first key of the request and the exclusive end of its range; none for a transaction.
    pub(crate) fn key_range(&self) -> Option<(&Key, Option<&Key>)> {
        match self {
            Self::Put { key, .. } | Self::Edit { key, .. } => Some((key, None)),
            Self::Delete { key, end } => Some((key, end.as_ref())),
            Self::Txn(_) => None,
            Self::Range(_) | Self::Select(_) => self.range().map(|range| (&range.key, range.end.as_ref())),
        }
    }

    /// Returns the key that the request puts, with its new value unless it keeps the current one.
    pub(crate) fn as_put(&self) -> Option<(&Key, Option<&Value>)> {
        match self {
            Self::Put { key, value, .. } => Some((key, Some(value))),
            Self::Edit { key, value, .. } => Some((key, value.as_ref())),
            _ => None,
        }
    }

    /// Returns the revision that the request reads; none for the newest.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.range()
            .map(|range| range.revision)
            .filter(|revision| *revision > 0)
    }

    fn can_be_rejected(&self) -> bool {
        match self {
            Self::Edit { .. } => true,
            Self::Txn(txn) => txn.can_be_rejected(),
            _ => self.revision().is_some(),
        }
    }
}

impl Txn {
    fn can_be_rejected(&self) -> bool {
        self.then.iter().chain(&self.otherwise).any(Request::can_be_rejected)
    }

    /// Returns whether the transaction makes the same changes at a revision whatever its keys hold.
    pub(crate) fn is_unconditional(&self) -> bool {
        let is_so = |request: &Request| match request {
            Request::Txn(inner) => inner.is_unconditional(),
            Request::Edit { value, lease, .. } => value.is_some() && lease.is_some(),
            _ => true,
        };
        self.compares.is_empty() && self.then.iter().all(is_so)
    }

    /// Returns whether the transaction is refused whatever its keys hold, because it names a lease: histories with
    /// leases are recorded in another form, so it does not exist.
    pub(crate) fn is_always_rejected(&self) -> bool {
        let names_lease = |request: &Request| match request {
            Request::Txn(inner) => inner.is_always_rejected(),
            Request::Edit { lease, .. } => lease.is_some_and(|lease| lease != 0),
            _ => false,
        };
        self.compares.is_empty() && self.then.iter().any(names_lease)
    }

    /// Returns the same changes without reads, and without branches that are never taken. Without leases, the result of
    /// comparing them is known.
    pub(crate) fn without_reads(&self, has_leases: bool) -> Self {
        let is_known = |compare: &Compare| !has_leases && compare.target == Target::Lease;
        let branch = |requests: &[Request]| -> Few<Request> {
            let reduced = requests.iter().filter_map(|request| match request {
                Request::Txn(inner) => Some(Request::Txn(Box::new(inner.without_reads(has_leases)))),
                _ if request.range().is_some() && request.revision().is_none() => None,
                _ => Some(request.clone()),
            });
            reduced.collect()
        };
        let (known, compares): (Vec<_>, Vec<_>) = self.compares.iter().cloned().partition(is_known);
        let may_hold = known.iter().all(|one| one.is.holds(&Value::Int(0), &one.value));
        let mut reduced = Self {
            then: branch(self.branch(may_hold)),
            ..Self::default()
        };
        if may_hold && !compares.is_empty() {
            reduced.compares = compares;
            reduced.otherwise = branch(&self.otherwise);
        }
        reduced
    }

    /// Returns whether the transaction puts this key or deletes it, whatever its keys hold; none if that is not
    /// certain.
    pub(crate) fn certain_put_or_delete(&self, changed: &Key) -> Option<bool> {
        self.then.iter().rev().find_map(|request| match request {
            Request::Put { key, .. } | Request::Edit { key, .. } => (key == changed).then_some(true),
            Request::Delete { key, end } => is_in_range(key, end.as_ref(), changed).then_some(false),
            Request::Txn(inner) if inner.compares.is_empty() => inner.certain_put_or_delete(changed),
            _ => None,
        })
    }

    /// Returns whether the transaction changes a key twice. It is refused then, whichever branches it would take.
    pub(crate) fn changes_key_twice(&self) -> bool {
        puts_and_deletes(&self.then).is_none() || puts_and_deletes(&self.otherwise).is_none()
    }
}

/// The first key of a range, and its exclusive end.
type KeyRange<'a> = (&'a Key, Option<&'a Key>);

/// Returns the puts and deletes of these requests; none if they put a key twice, or put and delete it. Only one branch
/// of a nested transaction is taken, so both may put the same key. A later nested transaction may delete what an
/// earlier one has put. An end that means all keys is compared like any other name here, so such a delete never
/// conflicts with a put.
fn puts_and_deletes(requests: &[Request]) -> Option<(BTreeSet<&Key>, Vec<KeyRange<'_>>)> {
    let mut puts = BTreeSet::new();
    let mut deletes = Vec::new();
    for request in requests {
        if let Request::Delete { key, end } = request {
            deletes.push((key, end.as_ref()));
        }
    }
    let is_deleted = |deletes: &[KeyRange<'_>], put: &Key| {
        deletes.iter().any(|(key, end)| match end {
            None => *key == put,
            Some(end) => *key <= put && put < *end,
        })
    };
    for request in requests {
        if let Request::Txn(txn) = request {
            let then = puts_and_deletes(&txn.then)?;
            let otherwise = puts_and_deletes(&txn.otherwise)?;
            for key in &then.0 | &otherwise.0 {
                if is_deleted(&deletes, key) || !puts.insert(key) {
                    return None;
                }
            }
            deletes.extend(then.1.into_iter().chain(otherwise.1));
        }
    }
    let mut own = requests.iter().filter_map(Request::as_put);
    let is_once = own.all(|(key, _)| !is_deleted(&deletes, key) && puts.insert(key));
    is_once.then_some((puts, deletes))
}

impl EtcdKv {
    /// Returns the reason why a transaction is refused in this state, if every revision before `compacted` was
    /// compacted.
    pub(crate) fn rejection_reason(&self, txn: &Txn, compacted: u64) -> Option<RejectionReason> {
        if !txn.can_be_rejected() {
            return None;
        }
        let mut refusal = None;
        self.for_each_rejection_reason(txn, self.revision, compacted, &mut |reason| {
            refusal = refusal.or(Some(reason))
        });
        refusal
    }

    /// Returns whether a transaction could be refused for this reason at a revision, if every one before `compacted`
    /// was compacted.
    pub(crate) fn may_reject(&self, txn: &Txn, reason: RejectionReason, revision: u64, compacted: u64) -> bool {
        let mut may = false;
        self.for_each_rejection_reason(txn, revision, compacted, &mut |found| may |= found == reason);
        may
    }

    fn for_each_rejection_reason(&self, txn: &Txn, now: u64, compacted: u64, see: &mut dyn FnMut(RejectionReason)) {
        for request in txn.branch(self.comparisons_hold(txn, now)) {
            match request {
                Request::Txn(inner) => self.for_each_rejection_reason(inner, now, compacted, see),
                Request::Edit { key, value, lease } => {
                    // Histories with leases are recorded in another form, so this one does not exist.
                    if lease.is_some_and(|lease| lease != 0) {
                        see(RejectionReason::NoLease);
                    }
                    if (value.is_none() || lease.is_none()) && self.version_at(key, now).is_none() {
                        see(RejectionReason::NoKey);
                    }
                }
                request => match request.revision() {
                    Some(revision) if revision > now => see(RejectionReason::Future),
                    Some(revision) if revision < compacted => see(RejectionReason::Compacted),
                    _ => {}
                },
            }
        }
    }
}
