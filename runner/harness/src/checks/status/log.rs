//! The statuses that the nodes have reported, in bounded space.
//!
//! Each sample is compared with the earlier ones when it arrives, so thinning out the log later hides no conflict.

use std::collections::BTreeMap;
use std::ops::Range;

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_history::status::{Status, StatusSample};
use tribunal_world_process::system::file::StatusChecks;

use super::Conflict;
use super::digests::Digests;
use super::followers::{CatchUps, StuckFollower};
use super::leaders::{LeaderClaims, claimed_term};

/// The number of changes that are kept: an hour of three busy nodes.
const CHANGES_MAX: usize = 100_000;

#[derive(Clone, Debug, Default)]
pub struct StatusLog {
    changes: Vec<StatusSample>,
    nodes: BTreeMap<NodeId, NodeRecord>,
    pub(crate) leaders: LeaderClaims,
    pub(crate) digests: Digests,
    pub(crate) catch_ups: CatchUps,
    pub(crate) stuck: Option<StuckFollower>,
    pub(super) has_shown_leader: bool,
    /// The start of the last look at the cluster, after all faults and requests. Every node has to respond to it.
    pub(crate) quiet_since_ns: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct NodeRecord {
    pub latest: StatusSample,
    /// The time of the last response with each field.
    pub fields: BTreeMap<&'static str, u64>,
    /// The time since which it has claimed the same term, or none.
    claim_since_ns: u64,
    /// A status that never changes may come from a cache, or from another node.
    pub has_changed: bool,
    pub has_advanced: bool,
}

impl StatusLog {
    pub(crate) fn add(&mut self, sample: StatusSample) {
        let previous = self.latest(sample.node).cloned();
        self.leaders.add(&sample, previous.as_ref());
        self.digests.add(&sample);
        self.has_shown_leader |= sample.status.leads(sample.node);

        let record = self.nodes.entry(sample.node).or_insert_with(|| NodeRecord {
            latest: sample.clone(),
            fields: BTreeMap::new(),
            claim_since_ns: sample.time_ns,
            has_changed: false,
            has_advanced: false,
        });
        let old = &record.latest.status;
        let new = &sample.status;
        record.has_changed |= old != new;
        record.has_advanced |= old.progress().zip(new.progress()).is_some_and(|(old, new)| old < new);
        if claimed_term(&record.latest) != claimed_term(&sample) {
            record.claim_since_ns = sample.time_ns;
        }
        record
            .fields
            .extend(field_names(new).map(|name| (name, sample.time_ns)));
        record.latest = sample.clone();

        if previous.is_none_or(|old| (old.incarnation, &old.status) != (sample.incarnation, &sample.status)) {
            if self.changes.len() == CHANGES_MAX {
                self.thin_out();
            }
            self.changes.push(sample);
        }
    }

    /// Returns the samples that differ from the one before, in order of time.
    pub(crate) fn changes(&self) -> &[StatusSample] {
        &self.changes
    }

    pub(crate) fn latest(&self, node: NodeId) -> Option<&StatusSample> {
        self.record(node).map(|record| &record.latest)
    }

    pub(super) fn record(&self, node: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&node)
    }

    /// Returns a leader whose index has advanced several times within one term in this period. Elections alone do not do that.
    pub(crate) fn advancing_leader(&self, span_ns: &Range<u64>) -> Option<NodeId> {
        let samples = self
            .changes
            .iter()
            .filter(|one| span_ns.contains(&one.time_ns) && one.status.leads(one.node));
        let states = samples
            .map(|one| (one.node, one.status.term, one.status.progress()))
            .unique();
        let counts = states.counts_by(|(node, term, _)| (node, term));
        let mut nodes = self.changes.iter().map(|one| (one.node, one.status.term));
        nodes
            .find(|term| counts.get(term).is_some_and(|count| *count > 2))
            .map(|(node, _)| node)
    }

    /// Returns true if any node has reported this field.
    pub(super) fn has_field(&self, name: &str) -> bool {
        self.nodes.values().any(|record| record.fields.contains_key(name))
    }

    /// Returns true if further samples of the quiet cluster can neither confirm a suspicion nor close a gap.
    pub(crate) fn is_settled(&self, nodes: &[NodeId], checks: StatusChecks) -> bool {
        let is_awaited = |node: &NodeId| {
            let is_stale = |sample: &StatusSample| Some(sample.time_ns) < self.quiet_since_ns;
            !self.catch_ups.is_silent(*node) && self.latest(*node).is_some_and(is_stale)
        };
        let has_rivals = self.leaders.confirmed.is_none() && self.quiet_rivals(nodes).is_some();
        let is_disputed = self.digests.divergence().is_none()
            && (self.quiet_dispute(nodes).is_some()
                || nodes
                    .iter()
                    .any(|node| self.digests.has_changed(*node) && !self.has_agreed_at_end(*node)));

        let compares = checks.digests && nodes.len() > 1 && self.stuck.is_none();
        !(nodes.iter().any(is_awaited) || checks.leaders && has_rivals || compares && is_disputed)
    }

