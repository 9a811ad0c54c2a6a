//! The state as the file that etcd's `snapshot save` writes: a database, with its sha256 at the end.

use bytes::{Bytes, BytesMut};
use sha2::{Digest as _, Sha256};
use tribunal_proto::etcdserverpb::SnapshotResponse;

use crate::bolt::Pages;
use crate::kv::{ExportInterrupted, ExportPages, Record};

const MESSAGE_BYTES: usize = 64 << 10;

/// The file as a sequence of messages, generated on demand.
///
/// If a snapshot from the leader replaces the member's state meanwhile, the messages end early, without the sha256.
pub struct SnapshotFile {
    source: PageSource,
    left: u64,
    /// `None` after the last message.
    hash: Option<Sha256>,
}

type ReadSlice = Box<dyn Fn(&mut ExportPages) -> Result<bool, ExportInterrupted> + Send + Sync>;

enum PageSource {
    Exported(Pages<Record>),
    LiveState(Box<ExportPages>, ReadSlice),
}

impl SnapshotFile {
    pub(super) fn new(pages: Pages<Record>) -> Self {
        Self {
            left: pages.size_bytes(),
            source: PageSource::Exported(pages),
            hash: Some(Sha256::new()),
        }
    }

    /// Returns a file that calls `read_slice` whenever its pages need more of the state.
    pub(crate) fn from_live_state(
        pages: ExportPages,
        read_slice: impl Fn(&mut ExportPages) -> Result<bool, ExportInterrupted> + Send + Sync + 'static,
    ) -> Self {
        Self {
            left: pages.size_bytes(),
            source: PageSource::LiveState(Box::new(pages), Box::new(read_slice)),
            hash: Some(Sha256::new()),
        }
    }

    /// Reads a slice of the state if the next message needs it. Returns true once that message needs no access to the state.
    pub(crate) fn read_slice(&mut self) -> Result<bool, ExportInterrupted> {
        match &mut self.source {
            PageSource::Exported(_) => Ok(true),
            PageSource::LiveState(pages, read_slice) => read_slice(pages),
        }
    }

    fn next_pages(&mut self) -> Option<Bytes> {
        match &mut self.source {
            PageSource::Exported(pages) => pages.next(),
            PageSource::LiveState(pages, _) => pages.next_part(),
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
        while !self.read_slice().ok()? {}

        let mut blob = BytesMut::new();
        while blob.len() < MESSAGE_BYTES
            && let Some(pages) = self.next_pages()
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
