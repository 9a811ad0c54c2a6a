//! The walk between majorities.
//!
//! A consensus protocol is safe because any two majorities share a node. Ordinary faults hardly test that, since the
//! cluster heals after each of them. The walk connects one bare majority at a time, and moves straight to another that
//! shares as few nodes with it as possible. Everything then depends on what the shared node remembers, so that one often
//! restarts in between.
//!
//! ```text
//! connected   n1 n2    n2 n3    n3 n1    n3 n2
//! shared            n2       n3       n3, restarted
//! ```
//!
//! Other moves interrupt something that the cluster does, such as a vote or a snapshot, and then need that node.
//!
//! A schedule has the whole walk as one step. `plan` chooses its moves, `drive/walk/` makes them, and the clients of
//! the run follow the orders in a [`WalkLink`].
//!
//! Sequences, shrinking and the records of simulations therefore need nothing else. The faults within a walk get step
//! numbers from 500,000,000. They do not count toward coverage, since many are too short to be proved.

mod agenda;
mod moves;
pub mod plan;
pub mod situation;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tribunal_history::fault::Injected;
use tribunal_history::{Fault, FaultKind, NodeId, Schedule, Step};

use self::plan::Move;
use self::situation::Situation;
use crate::drive::StoreObserver;
use crate::schedule::{WARM_UP, millis};

/// The name of the walk in flags, schedules and histories.
pub const NAME: &str = Injected::WALK;

/// The smallest cluster that has more than one majority.
pub const NODES_MIN: u16 = 3;

/// Returns true if this fault of a schedule stands for a whole walk.
pub fn is_walk(fault: &Fault) -> bool {
    fault.injected() == Injected::Walk
}

/// Adds a walk to a schedule, for this part of the run.
pub fn add_to(schedule: &mut Schedule, span: Range<Duration>) {
    let start = span.start.max(WARM_UP);
    let step = Step {
        at_ms: millis(start),
        duration_ms: millis(span.end.saturating_sub(start)),
        fault: Injected::Walk.to_fault(),
    };
    let index = schedule.steps.partition_point(|other| other.at_ms < step.at_ms);
    schedule.steps.insert(index, step);
}

/// The requests that the connected nodes get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Load {
    /// Reads and writes.
    Mixed,
    /// Writes to this node, each before the last one is acknowledged.
    Rush(NodeId),
    /// Only reads, so that a new leader must serve before it has committed anything.
    Reads,
    /// Few writes, each with time to succeed, because the walk waits for one.
    Probes,
    /// None, so that a term can end without an entry.
    Quiet,
}

/// What the walk needs from the clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// Change the load.
    Load {
        /// The requests for the connected nodes.
        load: Load,
        /// The other nodes.
        cut_off: Vec<NodeId>,
        /// The time that the store takes to fail over.
        failover: Duration,
    },
    /// Send so many writes to a node at once.
    Burst(NodeId, u32),
    /// Wait until a node that has restarted accepts connections.
    AwaitRestart(NodeId),
    /// Read the keys that were not yet read under this leader.
    Audit(Option<NodeId>),
    /// Read all keys on a node that was just upgraded.
    AuditUpgrade(NodeId),
    /// Compare the replicas. All nodes are connected, and there is no load.
    Compare,
    /// Wait until the followers have caught up. All nodes are connected, and the load goes on.
    AwaitFollowers,
    /// Return to the ordinary workload.
    End,
}

/// What a walk may do with a store, and what it may expect.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WalkRules {
    /// The nodes that only support the others, and are part of no majority.
    pub supporting: Vec<NodeId>,
    /// True if nodes may be killed and restarted.
    pub may_restart: bool,
    /// True if the replicas can be compared.
    pub can_compare: bool,
    /// True if they are also compared after the restarts of the schedule.
    pub compares_after_restarts: bool,
    /// True if the schedule has times that no order may delay.
    pub has_own_times: bool,
    /// True if the nodes report how far they have come, and must catch up.
    pub can_await_followers: bool,
    /// True if the walk may also change the members and hand over the leadership, as far as the cluster can.
    pub may_operate: bool,
    /// True if one node may lose all of its data.
    pub may_wipe: bool,
    /// True if each node is to move to the cluster's other version.
    pub upgrades: bool,
    /// True if a member change need not be complete before the next move.
    pub overlaps_member_changes: bool,
    /// The faults that the store claims to tolerate, beyond cuts and restarts.
    pub claimed: Vec<FaultKind>,
    /// The situations that the system allows.
    pub situations: Vec<Situation>,
    /// Those of them that the walk begins with.
    pub first_situations: Vec<Situation>,
    /// The moves of every round. If there are none, the seed chooses them.
    pub moves: Vec<Move>,
    /// The time within which any majority must acknowledge a write, if the store promises that.
    pub failover_bound: Option<Duration>,
    /// The time within which a cluster without faults must acknowledge a write.
    pub recovery_bound: Duration,
    /// True if the walk goes on after an outage or a stuck follower, once the cluster serves again.
    pub outlasts_outages: bool,
}

