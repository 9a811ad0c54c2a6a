//! Finds the step of the model that explains an event of a node, for logs and terms of any length.
//!
//! The rules are those of `protocol.rs`, as one node sees them. They explain every transition of the model, and none of
//! the mistakes that can be planted in it: `tests/evidence.rs` checks both.
//!
//! The model has no joint consensus; with two sets of voters, a quorum is a majority of each.

use tribunal_history::evidence::{Ballot, Configuration, Position, SnapshotOrigin, Stamped};
use tribunal_history::{Evidence, Incarnation, LogIndex, MemberId, Term};

use super::action::Action;
use super::facts::{EvidenceGap, ReportedFacts};
use super::node::Node;

/// Explanation of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Explanation {
    /// A step of the model.
    By(Action),
    /// A step of the model, assuming that another node acted and crashed before it wrote the evidence.
    Perhaps(Action),
    /// A step of the model, assuming that this member took an action that is missing from its evidence, although it did
    /// not crash.
    Missing(MemberId),
    /// Not a step of its own, and nothing is wrong: the event belongs to a step that was reported already.
    Within,
}

/// Returns the explanation of an event that depends on something missing from a member's evidence.
fn explained_by_gap((member, lack): (MemberId, EvidenceGap), action: Action) -> Explanation {
    match lack {
        EvidenceGap::Tail => Explanation::Perhaps(action),
        EvidenceGap::More => Explanation::Missing(member),
    }
}

/// A node that reports an event.
pub(super) struct ReportingNode<'a> {
    /// State of the node before the event.
    pub node: &'a Node,
    /// Everything that was reported by then.
    pub facts: &'a ReportedFacts,
    /// Time of the event: later events of other nodes cannot explain it.
    pub by: u64,
    pub incarnation: Incarnation,
}

