//! The texts of the page.

use std::cmp::Reverse;

use minijinja::Value as Page;
use serde::Serialize;
use tribunal_history::report::{FaultSummary, FunctionCounts, RunOutcome};
use tribunal_history::{AnomalyClass, Event, FaultKind, Finding, Outcome, Picture, Property, Report, Sequence};

use crate::svg::{sequence, strip, timeline};
use crate::terminal::REPRODUCE;
use crate::{picture, words};

/// Maximum number of findings with a drawing; further ones only have a sentence.
const FINDINGS_DRAWN_MAX: usize = 20;

/// Maximum number of findings.
const FINDINGS_MAX: usize = 200;

/// Maximum number of faults named at the top of the page.
const FAULTS_NAMED_MAX: usize = 3;

/// Maximum number of rows in a table.
const ROWS_MAX: usize = 400;

/// Maximum length of a text, in characters.
const TEXT_CHARS_MAX: usize = 4_000;

/// The data of the template.
#[derive(Serialize)]
pub struct View {
    title: String,
    /// CSS class of the banner: pass, violation or doubt.
    tone: &'static str,
    outcome: &'static str,
    headline: String,
    chips: Vec<Chip>,
    /// The section that replaces the findings if there are none.
    explained: Option<Explained>,
    findings: Vec<FindingView>,
    findings_more: usize,
    /// The suggested next steps after a failure.
    next: Vec<Next>,
    /// All operations around the first finding, as JSON for the script.
    every_operation: Option<String>,
    strip: strip::Strip,
    properties: Vec<PropertyView>,
    operations: Vec<FunctionView>,
    faults: Vec<FaultView>,
    faults_more: usize,
    not_tried: Vec<&'static str>,
    commands: Vec<String>,
    files: Vec<String>,
    started: Option<String>,
    name: String,
}

/// A suggested next step: files to read, or a command to run in the run's folder.
#[derive(Serialize)]
struct Next {
    what: &'static str,
    links: Vec<Link>,
    command: Option<String>,
}

#[derive(Serialize)]
struct Link {
    text: String,
    /// Made here, from plain characters only.
    address: Page,
}

#[derive(Serialize)]
struct Chip {
    text: String,
    /// The tooltip.
    title: &'static str,
}

#[derive(Serialize)]
struct Explained {
    heading: &'static str,
    /// True if the table of all properties is the explanation.
    everything: bool,
    lines: Vec<PropertyView>,
}

#[derive(Serialize)]
struct FindingView {
    heading: String,
    sentence: String,
    context: String,
    drawing: Option<Page>,
    table: Option<TableView>,
    footnote: String,
}

/// The cluster state at the violation of an invariant.
#[derive(Serialize)]
struct TableView {
    caption: String,
    heads: Vec<&'static str>,
    rows: Vec<RowView>,
}

#[derive(Serialize)]
struct RowView {
    cells: Vec<String>,
    tone: &'static str,
}

#[derive(Clone, Serialize)]
struct PropertyView {
    title: String,
    class: &'static str,
    verdict: &'static str,
    tone: &'static str,
    detail: String,
}

#[derive(Serialize)]
struct FunctionView {
    function: String,
    ok: String,
    fail: String,
    info: String,
    latency: Option<[String; 3]>,
}

#[derive(Serialize)]
struct FaultView {
    name: String,
    group: &'static str,
    from: String,
    to: String,
    effective: bool,
    detail: String,
    ok_meanwhile: String,
}

