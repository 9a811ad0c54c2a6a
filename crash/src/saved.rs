//! The directory of a finding, from which its crash state can be started again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::file::{replace, within};
use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, NodeId, Operation, Record, jsonl};
use tribunal_workload::{Completion, FunctionRoles, Reply};
use tribunal_world_process::NetworkMode;
use tribunal_world_process::cluster::RecordedCluster;
use tribunal_world_process::disk::model::FileTree;

use super::execution_record::{DEPTH_MAX, RecoveryInput};
use super::history::ClientOperation;
use super::nodes::ClusterFiles;
use super::plan::RestartOrder;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::config::variation::SettingsVariation;

const STATE_FILE: &str = "crash-state.json";

/// The contents of [`STATE_FILE`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StateRecord {
    order: RestartOrder,
    keys: BTreeSet<String>,
    depth: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    joined: Option<NodeId>,
    pub variation: SettingsVariation,
    pub cause: String,
    pub explanation: String,
}

impl Record for StateRecord {
    const FORMAT: &'static str = "tribunal-crash-state";
    const VERSION: u32 = 1;
}

/// The nodes on which a state has failed, with their settings.
#[derive(Clone, Copy)]
pub(super) struct ClusterSetup<'a> {
    pub spec: &'a RunSpec,
    pub variation: &'a SettingsVariation,
    pub cluster: &'a RecordedCluster,
}

/// A crash state apart from its recording.
pub(super) struct SavedState {
    files: ClusterFiles,
    /// The files of each node that come from the system file, and that a recovery writes again.
    provided: BTreeMap<NodeId, Vec<PathBuf>>,
    /// `None` if the state cannot be started again: outside the private network, a cluster gets other addresses each time.
    record: Option<StateRecord>,
}

/// Returns the directory with a node's data and log.
pub(super) fn node_directory(finding: &Path, node: NodeId, nodes: usize) -> PathBuf {
    match nodes {
        1 => finding.to_owned(),
        _ => finding.join(node.to_string()),
    }
}

impl SavedState {
    pub(crate) fn new(recovery: RecoveryInput, setup: ClusterSetup<'_>, cause: &str, explanation: &str) -> Self {
        let is_repeatable = recovery.files.len() == 1 || setup.spec.cluster.network == NetworkMode::Private;
        let provided = recovery
            .files
            .keys()
            .map(|node| (*node, setup.cluster.provided_files(*node)));
        Self {
            provided: provided.collect(),
            files: recovery.files,
            record: is_repeatable.then(|| StateRecord {
                order: recovery.order,
                keys: recovery.keys,
                depth: recovery.depth,
                joined: recovery.joined,
                variation: setup.variation.clone(),
                cause: cause.to_owned(),
                explanation: explanation.to_owned(),
            }),
        }
    }

    pub(crate) fn save(&self, directory: &Path) -> io::Result<()> {
        let mut is_intact = true;
        for (node, files) in &self.files {
            let data = node_directory(directory, *node, self.files.len()).join("data");
            files.save(&data)?;
            let changed = tribunal_secrets::hide_in_files(&data, |_| true)?;
            is_intact &= changed.iter().all(|path| self.provided[node].contains(path));
        }

        // A node would take a file that has lost a secret for a corrupt one.
        let record = self.record.as_ref().filter(|_| is_intact);
        record.map_or(Ok(()), |record| {
            replace(&directory.join(STATE_FILE), record.to_json().as_bytes())
        })
    }
}

pub(super) fn load(directory: &Path, nodes: u16) -> anyhow::Result<(StateRecord, RecoveryInput)> {
    let record = StateRecord::load_within(directory, STATE_FILE)?;
    let all = (1..=nodes).map(NodeId);
    ensure!(
        !record.order.first.is_empty() && record.order.all_at_once().first.into_iter().sorted().eq(all.clone()),
        "it is not a state of {nodes} nodes; start it with `tribunal rerun`, which uses the settings of its run"
    );
    ensure!(
        (1..DEPTH_MAX).contains(&record.depth),
        "{STATE_FILE} has an invalid `depth`"
    );

    let mut files = ClusterFiles::new();
    for node in all {
        let data = node_directory(directory, node, nodes.into()).join("data");
        files.insert(
            node,
            FileTree::load(&data).with_context(|| format!("cannot read {}", data.display()))?,
        );
    }

    let events = jsonl::read(&within(directory, "history.jsonl")?.context("it has no history.jsonl")?)?;
    let crash = events
        .iter()
        .position(|event| matches!(event, Event::Phase(_)))
        .unwrap_or(events.len());
    let recovery = RecoveryInput {
        files,
        order: record.order.clone(),
        before: pair(&events[..crash])?
            .into_iter()
            .map(to_client_operation)
            .map(Arc::new)
            .collect(),
        keys: record.keys.clone(),
        depth: record.depth,
        joined: record.joined,
    };
    Ok((record, recovery))
}

fn to_client_operation(operation: Operation) -> ClientOperation {
    let completed_ns = operation.completed_ns.unwrap_or(0).max(operation.invoked_ns);
    ClientOperation {
        // The clients of the recovery have the low numbers.
        client: u32::MAX - operation.process.0,
        node: operation.node,
        role: FunctionRoles::default().of(&operation.function, &operation.input),
        function: operation.function,
        input: operation.input,
        completion: match operation.ending {
            Ending::Ok => Some(Completion::Ok(Reply {
                output: operation.output,
                revision: operation.revision,
                ..Reply::default()
            })),
            Ending::Fail => operation.cause.map(Completion::Fail),
            _ => None,
        },
        invoked_ns: operation.invoked_ns,
        completed_ns,
        binding_ns: completed_ns,
        is_read_back: false,
        is_provisional: false,
    }
}
