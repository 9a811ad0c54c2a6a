//! Fits a run to what its SSH hosts allow.

use std::collections::BTreeSet;

use anyhow::bail;
use tribunal_history::FaultKind;
use tribunal_world_process::ssh::Survey;
use tribunal_world_process::{NetworkMode, System};

/// Removes the faults that the system's hosts do not allow from `possible`, or rejects a list of faults that names one.
pub(super) fn restrict(
    system: &System,
    network: NetworkMode,
    possible: &mut BTreeSet<FaultKind>,
    faults: &str,
) -> anyhow::Result<()> {
    let Some(survey) = Survey::of(system)? else {
        return Ok(());
    };
    let is_own = |kind: &FaultKind| system.file().is_some_and(|file| file.faults.contains_key(kind));
    for kind in tribunal_nemesis::kinds_in("process")
        .into_iter()
        .filter(|kind| !is_own(kind))
    {
        let Some(lack) = survey.lacks(kind, network) else {
            continue;
        };
        if faults.split(',').any(|name| name.trim() == kind.name()) {
            bail!("{kind} needs {lack}");
        }
        possible.remove(&kind);
    }
    Ok(())
}
