//! Descriptions of all faults: behaviour, proof, requirements (`docs/guide/faults.md`, `tribunal list faults`).

use std::collections::BTreeSet;

use tribunal_history::FaultKind;

/// Description of a kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The kind.
    pub kind: FaultKind,
    /// Behaviour of the fault, in one line.
    pub does: &'static str,
    /// Proof of its effect, in one line.
    pub proof: &'static str,
    /// The worlds that support it: `process`, `simulation`; none for a kind that only schedules know.
    pub worlds: &'static [&'static str],
    /// True if it needs root.
    pub needs_root: bool,
}

/// Returns the descriptions of all kinds, in the order of [`FaultKind::ALL`].
pub fn catalogue() -> [Entry; FaultKind::ALL.len()] {
    FaultKind::ALL.map(|kind| {
        let declaration = kind.declaration();
        Entry {
            kind,
            does: declaration.does,
            proof: declaration.proof,
            worlds: declaration.worlds,
            needs_root: false,
        }
    })
}

/// Returns the kinds of faults that a world supports; none for an unknown world.
pub fn kinds_in(world: &str) -> BTreeSet<FaultKind> {
    FaultKind::ALL
        .into_iter()
        .filter(|kind| kind.declaration().worlds.contains(&world))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each kind has a row with its group and the worlds that support it.
    #[test]
    fn the_manual_has_every_fault() {
        let manual = include_str!("../../docs/guide/faults.md");
        for entry in catalogue() {
            let worlds = if entry.worlds.is_empty() {
                "none yet".to_owned()
            } else {
                entry.worlds.join(", ")
            };
            let start = format!("| `{}` | `{}` | {worlds} |", entry.kind, entry.kind.group());
            let row = manual.lines().find(|line| line.starts_with(&start));
            assert!(row.is_some(), "docs/guide/faults.md has no row {start}");
        }
        let rows = manual.lines().filter(|line| line.starts_with("| `")).count();
        assert_eq!(rows, FaultKind::ALL.len(), "and no other rows");
    }

    #[test]
    fn the_simulation_has_every_kind_but_those_about_programs_and_another_world_none() {
        let processes_only: BTreeSet<FaultKind> = kinds_in("process")
            .difference(&kinds_in("simulation"))
            .copied()
            .collect();
        assert_eq!(
            processes_only,
            [
                FaultKind::SlowProcess,
                FaultKind::Restart,
                FaultKind::Upgrade,
                FaultKind::CutClients
            ]
            .into()
        );
        assert!(kinds_in("elsewhere").is_empty());
    }
}
