//! Carries a leader's entries and snapshots to one member, at the [pace](super::pace) of the link.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft_rt::AsyncRuntime as _;
use serde::de::DeserializeOwned;
use tribunal_env::{CallError, Clock as _, Env, Method};
use tribunal_history::MemberId;
use xxhash_rust::xxh3::xxh3_128;

use super::boundary::ClusterBoundary;
use super::handler::unknown_method_message;
use super::hedge::send_hedged;
use super::pace::{LinkPacer, timeout_min};
use super::silence::LeaderSilence;
use crate::consensus::types::Vote;
use crate::consensus::wire::{self, AppendPiece, AppendPieceResponse, InstallRequest, InstallResponse, SnapshotChunk};
use crate::wal::WalError;
use crate::wal::snapshot::StoredSnapshot;

/// Consecutive timeouts after which a transfer is interrupted. openraft cannot purge the entries that it is sending.
const TIMEOUTS_MAX: u32 = 4;

/// Number of times that a receiver may lose its pieces during one transfer.
const RESTARTS_MAX: u32 = 3;

/// Consecutive timeouts from which they are logged, each time that their number has doubled.
const TIMEOUTS_LOGGED: u32 = 2;

/// Bytes of a whole message that get the timeout of one piece: 3.5 Mbit/s with the default heartbeat interval.
const WHOLE_BYTES_PER_TIMEOUT: usize = 512 << 10;

/// Bytes of a snapshot that the receiver can install in a second: syncing and decoding, on a slow disk.
const INSTALL_BYTES_PER_SECOND: u64 = 10 << 20;

/// Heartbeats that the receiver is given on top of that, for several slow syncs.
const INSTALL_HEARTBEATS: u32 = 40;

/// The calls of one of openraft's tasks to one member.
pub(super) struct Channel<E: Env> {
    env: E,
    boundary: Arc<ClusterBoundary<E>>,
    target: MemberId,
    heartbeat: Duration,
    election: Duration,
    silence: Arc<LeaderSilence<E>>,
    pace: LinkPacer,
    /// Number of consecutive timeouts.
    timeouts: u32,
    /// `Some` if the member runs a version without pieces of appends: the factor for the timeout of a whole one.
    whole_timeout_factor: Option<u32>,
    /// Number of consecutive snapshot transfers that began and then failed.
    interrupted_snapshots: u32,
}

/// The reason why a snapshot was not delivered.
pub(super) enum SnapshotError {
    Call(CallError),
    /// The sender cannot read its own file.
    Read(WalError),
}

impl From<CallError> for SnapshotError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl<E: Env> Channel<E> {
    pub(crate) fn new(
        env: E,
        boundary: Arc<ClusterBoundary<E>>,
        target: MemberId,
        heartbeat: Duration,
        election: Duration,
        silence: Arc<LeaderSilence<E>>,
    ) -> Self {
        Self {
            env,
            boundary,
            target,
            heartbeat,
            election,
            silence,
            pace: LinkPacer::new(heartbeat, election),
            timeouts: 0,
            whole_timeout_factor: None,
            interrupted_snapshots: 0,
        }
    }

    /// Sends a heartbeat. It is repeated while its response is pending and `is_leader` holds, so that a slow member
    /// does not start an election. A response after the election timeout would no longer extend the leader's lease.
    pub(crate) async fn send_heartbeat(
        &mut self,
        body: Bytes,
        is_leader: impl Fn() -> bool + Send + Sync,
    ) -> Result<Bytes, CallError> {
        if self.is_silent() {
            Box::pin(self.ping()).await;
            return Err(silence_error());
        }

        let began = self.now();
        let send = || {
            self.boundary
                .call(self.target, wire::APPEND, body.clone(), self.election)
        };

        let is_wanted = || is_leader() && !self.is_silent();
        let response = send_hedged::<E::Runtime, _>(self.heartbeat, is_wanted, send).await;
        self.track_timeouts("heartbeat", body.len(), began, self.election, &response);
        response
    }

    /// Finds out whether the member is reachable, with a call that its consensus does not see.
    async fn ping(&self) {
        let send = || {
            self.boundary
                .call(self.target, wire::LOG_END, wire::encode(&()), self.election)
        };

        let response = send_hedged::<E::Runtime, _>(self.heartbeat, || self.is_silent(), send).await;
        if response.is_ok() {
            self.silence.note_reachable(self.target);
        }
    }

