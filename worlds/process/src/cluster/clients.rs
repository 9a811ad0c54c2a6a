//! The client processes of a system file.

use std::sync::Arc;

use tribunal_history::NodeId;

use super::commands::launch;
use super::launcher::Launcher;
use crate::children::Spawner;
use crate::messages::{ClientStart, KnownLeader, MessageClient, ProtocolErrors};
use crate::network::{Dialer, Site};
use crate::system::file::{ClientKind, Route};

/// Creates the clients of a system whose clients are processes.
#[derive(Debug)]
pub(super) struct ClientFactory {
    pub(super) launcher: Arc<Launcher>,
    pub(super) spawner: Arc<Spawner>,
    pub(super) dialer: Dialer,
    /// The protocol errors of the workload's clients.
    pub(super) errors: ProtocolErrors,
    /// The leader of the monitor's last poll, which routed clients follow.
    pub(super) leader: KnownLeader,
}

impl ClientFactory {
    /// Returns client `number` of the workload, which starts at `node`.
    pub(super) fn workload_client(&self, node: NodeId, number: u32) -> Option<MessageClient> {
        let layout = &self.launcher.layout;
        let client = self.pinned_client(node, number, self.errors.clone())?;
        if layout.details.route != Route::Leader {
            return Some(client);
        }
        let nodes = layout.serving(layout.nodes.clone()).into_iter();
        let starts = nodes.filter_map(|node| Some((node, self.client_start(node)?)));
        let leader = layout.file()?.leader.as_ref().map(|_| self.leader.clone());
        Some(client.routed(starts.collect(), leader, number))
    }

    /// Returns a client that stays with `node`.
    pub(super) fn pinned_client(&self, node: NodeId, number: u32, errors: ProtocolErrors) -> Option<MessageClient> {
        let start = self.client_start(node)?;
        // On the private network, client processes have a host of their own.
        let spawner = Arc::new(self.spawner.on_host(self.dialer.ticket(Site::Clients)));
        Some(MessageClient::new(node, number, start, spawner, errors))
    }

    fn client_start(&self, node: NodeId) -> Option<ClientStart> {
        let layout = &self.launcher.layout;
        let file = layout.file()?;
        let ClientKind::Command(command, _) = &file.client else {
            return None;
        };
        let words = command.render(&self.launcher.values(file, node).in_folder(&file.folder));
        Some(ClientStart {
            launch: launch(words, &layout.client_log(node)),
            directory: file.folder.clone(),
            nodes: layout.nodes.clone(),
            init_within: layout.details.timeouts.client,
        })
    }
}
