//! A mistake in a system file is a setup error, and a bug in a store whose client works is a violation.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::assert_matches;
use std::fs;
use std::process::Command;

use inotify::{EventMask, Inotify, WatchMask};
use tempfile::TempDir;
use tribunal_history::{Record as _, Report};

use crate::reference_store::{python, tribunal};
use crate::support::program;

const RUN: &str = "run --system store.toml --nemesis none --min-ok 1 --seed 1 --no-sensitivity";

/// Returns a directory with the store, in whose system file the first occurrence of each text is replaced.
fn store(edits: &[(&str, &str)]) -> Option<TempDir> {
    let mut file = include_str!("setup/store.toml").to_owned();
    for (from, to) in edits {
        assert!(file.contains(from), "{from}");
        file = file.replacen(from, to, 1);
    }
    // Only now, because the path may contain one of those texts.
    let file = file.replace("python3", &python()?);

    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("store.toml", file.as_str()),
        ("server.py", include_str!("setup/server.py")),
        ("campaign.toml", "[[runs]]\nsystem = 'store.toml'\nnemesis = 'none'"),
    ] {
        fs::write(dir.path().join(name), text).expect("written");
    }
    Some(dir)
}

/// A setup error can take the whole start timeout, so that is raised only if the machine needs longer to start the node.
fn assert_setup_error(command: &str, edit: (&str, &str), code: i32, words: &str) {
    for timeout in ["2s", "10s", "60s"] {
        let Some(dir) = store(&[edit, ("90s", timeout)]) else {
            return;
        };
        let output = Command::new(program())
            .args(command.split(' '))
            .current_dir(&dir)
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        let is_late = ["timed out", "in time"].iter().any(|late| text.contains(late)) && !text.contains(words);
        if !is_late && !text.contains("not ready within") && !text.contains("does not start") {
            assert!(
                output.status.code() == Some(code) && text.contains(words),
                "{command}: {edit:?}: {text}"
            );
            return;
        }
    }
    panic!("{command}: the node did not start");
}

#[test]
fn each_mistake_exits_4_and_names_its_cause() {
    let run = format!("{RUN} --concurrency 1");
    let mistakes = [
        ("PUT", "POST", "returned `405 \"no such method\"`; check the method"),
        ("PUT /keys", "PUT /kv", "the path in `send` of `register.write`"),
        ("GET /keys", "GET /kv", "the path in `send` of `register.read`"),
        ("PUT /keys", "PUT /old", "`redirect = 308`"),
        ("\"{value}\"", "'v={value}'", "looks like an error"),
        ("ok = 200", "ok = 204", "check `ok` of `register.write`"),
        ("secret", "guess", "password or token in `headers`"),
        ("count = 1", "count = 2", "`route = \"leader\"`"),
        (
            ", absent = 404",
            "",
            "`GET /keys/k0` returned `404 \"no such key\"`; if this means that there is no value, make the rule `absent`",
        ),
        ("/value", "/data", "check `ok` of `register.read`"),
        ("{ pointer = \"/value\" }", "200", "with a `pointer`"),
        ("/value", "/version", "is not what was written"),
        ("/version", "/index", "the rule `version`"),
        ("503", "'done'", "narrow `rejected`"),
    ];

    // Each run mostly waits for its start timeout.
    let run = &run;
    std::thread::scope(|scope| {
        for some in mistakes.chunks(4) {
            scope.spawn(move || {
                for (right, wrong, words) in some {
                    assert_setup_error(run, (right, wrong), 4, words);
                }
            });
        }
    });
}

#[test]
fn response_that_never_changes_does_not_take_the_whole_start_timeout() {
    let run = format!("{RUN} --concurrency 1");
    let cases = [
        (run.as_str(), ("PUT", "POST"), 4),
        ("doctor store.toml", ("count = 1", "count = 2"), 1),
    ];
    std::thread::scope(|scope| {
        for (command, edit, code) in cases {
            scope.spawn(move || {
                let Some(dir) = store(&[edit]) else { return };
                let out = tribunal(dir.path(), code, command);
                assert!(out.contains("the same response for 10s"), "{out}");
            });
        }
    });
}

