//! Replays a linearization. A valid verdict rests on nothing else.
//!
//! This shares nothing with the engines but [`Entry`]. An order passes if
//! 1. each of its indexes names an entry, none twice;
//! 2. every required entry is in it;
//! 3. real time holds: no entry comes before one that had ended when it began;
//! 4. every step is legal from the initial state on.
//!
//! Rule 3 takes one pass through the order: the latest call so far must lie before each end that follows. An entry `b`
//! linearized before `a` breaks real time exactly if `a.end < b.call`.

use std::borrow::Borrow;
use std::ops::Deref;

use super::{Entry, initial};
use crate::spec::Spec;

/// An error in an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// An index names no entry.
    #[error("the order names entry {0}, which does not exist")]
    NoSuchEntry(u32),
    /// An entry occurs twice.
    #[error("the order has entry {0} twice")]
    Twice(u32),
    /// An entry that succeeded is missing.
    #[error("the order omits entry {0}, which succeeded")]
    Missing(usize),
    /// Two entries contradict real time.
    #[error("the order has entry {first} before entry {second}, which completed before the other started")]
    RealTime {
        /// The entry that comes first in the order, but began later.
        first: u32,
        /// The entry that comes second, but had already ended.
        second: u32,
    },
    /// A result does not fit the state.
    #[error("the specification rejects entry {0} at its position")]
    Illegal(u32),
}

/// An order that was replayed. Only `Linearization::new` creates one, so it need not be replayed again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Linearization(Vec<u32>);

impl Linearization {
    /// Returns `order` if it is a linearization of `entries`.
    pub(crate) fn new<S: Spec, E: Borrow<Entry<S>>>(entries: &[E], order: Vec<u32>) -> Result<Self, CertificateError> {
        verify(entries, &order).map(|()| Self(order))
    }
}

impl Deref for Linearization {
    type Target = [u32];

    fn deref(&self) -> &[u32] {
        &self.0
    }
}

/// Checks that `order`, indexes into `entries`, is a linearization from the initial state.
pub fn verify<S: Spec, E: Borrow<Entry<S>>>(entries: &[E], order: &[u32]) -> Result<(), CertificateError> {
    let mut linearized = vec![false; entries.len()];
    let mut latest_call: Option<(u64, u32)> = None;
    let mut state = initial(entries);
    for &index in order {
        let entry: &Entry<S> = match entries.get(index as usize) {
            Some(entry) => entry.borrow(),
            None => return Err(CertificateError::NoSuchEntry(index)),
        };
        if std::mem::replace(&mut linearized[index as usize], true) {
            return Err(CertificateError::Twice(index));
        }
        if let Some((call, first)) = latest_call
            && entry.end.is_some_and(|end| end < call)
        {
            return Err(CertificateError::RealTime { first, second: index });
        }
        if latest_call.is_none_or(|(call, _)| call < entry.call) {
            latest_call = Some((entry.call, index));
        }
        if !entry.step(&mut state) {
            return Err(CertificateError::Illegal(index));
        }
    }
    // Few entries are not linearized, and only those are looked at again.
    match (0..entries.len()).find(|&index| !linearized[index] && entries[index].borrow().is_required()) {
        Some(missing) => Err(CertificateError::Missing(missing)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Value;

    use super::*;
    use crate::spec::register::{Op, Register, Ret};

    fn entry(id: usize, op: Op, ret: Option<Ret>, call: u64, end: Option<u64>) -> Entry<Register> {
        Entry { id, op, ret, call, end }
    }

    /// Two writes in sequence, a read of the second, and an indeterminate write.
    fn entries() -> Vec<Entry<Register>> {
        vec![
            entry(0, Op::write("k", 1), Some(Ret::Written), 0, Some(1)),
            entry(1, Op::write("k", 2), Some(Ret::Written), 2, Some(5)),
            entry(2, Op::read("k"), Some(Ret::Value(Value::Int(2))), 3, Some(4)),
            entry(3, Op::write("k", 9), None, 6, None),
        ]
    }

    #[test]
    fn accepts_order_with_or_without_indeterminate_operations() {
        assert_eq!(verify(&entries(), &[0, 1, 2]), Ok(()));
        assert_eq!(verify(&entries(), &[0, 1, 2, 3]), Ok(()));
    }

    #[test]
    fn rejects_each_kind_of_invalid_order() {
        let wrong = |order: &[u32]| verify(&entries(), order).expect_err("a wrong order");
        assert_eq!(wrong(&[0, 1, 7]), CertificateError::NoSuchEntry(7));
        assert_eq!(wrong(&[0, 1, 2, 1]), CertificateError::Twice(1));
        assert_eq!(wrong(&[0, 1]), CertificateError::Missing(2));
        assert_eq!(wrong(&[1, 0, 2]), CertificateError::RealTime { first: 1, second: 0 });
        assert_eq!(wrong(&[0, 2, 1]), CertificateError::Illegal(2));
        assert_eq!(wrong(&[0, 3, 1, 2]), CertificateError::RealTime { first: 3, second: 1 });
    }
}
