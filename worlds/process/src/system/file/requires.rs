//! The table `[requires]` and the key `path`: what must be installed, and where programs are found.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use schemars::JsonSchema;
use serde::Deserialize;

use super::Spanned;
use super::error::SpannedError;

/// Prints those of its arguments that are not the name of an installed module, without importing the others.
const FIND_MODULES: &str = "import sys, importlib.util as u; print(*(m for m in sys.argv[1:] if not u.find_spec(m)))";

/// What must be installed. Tribunal checks it before a run, and shows the instruction for everything that is missing.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Requires {
    /// Maps each required program to an installation hint, which is printed if the program is missing. A name with a
    /// `/` is the path of a file that must exist.
    #[serde(default)]
    programs: BTreeMap<String, Spanned<String>>,
    /// Maps each top-level module that `python3` must find to an installation hint.
    #[serde(default)]
    python: BTreeMap<String, Spanned<String>>,
}

impl Requires {
    /// Returns what nodes that do not run on this machine require of it. Their clients still run here.
    pub(super) fn without_programs(&self) -> Self {
        Self {
            programs: BTreeMap::new(),
            python: self.python.clone(),
        }
    }

    /// Returns an error that lists everything that is missing, at the first such entry.
    pub(super) fn check_installed(&self, directory: &Path, search_path: &OsString) -> Result<(), SpannedError> {
        let mut missing: Vec<(String, &Spanned<String>)> = Vec::new();
        for (program, fix) in &self.programs {
            if program.contains('/') {
                // As in a class path, several files may be joined by colons, and `*` stands for a whole directory.
                let exists = |file: &&str| directory.join(file.trim_end_matches('*')).exists();
                let files = program.split(':').filter(|file| !exists(file));
                missing.extend(
                    files
                        .take(1)
                        .map(|file| (format!("the file {file} does not exist"), fix)),
                );
            } else if !std::env::split_paths(search_path).any(|path| is_executable(&path.join(program))) {
                missing.push((format!("the program {program} is not in PATH"), fix));
            }
        }
        if let Some(fix) = self.python.values().next() {
            let mut python = Command::new("python3");
            python.args(["-c", FIND_MODULES]).args(self.python.keys());
            python
                .env("PATH", search_path)
                .current_dir(directory)
                .stdin(Stdio::null());
            match python.output() {
                Ok(output) if output.status.success() => {
                    let names = String::from_utf8_lossy_owned(output.stdout);
                    let modules = names
                        .split_whitespace()
                        .filter_map(|name| self.python.get_key_value(name));
                    missing.extend(modules.map(|(name, fix)| (format!("python3 has no module {name}"), fix)));
                }
                _ => missing.push(("python3 cannot run, so its modules cannot be found".to_owned(), fix)),
            }
        }
        let Some((_, first)) = missing.first() else {
            return Ok(());
        };
        let lines = missing
            .iter()
            .map(|(what, fix)| format!("\n  {what}; to install it: {}", fix.get_ref()));
        Err((
            first.span(),
            format!("the system is not installed:{}", lines.collect::<String>()),
        ))
    }
}

fn is_executable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Checks the patterns in `path`, and makes them absolute.
pub(super) fn parse_directory_patterns(
    patterns: Vec<Spanned<String>>,
    base: &Path,
) -> Result<Vec<glob::Pattern>, SpannedError> {
    let parse = |pattern: Spanned<String>| {
        if pattern.get_ref().contains("**") || pattern.get_ref().contains(':') {
            let message = "expected one directory, in which `*` may stand for a version: \"/usr/lib/postgresql/*/bin\"";
            return Err((pattern.span(), message.to_owned()));
        }
        let absolute = Path::new(&glob::Pattern::escape(&base.to_string_lossy())).join(pattern.get_ref());
        let parsed = glob::Pattern::new(&absolute.to_string_lossy());
        parsed.map_err(|error| (pattern.span(), format!("invalid glob pattern: {}", error.msg)))
    };
    patterns.into_iter().map(parse).collect()
}

/// Returns the directories that match `pattern` now, since a build may create them. They are in descending order, so that
/// the newest of several installed versions comes first.
pub(super) fn matching_directories(pattern: &glob::Pattern) -> Vec<PathBuf> {
    let matches = glob::glob(pattern.as_str()).into_iter().flatten().flatten();
    let mut matches: Vec<PathBuf> = matches.take(100).collect();
    // By length first, so that version 15 is above version 9.
    matches.sort_by_key(|path| std::cmp::Reverse((path.as_os_str().len(), path.clone())));
    matches
}
