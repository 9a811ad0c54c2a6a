//! Decides which crash state comes next.
//!
//! States are sorted into classes by the step of the tour, the file operations around the crash, what they lose, and the
//! quorum that restarts. A rare operation then gets as much attention as a frequent one. The queue takes turns between
//! four orders of the classes, since each alone has a blind spot:
//!
//! - **Frequent operations.** A program's first start has hundreds of rare classes, which could use up a short test.
//! - **The least tried**, with untried kinds of operation, untried pairs of them, and simple losses first.
//! - **The neighbors of rare operations**, in a tour. A snapshot is installed once among thousands of appends, and the
//!   dangerous window is often a few ordinary operations later.
//! - **The same within the least tried step**, since a mistake in the protocol needs no unusual file.
//!
//! In a tour, all but the first prefer the node that the step is about. Its peers perform the same operations when they
//! restart, but they have nothing to catch up on.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::NodeId;
use tribunal_world_process::disk::model::{DiskModel, Fate, LossPattern};

use super::history::effective_removals;
use super::plan::{CrashPlan, NodeRoles, RestartOrder};
use super::recording::{CrashKind, Recording, valid_crash_positions};
use super::series::TryCounter;
use super::shared::SharedSearchState;

/// Number of states of a class that wait in a queue. If there are more, they are sampled.
const CLASS_SIZE_MAX: usize = 200;

/// Number of positions with the same surroundings whose states are listed. A tour has many more surroundings.
const POSITIONS_MAX: usize = 100;
const TOUR_POSITIONS_MAX: usize = 8;

/// Number of a node's operations before a crash that count as its neighbors.
const NEIGHBORS: usize = 4;

/// The factor by which a crash aimed at another node than that of the step is less urgent.
const BYSTANDER_COST: u64 = 16;

/// A crash state that has not been built yet.
pub(super) struct CandidateState {
    pub recording: Arc<Recording>,
    pub position: usize,
    pub node: NodeId,
    pub pattern: LossPattern,
    /// The name of its pattern.
    pub name: String,
    pub order: RestartOrder,
}

struct StateClass {
    tries: TryCounter,
    /// The tries after the same kind of operation, between the same two kinds, and in the same step of the tour.
    kind_tries: TryCounter,
    pair_tries: TryCounter,
    step_tries: TryCounter,
    /// How often the rarest operation near the crash occurs in the recording.
    rarity: u64,
    is_bystander: bool,
    complexity: u8,
    /// The loss of one of its states.
    loses: LossPattern,
    /// Breaks ties.
    lot: u32,
    waiting: Vec<CandidateState>,
}

impl StateClass {
    /// Returns a key that is low for simple losses near rare operations that have seldom been tried.
    fn priority_key(&self) -> (u64, u32) {
        let tries = (self.tries.get() + 1).pow(2) * (self.pair_tries.get() + 1);
        let role = if self.is_bystander { BYSTANDER_COST } else { 1 };
        ((tries * self.rarity * role) << (2 * self.complexity), self.lot)
    }
}

/// What happens around a crash.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CrashContext {
    step: String,
    /// True in a tour, unless the step is about the node.
    is_bystander: bool,
    /// The kinds of the node's operations before and after the crash.
    pair: String,
    /// In a tour, the rarest kind among its neighbors, and how often that occurs.
    rarest: String,
    rarity: u64,
    /// True if the removal of a key has just been acknowledged.
    follows_removal: bool,
}

/// The states that wait for one kind of crash.
#[derive(Default)]
pub(super) struct StateQueue {
    classes: BTreeMap<String, StateClass>,
    has_tour: bool,
    taken: u64,
}

