//! Ids of register values, which are cheap to copy and compare.

use std::hash::{Hash, Hasher};
use std::num::NonZeroU64;

use tribunal_history::{Value, ValueView};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::spec::fingerprint_of;

/// The id of a value. Null and numbers are stored as they are; any other value is a 127-bit hash, which two different
/// values share with a probability of about 2^-127.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueId {
    /// The type of the value, or the upper bits of its hash, with the highest bit set.
    kind: NonZeroU64,
    bits: u64,
}

impl ValueId {
    const IS_INT: NonZeroU64 = NonZeroU64::new(2).unwrap();
    const IS_HASH: NonZeroU64 = NonZeroU64::new(1 << 63).unwrap();

    /// The id of null.
    pub(crate) const NULL: Self = Self {
        kind: NonZeroU64::new(1).unwrap(),
        bits: 0,
    };

    /// Returns the id of a value.
    #[inline(always)]
    pub(crate) fn from_value(value: ValueView<'_>) -> Self {
        match value {
            ValueView::Null => Self::NULL,
            ValueView::Int(number) => Self {
                kind: Self::IS_INT,
                bits: number as u64,
            },
            _ => Self::from_hash_of(value),
        }
    }

    fn from_hash_of(value: ValueView<'_>) -> Self {
        let hash = match value {
            // Strings have their own seeds, so that they never collide with values that feed the same bytes to a
            // hasher.
            ValueView::Text(text) => xxh3_128_with_seed(text.as_bytes(), 1),
            ValueView::Literal(text) => xxh3_128_with_seed(text.as_bytes(), 2),
            _ => fingerprint_of(&value.to_value()),
        };
        Self {
            kind: Self::IS_HASH | (hash >> 64) as u64,
            bits: hash as u64,
        }
    }

    /// Returns the value, if the id holds it.
    #[inline]
    pub(crate) fn to_value(self) -> Option<Value> {
        match self.kind {
            _ if self == Self::NULL => Some(Value::Null),
            Self::IS_INT => Some(Value::Int(self.bits as i64)),
            _ => None,
        }
    }
}

impl Hash for ValueId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // These bits differ between numbers, and between hashes.
        state.write_u64(self.bits);
    }
}
