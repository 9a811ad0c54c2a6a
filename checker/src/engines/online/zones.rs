//! Follows registers whose values are all different, and those whose responses carry the store's revisions.
//!
//! A key is followed in both ways while both are possible, since it is not known in advance whether a value will
//! repeat. If either way explains everything, the key holds; only zones can show a violation.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::Arc;

use tribunal_history::operation::{PairError, pair};
use tribunal_history::{
    Completion, CompletionView, Ending, Event, EventView, Invocation, InvocationView, NodeId, ProcessId, Revision, Seq,
    Value, ValueView,
};

use super::effect::{RegisterEffect, possible_write};
use super::key::{KeyZoneChecker, StopReason};
use super::order::RevisionOrderChecker;
use super::value_id::ValueId;
use super::{Follow, Followed, Reason, Violation, ensure_increasing_seq};
use crate::engines::linearizability::FastHashMap;
use crate::spec::Fields;
use crate::spec::words::{Request, Words, Wrong};
use crate::verdict::CheckError;

/// Follows all keys of a history of the specification `S`.
pub struct Zones<S> {
    names: FastHashMap<Arc<str>, usize>,
    /// The index of the only object, if operations name no key.
    only: Option<usize>,
    objects: Vec<TrackedObject>,
    open: FastHashMap<ProcessId, OpenOperation>,
    calls: OpenCalls,
    previous: Option<Seq>,
    followed: Followed,
    specification: PhantomData<fn() -> S>,
}

impl<S> Default for Zones<S> {
    fn default() -> Self {
        Self {
            names: FastHashMap::default(),
            only: None,
            objects: Vec::new(),
            open: FastHashMap::default(),
            calls: OpenCalls::default(),
            previous: None,
            followed: Followed::default(),
            specification: PhantomData,
        }
    }
}

/// An object, with the ways in which it is still followed.
struct TrackedObject {
    name: Option<Arc<str>>,
    /// Follows the object as a register whose values are all different.
    zones: Option<Box<KeyZoneChecker>>,
    /// Follows the object by revisions.
    order: Option<Box<RevisionOrderChecker>>,
}

impl TrackedObject {
    fn new(name: Option<Arc<str>>) -> Self {
        Self {
            name,
            zones: Some(Box::default()),
            order: Some(Box::default()),
        }
    }

    fn retained_count(&self) -> usize {
        let zones = self.zones.as_ref().map_or(0, |zones| zones.retained_count());
        zones + self.order.as_ref().map_or(0, |order| order.retained_count())
    }

    fn is_tracked(&self) -> bool {
        self.zones.is_some() || self.order.is_some()
    }
}

/// An open operation.
struct OpenOperation {
    seq: Seq,
    object: usize,
    /// Its number among all calls.
    number: u64,
    request: Request<ValueId>,
    /// The request with its values, if the ids do not hold them.
    words: Option<Box<Request<Value>>>,
}

/// The open calls, to find the oldest.
#[derive(Default)]
struct OpenCalls {
    /// The moments of all calls from the oldest open one on; 0 for those that have ended.
    moments: VecDeque<u64>,
    /// The number of the first call in `moments`.
    first: u64,
}

impl OpenCalls {
    #[inline]
    fn begin(&mut self, moment: u64) -> u64 {
        self.moments.push_back(moment);
        self.first + self.moments.len() as u64 - 1
    }

    fn end(&mut self, number: u64) {
        self.moments[(number - self.first) as usize] = 0;
        while self.moments.front() == Some(&0) {
            self.moments.pop_front();
            self.first += 1;
        }
    }

    /// Returns the oldest open call, or `now` if there is none.
    fn oldest_open_call(&self, now: u64) -> u64 {
        self.moments.front().copied().unwrap_or(now)
    }
}

/// Converts a position in the run's order to a moment, so that 0 is before all of them.
fn seq_to_moment(seq: Seq) -> u64 {
    seq.0.saturating_add(1)
}

impl<S: Words> Zones<S> {
    fn find_or_create_object(&mut self, key: Option<&str>) -> usize {
        let known = match key {
            Some(key) => self.names.get(key).copied(),
            None => self.only,
        };
        known.unwrap_or_else(|| {
            let index = self.objects.len();
            let name = key.map(Arc::from);
            match &name {
                Some(name) => {
                    self.names.insert(Arc::clone(name), index);
                }
                None => self.only = Some(index),
            }
            self.objects.push(TrackedObject::new(name));
            self.followed.keys += 1;
            self.followed.remembered += 1;
            index
        })
    }

