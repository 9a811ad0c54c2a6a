//! The responses of `snapshot save`, which must not delay the member's other work.

use futures_util::{Stream, stream};
use tribunal_proto::etcdserverpb::SnapshotResponse;

use crate::kv::ExportInterrupted;
use crate::service::{ApiError, Code, Consensus, SnapshotFile};

/// Streams a file. This task reads the state in slices, so that no other thread keeps it locked. Another thread encodes each
/// message, and frees the memory.
///
/// Yielding between messages would not be enough. With a fast client, the stream's task and the connection's wake each
/// other for dozens of turns before the runtime polls the network again.
pub(super) fn stream_snapshot<C: Consensus>(
    consensus: C,
    file: SnapshotFile,
) -> impl Stream<Item = Result<SnapshotResponse, ApiError>> {
    let transfer = SnapshotTransfer {
        consensus,
        file: Some(file),
    };
    stream::try_unfold(transfer, SnapshotTransfer::next_message)
}

struct SnapshotTransfer<C: Consensus> {
    consensus: C,
    /// `None` only while this is dropped.
    file: Option<SnapshotFile>,
}

impl<C: Consensus> SnapshotTransfer<C> {
    async fn next_message(mut self) -> Result<Option<(SnapshotResponse, Self)>, ApiError> {
        let consensus = self.consensus.clone();
        while let Some(file) = &mut self.file
            && !file.read_slice().map_err(interrupted_error)?
        {
            consensus.yield_now().await;
        }

        let encode = move || (self.file.as_mut().and_then(Iterator::next), self);
        let (message, transfer) = consensus.offload(encode).await;
        Ok(message.map(|message| (message, transfer)))
    }
}

impl<C: Consensus> Drop for SnapshotTransfer<C> {
    fn drop(&mut self) {
        let consensus = self.consensus.clone();
        let file = self.file.take();
        let free = async move { consensus.offload(move || drop(file)).await };
        self.consensus.spawn(Box::pin(free));
    }
}

fn interrupted_error(_: ExportInterrupted) -> ApiError {
    let text = "the member fell behind and received the leader's state during the snapshot; save it again";
    ApiError::new(Code::Unavailable, text)
}
