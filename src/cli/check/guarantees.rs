//! Finds the guarantees that a recorded run was checked against.

use std::path::Path;

use anyhow::anyhow;
use tribunal_checker::{Consistency, convergence};
use tribunal_history::{Manifest, Record as _, Report};

use super::{CheckArgs, first_existing_file, recorded_specification};
use crate::cli::values::consistency;

/// Returns the consistency models that a run was checked against, unless the flags request something else.
pub(super) fn models_of_run(
    args: &CheckArgs,
    history: &Path,
    manifest: Option<&Manifest>,
) -> anyhow::Result<Vec<Consistency>> {
    let manifest = manifest.filter(|_| args.spec.is_none() && args.consistency.is_none());
    let names = manifest.and_then(|manifest| manifest.config.get("consistency"));
    if manifest.is_some() && names.is_none() {
        return Ok(Vec::from_iter(guarantee_of_run(history)));
    }
    let models = names.into_iter().flat_map(|names| names.split(',')).map(consistency);
    models
        .collect::<Result<_, _>>()
        .map_err(|error| anyhow!("run.json: {error}"))
}

/// Returns the specification of a run that was checked for eventual consistency, unless a flag names another model.
pub(super) fn recorded_eventual_specification(args: &CheckArgs, history: &Path, manifest: &Manifest) -> Option<String> {
    let report = Report::load(&first_existing_file(history.parent()?, &["report.json"]).ok()??).ok()?;
    let is_eventual = report.properties.iter().any(|one| one.id == convergence::EVENTUAL);
    let own = recorded_specification(manifest).filter(|_| is_eventual && args.consistency.is_none())?;
    convergence::eventual_specification(&own).map(str::to_owned)
}

/// Returns the model that a run's system file guaranteed, which only the report records.
fn guarantee_of_run(history: &Path) -> Option<Consistency> {
    let report = Report::load(&first_existing_file(history.parent()?, &["report.json"]).ok()??).ok()?;
    let mut models = report.properties.iter().filter_map(|one| Consistency::named(&one.id));
    models.find(|model| model.is_weaker() || model.is_of_transactions())
}
