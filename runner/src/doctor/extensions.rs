//! Tests the workloads, models and checks that a system file defines, each in a short run without faults.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tribunal_history::text::listed;
use tribunal_history::{Outcome, Property, PropertyClass, Report};
use tribunal_world_process::SystemFile;

use super::Status;
use super::functions::has_steps;
use tribunal_harness::config::extensions::Extensions;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::execution::Quiet;
use tribunal_harness::support::threads::block_on_until;
use tribunal_harness::verdict::outcome::ExitPolicy;

use crate::run::run_processes;

/// Length of each run: some hundred operations at the default rate.
const TIME_LIMIT: Duration = Duration::from_secs(2);

/// Runs every workload that the file defines or adds a check to. Returns the number of problems, or `None` if it was
/// interrupted.
pub(super) fn check_custom_workloads(
    file: &Arc<SystemFile>,
    op_timeout: Duration,
    runs_dir: &Path,
    interrupted: &AtomicBool,
    on_step: &dyn Fn(Status, &str),
) -> anyhow::Result<Option<u32>> {
    let extensions = Extensions::new(file, &Registry::default())?;
    let built_in = file.functions().keys().copied();
    let extended = built_in.filter(|workload| !has_steps(*workload) || !extensions.is_empty_for(workload.name()));
    let extended = extended.map(|workload| workload.name());
    let mut count = 0;
    for name in extensions.workload_names().chain(extended) {
        let settings = RunConfig {
            system: Some(file.path.display().to_string()),
            system_files: Arc::clone(file).into(),
            workload: Some(name.to_owned()),
            op_timeout: Some(op_timeout),
            time_limit: Some(TIME_LIMIT),
            nemesis: Some("none".to_owned()),
            name: "doctor".to_owned(),
            runs_dir: runs_dir.to_owned(),
            ..RunConfig::default()
        };
        let test = match settings.test(&Registry::default()) {
            Ok(test) => test,
            Err(error) => {
                on_step(Status::Wrong, &format!("{name}: {error}"));
                count += 1;
                continue;
            }
        };
        let policy = ExitPolicy::default();
        let run = async { anyhow::Ok(run_processes(&test, &policy, &Quiet, Box::pin(std::future::pending())).await?) };
        let Some((report, dir)) = block_on_until(interrupted, run)? else {
            return Ok(None);
        };
        let mut functions = extensions.functions(name);
        let claimed = file
            .functions()
            .iter()
            .filter(|(workload, _)| workload.name() == name && !has_steps(**workload));
        functions.extend(claimed.flat_map(|(_, functions)| functions).map(String::as_str));
        let problems = problems(&report, functions);
        if problems.is_empty() {
            let checks = report
                .properties
                .iter()
                .filter(|property| property.class == PropertyClass::Safety);
            let titles: Vec<String> = checks.map(|property| format!("{:?}", property.title)).collect();
            on_step(Status::Ok, &format!("{name}: a short run passes {}", listed(&titles)));
        }
        for problem in problems {
            on_step(
                Status::Wrong,
                &format!("{name}: {problem} ({}/report.html)", dir.display()),
            );
            count += 1;
        }
    }
    Ok(Some(count))
}

/// Returns what went wrong in a run. Missing coverage is expected in one that is so short, except that each of the
/// `functions` must have succeeded.
fn problems(report: &Report, functions: BTreeSet<&str>) -> Vec<String> {
    let is_wrong = |property: &&Property| {
        property.class != PropertyClass::Coverage && !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous)
    };
    let mut problems: Vec<String> = report
        .properties
        .iter()
        .filter(is_wrong)
        .map(|property| {
            // The finding shows what was recorded next to what was expected, which exposes a wrong model.
            let finding = report.findings.iter().find(|finding| finding.property == property.id);
            finding.map_or_else(|| property.detail.clone(), |finding| finding.full_sentence().into())
        })
        .collect();
    if problems.is_empty() {
        problems.extend(functions.into_iter().filter_map(|function| {
            match report.operations.iter().find(|counts| counts.function == function) {
                None => Some(format!(
                    "no `{function}` was sent; do the responses have the fields that `last` names?"
                )),
                Some(counts) if counts.ok == 0 => {
                    Some(format!("no `{function}` succeeded in {} attempts", counts.total()))
                }
                Some(_) => None,
            }
        }));
    }
    problems
}
