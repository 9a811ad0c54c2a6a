//! The depth-first engine.
//!
//! The search of Wing and Gong (1993) as refined by Lowe (2017) and by Horn and Kroening (2015): it linearizes one of
//! the operations that begin before the first end of those that are left, goes on, and backtracks where nothing fits. A
//! configuration is (required operations linearized, indeterminate operations linearized, state). In addition:
//!
//! - **Failed configurations are remembered**, and only those: a history that is linearizable at low concurrency
//!   remembers next to nothing. The set of linearized operations enters the key as the exclusive or of one random
//!   128-bit number for each, updated step by step, so no set is ever copied or compared. Two configurations that
//!   differ share a key with a chance of about 2^-128 a pair.
//! - **A read that fits is linearized at once**, without alternatives: wherever else it stands in an explanation, it
//!   can be moved here. This is for operations that leave *every* state as it is ([`Class::Read`](crate::spec::Class)):
//!   a write of the current value may still be needed later. A configuration is remembered as it is after such reads,
//!   so that two paths to it are seen to meet.
//! - **Of identical open operations the one that ends first goes first**; any explanation can be rewritten so.
//! - **Where many operations are open, those that make the value which the first end waits for are tried first**, then
//!   the others in order of their ends.
//! - **Indeterminate operations are linearized last**, only when nothing else leads on: those that make a value which an
//!   open operation observes (`chains`), or, where values are not known, by breadth-first closure over the states they
//!   lead to. A configuration that failed fails again wherever the operations that it lacked are used up as well
//!   (`failure_cache`), which keeps *n* of them from costing 2^n.
//! - **A value that is still to be observed and that nothing can make again in time is not overwritten** (`lookahead`).
//!   If only an indeterminate operation can, that step comes last too. This needs true classes ([`Spec::class`]) and is
//!   off where a class is opaque. It needs no unique values.
//! - **A state that cannot grow to a value that is still to be observed is abandoned at once** (`growth`), where
//!   operations add to the current value. This needs no unique values either.
//! - **States that nothing will observe before they are overwritten count as one** (`unobserved`), and no indeterminate
//!   operation is linearized that leads to one.
//!
//! In this example, three concurrent writes are followed by a read of 1:
//!
//! ```text
//! write 1             pruned: the other writes must precede the read, and nothing else writes 1
//! write 2, write 1    pruned for the same reason
//! write 2, write 3, write 1, read 1    a linearization
//! ```
//!
//! Left out: lower bounds better than the first end; transactions, whose results concern several values.

use itertools::Itertools as _;

use super::{Answer, Entry, HardSpot, Partition, Search, initial};
use crate::spec::Spec;

mod chains;
mod closure;
pub(crate) mod failure_cache;
mod growth;
mod lookahead;
mod open_operations;
mod prepare;
mod unobserved;

use chains::Bans;
use failure_cache::{FailureCache, MissingOperations};
use growth::PendingValues;
use open_operations::OpenOperations;
use prepare::{IndexedPartition, NONE, RequiredOperation};
use unobserved::UnobservedStatePruner;

/// The number of open operations from which it pays to try first those that make the awaited value. With fewer, the
/// order of ends is as fast, and with some indeterminate ones faster.
const MANY_OPEN: usize = 6;

/// The key of all states that nothing will observe, instead of their fingerprints.
const DEAD: u128 = 0x5bd1_e995_9e37_79b9_c2b2_ae3d_27d4_eb4f;

/// A depth-first search over one partition.
#[derive(Debug)]
pub struct Wgl<'a, S: Spec> {
    partition: &'a Partition<'a, S>,
    prepared: IndexedPartition,
    /// The values that can only be reached by growing, if operations add to the current value.
    growth: Option<PendingValues>,
    /// The states that can still be observed, where that is known.
    unobserved: Option<UnobservedStatePruner>,
    opens: OpenOperations,
    /// The configurations on the path; the last one is being explored.
    path: Vec<SearchFrame<S>>,
    /// Reads that were linearized because they fitted, along the path.
    reads: Vec<u32>,
    /// By class of indeterminate operations: the number of those linearized.
    used: Vec<u32>,
    /// Classes with linearized operations, in the order in which the first of each was linearized.
    used_classes: Vec<u32>,
    /// The sum of `used`.
    used_in_all: usize,
    /// The calls of all indeterminate operations, sorted.
    indeterminate_calls: Vec<u64>,
    failures: FailureCache,
    answer: Option<Answer>,
    steps: u64,
    deepest: usize,
    hard_spot: HardSpot,
    /// The first observer that an operation would have stranded since the last step forward.
    stranded: Option<u32>,
    /// Maximum number of states in one closure.
    closure_states_max: usize,
    /// True if a closure had more states. The search cannot go on then, and reports it as a lack of memory.
    overflowed: bool,
    // Reused, so that a step allocates nothing.
    open: Vec<u32>,
    /// By class of identical operations: the last scan of the open operations that met one.
    twin_seen: Vec<u64>,
    scan: u64,
}

