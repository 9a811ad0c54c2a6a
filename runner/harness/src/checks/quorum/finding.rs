//! The findings of a write without a quorum, and of one that a majority did not recall. Each has the client's operation.

use itertools::Itertools as _;
use tribunal_checker::explain::labelled;
use tribunal_history::operation::pair;
use tribunal_history::picture::{Holding, MemberPicture, Standing};

use tribunal_history::{
    AnomalyClass, Ending, Event, Finding, MemberId, NodeId, Operation, Picture, ProcessId, Seq, Term, Text, Value, text,
};
use tribunal_reports::brief;
use tribunal_workload::FunctionRoles;
use tribunal_world_process::cluster::observer::DiskProgress;

use super::{Acknowledgment, Probe, QuorumProbes};
use crate::config::check::operation_label;
use crate::config::quorum::QuorumPromise;
use crate::verdict::BuiltInProperty;

/// Replaces each write that a finding knows only from a node's evidence with the client's operation. The response may never
/// have reached a client, and then the finding has none.
pub(crate) fn identify_writes(findings: &mut [Finding], events: &[Event], roles: &FunctionRoles) {
    for finding in findings.iter_mut().filter(|finding| finding.picture.is_some()) {
        let Some(seen) = finding.operations.pop() else { continue };

        let mut writes = successful_operations(events);
        writes.retain(|one| one.revision == seen.revision && roles.of(&one.function, &one.input).is_write());

        // A rejected compare-and-set has the revision of the write before it.
        if writes.len() > 1 {
            writes.retain(|one| {
                one.node == seen.node && one.invoked_ns <= finding.time_ns && one.completed_ns >= Some(finding.time_ns)
            });
        }
        if let [write] = &writes[..] {
            add_write(finding, write);
        }
    }
}

/// The check of the history reports events that do not pair up.
fn successful_operations(events: &[Event]) -> Vec<Operation> {
    pair(events)
        .into_iter()
        .flatten()
        .filter(|one| one.ending == Ending::Ok)
        .collect()
}

/// Returns the key of a write, and a label such as `write k3 = 7`.
fn key_and_label(write: &Operation) -> (Option<String>, String) {
    let key = write
        .input
        .get("key")
        .map(|key| key.as_name().map_or_else(|| key.to_string(), str::to_owned));
    let label = match (&key, write.input.get("value")) {
        (Some(key), Some(value)) => format!("{} {key} = {value}", write.function),
        (None, Some(value)) => format!("{} {value}", write.function),
        (Some(key), None) => format!("{} {key}", write.function),
        (None, None) => operation_label(write),
    };
    (key, label)
}

fn read_label(read: &Operation) -> String {
    match read.input.get("key").and_then(Value::as_name) {
        Some(key) => format!("{} {key} → {}", read.function, brief(&read.output)),
        None => format!("{} → {}", read.function, brief(&read.output)),
    }
}

fn add_write(finding: &mut Finding, write: &Operation) {
    let (key, label) = key_and_label(write);
    let answered_ns = write.completed_ns.unwrap_or(write.invoked_ns);
    let seconds = answered_ns as f64 / 1e9;
    finding.sentence += text!(
        ". Client {} got the response to {} at {seconds:.3} s.",
        write.process,
        Text::label(&label)
    );
    if finding.time_ns == 0 {
        finding.time_ns = answered_ns;
    }
    finding.key = key;
    finding.operations = vec![labelled(write, label)];
}

/// An acknowledged write that a majority did not have after all nodes had crashed.
pub(crate) struct MissedWrite<'a> {
    pub write: &'a Operation,
    /// The read that lacks it.
    pub read: Option<&'a Operation>,
    pub majority: &'a [NodeId],
    pub loses_unsynced: bool,
}

