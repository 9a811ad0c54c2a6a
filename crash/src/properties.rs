//! The properties of crash states, which the evaluator adds to those of every test.

use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::text::listed;
use tribunal_reports::{grouped, plural};

use super::plan::CrashPlan;
use super::recording::CrashKind;
use super::results::{FileOperationCoverage, SearchResults};
use tribunal_harness::checks::coverage::whole_run_property;
use tribunal_harness::checks::evaluate::ObservedTest;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::support::counted;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::{Assessment, BuiltInProperty, harness_status};

/// Number of kinds of file that a property lists.
const LISTED_MAX: usize = 12;

/// Number of states that a pass needs. With fewer, only the simplest losses have had a turn.
const STATES_MIN: u64 = 50;

/// The kinds of crash beside those of the workload, each with its ID and its description.
const SITUATIONS: [(CrashKind, &str, &str); 3] = [
    (CrashKind::Recovery, "crashes-in-recovery", "during a recovery"),
    (CrashKind::AfterKill, "crashes-after-kill", "after a plain kill"),
    (
        CrashKind::FailedSync,
        "crashes-after-failed-sync",
        "after a failed sync",
    ),
];

pub(super) fn properties(results: &SearchResults, spec: &RunSpec, errors: Vec<String>) -> Vec<Assessed> {
    let status = match errors.first() {
        Some(error) => Err(Assessment::error(error)),
        None => Ok("no errors".to_owned()),
    };
    let mut properties = vec![recovery_property(results, spec)];

    // More time would not help in the other cases, so no property should suggest it.
    let has_searched = results.obstacle.is_none() && spec.config.crash_state.is_none() && errors.is_empty();
    if let Some(obstacle) = &results.obstacle {
        properties.push(BuiltInProperty::PowerFailure.property(Assessment::untested(obstacle).fail_if_untested()));
    } else if has_searched {
        add_coverage(results, spec, &mut properties);
    }
    properties.push(harness_status("harness", "Test machine", status));

    // A test without a crash after any file operation has shown nothing, so no flag lets it pass.
    let mut kinds = results.coverage.iter();
    let has_crashed = kinds.any(|(name, kind)| name != "start" && kind.points_tried > 0) && !results.tried.is_empty();
    let allowed = (has_searched && has_crashed).then_some(&spec.config.allow_untested[..]);

    let totals = has_searched.then_some(&results.totals);
    let observations = ObservedTest::of_crash_test(spec, totals, &properties, allowed);
    observations.evaluate().properties
}

fn add_coverage(results: &SearchResults, spec: &RunSpec, properties: &mut Vec<Assessed>) {
    let plan = CrashPlan::from_spec(spec);
    properties.extend([
        crash_points_property(results, &plan, spec.time_limit),
        recordings_property(results, &plan),
    ]);

    properties.extend(results.unexercised_checks.values().flatten().cloned());
    properties.extend(results.declared_checks.iter().map(|(check, coverage)| {
        let gap = Assessment::untested("no tour completed a step, after which the nodes are compared");
        coverage
            .clone()
            .unwrap_or_else(|| check.property(gap.with_remedy("raise --time-limit").fail_if_untested()))
    }));
    let has_failure = !results.findings.is_empty() || results.totals.unprovoked_exit.is_some();
    properties
        .extend((has_failure && results.workloads.failed > 0).then(|| whole_run_property(results.workloads.succeeded)));
    properties.extend(single_node_property(spec));
    properties.extend(untested_workloads_property(spec));
    if !plan.fails_power {
        let reason = "the system file does not claim to tolerate them; to test them anyway, use --filesystem ext4";
        properties.push(BuiltInProperty::PowerFailure.property(Assessment::untested(reason)));
    }
    properties.extend(tour_step_properties(results));
    properties.extend(plan.is_cluster.then(|| bare_quorum_property(results)));
    properties.extend(file_operation_properties(results));
    for (kind, id, situation) in SITUATIONS
        .into_iter()
        .filter(|(kind, ..)| plan.fails_syncs || *kind != CrashKind::FailedSync)
    {
        let count = results.tried.get(&kind).copied().unwrap_or(0);
        let tried = Assessment::from_observation_count(count, plural(count, "state"));
        properties.push(BuiltInProperty::CrashSituation.property_with_name(id, &format!("Crashes {situation}"), tried));
    }
}

