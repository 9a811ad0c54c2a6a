//! `system.json`: what a failed run has kept of its system, so that its directory is enough to repeat it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tribunal_history::Record;

use crate::text::{fenced, markdown, shell_word};

/// The system of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TestedSystem {
    /// The path of each system file's copy within the run directory, by the flag that named the file.
    pub copies: BTreeMap<String, String>,
    /// The system files, and the files that they name.
    pub files: Vec<NamedFile>,
    /// The commits of the repositories that those files are in.
    pub commits: Vec<Commit>,
    /// True if the copies are not enough to run it, because its program is built or was left out.
    #[serde(default)]
    pub needs_sources: bool,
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

    /// Returns the command that repeats the run in the directory `run` from a checkout, if the copies are not enough.
    /// `system` is the recorded value of that flag, with its options.
    pub fn command_in_checkout(&self, run: &str, system: &str) -> Option<String> {
        let (folder, name) = self
            .copies
            .get("system")
            .filter(|_| self.needs_sources)?
            .rsplit_once('/')?;
        let options = system.split_once(name).map_or("", |(_, options)| options);
        let [folder, system] =
            [format!("{folder}/."), format!("{name}{options}")].map(|word| shell_word(&word).to_string());
        Some(format!(
            "cp -Rn {run}/{folder} .; tribunal rerun {run} --trust --system {system}"
        ))
    }

    /// Returns the part of a summary that says how to repeat the run from its bundle.
    pub(crate) fn to_markdown(&self, system: &str) -> String {
        let (place, command) = match self.command_in_checkout("\"$RUN\"", system) {
            Some(command) => (
                "and set `RUN` to the directory of this file. The store must be built, so check out its commit, and run this \
                 where the system file belongs",
                command,
            ),
            None => (
                "and run this in the directory of this file",
                "tribunal rerun . --trust".to_owned(),
            ),
        };
        let mut text = format!(
            "### Repeat it on another machine\n\nUnpack the bundle, {place}:\n\n{}\n",
            fenced("sh", &command)
        );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compiled_store_is_repeated_from_a_checkout_with_its_options() {
        let mut tested = TestedSystem::default();
        tested
            .copies
            .insert("system".to_owned(), "_system/my kv/store.toml".to_owned());
        assert!(
            tested
                .to_markdown("kv/store.toml")
                .contains("\ntribunal rerun . --trust\n")
        );

        tested.needs_sources = true;
        assert_eq!(
            tested.command_in_checkout("run", "my kv/store.toml:sync=no").unwrap(),
            "cp -Rn run/'_system/my kv/.' .; tribunal rerun run --trust --system store.toml:sync=no"
        );
    }
}
