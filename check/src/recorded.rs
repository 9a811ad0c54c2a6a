//! What the files of a run directory say about a history in it.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use tribunal_checker::{Consistency, convergence, initial};
use tribunal_history::{CheckSettings, Finding, Manifest, Record as _, Report};
use tribunal_workload::{Workload, maelstrom};

use super::input::{HistoryInput, first_existing_file};

/// Loads the manifest in a directory. Another harness may have a `run.json` too, which is not an error.
pub(super) fn load_manifest(directory: &Path) -> anyhow::Result<Option<Manifest>> {
    const HEAD_BYTES: u64 = 1 << 16;

    let Some(path) = first_existing_file(directory, &["run.json"])? else {
        return Ok(None);
    };
    let is_foreign = || {
        let mut head = Vec::new();
        let is_read = File::open(&path)
            .and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head))
            .is_ok();
        is_read
            && !String::from_utf8_lossy(&head).contains(Manifest::FORMAT)
            && !directory.join("schedule.json").exists()
    };
    match Manifest::load(&path) {
        Err(_) if is_foreign() => Ok(None),
        loaded => Ok(Some(loaded?)),
    }
}

/// Returns the settings of the run or the finding that a history belongs to.
pub(super) fn settings_beside(input: &HistoryInput) -> anyhow::Result<Option<CheckSettings>> {
    let Some(directory) = input.path().parent().filter(|_| !input.is_pipe()) else {
        return Ok(None);
    };
    match &input.manifest {
        Some(manifest) => Ok(stored_settings(directory)?.or_else(|| settings_of_older_run(directory, manifest))),
        None => settings_of_finding(directory),
    }
}

fn stored_settings(directory: &Path) -> anyhow::Result<Option<CheckSettings>> {
    let path = first_existing_file(directory, &[CheckSettings::FILE])?;
    Ok(path.map(|path| CheckSettings::load(&path)).transpose()?)
}

/// Reconstructs the settings of a run that stored none. Only its report has the guarantee of its system file.
fn settings_of_older_run(directory: &Path, manifest: &Manifest) -> Option<CheckSettings> {
    // A run that was killed has no report.
    let properties = Report::load_within(directory, "report.json").map_or(Vec::new(), |report| report.properties);
    let is_guarantee = |id: &&String| {
        *id == convergence::EVENTUAL
            || Consistency::named(id).is_some_and(|model| model.is_weaker() || model.is_of_transactions())
    };
    let guaranteed = properties.iter().map(|property| &property.id).find(is_guarantee);

    let mut specification = specification_for_workload(manifest.config.get("workload")?);
    let mut settings = CheckSettings::default();
    match manifest.config.get("consistency").or(guaranteed).map(String::as_str) {
        Some(convergence::EVENTUAL) => {
            specification = convergence::eventual_specification(&specification).map_or(specification, str::to_owned)
        }
        Some(names) => settings.consistency = names.split(',').map(str::to_owned).collect(),
        None => {}
    }
    settings.specification = Some(specification);
    Some(settings)
}

/// Returns the settings for the operations of a finding, if `directory` is `findings/<n>/` of a report.
fn settings_of_finding(directory: &Path) -> anyhow::Result<Option<CheckSettings>> {
    let run = directory.join("../..");
    let Ok(finding) = Finding::load_within(directory, "finding.json") else {
        return Ok(None);
    };

    // The directory of a finding may have been copied without its run.
    let mut settings = CheckSettings::default();
    if let Ok(report) = Report::load_within(&run, "report.json") {
        settings.specification = Some(specification_for_workload(&report.run.workload));
        settings.has_own_model = stored_settings(&run)?.is_some_and(|run| run.has_own_model);
    }
    let has_one_value = settings.specification.as_deref().map_or(
        finding.state_before.as_int().is_some() || finding.state_before.as_text().is_some(),
        |name| initial::write_function(name).is_some(),
    );
    settings.initial = Some(finding.state_before).filter(|state| has_one_value && !state.is_null());
    Ok(Some(settings))
}

/// Returns the specification that checks a workload. Reports of `tribunal check` name the specification itself.
fn specification_for_workload(workload: &str) -> String {
    let known: Result<Workload, _> = workload.parse();
    let of_maelstrom = maelstrom::Kind::ALL.into_iter().find(|kind| kind.name() == workload);
    let known = known.ok().map(Workload::specification);
    known
        .or(of_maelstrom.map(maelstrom::Kind::specification))
        .unwrap_or(workload)
        .to_owned()
}
