//! The texts of the page.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use minijinja::{Value as TemplateValue, context};
use tribunal_history::log::{STAMPED_SUFFIX, node_of};
use tribunal_history::report::{FaultSummary, FunctionCounts, RunOutcome};
use tribunal_history::{Outcome, Property, PropertyClass, Report};

use super::context::{FindingContext, RunData};
use super::log_text::ShortLine;
use super::timeline::EncodedTimeline;
use crate::stored;
use crate::terminal::REPRODUCE;
use crate::words;

/// Maximum number of faults named at the top of the page.
const FAULTS_NAMED_MAX: usize = 3;

/// Maximum number of log lines under a finding.
const LINES_LISTED_MAX: usize = 5;

/// Maximum number of rows in a table.
const ROWS_MAX: usize = 400;

/// Maximum length of a text, in characters.
const TEXT_CHARS_MAX: usize = 4_000;

/// Ids of properties that only measure something, whatever their class.
const MEASUREMENTS: [&str; 3] = ["sensitivity", "network", "longest-outage"];

/// Returns the data of the template.
pub(crate) fn page_view(run: &RunData<'_>, timeline: Option<EncodedTimeline>) -> TemplateValue {
    let report = run.report;
    let outcome = words::verdict(report);
    let findings = run.findings.iter().enumerate();
    let is_doubtful = |property: &&Property| !matches!(property.verdict, Outcome::Pass | Outcome::Vacuous);
    let doubts = report.properties.iter().filter(is_doubtful).take(ROWS_MAX);
    context! {
        title => format!("{outcome} · {} · {}", sanitize_text(&report.run.name), sanitize_text(&report.run.system)),
        tone => match report.verdict.outcome {
            RunOutcome::Pass if report.run.defect.is_some() => "doubt",
            outcome => outcome_css_class(outcome),
        },
        outcome,
        // The headline of a pass ends with what was not tested, which must stay visible.
        headline => words::clip(
            &sanitize_text(&report.verdict.headline),
            if report.verdict.outcome == RunOutcome::Pass { 600 } else { 160 },
        ),
        facts => banner_facts(run),
        sensitivity => sensitivity_summary(report),
        up => run.way_back.clone(),
        doubts_heading => match report.verdict.outcome {
            RunOutcome::Pass => "Warnings",
            RunOutcome::Violation => "What went wrong",
            _ => "Why this run did not pass",
        },
        doubts => TemplateValue::from_iter(doubts.map(property_view)),
        findings => TemplateValue::from_iter(findings.map(|(index, one)| finding_view(run, index + 1, one))),
        findings_more => omitted_note(report.findings.len(), run.findings.len(), "finding"),
        timeline => timeline.map(|encoded| context! {
            notes => timeline_omission_notes(run, encoded.operations),
            has_logs => !run.logs.lines.is_empty(),
            data => TemplateValue::from_safe_string(encoded.data),
            details => TemplateValue::from_safe_string(encoded.details),
        }),
        checks => property_group_views(report),
        // The timeline of a crash test that found nothing is only that of one short recording.
        opens_on_checks => report.findings.is_empty() && report.properties.iter().any(|one| one.id == "crash-recovery"),
        operations => TemplateValue::from_iter(report.operations.iter().take(ROWS_MAX).map(function_counts_view)),
        faults => TemplateValue::from_iter(report.faults.iter().take(ROWS_MAX).map(|one| fault_view(one, report))),
        faults_more => omitted_note(report.faults.len(), ROWS_MAX, "fault"),
        not_tried => TemplateValue::from_iter(report.not_tried.iter().map(|kind| kind.name())),
        commands => super::commands::commands_by_directory(report),
        files => files_by_directory(report),
        started => run.origin.as_deref().or(report.run.started.as_deref()).map(sanitize_text),
        name => sanitize_text(&report.run.name),
    }
}

/// Returns the CSS class of a verdict.
pub(crate) fn outcome_css_class(outcome: RunOutcome) -> &'static str {
    match outcome {
        RunOutcome::Pass => "pass",
        RunOutcome::Violation => "violation",
        _ => "doubt",
    }
}

/// Returns how many injected errors the checker detected. A pass means little without that, so it is in the banner.
fn sensitivity_summary(report: &Report) -> Option<String> {
    let property = report.properties.iter().find(|property| property.id == "sensitivity")?;
    (report.verdict.outcome == RunOutcome::Pass).then(|| sanitize_text(&property.detail))
}

