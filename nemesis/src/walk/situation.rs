//! The situations that a walk aims at: something that the cluster does, the fault that interrupts it, and its target.

use std::fmt;
use std::str::FromStr;

use tribunal_history::FaultKind;
use tribunal_history::names::UnknownName;

/// Something that a cluster does, and whose beginning can be seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// A node creates or renames a file when it returns from a long absence. Its peer is the leader.
    Snapshot,
    /// A node is asked for its vote. Its peer is the candidate.
    Election,
    /// A node joins or leaves. Its peer is the leader.
    MemberChange,
    /// A node takes over from its peer, the leader.
    Handover,
    /// A node gets the writes that it has missed in a short absence. Its peer is the leader.
    CatchUp,
    /// A node starts after a kill. Its peer is the leader.
    Recovery,
    /// A node creates, renames, truncates or deletes a file under load. Its peer is the leader, or else a follower.
    FileOperation,
    /// A node starts with the other version for the first time. Its peer is the leader.
    Upgrade,
}

/// The nodes that an interruption hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aim {
    /// The node that acts.
    Node,
    /// The node that it talks to.
    Peer,
    /// All other members.
    Rest,
}

const ACTIVITIES: [(&str, Activity); 8] = [
    ("snapshot", Activity::Snapshot),
    ("election", Activity::Election),
    ("member-change", Activity::MemberChange),
    ("handover", Activity::Handover),
    ("catch-up", Activity::CatchUp),
    ("recovery", Activity::Recovery),
    ("file-operation", Activity::FileOperation),
    ("upgrade", Activity::Upgrade),
];
const FAULTS: [(&str, FaultKind); 4] = [
    ("kill", FaultKind::Kill),
    ("isolate", FaultKind::Isolate),
    ("link-hold", FaultKind::LinkHold),
    ("pause", FaultKind::Pause),
];
const AIMS: [(&str, Aim); 3] = [("node", Aim::Node), ("peer", Aim::Peer), ("rest", Aim::Rest)];

impl Activity {
    /// Returns its name in flags and files.
    pub fn name(self) -> &'static str {
        name_in(&ACTIVITIES, self)
    }

    /// Returns true if an operator asks for it.
    pub fn is_requested(self) -> bool {
        matches!(self, Self::MemberChange | Self::Handover)
    }

    /// Returns true if only a node's disk shows it.
    pub fn needs_disks(self) -> bool {
        matches!(self, Self::Snapshot | Self::FileOperation)
    }
}

/// An activity, with the fault that interrupts it. Its name is `ACTIVITY:FAULT:TARGET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Situation {
    /// What is interrupted.
    pub activity: Activity,
    /// On a volatile disk, a kill is a power failure.
    pub fault: FaultKind,
    /// What the fault hits.
    pub aim: Aim,
}

/// A mistake in the name of a situation.
#[derive(Debug, thiserror::Error)]
pub enum SituationError {
    /// One of its parts is unknown.
    #[error("{0}")]
    Unknown(UnknownName),
    /// It has too many parts, or too few for one situation.
    #[error("expected ACTIVITY:FAULT:TARGET, such as snapshot:kill:node")]
    Form,
}

impl Situation {
    /// Returns all situations. Each activity has a turn before any has its next, and kills come first, since they lose the most.
    pub fn all() -> impl Iterator<Item = Self> {
        let hits = FAULTS
            .into_iter()
            .flat_map(|(_, fault)| AIMS.map(|(_, aim)| (fault, aim)));
        hits.flat_map(|(fault, aim)| ACTIVITIES.map(|(_, activity)| Self { activity, fault, aim }))
    }

    /// Returns the situations of a name whose last parts may be missing.
    ///
    /// # Errors
    /// Returns an error if a part is unknown.
    pub fn matching(pattern: &str) -> Result<Vec<Self>, SituationError> {
        let mut parts = pattern.split(':').map(str::trim);
        let activity = parts.next().map(|name| value_in(&ACTIVITIES, "activity", name));
        let activity = activity.transpose()?;
        let fault = parts.next().map(|name| value_in(&FAULTS, "fault", name)).transpose()?;
        let aim = parts.next().map(|name| value_in(&AIMS, "target", name)).transpose()?;
        if parts.next().is_some() {
            return Err(SituationError::Form);
        }

        let matches = |one: &Self| {
            activity == Some(one.activity)
                && fault.is_none_or(|fault| fault == one.fault)
                && aim.is_none_or(|aim| aim == one.aim)
        };
        Ok(Self::all().filter(matches).collect())
    }

    /// Returns its fault and its target, as in `kill node`.
    pub fn interruption(self) -> String {
        format!("{} {}", self.fault, name_in(&AIMS, self.aim))
    }

    /// Returns true if the node that acts is killed. What that loses depends on the exact step, so it is worth many tries.
    pub fn is_crash(self) -> bool {
        self.fault == FaultKind::Kill && self.aim == Aim::Node
    }

    /// Returns true if the fault can come first, because the walk requests the activity. A request to a leader that is away
    /// would only time out, and a node that joins or leaves may have no process.
    pub(crate) fn can_be_prevented(self) -> bool {
        match self.activity {
            Activity::Handover => self.aim == Aim::Node,
            Activity::MemberChange => self.aim != Aim::Node,
            _ => false,
        }
    }
}

impl FromStr for Situation {
    type Err = SituationError;

    fn from_str(name: &str) -> Result<Self, SituationError> {
        match Self::matching(name)?[..] {
            [only] => Ok(only),
            _ => Err(SituationError::Form),
        }
    }
}

impl fmt::Display for Situation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}:{}",
            self.activity.name(),
            self.fault,
            name_in(&AIMS, self.aim)
        )
    }
}

fn name_in<T: PartialEq>(table: &[(&'static str, T)], value: T) -> &'static str {
    let row = table.iter().find(|(_, one)| *one == value);
    row.expect("each value has a name").0
}

fn value_in<T: Copy>(table: &[(&str, T)], noun: &'static str, name: &str) -> Result<T, SituationError> {
    let row = table.iter().find(|(one, _)| one.eq_ignore_ascii_case(name));
    let unknown = || UnknownName::new(noun, name, table.iter().map(|(one, _)| *one));
    row.map(|(_, value)| *value)
        .ok_or_else(|| SituationError::Unknown(unknown()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_parses_back_and_a_prefix_matches_its_rows() {
        for situation in Situation::all() {
            assert_eq!(situation.to_string().parse::<Situation>().ok(), Some(situation));
        }
        let count = |pattern| Situation::matching(pattern).map(|all| all.len()).ok();
        assert_eq!(
            ["Election", "election:kill", "", "election:", "election:kill:node:x"].map(count),
            [Some(12), Some(3), None, None, None]
        );
        assert!("election".parse::<Situation>().is_err());
    }
}
