//! Runs a member from start to end.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tribunal_env::{Clock as _, Env as _, Transport as _};
use tribunal_history::MemberId;

use super::client_servers::{ClientServers, ListenerKind, Servers};
use super::compactor::run_auto_compaction;
use super::config::{NodeConfig, NodeError};
use super::credentials::Credentials;
use super::descriptors::{Budget, Budgets};
use super::disk::AnyDisk;
use super::env::RealEnv;
use super::etcd_data;
use super::evidence::EvidenceFile;
use super::layout::Layout;
use super::listener::{Listener, socket_path};
use super::metrics;
use super::monitor::{report_peer_urls, report_quorum};
use super::privacy;
use super::server::serve_peers_with;
use super::systemd;
use super::tls::{Acceptor, Side, TlsDialer, TlsFiles};
use super::transport::{GrpcTransport, PeerAddresses, request_join};
use super::wal_dir;
use crate::api::{self, ApiSettings, UserSettings};
use crate::consensus::wire::JoinResponse;
use crate::consensus::{Identity, Node, NodeSettings, Peer, PeerHandler, REMOVED};
use crate::folder::manifest;
use crate::service::{Consensus as _, Context, REQUEST_BYTES_CEILING, WatchSettings};
use crate::wal::recovery::segment_number;
use crate::wal::snapshot::{UNFINISHED, entry_of};
use crate::wal::{self, WalError};

/// Interval at which evidence is written for which no reply waits.
const FLUSH_PERIOD: Duration = Duration::from_millis(50);

/// Pause between rounds in which a joining member asks for its id, or a starting one looks for a leader.
const JOIN_PAUSE: Duration = Duration::from_millis(200);

/// The longest time, in election timeouts, that a joining member waits for one response.
const JOIN_ELECTIONS_MAX: u32 = 8;

/// Time after which a member with an empty directory reports that it waits for the others.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(3);

/// Time that requests in flight get at a clean stop, besides two election timeouts.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// Runs a member until `shutdown` completes or it cannot go on.
pub async fn run(config: NodeConfig, shutdown: impl Future<Output = ()>) -> Result<(), NodeError> {
    run_until(config, Box::pin(shutdown)).await
}

/// Boxed and without type parameters, so that the whole member is compiled in this crate and not again in each
/// caller's.
fn run_until<'a>(
    config: NodeConfig,
    shutdown: Pin<Box<dyn Future<Output = ()> + 'a>>,
) -> Pin<Box<dyn Future<Output = Result<(), NodeError>> + 'a>> {
    Box::pin(async move {
        let mut servers = Servers::new();
        let ended = serve_until(config, &mut servers, shutdown).await;
        // A start that fails must free its ports too.
        servers.shutdown().await;
        ended
    })
}

