//! Leases: groups of keys that are deleted together.
//!
//! The state machine stores the leases and their attached keys, but has no clock: a lease ends when a log entry revokes
//! it. `crate::consensus` decides when to propose that entry.
//!
//! Source: etcd, `server/lease/lessor.go`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tribunal_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, ResponseHeader,
};

use super::history::Version;
use super::slices::StateAccessMut;
use super::txn::Transaction;
use super::{Kv, KvError};

/// Longest time to live in seconds: etcd's `MaxLeaseTTL`.
pub(crate) const TTL_MAX: i64 = 9_000_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lease {
    pub ttl: i64,
    /// Keys whose newest version has this lease.
    pub keys: BTreeSet<Bytes>,
}

pub(super) type Leases = BTreeMap<i64, Lease>;

impl Kv {
    /// Returns the leases with their times to live in seconds, in order of their ids.
    pub fn leases(&self) -> impl Iterator<Item = (i64, i64)> {
        self.leases.iter().map(|(id, lease)| (*id, lease.ttl))
    }

    /// Returns the granted time to live of a lease in seconds.
    pub fn lease_ttl(&self, id: i64) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.ttl)
    }

    /// Returns the keys attached to a lease, in order.
    pub(crate) fn lease_keys(&self, id: i64) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&id).into_iter().flat_map(|lease| &lease.keys)
    }

    /// Checks that the lease of a put exists.
    pub(super) fn check_lease(&self, lease: i64) -> Result<(), KvError> {
        if lease == 0 || self.leases.contains_key(&lease) {
            Ok(())
        } else {
            Err(KvError::LeaseNotFound)
        }
    }

    pub(super) fn grant_lease(&mut self, request: &LeaseGrantRequest) -> Result<LeaseGrantResponse, KvError> {
        if request.id == 0 {
            return Err(KvError::LeaseNotFound);
        }
        if request.ttl > TTL_MAX {
            return Err(KvError::LeaseTtlTooLarge);
        }
        if self.leases.contains_key(&request.id) {
            return Err(KvError::LeaseExists);
        }
        let lease = Lease {
            ttl: request.ttl,
            keys: BTreeSet::new(),
        };
        self.leases.insert(request.id, lease);
        Ok(LeaseGrantResponse {
            header: self.header(),
            id: request.id,
            ttl: request.ttl,
            error: String::new(),
        })
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision: self.revision,
            ..ResponseHeader::default()
        })
    }

    /// Moves a key from its previous lease to that of its new version.
    pub(super) fn reattach_key_to_lease(&mut self, key: &Bytes, before: i64, version: &Version) {
        if before == version.lease {
            return;
        }
        if let Some(lease) = self.leases.get_mut(&before) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.leases.get_mut(&version.lease) {
            lease.keys.insert(key.clone());
        }
    }

    /// Attaches all keys to their leases, once both are loaded.
    pub(super) fn attach_keys_to_leases(&mut self) {
        for (key, history) in &self.keys {
            if let Some(lease) = self.leases.get_mut(&history.newest().lease) {
                lease.keys.insert(key.clone());
            }
        }
    }
}

impl<A: StateAccessMut> Transaction<A> {
    /// Ends a lease and deletes its keys, all in one revision.
    pub(super) async fn revoke(mut self, request: &LeaseRevokeRequest) -> Result<LeaseRevokeResponse, KvError> {
        let exists = self.session.access.read(|kv| kv.leases.contains_key(&request.id));
        if !exists {
            return Err(KvError::LeaseNotFound);
        }
        // Deleting a key detaches it.
        while let Some(key) = self.session.access.read(|kv| kv.lease_keys(request.id).next().cloned()) {
            self.delete(&key).await;
        }
        let header = self.commit(|kv| {
            kv.leases.remove(&request.id);
            kv.header()
        });
        Ok(LeaseRevokeResponse { header })
    }
}