/// Returns a sentence about the items that are not on the page, if there are any.
fn omitted_note(all: usize, shown: usize, thing: &str) -> Option<String> {
    let more = all.checked_sub(shown).filter(|more| *more > 0)?;
    let count = words::plural(more as u64, &format!("more {thing}"));
    Some(format!("report.json has {count}."))
}

/// Returns the facts in the banner.
fn banner_facts(run: &RunData<'_>) -> Vec<TemplateValue> {
    let report = run.report;
    let summary = &run.report.run;
    let some = |number: usize, thing| (number > 0).then(|| words::plural(number as u64, thing));
    let joined = |parts: &[Option<String>]| Some(parts.iter().flatten().cloned().collect::<Vec<_>>().join(" · "));
    // A client gets a new number after an indeterminate operation, and the final reads have clients of their own.
    let clients = match BTreeSet::from_iter(run.operations.iter().map(|one| one.process)).len() {
        0 => some(summary.clients, "client"),
        all if (1..all).contains(&summary.clients) => {
            some(all, "client").map(|all| format!("{all}, concurrency {}", summary.clients))
        }
        all => some(all, "client"),
    };
    let operations = operation_count(report);
    let count = |of: fn(&FunctionCounts) -> u64| report.operations.iter().map(of).sum::<u64>();
    let outcomes = [
        (count(|counts| counts.ok), "succeeded"),
        (count(|counts| counts.fail), "failed"),
        (count(|counts| counts.info), "indeterminate"),
    ];
    let outcomes = outcomes.map(|(count, outcome)| (count > 0).then(|| format!("{} {outcome}", words::grouped(count))));
    let defect = match stored::Commands::of(report).has_lie() {
        true => "Falsified responses (--lie)",
        false => "Planted defect",
    };
    let workload = [
        Some(summary.workload.clone()),
        clients,
        (summary.duration_ns > 0 && operations > 0).then(|| words::duration(summary.duration_ns)),
    ];
    let system = [
        Some(summary.system.clone()),
        some(summary.nodes, "node"),
        stored::disk_kind(summary).map(|kind| format!("{kind} disk")),
    ];
    let facts = [
        ("System", joined(&system)),
        ("Nodes", crate::node_name_legend(report).map(str::to_owned)),
        (defect, summary.defect.clone()),
        ("Workload", joined(&workload)),
        ("Seed", summary.seed.map(|seed| seed.to_string())),
        ("Operations", joined(&outcomes)),
        (
            "Faults",
            (operations > 0 || !report.faults.is_empty()).then(|| describe_faults(report)),
        ),
    ];
    let fact = |(name, text): (&str, Option<String>)| {
        let text = text.filter(|text| !text.is_empty())?;
        Some(context! { name, text => words::clip(&sanitize_text(&text), 140) })
    };
    facts.into_iter().filter_map(fact).collect()
}

fn operation_count(report: &Report) -> u64 {
    report.operations.iter().map(FunctionCounts::total).sum()
}

/// Describes the faults at the top of the page: after a violation, the last ones before the first finding.
fn describe_faults(report: &Report) -> String {
    let (faults, probes) = split_probes(report);
    let all = words::plural(faults.len() as u64, "fault") + &probes;
    let Some(finding) = report
        .findings
        .first()
        .filter(|_| report.faults.len() > FAULTS_NAMED_MAX)
    else {
        return describe_fault_kinds(report);
    };
    let seen_ns = finding.time_ns;
    let before = report
        .faults
        .iter()
        .filter(|fault| fault.effective && fault.start_ns <= seen_ns);
    let mut before: Vec<&FaultSummary> = before.collect();
    // Those that were active at the violation come first, then those that ended last.
    before.sort_by_key(|fault| Reverse((fault.stop_ns.unwrap_or(u64::MAX).min(seen_ns), fault.start_ns)));
    let named: Vec<String> = before.into_iter().take(FAULTS_NAMED_MAX).map(words::fault).collect();
    match named.as_slice() {
        [] => format!("{all}, none before the violation"),
        named => format!("{all}; last before the violation: {}", named.join(", ")),
    }
}

/// Returns the faults that the headline counts, and the words for the others, which are the quorum probes.
fn split_probes(report: &Report) -> (Vec<&FaultSummary>, String) {
    let (probes, faults): (Vec<_>, Vec<_>) = report.faults.iter().partition(|fault| fault.is_quorum_probe());
    match probes.len() {
        0 => (faults, String::new()),
        count => (faults, format!(", and {}", words::plural(count as u64, "quorum probe"))),
    }
}

