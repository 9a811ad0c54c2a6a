use tribunal_history::campaign::{Accepted, CampaignCase, Failure, Shard};

use tribunal_history::campaign::CampaignRun;

use super::*;
use crate::batch::matching::unused_acceptances;
use crate::batch::stored::read_run;
use tribunal_harness::verdict::outcome::FailOn;

pub(crate) fn plan(accepted: &[(&str, &str)]) -> CampaignPlan {
    CampaignPlan {
        name: "nightly".to_owned(),
        block: 1,
        shard: Shard::WHOLE,
        started: "today".to_owned(),
        tribunal_version: String::new(),
        cases: vec![CampaignCase {
            name: "builtin.register".to_owned(),
            flags: Vec::new(),
            seeds: 3,
        }],
        accepted: accepted
            .iter()
            .map(|(failure, until)| Accepted {
                failure: (*failure).to_owned(),
                system: None,
                reason: "issue 7".to_owned(),
                until: (*until).to_owned(),
            })
            .collect(),
    }
}

pub(crate) fn run(seed: u64, failures: &[&str], coverage: Outcome) -> CampaignRun {
    let property = |id: &str, class, verdict| tribunal_history::Property {
        id: id.to_owned(),
        title: id.to_owned(),
        class,
        verdict,
        detail: format!("of seed {seed}"),
    };
    let linearizable = if failures.is_empty() {
        Outcome::Pass
    } else {
        Outcome::Fail
    };
    CampaignRun {
        case: 0,
        seed,
        system: "builtin 0.1.0".to_owned(),
        outcome: RunOutcome::Pass,
        headline: "x".to_owned(),
        properties: vec![
            property("linearizable", PropertyClass::Safety, linearizable),
            property("faults", PropertyClass::Coverage, coverage),
        ],
        failures: failures
            .iter()
            .map(|id| Failure {
                id: (*id).to_owned(),
                property: "linearizable".to_owned(),
                class: PropertyClass::Safety,
                sentence: format!("seed {seed}"),
                after: None,
            })
            .collect(),
        ok: 10,
        took_ms: 1000,
        command: format!("tribunal run --seed {seed}"),
        dir: None,
    }
}

pub(crate) fn summary(
    plan: &CampaignPlan,
    runs: &[CampaignRun],
    baseline: Option<&CampaignSummary>,
) -> CampaignSummary {
    let mut tally = Tally::new(plan);
    runs.iter().for_each(|run| tally.add(&read_run(run)));
    let comparison = Comparison {
        baseline,
        only_new: false,
        today: "2026-12-21",
        policy: &ExitPolicy::default(),
    };
    tally.finish(&comparison, Vec::new(), false)
}

fn reported(summary: &CampaignSummary) -> Vec<(&str, FailureStatus, u64)> {
    let failures = summary.failures.iter();
    failures
        .map(|failure| (failure.id.as_str(), failure.status, failure.runs))
        .collect()
}

#[test]
fn rare_failure_stays_known_while_it_is_not_seen() {
    use FailureStatus::{Known, New};
    let plan = plan(&[]);
    let first = summary(
        &plan,
        &[run(1, &["a"], Outcome::Pass), run(2, &["a", "b"], Outcome::Pass)],
        None,
    );
    assert_eq!(reported(&first), [("a", New, 2), ("b", New, 1)]);
    assert_eq!(first.headline, "2 new failures · 2 of 3 runs of 1 case");
    let all = |ids: &[&str]| {
        [
            run(1, ids, Outcome::Pass),
            run(2, &[], Outcome::Pass),
            run(3, &[], Outcome::Pass),
        ]
    };
    let second = summary(&plan, &all(&["a", "c"]), Some(&first));
    assert_eq!(reported(&second), [("c", New, 1), ("a", Known, 1), ("b", Known, 0)]);
    assert_eq!(second.exit_code, 1);
    let third = summary(&plan, &all(&["b"]), Some(&second));
    assert_eq!(reported(&third)[0], ("b", Known, 1), "it has come back");
}

