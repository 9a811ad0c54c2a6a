use std::time::Duration;

use tribunal_harness::fixtures::{ROWS, Recorded};
use tribunal_harness::verdict::outcome::{decide, exit_code};

use super::evaluate::{HistoryChecks, evaluate_execution};
use super::execution_record::ExecutionRecord;
use super::finding::CrashFinding;
use super::properties::properties;
use super::properties::tests::sufficient_results;
use super::recover::replica_comparison_result;
use super::symptom::{EXITS, Symptom};
use super::{ADMISSION_TIME_MIN, time_needed_by_new_worker};

/// Returns the exit code of a crash test in which every other execution was fine.
fn crash_test_of(recorded: Recorded) -> u8 {
    let exit = recorded
        .seen
        .unexpected_exits
        .first()
        .map(|exit| Symptom::new(EXITS, exit.as_str()));
    let divergence = recorded
        .seen
        .holdings
        .and_then(|dumps| replica_comparison_result(&dumps.assess(), true).err());
    let execution = ExecutionRecord {
        was_ready: true,
        progress: recorded.seen.progress,
        symptom: exit.or(divergence),
        ..ExecutionRecord::default()
    };
    let output = recorded.spec.checks.extensions.read_node_output(recorded.dir.path());
    let verdict = evaluate_execution(
        &recorded.spec,
        &execution,
        &recorded.events,
        HistoryChecks::All,
        &output,
    )
    .expect("no error");

    let mut results = sufficient_results();
    results.totals.output.add(output);
    results.totals.responses.add(verdict.responses);
    results.findings.extend(
        verdict
            .symptom
            .map(|symptom| CrashFinding::new(symptom, "later", "", "", Vec::new())),
    );
    exit_code(decide(&properties(&results, &recorded.spec, Vec::new()), false))
}

#[test]
fn crash_test_gives_the_verdict_of_a_run() {
    for (behavior, code, _) in ROWS {
        assert_eq!(crash_test_of(Recorded::new(behavior, 3)), code, "{behavior}");

        // A single node has no replica to differ from.
        let alone = if behavior == "diverging" { 0 } else { code };
        assert_eq!(crash_test_of(Recorded::new(behavior, 1)), alone, "{behavior}");
    }
}

#[test]
fn worker_admission_time_exceeds_tour_duration() {
    let slow_tour = Duration::from_secs(280);
    assert!(time_needed_by_new_worker(slow_tour) > slow_tour);
    assert_eq!(time_needed_by_new_worker(Duration::from_secs(5)), ADMISSION_TIME_MIN);
}
