//! A member: openraft with the store around it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join3;
use futures_util::lock::Mutex as AsyncMutex;
use openraft::Raft;
use openraft::errors::{InitializeError, RaftError};
use openraft_rt::{AsyncRuntime, WatchReceiver as _};
use rand_chacha::rand_core::Rng as _;
use tribunal_env::{Clock as _, Env, Purpose, Stream, Transport as _};
use tribunal_history::{Evidence, LogIndex, MemberId, NodeId, Revision, Term};
use tribunal_proto::peer;

use super::cluster::admission::{AdmissionGate, handshake_with_all, missing_acknowledged_entry};
use super::cluster::capability;
use super::cluster::force_new::force_new_cluster;
use super::cluster::identity::{Identity, Peer, member_id};
use super::cluster::replaced::{cluster_recreated_message, prevailing_member};
use super::contact::LeaderContact;
use super::divergence::log_digest::DivergedPeers;
use super::peer::assembly::MessageAssembler;
use super::peer::boundary::ClusterBoundary;
use super::peer::network::Network;
use super::peer::silence::LeaderSilence;
use super::raft_config::raft_config;
use super::requests::lease::{LeaseDeadlines, LeaseQuery};
use super::requests::limits::PendingWrites;
use super::requests::quota::AlarmSlot;
use super::requests::read::PendingReads;
use super::server_changes::{self, ServerChanges};
use super::settings::{NodeSettings, StartError};
use super::storage::log::LogStore;
use super::storage::machine::Machine;
use super::storage::opening::OpenedStorage;
use super::storage::space::LogLimits;
use super::types::{Member, Types};
use super::wire::{HandshakeRequest, JoinResponse, MemberDetails};
use crate::bolt::Pages;
use crate::defect::Defect;
use crate::folder::{DirectoryFault, Folder, OpenError};
use crate::kv::{Kv, Record};
use crate::metrics::Metrics;
use crate::service::{
    ApiError, Applied, Barrier, ChangedMembers, Consensus, Context, MemberChange, MemberInfo, MemberState, NodeStatus,
    RequestLimits, SnapshotFile,
};
use crate::wal::snapshot::{ContentId, SnapshotReceiver};
use crate::wal::{SnapshotStore, WalError};

/// Time for a request, besides two election timeouts, before the server gives up; as in etcd.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// The message of a removed member when it stops; see [`Node::failed`].
pub const REMOVED: &str = "the member has been removed from the cluster for ever; its data are of no use any more";

/// A running member; clones are handles to it.
pub struct Node<E: Env> {
    pub(super) inner: Arc<NodeState<E>>,
}

pub(super) struct NodeState<E: Env> {
    pub(super) env: E,
    pub(super) own: MemberId,
    cluster: u64,
    pub(super) raft: Raft<Types<E>, Machine<E>>,
    pub(super) server_changes: ServerChanges<E>,
    pub(super) log: LogStore<E>,
    pub(super) machine: Machine<E>,
    pub(super) reads: Arc<PendingReads>,
    pub(super) contact: Arc<LeaderContact<E>>,
    pub(super) silence: Arc<LeaderSilence<E>>,
    /// True once a read barrier has succeeded since the start.
    pub(super) has_caught_up: AtomicBool,
    is_stopping: AtomicBool,
    pub(super) waiting: PendingWrites,
    pub(super) settings: Arc<NodeSettings>,
    pub(super) limits: RequestLimits,
    /// The capability level that this member reports.
    pub(super) capability: u32,
    /// The info that other members sent about themselves, and their capability levels.
    pub(super) known_details: Mutex<BTreeMap<u64, (MemberDetails, u32)>>,
    /// For the defect `ack-before-quorum`: the last entry that was acknowledged before a quorum had it.
    acknowledged: Mutex<(Term, LogIndex)>,
    /// For the defect `leader-restore`: the term that this member led before its restart.
    resumed_term: Option<Term>,
    /// The snapshot that is being received, and the id of its content.
    pub(super) incoming: AsyncMutex<Option<(ContentId, SnapshotReceiver<E>)>>,
    pub(super) assembly: MessageAssembler,
    /// `None` with a planted defect: the member does not check its directory.
    pub(super) folder: Option<Arc<Folder<E>>>,
    boundary: Arc<ClusterBoundary<E>>,
    pub(super) gate: AdmissionGate<E>,
    /// Held while the member asks whether a majority confirms its directory.
    pub(super) majority_count: AsyncMutex<()>,
    /// Members whose committed log contradicts this one's.
    pub(super) diverged: DivergedPeers,
    /// Members whose state is known to differ from the others'.
    pub(super) corrupt: Mutex<BTreeSet<u64>>,
    pub(super) deadlines: LeaseDeadlines,
    pub(super) space_alarm: AlarmSlot,
    pub(super) metrics: Metrics,
    /// Evidence of the start, recorded once the member takes part.
    boot: Evidence,
}

