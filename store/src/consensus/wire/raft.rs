//! Raft's messages. They have types of their own, so that a release of openraft cannot change their bytes.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
};
use serde::{Deserialize, Serialize};
use tribunal_env::Env;

use crate::consensus::types::{self, CommittedLeaderId, Member, Proposal, Types};

/// A leader's entries, or a heartbeat if there are none.
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) struct AppendRequest {
    vote: Vote,
    previous: Option<LogId>,
    entries: Vec<(LogId, Payload)>,
    commit: Option<LogId>,
}

/// The response to an [`AppendRequest`].
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) enum AppendResponse {
    /// The follower has synced all entries of the request.
    Success,
    /// The follower has synced the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    /// The follower knows a later term.
    HigherVote(Vote),
}

/// A request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) struct VoteRequest {
    vote: Vote,
    last: Option<LogId>,
    /// True if the leader of the previous term has told the candidate to stand.
    is_transfer: bool,
}

/// The response to a [`VoteRequest`].
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) struct VoteResponse {
    vote: Vote,
    pub is_granted: bool,
    last: Option<LogId>,
}

/// A leader's request that the member `to` stands for election once it has the entry `last`.
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) struct TransferRequest {
    from: Vote,
    to: u64,
    last: Option<LogId>,
}

/// The response to a [`TransferRequest`]. A rejection has the expected value, and then the actual one.
#[derive(Serialize, Deserialize)]
pub(in crate::consensus) struct TransferResponse(Result<(), TransferRejection>);

#[derive(Serialize, Deserialize)]
enum TransferRejection {
    VoteChanged(Vote, Vote),
    LogNotSynced(Option<LogId>, Option<LogId>),
}

/// A term, and the member that stands in it or leads it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::consensus) struct Vote {
    term: u64,
    /// No version sends `None`.
    #[serde(deserialize_with = "required")]
    member: Option<u64>,
    is_committed: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::consensus) struct LogId {
    term: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
enum Payload {
    Blank,
    Command(Proposal),
    /// The sets of voters, and all members.
    Membership(Vec<BTreeSet<u64>>, BTreeMap<u64, Member>),
}

/// A message that is well formed, but that no correct member sends.
#[derive(Debug, thiserror::Error)]
pub(in crate::consensus) enum InvalidMessage {
    #[error("a membership has a voter that is not a member")]
    UnknownVoter,
    #[error("a conflict is reported for the beginning of the log")]
    ConflictAtStart,
}

impl AppendRequest {
    pub(crate) fn new<E: Env>(request: AppendEntriesRequest<Types<E>>) -> Self {
        let entries = request.entries.into_iter().map(|entry| {
            let payload = match entry.payload {
                types::Payload::Blank => Payload::Blank,
                types::Payload::Normal(command) => Payload::Command(command),
                types::Payload::Membership(membership) => {
                    let members = membership.nodes().map(|(id, member)| (*id, member.clone()));
                    Payload::Membership(membership.get_joint_config().clone(), members.collect())
                }
            };
            (entry.log_id.into(), payload)
        });
        Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(LogId::from),
            entries: entries.collect(),
            commit: request.leader_commit.map(LogId::from),
        }
    }

    pub(crate) fn into_raft<E: Env>(self) -> Result<AppendEntriesRequest<Types<E>>, InvalidMessage> {
        let mut entries = Vec::with_capacity(self.entries.len());
        for (id, payload) in self.entries {
            let payload = match payload {
                Payload::Blank => types::Payload::Blank,
                Payload::Command(command) => types::Payload::Normal(command),
                Payload::Membership(voters, members) => {
                    let membership = types::Membership::new(voters, members);
                    types::Payload::Membership(membership.map_err(|_| InvalidMessage::UnknownVoter)?)
                }
            };
            entries.push(types::Entry {
                log_id: id.into(),
                payload,
            });
        }
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.previous.map(Into::into),
            entries,
            leader_commit: self.commit.map(Into::into),
        })
    }
}

