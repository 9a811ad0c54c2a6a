//! A run in Markdown (`summary.md`), for the step summary of a CI service or an issue tracker.
//!
//! It is shorter than [`SUMMARY_BYTES_MAX`], with the most important parts first: blocks that do not fit are left out,
//! with a note. Text from a system under test is escaped, so that it can neither add markup nor mention users.

use std::fmt::Write as _;

use tribunal_history::finding::Excerpt;
use tribunal_history::report::{FunctionCounts, RunOutcome, RunSummary};
use tribunal_history::{Finding, Manifest, NodeId, Outcome, Property, PropertyClass, Report};

use crate::findings::quorum;
use crate::tested_system::TestedSystem;
use crate::text::{fenced, markdown as escape, printed};
use crate::{NODE_SETUP_PROPERTY, VERSION_PROPERTY, cluster_state, stored, words};

/// Size limit of a summary. GitHub shows step summaries up to 1 MiB, and people still read 64 kB.
pub const SUMMARY_BYTES_MAX: usize = 64_000;

/// Maximum number of rows in a table.
const ROWS_MAX: usize = 50;

/// Maximum number of findings.
const FINDINGS_MAX: usize = 10;

/// Maximum length of a text, in characters.
const TEXT_CHARS_MAX: usize = 2_000;

/// A part of a summary. One without a body is left out.
struct Section {
    heading: String,
    body: String,
}

impl Section {
    fn new(heading: &str, body: String) -> Self {
        let heading = heading.to_owned();
        Self { heading, body }
    }

    fn open(&self) -> String {
        match self.body.as_str() {
            "" => String::new(),
            body => format!("### {}\n\n{body}", self.heading),
        }
    }

    fn folded(&self) -> String {
        match self.body.as_str() {
            "" => String::new(),
            body => format!("<details><summary>{}</summary>\n\n{body}\n</details>\n", self.heading),
        }
    }
}

/// Returns the run in Markdown.
pub fn summary(report: &Report) -> String {
    with_manifest(report, None, None)
}

/// Like [`summary`], with the versions and settings of the run. That of a failure is a bug report.
pub(crate) fn with_manifest(report: &Report, manifest: Option<&Manifest>, system: Option<&TestedSystem>) -> String {
    let mut blocks = vec![heading(report), format_run_summary(&report.run, report)];
    let tables = [
        Section::new("Properties", properties_table(&report.properties)),
        Section::new("Operations", operations_table(&report.operations)),
        Section::new("Faults", faults_table(report)),
    ];
    if report.verdict.outcome == RunOutcome::Violation {
        // The other commands need the run directory, which the reader of a bug report does not have.
        let command = stored::Commands::of(report).self_contained();
        blocks.push(format_promises(report));
        let list = report.properties.iter().find(|one| one.id == crate::FAILURES_PROPERTY);
        blocks.extend(list.map(|list| Section::new(&list.title, fenced("text", &printed(&list.detail))).open()));
        blocks.extend(manifest.map(|manifest| format_versions_and_settings(report, manifest)));
        blocks.push(format_commands(command.cloned().as_slice()));
        let flag = manifest.and_then(|manifest| manifest.config.get("system"));
        blocks.extend(system.map(|system| system.to_markdown(flag.map_or("", String::as_str))));
        blocks.extend(format_findings(&report.findings));
        blocks.extend(tables.iter().rev().map(Section::folded));
    } else {
        blocks.extend(format_findings(&report.findings));
        blocks.extend(tables.iter().map(Section::open));
        blocks.push(format_commands(&report.commands));
    }
    join_blocks_within_limit(blocks.into_iter().filter(|block| !block.is_empty()), "report.html")
}

/// Joins the blocks that fit, and adds a note that the rest is in the file `page`.
pub(crate) fn join_blocks_within_limit(blocks: impl Iterator<Item = String>, page: &str) -> String {
    let left_out_note = format!("*This summary is truncated; see {page} for the rest.*\n");
    let mut text = String::new();
    let mut left_out = false;
    for block in blocks {
        if text.len() + block.len() + 1 + left_out_note.len() >= SUMMARY_BYTES_MAX {
            left_out = true;
            continue;
        }
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&block);
    }
    if left_out {
        text.push('\n');
        text.push_str(&left_out_note);
    }
    text
}

fn heading(report: &Report) -> String {
    let sign = match report.verdict.outcome {
        RunOutcome::Pass if report.run.defect.is_none() => "✅",
        RunOutcome::Violation => "❌",
        _ => "⚠️",
    };
    format!(
        "## {sign} {}: {}\n",
        words::verdict(report),
        escape(&report.verdict.headline)
    )
}

