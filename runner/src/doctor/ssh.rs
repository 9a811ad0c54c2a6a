//! Lists the SSH hosts of a system, the faults that they allow, and what the others need.

use std::collections::BTreeMap;

use tribunal_world_process::network::PRIVATE_FAULTS;
use tribunal_world_process::ssh::SshFleet;
use tribunal_world_process::{NetworkMode, System, helper};

use super::Status;

/// Connects to the system's SSH hosts, if it has any, and reports what they allow.
pub(super) fn check_ssh_hosts(system: &System, on_step: &dyn Fn(Status, &str)) -> anyhow::Result<()> {
    let Some(survey) = SshFleet::of(system)? else {
        return Ok(());
    };
    for host in survey.descriptions() {
        on_step(Status::Ok, &format!("the agent runs on {host}"));
    }
    let network = survey.network(NetworkMode::of(system).unwrap_or_default())?;
    let network = network.resolve(&helper::path())?;
    let mut kinds = system.kinds();
    kinds.extend(PRIVATE_FAULTS);
    let mut by_lack = BTreeMap::<_, Vec<_>>::new();
    for kind in kinds {
        let is_own = system.file().is_some_and(|file| file.faults.contains_key(&kind));
        let lack = survey.lacks(kind, network).filter(|_| !is_own);
        by_lack.entry(lack).or_default().push(kind.name());
    }
    for (lack, names) in by_lack {
        match lack {
            None => on_step(Status::Ok, &format!("faults on these hosts: {}", names.join(", "))),
            Some(lack) => on_step(Status::Skipped, &format!("not {}: they need {lack}", names.join(", "))),
        }
    }
    Ok(())
}
