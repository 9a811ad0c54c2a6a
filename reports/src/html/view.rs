//! The texts of the page.

use std::cmp::Reverse;

use minijinja::{Value as Page, context};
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

/// Returns the data of the template for a report.
pub fn view(report: &Report, events: &[Event], traces: &[Option<Sequence>]) -> Page {
    let outcome = words::verdict(report);
    let findings = report.findings.iter().take(FINDINGS_MAX).enumerate();
    let findings = findings.map(|(index, one)| finding(index, one, report, traces.get(index).and_then(Option::as_ref)));
    context! {
        title => format!("{outcome} · {} · {}", clean(&report.run.name), clean(&report.run.system)),
        tone => match report.verdict.outcome {
            RunOutcome::Pass if report.run.defect.is_none() => "pass",
            RunOutcome::Violation => "violation",
            _ => "doubt",
        },
        outcome,
        headline => words::clip(&clean(&report.verdict.headline), 160),
        chips => chips(report),
        explained => report.findings.is_empty().then(|| explained(report)),
        findings => Page::from_iter(findings),
        findings_more => report.findings.len().saturating_sub(FINDINGS_MAX),
        next => next(report),
        every_operation => super::operations::operations(report, events),
        strip => strip::draw(report, events),
        properties => Page::from_iter(report.properties.iter().take(ROWS_MAX).map(property)),
        operations => Page::from_iter(report.operations.iter().take(ROWS_MAX).map(function)),
        faults => Page::from_iter(report.faults.iter().take(ROWS_MAX).map(fault)),
        faults_more => report.faults.len().saturating_sub(ROWS_MAX),
        not_tried => Page::from_iter(report.not_tried.iter().map(|kind| kind.name())),
        commands => Page::from_iter(report.commands.iter().map(|command| clean(command))),
        files => Page::from_iter(report.files.iter().take(ROWS_MAX).map(|file| clean(file))),
        started => report.run.started.as_deref().map(clean),
        name => clean(&report.run.name),
    }
}

