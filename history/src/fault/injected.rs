//! What a fault of a run is, in types that can grow.
//!
//! [`Fault`] and the step numbers are part of the stored formats. They store every
//! fault without a kind of its own as [`Fault::Recorded`], and the parts of a walk and the quorum probes under high step
//! numbers. Only this module knows that encoding.

use std::ops::Range;

use super::Fault;

const QUORUM_PROBE: &str = "quorum-probe";

/// No schedule has this many steps.
pub(crate) const INNER_STEPS: Range<u32> = 500_000_000..1_000_000_000;
const FIRST_PROBE: u32 = INNER_STEPS.end - 1_000_000;

/// A fault that Tribunal injects, or that another tool has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Injected<'a> {
    /// A fault with a kind of its own.
    BuiltIn(&'a Fault),
    /// A fault that is known only by its name: a user's, or another tool's.
    Named(&'a str),
    /// A whole walk between majorities.
    Walk,
    /// A file operation that a trigger holds.
    Stall,
    /// The faults of one quorum probe.
    QuorumProbe,
    /// The links that are cut around a connected majority.
    PartialPartition,
    /// The crash or the kill that a state of a crash test starts from, with its label in the timeline.
    CrashState(&'a str),
}

impl<'a> Injected<'a> {
    /// The name of [`Injected::Walk`].
    pub const WALK: &'static str = "majority-walk";
    /// The name of [`Injected::Stall`].
    pub const STALL: &'static str = "stall";

    /// Returns the name in flags and reports.
    pub fn name(self) -> &'a str {
        match self {
            Self::BuiltIn(fault) => fault.kind().name(),
            Self::Named(name) | Self::CrashState(name) => name,
            Self::Walk => Self::WALK,
            Self::Stall => Self::STALL,
            Self::QuorumProbe => QUORUM_PROBE,
            Self::PartialPartition => "partial-partition",
        }
    }

    /// Returns the name, unless the fault has a kind of its own.
    pub fn own_name(self) -> Option<&'a str> {
        (!self.is_built_in()).then(|| self.name())
    }

    /// Returns true if the fault has a kind of its own.
    pub fn is_built_in(self) -> bool {
        matches!(self, Self::BuiltIn(_))
    }

    /// Returns the form in which schedules and histories store the fault.
    pub fn to_fault(self) -> Fault {
        match self {
            Self::BuiltIn(fault) => fault.clone(),
            other => Fault::Recorded {
                name: other.name().to_owned(),
            },
        }
    }
}

impl Fault {
    /// Returns what a fault of a schedule is. A user's fault may have the name of a stall or a probe, which no schedule has.
    #[doc(hidden)]
    pub fn injected(&self) -> Injected<'_> {
        match self {
            Self::Recorded { name } if name == Injected::WALK => Injected::Walk,
            Self::Recorded { name } => Injected::Named(name),
            other => Injected::BuiltIn(other),
        }
    }
}

/// The part that a fault plays in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultRole {
    /// It counts as one fault of the run.
    Whole,
    /// It is a move of a walk.
    WalkMove,
    /// It is a quorum probe, which does not count as a fault of the run.
    QuorumProbe,
}

impl FaultRole {
    /// Returns the role of a fault in a history or a report.
    pub fn of(step: u32, fault: &Fault) -> Self {
        match fault.injected() {
            _ if !INNER_STEPS.contains(&step) => Self::Whole,
            Injected::BuiltIn(_) => Self::WalkMove,
            _ => Self::QuorumProbe,
        }
    }

    /// Returns the step under which a history stores the fault with this role and number.
    pub fn step(self, number: u32) -> u32 {
        match self {
            Self::Whole => number,
            Self::WalkMove => INNER_STEPS.start + number,
            Self::QuorumProbe => FIRST_PROBE + number,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Select;

    #[test]
    fn role_survives_the_stored_form() {
        let kill = Fault::Kill { select: Select::All };
        for (role, fault) in [
            (FaultRole::Whole, Injected::BuiltIn(&kill)),
            (FaultRole::Whole, Injected::Walk),
            (FaultRole::Whole, Injected::Named("quorum-probe")),
            (FaultRole::WalkMove, Injected::BuiltIn(&kill)),
            (FaultRole::QuorumProbe, Injected::QuorumProbe),
        ] {
            assert_eq!(FaultRole::of(role.step(7), &fault.to_fault()), role);
        }
    }
}
