//! The text of a system file, and the only code that reads one from the disk.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, io};

use toml::de::{DeTable, DeValue};
use tribunal_history::encoding::read_text;

use super::options::split_path_and_options;
use super::{SystemFile, SystemFileError};

/// Maximum size of a system file; usual ones have a kilobyte or two.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The text from which a [`SystemFile`] was parsed.
#[derive(Clone)]
pub(super) struct Source {
    /// The file as it is written, with the placeholders of its options.
    pub written: Arc<str>,
    /// The same with the values of the options. Positions refer to this text.
    pub substituted: Arc<str>,
    /// The parts of each key. The tables of an array share their keys.
    pub keys: BTreeSet<Vec<String>>,
}

/// The text may have passwords.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

/// The system files that one command has read. Clones share them, so every test of the command has the same system, even
/// if its file is edited or deleted in the meantime.
#[derive(Clone, Debug, Default)]
pub struct SystemFiles(Arc<Mutex<Vec<Arc<SystemFile>>>>);

impl SystemFiles {
    /// Returns the system at `path`, which may end with options. Only the first request for a file reads it.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or has a mistake.
    pub fn load(&self, path: &Path) -> Result<Arc<SystemFile>, SystemFileError> {
        self.get_or_parse(path, || read_bounded(split_path_and_options(path).0))
    }

    /// Returns the system at `path`. It calls `text` unless it already has that file, with any options.
    pub(in crate::system) fn get_or_parse<E: From<SystemFileError>>(
        &self,
        path: &Path,
        text: impl FnOnce() -> Result<String, E>,
    ) -> Result<Arc<SystemFile>, E> {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(file) = files.iter().find(|file| file.path.as_os_str() == path.as_os_str()) {
            return Ok(Arc::clone(file));
        }

        let absolute = std::path::absolute(split_path_and_options(path).0);
        let absolute = absolute.map_err(|error| unreadable_error(path, &error))?;
        let file = Arc::new(match files.iter().find(|file| file.absolute_path() == absolute) {
            Some(variant) => SystemFile::parse(path, &absolute, variant.source())?,
            None => SystemFile::parse(path, &absolute, &text()?)?,
        });
        files.push(Arc::clone(&file));
        Ok(file)
    }
}

impl From<Arc<SystemFile>> for SystemFiles {
    fn from(file: Arc<SystemFile>) -> Self {
        Self(Arc::new(Mutex::new(vec![file])))
    }
}

/// Adds the parts of each key in a table, at any depth, to `keys`.
pub(super) fn collect_keys(table: &DeTable<'_>, parent: &[String], keys: &mut BTreeSet<Vec<String>>) {
    for (name, value) in table {
        let key = [parent, &[name.get_ref().to_string()]].concat();
        let mut pending = vec![value.get_ref()];
        while let Some(value) = pending.pop() {
            match value {
                DeValue::Table(table) => collect_keys(table, &key, keys),
                DeValue::Array(items) => pending.extend(items.iter().map(toml::Spanned::get_ref)),
                _ => {}
            }
        }
        keys.insert(key);
    }
}

fn read_bounded(path: &Path) -> Result<String, SystemFileError> {
    read_text(path, FILE_BYTES_MAX).map_err(|error| unreadable_error(path, &error))
}

fn unreadable_error(path: &Path, error: &io::Error) -> SystemFileError {
    let message = match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => format!("cannot be read: {error}"),
        _ => format!("cannot be read: {error}; to create a system file, run `tribunal init NAME`"),
    };
    SystemFileError::at(path, "", 0, message)
}
