//! The statuses that the nodes have reported, in bounded space.
//!
//! Each sample is compared with the earlier ones when it arrives, so thinning out the log later hides no conflict.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::NodeId;
use tribunal_history::status::{NodeRole, StatusSample};

/// The number of changes that are kept: an hour of three busy nodes.
const CHANGES_MAX: usize = 100_000;

/// The number of terms, and of applied indexes, whose first claim is kept.
const CLAIMS_MAX: usize = 100_000;

#[derive(Clone, Debug, Default)]
pub struct StatusLog {
    changes: Vec<StatusSample>,
    /// The last response of each node.
    latest: BTreeMap<NodeId, StatusSample>,
    /// The nodes that have ever reported an index, and those that have reported a digest with its index.
    pub with_index: BTreeSet<NodeId>,
    pub with_digest: BTreeSet<NodeId>,
    /// The first claim to lead each term, and the first digest at each applied index.
    leaders: BTreeMap<u64, StatusSample>,
    digests: BTreeMap<u64, StatusSample>,
    /// The last digest that two nodes had in common.
    common_digest: Option<String>,
    /// The latest sample of each node that had the digest of another.
    agreed: BTreeMap<NodeId, StatusSample>,
    /// The number of times that two nodes had a new one in common. A digest that never changes shows nothing.
    pub agreements: u64,
    pub two_leaders: Option<Conflict>,
    pub divergence: Option<Conflict>,
    /// The number of times that a follower has caught up with its leader.
    pub catch_ups: u64,
    pub stuck: Option<StuckFollower>,
}

/// Two samples that cannot both come from a correct store.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// Their term, or their applied index.
    pub at: u64,
    pub first: StatusSample,
    pub second: StatusSample,
    /// The last sample with the digest of another node, from the one of the two that has gone longer without such a sample.
    pub last_agreement: Option<StatusSample>,
}

/// A connected follower that has made no progress while its leader served.
#[derive(Clone, Debug)]
pub struct StuckFollower {
    /// Its last response.
    pub follower: StatusSample,
    pub since_ns: u64,
    /// The response of the leader at the start of the wait.
    pub leader: StatusSample,
}

impl StatusLog {
    pub(crate) fn add(&mut self, sample: StatusSample) {
        let previous = self.latest.insert(sample.node, sample.clone());
        if previous
            .is_some_and(|previous| (previous.incarnation, &previous.status) == (sample.incarnation, &sample.status))
        {
            return;
        }

        let status = &sample.status;
        self.with_index.extend(status.progress().map(|_| sample.node));
        self.with_digest
            .extend(status.applied.and(status.digest.as_ref()).map(|_| sample.node));
        self.compare_leaders(&sample);
        self.compare_digests(&sample);
        if self.changes.len() == CHANGES_MAX {
            self.thin_out();
        }
        self.changes.push(sample);
    }

    /// Returns the samples that differ from the one before, in order of time.
    pub(crate) fn changes(&self) -> &[StatusSample] {
        &self.changes
    }

    pub(crate) fn latest(&self, node: NodeId) -> Option<&StatusSample> {
        self.latest.get(&node)
    }

    /// Returns the number of terms in which a node has claimed to lead.
    pub(crate) fn led_terms(&self) -> usize {
        self.leaders.len()
    }

    pub(crate) fn has_digests(&self) -> bool {
        !self.digests.is_empty()
    }

    /// Returns true if a digest of this node has equaled that of another.
    pub(crate) fn has_agreed(&self, node: NodeId) -> bool {
        self.agreed.contains_key(&node)
    }

    fn compare_leaders(&mut self, sample: &StatusSample) {
        let Some(term) = sample
            .status
            .term
            .filter(|_| sample.status.role == Some(NodeRole::Leader))
        else {
            return;
        };
        if let Some(first) = first_claim(&mut self.leaders, term, sample).filter(|first| first.node != sample.node) {
            self.two_leaders.get_or_insert(Conflict {
                at: term,
                first,
                second: sample.clone(),
                last_agreement: None,
            });
        }
    }

    fn compare_digests(&mut self, sample: &StatusSample) {
        let digest = &sample.status.digest;
        let Some(index) = sample
            .status
            .applied
            .filter(|_| digest.is_some() && self.divergence.is_none())
        else {
            return;
        };
        let Some(first) = first_claim(&mut self.digests, index, sample) else {
            return;
        };

        if first.status.digest != *digest {
            let agreed = [first.node, sample.node]
                .into_iter()
                .filter_map(|node| self.agreed.get(&node));
            let earlier = agreed.filter(|one| one.status.applied < Some(index));
            self.divergence = Some(Conflict {
                at: index,
                first,
                second: sample.clone(),
                last_agreement: earlier.min_by_key(|one| one.time_ns).cloned(),
            });
        } else if first.node != sample.node {
            let previous = std::mem::replace(&mut self.common_digest, digest.clone());
            self.agreements += u64::from(previous.is_some() && previous != *digest);

            self.agreed.insert(sample.node, sample.clone());
            if self
                .agreed
                .get(&first.node)
                .is_none_or(|known| known.time_ns < first.time_ns)
            {
                self.agreed.insert(first.node, first);
            }
        }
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

/// Returns the earlier claim to `key`, or else makes `sample` that claim.
fn first_claim(claims: &mut BTreeMap<u64, StatusSample>, key: u64, sample: &StatusSample) -> Option<StatusSample> {
    if let Some(first) = claims.get(&key) {
        return Some(first.clone());
    }
    claims.insert(key, sample.clone());
    if claims.len() > CLAIMS_MAX {
        claims.pop_first();
    }
    None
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
        assert!(log.changes.len() <= CHANGES_MAX && log.digests.len() <= CLAIMS_MAX);
        assert_eq!(log.changes[0].node, NodeId(2));

        log.add(sample(u64::MAX, 1, "leader 1 - -"));
        assert!(log.two_leaders.is_some());
    }

    #[test]
    fn last_agreement_belongs_to_a_node_that_differs() {
        let mut log = StatusLog::default();
        let samples = [(1, "5 a"), (2, "5 a"), (2, "9 b"), (3, "9 b"), (1, "9 c")];
        for (time_ns, (node, state)) in (0..).zip(samples) {
            log.add(sample(time_ns, node, &format!("follower 1 {state}")));
        }
        let agreed = log.divergence.and_then(|conflict| conflict.last_agreement);
        assert_eq!(
            agreed.map(|one| (one.node, one.status.applied)),
            Some((NodeId(1), Some(5)))
        );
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
