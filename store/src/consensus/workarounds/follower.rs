//! Passes a leader's entries and snapshots to openraft, only in the forms and orders that it handles correctly.
//!
//! openraft mishandles a snapshot in three cases:
//!
//! - Its entries are committed here, but not synced yet. openraft acknowledges them at once.
//! - Earlier work is still queued. openraft may then apply entries that it has already forgotten, and panics.
//! - It ends inside the log. openraft forgets that the later entries were written, and does not apply them.
//!
//! Empty appends in the leader's name rule out all three. The leader could have sent them itself, as heartbeats.

use std::pin::pin;

use openraft::LogIdOptionExt as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use openraft_rt::{AsyncRuntime as _, Select2, WatchReceiver as _};
use tokio::sync::RwLock;
use tokio::task::coop::unconstrained;
use tribunal_env::Env;

use crate::consensus::node::Node;
use crate::consensus::peer::handler::HandlerError;
use crate::consensus::types::{LogId, Snapshot, Types, Vote};
use crate::wal::Position;

/// Shared by appends, and held exclusively while a snapshot is passed to openraft. Waiters are served in order, and
/// outside of tokio's task budget, so a simulation stays deterministic.
#[derive(Default)]
pub(in crate::consensus) struct AppendLock(RwLock<()>);

impl<E: Env> Node<E> {
    /// Passes a leader's entries or heartbeat to openraft.
    pub(in crate::consensus) async fn append_from_leader(
        &self,
        mut request: AppendEntriesRequest<Types<E>>,
    ) -> Result<AppendEntriesResponse<Types<E>>, HandlerError> {
        // A sender with several threads may purge entries while a stream that it has closed still reads them.
        let expected = request.prev_log_id.next_index();
        if let Some(first) = request.entries.first()
            && first.log_id.index != expected
        {
            let why = format!("the entries begin at {} instead of {expected}", first.log_id.index);
            return Err(HandlerError::Refused(why));
        }

        // Such a stream may also read the commit point of a later term, in which its own entries were replaced.
        let term = request.vote.leader_id.term;
        request.leader_commit.take_if(|commit| commit.leader_id.term > term);

        let _shared = unconstrained(self.inner.append_lock.0.read()).await;
        self.raft().append_entries(request).await.map_err(stopped_error)
    }

    /// Passes a leader's snapshot, which ends at `end`, to openraft.
    pub(in crate::consensus) async fn install_from_leader(
        &self,
        vote: Vote,
        snapshot: Snapshot<E>,
        end: Option<Position>,
    ) -> Result<SnapshotResponse<Types<E>>, HandlerError> {
        let last = snapshot.meta.last_log_id;
        let exclusive = unconstrained(self.inner.append_lock.0.write()).await;
        self.sync_and_commit(vote, None).await?;

        // If the log has all the entries, commit them. openraft then declines the snapshot.
        if end.is_some_and(|end| self.inner.log.position(end.index.0) == Some(end)) {
            self.sync_and_commit(vote, last).await?;
        }

        // Appends resume once openraft has accepted the snapshot, so that heartbeats arrive during a long installation.
        let mut install = pin!(self.raft().install_full_snapshot(vote, snapshot));
        let mut metrics = self.raft().metrics();
        let accepted = metrics.wait_until(move |metrics| metrics.local_committed >= last);
        if let Select2::First(response) = E::Runtime::select2(&mut install, accepted).await {
            return response.map_err(stopped_error);
        }
        drop(exclusive);
        install.await.map_err(stopped_error)
    }

    /// Waits until openraft has no queued work and the log is synced, and commits the entries up to `commit`. If the
    /// leader was replaced, nothing needs to be synced, because openraft rejects its snapshot too.
    async fn sync_and_commit(&self, vote: Vote, commit: Option<LogId>) -> Result<(), HandlerError> {
        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: commit,
            entries: Vec::new(),
            leader_commit: commit,
        };
        let response = self.raft().append_entries(heartbeat).await;
        response.map(drop).map_err(stopped_error)
    }
}

fn stopped_error(error: impl std::error::Error) -> HandlerError {
    HandlerError::Failed(error.to_string())
}
