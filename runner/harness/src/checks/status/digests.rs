//! The digests of the nodes' data.
//!
//! Two digests at one applied index are only a suspicion, since a store may read the index and the digest at different
//! moments. That cannot explain a difference between two nodes that are at rest, or one that goes on and on while the
//! nodes never have the same data. A digest that mostly stays while its index moves may come from a timer, so only a
//! longer rest confirms its differences.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::status::StatusSample;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Finding, NodeId, Text, text};

use super::Conflict;
use crate::verdict::BuiltInProperty;

/// The number of applied indexes whose claims are kept, and that of the processes for each and of the confirmations.
const INDEXES_MAX: usize = 30_000;
const CLAIMS_MAX: usize = 16;

/// The number of each node's states in which the others may recognize their own.
const RECENT_MAX: usize = 200;

/// A node is at rest once it has repeated its state this often, and for twice the usual time between two states. That
/// outlasts a cached response. The time is at most [`REST_MAX`], unless the digest may be outdated.
const REPEATS_MIN: u32 = 2;
const REST_MAX: Duration = Duration::from_secs(2);

/// The number of indexes in a row at which two busy nodes must differ. If the digest is only read late, the nodes have
/// a digest in common as often as an index, so that is about as likely as 20 heads in a row.
const MISMATCHES_MIN: u32 = 20;

/// The index does not follow the data if a process has had a second digest at an index in one of this many states.
const STATES_PER_SECOND_DIGEST: u64 = 50;

#[derive(Clone, Debug, Default)]
pub(crate) struct Digests {
    /// The last state of each process at each applied index.
    claims: BTreeMap<u64, Vec<Claim>>,
    nodes: BTreeMap<NodeId, Replica>,
    /// For each two nodes that have differed since they last had the same data: the first time, and how often.
    disputes: BTreeMap<[NodeId; 2], (Conflict, u32)>,
    states: u64,
    second_digests: u64,
    /// The first difference at one index.
    pub(super) suspicion: Option<Conflict>,
    /// The beginning of each dispute that was confirmed, by the index at which that happened.
    confirmed: BTreeMap<u64, Conflict>,
}

#[derive(Clone, Debug)]
struct Claim {
    sample: StatusSample,
    repeats: u32,
    is_at_rest: bool,
}

#[derive(Clone, Debug, Default)]
struct Replica {
    recent: VecDeque<StatusSample>,
    /// The digest with which it began. A digest that never changes shows nothing.
    initial: Option<String>,
    has_changed: bool,
    /// Its latest sample that had the digest of another node.
    agreed: Option<StatusSample>,
    agreements: u64,
}

impl Replica {
    fn new_digests(&self) -> impl Iterator<Item = &StatusSample> {
        self.recent
            .iter()
            .dedup_by(|old, new| old.status.digest == new.status.digest)
    }

    /// Returns true if most of its states have kept the digest of the one before.
    fn may_be_outdated(&self) -> bool {
        self.new_digests().count() * 2 < self.recent.len()
    }
}

/// Returns the median time between these samples, if there are enough.
fn usual_interval<'a>(samples: impl Iterator<Item = &'a StatusSample>) -> Option<Duration> {
    let intervals = samples.tuple_windows().map(|(old, new)| new.time_ns - old.time_ns);
    match intervals.sorted_unstable().as_slice() {
        all @ [_, _, _, ..] => Some(Duration::from_nanos(all[all.len() / 2])),
        _ => None,
    }
}