    fn on_invocation(&mut self, invocation: &InvocationView<'_>) -> Result<(), CheckError> {
        let InvocationView { seq, process, .. } = *invocation;
        self.followed.operations += 1;
        let (key, request) = match S::asked(invocation.function, invocation.input, ValueId::from_value) {
            Ok(request) => request,
            Err(wrong) => {
                let function = invocation.function;
                let input = invocation.input.to_value();
                return Err(malformed_operation_error::<S>(
                    wrong,
                    &[invocation_at(seq, process, function, input)],
                ));
            }
        };
        let index = self.find_or_create_object(key);
        let object = &mut self.objects[index];
        if let Some(order) = &mut object.order {
            order.on_invocation(seq_to_moment(seq), request);
        }
        if let (Some(zones), Some((from, to))) = (&mut object.zones, possible_write(request)) {
            match zones.on_write_invoked(seq_to_moment(seq), from, to) {
                Ok(()) => self.followed.remembered += 1,
                Err(_) => self.disable_zone_check(index),
            }
        }
        let has_value = |id: ValueId| id.to_value().is_some();
        let has_values = possible_write(request).is_none_or(|(from, to)| has_value(to) && from.is_none_or(has_value));
        let open = OpenOperation {
            seq,
            object: index,
            number: self.calls.begin(seq_to_moment(seq)),
            request,
            words: if has_values {
                None
            } else {
                request_with_values::<S>(invocation)
            },
        };
        match self.open.insert(process, open) {
            None => Ok(()),
            Some(OpenOperation { seq: open, .. }) => Err(PairError::StillOpen { seq, process, open }.into()),
        }
    }

    fn on_completion(&mut self, completion: &CompletionView<'_>) -> Result<Option<Violation>, CheckError> {
        let CompletionView { seq, process, .. } = *completion;
        let Some(open) = self.open.remove(&process) else {
            return Err(PairError::NotInvoked { seq, process }.into());
        };
        self.calls.end(open.number);
        let end = match completion.ending {
            // Parsed even if the object is not followed, since a malformed operation is an error anyway.
            Ending::Ok => match S::told(&open.request, completion.output) {
                Ok(response) => OperationEnd::Ok(
                    RegisterEffect::from_response(open.request, response.map(ValueId::from_value)),
                    completion.revision,
                ),
                Err(wrong) => {
                    return Err(malformed_operation_error::<S>(
                        wrong,
                        &self.rebuild_events(open, completion),
                    ));
                }
            },
            Ending::Fail => OperationEnd::Fail,
            Ending::Info => OperationEnd::Info,
        };
        let Err(reason) = self.check_completion(&open, end, seq_to_moment(seq)) else {
            return Ok(None);
        };
        let key = self.objects[open.object].name.as_deref().map(str::to_owned);
        let operation = pair(&self.rebuild_events(open, completion))?;
        Ok(Some(Violation {
            seq,
            time_ns: completion.time_ns,
            key,
            operation: operation.iter().map(S::label).collect(),
            reason,
        }))
    }

    /// Rebuilds the two events of an operation, with the fields that specifications read.
    fn rebuild_events(&self, open: OpenOperation, completion: &CompletionView<'_>) -> [Event; 2] {
        let words = open.words.map_or_else(
            || open.request.map(|id| id.to_value().unwrap_or_default()),
            |words| *words,
        );
        let (function, input) = words.recorded(self.objects[open.object].name.as_deref());
        let end = Completion {
            output: completion.output.to_value(),
            revision: completion.revision,
            ..Completion::new(completion.seq, completion.time_ns, completion.process)
        };
        let end = match completion.ending {
            Ending::Ok => Event::Ok(end),
            Ending::Fail => Event::Fail(end),
            Ending::Info => Event::Info(end),
        };
        [invocation_at(open.seq, completion.process, function, input), end]
    }

    /// Checks the end of an operation.
    fn check_completion(&mut self, open: &OpenOperation, end: OperationEnd, now: u64) -> Result<(), Reason> {
        if let OperationEnd::Ok(effect, _) = end {
            self.followed.reads += u64::from(effect.is_none_or(RegisterEffect::depends_on_value));
        }
        let call = seq_to_moment(open.seq);
        let watermark = self.calls.oldest_open_call(now);
        let object = &mut self.objects[open.object];
        if !object.is_tracked() {
            return Ok(());
        }
        let before = object.retained_count();
        let by_zones = match &mut object.zones {
            _ if matches!(end, OperationEnd::Ok(None, _)) => Err(StopReason::Violated(Reason::Contradiction)),
            Some(zones) => {
                let result = complete_in_zones(zones, open.request, end, (call, now));
                zones.prune_dead_values(watermark);
                result
            }
            None => Ok(()),
        };
        let by_order = match (&mut object.order, end) {
            (None, _) => Ok(()),
            (Some(order), OperationEnd::Ok(Some(effect), revision)) => order.on_response(call, effect, revision),
            (Some(_), OperationEnd::Ok(None, _)) => Err(StopReason::GivenUp),
            (Some(order), OperationEnd::Fail) => order.on_failure(call),
            (Some(order), OperationEnd::Info) => order.on_indeterminate(call),
        };
        let after = object.retained_count();
        self.followed.remembered = self.followed.remembered + after - before;
        self.followed.remembered_max = self.followed.remembered_max.max(self.followed.remembered);
        match by_zones {
            Err(StopReason::Violated(reason)) => {
                self.followed.remembered -= after;
                object.zones = None;
                object.order = None;
                return Err(reason);
            }
            Err(StopReason::GivenUp) => self.disable_zone_check(open.object),
            Ok(()) => {}
        }
        if by_order.is_err() {
            self.disable_revision_check(open.object);
        }
        Ok(())
    }