impl MissedWrite<'_> {
    pub(crate) fn finding(&self) -> Finding {
        let (key, label) = key_and_label(self.write);
        let sentence = text!(
            "{} acknowledged {} at {:.3} s, but {} did not have it when they restarted without the other nodes.",
            self.write.node,
            Text::label(&label),
            self.write.completed_ns.unwrap_or_default() as f64 / 1e9,
            Text::listed(self.majority)
        );
        let crash = match self.loses_unsynced {
            true => "All voters lost power at once",
            false => "All voters were killed at once",
        };

        // The two come from separate recordings, so they are numbered again.
        let read = self.read.map(|read| labelled(read, read_label(read)));
        let mut operations = Vec::from_iter([labelled(self.write, label)].into_iter().chain(read));
        for (index, operation) in (0..).zip(&mut operations) {
            operation.process = ProcessId(index);
            operation.invoked = Seq(u64::from(index) * 2);
            operation.completed = Some(Seq(u64::from(index) * 2 + 1));
        }
        Finding {
            key,
            context: text!("{crash}, and this majority was started from the data that it had then."),
            time_ns: operations.last().and_then(|last| last.completed_ns).unwrap_or_default(),
            operations,
            ..Finding::new(BuiltInProperty::MajorityRecall.id(), AnomalyClass::LostWrite, sentence)
        }
    }
}

impl QuorumProbes {
    pub(crate) fn finding(&self, promise: QuorumPromise, events: &[Event]) -> Option<Finding> {
        let (probe, acknowledgment) = self.violation(promise)?;
        let able = match &probe.able[..] {
            [] => "no node".into(),
            nodes => text!("only {}", Text::listed(nodes.iter().sorted())),
        };
        let sentence = text!(
            "{} acknowledged a write that {able} could {}, but a quorum is {} of {}",
            acknowledgment.node,
            probe.means.promise().verb(),
            self.majority(),
            self.replicas
        );

        let nodes = self.voters.iter().chain(&self.bystanders);
        let mut finding = Finding {
            context: "The write was sent after the fault was confirmed, and acknowledged before the fault ended."
                .into(),
            picture: Some(Picture {
                members: nodes.map(|node| self.draw_node(*node, probe, acknowledgment)).collect(),
                ..Picture::default()
            }),
            ..Finding::new(BuiltInProperty::Quorum.id(), AnomalyClass::BrokenPromise, sentence)
        };
        if let Some(write) = successful_operations(events)
            .iter()
            .find(|one| one.invoked == acknowledgment.invoked)
        {
            add_write(&mut finding, write);
        }
        if acknowledgment
            .disks
            .values()
            .max()
            .is_some_and(|furthest| *furthest < DiskProgress::SyncReached)
        {
            finding.sentence += " No node had begun to sync it. That is a bug, unless the store uses syncfs(2) or files outside {data}, which Tribunal \
                                 cannot hold; then declare quorum = \"replicated\".";
        }
        Some(finding)
    }

    fn draw_node(&self, node: NodeId, probe: &Probe, acknowledgment: &Acknowledgment) -> MemberPicture {
        let is_voter = self.voters.contains(&node);
        let is_disabled = is_voter && !probe.able.contains(&node);
        let note = match (is_disabled, acknowledgment.disks.get(&node)) {
            _ if !is_voter => "not counted as a voter",
            (false, None) => "able to receive the write",
            (false, Some(DiskProgress::Unchanged)) => "able to sync; had written nothing",
            (false, Some(DiskProgress::Written)) => "able to sync; had only written",
            (false, Some(DiskProgress::SyncReached)) => "had written and synced",
            (true, None) => probe.means.describe(),
            (true, Some(DiskProgress::Unchanged)) => "syncs held; had written nothing",
            (true, Some(DiskProgress::Written)) => "syncs held; had only written",
            (true, Some(DiskProgress::SyncReached)) => "syncs held; a sync was waiting",
        };
        MemberPicture {
            node: Some(node),
            member: MemberId(node.0.into()),
            standing: if is_voter { Standing::Voter } else { Standing::Stranger },
            // As in the history, 0 stands for an unknown term.
            leads: (probe.leader == Some(node)).then_some(Term(0)),
            holds: if is_disabled { Holding::No } else { Holding::Unknown },
            note: note.to_owned(),
            ..MemberPicture::default()
        }
    }
}
