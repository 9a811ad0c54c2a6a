//! The state of a node according to its own events.

use super::{Ballot, Chain, Configuration, Evidence, Log, Position, SnapshotOrigin};
use crate::id::{Incarnation, LogIndex, MemberId, Term};

/// The state of a node in its current or last incarnation.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// The member id.
    pub member: MemberId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The last durable vote.
    pub vote: Option<Ballot>,
    /// The term that the node leads: it was elected in this incarnation and has not voted in a later term.
    pub leads: Option<Term>,
    /// The last entry that the node had when it was elected; the entries after it are of its own term.
    pub elected_at: Option<LogIndex>,
    /// The durable log.
    pub log: Log,
    /// True if the log was truncated after its last persist, so that the contents of the disk are uncertain.
    pub is_cutting: bool,
    /// The configurations with the indexes of their entries; the last one is in force.
    pub configurations: Vec<(LogIndex, Configuration)>,
    /// The last commit that the node reported in this incarnation.
    pub commit: Option<(LogIndex, Term)>,
    /// The last entry that the node applied in this incarnation.
    pub applied: Option<LogIndex>,
    /// The last durable snapshot.
    pub snapshot: Option<Position>,
    /// The last purged entry.
    pub purged: Option<LogIndex>,
    /// The reason why the disk is unreliable: it lied, or lost bits. Such a node is believed, not audited.
    pub suspect: Option<String>,
}

impl Member {
    /// Returns the configuration in force.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configurations.last().map(|(_, configuration)| configuration)
    }

    /// Returns whether the node durably holds an entry according to its events. Entries that it recovered but never
    /// reported are assumed to match.
    pub fn says_it_holds(&self, index: LogIndex, term: Term, chain: Option<Chain>) -> bool {
        if self.snapshot.is_some_and(|snapshot| snapshot.index >= index) {
            return true;
        }
        let contradicts = |known: Chain| chain.is_some_and(|chain| chain != known);
        match self.log.term(index) {
            Some(known) => known == term && !self.log.chain(index).is_some_and(contradicts),
            None => self.log.last() > Some(index),
        }
    }

    /// Updates the state with an event of the node.
    pub fn hear(&mut self, evidence: &Evidence) {
        match evidence {
            Evidence::Boot {
                member,
                vote,
                last,
                purged,
                ..
            } => {
                if self.member != *member {
                    *self = Self {
                        member: *member,
                        suspect: self.suspect.take(),
                        ..Self::default()
                    };
                }
                self.vote = *vote;
                self.leads = None;
                self.log.recover(*last);
                self.is_cutting = false;
                self.configurations.clear();
                self.commit = None;
                self.applied = None;
                self.purged = purged.map(|purged| purged.index);
            }
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => {
                self.vote = Some(Ballot {
                    term: *term,
                    voted_for: *voted_for,
                    committed: *committed,
                });
                let is_elected = *committed && *voted_for == self.member;
                if is_elected && self.leads != Some(*term) {
                    self.elected_at = self.log.last();
                }
                self.leads = is_elected.then_some(*term);
            }
            Evidence::Persist {
                from, to, term, chain, ..
            } => {
                let end = Position {
                    index: *to,
                    term: *term,
                    chain: *chain,
                };
                self.log.extend(*from, end);
                self.is_cutting = false;
            }
            Evidence::Truncate { after } => {
                self.log.cut(*after);
                self.is_cutting = true;
                self.configurations.retain(|(index, _)| Some(*index) <= *after);
            }
            Evidence::Purge { upto } => {
                self.log.purge(*upto);
                self.purged = Some(upto.index);
            }
            Evidence::Configured {
                index, configuration, ..
            } => self.record_configuration(*index, configuration),
            Evidence::Snapshot {
                last,
                configured,
                configuration,
                origin,
                ..
            } => {
                // One that was built meanwhile may be older than one that the leader sent.
                let is_newest = self.snapshot.is_none_or(|known| known.index <= last.index);
                if is_newest || *origin == SnapshotOrigin::Loaded {
                    self.snapshot = Some(*last);
                }
                if let Some(index) = configured {
                    self.record_configuration(*index, configuration);
                }
                if *origin != SnapshotOrigin::Built {
                    self.applied = Some(last.index);
                }
            }
            Evidence::Commit { index, term, .. } => self.commit = Some((*index, *term)),
            Evidence::Apply { index, .. } => self.applied = Some(*index),
            Evidence::Role { .. }
            | Evidence::Ack { .. }
            | Evidence::ReadBegun { .. }
            | Evidence::Confirmed { .. }
            | Evidence::ReadIndex { .. }
            | Evidence::Read { .. }
            | Evidence::SyncFailed { .. } => {}
        }
    }

    fn record_configuration(&mut self, index: LogIndex, configuration: &Configuration) {
        let at = self.configurations.partition_point(|(known, _)| *known < index);
        match self.configurations.get_mut(at) {
            Some((known, before)) if *known == index => before.clone_from(configuration),
            _ => self.configurations.insert(at, (index, configuration.clone())),
        }
    }
}
