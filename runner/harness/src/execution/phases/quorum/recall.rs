//! Majority recall: after all nodes have crashed, each majority alone must have every acknowledged write.
//!
//! Clients write while the leader is killed, paused and cut off. After the heal, while they still write, all voters are killed
//! at once and their data is copied. Then each majority is started on its own from these copies, and read through each member.
//!
//! An indeterminate write may survive in one majority and not in another, so none of this is part of the run's history.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use futures_util::future::{join, join_all};
use itertools::Itertools as _;
use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::operation::pair;
use tribunal_history::text::{listed, plural};
use tribunal_history::{Ending, Finding, NodeId, Operation, Value};
use tribunal_nemesis::{FaultError, Nemesis, PlacedFault, Target};
use tribunal_workload::Op;
use tribunal_world::World;
use tribunal_world_process::{Cluster, ToolEnv, ToolRuntime};

use super::PhaseRunner;
use super::writer::{Attempt, Writer};
use crate::checks::observations::Observations;
use crate::checks::quorum::MissedWrite;
use crate::config::nemesis::trigger_set::{self, ISOLATE, KILL};
use crate::config::quorum::QuorumExperiment;
use crate::execution::phases::RunNemesis;
use crate::execution::recorder::Recorder;
use crate::support::nanos;
use crate::support::waiting::unless_stopped;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// The pause between two writes. Each one is read many times, so only the last ones before the crash come faster.
const PAUSE: Duration = Duration::from_millis(100);
const RUSH_PAUSE: Duration = Duration::from_millis(5);
const RUSH: Duration = Duration::from_millis(300);

/// Duration of a fault, longer than most elections.
const FAULT: Duration = Duration::from_secs(3);

/// Shortest time limit for a majority to answer reads after its start, on a busy machine too.
const SERVES_WITHIN: Duration = Duration::from_secs(60);

/// A write that was acknowledged.
struct Written {
    op: Op,
    recorded: Operation,
}

/// The result, with an example if a write is missing.
type Recalled = (Assessment, Option<Finding>);

