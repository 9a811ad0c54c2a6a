//! One real member whose peers are played by the test, on a disk whose log can be stalled.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{Entry, EntryPayload, LogId, Membership, Vote};
use openraft_rt_tokio::TokioRuntime;
use rand_chacha::ChaCha8Rng;
use serde::Serialize;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinHandle;
use tribunal_env::{AsyncRuntime as _, CallError, Disk, DiskFile, Env, Method, OpenMode, Stream, Transport, seeded};
use tribunal_history::{Evidence, MemberId};
use tribunal_store::consensus::{
    ENTRIES_KEPT, HandlerError, Member, Node, NodeSettings, Peer, PeerHandler, QUOTA_BYTES, Types, wire,
};
use tribunal_store::defect::Defects;
use tribunal_store::service::{Consensus as _, Context};
use tribunal_store::wal::{self, SnapshotStore};

use crate::support::{Handle, MemoryDisk, MemoryEnv, NoPeers, Still};

/// The term of all scripted entries.
pub(crate) const TERM: u64 = 5;

/// The peer that leads. It rejects pre-votes at once, as the leader of the candidate's current term.
pub(crate) const LEADER: u64 = 1;

/// The other peer. It grants pre-votes, a little later.
const VOTER: u64 = 2;

pub(crate) type Raft = Types<ScriptedEnv>;
pub(crate) type Call = JoinHandle<Result<Bytes, HandlerError>>;

/// A follower of [`LEADER`].
pub(crate) struct Follower {
    pub node: Node<ScriptedEnv>,
    env: ScriptedEnv,
}

/// The file of a snapshot.
pub(crate) struct SnapshotFile {
    id: u128,
    bytes: Bytes,
}

impl Follower {
    /// Starts a follower that has applied the entries up to 2, and whose timers are stopped.
    pub(crate) async fn start() -> Self {
        let follower = Self::start_with_timers().await;
        follower.node.stop_timers();
        follower
    }

    pub(crate) async fn start_with_timers() -> Self {
        let env = ScriptedEnv::default();
        let node = Node::start(env.clone(), settings()).await.expect("starts");
        settle().await;

        // The member has founded a cluster of its own, which the peers now take over.
        let voters = BTreeSet::from([node.id().0, LEADER, VOTER]);
        let members: BTreeMap<_, _> = voters.iter().map(|id| (*id, Member::default())).collect();
        let mut request = entries(2..=2, 2);
        request.prev_log_id = Some(log_id(1, 1));
        request.entries[0].payload = EntryPayload::Membership(Membership::new(vec![voters], members).expect("valid"));

        let follower = Self { node, env };
        succeed(follower.append(&request)).await;
        assert_eq!(follower.applied().await, 2);
        follower
    }

    pub(crate) fn call(&self, method: Method, request: &impl Serialize) -> Call {
        let handler = PeerHandler::new(self.node.clone());
        let body = encode(request);
        TokioRuntime::spawn(async move { handler.call(method, body).await })
    }

    pub(crate) fn append(&self, request: &AppendEntriesRequest<Raft>) -> Call {
        self.call(wire::APPEND, request)
    }

    /// Delivers a snapshot's file.
    pub(crate) async fn receive(&self, file: &SnapshotFile) {
        succeed(self.call("raft/snapshot-piece", &(file.id, 0_u64, &file.bytes))).await;
    }

    /// Requests the installation of a delivered snapshot.
    pub(crate) fn install(&self, term: u64, file: &SnapshotFile) -> Call {
        let request = (leader_vote(term), file.id, file.bytes.len() as u64);
        self.call("raft/snapshot-install", &request)
    }

    /// Stalls all syncs of the log until the guard is dropped.
    pub(crate) async fn stall_log(&self) -> RwLockWriteGuard<'_, ()> {
        self.env.log_stall.write().await
    }

    /// Returns the last applied index, once the member is idle.
    pub(crate) async fn applied(&self) -> u64 {
        settle().await;
        self.node.status().applied.0
    }
}

impl SnapshotFile {
    /// Returns the snapshot of a member that has applied the entries up to `last`.
    pub(crate) async fn up_to(last: u64) -> Self {
        let donor = Follower::start().await;
        succeed(donor.append(&entries(3..=last, last))).await;
        assert_eq!(donor.applied().await, last);
        donor.node.defragment(Context::default()).await.expect("saved");
        donor.node.stop().await;

        let snapshots = SnapshotStore::open(&MemoryEnv::on(donor.env.disk))
            .await
            .expect("opens");
        let stored = snapshots.current().expect("a snapshot");
        Self {
            id: stored.id(),
            bytes: stored.piece(0, 1 << 20).await.expect("readable"),
        }
    }
}

