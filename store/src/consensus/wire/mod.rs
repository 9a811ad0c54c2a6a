//! Messages between members, encoded with postcard.
//!
//! Members of different versions work together during a rolling upgrade, so the bytes of a message never change. It can
//! only gain a trailer, which an earlier version ignores.

pub(super) mod raft;

use std::sync::LazyLock;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tribunal_env::Method;
use tribunal_history::MemberId;

use super::divergence::digests::StateDigest;
use super::types::Proposal;
use crate::service::{ChangedMembers, MemberChange, REQUEST_BYTES_CEILING};

/// Defines the methods, each with the name under which a restored cluster calls it.
macro_rules! methods {
    ($($(#[$doc:meta])* $visibility:vis $constant:ident = $name:literal;)*) => {
        $($(#[$doc])* $visibility const $constant: Method = $name;)*

        /// Returns the name under which the members of a restored cluster call a method.
        pub(crate) fn restored_method(method: Method) -> Method {
            match method {
                $($name => concat!("restored/", $name),)*
                _ => unreachable!("{method} is not a method between members"),
            }
        }
    };
}

/// The start of each name that [`restored_method`] returns.
pub(super) const RESTORED_PREFIX: &str = "restored/";

methods! {
    /// A leader's entries, or a heartbeat if there are none. The position of the preceding entry follows, and then
    /// whether the leader lacks a quorum.
    pub APPEND = "raft/append";
    pub(super) APPEND_PIECE = "raft/append-piece";
    /// A candidate's request for a vote.
    pub VOTE = "raft/vote";
    /// A candidate's pre-vote request. A summary of the voter's committed log follows the response.
    pub PRE_VOTE = "raft/prevote";
    pub(super) PIECE = "raft/snapshot-piece";
    pub(super) INSTALL = "raft/snapshot-install";
    pub(super) TRANSFER = "raft/transfer";
    pub(super) PROPOSE = "kv/propose";
    pub(crate) READ_INDEX = "kv/read-index";
    pub(super) LOG_END = "kv/log-end";
    pub(super) LEASE = "lease/ask";
    pub(super) MEET = "member/meet";
    pub(super) CHANGE = "member/change";
    pub(super) STANDING = "member/standing";
    pub(super) COMPARE = "member/compare";
    pub(super) NO_SPACE = "member/no-space";
    /// Introduces a member with its directory, and asks what the other one knows of it.
    pub INTRODUCE = "member/introduce";

    /// A request to join, from a node that is not a member yet or does not know which member it is. Any member answers.
    pub JOIN = "member/join";
}

/// Returns the calls that may be executed twice without harm, at once or much later: Raft's messages, which allow it by
/// design, pieces of snapshots, and questions. A forwarded command is not among them: executed twice, it is two commands.
pub fn may_arrive_twice() -> &'static [Method] {
    static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
        let methods = [
            APPEND,
            APPEND_PIECE,
            VOTE,
            PRE_VOTE,
            PIECE,
            INSTALL,
            READ_INDEX,
            MEET,
            INTRODUCE,
            COMPARE,
        ];
        [methods, methods.map(restored_method)].concat()
    });
    &METHODS
}

/// Maximum length of a message from another member. Entries are sent in messages of a megabyte, or one by one if they
/// are longer, and no client request creates an entry of more than the ceiling.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_CEILING + (2 << 20);

/// A piece of an [`APPEND`] message that is too large for one call.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendPiece {
    /// The hash of the whole message.
    pub content: u128,
    /// The length of the whole message.
    pub length: u64,
    /// The offset of the piece in the message.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
}

/// The response to an [`AppendPiece`].
#[derive(Serialize, Deserialize)]
pub(super) enum AppendPieceResponse {
    /// The message is incomplete, and the next piece begins at this offset.
    Received(u64),
    /// The message was executed, with this response.
    Executed(Bytes),
}

/// A command that a follower forwards.
#[derive(Serialize, Deserialize)]
pub(super) struct ForwardedCommand {
    /// The client's operation, for evidence.
    pub operation: u64,
    /// Time in milliseconds that the follower will wait.
    pub within_ms: u64,
    /// The command.
    pub command: Proposal,
}

