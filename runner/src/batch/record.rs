//! Turns the end of a test into the result that a batch stores.

use std::path::Path;

use tribunal_history::campaign::{CampaignPlan, CampaignRun, Failure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Report};

use super::failure::failures;
use crate::backend::Test;

pub(crate) fn run_record(test: &Test, report: Report, dir: Option<String>) -> CampaignRun {
    let mut run = report_record(report, &test.spec.record.fault_list, test.command(), dir);

    // Baselines and `[[accepted]]` know a file without a `name` by its directory.
    if let Some(file) = test.backend.system_file().filter(|file| file.name != run.system) {
        run.system = format!("{}/{}", file.name, run.system);
    }
    run
}

/// Returns the record of a command that was run with these faults.
pub(crate) fn report_record(report: Report, faults: &str, command: String, dir: Option<String>) -> CampaignRun {
    CampaignRun {
        case: 0,
        seed: 0,
        failures: failures(&report, faults),
        system: report.run.system,
        outcome: report.verdict.outcome,
        headline: report.verdict.headline,
        ok: report.operations.iter().map(|count| count.ok).sum(),
        properties: report.properties,
        took_ms: 0,
        command,
        dir,
    }
}

/// Creates the record of a run without a report.
pub(crate) fn harness_error_record(why: &str) -> CampaignRun {
    CampaignRun {
        case: 0,
        seed: 0,
        system: String::new(),
        outcome: RunOutcome::HarnessError,
        headline: why.to_owned(),
        properties: Vec::new(),
        failures: vec![Failure {
            id: "harness".to_owned(),
            property: "harness".to_owned(),
            class: PropertyClass::Harness,
            sentence: why.to_owned(),
            after: None,
        }],
        ok: 0,
        took_ms: 0,
        command: String::new(),
        dir: None,
    }
}

/// Removes the directories of the cases that have kept no run.
pub(crate) fn remove_empty_case_dirs(runs_dir: &Path, plan: &CampaignPlan) {
    for case in &plan.cases {
        // The link to the newest run means nothing among seeds, and copies of the directory would duplicate it.
        let _ = std::fs::remove_file(runs_dir.join(&case.name).join("latest"));
        let _ = std::fs::remove_dir(runs_dir.join(&case.name));
    }
    // Succeeds only if the directory is empty.
    let _ = std::fs::remove_dir(runs_dir);
}
