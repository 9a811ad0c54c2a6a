//! The possible states of one object, while its history grows.
//!
//! Lowe's just-in-time search ("Testing for linearizability", 2017): a configuration is a state, with the open
//! operations that are linearized in it and the indeterminate ones that it used, and nothing is linearized before an
//! operation that ends requires it. If no configuration is left, the object is violated. Indeterminate operations that
//! all configurations have used are dropped, and so are all operations that ended.
//!
//! **Revisions** determine the order. They only increase, so the open operation with the lowest revision must be next,
//! and no other needs to be tried. If it does not fit because revisions are missing, an indeterminate operation created
//! those, or a client that is not in the history: that is never reported as a violation.
//!
//! **Too many configurations** are reduced to the likeliest ones, which needed the fewest and latest indeterminate
//! operations. While one of them continues, the object holds. When none does, the object is given up, since the right
//! one may have been dropped.
//!
//! This search cannot finish long histories of sets, FIFO queues or registers with repeated values, so those have their
//! own engines.

use std::collections::{HashMap, VecDeque};

use super::Reason;
use super::antichain::{Antichains, ConfigurationKey, UsedIndeterminate, used_count, with_one_more_used};
use super::delayed::ObjectChecker;
use super::key::StopReason;
use crate::spec::erased::{Entry, Op};
use crate::spec::{Class, Erased, Spec};
use crate::support::sort::sort_by_number;

/// Maximum number of open operations.
const OPEN_MAX: usize = 128;

/// Number of steps (attempts to linearize an operation) that each new operation adds to the budget, and the maximum
/// that can be saved up: a fraction of a millisecond each, and some hundredths of a second for a hard one. Every
/// operation has at least its own steps.
const STEPS_EACH: usize = 1 << 9;
const STEPS_MAX: usize = 1 << 16;

/// Number of configurations to keep when there are too many.
const LIKELY_MAX: usize = 16;

/// Number of indeterminate operations that are tried, the latest first. Earlier ones have hardly ever taken effect so
/// late.
const INDETERMINATE_MAX: usize = 64;

/// Number of operations after which past states are dropped.
const PAST_MAX: usize = 1 << 8;

/// One object with all of its possible configurations.
#[derive(Clone, Debug)]
pub(crate) struct Configurations {
    all: Vec<Configuration>,
    /// Operations that began and have not ended, sorted by their ends.
    open: Vec<OpenOperation>,
    /// Indeterminate operations, grouped if they are equal, sorted by class.
    indeterminate: Vec<IndeterminateGroup>,
    next_class: u32,
    /// True if no other configuration is possible.
    is_complete: bool,
    /// The highest revision in any answer.
    newest: u64,
    steps_left: usize,
    steps_taken: u64,
    /// Number of operations since past states were dropped.
    past: usize,
}

#[derive(Clone, Debug)]
struct Configuration {
    state: Erased,
    /// The bits of the open operations that are linearized.
    linearized: u128,
    used: UsedIndeterminate,
    /// The higher, the less likely.
    cost: u32,
}

/// The result of following the revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RevisionStep {
    /// The requested operation was linearized.
    Linearized,
    /// A revision is missing: no operation that succeeded created it.
    Gap,
    /// The next operation by revision can never be linearized.
    Lost,
    /// The revisions do not determine the next operation.
    Any,
}

#[derive(Clone, Debug)]
struct OpenOperation {
    entry: Entry,
    bit: u128,
    class: Class,
    reads: bool,
    revision: Option<u64>,
    /// The highest revision that was known before the operation began.
    bound: u64,
}

#[derive(Clone, Debug)]
struct IndeterminateGroup {
    class: u32,
    op: Op,
    /// True if the operation overwrites or adds to any value.
    is_plain: bool,
    /// The calls of those operations that not all configurations have used.
    calls: Vec<u64>,
}

/// The search that linearizes one operation in all configurations.
#[derive(Default)]
struct ClosureSearch {
    bit: u128,
    work: VecDeque<Configuration>,
    waiting: Antichains,
    done: Vec<Configuration>,
    finished: Antichains,
    steps: usize,
    /// True if an alternative was not tried.
    is_cut: bool,
}

impl Configuration {
    fn key(&self) -> ConfigurationKey {
        (self.linearized, self.state.fingerprint())
    }
}

impl ClosureSearch {
    fn add_if_undominated(&mut self, next: Configuration) {
        if next.linearized & self.bit != 0 {
            if self.finished.insert_if_undominated(next.key(), &next.used) {
                self.done.push(next);
            }
        } else if self.waiting.insert_if_undominated(next.key(), &next.used) {
            self.work.push_back(next);
        }
    }
}

