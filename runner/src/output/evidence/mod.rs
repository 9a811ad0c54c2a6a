//! Adds to a report what the disks and the logs of real nodes show.

mod exceptions;
mod node_setup;
mod power_failures;

use std::path::{Path, PathBuf};

use tribunal_clients::redact_message;
use tribunal_history::file::replace;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, NodeId, Report};
use tribunal_reports::{VERSION_PROPERTY, log_clues, outage};
use tribunal_world_process::cluster::stack_trace;
use tribunal_world_process::system::file::SystemFile;

use super::RunError;
use crate::checks::replica_dumps::{DUMP_FILE, NodeDumps};
use crate::verdict::harness_status;

/// Number of findings that get evidence. Further ones nearly always have the same.
const FINDINGS_MAX: usize = 20;

/// Completes the report of the run in `dir`.
pub(crate) fn add_to_report(report: &mut Report, events: &[Event], dir: &Path, file: Option<&SystemFile>) {
    if let Some(file) = file {
        node_setup::add_likely_mistakes(report, file);
    }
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
pub(crate) fn prepare_for_sharing(report: &mut Report, file: Option<&SystemFile>) {
    if report.verdict.outcome == RunOutcome::Violation {
        report.properties.extend(file.and_then(node_setup::note));
    }

    let findings = report
        .findings
        .iter_mut()
        .flat_map(|one| [&mut one.sentence, &mut one.context]);
    let details = report.properties.iter_mut().map(|property| &mut property.detail);
    for text in findings.chain(details).chain([&mut report.verdict.headline]) {
        *text = redact(text, file);
    }
}

/// Writes the contents of each node into its `directory`, if they differ.
pub(crate) fn save_dumps(
    dumps: &NodeDumps,
    file: Option<&SystemFile>,
    directory: impl Fn(NodeId) -> PathBuf,
) -> Result<(), RunError> {
    dumps.differing_dumps().try_for_each(|(node, text)| {
        let path = directory(node).join(DUMP_FILE);
        std::fs::create_dir_all(directory(node))
            .and_then(|()| replace(&path, redact(&text, file).as_bytes()))
            .map_err(RunError::write(path))
    })
}

/// Returns a text from the nodes of a system file without its secret options, and the passwords in connection strings.
fn redact(text: &str, file: Option<&SystemFile>) -> String {
    let Some(file) = file else {
        return text.to_owned();
    };
    itertools::join(file.hide_secrets(text).split('\n').map(redact_message), "\n")
}