impl<W: World> PhaseRunner<'_, W> {
    /// The voters are down afterward.
    pub(in crate::execution::phases) async fn recall_majorities(
        &self,
        seen: &mut Observations,
    ) -> Option<(Assessed, Option<Finding>)> {
        let is_wanted = self.spec.config.quorum_experiment == Some(QuorumExperiment::Recall);
        let cluster = self.cluster.filter(|_| is_wanted && !seen.has_unrecovered_node())?;
        let recalled = unless_stopped(self.stop, self.crash_and_recall(cluster)).await?;
        let (assessment, finding) = recalled
            .map_err(|error| seen.harness_errors.push(format!("{error:#}")))
            .ok()?;
        Some((BuiltInProperty::MajorityRecall.property(assessment), finding))
    }

    async fn crash_and_recall(&self, cluster: &Cluster) -> anyhow::Result<Recalled> {
        let voters = cluster.voters();
        if !self.may_inject(&KILL, &voters, &cluster.target().nodes(), None) {
            let reason = "it kills all voters, which the system file rules out";
            return Ok((Assessment::untested(reason), None));
        }
        self.progress
            .notice("writing under faults, and then killing all voters");

        // The nodes end with different data, so nothing may restart them afterward.
        let mut nemesis = Nemesis::new(self.world.env().clone(), self.world.target(), ());
        let written = self.write_until_crash(&mut nemesis, &voters).await?;

        let image = |node: NodeId| cluster.data_dir(node).with_extension("crashed");
        for &node in &voters {
            copy_dir(&cluster.data_dir(node), &image(node)).context("cannot copy the nodes' data")?;
        }

        cluster.observer().hurry(true);
        let mut majorities = 0;
        for majority in voters.iter().copied().combinations(voters.len() / 2 + 1) {
            for &node in &majority {
                let data = cluster.data_dir(node);
                fs::remove_dir_all(&data)
                    .and_then(|()| copy_dir(&image(node), &data))
                    .context("cannot restore the nodes' data")?;
            }

            self.progress.notice(&format!("  starting only {}", listed(&majority)));
            cluster.target().stop(&KILL, &majority).await?;
            let mut serving = self.world.nodes();
            serving.retain(|node| majority.contains(node) || !voters.contains(node));
            let reads = join_all(serving.iter().map(|node| self.recall_on(*node, &majority, &written))).await;
            if let Some(problem) = reads.into_iter().flatten().next() {
                return Ok(problem);
            }
            kill(&mut nemesis, &majority).await?;
            majorities += 1;
        }

        voters
            .iter()
            .try_for_each(|node| fs::remove_dir_all(image(*node)))
            .context("cannot remove the copies")?;
        let loses_unsynced = self.spec.disk_model().loses_unsynced_writes();
        Ok((assess_complete_recall(majorities, written.len(), loses_unsynced), None))
    }

    /// Returns the acknowledged writes.
    async fn write_until_crash(
        &self,
        nemesis: &mut RunNemesis<W>,
        voters: &[NodeId],
    ) -> Result<Vec<Written>, FaultError> {
        let pause = Cell::new(Some(PAUSE));
        let writers = Writer::at_each_node(self).await.into_iter().map(async |mut writer| {
            writer.worker.recorder = self.side_recorder(writer.worker.lane.index);
            let mut acknowledged = Vec::new();
            while let Some(pause) = pause.get() {
                let attempt = writer.write(self.spec.config.op_timeout()).await;
                acknowledged.extend(attempt.filter(Attempt::is_acknowledged).map(|one| one.op));
                ToolRuntime::sleep(pause).await;
            }
            let recorded = self.successful_operations(&writer.worker.recorder);
            Vec::from_iter(
                acknowledged
                    .into_iter()
                    .zip(recorded)
                    .map(|(op, recorded)| Written { op, recorded }),
            )
        });

        let faults = async {
            let disturbed = self.disturb_leaders(nemesis, voters).await;
            pause.set(Some(RUSH_PAUSE));
            ToolRuntime::sleep(RUSH).await;
            let killed = kill(nemesis, voters).await;
            pause.set(None);
            disturbed.and(killed)
        };
        let (written, crashed) = join(join_all(writers), faults).await;
        crashed.map(|()| written.into_iter().flatten().collect())
    }

    async fn disturb_leaders(&self, nemesis: &mut RunNemesis<W>, voters: &[NodeId]) -> Result<(), FaultError> {
        // With fewer nodes, a fault stops the whole cluster, and shows nothing.
        let faults = [KILL, trigger_set::PAUSE, ISOLATE]
            .into_iter()
            .filter(|_| voters.len() > 2);
        for (fault, otherwise) in faults.zip(voters) {
            ToolRuntime::sleep(FAULT / 2).await;
            let leader = nemesis.target.leader().await;
            let nodes = [leader.unwrap_or(*otherwise)];
            if self.may_inject(&fault, &nodes, &nemesis.target.nodes(), leader) {
                let handle = nemesis.start(PlacedFault::on(fault, &nodes)).await?;
                ToolRuntime::sleep(FAULT).await;
                nemesis.undo(&handle).await?;
            }
        }
        ToolRuntime::sleep(FAULT).await;
        Ok(())
    }

    /// Reads every write through a node, and returns why the majority fails the test, if it does.
    async fn recall_on(&self, node: NodeId, majority: &[NodeId], written: &[Written]) -> Option<Recalled> {
        let bound = SERVES_WITHIN.max(self.spec.checks.liveness_bound);
        let mut worker = self.new_worker(node, self.spec.clients.count + u32::from(node.0) - 1);
        let mut missing = written.iter().collect_vec();
        let mut catches_up_by = None;
        loop {
            worker.recorder = self.side_recorder(worker.lane.index);
            let keys = BTreeSet::from_iter(missing.iter().flat_map(|write| worker.generator.touched(&write.op)));
            if !tribunal_workload::final_reads(&mut worker, &keys, bound)
                .await
                .unread
                .is_empty()
            {
                let detail = format!(
                    "without the other nodes, {} served no read on {node} within {bound:?}; --recall needs a store that fails over",
                    listed(majority)
                );
                return Some((Assessment::undecided(detail), None));
            }

            let reads = self.successful_operations(&worker.recorder);
            let present = BTreeSet::from_iter(reads.iter().flat_map(|read| numbers_in(&read.output)));
            missing.retain(|write| {
                !numbers_in(&write.op.input)
                    .last()
                    .is_some_and(|value| present.contains(value))
            });
            let first = missing.iter().min_by_key(|write| write.recorded.invoked_ns)?;

            let now = self.recorder.elapsed();
            if !self.spec.checks.allows_stale_reads()
                || now > *catches_up_by.get_or_insert(now + self.spec.checks.liveness_bound)
            {
                let detail = format!(
                    "without the other nodes, {} lost {} of {}",
                    listed(majority),
                    missing.len(),
                    plural(written.len(), "acknowledged write")
                );
                let asked = worker.generator.read(&first.op.key).input;
                let missed = MissedWrite {
                    write: &first.recorded,
                    read: reads.iter().find(|read| read.input == asked),
                    majority,
                    loses_unsynced: self.spec.disk_model().loses_unsynced_writes(),
                };
                return Some((Assessment::violated(detail), Some(missed.finding())));
            }
            ToolRuntime::sleep(PAUSE).await;
        }
    }

    /// Returns the operations that have succeeded in a side recorder, with the times of the run.
    fn successful_operations(&self, side: &Recorder) -> Vec<Operation> {
        let offset_ns = nanos(self.recorder.elapsed().saturating_sub(side.elapsed()));
        let events = side.events().expect("the recorder has no file");
        let mut operations = pair(&events).expect("each client has one operation at a time");
        operations.retain(|operation| operation.ending == Ending::Ok);
        for operation in &mut operations {
            operation.invoked_ns += offset_ns;
            operation.completed_ns = operation.completed_ns.map(|time_ns| time_ns + offset_ns);
        }
        operations
    }

    fn side_recorder(&self, client: u32) -> Recorder {
        Recorder::in_memory(Box::new(*ToolEnv::new(0).clock()), self.spec.total_clients()).of_client(client)
    }
}

