//! Promises that a store keeps only after some time: replicas converge, and a queue delivers every message.
//!
//! A run reads until [`missing`] returns 0, or until the store has had its time, and only then begins its final reads.

use tribunal_history::Event;
use tribunal_history::operation::pair;

use crate::guarantees::invariants::{Invariant as _, TotalQueue};
use crate::guarantees::maelstrom::{self, Counter, EventualConvergence, Guarantee as _, Register, Set};

/// The name of eventual consistency in flags and files, which is also the id of its property.
pub const EVENTUAL: &str = maelstrom::EVENTUAL.0;

/// A one-line summary of eventual consistency.
pub const SUMMARY: &str = "sets, counters and registers: reads may be stale, but replicas converge and lose nothing";

const COUNTER: &str = EventualConvergence::<Counter>::NAME;
const REGISTER: &str = EventualConvergence::<Register>::NAME;
const SET: &str = EventualConvergence::<Set>::NAME;

/// Returns the specification that checks the objects of another one for eventual consistency, if there is one.
pub fn eventual_specification(specification: &str) -> Option<&'static str> {
    let mut names = [SET, COUNTER, REGISTER].into_iter();
    names.find(|name| name.strip_prefix("eventual-") == Some(specification))
}

/// Returns true for the specifications of eventual consistency.
pub fn is_eventual(specification: &str) -> bool {
    [SET, COUNTER, REGISTER].contains(&specification)
}

/// Returns true if a run must give the store time before the final reads of this specification.
pub fn applies_to(specification: &str) -> bool {
    crate::guarantees::durability::is_part_of(specification)
}

/// Returns the number of keys that have not converged, or of values that a drain would now find to be lost. It is 0 for
/// a history that cannot be checked, because waiting does not change that.
pub fn missing(specification: &str, events: &[Event]) -> usize {
    let Ok(operations) = pair(events) else { return 0 };
    match specification {
        SET => maelstrom::count_unconverged_keys::<Set>(&operations),
        COUNTER => maelstrom::count_unconverged_keys::<Counter>(&operations),
        REGISTER => maelstrom::count_unconverged_keys::<Register>(&operations),
        TotalQueue::NAME => TotalQueue::count_undelivered_values(operations),
        _ => 0,
    }
}
