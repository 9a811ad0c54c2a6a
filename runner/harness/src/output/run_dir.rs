//! The directory of a run: `runs/<name>/<UTC>-<seed>/`, with a `latest` link beside it.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tribunal_history::file;
use tribunal_history::log::STAMPED_SUFFIX;

pub use crate::support::STAMP;

/// Name of the link to the newest run.
pub const LATEST: &str = "latest";

/// A run directory that this run made and owns. [`file::create_dir`] describes who can read it.
#[derive(Clone, Debug)]
pub struct RunDir {
    path: PathBuf,
    name: String,
    _cleanup: Option<Arc<SecretCleanup>>,
}

/// When it is dropped, hides the secrets in the files that programs have written into a run directory.
#[derive(Debug)]
struct SecretCleanup(PathBuf);

impl Drop for SecretCleanup {
    fn drop(&mut self) {
        if let Err(error) = tribunal_secrets::hide_in_files(&self.0, is_written_by_program) {
            // The run is over, so there is no report or display left to tell.
            let _ = writeln!(io::stderr(), "warning: a file may still have a secret: {error}");
        }
    }
}

/// Tribunal's own files never get a secret, and replacing a number in them would break their formats.
fn is_written_by_program(path: &Path) -> bool {
    let is_of_nodes = path.iter().any(|part| part == "nodes");
    let is_stamped = path.to_string_lossy().ends_with(&format!("log{STAMPED_SUFFIX}"));
    is_of_nodes && !is_stamped || path.extension().is_some_and(|extension| extension == "log")
}

/// The error that the run directory could not be made.
#[derive(Debug, thiserror::Error)]
#[error("cannot create the run directory {path}: {source}; pass a writable directory to --runs-dir", path = path.display())]
pub struct RunDirError {
    path: PathBuf,
    source: io::Error,
}

/// Makes the directory for the runs of this name, and tests that it is writable, for commands that write at their end.
pub fn writable(runs: &Path, name: &str) -> Result<PathBuf, RunDirError> {
    let path = runs.join(name);
    match fs::create_dir_all(&path).and_then(|()| check_writable(&path)) {
        Ok(()) => Ok(path),
        Err(source) => Err(RunDirError { path, source }),
    }
}

/// Makes an earlier run the `latest` of its name, and the newest in the list of runs.
pub fn mark_as_newest(dir: &Path) -> Result<(), RunDirError> {
    touch(dir)?;
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    RunDir::at(dir.to_owned(), name).link_latest()
}

/// Makes an earlier run the newest in the list of runs.
pub fn touch(dir: &Path) -> Result<(), RunDirError> {
    let path = dir.join("report.json");
    let now = std::time::UNIX_EPOCH + jiff::Timestamp::now().as_duration().unsigned_abs();
    let touched = fs::File::open(&path).and_then(|report| report.set_modified(now));
    touched.map_err(|source| RunDirError { path, source })
}

fn check_writable(directory: &Path) -> io::Result<()> {
    let probe = directory.join(format!(".probe-{}", std::process::id()));
    file::create(&probe)
        .and_then(|mut probe| probe.write_all(b"x"))
        .and_then(|()| fs::remove_file(&probe))
}

impl RunDir {
    /// Makes `runs/<name>/<stamp>-<seed>`, with a number added if it exists already. Tests that the directory is writable,
    /// so that a run does not fail at its end.
    pub fn create(runs: &Path, name: &str, stamp: &str, seed: u64) -> Result<Self, RunDirError> {
        let dir = Self::create_unlinked(runs, name, stamp, seed)?;
        dir.link_latest()?;
        Ok(dir)
    }

    /// Like [`RunDir::create`], but leaves `latest` as it is until [`RunDir::link_latest`].
    pub fn create_unlinked(runs: &Path, name: &str, stamp: &str, seed: u64) -> Result<Self, RunDirError> {
        let above = runs.join(name);
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| RunDirError { path, source }
        };
        fs::create_dir_all(&above).map_err(failed(&above))?;
        for attempt in 1..=1000 {
            let own = if attempt == 1 {
                format!("{stamp}-{seed}")
            } else {
                format!("{stamp}-{seed}-{attempt}")
            };
            let path = above.join(&own);
            match file::create_dir(&path) {
                Ok(()) => {
                    check_writable(&path).map_err(failed(&path))?;
                    return Ok(Self::at(path, own));
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(failed(&path)(error)),
            }
        }
        Err(failed(&above)(io::Error::other(
            "1,000 runs with this name already started in the same second",
        )))
    }

