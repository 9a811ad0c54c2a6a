//! Reads at followers, and a store that has only conditional writes.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;

use tempfile::TempDir;
use tribunal_history::{DrawnOperation, NodeId, Outcome, Property, Record as _, Report};

use crate::reference_store::{edit_system_file, python, tribunal};

const RUN: &str = "run --nemesis none --time-limit 3s --min-ok 1 --op-timeout 5s --system store.toml";

fn store() -> Option<TempDir> {
    let file = include_str!("followers/store.toml").replace("python3", &python()?);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("store.toml"), file).expect("written");
    fs::write(dir.path().join("server.py"), include_str!("followers/server.py")).expect("written");
    Some(dir)
}

#[track_caller]
fn run(dir: &TempDir, code: i32, options: &str) -> Report {
    tribunal(dir.path(), code, &format!("{RUN}:{options}"));
    Report::load(&dir.path().join("runs/run/latest/report.json")).expect("a report")
}

fn follower_reads(report: &Report) -> &Property {
    let property = report.properties.iter().find(|one| one.id == "follower-reads");
    property.expect("a row for the followers")
}

#[test]
fn stale_follower_fails_under_both_routes() {
    let Some(dir) = store() else { return };
    for route in ["leader", "node"] {
        edit_system_file(dir.path(), "route = \"leader\"", &format!("route = \"{route}\""));
        let report = run(&dir, 1, "followers=stale");
        let operations = &report.findings[0].operations;
        let is_from_follower = |one: &DrawnOperation| one.function == "read" && one.node != NodeId(1);
        assert!(operations.iter().any(is_from_follower), "{route}: {operations:?}");
        assert!(follower_reads(&report).detail.contains(" served "), "{route}");
    }
}

#[test]
fn follower_may_reject_or_redirect_reads() {
    let Some(dir) = store() else { return };
    for followers in ["reject", "redirect"] {
        let report = run(&dir, 0, &format!("followers={followers}"));
        let property = follower_reads(&report);
        assert!(
            property.verdict == Outcome::Pass && property.detail.contains("none was served"),
            "{property:?}"
        );
    }
}

#[test]
fn followers_that_are_stale_by_design_are_named_as_untested() {
    let Some(dir) = store() else { return };
    edit_system_file(dir.path(), "[client]", "[client]\nstale_followers = true");
    let report = run(&dir, 0, "followers=stale");
    assert!(report.verdict.headline.contains("reads on followers"), "{report:?}");
    assert!(follower_reads(&report).detail.contains("stale by design"));
}

#[test]
fn store_with_only_versioned_writes_is_checked() {
    let Some(dir) = store() else { return };
    edit_system_file(dir.path(), "absent = 404", "absent = 404, version.header = 'ETag'");
    edit_system_file(
        dir.path(),
        r#"register.write = { send = "PUT /{key}", body = "{value}", ok = 200 }"#,
        "register.create = { send = 'PUT /{key}?0', body = '{value}', ok = 200, mismatch = 409 }\n\
         register.cas = { send = 'PUT /{key}?{version}', body = '{to}', ok = 200, mismatch = 409 }",
    );

    let report = run(&dir, 0, "conditions=checked");
    for function in ["write", "cas"] {
        let counts = report.operations.iter().find(|counts| counts.function == function);
        assert!(counts.is_some_and(|counts| counts.ok > 1), "{:?}", report.operations);
    }
    run(&dir, 1, "conditions=ignored");
}
