//! The state of each node: up or down, leader or not, and whether it exited by itself.
//!
//! Crashes that we cause are recorded when we cause them. Other exits are reported by the node's program, or by a task
//! that waits for its end and so also notices a panic. Exiting because of a failed disk is correct, so it is excused
//! and no finding; nor is the exit of a member that is being removed. Leadership is taken from the nodes' own events,
//! at the instant at which they are recorded.
//!
//! A node whose disk has lied is not started again, since it may have lost data that it acknowledged. Nor is one that
//! refuses to start because its directory was damaged. A new member with an empty disk must replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tribunal_history::crash::{CrashCause, NodeExit, Termination};
use tribunal_history::evidence::{Role, SnapshotOrigin};
use tribunal_history::{Evidence, Incarnation, NodeId, NodeState, Term};
use tribunal_simulation::{Crash, DiskImage, Host, Recorded, World as Simulator};
use tribunal_store::consensus::{NodeSettings, REMOVED};
use tribunal_store::kv::Kv;

use super::program;
use tribunal_world::ClusterRecorder;

/// The nodes of a cluster, shared by the whole simulation.
pub(super) struct Lifecycles {
    simulator: Simulator,
    recorder: Arc<dyn ClusterRecorder>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Lifecycle>,
    /// The settings for each node's next start.
    settings: BTreeMap<NodeId, NodeSettings>,
    /// The snapshot that a node has saved last.
    saved_snapshot: Option<Kv>,
    /// Nodes whose next incarnation restores a snapshot, instead of running the store.
    restores: BTreeMap<NodeId, Kv>,
    /// Members that are being removed.
    leaving: BTreeSet<NodeId>,
    /// Nodes whose directory was modified by a fault, until they start from it.
    damaged: BTreeSet<NodeId>,
    /// Nodes that cannot return as the same members.
    lost: BTreeSet<NodeId>,
    /// The number of lying syncs of each node's disk when it was last wiped.
    lies_before: BTreeMap<NodeId, u64>,
    /// The term of each node that considers itself the leader.
    leaders: BTreeMap<NodeId, Term>,
    /// The last term whose leader was recorded.
    noted: Option<Term>,
    /// Number of terms that had a leader.
    elections: u64,
    /// The last term that each node led, and the term of the last entry in its log.
    led: BTreeMap<NodeId, Term>,
    ends_in: BTreeMap<NodeId, Term>,
    /// Number of each kind of rare event that the nodes recorded, by name.
    said: BTreeMap<&'static str, u64>,
    /// Number of armed crashes that happened (at a point, after some polls), of exits due to a failed disk, and of
    /// other rare events, by name.
    ends: BTreeMap<String, u64>,
    exits: Vec<NodeExit>,
    /// Nodes with an armed crash, each with its description.
    expected: BTreeMap<NodeId, String>,
    /// Nodes that may exit by themselves because their disks fail, each with the end of that permission.
    excused: BTreeMap<NodeId, Duration>,
}

/// Time after the repair of a disk in which an earlier failure may still end the node: longer than any disk operation
/// that was in progress, and than the store takes to notice the failure.
const GRACE: Duration = Duration::from_secs(5);

/// Delay between the exit of a node and its late start, like that of a supervisor.
const BEFORE_LATE_START: Duration = Duration::from_millis(100);

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifecycle {
    /// The process runs.
    Up {
        incarnation: Incarnation,
        /// True if it serves requests.
        is_ready: bool,
        is_paused: bool,
    },
    /// The process does not run.
    Down {
        /// The incarnation that ended.
        incarnation: Incarnation,
        /// True if we ended it, or a disk that we damaged did.
        by_us: bool,
        /// True if it ended by itself rather than by a crash that we caused.
        by_itself: bool,
    },
    /// The member has been removed, and will not return.
    Gone {
        /// The last incarnation.
        incarnation: Incarnation,
    },
}

