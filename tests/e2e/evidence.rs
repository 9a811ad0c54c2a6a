//! The evidence that the report of a real store keeps.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;

use tempfile::TempDir;

use crate::reference_store::{python, tribunal};

const SYSTEM: &str = r#"
network = "auto"
holds = "echo last {number} {option.password}"
options = { mode = "synced", password = "none" }
node = { count = 1, command = "python3 -S store.py {host} {client_port} {data} {option.mode} {option.password}" }
[client]
api = "line"
register.read = { send = "{key}", ok = '^(\d+)', absent = '^none' }
register.write = { send = "{key} {value}", ok = '^\d' }
"#;

const LIGHT: &str = "--time-limit 2s --rate 30 --op-timeout 5s --min-ok 1 --no-sensitivity --nemesis none --seed 1";

fn store() -> Option<TempDir> {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("toy.toml"), SYSTEM.replace("python3", &python()?)).expect("written");
    fs::write(dir.path().join("store.py"), include_str!("evidence/store.py")).expect("written");
    Some(dir)
}

fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).expect(name)
}

#[test]
fn lost_write_names_unsynced_file_without_secrets() {
    if let Err(reason) = tribunal_world_process::try_own_disks(crate::support::program().as_ref()) {
        return crate::support::skip(reason);
    }
    let Some(dir) = store() else { return };
    let run = format!("run --system toy.toml:mode=unsynced,password=hunter2 --disk volatile --final-restart {LIGHT}");
    let terminal = tribunal(dir.path(), 1, &run);

    let files = ["summary.md", "report.json"].map(|name| read(&dir, &format!("runs/run/latest/{name}")));
    assert!(files[0].contains("- System: toy.toml\n"), "{}", files[0]);
    for text in files.iter().chain([&terminal]) {
        for expected in [
            "n1 had not synced journal",
            "to journal (offset 0",
            "KeyError: 'no index for ...'",
        ] {
            assert!(
                text.contains(expected) && !text.contains("hunter2"),
                "{expected}: {text}"
            );
        }
    }
}

#[test]
fn late_replay_after_final_restart_loses_no_write() {
    let Some(dir) = store() else { return };
    let system = read(&dir, "toy.toml") + r#"leader = { send = "leader", ok = '^(n1)' }"#;
    fs::write(dir.path().join("toy.toml"), system).expect("written");
    tribunal(
        dir.path(),
        1,
        &format!("run --system toy.toml:mode=late --final-restart {LIGHT}"),
    );
    let summary = read(&dir, "runs/run/latest/summary.md");
    assert!(
        summary.contains("Stale read") && !summary.to_lowercase().contains("lost write"),
        "{summary}"
    );
}

#[test]
fn differing_replicas_keep_their_dumps_and_saved_test_pins_no_network() {
    let Some(dir) = store() else { return };
    tribunal(
        dir.path(),
        1,
        &format!("run --system toy.toml --nodes 2 --liveness-bound 3s {LIGHT}"),
    );
    assert_eq!(read(&dir, "runs/run/latest/nodes/n2/holds.txt"), "last 2 none\n");
    assert!(read(&dir, "runs/run/latest/report.json").contains(r"1 line on n2, but not on n1:\n  last 2"));
    assert!(read(&dir, "runs/run/latest/summary.md").contains("set `count = 1`"));

    tribunal(dir.path(), 0, "rerun --trust --repeat 1 --save saved.toml");
    assert!(!read(&dir, "saved.toml").contains("network"));
}

#[test]
fn passing_campaign_keeps_one_log_of_a_survived_exception() {
    let Some(dir) = store() else { return };
    let runs =
        "[[runs]]\nsystem = 'toy.toml'\nseeds = 2\ntime-limit = '2s'\nop-timeout = '5s'\nmin-ok = 1\nnemesis = 'none'";
    fs::write(dir.path().join("c.toml"), runs).expect("written");
    let output = tribunal(dir.path(), 0, "campaign c.toml --out out");

    let (_, rest) = output
        .split_once("KeyError: 'no index for none' (in 2 runs; logs in ")
        .expect(&output);
    let (kept, _) = rest.split_once(')').expect(rest);
    assert!(read(&dir, &format!("out/{kept}/nodes/n1/log")).contains("KeyError"));
    assert_eq!(
        fs::read_dir(dir.path().join("out").join(kept).join(".."))
            .unwrap()
            .count(),
        1
    );
}
