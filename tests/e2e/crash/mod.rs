//! `tribunal crash-test`, on small embedded stores that each have one classic crash bug.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

mod cluster;
mod matrix;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tribunal_history::{Record as _, Report};
use tribunal_runner::Test;
use tribunal_world_process::try_own_disks;

use crate::support;

/// Each store, with words from the finding of its bug. `|` separates alternatives.
const STORES: [(&str, &str); 17] = [
    ("dsync-header", "No sync of db"),
    ("ignored-sync-error", "A sync of log failed"),
    ("rename-without-sync", "write to new"),
    ("dir-after-rename", "No sync of the data directory"),
    ("commit-before-data", "db"),
    ("torn-overwrite", "write to snapshot"),
    ("truncate-large", "snapshot"),
    ("truncate-small", "snapshot"),
    ("log-deleted-early", "lost"),
    ("recovery-not-repeatable", "restart"),
    // Which comes first depends on when the kernel writes the mapped pages back.
    ("mmap-without-sync", "write to db|stores to mapped memory"),
    (
        "commit-in-log",
        "reached the disk. No sync of log separates them. This can happen on ext4",
    ),
    ("commit-in-header", "No sync of db separates them"),
    ("append-garbage", "extended the file, but left"),
    ("sync-retry", "A sync of log failed"),
    (
        "dir-after-create",
        "the creation of log was lost. No sync of the data directory follows it. POSIX allows",
    ),
    ("recovery-without-sync", "only data that a read returned after the kill"),
];

/// Returns a directory with the stores, or `None` if this machine cannot run them.
fn stores() -> Option<TempDir> {
    if let Err(reason) = try_own_disks(Path::new(support::program())) {
        support::skip(reason);
        return None;
    }
    let directory = tempfile::tempdir().expect("a directory");
    // The wrapper of a version manager would take most of the time of each state.
    let python = Command::new("python3")
        .args(["-c", "import sys; print(sys.executable)"])
        .output();
    let python = format!("'{}'", String::from_utf8_lossy(&python.expect("Python").stdout).trim());
    let file = include_str!("stores.toml").replace("python3", &python);
    fs::write(directory.path().join("stores.toml"), file).expect("written");
    fs::write(directory.path().join("stores.py"), include_str!("stores.py")).expect("written");
    Some(directory)
}

/// Runs Tribunal, and returns its exit code and its output.
fn tribunal(directory: &TempDir, line: &str) -> (i32, String) {
    let mut command = Command::new(support::program());
    let output = command
        .args(line.split(' '))
        .current_dir(directory)
        .output()
        .expect("it runs");
    let text = [output.stdout, output.stderr].map(String::from_utf8_lossy_owned);
    (output.status.code().expect("an exit code"), text.concat())
}

/// Searches until the first finding. Only a bug that is out of reach takes the whole time.
fn assert_found(directory: &TempDir, system: &str, words: &str) {
    let line = format!("crash-test --system {system} --seed 1 --fail-fast --time-limit 2m");
    let (code, output) = tribunal(directory, &line);
    let is_explained = words.split('|').any(|one| output.contains(one));
    assert!(code == 1 && is_explained, "{system}: {output}");
}

/// Gives the test more time for as long as it has covered too little. Without a time limit, it goes on until it has
/// covered enough, for up to three minutes. That costs less than starting again.
fn assert_passes(directory: &TempDir, flags: &str) {
    let attempt = |limit| tribunal(directory, &format!("crash-test --seed 1 {flags}{limit}"));
    let mut attempts = [" --time-limit 4s", "", " --time-limit 3m"].into_iter().map(attempt);
    let (code, output) = attempts.find(|(code, _)| *code != 3).expect("enough coverage");
    assert!(code == 0 && output.contains("crash points"), "{flags}: {output}");
}

#[test]
#[ignore = "full tier: a crash test for each store"]
fn every_class_of_bug_is_found_and_explained() {
    let Some(directory) = stores() else { return };
    for (store, words) in STORES {
        assert_found(&directory, &format!("stores.toml:store={store}"), words);
    }
}

#[test]
fn log_store_passes_only_with_synced_writes() {
    let Some(directory) = stores() else { return };
    fs::write(directory.path().join("log.toml"), include_str!("log.toml")).expect("written");
    fs::write(directory.path().join("log.py"), include_str!("log.py")).expect("written");

    assert_passes(&directory, "--system log.toml --filesystem ext4");
    assert_found(&directory, "log.toml:writes=unsynced --filesystem ext4", "final polls");
}

/// The states of `ext4` are among those of `posix`, as a test of the model shows.
#[test]
#[ignore = "full tier: a crash test for each store"]
fn stores_pass_with_bugs_disabled() {
    let Some(directory) = stores() else { return };
    // Without their bugs, the other stores are the same as one of these.
    let distinct = "truncate-large commit-in-header commit-in-log log-deleted-early mmap-without-sync sync-retry \
         dir-after-create dsync-header random-names";
    for store in distinct.split(' ') {
        assert_passes(&directory, &format!("--system stores.toml:store={store},bug=off"));
    }
    assert_passes(
        &directory,
        "--system stores.toml:store=dir-after-create --filesystem ext4",
    );
}

