//! What a node reports about itself, and the file `status.jsonl`, which has the changes of that.
//!
//! The file starts with a line that names its format. Each further line is a [`StatusSample`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{Incarnation, NodeId};

/// The name of the file in a run directory.
pub const FILE: &str = "status.jsonl";

const HEADER: &str = r#"{"format":"tribunal-status","version":1}"#;

/// The state of a node at one instant. A store reports the fields that it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// Its role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<NodeRole>,
    /// The node that it takes for the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<NodeId>,
    /// Its term, epoch or ballot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The index of the last entry in its log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// The last index that it knows to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<u64>,
    /// The last index that it has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// A digest of its data at `applied`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

impl Status {
    /// Returns true if `node`, whose status this is, says that it leads.
    pub fn leads(&self, node: NodeId) -> bool {
        self.role
            .map_or(self.leader == Some(node), |role| role == NodeRole::Leader)
    }

    /// Returns the index that shows how far a replica has come. The last index does not, since a log can shrink.
    pub fn progress(&self) -> Option<u64> {
        self.applied.or(self.commit)
    }

    /// Returns the indexes that the node reports, each with its name.
    pub fn indexes(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let all = [("last", self.last), ("commit", self.commit), ("applied", self.applied)];
        all.into_iter().filter_map(|(name, index)| Some((name, index?)))
    }
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum NodeRole {
    /// It leads.
    Leader,
    /// It asks for votes.
    Candidate,
    /// It does neither.
    Follower,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Candidate => "candidate",
            Self::Follower => "follower",
        })
    }
}

/// A status, with its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatusSample {
    /// The time of the response, in nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The node.
    pub node: NodeId,
    /// The process that has responded.
    pub incarnation: Incarnation,
    /// The response.
    pub status: Status,
}

impl StatusSample {
    /// Creates a sample.
    pub fn new(time_ns: u64, node: NodeId, incarnation: Incarnation, status: Status) -> Self {
        Self {
            time_ns,
            node,
            incarnation,
            status,
        }
    }
}

/// Returns the contents of [`FILE`].
pub fn to_json_lines(samples: &[StatusSample]) -> serde_json::Result<Vec<u8>> {
    let mut bytes = format!("{HEADER}\n").into_bytes();
    for sample in samples {
        serde_json::to_writer(&mut bytes, sample)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}