/// Returns the view of a report.
pub fn view(report: &Report, events: &[Event], ways: &[Option<Sequence>]) -> View {
    let outcome = words::verdict(report);
    let headline = words::clip(&clean(&report.verdict.headline), 160);
    View {
        title: format!(
            "{outcome} · {} · {}",
            clean(&report.run.name),
            clean(&report.run.system)
        ),
        tone: match report.verdict.outcome {
            RunOutcome::Pass if report.run.defect.is_none() => "pass",
            RunOutcome::Violation => "violation",
            RunOutcome::Pass
            | RunOutcome::Inconclusive
            | RunOutcome::InsufficientCoverage
            | RunOutcome::HarnessError
            | RunOutcome::Interrupted => "doubt",
        },
        outcome,
        headline,
        chips: chips(report),
        explained: report.findings.is_empty().then(|| explained(report)),
        findings: report
            .findings
            .iter()
            .take(FINDINGS_MAX)
            .enumerate()
            .map(|(index, one)| finding(index, one, report, ways.get(index).and_then(Option::as_ref)))
            .collect(),
        findings_more: report.findings.len().saturating_sub(FINDINGS_MAX),
        next: next(report),
        every_operation: super::operations::operations(report, events),
        strip: strip::draw(report, events),
        properties: report.properties.iter().take(ROWS_MAX).map(property).collect(),
        operations: report.operations.iter().take(ROWS_MAX).map(function).collect(),
        faults: report.faults.iter().take(ROWS_MAX).map(fault).collect(),
        faults_more: report.faults.len().saturating_sub(ROWS_MAX),
        not_tried: report.not_tried.iter().map(|kind| kind.name()).collect(),
        commands: report.commands.iter().map(|command| clean(command)).collect(),
        files: report.files.iter().take(ROWS_MAX).map(|file| clean(file)).collect(),
        started: report.run.started.as_deref().map(clean),
        name: clean(&report.run.name),
    }
}

/// Returns the next steps after a failure. Their commands are for the run's own folder, wherever it has been moved.
fn next(report: &Report) -> Vec<Next> {
    if report.verdict.outcome != RunOutcome::Violation {
        return Vec::new();
    }
    let has = |name: &str| report.files.iter().any(|file| file == name);
    let program = program(report.commands.first().map_or("", String::as_str));
    let command = |what, arguments| Next {
        what,
        links: Vec::new(),
        command: Some(clean(&format!("{program} {arguments}"))),
    };
    let mut steps = Vec::new();
    if has("simulation.json") {
        steps.push(command("Replay it exactly", "replay -v ."));
        steps.push(command("Make it small", "shrink ."));
        steps.push(command("When did it become inevitable?", "replay --reseed ."));
    } else if has("run.json") {
        const WHAT: &str = "How often does it come back?";
        // For a system described by a file, the option must be given again, with a path relative to the folder in which
        // the run was started.
        let described = report.commands.first().filter(|command| command.contains(" --system "));
        steps.push(match described {
            Some(typed) => Next {
                what: WHAT,
                links: Vec::new(),
                command: Some(clean(typed)),
            },
            None => command(WHAT, "run --from . --repeat 10"),
        });
    }
    let mut links = Vec::new();
    let has_operations = report
        .findings
        .first()
        .is_some_and(|finding| !finding.operations.is_empty());
    if has_operations && has("findings/1/minimal.jsonl") {
        links.push(Link {
            text: "the operations of the finding".to_owned(),
            address: Page::from_safe_string("./findings/1/minimal.jsonl".to_owned()),
        });
    }
    if has(REPRODUCE) {
        links.push(Link {
            text: "how to see it with etcd and etcdctl alone".to_owned(),
            address: Page::from_safe_string(format!("./{REPRODUCE}")),
        });
    }
    if has("panics.txt") {
        links.push(Link {
            text: "the stacks of the panics".to_owned(),
            address: Page::from_safe_string("./panics.txt".to_owned()),
        });
    }
    let mut logs: Vec<u16> = report.files.iter().filter_map(|file| node_of_log(file)).collect();
    logs.sort_unstable();
    links.extend(logs.into_iter().map(|node| Link {
        address: Page::from_safe_string(format!("./nodes/n{node}/log")),
        text: format!("log of n{node}"),
    }));
    if !links.is_empty() {
        steps.push(Next {
            what: "Read",
            links,
            command: None,
        });
    }
    steps
}

/// Returns the number of the node whose log the file is.
fn node_of_log(file: &str) -> Option<u16> {
    file.strip_prefix("nodes/n")?.strip_suffix("/log")?.parse().ok()
}