#[test]
fn faults_end_once_a_majority_has_crashed() {
    let exits = "sh -c '[ ! -e {data}/started ] && touch {data}/started && exec python3 -S server.py correct {name} {host} {client_port}'";
    let edits = [
        ("count = 1", "count = 3"),
        ("python3 -S server.py correct {name} {host} {client_port}", exits),
        ("operation = \"20s\"", "operation = \"1s\""),
        ("rejected = 503", "rejected = 503\nroute = 'leader'"),
    ];
    let Some(dir) = store(&edits) else { return };

    // No node starts a second time. Without an early end, the run would take an hour.
    let run = "run --system store.toml --nemesis kill --nemesis-interval 4s --time-limit 1h --seed 1 --no-sensitivity";
    let out = tribunal(dir.path(), 1, run);
    let violated = Vec::from_iter(out.lines().filter(|line| line.trim_start().starts_with("violated")));
    assert_matches!(violated[..], [only] if only.contains("No node crashes"),
        "{out}");
}

#[test]
fn every_command_reports_a_setup_error() {
    let has_fuse = tribunal_world_process::try_own_disks(program().as_ref()).is_ok();
    let commands = [
        ("doctor store.toml", 1),
        ("campaign campaign.toml", 4),
        ("search --system store.toml --budget 1s --jobs 1 --seed 1", 4),
    ];
    let crash_test = has_fuse.then_some(("crash-test --system store.toml --jobs 1", 4));
    for (command, code) in commands.into_iter().chain(crash_test) {
        assert_setup_error(command, ("PUT", "POST"), code, "check the method");
    }
}

#[test]
#[ignore = "full tier: runs every command"]
fn each_command_opens_the_system_file_once() {
    let varied =
        "options.size = { default = '1', values = ['1', '2'] }\nsearch.vary = ['size']\nname = 'toy-{option.size}'\n";
    let run = format!("{RUN} --concurrency 1 --time-limit 1s --repeat 2");
    for (command, code) in [
        (run.as_str(), 0),
        ("search --system store.toml --list", 0),
        ("campaign campaign.toml", 0),
        // Its last step finds that this store keeps its data only in memory.
        ("doctor store.toml", 1),
    ] {
        let Some(dir) = store(&[("", varied)]) else { return };
        let campaign =
            "[[runs]]\nsystem = ['store.toml', 'store.toml:size=2']\nnemesis = 'none'\ntime-limit = '1s'\nmin-ok = 1";
        fs::write(dir.path().join("campaign.toml"), campaign).expect("written");

        // The kernel merges equal events unless another one lies between them.
        let mut watcher = Inotify::init().expect("a watcher");
        let accesses = WatchMask::OPEN | WatchMask::CLOSE_NOWRITE;
        let watched = watcher.watches().add(dir.path().join("store.toml"), accesses);
        watched.expect("the file exists");
        tribunal(dir.path(), code, command);

        let mut buffer = [0; 4096];
        let events = watcher.read_events(&mut buffer).expect("some events");
        let opens = events.filter(|event| event.mask.contains(EventMask::OPEN));
        assert_eq!(opens.count(), 1, "{command}");
    }
}

#[test]
fn versioned_store_passes_after_a_slow_start() {
    let edits = [
        ("correct", "slow-start"),
        ("count = 1", "count = 2"),
        ("rejected", "route = 'leader'\nrejected"),
    ];
    let Some(dir) = store(&edits) else { return };
    let report = tribunal(dir.path(), 0, &format!("{RUN} --time-limit 3s --json"));

    let operations = Report::from_json(&report).expect("a report").operations;
    let swaps = operations.iter().find(|counts| counts.function == "cas");
    assert!(
        swaps.is_some_and(|swaps| swaps.ok > 0 && swaps.fail > 0),
        "{operations:?}"
    );
}

#[test]
fn wrong_data_from_a_working_client_is_a_violation() {
    for behavior in ["ignores-version", "forgets", "wrong-number", "damages-some"] {
        let Some(dir) = store(&[("correct", behavior)]) else {
            return;
        };
        let report = tribunal(dir.path(), 1, &format!("{RUN} --time-limit 2m --fail-fast --json"));
        let findings = Report::from_json(&report).expect("a report").findings;
        assert!(
            findings.iter().any(|one| one.property == "linearizable"),
            "{behavior}: {findings:?}"
        );
    }
}

#[test]
fn address_in_use_after_a_restart_is_explained() {
    // The connections that the node leaves behind must not block the addresses of other tests.
    let edits = [("correct", "no-reuse"), ("[node]", "network = 'private'\n[node]")];
    let Some(dir) = store(&edits).filter(|_| crate::network::has_private_network()) else {
        return;
    };
    let text = tribunal(
        dir.path(),
        1,
        &format!("{RUN} --time-limit 1s --final-restart --fail-fast"),
    );
    assert!(text.contains("SO_REUSEADDR"), "{text}");
}
