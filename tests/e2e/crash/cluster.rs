//! `tribunal crash-test --nodes 3`, on the reference store.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tribunal_world_process::try_own_disks;

use crate::reference_store::{copy_store, tribunal};
use crate::support::{program, skip};

/// Returns a directory with the store, whose system file begins with `more`.
fn store(more: &str) -> Option<TempDir> {
    if let Err(reason) = try_own_disks(Path::new(program())) {
        skip(reason);
        return None;
    }
    copy_store(more)
}

/// Searches until the first finding, and returns the output. Only a bug that is out of reach takes the whole time.
#[track_caller]
fn finding(dir: &Path, bug: &str) -> String {
    let system = format!("--system store.toml:bug={bug}");
    tribunal(
        dir,
        1,
        &format!("crash-test {system} --nodes 3 --seed 1 --fail-fast --time-limit 10m"),
    )
}

/// Gives the test more time for as long as it has covered too little, and returns the output.
#[track_caller]
fn pass(dir: &TempDir, system: &str) -> String {
    pass_within(dir, system, &[Some(60), Some(180), Some(480)])
}

/// Like [`pass`], with these time limits in seconds. `None` is the default, which grows with missing coverage.
#[track_caller]
fn pass_within(dir: &TempDir, system: &str, limits: &[Option<u32>]) -> String {
    let mut attempts = limits.iter().map(|limit| {
        let flag = limit.map_or_else(String::new, |seconds| format!(" --time-limit {seconds}s"));
        super::tribunal(
            dir,
            &format!("crash-test --system {system} --nodes 3 --seed 1 -v{flag}"),
        )
    });
    let (code, output) = attempts.find(|(code, _)| *code != 3).expect("enough coverage");
    assert_eq!(code, 0, "{output}");
    output
}

#[test]
fn correct_store_passes() {
    // A sequence that isolates a node allows the tour's partitions too.
    let faults = "nemesis.faults = ['cut']\nsequence.cut.steps = [{ fault = 'isolate', for = '1s' }]";
    let Some(dir) = store(faults) else { return };
    // A minute is too short on a slow machine, and starting again costs more than going on.
    let output = pass_within(&dir, "store.toml", &[None, Some(480)]);
    assert!(!output.contains("skipped"), "{output}");
    assert!(
        output.contains("at level ext4") && output.contains("bare quorums served"),
        "{output}"
    );
}

#[test]
#[ignore = "full tier: a pass needs a whole tour"]
fn crash_test_finds_leader_despite_slow_probe() {
    let Some(dir) = store("timeouts.leader = '3s'") else {
        return;
    };
    let output = pass(&dir, "store.toml");
    assert!(output.contains("a deposed leader returns: visible effect"), "{output}");
}

#[test]
#[ignore = "full tier: a further crash test of a cluster"]
fn finds_follower_that_skips_sync() {
    let Some(dir) = store("") else { return };
    let output = finding(dir.path(), "follower-skips-sync");
    assert!(
        output.contains("the write to log") && output.contains("restarted first"),
        "{output}"
    );
}

#[test]
#[ignore = "full tier: a crash test of a cluster, and its repetition"]
fn finds_and_reruns_unsynced_snapshot_on_the_private_network() {
    let Some(dir) = store("") else { return };
    if !crate::network::has_private_network() {
        return;
    }
    let dir = dir.path();
    let output = finding(dir, "received-snapshot-not-synced");
    assert!(
        output.contains("to snapshot.received") && output.contains("The tour was at the step"),
        "{output}"
    );

    let run = dir.join("runs/crash-test/latest").canonicalize().expect("the run");
    let page = fs::read_to_string(run.join("report.html")).expect("the page");
    for node in ["n1", "n2", "n3"] {
        assert!(run.join("findings/1").join(node).join("data/log").exists());
        assert!(page.contains(&format!(">{node}</th>")), "{node} has no lane");
    }

    let rerun = format!("rerun {}", run.display());
    tribunal(dir, 64, &rerun);
    assert!(tribunal(dir, 1, &format!("{rerun} --trust")).contains("1 of 1 state failed"));

    fs::remove_dir_all(run.join("findings/1/n2")).expect("removed");
    assert!(tribunal(dir, 4, &format!("{rerun}/findings/1 --trust")).contains("n2/data"));
}

