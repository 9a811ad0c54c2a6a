//! A directory tree in memory. Clones share their pages, so that a crash state costs only what it changes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use nix::unistd::{Whence, geteuid, lseek};

use super::PAGE;
use super::unsynced::FileId;
use crate::recording::{Attributes, FileKind};

pub(super) const ROOT: FileId = 0;

/// Limit of the data that a tree reads from a directory, in bytes. Holes and zeros do not count.
const LOADED_BYTES_MAX: u64 = 512 << 20;

static ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];

#[derive(Debug)]
struct Page {
    bytes: Vec<u8>,
    digest: OnceLock<u64>,
}

/// A file of any kind.
#[derive(Clone, Debug)]
pub(super) struct Inode {
    kind: FileKind,
    pub(super) attributes: Attributes,
    pub(super) modified: Option<SystemTime>,
    /// Stands for the attributes in a digest. The time itself would make every rewrite of the same data a new state.
    pub(super) attribute_changes: u32,
    pub(super) entries: BTreeMap<OsString, FileId>,
    pub(super) length: u64,
    /// The pages that are not all zeros.
    pages: BTreeMap<u64, Arc<Page>>,
}

impl Inode {
    pub(super) fn new(kind: FileKind, attributes: Attributes) -> Self {
        Self {
            kind,
            attributes,
            modified: None,
            attribute_changes: 0,
            entries: BTreeMap::new(),
            length: 0,
            pages: BTreeMap::new(),
        }
    }

    pub(super) fn read(&self, range: Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
        for (part, number) in self
            .allocated_ranges(range.clone())
            .map(|part| (part.clone(), part.start / PAGE))
        {
            let source = &self.pages[&number].bytes[(part.start % PAGE) as usize..][..(part.end - part.start) as usize];
            bytes[(part.start - range.start) as usize..][..source.len()].copy_from_slice(source);
        }
        bytes
    }

    /// Returns the parts of a range that may hold other bytes than zeros, one for each page.
    pub(super) fn allocated_ranges(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let numbers = self
            .pages
            .range(range.start / PAGE..range.end.max(range.start).div_ceil(PAGE));
        let parts = numbers.map(move |(number, _)| range.start.max(number * PAGE)..range.end.min((number + 1) * PAGE));
        parts.filter(|part| !part.is_empty())
    }

    /// Replaces bytes, and leaves the length as it is.
    pub(super) fn write(&mut self, mut offset: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let number = offset / PAGE;
            let start = (offset % PAGE) as usize;
            let (part, rest) = bytes.split_at(bytes.len().min(ZEROS.len() - start));
            let mut page = self
                .pages
                .remove(&number)
                .map_or(ZEROS.to_vec(), |old| old.bytes.clone());
            page[start..][..part.len()].copy_from_slice(part);
            if page != ZEROS {
                let bytes = page;
                let digest = OnceLock::new();
                self.pages.insert(number, Arc::new(Page { bytes, digest }));
            }
            offset += part.len() as u64;
            bytes = rest;
        }
    }

    /// Drops the bytes from this offset on.
    pub(super) fn discard_from(&mut self, offset: u64) {
        self.pages.split_off(&offset.div_ceil(PAGE));
        if self.pages.contains_key(&(offset / PAGE)) {
            self.write(offset, &ZEROS[(offset % PAGE) as usize..]);
        }
        self.length = self.length.min(offset);
    }

    fn load(&mut self, file: &File, budget: &mut u64) -> io::Result<()> {
        self.length = file.metadata()?.len();
        let mut offset = 0;
        let mut buffer = vec![0; 1 << 20];
        while offset < self.length {
            offset = match lseek(file, offset.cast_signed(), Whence::SeekData) {
                Ok(found) => found.cast_unsigned(),
                Err(nix::Error::ENXIO) => break,
                Err(error) => return Err(error.into()),
            };
            let before = self.pages.len();
            let size = (self.length - offset).min(buffer.len() as u64);
            file.read_exact_at(&mut buffer[..size as usize], offset)?;
            self.write(offset, &buffer[..size as usize]);
            offset += size;
            *budget = budget
                .checked_sub((self.pages.len() - before) as u64 * PAGE)
                .ok_or_else(|| io::Error::other(format!("it holds more than {} MiB", LOADED_BYTES_MAX >> 20)))?;
        }
        Ok(())
    }

    fn save(&self, file: &File) -> io::Result<()> {
        file.set_len(self.length)?;
        let mut parts = self.allocated_ranges(0..self.length).peekable();
        while let Some(mut run) = parts.next() {
            while let Some(next) = parts.next_if(|next| next.start == run.end && run.end - run.start < 1 << 20) {
                run.end = next.end;
            }
            file.write_all_at(&self.read(run.clone()), run.start)?;
        }
        self.modified.map_or(Ok(()), |time| file.set_modified(time))
    }
}

/// The contents of a data directory.
#[derive(Clone, Debug)]
pub struct FileTree(BTreeMap<FileId, Arc<Inode>>);

