//! Finds out whether the nodes keep anything in their data directories.

use std::io;
use std::path::{Path, PathBuf};

use super::Cluster;
use super::launcher::node_command;

impl Cluster {
    /// Returns true if it is certain that no node has created a file in its data directory. A power failure then has
    /// nothing to lose. The directories of containers and SSH hosts are not inspected.
    #[doc(hidden)]
    pub fn has_empty_disks(&self) -> bool {
        let is_local = self.layout.config.system.require_local_nodes().is_ok();
        let Some(file) = self.layout.file().filter(|_| is_local) else {
            return false;
        };

        self.hosts().into_iter().all(|node| {
            let data = self.data_dir(node);
            let command = node_command(file, self.layout.details.roles.of(node));
            let provided: Vec<PathBuf> = command
                .iter()
                .flat_map(|command| command.files.keys())
                .map(|name| data.join(name))
                .collect();
            matches!(has_own_file(&data, &provided), Ok(false))
        })
    }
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
