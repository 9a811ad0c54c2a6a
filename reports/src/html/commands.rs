//! The commands on the page. Those that need the run directory call it `.`, since it may have been moved.

use minijinja::{Value as TemplateValue, context};
use tribunal_history::Report;
use tribunal_history::report::RunOutcome;

use super::view::sanitize_text;
use crate::stored::Commands;

/// Returns the commands, grouped by the directory in which they work.
pub(crate) fn commands_by_directory(report: &Report) -> Vec<TemplateValue> {
    let commands = Commands::of(report);
    let Some(original) = commands.original() else {
        return Vec::new();
    };
    let has = |name: &str| report.files.iter().any(|file| file == name);
    let has_failed = report.verdict.outcome == RunOutcome::Violation;

    let mut steps = Vec::new();
    if has("simulation.json") {
        steps.push(("Replay it exactly", "rerun ."));
        if has_failed {
            steps.push(("Reduce it to the few faults that matter", "shrink ."));
            steps.push(("Find out when the failure became inevitable", "replay --reseed ."));
        }
    } else if has_failed && commands.can_rerun_anywhere() {
        steps.push(("See how often it fails", "rerun . --repeat 10"));
    } else if has_failed && has(crate::tested_system::TestedSystem::FILE) {
        steps.push(("Repeat it, also on another machine", "rerun . --trust"));
    }
    if has("run.json") && commands.has_check() {
        steps.push(("Check the recorded history again", "check ."));
    }

    let step = |what: &str, command: &str| context! { what, command => sanitize_text(command) };
    let steps = steps.into_iter();
    let steps: Vec<TemplateValue> = steps
        .map(|(what, words)| step(what, &format!("{} {words}", commands.program())))
        .collect();
    let mut groups = vec![context! {
        place => "In the directory where you started the test",
        steps => vec![step("Run it again", original)],
    }];
    groups.extend((!steps.is_empty()).then(|| context! { place => "In the directory of this report", steps }));
    groups
}