/// Returns the next steps after a failure. Their commands are for the run's own folder, wherever it has been moved.
fn next(report: &Report) -> Vec<Page> {
    if report.verdict.outcome != RunOutcome::Violation {
        return Vec::new();
    }
    let has = |name: &str| report.files.iter().any(|file| file == name);
    let program = program(report.commands.first().map_or("", String::as_str));
    let step = |what: &str, command: &str| context! { what, links => Vec::<Page>::new(), command => clean(command) };
    let command = |what, arguments| step(what, &format!("{program} {arguments}"));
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
            Some(typed) => step(WHAT, typed),
            None => command(WHAT, "run --from . --repeat 10"),
        });
    }
    // The names of the files are made here, from plain characters only.
    let link = |text: &str, file: &str| context! { text, address => Page::from_safe_string(format!("./{file}")) };
    let mut links = Vec::new();
    let has_operations = report
        .findings
        .first()
        .is_some_and(|finding| !finding.operations.is_empty());
    if has_operations && has("findings/1/minimal.jsonl") {
        links.push(link("the operations of the finding", "findings/1/minimal.jsonl"));
    }
    if has(REPRODUCE) {
        links.push(link("how to see it with etcd and etcdctl alone", REPRODUCE));
    }
    if has("panics.txt") {
        links.push(link("the stacks of the panics", "panics.txt"));
    }
    let mut logs: Vec<u16> = report.files.iter().filter_map(|file| node_of_log(file)).collect();
    logs.sort_unstable();
    for node in logs {
        links.push(link(&format!("log of n{node}"), &format!("nodes/n{node}/log")));
    }
    if !links.is_empty() {
        steps.push(context! { what => "Read", links, command => () });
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

fn chips(report: &Report) -> Vec<Page> {
    let run = &report.run;
    let mut chips = Vec::new();
    let mut add = |title: &str, text: String| chips.push(context! { title, text => words::clip(&clean(&text), 120) });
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
fn explained(report: &Report) -> Page {
    let heading = match report.verdict.outcome {
        RunOutcome::Pass => "What was shown",
        RunOutcome::Violation => "What went wrong",
        _ => "Why this is no pass",
    };
    let doubtful = |property: &&Property| !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous);
    let lines: Vec<Page> = report.properties.iter().filter(doubtful).map(property).collect();
    context! {
        heading,
        everything => report.verdict.outcome == RunOutcome::Pass && lines.is_empty(),
        lines,
    }
}

fn finding(index: usize, finding: &Finding, report: &Report, trace: Option<&Sequence>) -> Page {
    let n = index + 1;
    let is_drawn = index < FINDINGS_DRAWN_MAX && (trace.is_some() || !finding.operations.is_empty());
    let name = format!("finding-{n}");
    let drawing = is_drawn.then(|| match trace {
        Some(trace) => sequence::inline(&name, trace),
        None => timeline::inline(&name, finding, &report.faults, &report.leaders),
    });
    context! {
        heading => clean(&format!("{n} · {}{}", finding.class.title(), on_key(finding))),
        sentence => clean(&finding.sentence),
        // With a drawing of the trace, no further description is needed.
        context => trace.is_none().then(|| clean(&format!("{} {}", finding.context, answered(finding, report)))),
        drawing => drawing.map(Page::from_safe_string),
        table => finding.picture.as_ref().map(table),
        footnote => match trace {
            Some(_) => "Steps have an order and no times. Green: the leader.".to_owned(),
            None => footnote(finding),
        },
    }
}

fn on_key(finding: &Finding) -> String {
    let key = finding.key.as_ref();
    key.map_or_else(String::new, |key| format!(" on {}", words::clip(key, 60)))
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

fn table(drawn: &Picture) -> Page {
    let rows = drawn.members.iter().take(picture::MEMBERS_MAX).map(|member| {
        context! {
            cells => picture::row(member).map(|cell| clean(&cell)),
            tone => picture::tone(member.holds),
        }
    });
    context! {
        caption => clean(&picture::caption(drawn)),
        heads => picture::HEADS.to_vec(),
        rows => Page::from_iter(rows),
    }
}

fn footnote(finding: &Finding) -> String {
    // A user's check names its operations itself, so there was no search to describe.
    if finding.minimised.from == 0 && !finding.operations.is_empty() {
        return format!("Seen at {}.", words::moment(finding.time_ns));
    }
    if finding.operations.is_empty() {
        let how = match finding.class {
            AnomalyClass::BrokenPromise => ", at the step that broke it",
            AnomalyClass::MembersDiffer => ", when the members were compared",
            _ => "",
        };
        return format!("Seen at {}{how}.", words::moment(finding.time_ns));
    }
    let on = on_key(finding);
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

fn property(property: &Property) -> Page {
    context! {
        title => clean(&property.title),
        class => words::property_class(property.class),
        verdict => words::outcome(property.verdict),
        tone => match property.verdict {
            Outcome::Pass => "good",
            Outcome::Fail => "bad",
            Outcome::Unknown | Outcome::Error => "unsure",
            Outcome::Vacuous => "none",
        },
        detail => clean(&property.detail),
    }
}

fn function(counts: &FunctionCounts) -> Page {
    context! {
        function => clean(&counts.function),
        ok => words::grouped(counts.ok),
        fail => words::grouped(counts.fail),
        info => words::grouped(counts.info),
        latency => counts
            .latency_us
            .map(|latency| latency.map(|us| words::duration(us.saturating_mul(1_000)))),
    }
}

fn fault(fault: &FaultSummary) -> Page {
    context! {
        name => words::fault(fault),
        group => fault.kind.group(),
        from => words::moment(fault.start_ns),
        to => fault.stop_ns.map_or("end of the run".to_owned(), words::moment),
        effective => fault.effective,
        detail => clean(&fault.detail),
        ok_meanwhile => words::grouped(fault.ok_meanwhile),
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
