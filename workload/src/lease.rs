//! The workload `lease`: leases that are renewed, and then revoked or left to expire.
//!
//! | function | input | output | request |
//! |---|---|---|---|
//! | `grant` | `{"ttl":2}` | `{"lease":5,"ttl":2}` | a lease is granted |
//! | `attach` | `{"lease":5,"key":"lease-5"}` | null | a key is put that expires with the lease |
//! | `renew` | `{"lease":5}` | `{"ttl":2}`, 0 if there is no such lease | the lease is renewed once |
//! | `revoke` | `{"lease":5}` | null | the lease is revoked |
//! | `look` | `{"lease":5,"key":"lease-5"}` | whether the key exists | linearizable range of one key |
//! | `write`, `read` | `{"key":"k0"}` | null | a key without a lease, to see whether a node serves |
//!
//! Each client holds a few leases and renews them in turn, so that each is renewed several times within its TTL as long
//! as the client's member answers. After some renewals a lease is abandoned, and its key must be gone some time later.
//! No other client touches a key, so a missing key means that its lease expired.
//!
//! Every third lease is revoked instead of abandoned. Its client then tries to renew it and reads its key: both must
//! show that it is gone.

use std::collections::VecDeque;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::etcd;
use crate::generator::{BadReply, Generator, Op};
use crate::recorder::Completion;

/// The TTL of a lease, in seconds: short enough that a pause can outlast it many times in a run, and longer than an
/// election with etcd's timeouts.
pub(crate) const TTL_SECONDS: i64 = 2;

/// Number of leases that a client renews at a time. At the usual rate of four operations per client in a quarter of a
/// second each of them is renewed every half a second.
const LEASES_HELD: usize = 4;

/// Maximum number of renewals before a lease is abandoned.
const RENEWALS_MAX: u32 = 60;

/// One in this many leases is revoked.
const REVOKED_EVERY: u32 = 3;

/// Prefix of a lease's key, before the lease id in etcdctl's format.
const LEASE_KEY_PREFIX: &str = "lease-";

/// A lease of this client.
#[derive(Clone, Debug)]
struct GrantedLease {
    lease: i64,
    key: String,
    is_attached: bool,
    /// Remaining renewals before the lease is abandoned.
    left: u32,
    /// True if the next operation reads the key rather than renews the lease.
    looks: bool,
}

/// The generator of one client.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    /// The leases that are renewed; the first is next.
    held: VecDeque<GrantedLease>,
    /// The leases that were abandoned and not yet seen to be expired.
    left: VecDeque<GrantedLease>,
    /// Number of renewals planned for the lease that was requested last.
    renewals: u32,
    /// Number of leases that are no longer renewed.
    retired: u32,
    /// The remaining operations on a lease that is being revoked.
    revoking: VecDeque<Op>,
}

impl Leases {
    /// Creates the generator of one client.
    pub fn new() -> Self {
        Self::default()
    }

    fn next_lease_op(&mut self) -> Option<Op> {
        let mut held = self.held.pop_front()?;
        let op = if !held.is_attached {
            attach_op(held.lease, &held.key)
        } else if held.looks {
            read_leased_key(held.lease, &held.key)
        } else {
            held.left = held.left.saturating_sub(1);
            renew_op(held.lease)
        };
        held.looks = held.is_attached && !held.looks;
        if held.left > 0 {
            self.held.push_back(held);
            return Some(op);
        }
        self.retired += 1;
        if self.retired % REVOKED_EVERY == 2 {
            self.revoking = [
                revoke_op(held.lease),
                renew_op(held.lease),
                read_leased_key(held.lease, &held.key),
            ]
            .into();
        }
        self.left.push_back(held);
        Some(op)
    }

    fn forget_lease(&mut self, lease: i64) {
        self.held.retain(|held| held.lease != lease);
        self.left.retain(|held| held.lease != lease);
    }
}

