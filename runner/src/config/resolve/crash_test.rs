//! The settings that a crash test implies.

use std::time::Duration;

use anyhow::ensure;

use crate::config::RunConfig;

/// The flags of a run that `tribunal crash-test` also has.
const OWN_FLAGS: [&str; 8] = [
    "allow-untested",
    "system",
    "network",
    "workload",
    "time-limit",
    "filesystem",
    "torn-sectors",
    "seed",
];

/// Sets what a crash test implies: one node with one client, on a volatile disk, without other faults.
pub(crate) fn restrict_settings(config: &mut RunConfig) -> anyhow::Result<()> {
    let is_none = |name: &String| name == "none";
    ensure!(
        config.nodes.is_none_or(|nodes| nodes == 1)
            && config.concurrency.is_none_or(|clients| clients.resolve(1) == 1)
            && config.nemesis.iter().chain(&config.trigger).all(is_none)
            && config.lie.is_none(),
        "a crash test has one node, one client and no other faults; remove --nodes, --concurrency, --nemesis, \
         --trigger and --lie"
    );
    (config.nodes, config.concurrency) = (Some(1), crate::config::settings::values::per_node("1").ok());
    (config.nemesis, config.trigger) = (Some("none".to_owned()), vec!["none".to_owned()]);
    config.disk = Some("volatile".to_owned());
    // A single node need not wait for others before it elects itself.
    config.heartbeat_interval.get_or_insert(Duration::from_millis(10));
    config.election_timeout.get_or_insert(Duration::from_millis(50));
    Ok(())
}

/// Returns the command that repeats a crash test with these settings.
pub(crate) fn command(requested: &RunConfig) -> String {
    let mut flags = requested.flags();
    flags.remove("crash-test");
    flags.entry("filesystem".to_owned()).or_insert("posix".to_owned());
    let verb = match flags.keys().all(|flag| OWN_FLAGS.contains(&flag.as_str())) && flags.contains_key("system") {
        true => "crash-test",
        false => "run --crash-test",
    };
    let (program, flags) = (
        crate::support::program::program(),
        crate::config::settings::shell_flags(&flags),
    );
    format!("{program} {verb}{flags}")
}