impl<E: Env> Node<E> {
    /// Recovers from disk, starts consensus, and founds the cluster if the disk is empty.
    ///
    /// All members of a new cluster found it with the same membership, which gives each the same first entry (openraft,
    /// `Raft::initialize`). A member whose disk holds a vote or an entry never founds a cluster again.
    pub async fn start(env: E, settings: NodeSettings) -> Result<Self, StartError> {
        let limits = RequestLimits::default();
        Self::start_with_capability(env, settings, limits, capability::ALARMS.level).await
    }

    /// Like [`Node::start`], for a member whose transport can carry the largest requests that `limits` may allow.
    pub(crate) async fn start_with_limits(
        env: E,
        settings: NodeSettings,
        limits: RequestLimits,
    ) -> Result<Self, StartError> {
        Self::start_with_capability(env, settings, limits, capability::LARGE_ENTRIES.level).await
    }

    async fn start_with_capability(
        env: E,
        settings: NodeSettings,
        limits: RequestLimits,
        capability: u32,
    ) -> Result<Self, StartError> {
        let index = settings.peers.iter().position(|peer| peer.name == settings.name);
        let Some(index) = index else {
            let names: Vec<_> = settings.peers.iter().map(|peer| peer.name.as_str()).collect();
            return Err(StartError::NotAMember {
                name: settings.name,
                known: names.join(", "),
            });
        };
        let identity = settings
            .joining
            .unwrap_or_else(|| Identity::of_founder(&settings.peers, index, &settings.token));
        let own = identity.member;
        let config = Arc::new(raft_config(&settings)?);

        let settings = Arc::new(settings);
        let start_error = |error: OpenError| settings.start_error(own, error);
        if let Some((_, owner)) = settings
            .initial_members()
            .find(|(id, peer)| *id == own && peer.name != settings.name)
        {
            return Err(start_error(DirectoryFault::foreign(&owner.name, &settings.name).into()));
        }
        let opened = OpenedStorage::open(&env, &settings, identity)
            .await
            .map_err(start_error)?;
        let OpenedStorage {
            mut folder,
            wal,
            snapshots,
            image,
            is_new,
            next,
        } = opened;
        let found = image.state();
        let mut log = LogStore::new(env.clone(), wal, image)
            .map_err(|error| start_error(error.into()))?
            .with_defects(&settings.defects);
        let machine = Machine::new(env.clone(), log.clone(), snapshots)
            .with_limits(LogLimits::new(settings.wal.segment_bytes))
            .with_defects(&settings.defects);
        if settings.forces_new_cluster {
            if is_new {
                return Err(StartError::NothingToForce);
            }
            let initial_member = initial_member(&settings.peers[index]);
            let alone = force_new_cluster(&mut log, &machine, own, initial_member).await;
            alone.map_err(|error| WalError::io("write", "the new membership", &error))?;
        }
        settings.register_initial_peers(&env);
        let members = log.membership().or(machine.snapshot_membership()?);
        let mut others = Vec::new();
        for (id, member) in members
            .iter()
            .flat_map(|known| known.nodes())
            .filter(|(id, _)| **id != own.0)
        {
            env.transport().learn(MemberId(*id), &member.peer_urls);
            others.push(*id);
        }
        if let Some(folder) = &mut folder {
            let note = log.wal().start_note();
            let settled = folder.settle(&settings.name, is_new, &others, note).await;
            settled.map_err(start_error)?;
        }
        let folder = folder.map(Arc::new);
        let checks_cluster = !settings.defects.contains(&Defect::OldClusterObeyed);
        let boundary = ClusterBoundary::new(env.clone(), own, folder.clone().filter(|_| checks_cluster));
        let boundary = Arc::new(boundary);
        if let Some(folder) = folder.as_ref().filter(|_| !is_new && settings.detects_log_loss()) {
            let introduction = HandshakeRequest {
                member: own.0,
                instance: folder.instance(),
                has_begun: true,
            };
            let answers = handshake_with_all(&boundary, &others, introduction, settings.election / 4).await;

            // A directory from before a restore may also have a shorter log, but it is no older copy.
            let voters = members.iter().flat_map(|known| known.voter_ids()).collect();
            if let Some(other) = prevailing_member(folder, own.0, &voters, &answers).await {
                let why = cluster_recreated_message(other);
                let remedy = settings.divergence_advice(own);
                return Err(StartError::Folder { why, remedy });
            }
            if let Some(why) =
                missing_acknowledged_entry(found.vote.map(|vote| vote.term).unwrap_or_default(), next, &answers)
            {
                let remedy = settings.unusable_data_advice(Some(own));
                return Err(StartError::Folder { why, remedy });
            }
        }
        let boot = Evidence::Boot {
            node: node_id(&settings.name, index),
            member: own,
            vote: found.vote,
            last: found.last,
            purged: found.purged,
        };
        if !is_new {
            env.record(boot.clone());
            log.record_configurations();
        }
        let led = found.vote.filter(|vote| vote.committed && vote.voted_for == own);
        let resumed = led.filter(|_| settings.defects.contains(&Defect::LeaderRestore));
        let reads = Arc::new(PendingReads::default());
        let diverged = DivergedPeers::default();
        let contact = Arc::new(LeaderContact::new(&settings));
        let silence = Arc::new(LeaderSilence::new(Arc::clone(&contact), &settings));
        if settings.defects.contains(&Defect::OldLeaderBlocksMajority) {
            silence.disable();
        }
        let network = Network {
            env: env.clone(),
            own,
            boundary: Arc::clone(&boundary),
            reads: Arc::clone(&reads),
            contact: Arc::clone(&contact),
            silence: Arc::clone(&silence),
            log: log.clone(),
            folder: folder.clone(),
            diverged: diverged.clone(),
            heartbeat: settings.heartbeat,
            election: settings.election,
            has_fixed_append_deadline: settings.defects.contains(&Defect::FixedAppendDeadline),
        };
        let raft = Raft::new(own.0, config, network, log.clone(), machine.clone()).await;
        let raft = raft.map_err(|error| match log.wal().failure().or(machine.snapshot_errors().1) {
            // An error of the system says nothing about the data.
            Some(error) => StartError::Wal(error),
            None => StartError::Folder {
                why: format!("its log and its snapshot do not make a state: {error}"),
                remedy: settings.unusable_data_advice(Some(own)),
            },
        })?;
        contact.follow(raft.metrics());
        let begins_alone =
            folder.as_deref().is_none_or(Folder::had_begun) || settings.joining.is_none() && settings.peers.len() == 1;
        let node = Self {
            inner: Arc::new(NodeState {
                cluster: identity.cluster,
                env,
                own,
                server_changes: server_changes::watch(&raft),
                raft,
                log,
                machine,
                reads,
                contact,
                silence,
                has_caught_up: AtomicBool::new(false),
                is_stopping: AtomicBool::new(false),
                waiting: PendingWrites::default(),
                settings,
                limits,
                capability,
                known_details: Mutex::default(),
                acknowledged: Mutex::default(),
                resumed_term: resumed.map(|vote| vote.term),
                incoming: AsyncMutex::default(),
                assembly: MessageAssembler::default(),
                folder,
                boundary,
                gate: AdmissionGate::new(),
                majority_count: AsyncMutex::default(),
                diverged,
                corrupt: Mutex::default(),
                deadlines: LeaseDeadlines::default(),
                space_alarm: AlarmSlot::default(),
                metrics: Metrics::default(),
                boot,
            }),
        };
        if !is_new {
            node.inner.gate.open();
            drop(E::Runtime::spawn(node.clone().record_roles()));
        } else if begins_alone {
            node.begin_participation().await?;
        }
        drop(E::Runtime::spawn(node.clone().run_handshakes()));
        drop(E::Runtime::spawn(node.clone().watch_membership_changes()));
        drop(E::Runtime::spawn(node.clone().promote_caught_up_learners()));
        drop(E::Runtime::spawn(node.clone().compare_members_periodically()));
        let keeper = node.clone();
        drop(E::Runtime::spawn(async move {
            join3(
                keeper.expire_leases(),
                keeper.clone().free_space(),
                keeper.watch_foreign_members(),
            )
            .await;
        }));
        Ok(node)
    }