async fn serve_until(
    config: NodeConfig,
    servers: &mut Servers,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + '_>>,
) -> Result<(), NodeError> {
    etcd_data::reject_etcd_directory(&config)?;
    let locks = lock_data_dir(&config.data_dir)?;
    let wal_lock = wal_dir::prepare(&config.data_dir, config.wal_dir.as_deref())?;
    let tls = MemberTls::open(&config)?;
    // Members connect to each other only over TCP.
    if let Some(url) = config.listen_peer_urls.iter().find(|url| socket_path(url).is_some()) {
        return Err(NodeError::Url { url: url.clone() });
    }
    let budgets = Budgets::from_process_limit();
    let peer_listeners = listen(&config.listen_peer_urls, tls.peers.as_ref(), &budgets.peers).await?;
    let client_listeners = listen(&config.listen_client_urls, tls.clients.as_ref(), &budgets.clients).await?;
    let http_listeners = listen(&config.client_http_urls, tls.clients.as_ref(), &budgets.clients).await?;
    let metrics_listeners = listen(&config.metrics_urls, tls.clients.as_ref(), &budgets.monitoring).await?;
    let clients = ClientServers::new();
    let client_listeners = clients.serve(client_listeners, ListenerKind::Api, &config, servers);
    let http_listeners = clients.serve(http_listeners, ListenerKind::Api, &config, servers);
    let metrics_listeners = clients.serve(metrics_listeners, ListenerKind::Monitoring, &config, servers);

    let evidence = match &config.evidence {
        None => None,
        Some(path) => Some(EvidenceFile::create(path).map_err(|source| NodeError::Evidence {
            path: path.clone(),
            source,
        })?),
    };
    let layout = Layout::new(config.data_dir.clone(), config.wal_dir.clone());
    let disk = AnyDisk::with_layout(config.disk, layout);
    let Some((identity, neighbours)) = resolve_identity(&config, &disk, tls.dialer.as_ref(), shutdown.as_mut()).await?
    else {
        return Ok(());
    };
    let own = identity.member;
    let settings = node_settings(&config, identity);
    let transport = GrpcTransport::start(own, config.incarnation, [], settings.election, tls.dialer);
    for (member, urls) in neighbours {
        transport.learn(member, &urls);
    }
    let env = RealEnv::new(disk, transport, evidence, config.seed, config.incarnation);

    let mut limits = config.limits;
    if limits.request_bytes > REQUEST_BYTES_CEILING {
        tracing::warn!("--max-request-bytes is reduced to {REQUEST_BYTES_CEILING}, the most that this store supports");
        limits.request_bytes = REQUEST_BYTES_CEILING;
    }
    let node = Node::start_with_limits(env.clone(), settings, limits)
        .await
        .map_err(|source| NodeError::Start {
            path: config.data_dir.clone(),
            source,
        })?;
    let sources = env.clone();
    node.own_metrics().set_basic(config.basic_metrics);
    node.own_metrics().add_source(move || {
        [
            sources.disk().metrics(),
            sources.transport().metrics(),
            metrics::process_metrics(),
        ]
        .concat()
    });
    let handler = Arc::new(PeerHandler::new(node.clone()));
    for (listener, acceptor) in peer_listeners {
        servers.spawn(serve_peers_with(listener, acceptor, own, Arc::clone(&handler)));
    }
    let usual = WatchSettings::default();
    let watches = WatchSettings {
        progress_period: config.progress_period.unwrap_or(usual.progress_period),
        ..usual
    };
    let users = UserSettings {
        credentials: Some(Arc::new(Credentials::new(config.bcrypt_cost))),
        by_certificate: config.client_tls.client_cert_auth,
        token_ttl: config.token_ttl,
    };
    let clock = *env.clock();
    let settings = ApiSettings {
        watches,
        users,
        jwt: config.tokens.jwt.clone(),
        has_gateway: config.has_gateway,
        stopping: clients.stop_signal(),
    };
    let api = api::client_service(node.clone(), move || clock.monotonic(), settings).with_cors(&config.cors_origins);
    let on_client_urls = match http_listeners[..] {
        [] => api.clone(),
        _ => api.clone().without_http_routes(),
    };
    for (listeners, service, hosts) in [
        (client_listeners, on_client_urls, &config.host_whitelist[..]),
        (http_listeners, api.without_grpc(), &config.host_whitelist),
        (metrics_listeners, api::monitoring_service(node.clone()), &[]),
    ] {
        for (deferred, is_secure) in listeners {
            // With TLS, the client checks the server's name itself.
            deferred.provide(service.clone().with_host_whitelist(if is_secure { &[] } else { hosts }));
        }
    }
    let flusher = env.clone();
    let flushing = async move {
        loop {
            tokio::time::sleep(FLUSH_PERIOD).await;
            if let Err(error) = flusher.flush_evidence() {
                return error;
            }
        }
    };
    let compacting = async {
        match config.retention {
            Some(retention) => run_auto_compaction(node.clone(), retention, || clock.monotonic()).await,
            None => std::future::pending().await,
        }
    };
    let heartbeat = Duration::from_millis(config.heartbeat_ms);
    let mut is_clean_stop = false;
    let ended = tokio::select! {
        never = compacting => match never {},
        () = &mut shutdown => {
            is_clean_stop = true;
            Ok(())
        }
        never = report_quorum(&node, &env, heartbeat) => match never {},
        never = report_peer_urls(&node, &config) => match never {},
        never = report_readiness(&config, &node, &clients, config.notifies_systemd) => match never {},
        why = node.failed() => {
            if why == REMOVED {
                tracing::warn!("{}: {REMOVED}", config.name);
                Ok(())
            } else {
                Err(NodeError::Failed(why))
            }
        }
        error = flushing => Err(NodeError::Failed(format!("cannot write evidence: {error}"))),
        Some(ended) = servers.join_next() => Err(NodeError::Failed(match ended {
            Ok(Ok(())) => "a server has ended".to_owned(),
            Ok(Err(error)) => format!("a server has failed: {error}"),
            Err(error) => format!("a server has failed: {error}"),
        })),
    };
    if is_clean_stop {
        // The member serves until its clients have left, because they do not retry a write that it rejects.
        clients
            .drain(DRAIN_TIME + 2 * Duration::from_millis(config.election_ms))
            .await;
        node.leave().await;
    } else {
        // It can finish no request, so it takes only the time to send GOAWAY.
        clients.drain(heartbeat).await;
    }
    servers.shutdown().await;
    node.stop().await;
    drop((locks, wal_lock));
    ended
}

