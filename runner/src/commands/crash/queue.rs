//! Decides which crash state comes next.
//!
//! States are sorted into classes by the file operations around the crash and by what they lose. The next state comes
//! from the class that has been tried least, so a rare operation gets as much attention as a frequent one. Among equals,
//! the simplest loss goes first. A program's first start has hundreds of rare classes, which could use up a short test.
//! So a part of the turns, starting with the first, goes to the most frequent operations.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_world_process::disk::model::{Fate, Level, LossPattern};

use super::recording::{CrashKind, Recording};
use crate::support::threads::lock;

/// Number of states of a class that wait in a queue. If there are more, they are sampled.
const CLASS_SIZE_MAX: usize = 200;

/// Number of positions between the same two kinds of operation whose states are listed.
const POSITIONS_MAX: usize = 100;

/// One in so many states comes from the largest of the classes that have been tried least.
const FREQUENT_EVERY: u64 = 4;

/// The number of tries of each class, by all workers.
#[derive(Default)]
pub(super) struct TryCounts(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl TryCounts {
    fn counter(&self, name: String) -> Arc<AtomicU64> {
        Arc::clone(lock(&self.0).entry(name).or_default())
    }
}

/// A crash state that has not been built yet.
pub(super) struct Candidate {
    pub recording: Arc<Recording>,
    pub position: usize,
    pub pattern: LossPattern,
    /// The name of its pattern.
    pub name: String,
}

struct StateClass {
    /// The tries of the kind of operation before the crash, and those of the class.
    tries: [Arc<AtomicU64>; 2],
    complexity: u8,
    /// True if its states lose everything that was not synced.
    loses_all: bool,
    /// Breaks ties.
    lot: u32,
    waiting: Vec<Candidate>,
}

/// The states that wait for one kind of crash.
#[derive(Default)]
pub(super) struct StateQueue {
    classes: BTreeMap<String, StateClass>,
    taken: u64,
}

impl StateQueue {
    /// Adds the states of a recording. `context` keeps their classes apart from those of other recordings.
    pub fn add(
        &mut self,
        recording: &Arc<Recording>,
        context: &str,
        level: Level,
        counts: &TryCounts,
        rng: &mut ChaCha8Rng,
    ) {
        let positions = sample_positions(recording, rng);
        recording.for_each_position(|position, model| {
            let Some(point) = positions.get(&position) else { return };
            for (pattern, name) in model.unsynced().patterns(level, rng.random()) {
                let key = format!("{:?} {context} {point} {name}", recording.kind);
                let class = self.classes.entry(key.clone()).or_insert_with(|| StateClass {
                    tries: [format!("{:?} {}", recording.kind, recording.kind_before(position)), key]
                        .map(|name| counts.counter(name)),
                    complexity: complexity(&pattern),
                    loses_all: pattern == LossPattern::Everything,
                    lot: rng.random(),
                    waiting: Vec::new(),
                });
                if class.waiting.len() == CLASS_SIZE_MAX {
                    class.waiting.swap_remove(rng.random_range(0..CLASS_SIZE_MAX));
                }
                class.waiting.push(Candidate {
                    recording: Arc::clone(recording),
                    position,
                    pattern,
                    name,
                });
            }
        });
    }

    /// Removes the next state.
    pub fn take(&mut self, rng: &mut ChaCha8Rng) -> Option<Candidate> {
        let tries = |class: &StateClass| class.tries.each_ref().map(|tries| tries.load(Ordering::Relaxed));
        let classes = self.classes.iter_mut();
        let (key, class) = match self.taken.is_multiple_of(FREQUENT_EVERY) {
            true => classes.min_by_key(|(_, class)| {
                let size = Reverse(class.waiting.len().ilog2());
                (tries(class)[1], class.complexity, size, !class.loses_all, class.lot)
            }),
            false => classes.min_by_key(|(_, class)| {
                let [of_kind, own] = tries(class);
                (of_kind > 0, own, class.complexity, class.waiting.len() > 2, class.lot)
            }),
        }?;
        self.taken += 1;
        for tries in &class.tries {
            tries.fetch_add(1, Ordering::Relaxed);
        }
        let candidate = class.waiting.swap_remove(rng.random_range(0..class.waiting.len()));
        if let Some(key) = class.waiting.is_empty().then(|| key.clone()) {
            self.classes.remove(&key);
        }
        Some(candidate)
    }

    /// Returns true if a class with one of the simplest losses has never been tried.
    pub fn has_simple_untried(&self) -> bool {
        self.classes
            .values()
            .any(|class| class.complexity == 0 && class.tries[1].load(Ordering::Relaxed) == 0)
    }

    /// Returns true if the power has never failed after one of its kinds of operation.
    pub fn has_untried_kind(&self) -> bool {
        self.classes
            .values()
            .any(|class| class.tries[0].load(Ordering::Relaxed) == 0)
    }

    /// Returns the number of classes with a waiting state.
    pub fn classes(&self) -> usize {
        self.classes.len()
    }
}

fn complexity(pattern: &LossPattern) -> u8 {
    match pattern {
        LossPattern::Nothing | LossPattern::Everything | LossPattern::One(_, Fate::Lost) => 0,
        LossPattern::Random(_) => 2,
        _ => 1,
    }
}

/// Chooses the positions whose states are tried, and returns each with the name of its surroundings.
fn sample_positions(recording: &Recording, rng: &mut ChaCha8Rng) -> BTreeMap<usize, String> {
    let operations = &recording.operations;
    let failure = operations.iter().position(|operation| operation.is_failed_sync());
    if recording.kind == CrashKind::FailedSync {
        // What the failure has dropped shows best after the program has gone on.
        let positions = failure.into_iter().flat_map(|failure| {
            let between = rng.random_range(failure + 1..=operations.len());
            [(between, "later".to_owned()), (operations.len(), "end".to_owned())]
        });
        return positions.collect();
    }
    let kinds: Vec<String> = (0..=operations.len())
        .map(|position| recording.kind_before(position))
        .collect();
    let mut points: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (position, kind) in kinds.iter().enumerate() {
        let next = kinds.get(position + 1).map_or("end", String::as_str);
        points.entry(format!("{kind}, {next}")).or_default().push(position);
    }
    let mut sampled = BTreeMap::new();
    for (point, mut positions) in points {
        positions.shuffle(rng);
        sampled.extend(
            positions
                .into_iter()
                .take(POSITIONS_MAX)
                .map(|position| (position, point.clone())),
        );
    }
    sampled
}
