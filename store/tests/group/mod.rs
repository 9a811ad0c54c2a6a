//! Three whole members in one process: each has a disk in memory, and the calls between them can be cut and counted.
//!
//! Time is real, so no test may depend on how long anything takes: assertions must hold however slow the machine is,
//! and if an unexpected change of leader would invalidate them, the test starts over. Tests that mostly wait for
//! timeouts use [`in_virtual_time`] instead.

#![allow(dead_code, reason = "each test file uses its part")]
#![expect(clippy::disallowed_methods, reason = "members in one process run in real time")]

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use openraft_rt_tokio::TokioRuntime;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;
use tribunal_env::{AsyncRuntime as _, CallError, Clock, Env, Method, Stream, Transport, seeded};
use tribunal_history::{Evidence, MemberId};
use tribunal_proto::etcdserverpb as pb;
use tribunal_store::consensus::{
    ENTRIES_KEPT, HandlerError, Identity, Node, NodeSettings, Peer, PeerHandler, QUOTA_BYTES, StartError, member_id,
};
use tribunal_store::defect::Defects;
use tribunal_store::points::Point;
use tribunal_store::service::{ApiError, ClusterService, Consensus as _, Context, KvService};
use tribunal_store::wal;

use crate::support::{MemoryDisk, NoPeers};

pub(crate) const TOKEN: &str = "t";

/// An election timeout that is longer than any test.
pub(crate) const NEVER: Duration = Duration::from_secs(600);

/// Runs a test on one thread, with a clock that jumps to the next timer whenever all tasks wait.
///
/// # Panics
/// If the test takes ten minutes on that clock.
pub(crate) fn in_virtual_time<T>(test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let ended = runtime.block_on(async { tokio::time::timeout(NEVER, test).await });
    ended.expect("the test ends in time")
}

/// Repeats a request that fails because the leader changes, or because a new member is not ready yet. The request
/// must be safe to repeat.
///
/// # Panics
/// On any other error, and after a minute.
pub(crate) async fn at_last<T, F: Future<Output = Result<T, ApiError>>>(mut ask: impl FnMut() -> F) -> T {
    let passing = [
        ApiError::unhealthy(),
        ApiError::no_leader(),
        ApiError::not_leader(),
        ApiError::leader_changed(),
        ApiError::timed_out_leader_failed(),
        ApiError::learner_not_ready(),
        ApiError::not_supported_for_learner(),
    ];
    let began = Instant::now();
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) => assert!(passing.contains(&error) && began.elapsed().as_secs() < 60, "{error:?}"),
        }
        TokioRuntime::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a condition holds.
pub(crate) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        TokioRuntime::sleep(Duration::from_millis(10)).await;
    }
}

fn peer(name: &str) -> Peer {
    Peer {
        name: name.to_owned(),
        peer_urls: vec![format!("http://{name}")],
    }
}

/// The fate of calls between one member and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// Calls are lost: it is unknown whether they were executed.
    Silent,
    /// Calls are refused before they are sent.
    Refused,
}

/// The state shared by the members.
#[derive(Default)]
pub(crate) struct Network {
    handlers: Mutex<BTreeMap<MemberId, PeerHandler<MemberEnv>>>,
    cuts: Mutex<BTreeMap<MemberId, Cut>>,
    /// Members that report and understand no more than the last version without users.
    old: Mutex<BTreeSet<MemberId>>,
    calls: Mutex<Vec<Method>>,
    /// Number of times that each member was killed.
    deaths: Mutex<BTreeMap<MemberId, u64>>,
    /// Calls of these methods to these members are refused.
    withheld: Mutex<BTreeSet<(Method, MemberId)>>,
    /// Calls of these methods take this long to arrive.
    delays: Mutex<BTreeMap<Method, Duration>>,
    /// Points at which all members linger.
    slow_points: Mutex<BTreeSet<&'static str>>,
    /// Number of computations that the members have offloaded.
    offloads: Mutex<usize>,
}

impl Network {
    fn deaths_of(&self, member: MemberId) -> u64 {
        lock(&self.deaths).get(&member).copied().unwrap_or_default()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no test panics while it holds this")
}

/// The environment of one member.
#[derive(Clone)]
pub(crate) struct MemberEnv {
    own: MemberId,
    /// Number of times that the member was killed before this start.
    incarnation: u64,
    disk: MemoryDisk,
    network: Arc<Network>,
    clock: Began,
}

#[derive(Clone, Copy)]
pub(crate) struct Began(Instant);

impl Clock for Began {
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall(&self) -> Duration {
        Duration::ZERO
    }
}

impl Transport for MemberEnv {
    type Stream = NoPeers;

