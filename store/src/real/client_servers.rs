//! The servers for clients, from before a member's start until its connections are drained.
//!
//! gRPC clients take a server's HTTP/2 settings as a sign that it is ready, and send it their share of the requests. They
//! wait for those settings, whereas HTTP clients send their request at once. So a starting member says nothing on a
//! connection until that has a request. Probes get their response, and gRPC clients use the other members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::sync::{SetOnce, mpsc};
use tonic::transport::Server;

use super::authority::AuthorityRepair;
use super::config::NodeConfig;
use super::deferred::DeferredService;
use super::listener::Listener;
use super::tls::{Acceptor, Connection, Side, accept_connections};
use crate::api::StopSignal;

pub(super) type Servers = tokio::task::JoinSet<Result<(), tonic::transport::Error>>;

/// What a listener is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListenerKind {
    Api,
    /// It stays open while the others are drained.
    Monitoring,
}

/// The state that the servers share. Dropping it begins to drain them.
pub(super) struct ClientServers {
    is_ready: Arc<SetOnce<()>>,
    stopping: StopSignal,
    /// Each server of the API holds a sender until its connections are closed. Nothing is ever sent.
    running: Option<mpsc::Sender<!>>,
    ended: mpsc::Receiver<!>,
}

impl ClientServers {
    pub(crate) fn new() -> Self {
        let (running, ended) = mpsc::channel(1);
        Self {
            is_ready: Arc::default(),
            stopping: StopSignal::default(),
            running: Some(running),
            ended,
        }
    }

    pub(crate) fn stop_signal(&self) -> StopSignal {
        self.stopping.clone()
    }

    /// Starts a server on each listener. Returns its service, and whether it uses TLS.
    pub(crate) fn serve(
        &self,
        listeners: Vec<(Listener, Option<Acceptor>)>,
        kind: ListenerKind,
        config: &NodeConfig,
        servers: &mut Servers,
    ) -> Vec<(DeferredService, bool)> {
        let mut services = Vec::new();
        for (listener, acceptor) in listeners {
            let service = DeferredService::new(self.stop_signal());
            services.push((service.clone(), acceptor.is_some()));

            // The listener's budget of descriptors limits the connections that are held.
            let is_ready = Arc::clone(&self.is_ready);
            let connections = accept_connections(listener, Side::Client, acceptor)
                .map(move |Ok(connection)| hold_until_ready(connection, Arc::clone(&is_ready)))
                .buffer_unordered(usize::MAX)
                .filter_map(|connection| std::future::ready(connection.map(Ok::<_, !>)));

            let server = Server::builder()
                .accept_http1(true)
                .max_concurrent_streams(config.concurrent_streams_max)
                .http2_keepalive_interval(config.keepalive.map(|(interval, _)| interval))
                .http2_keepalive_timeout(config.keepalive.map(|(_, timeout)| timeout));
            let running = self.running.clone().filter(|_| kind == ListenerKind::Api);
            let stopping = self.stop_signal();
            servers.spawn(async move {
                match running {
                    Some(_running) => {
                        let stopping = stopping.raised();
                        server
                            .serve_with_incoming_shutdown(service, connections, stopping)
                            .await
                    }
                    None => server.serve_with_incoming(service, connections).await,
                }
            });
        }
        services
    }

    /// Completes the handshakes of gRPC clients, from now on.
    pub(crate) fn announce_readiness(&self) {
        // Announcing it again changes nothing.
        let _ = self.is_ready.set(());
    }

    /// Closes the listeners of the API, sends GOAWAY, and waits for the requests in flight.
    pub(crate) async fn drain(mut self, within: Duration) {
        self.stopping.raise();
        self.running = None;
        if tokio::time::timeout(within, self.ended.recv()).await.is_err() {
            tracing::info!("closing the client connections that are still open after {within:?}");
        }
    }
}

impl Drop for ClientServers {
    fn drop(&mut self) {
        self.stopping.raise();
    }
}

/// Returns a connection once the server may speak on it, or `None` if it has failed.
async fn hold_until_ready(connection: Connection, is_ready: Arc<SetOnce<()>>) -> Option<AuthorityRepair<Connection>> {
    let mut connection = AuthorityRepair::new(connection);
    let held = tokio::select! {
        biased;
        () = is_ready.wait() => Ok(()),
        read = connection.read_ahead_to_request() => read,
    };
    held.inspect_err(|error| tracing::debug!(%error, "a client's connection has ended"))
        .ok()
        .map(|()| connection)
}
