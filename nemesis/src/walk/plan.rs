//! Chooses the moves of a walk, as a pure function of the seed and of the leaders that were observed.
//!
//! The walk consists of rounds, with an audit after each. A round is an opening, and mostly a few terms under load. In many
//! openings no client writes, because a committed write repairs most of what an unfinished term leaves behind.
//!
//! Once every opening has had its turn, a few rounds interrupt an activity instead, and then every other one does.
//!
//! All times are multiples of the store's failover time.

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{FaultKind, NodeId};

use super::agenda::Agenda;
pub use super::moves::{Connect, Interruption, Moment, Move, Operation, Until};
use super::situation::Situation;
use super::{Load, NODES_MIN};
use crate::links::Pair;

/// Random stream of these draws, apart from those of other schedules.
const STREAM: u64 = 9 << 32;

/// The length of a rush that only has to fill the links.
pub(crate) const SHORT_RUSH: f64 = 0.1;

/// The number of interruptions for which a walk may take longer, unless it was asked for certain ones.
const SITUATIONS_MIN: usize = 3;

/// The openings that every store gets.
const OPENINGS: [(Opening, &str); 8] = [
    (Opening::MissedElection, "missed election"),
    (Opening::EmptyTerms, "empty terms"),
    (Opening::SimultaneousTimeouts, "simultaneous timeouts"),
    (Opening::LateVotes, "late votes"),
    (Opening::WaitingCandidate, "waiting candidate"),
    (Opening::LongAbsence, "long absence"),
    (Opening::Flicker, "flicker"),
    (Opening::PausedLeader, "paused leader"),
];

/// Returns the names of the openings that every store gets. The others show as faults.
pub fn opening_names() -> impl Iterator<Item = &'static str> {
    OPENINGS.into_iter().map(|(_, name)| name)
}

/// The moves between two audits.
pub(crate) struct Round {
    pub moves: Vec<Move>,
    /// The name of its opening, and the number of moves that belong to that.
    pub opening: Option<(&'static str, usize)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Opening {
    None,
    MissedElection,
    EmptyTerms,
    SimultaneousTimeouts,
    LateVotes,
    WaitingCandidate,
    LongAbsence,
    Flicker,
    PausedLeader,
    MemberChange,
    HandOver,
    Wipe,
    ClaimedFault,
}

/// What a store offers or claims, beyond cuts and restarts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repertoire {
    pub changes_members: bool,
    /// True if a member can join or leave, and not only be replaced.
    pub can_resize: bool,
    pub hands_over: bool,
    pub wipes: bool,
    pub claimed: Vec<FaultKind>,
    pub situations: Vec<Situation>,
    /// The situations that come before the openings.
    pub first_situations: Vec<Situation>,
}

/// One of the short faults of a flicker.
pub(crate) struct Flick {
    pub link: Pair,
    pub fate: Fate,
    pub length: f64,
    /// The time until the next one starts.
    pub gap: f64,
}

/// What becomes of the messages of a flick.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Late,
    /// TCP sends them again.
    Dropped,
    /// They are held until their connections are reset. On the private network, only this loses a reply over TCP.
    Reset,
}

pub(crate) struct WalkPlan {
    /// The rounds depend only on the seed, so a repetition has the same ones under other leaders.
    rounds: ChaCha8Rng,
    openings: Vec<Opening>,
    /// The number of times that all openings were drawn.
    cycles: u32,
    pub agenda: Agenda,
    is_turn_of_situation: bool,
    situation_rounds: usize,
    /// The node of the last interruption, which the next majority must have.
    needed: Option<NodeId>,
    repertoire: Repertoire,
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
    pub(crate) fn new(
        seed: u64,
        label: u64,
        members: Vec<NodeId>,
        protected: Vec<NodeId>,
        repertoire: Repertoire,
    ) -> Self {
        let rng = |b| {
            let purpose = Purpose::Nemesis;
            seeded(seed, 0, Stream { purpose, a: label, b })
        };
        Self {
            rounds: rng(STREAM),
            // A store with slow elections has time for few terms, and those under load find the most.
            openings: vec![Opening::None],
            cycles: 0,
            agenda: Agenda::new(
                rng(STREAM + 2),
                repertoire.first_situations.clone(),
                repertoire.situations.clone(),
            ),
            is_turn_of_situation: false,
            situation_rounds: 0,
            needed: None,
            nodes: rng(STREAM + 1),
            connected: members.clone(),
            shared: members[0],
            members,
            protected,
            repertoire,
        }
    }

    /// Returns true if every opening was part of a round.
    fn has_used_all_openings(&self) -> bool {
        self.cycles > u32::from(!self.openings.is_empty())
    }