/// The leader's response to a forwarded command.
#[derive(Serialize, Deserialize)]
pub(super) enum ProposeResponse {
    /// The command is committed and applied.
    Applied {
        /// The encoded reply.
        reply: Bytes,
        /// Term of its entry.
        term: u64,
        /// Index of its entry.
        index: u64,
    },
    /// The command was not appended and will not be: this member does not lead, or has no quorum.
    NotAppended,
    /// The command failed in another way, and may have been appended.
    Failed {
        /// The gRPC status code.
        code: u32,
        /// etcd's message.
        text: String,
    },
}

/// The leader's response to a request for a read index.
#[derive(Serialize, Deserialize)]
pub(super) enum ReadIndexResponse {
    /// Everything up to this index has to be applied before the read.
    At {
        /// The leader's term.
        term: u64,
        /// The index.
        index: u64,
    },
    /// This member does not lead, or has no quorum.
    NotLeader,
    /// This member is stopping.
    Stopped,
}

/// A piece of a snapshot file. The response is the number of bytes received so far, which is where the next piece
/// begins.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    /// The id of the whole file's content.
    pub content: u128,
    /// The offset of the piece in the file.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
}

/// A request to install the snapshot whose pieces were sent.
#[derive(Serialize, Deserialize)]
pub(super) struct InstallRequest {
    /// The leader's vote.
    pub vote: raft::Vote,
    /// The id of the content.
    pub content: u128,
    /// Length of the whole file in bytes.
    pub length: u64,
}

/// The response to [`InstallRequest`].
#[derive(Serialize, Deserialize)]
pub(super) enum InstallResponse {
    /// Consensus has handled the snapshot, and has this vote.
    Answered(raft::Vote),
    /// Pieces are missing, or the file is damaged: it has to be sent again.
    Missing,
}

/// The info that members exchange when they meet. Their [capability level](super::cluster::capability) follows, except
/// from versions without users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberDetails {
    /// The member's id.
    pub member: u64,
    /// The member's name.
    pub name: String,
    /// URLs for clients.
    pub client_urls: Vec<String>,
}

/// A change of the membership that a follower forwards. The number of its caller follows, except from earlier versions.
#[derive(Serialize, Deserialize)]
pub(super) struct ForwardedChange {
    /// Time in milliseconds that the follower will wait.
    pub within_ms: u64,
    /// The change.
    pub change: MemberChange,
}

/// The leader's response to a forwarded change. The index after its last applied entry follows, except from earlier
/// versions.
#[derive(Serialize, Deserialize)]
pub(super) enum ChangeResponse {
    /// The change is committed and applied.
    Changed(ChangedMembers),
    /// The change was not appended and will not be.
    NotAppended,
    /// The change failed in another way, and may have been appended.
    Failed {
        /// The gRPC status code.
        code: u32,
        /// etcd's message.
        text: String,
    },
}

/// A leader's request to compare another member's state with its own.
#[derive(Serialize, Deserialize)]
pub(super) struct CompareRequest {
    /// The leader's state after some of the entries, in order.
    pub digests: Vec<StateDigest>,
    /// True if this is the correct state: a member that differs stops.
    pub is_authoritative: bool,
    /// Members whose state is known to differ.
    pub corrupt: Vec<u64>,
}

/// The response to a member that asks whether it was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MemberStatus {
    /// The member was removed, permanently.
    Removed,
    /// The member was not removed, as far as this one knows.
    NotRemoved,
}

/// The directory IDs that follow [`MemberStatus::Removed`], except from an earlier version. A restored cluster has the
/// member IDs of the old one, so only these tell the caller whether the removal happened in its own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownDirectories {
    pub responder: u64,
    /// `None` if the responder has never met the caller.
    pub caller: Option<u64>,
}

/// A member's identity and the directory that it has. See `admission`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HandshakeRequest {
    /// The member's id.
    pub member: u64,
    /// The id of its directory.
    pub instance: u64,
    /// True if the member may already have made promises.
    pub has_begun: bool,
}

/// The response to [`HandshakeRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HandshakeResponse {
    /// The other member's directory as known here, which is remembered permanently.
    pub known: u64,
    /// The answering member's own introduction.
    pub own: HandshakeRequest,
    /// True if the answering member's log holds more than the founding of the cluster.
    pub has_data: bool,
    /// The index of the last known membership entry plus one, and the members in it.
    pub members: (u64, Vec<u64>),
    /// The answering member's term if it leads, and the last entry that the other one has acknowledged to it.
    pub acknowledged: Option<(u64, u64)>,
    /// Those of `members` that have no vote. They follow the message, and an earlier version names none.
    #[serde(skip)]
    pub learners: Vec<u64>,
}

