//! The list of all runs and campaigns in a runs directory, and its page (`index.html`).
//!
//! Each update scans the directories, so runs that were deleted disappear and runs that were copied
//! in appear. A cache keeps the summary of each report, so an update costs one `stat` for each run that it has seen
//! before. Updates take a lock on the directory and replace the page atomically, so concurrent runs lose no rows.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::campaign::NO_BLOCK;
use tribunal_history::file::{replace, within};
use tribunal_history::report::RunOutcome;
use tribunal_history::{CampaignSummary, Record as _, Report};

use crate::campaign::SUMMARY_FILE;
use crate::html;
use crate::words::{self, clip, visible};

const PAGE_FILE: &str = "index.html";
const CACHE_FILE: &str = ".index.json";
const SCRIPT: &str = include_str!("search.js");

/// Marks a page as ours. Any other `index.html` is never overwritten.
const MARKER: &str = r#"<meta name="generator" content="Tribunal: list of runs">"#;

/// Size limit of the cache, which is enough for 100,000 runs. A larger file is ignored.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// Maximum length of each text in a row, in characters.
const TEXT_CHARS_MAX: usize = 200;

/// Length of the start time with which the name of a run directory begins, such as `2026-11-22T06-20-01Z`.
const STAMP_LENGTH: usize = 20;

/// A finished run or campaign. Its texts contain no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// Path of its directory, relative to the runs directory.
    pub path: String,
    /// The verdict, such as `PASS`.
    pub verdict: String,
    /// The result in one line.
    pub headline: String,
    /// The system under test.
    pub system: String,
    /// The workload, `campaign`, `search` or `sweep`.
    pub workload: String,
    /// True for a campaign.
    pub is_campaign: bool,
    /// Modification time of its result file, in seconds and nanoseconds.
    finished: (i64, i64),
    /// The name of its group of runs, with that of the file if it is a checked history.
    name: String,
    seed: Option<u64>,
    /// The number and the kinds of its faults; empty for a campaign.
    faults: String,
}

impl Entry {
    /// Returns the name of the page in its directory.
    pub fn page(&self) -> &'static str {
        if self.is_campaign { PAGE_FILE } else { "report.html" }
    }

    /// Returns the start time in UTC, such as `2026-11-22 06:20:01`. It is empty if the directory was renamed.
    pub fn started(&self) -> String {
        let time = self
            .directory_timestamp()
            .and_then(|stamp| stamp.strip_suffix('Z')?.split_once('T'));
        time.map_or_else(String::new, |(day, time)| format!("{day} {}", time.replace('-', ":")))
    }

    fn directory_timestamp(&self) -> Option<&str> {
        timestamp(self.path.rsplit('/').next()?)
    }

    fn load(dir: &Path, path: String, is_campaign: bool, finished: (i64, i64)) -> Option<Self> {
        let text = |text: &str| clip(&visible(text), TEXT_CHARS_MAX);
        let group = text(path.split('/').next().unwrap_or_default());
        if is_campaign {
            let summary = CampaignSummary::load_within(dir, SUMMARY_FILE).ok()?;
            let mut systems: Vec<&str> = summary.cases.iter().map(|case| case.system.as_str()).collect();
            systems.sort_unstable();
            systems.dedup();
            systems.retain(|system| !system.is_empty());

            let is_search = is_search(dir);
            let kind = match summary.block {
                _ if is_search => "search",
                NO_BLOCK => "sweep",
                _ => "campaign",
            };
            return Some(Self {
                path,
                verdict: words::run_outcome(summary.outcome).to_owned(),
                headline: text(&summary.headline),
                system: text(&systems.join(", ")),
                workload: kind.to_owned(),
                is_campaign,
                finished,
                name: group,
                seed: is_search.then_some(summary.block),
                faults: String::new(),
            });
        }
        let report = Report::load_within(dir, "report.json").ok()?;
        let system = without_directories(&report.run.system);
        Some(Self {
            path,
            verdict: words::verdict(&report).to_owned(),
            headline: text(&report.verdict.headline),
            system: match &report.run.defect {
                Some(defect) => text(&format!("{system} with {defect}")),
                None => text(&system),
            },
            workload: text(&report.run.workload),
            is_campaign,
            finished,
            name: match Path::new(&report.run.name).file_name().filter(|_| group == "check") {
                Some(file) => text(&format!("check {}", file.display())),
                None => group,
            },
            seed: report.run.seed,
            faults: html::describe_fault_kinds(&report),
        })
    }
}

/// Returns the start time with which the name of a run directory begins.
pub(crate) fn timestamp(name: &str) -> Option<&str> {
    let stamp = name.get(..STAMP_LENGTH)?;
    stamp
        .chars()
        .all(|c| c.is_ascii_digit() || "-TZ".contains(c))
        .then_some(stamp)
}

/// Returns true if the campaign in `dir` is a search.
pub(crate) fn is_search(dir: &Path) -> bool {
    dir.join("search.jsonl").exists()
}

