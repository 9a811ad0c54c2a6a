//! The bundled store, one step at a time: no timer fires, no message arrives and no time passes except in the steps of
//! a script.
//!
//! Timers are stopped ([`Node::stop_timers`]), and a step performs their work instead. A call between nodes arrives
//! only if the step is about it. A candidate sends its request once, so the request is held until its step; a leader
//! repeats its requests, so they are refused until then. Syncs end within the step, and a crash loses all unsynced
//! data. Before a step that a leader's lease forbids, the clocks that guard the lease are advanced.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tribunal_checker::raft::DurableLog;
use tribunal_env::{CallError, Env as _, Method, Transport as _};
use tribunal_history::{Evidence, LogIndex, NodeId, Term};
use tribunal_simulation::{
    CallDecision, Crash, Delay, DiskSettings, Host, LinkSettings, Settings, SimEnv, Simulation, StopReason,
    UnsyncedWeights, World as Simulator,
};
use tribunal_store::consensus::wire::{APPEND, INTRODUCE, PRE_VOTE, VOTE};
use tribunal_store::consensus::{ENTRIES_KEPT, HandlerError, Node, NodeSettings, PeerHandler, QUOTA_BYTES};
use tribunal_store::defect::Defects;
use tribunal_store::service::Consensus as _;
use tribunal_store::wal;

use super::audit::DurableFiles;
use super::{TOKEN, initial_member_id, peer};

/// Duration of a sync.
const SYNC: Duration = Duration::from_millis(5);

/// Interval between a leader's attempts to reach a member; allows for several syncs.
const HEARTBEAT: Duration = Duration::from_millis(20);

/// Longer than any script by the clocks of its nodes, so that no request is abandoned.
const ELECTION: Duration = Duration::from_secs(3600);

/// Duration of a step: some attempts of a leader, and some syncs.
const STEP: Duration = Duration::from_millis(200);

/// Interval between checks whether a leader has committed something: less than a sync.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// Number of entries between snapshots: so many that none is taken.
const SNAPSHOT_COUNT: u64 = 1 << 40;

const STAND: Method = "script/stand";
const BEAT: Method = "script/heartbeat";
const LOOK: Method = "script/look";

/// The calls that may pass at present.
#[derive(Clone, Debug, Default)]
struct AllowedCalls {
    from: Option<NodeId>,
    to: Vec<NodeId>,
    method: Method,
}

/// The state of a node, seen from outside.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Its durable vote: the term and the candidate.
    pub vote: Option<(Term, NodeId)>,
    /// The terms of the entries in its durable log, from index 0 on.
    pub terms: Vec<Term>,
    /// True if it considers itself the leader.
    pub leads: bool,
    /// Index of the last entry that it knows to be committed.
    pub committed: u64,
}

/// A cluster that follows a script.
pub struct Scripted {
    simulation: Simulation,
    world: Simulator,
    nodes: u16,
    open: Arc<Mutex<AllowedCalls>>,
    logs: BTreeMap<NodeId, DurableLog>,
    /// The reason why each node exited by itself.
    ended: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// Number of commit events of each node.
    commits: Arc<Mutex<BTreeMap<NodeId, u64>>>,
    defects: Defects,
}

impl Scripted {
    /// Creates a cluster in which every node is a candidate in term 1 and has voted for itself.
    ///
    /// # Errors
    /// Returns a human-readable error if a node did not start.
    pub fn found(nodes: u16, defects: Defects) -> Result<Self, String> {
        let simulation = Simulation::new(Settings {
            forget_evidence: true,
            ..Settings::default()
        });
        let world = simulation.world();
        world.set_links(LinkSettings {
            delay: Delay::NONE,
            ..LinkSettings::default()
        });
        let open: Arc<Mutex<AllowedCalls>> = Arc::default();
        world.rule_calls({
            let open = Arc::clone(&open);
            move |from, to, method| ruling_for_call(&lock(&open), from, to, method)
        });
        let mut scripted = Self {
            simulation,
            world,
            nodes,
            open,
            logs: BTreeMap::new(),
            ended: Arc::default(),
            commits: Arc::default(),
            defects,
        };
        scripted.world.listen({
            let commits = Arc::clone(&scripted.commits);
            move |recorded| {
                if let (Host::Node(node), Evidence::Commit { .. }) = (recorded.place, &recorded.stamped.evidence) {
                    *lock(&commits).entry(node).or_default() += 1;
                }
            }
        });
        let all = || (1..=nodes).map(NodeId);
        for node in all() {
            scripted.world.add_member(initial_member_id(node), node);
            scripted.world.set_disk(
                node,
                DiskSettings {
                    sync: Delay::uniform(SYNC, SYNC),
                    unsynced: UnsyncedWeights::LOST,
                    ..DiskSettings::default()
                },
            );
        }
        for node in all() {
            scripted.boot(node);
        }
        scripted.run_step()?;
        for node in all() {
            scripted.look(node)?;
        }
        Ok(scripted)
    }