/// Returns a row for each step of the tour.
fn tour_step_properties(results: &SearchResults) -> impl Iterator<Item = Assessed> {
    results.tour.iter().map(|(name, step)| {
        let states = plural(step.states_tried, "state");
        let reason = step.miss.as_ref().map_or("no tour has finished it", |miss| &miss.0);
        let effective = Assessment::pass_if_observed(
            step.effective,
            |count| {
                format!(
                    "visible effect in {count} of {}; {states} tried",
                    plural(step.ended, "tour")
                )
            },
            format!("{reason} ({states} tried)"),
        );
        BuiltInProperty::TourStep.property_with_name(
            &format!("tour-{}", name.replace(' ', "-")),
            &format!("Tour: {name}"),
            effective,
        )
    })
}

fn bare_quorum_property(results: &SearchResults) -> Assessed {
    BuiltInProperty::BareQuorum.property(Assessment::pass_if_observed(
        results.quorums.values().map(|served| served.succeeded).sum::<u64>(),
        |count| {
            format!(
                "{} served before the other nodes had started",
                count.format_with_noun("bare quorum")
            )
        },
        match results.quorums.is_empty() {
            true => "no bare quorum was started",
            false => "the store served only once all nodes had started",
        },
    ))
}

/// Says how far a pass reaches, since a bug beyond these limits cannot show.
pub(super) fn describe_limits(results: &SearchResults, spec: &RunSpec) -> String {
    let values = match results.value_bytes_max {
        0 => "no large values".to_owned(),
        bytes => format!("values of up to {}", plural(u64::from(bytes), "byte")),
    };
    let mut parts = vec![
        format!(
            "up to {} of {}",
            counted(results.operations_max, "operation"),
            spec.clients.workload.name()
        ),
        values,
    ];

    // A register is removed only by a client that can also create it.
    let functions = spec
        .supported_functions()
        .filter(|_| spec.clients.workload.name() == "register");
    match functions.map(|functions| [functions.contains("create"), functions.contains("remove")]) {
        Some([false, true]) => parts.push("no `remove`, which needs `create`".to_owned()),
        Some([true, false]) => parts.push("no `create`, which needs `remove`".to_owned()),
        _ => {}
    }

    if spec.cluster.nodes > 1 {
        let effective = results.tour.values().filter(|step| step.effective > 0).count();
        parts.push(format!(
            "{effective} of {} steps of the tour had an effect",
            results.tour.len()
        ));
    }
    parts.join(", ")
}

/// Points out that only one node of a cluster was tested. A store may sync less once it has peers.
fn single_node_property(spec: &RunSpec) -> Option<Assessed> {
    let usual = spec.cluster.usual_nodes;
    let reason = format!("only one node was started; to test the cluster, use --nodes {usual}");
    (spec.cluster.nodes == 1 && usual > 1).then(|| BuiltInProperty::WholeCluster.property(Assessment::untested(reason)))
}

/// Names the workloads of the system that this test leaves out. Only some of them check that a transaction is atomic.
fn untested_workloads_property(spec: &RunSpec) -> Option<Assessed> {
    let tested = spec.clients.workload.name();
    let others = spec
        .system
        .functions
        .keys()
        .filter(|name| *name != tested)
        .collect_vec();
    let reason = format!("only {tested} was run; to test {}, use --workload", listed(&others));
    (!others.is_empty()).then(|| BuiltInProperty::Workloads.property(Assessment::untested(reason)))
}

fn recovery_property(results: &SearchResults, spec: &RunSpec) -> Assessed {
    let tried = plural(results.tried.values().sum::<u64>(), "state");
    let retried = match (results.retried.count, &results.retried.last) {
        (0, _) => String::new(),
        (count, problem) => format!("; {count} needed more time or a new client ({problem})"),
    };
    let is_cluster = spec.cluster.nodes > 1;
    let assessment = match (
        &results.findings[..],
        (results.undecided.count, &results.undecided.last),
    ) {
        ([], (0, _)) if results.tried.is_empty() => Assessment::untested("no state was tried"),
        ([], (0, _)) => Assessment::pass_if_observed(
            results.witnesses,
            |count| format!("{tried} recovered, {count} of them with acknowledged writes to lose{retried}"),
            "no crash came between an acknowledged write and a read; make sure that the workload has both",
        ),
        ([], (count, reason)) => Assessment::undecided(format!("{count} of {tried} were not decided: {reason}")),
        _ if results.failed == 0 => {
            Assessment::violated("the store failed before any crash of all nodes; its logs are in findings/1")
        }
        (findings, _) => Assessment::violated(format!(
            "{} of {tried} failed, with {}; the files of the first are in findings/1{}",
            grouped(results.failed),
            counted(findings.len(), "cause"),
            if is_cluster { "" } else { "/data" }
        )),
    };
    match is_cluster {
        true => BuiltInProperty::CrashRecovery.property_with_name(
            BuiltInProperty::CrashRecovery.id(),
            "The cluster recovers from every crash state",
            assessment,
        ),
        false => BuiltInProperty::CrashRecovery.property(assessment),
    }
}