    /// Lets a new member take part: from here on it makes promises. It founds the cluster, unless it joins one.
    pub(super) async fn begin_participation(&self) -> Result<(), StartError> {
        if let Some(folder) = &self.inner.folder {
            folder.begin(self.inner.settings.joining.is_none()).await?;
        }
        self.inner.env.record(self.inner.boot.clone());
        drop(E::Runtime::spawn(self.clone().record_roles()));
        if self.inner.settings.joining.is_none() {
            initialize_cluster(&self.inner.raft, &self.inner.settings).await?;
        }
        self.inner.gate.open();
        Ok(())
    }

    /// The member's id.
    pub fn id(&self) -> MemberId {
        self.inner.own
    }

    /// Waits until the member cannot go on, and returns the reason.
    pub async fn failed(&self) -> String {
        let ended = E::Runtime::select3(
            self.wait_for_fatal_error(),
            self.wait_until_removed(),
            self.wait_until_refused(),
        )
        .await;
        self.begin_stopping();

        match ended {
            openraft_rt::Select3::First(why) | openraft_rt::Select3::Third(why) => why,
            openraft_rt::Select3::Second(()) => REMOVED.to_owned(),
        }
    }

    async fn wait_for_fatal_error(&self) -> String {
        let wal = self.inner.log.wal().clone();
        let mut metrics = self.inner.server_changes.clone();
        let stopped = async move { while metrics.changed().await.is_ok() {} };
        let first = E::Runtime::select2(wal.failed(), stopped).await;
        match (first, self.inner.log.wal().failure()) {
            (openraft_rt::Select2::First(error), _) | (_, Some(error)) => error.message_with_advice(),
            (openraft_rt::Select2::Second(()), None) => {
                let why = match &self.inner.raft.metrics().borrow_watched().running_state {
                    Ok(()) => "consensus stopped unexpectedly; see the log for a panic".to_owned(),
                    Err(error) => format!("consensus has stopped: {error}"),
                };
                // Only a start can tell whether the data is damaged, so there is no advice to replace it.
                format!("{why}. Keep the data directory, and restart the node; it checks its data when it starts")
            }
        }
    }

