//! Export of the applied state for etcd's tools.

use tribunal_env::Env;

use crate::bolt::Pages;
use crate::consensus::node::Node;
use crate::kv::{Export, RaftMetadata, Record};
use crate::service::ApiError;

impl<E: Env> Node<E> {
    /// Returns the current state as a database. Writes continue meanwhile.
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
        let meta = frozen.meta();
        let membership = meta.last_membership.membership();
        let last = meta.last_log_id;
        let surroundings = RaftMetadata {
            index: last.map_or(0, |last| last.index),
            term: last.map_or(0, |last| last.leader_id.term),
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
        };
        drop(frozen);
        let lay_out = move || {
            let mut export = Export::default();
            parts.into_iter().for_each(|part| export.add(part));
            export.finish(&surroundings)
        };
        Ok(self.env().offload(lay_out).await)
    }
}