impl Digests {
    pub(super) fn add(&mut self, sample: &StatusSample) {
        let digest = &sample.status.digest;
        let Some(index) = sample.status.applied.filter(|_| digest.is_some()) else {
            return;
        };
        let mut others = self.claims.remove(&index).unwrap_or_default();
        let is_own =
            |claim: &mut Claim| (claim.sample.node, claim.sample.incarnation) == (sample.node, sample.incarnation);
        let earlier = others.extract_if(.., is_own).next();

        let claim = match earlier {
            Some(claim) if claim.sample.status.digest == *digest => self.repeat(claim, sample.time_ns),
            _ => {
                self.states += 1;
                if earlier.is_some() {
                    // The data may only have been behind its index.
                    self.second_digests += 1;
                    self.confirmed.remove(&index);
                }
                Claim {
                    sample: sample.clone(),
                    repeats: 0,
                    is_at_rest: false,
                }
            }
        };
        for other in others.iter().filter(|other| other.sample.status.digest != *digest) {
            self.add_mismatch(index, other, &claim);
        }
        self.add_state(sample, claim.repeats > 0);

        others.drain(..others.len().saturating_sub(CLAIMS_MAX));
        others.push(claim);
        self.claims.insert(index, others);
        if self.claims.len() > INDEXES_MAX {
            self.claims.pop_first();
        }
    }

    fn repeat(&self, claim: Claim, time_ns: u64) -> Claim {
        let repeats = claim.repeats.saturating_add(1);
        let lasted = Duration::from_nanos(time_ns - claim.sample.time_ns);
        let is_at_rest = claim.is_at_rest || repeats >= REPEATS_MIN && lasted >= self.time_to_rest(claim.sample.node);
        Claim {
            repeats,
            is_at_rest,
            ..claim
        }
    }

    fn time_to_rest(&self, node: NodeId) -> Duration {
        let Some(replica) = self.nodes.get(&node) else {
            return REST_MAX;
        };
        match replica.may_be_outdated() {
            true => usual_interval(replica.new_digests()).map_or(REST_MAX, |usual| (usual * 2).max(REST_MAX)),
            false => usual_interval(replica.recent.iter()).map_or(REST_MAX, |usual| (usual * 2).min(REST_MAX)),
        }
    }

    fn add_mismatch(&mut self, index: u64, other: &Claim, claim: &Claim) {
        let nodes = pair(other.sample.node, claim.sample.node);
        let (conflict, mismatches) = self.disputes.entry(nodes).or_insert_with(|| {
            let agreed = nodes.iter().filter_map(|node| self.nodes.get(node)?.agreed.as_ref());
            let earlier = agreed.filter(|one| one.status.applied < Some(index));
            let conflict = Conflict {
                last_agreement: earlier.min_by_key(|one| one.time_ns).cloned(),
                ..Conflict::new(index, &other.sample, &claim.sample)
            };
            (conflict, 0)
        });
        self.suspicion.get_or_insert_with(|| conflict.clone());

        // A restarted node passes through its old indexes again, and never agrees with itself.
        let is_current = !nodes
            .iter()
            .filter_map(|node| self.nodes.get(node))
            .any(Replica::may_be_outdated);
        *mismatches += u32::from(claim.repeats == 0 && nodes[0] != nodes[1] && is_current);
        let is_confirmed = *mismatches >= MISMATCHES_MIN || other.is_at_rest && claim.is_at_rest;
        if is_confirmed && self.confirmed.len() < CLAIMS_MAX {
            self.confirmed.entry(index).or_insert_with(|| conflict.clone());
        }
    }

    /// Remembers a state, and credits the nodes that have had the same data, at whichever index.
    fn add_state(&mut self, sample: &StatusSample, is_repeated: bool) {
        let digest = &sample.status.digest;
        let mut own = self.nodes.remove(&sample.node).unwrap_or_default();
        own.initial = own.initial.or_else(|| digest.clone());
        own.has_changed |= own.initial != *digest;
        let is_new = own.recent.back().is_none_or(|last| last.status.digest != *digest);

        for (node, other) in &mut self.nodes {
            let Some(same) = other.recent.iter().rfind(|one| one.status.digest == *digest) else {
                continue;
            };
            // A node that is cut off keeps repeating a state from before the dispute.
            if !is_repeated {
                self.disputes.remove(&pair(*node, sample.node));
            }
            let is_witness = u64::from(is_new && own.initial != *digest && other.initial != *digest);
            own.agreements += is_witness;
            other.agreements += is_witness;

            own.agreed = Some(sample.clone());
            if other.agreed.as_ref().is_none_or(|known| known.time_ns < same.time_ns) {
                other.agreed = Some(same.clone());
            }
        }

        own.recent.extend((!is_repeated).then(|| sample.clone()));
        own.recent.retain_back(RECENT_MAX);
        self.nodes.insert(sample.node, own);
    }