    /// Rejects all further requests from clients.
    pub(super) fn begin_stopping(&self) {
        self.inner.is_stopping.store(true, Ordering::Release);
    }

    /// Stops consensus and writes everything that is pending.
    pub async fn stop(&self) {
        self.begin_stopping();
        // Consensus ends either way; an error means that its task panicked, which `failed` has reported.
        let _ = self.inner.raft.shutdown().await;
        let (sender, answer) = <<E::Runtime as AsyncRuntime>::Oneshot as openraft_rt::Oneshot>::channel::<()>();
        let done = Box::new(move |_| {
            let _ = openraft_rt::OneshotSender::send(sender, ());
        });
        self.inner.log.wal().flush(done).await;
        let _ = answer.await;
        let _ = self.inner.env.settle().await;
    }

    pub(super) fn env(&self) -> &E {
        &self.inner.env
    }

    /// The only way to call other members.
    pub(super) fn boundary(&self) -> &ClusterBoundary<E> {
        &self.inner.boundary
    }

    pub(super) fn raft(&self) -> &Raft<Types<E>, Machine<E>> {
        &self.inner.raft
    }

    pub(super) fn snapshots(&self) -> &SnapshotStore<E> {
        self.inner.machine.snapshots()
    }

    pub(super) fn has_planted_defect(&self, defect: Defect) -> bool {
        self.inner.settings.defects.contains(&defect)
    }

