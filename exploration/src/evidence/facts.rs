//! The messages that nodes have sent, as far as evidence shows it: a set that only grows. A message may arrive late,
//! twice or never, so a node may have received any message that was ever sent.

use std::collections::BTreeMap;

use tribunal_history::evidence::{Chain, Log, SnapshotOrigin, Stamped};
use tribunal_history::{Evidence, LogIndex, MemberId, NodeId, Term};

use super::node::Node;

/// Indexes of entries, each with the time at which the log first reached it.
type IndexTimes = Vec<(LogIndex, u64)>;

/// The last entry of a log, as voters compare it; `None` for an empty log.
pub(super) type LastEntry = Option<(Term, LogIndex)>;

/// The leader of a term, and its log.
#[derive(Clone, Debug)]
struct TermLeader {
    by: MemberId,
    at: u64,
    /// Its log at its election; `None` if the evidence of that is lost.
    log: Option<Log>,
}

/// The end of an incarnation that is missing from its evidence because of a crash.
#[derive(Clone, Copy, Debug)]
struct LostTail {
    member: MemberId,
    since: u64,
    /// The terms that the missing part may concern.
    from: Term,
    to: Term,
}

/// Extent of the missing part of a member's evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EvidenceGap {
    /// Events that a node had not written yet when it crashed.
    Tail,
    /// More than a crash explains: the file was changed after the node wrote it.
    More,
}

/// The longest period of missing evidence that a crash explains, in nanoseconds. Nodes write it ten times a second, but
/// others may learn late of a node's last actions, since they are sometimes paused.
const LOST_TAIL_MAX: u64 = 5_000_000_000;

/// Everything that was reported so far, or by the end of the run.
#[derive(Clone, Debug, Default)]
pub(super) struct ReportedFacts {
    names: BTreeMap<MemberId, NodeId>,
    /// Candidates of each term, with the time and their last entry.
    stood: BTreeMap<(Term, MemberId), (u64, LastEntry)>,
    /// Voters of each candidate, with the time.
    votes: BTreeMap<(Term, MemberId), Vec<(MemberId, u64)>>,
    led: BTreeMap<Term, TermLeader>,
    /// Entries of a term that a member had durably.
    durable: BTreeMap<(MemberId, Term), IndexTimes>,
    /// Entries that the leader of each term committed.
    committed: BTreeMap<Term, IndexTimes>,
    chains: BTreeMap<(LogIndex, Term), Chain>,
    /// Time of the last event of each member.
    heard: BTreeMap<MemberId, u64>,
    lost: Vec<LostTail>,
}

impl ReportedFacts {
    /// Adds an event of a node; `node` is its state before the event.
    pub(crate) fn record_event(&mut self, node: &Node, at: u64, stamped: &Stamped) {
        let own = match stamped.evidence {
            Evidence::Boot { member, .. } => member,
            _ => node.member,
        };
        let before = self.heard.insert(own, at).unwrap_or(at);
        match stamped.evidence {
            Evidence::Boot {
                node: name,
                member,
                vote,
                last,
                ..
            } => {
                self.names.insert(member, name);
                // Actions whose evidence was lost in a crash happened before this time.
                let at = before;
                if let Some(vote) = vote {
                    if vote.committed {
                        self.led.entry(vote.term).or_insert(TermLeader {
                            by: vote.voted_for,
                            at,
                            log: None,
                        });
                    } else if vote.voted_for == member {
                        self.stood.entry((vote.term, member)).or_insert((at, None));
                    }
                    self.record_vote(vote.term, vote.voted_for, member, at);
                }
                if let Some(last) = last {
                    self.record_durable(member, last.term, last.index, at);
                }
            }
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => {
                self.record_vote(term, voted_for, own, at);
                if voted_for != own {
                    return;
                }
                if committed {
                    let log = Some(node.log.clone());
                    let led = TermLeader { by: own, at, log };
                    match self.led.get_mut(&term) {
                        Some(known) if known.by == own && known.log.is_none() => *known = led,
                        Some(_) => {}
                        None => drop(self.led.insert(term, led)),
                    }
                } else {
                    let last = node.log.last().map(|last| (node.log.last_term(), last));
                    self.stood.insert((term, own), (at, last));
                }
            }
            Evidence::Persist { to, term, chain, .. } => {
                self.chains.entry((to, term)).or_insert(chain);
                self.record_durable(own, term, to, at);
            }
            Evidence::Snapshot { origin, last, .. } if origin != SnapshotOrigin::Built => {
                self.record_durable(own, last.term, last.index, at);
            }
            Evidence::Commit { index, .. } => {
                if let Some(term) = node.leads {
                    record_index_time(self.committed.entry(term).or_default(), index, at);
                }
            }
            _ => {}
        }
    }

    /// Records the end of an incarnation, whose last events may be missing. `next` is the term in which the node
    /// continued.
    pub(crate) fn record_incarnation_end(&mut self, node: &Node, at: u64, next: Option<Term>) {
        self.lost.push(LostTail {
            member: node.member,
            since: at,
            from: node.term(),
            to: next.unwrap_or(Term(u64::MAX)),
        });
    }

    fn record_vote(&mut self, term: Term, candidate: MemberId, voter: MemberId, at: u64) {
        let votes = self.votes.entry((term, candidate)).or_default();
        if !votes.iter().any(|(known, _)| *known == voter) {
            votes.push((voter, at));
        }
    }

