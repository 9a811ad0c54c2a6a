//! Texts for scripts and CI services: JUnit, the Markdown summary, the closing lines on a terminal.

use crate::support;
use tribunal_history::report::{RunOutcome, RunVerdict};
use tribunal_history::{Outcome, PropertyClass};
use tribunal_reports::{SUMMARY_BYTES_MAX, Verbosity, closing_lines, junit, last_lines, summary};

#[test]
fn junit_of_a_failing_run() {
    let (report, _) = support::failing();
    insta::assert_snapshot!(junit(&report).expect("it is XML"));
}

#[test]
fn summary_of_a_failing_run() {
    let (report, _) = support::failing();
    insta::assert_snapshot!(summary(&report));
}

#[test]
fn summary_of_a_passing_run() {
    let (report, _) = support::passing();
    insta::assert_snapshot!(summary(&report));
}

#[test]
fn last_lines_of_a_passing_run() {
    let (report, _) = support::passing();
    insta::assert_snapshot!(last_lines(&report, "runs/register/2026-11-22T06-25-44Z-12"));
}

#[test]
fn interrupted_run_reports_only_interruption() {
    let (mut report, _) = support::passing();
    report.verdict.outcome = RunOutcome::Interrupted;
    report.verdict.headline = "no violation was found so far".to_owned();
    assert_eq!(
        closing_lines(&report, "x", Verbosity::Normal, &[("repeat", "tribunal rerun x")]),
        "report: x/report.html\nINTERRUPTED  no violation was found so far\n"
    );
}

#[test]
fn failure_output_ends_with_finding_next_steps_and_verdict() {
    let (mut report, _) = support::failing();
    report.findings[0].sentence = "first line\nsecond line\r\u{1b}[2J".into();
    report.verdict.headline = "stale read".to_owned();
    let text = closing_lines(
        &report,
        "my runs/x-11",
        Verbosity::Normal,
        &[("repeat", "tribunal rerun 'my runs/x-11'")],
    );
    let expected = "first line second line \\u{1b}[2J\n\n\
                    report: my runs/x-11/report.html\n\
                    repeat: tribunal rerun 'my runs/x-11'\n\
                    bundle: tar czf ./x-11.tar.gz --exclude='*.pcap' -- 'my runs/x-11'\n\
                    FAIL  stale read\n";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn the_verdict_is_last_at_every_verbosity() {
    for (report, _) in [
        support::passing(),
        support::failing(),
        support::empty(),
        support::hostile(),
    ] {
        let verdict = format!("{}  ", tribunal_reports::verdict(&report));
        for verbosity in [Verbosity::Quiet, Verbosity::Normal, Verbosity::Verbose] {
            let text = closing_lines(&report, "runs/x", verbosity, &[("repeat", "again")]);
            assert!(
                text.lines().last().is_some_and(|line| line.starts_with(&verdict)),
                "{text}"
            );
            assert!(verbosity != Verbosity::Quiet || text.lines().count() == 2, "{text}");
        }
    }
}

#[test]
fn passing_output_fits_one_screen_despite_many_properties() {
    let (mut report, _) = support::passing();
    let mut property = report.properties[0].clone();
    property.detail = "word ".repeat(200);
    report.properties = vec![property.clone(); 40];
    property.verdict = Outcome::Vacuous;
    report.properties.extend(vec![property; 40]);
    let text = closing_lines(&report, "runs/x", Verbosity::Normal, &[("repeat", "again")]);
    // Wrapped lines are indented by 16 of the 80 columns.
    let rows: usize = text.lines().map(|line| line.chars().count().div_ceil(64).max(1)).sum();
    assert!(
        rows <= 20 && text.contains("40 properties hold, 40 not exercised"),
        "{text}"
    );
    assert!(
        closing_lines(&report, "runs/x", Verbosity::Verbose, &[("repeat", "again")])
            .lines()
            .count()
            > 80
    );
}

#[test]
fn finding_message_is_printed_once() {
    let (mut report, _) = support::failing();
    let sentence = report.findings[0].sentence.to_string();
    report.properties[0].detail = sentence.clone();
    for headline in [sentence.clone(), "stale read".to_owned()] {
        report.verdict.headline = headline;
        let text = closing_lines(&report, "runs/x", Verbosity::Normal, &[("repeat", "again")]);
        assert_eq!(text.matches(&sentence).count(), 1, "{text}");
    }
}

/// If a run did not pass, its suite must not have only passing cases.
#[test]
fn junit_reports_failure_or_error_unless_run_passed() {
    for (outcome, exit_code, sign) in [
        (RunOutcome::Violation, 1, "<failure"),
        (RunOutcome::InsufficientCoverage, 3, "<failure"),
        (RunOutcome::Inconclusive, 2, "<error"),
        (RunOutcome::HarnessError, 4, "<error"),
        (RunOutcome::Interrupted, 130, "<error"),
    ] {
        let (mut report, _) = support::passing();
        report.verdict = RunVerdict {
            outcome,
            exit_code,
            headline: "why".to_owned(),
        };
        let text = junit(&report).expect("it is XML");
        assert!(
            text.contains(sign) && text.contains("name=\"run\""),
            "{outcome:?}: {text}"
        );
    }
    let (report, _) = support::passing();
    let text = junit(&report).expect("it is XML");
    assert!(!text.contains("<failure") && !text.contains("<error"), "{text}");
}

#[test]
fn junit_distinguishes_failure_kinds() {
    let (mut report, _) = support::passing();
    report.properties.truncate(1);
    let property = report.properties[0].clone();
    report.properties = [
        (PropertyClass::Coverage, Outcome::Fail),
        (PropertyClass::Harness, Outcome::Fail),
        (PropertyClass::Safety, Outcome::Unknown),
        (PropertyClass::Safety, Outcome::Error),
        (PropertyClass::Liveness, Outcome::Vacuous),
    ]
    .map(|(class, verdict)| {
        let mut property = property.clone();
        property.class = class;
        property.verdict = verdict;
        property
    })
    .to_vec();
    let text = junit(&report).expect("it is XML");
    let printed: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| {
            ["<failure", "<error", "<skipped"]
                .iter()
                .any(|sign| line.starts_with(sign))
        })
        .collect();
    let types = ["coverage", "harness", "inconclusive", "harness", "not-exercised"];
    assert_eq!(printed.len(), types.len(), "{text}");
    for ((line, of_type), sign) in printed
        .iter()
        .zip(types)
        .zip(["<failure", "<error", "<error", "<error", "<skipped"])
    {
        assert!(
            line.starts_with(sign) && line.contains(&format!("type=\"{of_type}\"")),
            "{line}"
        );
    }
}