fn recordings_property(results: &SearchResults, plan: &CrashPlan) -> Assessed {
    let cut = format!(
        "cut short after {} file operations",
        grouped(plan.file_operations_max() as u64)
    );
    let sentence = |count| match results.truncated_recordings {
        0 => format!("{count} complete"),
        truncated => format!("{count} complete, and {truncated} {cut}"),
    };
    let is_cut = results.truncated_recordings > 0;
    let reason = match is_cut {
        true => format!("every recording was {cut}; raise --time-limit, or configure the store to write less"),
        false => "nothing was recorded".to_owned(),
    };
    BuiltInProperty::Recordings.property(
        Assessment::pass_if_observed(results.whole_recordings, sentence, reason).fail_if_required_and_untested(is_cut),
    )
}

/// Describes what more time would add to a test that is too short for a pass, with the share that it has done.
pub(super) fn coverage_shortfall(results: &SearchResults, plan: &CrashPlan) -> Option<(String, f64)> {
    let states: u64 = results.tried.values().sum();
    if states == 0 {
        return Some(("before the first crash".to_owned(), 0.0));
    }

    let kinds = || results.coverage.iter();
    let tried = kinds().filter(|(_, kind)| kind.points_tried > 0).count();
    let untried = kinds()
        .filter(|(_, kind)| kind.is_required && kind.points_tried == 0)
        .collect_vec();
    if let Some((example, _)) = untried.last() {
        let all = tried + untried.len();
        let when = format!("after {tried} of {all} kinds of file operation, before \"{example}\"");
        return Some((when, tried as f64 / all as f64));
    }

    let mut missed_steps = results
        .tour
        .iter()
        .filter(|(_, step)| plan.is_cluster && step.ended == 0);
    if let Some((name, _)) = missed_steps.next() {
        let share = 1.0 - (missed_steps.count() + 1) as f64 / results.tour.len() as f64;
        return Some((format!("before the tour had finished the step \"{name}\""), share));
    }

    let share = (states as f64 / STATES_MIN as f64).min(1.0);
    let is_missed = |kind| results.waiting.contains(&kind) && !results.tried.contains_key(&kind);
    match SITUATIONS.into_iter().find(|(kind, ..)| is_missed(*kind)) {
        Some((_, _, situation)) => Some((format!("before the first crash {situation}"), share)),
        None => (states < STATES_MIN).then(|| (format!("after {states} of at least {STATES_MIN} states"), share)),
    }
}

/// Returns the property that keeps a test which was too short from passing.
fn crash_points_property(results: &SearchResults, plan: &CrashPlan, time_limit: Duration) -> Assessed {
    let assessment = match coverage_shortfall(results, plan) {
        _ if results.coverage.len() == 1 => {
            Assessment::untested("the node did not write to {data}").with_remedy("make the store keep its files there")
        }
        Some((when, share)) => {
            // Twice the time that the rest would take at this pace, rounded up to half minutes. The factor is capped,
            // because recording takes much of a very short test.
            let needed = (time_limit + results.overtime).as_secs_f64() * (2.0 / share).min(8.0);
            let seconds = (needed / 30.0).ceil() * 30.0;
            Assessment::untested(format!("time ran out {when}"))
                .with_remedy(format!("run again with --time-limit {seconds}s"))
        }
        None => {
            let kinds = results.coverage.values().filter(|kind| kind.points_tried > 0).count();
            Assessment::from_observation_count(kinds, counted(kinds, "kind"))
        }
    };
    let title = "The power failed after every kind of file operation";
    BuiltInProperty::CrashPoints.property_with_name(
        BuiltInProperty::CrashPoints.id(),
        title,
        assessment.fail_if_untested(),
    )
}

