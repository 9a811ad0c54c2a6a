//! Finds a history, and what the files beside it say about it.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tribunal_history::{Finding, Manifest, Record as _, Report, Value, file, import};
use tribunal_workload::{Workload, maelstrom};

/// Returns the specification of the run that recorded a history.
pub(super) fn recorded_specification(manifest: &Manifest) -> Option<String> {
    Some(specification_for_workload(manifest.config.get("workload")?))
}

/// If the history has the operations of a finding, in `findings/<n>/`, returns the specification of its report.
pub(super) fn specification_for_finding(history: &Path) -> Option<String> {
    let directory = history.parent()?;
    if !directory.join("finding.json").is_file() {
        return None;
    }
    let report = Report::load(&directory.join("../../report.json")).ok()?;
    Some(specification_for_workload(&report.run.workload))
}

/// If the history has the operations of a finding, returns the value that the object held before them.
pub(super) fn value_before_finding(history: &Path) -> Option<Value> {
    let finding = Finding::load(&history.parent()?.join("finding.json")).ok()?;
    Some(finding.state_before).filter(|state| *state != Value::Null)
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

/// Finds the history that the argument means, and the manifest beside it if there is one.
pub(super) fn locate_history(given: &Path) -> anyhow::Result<(PathBuf, Option<Manifest>)> {
    let (history, directory) = if import::etcd::is_reports(given) {
        (given.to_owned(), given)
    } else if given.is_dir() {
        let names = ["history.jsonl.gz", "history.jsonl", "history.edn", "history.txt"];
        let found = first_existing_file(given, &names)?;
        let found =
            found.with_context(|| format!("{} has no history (looked for {})", given.display(), names.join(", ")))?;
        (found, given)
    } else {
        (given.to_owned(), given.parent().unwrap_or(Path::new(".")))
    };
    let manifest = first_existing_file(directory, &["run.json"])?;
    let manifest = manifest.map(|path| Manifest::load(&path)).transpose()?;
    Ok((history, manifest))
}

/// Returns the first of these files that exists in a run directory.
pub(in crate::cli) fn first_existing_file(dir: &Path, names: &[&str]) -> anyhow::Result<Option<PathBuf>> {
    for name in names {
        let found = file::within(dir, name);
        if let Some(path) = found.with_context(|| format!("cannot read {}", dir.join(name).display()))? {
            return Ok(Some(path));
        }
    }
    Ok(None)
}
