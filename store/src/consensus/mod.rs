//! Consensus: connects openraft to the store's log, state machine and services.
//!
//! [`Node`] implements [`crate::service::Consensus`]. It guarantees more than Raft does:
//!
//! - A command is proposed at most once. A follower forwards it to the leader it knows, and does so again only if the
//!   command was certainly not proposed: the leader could not be reached, or answered that it does not lead. A command
//!   that may have been proposed is never sent again; its client gets an error that leaves it indeterminate.
//! - Any member serves a linearizable read from its own state, once the leader has confirmed with a quorum that it
//!   leads (ReadIndex, Raft dissertation §6.4) and the member has applied everything up to the leader's read index.
//!   This also holds just after a restart: the member's state is behind until then, and a leader has no read index
//!   before it has committed an entry of its own term.
//! - A leader that restarts is a follower, and stands for election like any other member.
//! - No response is sent before the evidence for it is handed to the operating system ([`tribunal_env::Env::settle`]).
//!
//! The state machine is in memory. A restart loads the last snapshot and replays the log up to the last commit point
//! that was written; the leader reports how much more is committed. Until its first read barrier, the member is
//! [starting](crate::service::MemberState), and serves no client.
//!
//! Evidence of votes, persistence, truncation and purges is recorded by the writer of the log, that of commits by the
//! log's adapter, that of application by the state machine, and that of responses by this module. Only `Role` comes from
//! openraft's metrics, which may skip a short-lived role.
//!
//! Start with `node`. A put goes through `requests::write`, `storage::log` and `storage::machine`, and a read through
//! `requests::read`. `peer` carries calls between members, `cluster` decides who is a member, and `divergence` compares
//! their data.
//!
//! | Subject | Modules, here or elsewhere in this crate |
//! |---|---|
//! | a damaged, wiped or outdated data directory | `folder`, `admission` |
//! | a restored cluster, and the one that it replaces | `roster`, `boundary`, `foreign` |
//! | the remaining time of leases | `lease`, `deadlines`, `countdowns` |
//! | connections between members, and their deadlines | `peer`, `calls`, `shared_calls` |
//! | users and tokens | `auth`, `users` |
//! | the quota, and the use of memory and disk | `quota`, `space` |
//! | the requests that a member serves, and whether it has a leader | `state`, `contact` |
//! | how a leader without a quorum makes way for another | `silence` |

mod cluster;
mod contact;
mod divergence;
mod events;
mod manual_timers;
mod node;
mod peer;
mod progress;
mod raft_config;
mod requests;
mod server_changes;
mod settings;
mod storage;
mod types;
pub mod wire;

pub use cluster::identity::{Identity, Peer, cluster_id, member_id};
pub use node::{Node, REMOVED};
pub use peer::handler::{HandlerError, PeerHandler};
pub use settings::{ENTRIES_KEPT, NodeSettings, QUOTA_BYTES, StartError};
pub use storage::log::LogStore;
pub use storage::machine::Machine;
pub use storage::restore::restore;
pub use types::{Member, Reply, Types};
pub use wire::may_arrive_twice;