#[test]
#[ignore = "full tier: a crash test for each bug"]
fn finds_planted_raft_recovery_bugs() {
    let Some(dir) = store("") else { return };
    for (bug, words) in [
        ("compact-before-snapshot", "entries are missing"),
        ("overwritten-tail-returns", "FAIL"),
        ("term-before-entries", "FAIL"),
    ] {
        let output = finding(dir.path(), bug);
        assert!(output.contains(words), "{bug}: {output}");
    }
}

#[test]
#[ignore = "full tier: a pass needs a whole tour"]
fn store_without_fsync_passes_if_power_failures_are_excluded() {
    let Some(dir) = store("search.tolerates.power_failures = false\nnemesis.exclude = ['isolate:leader']") else {
        return;
    };
    let output = pass(&dir, "store.toml:bug=no-fsync");
    assert!(output.contains("not tested: power failures"), "{output}");
    assert!(output.contains("a deposed leader returns: skipped"), "{output}");
}

#[test]
#[ignore = "full tier: a pass needs a whole tour"]
fn store_unavailable_with_bare_quorum_still_passes() {
    let Some(dir) = store("timeouts.recovery = '8s'") else {
        return;
    };
    replace_in(&dir, "raft.py", "len(self.members) // 2 + 1", "len(self.members)");
    let output = pass(&dir, "store.toml");
    assert!(output.contains("recovery by a bare quorum"), "{output}");
}

/// Only n1 of this toy has data, so one of its quorums never serves.
#[test]
#[ignore = "full tier: a pass needs a whole tour"]
fn process_kill_preserves_mmap_writes() {
    let Some(dir) = store("") else { return };
    tribunal(dir.path(), 0, "init toy --lang python");
    let mapping = "os.ftruncate(log, 1 << 20); memory = __import__('mmap').mmap(os.open(path, os.O_RDWR), 0); memory.seek(len(intact))";
    replace_in(&dir, "toy/server.py", "os.ftruncate(log, len(intact))", mapping);
    replace_in(&dir, "toy/server.py", "os.write(log, ", "memory.write(");
    replace_in(&dir, "toy/server.py", "        os.fsync(log)\n", "");
    replace_in(
        &dir,
        "toy/store.toml",
        "[node]",
        "search.tolerates.power_failures = false\ntimeouts.recovery = '6s'\n[node]",
    );

    pass(&dir, "toy/store.toml");
    tribunal(
        dir.path(),
        1,
        "crash-test --system toy/store.toml --nodes 3 --filesystem ext4 --fail-fast",
    );
}

#[test]
fn excluded_kills_and_state_outside_the_data_directory_exit_3() {
    let Some(dir) = store("nemesis.exclude = ['kill:all']") else {
        return;
    };
    let command = "crash-test --system store.toml --nodes 3";
    assert!(tribunal(dir.path(), 3, command).contains("--exclude none"));

    replace_in(&dir, "store.toml", "{data}", "{data}/../..");
    replace_in(
        &dir,
        "server.py",
        "os.chdir(data)",
        "os.makedirs(f'{data}/of-{name}', exist_ok=True); os.chdir(f'{data}/of-{name}')",
    );
    let output = tribunal(dir.path(), 3, &format!("{command} --exclude none"));
    assert!(output.contains("keep all its state in {data}"), "{output}");
}

#[track_caller]
fn replace_in(dir: &TempDir, name: &str, old: &str, new: &str) {
    let text = fs::read_to_string(dir.path().join(name)).expect("a file");
    assert!(text.contains(old), "{name} lacks {old}");
    fs::write(dir.path().join(name), text.replace(old, new)).expect("written");
}
