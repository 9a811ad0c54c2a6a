//! The settings that `--bandwidth` implies: large values, patient clients, and every link slow for the whole run.

use std::time::Duration;

use anyhow::ensure;
use tribunal_history::{Direction, Fault, FaultKind, LinkEffect, NodeId, Schedule, Select, Step};

use crate::config::RunConfig;
use crate::config::capabilities::Capabilities;
use crate::config::settings::values::PerNode;
use crate::config::spec::RunSpec;

/// Less than this would not even carry the heartbeats.
const BANDWIDTH_MIN: u64 = 8 << 10;

/// The default of `--value-bytes`.
pub const VALUE_BYTES: u32 = 64 << 10;

/// Allowance for the headers of a write, and for one whose value is only a number.
const WRITE_OVERHEAD_BYTES: u32 = 1 << 10;

/// The part of the bound that does not depend on the data: a few elections, and a request that was lost in one.
const BOUND_BASE: Duration = Duration::from_secs(10);

/// A value may be forwarded to the leader and then replicated, and an election may interrupt either.
const BOUND_TRANSMISSIONS: f64 = 4.0;

/// Time by which the default run outlasts the bound, since an outage need not begin with the first write.
const MARGIN: Duration = Duration::from_secs(12);

pub(super) fn apply_implied_settings(config: &mut RunConfig, capabilities: &Capabilities) -> anyhow::Result<()> {
    let Some(bandwidth) = config.bandwidth else {
        return Ok(());
    };
    let system = &capabilities.system;
    let nodes = config.nodes.unwrap_or(capabilities.defaults.nodes);
    let is_none = |name: &String| name == "none";
    ensure!(bandwidth >= BANDWIDTH_MIN, "--bandwidth must be at least 8KiB");
    ensure!(
        nodes > 1 && capabilities.faults.contains(&FaultKind::LinkSlow),
        "--bandwidth needs several nodes, and the fault link-slow"
    );
    ensure!(
        config.nemesis.iter().chain(&config.trigger).all(is_none),
        "--bandwidth cannot be combined with other faults; use --nemesis none, without --trigger"
    );

    config.nemesis = Some("none".to_owned());
    config.trigger = vec!["none".to_owned()];
    config.no_pile_ups = true;
    let clients = config.concurrency.get_or_insert(PerNode::each(1)).resolve(nodes);
    let value_bytes = match system.takes_etcd_flags() {
        true => *config.value_bytes.get_or_insert(VALUE_BYTES),
        false => system.value_bytes().unwrap_or(0),
    };

    // A client that gave up sooner would add to a backlog that no bound covers.
    let bound = outage_bound_for_bandwidth(bandwidth, clients, value_bytes);
    config.op_timeout = config.op_timeout.max(Some(bound));
    config.time_limit.get_or_insert(bound + MARGIN);
    config.min_ok.get_or_insert(clients.into());
    Ok(())
}

/// Slows the links that leave each node.
pub(super) fn schedule_slow_links(spec: &mut RunSpec) {
    let Some(bytes_per_second) = spec.config.bandwidth else {
        return;
    };
    let step = |node| Step {
        at_ms: 0,
        duration_ms: spec.time_limit.as_millis() as u64,
        fault: Fault::Link {
            select: Select::Nodes {
                nodes: vec![NodeId(node)],
            },
            direction: Direction::Outbound,
            effect: LinkEffect::Slow { bytes_per_second },
        },
    };
    spec.nemesis.fixed_schedule = Some(Schedule {
        seed: spec.seed,
        steps: (1..=spec.cluster.nodes).map(step).collect(),
        not_tried: Vec::new(),
    });
    spec.nemesis.kinds = [FaultKind::LinkSlow].into();
}

/// Returns the longest time without an acknowledged write that the bandwidth explains, if the run limits it.
pub(crate) fn outage_bound(spec: &RunSpec) -> Option<Duration> {
    Some(outage_bound_for_bandwidth(
        spec.config.bandwidth?,
        spec.clients.count,
        spec.padded_value_bytes(),
    ))
}

/// Each client has at most one write under way, and all of them may share a link.
fn outage_bound_for_bandwidth(bandwidth: u64, clients: u32, value_bytes: u32) -> Duration {
    let bytes = f64::from(clients) * (f64::from(value_bytes) + f64::from(WRITE_OVERHEAD_BYTES));
    BOUND_BASE + Duration::from_secs((BOUND_TRANSMISSIONS * bytes / bandwidth as f64).ceil() as u64)
}
