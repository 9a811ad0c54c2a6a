//! State of the cluster at the moment at which an invariant of the protocol was violated.

use serde::{Deserialize, Serialize};

use crate::id::{LogIndex, MemberId, NodeId, Term};

/// State of the cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Picture {
    /// Index of the affected entry, if there is one.
    pub entry: Option<LogIndex>,
    /// Term of the entry, if known.
    pub term: Option<Term>,
    /// First digits of the hash chain up to the entry, if known.
    pub chain: Option<String>,
    /// The members: first those that reported something, by number, then the others.
    pub members: Vec<MemberPicture>,
}

/// State of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberPicture {
    /// The node on which it ran, if it ever did.
    pub node: Option<NodeId>,
    /// Id of the member.
    pub member: MemberId,
    /// Its role in the relevant configuration.
    pub standing: Standing,
    /// True if it was running; none if unknown.
    pub is_up: Option<bool>,
    /// Term of its last durable vote.
    pub term: Option<Term>,
    /// The term that it led, if it led one.
    pub leads: Option<Term>,
    /// The last entry on its disk.
    pub durable_last: Option<LogIndex>,
    /// First digits of the hash chain up to that entry.
    pub durable_chain: Option<String>,
    /// The affected entry on its disk.
    pub holds: Holding,
    /// Term of the entry that it held at that index.
    pub at_entry: Option<Term>,
    /// Last entry of its durable snapshot.
    pub snapshot: Option<LogIndex>,
    /// The last entry that it knew to be committed, in this incarnation.
    pub committed: Option<LogIndex>,
    /// The last entry that it had applied, in this incarnation.
    pub applied: Option<LogIndex>,
    /// Source of the data about its disk.
    pub basis: Basis,
    /// Remarks, for display.
    pub note: String,
}

/// Role of a member in a configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Standing {
    /// A voter.
    Voter,
    /// A voter that loses its vote at the end of the current change.
    LeavingVoter,
    /// A learner.
    Learner,
    /// Not a member.
    Stranger,
    /// Unknown.
    #[default]
    Unknown,
}

impl Standing {
    /// Returns the name for display.
    pub fn title(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::LeavingVoter => "voter, leaving",
            Self::Learner => "learner",
            Self::Stranger => "not a member",
            Self::Unknown => "unknown",
        }
    }
}

/// State of an entry on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Holding {
    /// The entry is in the log.
    Log,
    /// The entry is covered by a snapshot.
    Snapshot,
    /// Another entry is in its place.
    Other,
    /// The entry is missing.
    No,
    /// Unknown, or there is no affected entry.
    #[default]
    Unknown,
}

impl Holding {
    /// Returns the name for display.
    pub fn title(self) -> &'static str {
        match self {
            Self::Log => "yes, in the log",
            Self::Snapshot => "yes, in a snapshot",
            Self::Other => "no, a different entry",
            Self::No => "no",
            Self::Unknown => "unknown",
        }
    }
}

/// Source of a statement about a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Basis {
    /// The durable bytes, read at that moment.
    DurableImage,
    /// Evidence of the node.
    #[default]
    Evidence,
}