    fn record_durable(&mut self, member: MemberId, term: Term, index: LogIndex, at: u64) {
        record_index_time(self.durable.entry((member, term)).or_default(), index, at);
    }

    /// Returns the node of a member.
    pub(crate) fn node(&self, member: MemberId) -> Option<NodeId> {
        self.names.get(&member).copied()
    }

    /// Returns the name of a member for display.
    pub(crate) fn member_name(&self, member: MemberId) -> String {
        match self.names.get(&member) {
            Some(node) => node.to_string(),
            None => format!("member {member}"),
        }
    }

    /// Returns the last entry with which a member stood for election.
    pub(crate) fn candidate_last_entry(&self, term: Term, member: MemberId, by: u64) -> Option<LastEntry> {
        let (at, last) = self.stood.get(&(term, member))?;
        (*at <= by).then_some(*last)
    }

    /// Returns true if a member voted for a candidate.
    pub(crate) fn has_voted(&self, term: Term, candidate: MemberId, voter: MemberId, by: u64) -> bool {
        let votes = self
            .votes
            .get(&(term, candidate))
            .map(Vec::as_slice)
            .unwrap_or_default();
        votes.iter().any(|(known, at)| *known == voter && *at <= by)
    }

    /// Returns the leader of a term.
    pub(crate) fn leader(&self, term: Term, by: u64) -> Option<MemberId> {
        let led = self.led.get(&term)?;
        (led.at <= by).then_some(led.by)
    }

    /// Returns the term of an entry in the log of a term's leader; `None` if it is unknown.
    pub(crate) fn term_in_leader_log(&self, leads: Term, index: LogIndex) -> Option<Term> {
        let log = self.led.get(&leads)?.log.as_ref()?;
        if index < log.next() {
            log.term_ever(index)
        } else {
            Some(leads)
        }
    }

    /// Returns the index of the entry with which the leader of a term began.
    pub(crate) fn first_index_of_term(&self, leads: Term) -> Option<LogIndex> {
        Some(self.led.get(&leads)?.log.as_ref()?.next())
    }

    /// Returns true if a member ever durably had an entry of a term and all entries before it.
    pub(crate) fn was_durable_on(&self, member: MemberId, term: Term, index: LogIndex, by: u64) -> bool {
        had_reached_index(self.durable.get(&(member, term)), index, by)
    }

    /// Returns true if the leader of a term up to `upto` committed this entry.
    pub(crate) fn is_committed(&self, index: LogIndex, term: Term, upto: Term, by: u64) -> bool {
        if term > upto {
            return false;
        }
        let mut leaders = self.committed.range(term..=upto).rev();
        leaders.any(|(leads, since)| {
            had_reached_index(Some(since), index, by)
                && self.term_in_leader_log(*leads, index).is_none_or(|sent| sent == term)
        })
    }

    /// Returns the hash of the log up to an entry, as a node reported it.
    pub(crate) fn chain_hash(&self, index: LogIndex, term: Term) -> Option<Chain> {
        self.chains.get(&(index, term)).copied()
    }

    /// Returns the first time at which an entry of `member` certainly existed: when its leader had it durably or, if
    /// `member` is the leader, when the first follower had.
    pub(crate) fn first_known_time(&self, term: Term, index: LogIndex, member: MemberId) -> Option<u64> {
        let leader = self.led.get(&term)?.by;
        let counts = |other: MemberId| other != member && (other == leader || leader == member);
        let others = self.durable.iter();
        let others = others.filter(|((other, held), _)| *held == term && counts(*other));
        let since = others.filter_map(|(_, since)| since.get(since.partition_point(|(last, _)| *last < index)));
        since.map(|(_, at)| *at).min()
    }

    /// Returns a leader of one of these terms that may have committed something which is missing from its evidence.
    pub(crate) fn possible_leader_gap(&self, from: Term, upto: Term, by: u64) -> Option<(MemberId, EvidenceGap)> {
        let leaders = self.led.range(from..=upto.max(from));
        let lacks = leaders.filter_map(|(term, led)| Some((led.by, self.possible_gap(led.by, *term, by)?)));
        lacks.min_by_key(|(_, lack)| *lack)
    }

    /// Returns the extent of the missing evidence if a member may have taken an action in a term that it did not
    /// report.
    pub(crate) fn possible_gap(&self, member: MemberId, term: Term, by: u64) -> Option<EvidenceGap> {
        let covers =
            |lost: &&LostTail| lost.member == member && lost.since <= by && (lost.from..=lost.to).contains(&term);
        let since = self.lost.iter().filter(covers).map(|lost| lost.since).max()?;
        Some(if by - since <= LOST_TAIL_MAX {
            EvidenceGap::Tail
        } else {
            EvidenceGap::More
        })
    }
}

fn record_index_time(since: &mut IndexTimes, index: LogIndex, at: u64) {
    if since.last().is_none_or(|(last, _)| *last < index) {
        since.push((index, at));
    }
}

fn had_reached_index(since: Option<&IndexTimes>, index: LogIndex, by: u64) -> bool {
    let since = since.map(Vec::as_slice).unwrap_or_default();
    let at = since.partition_point(|(last, _)| *last < index);
    since.get(at).is_some_and(|(_, at)| *at <= by)
}
