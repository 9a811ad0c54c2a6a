//! What a failure is called, and that no sentence decides it.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;
use tribunal_history::Record as _;
use tribunal_history::campaign::{CampaignSummary, FailureStatus};

use crate::reference_store::{python, tribunal};

/// The members of stored files that hold Tribunal's own words.
const PROSE: [&str; 10] = [
    "headline", "title", "detail", "sentence", "context", "why", "reason", "brief", "remedy", "note",
];

fn store() -> Option<TempDir> {
    let file = include_str!("results/store.toml").replace("python3", &python()?);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("store.toml"), file).expect("written");
    fs::write(dir.path().join("server.py"), include_str!("results/server.py")).expect("written");
    Some(dir)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Runs the store with a flaw, and returns the IDs of its failures.
#[track_caller]
fn failures(dir: &TempDir, code: i32, flaw: &str, flags: &str) -> Vec<String> {
    let run = format!("run --system store.toml:flaw={flaw} --seed 1 --min-ok 1 --op-timeout 2s --keys 3 {flags}");
    tribunal(dir.path(), code, &run);
    let results: Value = serde_json::from_str(&read(&dir.path().join("runs/run/latest/results.json"))).expect("JSON");
    let failures = results["failures"].as_array().expect("a list").iter();
    Vec::from_iter(failures.map(|failure| failure["id"].as_str().expect("an ID").to_owned()))
}

const RESTART: &str = "--nemesis none --final-restart --time-limit 2s --liveness-bound 4s";

#[test]
fn key_that_a_serving_node_never_returns_is_a_violation() {
    let Some(dir) = store() else { return };
    let ids = failures(&dir, 1, "unreadable", RESTART);
    assert!(
        ids.len() == 1 && ids[0].ends_with("checksum-mismatch/unreadable-key"),
        "{ids:?}"
    );
    assert!(read(&dir.path().join("runs/run/latest/summary.md")).contains("The last fault before that was kill"));
    assert!(failures(&dir, 0, "slow", RESTART).is_empty());
}

#[test]
fn node_that_never_opens_its_port_is_described_as_that() {
    let Some(dir) = store() else { return };
    let ids = failures(&dir, 1, "never-ready", RESTART);
    assert!(ids.len() == 1 && ids[0].ends_with("/not-ready"), "{ids:?}");
    assert!(read(&dir.path().join("runs/run/latest/summary.md")).contains("n1 has been running since"));
}