    fn boot(&self, node: NodeId) {
        let settings = NodeSettings {
            name: node.to_string(),
            peers: (1..=self.nodes).map(NodeId).map(peer).collect(),
            token: TOKEN.to_owned(),
            client_urls: vec![format!("http://{node}:2379")],
            heartbeat: HEARTBEAT,
            election: ELECTION,
            joining: None,
            snapshot_count: SNAPSHOT_COUNT,
            entries_kept: ENTRIES_KEPT,
            quota_bytes: QUOTA_BYTES,
            wal: wal::Settings::default(),
            forces_new_cluster: false,
            defects: self.defects.clone(),
        };
        let ended = Arc::clone(&self.ended);
        self.world.boot(node, move |env| {
            let settings = settings.clone();
            let ended = Arc::clone(&ended);
            async move {
                let why = run_incarnation(env, settings).await;
                lock(&ended).insert(node, why);
            }
        });
    }

    /// Lets the election timeout of a node expire. Only `voters` answer its pre-vote.
    ///
    /// # Errors
    /// Returns a human-readable error if the simulation stopped. The other steps do the same.
    pub fn stand(&mut self, node: NodeId, voters: &[NodeId]) -> Result<(), String> {
        self.expire_leader_lease(node);
        for other in voters {
            self.expire_leader_lease(*other);
        }
        // The node abandons its earlier requests.
        self.world.lose_held(Host::Node(node));
        self.allow_calls(node, voters, PRE_VOTE);
        self.send_control(node, STAND)?;
        Ok(self.run_step()?)
    }

    /// Delivers a candidate's vote request to a node, and the response to the candidate.
    pub fn vote(&mut self, candidate: NodeId, voter: NodeId) -> Result<(), String> {
        self.expire_leader_lease(voter);
        self.allow_calls(candidate, &[voter], VOTE);
        self.world.rule_again();
        Ok(self.run_step()?)
    }

    /// Lets a leader replicate to a node until nothing is left to send.
    pub fn append(&mut self, leader: NodeId, follower: NodeId) -> Result<(), String> {
        self.allow_calls(leader, &[follower], APPEND);
        self.send_control(leader, BEAT)?;
        let commits = |scripted: &Self| lock(&scripted.commits).get(&leader).copied();
        let before = commits(self);
        let until = self.world.now() + STEP;
        while self.world.now() < until && commits(self) == before {
            self.run_for(LOOK_AGAIN)?;
        }
        Ok(self.block_calls_and_check()?)
    }

    /// Cuts the power of a node and starts it again.
    pub fn crash(&mut self, node: NodeId) -> Result<(), String> {
        self.world.crash(node, Crash::REBOOT);
        self.world.restart(node);
        Ok(self.run_step()?)
    }

    /// Returns the state of a node.
    pub fn look(&mut self, node: NodeId) -> Result<Seen, String> {
        let answer = self.send_control(node, LOOK)?;
        let (head, committed) = answer.split_first().ok_or("a node did not respond")?;
        let committed = committed.try_into().map(u64::from_le_bytes);
        let log = self.durable_log(node);
        let end = log.end().map_or(0, |end| end.index.0 + 1);
        let vote = log.vote();
        let terms = (0..end).map_while(|index| log.position(LogIndex(index)).map(|position| position.term));
        let terms = terms.collect();
        let vote = vote.and_then(|vote| {
            let mut all = (1..=self.nodes).map(NodeId);
            Some((vote.term, all.find(|node| initial_member_id(*node) == vote.voted_for)?))
        });
        Ok(Seen {
            vote,
            terms,
            leads: *head != 0,
            committed: committed.map_err(|_| "a node sent an unexpected response")?,
        })
    }

