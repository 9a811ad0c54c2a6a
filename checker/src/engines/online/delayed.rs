//! Follows objects of any kind, with a small delay.
//!
//! The effect of an operation is known when it ends, and guessing it earlier would cost a search for each guess. So an
//! event is checked once the outcomes of all operations that were open at that time are known: a violation is reported
//! when the last of those has ended, which takes as long as a client waits for a response. Then there are few possible
//! orders, and mostly one.
//!
//! An operation that stays open for very long delays nothing: it counts as indeterminate, and if it succeeds after all,
//! its object is given up.

use std::collections::{BTreeMap, VecDeque};

use tribunal_history::operation::PairError;
use tribunal_history::{CompletionView, Ending, EventView, InvocationView, NodeId, Operation, ProcessId, Seq};

use super::key::StopReason;
use super::{Follow, Followed, Reason, Violation, ensure_increasing_seq};
use crate::engines::linearizability::FastHashMap;
use crate::spec::erased::{Entry, Op, Reader, Ret};
use crate::spec::{Erased, Spec};
use crate::verdict::CheckError;

/// One object, which receives its events in order: each operation when it begins, with its outcome.
pub(crate) trait ObjectChecker: Clone + Send {
    /// The part that is kept while no operation is open or indeterminate, so that many objects take little memory.
    type Rest: Clone + PartialEq + Send;

    /// Returns the initial state of the object that `op` concerns.
    fn fresh(op: &Op) -> Self::Rest;

    /// Resumes an object from its state at rest.
    fn resume(rest: Self::Rest) -> Self;

    /// Returns the state at rest, if there is one and no operation is open or indeterminate.
    fn rest(&self) -> Option<Self::Rest> {
        None
    }

    /// Handles the beginning of an operation. One without an end is indeterminate.
    fn begin(&mut self, entry: Entry) -> Result<(), StopReason>;

    /// Handles the end of the operation that was called at `call`, which has taken effect. The beginning may be
    /// missing, if there was no room for the object then.
    fn end(&mut self, call: u64) -> Result<(), StopReason>;

    /// Returns the number of items in memory.
    fn remembered(&self) -> usize;

    /// Returns the steps that its search has taken since it was resumed.
    fn steps(&self) -> u64 {
        0
    }
}

/// Maximum number of events that wait for the outcome of one operation. Clients wait a second or so for a response, and
/// no store on one machine handles more events in that time.
const WAITING_MAX: usize = 1 << 17;

/// Number of objects above which those in their initial state are dropped.
const SWEEP_AT_MIN: usize = 1 << 16;

/// Maximum number of objects in memory.
const OBJECTS_MAX: usize = 1 << 23;

/// Steps for each operation, and for the beginning, beyond which a check counts as stalled. A search of the whole
/// history takes fewer, since it follows one configuration and not all of them.
const STALLED_STEPS_EACH: u64 = 32;
const STALLED_STEPS_MIN: u64 = 1 << 18;

/// Follows all objects of a history, each as a `T`.
#[derive(Clone)]
pub(crate) struct DelayedChecker<T: ObjectChecker> {
    reader: &'static dyn Reader,
    objects: FastHashMap<Box<str>, ObjectSlot<T, T::Rest>>,
    /// Number of objects at which to look again for those that can be dropped.
    sweep_at: usize,
    /// Operations whose events were not all passed to their objects.
    pending: VecDeque<PendingOperation>,
    /// The number of the first operation in `pending`.
    first: u64,
    /// Number of operations whose beginning was passed to their objects.
    begun: u64,
    /// The events to pass: beginnings, and ends of operations that succeeded, in order.
    events: VecDeque<(u64, OperationBoundary)>,
    /// The numbers of open operations.
    open: FastHashMap<ProcessId, u64>,
    /// Open operations that were counted as indeterminate.
    late: BTreeMap<u64, Operation>,
    previous: Option<Seq>,
    followed: Followed,
    steps: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperationBoundary {
    Begin,
    End,
}

/// An operation with its outcome, as far as it is known.
#[derive(Clone)]
struct PendingOperation {
    operation: Operation,
    op: Op,
    ret: Option<Ret>,
    is_open: bool,
    /// True if the end is still to be checked.
    will_end: bool,
}

/// An object, in the form in which it is kept.
#[derive(Clone)]
enum ObjectSlot<T, R> {
    Resting(R),
    Followed(Box<T>),
    /// The object is violated or given up.
    Over,
}

impl<T: ObjectChecker> DelayedChecker<T> {
    /// Creates a follower for a new history of the specification of this reader.
    pub(crate) fn new(reader: &'static dyn Reader) -> Self {
        Self {
            reader,
            objects: FastHashMap::default(),
            sweep_at: SWEEP_AT_MIN,
            pending: VecDeque::new(),
            first: 0,
            begun: 0,
            events: VecDeque::new(),
            open: FastHashMap::default(),
            late: BTreeMap::new(),
            previous: None,
            followed: Followed::default(),
            steps: 0,
        }
    }

