//! Finds out where local nodes keep their files. A power failure affects only their data directories.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tribunal_history::NodeId;

use super::Cluster;
use crate::lifecycle::launcher::node_command;
use crate::system::file::SystemFile;

/// A file with one of these in its path holds no data of a store.
const NOT_DATA: [&str; 7] = [
    "/proc/",
    "/sys/",
    "/dev/",
    "/hsperfdata_",
    ".pid",
    ".lock",
    " (deleted)",
];

impl Cluster {
    fn system_file_if_local(&self) -> Option<&SystemFile> {
        self.layout
            .system_file()
            .filter(|_| self.layout.config.system.require_local_nodes().is_ok())
    }

    /// Returns the nodes that have certainly created no file in their data directories.
    pub fn nodes_without_files(&self) -> Vec<NodeId> {
        let Some(file) = self.system_file_if_local() else {
            return Vec::new();
        };
        let is_empty = |node: &NodeId| {
            let data = self.data_dir(*node);
            let command = node_command(file, self.layout.roles.role_of(*node));
            let names = command.iter().flat_map(|command| command.files.keys());
            let provided: Vec<PathBuf> = names.map(|name| data.join(name)).collect();
            matches!(has_own_file(&data, &provided), Ok(false))
        };
        self.hosts().into_iter().filter(is_empty).collect()
    }

    /// Returns the files outside their own directories that nodes have open for writing.
    pub fn files_outside_data(&self) -> BTreeSet<PathBuf> {
        let inherited = files_open_for_writing(std::process::id());
        let mut files = BTreeSet::new();

        // The paths of a node with an image are not those of this machine.
        let is_visible =
            |node| self.system_file_if_local().is_some() && self.layout.roles.role_of(node).image.is_none();
        for (node, thread) in self.cpu_waits().into_keys().filter(|(node, _)| is_visible(*node)) {
            let Ok(own) = self.layout.directory(node).canonicalize() else {
                continue;
            };
            let written = files_open_for_writing(thread).into_iter();
            files.extend(written.filter(|path| !path.starts_with(&own) && !inherited.contains(path)));
        }
        files.retain(|path| {
            let may_be_data = !NOT_DATA.iter().any(|part| path.to_string_lossy().contains(part));
            may_be_data && path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0)
        });
        files
    }
}

/// Returns what a thread has open for writing, apart from its standard streams. A thread that has exited, or that
/// Tribunal may not inspect, has nothing.
fn files_open_for_writing(thread: u32) -> Vec<PathBuf> {
    let descriptors = std::fs::read_dir(format!("/proc/{thread}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    let written = descriptors.filter(|entry| {
        // The permissions of such a link show how its file was opened.
        let is_writable = entry
            .metadata()
            .is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
        is_writable && entry.file_name() != "1" && entry.file_name() != "2"
    });
    written
        .filter_map(|entry| std::fs::read_link(entry.path()).ok())
        .collect()
}

/// Returns true if there is a file below `dir` that Tribunal has not `provided`. An empty one counts, because its
/// contents may not be synced yet.
fn has_own_file(dir: &Path, provided: &[PathBuf]) -> io::Result<bool> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let kind = entry.file_type()?;
        let is_marker = path
            .extension()
            .is_some_and(|extension| extension == "pid" || extension == "lock");
        if kind.is_file() && !is_marker && !provided.contains(&path) || kind.is_dir() && has_own_file(&path, provided)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_and_pid_files_are_not_data() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("wal")).expect("created");
        for (name, expected) in [("store.conf", false), ("store.pid", false), ("wal/1", true)] {
            std::fs::write(dir.path().join(name), "").expect("written");
            let found = has_own_file(dir.path(), &[dir.path().join("store.conf")]);
            assert_eq!(found.expect("readable"), expected, "{name}");
        }
    }
}