    /// Makes the directory of a run that is a part of the test in `parent`.
    pub(crate) fn create_within(parent: &Path, name: &str) -> Result<Self, RunDirError> {
        let path = parent.join(name);
        match file::create_dir(&path) {
            Ok(()) => Ok(Self::at(path, name.to_owned())),
            Err(source) => Err(RunDirError { path, source }),
        }
    }

    fn at(path: PathBuf, name: String) -> Self {
        let _cleanup = None;
        Self { path, name, _cleanup }
    }

    /// Hides the secrets in the logs and the data of programs once the last clone is dropped, however the run ends. Checks
    /// read the originals until then.
    #[must_use]
    pub fn hiding_secrets(self) -> Self {
        let _cleanup = Some(Arc::new(SecretCleanup(self.path.clone())));
        Self { _cleanup, ..self }
    }

    /// Points `latest` at this run, atomically.
    pub fn link_latest(&self) -> Result<(), RunDirError> {
        let path = self.path.with_file_name(LATEST);
        // Only a link can be ours. Anything else with this name is the user's, and stays.
        if path.exists() && !path.is_symlink() {
            return Ok(());
        }
        let temporary = self.path.with_file_name(format!(".latest-{}", self.name));
        let linked = std::os::unix::fs::symlink(&self.name, &temporary).and_then(|()| fs::rename(&temporary, &path));
        linked.map_err(|source| RunDirError { path, source })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the name of the directory, without the directorys above it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the names of the files in it, relative to it and sorted, without the data of the nodes.
    pub fn files(&self) -> Vec<String> {
        let mut found = Vec::new();
        collect_file_names(&self.path, "", 0, &mut found);
        found.sort();
        found
    }
}

fn collect_file_names(directory: &Path, prefix: &str, depth: usize, found: &mut Vec<String>) {
    // Everything that a run writes is at most four levels deep. Links are not followed.
    let Some(entries) = (depth < 4).then(|| fs::read_dir(directory).ok()).flatten() else {
        return;
    };
    for entry in entries.flatten() {
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && entry.file_name() == "data" => found.push(format!("{name}/")),
            Ok(kind) if kind.is_dir() => collect_file_names(&entry.path(), &format!("{name}/"), depth + 1, found),
            Ok(kind) if kind.is_file() => found.push(name),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_directories_are_unique_and_latest_links_to_newest() {
        let runs = tempfile::tempdir().expect("a directory");
        let first = RunDir::create(runs.path(), "run", "2026-11-22T06-20-01Z", 7).expect("makes it");
        let second = RunDir::create(runs.path(), "run", "2026-11-22T06-20-01Z", 7).expect("makes another");
        assert_eq!(
            (first.name(), second.name()),
            ("2026-11-22T06-20-01Z-7", "2026-11-22T06-20-01Z-7-2")
        );
        let latest = fs::read_link(runs.path().join("run/latest")).expect("a link");
        assert_eq!(latest, Path::new(second.name()));
        fs::create_dir_all(second.path().join("nodes/n1/data/wal")).expect("makes directorys");
        fs::write(second.path().join("nodes/n1/log"), "x").expect("writes");
        assert_eq!(second.files(), ["nodes/n1/data/", "nodes/n1/log"]);
    }

    #[test]
    fn a_file_named_latest_is_not_replaced() {
        let runs = tempfile::tempdir().expect("a directory");
        fs::write(runs.path().join(LATEST), "mine").expect("writes");
        RunDir::create(runs.path(), ".", "t", 1).expect("makes it");
        assert_eq!(fs::read(runs.path().join(LATEST)).expect("reads"), b"mine");
    }

    #[test]
    fn directory_creation_error_has_path_and_fix() {
        let runs = tempfile::tempdir().expect("a directory");
        let file = runs.path().join("file");
        fs::write(&file, "x").expect("writes");
        let made = RunDir::create(&file, "run", "t", 1).map(|_| ());
        let tried = writable(&file, "run").map(|_| ());
        for failed in [made, tried] {
            let error = failed.expect_err("a file is in the way").to_string();
            assert!(error.contains("file/run: ") && error.contains("--runs-dir"), "{error}");
        }
    }
}
