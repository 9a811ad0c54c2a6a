//! Chooses the links that a partial partition cuts. It leaves a bare majority, so that an election needs each of its nodes.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::NodeId;
use tribunal_nemesis::links::Pair;

use crate::checks::partial_partitions::PartialPartition;

/// The links that one node outside the majority keeps. Any further such nodes are isolated, unless all links are random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// The leader reaches one node too few for a quorum, but at least one.
    LeaderReachesFew,
    LeaderOnlySends,
    /// The leader receives from all, and sends to one.
    LeaderSendsToOne,
    /// A follower can start elections, but never hears of their result.
    FollowerOnlySends,
    FollowerMissesLeader,
    RandomWithLeaderOutside,
    RandomWithLeaderInside,
}

impl Shape {
    pub(crate) const ALL: [Self; 7] = [
        Self::LeaderReachesFew,
        Self::LeaderOnlySends,
        Self::LeaderSendsToOne,
        Self::FollowerOnlySends,
        Self::FollowerMissesLeader,
        Self::RandomWithLeaderOutside,
        Self::RandomWithLeaderInside,
    ];

    /// Returns true if it is worth trying on each node when the leader is unknown.
    pub(crate) fn must_hit_leader(self) -> bool {
        matches!(self, Self::LeaderReachesFew | Self::LeaderOnlySends)
    }

    /// Returns a partition of at least three `voters`, in which `center` has the place of the leader.
    pub(crate) fn draw(self, voters: &[NodeId], center: NodeId, rng: &mut ChaCha8Rng) -> PartialPartition {
        let mut order = voters.iter().copied().filter(|node| *node != center).collect_vec();
        order.shuffle(rng);
        match self {
            Self::FollowerOnlySends | Self::FollowerMissesLeader | Self::RandomWithLeaderInside => order.push(center),
            _ => order.insert(0, center),
        }

        let (outsiders, majority) = order.split_at((voters.len() - 1) / 2);
        let outsider = outsiders[0];
        let few = &majority[..(majority.len() - 2).max(1)];
        let (last, all_but_last) = majority.split_last().expect("a majority has nodes");
        let kept = match self {
            Self::LeaderReachesFew => Some((few, few)),
            Self::LeaderOnlySends | Self::FollowerOnlySends => Some((majority, &[][..])),
            Self::LeaderSendsToOne => Some((&majority[..1], majority)),
            Self::FollowerMissesLeader => Some((all_but_last, all_but_last)),
            Self::RandomWithLeaderOutside | Self::RandomWithLeaderInside => None,
        };

        let is_cut = |&(from, to): &Pair| match kept {
            Some((sends_to, _)) if from == outsider => !sends_to.contains(&to),
            Some((_, receives_from)) => to != outsider || !receives_from.contains(&from),
            // One link is always cut, or this might be no partition at all.
            None => (from, to) == (outsider, *last) || rng.random_bool(0.5),
        };
        let links = order.iter().copied().cartesian_product(order.iter().copied());
        let links = links.filter(|(from, to)| from != to && (outsiders.contains(from) || outsiders.contains(to)));
        let cut: BTreeSet<Pair> = links.filter(is_cut).collect();

        PartialPartition {
            majority: majority.iter().copied().sorted().collect(),
            outsiders: outsiders.to_vec(),
            leader: None,
            cut,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    fn drawn(shape: Shape, nodes: u16, seed: u64) -> PartialPartition {
        let voters = (1..=nodes).map(NodeId).collect_vec();
        shape.draw(&voters, NodeId(1), &mut ChaCha8Rng::seed_from_u64(seed))
    }

    #[test]
    fn every_shape_cuts_a_link_and_leaves_a_bare_majority_connected() {
        for (shape, nodes, seed) in itertools::iproduct!(Shape::ALL, 3..=7, 0..20) {
            let partition = drawn(shape, nodes, seed);
            let is_inside = |(from, to): &Pair| partition.majority.contains(from) && partition.majority.contains(to);
            assert_eq!(partition.majority.len(), usize::from(nodes / 2 + 1), "{partition:?}");
            assert!(!partition.cut.is_empty(), "{shape:?}: {partition:?}");
            assert!(!partition.cut.iter().any(is_inside), "{shape:?}: {partition:?}");
        }
    }

    #[test]
    fn leader_that_reaches_few_is_one_node_short_of_a_quorum() {
        for nodes in 4..=7 {
            let partition = drawn(Shape::LeaderReachesFew, nodes, 1);
            let reached = (2..=nodes).filter(|other| !partition.cut.contains(&(NodeId(1), NodeId(*other))));
            assert_eq!(reached.count() + 2, partition.majority.len(), "{partition:?}");
        }
    }
}
