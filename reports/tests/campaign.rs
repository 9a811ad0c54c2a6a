//! The reports of a campaign: new failures first, names without seeds, and all text escaped.

use tribunal_history::campaign::{
    Accepted, CampaignSummary, CaseSummary, FailingRun, FailureStatus, SeenFailure, Shard,
};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass};
use tribunal_reports::campaign::{Notes, annotations, junit, last_lines, markdown, page};

/// Hostile text: it would start a command of a CI service, or end an element, a line or a string.
const HOSTILE: &str = "</code><script>x()</script>\n::error::mine ##[add-mask]x % \u{1b}[31m ]]> | `a` @you";

fn failure(id: &str, status: FailureStatus, sentence: &str) -> SeenFailure {
    let is_seen = status != FailureStatus::Gone;
    SeenFailure {
        id: id.to_owned(),
        system: "etcd".to_owned(),
        status,
        counts: matches!(status, FailureStatus::New | FailureStatus::Known),
        property: "linearizable".to_owned(),
        sentence: sentence.to_owned(),
        runs: u64::from(is_seen),
        examples: is_seen
            .then(|| FailingRun {
                case: "etcd.register".to_owned(),
                seed: 4711,
                sentence: sentence.to_owned(),
                command: "tribunal run --seed 4711".to_owned(),
                dir: Some("runs/etcd.register/javascript:x-4711".to_owned()),
            })
            .into_iter()
            .collect(),
        first_seen: match status {
            FailureStatus::New => "tonight",
            _ => "last week",
        }
        .to_owned(),
        last_seen: if is_seen { "tonight" } else { "last night" }.to_owned(),
        accepted: (status == FailureStatus::Accepted).then(|| Accepted {
            failure: id.to_owned(),
            system: None,
            reason: "issue 7".to_owned(),
            until: "2027-03-31".to_owned(),
        }),
    }
}

fn summary(failures: Vec<SeenFailure>) -> CampaignSummary {
    let property = |id: &str, verdict| Property {
        id: id.to_owned(),
        title: id.to_owned(),
        class: PropertyClass::Safety,
        verdict,
        detail: "counted".to_owned(),
    };
    CampaignSummary {
        faults: Default::default(),
        counters: Default::default(),
        rates: Vec::new(),
        name: "nightly".to_owned(),
        block: 9,
        shard: Shard::WHOLE,
        started: "tonight".to_owned(),
        outcome: RunOutcome::Violation,
        exit_code: 1,
        headline: "1 new failure · 3 runs of 1 case".to_owned(),
        baseline: Some("last night".to_owned()),
        failures,
        cases: vec![CaseSummary {
            name: "etcd.register".to_owned(),
            system: "etcd 3.4.23".to_owned(),
            flags: vec!["--system=etcd".to_owned()],
            planned: 3,
            runs: 3,
            failing: 1,
            ok: 12_000,
            took_ms: 30_000,
            properties: vec![
                property("linearizable", Outcome::Fail),
                property("no-crash", Outcome::Pass),
            ],
        }],
        problems: Vec::new(),
    }
}

#[test]
fn text_is_escaped_in_every_format() {
    let campaign = summary(vec![failure("linearizable/x", FailureStatus::New, HOSTILE)]);
    let page = page(&campaign, &Notes::default(), None);
    assert!(!page.contains("<script") && !page.contains("::error::mine\n"), "{page}");
    assert!(
        page.contains("href=\"./runs/etcd.register/javascript%3Ax-4711/report.html\""),
        "{page}"
    );
    assert!(
        !markdown(&campaign, &Notes::default()).contains("<script")
            && !markdown(&campaign, &Notes::default()).contains("@you")
    );
    let xml = junit(&campaign).expect("it is written");
    assert!(
        !xml.contains("<script") && !xml.contains('\u{1b}') && !xml.contains("]]>"),
        "{xml}"
    );
    for text in [annotations(&campaign), last_lines(&campaign, "out", &Notes::default())] {
        assert!(!text.contains("##[") && !text.contains('\u{1b}'), "{text}");
        let own = text.lines().filter(|line| line.trim_start().starts_with("::"));
        assert!(
            own.clone()
                .all(|line| line.starts_with("::error title=New failure%3A ")),
            "{text}"
        );
    }
    assert_eq!(annotations(&campaign).lines().count(), 1);
}

