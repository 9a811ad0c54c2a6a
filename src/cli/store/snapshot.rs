//! `tribunal snapshot`: verifies a saved snapshot, or creates a data directory from it with the flags of
//! `etcdctl snapshot restore`.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::{ArgAction, Args, Subcommand};
use tribunal_store::real::{RestoreConfig, RestoreError, restore, snapshot_status};

use super::node::initial_cluster;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt::block_on;
use tribunal_harness::support::program::program;
use tribunal_reports::shell_word;

/// The subcommands of `tribunal snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Create the data directory of a new cluster member from a snapshot
    ///
    /// Restore every member from the same file, then start them all with `tribunal node`.
    Restore(RestoreArgs),
    /// Verify a snapshot, and summarize it
    Status {
        /// The snapshot
        #[arg(value_name = "FILE")]
        snapshot: PathBuf,
    },
}

/// Flags of `tribunal snapshot restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreArgs {
    /// File that `etcdctl snapshot save` wrote, from this store or etcd
    #[arg(value_name = "FILE")]
    snapshot: PathBuf,
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    /// Data directory, which must be empty or not exist [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Separate directory for the write-ahead log
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// URLs to advertise to other members
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2380",
        value_name = "URLS"
    )]
    initial_advertise_peer_urls: Vec<String>,
    /// Members of the new cluster: NAME=URL,NAME=URL,… [default: only this member]
    #[arg(long, value_delimiter = ',', value_name = "MEMBERS")]
    initial_cluster: Vec<String>,
    /// Token that distinguishes this cluster from others
    #[arg(long, default_value = "tribunal-cluster", value_name = "TOKEN")]
    initial_cluster_token: String,
    /// Do not verify the hash, which a file copied from etcd's data directory lacks
    #[arg(long)]
    skip_hash_check: bool,
    /// Add this to the revision, so that it exceeds any that clients have seen; use the same amount on every member
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1 << 62), value_name = "AMOUNT")]
    bump_revision: u64,
    /// Compact all revisions before the bumped one, so that watchers discard their caches; required with --bump-revision
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_name = "BOOL")]
    mark_compacted: bool,
}

/// Runs `tribunal snapshot`.
pub(crate) fn run(verb: SnapshotCommand) -> CommandResult {
    match verb {
        SnapshotCommand::Restore(args) => run_restore(args),
        SnapshotCommand::Status { snapshot } => run_status(&snapshot),
    }
}

fn run_status(snapshot: &Path) -> CommandResult {
    let status = snapshot_status(snapshot).map_err(|error| usage_error(anyhow!("{error}")))?;
    answer!(
        "{} is intact\nrevision: {}\nkeys: {}\nleases: {}\nbytes: {}\nsha256: {}",
        snapshot.display(),
        status.revision,
        status.keys,
        status.leases,
        status.size_bytes,
        status.hash,
    );
    Ok(0)
}

fn run_restore(args: RestoreArgs) -> CommandResult {
    if args.mark_compacted != (args.bump_revision > 0) {
        return Err(usage_error(anyhow!(
            "--mark-compacted and a --bump-revision above 0 must be given together"
        )));
    }
    let cluster = initial_cluster(&args.initial_cluster, &args.name, &args.initial_advertise_peer_urls);
    let config = RestoreConfig {
        revision_bump: args.bump_revision,
        data_dir: args.data_dir.unwrap_or_else(|| format!("{}.etcd", args.name).into()),
        wal_dir: args.wal_dir,
        snapshot: args.snapshot,
        name: args.name,
        advertise_peer_urls: args.initial_advertise_peer_urls,
        initial_cluster: cluster.map_err(usage_error)?,
        cluster_token: args.initial_cluster_token,
        skips_hash_check: args.skip_hash_check,
    };
    tribunal_store::real::Logging::default().install()?;
    let restored = block_on(restore(&config)).map_err(|error| match error.downcast_ref() {
        None | Some(RestoreError::Folder(_) | RestoreError::Write { .. }) => error.into(),
        Some(_) => usage_error(error),
    })?;
    let wal_dir = config
        .wal_dir
        .as_ref()
        .map(|path| format!(" --wal-dir {}", shell_word(&path.to_string_lossy())));
    answer!(
        "restored {} keys at revision {} to {}; start the member with: {} node --name {} --data-dir {}{} …",
        restored.keys,
        restored.revision,
        config.data_dir.display(),
        program(),
        shell_word(&config.name),
        shell_word(&config.data_dir.to_string_lossy()),
        wal_dir.unwrap_or_default(),
    );
    Ok(0)
}