/// Describes all faults of a run by their number and their kinds.
pub(crate) fn describe_fault_kinds(report: &Report) -> String {
    let (faults, probes) = split_probes(report);
    let mut all = words::plural(faults.len() as u64, "fault");
    // The headline counts only the faults that took effect.
    let effective = faults.iter().filter(|fault| fault.effective).count();
    if effective < faults.len() {
        all += &format!(" ({effective} confirmed)");
    }
    let mut kinds: Vec<_> = faults.into_iter().map(words::fault_name).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let described = match kinds.as_slice() {
        [] if report.properties.iter().any(|property| property.id == "crash-recovery") => "power failures".to_owned(),
        [] => "no faults".to_owned(),
        kinds if kinds.len() > 2 * FAULTS_NAMED_MAX => format!("{all} of {} kinds", kinds.len()),
        kinds => format!("{all}: {}", kinds.join(", ")),
    };
    described + &probes
}

fn finding_view(run: &RunData<'_>, number: usize, finding: &FindingContext) -> TemplateValue {
    let mut listed: Vec<usize> = finding.lines.iter().copied().take(LINES_LISTED_MAX).collect();
    listed.sort_unstable();
    let lines = listed.into_iter().map(|index| {
        let line = &run.logs.lines[index];
        context! {
            index,
            time => words::moment(line.time_ns),
            node => line.node.to_string(),
            text => sanitize_text(&words::clip(&ShortLine::parse(&line.text).text, 300)),
        }
    });
    let has_operations = !run.report.findings[number - 1].operations.is_empty();
    let own = [(
        format!("findings/{number}/minimal.jsonl"),
        "Its operations as a history",
    )];
    let of_run = [
        (REPRODUCE.to_owned(), "Reproduce it with etcdctl alone"),
        ("panics.txt".to_owned(), "Backtraces"),
    ];
    let links = own
        .into_iter()
        .filter(|_| has_operations)
        .chain(of_run.into_iter().filter(|_| number == 1));
    let links = links.filter(|(file, _)| run.report.files.contains(file));
    context! {
        number,
        summary => sanitize_text(&finding.rendered.summary),
        body => TemplateValue::from_safe_string(finding.rendered.body.clone()),
        lines => TemplateValue::from_iter(lines),
        links => TemplateValue::from_iter(links.map(|(file, text)| context! { text, address => relative_file_url(&file) })),
    }
}