    async fn call(&self, to: MemberId, method: Method, body: Bytes, within: Duration) -> Result<Bytes, CallError> {
        // Some tasks of a killed member keep running here, which those of a killed process do not.
        if self.network.deaths_of(self.own) != self.incarnation {
            return Err(CallError::Refused("the caller was killed".to_owned()));
        }

        lock(&self.network.calls).push(method);
        let said = |who: &MemberId, said: Bytes| {
            let is_old = method == "member/meet" && lock(&self.network.old).contains(who);
            said.slice(..said.len() - usize::from(is_old))
        };
        let body = said(&self.own, body);
        if ["raft/append-piece", "kv/log-end"].contains(&method) && lock(&self.network.old).contains(&to) {
            return Err(CallError::Refused(format!("there is no method {method:?}")));
        }
        let deaths = || self.network.deaths_of(to);
        let deaths_before = deaths();
        if lock(&self.network.withheld).contains(&(method, to)) {
            return Err(CallError::Refused("it is withheld".to_owned()));
        }
        let cut = {
            let cuts = lock(&self.network.cuts);
            cuts.get(&self.own).or(cuts.get(&to)).copied()
        };
        let silent = || CallError::TimedOut("nothing came back".to_owned());
        let handler = lock(&self.network.handlers).get(&to).cloned();
        let handler = match (cut, handler) {
            (None, Some(handler)) => handler,
            (Some(Cut::Silent), _) => {
                TokioRuntime::sleep(within).await;
                return Err(silent());
            }
            (Some(Cut::Refused), _) | (None, None) => return Err(CallError::Refused("it is cut off".to_owned())),
        };
        let delay = lock(&self.network.delays).get(method).copied();
        // In a separate task, as in a server.
        let answer = TokioRuntime::spawn(async move {
            if let Some(delay) = delay {
                TokioRuntime::sleep(delay).await;
            }
            handler.call(method, body).await
        });
        match TokioRuntime::timeout(within, answer).await {
            // The answer may promise what is not on the disk that the member left.
            _ if deaths() != deaths_before => Err(silent()),
            Ok(Ok(Ok(bytes))) => Ok(said(&to, bytes)),
            Ok(Ok(Err(HandlerError::Refused(why)))) => Err(CallError::Refused(why)),
            Ok(Ok(Err(HandlerError::Failed(_))) | Err(_)) | Err(_) => Err(silent()),
        }
    }

    fn members(&self) -> Vec<MemberId> {
        lock(&self.network.handlers).keys().copied().collect()
    }

    async fn stream(&self, _: MemberId, _: Method) -> Result<NoPeers, CallError> {
        Err(CallError::Refused("there are no streams".to_owned()))
    }
}

impl Env for MemberEnv {
    type Runtime = TokioRuntime;
    type Disk = MemoryDisk;
    type Transport = Self;
    type Clock = Began;

    fn disk(&self) -> &MemoryDisk {
        &self.disk
    }

    fn transport(&self) -> &Self {
        self
    }

    fn clock(&self) -> &Began {
        &self.clock
    }

    fn rng(&self, stream: Stream) -> ChaCha8Rng {
        seeded(self.own.0, 0, stream)
    }

    fn buggify(&self, point: &'static str) -> bool {
        lock(&self.network.slow_points).contains(point)
    }

    fn record(&self, _evidence: Evidence) {}

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        *lock(&self.network.offloads) += 1;
        // Virtual time would jump to the next timeout while another thread works.
        work()
    }

    fn settle(&self) -> impl Future<Output = io::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// A cluster of members; three at first.
pub(crate) struct Group {
    pub nodes: Vec<Node<MemberEnv>>,
    envs: Vec<MemberEnv>,
    identities: Vec<Option<Identity>>,
    peers: Vec<Peer>,
    pub options: Options,
    network: Arc<Network>,
    began: Instant,
}

/// Configuration of the members.
#[derive(Clone)]
pub(crate) struct Options {
    pub defects: Defects,
    pub snapshot_count: u64,
    pub entries_kept: u64,
    pub quota_bytes: u64,
    pub forces_new_cluster: bool,
    pub election: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            defects: Defects::new(),
            snapshot_count: 1_000_000,
            entries_kept: ENTRIES_KEPT,
            quota_bytes: QUOTA_BYTES,
            forces_new_cluster: false,
            election: Duration::from_millis(500),
        }
    }
}

impl Group {
    /// Starts three members without snapshots.
    pub(crate) async fn start(defects: Defects) -> Self {
        let options = Options {
            defects,
            ..Options::default()
        };
        Self::with(3, options).await
    }