fn format_run_summary(run: &RunSummary, report: &Report) -> String {
    let nodes = match run.nodes {
        0 => String::new(),
        nodes => format!(", {}", words::plural(nodes as u64, "node")),
    };
    let mut parts = vec![format!("{}{nodes}", escape(&run.system))];
    parts.push(match run.clients {
        0 => format!("workload {}", escape(&run.workload)),
        clients => format!("workload {}, concurrency {clients}", escape(&run.workload)),
    });
    parts.extend((run.duration_ns > 0).then(|| words::duration(run.duration_ns)));

    // A task without clients, such as an exploration, has no operations to count.
    if run.clients > 0 || !report.operations.is_empty() {
        let succeeded = report.operations.iter().map(|counts| counts.ok).sum();
        parts.push(words::plural(succeeded, "successful operation"));
    }
    parts.extend(run.seed.map(|seed| format!("seed {seed}")));
    parts.extend(
        run.defect
            .as_ref()
            .map(|defect| format!("planted defect {}", escape(defect))),
    );
    parts.extend(crate::node_name_legend(report).map(|names| escape(names).to_string()));
    parts.extend(stored::disk_without_advice(run).map(|disk| format!("disk {}", escape(disk))));
    parts.join(" · ") + "\n"
}

fn format_promises(report: &Report) -> String {
    let violated = report.properties.iter().filter(|one| {
        one.verdict == Outcome::Fail && matches!(one.class, PropertyClass::Safety | PropertyClass::Liveness)
    });
    markdown_table(
        "| Promised | Observed |\n|---|---|\n",
        &Vec::from_iter(violated),
        |one| [escape(&one.title), escape(&one.detail)],
    )
}

fn format_versions_and_settings(report: &Report, manifest: &Manifest) -> String {
    let logged = report
        .properties
        .iter()
        .find(|property| property.id == VERSION_PROPERTY);
    let settings = Vec::from_iter(manifest.config.iter().map(|(flag, value)| format!("{flag}={value}")));
    let facts = [
        ("System", Some(manifest.system_version.clone())),
        ("Version in its log", logged.map(|note| note.detail.clone())),
        (
            "Tested with",
            Some(format!("Tribunal {} on {}", manifest.tribunal_version, manifest.host)),
        ),
        ("Settings", Some(settings.join(" "))),
    ];
    let lines = facts
        .into_iter()
        .filter_map(|(name, text)| Some(format!("- {name}: {}\n", escape(&text?))));
    let setup = report
        .properties
        .iter()
        .find(|property| property.id == NODE_SETUP_PROPERTY);
    let lines = lines.chain(setup.map(|note| {
        format!(
            "\n{}:\n\n{}",
            escape(&note.title),
            fenced("text", &printed(&note.detail))
        )
    }));
    lines.fold("### Versions and settings\n\n".to_owned(), |text, line| text + &line)
}

/// Shows the first finding of each kind with its evidence, and folds the others.
fn format_findings(findings: &[Finding]) -> Vec<String> {
    let shown = findings.iter().take(FINDINGS_MAX).enumerate().map(|(index, finding)| {
        let section = format_finding(index, finding);
        let is_similar = |other: &Finding| other.property == finding.property && other.class == finding.class;
        if findings[..index].iter().any(is_similar) {
            section.folded()
        } else {
            section.open()
        }
    });
    let more = words::left_out(findings.len(), FINDINGS_MAX).map(|more| format!("{more} in report.html\n"));
    shown.chain(more).collect()
}

fn format_finding(index: usize, finding: &Finding) -> Section {
    let mut heading = format!("{}. {}", index + 1, capitalised(crate::outage::title(finding)));
    heading.extend(finding.key.as_ref().map(|key| format!(" on {}", escape(key))));
    Section::new(&heading, format_evidence(finding))
}