#[test]
fn failures_sharing_symptom_are_grouped_without_hiding_new_ones() {
    use FailureStatus::{Follows, Known, New};
    let plan = plan(&[]);
    let with = |seed, ids: &[&str]| {
        let mut run = run(seed, ids, Outcome::Pass);
        run.failures[1..]
            .iter_mut()
            .for_each(|failure| failure.after = Some(ids[0].to_owned()));
        run
    };
    // Two workloads notice the same failure in different ways, and the least clear symptom also occurs alone.
    let runs = [
        with(1, &["lost", "unproved"]),
        with(2, &["cycle", "unproved"]),
        with(3, &["unproved"]),
    ];
    let first = summary(&plan, &runs, None);
    assert_eq!(
        reported(&first),
        [("cycle", New, 1), ("unproved", Follows, 3), ("lost", Follows, 1)]
    );
    assert_eq!(
        (first.exit_code, first.headline.as_str()),
        (1, "1 new failure · 3 runs of 1 case")
    );
    let alone = summary(&plan, &[with(4, &["unproved"])], Some(&first));
    assert_eq!(reported(&alone)[0], ("unproved", Known, 1), "the baseline had it");
    let new = summary(
        &plan,
        &[with(4, &["unproved"]), with(5, &["stale", "unproved"])],
        Some(&first),
    );
    assert_eq!(reported(&new)[0], ("stale", New, 1), "nothing that is known hides it");
}

/// Runs a campaign with `--only-new` for each list of runs, with the one before as its baseline. Returns the last.
fn after_nights(mut plan: CampaignPlan, nights: &[Vec<CampaignRun>]) -> CampaignSummary {
    let mut last: Option<CampaignSummary> = None;
    for (number, runs) in nights.iter().enumerate() {
        plan.started = format!("night {number}");
        let baseline = last;
        let mut tally = Tally::new(&plan);
        runs.iter().for_each(|run| tally.add(&read_run(run)));
        let comparison = Comparison {
            baseline: baseline.as_ref(),
            only_new: true,
            today: "2026-12-21",
            policy: &ExitPolicy::default(),
        };
        last = Some(tally.finish(&comparison, Vec::new(), false));
    }
    last.unwrap()
}

/// Returns three runs with these failures, which follow the first one.
fn night(ids: &[&str]) -> Vec<CampaignRun> {
    let mut run = run(1, ids, Outcome::Pass);
    for (failure, id) in run.failures.iter_mut().zip(ids) {
        failure.property = id.split('/').next().unwrap().to_owned();
        failure.after = (*id != ids[0]).then(|| ids[0].to_owned());
    }
    vec![run; 3]
}

#[test]
fn only_runs_that_could_have_shown_a_failure_fix_it() {
    let mut plan = plan(&[]);
    plan.cases.push(CampaignCase {
        name: "other".to_owned(),
        ..plan.cases[0].clone()
    });
    let has_regressed = |count, change: fn(&mut CampaignRun)| {
        let mut clean = run(1, &[], Outcome::Pass);
        change(&mut clean);
        let failing = vec![night(&["linearizable/a/all"])];
        let last = after_nights(
            plan.clone(),
            &[failing.clone(), vec![vec![clean]; count], failing].concat(),
        );
        assert_eq!(last.exit_code == 1, last.headline.starts_with("1 regressed failure"));
        last.exit_code == 1
    };

    assert!(has_regressed(5, |_| {}));
    assert!(!has_regressed(4, |_| {}));
    assert!(!has_regressed(9, |run| run.case = 1));
    assert!(!has_regressed(9, |run| run.outcome = RunOutcome::HarnessError));
    assert!(!has_regressed(9, |run| run.properties[0].verdict = Outcome::Vacuous));
    assert!(!has_regressed(9, |run| drop(run.properties.remove(0))));
    assert!(!has_regressed(9, |run| run.properties[1].verdict = Outcome::Fail));
}