impl ReportingNode<'_> {
    /// Explains an event, or returns what was expected instead.
    pub fn explain(&self, stamped: &Stamped) -> Result<Explanation, String> {
        match stamped.evidence {
            Evidence::Boot { member, vote, last, .. } => self.start(member, vote, last),
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => self.vote(term, voted_for, committed),
            Evidence::Persist {
                from,
                to,
                term,
                chain,
                under,
            } => match self.facts.chain(to, term) {
                Some(known) if known != chain => Err(format!(
                    "other nodes have a different log up to entry {to} of term {term}"
                )),
                _ => self.persist(from, to, term, under),
            },
            Evidence::Truncate { after } => self.truncate(after),
            Evidence::Configured { index, term, .. } => self.configure(index, term),
            Evidence::Snapshot { origin, last, .. } => match origin {
                SnapshotOrigin::Built => self.snapshot(last),
                SnapshotOrigin::Received => self.install(last),
                // This is part of a restart.
                SnapshotOrigin::Loaded => Ok(Explanation::Within),
            },
            Evidence::Purge { upto } => self.purge(upto),
            Evidence::Commit { index, term, .. } => self.commit(index, term),
            Evidence::Apply { index, term, .. } => self.apply(index, term),
            Evidence::Ack { index, term, .. } => self.acknowledge(index, term),
            Evidence::ReadIndex {
                read,
                term,
                index,
                lease,
            } => self.read(read, term, index, lease),
            Evidence::Role { .. }
            | Evidence::ReadBegun { .. }
            | Evidence::Confirmed { .. }
            | Evidence::Read { .. }
            | Evidence::SyncFailed { .. } => Ok(Explanation::Within),
        }
    }

    fn name(&self, member: MemberId) -> String {
        self.facts.name(member)
    }

    fn start(&self, member: MemberId, vote: Option<Ballot>, last: Option<Position>) -> Result<Explanation, String> {
        let known = self.node;
        if known.member != member {
            return match (vote, last) {
                (None, None) => Ok(Explanation::Within),
                // Its first incarnation ended before any evidence of it was written.
                _ if self.incarnation.0 > 0 && known.member == MemberId::default() => {
                    Ok(Explanation::Perhaps(Action::Crash))
                }
                _ => Err("a new member has neither a vote nor a log".to_owned()),
            };
        }
        if let Some(had) = known.vote {
            let keeps = vote.is_some_and(|vote| {
                vote.term > had.term || vote.term == had.term && (vote.voted_for == had.voted_for || vote.committed)
            });
            if !keeps {
                return Err(format!(
                    "its vote for {} in term {} was durable",
                    self.name(had.voted_for),
                    had.term
                ));
            }
        }
        if let Some(had) = known.log.last() {
            if last.is_none_or(|last| last.index < had) {
                return Err(format!("its log up to entry {had} was durable"));
            }
            let same = last.filter(|last| last.index == had && !known.is_cutting);
            if let (Some(last), Some(term)) = (same, known.log.term_ever(had))
                && last.term != term
            {
                return Err(format!("entry {had} of its log was from term {term}"));
            }
        }
        Ok(Explanation::By(Action::Crash))
    }

    fn vote(&self, term: Term, candidate: MemberId, is_established: bool) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        let own = node.member;
        let had = node.vote;
        if candidate == own && !is_established {
            return self.stand(term);
        }
        if candidate == own {
            return self.lead(term);
        }
        let says_more = had.is_none_or(|had| {
            had.term < term || had.term == term && !had.committed && (is_established || had.voted_for == candidate)
        });
        if !says_more {
            let had = had.map_or_else(String::new, |had| {
                let kind = if had.committed { "followed" } else { "voted for" };
                format!("it had {kind} {} in term {}", self.name(had.voted_for), had.term)
            });
            return Err(had);
        }
        let perhaps = |action| {
            let lack = facts.possible_gap(candidate, term, by);
            lack.map(|lack| explained_by_gap((candidate, lack), action))
        };
        let name = self.name(candidate);
        if is_established {
            return match facts.leader(term, by) {
                Some(leader) if leader == candidate => Ok(Explanation::By(Action::Follow)),
                Some(leader) => Err(format!("{} is the leader of term {term}", self.name(leader))),
                None => perhaps(Action::Follow).ok_or_else(|| format!("{name} is not the leader of term {term}")),
            };
        }
        match facts.stood(term, candidate, by) {
            // A node that refuses to vote may still learn the term.
            Some(last) if last < node.log.last().map(|last| (node.log.last_term(), last)) && node.term() < term => {
                Ok(Explanation::By(Action::Learn))
            }
            Some(_) => Ok(Explanation::By(Action::Vote)),
            None => perhaps(Action::Vote).ok_or_else(|| format!("{name} was not a candidate in term {term}")),
        }
    }

    fn stand(&self, term: Term) -> Result<Explanation, String> {
        let node = self.node;
        if let Some(leads) = node.leads {
            return Err(format!(
                "it is the leader of term {leads}, and a leader does not start an election"
            ));
        }
        if term.0 != node.term().0 + 1 {
            return Err(format!(
                "its last vote was in term {}, so its next election must be in the following term",
                node.term()
            ));
        }
        let has_vote =
            |configuration: &Configuration| configuration.voters.iter().flatten().any(|id| *id == node.member);
        if !node.in_force().any(has_vote) {
            return Err("it is not a voter".to_owned());
        }
        Ok(Explanation::By(Action::Stand))
    }

    fn lead(&self, term: Term) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        let stands = node
            .vote
            .filter(|vote| vote.voted_for == node.member && vote.term == term && !vote.committed);
        if stands.is_none() {
            return Err(format!("it was not a candidate in term {term}"));
        }
        let voted = |voter| voter == node.member || facts.voted(term, node.member, voter, by);
        if node.in_force().any(|configuration| configuration.is_quorum(voted)) {
            return Ok(Explanation::By(Action::Lead));
        }
        let why = format!("{} by then", self.only(voted, "had voted for it"));
        self.missing(term, voted).ok_or(why)
    }

    /// Returns a voter whose evidence must be truncated. Members write their evidence before they respond, so a quorum
    /// that depends on unreported actions implies truncated evidence.
    fn missing(&self, term: Term, did: impl Fn(MemberId) -> bool) -> Option<Explanation> {
        let may = |voter| did(voter) || self.facts.possible_gap(voter, term, self.by).is_some();
        let configuration = self
            .node
            .in_force()
            .find(|configuration| configuration.is_quorum(may))?;
        let mut voters = configuration.voters.iter().flatten();
        voters
            .find(|voter| !did(**voter) && may(**voter))
            .map(|voter| Explanation::Missing(*voter))
    }

    /// Describes which voters did something that a majority should have done.
    fn only(&self, did: impl Fn(MemberId) -> bool, what: &str) -> String {
        let Some(configuration) = self.node.in_force().next() else {
            return format!("no node {what}, and the voters are unknown");
        };
        let voters = configuration.voters.iter().flatten().copied();
        let mut names: Vec<String> = voters
            .filter(|voter| did(*voter))
            .map(|voter| self.name(voter))
            .collect();
        names.sort();
        names.dedup();
        match names.as_slice() {
            [] => format!("no voter {what}"),
            names => format!("of the voters, only {} {what}", names.join(" and ")),
        }
    }

    /// Returns the term of the leader that the node follows.
    fn follows(&self) -> Result<Term, String> {
        let vote = self.node.vote;
        let follows = vote.filter(|vote| vote.committed && vote.voted_for != self.node.member);
        follows
            .map(|vote| vote.term)
            .ok_or_else(|| "it has no leader".to_owned())
    }

    fn persist(&self, from: LogIndex, to: LogIndex, term: Term, under: Term) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        if from != node.log.next() {
            return Err(format!("the next entry of its log is {}", node.log.next()));
        }
        if (from, to, term) == (LogIndex(0), LogIndex(0), Term(0)) {
            // The entry that founded the cluster.
            return Ok(Explanation::Within);
        }
        if under != node.term() {
            return Err(format!("its last vote was in term {}", node.term()));
        }
        if node.leads == Some(under) {
            let is_first = from == to && node.log.last_term() < term;
            return match term == under {
                // Every leader begins with this entry.
                true if is_first => Ok(Explanation::Within),
                true => Ok(Explanation::By(Action::Write)),
                false => Err(format!("the leader of term {under} only appends entries of that term")),
            };
        }
        self.follows()?;
        match [from, to].map(|index| facts.sent(under, index)) {
            [Some(first), Some(last)] if (first, last) == (term, term) => Ok(Explanation::By(Action::Append)),
            [Some(_), Some(last)] => Err(format!("the leader of term {under} has an entry {to} of term {last}")),
            // The leader's log is not known that far back.
            _ if facts.leader(under, by).is_some() => Ok(Explanation::By(Action::Append)),
            _ => Ok(Explanation::Perhaps(Action::Append)),
        }
    }

    fn truncate(&self, after: Option<LogIndex>) -> Result<Explanation, String> {
        let Self { node, facts, .. } = *self;
        let leads = self.follows()?;
        let Some(last) = node.log.last().filter(|last| Some(*last) > after) else {
            return Err("its log ends there".to_owned());
        };
        // Two logs that end with the same entry are equal.
        match (facts.sent(leads, last), node.log.term_ever(last)) {
            (Some(sent), Some(own)) if sent == own => {
                Err(format!("its entry {last} matches that of the leader of term {leads}"))
            }
            _ => Ok(Explanation::By(Action::Cut)),
        }
    }

    fn configure(&self, index: LogIndex, term: Term) -> Result<Explanation, String> {
        let node = self.node;
        // After a start, a node reports the configurations in its own log again; a follower receives them like other
        // entries.
        if index < node.log.next() || node.leads != Some(term) {
            return Ok(Explanation::Within);
        }
        let committed = node.committed.unwrap_or_default();
        // The configuration that founded the cluster need not be committed.
        if let Some((changed, _)) = node.configurations.last().filter(|(changed, _)| *changed > committed) {
            return Err(format!("the configuration in entry {changed} is not committed yet"));
        }
        if self
            .facts
            .sent(term, committed)
            .is_some_and(|committed| committed < term)
        {
            return Err(format!("it has not committed an entry in term {term} yet"));
        }
        Ok(Explanation::By(Action::Change))
    }

    fn commit(&self, index: LogIndex, term: Term) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        if node.committed >= Some(index) {
            return Err(format!(
                "it had committed up to entry {}",
                node.committed.unwrap_or_default()
            ));
        }
        let Some(leads) = node.leads else {
            return self.learn_commit(index, term, Action::HearCommit);
        };
        let held = |voter| facts.held(voter, term, index, by);
        if term == leads && node.in_force().any(|configuration| configuration.is_quorum(held)) {
            return Ok(Explanation::By(Action::Commit));
        }
        // Before its election, the node may have learned what an earlier leader had committed.
        if facts.is_committed(index, term, leads, by) {
            return Ok(Explanation::By(Action::HearCommit));
        }
        if term != leads {
            return Err(format!(
                "the leader of term {leads} may only commit entries of that term by counting replicas"
            ));
        }
        let why = format!("{} by then", self.only(held, "had it on disk"));
        self.missing(term, held).ok_or(why)
    }

    /// Explains a commit of which the node learned from a leader.
    fn learn_commit(&self, index: LogIndex, term: Term, action: Action) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        if facts.is_committed(index, term, node.term(), by) || self.may_have_been_counted(index, term) {
            return Ok(Explanation::By(action));
        }
        // The leader may have left no evidence of its own, so it may be known only from its followers.
        let follows = node.vote.filter(|vote| vote.committed);
        let follows =
            follows.and_then(|vote| Some((vote.voted_for, facts.possible_gap(vote.voted_for, vote.term, by)?)));
        let lack = facts.possible_leader_gap(term, node.term(), by).or(follows);
        let why = || format!("no leader had committed entry {index} of term {term} by then");
        lack.map(|lack| explained_by_gap(lack, action)).ok_or_else(why)
    }

    /// Returns true if the leader may have counted a quorum: it can announce a commit to its followers before it writes
    /// its own evidence, because its disk may be busy.
    fn may_have_been_counted(&self, index: LogIndex, term: Term) -> bool {
        let Self { node, facts, by, .. } = *self;
        let leads = node.term();
        let Some(first) = facts.first(leads) else { return false };
        let held = |voter| facts.held(voter, leads, first.max(index), by);
        let has_it = facts.sent(leads, index).is_none_or(|sent| sent == term);
        has_it && node.in_force().any(|configuration| configuration.is_quorum(held))
    }

    fn apply(&self, index: LogIndex, term: Term) -> Result<Explanation, String> {
        let node = self.node;
        if let Some(applied) = node.applied.filter(|applied| applied.0 + 1 != index.0) {
            return Err(format!("it had applied the entries up to {applied}"));
        }
        if node.committed_ever.max(node.snapshot.map(|last| last.index)) >= Some(index) {
            return Ok(Explanation::Within);
        }
        // The node's disk may contain a commit that is missing from its evidence.
        self.learn_commit(index, term, Action::HearCommit)
            .map(|_| Explanation::Within)
    }

    fn snapshot(&self, last: Position) -> Result<Explanation, String> {
        match self.node.applied {
            Some(applied) if applied >= last.index => Ok(Explanation::By(Action::Snapshot)),
            Some(applied) => Err(format!("it had only applied the entries up to {applied}")),
            None => Err("it had applied nothing".to_owned()),
        }
    }

    fn install(&self, last: Position) -> Result<Explanation, String> {
        self.follows()?;
        if let Some(applied) = self.node.applied.filter(|applied| *applied >= last.index) {
            return Err(format!("it had already applied the entries up to {applied}"));
        }
        self.learn_commit(last.index, last.term, Action::Install)
    }

    /// Explains the removal of entries from the log, which requires a durable snapshot with them.
    fn purge(&self, upto: Position) -> Result<Explanation, String> {
        match self.node.snapshot {
            Some(last) if last.index >= upto.index => Ok(Explanation::Within),
            Some(last) => Err(format!("its snapshot only covers the entries up to {}", last.index)),
            None => Err("it has no snapshot".to_owned()),
        }
    }

    fn acknowledge(&self, index: LogIndex, term: Term) -> Result<Explanation, String> {
        let Self { node, facts, by, .. } = *self;
        if node.committed >= Some(index) {
            return Ok(Explanation::Within);
        }
        if node.leads == Some(term) {
            return Err(format!(
                "it is the leader of term {term}, and had not committed entry {index} yet"
            ));
        }
        let upto = Term(u64::MAX);
        if facts.is_committed(index, term, upto, by) {
            return Ok(Explanation::Within);
        }
        match facts.possible_leader_gap(term, upto, by) {
            Some((member, EvidenceGap::More)) => Ok(Explanation::Missing(member)),
            Some((_, EvidenceGap::Tail)) => Ok(Explanation::Within),
            None => Err(format!("no leader had committed entry {index} of term {term} by then")),
        }
    }

    fn read(&self, read: u64, term: Term, index: LogIndex, by_lease: bool) -> Result<Explanation, String> {
        let Self { node, facts, .. } = *self;
        if by_lease {
            return Err("a leader must confirm its leadership with a quorum and may not rely on its clock".to_owned());
        }
        if node.leads != Some(term) {
            return Err(format!("it is not the leader of term {term}"));
        }
        if facts.sent(term, index).is_some_and(|sent| sent < term) {
            return Err(format!("a read must wait for at least the first entry of term {term}"));
        }
        let Some(begun) = node.reads.get(&read) else {
            return Err("no such read had started".to_owned());
        };
        let confirms = |voter: MemberId| {
            let answer = node.answers.get(&voter);
            voter == node.member || answer.is_some_and(|(of, sent)| *of == term && sent >= begun)
        };
        if node.in_force().any(|configuration| configuration.is_quorum(confirms)) {
            return Ok(Explanation::By(Action::Read));
        }
        Err(format!(
            "{} since the read started",
            self.only(confirms, "had confirmed its leadership")
        ))
    }
}
