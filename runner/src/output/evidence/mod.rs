//! Adds to a report what the disks and the logs of real nodes show.

mod exceptions;
mod node_setup;
mod power_failures;

use std::path::Path;

use tribunal_clients::redact_message;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Report};
use tribunal_reports::{VERSION_PROPERTY, log_clues, outage};
use tribunal_world_process::cluster::stack_trace;

use crate::backend::Backend;
use crate::verdict::harness_status;

/// Number of findings that get evidence. Further ones nearly always have the same.
const FINDINGS_MAX: usize = 20;

/// Completes the report of the run in `dir`.
pub(crate) fn add_to_report(report: &mut Report, events: &[Event], dir: &Path) {
    outage::add_findings(report, events, dir, stack_trace);
    power_failures::add_to_findings(report, events);
    exceptions::add_to_report(report, events, dir);

    if report.verdict.outcome == RunOutcome::Violation {
        log_clues::add_warnings(report, dir, FINDINGS_MAX);
        let version = log_clues::version_line(dir);
        report
            .properties
            .extend(version.map(|line| harness_status(VERSION_PROPERTY, "Version in the log", Ok(line))));
    }
}

/// Adds the command of the nodes to a failure, and removes passwords from the texts, which may quote a log or a dump.
pub(crate) fn prepare_for_sharing(report: &mut Report, backend: &Backend) {
    if report.verdict.outcome == RunOutcome::Violation {
        report
            .properties
            .extend(backend.system_file().and_then(node_setup::note));
    }

    let findings = report
        .findings
        .iter_mut()
        .flat_map(|one| [&mut one.sentence, &mut one.context]);
    let details = report.properties.iter_mut().map(|property| &mut property.detail);
    for text in findings.chain(details).chain([&mut report.verdict.headline]) {
        *text = redact(text, backend);
    }
}

/// Returns a text from the nodes of a system file without its secret options, and the passwords in connection strings.
pub(crate) fn redact(text: &str, backend: &Backend) -> String {
    let Some(file) = backend.system_file() else {
        return text.to_owned();
    };
    itertools::join(file.hide_secrets(text).split('\n').map(redact_message), "\n")
}