/// A configuration on the path, and the alternatives that were tried from it.
#[derive(Debug)]
struct SearchFrame<S> {
    state: S,
    /// The number of the current value, or `NONE` where values are not tracked.
    value: u32,
    /// Exclusive or of the numbers of the required operations that are linearized.
    linearized: u128,
    /// The number of reads that the configurations before it have linearized.
    reads_before: usize,
    tried: TriedAlternatives,
    /// The indeterminate operations that were missed so far.
    lack: MissingOperations,
    bans: Bans,
    /// The operations that led to the next configuration on the path.
    taken: Option<LinearizedStep>,
}

impl<S> SearchFrame<S> {
    /// Notes that the configuration after the indeterminate operations `taken` fails, and which classes it runs out of.
    fn record_failed_alternative(&mut self, taken: &[u32], lack: &[(u32, u32)]) {
        self.lack.merge_from_child(taken, lack);
        if matches!(self.tried, TriedAlternatives::Chains { .. }) {
            self.bans.avoid(taken, lack);
        }
    }
}

/// The alternatives of a configuration that were tried. Required operations are numbered and tried in order of their
/// ends, so one number says which are done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TriedAlternatives {
    /// None; reads that fit may be left.
    Nothing,
    /// Required operations below this one: first those that make the awaited value, then the others.
    Directly { leading: bool, below: u32 },
    /// Required operations before the last one, after every chain that leads to them, and some chains to the last one.
    Chains { last: Option<u32> },
    /// Required operations below this one, after the indeterminate ones that lead to the `node`-th node of the closure.
    Indeterminate { node: usize, below: u32 },
    /// All of them, or none since the configuration is known to fail.
    All { is_known: bool },
}

/// The operations linearized in one step along the path.
#[derive(Debug)]
struct LinearizedStep {
    /// Classes of indeterminate operations, linearized first.
    indeterminate: Vec<u32>,
    /// The required operation, linearized after them.
    required: u32,
}

impl<'a, S: Spec> Wgl<'a, S> {
    /// Creates a search that has not begun.
    pub fn new(partition: &'a Partition<'a, S>) -> Self {
        let mut prepared = IndexedPartition::new(partition);
        let spans: Vec<(u64, u64)> = prepared
            .required
            .iter()
            .map(|operation| (partition.entries[operation.entry as usize].call, operation.end))
            .collect();

        let opens = OpenOperations::new(spans, std::mem::take(&mut prepared.by_call));
        let mut search = Self {
            partition,
            unobserved: (prepared
                .grows
                .then(|| UnobservedStatePruner::new(partition, &prepared.required, &opens)))
            .flatten(),
            growth: (prepared.grows.then(|| PendingValues::new(&partition.entries))).flatten(),
            opens,
            path: vec![SearchFrame {
                state: initial(&partition.entries),
                value: prepared.values.as_ref().map_or(NONE, |values| values.initial),
                linearized: 0,
                reads_before: 0,
                tried: TriedAlternatives::Nothing,
                lack: MissingOperations::default(),
                bans: Bans::default(),
                taken: None,
            }],
            reads: Vec::new(),
            used: vec![0; prepared.unknown.len()],
            used_classes: Vec::new(),
            used_in_all: 0,
            indeterminate_calls: (prepared.unknown.iter().flat_map(|class| &class.calls))
                .copied()
                .sorted_unstable()
                .collect(),
            failures: FailureCache::default(),
            answer: None,
            steps: 0,
            deepest: 0,
            hard_spot: HardSpot::default(),
            stranded: None,
            closure_states_max: closure::states_max(0),
            overflowed: false,
            open: Vec::new(),
            twin_seen: vec![0; partition.entries.len()],
            scan: 0,
            prepared,
        };

        if let Some(observer) = search.find_phantom() {
            search.answer = Some(Answer::NotLinearizable);
            search.hard_spot.blocked = Some(search.required_operation(observer).entry);
        }
        search
    }