impl Lifecycles {
    pub(super) fn new(simulator: Simulator, recorder: Arc<dyn ClusterRecorder>) -> Arc<Self> {
        Arc::new(Self {
            simulator,
            recorder,
            state: Mutex::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the first incarnation of a node.
    pub(super) fn boot(self: &Arc<Self>, node: NodeId, settings: NodeSettings) {
        self.lock().settings.insert(node, settings);
        self.on_incarnation_start(node, Incarnation(0));
        let lifecycles = Arc::clone(self);
        self.simulator.boot(node, move |env| {
            let settings = lifecycles.lock().settings.get(&node).cloned();
            let settings = settings.unwrap_or_else(|| unreachable!("{node} was given settings before its first start"));
            program::run_incarnation(env, node, settings, Arc::clone(&lifecycles))
        });
    }

    /// Sets the quota of every node from its next start on.
    #[cfg(test)]
    pub(super) fn set_quota(&self, bytes: u64) {
        for settings in self.lock().settings.values_mut() {
            settings.quota_bytes = bytes;
        }
    }

    pub(super) fn save_snapshot(&self, state: Kv) {
        self.lock().saved_snapshot = Some(state);
    }

    pub(super) fn take_saved_snapshot(&self) -> Option<Kv> {
        self.lock().saved_snapshot.take()
    }

    /// Makes the next incarnation of a node restore a snapshot to its empty disk. Its earlier exits no longer count.
    pub(super) fn request_restore(&self, node: NodeId, snapshot: Kv) {
        let mut state = self.lock();
        state.restores.insert(node, snapshot);
        state.exits.retain(|exit| exit.process().0 != node);
    }

    pub(super) fn take_restore_request(&self, node: NodeId) -> Option<Kv> {
        self.lock().restores.remove(&node)
    }

    /// Starts the first incarnation of a new member. Returns false if the node still has a member.
    pub(super) fn join(self: &Arc<Self>, node: NodeId, settings: NodeSettings) -> bool {
        match self.lifecycle(node) {
            None => {
                self.boot(node, settings);
                true
            }
            Some(Lifecycle::Gone { incarnation }) => {
                self.lock().settings.insert(node, settings);
                self.on_incarnation_start(node, Incarnation(incarnation.0 + 1));
                self.simulator.restart(node)
            }
            Some(Lifecycle::Up { .. } | Lifecycle::Down { .. }) => false,
        }
    }

    /// Marks a member that is being removed, or clears the mark once it is certain that it is not. A marked member may
    /// exit by itself.
    pub(super) fn set_leaving(&self, node: NodeId, is_leaving: bool) {
        let mut state = self.lock();
        if is_leaving {
            state.leaving.insert(node);
        } else {
            state.leaving.remove(&node);
        }
    }

    /// Stops a node whose member was removed, and wipes its disk.
    pub(super) fn remove(&self, node: NodeId) {
        self.simulator.disarm(node);
        self.clear_expected_crash(node);
        self.crash(node, Crash::PROCESS, "its member was removed");
        let lies = self.simulator.disk_counters(node).lying_syncs;
        let mut state = self.lock();
        if let Some(Lifecycle::Up { incarnation, .. } | Lifecycle::Down { incarnation, .. }) =
            state.nodes.get(&node).copied()
        {
            state.nodes.insert(node, Lifecycle::Gone { incarnation });
        }
        state.leaving.remove(&node);
        state.damaged.remove(&node);
        state.lost.remove(&node);
        state.led.remove(&node);
        state.ends_in.remove(&node);
        state.lies_before.insert(node, lies);
        drop(state);
        self.simulator.replace_disk(node, DiskImage::default());
    }

    /// Records that a fault modified the directory of a node that is down. The node may refuse to start from it.
    pub(super) fn mark_damaged(&self, node: NodeId) {
        self.lock().damaged.insert(node);
    }

    /// Gives up a node whose directory was damaged and that has not started from it.
    pub(super) fn give_up_damaged(&self, node: NodeId) {
        let mut state = self.lock();
        if state.damaged.remove(&node) {
            state.lost.insert(node);
        }
    }

    /// Handles a node that refuses to take part because of the state of its directory.
    pub(super) fn on_start_refused(&self, node: NodeId, incarnation: Incarnation, why: &str) {
        if !self.lock().damaged.contains(&node) {
            return self.record_exit(node, incarnation, why);
        }
        if self.mark_down(node, incarnation, true) {
            self.give_up_damaged(node);
            self.count_rare_event("starts-refused");
            let detail = format!("{why}; this is expected, because its data directory was damaged");
            self.recorder.node(node, incarnation, NodeState::Exited, &detail);
        }
    }

    /// Returns whether a node lost acknowledged data: its disk lied, or its directory was damaged.
    pub(super) fn has_lost_data(&self, node: NodeId) -> bool {
        self.lock().lost.contains(&node) || self.has_faked_sync(node)
    }

    /// Returns whether a sync of the node's disk has lied since the last wipe.
    pub(super) fn has_faked_sync(&self, node: NodeId) -> bool {
        let before = self.lock().lies_before.get(&node).copied().unwrap_or_default();
        self.simulator.disk_counters(node).lying_syncs > before
    }

    /// Counts a rare event.
    pub(super) fn count_rare_event(&self, what: &str) {
        *self.lock().ends.entry(what.to_owned()).or_default() += 1;
    }

    /// Starts the next incarnation of a node that is down. Returns false if the node is up or must not start again.
    pub(super) fn restart(self: &Arc<Self>, node: NodeId) -> bool {
        // A panic at this very instant may not be recorded yet.
        if let Some(Lifecycle::Up { incarnation, .. }) = self.lifecycle(node)
            && !self.simulator.is_up(node)
        {
            self.record_exit(node, incarnation, PANICKED);
        }
        let Some(Lifecycle::Down { incarnation, .. }) = self.lifecycle(node) else {
            return false;
        };
        if self.has_lost_data(node) {
            return false;
        }
        self.on_incarnation_start(node, Incarnation(incarnation.0 + 1));
        self.simulator.restart(node)
    }

    fn on_incarnation_start(self: &Arc<Self>, node: NodeId, incarnation: Incarnation) {
        let lifecycle = Lifecycle::Up {
            incarnation,
            is_ready: false,
            is_paused: false,
        };
        self.lock().nodes.insert(node, lifecycle);
        self.recorder.node(node, incarnation, NodeState::Started, "");
        let lifecycles = Arc::clone(self);
        drop(self.simulator.spawn(Host::Harness, async move {
            lifecycles.simulator.ended(node).await;
            lifecycles.record_exit(node, incarnation, PANICKED);
            // Recovery takes no virtual time: without a pause, a node that can never start would be restarted forever
            // at one instant.
            lifecycles.simulator.sleep(BEFORE_LATE_START).await;
            lifecycles.restart_after_disk_repair(node, incarnation);
        }));
    }

    /// Crashes a node in the given way. Returns false if it was down.
    pub(super) fn crash(&self, node: NodeId, crash: Crash, detail: &str) -> bool {
        let incarnation = match self.lifecycle(node) {
            Some(Lifecycle::Up { incarnation, .. }) if self.simulator.is_up(node) => incarnation,
            _ => return false,
        };
        self.mark_down(node, incarnation, true);
        self.recorder.node(node, incarnation, NodeState::Killed, detail);
        self.simulator.crash(node, crash)
    }

    /// Announces an armed crash: the node's next end is recorded as a crash at this place, unless the node reports a
    /// reason of its own.
    pub(super) fn expect_crash(&self, node: NodeId, place: String) {
        self.lock().expected.insert(node, place);
    }

    /// Returns whether an armed crash of the node is still pending.
    pub(super) fn has_armed_crash(&self, node: NodeId) -> bool {
        self.lock().expected.contains_key(&node)
    }

    /// Undoes [`Lifecycles::expect_crash`].
    pub(super) fn clear_expected_crash(&self, node: NodeId) {
        self.lock().expected.remove(&node);
    }

    /// Allows a node to exit by itself until it is pardoned, because its disk fails.
    pub(super) fn allow_exit(&self, node: NodeId) {
        self.lock().excused.insert(node, Duration::MAX);
    }

    /// Ends the permission after the repair of a disk. An earlier failure may still end the node, which is then
    /// restarted.
    pub(super) fn disallow_exit(&self, node: NodeId) {
        let until = self.simulator.now().saturating_add(GRACE);
        if let Some(excused) = self.lock().excused.get_mut(&node) {
            *excused = until.min(*excused);
        }
    }

    /// Restarts a node that ended because of a disk failure after the disk had been repaired, since nothing else does.
    fn restart_after_disk_repair(self: &Arc<Self>, node: NodeId, ended: Incarnation) {
        let is_pardoned = match self.lock().excused.get(&node) {
            Some(until) => *until != Duration::MAX && self.simulator.now() <= *until,
            None => false,
        };
        let is_down = matches!(self.lifecycle(node), Some(Lifecycle::Down { incarnation, by_itself: true, .. }) if incarnation == ended);
        if is_pardoned && is_down {
            self.restart_machine(node);
        }
    }

    /// Reboots the machine of a node that is down: the node starts from the durable contents of its disk.
    pub(super) fn restart_machine(self: &Arc<Self>, node: NodeId) -> bool {
        if self.has_lost_data(node) {
            return false;
        }
        let image = self.simulator.durable_image(node);
        self.simulator.replace_disk(node, image) && self.restart(node)
    }

    /// Returns whether a node is up and paused.
    pub(super) fn is_paused(&self, node: NodeId) -> bool {
        matches!(self.lifecycle(node), Some(Lifecycle::Up { is_paused: true, .. }))
    }

    /// Pauses a node (SIGSTOP). Returns false if it does not run.
    pub(super) fn pause(&self, node: NodeId) -> bool {
        self.set_paused(node, true)
    }

    /// Resumes a node (SIGCONT). Returns false if it was not paused.
    pub(super) fn resume(&self, node: NodeId) -> bool {
        self.set_paused(node, false)
    }

    fn set_paused(&self, node: NodeId, pause: bool) -> bool {
        let mut state = self.lock();
        let Some(Lifecycle::Up {
            incarnation, is_paused, ..
        }) = state.nodes.get_mut(&node)
        else {
            return false;
        };
        if *is_paused == pause {
            return false;
        }
        *is_paused = pause;
        let incarnation = *incarnation;
        drop(state);
        let (done, what) = if pause {
            (self.simulator.pause(node), NodeState::Paused)
        } else {
            (self.simulator.resume(node), NodeState::Resumed)
        };
        if done {
            self.recorder.node(node, incarnation, what, "");
        }
        done
    }

    /// Records that a node serves requests.
    pub(super) fn mark_ready(&self, node: NodeId, incarnation: Incarnation) {
        if let Some(Lifecycle::Up { is_ready, .. }) = self.lock().nodes.get_mut(&node) {
            *is_ready = true;
        }
        self.recorder.node(node, incarnation, NodeState::Ready, "");
    }

    /// Records that an incarnation ended by itself. Does nothing if its end is already recorded.
    pub(super) fn record_exit(&self, node: NodeId, incarnation: Incarnation, why: &str) {
        // If the node was restarted at the instant of its end, the task that waited for that end is only woken by the
        // next one, and must not consume the crash that is expected of the new incarnation.
        if !matches!(self.lifecycle(node), Some(Lifecycle::Up { incarnation: current, .. }) if current == incarnation) {
            return;
        }
        if why == PANICKED
            && let Some(place) = self.take_expected_crash(node)
        {
            if self.mark_down(node, incarnation, true) {
                let name = format!("crashes-{}", place.replace(' ', "-"));
                let detail = format!("it crashed {place}");
                *self.lock().ends.entry(name).or_default() += 1;
                self.recorder.node(node, incarnation, NodeState::Killed, &detail);
            }
            return;
        }
        let is_leaving = self.lock().leaving.contains(&node);
        if why == REMOVED && is_leaving {
            if self.mark_down(node, incarnation, true) {
                self.lock().nodes.insert(node, Lifecycle::Gone { incarnation });
                self.recorder.node(node, incarnation, NodeState::Exited, why);
            }
            return;
        }
        let now = self.simulator.now();
        let is_excused = self.lock().excused.get(&node).is_some_and(|until| now <= *until);
        if !self.mark_down(node, incarnation, is_excused) {
            return;
        }
        if let Some(Lifecycle::Down { by_itself, .. }) = self.lock().nodes.get_mut(&node) {
            *by_itself = true;
        }
        if is_excused {
            *self.lock().ends.entry("ends-of-failed-disks".to_owned()).or_default() += 1;
            let detail = format!("{why}; this is expected, because its disk is failing");
            self.recorder.node(node, incarnation, NodeState::Exited, &detail);
            return;
        }
        let exit = NodeExit::new(node, incarnation, Termination::Unknown, CrashCause::from_error(why));
        self.lock().exits.push(exit);
        self.recorder.node(node, incarnation, NodeState::Exited, why);
    }

    /// Takes the description of an armed crash, if there is one.
    fn take_expected_crash(&self, node: NodeId) -> Option<String> {
        self.lock().expected.remove(&node)
    }

    /// Marks an incarnation as down. Returns false if it was not up.
    fn mark_down(&self, node: NodeId, ending: Incarnation, by_us: bool) -> bool {
        let mut state = self.lock();
        match state.nodes.get_mut(&node) {
            Some(lifecycle @ Lifecycle::Up { .. }) => {
                if !matches!(*lifecycle, Lifecycle::Up { incarnation, .. } if incarnation == ending) {
                    return false;
                }
                *lifecycle = Lifecycle::Down {
                    incarnation: ending,
                    by_us,
                    by_itself: false,
                };
            }
            _ => return false,
        }
        state.leaders.remove(&node);
        true
    }

    /// Returns the state of a node.
    pub(super) fn lifecycle(&self, node: NodeId) -> Option<Lifecycle> {
        self.lock().nodes.get(&node).copied()
    }

    /// Returns the nodes that do not serve requests.
    pub(super) fn unready_nodes(&self) -> Vec<NodeId> {
        let state = self.lock();
        let is_ready =
            |lifecycle: &Lifecycle| matches!(lifecycle, Lifecycle::Up { is_ready: true, .. } | Lifecycle::Gone { .. });
        let waiting = state.nodes.iter().filter(|(_, lifecycle)| !is_ready(lifecycle));
        waiting.map(|(node, _)| *node).collect()
    }

    /// Returns the leader of the highest term.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let state = self.lock();
        state
            .leaders
            .iter()
            .max_by_key(|(_, term)| **term)
            .map(|(node, _)| *node)
    }

    /// Returns the number of terms that had a leader.
    pub(super) fn election_count(&self) -> u64 {
        self.lock().elections
    }

    /// Returns the counters of rare events, by name.
    pub(super) fn rare_event_counts(&self) -> BTreeMap<String, u64> {
        let state = self.lock();
        let said = RARE
            .into_iter()
            .map(|name| (name, state.said.get(name).copied().unwrap_or(0)));
        let said = said.map(|(name, count)| (name.to_owned(), count));
        said.chain(state.ends.iter().map(|(name, count)| (name.clone(), *count)))
            .collect()
    }

    /// Returns a sentence for each node that exited by itself.
    pub(super) fn crashes(&self) -> Vec<NodeExit> {
        self.lock().exits.clone()
    }

    /// Processes an event of a node.
    pub(super) fn on_evidence(&self, recorded: &Recorded) {
        let Host::Node(node) = recorded.place else {
            return;
        };
        let mut state = self.lock();
        if let Some(name) = rare_event_name(&recorded.stamped.evidence) {
            *state.said.entry(name).or_default() += 1;
        }
        let (role, term) = match &recorded.stamped.evidence {
            Evidence::Role { role, term } => (role, term),
            Evidence::Persist { term, .. } => {
                state.ends_in.insert(node, *term);
                return;
            }
            // The node starts from its directory as it is.
            Evidence::Boot { .. } => {
                state.damaged.remove(&node);
                return;
            }
            // The truncated entries were appended while this node was the leader.
            Evidence::Truncate { .. } => {
                let led = state.led.get(&node).copied();
                if led.is_some() && led == state.ends_in.remove(&node) {
                    *state.said.entry(DIVERGED).or_default() += 1;
                }
                return;
            }
            _ => return,
        };
        if *role != Role::Leader {
            state.leaders.remove(&node);
            return;
        }
        state.leaders.insert(node, *term);
        state.led.insert(node, *term);
        let is_news = state.noted.is_none_or(|noted| *term > noted);
        if is_news {
            state.noted = Some(*term);
            state.elections += 1;
            drop(state);
            self.recorder.leader(node, *term);
        }
    }
}

/// Returns the name of a rare event in coverage reports.
fn rare_event_name(evidence: &Evidence) -> Option<&'static str> {
    Some(match evidence {
        Evidence::Truncate { .. } => RARE[0],
        Evidence::Purge { .. } => RARE[1],
        Evidence::Snapshot {
            origin: SnapshotOrigin::Built,
            ..
        } => RARE[2],
        Evidence::Snapshot {
            origin: SnapshotOrigin::Received,
            ..
        } => RARE[3],
        Evidence::Configured { .. } => RARE[4],
        _ => return None,
    })
}

/// Counted when a deposed leader truncates entries that it had appended and that were never committed.
const DIVERGED: &str = "leaders-deposed-with-a-divergent-tail";

/// The names that [`rare_event_name`] returns, and [`DIVERGED`].
const RARE: [&str; 6] = [
    "conflicts-truncated",
    "logs-purged",
    "snapshots-taken",
    "snapshots-installed",
    "configurations-appended",
    DIVERGED,
];

/// The recorded reason for an end that the program did not report.
const PANICKED: &str = "its program panicked";
