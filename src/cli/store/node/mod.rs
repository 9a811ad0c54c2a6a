//! `tribunal node`: runs one node of the bundled store, with the names of etcd's flags.

mod clients;
mod monitoring;
mod security;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgAction, Args, Command};
use itertools::Itertools as _;
use tribunal_store::consensus::{ENTRIES_KEPT, QUOTA_BYTES};
use tribunal_store::defect::Defect;
use tribunal_store::flags::{FlagKind, Translator};
use tribunal_store::real::{DiskKind, NodeConfig, Retention};
use tribunal_store::service::ETCD_VERSION;

use crate::cli::console::output::OutputArgs;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt::listen_for_shutdown;

/// Flags of `tribunal node`. Those that etcd has too keep their names and meaning.
#[derive(Clone, Debug, Args)]
#[command(args_override_self = true)]
pub(crate) struct NodeArgs {
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    /// Data directory [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Separate directory for the write-ahead log
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// URLs to serve clients on
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2379",
        value_name = "URLS"
    )]
    listen_client_urls: Vec<String>,
    /// URLs to serve HTTP pages and the JSON gateway on; the client URLs then serve only gRPC
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    listen_client_http_urls: Vec<String>,
    /// Also serve the API as JSON under /v3/
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", value_name = "BOOL")]
    enable_grpc_gateway: bool,
    /// Host headers to accept in HTTP requests without TLS [default: all]
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    host_whitelist: Vec<String>,
    /// URLs to advertise to clients [default: --listen-client-urls]
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    advertise_client_urls: Vec<String>,
    /// URLs to listen on for other members
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2380",
        value_name = "URLS"
    )]
    listen_peer_urls: Vec<String>,
    /// URLs to advertise to other members [default: --listen-peer-urls]
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    initial_advertise_peer_urls: Vec<String>,
    /// Members of the new cluster: NAME=URL,NAME=URL,… [default: only this member]
    #[arg(long, value_delimiter = ',', value_name = "MEMBERS")]
    initial_cluster: Vec<String>,
    /// Use `existing` for a member that was added to a running cluster, and list all members in --initial-cluster
    #[arg(long, default_value = "new", value_parser = ["new", "existing"], value_name = "STATE")]
    initial_cluster_state: String,
    /// Start a single-member cluster from this member's data after the majority is permanently lost; remove the flag
    /// before the next start
    #[arg(long)]
    force_new_cluster: bool,
    /// Token that distinguishes this cluster from others
    #[arg(long, default_value = "tribunal-cluster", value_name = "TOKEN")]
    initial_cluster_token: String,
    /// Heartbeat interval in milliseconds
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=60_000), value_name = "MS")]
    heartbeat_interval: u64,
    /// Election timeout in milliseconds
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(5..=600_000), value_name = "MS")]
    election_timeout: u64,
    /// Number of applied entries between snapshots
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    snapshot_count: u64,
    /// Number of log entries kept after a snapshot for slow followers
    #[arg(long, default_value_t = ENTRIES_KEPT, value_name = "COUNT")]
    snapshot_catchup_entries: u64,
    /// Size limit for all keys and values, including their history; 0 selects the default
    #[arg(long, default_value_t = QUOTA_BYTES, value_name = "BYTES")]
    quota_backend_bytes: u64,
    /// Additional URLs for health and metrics
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    listen_metrics_urls: Vec<String>,
    /// How much history to keep: a time (`1h`, or a number of hours) or a number of revisions; 0 keeps everything
    #[arg(long, default_value = "0", value_name = "LENGTH")]
    auto_compaction_retention: String,
    /// Unit of --auto-compaction-retention: time (`periodic`) or revisions (`revision`)
    #[arg(long, default_value = "periodic", value_parser = ["periodic", "revision"], value_name = "MODE")]
    auto_compaction_mode: String,
    /// Interval of progress notifications, for watches that request them
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration, value_name = "TIME")]
    watch_progress_notify_interval: Duration,
    #[command(flatten)]
    clients: clients::ClientFlags,
    #[command(flatten)]
    security: security::SecurityFlags,
    #[command(flatten)]
    monitoring: monitoring::MonitoringFlags,
    /// Whether killing the process loses its unsynced writes: `volatile` (lost) or `real` (kept)
    #[arg(long, default_value = "real", value_name = "KIND")]
    disk: String,
    /// Bugs to plant; see `tribunal list defects`
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    defect: Vec<String>,
    /// File in which to record this member's protocol steps for later checks
    #[arg(long, value_name = "FILE")]
    evidence: Option<PathBuf>,
    /// YAML file with settings named like these flags; it replaces all other flags
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Print the versions and exit
    #[arg(long)]
    version: bool,
    /// Number of threads that serve requests; one uses the least CPU per request
    #[arg(long, default_value = "1", value_name = "COUNT")]
    threads: NonZeroUsize,
    /// Number of earlier starts of this member
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    incarnation: u32,
}

/// Runs `tribunal node`.
pub(crate) fn run(args: NodeArgs) -> CommandResult {
    if args.version {
        answer!(
            "tribunal Version: {}\nAPI Version: etcd {ETCD_VERSION}",
            env!("CARGO_PKG_VERSION")
        );
        return Ok(0);
    }
    let threads = args.threads.get();
    let logging = args.monitoring.logging();
    let config = node_config(args).map_err(usage_error)?;
    logging.install().map_err(usage_error)?;
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(threads).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let ended = runtime.block_on(async { tribunal_store::real::run(config, listen_for_shutdown()).await });
    ended.inspect_err(|error| logging.report(error))?;
    Ok(0)
}