impl FileTree {
    /// Reads a directory.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or holds more than 512 MiB.
    pub fn load(directory: &Path) -> io::Result<Self> {
        let mut tree = Self(BTreeMap::new());
        let mut budget = LOADED_BYTES_MAX;
        let mut known = BTreeMap::new();
        let mut left = vec![(directory.to_owned(), None)];
        while let Some((path, parent)) = left.pop() {
            let metadata = fs::symlink_metadata(&path)?;
            let id = match known.entry(metadata.ino()) {
                Entry::Occupied(link) => *link.get(),
                Entry::Vacant(new) => {
                    let mut inode = Inode::new(
                        FileKind::from_metadata(&path, &metadata)?,
                        Attributes::from_metadata(&metadata),
                    );
                    if metadata.is_file() {
                        inode.modified = Some(metadata.modified()?);
                        inode.load(&File::open(&path)?, &mut budget)?;
                    }
                    *new.insert(tree.add(inode))
                }
            };
            if let Some((parent, name)) = parent.zip(path.file_name()) {
                tree.get_mut(parent).entries.insert(name.to_owned(), id);
            }
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    left.push((entry?.path(), Some(id)));
                }
            }
        }
        Ok(tree)
    }

    /// Replaces the contents of a directory, which is created if necessary. Sockets and pipes are left out.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let remove = if entry.file_type()?.is_dir() {
                fs::remove_dir_all
            } else {
                fs::remove_file
            };
            remove(entry.path())?;
        }
        let files = self.files();
        let may_chown = geteuid().is_root();
        let mut first_paths: BTreeMap<FileId, PathBuf> = BTreeMap::new();
        for (path, id) in &files {
            let path = directory.join(path);
            let inode = self.get(*id);
            match (&inode.kind, first_paths.get(id)) {
                (FileKind::Other, _) => continue,
                (_, Some(first)) => fs::hard_link(first, &path)?,
                (FileKind::Directory, None) => fs::create_dir(&path)?,
                (FileKind::Symlink(target), None) => symlink(target, &path)?,
                (FileKind::File, None) => inode.save(&File::create_new(&path)?)?,
            }
            let Attributes { mode, user, group } = inode.attributes;
            if may_chown && (user, group) != (0, 0) {
                lchown(&path, Some(user), Some(group))?;
            }
            // A directory stays writable, so that it can be filled and removed.
            match inode.kind {
                FileKind::File => fs::set_permissions(&path, Permissions::from_mode(mode))?,
                FileKind::Directory => fs::set_permissions(&path, Permissions::from_mode(mode | 0o700))?,
                _ => {}
            }
            first_paths.insert(*id, path);
        }
        Ok(())
    }

    /// Gives a regular file the contents that it has in another tree, if both have it.
    pub fn replace_from(&mut self, other: &Self, path: &Path) {
        if let Some((own, theirs)) = self.find(path).zip(other.find(path))
            && other.get(theirs).kind == FileKind::File
        {
            *self.get_mut(own) = other.get(theirs).clone();
        }
    }

    /// Returns a number that is the same for trees with the same paths and contents.
    pub fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, id) in self.files() {
            let inode = self.get(id);
            (path, &inode.kind, inode.length, inode.attribute_changes).hash(&mut hasher);
            for (number, page) in &inode.pages {
                hasher.write_u64(*number);
                hasher.write_u64(*page.digest.get_or_init(|| {
                    let mut hasher = DefaultHasher::new();
                    hasher.write(&page.bytes);
                    hasher.finish()
                }));
            }
        }
        hasher.finish()
    }

    /// Returns every path, each directory before its entries.
    pub(super) fn files(&self) -> Vec<(PathBuf, FileId)> {
        let mut files = Vec::new();
        let mut left = vec![(PathBuf::new(), ROOT)];
        // Each directory is entered once, even if lost renames have left it with two names.
        let mut entered = std::collections::BTreeSet::from([ROOT]);
        while let Some((parent, directory)) = left.pop() {
            for (name, id) in &self.get(directory).entries {
                let is_directory = self.get(*id).kind == FileKind::Directory;
                if !is_directory || entered.insert(*id) {
                    files.push((parent.join(name), *id));
                    left.extend(is_directory.then(|| (parent.join(name), *id)));
                }
            }
        }
        files
    }

    pub(super) fn find(&self, path: &Path) -> Option<FileId> {
        path.iter()
            .try_fold(ROOT, |id, name| self.get(id).entries.get(name).copied())
    }

    /// Adds a file without a name. Files are never removed, so the next id is their number.
    pub(super) fn add(&mut self, inode: Inode) -> FileId {
        let id = self.0.len() as FileId;
        self.0.insert(id, Arc::new(inode));
        id
    }

    pub(super) fn get(&self, id: FileId) -> &Inode {
        &self.0[&id]
    }

    pub(super) fn get_mut(&mut self, id: FileId) -> &mut Inode {
        Arc::make_mut(self.0.get_mut(&id).expect("files are never removed"))
    }
}
