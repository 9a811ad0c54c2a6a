//! `system.json`: what a failed run has kept of its system, so that its directory is enough to repeat it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tribunal_history::Record;

use crate::text::markdown;

/// The system of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TestedSystem {
    /// The path of each system file's copy within the run directory, by the flag that named the file.
    pub copies: BTreeMap<String, String>,
    /// The system files, and the files that they name.
    pub files: Vec<NamedFile>,
    /// The commits of the repositories that those files are in.
    pub commits: Vec<Commit>,
    /// The environment variables that a repetition needs for its secret options.
    pub variables: BTreeSet<String>,
    /// The same for a repetition with the copies, which also lack the defaults of those options.
    pub variables_of_copies: BTreeSet<String>,
}

/// A file that a system consists of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NamedFile {
    /// Its path from the directory of the system file, or an absolute one.
    pub path: String,
    pub state: FileState,
    /// The digest of the original. A file with a secret has none, since it would confirm a guess.
    pub sha256: Option<String>,
}

/// Whether a run has a copy of a file, and why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileState {
    Copied,
    /// The copy has `...` in place of its secrets.
    Redacted,
    /// A key, or a file that usually holds passwords.
    Secret,
    Binary,
    TooLarge,
    /// It is installed on the machine, and no part of the project.
    Installed,
}

/// The state of a Git repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The name of the repository's directory.
    pub repository: String,
    pub id: String,
    pub has_changes: bool,
}

impl Record for TestedSystem {
    const FORMAT: &'static str = "tribunal-tested-system";
    const VERSION: u32 = 1;
}

impl TestedSystem {
    pub const FILE: &str = "system.json";

    /// Reads that of the run in `dir`. A run that has passed, or has no system file, has none.
    pub fn of_run(dir: &Path) -> Option<Self> {
        Self::load_within(dir, Self::FILE).ok()
    }

    /// Returns the part of a summary that says how to repeat the run from its bundle.
    pub(crate) fn to_markdown(&self) -> String {
        let mut text =
            "### Repeat it on another machine\n\nUnpack the bundle, and run this in the directory of this file:\n\n\
                        ```sh\ntribunal rerun . --trust\n```\n\n"
                .to_owned();
        let copies = self.copies.values().map(|path| format!("System file: {path}"));
        let commits = self.commits.iter().map(|commit| {
            let changes = if commit.has_changes {
                ", with uncommitted changes"
            } else {
                ""
            };
            format!("Commit of {}: {}{changes}", commit.repository, commit.id)
        });
        let variables = self.variables_of_copies.iter();
        let variables = variables.map(|name| format!("Set the environment variable {name} to its secret"));
        let files = self.files.iter().filter_map(NamedFile::describe_difference);
        for line in copies.chain(commits).chain(variables).chain(files) {
            text += &format!("- {}\n", markdown(&line));
        }
        text
    }
}

impl NamedFile {
    /// Says how the run directory differs from the original in this file, if it does.
    pub fn describe_difference(&self) -> Option<String> {
        let difference = match self.state {
            FileState::Copied => return None,
            FileState::Redacted => "has ... in place of its secrets",
            FileState::Secret => "is left out, because it may be secret",
            FileState::Binary => "is left out, because it is not text",
            FileState::TooLarge => "is left out, because of its size",
            FileState::Installed => "is left out, because it is outside the project",
        };
        let digest = self.sha256.as_ref().map(|digest| format!(" (SHA-256 {digest})"));
        Some(format!("{} {difference}{}", self.path, digest.unwrap_or_default()))
    }
}

/// Returns the line that names the variables without which the commands for the run in `dir` fail, if there are any.
pub fn needs_line(dir: &Path) -> Option<String> {
    let names = Vec::from_iter(TestedSystem::of_run(dir)?.variables);
    (!names.is_empty()).then(|| format!("needs: {} in the environment", names.join(", ")))
}