/// Returns sentences about what the timeline lacks.
fn timeline_omission_notes(run: &RunData<'_>, shown: usize) -> Vec<String> {
    let report = run.report;
    let logs = &run.logs;
    let all = operation_count(report);
    let operations = match &run.inconsistency {
        Some(error) => Some(format!(
            "No operations are shown, because the history is inconsistent: {error}."
        )),
        // A quorum test only adds up the operations of its runs, which have their own pages.
        None if shown == 0 && report.run.clients == 0 => None,
        None if shown == 0 && all > 0 && report.files.iter().any(|file| file.starts_with("history.")) => Some(
            "This history was too long to keep in memory. To add its operations to the timeline, run \
             `tribunal report .` in the directory of this report."
                .to_owned(),
        ),
        None => ((shown as u64) < all).then(|| {
            let shown = words::grouped(shown as u64);
            let all = words::plural(all, "operation");
            match run.findings.is_empty() {
                true => format!("The timeline shows the first {shown} of {all}."),
                false => format!("The timeline shows {shown} of {all}."),
            }
        }),
    };
    let has_logs = report.files.iter().any(|file| node_of(file).is_some());
    let has_stamps = report.files.iter().any(|file| file.ends_with(STAMPED_SUFFIX));
    let lines = match logs.lines.len() as u64 {
        0 if has_logs && !has_stamps => Some(
            "The logs are not shown, because this run did not record the times of their lines. They are listed under \
             Files."
                .to_owned(),
        ),
        kept => (kept < logs.total).then(|| {
            format!(
                "The logs are too long for this page. It has the {} of {} that are closest to findings and faults. \
                 The complete logs are listed under Files.",
                words::grouped(kept),
                words::plural(logs.total, "line"),
            )
        }),
    };
    operations
        .into_iter()
        .chain(lines)
        .map(|note| sanitize_text(&note))
        .collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PropertyGroup {
    Correctness,
    Coverage,
    Notes,
}

fn property_group(property: &Property) -> PropertyGroup {
    match property.class {
        _ if MEASUREMENTS.contains(&property.id.as_str()) => PropertyGroup::Notes,
        PropertyClass::Safety | PropertyClass::Liveness => PropertyGroup::Correctness,
        PropertyClass::Coverage => PropertyGroup::Coverage,
        PropertyClass::Harness => PropertyGroup::Notes,
    }
}

/// Returns the properties in groups, without empty ones.
fn property_group_views(report: &Report) -> Vec<TemplateValue> {
    let groups = [
        (
            PropertyGroup::Correctness,
            "Correctness",
            "Did the system keep its guarantees?",
        ),
        (PropertyGroup::Coverage, "Coverage", "Did the run test enough?"),
        (PropertyGroup::Notes, "Notes", "Measurements of the test itself"),
    ];
    let groups = groups.into_iter().filter_map(|(wanted, name, about)| {
        let properties = report.properties.iter().filter(|one| property_group(one) == wanted);
        let rows: Vec<TemplateValue> = properties.take(ROWS_MAX).map(property_view).collect();
        (!rows.is_empty()).then(|| context! { name, about, rows })
    });
    groups.collect()
}

fn property_view(property: &Property) -> TemplateValue {
    // Further lines quote a log.
    let mut lines = property.detail.lines().map(sanitize_text);
    context! {
        title => sanitize_text(&property.title),
        verdict => match (property_group(property), property.verdict) {
            (PropertyGroup::Notes, Outcome::Pass | Outcome::Vacuous) => "",
            (PropertyGroup::Coverage, Outcome::Pass) => "met",
            (PropertyGroup::Coverage, Outcome::Fail) => "not met",
            (_, verdict) => words::outcome(verdict),
        },
        tone => match property.verdict {
            Outcome::Pass => "good",
            Outcome::Fail => "bad",
            Outcome::Unknown | Outcome::Error => "unsure",
            Outcome::Vacuous => "none",
        },
        detail => lines.next().unwrap_or_default(),
        quoted => lines.take(ROWS_MAX).collect::<Vec<_>>().join("\n"),
    }
}

fn function_counts_view(counts: &FunctionCounts) -> TemplateValue {
    let latency = counts
        .latency_us
        .map(|all| all.map(|us| words::duration(us.saturating_mul(1_000))));
    context! {
        function => sanitize_text(&counts.function),
        cells => [
            [counts.ok, counts.fail, counts.info].map(words::grouped),
            latency.unwrap_or_else(|| ["–"; 3].map(str::to_owned)),
        ].concat(),
    }
}

fn fault_view(fault: &FaultSummary, report: &Report) -> TemplateValue {
    let [from, to] = [fault.start_ns, fault.stop_ns.unwrap_or(report.run.duration_ns)].map(|ns| ns as f64 / 1e9);
    context! {
        name => words::fault(fault),
        view => format!("from={:.3}&to={:.3}", (from - 1.0).max(0.0), to + 1.0),
        from => words::moment(fault.start_ns),
        to => fault.stop_ns.map_or("end of run".to_owned(), words::moment),
        effective => fault.effective,
        detail => sanitize_text(&fault.detail),
        succeeded => words::grouped(fault.ok_meanwhile),
    }
}

/// Returns the files by directory.
fn files_by_directory(report: &Report) -> Vec<TemplateValue> {
    let mut directories: BTreeMap<(bool, usize, &str), BTreeMap<&str, &str>> = BTreeMap::new();
    for file in report.files.iter().filter(|file| *file != "report.html").take(ROWS_MAX) {
        let (directory, name) = file.split_at(file.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1));
        // Findings come last, and the length sorts `n2` before `n10`.
        let order = (directory.starts_with("findings/"), directory.len(), directory);
        directories.entry(order).or_default().insert(name, file);
    }
    let directories = directories.into_iter().map(|((.., directory), files)| {
        let files = files
            .into_iter()
            .map(|(name, file)| context! { text => sanitize_text(name), address => relative_file_url(file) });
        context! { directory => sanitize_text(directory), files => TemplateValue::from_iter(files) }
    });
    directories.collect()
}

/// Returns the relative address of a file in the run directory; `None` if the name leads out of it.
pub(crate) fn relative_file_url(file: &str) -> Option<TemplateValue> {
    let mut address = "./".to_owned();
    for byte in file.bytes() {
        let _ = match byte {
            b'/' | b'.' | b'-' | b'_' => write!(address, "{}", char::from(byte)),
            _ if byte.is_ascii_alphanumeric() => write!(address, "{}", char::from(byte)),
            _ => write!(address, "%{byte:02X}"),
        };
    }
    let is_inside = file.split('/').all(|part| part != "..");
    is_inside.then(|| TemplateValue::from_safe_string(address))
}

/// Limits the length of a text from outside, and makes hidden characters visible. The template escapes it.
pub(crate) fn sanitize_text(text: &str) -> String {
    words::visible(&words::clip(text, TEXT_CHARS_MAX))
}
