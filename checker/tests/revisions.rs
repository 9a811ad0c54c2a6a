//! etcd's contract: verdicts by revisions, and the names of violations.

use crate::support::History;
use tribunal_checker::{HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Event, Outcome, Revision, Value};

/// Sets the revision in the header of the last answer.
fn set_last_revision(history: &mut History, revision: i64) -> &mut History {
    match history.events.last_mut() {
        Some(Event::Ok(completion)) => completion.revision = Some(Revision(revision)),
        other => panic!("an answer, not {other:?}"),
    }
    history
}

fn check_etcd(history: &History) -> HistoryVerdict {
    let options = Options {
        owns_store: true,
        ..Options::default()
    };
    check("etcd-kv", &history.events, &options).expect("a history of etcd")
}

/// Returns the outcome, with the class of the first finding.
fn outcome(history: &History) -> (Outcome, Option<AnomalyClass>) {
    let verdict = check_etcd(history);
    (verdict.outcome, verdict.findings.first().map(|finding| finding.class))
}

#[test]
fn register_with_consistent_revisions_passes() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(1, "y", 2), 3);
    set_last_revision(history.read(0, "x", 1), 3);
    let verdict = check_etcd(&history);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
    assert_eq!(verdict.certificates_verified, 1);
    assert_eq!(verdict.engine, "revisions");
}

#[test]
fn reports_decreasing_revision_despite_correct_values() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(1, "y", 2), 3);
    set_last_revision(history.read(0, "x", 1), 2);
    let verdict = check_etcd(&history);
    assert_eq!(verdict.outcome, Outcome::Fail);
    assert_eq!(verdict.findings[0].class, AnomalyClass::RevisionContract);
    assert!(verdict.findings[0].minimised.proved_again);
    assert!(
        verdict
            .detail
            .as_str()
            .starts_with("the values are linearizable, but the revisions are inconsistent"),
        "{}",
        verdict.detail
    );
    let sentence = verdict.findings[0].sentence.as_str();
    assert!(sentence.contains("The revision went backward"), "{sentence}");
    assert_eq!(verdict.findings[0].operations.len(), 2);
}

#[test]
fn one_revision_for_two_changes_is_a_violation() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(1, "y", 2), 2);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::RevisionContract)));
}

#[test]
fn value_anomaly_keeps_its_class_with_revisions() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(1, "x", 2), 3);
    set_last_revision(history.read(0, "x", 1), 2);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::StaleRead)));
}

#[test]
fn reports_failed_write_that_took_effect() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    history.invoke(1, "write", crate::support::write("x", 2)).fail(1);
    set_last_revision(history.read(0, "x", 2), 3);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::FailedTookEffect)));
}

#[test]
fn indeterminate_write_explains_revision_gap() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    history.invoke(1, "write", crate::support::write("x", 2)).info(1);
    history.invoke(2, "write", crate::support::write("x", 3)).info(2);
    set_last_revision(history.write(0, "y", 4), 4);
    set_last_revision(history.read(0, "x", 3), 4);
    assert_eq!(outcome(&history).0, Outcome::Pass);
    // Both cannot have taken effect at the same revision.
    set_last_revision(history.read(0, "x", 2), 4);
    assert_eq!(outcome(&history).0, Outcome::Fail);
}

#[test]
fn unexplained_revision_is_violation_only_in_exclusive_store() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(0, "x", 2), 4);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::RevisionContract)));
    let shared = check("etcd-kv", &history.events, &Options::default()).expect("checked");
    assert_eq!(shared.outcome, Outcome::Unknown, "{}", shared.detail);
}

fn kv(key: &str, value: i64, modified: i64, created: i64, version: i64) -> Value {
    Value::map([
        ("key", key.into()),
        ("value", value.into()),
        ("mod", modified.into()),
        ("create", created.into()),
        ("version", version.into()),
    ])
}

fn range(history: &mut History, key: &str, kvs: Vec<Value>, serializable: bool) {
    let input = Value::map([("key", key.into()), ("serializable", serializable.into())]);
    history
        .invoke(5, "range", input)
        .ok(5, Value::map([("kvs", Value::List(kvs))]));
}

#[test]
fn serializable_read_may_be_stale_but_not_invented() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(0, "x", 2), 3);
    range(&mut history, "x", vec![kv("x", 1, 2, 2, 1)], true);
    set_last_revision(&mut history, 2);
    assert_eq!(outcome(&history).0, Outcome::Pass);
    range(&mut history, "x", vec![kv("x", 1, 2, 2, 1)], true);
    set_last_revision(&mut history, 3);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::RevisionContract)));
}

#[test]
fn checks_key_versions() {
    let mut history = History::default();
    set_last_revision(history.write(0, "x", 1), 2);
    set_last_revision(history.write(0, "x", 2), 3);
    range(&mut history, "x", vec![kv("x", 2, 3, 2, 2)], false);
    set_last_revision(&mut history, 3);
    assert_eq!(outcome(&history).0, Outcome::Pass);
    range(&mut history, "x", vec![kv("x", 2, 3, 2, 3)], false);
    set_last_revision(&mut history, 3);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::RevisionContract)));
}

#[test]
fn lease_expiry_deletes_all_its_keys_in_one_revision() {
    let lease = |history: &mut History, keys: [&str; 2]| {
        history
            .invoke(1, "lease-grant", Value::map([("lease", 7.into())]))
            .ok(1, Value::Null);
        for (key, revision) in keys.into_iter().zip(2..) {
            let put = Value::map([("key", key.into()), ("value", 1.into()), ("lease", 7.into())]);
            history.invoke(1, "put", put).ok(1, Value::Null);
            set_last_revision(history, revision);
        }
    };
    let mut history = History::default();
    lease(&mut history, ["x", "y"]);
    set_last_revision(history.read(0, "x", Value::Null), 4);
    set_last_revision(history.read(0, "y", Value::Null), 4);
    let verdict = check_etcd(&history);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
    let mut history = History::default();
    lease(&mut history, ["x", "y"]);
    set_last_revision(history.read(0, "x", Value::Null), 4);
    set_last_revision(history.read(0, "y", 1), 4);
    assert_eq!(outcome(&history), (Outcome::Fail, Some(AnomalyClass::RevisionContract)));
}

#[test]
fn transaction_writes_share_one_revision() {
    let put = |key: &str, value: i64| Value::map([("put", Value::map([("key", key.into()), ("value", value.into())]))]);
    let txn = Value::map([("then", Value::List(vec![put("x", 1), put("y", 2)]))]);
    let answer = Value::map([
        ("succeeded", true.into()),
        ("responses", Value::List(vec![Value::Null, Value::Null])),
    ]);
    let mut history = History::default();
    history.invoke(0, "txn", txn).ok(0, answer);
    set_last_revision(&mut history, 2);
    set_last_revision(history.read(1, "y", 2), 2);
    set_last_revision(history.write(1, "x", 3), 3);
    let verdict = check_etcd(&history);
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
}
