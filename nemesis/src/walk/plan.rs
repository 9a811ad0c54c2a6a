//! Chooses the moves of a walk, as a pure function of the seed and of the leaders that were observed.
//!
//! The walk consists of rounds, with an audit after each. A round is a few terms under load. It opens with terms in
//! which no client writes, because a committed write repairs most of what an unfinished term leaves behind.
//!
//! All times are multiples of the store's failover time.

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{FaultKind, NodeId};

use super::Load;

/// Random stream of these draws, apart from those of other schedules.
const STREAM: u64 = 9 << 32;

/// The length of a rush that only has to fill the links.
pub(crate) const SHORT_RUSH: f64 = 0.1;

const OPENINGS: [Opening; 4] = [
    Opening::MissedElection,
    Opening::EmptyTerms,
    Opening::SimultaneousTimeouts,
    Opening::LateVotes,
];

#[derive(Clone, Copy)]
enum Opening {
    None,
    MissedElection,
    EmptyTerms,
    SimultaneousTimeouts,
    LateVotes,
}

/// A change of the connected nodes, and what happens until the next one.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Move {
    /// The nodes to connect.
    pub connect: Connect,
    /// The preferred way to cut off the other nodes.
    pub cut: FaultKind,
    /// True if those nodes can still send.
    pub is_one_way: bool,
    /// True if they are also paused, so that their timers fire only when they return.
    pub pauses: bool,
    /// True if the shared node restarts between the two majorities.
    pub restarts: bool,
    /// A fault on the links of the majority, which keeps messages in flight when the next move comes.
    pub impairment: Option<FaultKind>,
    /// The number of writes for a leader that the move cuts off.
    pub burst: u32,
    /// The requests for the connected nodes.
    pub load: Load,
    /// The event that the move waits for.
    pub until: Until,
    /// The time for which the move lasts after that event.
    pub linger: f64,
    /// The time after that in which the leader gets many writes, so that the move ends with some in flight.
    pub rush: f64,
}

impl Move {
    /// Creates a move that isolates the other nodes, and lasts until a write succeeds.
    pub fn new(connect: Connect) -> Self {
        Self {
            connect,
            cut: FaultKind::Isolate,
            is_one_way: false,
            pauses: false,
            restarts: false,
            impairment: None,
            burst: 0,
            load: Load::Mixed,
            until: Until::Write,
            linger: 0.0,
            rush: 0.0,
        }
    }
}

/// The nodes that a move connects, by their roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Connect {
    /// All nodes.
    All,
    /// No two nodes.
    None,
    /// The same nodes as before.
    Same,
    /// A majority that shares a follower with the last one.
    WithoutLeader,
    /// A majority that shares the leader.
    WithLeader,
    /// A majority that shares the same node as the last two did.
    SameSharedNode,
}

/// The event that a move waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Until {
    /// Only the time to linger counts.
    Time,
    /// A new leader.
    Election,
    /// An acknowledged write.
    Write,
}

pub(crate) struct WalkPlan {
    /// The rounds depend only on the seed, so a repetition has the same ones under other leaders.
    rounds: ChaCha8Rng,
    openings: Vec<Opening>,
    nodes: ChaCha8Rng,
    members: Vec<NodeId>,
    /// The members that must stay connected.
    protected: Vec<NodeId>,
    /// The last nodes that were connected, and the one that they share with those before.
    connected: Vec<NodeId>,
    shared: NodeId,
}

impl WalkPlan {
    /// `label` tells several walks of one run apart. There must be a member.
    pub fn new(seed: u64, label: u64, members: Vec<NodeId>, protected: Vec<NodeId>) -> Self {
        let rng = |b| {
            let purpose = Purpose::Nemesis;
            seeded(seed, 0, Stream { purpose, a: label, b })
        };
        Self {
            rounds: rng(STREAM),
            // A store with slow elections has time for few terms, and those under load find the most.
            openings: vec![Opening::None],
            nodes: rng(STREAM + 1),
            connected: members.clone(),
            shared: members[0],
            members,
            protected,
        }
    }

