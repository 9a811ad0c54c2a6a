//! A hash of the keys and their history, by which members are compared.
//!
//! It covers everything readable from the last compaction up to one revision, whether or not a member has freed
//! compacted versions. So members agree on it at equal revisions and equal compactions, even while they take writes.
//!
//! Source: etcd, `HashByRev` in `server/storage/mvcc/hash.go`. The hash values differ from etcd's.

use bytes::Bytes;
use tribunal_history::Revision;
use xxhash_rust::xxh3::Xxh3;

use super::history::History;
use super::slices::{BYTES_PER_UNIT, ScanControl, Session, StateAccess, run_without_pausing};
use super::{KeyRange, Kv, KvError};

/// A hash and the revisions it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The hash.
    pub hash: u32,
    /// The last revision covered.
    pub revision: Revision,
    /// The last compaction; -1 before the first.
    pub compacted: i64,
}

impl Kv {
    /// Hashes everything up to a revision; 0 stands for the newest.
    ///
    /// # Errors
    /// The revision is compacted, or in the future.
    pub fn hash(&self, revision: i64) -> Result<KvHash, KvError> {
        run_without_pausing(Session::new(self).hash(revision))
    }
}

impl<A: StateAccess> Session<A> {
    /// See [`Kv::hash`].
    pub(crate) async fn hash(&mut self, revision: i64) -> Result<KvHash, KvError> {
        let newest = self.view.revision;
        let compacted = self.view.compacted;
        let up_to = if revision > 0 { revision } else { newest };
        if up_to > newest {
            return Err(KvError::FutureRevision);
        }
        if up_to < compacted {
            return Err(KvError::Compacted);
        }
        let mut hash = Xxh3::new();
        // Versions of the current key that earlier slices have hashed.
        let mut done = 0;
        let add = |key: &Bytes, history: &History, left: &mut usize| {
            let versions = history.versions_since(compacted).iter().skip(done);
            for version in versions.take_while(|version| version.main <= up_to) {
                if *left == 0 {
                    return ScanControl::Again;
                }
                *left = left.saturating_sub(1 + (key.len() + version.value.len()) / BYTES_PER_UNIT);
                done += 1;
                // The lengths separate adjacent fields.
                let lengths = [key.len(), version.value.len()].map(|length| length as u64);
                lengths.iter().for_each(|length| hash.update(&length.to_le_bytes()));
                hash.update(key);
                hash.update(&version.value);
                let numbers = [
                    version.main,
                    version.sub,
                    version.create_revision,
                    version.version,
                    version.lease,
                ];
                numbers.iter().for_each(|number| hash.update(&number.to_le_bytes()));
            }
            done = 0;
            ScanControl::Next
        };
        self.scan_histories(KeyRange::From(&[]), add).await;
        Ok(KvHash {
            // etcd's response has room for only half of the hash.
            hash: hash.digest() as u32,
            revision: Revision(up_to),
            compacted,
        })
    }
}