/// The response to a [`JOIN`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinResponse {
    /// The cluster's id.
    pub cluster: u64,
    /// The member with the given peer URLs, if there is one yet.
    pub member: Option<u64>,
}

/// Encodes a [`JOIN`] request for the member with these peer URLs.
pub(crate) fn ask_to_join(peer_urls: &[String]) -> Bytes {
    encode(&peer_urls)
}

/// Decodes the response to a [`JOIN`] request.
///
/// # Errors
/// The response is malformed; the error says how.
pub(crate) fn decode_join_response(bytes: &[u8]) -> Result<JoinResponse, String> {
    decode(JOIN, bytes).map_err(|error| error.to_string())
}

/// Decodes the members and their URLs, which follow the response to a [`JOIN`] request; empty if an earlier version
/// answered.
pub(crate) fn read_neighbours(bytes: &[u8]) -> Vec<(MemberId, Vec<String>)> {
    let neighbours = postcard::take_from_bytes::<JoinResponse>(bytes)
        .and_then(|(_, rest)| postcard::from_bytes::<Vec<(u64, Vec<String>)>>(rest));
    let neighbours = neighbours.unwrap_or_default().into_iter();
    neighbours.map(|(member, urls)| (MemberId(member), urls)).collect()
}

/// Encodes a message into a buffer of the right size: a growing buffer would copy long values again and again.
pub(super) fn encode(message: &impl Serialize) -> Bytes {
    postcard::serialized_size(message)
        .and_then(|size| postcard::serialize_with_flavor(message, Vec::with_capacity(size)))
        .unwrap_or_else(|error| panic!("a message serializes: {error}"))
        .into()
}

/// Encodes a value, followed by a message that is encoded already.
pub(super) fn prepend(value: &impl Serialize, message: &[u8]) -> Bytes {
    [&encode(value)[..], message].concat().into()
}

/// Undoes [`prepend`].
pub(super) fn split_first<T: DeserializeOwned>(method: &str, bytes: &Bytes) -> Result<(T, Bytes), MalformedMessage> {
    let (value, message) = postcard::take_from_bytes(bytes).map_err(|error| MalformedMessage {
        method: method.to_owned(),
        error,
    })?;
    Ok((value, bytes.slice_ref(message)))
}

type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, !>;

/// A message from another member that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("a malformed message for {method}: {error}")]
pub(super) struct MalformedMessage {
    method: String,
    error: DecodeError,
}

/// Decodes a message and the value that follows it, which is the default if an earlier version sent none.
pub(super) fn decode_with_trailer<T: DeserializeOwned, M: DeserializeOwned + Default>(
    method: &str,
    bytes: &[u8],
) -> Result<(T, M), MalformedMessage> {
    decode_with_trailers(method, bytes).map(|(message, trailer, ())| (message, trailer))
}

/// Like [`decode_with_trailer`], for a message that has been extended twice.
pub(super) fn decode_with_trailers<
    T: DeserializeOwned,
    M: DeserializeOwned + Default,
    N: DeserializeOwned + Default,
>(
    method: &str,
    bytes: &[u8],
) -> Result<(T, M, N), MalformedMessage> {
    let decoded = postcard::take_from_bytes(bytes)
        .and_then(|(message, mut rest)| Ok((message, take_trailer(&mut rest)?, take_trailer(&mut rest)?)));
    decoded.map_err(|error| MalformedMessage {
        method: method.to_owned(),
        error,
    })
}

/// Takes the next value from `rest`, or returns the default if an earlier version wrote none.
pub(super) fn take_trailer<T: DeserializeOwned + Default>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    if rest.is_empty() {
        return Ok(T::default());
    }
    let (value, after) = postcard::take_from_bytes(rest)?;
    *rest = after;
    Ok(value)
}

/// Decodes a message; an error names the method.
pub(super) fn decode<T: DeserializeOwned>(method: &str, bytes: &[u8]) -> Result<T, MalformedMessage> {
    postcard::from_bytes(bytes).map_err(|error| MalformedMessage {
        method: method.to_owned(),
        error,
    })
}
