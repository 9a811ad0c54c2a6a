//! Chooses the steps of the prober. It does no I/O: it is told what each step has shown, and returns the next one.
//!
//! For each promise, it leaves sets of voters able that are one short of a majority. A set with the leader shows a follower
//! that is counted too early, and one without it shows a leader that counts itself too early. Each set gets two kinds of probe:
//!
//! - A long one keeps sending every kind of write, because some stores give up on the quorum after a timeout.
//! - A brief one sends one kind alone. In the long probe, that write may only wait behind an earlier one.

use std::collections::VecDeque;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_workload::WriteKind;

use crate::checks::quorum::{Means, Obstacle, Probe, ProbeResponse, QuorumProbes};
use crate::config::quorum::QuorumPromise;

/// The number of times that a probe is tried until it gives a witness.
const ATTEMPTS: u32 = 3;

/// What is to be probed, and what the system and the machine allow.
#[derive(Clone, Debug)]
pub(super) struct ProbeRules {
    pub promise: QuorumPromise,
    /// The time for which a long probe keeps writing.
    pub silence: Duration,
    /// The kinds of write, the plain one first.
    pub kinds: Vec<WriteKind>,
    /// True if the plan finds the fewest nodes for both promises, even after a violation.
    pub measures: bool,
    pub forces_failover: bool,
    /// The time within which any majority must serve, if the system promises that.
    pub failover_bound: Option<Duration>,
    /// False if there may be more leaders than the one that is named, as in a store with partitions.
    pub has_one_leader: bool,
    pub can_pause: bool,
    pub can_cut: bool,
    pub can_hold_syncs: bool,
}

/// The next thing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait for a stable leader, and call [`Plan::rested`].
    Rest,
    /// Perform a probe, and call [`Plan::probed`].
    Probe(Purpose, ProbeOrder),
    /// Pause this leader until the others serve, and call [`Plan::failed_over`].
    Failover(NodeId),
    Done,
}

/// The reason for a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// One voter less than a majority must not suffice.
    Minority,
    /// The last probe gave no witness.
    Retry,
    /// A minority has sufficed, so even fewer voters may.
    Smaller,
    /// A majority should suffice.
    Control,
}

/// The settings of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeOrder {
    pub means: Means,
    pub able: Vec<NodeId>,
    pub kinds: Vec<WriteKind>,
    /// The time from the start of the fault to the first write.
    pub delay: Duration,
    /// The time for which writes keep coming. If it is zero, each node gets one.
    pub silence: Duration,
    /// True if the write of every node has to wait. Any of them may be the leader, and the others may only wait for that one.
    pub needs_every_node: bool,
}

/// Something that the plan has yet to do. It names nodes by their roles, since the leader may change until then.
#[derive(Clone, Copy, Debug)]
enum Task {
    Promise(QuorumPromise),
    Probe(Trial),
    Controls(Means),
    Failover,
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    purpose: Purpose,
    means: Means,
    size: usize,
    /// Selects the set. The first one has the leader.
    turn: usize,
    /// The only kind of write, in a brief probe or a control.
    kind: Option<WriteKind>,
    delay: Duration,
    silence: Duration,
    attempt: u32,
}

pub(super) struct Plan {
    rules: ProbeRules,
    tasks: VecDeque<Task>,
    /// The probe that has been ordered last.
    current: Option<Trial>,
    is_at_rest: bool,
    leader: Option<NodeId>,
    found: QuorumProbes,
}

impl Plan {
    /// `found` describes the cluster, and has no probes yet.
    pub(crate) fn new(rules: ProbeRules, found: QuorumProbes) -> Self {
        let mut tasks = VecDeque::from(QuorumPromise::ALL.map(Task::Promise));
        tasks.extend(rules.forces_failover.then_some(Task::Failover));
        Self {
            rules,
            tasks,
            current: None,
            is_at_rest: false,
            leader: None,
            found,
        }
    }

