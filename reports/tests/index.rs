//! The list of runs.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use tribunal_history::{Record as _, Report};
use tribunal_reports::index;

use crate::support;

fn add(runs: &Path, path: &str, report: &Report) {
    let dir = runs.join(path);
    fs::create_dir_all(&dir).expect("creates the directory");
    fs::write(dir.join("report.json"), report.to_json()).expect("writes");
}

fn page(runs: &Path) -> String {
    fs::read_to_string(index::update(runs).expect("writes the page")).expect("reads")
}

#[test]
fn index_tracks_run_directories() {
    let runs = tempfile::tempdir().expect("a directory");
    let runs = runs.path();
    let old = "run/2026-01-01T00-00-00Z-9";
    let new = "check/2026-01-02T03-04-05Z-0";
    add(runs, new, &support::failing().0);
    add(runs, old, &support::passing().0);
    std::os::unix::fs::symlink(runs.join(old), runs.join("run/latest")).expect("links");
    fs::create_dir_all(runs.join("run/unfinished")).expect("creates the directory");
    add(runs, "run/damaged", &support::passing().0);
    fs::write(runs.join("run/damaged/report.json"), "{").expect("writes");
    let text = page(runs);
    assert!(text.contains(&format!("href=\"./{new}/report.html\"")) && text.contains("2026-01-02 03:04:05"));
    let listed = || {
        let entries = index::list(runs).into_iter();
        Vec::from_iter(entries.map(|entry| format!("{} {}", entry.verdict, entry.path)))
    };
    assert_eq!(listed(), [format!("FAIL {new}"), format!("PASS {old}")]);

    fs::remove_dir_all(runs.join(new)).expect("removes");
    assert!(!page(runs).contains(new));
    fs::write(runs.join(".index.json"), "damaged").expect("writes");
    assert_eq!(listed(), [format!("PASS {old}")]);
}

/// This is what keeps an update fast with thousands of runs.
#[test]
fn a_report_is_read_again_only_if_it_was_modified() {
    let runs = tempfile::tempdir().expect("a directory");
    let (runs, file) = (runs.path(), runs.path().join("run/a/report.json"));
    add(runs, "run/a", &support::passing().0);
    page(runs);
    let modified = file.metadata().and_then(|file| file.modified()).expect("a time");
    add(runs, "run/a", &support::failing().0);
    let verdict_at = |time| {
        fs::File::open(&file)
            .and_then(|file| file.set_modified(time))
            .expect("sets the time");
        index::list(runs).remove(0).verdict
    };
    assert_eq!(verdict_at(modified), "PASS");
    assert_eq!(verdict_at(std::time::UNIX_EPOCH), "FAIL");
}

#[test]
fn concurrent_updates_lose_no_run() {
    let runs = tempfile::tempdir().expect("a directory");
    let runs = runs.path();
    let report = &support::passing().0;
    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || {
                add(runs, &format!("run/{number}"), report);
                assert!(page(runs).contains(&format!("./run/{number}/")));
            });
        }
    });
    let text = fs::read_to_string(runs.join("index.html")).expect("reads");
    assert_eq!(text.matches("<a class=").count(), 8);
}

#[test]
fn index_row_shows_name_seed_and_faults_without_absolute_path() {
    let runs = tempfile::tempdir().expect("a directory");
    let (mut report, _) = support::failing();
    report.run.system = "/opt/nodes/echo-node".to_owned();
    add(runs.path(), "nightly/a", &report);
    let text = page(runs.path());
    for part in ["<strong>nightly<", "\"Seed\">11<", " faults: isolate", ">echo-node "] {
        assert!(text.contains(part), "{part}");
    }
}

#[test]
fn index_never_overwrites_unrelated_index_html() {
    let runs = tempfile::tempdir().expect("a directory");
    let page = runs.path().join("index.html");
    fs::write(&page, "my home page").expect("writes");
    let error = index::update(runs.path()).expect_err("the page is not ours");
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read_to_string(page).expect("reads"), "my home page");
}

#[test]
fn names_and_headlines_are_escaped() {
    let runs = tempfile::tempdir().expect("a directory");
    let (mut report, _) = support::failing();
    report.verdict.headline = "<img src=x>\u{1b}".to_owned();
    add(runs.path(), "javascript:x/\"><img #?", &report);
    let text = page(runs.path());
    assert!(!text.contains("<img") && !text.contains('\u{1b}'), "{text}");
    assert!(text.contains("href=\"./javascript%3Ax/%22%3E%3Cimg%20%23%3F/report.html\""));
}