#[test]
#[ignore = "full tier: a crash test for each store"]
fn a_long_first_start_does_not_hide_a_missing_sync() {
    let Some(directory) = stores() else { return };
    assert_found(&directory, "stores.toml:store=long-first-start", "write to log");
    let report = Report::load(&directory.path().join("runs/crash-test/latest/report.json")).expect("the report");
    let recovery = report.properties.iter().find(|one| one.id == "crash-recovery");
    let detail = &recovery.expect("the property").detail;
    let numbers = detail.split([' ', ';']).filter_map(|word| word.parse::<u32>().ok());
    assert!(numbers.max().is_some_and(|states| states < 50), "{detail}");
}

#[test]
fn reports_intermittent_data_loss() {
    let Some(directory) = stores() else { return };
    assert_found(
        &directory,
        "stores.toml:store=forgets-once",
        "failed in 1 of 5 recoveries",
    );
}

#[test]
fn too_short_test_suggests_longer_time_limit() {
    let Some(directory) = stores() else { return };
    let (code, output) = tribunal(&directory, "crash-test --system stores.toml --time-limit 1ms");
    assert!(code == 3 && output.contains("--time-limit 30s"), "{output}");
}

#[test]
fn a_finding_keeps_its_files_and_can_be_repeated() {
    let Some(directory) = stores() else { return };
    assert_found(&directory, "stores.toml:store=commit-in-log", "repeat:");
    let run = directory.path().join("runs/crash-test/latest");
    let log = fs::read(run.join("findings/1/data/log")).expect("the state");
    assert!(log.ends_with(b"commit") && log[log.len() - 22..][..16] == [0; 16]);
    assert!(
        fs::read_to_string(run.join("report.html"))
            .expect("the page")
            .contains("<td class=\"lost\">✗ write 4096")
    );
    assert!(!run.join("workers").exists());
    let report = Report::load(&run.join("report.json")).expect("the report");
    assert!(
        report.findings[0].sentence.as_str().len() < 700,
        "{:?}",
        report.findings[0]
    );
    assert!(
        report.commands[0].contains(" crash-test --filesystem posix --seed 1 --system"),
        "{:?}",
        report.commands
    );
    let (code, output) = tribunal(
        &directory,
        "run --from runs/crash-test/latest --system stores.toml:store=commit-in-log --fail-fast",
    );
    assert!(code == 1 && output.contains("No sync of log"), "{output}");
}

#[test]
#[ignore = "full tier: a crash test for each store"]
fn reports_output_flood_hang_bad_response_and_integrity_failure() {
    let Some(directory) = stores() else { return };
    assert_found(&directory, "stores.toml:store=flood", "the node floods its output");
    assert_found(&directory, "stores.toml:store=babble", "does not follow the protocol");
    let file = fs::read_to_string(directory.path().join("stores.toml")).expect("read");
    fs::write(directory.path().join("short.toml"), file.replace("10s", "3s")).expect("written");
    assert_found(&directory, "short.toml:store=hang", "the node does not start");
    let check = "integrity = \"sh -c 'test $(wc -c < {data}/log) -lt 20'\"\n";
    fs::write(directory.path().join("checked.toml"), check.to_owned() + &file).expect("written");
    assert_found(&directory, "checked.toml", "the integrity check fails");
    let check = "integrity = \"test -s {data}/log\"\n";
    fs::write(directory.path().join("checked.toml"), check.to_owned() + &file).expect("written");
    assert_passes(&directory, "--system checked.toml");
}

#[test]
fn crash_test_runs_from_rust_api_and_campaign() {
    let Some(directory) = stores() else { return };
    let system = "stores.toml:store=dir-after-rename";
    tribunal_runner::use_tribunal_program(support::program());
    let builder = Test::builder().system(directory.path().join(system)).crash_test();
    let builder = builder.enable("fail-fast").time_limit(Duration::from_secs(120));
    builder
        .runs_dir(directory.path())
        .run()
        .expect("a report")
        .assert_violated();

    let flags = "crash-test = true\nfail-fast = true\ntime-limit = \"2m\"";
    let campaign = format!("seeds = 1\n[[runs]]\nsystem = \"{system}\"\n{flags}\n");
    fs::write(directory.path().join("campaign.toml"), campaign).expect("written");
    let (code, output) = tribunal(&directory, "campaign campaign.toml");
    assert!(code == 1 && output.contains("rename of new to snapshot"), "{output}");
}

#[test]
fn embedded_template_fails_only_without_directory_sync() {
    let Some(directory) = stores() else { return };
    assert_eq!(tribunal(&directory, "init toy --embedded").0, 0);
    assert_passes(&directory, "--system toy/store.toml");
    let path = directory.path().join("toy/engine.py");
    let source = fs::read_to_string(&path).expect("read");
    fs::write(path, source.replace("os.fsync(os.open(directory, os.O_RDONLY))", "")).expect("written");
    assert_found(&directory, "toy/store.toml", "the creation of log was lost");
}