impl Configurations {
    /// Handles the end of the operation that was called at `call`: every configuration must have it linearized.
    pub(crate) fn on_operation_ended(&mut self, call: u64) -> Result<(), StopReason> {
        let ended = self
            .open
            .iter()
            .find(|open| open.entry.call == call)
            .ok_or(StopReason::GivenUp)?;
        let OpenOperation { bit, reads, bound, .. } = *ended;
        if let Some(revision) = ended.revision {
            if revision < bound || revision == bound && !reads && bound > 0 {
                return Err(StopReason::Violated(Reason::Older));
            }
            self.newest = self.newest.max(revision);
        }
        self.linearize(bit)?;
        self.open.retain(|open| open.bit != bit);
        for configuration in &mut self.all {
            configuration.linearized &= !bit;
        }
        Ok(())
    }

    /// Linearizes the open operation with this bit in all configurations.
    fn linearize(&mut self, bit: u128) -> Result<(), StopReason> {
        let mut closure = ClosureSearch {
            bit,
            ..ClosureSearch::default()
        };
        let mut done = Vec::new();
        let mut work = Vec::new();
        let mut is_gap = false;
        for mut configuration in std::mem::take(&mut self.all) {
            match self.follow_revisions(&mut configuration, &mut closure) {
                RevisionStep::Linearized => done.push(configuration),
                RevisionStep::Lost => {}
                next => {
                    is_gap |= next == RevisionStep::Gap;
                    work.push(configuration);
                }
            }
        }
        if work.is_empty() && !done.is_empty() {
            self.spend(closure.steps);
            self.all = done;
            self.drop_used_indeterminates();
            return Ok(());
        }
        // A client that is not in the history may have created the missing revision.
        self.is_complete &= !is_gap;
        done.into_iter()
            .chain(work)
            .for_each(|one| closure.add_if_undominated(one));
        while let Some(from) = closure.work.pop_front() {
            if closure.steps >= self.steps_left.max(STEPS_EACH) {
                closure.is_cut = true;
                break;
            }
            if closure.waiting.is_undominated(from.key(), &from.used) {
                self.expand_configuration(&mut closure, &from);
            }
        }
        self.spend(closure.steps);
        self.is_complete &= !closure.is_cut;
        let ClosureSearch { mut done, finished, .. } = closure;
        done.retain(|configuration| finished.is_undominated(configuration.key(), &configuration.used));
        self.drop_derivable_configurations(&mut done);
        if done.is_empty() {
            return Err(match self.is_complete {
                true => StopReason::Violated(Reason::NoOrder),
                false => StopReason::GivenUp,
            });
        }
        if !self.is_complete {
            sort_by_number(&mut done, |configuration| configuration.cost.into());
            done.truncate(LIKELY_MAX);
        }
        self.all = done;
        self.drop_used_indeterminates();
        Ok(())
    }

    fn spend(&mut self, steps: usize) {
        self.steps_left = self.steps_left.saturating_sub(steps);
        self.steps_taken += steps as u64;
    }

    /// Linearizes operations in the order of their revisions, until the one with the requested bit is linearized or the
    /// revisions do not determine the next one.
    fn follow_revisions(&self, configuration: &mut Configuration, closure: &mut ClosureSearch) -> RevisionStep {
        while configuration.linearized & closure.bit == 0 {
            let Some(next) = self.next_by_revision(configuration) else {
                return RevisionStep::Any;
            };
            let mut state = configuration.state.clone();
            if !next.entry.step(&mut state) {
                let ret = configuration.state.clone().invoke(&next.entry.op);
                // If it would create the revision that it only reads, that revision is missing too.
                let reads = Erased::class(&next.entry.op, Some(&ret)).is_read();
                let is_gap = (Erased::witness(&next.entry.op, &ret), reads) < (next.revision, next.reads);
                return if is_gap { RevisionStep::Gap } else { RevisionStep::Lost };
            }
            configuration.linearized |= next.bit;
            configuration.state = state;
            closure.steps += 1;
        }
        RevisionStep::Linearized
    }

    /// Returns the operation with the lowest revision of those that are not linearized, if all of them have one.
    fn next_by_revision(&self, configuration: &Configuration) -> Option<&OpenOperation> {
        let mut left = self.open.iter().filter(|open| configuration.linearized & open.bit == 0);
        let mut next = left.next()?;
        for open in left {
            if (open.revision?, open.reads) < (next.revision?, next.reads) {
                next = open;
            }
        }
        next.revision.map(|_| next)
    }

