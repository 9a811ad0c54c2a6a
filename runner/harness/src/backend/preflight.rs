//! Finds the requests that a run will not meet as they were written, before it takes any time.

use tribunal_history::text::listed;

use crate::backend::Test;
use crate::config::RunConfig;
use crate::config::resolve::ignored::{IgnoredSetting, SettingUsage};
use crate::support::counted;
use crate::verdict::untested::CoverageGap;

impl RunConfig {
    /// Returns warnings about `test`, which was made from these settings.
    ///
    /// # Errors
    /// Returns an error if none of the requested faults fits the cluster, and `needs_coverage` is true.
    #[doc(hidden)]
    pub fn preflight(&self, test: &Test, needs_coverage: bool) -> anyhow::Result<Vec<String>> {
        let spec = &test.spec;
        let mut warnings = Vec::new();
        let total = spec.cluster.nodes;
        if let Some(nodes) = self.nodes.filter(|nodes| *nodes < total) {
            warnings.push(format!(
                "--nodes counts the nodes of all roles, and {nodes} leaves none for the main role; using --nodes {total}"
            ));
        }
        let requests = &spec.requested.faults;
        let mut applicable = crate::config::spec::schedule::nemesis_plan(spec).applicable();
        // A walk upgrades the nodes itself, so the schedule does not.
        applicable.extend(
            spec.cluster
                .upgrade_to
                .as_ref()
                .map(|_| tribunal_history::FaultKind::Upgrade),
        );
        let unfit = requests.iter();
        let unfit = unfit.filter(|request| !request.kinds.is_empty() && request.kinds.is_disjoint(&applicable));
        let unfit: Vec<&str> = unfit.map(|request| request.name.as_str()).collect();
        if !unfit.is_empty() && !self.allow_untested.contains(&CoverageGap::Faults) {
            let names = listed(&unfit);
            let nodes = counted(total.into(), "node");
            let problem = format!("{names} cannot be injected into a cluster of {nodes}; raise --nodes");
            let has_others = unfit.len() < requests.len() || !spec.nemesis.triggers.is_empty();
            anyhow::ensure!(has_others || !needs_coverage, problem);
            warnings.push(problem);
        }
        Ok(warnings)
    }
}

impl RunConfig {
    /// Returns those of these settings, and of the keys of the system file, that have no effect on `test`.
    #[doc(hidden)]
    pub fn ignored_by(&self, test: &Test) -> Vec<IgnoredSetting> {
        SettingUsage::from_run(self, &test.spec).ignored_settings()
    }
}
