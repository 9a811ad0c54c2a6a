//! Types for openraft's configuration.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use openraft::vote::leader_id_std;
use openraft::{EntryPayload, OptionalSend, RaftTypeConfig};
use prost::Message as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tribunal_env::Env;
use tribunal_history::MemberId;
use tribunal_history::evidence::Configuration;
use tribunal_proto::peer;

use crate::wal::snapshot::StoredSnapshot;

/// openraft's type configuration for a node in the environment `E`. It has no values. The traits are implemented by
/// hand, since derives would require them of `E`.
pub struct Types<E>(PhantomData<fn() -> E>);

impl<E: Env> RaftTypeConfig for Types<E> {
    type D = Proposal;
    type R = Reply;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Member>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = E::Runtime;
    type Responder<T>
        = openraft::impls::ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// At most one leader per term, as in the Raft paper.
pub(super) type LeaderId = leader_id_std::LeaderId<u64, u64>;
pub(super) type CommittedLeaderId = leader_id_std::CommittedLeaderId<u64>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type LogId = openraft::LogId<CommittedLeaderId>;
pub(super) type Payload = EntryPayload<Proposal, Membership>;
pub(super) type Entry = openraft::Entry<CommittedLeaderId, Payload>;
pub(super) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;
pub(super) type Membership = openraft::Membership<u64, Member>;
pub(super) type Snapshot<E> = openraft::Snapshot<CommittedLeaderId, Membership, StoredSnapshot<E>>;

/// Converts a membership for evidence.
pub(super) fn membership_to_configuration(membership: &Membership) -> Configuration {
    let sorted = |ids: &mut dyn Iterator<Item = u64>| {
        let mut members: Vec<MemberId> = ids.map(MemberId).collect();
        members.sort_unstable();
        members
    };
    let voters = membership.get_joint_config().iter();
    Configuration {
        voters: voters.map(|set| sorted(&mut set.iter().copied())).collect(),
        learners: sorted(&mut membership.non_write_voter_ids()),
    }
}

/// A command in a log entry: encoded once, when it is proposed, and decoded when it is applied. It has the format of
/// the log on disk, so that a long command is not copied on its way there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal(Bytes);

impl Proposal {
    /// The first byte of a payload that holds a command.
    pub(super) const KIND: u8 = 1;

    /// Encodes a command.
    pub(crate) fn new(command: &peer::Command) -> Self {
        let mut payload = Vec::with_capacity(1 + command.encoded_len());
        payload.push(Self::KIND);
        command
            .encode(&mut payload)
            .unwrap_or_else(|error| panic!("a command encodes: {error}"));
        Self(payload.into())
    }

    /// Returns the proposal in an entry's payload, if it is one.
    pub(super) fn from_payload(payload: &Bytes) -> Option<Self> {
        (payload.first() == Some(&Self::KIND)).then(|| Self(payload.clone()))
    }

    /// The payload of the log entry: a byte for the kind, then the encoded command.
    pub(super) fn payload(&self) -> &Bytes {
        &self.0
    }

    /// Decodes the command; its long fields share the proposal's bytes.
    ///
    /// # Errors
    /// The bytes are not a command.
    pub(crate) fn command(&self) -> Result<peer::Command, prost::DecodeError> {
        peer::Command::decode(self.0.slice(1..))
    }

    /// Length of the encoded command in bytes.
    pub(super) fn command_bytes(&self) -> usize {
        self.0.len() - 1
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.command_bytes())
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0[1..])
    }
}

impl<'de> Deserialize<'de> for Proposal {
    /// Requires a deserializer that can lend bytes, as that of the members' messages can.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let command = <&[u8]>::deserialize(deserializer)?;
        let mut payload = Vec::with_capacity(1 + command.len());
        payload.push(Self::KIND);
        payload.extend_from_slice(command);
        Ok(Self(payload.into()))
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply(pub peer::CommandReply);

impl Serialize for Reply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Bytes::from(self.0.encode_to_vec()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Reply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        peer::CommandReply::decode(bytes).map(Self).map_err(D::Error::custom)
    }
}

/// A member in the log's membership. Its client URLs are not here: see `cluster::details`. Clones share
/// the strings, since openraft makes one for each response that names the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name, for a member of the initial cluster; other members report theirs.
    pub name: Arc<str>,
    /// URLs for other members.
    pub peer_urls: Arc<[String]>,
    /// For a learner: true if it waits to be promoted on request, and does not get a vote by itself.
    pub stays_learner: bool,
}

impl<E> fmt::Debug for Types<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}

impl<E> Clone for Types<E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<E> Copy for Types<E> {}

impl<E> Default for Types<E> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E> PartialEq for Types<E> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl<E> Eq for Types<E> {}

impl<E> PartialOrd for Types<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Types<E> {
    fn cmp(&self, _other: &Self) -> Ordering {
        Ordering::Equal
    }
}
