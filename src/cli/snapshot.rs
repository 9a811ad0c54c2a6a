//! `tribunal snapshot`: creates a data folder from a saved snapshot, with the flags of `etcdctl snapshot restore`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use tribunal_store::real::{RestoreConfig, RestoreError, restore};

use super::exit::{Exit, usage};
use super::interrupt::block_on;
use super::node::initial_cluster;
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;

/// The subcommands of `tribunal snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotVerb {
    /// Create the data folder of a member of a new cluster from a snapshot
    ///
    /// Restore every member from the same file, then start all of them with `tribunal node`. The file must be written
    /// by `etcdctl snapshot save`, from this store or from etcd.
    Restore(RestoreArgs),
}

/// Flags of `tribunal snapshot restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// File written by `etcdctl snapshot save`
    #[arg(value_name = "FILE")]
    snapshot: PathBuf,
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    /// Folder for its data, which must be empty or not exist [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// URLs to advertise to other members
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2380",
        value_name = "URLS"
    )]
    initial_advertise_peer_urls: Vec<String>,
    /// Members of the new cluster: NAME=URL,NAME=URL,… [default: this one alone]
    #[arg(long, value_delimiter = ',', value_name = "MEMBERS")]
    initial_cluster: Vec<String>,
    /// Name of the cluster, which keeps clusters apart
    #[arg(long, default_value = "tribunal-cluster", value_name = "TOKEN")]
    initial_cluster_token: String,
    /// Accept a file without a hash, such as one copied from the data folder of etcd
    #[arg(long)]
    skip_hash_check: bool,
}

/// Runs `tribunal snapshot`.
pub fn run(verb: SnapshotVerb) -> Exit {
    let SnapshotVerb::Restore(args) = verb;
    let cluster = initial_cluster(&args.initial_cluster, &args.name, &args.initial_advertise_peer_urls);
    let config = RestoreConfig {
        data_dir: args.data_dir.unwrap_or_else(|| format!("{}.etcd", args.name).into()),
        snapshot: args.snapshot,
        name: args.name,
        advertise_peer_urls: args.initial_advertise_peer_urls,
        initial_cluster: cluster.map_err(usage)?,
        cluster_token: args.initial_cluster_token,
        skips_hash_check: args.skip_hash_check,
    };
    tribunal_store::real::Logging::default().install()?;
    let restored = block_on(restore(&config)).map_err(|error| match error.downcast_ref() {
        None | Some(RestoreError::Folder(_) | RestoreError::Write { .. }) => error.into(),
        Some(_) => usage(error),
    })?;
    answer!(
        "restored {} keys at revision {} to {}; start the member with: {} node --name {} --data-dir {} …",
        restored.keys,
        restored.revision,
        config.data_dir.display(),
        program(),
        shell_word(&config.name),
        shell_word(&config.data_dir.to_string_lossy()),
    );
    Ok(0)
}