/// Even with many findings and very long texts.
#[test]
fn summary_is_bounded_and_notes_omissions() {
    let (mut report, _) = support::failing();
    report.findings = vec![report.findings[0].clone(); 60];
    for finding in &mut report.findings {
        finding.sentence = "ä|".repeat(50_000).into();
        finding.context = finding.sentence.clone();
    }
    report.properties = vec![report.properties[1].clone(); 5_000];
    report.faults = vec![report.faults[0].clone(); 5_000];
    report.commands = vec!["x".repeat(100_000); 100];
    let text = summary(&report);
    assert!(text.len() < SUMMARY_BYTES_MAX, "{} bytes", text.len());
    assert!(text.starts_with("## ❌ FAIL"), "what matters most comes first");
    assert!(text.contains("and 50 more in report.html"));
    assert!(text.ends_with("*This summary is truncated; see report.html for the rest.*\n"));
}

#[test]
fn hostile_text_is_escaped() {
    let (report, _) = support::hostile();
    let summary = summary(&report);
    // Text in a code block needs no escaping.
    let (prose, fence) = summary.split_once("### Run it again").expect("it has commands");
    assert!(fence.starts_with("\n\n```sh\n"), "{fence}");
    let (_, rest) = fence.split_once("\n```\n").expect("the end of the block");
    let texts = [
        prose.to_owned() + rest,
        junit(&report).expect("it is XML"),
        last_lines(&report, "runs/x"),
    ];
    for text in &texts {
        assert!(!text.contains('\u{1b}') && !text.contains('\u{202e}'), "{text}");
    }
    for text in &texts[..2] {
        assert!(!text.contains("<img") && !text.contains("</script"), "{text}");
    }
}
