//! Copies the system of a failed run into its directory, so that the bundle can be filed, and repeated elsewhere.
//!
//! A system file can run anything, so this is an approximation: the file, the files whose paths appear in it, and those
//! that its scripts name or import in turn. The sources of a compiled store are not copied. Its commit identifies them.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use itertools::Itertools as _;
use tribunal_history::Record as _;
use tribunal_history::file::{make_executable, replace};
use tribunal_history::report::RunOutcome;
use tribunal_reports::tested_system::{Commit, FileState, NamedFile, TestedSystem};
use tribunal_secrets::{hide_in_configuration, hide_in_source, is_secret_option};
use tribunal_world_process::{System, SystemFile, sha256_file};

use super::fingerprint::{SOURCE_EXTENSIONS, has_extension, path_words};
use crate::config::spec::RunSpec;
use crate::output::RunError;

/// The directory of the copies. Go's `./...` skips a name with an underscore, so a copy cannot break the user's build.
const DIRECTORY: &str = "_system";

const FILE_BYTES_MAX: u64 = 256 << 10;
const FILES_MAX: usize = 200;

/// The languages whose files need the modules that they import at run time.
const SCRIPT_EXTENSIONS: &str = "cjs js lua mjs php pl py rb ts";

const SECRET_EXTENSIONS: &str = "env jks key keytab p12 pem pfx";

/// Keeps the system files of a run that has not passed. A run that is a part of a larger test leaves that to the test.
pub fn keep_for_run(spec: &RunSpec, dir: &Path, outcome: RunOutcome) -> Result<(), RunError> {
    let Some(file) = spec.system.file.as_deref().filter(|_| !spec.config.is_nested) else {
        return Ok(());
    };
    let other_version = spec.cluster.upgrade_to.as_ref().and_then(System::file);
    let other_version = other_version.filter(|other| other.absolute_path() != file.absolute_path());

    // Every installation has the systems that Tribunal ships, whose files are in its cache.
    let named = [
        ("system", Some(file), &spec.config.system),
        ("upgrade-to", other_version, &spec.config.upgrade_to),
    ];
    let own = named.into_iter().filter_map(|(flag, file, value)| {
        let file = file.filter(|file| Some(file.path.as_path()) == value.as_deref().map(Path::new))?;
        Some((flag, file))
    });
    keep(&own.collect_vec(), dir, outcome)
}

/// Keeps these system files, each with the flag that named it, unless the test has passed.
pub fn keep(systems: &[(&str, &SystemFile)], dir: &Path, outcome: RunOutcome) -> Result<(), RunError> {
    if systems.is_empty() || matches!(outcome, RunOutcome::Pass | RunOutcome::Interrupted) {
        return Ok(());
    }
    let path = dir.join(TestedSystem::FILE);
    let kept = copy_systems(systems, dir).and_then(|tested| tested.save(&path));
    kept.map_err(RunError::write(path))
}

/// A file that a system consists of.
struct Part {
    absolute: PathBuf,
    described: NamedFile,
    /// The text of its copy.
    text: Option<String>,
}