    pub(crate) fn next(&mut self) -> Step {
        // The last rest leaves a cluster that serves for the final reads.
        if !self.is_at_rest {
            return Step::Rest;
        }

        while let Some(task) = self.tasks.pop_front() {
            match task {
                Task::Promise(promise) => self.begin_promise(promise),
                Task::Controls(means) => self.begin_controls(means),
                Task::Probe(trial) => {
                    self.current = Some(trial);
                    self.is_at_rest = false;
                    return Step::Probe(trial.purpose, self.order(trial));
                }
                Task::Failover => {
                    let is_possible = self.found.voters.len() > 2 && !self.is_violated();
                    if let Some(leader) = self.leader.filter(|_| is_possible) {
                        self.is_at_rest = false;
                        return Step::Failover(leader);
                    }
                }
            }
        }
        Step::Done
    }

    /// Takes the leader of a cluster that serves, if it has a known one.
    pub(crate) fn rested(&mut self, result: Result<Option<NodeId>, Obstacle>) {
        self.is_at_rest = true;
        match result {
            Ok(leader) => {
                self.leader = leader;
                self.found.has_served = true;
            }
            Err(obstacle) => self.give_up(obstacle),
        }
    }

    /// Takes the result of the last order, or the reason why its fault did not work.
    pub(crate) fn probed(&mut self, result: Result<Probe, Obstacle>) {
        let trial = self.current.take().expect("a probe was ordered");
        let promise = trial.means.promise();
        let probe = match result {
            Ok(probe) => probe,
            // The pauses decide if the nodes have another way to each other.
            Err(Obstacle::Unconfirmed(_)) if trial.means != self.usual_means(promise) => {
                return self.repeat_brief_probes_by_pause(trial);
            }
            // Another set may be allowed, and show a violation.
            Err(obstacle @ Obstacle::Forbidden) => return self.note_gap(promise, obstacle),
            Err(obstacle) => {
                self.found.obstacles.insert(promise, obstacle);
                return self.drop_probes_of(promise);
            }
        };

        let is_acknowledged = matches!(probe.response, ProbeResponse::Acknowledged(_));
        let gap = probe.gap().filter(|_| self.needs_witness(trial, &probe));
        self.found.probes.push(probe);
        match gap {
            _ if is_acknowledged => self.after_acknowledgment(trial),
            Some(_) if trial.attempt < ATTEMPTS => self.tasks.push_front(Task::Probe(Trial {
                purpose: Purpose::Retry,
                attempt: trial.attempt + 1,
                ..trial
            })),
            Some(gap) => self.note_gap(promise, gap),
            None => {}
        }
    }

    /// Takes whether another node has served while the leader was paused.
    pub(crate) fn failed_over(&mut self, result: Result<bool, Obstacle>) {
        match result {
            Ok(has_served) => {
                self.found.has_failed_over = Some(has_served);
                self.tasks
                    .extend(QuorumPromise::ALL.map(Task::Promise).into_iter().filter(|_| has_served));
            }
            Err(Obstacle::Forbidden) => {}
            Err(obstacle) => self.give_up(obstacle),
        }
    }

    /// Ends the plan early.
    pub(crate) fn give_up(&mut self, obstacle: Obstacle) {
        self.found.obstacles.insert(QuorumPromise::Replicated, obstacle);
        self.tasks.clear();
        self.is_at_rest = true;
    }

    pub(crate) fn finish(mut self) -> QuorumProbes {
        // A write that waits for the syncs of a majority has also reached it.
        let found = &mut self.found;
        let waits_for_syncs = found.probes.iter().any(|probe| probe.means == Means::HoldSyncs)
            && !found.obstacles.contains_key(&QuorumPromise::Durable)
            && found.violation(QuorumPromise::Durable).is_none();
        found
            .obstacles
            .retain(|_, obstacle| !(waits_for_syncs && obstacle.is_missing_witness()));
        self.found
    }

    fn begin_promise(&mut self, promise: QuorumPromise) {
        let weaker_gap = self.found.obstacles.get(&QuorumPromise::Replicated);
        let could_close_gap = self.rules.can_hold_syncs && weaker_gap.is_some_and(Obstacle::is_missing_witness);
        let is_open = (promise <= self.rules.promise || could_close_gap) && !self.is_violated();
        let is_measured = self.rules.measures && !self.has_new_leader();
        if !(is_open || is_measured) || self.found.obstacles.contains_key(&promise) {
            return;
        }

        match promise {
            QuorumPromise::Replicated if self.found.voters.len() == 1 => {}
            QuorumPromise::Durable if !self.rules.can_hold_syncs => self.note_gap(promise, Obstacle::NoDisks),
            _ => {
                let means = self.usual_means(promise);
                if !self.has_new_leader() {
                    self.tasks.push_front(Task::Controls(means));
                }
                self.begin_size(Purpose::Minority, means, self.found.majority() - 1);
            }
        }
    }