/// Reports what the member waits for, and when it is ready. Then publishes its name. Never returns.
async fn report_readiness(
    config: &NodeConfig,
    node: &Node<RealEnv>,
    clients: &ClientServers,
    notifies_systemd: bool,
) -> ! {
    let mut reported = None;
    while tokio::time::timeout(REPORT_WAIT_AFTER, node.begun()).await.is_err() {
        let waits = node.waits_for();
        if waits.is_some() && waits != reported {
            tracing::warn!(
                "{} has an empty data directory, and is waiting for {}",
                config.name,
                waits.as_deref().unwrap_or_default()
            );
            reported = waits;
        }
    }
    let ready = async {
        // A member remembers its last leader across a restart. Only a read proves that a leader has a quorum now.
        let mut failures = 0_u32;
        while let Err(error) = node.read_barrier(Context::default()).await {
            failures = failures.saturating_add(1);
            if failures.is_power_of_two() {
                // With no status to ask, these fields are how an operator finds the survivor with the most data.
                let last = node.log_end();
                let advice = node.describe_foreign_members().unwrap_or_else(|| {
                    "if a majority is permanently lost, restart one member with --force-new-cluster".to_owned()
                });
                tracing::warn!(
                    last_term = last.map(|last| last.term.0),
                    last_index = last.map(|last| last.index.0),
                    %error,
                    "not serving clients until this member has caught up with a leader; {advice}"
                );
            }
            tokio::time::sleep(JOIN_PAUSE).await;
        }
        clients.announce_readiness();
        tracing::info!(
            "{} (member {}) is ready to serve client requests on {}",
            config.name,
            node.id(),
            config.listen_client_urls.join(",")
        );
        if notifies_systemd && let Err(error) = systemd::notify_ready() {
            tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
        }
        node.publish_details().await
    };
    join(node.follow(|line| tracing::info!("{line}")), ready).await.1
}

