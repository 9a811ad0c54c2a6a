//! Chooses the situations of a walk, and the moment of each interruption.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::FaultKind;

use super::Load;
use super::moves::{Connect, Interruption, Moment, Move};
use super::situation::{Activity, Aim, Situation};

/// The most steps before an interruption, at first and at all. Replacing a file takes about ten, and a write four.
const FIRST_STEPS_MAX: u32 = 5;
const STEPS_MAX: u32 = 24;

/// The situations that a walk has yet to try.
pub(crate) struct Agenda {
    /// These draws also depend on what was observed, so they have a stream of their own.
    rng: ChaCha8Rng,
    /// The situations that the walk begins with, and the second tries.
    first: VecDeque<Situation>,
    possible: Vec<Situation>,
    /// The rest of `possible` in this pass, the next one last.
    deck: Vec<Situation>,
    /// The situations that have had their second try.
    repeated: BTreeSet<Situation>,
    /// The number of steps after which each activity was last seen to end, or a few more than it was seen to last.
    lengths: BTreeMap<Activity, u32>,
    /// True once a long absence alone has caused no snapshot.
    needs_restart: bool,
}

impl Agenda {
    pub(super) fn new(rng: ChaCha8Rng, first: Vec<Situation>, mut possible: Vec<Situation>) -> Self {
        // Each node is upgraded only once, so a walk cannot keep drawing those.
        possible.retain(|one| one.activity != Activity::Upgrade);
        Self {
            rng,
            first: first.into(),
            possible,
            deck: Vec::new(),
            repeated: BTreeSet::new(),
            lengths: BTreeMap::new(),
            needs_restart: false,
        }
    }

    pub(super) fn has_first(&self) -> bool {
        !self.first.is_empty()
    }

    /// Returns true if the walk has yet to interrupt an upgrade.
    pub(crate) fn needs_upgrade(&self) -> bool {
        self.first.iter().any(|one| one.activity == Activity::Upgrade)
    }

    /// Returns the moves of the next situation, if the store allows any.
    pub(super) fn next_moves(&mut self) -> Option<Vec<Move>> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.possible);
            self.deck.shuffle(&mut self.rng);

            // A short walk gets only a few turns, and public stores have most of their bugs in snapshots.
            self.deck.sort_by_key(|one| {
                let is_snapshot = one.is_crash() && one.activity == Activity::Snapshot;
                (one.fault == FaultKind::Kill, one.aim == Aim::Node, is_snapshot)
            });
        }
        let situation = self.first.pop_front().or_else(|| self.deck.pop())?;

        let moment = match self.rng.random_bool(0.2) {
            true => Moment::After,
            false => Moment::During,
        };
        let mut moves = Vec::from(self.moves(situation, moment));
        if situation.can_be_prevented() && self.rng.random_bool(0.4) {
            moves.extend(self.moves(situation, Moment::Before));
        }
        Some(moves)
    }

    /// Returns the interruption, and the move that needs its node. Half of those have no election, since one repairs much.
    fn moves(&mut self, situation: Situation, moment: Moment) -> [Move; 2] {
        let rng = &mut self.rng;
        let is_second_try = self.repeated.contains(&situation);
        let interruption = Interruption {
            situation,
            moment,
            steps: rng.random_range(0..=*self.lengths.get(&situation.activity).unwrap_or(&FIRST_STEPS_MAX)),
            steps_links: rng.random_bool(0.4) && !is_second_try,
            restarts: match situation.activity {
                Activity::Snapshot => is_second_try || rng.random_bool(if self.needs_restart { 0.8 } else { 0.3 }),
                _ => rng.random_bool(0.5) && !is_second_try,
            },
        };

        // A node that is back at once finds the others where it left them. After a failover, it finds a new term.
        let lengths = if situation.fault == FaultKind::Kill {
            [0.0, 0.0, 1.5]
        } else {
            [0.3, 1.5, 1.5]
        };
        // A node that misses many writes gets a snapshot, which would replace its migrated data unseen.
        let has_load = rng.random() && situation.activity != Activity::Upgrade;
        let interrupt = Move {
            interruption: Some(interruption),
            linger: lengths[rng.random_range(0..lengths.len())],
            load: if has_load { Load::Mixed } else { Load::Quiet },
            ..Move::new(Connect::All)
        };
        let need = Move {
            burst: 2,
            linger: 0.2,
            ..Move::new(if rng.random() {
                Connect::WithLeader
            } else {
                Connect::WithoutLeader
            })
        };
        [interrupt, need]
    }

    /// Learns from the steps that an activity has made how far into it the next faults can come.
    pub(crate) fn note_steps(&mut self, activity: Activity, ended_after: Option<u32>) {
        let length = self.lengths.entry(activity).or_insert(FIRST_STEPS_MAX);
        *length = ended_after.unwrap_or((*length + 4).min(STEPS_MAX));
    }

    /// Gives a situation that was not reached one more try.
    pub(super) fn note_miss(&mut self, missed: Interruption) {
        self.needs_restart |= missed.situation.activity == Activity::Snapshot;
        if missed.moment != Moment::Before && self.repeated.insert(missed.situation) {
            self.first.push_front(missed.situation);
        }
    }
}