/// Returns an append of blank entries, with the leader's commit index.
pub(crate) fn entries(indices: RangeInclusive<u64>, commit: u64) -> AppendEntriesRequest<Raft> {
    let blank = |index| -> EntryOf<Raft> {
        Entry {
            log_id: log_id(TERM, index),
            payload: EntryPayload::Blank,
        }
    };
    AppendEntriesRequest {
        entries: indices.clone().map(blank).collect(),
        ..heartbeat(TERM, indices.start() - 1, commit)
    }
}

pub(crate) fn heartbeat(term: u64, matched: u64, commit: u64) -> AppendEntriesRequest<Raft> {
    AppendEntriesRequest {
        vote: leader_vote(term),
        prev_log_id: Some(log_id(TERM, matched)),
        entries: Vec::new(),
        leader_commit: Some(log_id(TERM, commit)),
    }
}

pub(crate) fn log_id(term: u64, index: u64) -> LogIdOf<Raft> {
    LogId::new(CommittedLeaderId { term }, index)
}

pub(crate) async fn succeed(call: Call) {
    call.await.expect("no panic").expect("a response");
}

/// Lets all tasks do what they can: virtual time passes only while they wait.
pub(crate) async fn settle() {
    TokioRuntime::sleep(Duration::from_millis(50)).await;
}

fn leader_vote(term: u64) -> VoteOf<Raft> {
    Vote::new_committed(term, LEADER)
}

fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_vec(message).expect("serializes").into()
}

fn settings() -> NodeSettings {
    let own = Peer {
        name: "n1".to_owned(),
        peer_urls: vec!["http://n1".to_owned()],
    };
    NodeSettings {
        name: own.name.clone(),
        peers: vec![own],
        token: "t".to_owned(),
        client_urls: Vec::new(),
        // openraft's timer then fires every millisecond.
        heartbeat: Duration::from_millis(5),
        election: Duration::from_secs(100),
        joining: None,
        snapshot_count: 1_000,
        entries_kept: ENTRIES_KEPT,
        quota_bytes: QUOTA_BYTES,
        wal: wal::Settings {
            segment_bytes: 1 << 16,
            ..wal::Settings::default()
        },
        forces_new_cluster: false,
        defects: Defects::new(),
    }
}

#[derive(Clone, Default)]
pub(crate) struct ScriptedEnv {
    disk: MemoryDisk,
    log_stall: Arc<RwLock<()>>,
}

impl Env for ScriptedEnv {
    type Runtime = TokioRuntime;
    type Disk = Self;
    type Transport = Self;
    type Clock = Still;

    fn disk(&self) -> &Self {
        self
    }

    fn transport(&self) -> &Self {
        self
    }

    fn clock(&self) -> &Still {
        &Still
    }

    fn rng(&self, stream: Stream) -> ChaCha8Rng {
        seeded(1, 0, stream)
    }

    fn buggify(&self, _point: &'static str) -> bool {
        false
    }

    fn record(&self, _evidence: Evidence) {}

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn settle(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Transport for ScriptedEnv {
    type Stream = NoPeers;

    async fn call(&self, to: MemberId, method: Method, body: Bytes, within: Duration) -> Result<Bytes, CallError> {
        if method != wire::PRE_VOTE {
            return NoPeers.call(to, method, body, within).await;
        }

        let is_granted = to.0 == VOTER;
        if is_granted {
            TokioRuntime::sleep(Duration::from_millis(5)).await;
        }
        let request: VoteRequest<Raft> = postcard::from_bytes(&body).expect("a request");
        let vote = leader_vote(request.vote.leader_id.term - 1);
        Ok(encode(&VoteResponse::<Raft>::new(
            vote,
            request.last_log_id,
            is_granted,
        )))
    }

    async fn stream(&self, to: MemberId, method: Method) -> Result<NoPeers, CallError> {
        NoPeers.stream(to, method).await
    }
}

impl Disk for ScriptedEnv {
    type File = StallingFile;

    async fn open(&self, path: &str, mode: OpenMode) -> io::Result<StallingFile> {
        Ok(StallingFile {
            file: self.disk.open(path, mode).await?,
            stall: path.starts_with(wal::FOLDER).then(|| Arc::clone(&self.log_stall)),
        })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to).await
    }

    async fn remove(&self, path: &str) -> io::Result<()> {
        self.disk.remove(path).await
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        self.disk.create_dir(path).await
    }

    async fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.disk.list(directory).await
    }

    async fn sync_dir(&self, directory: &str) -> io::Result<()> {
        self.disk.sync_dir(directory).await
    }
}

pub(crate) struct StallingFile {
    file: Handle,
    stall: Option<Arc<RwLock<()>>>,
}

impl DiskFile for StallingFile {
    async fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.file.read_at(offset, length).await
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.file.write_at(offset, bytes).await
    }

    async fn sync_data(&self) -> io::Result<()> {
        if let Some(stall) = &self.stall {
            drop(stall.read().await);
        }
        self.file.sync_data().await
    }

    async fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length).await
    }

    async fn len(&self) -> io::Result<u64> {
        self.file.len().await
    }
}