    /// Returns true if the walk has made the moves for which it may take longer: the first situations, or else the
    /// openings and a few situations.
    pub(crate) fn has_done_its_duty(&self) -> bool {
        let situations = self.repertoire.situations.len().min(SITUATIONS_MIN);
        match self.repertoire.first_situations.is_empty() {
            true => self.has_used_all_openings() && self.situation_rounds >= situations,
            false => !self.agenda.has_first(),
        }
    }

    /// Takes the result of an interruption: its node, if the fault has hit the activity.
    pub(crate) fn note_interruption(&mut self, aimed: Interruption, node: Option<NodeId>) {
        self.needed = node.filter(|node| self.members.contains(node));
        if node.is_none() {
            self.agenda.note_miss(aimed);
        }
    }

    pub(crate) fn next_round(&mut self) -> Round {
        let has_done_its_duty = self.has_done_its_duty();
        self.is_turn_of_situation = has_done_its_duty && !self.is_turn_of_situation;
        let is_due = self.has_used_all_openings() || !self.repertoire.first_situations.is_empty();
        if (is_due && !has_done_its_duty || self.is_turn_of_situation)
            && let Some(mut moves) = self.agenda.next_moves()
        {
            self.situation_rounds += 1;

            // Some damage shows only once its node leads.
            moves.extend(self.rounds.random_bool(0.3).then(|| self.busy_term()));
            return Round { moves, opening: None };
        }

        // A short walk has few rounds, so the openings take turns.
        if self.openings.is_empty() {
            self.draw_openings();
        }
        let opening = self.openings.pop();
        let mut moves = match opening {
            Some(Opening::MissedElection) => self.missed_election(),
            Some(Opening::SimultaneousTimeouts) => self.simultaneous_timeouts(),
            Some(Opening::LateVotes) => [
                self.equal_replicas(),
                self.late_responses(Connect::WithLeader, Load::Quiet),
            ]
            .concat(),
            Some(Opening::WaitingCandidate) => self.waiting_candidate(),
            Some(Opening::LongAbsence) => self.long_absence(),
            Some(Opening::Flicker) => vec![Move {
                flicker: self.rounds.random_range(3.0..5.0),
                until: Until::Time,
                ..Move::new(Connect::All)
            }],
            Some(Opening::PausedLeader) => outlived_leases(),
            Some(Opening::MemberChange) => self.member_change(),
            Some(Opening::HandOver) => vec![operate(Operation::HandOver)],
            Some(Opening::Wipe) => vec![operate(Operation::Wipe)],
            Some(Opening::ClaimedFault) => self.claimed_fault(),
            Some(Opening::None) | None => vec![self.busy_term()],
            Some(Opening::EmptyTerms) => (0..3).map(|_| self.empty_term()).collect(),
        };

        let named = OPENINGS.into_iter().find(|(one, _)| Some(*one) == opening);
        let named = named.map(|(_, name)| (name, moves.len()));

        // These do their harm at once. Further terms would only take time from the other openings.
        if let Some(
            Opening::WaitingCandidate
            | Opening::LongAbsence
            | Opening::Flicker
            | Opening::PausedLeader
            | Opening::HandOver
            | Opening::ClaimedFault,
        ) = opening
        {
            return Round { moves, opening: named };
        }

        for _ in 0..self.rounds.random_range(2..=4) {
            let term = self.busy_term();
            match self.rounds.random_range(0..100) {
                ..10 => moves.extend(self.late_responses(Connect::SameSharedNode, Load::Mixed)),
                10..22 => moves.push(staggered_cut()),
                _ => moves.push(term),
            }
        }
        Round { moves, opening: named }
    }