    /// Plans the probes of the sets of one size, which is less than a quorum.
    fn begin_size(&mut self, purpose: Purpose, means: Means, size: usize) {
        // A write that waits for the syncs of a majority has also reached it, so a run needs little of the weaker promise.
        let is_thorough = self.rules.measures || means.promise() >= self.rules.promise || !self.rules.can_hold_syncs;
        let turns = match size {
            0 => 1,
            _ if self.leader.is_some() && self.rules.has_one_leader => 1 + usize::from(is_thorough),
            _ => self.found.voters.len(),
        };
        let each_turn = (0..turns).map(|turn| (means, turn));

        // Each pause may move an unknown leader out of the next set. A node that is cut off can still be asked.
        let cuts = means == Means::Pause && self.rules.can_cut && (self.leader.is_none() || self.has_new_leader());
        let cut = cuts.then_some((Means::Cut, 0));
        let sets: Vec<_> = match cut {
            Some(cut) if self.has_new_leader() => vec![cut],
            _ => cut.into_iter().chain(each_turn).collect(),
        };

        let trial = |&(means, turn): &(Means, usize), kind: Option<WriteKind>| Trial {
            purpose,
            means,
            size,
            turn,
            kind,
            delay: Duration::ZERO,
            silence: kind.map_or(self.rules.silence, |_| Duration::ZERO),
            attempt: 1,
        };
        let mut trials = Vec::from_iter(sets.iter().map(|set| trial(set, None)));

        if is_thorough && !self.has_new_leader() {
            let brief_sets = if cuts { &sets[..1] } else { &sets[..] };
            for set in brief_sets {
                trials.extend(self.rules.kinds[1..].iter().map(|kind| trial(set, Some(*kind))));
            }
        }
        self.do_next(trials);
    }

    /// Plans to find the smallest set from a majority upward that suffices. A store may wait for certain followers.
    fn begin_controls(&mut self, means: Means) {
        if self.found.obstacles.get(&means.promise()) == Some(&Obstacle::Forbidden) {
            return;
        }

        let voters = self.found.voters.len();
        let mut trials = Vec::new();
        for size in self.found.majority()..voters {
            let control = |turn, silence| Trial {
                purpose: Purpose::Control,
                means,
                size,
                turn,
                kind: Some(WriteKind::Plain),
                delay: Duration::ZERO,
                silence,
                attempt: 1,
            };
            trials.extend((0..voters - 1).map(|turn| control(turn, self.rules.silence)));

            // A promise of failover is doubted only after its whole time.
            let is_promised = means != Means::HoldSyncs && size == voters / 2 + 1;
            trials.extend(
                self.rules
                    .failover_bound
                    .filter(|_| is_promised)
                    .map(|bound| control(0, bound)),
            );
        }
        self.do_next(trials);
    }

    fn after_acknowledgment(&mut self, trial: Trial) {
        let promise = trial.means.promise();
        if trial.purpose == Purpose::Control {
            return self.after_control(trial);
        }
        self.drop_probes_of(promise);
        self.found.obstacles.remove(&promise);

        // Some node must run to answer the client.
        let smallest = usize::from(promise == QuorumPromise::Replicated);
        if self.rules.measures && trial.size > smallest {
            self.begin_size(Purpose::Smaller, self.usual_means(promise), trial.size - 1);
        }
    }