/// Shortens the absolute paths in the name of a system, such as a Maelstrom node's binary, to their file names.
fn without_directories(system: &str) -> String {
    let words = system.split(' ').map(|word| match word.starts_with('/') {
        true => word.rsplit('/').next().unwrap_or(word),
        false => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the finished runs and campaigns in `runs_dir`, the one that started last first. Results that cannot be read
/// are left out.
pub fn list(runs_dir: &Path) -> Vec<Entry> {
    let cached = read_cache(runs_dir).unwrap_or_default().into_iter();
    let mut cached: BTreeMap<String, Entry> = cached.map(|entry| (entry.path.clone(), entry)).collect();
    let mut entries = Vec::new();
    for (group, group_dir) in subdirectories(runs_dir) {
        for (name, dir) in subdirectories(&group_dir) {
            let mut results = [("report.json", false), (SUMMARY_FILE, true)].into_iter();
            let result = results.find_map(|(file, is_campaign)| Some((dir.join(file).metadata().ok()?, is_campaign)));
            let Some((metadata, is_campaign)) = result else {
                continue;
            };
            let path = format!("{group}/{name}");
            let finished = (metadata.mtime(), metadata.mtime_nsec());
            let known = cached.remove(&path).filter(|entry| entry.finished == finished);
            entries.extend(known.or_else(|| Entry::load(&dir, path, is_campaign, finished)));
        }
    }
    entries.sort_by(|a, b| {
        (b.directory_timestamp(), b.finished, &b.path).cmp(&(a.directory_timestamp(), a.finished, &a.path))
    });
    entries
}

/// Returns the run or campaign in `runs_dir` that finished last.
pub fn newest(runs_dir: &Path) -> Option<Entry> {
    list(runs_dir).into_iter().rev().max_by_key(|entry| entry.finished)
}

/// Writes `index.html` into `runs_dir`, and returns its path.
///
/// # Errors
/// Returns an error if it cannot be written, or [`io::ErrorKind::AlreadyExists`] if Tribunal did not write the existing
/// one.
pub fn update(runs_dir: &Path) -> io::Result<PathBuf> {
    let directory = File::open(runs_dir)?;
    // Some network file systems cannot lock a directory. A row that is lost there returns with the next update.
    let _ = directory.lock();
    let path = runs_dir.join(PAGE_FILE);
    if path.symlink_metadata().is_ok() && !exists(runs_dir) {
        let message = format!("{} was not written by Tribunal", path.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    let entries = list(runs_dir);
    replace(&runs_dir.join(CACHE_FILE), &serde_json::to_vec(&entries)?)?;
    replace(&path, render_index_page(&entries).as_bytes())?;
    Ok(path)
}

/// Returns true if `dir` has a list of runs.
pub fn exists(dir: &Path) -> bool {
    read_file_prefix(dir, PAGE_FILE, 1_000).is_some_and(|head| head.contains(MARKER))
}

/// Returns the names and paths of the directories in `dir`, without links such as `latest`.
fn subdirectories(dir: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
}

fn read_cache(runs_dir: &Path) -> Option<Vec<Entry>> {
    serde_json::from_str(&read_file_prefix(runs_dir, CACHE_FILE, CACHE_BYTES_MAX)?).ok()
}

/// Reads the beginning of a regular file in `dir`.
fn read_file_prefix(dir: &Path, name: &str, bytes_max: u64) -> Option<String> {
    let mut bytes = Vec::new();
    let file = File::open(within(dir, name).ok()??).ok()?;
    file.take(bytes_max).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy_owned(bytes))
}

fn render_index_page(entries: &[Entry]) -> String {
    let tone = |entry: &Entry| match entry.verdict.as_str() {
        verdict if verdict == words::run_outcome(RunOutcome::Pass) => "pass",
        verdict if verdict == words::run_outcome(RunOutcome::Violation) => "violation",
        _ => "doubt",
    };
    let count = |wanted| words::grouped(entries.iter().filter(|entry| tone(entry) == wanted).count() as u64);
    let row = |entry: &Entry| {
        context! {
            tone => tone(entry),
            // Percent-encoded, so it needs no escaping.
            link => TemplateValue::from_safe_string(format!("./{}/{}", url_path(entry.path.as_bytes()), entry.page())),
            path => visible(&entry.path),
            name => entry.name.as_str(),
            seed => entry.seed.map(|seed| seed.to_string()).unwrap_or_default(),
            faults => entry.faults.as_str(),
            started => entry.started(),
            verdict => entry.verdict.as_str(),
            system => entry.system.as_str(),
            workload => entry.workload.as_str(),
            headline => entry.headline.as_str(),
        }
    };
    let data = context! {
        marker => TemplateValue::from_safe_string(MARKER.to_owned()),
        style => TemplateValue::from_safe_string(html::STYLE.to_owned()),
        script => TemplateValue::from_safe_string(SCRIPT.to_owned()),
        script_sha256 => html::script_hash(SCRIPT),
        all => words::grouped(entries.len() as u64),
        passed => count("pass"),
        failed => count("violation"),
        other => count("doubt"),
        rows => TemplateValue::from_iter(entries.iter().map(row)),
    };
    html::render(include_str!("page.html"), data)
}

/// Percent-encodes a path for use in a URL.
pub fn url_path(path: &[u8]) -> String {
    let mut url = String::with_capacity(path.len());
    for byte in path {
        match byte.is_ascii_alphanumeric() || b"/-_.~".contains(byte) {
            true => url.push(char::from(*byte)),
            false => url.push_str(&format!("%{byte:02X}")),
        }
    }
    url
}
