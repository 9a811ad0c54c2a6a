//! Counts how many nodes a write needs, from outside, for any store with etcd's API.
//!
//! Nodes are stopped one after the other. As long as a majority is left, a write must be acknowledged; without one, no
//! new write may be. Earlier requests may still be answered, so every write uses a new client. [`Quorum::recall`] tests
//! instead that each majority alone has every acknowledged write.
#![expect(clippy::disallowed_methods, reason = "it waits for real processes")]

mod recall;

use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::Bytes;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Fault, NodeId, Property, Select};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_proto::etcdserverpb::PutRequest;
use tribunal_reports::plural;
use tribunal_workload::{Call, Client as _};
use tribunal_world::{NoRecorder, World as _};
use tribunal_world_process::{Cluster, ClusterConfig, ProcessWorld, System, ToolEnv, ToolRuntime};

use crate::checks::evaluate::ObservedTest;
use crate::checks::observations::Observations;
use crate::output::report::ReportWithoutHistory;
use crate::output::run_dir::RunDir;
use crate::support::threads::block_on_until;
use crate::support::{STAMP, counted};
use crate::verdict::headline::describe_violation;
use crate::verdict::outcome::outcome;
use crate::verdict::{Assessment, BuiltInProperty};

/// Time limit for a majority to elect a leader and acknowledge a write, on a busy machine too.
const SERVES_WITHIN: Duration = Duration::from_secs(30);

/// Time limit for a process to stop, on a busy machine too.
const STOPS_WITHIN: Duration = Duration::from_secs(10);

/// Time limit of one write.
const WRITE_WITHIN: Duration = Duration::from_secs(1);

/// The settings of a quorum test.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Quorum {
    /// The system under test.
    pub system: System,
    /// The sizes of the clusters.
    pub sizes: RangeInclusive<u16>,
    /// Time without a majority during which no write may be acknowledged.
    pub silence: Duration,
    /// Test durability: after writes under faults, all nodes are killed at once, and each majority alone must have
    /// every acknowledged write.
    pub recall: bool,
    /// Directory for logs and data.
    pub runs_dir: PathBuf,
}

impl Quorum {
    /// Creates a test of clusters of these sizes, with default settings.
    pub fn new(system: System, sizes: RangeInclusive<u16>) -> Self {
        Self {
            system,
            sizes,
            silence: Duration::from_secs(4),
            recall: false,
            runs_dir: "runs".into(),
        }
    }

    /// Tests a cluster of each size, and passes each result to `on_result`.
    ///
    /// # Errors
    /// Returns an error if a cluster does not start, or a node cannot be stopped.
    pub fn run(&self, interrupted: &AtomicBool, on_result: &dyn Fn(&Property)) -> anyhow::Result<ReportWithoutHistory> {
        let started = jiff::Timestamp::now();
        let began = Instant::now();
        let mut probes = Vec::new();
        let mut seen = Observations::default();
        let mut writes = 0;
        let ended = block_on_until(interrupted, async {
            for nodes in self.sizes.clone() {
                let probe = measure_quorum(self, nodes, &started, &mut seen).await?;
                on_result(&probe.property);
                probes.push(probe.property);
                writes += probe.acknowledged_writes as u64;
            }
            Ok(())
        })?;
        let nodes = usize::from(*self.sizes.end());
        let properties = ObservedTest::of_quorum_probes(&probes, &seen, nodes, writes)
            .evaluate()
            .properties;

        let sizes = match self.sizes.clone().into_inner() {
            (first, last) if first == last => plural(last.into(), "node"),
            (first, last) => format!("{first} to {last} nodes"),
        };
        let headline = match outcome(&properties, ended.is_none()) {
            _ if !seen.unexpected_exits.is_empty() => describe_violation(&properties, &[]),
            RunOutcome::Pass if self.recall => format!("with {sizes}, every majority has all acknowledged writes"),
            RunOutcome::Interrupted => "no violation was found so far".to_owned(),
            _ if self.recall => "some majorities could not be shown to have all acknowledged writes".to_owned(),
            RunOutcome::Pass => format!("with {sizes}, a write needs exactly a majority"),
            _ => "the number of nodes that a write needs is not a majority".to_owned(),
        };
        Ok(ReportWithoutHistory {
            name: "quorum",
            workload: "single writes".to_owned(),
            system: self.system.to_string(),
            nodes,
            defect: match &self.system {
                System::Builtin(store) => store.defects.first().cloned(),
                _ => None,
            },
            started,
            took: began.elapsed(),
            headline,
            properties,
            findings: Vec::new(),
            traces: Vec::new(),
            interrupted: ended.is_none(),
        })
    }
}

/// The result for a cluster of one size.
struct ProbeResult {
    property: Property,
    acknowledged_writes: usize,
}

