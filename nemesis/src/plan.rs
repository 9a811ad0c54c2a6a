//! Parameters of a schedule.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{FaultKind, Needs, NodeId};

use crate::schedule::{TAIL, WARM_UP};

/// Longest default interval: more faults find more, as long as the cluster recovers in between. If faults last half an
/// interval or more, this leaves room for an isolation that outlasts two elections.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(4);

/// Shortest default interval: below this, a cluster with etcd's election timeouts does not recover between faults, and
/// it is better to try fewer kinds (the others are listed as not tried).
const INTERVAL_DEFAULT_MIN: Duration = Duration::from_secs(2);

/// Shortest interval that can be requested; limits the number of steps.
const INTERVAL_MIN: Duration = Duration::from_millis(200);

/// Fewest members that removals leave, unless there were fewer at the start: of three, one may still fail.
const MEMBERS_MIN: u16 = 3;

/// Parameters of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of the run.
    pub seed: u64,
    /// Number of nodes at the start, n1 and up; at least 1.
    pub nodes: u16,
    /// Number of further nodes that may be added as members.
    pub spares: u16,
    /// The kinds that are requested and that the target supports.
    pub kinds: BTreeSet<FaultKind>,
    /// Names of the points in the nodes' code at which they may crash.
    pub points: Vec<String>,
    /// Points among them that are rarely passed: more crashes wait there, for the first node that passes.
    pub rare_points: Vec<String>,
    /// Length of the safety phase.
    pub time_limit: Duration,
    /// Mean time between the starts of two faults in a track; none for the default ([`Plan::interval`]).
    pub interval: Option<Duration>,
    /// Number of faults that may be active at a time. Faults of one track never overlap.
    pub tracks: u16,
    /// Number of the first track: plans of one run that are drawn separately have different tracks.
    pub first_track: u16,
    /// True if members are added up to the most that there can be, then removed, and so on, instead of at random; the
    /// plan then only has kinds that change members.
    pub climbs: bool,
    /// True if the number of members changes so much that faults target all nodes, including those that may become
    /// members later.
    pub aims_at_spares: bool,
    /// True if some faults target the node that was started last, which the target must know.
    pub aims_at_restarted: bool,
    /// True if faults aim at links between the leader and a follower: some link faults hit a single directed one, and
    /// the first bridge cuts at least one.
    pub aims_at_single_links: bool,
    /// The system's longest election timeout. An isolated leader must stay isolated for more than two of them, so that
    /// another node leads while it still believes that it does.
    pub election_timeout_max: Duration,
}

impl Plan {
    /// Creates a plan with one track, the default interval, no spares and no points, and the election timeouts of the
    /// bundled store and of etcd (1 s).
    pub fn new(seed: u64, nodes: u16, kinds: BTreeSet<FaultKind>, time_limit: Duration) -> Self {
        Self {
            seed,
            nodes,
            spares: 0,
            kinds,
            points: Vec::new(),
            rare_points: Vec::new(),
            time_limit,
            interval: None,
            tracks: 1,
            first_track: 0,
            climbs: false,
            aims_at_spares: false,
            aims_at_restarted: false,
            aims_at_single_links: false,
            election_timeout_max: Duration::from_secs(1),
        }
    }

    /// Returns the kinds that make sense here: a single node has no links to cut, and without a minority no disk may
    /// lose acknowledged data.
    pub fn applicable(&self) -> BTreeSet<FaultKind> {
        let can_grow = self.spares > 0 && self.kinds.contains(&FaultKind::MemberGrow);
        self.kinds
            .iter()
            .copied()
            .filter(|kind| match kind.declaration().needs {
                Needs::Nothing => true,
                Needs::Points => !self.points.is_empty(),
                Needs::AnotherNode => self.targetable_node_count() > 1,
                Needs::ThreeNodes => self.nodes > 2,
                Needs::FourNodes => self.nodes > 3,
                Needs::FaultyMinority => !self.faulty_minority().is_empty(),
                Needs::Spare => self.spares > 0,
                Needs::Removable => can_grow || self.nodes > self.members_min(),
                Needs::AnotherTool => false,
            })
            .collect()
    }

    /// Returns the nodes whose disks may lose acknowledged data: always the same ones in a run, and fewer than half, so
    /// that a quorum keeps all of it.
    pub fn faulty_minority(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
        nodes.shuffle(&mut self.rng(0, DrawPurpose::FaultyMinority));
        nodes.truncate(usize::from(self.nodes.saturating_sub(1) / 2));
        nodes.sort_unstable();
        nodes
    }

    /// Returns the mean time between the starts of two faults in a track: as requested (at least 0.2 s), or such that
    /// every applicable kind has its turn in the time given, between 2 s and 4 s.
    pub fn interval(&self) -> Duration {
        self.interval_with_named_faults(0)
    }

    /// Like [`Plan::interval`], with room for this many named faults.
    pub(crate) fn interval_with_named_faults(&self, named: usize) -> Duration {
        if let Some(interval) = self.interval {
            return interval.max(INTERVAL_MIN);
        }
        let cards = (self.applicable().len() + named).div_ceil(usize::from(self.tracks.max(1)));
        let cards = u32::try_from(cards).unwrap_or(u32::MAX).max(1);
        let room = self.time_limit.saturating_sub(WARM_UP + TAIL);
        (room / cards).clamp(INTERVAL_DEFAULT_MIN, INTERVAL_DEFAULT)
    }

    /// Returns the fewest members that removals leave.
    pub(crate) fn members_min(&self) -> u16 {
        self.nodes.min(MEMBERS_MIN)
    }

    pub(crate) fn rng(&self, label: u32, aspect: DrawPurpose) -> ChaCha8Rng {
        seeded(
            self.seed,
            0,
            Stream {
                purpose: Purpose::Nemesis,
                a: u64::from(label),
                b: aspect as u64,
            },
        )
    }

    /// Returns the number of nodes that faults may target, n1 and up.
    pub(crate) fn targetable_node_count(&self) -> u16 {
        if self.aims_at_spares {
            self.nodes.saturating_add(self.spares)
        } else {
            self.nodes
        }
    }

    pub(crate) fn random_node(&self, rng: &mut ChaCha8Rng) -> NodeId {
        NodeId(rng.random_range(1..=self.targetable_node_count()))
    }
}

/// Purpose of a draw within a step. The numbers determine what a seed means.
#[derive(Clone, Copy)]
pub(crate) enum DrawPurpose {
    Deck = 0,
    Kind = 1,
    Target = 2,
    Time = 3,
    ShapesOfKills = 4,
    ShapesOfCrashes = 5,
    Strength = 6,
    FaultyMinority = 7,
    Restarted = 8,
    SingleLink = 9,
}