    /// The user has declared or claimed the further ones, so a short walk must not miss them.
    fn draw_openings(&mut self) {
        self.cycles += 1;
        self.openings = OPENINGS.map(|(opening, _)| opening).into();
        self.openings.shuffle(&mut self.rounds);

        let Repertoire {
            changes_members,
            hands_over,
            wipes,
            ref claimed,
            ..
        } = self.repertoire;
        let further = [
            (hands_over, Opening::HandOver),
            (wipes, Opening::Wipe),
            (!claimed.is_empty(), Opening::ClaimedFault),
            (changes_members, Opening::MemberChange),
        ];
        for (_, opening) in further.into_iter().filter(|(is_offered, _)| *is_offered) {
            let later = self.openings.len() - self.rounds.random_range(0..=2);
            self.openings.insert(later, opening);
        }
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
            ..Move::new(Connect::WithoutLeader)
        }
    }

    /// A leader is elected, and gets its first writes only after it is cut off.
    fn empty_term(&mut self) -> Move {
        Move {
            cut: pick(&mut self.rounds, &[FaultKind::Isolate, FaultKind::LinkHold]),
            restarts: self.rounds.random_bool(0.15),
            impairment: self.rounds.random_bool(0.25).then_some(FaultKind::LinkDelay),
            burst: pick(&mut self.rounds, &[1, 2, 4]),
            load: Load::Quiet,
            until: Until::Election,
            linger: pick(&mut self.rounds, &[0.0, 0.1, 0.2]),
            ..Move::new(Connect::WithoutLeader)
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

    /// A minority with a complete log keeps asking for votes. It meets a voter that has just restarted, while the old leader may
    /// still count on that voter's promise.
    fn waiting_candidate(&mut self) -> Vec<Move> {
        let mut moves = self.equal_replicas();
        moves.push(Move {
            cut: FaultKind::LinkHold,
            ..self.quiet(Connect::WithLeader, 1.3)
        });
        moves.push(Move {
            restarts: true,
            linger: 0.2,
            ..Move::new(Connect::WithoutLeader)
        });
        moves
    }

    /// A minority misses enough writes to need a snapshot, and returns to an election in which no client writes.
    fn long_absence(&mut self) -> Vec<Move> {
        let absence = Move {
            rush: self.rounds.random_range(2.0..5.0),
            ..Move::new(Connect::WithLeader)
        };
        let election = Move {
            until: Until::Election,
            ..self.quiet(Connect::WithoutLeader, 0.5)
        };
        vec![absence, election, Move::new(Connect::Same)]
    }

    /// The cluster has its size again after a few terms, so that it cannot dwindle.
    fn member_change(&mut self) -> Vec<Move> {
        let is_large = self.members.len() > NODES_MIN.into();
        let (first, second) = match self.rounds.random_range(0..4) {
            0 if self.repertoire.can_resize && is_large => (Operation::Leave, Operation::Join),
            0..3 if self.repertoire.can_resize => (Operation::Join, Operation::Leave),
            _ => return vec![operate(Operation::Replace)],
        };
        vec![operate(first), self.busy_term(), self.busy_term(), operate(second)]
    }

    /// The fault ends on a connected cluster, since that may restart nodes.
    fn claimed_fault(&mut self) -> Vec<Move> {
        let claimed = Move {
            claimed: Some(pick(&mut self.rounds, &self.repertoire.claimed)),
            linger: 0.5,
            ..Move::new(Connect::WithoutLeader)
        };
        vec![Move::new(Connect::All), claimed, Move::new(Connect::All)]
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
    pub(crate) fn advance(&mut self, connect: Connect, leader: Option<NodeId>) -> Vec<NodeId> {
        let leader = leader
            .filter(|node| self.connected.contains(node))
            .unwrap_or(self.shared);
        let mut candidates = self.members.clone();
        candidates.retain(|node| !self.protected.contains(node));
        let needed = self.needed.take();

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

        if let Some(needed) = needed {
            candidates.retain(|node| *node != needed && (connect != Connect::WithLeader || *node != leader));
            self.shared = needed;
        }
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

    pub(crate) fn shared_node(&self) -> NodeId {
        self.shared
    }

    /// Follows a change of the members, all of which are connected.
    pub(crate) fn set_members(&mut self, members: Vec<NodeId>) {
        if !members.contains(&self.shared) {
            self.shared = members[0];
        }
        self.connected.clone_from(&members);
        self.members = members;
    }

    /// Returns the members in the order in which an operation tries them. Half of the time, the leader is first.
    pub(crate) fn targets(&mut self, leader: Option<NodeId>) -> Vec<NodeId> {
        let mut nodes = self.members.clone();
        nodes.shuffle(&mut self.nodes);
        let prefers_leader = self.nodes.random_bool(0.5);
        nodes.sort_by_key(|node| (Some(*node) == leader) != prefers_leader);
        nodes
    }

    /// Returns the next fault on a link of `node`. Most are shorter than a failover, so that requests are retried under one leader.
    pub(crate) fn next_flick(&mut self, node: NodeId) -> Flick {
        let rng = &mut self.nodes;
        let others = Vec::from_iter(self.members.iter().copied().filter(|other| *other != node));
        let other = pick(rng, &others);
        Flick {
            link: pick(rng, &[(node, other), (other, node)]),
            fate: pick(rng, &[Fate::Late, Fate::Dropped, Fate::Reset, Fate::Reset]),
            length: pick(rng, &[0.2, 0.3, 0.5, 0.7, 1.0, 1.5]),
            gap: rng.random_range(0.1..0.7),
        }
    }
}

/// The replies to the leader stop before its requests do, and arrive after its successor has served.
fn staggered_cut() -> Move {
    Move {
        cut: FaultKind::LinkHold,
        is_staggered: true,
        linger: 0.4,
        ..Move::new(Connect::WithoutLeader)
    }
}

/// A leader sleeps through a failover, and is still cut off when it wakes, so that no message corrects it.
///
/// Its successor then gets late replies. All nodes must be connected for that, since only those replies arrive whose
/// sender does not win the election.
fn outlived_leases() -> Vec<Move> {
    let asleep = Move {
        pauses: true,
        linger: 0.3,
        ..Move::new(Connect::WithoutLeader)
    };
    let awake = Move {
        until: Until::Time,
        linger: 0.5,
        ..Move::new(Connect::Same)
    };
    vec![asleep, awake, Move::new(Connect::All), staggered_cut()]
}

fn operate(operation: Operation) -> Move {
    Move {
        operation: Some(operation),
        ..Move::new(Connect::All)
    }
}

fn pick<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(seed: u64, nodes: u16, protected: &[NodeId]) -> WalkPlan {
        WalkPlan::new(
            seed,
            0,
            (1..=nodes).map(NodeId).collect(),
            protected.to_vec(),
            Repertoire::default(),
        )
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
    fn first_rounds_use_what_a_store_offers_and_nothing_else() {
        for seed in 0..50 {
            let mut offering = plan(seed, 3, &[]);
            offering.repertoire = Repertoire {
                changes_members: true,
                can_resize: true,
                hands_over: true,
                wipes: true,
                claimed: vec![FaultKind::WallJump],
                ..Repertoire::default()
            };
            let moves = Vec::from_iter((0..7).flat_map(|_| offering.next_round().moves));
            let has = |group| {
                moves
                    .iter()
                    .flat_map(|one| one.operation)
                    .any(|one| one.kind().group() == group)
            };
            assert!(has("membership") && has("maintenance") && has("folder"), "{seed}");
            assert!(
                moves.iter().any(|one| one.claimed == Some(FaultKind::WallJump)),
                "{seed}"
            );

            let mut plain = plan(seed, 3, &[]);
            let mut moves = Vec::from_iter((0..=OPENINGS.len()).flat_map(|_| plain.next_round().moves));
            assert!(moves.iter().any(|one| one.flicker > 0.0), "{seed}");
            let staggers_all = |pair: &[Move]| pair[0].connect == Connect::All && pair[1].is_staggered;
            assert!(moves.windows(2).any(staggers_all), "{seed}");

            moves.extend((0..60).flat_map(|_| plain.next_round().moves));
            assert!(moves.iter().all(|one| one.operation.is_none() && one.claimed.is_none()));
        }
    }

    #[test]
    fn plan_knows_when_every_opening_has_had_its_turn() {
        let mut plan = plan(1, 3, &[]);
        let mut missing = Vec::from_iter(opening_names());
        for _ in 0..20 {
            assert_eq!(plan.has_used_all_openings(), missing.is_empty());
            let opening = plan.next_round().opening;
            missing.retain(|name| opening.is_none_or(|(used, _)| used != *name));
        }
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn majority_after_an_interruption_needs_its_node() {
        let situations = Vec::from_iter(Situation::all());
        let repertoire = Repertoire {
            first_situations: situations.clone(),
            ..Repertoire::default()
        };
        let mut plan = WalkPlan::new(1, 0, (1..=3).map(NodeId).collect(), Vec::new(), repertoire);
        let [leader, node, other] = [1, 2, 3].map(NodeId);

        let mut cuts = std::collections::BTreeSet::new();
        for situation in situations {
            assert!(!plan.has_done_its_duty());
            let moves = plan.next_round().moves;
            let aimed = moves[0].interruption.expect("an interruption");
            assert_eq!(aimed.situation, situation);

            plan.advance(Connect::All, None);
            plan.note_interruption(aimed, Some(node));
            cuts.insert(plan.advance(moves[1].connect, Some(leader)));
        }
        assert_eq!(cuts, [vec![leader], vec![other]].into());
        assert!(plan.has_done_its_duty());
    }

    #[test]
    fn majorities_follow_the_members() {
        let mut plan = plan(1, 3, &[]);
        plan.set_members([2, 3, 4, 5, 6].map(NodeId).into());
        for _ in 0..20 {
            let cut_off = plan.advance(Connect::WithoutLeader, None);
            assert!(cut_off.len() == 2 && !cut_off.contains(&NodeId(1)) && plan.shared_node() != NodeId(1));
        }
    }

    #[test]
    fn rounds_depend_only_on_the_seed() {
        let rounds = |seed, leader| {
            let mut plan = plan(seed, 5, &[]);
            plan.advance(Connect::WithoutLeader, leader);
            [plan.next_round().moves, plan.next_round().moves]
        };
        assert_eq!(rounds(1, None), rounds(1, Some(NodeId(3))));
        assert_ne!(rounds(1, None), rounds(2, None));
    }
}