fn copy_systems(systems: &[(&str, &SystemFile)], dir: &Path) -> io::Result<TestedSystem> {
    let mut tested = TestedSystem::default();
    let mut parts = Vec::new();
    for (_, file) in systems {
        let own = part_for_system_file(file);
        tested.variables.extend(file.variables_needed_with(file.source()));
        let copy = own.text.as_deref().unwrap_or_default();
        tested.variables_of_copies.extend(file.variables_needed_with(copy));
        parts.push(own);
        add_named_files(file, &mut parts);
    }

    // The copies keep their relative places, so that `../client.py` still leads to the client.
    let of_project = || parts.iter().filter(|part| part.described.state != FileState::Installed);
    let mut above = parts[0].absolute.ancestors().skip(1);
    let root = above.find(|root| of_project().all(|part| part.absolute.starts_with(root)));
    let place = |absolute: &Path| {
        let inner = absolute.strip_prefix(root.unwrap_or(Path::new("/")));
        Path::new(DIRECTORY).join(inner.expect("the root is above every part of the project"))
    };

    for part in of_project() {
        let Some(text) = &part.text else { continue };
        let copy = dir.join(place(&part.absolute));
        std::fs::create_dir_all(copy.parent().unwrap_or(dir))?;
        replace(&copy, text.as_bytes())?;
        if is_executable(&part.absolute) {
            make_executable(&copy)?;
        }
    }
    for (flag, file) in systems {
        let copy = place(&normalized(&file.absolute_path()));
        tested.copies.insert((*flag).to_owned(), copy.display().to_string());
    }

    // A program may have been built in another repository than that of the system file.
    let programs = of_project().filter(|part| part.text.is_none());
    let directories = parts[..1]
        .iter()
        .chain(programs)
        .filter_map(|part| part.absolute.parent());
    tested.commits = directories.unique().filter_map(commit_of).collect();
    tested.commits.dedup();
    let is_left_out = |part: &Part| matches!(part.described.state, FileState::Binary | FileState::TooLarge);
    tested.needs_sources = systems.iter().any(|(_, file)| file.build.is_some()) || parts.iter().any(is_left_out);
    tested.files = parts.into_iter().map(|part| part.described).collect();
    Ok(tested)
}

/// The file may have changed since it was read, so this copies the text that the run used.
fn part_for_system_file(file: &SystemFile) -> Part {
    let absolute = normalized(&file.absolute_path());
    let name = absolute.file_name().unwrap_or_default().display().to_string();
    let mut part = part_with_text(absolute, name, file.source(), &hide_in_source(file.source()));

    // An absolute path of a script would not lead to its copy.
    if file.folder.parent().is_some() {
        let folder = format!("{}/", normalized(&file.folder).display());
        let moved = |text: String| {
            let starts = [' ', '"', '\'', '='];
            starts.iter().fold(text, |text, start| {
                text.replace(&format!("{start}{folder}"), &format!("{start}{{folder}}/"))
            })
        };
        part.text = part.text.map(moved);
    }
    part
}

fn part_with_text(absolute: PathBuf, path: String, original: &str, copy: &str) -> Part {
    let state = match original == copy {
        true => FileState::Copied,
        false => FileState::Redacted,
    };
    Part {
        absolute,
        described: NamedFile {
            path,
            state,
            sha256: None,
        },
        text: Some(copy.to_owned()),
    }
}

/// Adds the files that a system file names, and then those that its scripts do.
fn add_named_files(file: &SystemFile, parts: &mut Vec<Part>) {
    let folder = normalized(&file.folder);
    let mut pending = VecDeque::from_iter(named_paths(&file.text().replace("{folder}/", "./"), &folder));
    while let Some((absolute, is_relative)) = pending.pop_front() {
        if parts.iter().any(|part| part.absolute == absolute) {
            continue;
        }
        let is_of_project = is_relative || absolute.starts_with(&folder);
        if !is_of_project && !is_executable(&absolute) {
            continue;
        }

        let part = read_part(absolute, &folder, is_of_project, parts.len() < FILES_MAX);
        if let Some((text, directory)) = part.text.as_ref().zip(part.absolute.parent()) {
            if has_extension(&part.absolute, SCRIPT_EXTENSIONS) {
                pending.extend(imported_modules(text, &part.absolute, &folder).map(|path| (path, true)));
            }
            if text.starts_with("#!") || has_extension(&part.absolute, &format!("{SCRIPT_EXTENSIONS} sh yaml yml")) {
                // A script may name its neighbors after a variable for its own directory.
                let text = text.replace(")/", " ").replace("}/", " ").replace("\"/", " ");
                let named = [directory, &folder]
                    .into_iter()
                    .flat_map(|base| named_paths(&text, base));
                pending.extend(named.filter(|(_, is_relative)| *is_relative));
            }
        }
        parts.push(part);
    }
}

