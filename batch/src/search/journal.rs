//! `search.jsonl`: the features of each test, and the smallest test of each failure.
//!
//! Lines are only appended, so the journals of several shards merge by concatenation.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tribunal_history::campaign::FailingRun;
use tribunal_history::{Record, file};
use tribunal_world_process::disk::ClusterNames;

use super::ingredient::Ingredient;
use super::load::ReachedLoad;
use super::requirements::CoverageRequirements;
use crate::batch::folder::{
    FolderError, LINE_BYTES_MAX, copy_run, io_error, stays_inside_directory, truncate_torn_line,
};
use crate::batch::resume::JOURNAL_FILE as FILE;

/// A line of the journal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum JournalEntry {
    /// The features that the search can draw.
    Space(BTreeSet<Ingredient>),
    /// Those that earlier searches have covered, since the last one that completed the list.
    Inherited(BTreeSet<Ingredient>),
    Required(CoverageRequirements),
    /// The kinds of test that the search cannot draw, each with the reason.
    LeftOut(Vec<String>),
    Test(TestEntry),
    Smallest(SmallestTest),
    /// The total number of tries of some classes of crash states, including those of the baseline.
    CrashStates(BTreeMap<String, u64>),
}

/// A drawn test that has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TestEntry {
    pub case: usize,
    pub seed: u64,
    pub features: BTreeSet<Ingredient>,
    /// The features that took effect, including the faults that a walk or a tour has chosen. It is empty if the test reached no verdict on the system.
    pub exercised: BTreeSet<Ingredient>,
    /// The IDs of its failures, without symptoms.
    pub failures: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub symptoms: Vec<String>,
    /// The part of the budget that was used when it ended.
    pub elapsed_ms: u64,
    /// The kinds of file operation that it was the first to see (false), or the first to crash a node at (true).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub crash_points: BTreeMap<String, bool>,
    /// The random parts of file names that the search has learned so far.
    #[serde(default, skip_serializing_if = "ClusterNames::is_empty")]
    pub cluster_names: ClusterNames,
    /// The reason why a crash test could not try any state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// `None` for a crash test, and for a test without a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<ReachedLoad>,
}

impl TestEntry {
    pub(crate) fn occurrence_ids(&self) -> impl Iterator<Item = &String> {
        self.failures.iter().chain(&self.symptoms)
    }
}

/// The smallest test so far that shows a failure. A later line about the same test replaces an earlier one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SmallestTest {
    pub failure: String,
    pub run: FailingRun,
    pub features: BTreeSet<Ingredient>,
    /// Number of simplifications that kept the failure.
    pub simplifications: u32,
    /// Number of times that the test was repeated, and in how many of them it failed in the same way.
    pub tries: u32,
    pub repeats: u32,
    /// The flags and the options that the search has drawn, from which a resumed search goes on.
    #[serde(default)]
    pub flags: BTreeMap<String, String>,
    #[serde(default)]
    pub options: Vec<String>,
    /// In a crash test, the number of the finding, if its state was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_state: Option<usize>,
}

impl SmallestTest {
    /// Returns a key that is lower for a test that is easier to understand: one with fewer faults, and then fewer settings.
    pub(crate) fn size(&self) -> (usize, usize) {
        let mut faults = 0;
        for feature in &self.features {
            match feature {
                Ingredient::Fault(_) | Ingredient::FinalRestart => faults += 1,
                // A saved state is a single crash.
                Ingredient::CrashTest => faults += if self.crash_state.is_some() { 1 } else { 4 },
                // A trigger of one word chooses many different faults.
                Ingredient::Trigger(text) => faults += if text.contains(' ') { 0 } else { 2 },
                _ => {}
            }
        }
        (faults, self.features.len())
    }

    /// Returns true if this later entry is a better example than `other`, or newer data about the same test.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        let rank = |test: &Self| (std::cmp::Reverse(test.size()), test.simplifications, test.tries);
        rank(self) >= rank(other)
    }
}

#[derive(Serialize, Deserialize)]
struct JournalLine {
    entry: JournalEntry,
}

impl Record for JournalLine {
    const FORMAT: &'static str = "tribunal-search-entry";
    const VERSION: u32 = 6;
    const VERSION_MIN: u32 = 1;
}

/// The journal in a campaign's directory, open for writing.
pub(crate) struct Journal {
    file: File,
    path: std::path::PathBuf,
}

impl Journal {
    pub(crate) fn open(dir: &Path) -> Result<Self, FolderError> {
        let path = dir.join(FILE);
        let mut file = file::append(dir, FILE).map_err(io_error(&path))?;
        truncate_torn_line(&mut file).map_err(io_error(&path))?;
        Ok(Self { file, path })
    }

    pub(crate) fn append(&mut self, entry: JournalEntry) -> Result<(), FolderError> {
        let line = format!("{}\n", JournalLine { entry }.to_json_line());
        self.file.write_all(line.as_bytes()).map_err(io_error(&self.path))
    }
}

/// Reads the journal in `dir`. Returns `None` if the campaign there is not a search.
pub(crate) fn read(dir: &Path) -> Result<Option<Vec<JournalEntry>>, FolderError> {
    let path = dir.join(FILE);
    let mut reader = match file::within(dir, FILE).and_then(|_| File::open(&path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => BufReader::new(opened.map_err(io_error(&path))?),
    };
    let mut entries = Vec::new();
    let mut line = String::new();
    loop {
        line.clear();
        (&mut reader)
            .take(LINE_BYTES_MAX)
            .read_line(&mut line)
            .map_err(io_error(&path))?;
        // A last line without its end was being written when the search stopped.
        if !line.ends_with('\n') && (line.len() as u64) < LINE_BYTES_MAX {
            return Ok(Some(entries));
        }
        let parsed = JournalLine::from_json(&line).map_err(|error| FolderError::Damaged {
            path: path.clone(),
            what: format!("line {}: {error}; remove that line", entries.len() + 1),
        });
        let mut entry = parsed?.entry;
        if let JournalEntry::Smallest(test) = &mut entry {
            // The file may come from another machine, and must not lead a copy or a link out of the directory.
            test.run.dir = test.run.dir.take().filter(|dir| stays_inside_directory(dir));
        }
        entries.push(entry);
    }
}

/// Adds the journal of the shard in `from`, if it has one, to that in `to`.
pub(crate) fn merge(from: &Path, to: &Path) -> Result<(), FolderError> {
    let Some(entries) = read(from)? else { return Ok(()) };
    let text = |entry: &JournalEntry| JournalLine { entry: entry.clone() }.to_json_line();
    let known: BTreeSet<String> = read(to)?.iter().flatten().map(text).collect();
    let mut journal = Journal::open(to)?;
    let mut new = entries.into_iter().filter(|entry| !known.contains(&text(entry)));
    new.try_for_each(|entry| {
        // The run of a smallest test is not among the campaign's runs, unless it was the first to fail.
        if let JournalEntry::Smallest(SmallestTest { run, .. }) = &entry
            && let Some(dir) = run.dir.as_ref().filter(|dir| !to.join(dir).exists())
        {
            copy_run(from, to, dir)?;
        }
        journal.append(entry)
    })
}
