//! The settings of registers, from which the other workloads take their number of keys.

use std::num::NonZeroU32;

/// The share of each function, as weights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mix {
    /// The weight of `read`.
    pub reads: u32,
    /// The weight of `write`.
    pub writes: u32,
    /// The weight of `cas`.
    pub swaps: u32,
    /// The weight of `delete`.
    pub deletes: u32,
}

impl Default for Mix {
    /// Returns an even mix of reads, which reveal violations, and writes, some of which are conditional.
    fn default() -> Self {
        Self {
            reads: 50,
            writes: 30,
            swaps: 20,
            deletes: 0,
        }
    }
}

/// Settings of the workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterSettings {
    /// Prefix of every key in the store; the history omits it. Each run has its own, so that two runs against one store
    /// do not mix.
    pub prefix: String,
    /// Number of keys in use at a time.
    pub keys: NonZeroU32,
    /// Number of operations after which a client moves on to fresh keys; `None` for never. Bounds the length of a key's
    /// history, and so the cost of checking it.
    pub rotate_after: Option<NonZeroU32>,
    /// The share of each function. If all weights are 0, every operation is a read.
    pub mix: Mix,
    /// Length of the longest values in bytes. Each value is padded to one of eight lengths up to this one, unless its
    /// number is longer.
    pub value_bytes: u32,
}

impl Default for RegisterSettings {
    /// Returns settings with ten keys: enough to spread indeterminate operations, few enough that clients contend for
    /// them.
    fn default() -> Self {
        Self {
            prefix: "/register/".to_owned(),
            keys: NonZeroU32::new(10).unwrap_or(NonZeroU32::MIN),
            rotate_after: None,
            mix: Mix::default(),
            value_bytes: 0,
        }
    }
}
