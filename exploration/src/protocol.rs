//! The protocol of the bundled store: openraft's rules, on a log in which votes and entries are one ordered stream, so
//! that a durable vote makes everything durable that was written before it.
//!
//! Source: openraft 0.10.0-alpha.37, `engine/`; Raft dissertation §3 to §6. Where the two differ, the model follows
//! openraft: a vote for the established leader of a term replaces one for another candidate, and an entry that a
//! leader's message contradicts is truncated at once.
//!
//! The model has no time. A timeout may fire at any moment, so leases protect nothing here, and what holds in the model
//! holds for any clocks. Also left out are learners that wait to be promoted, and a leader that removes itself.
//! Snapshots are in `snapshots.rs`.

use crate::defect::Defect;
use crate::invariant::Invariant;
use crate::settings::Settings;
use crate::state::{Entry, Log, NODES_MAX, Node, NodeIndex, Nodes, OnDisk, Read, Role, State, Vote};
use crate::step::Step;

impl Settings {
    /// Returns the cluster as it was founded.
    pub fn founded(&self) -> State {
        State::founded(Nodes::first(self.founders))
    }

    /// Adds the possible next steps to `steps`; some of them may change nothing.
    pub fn steps(&self, state: &State, steps: &mut Vec<Step>) {
        let nodes = || 0..self.nodes;
        for node in nodes() {
            let own = state.node(node);
            self.steps_of_any(state, node, steps);
            match own.role {
                Role::Leader => self.steps_of_leader(state, node, steps),
                Role::Candidate => {
                    for voter in state.voters(node).iter() {
                        if !own.granted.has(voter) {
                            let vote = |heard| Step::Vote {
                                candidate: node,
                                voter,
                                heard,
                            };
                            steps.push(vote(true));
                            if self.is_slow {
                                steps.push(vote(false));
                            }
                        }
                    }
                }
                Role::Follower => {}
            }
        }
    }

    fn steps_of_any(&self, state: &State, node: NodeIndex, steps: &mut Vec<Step>) {
        let own = state.node(node);
        if self.may_stand(state, node) && (!self.pre_vote || self.would_win(state, node)) {
            steps.push(Step::Stand { node });
        }
        if self.pre_vote && !own.leads() && state.voters(node).has(node) {
            let later = state.voters(node).iter();
            let later = later.filter(|from| state.node(*from).vote.term > own.vote.term);
            let later = later.filter(|from| !state.would_vote(*from, node));
            steps.extend(later.map(|from| Step::Learn { node, from }));
        }
        if own.durable < own.log.last() {
            steps.push(Step::Sync { node });
        }
        steps.extend(own.kept().map(|kept| Step::Crash { node, kept }));
        if self.has_snapshots && own.may_snapshot() {
            steps.push(Step::Snapshot { node });
        }
    }

    fn steps_of_leader(&self, state: &State, leader: NodeIndex, steps: &mut Vec<Step>) {
        let own = state.node(leader);
        let last = own.log.last();
        for follower in (0..self.nodes).filter(|node| *node != leader) {
            let known = own.matched[usize::from(follower)].min(last);
            let other = &state.node(follower).log;
            let same = own.log.common(other);
            let reaches = same >= own.snapshot;
            let sent = match (reaches, self.is_slow) {
                (true, true) => known..=last,
                (true, false) => last..=last,
                // A message that lacks the entries the follower needs acts only as a heartbeat.
                (false, _) => known.min(same)..=known.min(same),
            };
            steps.extend(sent.map(|upto| Step::Append { leader, follower, upto }));
            if (self.is_slow || !reaches) && !state.node(follower).leads() {
                let differing = own.snapshot.max(same + 1)..=last.min(other.last());
                steps.extend(differing.map(|at| Step::Probe { leader, follower, at }));
            }
            if self.may_send_snapshot(own, state.node(follower)) {
                steps.push(Step::Install { leader, follower });
            }
        }
        if self.has_writes && last < self.entries {
            steps.push(Step::Write { leader });
        }
        if self.has_reads {
            steps.push(Step::Read { leader });
            let ready = state
                .voters(leader)
                .iter()
                .filter(|to| *to != leader && state.node(*to).log == own.log && self.may_stand(state, *to));
            steps.extend(ready.map(|to| Step::Transfer { leader, to }));
        }
        if self.has_changes && last < self.entries && self.may_change(state, leader) {
            let others = (0..self.nodes).filter(|node| *node != leader);
            steps.extend(others.map(|member| Step::Change { leader, member }));
        }
    }