/// Returns this member's identity, and the other members if it joins. Returns `None` if it was shut down before.
async fn resolve_identity(
    config: &NodeConfig,
    disk: &AnyDisk,
    dialer: Option<&TlsDialer>,
    mut shutdown: Pin<&mut (dyn Future<Output = ()> + '_)>,
) -> Result<Option<(Identity, PeerAddresses)>, NodeError> {
    let (known, is_damaged) = match manifest::load(disk).await {
        Ok(known) => (known, false),
        // A damaged manifest is refused later, when the whole directory is opened.
        Err(WalError::Corrupt { .. }) => (None, true),
        Err(source) => {
            let path = config.data_dir.clone();
            return Err(NodeError::Identity { path, source });
        }
    };
    // A member that has not begun may have been added again meanwhile, with another id.
    if let Some(known) = known.filter(|known| known.has_begun || known.is_of_first_version()) {
        return Ok(Some((known.identity, Vec::new())));
    }
    let peers = initial_peers(config);
    let index = peers.iter().position(|peer| peer.name == config.name);
    let identity = match index {
        Some(index) if !config.joins || is_damaged => Identity::of_founder(&peers, index, &config.cluster_token),
        // An unknown name is refused below, where everything is checked.
        None if !config.joins => Identity {
            cluster: 0,
            member: MemberId(0),
        },
        _ => tokio::select! {
            joined = join_cluster(config, dialer) => return joined.map(Some),
            () = &mut shutdown => return Ok(None),
        },
    };
    Ok(Some((identity, Vec::new())))
}

/// Asks the others for this member's id until they have added it.
async fn join_cluster(config: &NodeConfig, dialer: Option<&TlsDialer>) -> Result<(Identity, PeerAddresses), NodeError> {
    let election = Duration::from_millis(config.election_ms);
    let mut within = election;
    let others = || config.initial_cluster.iter().filter(|(name, _)| *name != config.name);
    if others().next().is_none() {
        return Err(NodeError::NobodyToJoin);
    }
    let mut reported = BTreeSet::new();
    loop {
        for url in others().flat_map(|(_, urls)| urls) {
            let why = match request_join(url, &config.advertise_peer_urls, within, dialer.cloned()).await {
                Ok((
                    JoinResponse {
                        cluster,
                        member: Some(member),
                    },
                    neighbours,
                )) => {
                    let member = MemberId(member);
                    return Ok((Identity { cluster, member }, neighbours));
                }
                Ok((JoinResponse { member: None, .. }, _)) => format!(
                    "{url} knows no member that is reached at {}; add it first (member add)",
                    config.advertise_peer_urls.join(",")
                ),
                Err(error) => error.to_string(),
            };
            if reported.insert(why.clone()) {
                tracing::warn!("{} waits to join: {why}", config.name);
            }
        }
        // The response takes several round trips, which a slow link may not fit into the first timeout.
        within = (2 * within).min(JOIN_ELECTIONS_MAX * election);
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

fn initial_peers(config: &NodeConfig) -> Vec<Peer> {
    let peer = |(name, urls): &(String, Vec<String>)| Peer {
        name: name.clone(),
        peer_urls: urls.clone(),
    };
    config.initial_cluster.iter().map(peer).collect()
}

fn node_settings(config: &NodeConfig, identity: Identity) -> NodeSettings {
    let peers = initial_peers(config);
    let index = peers.iter().position(|peer| peer.name == config.name);
    let founder = index.map_or(identity, |index| {
        Identity::of_founder(&peers, index, &config.cluster_token)
    });
    NodeSettings {
        name: config.name.clone(),
        peers,
        token: config.cluster_token.clone(),
        client_urls: config.advertise_client_urls.clone(),
        heartbeat: Duration::from_millis(config.heartbeat_ms),
        election: Duration::from_millis(config.election_ms),
        // A member with its own identity keeps it, whatever the flags are at a later start.
        joining: (config.joins || identity != founder).then_some(identity),
        snapshot_count: config.snapshot_count,
        entries_kept: config.entries_kept,
        quota_bytes: config.quota_bytes,
        wal: wal::Settings::default(),
        forces_new_cluster: config.forces_new_cluster,
        defects: config.defects.clone(),
    }
}

/// Creates the directory, checks that it can be written, and locks it for as long as the files are open. Locks the
/// directory itself, since everything in it may be deleted, and the file that earlier versions lock.
pub(super) fn lock_data_dir(path: &Path) -> Result<[File; 2], NodeError> {
    let unusable = |source: io::Error| NodeError::DataDir {
        path: path.to_owned(),
        source,
    };
    privacy::create_dir(path).map_err(unusable)?;
    let folder = File::open(path).map_err(unusable)?;
    let file = privacy::open(&path.join("lock")).map_err(unusable)?;
    match folder.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(NodeError::DataDirLocked { path: path.to_owned() }),
        Err(TryLockError::Error(error)) => tracing::warn!(
            "{} cannot be locked ({error}); while this node runs, do not delete the file lock in it",
            path.display()
        ),
    }
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(NodeError::DataDirLocked { path: path.to_owned() }),
        Err(TryLockError::Error(source)) => return Err(unusable(source)),
    }
    for warning in privacy::restrict_data_directory(path)
        .into_iter()
        .chain(describe_unknown_files(path))
    {
        tracing::warn!("{warning}");
    }
    Ok([folder, file])
}

/// Describes unknown files among the member's own, which do no harm.
fn describe_unknown_files(data: &Path) -> Vec<String> {
    let names = |folder: &str| {
        let entries = fs::read_dir(data.join(folder)).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    };
    let wal = names("wal").into_iter().filter(|name| segment_number(name).is_none());
    let wal = wal.filter(|name| !name.starts_with('.'));
    let wal = wal.map(|name| format!("wal/{name} is no part of the log and is left alone"));
    let is_ours = |name: &String| entry_of(name).is_some() || name.starts_with(UNFINISHED);
    let snap = names("snap")
        .into_iter()
        .filter(|name| !is_ours(name) && !name.starts_with('.'));
    let snap = snap.map(|name| format!("snap/{name} is no snapshot of this member and is left alone"));
    wal.chain(snap).collect()
}

/// The certificates of a member, as far as its URLs need them.
struct MemberTls {
    clients: Option<Acceptor>,
    peers: Option<Acceptor>,
    dialer: Option<TlsDialer>,
}

impl MemberTls {
    fn open(config: &NodeConfig) -> Result<Self, NodeError> {
        let policy = config.tls_policy;
        let made = config.data_dir.join("fixtures");
        let acceptor = |side: Side, files: &TlsFiles, folder: &str, listen: &[&[String]], advertised: &[String]| {
            let urls: Vec<String> = listen.iter().copied().flatten().cloned().collect();
            let (secure, open): (Vec<_>, Vec<_>) = urls.iter().cloned().partition(|url| is_secure(url));
            if files.has_certificates() && !open.is_empty() {
                tracing::warn!(
                    "certificates have no effect on URLs that begin with http: {}",
                    open.join(",")
                );
            }
            let names = [&urls[..], advertised].concat();
            let acceptor =
                (!secure.is_empty()).then(|| Acceptor::open(side, files, policy, &made.join(folder), &names));
            acceptor.transpose()
        };
        let clients = acceptor(
            Side::Client,
            &config.client_tls,
            "client",
            &[
                &config.listen_client_urls,
                &config.client_http_urls,
                &config.metrics_urls,
            ],
            &config.advertise_client_urls,
        )?;
        let peers = acceptor(
            Side::Peer,
            &config.peer_tls,
            "peer",
            &[&config.listen_peer_urls],
            &config.advertise_peer_urls,
        )?;
        let members = config.initial_cluster.iter().flat_map(|(_, urls)| urls);
        let dials = config.listen_peer_urls.iter().chain(members).any(|url| is_secure(url));
        let mut outgoing = config.peer_tls.clone();
        if let Some((cert, key)) = config.peer_client_identity.clone() {
            outgoing.cert_file = Some(cert);
            outgoing.key_file = Some(key);
        }
        let dialer = dials.then(|| TlsDialer::open(&outgoing, policy)).transpose()?;
        Ok(Self { clients, peers, dialer })
    }
}

/// Opens the sockets for these URLs, with certificates for `https` and `unixs`.
async fn listen(
    urls: &[String],
    acceptor: Option<&Acceptor>,
    budget: &Budget,
) -> Result<Vec<(Listener, Option<Acceptor>)>, NodeError> {
    let mut listeners = Vec::new();
    for url in urls {
        let listener = Listener::bind(url, budget.clone()).await?;
        listeners.push((listener, acceptor.filter(|_| is_secure(url)).cloned()));
    }
    Ok(listeners)
}

fn is_secure(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("unixs://")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn directory_lock_survives_file_deletion() {
        let folder = tempfile::tempdir().expect("a folder");
        let locks = lock_data_dir(folder.path()).expect("nobody uses it");
        for _ in 0..2 {
            let refused = lock_data_dir(folder.path()).expect_err("somebody uses it");
            assert_matches!(refused, NodeError::DataDirLocked { .. }, "{refused}");
            let _ = fs::remove_file(folder.path().join("lock"));
        }
        drop(locks);
        lock_data_dir(folder.path()).expect("nobody uses it any more");
    }
}
