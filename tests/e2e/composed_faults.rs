//! Users' own faults, membership commands, sequences and overlap, with the store in `composed/`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::process::Command;

use tempfile::TempDir;
use tribunal_history::{Event, FaultKind, NemesisAction, NemesisEvent, NodeId, Outcome, Record as _, Report, jsonl};

/// Returns a directory with a copy of the store, or `None` if Python is not installed. `edit` replaces a text in the
/// system file.
fn copy(edit: (&str, &str)) -> Option<TempDir> {
    if Command::new("python3").arg("--version").output().is_err() {
        crate::support::skip("there is no python3".to_owned());
        return None;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let system = include_str!("composed/store.toml").replace(edit.0, edit.1);
    for (name, text) in [
        ("store.toml", system.as_str()),
        ("server.py", include_str!("composed/server.py")),
        ("client.py", include_str!("toy/client.py")),
    ] {
        fs::write(directory.path().join(name), text).expect("written");
    }
    Some(directory)
}

/// A finished run of a copy of the store.
struct Run {
    directory: TempDir,
    output: String,
    report: Report,
    faults: Vec<NemesisEvent>,
}

impl Run {
    fn new(flags: &str, edit: (&str, &str)) -> Option<Self> {
        let directory = copy(edit)?;
        let words = format!(
            "run --system store.toml --seed 1 --concurrency 3 --rate 20 --min-ok 1 --liveness-bound 60s \
             --no-sensitivity {flags}"
        );
        let mut command = Command::new(crate::support::program());
        let output = command.args(words.split(' ')).current_dir(directory.path()).output();
        let output = output.expect("the binary runs");
        let output = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        let run = directory.path().join("runs/run/latest");
        let report = Report::load(&run.join("report.json")).unwrap_or_else(|_| panic!("{output}"));
        let events = jsonl::read(&run.join("history.jsonl.gz")).expect("a history");
        let faults = events.into_iter().filter_map(|event| match event {
            Event::Nemesis(event) => Some(event),
            _ => None,
        });
        Some(Self {
            faults: faults.collect(),
            directory,
            output,
            report,
        })
    }

    fn events(&self, action: NemesisAction) -> impl Iterator<Item = &NemesisEvent> {
        self.faults.iter().filter(move |event| event.action == action)
    }

    fn exists(&self, path: &str) -> bool {
        self.directory.path().join(path).exists()
    }

    fn coverage(&self) -> (Outcome, &str) {
        let mut properties = self.report.properties.iter();
        let property = properties.find(|property| property.id == "faults-effective");
        let property = property.expect("every run has it");
        (property.verdict, &property.detail)
    }
}

const UNCHANGED: (&str, &str) = ("", "");

#[test]
fn sequence_runs_nested_and_custom_faults() {
    let Some(run) = Run::new("--nemesis nested --time-limit 20s", UNCHANGED) else {
        return;
    };
    assert!(run.report.findings.is_empty(), "{}", run.output);
    assert_eq!(run.coverage().0, Outcome::Pass, "{}", run.output);
    let started: Vec<&NemesisEvent> = run.events(NemesisAction::Start).collect();
    let [pause, kill, suspend, mark] = started.as_slice() else {
        panic!("one round: {started:?}")
    };
    assert_eq!((kill.kind, &kill.nodes), (FaultKind::Kill, &pause.nodes));
    let resumed = run.events(NemesisAction::Stop).next().expect("a stop");
    assert!(resumed.kind == FaultKind::Pause && resumed.seq < kill.seq);
    assert_eq!((suspend.nodes.len(), mark.nodes.as_slice()), (3, &[NodeId(2)][..]));
    let is_proof = |event: &NemesisEvent| event.detail.contains("n3: suspended-n3");
    assert!(run.events(NemesisAction::Effective).any(is_proof), "{:?}", run.faults);
    assert!(run.exists("marked-n2") && run.exists("members/n3") && !run.exists("suspended-n3"));
}

#[test]
fn custom_fault_reveals_data_loss_or_is_reported_ineffective() {
    let flags = "--nemesis forget,harmless --exclude n1 --nemesis-interval 2s --time-limit 10s";
    let Some(run) = Run::new(flags, UNCHANGED) else { return };
    assert!(!run.report.findings.is_empty(), "{}", run.output);
    let (verdict, detail) = run.coverage();
    assert!(verdict == Outcome::Fail && detail.contains("harmless 0 of"), "{detail}");
    assert!(run.faults.iter().all(|event| !event.nodes.contains(&NodeId(1))));
}

#[test]
fn membership_commands_reveal_data_loss_on_removal() {
    let lossy = (
        "\"rmdir members/{name}\"",
        "\"sh -c 'rmdir members/{name} elements/*'\"",
    );
    let flags = "--nemesis member-replace,member-grow --nemesis-interval 3s --time-limit 14s";
    for edit in [UNCHANGED, lossy] {
        let Some(run) = Run::new(flags, edit) else { return };
        let members = fs::read_dir(run.directory.path().join("members")).expect("a directory");
        assert!(members.count() > 3, "{}", run.output);
        let log = fs::read_to_string(run.directory.path().join("runs/run/latest/nodes/n4/log"));
        assert!(log.expect("n4 was started").starts_with("started joined"));
        // On a slow machine, the time may be over before the replacement begins.
        let is_replaced = |event: &NemesisEvent| event.kind == FaultKind::MemberReplace;
        if edit == UNCHANGED || run.events(NemesisAction::Effective).any(is_replaced) {
            assert_eq!(run.report.findings.is_empty(), edit == UNCHANGED, "{}", run.output);
        }
    }
}

#[test]
fn check_that_succeeds_before_the_fault_proves_nothing() {
    let flags = "--nemesis harmless --nemesis-interval 1s --time-limit 4s";
    let Some(run) = Run::new(flags, ("check = \"false\"", "check = \"true\"")) else {
        return;
    };
    let (verdict, detail) = run.coverage();
    assert!(verdict == Outcome::Fail && detail.contains("even before"), "{detail}");
}

#[test]
fn check_that_works_on_other_nodes_leaves_a_gap_for_one() {
    let table = "[fault.blind]\ntarget = 'n2'\nstart = 'touch blind-n1'\ncheck = 'ls blind-{name}'\n\
                 [sequence.turns]\nrest = '1m'\nsteps = [{ fault = 'blind', target = 'n1', for = '200ms' }, \
                 { fault = 'blind', for = '200ms' }, { fault = 'blind', for = '200ms' }]\n[membership]";
    let Some(run) = Run::new("--nemesis turns --time-limit 6s", ("[membership]", table)) else {
        return;
    };
    let gap = run.report.properties.iter().find(|one| one.id == "exercised");
    let is_gap = gap.is_some_and(|gap| gap.verdict == Outcome::Fail && gap.detail.contains("blind on n2"));
    assert!(is_gap, "{}", run.output);
}

#[test]
fn doctor_tries_member_commands_and_faults() {
    let Some(directory) = copy(UNCHANGED) else { return };
    let system = directory.path().join("store.toml");
    let text = fs::read_to_string(&system).expect("a system file");
    fs::write(system, text.replace("start = \"true\"", "start = \"false\"")).expect("written");

    let mut command = Command::new(crate::support::program());
    let output = command
        .args(["doctor", "store.toml"])
        .current_dir(directory.path())
        .output();
    let output = output.expect("the binary runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    for row in [
        "ok     [membership]: the list of members no longer has n3; then",
        "wrong  [fault.harmless]",
        "not tried: [fault.mark]",
    ] {
        assert!(text.contains(row), "{text}");
    }
}

#[test]
fn rediscover_fails_if_fixed_version_still_has_bug() {
    let Some(directory) = copy(UNCHANGED) else { return };
    let bugs = "[[runs]]\nsystem = \"store.toml\"\nnemesis = \"forget\"\nconcurrency = 3\nrate = 20\n\
                time-limit = \"8s\"\nbug = { issue = 1, url = \"u\", effect = \"e\", fixed = \"store.toml\" }\n";
    fs::write(directory.path().join("bugs.toml"), bugs).expect("written");
    for (release, code, expected) in [("affected", 0, "store.toml, after "), ("fixed", 1, "| store.toml: ")] {
        let mut command = Command::new(crate::support::program());
        command.args(["rediscover", "--file", "bugs.toml", "--only", release]);
        let output = command.current_dir(directory.path()).output().expect("the binary runs");
        let table = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(table.contains(expected), "{table}");
        fs::remove_dir_all(directory.path().join("elements")).expect("removed");
    }
}
