//! The state of a cluster, protected by a lock, and the operations on it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tribunal_history::evidence::MAGIC;
use tribunal_history::{ClockEffect, FaultKind, Incarnation, MemberId, NodeId, NodeState};

use super::ClusterConfig;
use super::damage::Damage;
use super::disks::{DiskFault, USUAL};
use super::leaders::{Claim, Leaders};
use super::links::LinkFault;
use super::members::MemberChanges;
use super::named::NamedLeaders;
use super::node::{Lifecycle, Node, UnexpectedExit, Up, last_message};
use super::places::open_hosts;
use super::probes::Probes;
use super::restarts::{Renewed, Slowed};
use super::status::{NodeStatus, ask, channel, name_leaders};
use super::target::PendingRequest;
use super::wiring::Wiring;
use crate::addresses::Addresses;
use crate::children::Spawner;
use crate::client::ClientCuts;
use crate::compose::Project;
use crate::error::WorldError;
use crate::harness::Harness;
use crate::host::{Host, Job, Running};
use crate::link::Links;
use crate::messages::Troubles;
use crate::network::{Dialer, NetworkMode, PrivateNetwork};
use crate::system::file::Details;
use crate::system::{NodeStart, System};
use tribunal_nemesis::links::Pair;
use tribunal_world::operator::Membership;
use tribunal_world::recorder::ClusterRecorder;

/// Interval between checks for something that takes milliseconds.
const LOOK: Duration = Duration::from_millis(2);

