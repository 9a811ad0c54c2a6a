//! Searches of the README's Redis, configured to sync every write.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::reference_store::tribunal;
use crate::support::skip;

/// Tests that need neither the volatile disk nor a fast machine.
const SHORT_TESTS: &str = "--system redis.toml --disk real --time-limit 5s --op-timeout 10s --min-ok 10";

/// Returns a directory with a system file that passes `flags` to Redis, or `None` if Redis is not installed.
fn redis_with(flags: &str) -> Option<TempDir> {
    if Command::new("redis-server").arg("--version").output().is_err() {
        skip("redis-server is not installed");
        return None;
    }

    let dir = tempfile::tempdir().expect("a directory");
    let flags = format!("--appendonly yes --appendfsync always {flags}");
    let file = include_str!("../../../docs/guide/redis.toml").replace("--appendonly yes", &flags);
    fs::write(dir.path().join("redis.toml"), file).expect("written");
    Some(dir)
}

#[test]
fn heavy_load_reveals_evicted_keys() {
    // The buffers of many clients fill this memory, while those of a few do not.
    let Some(dir) = redis_with("--maxmemory 2mb --maxmemory-policy allkeys-random") else {
        return;
    };
    let search = format!("search -v {SHORT_TESTS} --seed 5693 --jobs 1 --fail-fast");
    let out = tribunal(dir.path(), 1, &search);
    for wanted in [
        "load: heavy (1)",
        "largest test: 100 clients",
        "tours: the system has one node",
        "crash tests: ",
        "[[search.accepted]]",
    ] {
        assert!(out.contains(wanted), "{wanted}\n{out}");
    }

    // The same test passes without the limit.
    let repeat = out.lines().find(|line| line.starts_with("  repeat: ")).expect(&out);
    let (_, flags) = repeat.rsplit_once(" run ").expect(repeat);
    let correct = redis_with("").expect("Redis");
    tribunal(correct.path(), 0, &format!("run {flags}"));
}

#[test]
#[ignore = "full tier: the first crash test follows several live tests"]
fn crash_test_failure_names_its_assumption() {
    let Some(dir) = redis_with("") else { return };
    // Redis does not start if a power failure leaves zeros at the end of its log.
    let out = tribunal(dir.path(), 1, "search --system redis.toml --seed 48446 --fail-fast");
    for wanted in [
        "found by a crash test",
        "Bad file format",
        "`tolerates.power_failures = false` in the `[search]` table",
    ] {
        assert!(out.contains(wanted), "{wanted}\n{out}");
    }
}