fn format_evidence(finding: &Finding) -> String {
    let mut text = format!("{}\n", escape(finding.full_sentence().as_str()));
    if !finding.context.is_empty() {
        let _ = write!(text, "\n{}\n", escape(finding.context.as_str()));
    }
    for Excerpt { heading, text: lines } in &finding.excerpts {
        let _ = write!(
            text,
            "\n{}:\n\n{}",
            escape(&heading.to_string()),
            fenced("text", &printed(lines))
        );
    }
    let lanes = quorum::lane_lines(finding);
    if !lanes.is_empty() {
        let _ = write!(text, "\n{}:\n\n{}", quorum::HEADING, fenced("text", &lanes.join("\n")));
    }
    if let Some(drawn) = cluster_state::table_of(finding) {
        let _ = write!(
            text,
            "\n{}\n\n| {} |\n|",
            escape(&cluster_state::caption(drawn)),
            cluster_state::HEADS.join(" | ")
        );
        text.push_str(&"---|".repeat(cluster_state::HEADS.len()));
        text.push('\n');
        for member in drawn.members.iter().take(cluster_state::MEMBERS_MAX) {
            let cells = cluster_state::member_row(member).map(|cell| escape(&cell).to_string());
            let _ = writeln!(text, "| {} |", cells.join(" | "));
        }
    }
    if finding.operations.is_empty() {
        return text;
    }
    text.push_str("\n| | operation | client | node | from | to | |\n|---|---|---|---|---|---|---|\n");
    for (operation, drawn) in finding.operations.iter().enumerate().take(ROWS_MAX) {
        let order = finding
            .longest_legal
            .iter()
            .position(|step| step.operation == operation);
        let blocked = finding.blocked.iter().find(|blocked| blocked.operation == operation);
        let (sign, remark) = match (order, blocked) {
            (_, Some(blocked)) => ("✗".to_owned(), escape(blocked.why.as_str())),
            (Some(order), None) => (
                (order + 1).to_string(),
                format!("then {}", escape(&finding.longest_legal[order].state.to_string())),
            ),
            (None, None) => (String::new(), words::ending(drawn.ending).to_owned()),
        };
        let to = drawn.completed_ns.map_or("no response".to_owned(), words::moment);
        let _ = writeln!(
            text,
            "| {sign} | {} | {} | {} | {} | {to} | {remark} |",
            escape(&drawn.label),
            drawn.process,
            Some(drawn.node)
                .filter(|node| *node != NodeId::UNKNOWN)
                .map_or_else(String::new, |node| node.to_string()),
            words::moment(drawn.invoked_ns),
        );
    }
    append_omitted_rows_note(&mut text, finding.operations.len(), ROWS_MAX);
    text
}

/// Returns a table after its head; nothing if it has no rows.
fn markdown_table<T, const N: usize>(head: &str, rows: &[T], cells: impl Fn(&T) -> [String; N]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut text = head.to_owned();
    for row in rows.iter().take(ROWS_MAX) {
        let _ = writeln!(text, "| {} |", cells(row).join(" | "));
    }
    append_omitted_rows_note(&mut text, rows.len(), ROWS_MAX);
    text
}

fn properties_table(properties: &[Property]) -> String {
    let head = "| property | verdict | details |\n|---|---|---|\n";
    markdown_table(head, properties, |property| {
        let verdict = words::property_outcome(property);
        let verdict = match property.verdict {
            Outcome::Pass
                if property.class == PropertyClass::Harness || property.id == crate::terminal::LONGEST_OUTAGE =>
            {
                "note".to_owned()
            }
            Outcome::Pass | Outcome::Vacuous => verdict.to_owned(),
            Outcome::Fail | Outcome::Unknown | Outcome::Error => format!("**{verdict}**"),
        };
        [escape(&property.title), verdict, escape(&property.detail)]
    })
}

fn operations_table(counts: &[FunctionCounts]) -> String {
    let head = "| function | ok | failed | indeterminate | p50 | p99 | max |\n\
                |---|--:|--:|--:|--:|--:|--:|\n";
    markdown_table(head, counts, |one| {
        let latency = match one.latency_us {
            Some(latency) => latency.map(|us| words::duration(us.saturating_mul(1_000))).join(" | "),
            None => "– | – | –".to_owned(),
        };
        let [ok, fail, info] = [one.ok, one.fail, one.info].map(words::grouped);
        [escape(&one.function), ok, fail, info, latency]
    })
}

fn faults_table(report: &Report) -> String {
    let head = "| fault | from | to | effect | successful operations |\n|---|---|---|---|--:|\n";
    let mut text = markdown_table(head, &report.faults, |fault| {
        let proved = if fault.effective {
            "verified"
        } else {
            "**not verified**"
        };
        [
            escape(&words::fault(fault)),
            words::moment(fault.start_ns),
            fault.stop_ns.map_or("end of the run".to_owned(), words::moment),
            format!("{proved}: {}", escape(&fault.detail)),
            words::grouped(fault.ok_meanwhile),
        ]
    });
    if !report.not_tried.is_empty() {
        let kinds: Vec<&str> = report.not_tried.iter().map(|kind| kind.name()).collect();
        let separator = if text.is_empty() { "" } else { "\n" };
        let _ = writeln!(text, "{separator}These faults were not tried: {}.", kinds.join(", "));
    }
    text
}

fn format_commands(commands: &[String]) -> String {
    if commands.is_empty() {
        return String::new();
    }
    let text: Vec<String> = commands
        .iter()
        .map(|command| words::clip(&words::visible(command), TEXT_CHARS_MAX))
        .collect();
    format!("### Run it again\n\n{}", fenced("sh", &text.join("\n")))
}

/// Notes the number of rows that a table leaves out.
pub(crate) fn append_omitted_rows_note(text: &mut String, rows: usize, shown: usize) {
    if let Some(more) = words::left_out(rows, shown) {
        let _ = writeln!(text, "\n{more}");
    }
}

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => first.to_uppercase().chain(chars).collect(),
        None => String::new(),
    }
}