    /// Planted defect `ack-before-quorum`: notes that an entry was acknowledged.
    pub(super) fn note_acknowledged(&self, term: Term, index: LogIndex) {
        let mut last = self.inner.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        *last = (*last).max((term, index));
    }

    /// Planted defect `ack-before-quorum`: returns the last entry that this member acknowledged as the leader of
    /// `term`.
    pub(super) fn last_acknowledged_in_term(&self, term: Term) -> Option<LogIndex> {
        let last = *self.inner.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        (last.0 == term).then_some(last.1)
    }

    /// Planted defect `leader-restore`: returns true until this member learns of a term after the one that it led
    /// before its restart.
    pub(super) fn has_resumed_leadership(&self) -> bool {
        self.inner.resumed_term.is_some_and(|term| term.0 >= self.term())
    }

    /// The winner of the latest known term. Requests go there even without recent contact.
    pub(super) fn leader(&self) -> Option<MemberId> {
        if self.has_resumed_leadership() {
            return Some(self.id());
        }
        let metrics = self.inner.raft.metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.map(MemberId)
    }

    /// The latest term known to this member.
    pub(super) fn term(&self) -> u64 {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    /// Returns when to give up on a request: after the time that etcd allows, or at its own deadline if that is
    /// earlier.
    pub(super) fn deadline(&self, context: Context) -> Duration {
        let latest = self.now() + REQUEST_TIME + 2 * self.inner.settings.election;
        context.deadline.map_or(latest, |deadline| deadline.min(latest))
    }

    pub(super) fn now(&self) -> Duration {
        self.inner.env.clock().monotonic()
    }

    /// Waits briefly for a leader to appear. Returns false if the deadline comes first.
    pub(super) async fn pause_before_retry(&self, deadline: Duration) -> bool {
        let pause = self.inner.settings.heartbeat.min(Duration::from_millis(50));
        let left = deadline.saturating_sub(self.now());
        if left <= pause {
            E::Runtime::sleep(left).await;
            return false;
        }
        E::Runtime::sleep(pause).await;
        true
    }

    /// Answers a request for the member with these peer URLs.
    pub(super) fn join_response(&self, mut peer_urls: Vec<String>) -> JoinResponse {
        peer_urls.sort();
        let is_it = |member: &MemberInfo| {
            let mut urls = member.peer_urls.to_vec();
            urls.sort();
            urls == peer_urls
        };
        let member = self.members().into_iter().find(is_it);
        JoinResponse {
            cluster: self.inner.cluster,
            member: member.map(|member| member.id.0),
        }
    }
}

impl<E: Env> Consensus for Node<E> {
    fn propose(
        &self,
        context: Context,
        command: peer::Command,
    ) -> impl Future<Output = Result<Applied, ApiError>> + Send {
        self.write(context, command)
    }

    fn can_have_users(&self, context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        self.await_feature(context, capability::USERS)
    }

    fn can_raise_alarms(&self, context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        self.await_feature(context, capability::ALARMS)
    }