    pub fn next_round(&mut self) -> Vec<Move> {
        // A short walk has few rounds, so the openings take turns.
        if self.openings.is_empty() {
            self.openings = OPENINGS.into();
            self.openings.shuffle(&mut self.rounds);
        }
        let mut moves = match self.openings.pop() {
            Some(Opening::MissedElection) => self.missed_election(),
            Some(Opening::SimultaneousTimeouts) => self.simultaneous_timeouts(),
            Some(Opening::LateVotes) => [
                self.equal_replicas(),
                self.late_responses(Connect::WithLeader, Load::Quiet),
            ]
            .concat(),
            Some(Opening::None) | None => vec![self.busy_term()],
            Some(Opening::EmptyTerms) => (0..3).map(|_| self.empty_term()).collect(),
        };

        for _ in 0..self.rounds.random_range(2..=4) {
            let term = self.busy_term();
            match self.rounds.random_bool(0.1) {
                true => moves.extend(self.late_responses(Connect::SameSharedNode, Load::Mixed)),
                false => moves.push(term),
            }
        }
        moves
    }

    fn busy_term(&mut self) -> Move {
        use FaultKind::{Isolate, LinkDelay, LinkHold, LinkLoss, LinkReorder, Pause};

        let rng = &mut self.rounds;
        let short_rush = if rng.random_bool(0.6) { SHORT_RUSH } else { 0.0 };
        let (load, until, linger, rush) = match rng.random_range(0..20) {
            0..3 => (Load::Reads, Until::Election, 0.3, 0.0),
            // In a long term, the other nodes fall behind a snapshot.
            3..5 => (Load::Mixed, Until::Write, 1.0, rng.random_range(2.0..5.0)),
            _ => (Load::Mixed, Until::Write, pick(rng, &[0.0, 0.0, 0.1, 0.4]), short_rush),
        };
        Move {
            connect: match rng.random_bool(0.8) {
                true => Connect::WithoutLeader,
                false => Connect::SameSharedNode,
            },
            cut: pick(
                rng,
                &[Isolate, Isolate, Isolate, Isolate, LinkHold, LinkHold, LinkHold, Pause],
            ),
            is_one_way: false,
            pauses: false,
            rush,
            restarts: rng.random_bool(0.4),
            impairment: pick(
                rng,
                &[
                    None,
                    None,
                    None,
                    Some(LinkDelay),
                    Some(LinkReorder),
                    Some(LinkReorder),
                    Some(LinkLoss),
                ],
            ),
            burst: pick(rng, &[1, 2, 4, 8, 16, 32, 64]),
            load,
            until,
            linger,
        }
    }

    /// A leader is elected, and gets its first writes only after it is cut off.
    fn empty_term(&mut self) -> Move {
        Move {
            connect: Connect::WithoutLeader,
            cut: pick(&mut self.rounds, &[FaultKind::Isolate, FaultKind::LinkHold]),
            is_one_way: false,
            pauses: false,
            rush: 0.0,
            restarts: self.rounds.random_bool(0.15),
            impairment: self.rounds.random_bool(0.25).then_some(FaultKind::LinkDelay),
            burst: pick(&mut self.rounds, &[1, 2, 4]),
            load: Load::Quiet,
            until: Until::Election,
            linger: pick(&mut self.rounds, &[0.0, 0.1, 0.2]),
        }
    }

    fn quiet(&mut self, connect: Connect, linger: f64) -> Move {
        Move {
            connect,
            restarts: false,
            impairment: None,
            burst: 0,
            until: Until::Time,
            linger,
            ..self.empty_term()
        }
    }

    /// Any of the nodes can win the next election.
    fn equal_replicas(&mut self) -> Vec<Move> {
        let catch_up = Move {
            load: Load::Probes,
            until: Until::Write,
            ..self.quiet(Connect::All, 0.0)
        };
        vec![catch_up, self.quiet(Connect::All, 0.4)]
    }

    /// Several nodes ask for votes in one term.
    fn simultaneous_timeouts(&mut self) -> Vec<Move> {
        let silence = self.rounds.random_range(0.75..1.2);
        let mut moves = self.equal_replicas();
        moves.push(self.quiet(Connect::None, silence));
        moves
    }

    /// A minority is paused while the others hold an election, and then asks a voter for the same term.
    fn missed_election(&mut self) -> Vec<Move> {
        let mut moves = self.equal_replicas();
        moves.push(Move {
            cut: FaultKind::Isolate,
            pauses: true,
            restarts: true,
            impairment: Some(FaultKind::LinkDelay),
            until: Until::Election,
            ..self.quiet(Connect::WithLeader, 0.0)
        });
        moves.push(Move {
            restarts: true,
            impairment: None,
            load: Load::Mixed,
            until: Until::Write,
            ..self.empty_term()
        });
        moves
    }

