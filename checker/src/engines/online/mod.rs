//! Checks a history while it is recorded. Memory is needed only for open operations, live values and indeterminate
//! operations, however long the history is.
//!
//! A prefix without an explanation can never be explained by later events. So a violation is reported while the history
//! continues:
//!
//! - **Registers** at once, with the event that causes it. [`Zones`] follows those whose values are all different. If
//!   values repeat, because keys are deleted, it follows a key in the order of the store's revisions, if the responses
//!   carry them.
//! - **All other objects** once every operation that was open at that event has ended, since its effect is known then
//!   (`delayed`). Sets (`set`) and queues (`fifo`) need no search. Any other object is followed by its possible states
//!   (`configurations`).
//!
//! An object that cannot be followed like this is given up, which is counted; [`check`](crate::check()) decides it at
//! the end. The online verdicts *violated* and *holds* never contradict those of the engines behind `check`.
//!
//! ```
//! use tribunal_checker::online::{Follow, Zones};
//! use tribunal_checker::spec::Register;
//! use tribunal_history::Event;
//!
//! let history = r#"
//!     {"type":"invoke","seq":0,"time_ns":10,"process":0,"node":"n1","function":"write","input":{"key":"x","value":1}}
//!     {"type":"ok","seq":1,"time_ns":20,"process":0}
//!     {"type":"invoke","seq":2,"time_ns":30,"process":1,"node":"n2","function":"read","input":{"key":"x"}}
//!     {"type":"ok","seq":3,"time_ns":40,"process":1,"output":null}"#;
//! let mut zones = Zones::<Register>::default();
//! let mut found = None;
//! for line in history.lines().filter(|line| !line.is_empty()) {
//!     let event: Event = serde_json::from_str(line).expect("an event");
//!     found = found.or(zones.event(&event).expect("a history of registers"));
//! }
//! assert_eq!(found.expect("a stale read").seq.0, 3);
//! ```

use std::collections::BTreeMap;

use tribunal_history::operation::PairError;
use tribunal_history::{Event, EventView, Seq};

pub use crate::registry::follow;
use crate::spec::erased::{Entry, Partition, reader};
use crate::spec::words::Words;
use crate::spec::{FifoQueue, Recorded, Set};
use crate::verdict::CheckError;

mod antichain;
mod blocks;
pub(crate) mod configurations;
pub(crate) mod delayed;
mod effect;
mod fifo;
mod key;
mod order;
mod prefetch;
mod set;
pub(crate) mod value_id;
mod zones;

use configurations::Configurations;
use delayed::{DelayedChecker, ObjectChecker as _};
use fifo::FifoChecker;
use key::StopReason;
pub use prefetch::read_ahead;
use set::GrowOnlySet;
pub use zones::Zones;

/// An online checker.
pub trait Follow: Send {
    /// Processes the next event. A violation is reported once, as soon as it is certain; several at the same time are
    /// reported with one event each.
    fn look(&mut self, event: EventView<'_>) -> Result<Option<Violation>, CheckError>;

    /// Like [`look`](Self::look), for a recorded event.
    fn event(&mut self, event: &Event) -> Result<Option<Violation>, CheckError> {
        self.look(event.into())
    }

    /// Ends the history, so that open operations are indeterminate. Returns the violations that were not reported yet.
    fn finish(&mut self) -> Vec<Violation> {
        Vec::new()
    }

    /// Returns true if an object was given up, or if its steps are so many that another engine would be faster.
    fn is_stalled(&self) -> bool;

    /// Returns statistics on the history so far.
    fn followed(&self) -> Followed;
}

/// Returns the online checker for any specification.
pub(crate) fn generic_checker<S: Recorded>() -> Box<dyn Follow> {
    Box::new(DelayedChecker::<Configurations>::new(reader::<S>()))
}

/// Returns the online checker for registers.
pub(crate) fn register_checker<S: Words + 'static>() -> Box<dyn Follow> {
    Box::new(Zones::<S>::default())
}

