//! The page: its contents, no external resources, and all text escaped. `browser/` tests it in a browser.

use crate::support;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value as Json;
use tribunal_history::report::RunOutcome;
use tribunal_history::time::untimed;
use tribunal_history::{AnomalyClass, Event, Finding, Report, Seq};
use tribunal_reports::{html, last_lines, summary};

/// Returns all kinds of runs that a page must support.
fn runs() -> Vec<(&'static str, (Report, Vec<Event>))> {
    let mut three = support::failing();
    three.0.findings.push(support::lost_write());
    three.0.findings.push(support::lost_write());
    let mut violation = support::failing();
    violation.0.findings = vec![support::violated_invariant()];
    vec![
        ("failing", support::failing()),
        ("three findings", three),
        ("broken promise", violation),
        ("passing", support::passing()),
        ("hostile", support::hostile()),
        ("empty", support::empty()),
    ]
}

#[test]
fn page_is_self_contained() {
    for (name, (report, events)) in runs() {
        let page = html(&report, &events);
        for outside in ["src=\"", "<link", "@import", "<img", "<iframe", "url(http"] {
            assert!(!page.contains(outside), "{name}: {outside}");
        }
        let links = page.matches("href=").count();
        assert_eq!(
            links,
            page.matches("href=\"./").count() + page.matches("href=\"#").count(),
            "{name}: links stay in the directory"
        );
        let addresses = page.matches("://").count();
        let name_spaces = page.matches("\"http://www.w3.org/2000/svg\"").count();
        assert_eq!(
            addresses, name_spaces,
            "{name}: the only addresses are those of SVG's name space"
        );
        assert!(page.contains("default-src 'none'"), "{name}");
    }
}

#[test]
fn hostile_text_is_escaped() {
    let (report, events) = support::hostile();
    let page = html(&report, &events);
    // The script, and two blocks of data.
    assert_eq!(page.matches("<script").count(), 3);
    assert_eq!(page.matches("</script").count(), 3);
    assert_eq!(page.matches("</title>").count() - page.matches("<g><title>").count(), 1);
    assert!(!page.contains('\u{1b}') && !page.contains('\u{202e}'));
    assert!(page.contains("{{ 7*7 }}"), "no template runs within a text");
    let mut seen = 0;
    for (at, _) in page.match_indices("onerror") {
        seen += 1;
        let is_escaped = page[..at].ends_with("&lt;img src=x ") || page[..at].ends_with("%3Cimg%20src%3Dx%20");
        assert!(is_escaped, "{}", &page[at - 60..at]);
    }
    assert!(seen > 30, "the text was put everywhere: {seen}");
}

/// Returns the data of a page's timeline.
fn timeline(page: &str) -> Json {
    let (_, rest) = page.split_once("id=\"timeline-data\">").expect("a timeline");
    let (encoded, _) = rest.split_once('<').expect("its end");
    let compressed = BASE64_STANDARD.decode(encoded).expect("base64");
    serde_json::from_reader(flate2::read::GzDecoder::new(compressed.as_slice())).expect("JSON")
}

#[test]
fn failing_page_shows_violation_time_and_fault() {
    let (report, events) = support::failing();
    let page = html(&report, &events).replace("&#x2f;", "/");
    for said in [
        "<b>FAIL</b> · not linearizable · key k2: stale read",
        "header class=\"banner violation\"",
        "213 ms before the read began",
        "isolate n1 (leader) from 24.000 s to 29.000 s",
        "not to scale",
        "confirmed by a second check",
        "k2 is 1131 here, and 1844 was read",
        "could try these faults: isolate-inbound, isolate-outbound.",
    ] {
        assert!(page.contains(said), "{said}");
    }
}

#[test]
fn header_lists_faults_that_precede_violation() {
    let (mut report, events) = support::crowded();
    report.findings[0].time_ns = 17_503_000_000;
    let page = html(&report, &events);
    let banner = page
        .split("<header")
        .nth(1)
        .and_then(|rest| rest.split("</header>").next());
    let head = banner.expect("a banner");
    let named = [7, 6, 5].map(|fault: usize| head.find(report.faults[fault].kind.name()).expect("named"));
    assert!(named.is_sorted(), "those that were active first: {named:?}");
    assert!(head.contains("14 faults; last before the violation: "), "{head}");
    report.findings[0].time_ns = 1;
    assert!(html(&report, &events).contains("14 faults, none before the violation"));

    // The headline does not count probes as faults.
    report.faults[0].kind = tribunal_history::FaultKind::Recorded;
    report.faults[0].fault = tribunal_history::Fault::Recorded {
        name: "quorum-probe".to_owned(),
    };
    let page = html(&report, &events);
    assert!(
        page.contains("14 faults, none before"),
        "a user's fault may have that name"
    );
    report.faults[0].step = tribunal_history::report::FaultSummary::INNER_STEPS.start;
    assert!(html(&report, &events).contains("13 faults, and 1 quorum probe, none before"));
    report.findings.clear();
    let page = html(&report, &events);
    assert!(page.contains("13 faults") && page.contains(", and 1 quorum probe"));
}

