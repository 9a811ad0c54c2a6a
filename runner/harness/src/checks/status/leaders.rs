//! The claims to lead a term.
//!
//! Two claims to one term are only a suspicion. etcd reports the term of its last applied entry, a deposed leader may
//! name itself as the last one that it knows, and openraft lets leaders follow each other within a term. But under none
//! of these conventions do two leaders keep committing side by side, or keep their claims on a quiet cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_history::status::{NodeRole, StatusSample};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Finding, NodeId, Text, text};

use super::Conflict;
use crate::verdict::BuiltInProperty;

/// The number of terms whose claims are kept.
const TERMS_MAX: usize = 100_000;

/// Two leaders commit side by side if their indexes advance in this many turns, over at least this time. A deposed
/// leader and its successor may both apply a backlog for a moment.
const TURNS_MIN: u32 = 10;
const SIDE_BY_SIDE_MIN: Duration = Duration::from_secs(3);

/// A leader that has advanced alone for this long has no rival. It is several samples of a command.
const TURN_MAX: Duration = Duration::from_millis(1_500);

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderClaims {
    terms: BTreeMap<u64, TermClaims>,
    /// The first two claims to one term.
    pub(super) suspicion: Option<Conflict>,
    pub(crate) confirmed: Option<Conflict>,
}

#[derive(Clone, Debug)]
struct TermClaims {
    first: StatusSample,
    /// The first claim of another node.
    second: Option<StatusSample>,
    turns: Option<Turns>,
}

/// The claimants of one term whose indexes advance in turns.
#[derive(Clone, Copy, Debug)]
struct Turns {
    count: u32,
    node: NodeId,
    first_ns: u64,
    last_ns: u64,
}

pub(super) fn claimed_term(sample: &StatusSample) -> Option<u64> {
    let status = &sample.status;
    status.term.filter(|_| status.role == Some(NodeRole::Leader))
}

impl LeaderClaims {
    /// Adds a sample. `previous` is the one before it from the same node.
    pub(super) fn add(&mut self, sample: &StatusSample, previous: Option<&StatusSample>) {
        let Some(term) = claimed_term(sample) else { return };
        let claims = self.terms.entry(term).or_insert_with(|| TermClaims {
            first: sample.clone(),
            second: None,
            turns: None,
        });
        if claims.first.node != sample.node {
            claims.second.get_or_insert_with(|| sample.clone());
        }

        if let Some(second) = &claims.second {
            let conflict = || Conflict::new(term, &claims.first, second);
            self.suspicion.get_or_insert_with(conflict);

            let has_advanced = previous
                .is_some_and(|old| claimed_term(old) == Some(term) && old.status.progress() < sample.status.progress());
            if has_advanced && claims.turns.is_none_or(|turns| turns.node != sample.node) {
                let turns = Turns::after(claims.turns, sample);
                if turns.count >= TURNS_MIN && Duration::from_nanos(turns.last_ns - turns.first_ns) >= SIDE_BY_SIDE_MIN
                {
                    self.confirmed.get_or_insert_with(conflict);
                }
                claims.turns = Some(turns);
            }
        }
        if self.terms.len() > TERMS_MAX {
            self.terms.pop_first();
        }
    }

    /// Returns the number of terms in which a node has claimed to lead.
    pub(super) fn led_terms(&self) -> usize {
        self.terms.len()
    }
}

impl Turns {
    fn after(earlier: Option<Self>, sample: &StatusSample) -> Self {
        let earlier = earlier.filter(|turns| Duration::from_nanos(sample.time_ns - turns.last_ns) <= TURN_MAX);
        Self {
            count: earlier.map_or(0, |turns| turns.count) + 1,
            node: sample.node,
            first_ns: earlier.map_or(sample.time_ns, |turns| turns.first_ns),
            last_ns: sample.time_ns,
        }
    }
}

impl Conflict {
    pub(super) fn describe_leaders(&self) -> Text {
        text!("{} and {} both led term {}", self.first.node, self.second.node, self.at)
    }

    pub(super) fn describe_suspected_leaders(&self) -> Text {
        text!(
            "{} and {} both claimed term {}, but not for long; a term that lags, a last-known leader, or a library with \
             several leaders in a term explains that",
            self.first.node,
            self.second.node,
            self.at
        )
    }

    pub(super) fn leaders_finding(&self) -> Finding {
        let [first, second] = [&self.first, &self.second].map(|one| text!("{} at {}", one.node, moment(one.time_ns)));
        let sentence = text!(
            "{}. They reported that in their statuses: {first}, and {second}. Later samples confirmed it. If `role` and \
             `term` mean something else in your store, see `status_checks`.",
            self.describe_leaders()
        );
        self.finding(BuiltInProperty::OneLeader, AnomalyClass::BrokenPromise, sentence)
    }
}