    /// Returns true if a node may start an election: it is a voter, and a leader's first entry still fits into its log.
    fn may_stand(&self, state: &State, node: NodeIndex) -> bool {
        let own = state.node(node);
        !own.leads() && own.vote.term < self.terms && own.log.last() < self.entries && state.voters(node).has(node)
    }

    fn would_win(&self, state: &State, node: NodeIndex) -> bool {
        let voters = state.voters(node);
        let grant = |granted: Nodes, voter: NodeIndex| {
            if state.would_vote(voter, node) {
                granted.with(voter)
            } else {
                granted
            }
        };
        voters.majority_in(voters.iter().fold(Nodes::only(node), grant))
    }

    /// Returns true if a leader may change the members: one change at a time, and none before it has committed an entry
    /// of its own term.
    fn may_change(&self, state: &State, leader: NodeIndex) -> bool {
        let own = state.node(leader);
        let is_own_term = own.commit > 0 && own.log.entry(own.commit).term() == own.vote.term;
        own.log.changed_at() <= own.commit && (is_own_term || self.defect == Some(Defect::ChangeBeforeCommit))
    }

    /// Returns the state after a step; `None` if nothing has changed.
    pub fn take(&self, state: &State, step: Step) -> Option<State> {
        let mut turn = Transition {
            settings: self,
            state: *state,
        };
        turn.take(step);
        turn.end_read();
        (turn.state != *state).then_some(turn.state)
    }

    pub(crate) fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}

impl State {
    /// Returns true if a node would vote for another one that stands in the term after its own.
    pub fn would_vote(&self, voter: NodeIndex, candidate: NodeIndex) -> bool {
        let own = self.node(voter);
        let asks = self.node(candidate);
        !asks.log.is_behind(&own.log) && Vote::of(asks.vote.term + 1, candidate).replaces(own.vote)
    }
}

/// A step that is being taken.
pub(crate) struct Transition<'a> {
    pub settings: &'a Settings,
    pub state: State,
}