    /// Extends a configuration by each possible operation.
    fn expand_configuration(&self, closure: &mut ClosureSearch, from: &Configuration) {
        // Operations whose order is given by revisions have been tried already.
        let open = if self.next_by_revision(from).is_some() {
            &[][..]
        } else {
            &self.open
        };
        for (index, one) in open.iter().enumerate() {
            let is_left = |open: &OpenOperation| from.linearized & open.bit == 0;
            let is_twin = |other: &OpenOperation| other.entry.op == one.entry.op && other.entry.ret == one.entry.ret;
            // Of equal operations, the one that ends first is linearized first.
            if !is_left(one) || open[..index].iter().any(|other| is_left(other) && is_twin(other)) {
                continue;
            }
            closure.steps += 1;
            let mut state = from.state.clone();
            if one.entry.step(&mut state) {
                let next = Configuration {
                    state,
                    linearized: from.linearized | one.bit,
                    used: from.used.clone(),
                    cost: from.cost,
                };
                self.enqueue_configuration(closure, next);
            }
        }
        let are_plain = self.indeterminate.iter().all(|group| group.is_plain);
        for (age, group) in (0u32..).zip(self.indeterminate.iter().rev()) {
            if age as usize == INDETERMINATE_MAX {
                closure.is_cut = true;
                break;
            }
            if used_count(&from.used, group.class) as usize == group.calls.len() {
                continue;
            }
            closure.steps += 1;
            let mut state = from.state.clone();
            state.invoke(&group.op);
            if state == from.state || are_plain && !self.may_be_observed(&state, from.linearized) {
                continue;
            }
            let next = Configuration {
                state,
                linearized: from.linearized,
                used: with_one_more_used(&from.used, group.class),
                cost: from.cost.saturating_add(1 + age),
            };
            self.enqueue_configuration(closure, next);
        }
    }

    /// Returns whether one of the open operations may observe `state`, or a state that grows from it, before it is
    /// overwritten.
    fn may_be_observed(&self, state: &Erased, linearized: u128) -> bool {
        let mut left = self.open.iter().filter(|open| linearized & open.bit == 0);
        left.any(|open| match (&open.class, open.class.observed()) {
            (Class::Write(_), _) => false,
            (_, Some(value)) => state.may_grow_to(value),
            _ => true,
        })
    }

    /// Linearizes the reads that fit a configuration and queues it, unless it is a dead end.
    fn enqueue_configuration(&self, closure: &mut ClosureSearch, mut next: Configuration) {
        self.linearize_reads(&mut next);
        if self.follow_revisions(&mut next, closure) != RevisionStep::Lost {
            closure.add_if_undominated(next);
        }
    }

    /// Linearizes all open reads that fit: a read that can be linearized later can also be linearized where it fits
    /// first.
    fn linearize_reads(&self, configuration: &mut Configuration) {
        for open in self.open.iter().filter(|open| open.reads && open.revision.is_none()) {
            if configuration.linearized & open.bit == 0 && open.entry.step(&mut configuration.state.clone()) {
                configuration.linearized |= open.bit;
            }
        }
    }

    /// Drops indeterminate operations that all configurations have used.
    fn drop_used_indeterminates(&mut self) {
        let Some(first) = self.all.first() else { return };
        let least = |class| {
            self.all
                .iter()
                .map(|one| used_count(&one.used, class))
                .min()
                .unwrap_or(0)
        };
        let by_all = first.used.iter().map(|&(class, _)| (class, least(class)));
        let by_all: Vec<(u32, u32)> = by_all.filter(|(_, least)| *least > 0).collect();
        if by_all.is_empty() {
            return;
        }
        let by_all = |class| used_count(&by_all, class);
        for configuration in &mut self.all {
            let used = configuration.used.iter();
            let used = used.map(|(class, count)| (*class, count - by_all(*class)));
            configuration.used = used.filter(|(_, count)| *count > 0).collect();
        }
        for group in &mut self.indeterminate {
            group.calls.drain(..by_all(group.class) as usize);
        }
        self.indeterminate.retain(|group| !group.calls.is_empty());
    }

