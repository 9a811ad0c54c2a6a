//! The settings that a crash test implies.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use tribunal_world_process::NetworkMode;

use crate::config::RunConfig;
use crate::config::capabilities::SystemTraits;
use crate::config::settings::values::{Limit, PerNode};

/// The flags of a run that `tribunal crash-test` also has.
const OWN_FLAGS: [&str; 24] = [
    "defect",
    "keys",
    "value-bytes",
    "read-share",
    "delete-share",
    "op-timeout",
    "liveness-bound",
    "consistency",
    "heartbeat-interval",
    "election-timeout",
    "snapshot-count",
    "snapshot-catchup-entries",
    "nodes",
    "concurrency",
    "exclude",
    "etcd-flag",
    "allow-untested",
    "system",
    "network",
    "workload",
    "time-limit",
    "filesystem",
    "torn-sectors",
    "seed",
];

/// The default time limit of a cluster, whose tours and recoveries take longer than those of one node.
pub const CLUSTER_TIME_LIMIT: Duration = Duration::from_secs(120);

/// Sets what a crash test implies: volatile disks, and no faults but its own.
pub(crate) fn restrict_settings(config: &mut RunConfig, system: &SystemTraits) -> anyhow::Result<()> {
    config.nemesis.get_or_insert_with(|| "none".to_owned());
    if config.trigger.is_empty() {
        config.trigger.push("none".to_owned());
    }
    config.disk = Some("volatile".to_owned());

    let nodes = *config.nodes.get_or_insert(1);
    let clients = config.concurrency.get_or_insert(match nodes {
        _ if system.is_embedded() => PerNode::all(1),
        1 => PerNode::all(4),
        _ => PerNode::each(2),
    });
    ensure!(
        !system.is_embedded() || nodes == 1 && clients.resolve(1) == 1,
        "the crash test of an embedded engine has one node and one client; remove --nodes and --concurrency"
    );

    let heartbeat = *config.heartbeat_interval.get_or_insert(default_heartbeat(nodes));
    config.election_timeout.get_or_insert(heartbeat * 5);

    // Nodes store the addresses of their peers, and only the private network has the same ones when a state is repeated.
    if nodes > 1 && !system.declares(|file| file.network.is_some()) {
        config.network.get_or_insert(NetworkMode::Auto);
    }
    Ok(())
}

/// Every recovery waits for an election. A single node need not hear from others before it elects itself.
pub(super) fn default_heartbeat(nodes: u16) -> Duration {
    Duration::from_millis(if nodes == 1 { 10 } else { 30 })
}

/// Returns the flags of a crash test without those that it implies, which a run directory also records.
pub fn chosen_flags(requested: &RunConfig) -> BTreeMap<String, String> {
    let heartbeat = default_heartbeat(requested.nodes.unwrap_or(1));
    let implied = RunConfig {
        limits: vec![Limit::None],
        heartbeat_interval: Some(heartbeat),
        election_timeout: Some(requested.heartbeat_interval.unwrap_or(heartbeat) * 5),
        liveness_bound: Some(super::DEFAULT_LIVENESS_BOUND),
        op_timeout: Some(RunConfig::DEFAULT_OP_TIMEOUT),
        ..RunConfig::from_words(&[
            "--nemesis=none",
            "--trigger=none",
            "--disk=volatile",
            "--keys=10",
            "--rate=200",
            "--value-bytes=0",
        ])
    };
    let implied = implied.flags();

    let mut flags = requested.requested_flags();
    flags.retain(|flag, value| implied.get(flag) != Some(value));
    flags
}

/// Returns the command that repeats a crash test with these settings.
pub(crate) fn repeat_command(requested: &RunConfig) -> String {
    let mut flags = chosen_flags(requested);
    flags.remove("crash-test");
    if requested.nodes.is_none_or(|nodes| nodes == 1) {
        flags.entry("filesystem".to_owned()).or_insert("posix".to_owned());
    }
    let verb = match flags.keys().all(|flag| OWN_FLAGS.contains(&flag.as_str())) && flags.contains_key("system") {
        true => "crash-test",
        false => "run --crash-test",
    };
    let program = crate::support::program::program();
    let flags = crate::config::settings::shell_flags(&flags);
    format!("{program} {verb}{flags}")
}
