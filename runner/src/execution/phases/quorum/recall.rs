//! Majority recall: after all nodes have crashed, each majority alone must have every acknowledged write.
//!
//! Clients write their own keys while nodes are killed, paused and cut off. After the heal, while clients still write,
//! all nodes are killed at once and their data is copied. Then each majority is started on its own from these copies,
//! and every key is read through each of its members.
//!
//! A kill only loses writes that the process had not passed to the system. The bundled store holds back its unsynced
//! writes (`--disk volatile`), so for it this tests durability; for others it tests replication.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use itertools::Itertools as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::text::plural;
use tribunal_history::{Direction, Fault, NodeId, Property, Select};
use tribunal_nemesis::Target as _;
use tribunal_proto::etcdserverpb::{PutRequest, RangeRequest};
use tribunal_workload::{Call, Client as _, Response};
use tribunal_world::World as _;
use tribunal_world_process::{Cluster, ClusterTarget, ProcessWorld, ToolEnv, ToolRuntime};

use super::ProbeResult;
use crate::support::grouped;
use crate::verdict::{Assessment, BuiltInProperty};

/// Number of concurrent clients.
const WRITERS: u32 = 4;

/// Pause of a client between two writes: short enough for many keys, long enough that one response holds them all.
const PAUSE: Duration = Duration::from_millis(10);

/// Time limit of a request.
const WITHIN: Duration = Duration::from_secs(1);

/// Duration of a fault, longer than an election, so that writes continue during each fault.
const FAULT: Duration = Duration::from_secs(3);

/// Time limit for a majority to answer reads after its start, on a busy machine too.
const SERVES_WITHIN: Duration = Duration::from_secs(60);

/// Prefix of every key.
const PREFIX: &str = "recall/";

/// The acknowledged writes, by key.
type AcknowledgedWrites = BTreeMap<String, u64>;

/// Checks that each majority alone has every acknowledged write.
/// `dir` is the cluster's directory; its nodes are down afterwards.
pub(super) async fn check_majorities_keep_writes(
    cluster: &Cluster,
    dir: &Path,
    loses_unsynced: bool,
) -> anyhow::Result<ProbeResult> {
    let world = ProcessWorld::new(ToolEnv::new(0), cluster);
    let mut target = world.target();
    let nodes = cluster.nodes();
    let is_over = AtomicBool::new(false);
    let writers = join_all((0..WRITERS).map(|writer| write_until_stopped(&world, &nodes, writer, &is_over)));
    let faults = async {
        let result = inject_faults(&mut target, &nodes).await;
        is_over.store(true, Ordering::SeqCst);
        result
    };
    let (written, disturbed) = join(writers, faults).await;
    disturbed?;
    let written: AcknowledgedWrites = written.into_iter().flatten().collect();

    let image = dir.join("image");
    for node in &nodes {
        copy_dir(&data_dir(dir, *node), &image.join(node.to_string())).context("cannot copy the nodes' data")?;
    }
    let size = nodes.len() / 2 + 1;
    let mut majorities = 0_u64;
    let mut failure = None;
    for majority in combinations(&nodes, size) {
        for node in &majority {
            let data = data_dir(dir, *node);
            fs::remove_dir_all(&data)
                .and_then(|()| copy_dir(&image.join(node.to_string()), &data))
                .context("cannot restore the nodes' data")?;
        }
        target.stop(&kill_fault(&nodes), &majority).await?;
        failure = verify_majority_has_writes(&world, &majority, &written).await.err();
        kill(&mut target, &majority).await?;
        if failure.is_some() {
            break;
        }
        majorities += 1;
    }
    fs::remove_dir_all(&image).context("cannot remove the copies")?;
    let image = if loses_unsynced {
        "lost"
    } else {
        "kept by the operating system"
    };
    Ok(ProbeResult {
        acknowledged_writes: written.len(),
        property: majority_durability_property(nodes.len(), failure.map_or(Ok(majorities), Err), written.len(), image),
    })
}

/// Returns the property, given the number of majorities that have all `writes`, or the problem with one of them.
fn majority_durability_property(
    nodes: usize,
    majorities: Result<u64, Assessment>,
    writes: usize,
    unsynced: &str,
) -> Property {
    let assessment = match majorities {
        Err(problem) => problem,
        Ok(count) => Assessment::pass_if_observed(
            writes,
            |writes| {
                format!(
                    "each of the {count} majorities has all {writes} acknowledged writes; unsynced data was {unsynced}"
                )
            },
            "no write was acknowledged",
        ),
    };
    let title = format!(
        "With {nodes} nodes, any {} of them have all acknowledged writes",
        nodes / 2 + 1
    );
    BuiltInProperty::MajorityRecall.property_with_name(&format!("majority-recall-of-{nodes}"), &title, assessment)
}

/// Writes one key after the other until `is_over` is set, and returns the acknowledged writes.
async fn write_until_stopped(
    world: &ProcessWorld<'_>,
    nodes: &[NodeId],
    writer: u32,
    is_over: &AtomicBool,
) -> Vec<(String, u64)> {
    let mut acknowledged = Vec::new();
    let mut number = 0;
    for node in nodes.iter().cycle().skip(writer as usize) {
        let mut client = world.pinned(*node);
        if client.connect(WITHIN).await.is_ok() {
            loop {
                if is_over.load(Ordering::SeqCst) {
                    return acknowledged;
                }
                number += 1;
                let key = format!("{PREFIX}{writer}-{number}");
                let put = PutRequest {
                    key: key.clone().into(),
                    value: number.to_string().into(),
                    ..PutRequest::default()
                };
                if client.call(Call::Put(put), WITHIN).await.is_err() {
                    break;
                }
                acknowledged.push((key, number));
                ToolRuntime::sleep(PAUSE).await;
            }
        }
        if is_over.load(Ordering::SeqCst) {
            break;
        }
        ToolRuntime::sleep(PAUSE).await;
    }
    acknowledged
}