impl StateQueue {
    /// Adds the states of a recording. `context` keeps their classes apart from those of other recordings.
    pub(crate) fn add_recording(
        &mut self,
        recording: &Arc<Recording>,
        context: &str,
        shared: &SharedSearchState,
        roles: &NodeRoles,
        rng: &mut ChaCha8Rng,
    ) {
        self.has_tour |= !recording.tour.visits.is_empty();
        let positions = sample_positions(recording, &shared.plan, rng);
        let counter = |name: &str| shared.series.tries.counter(format!("{:?} {name}", recording.kind));

        recording.for_each_position(|position, node, model| {
            let Some(around) = positions.get(&position) else { return };
            let patterns = loss_patterns(model, &shared.plan, roles.killable.contains(&node), rng);
            let removal = if around.follows_removal { " removal" } else { "" };
            let orders = roles.restart_orders(node).into_iter().enumerate();
            for ((pattern, name), (quorum, order)) in patterns.into_iter().cartesian_product(orders) {
                let key = format!(
                    "{context} {} {} {} {}{removal} {name} {quorum}",
                    around.step, around.is_bystander, around.pair, around.rarest
                );
                let class = self.classes.entry(key).or_insert_with_key(|key| StateClass {
                    tries: counter(key),
                    // Stores have other code for removals, even if that performs the same file operations.
                    kind_tries: counter(&match around.follows_removal && complexity(&pattern) == 0 {
                        true => format!("removal {name}"),
                        false => recording.operation_kind_before(node, position),
                    }),
                    pair_tries: counter(&around.pair),
                    step_tries: counter(&around.step),
                    rarity: around.rarity,
                    is_bystander: around.is_bystander,
                    complexity: complexity(&pattern),
                    loses: pattern.clone(),
                    lot: rng.random(),
                    waiting: Vec::new(),
                });
                if class.waiting.len() == CLASS_SIZE_MAX {
                    class.waiting.swap_remove(rng.random_range(0..CLASS_SIZE_MAX));
                }
                class.waiting.push(CandidateState {
                    recording: Arc::clone(recording),
                    position,
                    node,
                    pattern,
                    name,
                    order,
                });
            }
        });
    }

    /// Removes the next state.
    pub(crate) fn pop_candidate(&mut self, rng: &mut ChaCha8Rng) -> Option<CandidateState> {
        let has_untried_pair = self.has_tour && self.classes.values().any(|class| class.pair_tries.get() == 0);
        let classes = self.classes.iter_mut();
        let (key, class) = match (self.taken % 8, self.has_tour) {
            (0, _) | (4, false) => classes.min_by_key(|(_, class)| {
                let size = Reverse(class.waiting.len().ilog2());
                (
                    class.tries.get(),
                    class.complexity,
                    size,
                    class.loses != LossPattern::Everything,
                    class.lot,
                )
            }),
            (2 | 3 | 6, true) if has_untried_pair => classes.min_by_key(|(_, class)| {
                (
                    class.kind_tries.get() > 0,
                    class.pair_tries.get(),
                    class.loses != LossPattern::Nothing,
                    class.priority_key(),
                )
            }),
            (4 | 6, true) => classes.min_by_key(|(_, class)| (class.step_tries.get(), class.priority_key())),
            (_, true) => classes.min_by_key(|(_, class)| class.priority_key()),
            _ => classes.min_by_key(|(_, class)| {
                (
                    class.kind_tries.get() > 0,
                    class.tries.get(),
                    class.complexity,
                    class.waiting.len() > 2,
                    class.lot,
                )
            }),
        }?;

        self.taken += 1;
        for counter in [&class.tries, &class.kind_tries, &class.pair_tries, &class.step_tries] {
            counter.increment();
        }
        let candidate = class.waiting.swap_remove(rng.random_range(0..class.waiting.len()));
        if let Some(key) = class.waiting.is_empty().then(|| key.clone()) {
            self.classes.remove(&key);
        }
        Some(candidate)
    }

    /// Returns true if a class with one of the simplest losses has never been tried.
    pub(crate) fn has_untried_simple_loss(&self) -> bool {
        self.classes
            .values()
            .any(|class| class.complexity == 0 && class.tries.get() == 0)
    }

    /// Returns true if the power has never failed after one of its kinds of operation.
    pub(crate) fn has_untried_kind(&self) -> bool {
        self.classes.values().any(|class| class.kind_tries.get() == 0)
    }

    /// Returns the number of classes with a waiting state.
    pub(crate) fn waiting_class_count(&self) -> usize {
        self.classes.len()
    }
}

