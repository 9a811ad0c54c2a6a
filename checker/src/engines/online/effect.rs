//! The effect of an operation on a register, by request and response.

use super::value_id::ValueId;
use crate::spec::words::{Request, Response};

/// The effect of an operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegisterEffect {
    /// Observes this value and leaves it unchanged.
    Holds(ValueId),
    /// Observes another value than this one and leaves it unchanged.
    Differs(ValueId),
    /// Sets this value.
    Writes(ValueId),
    /// Observes `from` and sets `to`.
    Swaps {
        /// The expected value.
        from: ValueId,
        /// The new value.
        to: ValueId,
    },
    /// Removes a value that exists.
    Deletes,
}

impl RegisterEffect {
    /// Returns the effect of this request with this response. None if no register can respond like this.
    #[inline]
    pub(crate) fn from_response(request: Request<ValueId>, response: Response<ValueId>) -> Option<Self> {
        match (request, response) {
            (Request::Read, Response::Value(value)) => Some(Self::Holds(value)),
            (Request::Write(value), Response::Written) => Some(Self::Writes(value)),
            (Request::Cas { expect, value }, Response::Swapped) => Some(Self::Swaps {
                from: expect,
                to: value,
            }),
            (Request::Cas { expect, .. }, Response::Differs(None)) => Some(Self::Differs(expect)),
            (Request::Cas { expect, .. }, Response::Differs(Some(actual))) if actual != expect => {
                Some(Self::Holds(actual))
            }
            (Request::Delete, Response::Deleted(true)) => Some(Self::Deletes),
            (Request::Delete, Response::Deleted(false)) => Some(Self::Holds(ValueId::NULL)),
            _ => None,
        }
    }

    /// Returns the value of a register that held `held` after this effect; none if the effect is not possible there.
    pub(crate) fn value_after(self, held: ValueId) -> Option<ValueId> {
        match self {
            Self::Holds(value) => (held == value).then_some(held),
            Self::Differs(value) => (held != value).then_some(held),
            Self::Writes(value) => Some(value),
            Self::Swaps { from, to } => (held == from).then_some(to),
            Self::Deletes => (held != ValueId::NULL).then_some(ValueId::NULL),
        }
    }

    /// Returns whether the effect leaves the register unchanged.
    pub(crate) fn is_read(self) -> bool {
        matches!(self, Self::Holds(_) | Self::Differs(_))
    }

    /// Returns whether the effect depends on the previous value.
    pub(crate) fn depends_on_value(self) -> bool {
        !matches!(self, Self::Writes(_) | Self::Deletes)
    }

    /// Returns the previous value of the register, if it is known.
    pub(crate) fn observed_value(self) -> Option<ValueId> {
        match self {
            Self::Holds(value) | Self::Swaps { from: value, .. } => Some(value),
            Self::Differs(_) | Self::Writes(_) | Self::Deletes => None,
        }
    }
}

/// Returns the value that a request may set, and before it the expected value, if there is one.
#[inline]
pub(crate) fn possible_write(request: Request<ValueId>) -> Option<(Option<ValueId>, ValueId)> {
    match request {
        Request::Read => None,
        Request::Write(value) => Some((None, value)),
        Request::Cas { expect, value } => Some((Some(expect), value)),
        Request::Delete => Some((None, ValueId::NULL)),
    }
}
