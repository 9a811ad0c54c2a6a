//! Changes of a member's role, vote, leader and membership.
//!
//! openraft's server metrics also have the time of the last message from the leader, so they change with every append
//! and every read. One task absorbs those changes, instead of each task that waits for a real one.

use openraft::Raft;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft_rt::{AsyncRuntime as _, WatchReceiver as _, WatchSender as _};
use tribunal_env::Env;

use super::storage::machine::Machine;
use super::types::Types;

pub(super) type ServerChanges<E> = WatchReceiverOf<Types<E>, RaftServerMetrics<Types<E>>>;

/// Returns the server metrics without `last_leader_contact`. The channel closes when consensus stops.
pub(super) fn watch<E: Env>(raft: &Raft<Types<E>, Machine<E>>) -> ServerChanges<E> {
    let mut source = raft.server_metrics();
    let read = |source: &mut ServerChanges<E>| {
        let mut metrics = source.borrow_and_update().clone();
        metrics.last_leader_contact = None;
        metrics
    };

    let (sender, receiver) = Types::<E>::watch_channel(read(&mut source));
    drop(E::Runtime::spawn(async move {
        while source.changed().await.is_ok() {
            let now = read(&mut source);
            sender.send_if_different(now);
        }
    }));
    receiver
}