/// Returns the program of one of Tribunal's commands. A relative path is replaced by `tribunal`, since the commands of
/// a page are for the run's own folder.
fn program(command: &str) -> &str {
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

fn chips(report: &Report) -> Vec<Chip> {
    let run = &report.run;
    let mut chips = Vec::new();
    let mut add = |title, text: String| {
        chips.push(Chip {
            text: words::clip(&clean(&text), 120),
            title,
        });
    };
    let some = |number: usize, thing| (number > 0).then(|| words::plural(number as u64, thing));
    let length = (run.duration_ns > 0).then(|| words::duration(run.duration_ns));
    add(
        "system under test",
        joined([Some(run.system.clone()), some(run.nodes, "node"), None]),
    );
    add(
        "workload",
        joined([Some(run.workload.clone()), some(run.clients, "client"), length]),
    );
    let (title, text) = faults(report);
    add(title, text);
    if let Some(seed) = run.seed {
        add("everything random comes from it", format!("seed {seed}"));
    }
    let total = report.operations.iter().map(FunctionCounts::total).sum();
    add("operations recorded", words::plural(total, "operation"));
    let judged = report
        .properties
        .iter()
        .filter(|property| matches!(property.verdict, Outcome::Pass | Outcome::Fail))
        .count();
    if !report.properties.is_empty() {
        add(
            "how many properties could be decided",
            format!("{judged} of {} properties decided", report.properties.len()),
        );
    }
    if report.findings.len() > 1 {
        add(
            "violations found",
            words::plural(report.findings.len() as u64, "finding"),
        );
    }
    if let Some(defect) = &run.defect {
        add(
            "a bug that was put there to be found",
            format!("planted defect {defect}"),
        );
    }
    if let Some(disk) = &run.disk {
        add("which image of the disks was judged", format!("disk {disk}"));
    }
    chips
}

/// Describes the faults at the top of the page: after a violation, the last ones before it.
fn faults(report: &Report) -> (&'static str, String) {
    let all = words::plural(report.faults.len() as u64, "fault");
    let violation = report.findings.iter().map(|finding| finding.time_ns).min();
    let Some(seen_ns) = violation.filter(|_| report.faults.len() > FAULTS_NAMED_MAX) else {
        let kinds: Vec<&str> = FaultKind::ALL
            .into_iter()
            .chain([FaultKind::Recorded])
            .filter(|kind| report.faults.iter().any(|fault| fault.kind == *kind))
            .map(FaultKind::name)
            .collect();
        let text = match kinds.as_slice() {
            [] => "no faults".to_owned(),
            kinds => format!("{all}: {}", kinds.join(", ")),
        };
        return ("faults of this run", text);
    };
    let mut before: Vec<&FaultSummary> = report
        .faults
        .iter()
        .filter(|fault| fault.effective && fault.start_ns <= seen_ns)
        .collect();
    // Those that were active at the violation come first, then those that ended last.
    before.sort_by_key(|fault| Reverse((fault.stop_ns.unwrap_or(u64::MAX).min(seen_ns), fault.start_ns)));
    let named: Vec<String> = before
        .iter()
        .take(FAULTS_NAMED_MAX)
        .map(|fault| words::fault(fault))
        .collect();
    let text = match named.as_slice() {
        [] => format!("before any of {all}"),
        named => format!("after {}; {all} in all", named.join(", ")),
    };
    ("the last faults before the first violation", text)
}

fn joined(parts: [Option<String>; 3]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

/// Returns the explanation of a run without findings: the properties that were checked, or those that prevent a pass.
fn explained(report: &Report) -> Explained {
    let heading = match report.verdict.outcome {
        RunOutcome::Pass => "What was shown",
        RunOutcome::Violation => "What went wrong",
        _ => "Why this is no pass",
    };
    let doubtful = |property: &&Property| !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous);
    let lines: Vec<PropertyView> = report.properties.iter().filter(doubtful).map(property).collect();
    Explained {
        heading,
        everything: report.verdict.outcome == RunOutcome::Pass && lines.is_empty(),
        lines,
    }
}

fn finding(index: usize, finding: &Finding, report: &Report, way: Option<&Sequence>) -> FindingView {
    let n = index + 1;
    let on = finding
        .key
        .as_ref()
        .map_or_else(String::new, |key| format!(" on {}", words::clip(key, 60)));
    FindingView {
        heading: clean(&format!("{n} · {}{on}", finding.class.title())),
        sentence: clean(&finding.sentence),
        // With a drawing of the trace, no further description is needed.
        context: match way {
            Some(_) => String::new(),
            None => clean(&[finding.context.as_str(), &answered(finding, report)].join(" ")),
        },
        drawing: (index < FINDINGS_DRAWN_MAX && (way.is_some() || !finding.operations.is_empty())).then(|| {
            let name = format!("finding-{n}");
            Page::from_safe_string(match way {
                Some(way) => sequence::inline(&name, way),
                None => timeline::inline(&name, finding, &report.faults, &report.leaders),
            })
        }),
        table: finding.picture.as_ref().map(table),
        footnote: match way {
            Some(_) => "Steps have an order and no times. Green: who leads.".to_owned(),
            None => footnote(finding),
        },
    }
}

/// Names the leader of the term in the response that cannot be linearized, even if another node led by then.
fn answered(finding: &Finding, report: &Report) -> String {
    let blocked = finding
        .blocked
        .iter()
        .find_map(|blocked| finding.operations.get(blocked.operation));
    let Some((one, term)) = blocked.and_then(|one| Some((one, one.term?))) else {
        return String::new();
    };
    let leader = report.leaders.iter().find(|span| span.term == term.0);
    let leader = leader.map_or_else(
        || "of which no leader was seen".to_owned(),
        |span| format!("led by {}", span.node),
    );
    format!(
        "The answer of {} to client {} is of term {term}, {leader}.",
        one.node, one.process
    )
}

fn table(drawn: &Picture) -> TableView {
    let rows = drawn.members.iter().take(picture::MEMBERS_MAX).map(|member| RowView {
        cells: picture::row(member).iter().map(|cell| clean(cell)).collect(),
        tone: picture::tone(member.holds),
    });
    TableView {
        caption: clean(&picture::caption(drawn)),
        heads: picture::HEADS.to_vec(),
        rows: rows.collect(),
    }
}

fn footnote(finding: &Finding) -> String {
    if finding.operations.is_empty() {
        let how = match finding.class {
            AnomalyClass::BrokenPromise => ", at the step that broke it",
            AnomalyClass::MembersDiffer => ", when the members were compared",
            _ => "",
        };
        return format!("Seen at {}{how}.", words::moment(finding.time_ns));
    }
    let on = finding
        .key
        .as_ref()
        .map_or_else(String::new, |key| format!(" on {}", words::clip(key, 60)));
    let minimised = &finding.minimised;
    let proved = if minimised.proved_again {
        "; proved again by another search"
    } else {
        "; not proved again by another search"
    };
    let dashed = if finding
        .operations
        .iter()
        .any(|operation| operation.ending == tribunal_history::Ending::Info)
    {
        " Dashed: nobody knows whether it took effect."
    } else {
        ""
    };
    let order = match finding.longest_legal.as_slice() {
        [] => "",
        _ => " Numbers: the longest legal order. ✗: fits nowhere after it.",
    };
    clean(&format!(
        "Smallest explanation: {} of {}{on}{proved}.{order}{dashed}",
        words::grouped(minimised.to as u64),
        words::plural(minimised.from as u64, "operation"),
    ))
}

fn property(property: &Property) -> PropertyView {
    PropertyView {
        title: clean(&property.title),
        class: words::property_class(property.class),
        verdict: words::outcome(property.verdict),
        tone: match property.verdict {
            Outcome::Pass => "good",
            Outcome::Fail => "bad",
            Outcome::Unknown | Outcome::Error => "unsure",
            Outcome::Vacuous => "none",
        },
        detail: clean(&property.detail),
    }
}

fn function(counts: &FunctionCounts) -> FunctionView {
    FunctionView {
        function: clean(&counts.function),
        ok: words::grouped(counts.ok),
        fail: words::grouped(counts.fail),
        info: words::grouped(counts.info),
        latency: counts
            .latency_us
            .map(|latency| latency.map(|us| words::duration(us.saturating_mul(1_000)))),
    }
}

fn fault(fault: &FaultSummary) -> FaultView {
    FaultView {
        name: words::fault(fault),
        group: fault.kind.group(),
        from: words::moment(fault.start_ns),
        to: fault.stop_ns.map_or("end of the run".to_owned(), words::moment),
        effective: fault.effective,
        detail: clean(&fault.detail),
        ok_meanwhile: words::grouped(fault.ok_meanwhile),
    }
}

/// Limits the length of a text from outside, and makes hidden characters visible. The template escapes it.
fn clean(text: &str) -> String {
    words::visible(&words::clip(text, TEXT_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_a_page_call_the_tool_as_it_was_called() {
        let called = |command| program(command);
        assert_eq!(called("cargo run --release -- run --seed 1"), "cargo run --release --");
        assert_eq!(called("/opt/tribunal run --seed 1"), "/opt/tribunal");
        assert_eq!(called("'/my tools/tribunal' run"), "'/my tools/tribunal'");
        assert_eq!(called("target/debug/tribunal run"), "tribunal");
        assert_eq!(called(""), "tribunal");
    }
}