impl Transition<'_> {
    fn take(&mut self, step: Step) {
        match step {
            Step::Stand { node } => self.stand(node),
            Step::Transfer { to, .. } => self.stand(to),
            Step::Learn { node, from } => {
                let vote = self.state.node(from).vote;
                self.defer_to(node, vote);
            }
            Step::Vote {
                candidate,
                voter,
                heard,
            } => self.ask_for_vote(candidate, voter, heard),
            Step::Append { leader, follower, upto } => self.append(leader, follower, upto),
            Step::Probe { leader, follower, at } => {
                if self.receive_from_leader(leader, follower) {
                    self.truncate(follower, at - 1);
                }
            }
            Step::Write { leader } => {
                let term = self.state.node(leader).vote.term;
                self.propose(leader, Entry::of(term));
            }
            Step::Change { leader, member } => {
                let voters = self.state.voters(leader).toggled(member);
                let term = self.state.node(leader).vote.term;
                self.propose(leader, Entry::change(term, voters));
            }
            Step::Sync { node } => {
                self.state.node_mut(node).sync();
                self.count(node);
            }
            Step::Crash { node, kept } => self.crash(node, kept),
            Step::Snapshot { node } => self.snapshot(node),
            Step::Install { leader, follower } => self.install(leader, follower),
            Step::Read { leader } => self.read(leader),
        }
    }

    fn violate(&mut self, invariant: Invariant) {
        self.state.violated |= invariant.bit();
    }

    /// Saves a vote, which also makes everything durable that was written before it.
    fn save_vote(&mut self, node: NodeIndex, vote: Vote) {
        let own = self.state.node_mut(node);
        if own.vote != vote {
            own.vote = vote;
            own.sync();
        }
    }

    fn stand(&mut self, node: NodeIndex) {
        let term = self.state.node(node).vote.term + 1;
        self.save_vote(node, Vote::of(term, node));
        let own = self.state.node_mut(node);
        own.follow();
        own.role = Role::Candidate;
        own.granted = Nodes::only(node);
        self.lead_if_elected(node);
    }

    /// Adopts the later term of another node's vote, but not its knowledge of a leader.
    fn defer_to(&mut self, node: NodeIndex, vote: Vote) {
        if vote.term > self.state.node(node).vote.term {
            self.save_vote(node, vote.established(false));
            self.state.node_mut(node).follow();
        }
    }

    fn ask_for_vote(&mut self, candidate: NodeIndex, voter: NodeIndex, heard: bool) {
        let request = self.state.node(candidate).vote;
        let own = self.state.node(voter);
        let is_granted = !self.state.node(candidate).log.is_behind(&own.log) && request.replaces(own.vote);
        if is_granted {
            self.save_vote(voter, request);
            self.state.node_mut(voter).follow();
        }
        if !heard {
            return;
        }
        if is_granted {
            let candidate = self.state.node_mut(candidate);
            candidate.granted = candidate.granted.with(voter);
        } else {
            let later = self.state.node(voter).vote;
            self.defer_to(candidate, later);
        }
        self.lead_if_elected(candidate);
    }

    fn lead_if_elected(&mut self, node: NodeIndex) {
        let own = self.state.node(node);
        if own.role != Role::Candidate || !self.state.voters(node).majority_in(own.granted) {
            return;
        }
        let vote = own.vote.established(true);
        self.check_election(node);
        self.save_vote(node, vote);
        let own = self.state.node_mut(node);
        own.follow();
        own.role = Role::Leader;
        self.propose(node, Entry::of(vote.term));
    }

    fn check_election(&mut self, node: NodeIndex) {
        let own = *self.state.node(node);
        let term = own.vote.term;
        let is_second = (0..NODES_MAX as NodeIndex).filter(|other| *other != node).any(|other| {
            let other = self.state.node(other);
            let knows_another =
                other.vote.is_established && other.vote.term == term && other.vote.candidate() != Some(node);
            knows_another || other.log.first_of(term).is_some()
        });
        if is_second {
            self.violate(Invariant::OneLeader);
        }
        // A node may learn of its election only when a later leader has committed something.
        if self.state.committed.last_term() < term && !own.log.starts_with(&self.state.committed) {
            self.violate(Invariant::LeaderHasAll);
        }
    }

    /// Appends an entry as a leader.
    fn propose(&mut self, leader: NodeIndex, entry: Entry) {
        self.state.node_mut(leader).log.push(entry);
        self.written(leader);
        self.count(leader);
    }

    /// Records that a node has written entries. A fast disk syncs them at once, unless they wait for a snapshot.
    fn written(&mut self, node: NodeIndex) {
        let own = self.state.node_mut(node);
        if !self.settings.is_slow && own.on_disk.is_none() {
            own.sync();
        }
    }

    /// Delivers a leader's message: the follower acknowledges its term and returns true, or tells it of a later one.
    pub fn receive_from_leader(&mut self, leader: NodeIndex, follower: NodeIndex) -> bool {
        let vote = self.state.node(leader).vote;
        let known = self.state.node(follower).vote;
        if !vote.replaces(known) {
            if known.replaces(vote) {
                let is_itself = known.candidate() == Some(leader);
                self.save_vote(leader, known.established(known.is_established && !is_itself));
                self.state.node_mut(leader).follow();
            }
            return false;
        }
        self.save_vote(follower, vote);
        self.state.node_mut(follower).follow();
        true
    }

    fn append(&mut self, leader: NodeIndex, follower: NodeIndex, upto: u8) {
        if !self.receive_from_leader(leader, follower) {
            return;
        }
        let sent = self.state.node(leader).log.upto(upto);
        let same = self.state.node(follower).log.common(&sent);
        if same < self.state.node(follower).log.last().min(upto) {
            self.truncate(follower, same);
        }
        if same < upto {
            let own = self.state.node_mut(follower);
            for entry in &sent.entries()[usize::from(same)..] {
                own.log.push(*entry);
            }
            self.written(follower);
            self.check_logs(follower);
        }
        let commit = self.state.node(leader).commit.min(upto);
        let own = self.state.node_mut(follower);
        own.commit = own.commit.max(commit);
        self.check_applied(follower);

        let own = self.state.node(follower);
        if own.durable >= upto || self.settings.has(Defect::AckBeforeSync) {
            let matched = &mut self.state.node_mut(leader).matched[usize::from(follower)];
            *matched = upto.max(*matched);
            self.count(leader);
        }
        self.confirm_read(leader, follower);
    }

    /// Truncates a log after an entry. openraft waits until the truncation is durable, and the log is one stream.
    pub fn truncate(&mut self, node: NodeIndex, last: u8) {
        let own = *self.state.node(node);
        // A deposed leader may truncate what a later one has committed, on a node that the later one never reached:
        // that copy was not counted.
        let counts = own.vote.term >= self.state.committed.last_term();
        if last < own.commit || (counts && last < own.log.common(&self.state.committed)) {
            self.violate(Invariant::CommittedKept);
        }
        let own = self.state.node_mut(node);
        own.log.truncate(last);
        own.commit = own.commit.min(last);
        own.snapshot = own.snapshot.min(last);
        own.sync();
    }

    /// Counts, as a leader, the nodes that durably have its log, and commits what a majority has, if that ends with an
    /// entry of its own term.
    fn count(&mut self, leader: NodeIndex) {
        let own = self.state.node_mut(leader);
        if !own.leads() {
            return;
        }
        let is_early = self.settings.has(Defect::AckBeforeSync);
        own.matched[usize::from(leader)] = if is_early { own.log.last() } else { own.durable };
        let own = *self.state.node(leader);
        let voters = self.state.voters(leader);
        let is_counted = |index: u8| {
            let count = voters
                .iter()
                .filter(|voter| own.matched[usize::from(*voter)] >= index)
                .count();
            let twice = self.settings.has(Defect::ProgressMiscounted) && own.matched[usize::from(leader)] >= index;
            2 * (count + usize::from(twice)) > voters.count() as usize
        };
        let Some(index) = (own.commit + 1..=own.log.last()).rev().find(|index| is_counted(*index)) else {
            return;
        };
        let is_own_term = own.log.entry(index).term() == own.vote.term;
        if is_own_term || self.settings.has(Defect::OlderTermByCount) {
            self.commit(leader, index);
        }
    }

    fn commit(&mut self, leader: NodeIndex, index: u8) {
        let own = *self.state.node(leader);
        let entries = own.log.upto(index);
        let holds = |node: &NodeIndex| {
            let node = self.state.node(*node);
            node.durable >= index && node.log.starts_with(&entries)
        };
        let holders = (0..self.settings.nodes)
            .filter(holds)
            .fold(Nodes::default(), Nodes::with);
        if !self.state.voters(leader).majority_in(holders) {
            self.violate(Invariant::CommittedOnQuorum);
            // The leader's first entry is not a client's write.
            if own.log.first_of(own.vote.term).is_some_and(|first| first < index) {
                self.violate(Invariant::AcknowledgedOnQuorum);
            }
        }
        let is_new = index > self.state.committed.last();
        if is_new && entries.last_term() != own.vote.term {
            self.violate(Invariant::CommitsOwnTerm);
        }
        self.state.node_mut(leader).commit = index;
        self.check_applied(leader);
        if is_new {
            self.state.committed = entries;
            let lacks = |node: &Node| node.leads() && node.vote.term > own.vote.term && !node.log.starts_with(&entries);
            if self.state.nodes.iter().any(lacks) {
                self.violate(Invariant::LeaderHasAll);
            }
        }
    }

    /// Checks that a node agrees with the others on the committed entries.
    pub fn check_applied(&mut self, node: NodeIndex) {
        let own = self.state.node(node);
        let applied = own.log.upto(own.commit);
        if applied.common(&self.state.committed) < own.commit.min(self.state.committed.last()) {
            self.violate(Invariant::AppliedAgree);
        }
    }

    /// Checks that two logs with the same entry are equal up to it.
    pub fn check_logs(&mut self, node: NodeIndex) {
        let own = self.state.node(node).log;
        let differs = |other: &Log| {
            let same = own.common(other);
            let behind = own.entries().iter().zip(other.entries()).skip(usize::from(same));
            behind.into_iter().any(|(one, another)| one.term() == another.term())
        };
        if self.state.nodes.iter().any(|other| differs(&other.log)) {
            self.violate(Invariant::LogsMatch);
        }
    }

    fn crash(&mut self, node: NodeIndex, kept: u8) {
        let own = *self.state.node(node);
        let (had, left, snapshot) = match own.on_disk {
            // The snapshot is lost, and the log that it was to replace remains.
            Some(OnDisk { log, snapshot }) if kept < own.snapshot => (log, log, snapshot),
            _ => (own.log, own.log.upto(kept), own.snapshot),
        };
        let said = |leader: &Node| leader.matched[usize::from(node)].min(leader.log.common(&had));
        if self.state.nodes.iter().any(|leader| said(leader) > left.common(&had)) {
            self.violate(Invariant::BootIsFold);
        }
        let is_own = own.vote.candidate() == Some(node);
        let mut vote = own.vote.established(own.vote.is_established && !is_own);
        if self.settings.has(Defect::VoteNotPersisted) && vote.candidate().is_some() {
            vote = vote.forgotten();
            self.violate(Invariant::VotesKept);
        }
        let own = self.state.node_mut(node);
        own.follow();
        own.vote = vote;
        own.log = left;
        own.snapshot = snapshot;
        own.sync();
        own.commit = snapshot;
    }

    fn read(&mut self, leader: NodeIndex) {
        let own = self.state.node(leader);
        let first = own.log.first_of(own.vote.term).unwrap_or_default();
        let without = self.settings.has(Defect::ReadWithoutQuorum);
        self.state.read = Some(Read {
            leader,
            index: if without { own.commit } else { own.commit.max(first) },
            floor: self.state.committed.last(),
            confirmed: Nodes::only(leader),
        });
        if without {
            self.answer_read();
        } else {
            self.confirm_read(leader, leader);
        }
    }

    /// Records that a node has answered the leader since the read arrived.
    pub fn confirm_read(&mut self, leader: NodeIndex, by: NodeIndex) {
        let voters = self.state.voters(leader);
        if let Some(read) = self.state.read.as_mut().filter(|read| read.leader == leader) {
            read.confirmed = read.confirmed.with(by);
            if voters.majority_in(read.confirmed) {
                self.answer_read();
            }
        }
    }

    fn answer_read(&mut self) {
        let Some(read) = self.state.read.take() else { return };
        if !self.state.voters(read.leader).majority_in(read.confirmed) {
            self.violate(Invariant::ReadsConfirmed);
        }
        if read.index < read.floor {
            self.violate(Invariant::ReadIndexFresh);
        }
    }

    /// Drops a read if its node is not the leader anymore.
    fn end_read(&mut self) {
        let leads = |read: &Read| self.state.node(read.leader).leads();
        if self.state.read.as_ref().is_some_and(|read| !leads(read)) {
            self.state.read = None;
        }
    }
}
