//! Finds data that nodes keep outside of `{data}`. It would survive power failures, and leak into the next run.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use itertools::Itertools as _;
use tribunal_world_process::Cluster;

use super::Status;
use tribunal_harness::checks::coverage::may_be_a_log;

/// Maximum number of directory entries that are examined.
const ENTRIES_MAX: usize = 20_000;

/// Number of files that a message names.
const NAMED_MAX: usize = 4;

/// Directories that other programs write to.
const SKIPPED: [&str; 4] = [".git", "__pycache__", "node_modules", "runs"];

/// Describes the files that nodes have open elsewhere, and those in the system file's `directory` that have changed
/// `since` the nodes were ready. `has_kept_data` says that a write has survived a restart of all nodes.
pub(super) fn check_files_outside_data_dir(
    cluster: &Cluster,
    directory: &Path,
    runs_dir: &Path,
    since: SystemTime,
    has_kept_data: bool,
) -> Option<(Status, String)> {
    let open = cluster.files_outside_data();
    let all = &open | &changed_files(directory, runs_dir, since);
    if all.is_empty() {
        return None;
    }

    let data_first = all.iter().sorted_by_key(|path| may_be_a_log(path)).take(NAMED_MAX);
    let names = data_first.map(|path| path.trim_prefix(directory).display()).join(", ");
    let remedy = "point the store at {data}, or set cwd = \"{data}\" in [node]";

    let is_data_elsewhere = has_kept_data && cluster.nodes_without_files() == cluster.hosts();
    Some(match is_data_elsewhere || !open.iter().all(|path| may_be_a_log(path)) {
        true => (
            Status::Wrong,
            format!("the nodes keep files outside {{data}}: {names}; delete them, and {remedy}"),
        ),
        false => (
            Status::Skipped,
            format!("files outside {{data}} have changed: {names}; if they hold the store's data, {remedy}"),
        ),
    })
}

/// Searches breadth first, and skips what it cannot read.
fn changed_files(directory: &Path, runs_dir: &Path, since: SystemTime) -> BTreeSet<PathBuf> {
    // Tribunal's own output may be redirected to a file here.
    let own = [runs_dir, Path::new("/proc/self/fd/1"), Path::new("/proc/self/fd/2")];
    let own = own.iter().filter_map(|path| path.canonicalize().ok()).collect_vec();

    let mut changed = BTreeSet::new();
    let mut queue = VecDeque::from_iter(directory.canonicalize());
    let mut entries_left = ENTRIES_MAX;
    while let Some(directory) = queue.pop_front() {
        for entry in directory.read_dir().into_iter().flatten().flatten().take(entries_left) {
            entries_left -= 1;
            let path = entry.path();
            match entry.metadata() {
                _ if own.contains(&path) || SKIPPED.iter().any(|name| path.ends_with(name)) => {}
                Ok(metadata) if metadata.is_dir() => queue.push_back(path),
                Ok(metadata) if metadata.is_file() && metadata.modified().is_ok_and(|time| time > since) => {
                    changed.insert(path);
                }
                _ => {}
            }
        }
    }
    changed
}