    /// Advances the clock of a node that knows a leader beyond the lease that keeps it from voting for others. A
    /// candidate knows none, and would abandon its requests.
    fn expire_leader_lease(&mut self, node: NodeId) {
        if self.durable_log(node).vote().is_some_and(|vote| vote.committed) {
            self.world.leap(Host::Node(node), ELECTION + STEP);
        }
    }

    fn durable_log(&mut self, node: NodeId) -> &DurableLog {
        let log = self.logs.entry(node).or_default();
        self.world
            .with_durable(node, |durable| log.refresh(&DurableFiles(durable)));
        log
    }

    fn allow_calls(&self, from: NodeId, to: &[NodeId], method: Method) {
        *lock(&self.open) = AllowedCalls {
            from: Some(from),
            to: to.to_vec(),
            method,
        };
    }

    /// Runs a step with the open calls, and then closes them.
    fn run_step(&mut self) -> Result<(), StepError> {
        self.run_for(STEP)?;
        self.block_calls_and_check()
    }

    fn run_for(&mut self, time: Duration) -> Result<(), StepError> {
        self.simulation.run_for(time).map_err(StepError::Stopped)
    }

    /// Closes all calls, and returns an error if the simulator has a finding.
    fn block_calls_and_check(&self) -> Result<(), StepError> {
        *lock(&self.open) = AllowedCalls::default();
        let (findings, _) = self.world.findings();
        match findings.first() {
            Some(finding) => Err(StepError::Finding(finding.to_string())),
            None => Ok(()),
        }
    }

    fn send_control(&mut self, node: NodeId, what: Method) -> Result<Bytes, StepError> {
        let env = self.world.env(Host::Harness).ok_or(StepError::HarnessStopped)?;
        let call = async move {
            env.transport()
                .call(initial_member_id(node), what, Bytes::new(), STEP)
                .await
        };
        let answer = self.simulation.run_until(2 * STEP, call).map_err(StepError::Stopped)?;
        answer.map_err(|error| {
            let ended = lock(&self.ended);
            match ended.get(&node) {
                Some(why) => StepError::Exited {
                    node,
                    reason: why.clone(),
                },
                None => StepError::NoResponse {
                    node,
                    reason: error.to_string(),
                },
            }
        })
    }
}

/// The reason why a step could not be completed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("{0}")]
    Stopped(StopReason),
    #[error("{0}")]
    Finding(String),
    #[error("the harness has stopped")]
    HarnessStopped,
    #[error("{node} exited: {reason}")]
    Exited { node: NodeId, reason: String },
    #[error("{node} does not respond: {reason}")]
    NoResponse { node: NodeId, reason: String },
}

// The public steps return their errors as text.
impl From<StepError> for String {
    fn from(error: StepError) -> Self {
        error.to_string()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn ruling_for_call(open: &AllowedCalls, from: Host, to: Host, method: Method) -> CallDecision {
    let (Host::Node(from), Host::Node(to)) = (from, to) else {
        return CallDecision::Pass;
    };
    let is_open = open.from == Some(from) && open.to.contains(&to) && open.method == method;
    // The check whether a member has lost its data directory is not part of the protocol model.
    if is_open || method == INTRODUCE {
        CallDecision::Pass
    } else if method == VOTE {
        CallDecision::Hold
    } else {
        CallDecision::Refuse
    }
}

/// Runs one incarnation of a node; returns the reason for its end.
async fn run_incarnation(env: SimEnv, settings: NodeSettings) -> String {
    let node = match Node::start(env.clone(), settings).await {
        Ok(node) => node,
        Err(error) => return format!("it failed to start: {error}"),
    };
    node.stop_timers();
    let peers = PeerHandler::new(node.clone());
    env.serve({
        let node = node.clone();
        move |from, method, body| {
            let peers = peers.clone();
            let node = node.clone();
            async move {
                match from {
                    Host::Node(_) => peers.call(method, body).await.map_err(|error| match error {
                        HandlerError::Refused(why) => CallError::Refused(why),
                        HandlerError::Failed(why) => CallError::TimedOut(why),
                    }),
                    Host::Client(_) | Host::Harness => Ok(handle_control(&node, method).await),
                }
            }
        }
    });
    node.failed().await
}

async fn handle_control(node: &Node<SimEnv>, what: Method) -> Bytes {
    match what {
        STAND => node.stand().await,
        BEAT => node.send_heartbeat().await,
        _ => {}
    }
    let status = node.status();
    let mut answer = vec![u8::from(node.is_elected())];
    answer.extend_from_slice(&status.committed.0.to_le_bytes());
    answer.into()
}
