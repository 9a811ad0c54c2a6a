//! The commands on the page. Those that need the run directory call it `.`, since it may have been moved.

use minijinja::{Value as TemplateValue, context};
use tribunal_history::Report;
use tribunal_history::report::RunOutcome;

use super::view::sanitize_text;

/// Returns the commands, grouped by the directory in which they work.
pub(crate) fn commands_by_directory(report: &Report) -> Vec<TemplateValue> {
    let Some(first) = report.commands.first() else {
        return Vec::new();
    };
    let has = |name: &str| report.files.iter().any(|file| file == name);
    let has_failed = report.verdict.outcome == RunOutcome::Violation;
    // A run on processes records its repetition first, and the command that started it last. Stored reports may
    // repeat it with `run --from`.
    let is_repeatable = first.contains(" rerun ") || first.contains(" run --from ");
    let original = report.commands.last().filter(|_| is_repeatable).unwrap_or(first);

    let mut steps = Vec::new();
    if has("simulation.json") {
        steps.push(("Replay it exactly", "rerun ."));
        if has_failed {
            steps.push(("Reduce it to the few faults that matter", "shrink ."));
            steps.push(("Find out when the failure became inevitable", "replay --reseed ."));
        }
    } else if is_repeatable && has_failed && !first.contains(" --system ") && !first.contains(" --trust ") {
        // With `--system`, the run starts the user's programs, whose paths are relative to another directory.
        steps.push(("See how often it fails", "rerun . --repeat 10"));
    }
    if has("run.json") && report.commands.iter().any(|command| command.contains(" check ")) {
        steps.push(("Check the recorded history again", "check ."));
    }

    let step = |what: &str, command: &str| context! { what, command => sanitize_text(command) };
    let steps = steps.into_iter();
    let steps: Vec<TemplateValue> = steps
        .map(|(what, words)| step(what, &format!("{} {words}", program_name(first))))
        .collect();
    let mut groups = vec![context! {
        place => "In the directory where you started the test",
        steps => vec![step("Run it again", original)],
    }];
    groups.extend((!steps.is_empty()).then(|| context! { place => "In the directory of this report", steps }));
    groups
}

/// Returns the program of one of Tribunal's commands. A relative path is replaced by `tribunal`, since it would not
/// work in the run directory.
pub(crate) fn program_name(command: &str) -> &str {
    let called = match command.split_once(" -- ") {
        Some((cargo, _)) if cargo.starts_with("cargo run") => return &command[..cargo.len() + " --".len()],
        _ if command.starts_with('\'') => command[1..].find('\'').map_or("", |end| &command[..end + 2]),
        _ => command.split(' ').next().unwrap_or_default(),
    };
    match called.trim_start_matches('\'').starts_with('/') {
        true => called,
        false => "tribunal",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_commands_use_original_program_name() {
        let called = |command| program_name(command);
        assert_eq!(called("cargo run --release -- run --seed 1"), "cargo run --release --");
        assert_eq!(called("/opt/tribunal run --seed 1"), "/opt/tribunal");
        assert_eq!(called("'/my tools/tribunal' run"), "'/my tools/tribunal'");
        assert_eq!(called("target/debug/tribunal run"), "tribunal");
        assert_eq!(called(""), "tribunal");
    }
}