/// Returns the existing files that a text names outside of its comments, each with true if it does so from `base`.
fn named_paths(text: &str, base: &Path) -> Vec<(PathBuf, bool)> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = BTreeSet::from_iter(lines.flat_map(path_words));
    let paths = words
        .into_iter()
        .map(|word| (normalized(&base.join(word)), !word.starts_with('/')));
    paths.filter(|(path, _)| path.is_file()).collect()
}

/// Returns the modules of the project that a script imports.
fn imported_modules(text: &str, script: &Path, folder: &Path) -> impl Iterator<Item = PathBuf> {
    let directory = script.parent().unwrap_or(folder);
    let extension = script.extension().unwrap_or_default();
    let is_import = |line: &&str| ["import", "require", "from "].iter().any(|word| line.contains(word));

    let mut candidates = Vec::new();
    for line in text.lines().filter(is_import) {
        // In `from store import log`, the module is `store/log.py`.
        let names = path_words(line).filter(|word| !["", "from", "import"].contains(word) && !word.starts_with('/'));
        let names = names.map(|name| match name.contains('/') {
            true => PathBuf::from(name),
            false => name.split('.').collect(),
        });
        let names = names.collect_vec();
        let members = names.iter().skip(1).map(|name| names[0].join(name)).collect_vec();
        for (base, name) in [directory, folder]
            .into_iter()
            .cartesian_product(names.iter().chain(&members))
        {
            let packages = name.ancestors().map(|package| package.join("__init__"));
            let modules = [name.clone(), name.join("index")].into_iter().chain(packages);
            candidates.extend(modules.map(|module| normalized(&base.join(module).with_added_extension(extension))));
        }
    }
    candidates.into_iter().unique().filter(|path| path.is_file())
}

fn read_part(absolute: PathBuf, folder: &Path, is_of_project: bool, has_room: bool) -> Part {
    let path = match is_of_project {
        true => relative_path(&absolute, folder),
        false => absolute.clone(),
    };
    let path = path.display().to_string();
    let is_small = has_room && absolute.metadata().is_ok_and(|file| file.len() <= FILE_BYTES_MAX);
    let text = (is_small && is_of_project).then(|| std::fs::read_to_string(&absolute).ok());

    let state = match text.flatten().filter(|text| !text.contains('\0')) {
        _ if !is_of_project => FileState::Installed,
        _ if has_secret_path(&absolute, folder) => FileState::Secret,
        Some(text) if text.contains("PRIVATE KEY-----") => FileState::Secret,
        Some(text) => {
            let quotes_strings = has_extension(&absolute, &format!("{SOURCE_EXTENSIONS} cjs"));
            let copy = match quotes_strings && !has_extension(&absolute, "sh") {
                true => hide_in_source(&text),
                false => hide_in_configuration(&text),
            };
            return part_with_text(absolute, path, &text, &copy);
        }
        None if is_small => FileState::Binary,
        None => FileState::TooLarge,
    };

    // A program can be executable without being readable.
    let sha256 = (state != FileState::Secret)
        .then(|| sha256_file(&absolute).ok())
        .flatten();
    Part {
        absolute,
        described: NamedFile { path, state, sha256 },
        text: None,
    }
}

/// Returns true for a file such as `.pgpass`, `node.key` or `secrets/admin.txt`, whose secret has no label, or a link to one.
fn has_secret_path(path: &Path, folder: &Path) -> bool {
    let is_code = has_extension(path, SOURCE_EXTENSIONS) || is_executable(path);
    let is_secret_name = |name: &str| {
        let is_secret_word = |word: &str| {
            ["key", "keys", "keyfile", "secrets", "auth"].contains(&word)
                || is_secret_option(word.trim_end_matches("file"), name)
        };
        name.starts_with('.') || !is_code && name.split(['.', '-', '_']).any(is_secret_word)
    };

    let real = path.canonicalize().ok().zip(folder.canonicalize().ok());
    let real = real.map(|(path, folder)| relative_path(&path, &folder));
    real.into_iter().chain([relative_path(path, folder)]).any(|path| {
        let mut names = path.iter().filter(|name| *name != "..");
        has_extension(&path, SECRET_EXTENSIONS)
            || names.any(|name| is_secret_name(&name.to_string_lossy().to_lowercase()))
    })
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0)
}