    /// Sends entries, in pieces if the link needs that.
    pub(crate) async fn append(&mut self, body: Bytes) -> Result<Bytes, CallError> {
        while body.len() <= self.piece_bytes() {
            match self.paced_call(wire::APPEND, body.len(), body.clone()).await {
                Err(_) if self.is_worth_repeating() => {}
                response => return response,
            }
        }
        if self.whole_timeout_factor.is_none() {
            match Box::pin(self.append_in_pieces(&body)).await {
                Err(CallError::Refused(why)) if why == unknown_method_message(wire::APPEND_PIECE) => {}
                response => return response,
            }
        }
        Box::pin(self.append_whole(body)).await
    }

    /// Planted defect `fixed-append-deadline`: sends entries in one call, whose timeout ignores their size.
    pub(crate) async fn append_with_fixed_deadline(&mut self, body: Bytes) -> Result<Bytes, CallError> {
        self.call(wire::APPEND, body, timeout_min(self.heartbeat)).await
    }

    async fn append_in_pieces(&mut self, body: &Bytes) -> Result<Bytes, CallError> {
        let content = xxh3_128(body);
        let mut cursor = TransferCursor::new(body.len() as u64);
        loop {
            let start = cursor.offset as usize;
            let piece = AppendPiece {
                content,
                length: cursor.length,
                offset: cursor.offset,
                bytes: body.slice(start..body.len().min(start + self.piece_bytes())),
            };
            let encoded = wire::encode(&piece);
            match self.send_piece(wire::APPEND_PIECE, piece.bytes.len(), encoded).await? {
                Some(AppendPieceResponse::Executed(response)) => return Ok(response),
                Some(AppendPieceResponse::Received(offset)) => cursor.move_to(offset)?,
                None => {}
            }
        }
    }

    /// Sends a large message to an earlier version. Nothing shows its progress, so each timeout doubles the next one.
    async fn append_whole(&mut self, body: Bytes) -> Result<Bytes, CallError> {
        let factor = self.whole_timeout_factor.unwrap_or(1);
        let units = u32::try_from(body.len().div_ceil(WHOLE_BYTES_PER_TIMEOUT)).unwrap_or(u32::MAX);
        let within = self
            .pace
            .timeout(body.len())
            .saturating_mul(units.saturating_mul(factor));

        let response = self.call(wire::APPEND, body, within).await;
        self.whole_timeout_factor = match response {
            Ok(_) => Some(factor),
            Err(CallError::TimedOut(_)) => Some(factor.saturating_mul(2)),
            // The member may be restarting with a newer version.
            Err(CallError::Refused(_)) => None,
        };
        response
    }