    /// Drops configurations that another one leads to by an operation that is still open: it need not be linearized
    /// yet.
    fn drop_derivable_configurations(&self, done: &mut Vec<Configuration>) {
        if done.len() < 2 {
            return;
        }
        let changes = || self.open.iter().filter(|open| !open.reads);
        let changed = changes().fold(0, |bits, open| bits | open.bit);
        let mut by_changes: HashMap<u128, Vec<&Configuration>> = HashMap::new();
        for one in done.iter() {
            by_changes.entry(one.linearized & changed).or_default().push(one);
        }
        let is_led_to = |one: &Configuration| {
            changes().filter(|last| one.linearized & last.bit != 0).any(|last| {
                let earlier = by_changes.get(&(one.linearized & changed & !last.bit));
                let mut earlier = earlier.into_iter().flatten().filter(|earlier| earlier.used == one.used);
                earlier.any(|earlier| {
                    let mut next = Configuration::clone(earlier);
                    next.linearized |= last.bit;
                    let is_legal = last.entry.step(&mut next.state) && next.state == one.state;
                    is_legal && {
                        self.linearize_reads(&mut next);
                        next.linearized == one.linearized
                    }
                })
            })
        };
        let is_late: Vec<bool> = done.iter().map(is_led_to).collect();
        let mut is_late = is_late.into_iter();
        done.retain(|_| is_late.next() == Some(false));
    }

    /// Returns the state, with the calls of the operations that are not linearized in it, if there is only one possible
    /// configuration.
    pub(crate) fn sole_configuration(&self) -> Option<(&Erased, Vec<u64>)> {
        let [one] = &self.all[..] else { return None };
        let open = self.open.iter().filter(|open| one.linearized & open.bit == 0);
        let indeterminate = self.indeterminate.iter().flat_map(|group| &group.calls);
        let left = open.map(|open| open.entry.call).chain(indeterminate.copied()).collect();
        self.is_complete.then_some((&one.state, left))
    }

    fn add_indeterminate(&mut self, op: Op, call: u64) {
        if let Some(group) = self.indeterminate.iter_mut().find(|group| group.op == op) {
            group.calls.push(call);
            return;
        }
        self.indeterminate.push(IndeterminateGroup {
            class: self.next_class,
            is_plain: matches!(Erased::class(&op, None), Class::Write(_) | Class::Grow(_)),
            op,
            calls: vec![call],
        });
        self.next_class += 1;
    }
}

impl ObjectChecker for Configurations {
    type Rest = Erased;

    fn fresh(op: &Op) -> Erased {
        Erased::initial(op)
    }

    fn resume(state: Erased) -> Self {
        Self {
            all: vec![Configuration {
                state,
                linearized: 0,
                used: UsedIndeterminate::from([]),
                cost: 0,
            }],
            open: Vec::new(),
            indeterminate: Vec::new(),
            next_class: 0,
            is_complete: true,
            newest: 0,
            steps_left: STEPS_MAX,
            steps_taken: 0,
            past: 0,
        }
    }

    fn rest(&self) -> Option<Erased> {
        let is_settled = self.open.is_empty() && self.indeterminate.is_empty() && self.newest == 0 && self.is_complete;
        match &self.all[..] {
            [only] if is_settled => Some(only.state.clone()),
            _ => None,
        }
    }

    fn begin(&mut self, entry: Entry) -> Result<(), StopReason> {
        self.steps_left = STEPS_MAX.min(self.steps_left + STEPS_EACH);
        if !entry.is_required() {
            self.add_indeterminate(entry.op, entry.call);
            return Ok(());
        }
        let ret = entry.ret.as_ref().ok_or(StopReason::GivenUp)?;
        let taken = self.open.iter().fold(0, |taken, open| taken | open.bit);
        if self.open.len() == OPEN_MAX {
            return Err(StopReason::GivenUp);
        }
        let class = Erased::class(&entry.op, Some(ret));
        let open = OpenOperation {
            bit: 1 << (!taken).trailing_zeros(),
            reads: class.is_read(),
            class,
            revision: Erased::witness(&entry.op, ret),
            bound: self.newest,
            entry,
        };
        if open.reads && open.revision.is_none() {
            // The read may fit the current state.
            for configuration in &mut self.all {
                if open.entry.step(&mut configuration.state.clone()) {
                    configuration.linearized |= open.bit;
                }
            }
        }
        let index = self.open.partition_point(|other| other.entry.end < open.entry.end);
        self.open.insert(index, open);
        Ok(())
    }

    fn end(&mut self, call: u64) -> Result<(), StopReason> {
        self.on_operation_ended(call)?;
        self.past += 1;
        if self.past == PAST_MAX {
            self.past = 0;
            self.all
                .iter_mut()
                .for_each(|configuration| configuration.state.forget_past());
        }
        Ok(())
    }

    fn steps(&self) -> u64 {
        self.steps_taken
    }

    fn remembered(&self) -> usize {
        self.all.len() + self.open.len() + self.indeterminate.iter().map(|group| group.calls.len()).sum::<usize>()
    }
}