    /// Stops following an object by zones.
    fn disable_zone_check(&mut self, object: usize) {
        let object = &mut self.objects[object];
        if let Some(zones) = object.zones.take() {
            self.followed.remembered -= zones.retained_count();
            self.followed.given_up += usize::from(!object.is_tracked());
        }
    }

    /// Stops following an object by revisions.
    fn disable_revision_check(&mut self, object: usize) {
        let object = &mut self.objects[object];
        if let Some(order) = object.order.take() {
            self.followed.remembered -= order.retained_count();
            self.followed.given_up += usize::from(!object.is_tracked());
        }
    }
}

/// The end of an operation.
#[derive(Clone, Copy)]
enum OperationEnd {
    /// The operation succeeded, with its effect (none if no register can respond like this) and the revision in the
    /// response.
    Ok(Option<RegisterEffect>, Option<Revision>),
    Fail,
    Info,
}

/// Passes the end of an operation to the zones of its key. `moments` are those of its call and of its end.
fn complete_in_zones(
    zones: &mut KeyZoneChecker,
    request: Request<ValueId>,
    end: OperationEnd,
    moments: (u64, u64),
) -> Result<(), StopReason> {
    let (call, now) = moments;
    let made = possible_write(request).map(|(_, made)| made);
    match (end, made) {
        (OperationEnd::Ok(Some(RegisterEffect::Writes(value) | RegisterEffect::Swaps { to: value, .. }), _), _) => {
            zones.on_operation_succeeded(call, now, value, true)
        }
        (OperationEnd::Ok(Some(RegisterEffect::Holds(value)), _), _) => {
            // If the request could have set a value, it did not.
            made.map_or(Ok(()), |made| zones.on_write_failed(call, made))?;
            zones.on_operation_succeeded(call, now, value, false)
        }
        // The observed value is not known.
        (OperationEnd::Ok(..), _) => Err(StopReason::GivenUp),
        (OperationEnd::Fail, Some(made)) => zones.on_write_failed(call, made),
        (OperationEnd::Info, Some(made)) => {
            zones.on_write_indeterminate(call, made);
            Ok(())
        }
        (OperationEnd::Fail | OperationEnd::Info, None) => Ok(()),
    }
}

/// Returns the request with its values.
#[inline(never)]
fn request_with_values<S: Words>(invocation: &InvocationView<'_>) -> Option<Box<Request<Value>>> {
    let (_, words) = S::asked(invocation.function, invocation.input, ValueView::to_value).ok()?;
    Some(Box::new(words))
}

/// Builds the invocation of an operation, with the fields that specifications read.
fn invocation_at(seq: Seq, process: ProcessId, function: &str, input: Value) -> Event {
    Event::Invoke(Invocation {
        seq,
        time_ns: 0,
        process,
        node: NodeId::default(),
        function: function.to_owned(),
        input,
    })
}

/// Returns the error for a malformed operation with these events.
fn malformed_operation_error<S: Words>(wrong: Wrong, events: &[Event]) -> CheckError {
    match pair(events) {
        Ok(operations) => Fields::of::<S>(&operations[0]).wrong_words(wrong).into(),
        Err(error) => error.into(),
    }
}

impl<S: Words> Follow for Zones<S> {
    fn look(&mut self, event: EventView<'_>) -> Result<Option<Violation>, CheckError> {
        ensure_increasing_seq(&mut self.previous, event.seq())?;
        match &event {
            EventView::Invoke(invocation) => self.on_invocation(invocation).map(|()| None),
            EventView::End(completion) => self.on_completion(completion),
            EventView::Other(_) => Ok(None),
        }
    }

    fn is_stalled(&self) -> bool {
        self.followed.given_up > 0
    }

    fn followed(&self) -> Followed {
        let by_order = self.objects.iter().filter(|object| object.zones.is_none());
        // Operations that still wait are checked as if the history ended here.
        let unsettled = by_order.filter(|object| {
            object
                .order
                .as_ref()
                .is_some_and(|order| !order.is_valid_if_history_ends())
        });
        Followed {
            given_up: self.followed.given_up + unsettled.count(),
            ..self.followed
        }
    }
}