/// Removes `.` and `..` from an absolute path, without following links.
fn normalized(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = result.pop(),
            part => result.push(part),
        }
    }
    result
}

fn relative_path(path: &Path, from: &Path) -> PathBuf {
    let shared = path.iter().zip(from).take_while(|(one, other)| one == other).count();
    let up = from.iter().skip(shared).map(|_| Component::ParentDir.as_os_str());
    up.chain(path.iter().skip(shared)).collect()
}

/// Returns `None` if the directory is in no repository, or Git is not installed.
fn commit_of(directory: &Path) -> Option<Commit> {
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command
            .args(["--no-optional-locks", "-c", "core.fsmonitor=false"])
            .args(arguments);
        let output = command.current_dir(directory).stdin(Stdio::null()).output().ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy_owned(output.stdout))
    };
    let described = git(&["rev-parse", "--show-toplevel", "HEAD"])?;
    let (root, id) = described.trim_end().rsplit_once('\n')?;
    Some(Commit {
        repository: Path::new(root).file_name()?.display().to_string(),
        id: id.to_owned(),
        has_changes: !git(&["status", "--porcelain", "--untracked-files=no"])?.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_can_make_a_file_secret() {
        let is_secret = |path: &str| has_secret_path(&Path::new("/.home/app").join(path), Path::new("/.home/app"));
        assert!(
            [".secrets/db", "secrets/admin.txt", ".pgpass"]
                .into_iter()
                .all(is_secret)
        );
        assert!(!["conf/node.toml", "auth/server.py"].into_iter().any(is_secret));
    }

    #[test]
    fn copy_has_the_named_files_and_no_secret() {
        let project = tempfile::tempdir().expect("a directory");
        let system = "options.password = 'Vb71marmot'\nclient.api = 'etcd'\n\
                      node.command = 'python3 {folder}/server.py ../node.conf ../bin/kv admin-password.txt'\n";
        for (name, text) in [
            ("test/store.toml", system),
            ("test/server.py", "from raft import log\n"),
            ("test/raft/log.py", ""),
            ("test/unrelated.py", ""),
            ("test/admin-password.txt", "Vb72marmot"),
            ("node.conf", "requirepass Vb73marmot\n"),
            ("bin/kv", "\0"),
        ] {
            let path = project.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        let path = project.path().join("test/store.toml");
        let file = SystemFile::parse(&path, &path, system).expect("valid");

        let run = tempfile::tempdir().expect("a directory");
        let tested = copy_systems(&[("system", &file)], run.path()).expect("copied");

        let files = tested.files.iter();
        let files = files.map(|file| (file.path.as_str(), file.state, file.sha256.is_some()));
        assert_eq!(
            files.sorted_by_key(|(path, ..)| *path).collect_vec(),
            [
                ("../bin/kv", FileState::Binary, true),
                ("../node.conf", FileState::Redacted, false),
                ("admin-password.txt", FileState::Secret, false),
                ("raft/log.py", FileState::Copied, false),
                ("server.py", FileState::Copied, false),
                ("store.toml", FileState::Redacted, false),
            ]
        );
        let read = |name: &str| std::fs::read_to_string(run.path().join(name)).expect("a copy");
        assert_eq!(read(&tested.copies["system"]), system.replace("Vb71marmot", "..."));
        assert_eq!(read("_system/node.conf"), "requirepass ...\n");
        assert!(tested.variables.is_empty() && tested.variables_of_copies.contains("TRIBUNAL_OPTION_PASSWORD"));
    }
}
