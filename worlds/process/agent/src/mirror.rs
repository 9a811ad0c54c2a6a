//! Keeps two directories of small files equal, one on each side of a connection.
//!
//! A volatile disk is controlled through files. Mirroring them lets Tribunal control a disk on another machine as it
//! does a local one. Each file has one writer at a time, so changes never conflict.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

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
    pub fn changes(&mut self) -> Changes {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let read = |name: String| Some((name.clone(), fs::read(self.directory.join(name)).ok()?));
        let now: BTreeMap<_, _> = names.filter(|name| is_mirrored(name)).filter_map(read).collect();
        let removed = self.known.keys().filter(|name| !now.contains_key(*name));
        let mut changes: Changes = removed.map(|name| (name.clone(), None)).collect();
        let changed = now.iter().filter(|(name, now)| self.known.get(*name) != Some(now));
        changes.extend(changed.map(|(name, now)| (name.clone(), Some(now.clone()))));
        self.known = now;
        changes
    }

    /// Applies the changes of the other side. Each file is replaced atomically.
    pub fn apply(&mut self, changes: Changes) {
        for (name, contents) in changes.into_iter().filter(|(name, _)| is_mirrored(name)) {
            let (path, unfinished) = (self.directory.join(&name), self.directory.join("mirrored.new"));
            match contents {
                Some(_) if self.known.len() >= FILES_MAX => {}
                Some(contents) => {
                    if fs::write(&unfinished, &contents)
                        .and_then(|()| fs::rename(&unfinished, path))
                        .is_ok()
                    {
                        self.known.insert(name, contents);
                    }
                }
                None => {
                    let _ = fs::remove_file(path);
                    self.known.remove(&name);
                }
            }
        }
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
    fn changes_travel_both_ways_once_and_stay_in_the_directory() {
        let top = tempfile::tempdir().expect("a directory");
        let [here, there] = ["here", "there"].map(|name| top.path().join(name));
        let [mut near, mut far] = [&here, &there].map(|directory| {
            fs::create_dir(directory).expect("created");
            Mirror::new(directory.clone())
        });
        fs::write(here.join("sync"), "1").expect("written");
        fs::write(here.join("faults.new"), "half").expect("written");
        far.apply(near.changes());
        assert_eq!(fs::read_dir(&there).expect("listed").count(), 1);
        assert_eq!((near.changes(), far.changes()), (vec![], vec![]));

        fs::remove_file(there.join("sync")).expect("it arrived");
        near.apply(far.changes());
        assert!(!here.join("sync").exists());

        near.apply(vec![("../outside".to_owned(), Some(Vec::new()))]);
        assert!(!top.path().join("outside").exists());
    }
}