#[test]
fn baseline_does_not_excuse_a_harness_error() {
    let runs = vec![
        run(1, &[], Outcome::Pass),
        RunRecord::of_harness_error("n1 did not start").to_campaign_run(),
    ];
    assert_eq!(after_nights(plan(&[]), &[runs.clone(), runs]).exit_code, 4);
}

#[test]
fn baseline_does_not_excuse_a_saved_test() {
    let mut plan = plan(&[]);
    plan.cases[0].flags = vec!["--seed=7".to_owned()];
    for (name, seeds, code) in [
        ("builtin.register", 1, 0),
        ("builtin.register", 3, 1),
        ("a-7.builtin.register", 1, 1),
    ] {
        plan.cases[0].name = name.to_owned();
        plan.cases[0].seeds = seeds;
        assert_eq!(
            after_nights(plan.clone(), &[night(&["a"]), night(&["a"])]).exit_code,
            code,
            "{name}"
        );
    }
}

#[test]
fn new_property_counts_unless_it_follows_a_known_invariant() {
    let stale = "linearizable/stale-read/read/all";
    for (known, new, code) in [
        (stale, "acknowledged-writes-proved/all", 1),
        (stale, "members-agree/members-differ/all", 1),
        (stale, "linearizable/phantom-value/read/all", 1),
        (stale, "linearizable/stale-read/update/all", 0),
        ("my-check/broken-promise/all", stale, 1),
        ("acknowledged-on-quorum/broken-promise/all", stale, 0),
    ] {
        assert_eq!(
            after_nights(plan(&[]), &[night(&[known]), night(&[known, new])]).exit_code,
            code,
            "{new} after {known}"
        );
    }
}

#[test]
fn outage_matches_its_own_cause_and_an_id_without_one() {
    for (known, now, code) in [
        (
            "progress-after-heal/lock-is-held/kill",
            "progress-after-heal/bad-index/kill",
            1,
        ),
        (
            "progress-after-heal/bad-index/pause",
            "progress-after-heal/bad-index/kill",
            0,
        ),
        ("progress-after-heal/kill", "progress-after-heal/bad-index/kill", 0),
        ("no-crash/my-fault", "no-crash/keyerror/my-fault", 0),
        ("no-crash/kill", "no-crash/wal_rs/kill", 1),
    ] {
        assert_eq!(
            after_nights(plan(&[]), &[night(&[known]), night(&[now])]).exit_code,
            code,
            "{known}"
        );
        assert_eq!(
            after_nights(plan(&[(known, "2099-01-01")]), &[night(&[now])]).exit_code,
            code,
            "{known}"
        );
    }
}

#[test]
fn interrupted_or_incomplete_campaign_has_an_error_in_junit() {
    let plan = plan(&[]);
    let comparison = Comparison {
        baseline: None,
        only_new: false,
        today: "",
        policy: &ExitPolicy::default(),
    };
    for (problems, interrupted) in [(0, false), (0, true), (1, false)] {
        let mut tally = Tally::new(&plan);
        tally.add(&read_run(&run(1, &[], Outcome::Pass)));
        let summary = tally.finish(
            &comparison,
            vec!["shard 2/2 is missing".to_owned(); problems],
            interrupted,
        );
        let xml = tribunal_reports::campaign::junit(&summary).unwrap();
        assert_eq!(xml.contains("<error"), interrupted || problems > 0, "{xml}");
    }
}

#[test]
fn secondary_failure_is_not_reported_as_new() {
    let second = |seed| {
        let mut run = run(seed, &["a", "b"], Outcome::Pass);
        run.failures[1].after = Some("a".to_owned());
        run
    };
    let status = |plan: &CampaignPlan, runs: &[CampaignRun]| {
        let summary = summary(plan, runs, None);
        let status = summary
            .failures
            .iter()
            .find(|failure| failure.id == "b")
            .map(|failure| failure.status);
        (status.expect("it is there"), summary.exit_code)
    };
    assert_eq!(status(&plan(&[]), &[second(1), second(2)]), (FailureStatus::Follows, 1));
    let alone = run(3, &["b"], Outcome::Pass);
    assert_eq!(
        status(&plan(&[]), &[second(1), alone.clone()]),
        (FailureStatus::Follows, 1)
    );
    assert_eq!(status(&plan(&[]), &[alone, second(1)]), (FailureStatus::Follows, 1));
    // An accepted failure hides nothing.
    assert_eq!(
        status(&plan(&[("a", "2027-01-01")]), &[second(1)]),
        (FailureStatus::New, 1)
    );
}