#[test]
fn new_failures_come_first_and_accepted_ones_are_skipped() {
    use FailureStatus::{Accepted, Gone, Known, New};
    let campaign = summary(vec![
        failure("linearizable/a", New, "new one"),
        failure("linearizable/b", Known, "known one"),
        failure("linearizable/c", Accepted, "accepted one"),
        failure("linearizable/d", Gone, "gone one"),
    ]);
    for text in [
        page(&campaign, &Notes::default(), None),
        markdown(&campaign, &Notes::default()),
        last_lines(&campaign, "out", &Notes::default()),
    ] {
        let text = text.replace("&#x2f;", "/");
        let places: Vec<usize> = ["linearizable/a", "linearizable/b", "linearizable/c", "linearizable/d"]
            .iter()
            .map(|id| text.find(id).unwrap_or_else(|| panic!("no {id}: {text}")))
            .collect();
        assert!(places.is_sorted(), "{places:?}");
        assert!(text.contains("accepted until 2027-03-31: issue 7"), "{text}");
    }
    let lines = annotations(&campaign);
    let levels: Vec<&str> = lines.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(levels, ["::error", "::warning"]);

    let accepted = summary(vec![failure("linearizable/c", Accepted, "accepted one")]);
    let xml = junit(&accepted).expect("it is written");
    assert!(xml.contains("skipped=\"1\"") && xml.contains("failures=\"0\""), "{xml}");
    // Some services show the attribute, GitLab shows the content.
    let skipped = xml
        .split("<skipped ")
        .nth(1)
        .and_then(|rest| rest.split("</skipped>").next());
    let (attributes, content) = skipped
        .and_then(|test| test.split_once('>'))
        .expect("an element with content");
    assert!(attributes.contains("issue 7") && content.contains("issue 7"), "{xml}");
}

#[test]
fn junit_names_omit_seeds_and_reasons_are_in_body() {
    let campaign = summary(vec![failure("linearizable/a", FailureStatus::New, "a stale read")]);
    let xml = junit(&campaign).expect("it is written");
    let test = xml.split("<testcase ").nth(1).expect("a test");
    let (names, content) = test.split_once('>').expect("an element");
    assert!(
        names.contains("name=\"linearizable\"") && names.contains("classname=\"etcd.register\""),
        "{names}"
    );
    assert!(!names.contains("4711") && names.contains("time=\"15.000\""), "{names}");
    assert!(
        content.contains("seed 4711: a stale read\nreport: runs/etcd.register/"),
        "{content}"
    );
}

#[test]
fn each_case_has_a_verdict_and_links_to_its_failing_run() {
    let mut campaign = summary(vec![failure("linearizable/a", FailureStatus::New, "a stale read")]);
    for (name, flag) in [("healthy", "--nodes=5"), ("lying", "--lie=stale-read")] {
        campaign.cases.push(CaseSummary {
            name: name.to_owned(),
            flags: vec![flag.to_owned()],
            failing: 0,
            properties: Vec::new(),
            ..campaign.cases[0].clone()
        });
    }
    let page = page(&campaign, &Notes::default(), None);
    let (_, cases) = page.split_once("id=\"cases\"").expect("the cases");
    let rows: Vec<&str> = cases.split("<a ").skip(1).collect();
    for (row, verdict) in rows.iter().zip(["FAIL", "NOT CAUGHT", "PASS"]) {
        assert!(row.contains(&format!("<b>{verdict}</b>")), "{row}");
        assert_eq!(row.contains("/report.html"), verdict == "FAIL", "{row}");
    }
    assert_eq!(rows.len(), 3);
}

/// If two cases have the same failure, each shows its own run.
#[test]
fn junit_message_describes_its_own_case() {
    let mut campaign = summary(vec![failure("linearizable/a", FailureStatus::New, "k1 of register")]);
    let mut append = campaign.cases[0].clone();
    append.name = "etcd.append".to_owned();
    campaign.cases.push(append);
    let mut example = campaign.failures[0].examples[0].clone();
    example.case = "etcd.append".to_owned();
    example.sentence = "k2 of append".to_owned();
    campaign.failures[0].examples.push(example);
    let xml = junit(&campaign).expect("it is written");
    let (register, append) = xml.split_once("<testsuite name=\"etcd.append\"").expect("two suites");
    assert!(register.contains("message=\"k1 of register\""), "{register}");
    assert!(
        append.contains("message=\"k2 of append\"") && !append.contains("k1 of register"),
        "{append}"
    );
}

#[test]
fn many_failures_stay_within_ci_limits() {
    let long = "x".repeat(5_000);
    let many = (0..500).map(|number| failure(&format!("linearizable/{number}"), FailureStatus::New, &long));
    let campaign = summary(many.collect());
    assert!(markdown(&campaign, &Notes::default()).len() < tribunal_reports::SUMMARY_BYTES_MAX);
    assert_eq!(annotations(&campaign).lines().count(), 10);
    assert!(annotations(&campaign).len() < 64_000);
}
