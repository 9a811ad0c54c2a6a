//! The picture of a crash test's finding: the file operations before the crash, with a lane for each file.

use std::io::Read as _;
use std::path::Path;

use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::file::within;

use super::sanitize_text;

/// The file with the rows of the picture, in the directory of a finding.
pub const FILE_OPERATIONS_FILE: &str = "file-operations.json";

/// Limits for a file from another person's run.
const FILE_BYTES_MAX: u64 = 1 << 20;
const ROWS_MAX: usize = 400;
const LANES_MAX: usize = 6;

/// What a row shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FileOperationMark {
    /// An operation that a sync has covered, or the sync itself.
    Durable,
    /// An operation that reached the disk without a sync.
    Unsynced,
    /// An operation that was lost, completely or in part.
    Lost,
    /// A response to the client.
    Response,
    /// A kill or a power failure.
    Crash,
    /// Rows that are left out.
    Omitted,
}

/// A row of the picture.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FileOperationRow {
    /// What it shows.
    pub mark: FileOperationMark,
    /// The path in the data directory; empty if the row is not a file operation.
    pub file: String,
    /// What happened.
    pub text: String,
    /// What the crash did to it.
    pub note: String,
}

impl FileOperationRow {
    /// Creates a row.
    pub fn new(
        mark: FileOperationMark,
        file: impl Into<String>,
        text: impl Into<String>,
        note: impl Into<String>,
    ) -> Self {
        let file = file.into();
        let text = text.into();
        let note = note.into();
        Self { mark, file, text, note }
    }
}

/// Returns the picture of finding `number` for the template, if the run directory has its rows.
pub(super) fn file_operations_table(dir: &Path, number: usize) -> Option<TemplateValue> {
    let path = within(dir, format!("findings/{number}/{FILE_OPERATIONS_FILE}")).ok()??;
    let file = std::fs::File::open(path).ok()?.take(FILE_BYTES_MAX);
    let mut rows: Vec<FileOperationRow> = serde_json::from_reader(std::io::BufReader::new(file)).ok()?;
    rows.truncate(ROWS_MAX);
    let mut lanes: Vec<&str> = Vec::new();
    for row in rows.iter().filter(|row| !row.file.is_empty()) {
        lanes.extend((!lanes.contains(&&*row.file)).then_some(&*row.file));
    }
    let node_number = |lane: &&str| lane.strip_prefix('n')?.parse::<u16>().ok();
    lanes.sort_by_key(node_number);
    let is_crowded = lanes.len() > LANES_MAX;
    if is_crowded {
        lanes.splice(LANES_MAX - 1.., ["other files"]);
    }
    let rows = rows.iter().map(|row| {
        let lane = lanes.iter().position(|lane| *lane == row.file);
        let is_other = lane.is_none() && !row.file.is_empty();
        context! {
            mark => format!("{:?}", row.mark).to_lowercase(),
            is_operation => !row.file.is_empty(),
            lane => lane.unwrap_or(LANES_MAX - 1),
            text => sanitize_text(&if is_other { format!("{}: {}", row.file, row.text) } else { row.text.clone() }),
            note => sanitize_text(&row.note),
        }
    });
    Some(context! {
        rows => TemplateValue::from_iter(rows),
        lanes => TemplateValue::from_iter(lanes.iter().map(|lane| sanitize_text(lane))),
    })
}
