//! The clients of a cluster: those of etcd's API, and those that use Maelstrom's messages.

pub mod client;
pub(crate) mod declared;
pub(crate) mod factory;
pub mod messages;
