//! Converts the plans of simulations that earlier releases have stored.

use std::path::Path;

use tribunal_history::{Manifest, Record as _, SimulatedPlan};

use crate::config::resolve::partial_partitions;
use crate::config::settings::stored::current_defect_names;

/// Completes the plan that was read from the run directory `dir`.
pub(super) fn upgrade_plan(mut plan: SimulatedPlan, dir: &Path) -> anyhow::Result<SimulatedPlan> {
    for name in &mut plan.defects {
        *name = current_defect_names(name);
    }

    // Version 3 has no field for this flag. A plan that was copied without its manifest has no partitions.
    if dir.join("run.json").exists() {
        let manifest = Manifest::load_within(dir, "run.json")?;
        plan.partial_partitions |= manifest.config.contains_key(partial_partitions::FLAG);
    }
    Ok(plan)
}
