//! Finds a history, and opens it as often as a check needs, even if it comes through a pipe.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, bail};
use tribunal_history::import::{self, ReadOptions, Stream};
use tribunal_history::{Event, Manifest, file};

use super::recorded::load_manifest;

/// A file, a pipe, or a directory with reports of etcd's robustness tests.
pub struct HistoryInput {
    path: PathBuf,
    /// The manifest of the run that recorded the history, if Tribunal did.
    pub(super) manifest: Option<Manifest>,
    pipe: Option<PipeReader>,
}

impl HistoryInput {
    /// Finds the history that an argument means; `-` is standard input.
    pub fn locate(given: &Path) -> anyhow::Result<Self> {
        if given == Path::new("-") {
            return Ok(Self::from_pipe(given, io::stdin()));
        }
        let (path, directory) = if import::etcd::is_reports(given) {
            (given.to_owned(), given)
        } else if given.is_dir() {
            let names = ["history.jsonl.gz", "history.jsonl", "history.edn", "history.txt"];
            let missing = || format!("{} has no history (looked for {})", given.display(), names.join(", "));
            (first_existing_file(given, &names)?.with_context(missing)?, given)
        } else if given.is_file() {
            (given.to_owned(), given.parent().unwrap_or(Path::new(".")))
        } else {
            return Ok(Self::from_pipe(given, open_file(given)?));
        };
        Ok(Self {
            path,
            manifest: load_manifest(directory)?,
            pipe: None,
        })
    }

    /// Wraps a source that can be read only once; `name` is for messages.
    pub fn from_pipe(name: &Path, source: impl Read + Send + 'static) -> Self {
        let pipe = CopiedPipe {
            source: Box::new(source),
            copy: tempfile::tempfile(),
            length: 0,
        };
        Self {
            path: name.to_owned(),
            manifest: None,
            pipe: Some(PipeReader {
                pipe: Arc::new(Mutex::new(pipe)),
                offset: 0,
            }),
        }
    }

    /// Returns the path of the history.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns true if the history is not stored under its path.
    pub fn is_pipe(&self) -> bool {
        self.pipe.is_some()
    }

    /// Opens the history at its beginning.
    pub(super) fn open(&self, options: &ReadOptions) -> anyhow::Result<Stream> {
        let stream = match &self.pipe {
            Some(pipe) => Stream::with_options(&self.path, pipe.clone(), options)?,
            None if self.path.is_dir() => Stream::of_reports(&self.path)?,
            None => Stream::with_options(&self.path, open_file(&self.path)?, options)?,
        };
        if !options.mapping.is_empty() && stream.interpretation().is_none() {
            bail!("{self}: its format has a fixed meaning; --mapping is for tables, and for operations in JSON or EDN");
        }
        Ok(stream)
    }

    /// Reads a report of etcd's robustness tests in the form of the specification `watch`.
    pub(super) fn read_watches(&self) -> anyhow::Result<Vec<Event>> {
        Ok(match &self.pipe {
            Some(pipe) => import::etcd::read_watches_from(&self.path, pipe.clone())?,
            None => import::etcd::read_watches(&self.path)?,
        })
    }

    /// Declares that the history is not opened again, so that an endless pipe does not fill the disk.
    pub(super) fn stop_copying(&self) {
        if let Some(pipe) = &self.pipe {
            pipe.lock().copy = Err(io::ErrorKind::NotSeekable.into());
        }
    }
}

impl fmt::Display for HistoryInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

fn open_file(path: &Path) -> anyhow::Result<File> {
    File::open(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Returns the first of these files that exists in a run directory.
pub fn first_existing_file(dir: &Path, names: &[&str]) -> anyhow::Result<Option<PathBuf>> {
    for name in names {
        let found = file::within(dir, name);
        if let Some(path) = found.with_context(|| format!("cannot read {}", dir.join(name).display()))? {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// A pipe whose content so far is in a temporary file.
struct CopiedPipe {
    source: Box<dyn Read + Send>,
    /// An error matters only if the history is read a second time.
    copy: io::Result<File>,
    length: u64,
}

/// A position in a pipe.
#[derive(Clone)]
struct PipeReader {
    pipe: Arc<Mutex<CopiedPipe>>,
    offset: u64,
}

impl PipeReader {
    fn lock(&self) -> MutexGuard<'_, CopiedPipe> {
        self.pipe.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.lock().read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl CopiedPipe {
    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset < self.length {
            let no_copy = |error| io::Error::other(format!("no temporary copy ({error}); pass a file, or set TMPDIR"));
            return self.copy.as_ref().map_err(no_copy)?.read_at(buffer, offset);
        }

        let count = self.source.read(buffer)?;
        self.length += count as u64;
        if let Ok(copy) = &mut self.copy
            && let Err(error) = copy.write_all(&buffer[..count])
        {
            self.copy = Err(error);
        }
        Ok(count)
    }
}