#[test]
fn write_is_lost_only_if_it_stays_lost_after_recovery() {
    let Some(dir) = store() else { return };
    for (flaw, is_lost) in [("replays", false), ("forgets", true)] {
        let flags = "--nemesis kill --nemesis-interval 1s --time-limit 6s --write-once-keys --fail-fast";
        let ids = failures(&dir, 1, flaw, flags);
        assert_eq!(
            ids.iter().any(|id| id.contains("lost-write")),
            is_lost,
            "{flaw}: {ids:?}"
        );
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry"));
    let files = entries.flat_map(|entry| match entry.file_type().expect("a type").is_dir() {
        true => files_in(&entry.path()),
        false => vec![entry.path()],
    });
    files.collect()
}

/// Returns the number of sentences that it has replaced.
fn reword(value: &mut Value, is_prose: bool) -> usize {
    match value {
        Value::String(text) if is_prose && !text.is_empty() => {
            "lorem ipsum".clone_into(text);
            1
        }
        Value::Array(items) => items.iter_mut().map(|item| reword(item, is_prose)).sum(),
        Value::Object(members) => members
            .iter_mut()
            .map(|(name, member)| reword(member, PROSE.contains(&name.as_str())))
            .sum(),
        _ => 0,
    }
}

fn reword_campaign(dir: &Path) {
    let names = [
        "runs.jsonl",
        "summary.json",
        "report.json",
        "finding.json",
        "results.json",
    ];
    for path in files_in(dir)
        .iter()
        .filter(|path| names.iter().any(|name| path.ends_with(name)))
    {
        let text = read(path);
        let values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        let mut values = Vec::from_iter(values.map(|value| value.expect("JSON")));
        let count: usize = values.iter_mut().map(|value| reword(value, false)).sum();
        assert!(count > 0 || path.ends_with("results.json"), "{}", path.display());
        fs::write(path, String::from_iter(values.iter().map(|value| format!("{value}\n")))).expect("written");
    }
}

/// Merges the stored campaign with itself as the baseline, and without one. Returns all that it decides.
fn decisions(dir: &Path, out: &str) -> Vec<String> {
    let mut decisions = Vec::new();
    for (code, flags, status) in [
        (1, "", FailureStatus::New),
        (3, " --baseline stored --only-new", FailureStatus::Known),
    ] {
        tribunal(dir, code, &format!("merge stored --out {out}{code}{flags}"));
        let summary = CampaignSummary::load(&dir.join(format!("{out}{code}/summary.json"))).expect("a summary");
        assert_eq!(summary.failures[0].status, status);

        decisions.extend(
            summary
                .failures
                .iter()
                .map(|one| format!("{} {:?} {}", one.id, one.status, one.counts)),
        );
        let properties = summary.cases.iter().flat_map(|case| &case.properties);
        decisions.extend(properties.map(|one| format!("{} {:?}", one.id, one.verdict)));
    }
    decisions
}

/// Renders each stored report again, and returns the shapes in its pictures. Texts may wrap differently.
fn pictures(dir: &Path) -> Vec<String> {
    let mut reports = files_in(&dir.join("stored"));
    reports.retain(|path| path.ends_with("report.json"));
    reports.sort();

    let mut shapes = Vec::new();
    for run in reports.iter().filter_map(|path| path.parent()) {
        fs::remove_file(run.join("report.html")).expect("removed");
        tribunal(dir, 0, &format!("report {}", run.display()));
        let page = read(&run.join("report.html"));

        let pictures = page.split(r#"id="drawing-"#).skip(1);
        let elements = pictures.flat_map(|rest| rest.split("</svg>").next().expect("a picture").split('<'));
        let classes = elements.filter_map(|element| {
            let (tag, rest) = element.split_once(' ')?;
            let class = rest.split_once(r#"class=""#)?.1.split('"').next()?;
            (tag != "text").then(|| format!("{tag}.{class}"))
        });
        shapes.extend(classes);
    }
    shapes
}

#[test]
fn rewording_a_stored_campaign_changes_no_id_status_picture_or_exit_code() {
    let Some(dir) = store() else { return };
    let dir = dir.path();
    let toy = "nemesis = 'none'\nfinal-restart = true\ntime-limit = '2s'\nliveness-bound = '3s'\nmin-ok = 1";
    let simulated = "world = 'simulation'\nnodes = 3\ntime-limit = '8s'\nnemesis = 'none'\ndefect = 'follower-serves-linearizable-read'";
    let campaign = format!(
        "seeds = 1\n\
         [[runs]]\nsystem = ['store.toml:flaw=crashes', 'store.toml:flaw=unreadable']\n{toy}\n\
         [[runs]]\nworkload = ['register', 'append']\n{simulated}\n"
    );
    fs::write(dir.join("campaign.toml"), campaign).expect("written");
    tribunal(dir, 1, "campaign campaign.toml --out stored");

    // The runs of the other system could not have shown its failures.
    let summary = read(&dir.join("stored/summary.md"));
    assert!(summary.contains("in 2 of 2 runs"), "{summary}");

    let before = (decisions(dir, "before"), pictures(dir));
    for id in ["no-crash/", "/unreadable-key/", "/stale-read/", "/g-single"] {
        assert!(before.0.iter().any(|line| line.contains(id)), "{id}: {:?}", before.0);
    }
    assert!(!before.1.is_empty());

    reword_campaign(&dir.join("stored"));
    assert_eq!((decisions(dir, "after"), pictures(dir)), before);
}