    /// Returns true if another node has had the last data of this one. A leader may stay ahead, since its followers may
    /// learn the commit index only from the next entry.
    pub(super) fn has_agreed_at_end(&self, node: NodeId) -> bool {
        let applied = |record: &NodeRecord| record.latest.status.applied;
        let own = self.record(node).and_then(applied);
        let is_ahead = self
            .nodes
            .iter()
            .all(|(other, record)| *other == node || applied(record) < own);
        self.digests.agreements(node) > 0
            && (self.digests.agreed_ns(node) >= self.quiet_since_ns || is_ahead && !self.digests.is_disputed(node))
    }

    /// Confirms the claims to one term that have outlasted the wait on the quiet cluster.
    pub(crate) fn confirm_rivals(&mut self, nodes: &[NodeId]) {
        let rivals = self.quiet_rivals(nodes);
        self.leaders.confirmed = self.leaders.confirmed.take().or(rivals);
    }

    /// Returns two nodes that have claimed one term ever since the cluster became quiet.
    fn quiet_rivals(&self, nodes: &[NodeId]) -> Option<Conflict> {
        self.quiet_pairs(nodes).find_map(|[first, second]| {
            let term = claimed_term(&first.latest).filter(|term| claimed_term(&second.latest) == Some(*term))?;
            (Some(first.claim_since_ns.max(second.claim_since_ns)) <= self.quiet_since_ns)
                .then(|| Conflict::new(term, &first.latest, &second.latest))
        })
    }

    /// Returns two nodes of the quiet cluster that now have different digests at one index.
    pub(super) fn quiet_dispute(&self, nodes: &[NodeId]) -> Option<Conflict> {
        self.quiet_pairs(nodes).find_map(|[first, second]| {
            let one = &first.latest.status;
            let other = &second.latest.status;
            let index = one.applied.filter(|_| one.applied == other.applied)?;
            (one.digest.as_ref()? != other.digest.as_ref()?)
                .then(|| Conflict::new(index, &first.latest, &second.latest))
        })
    }

    fn quiet_pairs(&self, nodes: &[NodeId]) -> impl Iterator<Item = [&NodeRecord; 2]> {
        let records = nodes.iter().filter_map(|node| self.record(*node));
        let is_fresh = |record: &&NodeRecord| self.quiet_since_ns.is_some_and(|ns| record.latest.time_ns >= ns);
        records.filter(is_fresh).array_combinations()
    }

    /// Frees a quarter of the log. The older half loses the samples in which only indexes changed, and then its oldest.
    fn thin_out(&mut self) {
        let recent = self.changes.split_off(CHANGES_MAX / 2);
        let mut states = BTreeMap::new();
        self.changes.retain(|sample| {
            let status = &sample.status;
            let state = (sample.incarnation, status.role, status.leader, status.term);
            states.insert(sample.node, state) != Some(state)
        });

        self.changes.drain(..self.changes.len().saturating_sub(CHANGES_MAX / 4));
        self.changes.extend(recent);
    }
}

fn field_names(status: &Status) -> impl Iterator<Item = &'static str> + use<> {
    let others = [
        status.role.map(|_| "role"),
        status.term.map(|_| "term"),
        status.digest.as_ref().map(|_| "digest"),
    ];
    others
        .into_iter()
        .flatten()
        .chain(status.indexes().map(|(name, _)| name))
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;

    #[test]
    fn long_run_keeps_its_elections_in_bounded_space() {
        let mut log = StatusLog::default();
        log.add(sample(0, 2, "leader 1 - -"));
        for index in 1..3 * CHANGES_MAX as u64 {
            log.add(sample(index, 1, &format!("follower 1 {index} {index}")));
        }
        assert!(log.changes.len() <= CHANGES_MAX);
        assert_eq!(log.changes[0].node, NodeId(2));

        log.add(sample(u64::MAX, 1, "leader 1 - -"));
        assert!(log.leaders.suspicion.is_some());
    }

    #[test]
    fn only_changes_are_kept() {
        let mut log = StatusLog::default();
        for (time_ns, status) in (0..).zip(["leader 1 5 a", "leader 1 5 a", "leader 1 6 b", "leader 1 6 b"]) {
            log.add(sample(time_ns, 1, status));
        }
        assert_eq!(Vec::from_iter(log.changes.iter().map(|one| one.time_ns)), [0, 2]);
        assert_eq!(log.latest(NodeId(1)).map(|one| one.time_ns), Some(3));
    }
}