/// The server listens on all addresses, and exits unless it has a network namespace of its own.
#[test]
#[ignore = "full tier: a long crash test"]
fn server_stays_on_the_private_network() {
    let Some(directory) = stores() else { return };
    if !crate::network::has_private_network() {
        return;
    }
    let outside = fs::read_link("/proc/self/ns/net").expect("our namespace");
    let guard =
        format!("import os\nassert os.readlink('/proc/self/ns/net') != {outside:?}, 'reachable from outside'\n");
    let system = include_str!("../crash_window/store.toml").replace("BUG {client}", "none 0.0.0.0:{client_port}");
    for (name, text) in [
        ("server.py", guard + include_str!("../crash_window/server.py")),
        ("client.py", include_str!("../toy/client.py").to_owned()),
        ("private.toml", format!("network = 'private'\n{system}")),
        ("plain.toml", system),
    ] {
        fs::write(directory.path().join(name), text).expect("written");
    }

    assert_passes(&directory, "--system private.toml --filesystem ext4");
    assert_passes(&directory, "--system plain.toml --filesystem ext4 --network private");

    let (code, output) = tribunal(&directory, "crash-test --system private.toml --network proxy");
    assert!(code == 4 && output.contains("reachable from outside"), "{output}");
}

#[test]
#[ignore = "full tier: a long crash test"]
fn eventual_consistency_does_not_excuse_a_lost_write() {
    let Some(directory) = stores() else { return };
    let file = fs::read_to_string(directory.path().join("stores.toml")).expect("read");
    let file = format!("guarantees.set = 'eventual'\n{}", file.replace("10s", "3s"));
    fs::write(directory.path().join("eventual.toml"), file).expect("written");

    assert_found(&directory, "eventual.toml:store=dir-after-create", "lost write");
    assert_passes(&directory, "--system eventual.toml:store=dir-after-create,bug=off");
}

#[test]
fn crash_test_supports_setup_command_and_leader_routing() {
    let Some(directory) = stores() else { return };
    let file = fs::read_to_string(directory.path().join("stores.toml")).expect("read");
    let file = format!("setup = 'true'\nleader = 'echo n1'\n{file}route = 'leader'\n");
    fs::write(directory.path().join("routed.toml"), file).expect("written");

    assert_passes(&directory, "--system routed.toml:store=dir-after-create,bug=off");
}

#[test]
fn unsupported_syscall_is_not_reported_as_store_bug() {
    let Some(directory) = stores() else { return };
    let (code, output) = tribunal(&directory, "crash-test --system stores.toml:store=unnamed-file");
    assert!(code == 3 && output.contains("O_TMPFILE"), "{output}");

    // A store that does without the call gets no such excuse.
    assert_found(
        &directory,
        "stores.toml:store=probes-and-never-syncs",
        "cannot see sync(2)",
    );
}

#[test]
fn state_outside_data_directory_exits_3() {
    let Some(directory) = stores() else { return };
    let line = "crash-test --system stores.toml:store=log-elsewhere --seed 1 --time-limit 2m";
    let (code, output) = tribunal(&directory, line);
    assert!(code == 3 && output.contains("keep all its state in {data}"), "{output}");
}

#[test]
fn run_reports_syscall_unsupported_by_volatile_disk() {
    let Some(directory) = stores() else { return };
    assert_eq!(tribunal(&directory, "init toy --lang python").0, 0);
    let path = directory.path().join("toy/server.py");
    let server = fs::read_to_string(&path).expect("read");
    let sync = "        os.fsync(log)\n";
    assert!(server.contains(sync));

    // It is the file system that decides whether this store crashes.
    let needs_call = "        try:\n            os.open(data, os.O_WRONLY | os.O_TMPFILE)\n        \
                      except OSError:\n            os._exit(7)\n";
    for (code_after_sync, expected, words) in [(needs_call, 4, "O_TMPFILE"), ("        os._exit(7)\n", 1, "exited")] {
        fs::write(&path, server.replace(sync, &format!("{sync}{code_after_sync}"))).expect("written");
        let line = "run --system toy/store.toml --disk volatile --nemesis none --fail-fast";
        let (code, output) = tribunal(&directory, line);
        assert!(code == expected && output.contains(words), "{code}: {output}");
    }
}

#[test]
fn server_template_fails_only_if_large_values_are_unsynced() {
    let Some(directory) = stores() else { return };
    assert_eq!(tribunal(&directory, "init toy --lang python").0, 0);
    assert_passes(&directory, "--system toy/store.toml");

    for (name, old, new) in [
        ("store.toml", "[client]", "[client]\nvalue_bytes = 9000"),
        ("client.py", "int(said.split()[1])", "said.split()[1]"),
        (
            "server.py",
            "        os.fsync(log)",
            "        len(value) > 4096 or os.fsync(log)",
        ),
    ] {
        let path = directory.path().join("toy").join(name);
        let text = fs::read_to_string(&path).expect("read");
        assert!(text.contains(old), "{name} lacks {old}");
        fs::write(path, text.replace(old, new)).expect("written");
    }
    assert_found(&directory, "toy/store.toml", "the write to log");
}