    fn on_invocation(&mut self, invocation: &InvocationView<'_>) -> Result<(), CheckError> {
        let InvocationView { seq, process, .. } = *invocation;
        self.followed.operations += 1;
        let operation = Operation {
            process,
            node: NodeId::default(),
            function: invocation.function.to_owned(),
            input: invocation.input.to_value(),
            invoked: seq,
            invoked_ns: invocation.time_ns,
            ending: Ending::Info,
            completed: None,
            completed_ns: None,
            output: Default::default(),
            revision: None,
            term: None,
            member: None,
            cause: None,
        };
        let (op, ret) = self.reader.parse(&operation)?;
        let number = self.first + self.pending.len() as u64;
        if let Some(open) = self.open.get(&process) {
            let open = self.operation(*open).map_or(seq, |operation| operation.invoked);
            return Err(PairError::StillOpen { seq, process, open }.into());
        }
        self.open.insert(process, number);
        self.events.push_back((number, OperationBoundary::Begin));
        self.pending.push_back(PendingOperation {
            operation,
            op,
            ret,
            is_open: true,
            will_end: false,
        });
        Ok(())
    }

    /// Returns the open operation with this number.
    fn operation(&self, number: u64) -> Option<&Operation> {
        match number.checked_sub(self.first) {
            Some(index) => self.pending.get(index as usize).map(|pending| &pending.operation),
            None => self.late.get(&number),
        }
    }

    fn on_completion(&mut self, completion: &CompletionView<'_>) -> Result<(), CheckError> {
        let CompletionView { seq, process, .. } = *completion;
        let number = self
            .open
            .remove(&process)
            .ok_or(PairError::NotInvoked { seq, process })?;
        let complete = |operation: &mut Operation| {
            operation.ending = completion.ending;
            operation.completed = Some(seq);
            operation.completed_ns = Some(completion.time_ns);
            operation.output = completion.output.to_value();
            operation.revision = completion.revision;
        };
        if let Some(mut operation) = self.late.remove(&number) {
            complete(&mut operation);
            let (op, _) = self.reader.parse(&operation)?;
            if completion.ending != Ending::Info {
                let _ = self.with_object(&op, |_| Err(StopReason::GivenUp));
            }
            return Ok(());
        }
        let pending = &mut self.pending[(number - self.first) as usize];
        complete(&mut pending.operation);
        (pending.op, pending.ret) = self.reader.parse(&pending.operation)?;
        pending.is_open = false;
        if completion.ending == Ending::Ok {
            let observes = pending
                .ret
                .as_ref()
                .is_some_and(|ret| self.reader.observes(&pending.op, ret));
            self.followed.reads += u64::from(observes);
            pending.will_end = true;
            self.events.push_back((number, OperationBoundary::End));
        }
        Ok(())
    }

    /// Checks all events whose outcomes are known, up to a violation.
    fn check_ready_events(&mut self) -> Option<Violation> {
        while let Some(&(number, moment)) = self.events.front() {
            let index = (number - self.first) as usize;
            if self.pending[index].is_open {
                if self.events.len() <= WAITING_MAX {
                    break;
                }
                self.mark_indeterminate(index);
            }
            self.events.pop_front();
            let violation = self.check_event(index, moment);
            self.forget_finished();
            if violation.is_some() {
                return violation;
            }
        }
        None
    }

    /// Counts an open operation as indeterminate.
    fn mark_indeterminate(&mut self, index: usize) {
        let pending = &mut self.pending[index];
        pending.is_open = false;
        self.late.insert(self.first + index as u64, pending.operation.clone());
    }

    /// Drops the oldest operations whose events were all passed to their objects.
    fn forget_finished(&mut self) {
        while self.first < self.begun && self.pending.front().is_some_and(|pending| !pending.will_end) {
            self.pending.pop_front();
            self.first += 1;
        }
    }

