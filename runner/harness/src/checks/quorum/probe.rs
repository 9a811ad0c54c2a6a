//! What one probe has observed, and the reasons why it may show nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_history::{NodeId, Seq};
use tribunal_reports::probes::{ProbeRecord, ProbeResult};
use tribunal_workload::WriteKind;
use tribunal_world_process::cluster::observer::DiskProgress;

use crate::config::quorum::QuorumPromise;

/// Writes that were sent while only some voters were able to take part.
#[derive(Clone, Debug)]
pub struct Probe {
    pub means: Means,
    pub able: Vec<NodeId>,
    pub leader: Option<NodeId>,
    /// The kinds of write. The first one was sent first.
    pub kinds: Vec<WriteKind>,
    /// The time from the start of the fault to the first write.
    pub delay: Duration,
    /// The time after which the fault ended, unless a write was acknowledged.
    pub window: Duration,
    pub response: ProbeResponse,
}

/// The way in which a probe disables nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Means {
    Pause,
    Cut,
    HoldSyncs,
}

/// The acknowledgment of any write, or else what became of the first one.
#[derive(Clone, Debug)]
pub enum ProbeResponse {
    Acknowledged(Acknowledgment),
    /// It had to wait, which makes the probe a witness.
    Waited,
    /// It ended as indeterminate, but not much later than a write `usual`ly succeeds.
    TooBrief {
        after: Duration,
        usual: Duration,
    },
    /// It certainly had no effect, so it never waited for its replication.
    Rejected {
        after: Duration,
    },
    /// There was no connection, or the write that it needed before it has failed.
    Unsent,
}

#[derive(Clone, Debug)]
pub struct Acknowledgment {
    pub invoked: Seq,
    pub node: NodeId,
    pub kind: WriteKind,
    /// Empty unless syncs were held.
    pub disks: BTreeMap<NodeId, DiskProgress>,
}

/// The reason why a probe has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the exclusions or the system rule out the faults that a probe needs")]
    Forbidden,
    #[error("the voters are not known after changes of the members")]
    MembersChanged,
    #[error("holding syncs needs the volatile disk, which these nodes do not have; see `tribunal doctor`")]
    NoDisks,
    #[error(
        "fewer than two nodes count as voters; name them, as in quorum = {{ promise = \"durable\", voters = [\"ROLE\"] }}"
    )]
    TooFewVoters,
    #[error("the cluster did not acknowledge writes before a probe")]
    NotServing,
    #[error(
        "without a majority, each {} was rejected, the last after {} ms, so none was seen to wait for its replication{}",
        .kind.name(),
        .after.as_millis(),
        if *.knows_leader { "; check that `rejected` matches only writes that had no effect" } else { "; if only followers reject writes, add `leader`" }
    )]
    Rejected {
        kind: WriteKind,
        after: Duration,
        knows_leader: bool,
    },
    #[error(
        "without a majority, a {} waited for {} ms, which is too brief to count when it usually takes {} ms; raise the store's timeout, or use a quieter machine",
        .kind.name(),
        .after.as_millis(),
        .usual.as_millis()
    )]
    TooBrief {
        kind: WriteKind,
        after: Duration,
        usual: Duration,
    },
    #[error("a fault could not be confirmed: {0}")]
    Unconfirmed(String),
    #[error("a write did not wait for held syncs, but the nodes also write to {}; move that file into {{data}}", .0.display())]
    FileOutsideData(PathBuf),
    #[error(
        "a write was acknowledged, and no node changed a file in {{data}}; either it is not durable, or the files are elsewhere"
    )]
    DataUnchanged,
    #[error(
        "a write was acknowledged, and no node has ever called fsync; either it is not durable, or the store uses sync(2) or syncfs(2), which Tribunal cannot hold"
    )]
    NeverSynced,
}

impl Probe {
    /// Returns the reason why it is neither a witness nor an acknowledgment.
    pub(crate) fn gap(&self) -> Option<Obstacle> {
        let kind = self.kinds[0];
        match self.response {
            ProbeResponse::Acknowledged(_) | ProbeResponse::Waited => None,
            ProbeResponse::TooBrief { after, usual } => Some(Obstacle::TooBrief { kind, after, usual }),
            ProbeResponse::Rejected { after } => Some(Obstacle::Rejected {
                kind,
                after,
                knows_leader: self.leader.is_some(),
            }),
            ProbeResponse::Unsent => Some(Obstacle::NotServing),
        }
    }

    pub(crate) fn to_record(&self, voters: usize, is_violation: bool) -> ProbeRecord {
        let milliseconds = |time: Duration| time.as_micros().div_ceil(1_000) as u64;

        let mut record = ProbeRecord::default();
        record.voters = voters;
        record.able.clone_from(&self.able);
        record.fault = match self.means {
            Means::Pause => "paused",
            Means::Cut => "cut off",
            Means::HoldSyncs => "with syncs held",
        }
        .to_owned();
        record.leader = self.leader;
        record.writes = self.kinds.iter().map(|kind| kind.name().to_owned()).collect();
        record.window_ms = milliseconds(self.window);
        record.is_violation = is_violation;
        record.result = match self.response {
            ProbeResponse::Acknowledged(Acknowledgment { node, kind, .. }) => ProbeResult::Acknowledged {
                node,
                write: kind.name().to_owned(),
            },
            ProbeResponse::Waited => ProbeResult::Waited,
            ProbeResponse::TooBrief { after, .. } => ProbeResult::TooBrief {
                after_ms: milliseconds(after),
            },
            ProbeResponse::Rejected { after } => ProbeResult::Rejected {
                after_ms: milliseconds(after),
            },
            ProbeResponse::Unsent => ProbeResult::Unsent,
        };
        record
    }
}

impl Means {
    pub(crate) fn promise(self) -> QuorumPromise {
        match self {
            Self::Pause | Self::Cut => QuorumPromise::Replicated,
            Self::HoldSyncs => QuorumPromise::Durable,
        }
    }

    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Pause => "paused",
            Self::Cut => "cut off from all other nodes",
            Self::HoldSyncs => "syncs held",
        }
    }
}

impl ProbeResponse {
    /// Returns a number that is higher the more the response shows.
    pub(crate) fn strength(&self) -> u8 {
        match self {
            Self::Unsent => 0,
            Self::Rejected { .. } => 1,
            Self::TooBrief { .. } => 2,
            Self::Waited => 3,
            Self::Acknowledged(_) => 4,
        }
    }
}

impl Obstacle {
    /// Returns true if the probes worked, but their writes did not wait.
    pub(crate) fn is_missing_witness(&self) -> bool {
        matches!(self, Self::Rejected { .. } | Self::TooBrief { .. })
    }
}
