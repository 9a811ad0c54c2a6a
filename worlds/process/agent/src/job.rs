//! A program to run on a node.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::root::ImageOptions;

/// A program to run on a node, with its environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub(crate) words: Vec<OsString>,
    // Paths are stored as `OsString`, since serde rejects a path that is not UTF-8.
    pub(crate) log: OsString,
    pub(crate) directory: Option<OsString>,
    pub(crate) variables: Vec<(OsString, OsString)>,
    pub(crate) user: Option<String>,
    pub(crate) data: Option<OsString>,
    pub(crate) data_at: Option<OsString>,
    pub(crate) disk_control: Option<OsString>,
    /// The directory in which the job's processes write assertions, and the file that gets them afterwards.
    pub(crate) assertions: Option<(OsString, OsString)>,
    pub(crate) image: Option<OsString>,
    pub(crate) image_options: ImageOptions,
    pub(crate) leaves_others: bool,
    pub(crate) has_read_only_directory: bool,
}

impl Job {
    /// Creates a job from a program and its arguments. Its output is appended to `log`.
    pub fn new(words: impl IntoIterator<Item = impl Into<OsString>>, log: impl Into<PathBuf>) -> Self {
        Self {
            words: words.into_iter().map(Into::into).collect(),
            log: absolute_path(log),
            ..Self::default()
        }
    }

    /// Sets the working directory.
    #[must_use]
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.directory = Some(absolute_path(directory));
        self
    }

    /// Makes the working directory read-only, except for the directories of the log and the data.
    #[must_use]
    pub fn read_only_directory(mut self) -> Self {
        self.has_read_only_directory = true;
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Sets the user, by name or id. Root really becomes that user. Anyone else only appears as that user, in a user
    /// namespace.
    #[must_use]
    pub fn user(mut self, user: Option<String>) -> Self {
        self.user = user;
        self
    }

    /// Names the node's data directory, which is handed over to the job's user.
    #[must_use]
    pub fn data(mut self, directory: impl Into<PathBuf>) -> Self {
        self.data = Some(absolute_path(directory));
        self
    }

    /// Also mounts the data directory at `path`, for this job only. Outside of an image, the parent of
    /// `path` must exist and not be `/`.
    #[must_use]
    pub fn data_at(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_at = Some(absolute_path(path));
        self
    }

    /// Serves the data directory as a volatile disk. `control` is the directory with the disk's control files.
    #[must_use]
    pub fn disk(mut self, control: impl Into<PathBuf>) -> Self {
        self.disk_control = Some(absolute_path(control));
        self
    }

    /// Collects the assertions of the job's processes in the new directory `inbox`. They are appended to `file` before
    /// the job counts as ended.
    #[must_use]
    pub fn assertions(mut self, inbox: impl Into<PathBuf>, file: impl Into<PathBuf>) -> Self {
        self.assertions = Some((absolute_path(inbox), absolute_path(file)));
        self
    }

    /// Returns the file that gets the job's assertions.
    pub fn assertions_file(&self) -> Option<&Path> {
        self.assertions.as_ref().map(|(_, file)| Path::new(file))
    }

    /// Runs the job with the unpacked image in `root` as its root directory. It gets the image's `environment` and its
    /// own variables, and inherits none.
    #[must_use]
    pub fn image<'a>(mut self, root: PathBuf, environment: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        self.image = Some(absolute_path(root));
        let environment = environment.map(|(name, value)| (name.into(), value.into()));
        self.variables.splice(0..0, environment);
        self
    }

    /// Sets the rest of the settings for the job's image.
    #[must_use]
    pub fn image_options(mut self, options: ImageOptions) -> Self {
        self.image_options = options;
        self
    }

    /// Runs the program in another directory than the job's own, which stays reachable. The path is as the program sees it.
    #[must_use]
    pub fn working_directory(mut self, directory: PathBuf) -> Self {
        self.image_options.working_directory = Some(directory.into());
        self
    }

    /// Replaces the program and its arguments.
    #[must_use]
    pub fn with_words(mut self, words: Vec<OsString>) -> Self {
        self.words = words;
        self
    }

    /// Lets the processes that a command leaves behind run until the agent exits.
    #[must_use]
    pub fn leaves_others(mut self) -> Self {
        self.leaves_others = true;
        self
    }

    /// Replaces the paths of the working directory, the data, the disk and the assertions, for a job that runs on another machine.
    #[must_use]
    pub fn relocated(mut self, locate: impl Fn(&Path) -> PathBuf) -> Self {
        let inbox = self.assertions.as_mut().map(|(inbox, _)| inbox);
        let paths = [&mut self.directory, &mut self.data, &mut self.disk_control];
        for path in paths.into_iter().flatten().chain(inbox) {
            *path = locate(Path::new(path)).into();
        }
        self
    }

    /// Returns the program and its arguments.
    pub fn words(&self) -> &[OsString] {
        &self.words
    }

    /// Returns the program.
    pub fn program(&self) -> &Path {
        self.words.first().map_or(Path::new(""), Path::new)
    }

    /// Returns the path of the log.
    pub fn log(&self) -> &Path {
        Path::new(&self.log)
    }

    /// Returns the paths that must stay reachable for the job, whatever is mounted over their parents.
    pub(crate) fn needed_paths(&self) -> Vec<PathBuf> {
        let own = [&self.directory, &self.data, &self.disk_control, &self.image]
            .into_iter()
            .flatten();
        let inherited = std::env::var_os("PATH");
        let values = self.variables.iter().map(|(_, value)| value).chain(&inherited);
        let paths = own.chain(&self.words).chain([&self.log]).map(PathBuf::from);
        let paths = paths.chain(values.flat_map(std::env::split_paths));
        let paths = paths.chain(std::env::current_dir());
        let absolute: Vec<PathBuf> = paths.filter(|path| path.is_absolute()).collect();
        let resolved: Vec<PathBuf> = absolute.iter().filter_map(|path| path.canonicalize().ok()).collect();
        [absolute, resolved].concat()
    }
}

/// Makes a path independent of the working directory.
fn absolute_path(path: impl Into<PathBuf>) -> OsString {
    let path = path.into();
    std::path::absolute(&path).unwrap_or(path).into()
}
