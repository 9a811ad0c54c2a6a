//! No command passes a store for a promise that it has not tested.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;

use tribunal_history::campaign::{CampaignSummary, FailureStatus};
use tribunal_history::{Outcome, Property, Record as _, Report};
use tribunal_world_process::try_own_disks;

use crate::reference_store::{copy_store, tribunal};
use crate::support::{program, skip};

/// A light workload, which passes however slow the machine is.
const LIGHT: &str = "--system store.toml --seed 1 --rate 30 --concurrency 1n --keys 3 --min-ok 1";

fn edit(dir: &Path, name: &str, old: &str, new: &str) {
    let text = fs::read_to_string(dir.join(name)).expect("a file");
    assert!(text.contains(old), "{name} lacks {old}");
    fs::write(dir.join(name), text.replace(old, new)).expect("written");
}

/// Runs the store, and returns one property.
#[track_caller]
fn property(dir: &Path, code: i32, flags: &str, id: &str) -> Property {
    let out = tribunal(dir, code, &format!("run {LIGHT} --no-sensitivity --json {flags}"));
    let mut properties = Report::from_json(&out).expect("a report").properties.into_iter();
    properties.find(|property| property.id == id).expect(id)
}

#[test]
fn broken_follower_fails_run_only_if_failover_is_required() {
    let Some(dir) = copy_store("sequence.nap.steps = [{ fault = 'pause', target = 'n3', for = '300ms' }]") else {
        return;
    };
    let dir = dir.path();
    let followers = |bound| {
        let flags = format!("--nemesis nap --time-limit 4s --liveness-bound {bound} --fail-on harness,coverage");
        property(dir, 0, &flags, "followers")
    };
    edit(dir, "store.toml", "holds = \"@client\"", "");
    edit(
        dir,
        "store.toml",
        "[client]",
        "[client]\nroute = 'leader'\nfailover = true",
    );
    assert_eq!(followers("60s").verdict, Outcome::Pass);

    // n3 accepts connections, and never joins the others.
    let idle = "import socket, sys, time\nif 'n3' in sys.argv:\n    host, port = sys.argv[5].rsplit(':', 1)\n    \
                server = socket.create_server((host, int(port)))\n    while True:\n        server.accept()[0].close()\n";
    edit(dir, "server.py", "if __name__", &format!("{idle}if __name__"));

    // On an overloaded machine, the same result is inconclusive.
    let failed = followers("8s");
    assert!(failed.detail.contains("and n3 did not complete a write"), "{failed:?}");

    edit(dir, "store.toml", "failover = true", "");
    let untested = followers("60s");
    assert_eq!(untested.verdict, Outcome::Vacuous);
    assert!(untested.detail.contains("n3 acknowledged no write"), "{untested:?}");
}

#[test]
fn files_outside_the_data_directory_leave_power_failures_untested() {
    if let Err(reason) = try_own_disks(Path::new(program())) {
        return skip(reason);
    }
    let Some(dir) = copy_store("sequence.late.steps = [{ fault = 'kill', at = '2s', for = '300ms' }]") else {
        return;
    };
    edit(dir.path(), "store.toml", "{data}", "elsewhere");
    fs::create_dir(dir.path().join("elsewhere")).expect("created");

    let flags = "--nodes 1 --disk volatile --nemesis late --time-limit 6s --liveness-bound 60s";
    let untested = property(dir.path(), 3, flags, "power-failure");
    assert!(
        untested.detail.contains("no killed node created a file in {data}"),
        "{untested:?}"
    );
}

#[test]
fn reports_open_file_outside_data_directory() {
    if let Err(reason) = try_own_disks(Path::new(program())) {
        return skip(reason);
    }
    let Some(dir) = copy_store("sequence.late.steps = [{ fault = 'kill', at = '2s', for = '300ms' }]") else {
        return;
    };
    edit(
        dir.path(),
        "server.py",
        "if __name__",
        "wal = open('1.wal', 'ab', 0)\nwal.write(b'x')\nif __name__",
    );

    let flags = "--nodes 1 --disk volatile --nemesis late --time-limit 6s --liveness-bound 60s";
    let untested = property(dir.path(), 3, flags, "power-failure");
    assert!(untested.detail.contains("1.wal, which survives"), "{untested:?}");
}

#[test]
fn fail_fast_still_makes_the_final_reads() {
    let Some(dir) = copy_store("") else { return };
    let flags = "--nodes 1 --nemesis none --lie stale-read --fail-fast --time-limit 1h";
    assert_eq!(property(dir.path(), 1, flags, "final-reads").verdict, Outcome::Pass);
}

#[test]
fn search_exits_3_if_configured_triggers_or_options_are_untested() {
    let Some(dir) = copy_store("nemesis.triggers = ['kill on log NEVER']") else {
        return;
    };
    let search =
        format!("search {LIGHT} --nodes 1 --nemesis none -w register --op-timeout 10s --budget 1s --out found");
    assert!(tribunal(dir.path(), 3, &search).contains("`kill on log NEVER` never fired"));

    let merged = tribunal(dir.path(), 0, "merge found --allow-untested triggers");
    assert!(merged.contains("some triggers"), "{merged}");

    edit(dir.path(), "store.toml", "{option.snapshot_every}", "50");
    let out = tribunal(dir.path(), 3, &format!("{search} --trigger none"));
    assert!(out.contains("search.vary names snapshot_every"), "{out}");
}