    /// Starts `count` members, and waits until all take part.
    pub(crate) async fn with(count: usize, options: Options) -> Self {
        let mut group = Self::of(count, options);
        for place in 0..count {
            group.start_next(place).await;
        }
        for node in &group.nodes {
            node.begun().await;
        }
        group
    }

    /// Starts members whose election timeout never passes, however slow the machine is: n1 leads, and stays.
    pub(crate) async fn steady(count: usize, options: Options) -> Self {
        let options = Options {
            election: NEVER,
            ..options
        };
        let group = Self::with(count, options).await;
        group.elect(0).await;
        group
    }

    /// Lets a member stand for election until all follow it.
    pub(crate) async fn elect(&self, place: usize) {
        let leader = Some(self.nodes[place].id());
        let is_elected = || self.nodes.iter().all(|node| node.status().leader == leader);
        let elected = async {
            while !is_elected() {
                TokioRuntime::sleep(Duration::from_millis(5)).await;
            }
        };
        let mut elected = std::pin::pin!(elected);
        // Long enough for an election to end: another one would replace the leader's term during the test.
        loop {
            self.nodes[place].stand().await;
            if TokioRuntime::timeout(Duration::from_secs(5), &mut elected)
                .await
                .is_ok()
            {
                return;
            }
        }
    }

    /// Creates members without starting them; they must be started in order.
    pub(crate) fn of(count: usize, options: Options) -> Self {
        let peers = (1..=count)
            .map(|number| peer(&format!("n{number}")))
            .collect::<Vec<_>>();
        Self {
            nodes: Vec::new(),
            envs: Vec::new(),
            identities: vec![None; count],
            peers,
            options,
            network: Arc::default(),
            began: Instant::now(),
        }
    }

    /// The members of the initial cluster.
    pub(crate) fn peers(&self) -> &[Peer] {
        &self.peers
    }

    /// Starts the next founder.
    pub(crate) async fn start_next(&mut self, place: usize) {
        assert_eq!(place, self.nodes.len(), "founders are started in their order");
        let peer = self.peers[place].clone();
        let env = self.env(member_id(&peer, TOKEN));
        let node = self.boot(&env, &peer.name, None).await;
        self.envs.push(env);
        self.nodes.push(node);
    }

    /// Returns an environment with an empty disk. Directories that are created at different times get different IDs.
    pub(crate) fn blank_env(&self, place: usize) -> MemberEnv {
        self.env(self.envs[place].own)
    }

    fn env(&self, own: MemberId) -> MemberEnv {
        MemberEnv {
            own,
            incarnation: self.network.deaths_of(own),
            disk: MemoryDisk::default(),
            network: self.network.clone(),
            clock: Began(self.began),
        }
    }

    async fn boot(&self, env: &MemberEnv, name: &str, joining: Option<Identity>) -> Node<MemberEnv> {
        self.try_boot(env, name, joining).await.expect("starts")
    }

    async fn try_boot(
        &self,
        env: &MemberEnv,
        name: &str,
        joining: Option<Identity>,
    ) -> Result<Node<MemberEnv>, StartError> {
        let settings = NodeSettings {
            name: name.to_owned(),
            peers: self.peers.clone(),
            token: TOKEN.to_owned(),
            client_urls: Vec::new(),
            heartbeat: (self.options.election / 10).min(Duration::from_millis(50)),
            election: self.options.election,
            joining,
            snapshot_count: self.options.snapshot_count,
            entries_kept: self.options.entries_kept,
            quota_bytes: self.options.quota_bytes,
            wal: wal::Settings {
                segment_bytes: 1 << 16,
                ..wal::Settings::default()
            },
            forces_new_cluster: self.options.forces_new_cluster,
            defects: self.options.defects.clone(),
        };
        let node = Node::start(env.clone(), settings).await?;
        lock(&self.network.handlers).insert(env.own, PeerHandler::new(node.clone()));
        Ok(node)
    }

    /// Kills a member, which is unreachable until it is started again. Returns the disk that it leaves.
    pub(crate) async fn kill(&self, place: usize) -> MemoryDisk {
        let own = self.envs[place].own;
        self.cut(own, Cut::Refused);
        lock(&self.network.handlers).remove(&own);
        *lock(&self.network.deaths).entry(own).or_default() += 1;
        let left = self.envs[place].disk.left(|_, bytes| Some(bytes));
        self.nodes[place].stop().await;
        left
    }