/// Time for a killed process to disappear: one that is in an fsync ends after it, and disks of shared machines take
/// seconds at worst.
const REAP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Shared {
    pub(super) config: ClusterConfig,
    pub(super) harness: Harness,
    /// The further settings of the system's file; the defaults if it has none.
    pub(super) details: Details,
    pub(super) addresses: Addresses,
    pub(super) membership: Arc<Membership>,
    /// Starts clients, and commands that belong to no started node.
    pub(super) spawner: Arc<Spawner>,
    hosts: BTreeMap<NodeId, Box<dyn Host>>,
    pub(super) troubles: Troubles,
    pub(super) member_changes: MemberChanges,
    pub(super) probes: Probes,
    pub(super) client_cuts: ClientCuts,
    pub(super) dialer: Dialer,
    /// The Compose project, if the nodes are containers.
    pub(super) project: Option<Arc<Project>>,
    pub(super) recorder: Arc<dyn ClusterRecorder>,
    channels: BTreeMap<NodeId, Channel>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    /// The proxies; none on the private network, if they are bypassed, or after the shutdown.
    pub(super) links: Option<Links>,
    /// The private network, until the shutdown.
    pub(super) network: Option<Arc<PrivateNetwork>>,
    /// The tasks that forward loopback addresses into the private network.
    forwarders: JoinSet<()>,
    /// The link faults in force.
    pub(super) link_faults: Vec<LinkFault>,
    /// The disk faults in force.
    pub(super) disk_faults: Vec<DiskFault>,
    /// The nodes with clocks of their own.
    pub(super) skewed: BTreeMap<NodeId, ClockEffect>,
    /// The slowed nodes.
    pub(super) slowed: Vec<Slowed>,
    /// The restarted nodes.
    pub(super) renewed: Vec<Renewed>,
    /// Nodes that run the other version of the system.
    pub(super) upgraded: BTreeSet<NodeId>,
    /// The node that was restarted last, if any.
    pub(super) restarted: Option<NodeId>,
    /// The faults in force that are requests to the store.
    pub(super) requests: Vec<PendingRequest>,
    /// The faults in force that are the system's own commands.
    pub(super) commanded: Vec<(tribunal_history::Fault, Vec<NodeId>)>,
    /// Damage to nodes' files that has not been undone.
    pub(super) damaged: BTreeMap<NodeId, Damage>,
    exits: Vec<UnexpectedExit>,
    pub(super) leaders: Leaders,
    /// The leaders of a system that a file describes.
    pub(super) named: NamedLeaders,
    /// True while a trigger waits for the nemesis, which then does not wait for restarted nodes.
    pub(super) is_hurried: bool,
    /// True once nothing is started or recorded any more.
    closed: bool,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("config", &self.config)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

impl Shared {
    pub(super) fn new(
        config: ClusterConfig,
        mode: NetworkMode,
        recorder: Arc<dyn ClusterRecorder>,
    ) -> Result<Self, WorldError> {
        let hosts = config.nodes.saturating_add(config.spares);
        let ids: Vec<NodeId> = (1..=hosts).map(NodeId).collect();
        let (founders, spares) = ids.split_at(usize::from(config.nodes));
        // The founders report their ids once they answer.
        let founders = founders.iter().map(|&id| (id, MemberId::default())).collect();
        let membership = Membership::new(founders, spares.iter().copied());
        let project = super::containers::project(&config)?;
        let Wiring {
            addresses,
            links,
            network,
            forwarders,
        } = match &project {
            Some(project) => Wiring::of_containers(&config, project, &ids)?,
            None => Wiring::new(&config, mode, &ids)?,
        };
        let dialer = Dialer::new(network.as_ref());
        let channel = |&id| (id, channel(&dialer, id, addresses.local(id)));
        let node = |id| Node {
            id,
            incarnation: Incarnation(0),
            lifecycle: Lifecycle::Unborn,
            joined: false,
            leaving: false,
        };
        Ok(Self {
            details: config.system.details_for(config.nodes)?,
            spawner: Arc::new(Spawner::of_trees(config.trampoline.clone())?),
            hosts: open_hosts(&config, &ids, &dialer, project.as_ref())?,
            harness: Harness::current(),
            troubles: Troubles::default(),
            member_changes: MemberChanges::default(),
            probes: Probes::default(),
            client_cuts: ClientCuts::new(dialer.clone()),
            recorder,
            channels: ids.iter().map(channel).collect(),
            dialer,
            project,
            state: Mutex::new(State {
                nodes: ids.iter().map(|&id| (id, node(id))).collect(),
                links,
                network,
                forwarders,
                ..State::default()
            }),
            addresses,
            membership: Arc::new(membership),
            config,
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all nodes, with and without a member.
    pub(super) fn hosts(&self) -> Vec<NodeId> {
        self.channels.keys().copied().collect()
    }

    pub(super) fn channel(&self, node: NodeId) -> Option<Channel> {
        self.channels.get(&node).cloned()
    }

    pub(super) fn unexpected_exits(&self) -> Vec<UnexpectedExit> {
        self.reap(&mut self.lock());
        self.lock().exits.clone()
    }

    pub(super) fn directory(&self, node: NodeId) -> PathBuf {
        self.config.run_dir.join("nodes").join(node.to_string())
    }

    pub(super) fn data(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("data")
    }

    pub(super) fn log(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("log")
    }

    fn evidence(&self, node: NodeId, incarnation: Incarnation) -> PathBuf {
        let name = format!("{node}-{incarnation}.bin");
        self.config.run_dir.join("evidence").join(name)
    }

    /// Creates the evidence file of an incarnation that ended before it could do so: an incarnation without evidence
    /// would leave every write of the run unproved.
    fn close_evidence(&self, node: NodeId, incarnation: Incarnation) {
        if self.config.system.writes_evidence()
            && let Ok(mut file) = File::create_new(self.evidence(node, incarnation))
            // An empty file would be read as a truncated one.
            && let Err(error) = file.write_all(&MAGIC)
        {
            self.harness
                .report(format_args!("cannot write the evidence of {node}: {error}"));
        }
    }

    pub(super) fn start_all(&self) -> Result<(), WorldError> {
        let evidence = self.config.run_dir.join("evidence");
        if self.config.system.writes_evidence() {
            std::fs::create_dir_all(&evidence).map_err(WorldError::file("make", &evidence))?;
        }
        let mut state = self.lock();
        for node in self.membership.members().into_keys() {
            self.make_directories(node)?;
            if self.config.system.is_running() {
                continue;
            }
            self.start_node(&mut state, node)?;
        }
        Ok(())
    }

    pub(super) fn make_directories(&self, node: NodeId) -> Result<(), WorldError> {
        let directory = self.directory(node);
        std::fs::create_dir_all(&directory).map_err(WorldError::file("make", directory))?;
        if self.config.own_disks {
            let control = self.disk_control(node);
            let folder = control.folder();
            std::fs::create_dir_all(folder).map_err(WorldError::file("make", folder))?;
            control.set(&USUAL).map_err(WorldError::file("write to", folder))?;
        }
        // etcd warns about data that others may read.
        let data = self.data(node);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&data)
            .map_err(WorldError::file("make", data))
    }

    /// Returns the place where a node runs.
    pub(super) fn host(&self, node: NodeId) -> &dyn Host {
        &*self.hosts[&node]
    }

    /// Returns what a fault would need that some node's host does not have.
    pub(super) fn lacks(&self, fault: FaultKind) -> Option<String> {
        let is_own = self
            .config
            .system
            .file()
            .is_some_and(|file| file.faults.contains_key(&fault));
        self.hosts
            .values()
            .find_map(|host| host.lacks(fault))
            .filter(|_| !is_own)
    }

    /// Returns the job that runs a program or a command on a node.
    pub(super) fn job(&self, node: NodeId, words: Vec<OsString>, log: PathBuf) -> Job {
        Job::new(words, log).data(self.data(node))
    }

    /// Returns the program of a node that is up.
    pub(super) fn running(&self, node: NodeId) -> Option<Arc<dyn Running>> {
        self.lock().node(node).up().map(|up| Arc::clone(&up.child))
    }

    /// Starts the next incarnation of a node that is not up.
    pub(super) fn start_node(&self, state: &mut State, id: NodeId) -> Result<(), WorldError> {
        if state.closed {
            return Err(WorldError::Closed);
        }
        let is_upgraded = state.upgraded.contains(&id);
        let system = self.system(is_upgraded);
        let node = state.node(id);
        let incarnation = match node.lifecycle {
            Lifecycle::Unborn => Incarnation(0),
            Lifecycle::Up(_) => return Ok(()),
            Lifecycle::Down { .. } | Lifecycle::Gone => Incarnation(node.incarnation.0 + 1),
        };
        let evidence = self.evidence(id, incarnation);
        // At each start, founders get the list of all founders, and other members get the current members.
        let mut peers: BTreeSet<NodeId> = match node.joined {
            true => self.membership.members().into_keys().collect(),
            false => (1..=self.config.nodes).map(NodeId).collect(),
        };
        peers.insert(id);
        let advertised: Vec<_> = peers.into_iter().map(|node| (node, self.advertised(node))).collect();
        let client = self.addresses.client(id);
        let mut arguments = system.arguments(&NodeStart {
            node: id,
            incarnation,
            data: &self.data(id),
            evidence: &evidence,
            client,
            peer: self.addresses.peer(id),
            advertised: &advertised,
            // The address block is unique to this run, so the token is too.
            token: &format!("tribunal-{}", self.addresses.local(NodeId(1))),
            heartbeat: self.config.heartbeat,
            election: self.config.election,
            joins: node.joined,
            snapshots: self.config.snapshots,
        });
        if self.config.no_evidence
            && let Some(place) = arguments.iter().position(|word| word == "--evidence")
        {
            arguments.drain(place..place + 2);
        }
        // Some SDKs truncate this file when they start, so each incarnation has its own.
        let assertions = self
            .directory(id)
            .join(format!("{}{incarnation}.jsonl", super::ASSERTIONS_PREFIX));
        let assertions = std::path::absolute(&assertions).unwrap_or(assertions);
        let mut job = match &self.config.system {
            System::File(file) => {
                let is_new = matches!(node.lifecycle, Lifecycle::Unborn | Lifecycle::Gone);
                self.start_described(file, id, is_new, node.joined)?
            }
            System::Builtin(_) | System::Etcd(_) => {
                self.job(id, [vec![system.program().into()], arguments].concat(), self.log(id))
            }
        };
        if self.config.own_disks {
            job = job.disk(self.disk_control(id).folder());
        }
        let child = self
            .host(id)
            .start(job.env("ANTITHESIS_SDK_LOCAL_OUTPUT", assertions))?;
        let (pid, root) = (child.pid(), child.root());
        self.harness
            .log(|| tracing::info!(node = %id, %incarnation, pid, "node started"));
        node.incarnation = incarnation;
        node.lifecycle = Lifecycle::Up(Up {
            child,
            ready: false,
            paused: false,
            killed: false,
            asked_to_end: false,
        });
        if incarnation > Incarnation(0) {
            state.restarted = Some(id);
        }
        if let Some(links) = &state.links {
            links.set_process(id, root);
        }
        self.recorder.node(
            id,
            incarnation,
            NodeState::Started,
            &format!("process {pid} at {client}"),
        );
        Ok(())
    }

    fn system(&self, is_upgraded: bool) -> &System {
        let other = self.config.upgrade_to.as_ref().filter(|_| is_upgraded);
        other.unwrap_or(&self.config.system)
    }

    /// Returns the program that a node runs from its next start on.
    pub(super) fn program_of(&self, node: NodeId) -> PathBuf {
        self.system(self.lock().upgraded.contains(&node)).program().to_owned()
    }

    /// Returns the system and version that a node runs from its next start on.
    pub(super) fn title_of(&self, node: NodeId) -> String {
        self.system(self.lock().upgraded.contains(&node)).to_string()
    }

    pub(super) fn processor_time(&self) -> io::Result<Duration> {
        let processes: Vec<_> = {
            let state = self.lock();
            let up = state.nodes.values().filter_map(Node::up);
            up.map(|up| up.child.root()).collect()
        };
        let mut sum = Duration::ZERO;
        for root in processes {
            let root = root.ok_or_else(|| io::Error::other("a node does not run on this machine"))?;
            let others = root.descendants().into_iter();
            sum += root.processor_time()? + others.filter_map(|one| one.processor_time().ok()).sum();
        }
        Ok(sum)
    }

    /// Returns the address that a node's peers use.
    pub(super) fn advertised(&self, node: NodeId) -> SocketAddr {
        match self.config.bypass_links {
            true => self.addresses.peer(node),
            false => self.addresses.link(node),
        }
    }

    /// Reaps children that have ended.
    pub(super) fn reap(&self, state: &mut State) {
        for node in state.nodes.values_mut() {
            let Lifecycle::Up(up) = &mut node.lifecycle else {
                continue;
            };
            let Some(ending) = up.child.poll() else { continue };
            let pid = up.child.pid();
            self.harness
                .log(|| tracing::info!(node = %node.id, pid, status = %ending, "node exited"));
            self.close_evidence(node.id, node.incarnation);
            // Exiting is correct for a node whose disk fails.
            let by_disk = state.disk_faults.iter().any(|fault| fault.may_end(node.id));
            let by_us = state.closed
                || by_disk
                || self.harness.has_failed()
                || up.asked_to_end
                || up.killed && ending.signal() == Some(Signal::SIGKILL as i32);
            if let Some(links) = &state.links {
                links.set_process(node.id, None);
            }
            if node.leaving && !by_us && ending.code() == Some(0) {
                let detail = format!("{ending}: its member was removed");
                self.recorder
                    .node(node.id, node.incarnation, NodeState::Exited, &detail);
                node.lifecycle = Lifecycle::Gone;
                continue;
            }
            let is_damaged = state.damaged.contains_key(&node.id);
            if is_damaged && !by_us {
                let detail = format!("{ending}: files of it are damaged");
                self.recorder
                    .node(node.id, node.incarnation, NodeState::Exited, &detail);
            } else if by_us {
                if !state.closed {
                    self.recorder
                        .node(node.id, node.incarnation, NodeState::Killed, &ending.to_string());
                }
            } else {
                let log = self.log(node.id);
                let exit = UnexpectedExit {
                    node: node.id,
                    incarnation: node.incarnation,
                    ending,
                    last_line: last_message(&log),
                    log,
                };
                let detail = match exit.last_line.as_str() {
                    "" => ending.to_string(),
                    line => format!("{ending}: {line}"),
                };
                self.recorder
                    .node(node.id, node.incarnation, NodeState::Exited, &detail);
                state.exits.push(exit);
            }
            node.lifecycle = Lifecycle::Down {
                pid,
                ending,
                by_us: by_us || is_damaged,
            };
        }
    }

    /// Signals those of `nodes` that are up, as close together as one thread can, and calls `note` for each. Returns
    /// the nodes that got the signal.
    pub(super) fn signal(
        &self,
        state: &mut State,
        nodes: &[NodeId],
        signal: Signal,
        mut note: impl FnMut(&mut Up),
    ) -> Result<Vec<NodeId>, WorldError> {
        let mut reached = Vec::new();
        let mut failed = None;
        for &id in nodes {
            let Some(up) = state.node(id).up_mut() else { continue };
            match up.child.signal(signal) {
                Ok(()) => {
                    note(up);
                    reached.push(id);
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(reached), Err)
    }

    /// Waits until all of these nodes that were killed have been reaped.
    pub(super) async fn wait_until_reaped(&self, nodes: &[NodeId]) -> Result<(), WorldError> {
        let deadline = Instant::now() + REAP_TIMEOUT;
        loop {
            let left = {
                let mut state = self.lock();
                self.reap(&mut state);
                nodes.iter().find_map(|id| match &state.node(*id).lifecycle {
                    Lifecycle::Up(up) if up.killed => Some(up.child.pid()),
                    _ => None,
                })
            };
            match left {
                None => return Ok(()),
                Some(pid) if Instant::now() > deadline => {
                    return Err(WorldError::Signal {
                        signal: "SIGKILL",
                        pid,
                        reason: format!("it is still there after {REAP_TIMEOUT:?}"),
                    });
                }
                Some(_) => tokio::time::sleep(LOOK).await,
            }
        }
    }

    /// Records a node's new state.
    pub(super) fn record(&self, state: &mut State, id: NodeId, what: NodeState) {
        if !state.closed {
            self.recorder.node(id, state.node(id).incarnation, what, "");
        }
    }

    /// Polls the status of all nodes that can answer; records nodes that become ready and changes of the leader.
    pub(super) async fn observe(&self) -> BTreeMap<NodeId, Result<NodeStatus, String>> {
        if let System::File(file) = &self.config.system {
            self.observe_described(file).await;
            return BTreeMap::new();
        }
        let running: Vec<(NodeId, Incarnation)> = {
            let mut state = self.lock();
            self.reap(&mut state);
            let answers = |node: &&Node| node.up().is_some_and(|up| !up.paused && !up.killed);
            state
                .nodes
                .values()
                .filter(answers)
                .map(|node| (node.id, node.incarnation))
                .collect()
        };
        let mut answers = JoinSet::new();
        for (node, incarnation) in running {
            let channel = self.channels[&node].clone();
            let client = self.addresses.local(node);
            answers.spawn(async move { (node, incarnation, ask(channel, client).await) });
        }
        let mut statuses = BTreeMap::new();
        for (node, incarnation, answer) in answers.join_all().await {
            let mut state = self.lock();
            let closed = state.closed;
            let node = state.node(node);
            // Since the request, it may have been killed or even restarted.
            if node.incarnation != incarnation {
                continue;
            }
            let id = node.id;
            let Some(up) = node.up_mut() else { continue };
            if let Ok(status) = &answer
                && self.membership.member(id) == Some(MemberId::default())
            {
                self.membership.add(id, status.member);
            }
            if answer.is_ok() && !up.ready {
                up.ready = true;
                if !closed {
                    self.recorder.node(id, incarnation, NodeState::Ready, "");
                }
            }
            statuses.insert(id, answer);
        }
        name_leaders(&mut statuses);
        self.note_leader(&statuses);
        statuses
    }

    fn note_leader(&self, statuses: &BTreeMap<NodeId, Result<NodeStatus, String>>) {
        let mut state = self.lock();
        let news = state.leaders.note(claims(statuses), Instant::now());
        if let Some(Claim { term, node }) = news.filter(|_| !state.closed) {
            self.recorder.leader(node, term);
        }
    }

    /// Returns the current leader, as far as the nodes that answer know.
    pub(super) async fn leader(&self) -> Option<NodeId> {
        if let System::File(file) = &self.config.system {
            return self.leader_described(file).await;
        }
        let statuses = self.observe().await;
        self.lock().leaders.current(claims(&statuses)).map(|claim| claim.node)
    }

    /// Stops recording, and prevents further starts.
    pub(super) fn close(&self) {
        self.lock().closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    pub(super) fn any_up(&self) -> bool {
        let mut state = self.lock();
        self.reap(&mut state);
        state.nodes.values().any(Node::is_up)
    }

    /// Undoes all link faults and terminates every node.
    pub(super) fn terminate_all(&self) {
        let nodes = self.hosts();
        let mut state = self.lock();
        state.link_faults.clear();
        if let Some(links) = &state.links {
            links.heal_all();
        }
        // A node that cannot be signalled is killed afterwards.
        let _ = self.signal(&mut state, &nodes, Signal::SIGTERM, |_| ());
        let _ = self.signal(&mut state, &nodes, Signal::SIGCONT, |up| up.paused = false);
    }

    /// Kills and reaps all remaining nodes, within a time limit and without an async runtime.
    pub(super) fn kill_and_reap_all(&self) {
        let nodes = self.hosts();
        let deadline = Instant::now() + REAP_TIMEOUT;
        let _ = self.signal(&mut self.lock(), &nodes, Signal::SIGKILL, |up| up.killed = true);
        while self.any_up() && Instant::now() < deadline {
            thread::sleep(LOOK);
        }
        self.hosts.values().for_each(|host| host.close());
        let mut state = self.lock();
        state.forwarders.abort_all();
        let wiring = (state.links.take(), state.network.take());
        drop(state);
        drop(wiring);
    }

    pub(super) fn remove_data(&self) -> Result<(), WorldError> {
        if self.config.keep_data {
            return Ok(());
        }
        let folders = |node| [self.data(node), self.set_aside(node)];
        for data in self.hosts().into_iter().flat_map(folders) {
            match std::fs::remove_dir_all(&data) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(WorldError::file("remove", data)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl State {
    /// Returns whether nothing is started or recorded any more.
    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns a node of this cluster; panics if there is none with this id.
    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes
            .get_mut(&id)
            .unwrap_or_else(|| panic!("{id} is not a node of this cluster"))
    }

    /// Returns whether a cut holds everything that a node sends, or everything that is sent to it.
    pub(super) fn is_cut_off(&self, node: NodeId) -> bool {
        let others = || self.nodes.keys().filter(|other| **other != node);
        let is_cut = |pair: Pair| self.link_faults.iter().any(|fault| fault.cuts(pair));
        others().next().is_some()
            && (others().all(|other| is_cut((*other, node))) || others().all(|other| is_cut((node, *other))))
    }
}

/// Returns the claims of the nodes that report themselves as the leader.
fn claims(statuses: &BTreeMap<NodeId, Result<NodeStatus, String>>) -> impl Iterator<Item = Claim> {
    statuses.iter().filter_map(|(node, status)| {
        let status = status.as_ref().ok().filter(|status| status.leads())?;
        Some(Claim {
            term: status.term,
            node: *node,
        })
    })
}