    /// A store that promises failover must serve every kind of write with this majority, and must keep serving.
    fn after_control(&mut self, served: Trial) {
        let is_alike =
            |trial: &Trial| (trial.means, trial.kind, trial.delay) == (served.means, served.kind, served.delay);
        self.tasks
            .retain(|task| !matches!(task, Task::Probe(trial) if is_alike(trial)));

        let is_first = served.kind == Some(WriteKind::Plain) && served.delay.is_zero();
        let is_promised = served.means != Means::HoldSyncs && served.size <= self.found.voters.len() / 2 + 1;
        let Some(bound) = self.rules.failover_bound.filter(|_| is_first && is_promised) else {
            return;
        };

        // A run has already seen a majority keep serving, in its walk or in its test of the followers.
        let late = self.rules.measures.then_some((WriteKind::Plain, self.rules.silence));
        let others = self.rules.kinds[1..].iter().map(|kind| (*kind, Duration::ZERO));
        let tries = others.chain(late).flat_map(|(kind, delay)| {
            [Duration::ZERO, bound].map(|silence| Trial {
                kind: Some(kind),
                delay,
                silence,
                ..served
            })
        });
        self.do_next(tries.collect());
    }

    /// Replaces a brief probe whose cut did not work with one for each set.
    fn repeat_brief_probes_by_pause(&mut self, trial: Trial) {
        let turns = (0..self.found.voters.len()).filter(|_| trial.kind.is_some());
        let means = Means::Pause;
        self.do_next(turns.map(|turn| Trial { means, turn, ..trial }).collect());
    }

    /// Returns true if a pass needs a write that has waited in this probe.
    fn needs_witness(&self, trial: Trial, probe: &Probe) -> bool {
        if !matches!(trial.purpose, Purpose::Minority | Purpose::Retry) || self.has_new_leader() {
            return false;
        }

        let has_waited_in_cut = |earlier: &Probe| {
            earlier.means == Means::Cut
                && earlier.kinds == probe.kinds
                && matches!(earlier.response, ProbeResponse::Waited)
        };
        match (trial.means, probe.leader) {
            // A follower is expected to reject writes while its leader is paused.
            (Means::Pause, Some(leader)) => probe.able.contains(&leader),
            (Means::Pause, None) => !self.found.probes.iter().any(has_waited_in_cut),
            (Means::Cut, _) => !self.rules.can_pause || trial.kind.is_some(),
            (Means::HoldSyncs, _) => true,
        }
    }

    fn order(&self, trial: Trial) -> ProbeOrder {
        // The followers change places after the failover, so that others are tried.
        let mut able = self.found.voters.clone();
        if self.has_new_leader() {
            able.reverse();
        }
        able.sort_by_key(|node| Some(*node) != self.leader);

        let keeps_leader = trial.purpose == Purpose::Control && self.leader.is_some();
        able[usize::from(keeps_leader)..].rotate_left(trial.turn);
        able.truncate(trial.size);
        ProbeOrder {
            means: trial.means,
            able,
            kinds: trial.kind.map_or_else(|| self.rules.kinds.clone(), |kind| vec![kind]),
            delay: trial.delay,
            silence: trial.silence,
            needs_every_node: self.leader.is_none() && trial.kind.is_none() && trial.means != Means::HoldSyncs,
        }
    }

    fn do_next(&mut self, trials: Vec<Trial>) {
        for trial in trials.into_iter().rev() {
            self.tasks.push_front(Task::Probe(trial));
        }
    }

    fn drop_probes_of(&mut self, promise: QuorumPromise) {
        self.tasks.retain(|task| match task {
            Task::Probe(Trial { means, .. }) | Task::Controls(means) => means.promise() != promise,
            Task::Promise(_) | Task::Failover => true,
        });
    }

    /// Keeps the first reason, and lets the other probes go on.
    fn note_gap(&mut self, promise: QuorumPromise, gap: Obstacle) {
        self.found.obstacles.entry(promise).or_insert(gap);
    }

    fn usual_means(&self, promise: QuorumPromise) -> Means {
        match promise {
            QuorumPromise::Replicated if self.rules.can_pause => Means::Pause,
            QuorumPromise::Replicated => Means::Cut,
            QuorumPromise::Durable => Means::HoldSyncs,
        }
    }

    fn has_new_leader(&self) -> bool {
        self.found.has_failed_over == Some(true)
    }

    fn is_violated(&self) -> bool {
        self.found.violation(self.rules.promise).is_some()
    }
}