    /// Returns a copy of a running member's disk.
    pub(crate) fn copy_disk(&self, place: usize) -> MemoryDisk {
        self.envs[place].disk.left(|_, bytes| Some(bytes))
    }

    /// Starts a killed member, on this disk.
    pub(crate) async fn revive(&mut self, place: usize, disk: MemoryDisk) -> Result<(), StartError> {
        self.envs[place].disk = disk;
        self.envs[place].incarnation = self.network.deaths_of(self.envs[place].own);
        let name = self.peers[place].name.clone();
        let env = self.envs[place].clone();
        lock(&self.network.cuts).remove(&env.own);
        let started = self.try_boot(&env, &name, self.identities[place]).await;
        match started {
            Ok(node) => {
                self.nodes[place] = node;
                Ok(())
            }
            Err(error) => {
                self.cut(env.own, Cut::Refused);
                Err(error)
            }
        }
    }

    /// Stops a member and starts it again from the synced data on its disk.
    pub(crate) async fn restart(&mut self, place: usize) {
        let own = self.envs[place].own;
        lock(&self.network.handlers).remove(&own);
        // Stopped first: what it acknowledges until then must be on the disk from which it starts.
        self.nodes[place].stop().await;
        self.envs[place].disk = self.envs[place].disk.after(|_, _| {});
        let name = self.peers[place].name.clone();
        self.nodes[place] = self
            .boot(&self.envs[place].clone(), &name, self.identities[place])
            .await;
    }

    /// The peer URLs of a member that joins later.
    pub(crate) fn urls(number: usize) -> Vec<String> {
        vec![format!("http://n{number}:2380")]
    }

    /// Adds a member through one of the others, without starting it.
    pub(crate) async fn add(
        &self,
        through: &Node<MemberEnv>,
        number: usize,
        is_learner: bool,
    ) -> Result<pb::MemberAddResponse, ApiError> {
        let request = pb::MemberAddRequest {
            peer_ur_ls: Self::urls(number),
            is_learner,
        };
        ClusterService::new(through.clone())
            .member_add(Context::default(), request)
            .await
    }

    /// Starts a member that was added.
    pub(crate) async fn join(&mut self, number: usize, added: &pb::MemberAddResponse) {
        let identity = Identity {
            cluster: added.header.as_ref().expect("a header").cluster_id,
            member: MemberId(added.member.as_ref().expect("a member").id),
        };
        self.peers.push(Peer {
            name: format!("n{number}"),
            peer_urls: Self::urls(number),
        });
        let env = self.env(identity.member);
        let node = self.boot(&env, &format!("n{number}"), Some(identity)).await;
        self.envs.push(env);
        self.identities.push(Some(identity));
        self.nodes.push(node);
    }

    /// Removes a member through one of them.
    pub(crate) async fn remove(&self, through: &Node<MemberEnv>, member: MemberId) -> Result<(), ApiError> {
        let request = pb::MemberRemoveRequest { id: member.0 };
        let removed = ClusterService::new(through.clone())
            .member_remove(Context::default(), request)
            .await;
        removed.map(drop)
    }

    /// Takes a member out of the group, and stops it if it is still running.
    pub(crate) async fn take(&mut self, member: MemberId) -> Node<MemberEnv> {
        let place = self
            .nodes
            .iter()
            .position(|node| node.id() == member)
            .expect("a member");
        self.envs.remove(place);
        self.identities.remove(place);
        self.peers.remove(place);
        self.nodes.remove(place)
    }

    /// Returns the number of voters, as known to the leader.
    pub(crate) async fn voters(&self) -> usize {
        let leader = self.leader().await;
        leader.members().iter().filter(|member| !member.is_learner).count()
    }

    /// Paths of the files on a member's disk.
    pub(crate) fn files(&self, place: usize) -> Vec<String> {
        self.envs[place].disk.paths()
    }

    /// Returns the number of offloaded computations since the last call.
    pub(crate) fn take_offloads(&self) -> usize {
        std::mem::take(&mut lock(&self.network.offloads))
    }

    /// Size of all files on a member's disk.
    pub(crate) fn disk_bytes(&self, place: usize) -> usize {
        self.envs[place].disk.size_bytes()
    }

    /// Returns a member's disk.
    pub(crate) fn disk(&self, place: usize) -> &MemoryDisk {
        &self.envs[place].disk
    }

    /// Fills a member's disk, so that no file can be created, or frees it again.
    pub(crate) fn fill(&self, place: usize, is_full: bool) {
        self.envs[place].disk.full.store(is_full, Ordering::SeqCst);
    }

