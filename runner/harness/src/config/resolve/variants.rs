//! Resolves a run from another one, where no flag can express the difference: a replay, or the run on
//! a server whose abilities are known only after its start. The original stays as it is.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tribunal_checker::Consistency;
use tribunal_clients::ServerProfile;
use tribunal_history::{FaultKind, Schedule, SimulatedPlan};
use tribunal_workload::KeyRotation;
use tribunal_workload::definition::Workload;

use crate::config::Check;
use crate::config::capabilities::SystemTraits;
use crate::config::spec::{RunRecord, RunSpec, TestKind};
use crate::config::variation::SettingsVariation;

impl RunSpec {
    /// Returns the run with the numbers and the schedule of a simulation's record.
    pub(crate) fn for_replay(&self, record: &SimulatedPlan) -> Self {
        let mut spec = self.clone();
        if !record.defects.is_empty() {
            spec.record.flags.insert("defect".to_owned(), record.defects.join(","));
        }
        spec.config.defect.clone_from(&record.defects);
        spec.seed = record.seed;
        spec.cluster.nodes = record.nodes;
        spec.clients.count = record.clients;
        spec.clients.keys = record.keys.max(1);
        spec.clients.value_bytes = record.value_bytes;
        spec.clients.rate = record.rate_milli.max(1) as f64 / 1e3;
        spec.time_limit = Duration::from_millis(record.time_limit_ms);
        spec.config.op_timeout = Some(Duration::from_millis(record.op_timeout_ms.max(1)));
        spec.cluster.heartbeat = Duration::from_millis(record.heartbeat_ms);
        spec.cluster.election_timeout = Duration::from_millis(record.election_ms);
        spec.checks.liveness_bound = Duration::from_millis(record.liveness_bound_ms);
        spec.checks.ok_min = record.ok_min;
        spec.clients.kept_operations.clone_from(&record.kept);
        spec.nemesis.fixed_schedule = Some(record.schedule.clone());
        spec
    }

    /// Returns the run with another workload, its check, and the system and the kind of test that run it.
    pub(crate) fn with_workload(
        mut self,
        workload: Arc<dyn Workload>,
        check: Arc<dyn Check>,
        system: SystemTraits,
        kind: TestKind,
    ) -> Self {
        self.clients.workload = workload;
        self.checks.history = vec![check];
        Self { kind, system, ..self }
    }

    /// Returns the run with its directory in `runs_dir/name`.
    pub(crate) fn with_output_dir(&self, runs_dir: &Path, name: &str) -> Self {
        let mut spec = self.clone();
        runs_dir.clone_into(&mut spec.config.runs_dir);
        name.clone_into(&mut spec.config.name);
        spec
    }

    /// Returns the run with these faults in place of drawn ones.
    pub fn with_schedule(&self, schedule: Schedule, time_limit: Duration) -> Self {
        let mut spec = Self {
            time_limit,
            ..self.clone()
        };
        if schedule.steps.is_empty() {
            // `--from` draws the schedule again from the recorded settings.
            spec.record.set_flag("nemesis", "none");
        }
        spec.nemesis.fixed_schedule = Some(schedule);
        spec
    }

    /// Returns the run with other kinds of fault.
    pub fn with_fault_kinds(&self, kinds: BTreeSet<FaultKind>) -> Self {
        let mut spec = self.clone();
        spec.nemesis.kinds = kinds;
        spec
    }

    /// Returns the run with another record, without the flags in it that have no effect.
    pub fn with_record(self, record: RunRecord) -> Self {
        let mut spec = Self { record, ..self };
        spec.omit_ignored_flags();
        spec
    }

    /// Returns the run with the settings of one tour. The backend applies its options.
    pub fn with_variation(&self, variation: &SettingsVariation) -> Self {
        let mut spec = self.clone();
        spec.config.etcd_flag.extend_from_slice(&variation.etcd_flags);
        spec.config.read_share = variation.read_share.or(self.config.read_share);
        spec.config.delete_share = variation.delete_share.or(self.config.delete_share);
        spec.clients.value_bytes = variation.value_bytes.unwrap_or(self.clients.value_bytes);
        spec
    }

    /// Returns the run with the model and the functions that a built-in client has found on its server, and further checks.
    pub(crate) fn with_server_profile(&self, profile: &ServerProfile, checks: Vec<Arc<dyn Check>>) -> Self {
        let mut spec = self.clone();
        let requested = spec.checks.options.consistency;
        spec.checks.options.consistency = requested.or_else(|| Consistency::named(profile.setup.consistency?));
        for functions in spec.system.functions.values_mut() {
            functions.retain(|function| !profile.setup.unsupported.contains(&function.as_str()));
        }
        spec.system.key_rotation = Some(KeyRotation::new(profile.has_ranges));
        spec.checks.history.extend(checks);
        spec
    }
}