impl AppendResponse {
    /// Creates the response to a request that ends at `last`.
    pub(crate) fn new<E: Env>(result: AppendResult<Types<E>>, last: Option<types::LogId>) -> Self {
        match result {
            Ok(matched) if matched == last => Self::Success,
            Ok(matched) => Self::PartialSuccess(matched.map(LogId::from)),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }

    /// Returns the result of a request whose entries follow `previous`, and end at `last`.
    pub(crate) fn into_raft<E: Env>(
        self,
        previous: Option<types::LogId>,
        last: Option<types::LogId>,
    ) -> Result<AppendResult<Types<E>>, InvalidMessage> {
        Ok(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matched) => Ok(matched.map(Into::into)),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: previous.ok_or(InvalidMessage::ConflictAtStart)?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

impl VoteRequest {
    pub(crate) fn new<E: Env>(request: &openraft::raft::VoteRequest<Types<E>>) -> Self {
        Self {
            vote: request.vote.into(),
            last: request.last_log_id.map(LogId::from),
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the request as a voter sees it that follows `leader`.
    ///
    /// A transfer overrides only the lease of the leader that began it. That is the leader of the term before the
    /// candidate's, and a term has only one, so the message need not name it.
    pub(crate) fn into_raft<E: Env>(self, leader: u64) -> openraft::raft::VoteRequest<Types<E>> {
        let term = self.vote.term.checked_sub(1).filter(|_| self.is_transfer);
        openraft::raft::VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last.map(Into::into),
            leadership_transfer_from: term.map(|term| types::Vote::new_committed(term, leader)),
        }
    }
}

impl VoteResponse {
    pub(crate) fn new<E: Env>(response: &openraft::raft::VoteResponse<Types<E>>) -> Self {
        Self {
            vote: response.vote.into(),
            is_granted: response.vote_granted,
            last: response.last_log_id.map(LogId::from),
        }
    }

    pub(crate) fn into_raft<E: Env>(self) -> openraft::raft::VoteResponse<Types<E>> {
        openraft::raft::VoteResponse::new(types::Vote::from(self.vote), self.last.map(Into::into), self.is_granted)
    }
}

impl TransferRequest {
    pub(crate) fn new<E: Env>(request: &TransferLeaderRequest<Types<E>>) -> Self {
        Self {
            from: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(LogId::from),
        }
    }

    pub(crate) fn into_raft<E: Env>(self) -> TransferLeaderRequest<Types<E>> {
        TransferLeaderRequest::new(self.from.into(), self.to, self.last.map(Into::into))
    }
}

impl TransferResponse {
    pub(crate) fn new<E: Env>(response: TransferLeaderResponse<Types<E>>) -> Self {
        Self(response.map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRejection::VoteChanged(expected.into(), actual.into())
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRejection::LogNotSynced(expected.map(LogId::from), actual.map(LogId::from))
            }
        }))
    }

    pub(crate) fn into_raft<E: Env>(self) -> TransferLeaderResponse<Types<E>> {
        self.0.map_err(|rejection| match rejection {
            TransferRejection::VoteChanged(expected, actual) => TransferLeaderError::VoteChanged {
                expected: expected.into(),
                actual: actual.into(),
            },
            TransferRejection::LogNotSynced(expected, actual) => TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        })
    }
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            member: Some(vote.leader_id.voted_for),
            is_committed: vote.committed,
        }
    }
}

impl From<Vote> for types::Vote {
    fn from(vote: Vote) -> Self {
        Self {
            committed: vote.is_committed,
            ..Self::new(vote.term, vote.member.unwrap_or_default())
        }
    }
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        Self::new(CommittedLeaderId { term: id.term }, id.index)
    }
}

fn required<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let member = Option::deserialize(deserializer)?;
    member
        .map(Some)
        .ok_or_else(|| serde::de::Error::missing_field("member"))
}

#[cfg(test)]
mod tests {
    //! The expected bytes are those that openraft 0.10.0-alpha.37 gives its own types, which members have sent.

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::consensus::wire::{decode, encode};
    use crate::real::RealEnv;

    type Raft = Types<RealEnv>;

    const LEADER: u64 = 9;

    fn id(term: u64, index: u64) -> types::LogId {
        LogId { term, index }.into()
    }

    /// Checks the bytes of a message, and returns what they decode to.
    fn through<T: Serialize + DeserializeOwned>(message: T, bytes: &[u8]) -> T {
        assert_eq!(encode(&message), bytes);
        decode("test", bytes).expect("decodes")
    }