    /// The last requests of a minority arrive, but the responses wait until the majority has gone on without it.
    fn late_responses(&mut self, connect: Connect, load: Load) -> Vec<Move> {
        let cut = FaultKind::LinkHold;
        vec![
            Move {
                cut,
                is_one_way: true,
                load,
                ..self.quiet(connect, 1.2)
            },
            Move {
                cut,
                load: Load::Mixed,
                until: Until::Write,
                ..self.quiet(Connect::Same, 0.1)
            },
        ]
    }

    /// Moves on, and returns the nodes to cut off. An unknown leader is taken to be the shared node, which has the most data.
    pub fn advance(&mut self, connect: Connect, leader: Option<NodeId>) -> Vec<NodeId> {
        let leader = leader
            .filter(|node| self.connected.contains(node))
            .unwrap_or(self.shared);
        let mut candidates = self.members.clone();
        candidates.retain(|node| !self.protected.contains(node));

        self.shared = match connect {
            Connect::All => {
                self.connected = self.members.clone();
                return Vec::new();
            }
            Connect::None => return candidates,
            Connect::Same => {
                candidates.retain(|node| !self.connected.contains(node));
                return candidates;
            }
            Connect::SameSharedNode => self.shared,
            Connect::WithLeader => leader,
            Connect::WithoutLeader => {
                let followers = Vec::from_iter(self.connected.iter().copied().filter(|node| *node != leader));
                followers.choose(&mut self.nodes).copied().unwrap_or(leader)
            }
        };

        candidates.shuffle(&mut self.nodes);
        candidates.sort_by_key(|node| (!self.connected.contains(node), *node == self.shared, *node != leader));
        candidates.truncate((self.members.len() - 1) / 2);
        candidates.sort_unstable();

        self.connected = self.members.clone();
        self.connected.retain(|node| !candidates.contains(node));
        if !self.connected.contains(&self.shared) {
            self.shared = self.protected[0];
        }
        candidates
    }

    pub fn shared_node(&self) -> NodeId {
        self.shared
    }
}

fn pick<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(seed: u64, nodes: u16, protected: &[NodeId]) -> WalkPlan {
        WalkPlan::new(seed, 0, (1..=nodes).map(NodeId).collect(), protected.to_vec())
    }

    #[test]
    fn successive_majorities_share_as_few_nodes_as_possible() {
        for nodes in 3..=9 {
            let mut plan = plan(nodes.into(), nodes, &[]);
            plan.advance(Connect::WithoutLeader, None);
            for connect in [Connect::WithoutLeader, Connect::WithLeader, Connect::SameSharedNode].repeat(20) {
                let before = plan.connected.clone();
                let cut_off = plan.advance(connect, Some(before[0]));

                let shared = Vec::from_iter(before.iter().filter(|node| !cut_off.contains(node)));
                assert_eq!(plan.connected.len(), usize::from(nodes / 2 + 1));
                assert_eq!(shared.len(), usize::from(2 - nodes % 2));
                assert!(shared.contains(&&plan.shared_node()));
                if connect != Connect::SameSharedNode {
                    assert_eq!(cut_off.contains(&before[0]), connect == Connect::WithoutLeader);
                }
            }
        }
    }

    #[test]
    fn protected_node_is_shared_by_all_majorities() {
        let mut plan = plan(1, 3, &[NodeId(2)]);
        let cuts = Vec::from_iter((0..20).map(|_| plan.advance(Connect::WithoutLeader, Some(NodeId(2)))));
        assert!(cuts.windows(2).all(|pair| pair[0] != pair[1]), "{cuts:?}");
        assert!(!cuts.concat().contains(&NodeId(2)));
        assert_eq!(plan.advance(Connect::None, None), [NodeId(1), NodeId(3)]);
    }

    #[test]
    fn rounds_depend_only_on_the_seed() {
        let rounds = |seed, leader| {
            let mut plan = plan(seed, 5, &[]);
            plan.advance(Connect::WithoutLeader, leader);
            [plan.next_round(), plan.next_round()]
        };
        assert_eq!(rounds(1, None), rounds(1, Some(NodeId(3))));
        assert_ne!(rounds(1, None), rounds(2, None));
    }
}
