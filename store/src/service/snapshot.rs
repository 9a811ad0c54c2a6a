//! The state as the file that etcd's `snapshot save` writes: a database, with its sha256 at the end.

use bytes::{Bytes, BytesMut};
use sha2::{Digest as _, Sha256};
use tribunal_proto::etcdserverpb::SnapshotResponse;

use crate::bolt::Pages;
use crate::kv::Record;

const MESSAGE_BYTES: usize = 64 << 10;

/// The file as a sequence of messages, generated on demand.
pub struct SnapshotFile {
    pages: Pages<Record>,
    left: u64,
    hash: Option<Sha256>,
}

impl SnapshotFile {
    pub(super) fn new(pages: Pages<Record>) -> Self {
        Self {
            left: pages.size_bytes(),
            pages,
            hash: Some(Sha256::new()),
        }
    }

    fn blob_response(&self, blob: Bytes) -> SnapshotResponse {
        SnapshotResponse {
            header: None,
            remaining_bytes: self.left,
            blob,
            version: String::new(),
        }
    }
}

impl Iterator for SnapshotFile {
    type Item = SnapshotResponse;

    fn next(&mut self) -> Option<SnapshotResponse> {
        let mut blob = BytesMut::new();
        while blob.len() < MESSAGE_BYTES
            && let Some(pages) = self.pages.next()
        {
            blob.extend_from_slice(&pages);
        }
        if blob.is_empty() {
            let hash = self.hash.take()?.finalize();
            return Some(self.blob_response(Bytes::copy_from_slice(&hash)));
        }
        self.hash.as_mut()?.update(&blob);
        self.left -= blob.len() as u64;
        Some(self.blob_response(blob.freeze()))
    }
}