    /// Allows closures as large as a memory limit does, so that raising the limit helps a search that overflowed.
    pub(crate) fn with_memory_limit(self, bytes: u64) -> Self {
        Self {
            closure_states_max: closure::states_max(bytes),
            ..self
        }
    }

    fn entry(&self, op_index: u32) -> &'a Entry<S> {
        self.partition.entries[self.required_operation(op_index).entry as usize]
    }

    fn required_operation(&self, op_index: u32) -> &RequiredOperation {
        &self.prepared.required[op_index as usize]
    }

    /// Puts the required operations that may be linearized next into `open`, in order of their ends, and of identical
    /// ones only the first. Returns the moment before which a call must lie.
    fn collect_open_operations(&mut self) -> u64 {
        self.scan += 1;
        self.open.clear();
        for index in 0..self.opens.current_operations().len() {
            let op_index = self.opens.current_operations()[index];
            if !self.has_earlier_duplicate(op_index) {
                self.open.push(op_index);
            }
        }
        self.opens.deadline()
    }

    /// Returns true if an identical operation was met since `scan` last changed, and marks this one as met.
    fn has_earlier_duplicate(&mut self, op_index: u32) -> bool {
        let seen = &mut self.twin_seen[self.prepared.required[op_index as usize].twin as usize];
        std::mem::replace(seen, self.scan) == self.scan
    }

    /// Goes to the next configuration from the last one on the path; returns false if there is none left. Also returns
    /// true if the search overflowed, since then nothing is known of this configuration.
    fn descend(&mut self) -> bool {
        let top = self.path.len() - 1;
        // The search returns to a configuration after each failed child, and `tried` says where to resume.
        match self.path[top].tried {
            TriedAlternatives::All { .. } => return false,
            TriedAlternatives::Nothing => {
                self.steps += 1;
                // Reads come before the lookup, so that paths which differ only in the order of reads share one key.
                if self.linearize_reads() {
                    return true;
                }

                if self.is_known_to_fail() {
                    self.path[top].tried = TriedAlternatives::All { is_known: true };
                    return false;
                }
                self.path[top].tried = TriedAlternatives::Directly {
                    leading: true,
                    below: 0,
                };
            }
            TriedAlternatives::Directly { .. }
            | TriedAlternatives::Chains { .. }
            | TriedAlternatives::Indeterminate { .. } => {}
        }

        if let TriedAlternatives::Directly { leading, below } = self.path[top].tried {
            if self.descend_by_required(leading, below) {
                return true;
            }
            self.path[top].tried = TriedAlternatives::Chains { last: None };
        }

        if !self.prepared.unknown.is_empty() {
            let deadline = self.collect_open_operations();
            let mut open = std::mem::take(&mut self.open);
            let has_advanced = self.descend_by_indeterminate(&mut open, deadline);
            self.open = open;
            if has_advanced {
                return true;
            }
        }

        self.path[top].tried = TriedAlternatives::All { is_known: false };
        false
    }

    /// Goes on by linearizing one more required operation, from `below` on: first those that make the awaited value, if
    /// `leading` is true, then the others.
    fn descend_by_required(&mut self, mut leading: bool, mut below: u32) -> bool {
        let top = self.path.len() - 1;
        let base = self.path[top].state.clone();
        let value = self.path[top].value;
        let awaited = self.awaited_value(value);
        leading &= awaited != NONE;

        // At most two passes: the writers of the awaited value, then all other operations.
        loop {
            self.scan += 1;
            for index in 0..self.opens.current_operations().len() {
                let op_index = self.opens.current_operations()[index];
                let leads = awaited != NONE && self.required_operation(op_index).makes == awaited;
                // The duplicate test marks the operation, so it precedes the test of `below`: an operation that was
                // already tried must still rule out its duplicates.
                if leads != leading
                    || self.observes_other_value(value, op_index)
                    || self.has_earlier_duplicate(op_index)
                    || op_index < below
                {
                    continue;
                }
                if let [Some(observer), _] | [_, Some(observer)] = self.stranded_observers(value, op_index) {
                    self.steps += 1;
                    self.stranded.get_or_insert(observer);
                    continue;
                }
                if let Some((state, value)) = self.try_linearize(&base, value, &[], op_index) {
                    self.path[top].tried = TriedAlternatives::Directly {
                        leading,
                        below: op_index + 1,
                    };
                    self.push_configuration(Vec::new(), op_index, state, value);
                    return true;
                }
            }

            if !std::mem::take(&mut leading) {
                return false;
            }
            below = 0;
        }
    }

    /// Goes on by linearizing indeterminate operations, and then one of the `open` ones.
    fn descend_by_indeterminate(&mut self, open: &mut Vec<u32>, deadline: u64) -> bool {
        let tried = self.path[self.path.len() - 1].tried;
        if self.prepared.values.is_some() {
            if let TriedAlternatives::Chains { last } = tried
                && self.descend_by_chain(last, open, deadline)
            {
                return true;
            }
            open.retain(|&op_index| self.required_operation(op_index).observes == NONE);
        }

        // An overwrite would erase the effect of the indeterminate operations before it, and `descend_by_required` has
        // already tried it without them.
        open.retain(|&op_index| !self.required_operation(op_index).overwrites);
        let (node, below) = match tried {
            TriedAlternatives::Indeterminate { node, below } => (node, below),
            // Node 0 of the closure is the configuration itself.
            _ => (1, 0),
        };
        !open.is_empty() && self.descend_by_closure(node, below, open, deadline)
    }

    /// Goes on from the `node`-th state on that indeterminate operations lead to, and there from the required operation
    /// `below` on. Also returns true if there are too many such states.
    fn descend_by_closure(&mut self, node: usize, mut below: u32, open: &[u32], deadline: u64) -> bool {
        let top = self.path.len() - 1;
        self.path[top].tried = TriedAlternatives::Indeterminate { node, below };
        let Some(nodes) = self.indeterminate_closure(deadline) else {
            self.overflowed = true;
            return true;
        };

        for (index, from) in nodes.iter().enumerate().skip(node) {
            for &op_index in open.iter().filter(|&&op_index| op_index >= below) {
                if let Some((state, value)) = self.try_linearize(&from.state, from.value, &from.classes, op_index) {
                    self.path[top].tried = TriedAlternatives::Indeterminate {
                        node: index,
                        below: op_index + 1,
                    };
                    self.push_configuration(from.classes.clone(), op_index, state, value);
                    return true;
                }
            }
            below = 0;
        }
        false
    }

    /// Returns the value that the operation with the first end waits for, or `NONE`; also `NONE` where few are open.
    fn awaited_value(&self, value: u32) -> u32 {
        let open = self.opens.current_operations();
        if open.len() < MANY_OPEN {
            return NONE;
        }
        let first = open
            .first()
            .map_or(NONE, |&op_index| self.required_operation(op_index).observes);
        if first == value { NONE } else { first }
    }

    /// Linearizes the open reads that are legal in the last configuration. Returns true if it must be looked at again,
    /// since that let in other operations or left none.
    fn linearize_reads(&mut self) -> bool {
        let top = self.path.len() - 1;
        let reads_before = self.reads.len();
        let mut opens = std::mem::take(&mut self.opens);
        let opens_more = opens.retain_current(|op_index| {
            let fits = self.is_legal_read(op_index);
            if fits {
                self.reads.push(op_index);
            }
            !fits
        });
        self.opens = opens;

        self.steps += (self.reads.len() - reads_before) as u64;
        for index in reads_before..self.reads.len() {
            let op_index = self.reads[index];
            self.update_required_counts(op_index, -1);
            self.path[top].linearized ^= self.required_operation(op_index).zobrist_hash();
        }

        opens_more || self.opens.current_operations().is_empty()
    }

    /// Returns true if a required operation is a read that is legal in the last configuration.
    fn is_legal_read(&self, op_index: u32) -> bool {
        let frame = &self.path[self.path.len() - 1];
        self.required_operation(op_index).reads
            && !self.observes_other_value(frame.value, op_index)
            && self.entry(op_index).step(&mut frame.state.clone())
    }

    /// Returns true if the last configuration failed before. That was already checked if it linearized no reads.
    fn is_known_to_fail(&mut self) -> bool {
        let top = self.path.len() - 1;
        let frame = &self.path[top];
        if self.failures.is_empty() || frame.reads_before == self.reads.len() {
            return false;
        }

        // Indeterminate operations are not part of the key: a failure says itself which of them it depends on.
        let key = frame.linearized ^ self.state_key(&frame.state, None);
        let Some(lack) = self.failures.rules_out(key, &self.used, &[]) else {
            return false;
        };
        self.path[top].lack.merge_from_child(&[], lack);
        true
    }

    /// Returns true if a required operation observes another value than `value`, which is cheaper than trying it.
    fn observes_other_value(&self, value: u32, op_index: u32) -> bool {
        let observes = self.required_operation(op_index).observes;
        observes != value && observes != NONE && self.prepared.values.is_some()
    }

    /// Returns the state and value after linearizing a required operation in `state`, after operations of the classes
    /// `indeterminate`; `None` if that is illegal or known to lead nowhere.
    fn try_linearize(&mut self, state: &S, value: u32, indeterminate: &[u32], op_index: u32) -> Option<(S, u32)> {
        self.steps += 1;
        if self.observes_other_value(value, op_index) {
            return None;
        }

        let mut next = state.clone();
        if !self.entry(op_index).step(&mut next) {
            return None;
        }

        let RequiredOperation { entry, makes, .. } = *self.required_operation(op_index);
        if let Some(lost) = (self.growth.as_ref()).and_then(|growth| growth.unreachable_value(&next, Some(entry))) {
            self.record_missing_pinned_write(lost);
            return None;
        }

        let next_value = if makes == NONE { value } else { makes };
        if !self.failures.is_empty() {
            let top = self.path.len() - 1;
            let key = self.path[top].linearized
                ^ self.required_operation(op_index).zobrist_hash()
                ^ self.state_key(&next, Some(op_index));
            if let Some(lack) = self.failures.rules_out(key, &self.used, indeterminate) {
                self.path[top].record_failed_alternative(indeterminate, lack);
                return None;
            }
        }

        Some((next, next_value))
    }

    /// Returns the key of a state of the last configuration, or of one that it leads to by linearizing `linearized`.
    fn state_key(&self, state: &S, linearized: Option<u32>) -> u128 {
        match &self.unobserved {
            Some(unobserved) if unobserved.is_never_observed(state, &self.opens, linearized) => DEAD,
            _ => state.fingerprint(),
        }
    }

    /// Notes that an indeterminate write that may lead to a pinned value would let the last configuration go on.
    fn record_missing_pinned_write(&mut self, number: u32) {
        let Some(growth) = &self.growth else { return };
        let top = self.path.len() - 1;
        for &class in &self.used_classes {
            let unknown = &self.prepared.unknown[class as usize];
            if growth.write_may_grow_to(unknown.entries[0], number) {
                self.path[top]
                    .lack
                    .record_exhausted(class, unknown.entries.len() as u32);
            }
        }
    }

    /// Linearizes operations, and appends the configuration after them to the path.
    fn push_configuration(&mut self, indeterminate: Vec<u32>, op_index: u32, state: S, value: u32) {
        for &class in &indeterminate {
            if self.used[class as usize] == 0 {
                self.used_classes.push(class);
            }
            self.update_indeterminate_counts(class, -1);
            self.used[class as usize] += 1;
        }

        self.used_in_all += indeterminate.len();
        self.stranded = None;
        self.update_required_counts(op_index, -1);
        self.opens.linearize(op_index);

        let top = self.path.len() - 1;
        let linearized = self.path[top].linearized ^ self.required_operation(op_index).zobrist_hash();
        self.path[top].taken = Some(LinearizedStep {
            indeterminate,
            required: op_index,
        });
        self.path.push(SearchFrame {
            state,
            value,
            linearized,
            reads_before: self.reads.len(),
            tried: TriedAlternatives::Nothing,
            lack: MissingOperations::default(),
            bans: Bans::default(),
            taken: None,
        });
    }

    /// Notes that a required operation is linearized (a `change` of -1) or taken back (1).
    fn update_required_counts(&mut self, op_index: u32, change: i32) {
        let operation = *self.required_operation(op_index);
        if let Some(growth) = &mut self.growth {
            growth.update_counts(operation.entry, change);
        }
        if let Some(values) = &mut self.prepared.values {
            values.update(op_index, &operation, change < 0);
        }
    }

    /// Does the same for the next unused operation of an indeterminate class.
    fn update_indeterminate_counts(&mut self, class: u32, change: i32) {
        if let Some(growth) = &mut self.growth {
            let unknown = &self.prepared.unknown[class as usize];
            growth.update_counts(unknown.entries[self.used[class as usize] as usize], change);
        }
    }

    /// Removes the last configuration from the path, since it failed; returns false if it was the first.
    fn backtrack(&mut self) -> bool {
        self.record_dead_end();
        let Some(frame) = self.path.pop() else { return false };

        // A failure that was looked up is stored already.
        if frame.tried != (TriedAlternatives::All { is_known: true }) {
            let key = frame.linearized ^ self.state_key(&frame.state, None);
            self.failures.record_failure(key, &frame.lack);
        }

        while self.reads.len() > frame.reads_before {
            if let Some(op_index) = self.reads.pop() {
                self.update_required_counts(op_index, 1);
            }
        }

        let Some(parent) = self.path.last_mut() else {
            return false;
        };
        let Some(taken) = parent.taken.take() else { return false };
        // The parent inherits the classes that its child ran out of. Otherwise its cached failure would also prune
        // paths that still have operations of those classes.
        parent.record_failed_alternative(&taken.indeterminate, frame.lack.as_slice());

        // Undo `push_configuration`, in reverse order.
        self.opens.pop_configuration();
        self.update_required_counts(taken.required, 1);
        self.used_in_all -= taken.indeterminate.len();
        for &class in taken.indeterminate.iter().rev() {
            self.used[class as usize] -= 1;
            self.update_indeterminate_counts(class, 1);
            if self.used[class as usize] == 0 {
                let last = self.used_classes.pop();
                assert_eq!(last, Some(class), "classes are given back in the order they were taken");
            }
        }
        true
    }

    /// Records the deepest dead end, since the violation is usually there and not where the search finally stops.
    fn record_dead_end(&mut self) {
        let linearized = self.path.len() + self.reads.len();
        if linearized <= self.deepest {
            return;
        }

        self.deepest = linearized;
        let deadline = self.opens.deadline();
        self.hard_spot = HardSpot {
            blocked: (self.stranded.or(self.opens.current_operations().first().copied()))
                .map(|op_index| self.required_operation(op_index).entry),
            open: self.opens.current_operations().len(),
            in_doubt: (self.indeterminate_calls.partition_point(|call| *call < deadline))
                .saturating_sub(self.used_in_all),
        };
    }

    /// Returns the number of operations of a class that begin before `deadline`.
    fn count_available(&self, class: usize, deadline: u64) -> usize {
        self.prepared.unknown[class]
            .calls
            .partition_point(|&call| call < deadline)
    }

    /// Returns the order along the path, as indexes into the partition's entries.
    fn linearization_order(&self) -> Vec<u32> {
        let mut used = vec![0usize; self.prepared.unknown.len()];
        let mut order = Vec::with_capacity(self.prepared.required.len());
        for (at, frame) in self.path.iter().enumerate() {
            let until = (self.path.get(at + 1)).map_or(self.reads.len(), |next| next.reads_before);
            let reads = &self.reads[frame.reads_before..until];
            order.extend(reads.iter().map(|&op_index| self.required_operation(op_index).entry));

            let Some(taken) = &frame.taken else { continue };
            for &class in &taken.indeterminate {
                order.push(self.prepared.unknown[class as usize].entries[used[class as usize]]);
                used[class as usize] += 1;
            }
            order.push(self.required_operation(taken.required).entry);
        }
        order
    }
}

impl<S: Spec> Search for Wgl<'_, S> {
    fn advance(&mut self, steps: u64) -> Option<Answer> {
        let until = self.steps.saturating_add(steps);
        while self.answer.is_none() && !self.overflowed {
            // Only required operations must be linearized. The unused indeterminate ones never took effect.
            if self.opens.current_operations().is_empty() {
                self.answer = Some(Answer::Linearizable(self.linearization_order()));
            } else if !self.descend() && !self.backtrack() {
                self.answer = Some(Answer::NotLinearizable);
            } else if self.steps >= until {
                return None;
            }
        }
        self.answer.clone()
    }

    fn steps(&self) -> u64 {
        self.steps
    }

    fn memory_bytes(&self) -> u64 {
        if self.overflowed {
            return u64::MAX;
        }
        let frames = self.path.capacity() * size_of::<SearchFrame<S>>();
        let operations = self.prepared.required.len() * size_of::<RequiredOperation>();
        self.failures.memory_bytes() + (frames + operations + self.opens.memory_bytes()) as u64
    }

    fn hard_spot(&self) -> HardSpot {
        self.hard_spot
    }
}