/// Counts how many nodes a write needs in a cluster of this size.
async fn measure_quorum(
    quorum: &Quorum,
    nodes: u16,
    started: &jiff::Timestamp,
    seen: &mut Observations,
) -> anyhow::Result<ProbeResult> {
    let stamp = started.strftime(STAMP).to_string();
    let dir = RunDir::create(&quorum.runs_dir, "quorum-nodes", &stamp, u64::from(nodes))?;
    let config = ClusterConfig {
        bypass_links: !quorum.recall,
        ..ClusterConfig::new(quorum.system.clone(), nodes, dir.path())
    };
    let cluster = Cluster::start(config, Arc::new(NoRecorder)).await?;
    seen.started = true;
    if quorum.recall {
        let result =
            recall::check_majorities_keep_writes(&cluster, dir.path(), quorum.system.writes_evidence()).await?;
        shut_down(cluster, seen).await?;
        return Ok(result);
    }
    let world = ProcessWorld::new(ToolEnv::new(0), &cluster);
    let mut target = world.target();
    let majority = nodes / 2 + 1;
    let mut living: Vec<NodeId> = cluster.nodes();
    while let Some(&first) = living.first() {
        let may_write = living.len() >= usize::from(majority);
        let within = if may_write { SERVES_WITHIN } else { quorum.silence };
        if !acknowledges_new_write(&world, &living, within).await {
            break;
        }
        // The leader first, so that the remaining nodes have to elect another one.
        let leader = target.leader().await.filter(|leader| living.contains(leader));
        let next = leader.unwrap_or(first);
        let fault = Fault::Pause {
            select: Select::Nodes { nodes: vec![next] },
        };
        target.start(&fault, &[next]).await?;
        let begun = Instant::now();
        while let Effect::NotYet(why) = target.effect(&fault, &[next]).await {
            if begun.elapsed() > STOPS_WITHIN {
                bail!("{next} could not be stopped: {why}");
            }
            ToolRuntime::sleep(Duration::from_millis(10)).await;
        }
        living.retain(|node| *node != next);
    }
    target.heal().await?;
    shut_down(cluster, seen).await?;
    Ok(ProbeResult {
        property: quorum_size_property(nodes.into(), living.len(), quorum.silence),
        acknowledged_writes: usize::from(nodes) - living.len(),
    })
}

/// Returns the property for a cluster that stopped acknowledging writes once only `too_few` nodes were running.
fn quorum_size_property(nodes: usize, too_few: usize, silence: Duration) -> Property {
    let majority = nodes / 2 + 1;
    let needed = counted(too_few + 1, "node");
    let acknowledged = nodes - too_few;
    let silent = |time| format!("within {} with {too_few} running", humantime::format_duration(time));

    let assessment = match (too_few + 1).cmp(&majority) {
        Ordering::Equal if nodes == 1 => {
            Assessment::from_observation_count(acknowledged, "acknowledged by the only node".to_owned())
        }
        Ordering::Equal => Assessment::from_observation_count(
            acknowledged,
            format!("acknowledged with {needed} running, but not {}", silent(silence)),
        ),
        Ordering::Less => Assessment::violated(format!("acknowledged with only {needed} running")),
        Ordering::Greater => Assessment::violated(format!("not acknowledged {}", silent(SERVES_WITHIN))),
    };
    let title = format!("With {}, a write needs {majority}", counted(nodes, "node"));
    BuiltInProperty::QuorumSize.property_with_name(&format!("quorum-of-{nodes}"), &title, assessment)
}

/// Stops a cluster. A failure of Tribunal's own parts is an error, because it would explain a missing quorum.
async fn shut_down(cluster: Cluster, seen: &mut Observations) -> anyhow::Result<()> {
    let exits = cluster.unexpected_exits();
    seen.unexpected_exits.extend(exits.iter().map(ToString::to_string));

    let failure = cluster.lost_host();
    cluster.shutdown().await?;
    failure.map_or(Ok(()), |error| Err(anyhow::Error::msg(error)))
}

/// Returns true if any of these nodes acknowledges a new write.
async fn acknowledges_new_write(world: &ProcessWorld<'_>, living: &[NodeId], within: Duration) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < within {
        for node in living {
            let (_, mut client) = world.client(0, *node);
            let put = Call::Put(PutRequest {
                key: Bytes::from_static(b"quorum"),
                value: Bytes::from_static(b"1"),
                ..PutRequest::default()
            });
            if client.connect(WRITE_WITHIN).await.is_ok() && client.call(put, WRITE_WITHIN).await.is_ok() {
                return true;
            }
        }
        ToolRuntime::sleep(Duration::from_millis(20)).await;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_must_be_exactly_a_majority() {
        for wrong in [0, 2, 3] {
            let cases = [(3, 1), (3, wrong), (0, 0)];
            BuiltInProperty::QuorumSize.assert_expected_outcomes(
                cases.map(|(nodes, too_few)| quorum_size_property(nodes, too_few, SERVES_WITHIN)),
            );
        }
    }
}