impl Generator for Leases {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        // Always drawn, so that no response of a member shifts later random numbers.
        let renewals = rng.random_range(RENEWALS_MAX / 4..=RENEWALS_MAX);
        let looks_back = rng.random_bool(0.05);
        if let Some(op) = self.revoking.pop_front() {
            return op;
        }
        if self.held.len() < LEASES_HELD {
            self.renewals = renewals;
            return grant_op();
        }
        if looks_back && let Some(held) = self.left.pop_front() {
            let op = read_leased_key(held.lease, &held.key);
            self.left.push_back(held);
            return op;
        }
        self.next_lease_op().unwrap_or_else(grant_op)
    }

    /// The name of a lease's key contains the lease id.
    fn read(&self, key: &str) -> Op {
        let lease = key.strip_prefix(LEASE_KEY_PREFIX);
        if let Some(lease) = lease.and_then(|lease| i64::from_str_radix(lease, 16).ok()) {
            return read_leased_key(lease, key);
        }
        Op::on_key("read", key, Call::Range(etcd::get(key.to_owned())))
    }

    fn write(&mut self, key: &str) -> Op {
        Op::on_key("write", key, Call::Put(etcd::put(key.to_owned(), "")))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        match (&op.call, response) {
            (Call::Range(_), Response::Range(range)) => Ok((!range.kvs.is_empty()).into()),
            (Call::Put(_), Response::Put(_)) => Ok(Value::Null),
            _ => Err(BadReply::wrong_kind()),
        }
    }

    fn service(&self, op: &Op) -> Option<Service> {
        match op.function {
            "grant" => Some(GRANT),
            "renew" => {
                let id = op.input.get("lease").and_then(Value::as_int)?;
                Some(Service::LeaseKeepAlive(pb::LeaseKeepAliveRequest { id }))
            }
            "revoke" => {
                let id = op.input.get("lease").and_then(Value::as_int)?;
                Some(Service::LeaseRevoke(pb::LeaseRevokeRequest { id }))
            }
            _ => None,
        }
    }

    fn served(&self, op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
        match (op.function, answer) {
            ("grant", ServiceResponse::LeaseGrant(response)) => grant_output(response),
            ("renew", ServiceResponse::LeaseKeepAlive(renewed)) => Ok(Value::map([("ttl", renewed.ttl.max(0).into())])),
            ("revoke", ServiceResponse::LeaseRevoke(_)) => Ok(Value::Null),
            _ => Err(BadReply::wrong_kind()),
        }
    }

    fn touched(&self, op: &Op) -> Vec<String> {
        let key = op.input.get("key").and_then(Value::as_text);
        key.map(str::to_owned).into_iter().collect()
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let lease = op.input.get("lease").and_then(Value::as_int);
        let Completion::Ok(reply) = completion else {
            // The key may or may not exist, so its absence would prove nothing.
            if let (Call::Put(_), Some(lease)) = (&op.call, lease) {
                self.forget_lease(lease);
            }
            return;
        };
        match (op.function, lease, &reply.output) {
            ("grant", _, granted) => {
                let Some(lease) = granted.get("lease").and_then(Value::as_int) else {
                    return;
                };
                self.held.push_front(GrantedLease {
                    lease,
                    key: format!("{LEASE_KEY_PREFIX}{lease:x}"),
                    is_attached: false,
                    left: self.renewals,
                    looks: false,
                });
            }
            ("attach", Some(lease), _) => {
                let attached = self.held.iter_mut().filter(|held| held.lease == lease);
                attached.for_each(|held| held.is_attached = true);
            }
            ("renew", Some(lease), renewed) if renewed.get("ttl").and_then(Value::as_int) == Some(0) => {
                self.forget_lease(lease)
            }
            ("look", Some(lease), Value::Bool(false)) => self.forget_lease(lease),
            _ => {}
        }
    }

    fn keys(&self) -> Vec<String> {
        vec!["k0".to_owned()]
    }
}

/// The request that [`grant_op`] sends.
pub(crate) const GRANT: Service = Service::LeaseGrant(pb::LeaseGrantRequest {
    ttl: TTL_SECONDS,
    id: 0,
});

