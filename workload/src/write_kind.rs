//! The kinds of write that a client has. A store may commit each of them through a separate path.

/// A kind of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WriteKind {
    /// The workload's usual write, of a new key or element.
    Plain,
    /// A write to a key that has a value.
    Overwrite,
    /// A write that expects the current value.
    CompareAndSet,
    /// A write that expects an absent key.
    Create,
    /// A delete of a key or an element.
    Remove,
    /// A delete that expects the current value.
    ConditionalRemove,
}

impl WriteKind {
    /// Returns its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "write",
            Self::Overwrite => "overwrite",
            Self::CompareAndSet => "compare-and-set",
            Self::Create => "create",
            Self::Remove => "delete",
            Self::ConditionalRemove => "conditional delete",
        }
    }

    /// Returns true if it changes something only after a plain write has succeeded.
    pub fn needs_earlier_write(self) -> bool {
        !matches!(self, Self::Plain | Self::Create)
    }
}