    #[test]
    fn append_request_keeps_its_bytes() {
        let member = Member {
            name: "a".into(),
            peer_urls: ["u".to_owned()].into(),
            stays_learner: false,
        };
        let membership = types::Membership::new(vec![[LEADER].into()], BTreeMap::from([(LEADER, member)]));
        let payloads = [
            types::Payload::Blank,
            types::Payload::Normal(Proposal::from_payload(&vec![Proposal::KIND, 7, 8].into()).expect("a command")),
            types::Payload::Membership(membership.expect("valid")),
        ];
        let entries = (3..).zip(payloads).map(|(index, payload)| types::Entry {
            log_id: id(5, index),
            payload,
        });
        let request = AppendEntriesRequest::<Raft> {
            vote: types::Vote::new_committed(5, LEADER),
            prev_log_id: Some(id(4, 2)),
            entries: entries.collect(),
            leader_commit: Some(id(4, 1)),
        };

        let bytes = [
            &[5, 1, 9, 1, 1, 4, 2, 3][..],
            &[5, 3, 0],
            &[5, 4, 1, 2, 7, 8],
            &[5, 5, 2, 1, 1, 9, 1, 9, 1, b'a', 1, 1, b'u', 0],
            &[1, 4, 1],
        ];
        let decoded = through(AppendRequest::new(request.clone()), &bytes.concat());
        let decoded = decoded.into_raft::<RealEnv>().expect("valid");
        assert_eq!(format!("{decoded:?}"), format!("{request:?}"));
    }

    #[test]
    fn append_responses_keep_their_bytes() {
        let previous = id(4, 2);
        let last = Some(id(5, 5));
        let cases: [(AppendResult<Raft>, &[u8]); 4] = [
            (Ok(last), &[0]),
            (Ok(Some(id(5, 3))), &[1, 1, 5, 3]),
            (
                Err(AppendError::Conflict {
                    log_id: previous,
                    hint: None,
                }),
                &[2],
            ),
            (Err(AppendError::HigherVote(types::Vote::new(6, 8))), &[3, 6, 1, 8, 0]),
        ];
        for (result, bytes) in cases {
            let decoded = through(AppendResponse::new(result.clone(), last), bytes);
            assert_eq!(decoded.into_raft(Some(previous), last).expect("valid"), result);
        }
    }

    #[test]
    fn votes_keep_their_bytes() {
        let vote = types::Vote::new(6, 8);
        for (from, flag) in [(None, 0), (Some(types::Vote::new_committed(5, LEADER)), 1)] {
            let request = openraft::raft::VoteRequest::<Raft> {
                vote,
                last_log_id: Some(id(5, 3)),
                leadership_transfer_from: from,
            };
            let decoded = through(VoteRequest::new(&request), &[6, 1, 8, 0, 1, 5, 3, flag]);
            assert_eq!(decoded.into_raft(LEADER), request);
        }

        let response = openraft::raft::VoteResponse::<Raft>::new(vote, Some(id(5, 3)), true);
        let decoded = through(VoteResponse::new(&response), &[6, 1, 8, 0, 1, 1, 5, 3]);
        assert_eq!(decoded.into_raft(), response);
    }

    #[test]
    fn transfers_keep_their_bytes() {
        let vote = types::Vote::new_committed(5, LEADER);
        let request = TransferLeaderRequest::<Raft>::new(vote, 8, Some(id(5, 3)));
        let decoded = through(TransferRequest::new(&request), &[5, 1, 9, 1, 8, 1, 5, 3]);
        assert_eq!(decoded.into_raft(), request);

        let changed = TransferLeaderError::VoteChanged {
            expected: vote,
            actual: types::Vote::new(6, 8),
        };
        let lags = TransferLeaderError::LogNotFlushed {
            expected: Some(id(5, 3)),
            actual: None,
        };
        let cases: [(TransferLeaderResponse<Raft>, &[u8]); 3] = [
            (Ok(()), &[0]),
            (Err(changed), &[1, 0, 5, 1, 9, 1, 6, 1, 8, 0]),
            (Err(lags), &[1, 1, 1, 5, 3, 0]),
        ];
        for (response, bytes) in cases {
            assert_eq!(
                through(TransferResponse::new(response.clone()), bytes).into_raft(),
                response
            );
        }
    }
}