#[test]
fn accepted_failure_expires_after_its_date() {
    let runs = [run(1, &["linearizable/stale-read/x"], Outcome::Pass)];
    let until = |day| summary(&plan(&[("linearizable/stale-read", day)]), &runs, None);
    let accepted = until("2026-12-21");
    assert_eq!(
        (accepted.exit_code, accepted.failures[0].status),
        (0, FailureStatus::Accepted)
    );
    let over = until("2026-12-20");
    assert_eq!((over.exit_code, over.failures[0].status), (1, FailureStatus::New));
    assert!(over.failures[0].accepted.is_some(), "the report says that it was");
    let other = summary(&plan(&[("linearizable/stale", "2027-01-01")]), &runs, None);
    assert_eq!(other.exit_code, 1, "a prefix must end at a slash");
}

/// Returns the summary of a complete campaign on the system `toy`, in which each run has one failure.
fn of_toy(plan: &mut CampaignPlan, path: &str, id: &str, baseline: Option<&CampaignSummary>) -> CampaignSummary {
    plan.cases[0].flags = vec![format!("--system={path}")];
    let runs = [1, 2, 3].map(|seed| CampaignRun {
        system: "toy".to_owned(),
        ..run(seed, &[id], Outcome::Pass)
    });
    summary(plan, &runs, baseline)
}

#[test]
fn failure_stays_known_with_more_faults_or_moved_system_file() {
    use FailureStatus::{Known, New};
    let stale = "linearizable/stale-read/read/kill";
    let plan = &mut plan(&[]);
    let first = of_toy(plan, "toy/store.toml", stale, None);
    for (path, id, expected) in [
        (
            "toy/store.toml",
            "linearizable/stale-read/read/kill-pause",
            &[Known][..],
        ),
        ("./toy/store.toml", stale, &[Known]),
        ("systems/toy.toml", stale, &[Known]),
        ("toy/store.toml", "linearizable/stale-read/update/kill", &[New, Known]),
        ("etcd", stale, &[New, Known]),
    ] {
        let failures = of_toy(plan, path, id, Some(&first)).failures;
        let statuses = Vec::from_iter(failures.iter().map(|failure| failure.status));
        assert_eq!(statuses, expected, "{id} on {path}");
    }
}

#[test]
fn accepted_failure_matches_system_name_or_path_else_warns() {
    for (failure, system, matches) in [
        ("no-crash", "toy", true),
        ("no-crash", "./toy/store.toml", true),
        ("no-crash/kill-pause", "toy", true),
        ("no-crash/wal_rs", "toy", false),
        ("no-crash", "to", false),
    ] {
        let mut plan = plan(&[(failure, "2027-01-01")]);
        plan.accepted[0].system = Some(system.to_owned());
        let mut summary = of_toy(&mut plan, "toy/store.toml", "no-crash/kill", None);
        assert_eq!(summary.exit_code == 0, matches, "{failure} on {system}");
        assert_eq!(unused_acceptances(&plan, &summary).is_empty(), matches);
        summary.cases[0].planned += 1;
        assert_eq!(unused_acceptances(&plan, &summary), [""; 0], "a missing run may match");
    }
}