fn loss_patterns(
    model: &DiskModel,
    plan: &CrashPlan,
    is_killable: bool,
    rng: &mut ChaCha8Rng,
) -> Vec<(LossPattern, String)> {
    let mut patterns = model.unsynced().patterns(plan.level, rng.random());
    if !plan.fails_power || !is_killable {
        patterns.retain(|(pattern, _)| *pattern == LossPattern::Nothing);
    } else if plan.is_cluster && patterns.iter().all(|(pattern, _)| *pattern != LossPattern::Everything) {
        // This pattern applies to the other nodes too, which may have more to lose.
        patterns.push((LossPattern::Everything, "everything".to_owned()));
    }
    patterns
}

fn complexity(pattern: &LossPattern) -> u8 {
    match pattern {
        LossPattern::Nothing | LossPattern::Everything | LossPattern::One(_, Fate::Lost) => 0,
        LossPattern::Random(_) => 2,
        _ => 1,
    }
}

/// Chooses the positions whose states are tried.
fn sample_positions(recording: &Recording, plan: &CrashPlan, rng: &mut ChaCha8Rng) -> BTreeMap<usize, CrashContext> {
    if recording.kind == CrashKind::FailedSync {
        return positions_after_failed_sync(recording, rng);
    }

    let kinds = recording
        .operations
        .iter()
        .map(|(_, operation)| operation.kind())
        .collect_vec();
    let frequencies = kinds.iter().counts();
    let fair = valid_crash_positions(recording, plan);
    let is_tour = !recording.tour.visits.is_empty();
    let removals = effective_removals(recording.steps.iter().map(|step| &**step));
    let after_removals = BTreeSet::from_iter(removals.map(|step| recording.position_at(step.binding_ns)));

    let mut alike: BTreeMap<CrashContext, Vec<usize>> = BTreeMap::new();
    for position in (0..=kinds.len()).filter(|position| fair.as_ref().is_none_or(|fair| fair.contains(position))) {
        let node = recording
            .operations
            .get(position.saturating_sub(1))
            .map_or(NodeId(1), |(node, _)| *node);
        let (before, after) = recording.split_operations_at(node, position);
        let visit = recording.tour_step_at(position);
        let last = before.last().map_or("start", |index| &kinds[*index]);
        let next = after.first().map_or("end", |index| &kinds[*index]);

        let neighbors = before
            .iter()
            .rev()
            .take(NEIGHBORS)
            .chain(after.first())
            .map(|index| &kinds[*index]);
        let rarest = neighbors.min_by_key(|kind| frequencies[kind]).filter(|_| is_tour);
        let around = CrashContext {
            pair: format!("{last}, {next}"),
            step: visit.map(|visit| visit.step.name()).unwrap_or_default(),
            is_bystander: is_tour && visit.is_none_or(|visit| visit.node != Some(node)),
            rarest: rarest.cloned().unwrap_or_default(),
            rarity: rarest.map_or(1, |kind| frequencies[kind] as u64),
            // A tour has too many classes already to split each of them.
            follows_removal: !is_tour && after_removals.contains(&position),
        };
        alike.entry(around).or_default().push(position);
    }

    let mut sampled = BTreeMap::new();
    for (around, mut positions) in alike {
        positions.shuffle(rng);
        positions.truncate(if is_tour { TOUR_POSITIONS_MAX } else { POSITIONS_MAX });
        sampled.extend(positions.into_iter().map(|position| (position, around.clone())));
    }
    sampled
}

/// A program that ignores the failure is most exposed at its next acknowledgment, since a later append may rewrite the
/// page. One that builds on the dropped page fails later.
fn positions_after_failed_sync(recording: &Recording, rng: &mut ChaCha8Rng) -> BTreeMap<usize, CrashContext> {
    let operations = &recording.operations;
    let Some((index, (_, failure))) = operations
        .iter()
        .find_position(|(_, operation)| operation.is_failed_sync())
    else {
        return BTreeMap::new();
    };
    let mut writes = recording.steps.iter().filter(|step| step.is_acknowledged_write());
    let acknowledged = writes.find(|step| step.binding_ns > failure.time_ns());

    let positions = [
        (rng.random_range(index + 1..=operations.len()), "later"),
        (operations.len(), "end"),
    ];
    let positions = positions
        .into_iter()
        .chain(acknowledged.map(|step| (recording.position_at(step.binding_ns), "acknowledged")));
    let named = |name: &str| CrashContext {
        pair: name.to_owned(),
        ..CrashContext::default()
    };
    positions.map(|(position, name)| (position, named(name))).collect()
}