/// Returns the online checker for first-in, first-out queues.
pub(crate) fn fifo_checker() -> Box<dyn Follow> {
    Box::new(DelayedChecker::<FifoChecker>::new(reader::<FifoQueue>()))
}

/// Returns the online checker for grow-only sets.
pub(crate) fn set_checker() -> Box<dyn Follow> {
    Box::new(DelayedChecker::<GrowOnlySet>::new(reader::<Set>()))
}

/// Follows the recorded operations on one object, and returns the one whose end proves a violation. `None` proves
/// nothing, since the object may have been given up.
pub(crate) fn first_illegal_entry<'a>(partition: &Partition<'a>) -> Option<&'a Entry> {
    let mut object = Configurations::resume(Configurations::fresh(&partition.entries.first()?.op));
    let mut open_by_end: BTreeMap<u64, &Entry> = BTreeMap::new();
    let mut entries = partition
        .entries
        .iter()
        .filter(|entry| entry.is_required() || !entry.class().is_read());
    loop {
        let next = entries.next();
        while let Some(first) = open_by_end
            .first_entry()
            .filter(|first| next.is_none_or(|next| *first.key() < next.call))
        {
            let ended = first.remove();
            if let Err(reason) = object.end(ended.call) {
                return matches!(reason, StopReason::Violated(_)).then_some(ended);
            }
        }

        let next = *next?;
        object.begin(next.clone()).ok()?;
        open_by_end.extend(next.end.map(|end| (end, next)));
    }
}

/// Records the number of the next event, which must be greater than the previous one.
fn ensure_increasing_seq(previous: &mut Option<Seq>, seq: Seq) -> Result<(), CheckError> {
    if let Some(previous) = previous.filter(|previous| *previous >= seq) {
        return Err(PairError::OutOfOrder { seq, previous }.into());
    }
    *previous = Some(seq);
    Ok(())
}

/// A violation found by an online checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The event that causes it, or the end of an operation that was open at that time.
    pub seq: Seq,
    /// The time of that event, in nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The key, if the objects have keys.
    pub key: Option<String>,
    /// The operation that ended with that event.
    pub operation: String,
    /// The reason.
    pub reason: Reason,
}

/// The reason for a violation, as known at the time of the event. The final verdict has a finding with all operations
/// that show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A value was seen that no operation had requested, or that was overwritten before the operation began.
    NotCurrent,
    /// A value was current when another one must have been.
    Overlap,
    /// Two operations that both took effect replaced the same value, or values were made from each other in a cycle.
    Replaced,
    /// An operation definitely had no effect, but its value had been seen.
    DidNotHappen,
    /// The response contradicts its own request.
    Contradiction,
    /// The revision is older than one in a response that ended before the operation began.
    Older,
    /// No order of the operations explains all responses.
    NoOrder,
}

impl Reason {
    /// Returns a sentence to append to the operation.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::NotCurrent => "the value was never written, or a write that had completed before is missing",
            Self::Overlap => "a write that had already taken effect is missing from the response",
            Self::Replaced => "two operations replaced the same value, and both took effect",
            Self::DidNotHappen => "the operation definitely failed, but its value had already been read",
            Self::Contradiction => "the response contradicts the request",
            Self::Older => "the revision is older than one that was returned before the operation started",
            Self::NoOrder => "no order of the operations explains this response and the earlier ones",
        }
    }
}

/// Statistics on a history that was followed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Followed {
    /// Number of operations that began.
    pub operations: u64,
    /// Number of operations that succeeded and observed a value.
    pub reads: u64,
    /// Number of objects.
    pub keys: usize,
    /// Number of objects that were given up because their responses leave too much open. Counted as if the history
    /// ended here, with open operations indeterminate.
    pub given_up: usize,
    /// Number of items in memory: values of registers, waiting and indeterminate operations, and for objects that are
    /// searched all possible configurations. The contents of such an object or of a set count as one.
    pub remembered: usize,
    /// Maximum number of items in memory so far.
    pub remembered_max: usize,
}
