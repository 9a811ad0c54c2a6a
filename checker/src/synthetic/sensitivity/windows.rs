//! Measures sensitivity on short windows of a history, so that the cost does not grow with its length.
//!
//! Each window gets one error of each kind, and is checked alone. The rest of the history could only reveal more,
//! so the result is a lower bound.

use tribunal_history::{Ending, Operation};

use super::{Caught, Mutation, Sensitivity};
use crate::verdict::CheckError;

/// Number of operations in a window. At the default rate, it covers the time for which a client watches.
const WINDOW: usize = 128;

/// A kind of error, with the function that injects it. The function returns `None` if the window has no place for it.
pub(crate) type Injection = (Mutation, fn(&mut [Operation]) -> Option<()>);

/// Returns true if the operations of a window show a violation.
pub(crate) type ViolationCheck<'a> = dyn Fn(&[Operation]) -> Result<bool, CheckError> + 'a;

/// Injects errors into up to `each` windows, spread evenly over the positions below `positions`. Returns `None` if a
/// window is violated without an injected error.
pub(crate) fn measure_in_windows(
    positions: usize,
    each: usize,
    window: &dyn Fn(usize) -> Vec<Operation>,
    errors: &[Injection],
    is_violated: &ViolationCheck<'_>,
) -> Result<Option<Sensitivity>, CheckError> {
    let mut caught: Vec<Caught> = errors.iter().map(|(mutation, _)| Caught::new(*mutation)).collect();
    let count = each.min(positions);
    let mut previous = None;
    for number in 0..count {
        let window = window(number * positions / count);
        // The same error is injected only once, however short the history is.
        let first = window.first().map(|operation| operation.invoked);
        if std::mem::replace(&mut previous, first) == first {
            continue;
        }
        if is_violated(&window)? {
            return Ok(None);
        }
        for ((_, inject), result) in errors.iter().zip(&mut caught) {
            let mut changed = window.clone();
            if inject(&mut changed).is_some() {
                result.tried += 1;
                result.caught += usize::from(is_violated(&changed)?);
            }
        }
    }
    Ok(Some(Sensitivity {
        caught,
        keys: 1,
        unread_after_heal: None,
    }))
}

/// Returns the window that contains a position. Windows do not overlap.
pub(crate) fn window_containing(operations: &[Operation], position: usize) -> &[Operation] {
    operations.chunks(WINDOW).nth(position / WINDOW).unwrap_or_default()
}

/// Returns the index of the first successful operation that matches. The first third of the window is skipped, so that
/// there are operations on both sides of it.
pub(crate) fn find_injection_site(window: &[Operation], matches: impl Fn(&Operation) -> bool) -> Option<usize> {
    (window.len() / 3..window.len()).find(|index| window[*index].ending == Ending::Ok && matches(&window[*index]))
}
