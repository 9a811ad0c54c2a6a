//! Export of the applied state for etcd's tools.

use tribunal_env::Env;

use crate::bolt::Pages;
use crate::consensus::node::Node;
use crate::consensus::types::SnapshotMeta;
use crate::kv::{Export, ExportInterrupted, RaftMetadata, Record};
use crate::service::{ApiError, SnapshotFile};

impl<E: Env> Node<E> {
    /// Lays out the current state as a file, whose pages are read from the live state later. Writes continue meanwhile.
    pub(in crate::consensus) async fn lay_out_snapshot_file(&self) -> SnapshotFile {
        let machine = self.inner.machine.clone();
        let (mut layout, mut meta) = machine.begin_export();
        loop {
            match machine.with_state(|kv| layout.measure_slice(kv)) {
                Ok(true) => break,
                Ok(false) => {}
                Err(ExportInterrupted) => (layout, meta) = machine.begin_export(),
            }
            self.env().yield_now().await;
        }

        let pages = self.env().offload(move || layout.finish(&raft_metadata(&meta))).await;
        SnapshotFile::from_live_state(pages, move |pages| machine.with_state(|kv| pages.read_slice(kv)))
    }

    /// Returns the current state as a database that is independent of it, at the cost of an index of all versions.
    pub(in crate::consensus) async fn export_database(&self) -> Result<Pages<Record>, ApiError> {
        let mut frozen = self.inner.machine.freeze();
        let mut parts = Vec::new();
        loop {
            match frozen.next_part() {
                Ok(Some(part)) => parts.push(part),
                Ok(None) => break,
                Err(_replaced) => {
                    frozen = self.inner.machine.freeze();
                    parts.clear();
                }
            }
            self.env().yield_now().await;
        }
        let surroundings = raft_metadata(frozen.meta());
        drop(frozen);
        let lay_out = move || {
            let mut export = Export::default();
            parts.into_iter().for_each(|part| export.add(part));
            export.finish(&surroundings)
        };
        Ok(self.env().offload(lay_out).await)
    }
}

fn raft_metadata(meta: &SnapshotMeta) -> RaftMetadata {
    let membership = meta.last_membership.membership();
    let last = meta.last_log_id;
    RaftMetadata {
        index: last.map_or(0, |last| last.index),
        term: last.map_or(0, |last| last.leader_id.term),
        voters: membership.voter_ids().collect(),
        learners: membership.non_write_voter_ids().collect(),
    }
}