#[test]
fn only_first_finding_is_expanded() {
    let (_, (report, events)) = runs().swap_remove(1);
    let page = html(&report, &events);
    assert_eq!(page.matches("<details id=\"finding-").count(), 2);
    assert_eq!(page.matches("id=\"finding-").count(), 3, "all are drawn");
    assert!(page.find("id=\"finding-1\"") < page.find("<details"));
    assert!(page.contains("<summary>2. "));
}

#[test]
fn banner_color_matches_outcome() {
    for (outcome, banner) in [
        (RunOutcome::Pass, "banner pass"),
        (RunOutcome::Violation, "banner violation"),
        (RunOutcome::Inconclusive, "banner doubt"),
        (RunOutcome::InsufficientCoverage, "banner doubt"),
        (RunOutcome::HarnessError, "banner doubt"),
        (RunOutcome::Interrupted, "banner doubt"),
    ] {
        let (mut report, events) = support::passing();
        report.verdict.outcome = outcome;
        assert!(html(&report, &events).contains(banner), "{outcome:?}");
    }
}

#[test]
fn empty_run_page_shows_error_and_omits_empty_sections() {
    let (report, events) = support::empty();
    let page = html(&report, &events);
    assert!(page.contains("n1 did not become ready within 20 s"));
    for empty in ["<svg", "<table", "<dt>Operations", "no faults"] {
        assert!(!page.contains(empty), "{empty}");
    }
}

#[test]
fn page_with_thousands_of_operations_stays_under_one_megabyte() {
    let (report, events) = support::busy(2);
    let page = html(&report, &events);
    let count = events.iter().filter(|event| matches!(event, Event::Invoke(_))).count();
    assert_eq!(timeline(&page)["operations"].as_array().map(Vec::len), Some(count));
    assert!(count > 5_000 && page.len() < 1_000_000, "{count}: {} bytes", page.len());
}

#[test]
fn page_lists_original_command_first() {
    let (mut report, events) = support::failing();
    report.files.push("run.json".to_owned());
    let mut commands = |recorded: &[&str]| {
        report.commands = recorded.iter().map(|command| format!("tribunal {command}")).collect();
        let page = html(&report, &events);
        let shown = page.split("Copy\">tribunal ").skip(1);
        let shown = shown.filter_map(|rest| Some(rest.split_once('<')?.0.to_owned()));
        shown.collect::<Vec<_>>()
    };
    assert_eq!(
        commands(&["run --from x --repeat 10", "check x", "run --seed 1"]),
        ["run --seed 1", "rerun . --repeat 10", "check ."]
    );
    assert_eq!(
        commands(&["maelstrom test -w lin-kv", "check x"]),
        ["maelstrom test -w lin-kv", "check ."]
    );
}

#[test]
fn page_labels_lie_flag_and_sensitivity_separately_from_verdict() {
    let (mut report, events) = support::passing();
    report.run.defect = Some("lost-write".to_owned());
    report.commands = vec!["tribunal run --lie lost-write".to_owned()];
    report.properties.truncate(1);
    report.properties[0].id = "sensitivity".to_owned();
    let page = html(&report, &events);
    assert!(page.contains("(--lie)</dt><dd>lost-write") && !page.contains("Planted defect"));
    assert!(page.contains("<dt>Sensitivity</dt>"), "it is next to the verdict");
    assert!(page.contains("<b>Notes</b>") && !page.contains(">holds<"));
}

#[test]
fn many_findings_and_long_texts_keep_the_page_bounded() {
    let (mut report, events) = support::failing();
    report.findings[0].sentence = "long ".repeat(50_000).into();
    report.findings[0].operations[0].label = "x".repeat(1_000_000);
    report.findings = vec![report.findings[0].clone(); 100];
    let page = html(&report, &events);
    assert!(page.len() < 1_500_000, "{} bytes", page.len());
}