/// Returns the translator from etcd's command lines to these flags.
pub(in crate::cli) fn etcd_flag_translator() -> Translator {
    let kind = |flag: &Arg| match (flag.get_action().takes_values(), flag.is_require_equals_set()) {
        (false, _) => FlagKind::Switch,
        (true, true) => FlagKind::Boolean,
        (true, false) => FlagKind::Value,
    };
    let command = NodeArgs::augment_args(OutputArgs::augment_args(Command::new("node")));
    let flags = command.get_arguments();
    Translator::new(flags.filter_map(|flag| Some((flag.get_long()?.to_owned(), kind(flag)))))
}

/// Parses the history to keep. A plain number is a number of hours or of revisions.
fn parse_retention(mode: &str, length: &str) -> anyhow::Result<Option<Retention>> {
    let number = length.parse::<u32>().ok();
    if number == Some(0) {
        return Ok(None);
    }
    let retention = match (mode, number) {
        ("revision", Some(count)) => Retention::Revisions(count.into()),
        ("periodic", Some(hours)) => Retention::Time(Duration::from_secs(3600) * hours),
        ("periodic", None) => {
            let time = humantime::parse_duration(length);
            Retention::Time(time.with_context(|| format!("--auto-compaction-retention {length:?}"))?)
        }
        _ => bail!("--auto-compaction-retention {length:?} is not a number of revisions"),
    };
    Ok(Some(retention))
}

fn node_config(args: NodeArgs) -> anyhow::Result<NodeConfig> {
    let or = |given: Vec<String>, default: &[String]| if given.is_empty() { default.to_vec() } else { given };
    let advertise_client_urls = or(args.advertise_client_urls, &args.listen_client_urls);
    let advertise_peer_urls = or(args.initial_advertise_peer_urls, &args.listen_peer_urls);
    let initial_cluster = initial_cluster(&args.initial_cluster, &args.name, &advertise_peer_urls)?;
    if initial_cluster.iter().all(|(name, _)| *name != args.name) {
        bail!("--initial-cluster must include this member, {:?}", args.name);
    }
    let disk = match args.disk.as_str() {
        "real" => DiskKind::Real,
        "volatile" => DiskKind::Volatile,
        other => bail!("--disk {other:?} is neither real nor volatile"),
    };
    let defects = args.defect.iter().map(|name| name.parse::<Defect>()).try_collect()?;
    let data_dir = args.data_dir.unwrap_or_else(|| format!("{}.etcd", args.name).into());
    let is_new = std::fs::read_dir(&data_dir).map_or(true, |mut files| files.next().is_none());
    if args.force_new_cluster && is_new {
        say!(
            "warning: --force-new-cluster has no effect because {} has no data; starting an empty cluster",
            data_dir.display()
        );
    }
    let mut config = NodeConfig {
        wal_dir: args.wal_dir,
        advertise_client_urls,
        advertise_peer_urls,
        initial_cluster,
        joins: args.initial_cluster_state == "existing",
        forces_new_cluster: args.force_new_cluster && !is_new,
        cluster_token: args.initial_cluster_token,
        heartbeat_ms: args.heartbeat_interval,
        election_ms: args.election_timeout,
        snapshot_count: args.snapshot_count,
        entries_kept: args.snapshot_catchup_entries,
        quota_bytes: match args.quota_backend_bytes {
            0 => QUOTA_BYTES,
            bytes => bytes,
        },
        disk,
        defects,
        evidence: args.evidence,
        incarnation: args.incarnation,
        retention: parse_retention(&args.auto_compaction_mode, &args.auto_compaction_retention)?,
        client_http_urls: args.listen_client_http_urls,
        has_gateway: args.enable_grpc_gateway,
        host_whitelist: args.host_whitelist,
        // As in etcd, 0 selects the default.
        progress_period: Some(args.watch_progress_notify_interval).filter(|period| !period.is_zero()),
        metrics_urls: args.listen_metrics_urls,
        basic_metrics: args.monitoring.has_basic_metrics(),
        notifies_systemd: true,
        ..NodeConfig::alone(&args.name, data_dir, args.listen_client_urls, args.listen_peer_urls)
    };
    args.clients.apply(&mut config);
    args.security.apply(&mut config)?;
    Ok(config)
}

/// Returns the members that `--initial-cluster` names, each with its URLs; only this one if it names none.
pub(in crate::cli) fn initial_cluster(
    members: &[String],
    own: &str,
    own_urls: &[String],
) -> anyhow::Result<Vec<(String, Vec<String>)>> {
    let mut cluster: Vec<(String, Vec<String>)> = Vec::new();
    for member in members {
        let (name, url) = member
            .split_once('=')
            .with_context(|| format!("--initial-cluster: {member:?} is not of the form NAME=URL"))?;
        match cluster.iter_mut().find(|(known, _)| known == name) {
            Some((_, urls)) => urls.push(url.to_owned()),
            None => cluster.push((name.to_owned(), vec![url.to_owned()])),
        }
    }
    if cluster.is_empty() {
        cluster.push((own.to_owned(), own_urls.to_vec()));
    }
    Ok(cluster)
}