    /// Passes an event to its object.
    fn check_event(&mut self, index: usize, moment: OperationBoundary) -> Option<Violation> {
        let pending = &mut self.pending[index];
        let call = pending.operation.invoked.0;
        let op = pending.op.clone();
        if moment == OperationBoundary::End {
            pending.will_end = false;
            let reason = self.with_object(&op, |object| object.end(call)).err()?;
            let operation = &self.pending[index].operation;
            return Some(Violation {
                seq: operation.completed.unwrap_or(operation.invoked),
                time_ns: operation.completed_ns.unwrap_or(operation.invoked_ns),
                key: Erased::partition(&op).map(str::to_owned),
                operation: self.reader.label(operation),
                reason,
            });
        }
        self.begun += 1;
        let is_done = pending.operation.ending == Ending::Ok;
        let entry = Entry {
            id: 0,
            op: op.clone(),
            ret: pending.ret.clone(),
            call,
            end: pending.operation.completed.filter(|_| is_done).map(|seq| seq.0),
        };
        let follows = self
            .reader
            .may_follow(&pending.operation)
            .filter(|_| pending.operation.ending != Ending::Fail);
        let happens = match pending.operation.ending {
            Ending::Ok => true,
            Ending::Info => !Erased::class(&op, None).is_read(),
            Ending::Fail => false,
        };
        let begin = |entry: Entry| {
            move |object: &mut T| match Erased::looks_back(&entry.op) {
                true => Err(StopReason::GivenUp),
                false => object.begin(entry),
            }
        };
        // The beginning of an operation never causes a violation.
        let _ = match happens {
            true => self.with_object(&op, begin(entry)),
            false => self.with_object(&op, |_| Ok(())),
        };
        if let Some(op) = follows {
            let _ = self.with_object(&op, begin(Entry::indeterminate(0, op.clone(), call)));
        }
        None
    }

    /// Runs `act` on the object that `op` concerns, unless it is over. An error is the reason for a violation.
    fn with_object(&mut self, op: &Op, act: impl FnOnce(&mut T) -> Result<(), StopReason>) -> Result<(), Reason> {
        let key = Erased::partition(op).unwrap_or_default();
        if !self.objects.contains_key(key) {
            self.followed.keys += 1;
            self.evict_initial_objects(op);
            if self.objects.len() >= OBJECTS_MAX {
                self.followed.given_up += 1;
                return Ok(());
            }
            self.objects.insert(key.into(), ObjectSlot::Resting(T::fresh(op)));
        }
        let slot = self.objects.get_mut(key).expect("it was just put there");
        let mut object = match std::mem::replace(slot, ObjectSlot::Over) {
            ObjectSlot::Resting(rest) => Box::new(T::resume(rest)),
            ObjectSlot::Followed(object) => {
                self.followed.remembered -= object.remembered();
                object
            }
            ObjectSlot::Over => return Ok(()),
        };
        let steps_before = object.steps();
        let result = act(&mut object);
        self.steps += object.steps() - steps_before;
        match result {
            Ok(()) => {}
            Err(StopReason::Violated(reason)) => return Err(reason),
            Err(StopReason::GivenUp) => {
                self.followed.given_up += 1;
                return Ok(());
            }
        }
        *slot = match object.rest() {
            Some(rest) => ObjectSlot::Resting(rest),
            None => {
                self.followed.remembered += object.remembered();
                ObjectSlot::Followed(object)
            }
        };
        Ok(())
    }

    /// Drops objects in their initial state, if there are many. `op` concerns one of the objects.
    fn evict_initial_objects(&mut self, op: &Op) {
        if self.objects.len() < self.sweep_at {
            return;
        }
        let fresh = T::fresh(op);
        self.objects
            .retain(|_, slot| !matches!(slot, ObjectSlot::Resting(rest) if *rest == fresh));
        self.sweep_at = SWEEP_AT_MIN.max(2 * self.objects.len());
    }
}

impl<T: ObjectChecker> Follow for DelayedChecker<T> {
    fn look(&mut self, event: EventView<'_>) -> Result<Option<Violation>, CheckError> {
        ensure_increasing_seq(&mut self.previous, event.seq())?;
        match &event {
            EventView::Invoke(invocation) => self.on_invocation(invocation)?,
            EventView::End(completion) => self.on_completion(completion)?,
            EventView::Other(_) => {}
        }
        let violation = self.check_ready_events();
        let remembered = self.followed.remembered + self.pending.len();
        self.followed.remembered_max = self.followed.remembered_max.max(remembered);
        Ok(violation)
    }

    fn finish(&mut self) -> Vec<Violation> {
        for index in 0..self.pending.len() {
            if self.pending[index].is_open {
                self.mark_indeterminate(index);
            }
        }
        std::iter::from_fn(|| self.check_ready_events()).collect()
    }

    fn is_stalled(&self) -> bool {
        self.followed.given_up > 0 || self.steps > STALLED_STEPS_MIN + STALLED_STEPS_EACH * self.followed.operations
    }

    fn followed(&self) -> Followed {
        let mut last = self.clone();
        let violated = last.finish().len();
        Followed {
            keys: last.followed.keys,
            given_up: last.followed.given_up + violated,
            remembered: self.followed.remembered + self.pending.len(),
            ..self.followed
        }
    }
}
