//! Decides which promise a run probes, and whether its nodes need Tribunal's file system for that.

use anyhow::{bail, ensure};

use crate::config::capabilities::{Capabilities, DiskModel};
use crate::config::quorum::{QuorumExperiment, QuorumPromise, suitable_workloads};
use crate::config::spec::RunSpec;

pub(super) fn resolve(spec: &mut RunSpec) -> anyhow::Result<()> {
    if spec.config.probes_usual_quorum
        && spec.config.quorum.is_none()
        && let Some(promise) = spec.usual_quorum_probes()
    {
        spec.config.quorum = Some(promise);
        spec.record.set_flag("quorum", promise.name());
    }

    let experiment = spec.config.quorum_experiment;
    if spec.config.quorum.is_none() && experiment.is_none() {
        return Ok(());
    }

    ensure!(
        spec.system.can_probe_quorum,
        "--quorum needs the processes of a --system; leave it out"
    );
    let suitable = suitable_workloads(experiment);
    ensure!(
        suitable.iter().any(|name| name == spec.clients.workload.name()),
        "a test of the quorum needs one of the workloads {}",
        suitable.join(", ")
    );

    match experiment {
        Some(QuorumExperiment::Measure { .. } | QuorumExperiment::Confirm { .. }) => {
            spec.cluster.can_hold_syncs = missing_disks(&spec.capabilities).is_none()
        }
        Some(QuorumExperiment::Recall) => {
            spec.cluster.has_volatile_disks |=
                !spec.disk_model().loses_unsynced_writes() && missing_disks(&spec.capabilities).is_none();
        }
        None if spec.config.quorum == Some(QuorumPromise::Durable) => match missing_disks(&spec.capabilities) {
            Some(reason) => bail!("--quorum durable needs the volatile disk: {reason}; use --quorum replicated"),
            None => spec.cluster.can_hold_syncs = true,
        },
        None => {}
    }
    Ok(())
}

impl RunSpec {
    /// Returns as much of the system's promise as a default run or a search probes on this machine.
    pub fn usual_quorum_probes(&self) -> Option<QuorumPromise> {
        let is_suitable = suitable_workloads(None)
            .iter()
            .any(|name| name == self.clients.workload.name());
        let promise = self.system.quorum.filter(|_| is_suitable && self.cluster.nodes > 1)?;

        // The bundled store's evidence proves that every write is durable, and its own disk is faster.
        let holds_syncs = promise == QuorumPromise::Durable
            && self.system.disk != DiskModel::Volatile
            && (self.config.disk.is_none() || self.cluster.has_volatile_disks)
            && missing_disks(&self.capabilities).is_none();
        Some(if holds_syncs {
            promise
        } else {
            QuorumPromise::Replicated
        })
    }

    /// Returns true if Tribunal's file system has to see the nodes' file operations, even if a kill is to lose nothing.
    pub(crate) fn watches_disks(&self) -> bool {
        self.nemesis.triggers.needs_disks || self.cluster.can_hold_syncs
    }
}

fn missing_disks(capabilities: &Capabilities) -> Option<&str> {
    let probe = capabilities.volatile_disks.as_ref();
    probe.map_or(Some("these nodes cannot use it"), |probe| probe.failure_reason())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::capabilities::LazyCapabilityProbe;
    use crate::fixtures::resolved;

    #[test]
    fn default_run_probes_as_much_of_the_promise_as_it_can() {
        use QuorumPromise::{Durable, Replicated};

        for (flags, declared, has_fuse, expected) in [
            ("", Some(Durable), true, Ok(Some(Durable))),
            ("", Some(Durable), false, Ok(Some(Replicated))),
            ("", None, true, Ok(None)),
            ("--disk=real", Some(Durable), true, Ok(Some(Replicated))),
            ("--time-limit=30s", Some(Durable), true, Ok(Some(Durable))),
            ("--time-limit=10s", Some(Durable), true, Ok(None)),
            ("--quorum=durable", None, true, Ok(Some(Durable))),
            ("--quorum=durable", None, false, Err(())),
            ("--quorum=durable --workload=lock", None, true, Err(())),
        ] {
            let spec = resolved(&Vec::from_iter(flags.split_whitespace()), |machine| {
                machine.system.can_probe_quorum = true;
                machine.system.quorum = declared;
                machine.volatile_disks = Some(LazyCapabilityProbe::new(move || (!has_fuse).then(String::new)));
            });
            let probed = spec.map_err(drop).map(|spec| {
                let recorded = spec.record.flags.get("quorum").map(String::as_str);
                assert_eq!(recorded, spec.config.quorum.map(QuorumPromise::name));
                assert_eq!(spec.watches_disks(), spec.config.quorum == Some(Durable));
                spec.config.quorum
            });
            assert_eq!(probed, expected, "{flags}");
        }
    }
}