/// What a walk has observed beside the history.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WalkResult {
    /// The nodes without which a write has succeeded.
    pub dispensable: BTreeSet<NodeId>,
    /// The nodes that were cut off while the others missed the failover bound, and the start of that wait.
    pub outage: Option<(Vec<NodeId>, Duration)>,
    /// True if the replicas have diverged.
    pub has_diverged: bool,
    /// True if a connected follower has not caught up.
    pub has_stuck_follower: bool,
    /// True if the walk has gone on after the outage or the stuck follower.
    pub has_gone_on: bool,
    /// The wait in which the connected cluster acknowledged no write, if a restart has then helped.
    pub unrecovered: Option<Range<Duration>>,
    /// The [openings](plan::opening_names) of which it has made every move.
    pub openings: BTreeSet<&'static str>,
    /// The situations in which the activity was seen, and the fault has had an effect.
    pub situations: BTreeSet<Situation>,
    /// The latest moves, each with its start.
    pub moves: VecDeque<(Duration, Move)>,
}

impl WalkResult {
    /// Returns true if the walk has found a violation.
    pub fn has_violation(&self) -> bool {
        self.outage.is_some() || self.has_diverged || self.has_stuck_follower
    }

    /// Returns true if an outage has ended the walk.
    pub fn has_ended_at_outage(&self) -> bool {
        self.outage.is_some() && !self.has_gone_on
    }
}

/// The control of real processes that interruptions need.
pub trait NodeControl {
    /// While this is set, the end of a kill does not wait until its nodes are ready, and only the end of an upgrade starts its node.
    fn set_hurried(&self, is_hurried: bool);

    /// Returns true if the nodes' disks can hold operations.
    fn has_traps(&self) -> bool;

    /// Releases the operation that a node's disk holds. Unless `except` is `None`, it holds the next one of any other kind.
    fn set_trap(&self, node: NodeId, except: Option<&BTreeSet<String>>);

    /// Returns the kind of operation that the node's trap holds, such as `before rename *.snap`.
    fn held(&self, node: NodeId) -> Option<String>;
}

/// Connects the nemesis with the clients, which run beside it.
pub struct WalkLink<'a> {
    pub(crate) store: &'a dyn StoreObserver,
    pub(crate) rules: WalkRules,
    nodes: Option<&'a dyn NodeControl>,
    orders: Mutex<VecDeque<Order>>,
    new_order: Notify,
    result: Mutex<WalkResult>,
}

impl<'a> WalkLink<'a> {
    /// Creates the link of a run.
    pub fn new(store: &'a dyn StoreObserver, rules: WalkRules) -> Self {
        Self {
            store,
            rules,
            nodes: None,
            orders: Mutex::default(),
            new_order: Notify::new(),
            result: Mutex::default(),
        }
    }

    /// Adds the control of the nodes, if they are real processes.
    #[must_use]
    pub fn with_control(self, nodes: Option<&'a dyn NodeControl>) -> Self {
        Self { nodes, ..self }
    }

    pub(crate) fn disks(&self) -> Option<&'a dyn NodeControl> {
        self.nodes.filter(|nodes| nodes.has_traps())
    }

    pub(crate) fn set_hurried(&self, is_hurried: bool) {
        self.nodes.inspect(|nodes| nodes.set_hurried(is_hurried));
    }

    /// Returns the oldest order that is not complete.
    pub fn current_order(&self) -> Option<Order> {
        self.orders().front().cloned()
    }

    /// Marks the current order as complete.
    pub fn complete_order(&self) {
        self.orders().pop_front();
        self.store.events().inspect(|events| events.notify_one());
    }

    /// Completes when an order is added, or if one was since the last call.
    pub async fn next_order(&self) {
        self.new_order.notified().await;
    }

    pub(crate) fn add_orders(&self, orders: impl IntoIterator<Item = Order>) {
        self.orders().extend(orders);
        self.new_order.notify_one();
    }

    /// Returns the observations so far.
    pub fn result(&self) -> MutexGuard<'_, WalkResult> {
        self.result.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if the walk has ended at an outage, a divergence or a stuck follower.
    pub fn has_found_violation(&self) -> bool {
        // Every wrong read after a divergence would be its symptom, so no walk goes on after one.
        let result = self.result();
        result.has_diverged || result.has_violation() && !result.has_gone_on
    }

    pub(crate) fn orders(&self) -> MutexGuard<'_, VecDeque<Order>> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