/// Returns the output of a [`grant_op`].
pub(crate) fn grant_output(grant: &pb::LeaseGrantResponse) -> Result<Value, BadReply> {
    if !grant.error.is_empty() {
        return Err(BadReply(grant.error.clone()));
    }
    Ok(Value::map([("lease", grant.id.into()), ("ttl", grant.ttl.into())]))
}

/// Makes the operation that requests a lease.
pub(crate) fn grant_op() -> Op {
    Op::for_service("grant", Value::map([("ttl", TTL_SECONDS.into())]), Access::Write)
}

fn attach_op(lease: i64, key: &str) -> Op {
    let put = pb::PutRequest {
        lease,
        ..etcd::put(key.to_owned(), "")
    };
    Op::new("attach", key, lease_input(lease, key), Call::Put(put))
}

/// Renewing counts as a write, since a renewal without a response may still extend the lease.
fn renew_op(lease: i64) -> Op {
    Op::for_service("renew", Value::map([("lease", lease.into())]), Access::Write)
}

fn revoke_op(lease: i64) -> Op {
    Op::for_service("revoke", Value::map([("lease", lease.into())]), Access::Write)
}

fn read_leased_key(lease: i64, key: &str) -> Op {
    Op::new(
        "look",
        key,
        lease_input(lease, key),
        Call::Range(etcd::get(key.to_owned())),
    )
}

fn lease_input(lease: i64, key: &str) -> Value {
    Value::map([("lease", lease.into()), ("key", key.into())])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tribunal_env::{Purpose, Stream, seeded};

    use super::*;
    use crate::recorder::Reply;

    /// Returns the response of a store in which no lease ever expires.
    fn mock_response(op: &Op, next: &mut i64) -> Completion {
        let output = match op.function {
            "grant" => {
                *next += 1;
                Value::map([("lease", (*next).into()), ("ttl", TTL_SECONDS.into())])
            }
            "renew" => Value::map([("ttl", TTL_SECONDS.into())]),
            "look" => true.into(),
            _ => Value::Null,
        };
        Completion::Ok(Reply {
            output,
            ..Reply::default()
        })
    }

    #[test]
    fn leases_are_renewed_in_turn_then_abandoned() {
        let mut generator = Leases::new();
        let stream = Stream {
            purpose: Purpose::Workload,
            a: 0,
            b: 0,
        };
        let mut rng = seeded(1, 0, stream);
        let mut leases = 0;
        let mut last: BTreeMap<i64, usize> = BTreeMap::new();
        let mut counts = BTreeMap::new();
        let mut longest = 0;
        for index in 0..2_000 {
            let op = generator.next(&mut rng);
            *counts.entry(op.function).or_insert(0) += 1;
            if op.function == "renew" {
                let lease = op.input.get("lease").and_then(Value::as_int).expect("a lease");
                let gap = last.insert(lease, index).map_or(0, |before| index - before);
                longest = longest.max(gap);
            }
            let completion = mock_response(&op, &mut leases);
            generator.observe(&op, &completion);
        }
        assert!(longest <= LEASES_HELD * 5, "a lease waited for {longest} operations");
        assert!(
            leases > 20 && counts["renew"] > 500 && counts["look"] > 500,
            "{leases} {counts:?}"
        );
        assert_eq!(counts["attach"], leases, "each has a key");
        assert!(counts["revoke"] > leases / 5, "{counts:?}");
        assert!(!generator.left.is_empty(), "some are left to end");
    }

    #[test]
    fn client_forgets_ended_lease() {
        let mut generator = Leases::new();
        let mut next = 0;
        let op = grant_op();
        let completion = mock_response(&op, &mut next);
        generator.observe(&op, &completion);
        assert_eq!(generator.held.len(), 1);
        let gone = Reply {
            output: Value::map([("ttl", 0.into())]),
            ..Reply::default()
        };
        generator.observe(&renew_op(1), &Completion::Ok(gone));
        assert!(generator.held.is_empty());
    }
}