    fn read_barrier(&self, context: Context) -> impl Future<Output = Result<Barrier, ApiError>> + Send {
        self.await_read_barrier(context)
    }

    fn await_commit_progress(&self) -> impl Future<Output = Result<(), ApiError>> + Send {
        self.await_pending_entries()
    }

    fn with_state<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        self.inner.machine.with_state(read)
    }

    fn has_defect(&self, defect: Defect) -> bool {
        self.has_planted_defect(defect)
    }

    /// A random positive number, as in etcd, so that members do not choose the same one.
    fn new_lease_id(&self) -> i64 {
        let mut rng = self.inner.env.rng(Stream {
            purpose: Purpose::Identity,
            a: self.inner.own.0,
            b: u64::try_from(self.now().as_nanos()).unwrap_or(u64::MAX),
        });
        loop {
            let id = (rng.next_u64() >> 1) as i64;
            if id != 0 && self.with_state(|kv| kv.lease_ttl(id)).is_none() {
                return id;
            }
        }
    }

    /// One and a half election timeouts, as in etcd.
    fn lease_ttl_min(&self) -> i64 {
        let shortest = self.inner.settings.election * 3 / 2;
        shortest.as_secs() as i64 + i64::from(shortest.subsec_nanos() > 0)
    }

    fn renew_lease(&self, context: Context, id: i64) -> impl Future<Output = Result<Option<i64>, ApiError>> + Send {
        self.query_lease(context, LeaseQuery::Renew(id))
    }

    fn lease_time_left(&self, context: Context, id: i64) -> impl Future<Output = Result<Option<i64>, ApiError>> + Send {
        self.query_lease(context, LeaseQuery::TimeLeft(id))
    }

