//! Keeps two directories of small files equal, one on each side of a connection.
//!
//! A volatile disk is controlled through files. Mirroring them lets Tribunal control a disk on another machine as it
//! does a local one. Each file has one writer at a time, so changes never conflict.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use crate::with_context;

/// Maximum number of files; a disk has six.
const FILES_MAX: usize = 64;

/// Files by name, with their new contents; none for a file that was removed.
pub type Changes = Vec<(String, Option<Vec<u8>>)>;

/// One side of a mirrored directory.
#[derive(Debug)]
pub struct Mirror {
    directory: PathBuf,
    /// The files as the other side knows them.
    known: BTreeMap<String, Vec<u8>>,
}

impl Mirror {
    /// Creates a mirror of a directory, which need not exist yet.
    pub fn new(directory: PathBuf) -> Self {
        let known = BTreeMap::new();
        Self { directory, known }
    }

    /// Returns the changes on this side since the last call.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read. The next call then finds the same changes.
    pub fn read_changes(&mut self) -> io::Result<Changes> {
        let now = self
            .read_files()
            .map_err(with_context("read the controls of the disk"))?;
        let removed = self.known.keys().filter(|name| !now.contains_key(*name));
        let mut changes: Changes = removed.map(|name| (name.clone(), None)).collect();
        let changed = now.iter().filter(|(name, now)| self.known.get(*name) != Some(now));
        changes.extend(changed.map(|(name, now)| (name.clone(), Some(now.clone()))));
        self.known = now;
        Ok(changes)
    }

    fn read_files(&self) -> io::Result<BTreeMap<String, Vec<u8>>> {
        let mut files = BTreeMap::new();
        for entry in none_if_not_found(fs::read_dir(&self.directory))?.into_iter().flatten() {
            if let Some(name) = entry?.file_name().to_str().filter(|name| is_mirrored(name))
                && let Some(contents) = none_if_not_found(fs::read(self.directory.join(name)))?
            {
                files.insert(name.to_owned(), contents);
            }
        }
        Ok(files)
    }

    /// Applies the changes of the other side. Each file is replaced atomically.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written. The other side does not send a change twice, so the directories
    /// differ from then on.
    pub fn write_changes(&mut self, changes: Changes) -> io::Result<()> {
        let mut changes = changes.into_iter().filter(|(name, _)| is_mirrored(name));
        let written = changes.try_for_each(|(name, contents)| self.write_file(name, contents));
        written.map_err(with_context("write the controls of the disk"))
    }

    fn write_file(&mut self, name: String, contents: Option<Vec<u8>>) -> io::Result<()> {
        let path = self.directory.join(&name);
        let unfinished = self.directory.join("mirrored.new");
        match contents {
            Some(_) if self.known.len() >= FILES_MAX => return Err(io::Error::other("there are too many files")),
            Some(contents) => {
                fs::write(&unfinished, &contents)?;
                fs::rename(&unfinished, path)?;
                self.known.insert(name, contents);
            }
            None => {
                none_if_not_found(fs::remove_file(path))?;
                self.known.remove(&name);
            }
        }
        Ok(())
    }
}

fn none_if_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns whether a name is that of a finished file in the directory itself.
fn is_mirrored(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('.') && !name.contains('/') && !name.ends_with(".new")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_syncs_both_ways_once_within_its_directory() {
        let top = tempfile::tempdir().expect("a directory");
        let [here, there] = ["here", "there"].map(|name| top.path().join(name));
        let [mut near, mut far] = [&here, &there].map(|directory| {
            fs::create_dir(directory).expect("created");
            Mirror::new(directory.clone())
        });
        fs::write(here.join("sync"), "1").expect("written");
        fs::write(here.join("faults.new"), "half").expect("written");
        far.write_changes(near.read_changes().unwrap()).unwrap();
        assert_eq!(fs::read_dir(&there).expect("listed").count(), 1);
        assert_eq!(
            (near.read_changes().unwrap(), far.read_changes().unwrap()),
            (vec![], vec![])
        );

        fs::remove_file(there.join("sync")).expect("it arrived");
        near.write_changes(far.read_changes().unwrap()).unwrap();
        assert!(!here.join("sync").exists());

        near.write_changes(vec![("../outside".to_owned(), Some(Vec::new()))])
            .unwrap();
        assert!(!top.path().join("outside").exists());
    }

    #[test]
    fn io_error_is_not_mirrored_as_deletion() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("traps");
        let mut mirror = Mirror::new(directory.path().into());
        let change = || vec![("traps".to_owned(), Some(b"[]".to_vec()))];
        mirror.write_changes(change()).expect("written");
        fs::remove_file(&path)
            .and_then(|()| fs::create_dir(&path))
            .expect("replaced");
        assert!(mirror.read_changes().is_err() && mirror.write_changes(change()).is_err());
    }
}