fn assess_complete_recall(majorities: usize, writes: usize, loses_unsynced: bool) -> Assessment {
    let unsynced = if loses_unsynced {
        "lost"
    } else {
        "kept by the operating system"
    };
    Assessment::pass_if_observed(
        writes,
        |writes| {
            format!(
                "each of the {majorities} majorities has all {writes} acknowledged writes; unsynced data was {unsynced}"
            )
        },
        "no write was acknowledged",
    )
}

/// Keys are text, and each write has a number of its own, so a read that has the number has the write.
fn numbers_in(value: &Value) -> Vec<i64> {
    match value.as_elements() {
        Some(elements) => elements.iter().flat_map(numbers_in).collect(),
        None => Vec::from_iter(value.get("value").unwrap_or(value).as_int()),
    }
}

async fn kill(nemesis: &mut Nemesis<impl Env, impl Target>, nodes: &[NodeId]) -> Result<(), FaultError> {
    nemesis.start(PlacedFault::on(KILL, nodes)).await?;
    Ok(())
}

/// Copies a directory with its owners and permissions. Sockets and pipes hold no data.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    if metadata.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_dir(&from.join(&name), &to.join(name))?;
        }
        fs::set_permissions(to, metadata.permissions())?;
    } else if metadata.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if metadata.is_file() {
        fs::copy(from, to)?;
    } else {
        return Ok(());
    }
    lchown(to, Some(metadata.uid()), Some(metadata.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_recall_passes_only_with_acknowledged_writes() {
        let cases = [
            assess_complete_recall(3, 9, true),
            Assessment::violated("n1 and n2 lost a write"),
            assess_complete_recall(3, 0, true),
        ];
        BuiltInProperty::MajorityRecall
            .assert_expected_outcomes(cases.map(|case| BuiltInProperty::MajorityRecall.property(case)));
    }
}
