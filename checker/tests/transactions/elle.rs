//! Histories from Elle's documentation and tests: rows of completions without processes or without invocations.

use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::import::read_any;
use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Outcome};

fn import_rows(name: &str, rows: &str) -> Vec<tribunal_history::Event> {
    let path = std::env::temp_dir().join(format!("tribunal-elle-{}-{name}.edn", std::process::id()));
    std::fs::write(&path, rows).expect("a temporary file");
    let imported = read_any(&path);
    let _ = std::fs::remove_file(&path);
    imported.expect("rows of transactions").events
}

fn check_rows(name: &str, rows: &str, consistency: Consistency) -> HistoryVerdict {
    let options = Options {
        consistency: Some(consistency),
        ..Options::default()
    };
    check("list-append", &import_rows(name, rows), &options).expect("transactions over lists")
}

#[test]
fn checks_rows_without_processes() {
    // The first one saw a write of the second to y, and the second wrote to x after the first.
    let rows = "{:type :ok, :value [[:append :x 1] [:r :y [1]]]}
        {:type :ok, :value [[:append :x 2] [:append :y 1]]}
        {:type :ok, :value [[:r :x [1 2]]]}";
    let verdict = check_rows("serializable", rows, Consistency::Serializable);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    assert_eq!(verdict.findings[0].class, AnomalyClass::G1c, "{}", verdict.detail);
}

#[test]
fn assumes_no_real_time_order_without_times() {
    // The second one did not see the first, which ended before it. But the second may have begun before that.
    let rows = "{:type :ok, :value [[:append :x 1]]}
        {:type :ok, :value [[:r :x nil]]}";
    let verdict = check_rows("alone", rows, Consistency::StrictSerializable);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
    // The transactions of one process are sequential, so here their order is known.
    let rows = "{:process 0, :type :ok, :value [[:append :x 1]]}
        {:process 0, :type :ok, :value [[:r :x nil]]}";
    let verdict = check_rows("in-turn", rows, Consistency::StrictSerializable);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    // This one began before the other process had ended.
    let rows = "{:process 0, :type :ok, :value [[:append :x 1]]}
        {:process 1, :type :ok, :value [[:r :x nil]]}";
    let verdict = check_rows("at-once", rows, Consistency::StrictSerializable);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
}

#[test]
fn import_keeps_failed_and_indeterminate_outcomes() {
    let rows = "[{:type :fail, :value [[:append :x 1]]} {:type :info, :value [[:append :x 2]]}
        {:type :ok, :f :txn, :value [[:r :x [2]]]}]";
    let events = import_rows("endings", rows);
    let operations = pair(&events).expect("pairs");
    assert_eq!(operations.len(), 3);
    assert!(operations.iter().all(|operation| operation.function == "txn"));
    let verdict = check_rows("endings-checked", rows, Consistency::StrictSerializable);
    assert_eq!(
        (verdict.outcome, verdict.indeterminate, verdict.failed),
        (Outcome::Pass, 1, 1)
    );
}