fn file_operation_properties(results: &SearchResults) -> Vec<Assessed> {
    let kinds = results.coverage.iter();
    let by_verb = kinds.filter_map(|(name, kind)| Some((name.split_once(' ')?, kind)));

    let mut properties = Vec::new();
    for (verb, kinds) in &by_verb.chunk_by(|((verb, _), _)| *verb) {
        let kinds: Vec<_> = kinds.map(|((_, file), kind)| (file, kind)).collect();
        let all = sum_coverage(kinds.iter().map(|(_, kind)| *kind));
        let listed = kinds.iter().take(LISTED_MAX);
        let mut detail = listed
            .map(|(file, kind)| format!("{file}: {}", format_coverage_counts(kind)))
            .join("; ");
        if kinds.len() > 1 {
            detail = format!("{} · {detail}", format_coverage_counts(&all));
        }

        let tried = Assessment::from_observation_count(all.points_tried, detail);
        properties.push(BuiltInProperty::CrashSituation.property_with_name(
            &format!("crashes-after-{verb}"),
            &format!("Crashes after {verb}"),
            tried,
        ));
    }
    properties
}

pub(super) fn sum_coverage<'a>(kinds: impl Iterator<Item = &'a FileOperationCoverage>) -> FileOperationCoverage {
    kinds.fold(FileOperationCoverage::default(), |sum, kind| FileOperationCoverage {
        points: sum.points + kind.points,
        points_tried: sum.points_tried + kind.points_tried,
        states: sum.states + kind.states,
        states_tried: sum.states_tried + kind.states_tried,
        ..sum
    })
}

fn format_coverage_counts(kind: &FileOperationCoverage) -> String {
    let tried = grouped(kind.points_tried);
    let points = grouped(kind.points);
    format!(
        "{tried} of {points} points, {} of {} states",
        grouped(kind.states_tried),
        format_possible_states(kind)
    )
}

