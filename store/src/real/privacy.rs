//! File permissions: only the user that runs the member may read its data. Directories are 0700 and files 0600, as in
//! etcd.
//!
//! Everything is created with these permissions. An existing directory may come from an earlier version, or from its
//! user: the member's own files in it are restricted, and the directory itself unless it contains anything else.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const FOLDER_MODE: u32 = 0o700;
pub(super) const FILE_MODE: u32 = 0o600;
/// Permission bits of the group and of others.
const OTHERS: u32 = 0o077;

/// Names of a member's files in its data directory.
const OURS: [&str; 5] = ["fixtures", "lock", "member", "snap", "wal"];

/// Creates a directory and its missing parents; each is durable when this returns.
pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path
        .ancestors()
        .filter(|folder| !folder.as_os_str().is_empty())
        .take_while(|folder| !folder.exists())
        .collect();
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)?;
    for folder in missing {
        let above = folder.parent().filter(|above| !above.as_os_str().is_empty());
        File::open(above.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

/// Opens a file for writing, and creates it if it does not exist.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(path)
}

/// Revokes the access of other users to a data directory. Returns messages about changes and failures.
pub(super) fn restrict_data_directory(path: &Path) -> Vec<String> {
    let mut said = Vec::new();
    let mut count = 0;
    let mut change = |path: &Path, mode: u32| match restrict_to_owner(path, mode) {
        Ok(is_changed) => count += usize::from(is_changed),
        Err(error) => said.push(format!(
            "warning: others may read {}, and that cannot be changed: {error}",
            path.display()
        )),
    };
    let names = list_entries(path);
    let is_ours = |path: &PathBuf| OURS.iter().any(|name| path.ends_with(name));
    for entry in names.iter().filter(|path| is_ours(path)) {
        if entry.is_dir() {
            list_entries(entry)
                .iter()
                .filter(|file| file.is_file())
                .for_each(|file| change(file, FILE_MODE));
            change(entry, FOLDER_MODE);
        } else {
            change(entry, FILE_MODE);
        }
    }

    if names.iter().all(is_ours) {
        change(path, FOLDER_MODE);
    } else if mode_of(path).is_ok_and(|mode| mode & OTHERS != 0) {
        said.push(format!(
            "warning: others may list {}, which holds more than this member's data; chmod 700 keeps them out",
            path.display()
        ));
    }
    if count > 0 {
        said.push(format!(
            "{}: {count} files and folders were open to others and are not any more",
            path.display()
        ));
    }
    said
}

fn list_entries(folder: &Path) -> Vec<PathBuf> {
    // A directory that cannot be listed cannot be used either; that error is reported elsewhere.
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    names.sort();
    names
}

fn mode_of(path: &Path) -> io::Result<u32> {
    Ok(fs::symlink_metadata(path)?.permissions().mode())
}

/// Revokes the access of others. Returns whether they had any.
fn restrict_to_owner(path: &Path, mode: u32) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_symlink() || metadata.permissions().mode() & OTHERS == 0 {
        return Ok(false);
    }
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        mode_of(path).expect("is there") & 0o777
    }

    #[test]
    fn new_and_existing_files_get_private_permissions() {
        let root = tempfile::tempdir().expect("a folder");
        let data = root.path().join("above/data");
        create_dir(&data).expect("is made");
        drop(open(&data.join("lock")).expect("is made"));
        assert_eq!((mode(&data), mode(&data.join("lock"))), (0o700, 0o600));
        assert_eq!(restrict_data_directory(&data), [""; 0]);

        let old = root.path().join("old");
        fs::create_dir_all(old.join("wal")).expect("is made");
        fs::write(old.join("wal/0000000000000001.wal"), "x").expect("is written");
        for path in [old.clone(), old.join("wal")] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).expect("is set");
        }
        fs::set_permissions(old.join("wal/0000000000000001.wal"), Permissions::from_mode(0o644)).expect("is set");
        assert_eq!(restrict_data_directory(&old).len(), 1);
        assert_eq!((mode(&old), mode(&old.join("wal"))), (0o700, 0o700));
        assert_eq!(mode(&old.join("wal/0000000000000001.wal")), 0o600);
    }

    #[test]
    fn directory_with_unrelated_files_keeps_its_permissions() {
        let root = tempfile::tempdir().expect("a folder");
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).expect("is set");
        fs::write(root.path().join("thesis.tex"), "x").expect("is written");
        let said = restrict_data_directory(root.path());
        assert!(said.len() == 1 && said[0].contains("chmod 700"), "{said:?}");
        assert_eq!(mode(root.path()), 0o755);
    }
}
