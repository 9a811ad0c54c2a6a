//! The closing lines of a run on a terminal.
//!
//! The verdict is always the last line, so `tail -1` finds it and it never scrolls off the screen. The lines before it
//! that start with `report:`, `repeat:`, `shrink:` and `bundle:` are stable too. Each is a single line, whatever text the system
//! under test produced.

use tribunal_history::finding::{Excerpt, Heading};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass, Report};

use crate::text::{printed, shell_word, visible};
use crate::words::{left_out, property_outcome, verdict};
use crate::{EXCEPTIONS_PROPERTY, stored, tested_system};

/// The instructions for reproducing a finding without Tribunal, in the run directory.
pub(crate) const REPRODUCE: &str = "reproduce.md";

/// Number of unexercised properties that a pass lists, and the length of each. Together they fit on half a screen.
const UNEXERCISED_MAX: usize = 3;
const UNEXERCISED_CHARS_MAX: usize = 240;

/// Number of lines of an excerpt, which is enough for a stack trace.
const EXCERPT_LINES_MAX: usize = 40;

/// The property that says how to catch a planted bug that a run missed.
const PLANTED_BUG: &str = "planted-bug-caught";

/// The measurement that a pass shows, since it is the only one that says how the faults affected clients.
pub(crate) const LONGEST_OUTAGE: &str = "longest-outage";

/// The property that names the server of a built-in client, and the promise that was checked.
pub const SERVER_PROPERTY: &str = "server";

/// How much the closing lines say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Verbosity {
    /// Only the path of the report and the verdict.
    Quiet,
    /// Also the properties that need attention, the first finding, and what to do next.
    #[default]
    Normal,
    /// Also every other property.
    Verbose,
}

/// Returns the closing lines of a run with all its properties. `dir` is the run directory as the user would write it.
/// Every line ends with a newline.
pub fn last_lines(report: &Report, dir: &str) -> String {
    closing_lines(
        report,
        dir,
        Verbosity::Verbose,
        &[("repeat", &recorded_command(report, dir))],
    )
}

/// Like [`last_lines`], with a choice of the verbosity and of the commands to run next, each with its label.
pub fn closing_lines(report: &Report, dir: &str, verbosity: Verbosity, commands: &[(&str, &str)]) -> String {
    // The properties of an interrupted run say little, and there is nothing to repeat or to share.
    let verbosity = match (report.verdict.outcome, verbosity) {
        (RunOutcome::Interrupted, Verbosity::Normal) => Verbosity::Quiet,
        _ => verbosity,
    };
    let directory = dir.trim_end_matches('/');
    let explains = verbosity > Verbosity::Quiet && report.verdict.outcome != RunOutcome::Pass;
    let (summary, log) = match explains {
        true => stored::headline_and_log(report),
        false => (report.verdict.headline.as_str(), ""),
    };
    let mut lines = match verbosity {
        Verbosity::Quiet => Vec::new(),
        Verbosity::Normal => notable_properties(report),
        Verbosity::Verbose => report.properties.iter().map(property_line).collect(),
    };
    let names = crate::node_name_legend(report).filter(|_| verbosity == Verbosity::Normal);
    lines.extend(names.map(|names| format!("  nodes: {names}")));
    if let Some(finding) = report.findings.first().filter(|_| explains) {
        if !stored::is_in_headline(report, finding.sentence.as_str()) {
            lines.push(String::new());
            lines.extend(finding.lines().into_iter().map(String::from));
        }
        lines.extend(
            crate::findings::quorum::lane_lines(finding)
                .iter()
                .map(|lane| format!("  {lane}")),
        );

        lines.extend(finding.is_outage().then(|| finding.context.to_string()));
        let excerpts = finding.excerpts.iter();
        for Excerpt { heading, text } in
            excerpts.filter(|one| verbosity == Verbosity::Verbose || one.heading != Heading::Warnings)
        {
            lines.push(format!("{heading}:"));
            lines.extend(text.lines().take(EXCERPT_LINES_MAX).map(|line| format!("  | {line}")));
            lines.extend(
                left_out(text.lines().count(), EXCERPT_LINES_MAX).map(|more| format!("  {more} in the report")),
            );
        }
    }
    if !log.is_empty() {
        lines.push(String::new());
        lines.extend(log.lines().map(|line| format!("  | {line}")));
    }
    if let Some(list) = report
        .properties
        .iter()
        .find(|one| one.id == crate::FAILURES_PROPERTY && explains)
    {
        lines.extend([String::new(), format!("{}, for `shrink` and `rerun`:", list.title)]);
        lines.extend(list.detail.lines().map(|line| format!("  {line}")));
    }
    if !lines.is_empty() {
        lines.push(String::new());
    }
    lines.extend(explains.then(|| tested_system::needs_line(dir.as_ref())).flatten());
    lines.push(format!("report: {directory}/report.html"));
    if explains {
        if report.files.iter().any(|file| file == REPRODUCE) {
            lines.push(format!("without Tribunal: {directory}/{REPRODUCE}"));
        }
        lines.extend(commands.iter().map(|(label, command)| format!("{label}: {command}")));
        lines.push(archive_command(dir));
    }
    lines.push(format!("{}  {summary}", verdict(report)));
    lines.iter().map(|line| printed(&visible(line)) + "\n").collect()
}

/// Formats a property, with its outcome in a column.
fn property_line(property: &Property) -> String {
    format!("{}: {}", outcome_and_title(property), property.detail)
}