/// A history from elsewhere may have any times, even wrong ones.
#[test]
fn page_renders_maximum_timestamps() {
    let (mut report, events) = support::failing();
    report.run.duration_ns = u64::MAX;
    report.faults[0].stop_ns = Some(0);
    report.findings[0].time_ns = u64::MAX;
    for operation in &mut report.findings[0].operations {
        operation.completed_ns = Some(0);
    }
    report.findings[0].operations[1].invoked_ns = u64::MAX;
    let page = html(&report, &events);
    let (text, _) = page.split_once("</main>").expect("its end");
    assert!(text.contains("<svg") && !text.contains("NaN"));
    assert!(timeline(&page)["end"].as_u64().is_some_and(|end| end < 1 << 53));
}

#[test]
fn page_reports_malformed_history() {
    let (report, mut events) = support::failing();
    let last = events.len() - 1;
    match &mut events[last] {
        Event::Phase(phase) => phase.seq = Seq(0),
        other => panic!("the sample ends with a phase, not {other:?}"),
    }
    assert!(html(&report, &events).contains("because the history is inconsistent"));
}

#[test]
fn page_is_deterministic() {
    let (report, events) = support::failing();
    assert_eq!(html(&report, &events), html(&report, &events));
}

/// The cluster state is shown as a table next to the sentence; there are no operations to draw.
#[test]
fn a_violated_invariant_shows_the_cluster_state() {
    let (mut report, events) = support::failing();
    report.findings = vec![support::violated_invariant()];
    let page = html(&report, &events);
    for text in [
        "Cluster state at the violation, for entry 41 of term 2 (hash 27432252)",
        "leader of term 2",
        "class=\"good\">yes, in the log</td>",
        "class=\"bad\">no</td>",
        "&lt;b&gt;its disk | lied",
        "read from disk",
    ] {
        assert!(page.contains(text), "{text}");
    }
    let summary = summary(&report);
    assert!(summary.contains("| n2 | voter | up |"), "{summary}");
    assert!(!summary.contains("| operation | client"), "{summary}");
}

/// Operations that were sent again to a fresh cluster have an order, but no times in the run.
#[test]
fn minimized_finding_keeps_detection_time() {
    let (mut report, events) = support::failing();
    let mut finding = support::lost_write();
    finding.time_ns = 20_000_000_000;
    for (place, operation) in (0..).zip(&mut finding.operations) {
        operation.invoked = Seq(2 * place);
        operation.completed = Some(Seq(2 * place + 1));
        operation.invoked_ns = untimed(operation.invoked);
        operation.completed_ns = operation.completed.map(untimed);
    }
    report.findings = vec![finding];
    let page = html(&report, &events);
    let shown = &timeline(&page)["findings"][0];
    let [from, at, to] = ["from", "at", "to"].map(|name| shown[name].as_u64().expect("a time"));
    assert!(
        at == 20_000_000 && from < at && at < to && to - from < 5_000_000,
        "{shown}"
    );
    let drawing = page.split("id=\"finding-1\"").nth(1).expect("a drawing");
    let drawing = drawing.split("</svg>").next().expect("its end");
    assert!(
        drawing.contains("event 0") && !drawing.contains("leads term"),
        "{drawing}"
    );
}

#[test]
fn undetected_planted_bug_is_not_shown_as_pass() {
    let (mut report, events) = support::passing();
    report.run.defect = Some("reused-revision".to_owned());
    let page = html(&report, &events);
    assert!(page.contains("<b>NOT CAUGHT</b>") && page.contains("banner doubt"));
    assert!(last_lines(&report, "runs/x").contains("\nNOT CAUGHT  "));
    assert!(summary(&report).starts_with("## ⚠️ NOT CAUGHT: "));
}

#[test]
fn replica_divergence_is_shown_at_comparison_time() {
    let (mut report, events) = support::failing();
    let mut finding = support::violated_invariant();
    assert!(!html(&report_of(&report, &finding), &events).contains("when the replicas were compared"));
    finding.class = AnomalyClass::MembersDiffer;
    report.files.push("reproduce.md".to_owned());
    let page = html(&report_of(&report, &finding), &events);
    assert!(page.contains("when the replicas were compared"));
    assert!(page.contains("href=\"./reproduce.md\""), "it is linked");
    let lines = last_lines(&report, "runs/x");
    assert!(lines.contains("without Tribunal: runs/x/reproduce.md\n"), "{lines}");
}

fn report_of(report: &Report, finding: &Finding) -> Report {
    Report {
        findings: vec![finding.clone()],
        ..report.clone()
    }
}