#[test]
fn accepted_failure_does_not_end_a_test() {
    let accepted = "search.accepted = [{ failure = 'no-crash', reason = 'known', until = 2999-01-01 }]";
    let Some(dir) = copy_store(&format!("logs.never = ['after the crash']\n{accepted}")) else {
        return;
    };

    // n3 crashes early in the workload, and the others report a problem some time later. The first requests write only k2.
    edit(
        dir.path(),
        "client.py",
        "    match request:",
        "    if request['type'] == 'write' and request['key'] != 'k2':\n        open('started', 'a').close()\n    match request:",
    );
    let script = "import os, sys, threading, time\ndef misbehave():\n    while not os.path.exists(sys.path[0] + '/started'):\n        \
                  time.sleep(0.1)\n    if 'n3' in sys.argv:\n        os._exit(1)\n    time.sleep(5)\n    \
                  print('after the crash')\nthreading.Thread(target=misbehave, daemon=True).start()\n";
    edit(dir.path(), "server.py", "if __name__", &format!("{script}if __name__"));

    let flags = "--nemesis none -w register --time-limit 6s --liveness-bound 2s --budget 1s --fail-fast --json";
    let out = tribunal(dir.path(), 1, &format!("search {LIGHT} {flags}"));
    let failures = CampaignSummary::from_json(&out).expect("a summary").failures;
    let statuses = Vec::from_iter(failures.iter().map(|failure| failure.status));
    assert_eq!(statuses, [FailureStatus::New, FailureStatus::Accepted], "{failures:#?}");
}

#[test]
fn cached_results_are_not_reused_after_store_changes() {
    let Some(dir) = copy_store("") else { return };
    let dir = dir.path();
    let file = "[[runs]]\nsystem = 'store.toml'\nnodes = 1\nnemesis = 'none'\ntime-limit = '1s'\nmin-ok = 1\n";
    fs::write(dir.join("campaign.toml"), file).expect("written");
    let shard = "campaign campaign.toml --shard 1/1 --out shard";
    let merge = "merge shard --out merged";
    for command in [shard, merge, shard] {
        tribunal(dir, 0, command);
    }
    assert!(!dir.join("shard/previous").exists(), "a finished shard stays finished");

    // The system file does not name this module.
    edit(dir, "raft.py", "\nimport ", "\nimport no_such_module, ");
    tribunal(dir, 0, &format!("{shard} --resume"));
    tribunal(dir, 4, shard);
    tribunal(dir, 4, merge);
    tribunal(dir, 0, "merge shard/previous/1");
    assert!(tribunal(dir, 4, "merge shard/previous/1 shard").contains("different versions"));
}

#[test]
fn check_does_not_pass_a_history_of_only_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let write =
        |value| ["invoke", "ok"].map(|kind| format!("{{:process 0, :type :{kind}, :f :write, :value {value}}}\n"));
    fs::write(
        dir.path().join("writes.edn"),
        String::from_iter((0..30).flat_map(write)),
    )
    .expect("written");
    for check in [
        "check --spec cas-register writes.edn",
        "check --spec cas-register --follow writes.edn",
    ] {
        tribunal(dir.path(), 3, check);
        tribunal(dir.path(), 0, &format!("{check} --allow-untested exercised"));
    }
}

#[test]
fn check_reports_coverage_gaps_from_client_layout() {
    let dir = tempfile::tempdir().expect("a directory");
    let save = |name: &str, client: fn(usize) -> usize| {
        let rows = (0..30).map(|row| {
            let function = ["write", "read"][row % 2];
            format!("{},{function},x,{},{row}0,{row}5,ok\n", client(row), row / 2)
        });
        let text = "client,operation,key,value,start,end,status\n".to_owned() + &String::from_iter(rows);
        fs::write(dir.path().join(name), text).expect("written");
    };
    save("requests.csv", |row| row);
    save("one.csv", |_| 1);
    save("two.csv", |_| 2);

    tribunal(dir.path(), 3, "check requests.csv --consistency sequential");
    tribunal(dir.path(), 0, "check requests.csv");
    tribunal(dir.path(), 0, "check one.csv --consistency sequential");
    assert!(tribunal(dir.path(), 0, "check one.csv two.csv").contains("the clients in the other files"));
}

#[test]
fn custom_check_that_never_runs_prevents_pass() {
    let Some(dir) = copy_store("check.audit = { command = 'false', workloads = ['bank'] }") else {
        return;
    };
    let exercised = property(dir.path(), 3, "--nemesis none --time-limit 3s", "exercised");
    assert!(exercised.detail.contains("audit never runs"), "{exercised:?}");
}