fn outcome_and_title(property: &Property) -> String {
    format!("  {:<13}  {}", property_outcome(property), property.title)
}

/// Returns a line for each property that needs attention, and one that counts the others. Text that is printed further
/// down is not repeated.
fn notable_properties(report: &Report) -> Vec<String> {
    let with = |wanted: &'static [Outcome]| report.properties.iter().filter(|one| wanted.contains(&one.verdict));
    let is_repeated =
        |detail: &str| stored::is_in_headline(report, detail) || stored::repeats_first_finding(report, detail);
    let mut lines: Vec<String> = with(&[Outcome::Fail, Outcome::Unknown, Outcome::Error])
        // Low coverage does not matter once a violation has been found.
        .filter(|property| report.verdict.outcome != RunOutcome::Violation || property.class != PropertyClass::Coverage)
        .map(|property| match is_repeated(&property.detail) {
            true => outcome_and_title(property),
            false => property_line(property),
        })
        .collect();
    let server = report.properties.iter().find(|property| property.id == SERVER_PROPERTY);
    lines.extend(server.map(|server| format!("  server: {}", server.detail)));
    if report.verdict.outcome == RunOutcome::Violation {
        return lines;
    }

    for note in report
        .properties
        .iter()
        .filter(|property| property.id == EXCEPTIONS_PROPERTY)
    {
        lines.push(format!("  {}:", note.title));
        lines.extend(note.detail.lines().map(|line| format!("  | {line}")));
    }
    let mut unexercised: Vec<&Property> = with(&[Outcome::Vacuous]).collect();
    // What was not tested limits the meaning of a pass. After a failure it is only noise.
    if report.verdict.outcome == RunOutcome::Pass {
        unexercised.sort_by_key(|property| property.id != PLANTED_BUG);
        lines.extend(
            unexercised
                .iter()
                .take(UNEXERCISED_MAX)
                .map(|property| match property.id.as_str() {
                    PLANTED_BUG => property_line(property),
                    _ => shorten_line(property_line(property)),
                }),
        );
    }
    let outage = with(&[Outcome::Pass]).find(|property| property.id == LONGEST_OUTAGE);
    let outage = outage.filter(|_| report.verdict.outcome == RunOutcome::Pass && !report.faults.is_empty());
    lines.extend(outage.map(|outage| format!("  {}: {}", outage.title, outage.detail)));
    let of_store = |one: &&Property| {
        matches!(one.class, PropertyClass::Safety | PropertyClass::Liveness) && one.id != LONGEST_OUTAGE
    };
    let holding = match with(&[Outcome::Pass]).filter(of_store).count() {
        0 => None,
        1 => Some("1 property holds".to_owned()),
        count => Some(format!("{count} properties hold")),
    };
    let unexercised = (!unexercised.is_empty()).then(|| format!("{} not exercised", unexercised.len()));
    let unexercised = unexercised.filter(|_| holding.is_some());
    let counts: Vec<String> = holding.into_iter().chain(unexercised).collect();
    if !counts.is_empty() {
        lines.push(format!("  {} (-v lists all)", counts.join(", ")));
    }
    lines
}

/// Shortens a long line after its last complete clause, or else its last complete word.
fn shorten_line(line: String) -> String {
    let Some((limit, _)) = line.char_indices().nth(UNEXERCISED_CHARS_MAX) else {
        return line;
    };
    let kept = &line[..limit];
    let end = kept
        .rfind("; ")
        .or_else(|| kept.rfind(' ').filter(|end| *end > limit / 2));
    format!("{} …", &kept[..end.unwrap_or(limit)])
}

/// Returns the command that repeats the run, or else one that checks the recorded history again.
fn recorded_command(report: &Report, dir: &str) -> String {
    let history = |name: &&String| matches!(name.as_str(), "history.jsonl" | "history.jsonl.gz");
    match (report.commands.first(), report.files.iter().find(history)) {
        (Some(command), _) => command.clone(),
        (None, Some(name)) => format!("tribunal check {}", shell_word(&format!("{dir}/{name}"))),
        (None, None) => "no command was recorded".to_owned(),
    }
}

/// Returns the line with a command that packs the run directory for sharing. Captured packets stay out of it, since
/// nothing removes the secrets from their payloads.
pub fn archive_command(dir: &str) -> String {
    let name = dir.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let archive = match name {
        "" | "." | ".." => "run.tar.gz".to_owned(),
        name => format!("./{name}.tar.gz"),
    };
    format!(
        "bundle: tar czf {} --exclude='*.pcap' -- {}",
        shell_word(&archive),
        shell_word(dir)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_is_truncated_at_word_boundary() {
        assert!(shorten_line("duplicates ".repeat(30)).ends_with(" duplicates …"));
        assert_eq!(shorten_line(format!("short; {}", "long ".repeat(60))), "short …");
    }

    #[test]
    fn archive_is_named_after_run_directory() {
        assert_eq!(
            archive_command("runs/demo/x-7"),
            "bundle: tar czf ./x-7.tar.gz --exclude='*.pcap' -- runs/demo/x-7"
        );
        assert_eq!(
            archive_command("runs/latest/"),
            "bundle: tar czf ./latest.tar.gz --exclude='*.pcap' -- runs/latest/"
        );
        assert_eq!(
            archive_command("."),
            "bundle: tar czf run.tar.gz --exclude='*.pcap' -- ."
        );
    }
}