    /// Returns the beginning of a difference that no convention explains.
    pub(crate) fn divergence(&self) -> Option<&Conflict> {
        let first = self.confirmed.values().min_by_key(|conflict| conflict.second.time_ns);
        first.filter(|_| self.index_follows_data())
    }

    /// Returns the first difference that may have led to another finding.
    pub(crate) fn first_difference(&self) -> Option<&Conflict> {
        let suspicion = self.suspicion.as_ref().filter(|_| self.index_follows_data());
        self.divergence().or(suspicion)
    }

    fn index_follows_data(&self) -> bool {
        self.second_digests * STATES_PER_SECOND_DIGEST < self.states
    }

    pub(super) fn is_empty(&self) -> bool {
        self.states == 0
    }

    pub(super) fn has_changed(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|replica| replica.has_changed)
    }

    /// Returns the number of times that this node and another had the same data, apart from their first.
    pub(super) fn agreements(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |replica| replica.agreements)
    }

    /// Returns the time of the last response of this node with a digest that another has had.
    pub(super) fn agreed_ns(&self, node: NodeId) -> Option<u64> {
        Some(self.nodes.get(&node)?.agreed.as_ref()?.time_ns)
    }

    pub(super) fn is_disputed(&self, node: NodeId) -> bool {
        self.disputes
            .keys()
            .any(|[one, other]| one != other && [one, other].contains(&&node))
    }
}

fn pair(one: NodeId, other: NodeId) -> [NodeId; 2] {
    [one.min(other), one.max(other)]
}

impl Conflict {
    pub(crate) fn describe_digests(&self) -> Text {
        let [first, second] = [&self.first, &self.second].map(|one| {
            let digest = Text::data(one.status.digest.as_deref().unwrap_or_default());
            text!("{} had digest {digest} at {}", one.node, moment(one.time_ns))
        });
        text!("at applied index {}, {first}, but {second}", self.at)
    }

    pub(super) fn digests_finding(&self) -> Finding {
        let sentence = text!(
            "The replicas diverged: {}. Later samples confirmed it. If correct nodes can have different digests, see \
             `status_checks`.",
            self.describe_digests()
        );
        self.finding(BuiltInProperty::MembersAgree, AnomalyClass::MembersDiffer, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;

    #[test]
    fn claims_take_bounded_space() {
        let mut digests = Digests::default();
        for index in 0..2 * INDEXES_MAX as u64 {
            digests.add(&sample(index, 1, &format!("- - {index} {index}")));
        }
        assert!(digests.claims.len() <= INDEXES_MAX && digests.nodes[&NodeId(1)].recent.len() <= RECENT_MAX);
    }

    #[test]
    fn digests_from_a_timer_are_no_divergence() {
        let diverges = |states_per_digest: u64| {
            let mut digests = Digests::default();
            for (index, node) in (0..200).cartesian_product([1, 2]) {
                let digest = index / states_per_digest * 10 + u64::from(node);
                digests.add(&sample(index, node, &format!("follower 1 {index} {digest}")));
            }
            digests.divergence().is_some()
        };
        assert!(diverges(1) && !diverges(10));
    }

    #[test]
    fn last_agreement_belongs_to_a_node_that_differs() {
        let mut digests = Digests::default();
        let samples = [(1, "5 a"), (2, "5 a"), (2, "9 b"), (3, "9 b"), (1, "9 c")];
        for (time_ns, (node, state)) in (0..).zip(samples) {
            digests.add(&sample(time_ns, node, &format!("follower 1 {state}")));
        }
        let agreed = digests.suspicion.and_then(|conflict| conflict.last_agreement);
        assert_eq!(
            agreed.map(|one| (one.node, one.status.applied)),
            Some((NodeId(1), Some(5)))
        );
    }
}