    /// Waits until a majority agrees on a leader among the members that are not cut off.
    pub(crate) async fn leader(&self) -> Node<MemberEnv> {
        loop {
            let reached: Vec<_> = self.nodes.iter().filter(|node| !self.is_cut(node.id())).collect();
            for node in &reached {
                let following = |other: &&&Node<MemberEnv>| other.status().leader == Some(node.id());
                if reached.iter().filter(following).count() > self.nodes.len() / 2 {
                    return (*node).clone();
                }
            }
            TokioRuntime::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Makes a member report like the last version without users, or like this one, from its next start on.
    pub(crate) fn set_old(&self, place: usize, is_old: bool) {
        let member = member_id(&self.peers[place], TOKEN);
        let mut old = lock(&self.network.old);
        if is_old {
            old.insert(member);
        } else {
            old.remove(&member);
        }
    }

    /// Makes all members linger at a point from now on.
    pub(crate) fn linger_at(&self, point: Point) {
        lock(&self.network.slow_points).insert(point.name);
    }

    /// Cuts a member off from the others.
    pub(crate) fn cut(&self, member: MemberId, cut: Cut) {
        lock(&self.network.cuts).insert(member, cut);
    }

    /// Refuses the calls of one method to a member.
    pub(crate) fn withhold(&self, method: Method, member: MemberId) {
        lock(&self.network.withheld).insert((method, member));
    }

    /// Delays all calls of one method from now on.
    pub(crate) fn delay(&self, method: Method, by: Duration) {
        lock(&self.network.delays).insert(method, by);
    }

    /// Undoes every cut, and withholds nothing any more.
    pub(crate) fn heal(&self) {
        lock(&self.network.withheld).clear();
        lock(&self.network.cuts).clear();
    }

    fn is_cut(&self, member: MemberId) -> bool {
        lock(&self.network.cuts).contains_key(&member)
    }

    /// Returns the number of calls of this method so far.
    pub(crate) fn calls(&self, method: &str) -> usize {
        lock(&self.network.calls).iter().filter(|made| **made == method).count()
    }

    /// Returns all members except `leader`.
    pub(crate) fn followers(&self, leader: &Node<MemberEnv>) -> Vec<Node<MemberEnv>> {
        self.nodes
            .iter()
            .filter(|node| node.id() != leader.id())
            .cloned()
            .collect()
    }

    /// The members' monotonic clock.
    pub(crate) fn clock(&self) -> impl Fn() -> Duration + use<> {
        let began = self.began;
        move || began.elapsed()
    }

    /// A request that may take this long from now.
    pub(crate) fn within(&self, time: Duration) -> Context {
        Context {
            deadline: Some(self.began.elapsed() + time),
            ..Context::default()
        }
    }

    /// Puts `value` through `node`; returns the revision in the answer.
    pub(crate) async fn put(
        &self,
        node: &Node<MemberEnv>,
        time: Duration,
        key: &str,
        value: &str,
    ) -> Result<i64, ApiError> {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..pb::PutRequest::default()
        };
        let answer = KvService::new(node.clone()).put(self.within(time), request).await?;
        Ok(answer.header.expect("a header").revision)
    }

    /// Reads `key` through `node`, linearizably; returns its value and mod revision.
    pub(crate) async fn get(
        &self,
        node: &Node<MemberEnv>,
        time: Duration,
        key: &str,
    ) -> Result<Option<(String, i64)>, ApiError> {
        let request = pb::RangeRequest {
            key: key.to_owned().into(),
            ..pb::RangeRequest::default()
        };
        let answer = KvService::new(node.clone()).range(self.within(time), request).await?;
        Ok(answer
            .kvs
            .first()
            .map(|kv| (String::from_utf8_lossy(&kv.value).into_owned(), kv.mod_revision)))
    }

    /// Replaces `expect` by `value`; returns whether it did.
    pub(crate) async fn swap(
        &self,
        node: &Node<MemberEnv>,
        time: Duration,
        key: &str,
        expect: &str,
        value: &str,
    ) -> Result<bool, ApiError> {
        let compare = pb::Compare {
            result: pb::compare::CompareResult::Equal as i32,
            target: pb::compare::CompareTarget::Value as i32,
            key: key.to_owned().into(),
            target_union: Some(pb::compare::TargetUnion::Value(expect.to_owned().into())),
            ..pb::Compare::default()
        };
        let put = pb::request_op::Request::RequestPut(pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..pb::PutRequest::default()
        });
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp { request: Some(put) }],
            failure: Vec::new(),
        };
        let answer = KvService::new(node.clone()).txn(self.within(time), request).await?;
        Ok(answer.succeeded)
    }
}
