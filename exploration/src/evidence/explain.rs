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
use super::mismatch::Mismatch;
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
fn explained_by_gap((member, gap): (MemberId, EvidenceGap), action: Action) -> Explanation {
    match gap {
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
    pub(crate) fn explain(&self, stamped: &Stamped) -> Result<Explanation, Mismatch> {
        match stamped.evidence {
            Evidence::Boot { member, vote, last, .. } => self.explain_boot(member, vote, last),
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => self.explain_vote(term, voted_for, committed),
            Evidence::Persist {
                from,
                to,
                term,
                chain,
                under,
            } => match self.facts.chain_hash(to, term) {
                Some(known) if known != chain => Err(Mismatch::LogsDiverge { index: to, term }),
                _ => self.explain_persist(from, to, term, under),
            },
            Evidence::Truncate { after } => self.explain_truncate(after),
            Evidence::Configured { index, term, .. } => self.explain_configuration(index, term),
            Evidence::Snapshot { origin, last, .. } => match origin {
                SnapshotOrigin::Built => self.explain_snapshot(last),
                SnapshotOrigin::Received => self.explain_install(last),
                // This is part of a restart.
                SnapshotOrigin::Loaded => Ok(Explanation::Within),
            },
            Evidence::Purge { upto } => self.explain_purge(upto),
            Evidence::Commit { index, term, .. } => self.explain_commit(index, term),
            Evidence::Apply { index, term, .. } => self.explain_apply(index, term),
            Evidence::Ack { index, term, .. } => self.explain_ack(index, term),
            Evidence::ReadIndex {
                read,
                term,
                index,
                lease,
            } => self.explain_read(read, term, index, lease),
            Evidence::Role { .. }
            | Evidence::ReadBegun { .. }
            | Evidence::Confirmed { .. }
            | Evidence::Read { .. }
            | Evidence::SyncFailed { .. } => Ok(Explanation::Within),
        }
    }

    fn member_name(&self, member: MemberId) -> String {
        self.facts.member_name(member)
    }

    fn explain_boot(
        &self,
        member: MemberId,
        vote: Option<Ballot>,
        last: Option<Position>,
    ) -> Result<Explanation, Mismatch> {
        let known = self.node;
        if known.member != member {
            return match (vote, last) {
                (None, None) => Ok(Explanation::Within),
                // Its first incarnation ended before any evidence of it was written.
                _ if self.incarnation.0 > 0 && known.member == MemberId::default() => {
                    Ok(Explanation::Perhaps(Action::Crash))
                }
                _ => Err(Mismatch::NewMemberHasState),
            };
        }

        if let Some(previous) = known.vote {
            let keeps = vote.is_some_and(|vote| {
                vote.term > previous.term
                    || vote.term == previous.term && (vote.voted_for == previous.voted_for || vote.committed)
            });
            if !keeps {
                return Err(Mismatch::VoteLost {
                    candidate: self.member_name(previous.voted_for),
                    term: previous.term,
                });
            }
        }

        if let Some(previous) = known.log.last() {
            if last.is_none_or(|last| last.index < previous) {
                return Err(Mismatch::EntriesLost { index: previous });
            }
            let same = last.filter(|last| last.index == previous && !known.is_cutting);
            if let (Some(last), Some(term)) = (same, known.log.term_ever(previous))
                && last.term != term
            {
                return Err(Mismatch::EntryChanged { index: previous, term });
            }
        }
        Ok(Explanation::By(Action::Crash))
    }

    fn explain_vote(&self, term: Term, candidate: MemberId, is_established: bool) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        let own = node.member;
        let previous = node.vote;
        if candidate == own && !is_established {
            return self.explain_candidacy(term);
        }
        if candidate == own {
            return self.explain_election_win(term);
        }

        if let Some(previous) = previous {
            let supersedes = previous.term < term
                || previous.term == term && !previous.committed && (is_established || previous.voted_for == candidate);
            if !supersedes {
                let name = self.member_name(previous.voted_for);
                return Err(if previous.committed {
                    Mismatch::AlreadyFollowed {
                        name,
                        term: previous.term,
                    }
                } else {
                    Mismatch::AlreadyVoted {
                        name,
                        term: previous.term,
                    }
                });
            }
        }

        let perhaps = |action| {
            let gap = facts.possible_gap(candidate, term, by);
            gap.map(|gap| explained_by_gap((candidate, gap), action))
        };
        let name = self.member_name(candidate);
        if is_established {
            return match facts.leader(term, by) {
                Some(leader) if leader == candidate => Ok(Explanation::By(Action::Follow)),
                Some(leader) => Err(Mismatch::OtherLeader {
                    name: self.member_name(leader),
                    term,
                }),
                None => perhaps(Action::Follow).ok_or(Mismatch::FollowedNonLeader { name, term }),
            };
        }

        match facts.candidate_last_entry(term, candidate, by) {
            // A node that refuses to vote may still learn the term.
            Some(last) if last < node.log.last().map(|last| (node.log.last_term(), last)) && node.term() < term => {
                Ok(Explanation::By(Action::Learn))
            }
            Some(_) => Ok(Explanation::By(Action::Vote)),
            None => perhaps(Action::Vote).ok_or(Mismatch::VotedForNonCandidate { name, term }),
        }
    }

    /// A leader may stand too: it steps down if a transfer of its leadership does not complete in time.
    fn explain_candidacy(&self, term: Term) -> Result<Explanation, Mismatch> {
        let node = self.node;
        if term.0 != node.term().0 + 1 {
            return Err(Mismatch::WrongElectionTerm { term: node.term() });
        }

        let has_vote =
            |configuration: &Configuration| configuration.voters.iter().flatten().any(|id| *id == node.member);
        if !node.possible_configurations().any(has_vote) {
            return Err(Mismatch::NotVoter);
        }
        Ok(Explanation::By(Action::Stand))
    }

    fn explain_election_win(&self, term: Term) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        let stands = node
            .vote
            .filter(|vote| vote.voted_for == node.member && vote.term == term && !vote.committed);
        if stands.is_none() {
            return Err(Mismatch::NotCandidate { term });
        }

        let voted = |voter| voter == node.member || facts.has_voted(term, node.member, voter, by);
        if node
            .possible_configurations()
            .any(|configuration| configuration.is_quorum(voted))
        {
            return Ok(Explanation::By(Action::Lead));
        }
        let mismatch = Mismatch::NoQuorum {
            shortfall: self.describe_quorum_shortfall(voted, "had voted for it"),
        };
        self.explain_by_missing_evidence(term, voted).ok_or(mismatch)
    }

    /// Returns a voter whose evidence must be truncated. Members write their evidence before they respond, so a quorum
    /// that depends on unreported actions implies truncated evidence.
    fn explain_by_missing_evidence(&self, term: Term, did: impl Fn(MemberId) -> bool) -> Option<Explanation> {
        let may = |voter| did(voter) || self.facts.possible_gap(voter, term, self.by).is_some();
        let configuration = self
            .node
            .possible_configurations()
            .find(|configuration| configuration.is_quorum(may))?;
        let mut voters = configuration.voters.iter().flatten();
        voters
            .find(|voter| !did(**voter) && may(**voter))
            .map(|voter| Explanation::Missing(*voter))
    }

    /// Describes which voters did something that a majority should have done.
    fn describe_quorum_shortfall(&self, did: impl Fn(MemberId) -> bool, what: &str) -> String {
        let Some(configuration) = self.node.possible_configurations().next() else {
            return format!("no node {what}, and the voters are unknown");
        };
        let voters = configuration.voters.iter().flatten().copied();
        let mut names: Vec<String> = voters
            .filter(|voter| did(*voter))
            .map(|voter| self.member_name(voter))
            .collect();
        names.sort();
        names.dedup();
        match names.as_slice() {
            [] => format!("no voter {what}"),
            names => format!("of the voters, only {} {what}", names.join(" and ")),
        }
    }

    /// Returns the term of the leader that the node follows.
    fn followed_term(&self) -> Result<Term, Mismatch> {
        let vote = self.node.vote;
        let follows = vote.filter(|vote| vote.committed && vote.voted_for != self.node.member);
        follows.map(|vote| vote.term).ok_or(Mismatch::NoLeader)
    }

    fn explain_persist(&self, from: LogIndex, to: LogIndex, term: Term, under: Term) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        if from != node.log.next() {
            return Err(Mismatch::WrongNextIndex { index: node.log.next() });
        }
        if (from, to, term) == (LogIndex(0), LogIndex(0), Term(0)) {
            // The entry that founded the cluster.
            return Ok(Explanation::Within);
        }
        if under != node.term() {
            return Err(Mismatch::WrongAppendTerm { term: node.term() });
        }

        if node.leads == Some(under) {
            let is_first = from == to && node.log.last_term() < term;
            return match term == under {
                // Every leader begins with this entry.
                true if is_first => Ok(Explanation::Within),
                true => Ok(Explanation::By(Action::Write)),
                false => Err(Mismatch::LeaderAppendedOtherTerm { term: under }),
            };
        }

        self.followed_term()?;
        match [from, to].map(|index| facts.term_in_leader_log(under, index)) {
            [Some(first), Some(last)] if (first, last) == (term, term) => Ok(Explanation::By(Action::Append)),
            [Some(_), Some(last)] => Err(Mismatch::EntryDiffersFromLeader {
                term: under,
                index: to,
                entry_term: last,
            }),
            // The leader's log is not known that far back.
            _ if facts.leader(under, by).is_some() => Ok(Explanation::By(Action::Append)),
            _ => Ok(Explanation::Perhaps(Action::Append)),
        }
    }

    fn explain_truncate(&self, after: Option<LogIndex>) -> Result<Explanation, Mismatch> {
        let Self { node, facts, .. } = *self;
        let leads = self.followed_term()?;
        let Some(last) = node.log.last().filter(|last| Some(*last) > after) else {
            return Err(Mismatch::NothingToTruncate);
        };

        // Two logs that end with the same entry are equal.
        match (facts.term_in_leader_log(leads, last), node.log.term_ever(last)) {
            (Some(sent), Some(own)) if sent == own => Err(Mismatch::TruncatedMatchingEntry {
                index: last,
                term: leads,
            }),
            _ => Ok(Explanation::By(Action::Cut)),
        }
    }

    fn explain_configuration(&self, index: LogIndex, term: Term) -> Result<Explanation, Mismatch> {
        let node = self.node;
        // After a start, a node reports the configurations in its own log again; a follower receives them like other
        // entries.
        if index < node.log.next() || node.leads != Some(term) {
            return Ok(Explanation::Within);
        }

        let committed = node.committed.unwrap_or_default();
        // The configuration that founded the cluster need not be committed.
        if let Some((changed, _)) = node.configurations.last().filter(|(changed, _)| *changed > committed) {
            return Err(Mismatch::ConfigurationPending { index: *changed });
        }
        if self
            .facts
            .term_in_leader_log(term, committed)
            .is_some_and(|committed| committed < term)
        {
            return Err(Mismatch::NoCommitInTerm { term });
        }
        Ok(Explanation::By(Action::Change))
    }

    fn explain_commit(&self, index: LogIndex, term: Term) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        if node.committed >= Some(index) {
            return Err(Mismatch::AlreadyCommitted {
                index: node.committed.unwrap_or_default(),
            });
        }
        let Some(leads) = node.leads else {
            return self.explain_learned_commit(index, term, Action::HearCommit);
        };

        let held = |voter| facts.was_durable_on(voter, term, index, by);
        if term == leads
            && node
                .possible_configurations()
                .any(|configuration| configuration.is_quorum(held))
        {
            return Ok(Explanation::By(Action::Commit));
        }

        // Before its election, the node may have learned what an earlier leader had committed.
        if facts.is_committed(index, term, leads, by) {
            return Ok(Explanation::By(Action::HearCommit));
        }
        if term != leads {
            return Err(Mismatch::CommittedOtherTerm { term: leads });
        }
        let mismatch = Mismatch::NoQuorum {
            shortfall: self.describe_quorum_shortfall(held, "had it on disk"),
        };
        self.explain_by_missing_evidence(term, held).ok_or(mismatch)
    }

    /// Explains a commit of which the node learned from a leader.
    fn explain_learned_commit(&self, index: LogIndex, term: Term, action: Action) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        if facts.is_committed(index, term, node.term(), by) || self.may_have_reached_quorum(index, term) {
            return Ok(Explanation::By(action));
        }

        // The leader may have left no evidence of its own, so it may be known only from its followers.
        let follows = node.vote.filter(|vote| vote.committed);
        let follows =
            follows.and_then(|vote| Some((vote.voted_for, facts.possible_gap(vote.voted_for, vote.term, by)?)));
        let gap = facts.possible_leader_gap(term, node.term(), by).or(follows);
        gap.map(|gap| explained_by_gap(gap, action))
            .ok_or(Mismatch::NotCommitted { index, term })
    }

    /// Returns true if the leader may have counted a quorum: it can announce a commit to its followers before it writes
    /// its own evidence, because its disk may be busy.
    fn may_have_reached_quorum(&self, index: LogIndex, term: Term) -> bool {
        let Self { node, facts, by, .. } = *self;
        let leads = node.term();
        let Some(first) = facts.first_index_of_term(leads) else {
            return false;
        };
        let held = |voter| facts.was_durable_on(voter, leads, first.max(index), by);
        let has_it = facts.term_in_leader_log(leads, index).is_none_or(|sent| sent == term);
        has_it
            && node
                .possible_configurations()
                .any(|configuration| configuration.is_quorum(held))
    }

    fn explain_apply(&self, index: LogIndex, term: Term) -> Result<Explanation, Mismatch> {
        let node = self.node;
        if let Some(applied) = node.applied.filter(|applied| applied.0 + 1 != index.0) {
            return Err(Mismatch::AppliedOutOfOrder { applied });
        }
        if node.committed_ever.max(node.snapshot.map(|last| last.index)) >= Some(index) {
            return Ok(Explanation::Within);
        }
        // The node's disk may contain a commit that is missing from its evidence.
        self.explain_learned_commit(index, term, Action::HearCommit)
            .map(|_| Explanation::Within)
    }

    fn explain_snapshot(&self, last: Position) -> Result<Explanation, Mismatch> {
        match self.node.applied {
            Some(applied) if applied >= last.index => Ok(Explanation::By(Action::Snapshot)),
            Some(applied) => Err(Mismatch::SnapshotBeyondApplied { applied }),
            None => Err(Mismatch::NothingApplied),
        }
    }

    fn explain_install(&self, last: Position) -> Result<Explanation, Mismatch> {
        self.followed_term()?;
        if let Some(applied) = self.node.applied.filter(|applied| *applied >= last.index) {
            return Err(Mismatch::StaleSnapshot { applied });
        }
        self.explain_learned_commit(last.index, last.term, Action::Install)
    }

    /// Explains the removal of entries from the log, which requires a durable snapshot with them.
    fn explain_purge(&self, upto: Position) -> Result<Explanation, Mismatch> {
        match self.node.snapshot {
            Some(last) if last.index >= upto.index => Ok(Explanation::Within),
            Some(last) => Err(Mismatch::PurgedBeyondSnapshot { index: last.index }),
            None => Err(Mismatch::NoSnapshot),
        }
    }

    fn explain_ack(&self, index: LogIndex, term: Term) -> Result<Explanation, Mismatch> {
        let Self { node, facts, by, .. } = *self;
        if node.committed >= Some(index) {
            return Ok(Explanation::Within);
        }
        if node.leads == Some(term) {
            return Err(Mismatch::AcknowledgedBeforeCommit { term, index });
        }

        let upto = Term(u64::MAX);
        if facts.is_committed(index, term, upto, by) {
            return Ok(Explanation::Within);
        }
        match facts.possible_leader_gap(term, upto, by) {
            Some((member, EvidenceGap::More)) => Ok(Explanation::Missing(member)),
            Some((_, EvidenceGap::Tail)) => Ok(Explanation::Within),
            None => Err(Mismatch::NotCommitted { index, term }),
        }
    }

    fn explain_read(&self, read: u64, term: Term, index: LogIndex, by_lease: bool) -> Result<Explanation, Mismatch> {
        let Self { node, facts, .. } = *self;
        if by_lease {
            return Err(Mismatch::LeaseRead);
        }
        if node.leads != Some(term) {
            return Err(Mismatch::NotLeader { term });
        }
        if facts.term_in_leader_log(term, index).is_some_and(|sent| sent < term) {
            return Err(Mismatch::StaleReadIndex { term });
        }

        let Some(begun) = node.reads.get(&read) else {
            return Err(Mismatch::UnknownRead);
        };
        let confirms = |voter: MemberId| {
            let answer = node.answers.get(&voter);
            voter == node.member || answer.is_some_and(|(of, sent)| *of == term && sent >= begun)
        };
        if node
            .possible_configurations()
            .any(|configuration| configuration.is_quorum(confirms))
        {
            return Ok(Explanation::By(Action::Read));
        }
        Err(Mismatch::ReadNotConfirmed {
            shortfall: self.describe_quorum_shortfall(confirms, "had confirmed its leadership"),
        })
    }
}