    async fn revised(&self, after: Revision) {
        let machine = &self.inner.machine;
        loop {
            // Read before the state: it changes after the state has.
            let next = machine.applied_progress().get();
            if machine.with_state(|kv| kv.revision() > after) {
                return;
            }
            if machine.applied_progress().wait_until_at_least(next + 1).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        E::Runtime::sleep(duration)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        drop(E::Runtime::spawn(task));
    }

    async fn reading(&self, context: Context, barrier: Option<Barrier>, revision: Revision) -> Result<(), ApiError> {
        self.inner.env.record(Evidence::Read {
            operation: context.operation,
            read: barrier.map(|barrier| barrier.read),
            term: barrier.map(|barrier| barrier.term).unwrap_or_default(),
            read_index: barrier.map(|barrier| barrier.index).unwrap_or_default(),
            revision,
        });
        self.flush_evidence().await
    }

    fn change_members(
        &self,
        context: Context,
        change: MemberChange,
    ) -> impl Future<Output = Result<ChangedMembers, ApiError>> + Send {
        self.change_membership(context, change)
    }

    fn move_leader(&self, context: Context, to: MemberId) -> impl Future<Output = Result<(), ApiError>> + Send {
        self.transfer_leadership(context, to)
    }

    fn defragment(&self, context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        self.snapshot_and_purge_log(context)
    }

    fn export(&self) -> impl Future<Output = Result<Pages<Record>, ApiError>> + Send {
        self.export_database()
    }

    async fn snapshot_file(&self) -> Result<SnapshotFile, ApiError> {
        Ok(self.lay_out_snapshot_file().await)
    }

    fn corrupt_members(&self) -> Vec<MemberId> {
        self.corrupt_members().iter().copied().map(MemberId).collect()
    }

    fn end_corrupt_alarm(&self, member: MemberId) -> impl Future<Output = bool> + Send {
        self.clear_corruption_alarm(member.0)
    }

    fn lacks_space(&self) -> bool {
        self.space_alarm().is_some()
    }

    fn space_alarm_member(&self) -> Option<MemberId> {
        self.space_alarm()
    }

    fn end_space_alarm(&self) -> impl Future<Output = ()> + Send {
        self.announce_space_alarm(None)
    }

    fn request_limits(&self) -> RequestLimits {
        self.inner.limits
    }

    fn quota_bytes(&self) -> u64 {
        self.inner.settings.quota_bytes
    }

    fn metrics(&self) -> Option<&Metrics> {
        Some(&self.inner.metrics)
    }

    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        self.inner.env.yield_now()
    }

    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        self.inner.env.offload(work)
    }

    fn state(&self) -> MemberState {
        if self.inner.is_stopping.load(Ordering::Acquire) {
            MemberState::Stopping
        } else if !self.inner.has_caught_up.load(Ordering::Acquire) {
            MemberState::Starting
        } else if self.inner.contact.has_leader() {
            MemberState::Serving
        } else {
            MemberState::WithoutQuorum
        }
    }

    fn status(&self) -> NodeStatus {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        NodeStatus {
            cluster: self.inner.cluster,
            member: self.inner.own,
            leader: self.inner.contact.leader(&metrics),
            term: Term(metrics.current_term),
            applied: LogIndex(metrics.last_applied.map_or(0, |last| last.index)),
            committed: LogIndex(metrics.local_committed.map_or(0, |last| last.index)),
            last: LogIndex(metrics.last_log_index.unwrap_or_default()),
            // Taken from the membership, not the role: a voter that has just started has no role yet.
            is_learner: metrics
                .membership_config
                .membership()
                .non_write_voter_ids()
                .any(|id| id == self.inner.own.0),
            size_bytes: self.inner.machine.allocated_bytes(),
        }
    }

    /// The applied membership, since an uncommitted change may never take effect. Before anything is applied, that of
    /// the log.
    fn members(&self) -> Vec<MemberInfo> {
        let membership = self.inner.machine.membership().unwrap_or_else(|| {
            let metrics = self.inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (*metrics.membership_config).clone()
        });
        let voters: Vec<u64> = membership.voter_ids().collect();
        let mut members: Vec<_> = membership
            .nodes()
            .map(|(id, member)| {
                let details = self.details_of(*id).unwrap_or_default();
                MemberInfo {
                    id: MemberId(*id),
                    name: if details.name.is_empty() {
                        member.name.to_string()
                    } else {
                        details.name
                    },
                    peer_urls: member.peer_urls.to_vec(),
                    client_urls: details.client_urls,
                    is_learner: !voters.contains(id),
                }
            })
            .collect();
        members.sort_by_key(|member| member.id);
        members
    }
}

impl<E: Env> Node<E> {
    /// Waits until evidence is written. If that fails, the response that rests on it is withheld.
    pub(super) async fn flush_evidence(&self) -> Result<(), ApiError> {
        self.inner.env.settle().await.map_err(|_| ApiError::stopped())
    }
}

impl<E: Env> Clone for Node<E> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

async fn initialize_cluster<E: Env>(
    raft: &Raft<Types<E>, Machine<E>>,
    settings: &NodeSettings,
) -> Result<(), StartError> {
    let members: BTreeMap<u64, Member> = settings
        .peers
        .iter()
        .map(|peer| (member_id(peer, &settings.token).0, initial_member(peer)))
        .collect();
    match raft.initialize(members).await {
        // A vote or an entry of another member came first, which is just as good.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(RaftError::APIError(error)) => Err(StartError::Consensus(error.to_string())),
        Err(RaftError::Fatal(error)) => Err(StartError::Consensus(error.to_string())),
    }
}

/// Describes a member of the initial cluster for the log.
pub(super) fn initial_member(peer: &Peer) -> Member {
    Member {
        name: peer.name.as_str().into(),
        peer_urls: peer.peer_urls.as_slice().into(),
        stays_learner: false,
    }
}

/// Returns the node's number in evidence: the one in its name, or else its position in the initial cluster.
fn node_id(name: &str, index: usize) -> NodeId {
    name.parse()
        .unwrap_or_else(|_| NodeId(u16::try_from(index + 1).unwrap_or(u16::MAX)))
}