/// Kills the leader, pauses it, and cuts it off, one after the other. Then heals the cluster, and kills all nodes.
async fn inject_faults(target: &mut ClusterTarget, nodes: &[NodeId]) -> anyhow::Result<()> {
    ToolRuntime::sleep(FAULT).await;
    // With fewer nodes, a fault stops the whole cluster, and shows nothing.
    if nodes.len() > 2 {
        for turn in 0..3 {
            let node = target.leader().await.unwrap_or(nodes[0]);
            let select = Select::Nodes { nodes: vec![node] };
            let fault = match turn {
                0 => Fault::Kill { select },
                1 => Fault::Pause { select },
                _ => Fault::Isolate {
                    select,
                    direction: Direction::Both,
                },
            };
            target.start(&fault, &[node]).await?;
            ToolRuntime::sleep(FAULT).await;
            target.stop(&fault, &[node]).await?;
            ToolRuntime::sleep(FAULT / 2).await;
        }
    }
    target.heal().await?;
    ToolRuntime::sleep(FAULT).await;
    kill(target, nodes).await
}

fn kill_fault(nodes: &[NodeId]) -> Fault {
    Fault::Kill {
        select: Select::Nodes { nodes: nodes.to_vec() },
    }
}

/// Kills nodes at once, and waits until they are gone.
async fn kill(target: &mut ClusterTarget, nodes: &[NodeId]) -> anyhow::Result<()> {
    target.start(&kill_fault(nodes), nodes).await?;
    Ok(())
}

/// Reads every key through each of these nodes, and returns why the majority fails the test, if it does.
async fn verify_majority_has_writes(
    world: &ProcessWorld<'_>,
    majority: &[NodeId],
    written: &AcknowledgedWrites,
) -> Result<(), Assessment> {
    let names = majority.iter().join(", ");
    let begun = Instant::now();
    for node in majority {
        let known = loop {
            if let Some(known) = read_all_keys(world, *node).await {
                break known;
            }
            if begun.elapsed() > SERVES_WITHIN {
                let seconds = SERVES_WITHIN.as_secs();
                let detail = format!(
                    "{names} did not serve requests without the other nodes: no read on {node} succeeded \
                         within {seconds} s"
                );
                return Err(Assessment::undecided(detail));
            }
            ToolRuntime::sleep(Duration::from_millis(50)).await;
        };
        let lost: Vec<&String> = written
            .iter()
            .filter(|(key, value)| known.get(*key) != Some(*value))
            .map(|(key, _)| key)
            .collect();
        if let Some(first) = lost.first() {
            let [lost, all] = [lost.len(), written.len()].map(|count| count as u64);
            let detail = format!(
                "without the other nodes, {names} are missing {lost} of {all}, starting with {first} (read \
                     on {node})",
                lost = grouped(lost),
                all = plural(all, "acknowledged write")
            );
            return Err(Assessment::violated(detail));
        }
    }
    Ok(())
}

/// Returns all keys, by a linearizable read through a node.
async fn read_all_keys(world: &ProcessWorld<'_>, node: NodeId) -> Option<AcknowledgedWrites> {
    let mut client = world.pinned(node);
    client.connect(WITHIN).await.ok()?;
    let range = RangeRequest {
        key: Bytes::from_static(PREFIX.as_bytes()),
        // `0` is the character after the slash.
        range_end: Bytes::from_static(b"recall0"),
        ..RangeRequest::default()
    };
    let Response::Range(answer) = client.call(Call::Range(range), 5 * WITHIN).await.ok()? else {
        return None;
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    // A value that is not a number was written by no client, and equals none.
    let pairs = answer
        .kvs
        .iter()
        .map(|pair| (text(&pair.key), text(&pair.value).parse().unwrap_or(0)));
    Some(pairs.collect())
}

fn data_dir(dir: &Path, node: NodeId) -> std::path::PathBuf {
    dir.join("nodes").join(node.to_string()).join("data")
}

/// Copies a directory with its contents and permissions.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Returns every combination of `size` nodes.
fn combinations(nodes: &[NodeId], size: usize) -> Vec<Vec<NodeId>> {
    nodes.iter().copied().combinations(size).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_majority_is_tested() {
        let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let names = |chosen: &Vec<NodeId>| chosen.iter().map(|node| node.0).collect::<Vec<_>>();
        let of_three: Vec<Vec<u16>> = combinations(&nodes[..3], 2).iter().map(names).collect();
        assert_eq!(of_three, [[1, 2], [1, 3], [2, 3]]);
        assert_eq!(combinations(&nodes, 3).len(), 10);
        assert_eq!(combinations(&nodes[..1], 1).len(), 1);
    }

    #[test]
    fn majority_recall_passes_only_with_acknowledged_writes() {
        let cases = [
            (Ok(3), 9),
            (Err(Assessment::violated("n1 and n2 lack a write")), 9),
            (Ok(3), 0),
        ];
        BuiltInProperty::MajorityRecall.assert_expected_outcomes(
            cases.map(|(majorities, writes)| majority_durability_property(3, majorities, writes, "lost")),
        );
    }
}