    /// Sends a snapshot piece by piece, and asks the receiver to install it. An interrupted transfer resumes where it
    /// stopped, because the receiver says where the next piece begins. Returns the receiver's vote.
    pub(crate) async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: &StoredSnapshot<E>,
    ) -> Result<Vote, SnapshotError> {
        // A receiver with a full disk fails every time, so the attempts become rarer.
        if self.interrupted_snapshots > 1 {
            E::Runtime::sleep(self.heartbeat * (1 << self.interrupted_snapshots.min(7))).await;
        }

        let began = self.now();
        let mut cursor = TransferCursor::new(snapshot.length());
        let result = self.transfer_snapshot(vote, snapshot, &mut cursor).await;
        match &result {
            Ok(_) => {
                self.interrupted_snapshots = 0;
                let took_ms = self.now().saturating_sub(began).as_millis() as u64;
                tracing::info!(to = %self.target, took_ms, "sent a snapshot");
            }
            Err(SnapshotError::Call(error)) if cursor.offset > 0 => {
                self.interrupted_snapshots += u32::from(self.timeouts == 0 && !self.is_silent());
                tracing::warn!(to = %self.target, %error, "a snapshot transfer was interrupted");
            }
            Err(_) => {}
        }
        result
    }

    async fn transfer_snapshot(
        &mut self,
        vote: Vote,
        snapshot: &StoredSnapshot<E>,
        cursor: &mut TransferCursor,
    ) -> Result<Vote, SnapshotError> {
        let content = snapshot.id();
        let length = snapshot.length();
        while cursor.offset < length {
            let offset = cursor.offset;
            let bytes = snapshot.piece(offset, self.piece_bytes()).await;
            let bytes = bytes.map_err(SnapshotError::Read)?;
            let piece = SnapshotChunk { content, offset, bytes };

            let encoded = wire::encode(&piece);
            if let Some(received) = self.send_piece(wire::PIECE, piece.bytes.len(), encoded).await? {
                // Logged only once the member responds, because an unreachable one is tried again every heartbeat.
                if offset == 0 {
                    tracing::info!(to = %self.target, bytes = length, "sending a snapshot");
                }
                cursor.move_to(received)?;
            }
        }

        // A repeated request waits for the installation that the first one began, so it may take any time.
        let request = wire::encode(&InstallRequest {
            vote: vote.into(),
            content,
            length,
        });
        let install_ms = length.saturating_mul(1000) / INSTALL_BYTES_PER_SECOND;
        let within = self.heartbeat * INSTALL_HEARTBEATS + Duration::from_millis(install_ms);
        let response = loop {
            match self.call(wire::INSTALL, request.clone(), within).await {
                Err(_) if self.timeouts > 0 => {}
                response => break response?,
            }
        };
        match decode(wire::INSTALL, &response)? {
            InstallResponse::Answered(vote) => Ok(vote.into()),
            InstallResponse::Missing => Err(CallError::Refused("it lost pieces of the snapshot".to_owned()).into()),
        }
    }

    /// Sends a piece of `bytes`. Returns `None` if it timed out and is worth repeating.
    async fn send_piece<A: DeserializeOwned>(
        &mut self,
        method: Method,
        bytes: usize,
        body: Bytes,
    ) -> Result<Option<A>, CallError> {
        match self.paced_call(method, bytes, body).await {
            Ok(response) => decode(method, &response).map(Some),
            Err(_) if self.is_worth_repeating() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns true if the last call timed out, but may only have needed a longer timeout. If openraft saw that error, it
    /// could purge the entries that a slow member lacks, and that member would then need a whole snapshot.
    fn is_worth_repeating(&self) -> bool {
        !self.timeouts.is_multiple_of(TIMEOUTS_MAX)
    }

    /// Makes a call with a payload of `bytes`, and adapts the pace to its outcome.
    async fn paced_call(&mut self, method: Method, bytes: usize, body: Bytes) -> Result<Bytes, CallError> {
        let began = self.now();
        let response = self.call(method, body, self.pace.timeout(bytes)).await;

        let now = self.now();
        if response.is_ok() {
            self.pace.record_response(bytes, now.saturating_sub(began), now);
        } else if self.timeouts > 0 {
            self.pace.record_timeout(bytes);
        }
        response
    }

    async fn call(&mut self, method: Method, body: Bytes, within: Duration) -> Result<Bytes, CallError> {
        if self.is_silent() {
            // Otherwise the callers would take this for another timeout, and repeat the call without a pause.
            self.timeouts = 0;
            return Err(silence_error());
        }

        let began = self.now();
        let bytes = body.len();
        let response = self.boundary.call(self.target, method, body, within).await;
        self.track_timeouts(method, bytes, began, within, &response);
        response
    }

    /// Counts consecutive timeouts, and logs them.
    fn track_timeouts(
        &mut self,
        call: &str,
        bytes: usize,
        began: Duration,
        within: Duration,
        response: &Result<Bytes, CallError>,
    ) {
        match response {
            // A broken connection or a failed handler gives the same error, but sooner.
            Err(CallError::TimedOut(cause)) if self.now().saturating_sub(began) >= within / 2 => {
                self.timeouts = self.timeouts.saturating_add(1);
                if self.timeouts >= TIMEOUTS_LOGGED && self.timeouts.is_power_of_two() {
                    tracing::warn!(
                        member = %self.target, call, bytes, count = self.timeouts, cause,
                        "calls to a peer time out; its link, disk or CPU is too slow, or it has stopped"
                    );
                }
            }
            _ => {
                if std::mem::take(&mut self.timeouts) >= TIMEOUTS_LOGGED && response.is_ok() {
                    tracing::info!(member = %self.target, call, "calls to a peer succeed again");
                }
            }
        }
    }

    fn is_silent(&self) -> bool {
        self.silence.is_silent(self.now())
    }

    fn piece_bytes(&mut self) -> usize {
        self.pace.piece_bytes(self.now())
    }

    fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }
}

/// The position of a transfer.
struct TransferCursor {
    offset: u64,
    length: u64,
    restarts: u32,
}

impl TransferCursor {
    fn new(length: u64) -> Self {
        Self {
            offset: 0,
            length,
            restarts: 0,
        }
    }

    /// Moves to the offset that the receiver requests. Fails if the transfer makes no progress.
    fn move_to(&mut self, offset: u64) -> Result<(), CallError> {
        self.restarts += u32::from(offset <= self.offset);
        if self.restarts > RESTARTS_MAX || offset > self.length {
            let why = format!("it requests byte {offset} after byte {}", self.offset);
            return Err(CallError::Refused(why));
        }
        self.offset = offset;
        Ok(())
    }
}

fn silence_error() -> CallError {
    CallError::Refused("this leader has no quorum, and waits for the others to elect a new one".to_owned())
}

fn decode<A: DeserializeOwned>(method: Method, response: &[u8]) -> Result<A, CallError> {
    wire::decode(method, response).map_err(|error| CallError::Refused(error.to_string()))
}