fn format_possible_states(kind: &FileOperationCoverage) -> String {
    match kind.states.max(kind.states_tried as f64) {
        states if states < 1e7 => format!("about {}", grouped(states as u64)),
        states if states < 1e60 => format!("about 10^{:.0}", states.log10()),
        _ => "more than 10^60".to_owned(),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::finding::CrashFinding;
    use crate::results::StepCoverage;
    use crate::symptom::Symptom;
    use tribunal_harness::fixtures::resolved;
    use tribunal_harness::verdict::outcome::{decide, exit_code};

    const CLUSTER: &[&str] = &["--nodes=3"];

    pub(crate) fn sufficient_results() -> SearchResults {
        let mut results = SearchResults {
            tried: [(CrashKind::Workload, 90), (CrashKind::FailedSync, 5)].into(),
            waiting: [CrashKind::FailedSync].into(),
            witnesses: 80,
            whole_recordings: 1,
            ..SearchResults::default()
        };
        for name in ["start", "write log", "sync log"] {
            let kind = results.coverage.entry(name.to_owned()).or_default();
            kind.is_required = true;
            kind.points_tried = 1;
        }
        results
    }

    /// Returns the exit code and one property of a sufficient test, after a change to its results.
    fn verdict_after_change(id: &str, flags: &[&str], change: impl FnOnce(&mut SearchResults)) -> (u8, Assessed) {
        let mut results = sufficient_results();
        change(&mut results);

        let mut flags = flags.to_vec();
        flags.extend((flags != CLUSTER).then_some("--nodes=1"));
        let all = properties(&results, &resolved(&flags, |_| {}).expect("valid flags"), Vec::new());
        let code = exit_code(decide(&all, false));
        (code, all.into_iter().find(|property| property.id() == id).expect(id))
    }

    /// Returns a property before and after a change that must turn exit code 0 into 3.
    fn with_gap(id: &str, change: impl FnOnce(&mut SearchResults)) -> [Assessed; 2] {
        let cases = [
            verdict_after_change(id, &[], |_| {}),
            verdict_after_change(id, &[], change),
        ];
        assert_eq!([cases[0].0, cases[1].0], [0, 3], "{cases:?}");
        cases.map(|(_, property)| property)
    }

    #[test]
    fn declared_status_needs_a_tour_that_has_seen_every_node() {
        let check = BuiltInProperty::Statuses;
        let row =
            |nodes: u64| check.property(Assessment::from_observation_count(nodes, String::new()).fail_if_untested());
        for (tours, expected) in [
            (&[None][..], 3),
            (&[Some(0), None], 3),
            (&[Some(0), Some(3), Some(0), None], 0),
        ] {
            let (code, _) = verdict_after_change(check.id(), &[], |results| {
                results.declared_checks.insert(check, None);
                for nodes in tours {
                    results.add_declared_check(check, nodes.map(row));
                }
            });
            assert_eq!(code, expected, "{tours:?}");
        }
    }

    #[test]
    fn recovery_passes_only_with_crash_after_acknowledged_write() {
        let id = BuiltInProperty::CrashRecovery.id();
        let [held, untested] = with_gap(id, |results| results.witnesses = 0);
        let (_, failed) = verdict_after_change(id, &[], |results| {
            results.findings.push(CrashFinding::new(
                Symptom::new(crate::symptom::EXITS, ""),
                "later",
                "",
                "",
                Vec::new(),
            ))
        });
        BuiltInProperty::CrashRecovery.assert_expected_outcomes([held, failed, untested]);
    }

    #[test]
    fn single_node_of_a_cluster_is_named() {
        let with = |flag, usual| {
            let spec = resolved(&[flag], |machine| machine.defaults.nodes = usual);
            single_node_property(&spec.expect("valid flags"))
        };
        assert_eq!([with("--nodes=1", 1), with("--nodes=3", 5)], [None, None]);
        BuiltInProperty::WholeCluster.assert_expected_outcomes([with("--nodes=1", 3).expect("a gap")]);
    }

    #[test]
    fn further_check_needs_a_witness_in_one_history() {
        for (witnesses, expected) in [([0, 0, 0], 3), ([0, 1, 0], 0)] {
            let (code, _) = verdict_after_change("harness", &[], |results| {
                for count in witnesses {
                    let assessment = Assessment::from_observation_count(count, String::new());
                    results.add_check_result(&BuiltInProperty::Consistency.property(assessment));
                }
            });
            assert_eq!(code, expected);
        }
    }

    #[test]
    fn search_limits_and_truncated_recordings_prevent_pass() {
        BuiltInProperty::CrashPoints.assert_expected_outcomes(with_gap("crash-points", |results| {
            results.tried.insert(CrashKind::Workload, 11);
        }));
        BuiltInProperty::CrashSituation.assert_expected_outcomes(with_gap("crashes-after-failed-sync", |results| {
            results.tried.remove(&CrashKind::FailedSync);
        }));
        BuiltInProperty::Recordings.assert_expected_outcomes(with_gap("recordings", |results| {
            results.whole_recordings = 0;
            results.truncated_recordings = 1;
        }));
    }

    #[test]
    fn allow_untested_accepts_partial_but_not_zero_crash_coverage() {
        let code = |tried: &str, flags| {
            let only = |results: &mut SearchResults| {
                for (name, kind) in &mut results.coverage {
                    kind.points_tried = u64::from(name == tried);
                }
            };
            verdict_after_change("crash-points", flags, only).0
        };
        assert_eq!(code("write log", &[]), 3);
        assert_eq!(code("write log", &["--allow-untested=faults"]), 3);
        assert_eq!(code("write log", &["--allow-untested=crash-points"]), 0);
        assert_eq!(code("start", &["--allow-untested=crash-points"]), 3);
    }

    #[test]
    fn cluster_coverage_requires_attempting_every_tour_step() {
        let with = |ended, effective| {
            let step = StepCoverage {
                ended,
                effective,
                ..StepCoverage::default()
            };
            verdict_after_change("tour-lag", CLUSTER, |results| {
                results.tour = [("lag".to_owned(), step)].into()
            })
        };
        assert_eq!([with(1, 1).0, with(1, 0).0, with(0, 0).0], [0, 0, 3]);
        BuiltInProperty::TourStep.assert_expected_outcomes([with(1, 1).1, with(1, 0).1]);
    }

    #[test]
    fn store_unavailable_with_bare_quorum_still_passes() {
        let cases = [true, false].map(|has_served| {
            verdict_after_change("bare-quorum", CLUSTER, |results| {
                results.quorums.entry([].into()).or_default().add(has_served)
            })
        });
        assert_eq!([cases[0].0, cases[1].0], [0, 0]);
        BuiltInProperty::BareQuorum.assert_expected_outcomes(cases.map(|(_, property)| property));
    }
}