/// A Kubernetes pod that exits with 0 has completed its index, and is not started again.
#[test]
fn interrupted_shard_exits_130() {
    let mut plan = plan(&[]);
    plan.shard = Shard { number: 1, of: 4 };
    let comparison = Comparison {
        baseline: None,
        only_new: false,
        today: "2026-12-21",
        policy: &ExitPolicy {
            fail_on: [FailOn::Harness].into(),
            expect_fail: false,
        },
    };
    let code = |is_interrupted| {
        let mut tally = Tally::new(&plan);
        tally.add(&read_run(&run(1, &["a"], Outcome::Pass)));
        tally.finish(&comparison, Vec::new(), is_interrupted).exit_code
    };
    assert_eq!([false, true].map(code), [0, 130]);
}

#[test]
fn coverage_is_met_if_any_run_of_a_case_meets_it() {
    let plan = plan(&[]);
    let [poor, good] = [Outcome::Fail, Outcome::Pass].map(|coverage| run(1, &[], coverage));
    assert_eq!(summary(&plan, &[poor.clone(), good], None).outcome, RunOutcome::Pass);
    let alone = summary(&plan, std::slice::from_ref(&poor), None);
    assert_eq!(alone.outcome, RunOutcome::InsufficientCoverage);
    assert!(
        alone
            .headline
            .starts_with("not enough was tested: of seed 1 (to accept this"),
        "{}",
        alone.headline
    );
    let mut part = plan.clone();
    part.shard = Shard { number: 1, of: 3 };
    let shard = summary(&part, &[poor], None);
    assert!(
        shard.headline.contains("not met in this shard: faults"),
        "{}",
        shard.headline
    );
    assert_eq!(
        shard.outcome,
        RunOutcome::Pass,
        "the merged campaign evaluates coverage"
    );
    assert_eq!(summary(&plan, &[], None).outcome, RunOutcome::InsufficientCoverage);
}

#[test]
fn case_without_runs_prevents_pass_unless_allowed() {
    let mut plan = plan(&[]);
    plan.cases.push(CampaignCase {
        name: "etcd.register".to_owned(),
        ..plan.cases[0].clone()
    });
    let mut tally = Tally::new(&plan);
    tally.add(&read_run(&run(1, &[], Outcome::Pass)));
    let incomplete = tally.every_case_ran_property();
    assert_eq!(only_new(tally.clone(), None).exit_code, 3);

    tally.allowed.push(CoverageGap::Cases);
    let accepted = only_new(tally.clone(), None);
    assert!(
        accepted.exit_code == 0 && accepted.headline.contains("not tested: some cases"),
        "{accepted:?}"
    );

    tally.add(&read_run(&CampaignRun {
        case: 1,
        ..run(1, &[], Outcome::Pass)
    }));
    BuiltInProperty::Cases.assert_expected_outcomes([tally.every_case_ran_property(), incomplete]);
}

fn only_new(tally: Tally, baseline: Option<&CampaignSummary>) -> CampaignSummary {
    let comparison = Comparison {
        baseline,
        only_new: true,
        today: "2026-12-21",
        policy: &ExitPolicy::default(),
    };
    tally.finish(&comparison, Vec::new(), false)
}

#[test]
fn known_stale_read_does_not_hide_a_lost_write() {
    let [stale, lost] = ["linearizable/stale-read/read/all", "durability/lost-write/read/all"];
    let mut both = run(1, &[stale, lost], Outcome::Pass);
    both.failures[1].after = Some(stale.to_owned());
    let code = |accepted: &[&str], known: &[&str]| {
        let baseline = summary(&plan(&[]), &[run(1, known, Outcome::Pass)], None);
        let plan = plan(&Vec::from_iter(accepted.iter().map(|id| (*id, "2099-01-01"))));
        let mut tally = Tally::new(&plan);
        tally.add(&read_run(&both));
        only_new(tally, Some(&baseline)).exit_code
    };

    assert_eq!(code(&["linearizable/stale-read"], &[]), 1);
    assert_eq!(code(&[], &[stale]), 1);

    // Before there were final reads, the same loss was found by another check.
    assert_eq!(code(&["linearizable/stale-read", "linearizable/lost-write"], &[]), 0);
    assert_eq!(code(&[], &[stale, "linearizable/lost-write/read/all"]), 0);
}
