//! Acknowledged on quorum: a client gets its acknowledgement only after the entry was committed, and a majority of each
//! set of voters durably holds it by then.
//!
//! Source: Raft paper §5.3 and §5.4; Raft dissertation §4.3 for two sets of voters. Evidence: acknowledgements,
//! commits, configurations, and the durable bytes of every disk at that instant. Learners do not count, and the leader
//! counts only once its own sync is done.
//!
//! Blind spot: a majority that loses its disks together, later. If members were replaced meanwhile, an acknowledgement
//! needs a majority either of the configuration that committed the entry or of the one in force.

use tribunal_history::evidence::Configuration;
use tribunal_history::{DrawnOperation, Ending, Evidence, LogIndex, NodeId, ProcessId, Revision, Seq, Value};

use super::{Broken, Invariant, Scene, format_holders, format_voters, holds_durably};

/// The invariant that an acknowledged write is durable on a quorum.
#[derive(Default)]
pub(crate) struct AcknowledgedOnQuorum {
    /// The configurations that committed entries, each with the first of these entries.
    committed_by: Vec<(LogIndex, Configuration)>,
}

/// Number of configurations that are remembered; no acknowledgement comes later than so many changes.
const CONFIGURATIONS_MAX: usize = 16;

impl Invariant for AcknowledgedOnQuorum {
    const ID: &'static str = "acknowledged-on-quorum";
    const TITLE: &'static str = "acknowledged writes are durable on a quorum";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let view = scene.view;
        if let Evidence::Commit { index, .. } = scene.evidence {
            let configuration = view.node(scene.moment.node)?.configuration()?;
            let is_new = self.committed_by.last().is_none_or(|(_, known)| known != configuration);
            if is_new && !view.committed().covers(*index) {
                // A commit covers all entries since the last one, and they were all committed by this configuration.
                let first = view
                    .committed()
                    .last()
                    .map_or(LogIndex(0), |(last, ..)| LogIndex(last.0 + 1));
                self.committed_by.push((first, configuration.clone()));
                if self.committed_by.len() > CONFIGURATIONS_MAX {
                    self.committed_by.remove(0);
                }
            }
            return None;
        }
        let Evidence::Ack {
            operation, index, term, ..
        } = scene.evidence
        else {
            return None;
        };
        *checked += 1;
        let node = scene.moment.node;
        let in_force = view.leader().or(view.node(node))?.configuration()?;
        let committed = view.committed();
        let chain = committed.chain(*index).or_else(|| {
            let log = &mut *scene.witness;
            view.nodes().find_map(|(node, _)| {
                let position = log.log(node)?.position(*index)?;
                (position.term == *term).then_some(position.chain)
            })
        });
        let entry = (*index, *term, chain);
        let broken = |why: String| {
            let what = format!("{node} acknowledged operation {operation} (entry {index} of term {term})");
            Some(Broken::at_entry(*index, chain, what + &why).with_configuration(in_force))
        };
        if let Some(other) = committed.term(*index).filter(|other| other != term) {
            return broken(format!(", but the committed entry at that index is from term {other}"));
        }
        let by = self.committed_by.iter().rev().find(|(from, _)| from <= index);
        let candidates = std::iter::once(in_force).chain(by.map(|(_, configuration)| configuration));
        let mut holds = |member| holds_durably(view, scene.witness, member, entry, None);
        let is_held = candidates
            .into_iter()
            .any(|configuration| configuration.is_quorum(&mut holds));
        if is_held && committed.covers(*index) {
            return None;
        }
        let who = format_holders(in_force, view, holds);
        let sets = format_voters(view, in_force);
        if is_held {
            return broken(" before it was committed".to_owned());
        }
        broken(format!(" before it was durable on a majority of {sets} ({who})"))
    }
}

/// Returns what a node's evidence says about a write. Its client, key and value are only in the history.
pub(super) fn write_seen_by_node(node: NodeId, revision: Revision, time_ns: u64) -> DrawnOperation {
    DrawnOperation {
        process: ProcessId(0),
        node,
        function: "write".to_owned(),
        input: Value::Null,
        output: Value::Null,
        label: format!("the write of revision {revision}"),
        ending: Ending::Ok,
        cause: None,
        invoked: Seq(0),
        invoked_ns: time_ns,
        completed: None,
        completed_ns: Some(time_ns),
        revision: Some(revision),
        term: None,
    }
}
