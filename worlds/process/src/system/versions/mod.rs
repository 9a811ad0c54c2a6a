//! Any published version of etcd: taken from the cache, or built.
//!
//! Binaries are kept in `tribunal-peers/VERSION/etcd` in the user's cache directory. They are built from Go's module
//! proxy, through a module of our own that imports the server: `go install` refuses to build it, since the server's
//! module has `replace` directives. A binary is put there atomically, and two runs that need the same version build it
//! only once.

pub(super) mod releases;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use crate::support::error::WorldError;
use crate::support::helper;

/// The server's module, since 3.5.
const MODULE: &str = "go.etcd.io/etcd/server/v3";

/// The error if the user has no cache directory.
pub(super) const NO_HOME: &str = "this user has no home directory for the cache; set XDG_CACHE_HOME";

/// Number of lines of Go's output in an error.
const TAIL_LINES: usize = 6;

/// Maximum number of existing versions that the error for a missing one lists.
const NEAR_MAX: usize = 12;

/// Returns the version number in `text`: `3.6.17` or `v3.6.17`.
pub fn version(text: &str) -> Option<&str> {
    let number = text.trim_prefix('v');
    let parts: Vec<&str> = number.split('.').collect();
    let is_number = |part: &&str| !part.is_empty() && part.len() < 6 && part.bytes().all(|byte| byte.is_ascii_digit());
    (parts.len() == 3 && parts.iter().all(is_number)).then_some(number)
}

/// Returns whether `version` is at least the given one.
pub(crate) fn is_at_least(version: &str, [major, minor]: [u32; 2]) -> bool {
    let mut parts = version.split('.').map_while(|part| part.parse::<u32>().ok());
    (parts.next(), parts.next()) >= (Some(major), Some(minor))
}

/// The reason why a version of etcd could not be built.
#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error("{} cannot be written; is the disk full?", .0.display())]
    Unwritable(PathBuf),
    #[error("Go cannot be started: {0}")]
    Spawn(io::Error),
    #[error("this Go is too old for it: {0}; install a newer one (https://go.dev/dl)")]
    GoTooOld(String),
    #[error("there is no such version")]
    UnknownVersion,
    #[error("there is no such version; there are: {}", .0.join(", "))]
    UnknownVersionWithAlternatives(Vec<String>),
    #[error("it does not build; the end of {}:{tail}", log.display())]
    Failed { log: PathBuf, tail: String },
}

/// The cache of versions, and the tools to build them.
#[derive(Clone, Debug)]
pub struct Versions {
    /// The directory; `None` if the user has no directory that others cannot write to.
    folder: Option<PathBuf>,
    /// The `go` command, searched in PATH like in a shell.
    go: PathBuf,
    /// The program that ensures that a child ends with us; `None` to start the child directly.
    trampoline: Option<PathBuf>,
}

impl Versions {
    /// Returns the cache of the current user.
    pub fn of_user() -> Self {
        let named = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let is_there = |folder: &PathBuf| !folder.as_os_str().is_empty();
        // There is no default without a home directory: in a directory for temporary files, another user could have placed
        // a program.
        let home = || std::env::home_dir().filter(is_there).map(|home| home.join(".cache"));
        let cache = named.filter(is_there).or_else(home);
        Self {
            folder: cache.map(|cache| cache.join("tribunal-peers")),
            go: PathBuf::from("go"),
            trampoline: Some(helper::path()),
        }
    }

    /// Returns the directory of the cache.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.folder.as_deref()
    }

    /// Returns the versions in the cache, in order.
    pub fn built(&self) -> Vec<String> {
        let Some(folder) = &self.folder else { return Vec::new() };
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut found: Vec<String> = names
            .filter(|name| version(name) == Some(name) && folder.join(name).join("etcd").is_file())
            .collect();
        found.sort_by_key(|name| {
            name.split('.')
                .map(|part| part.parse().unwrap_or(0))
                .collect::<Vec<u32>>()
        });
        found
    }

    /// Returns the binary of a version. Builds it if it is missing, which takes some minutes and is announced on
    /// standard error.
    ///
    /// # Errors
    /// Returns an error if Go is missing or too old, if the version does not exist, or if the build fails.
    pub fn get(&self, version: &str) -> Result<PathBuf, WorldError> {
        let failed = |reason: String| WorldError::NoSuchVersion {
            version: version.to_owned(),
            reason,
        };
        let Some(folder) = &self.folder else {
            return Err(failed(NO_HOME.to_owned()));
        };
        let folder = folder.join(version);
        let binary = folder.join("etcd");
        if binary.is_file() {
            return Ok(binary);
        }
        if !is_at_least(version, [3, 5]) {
            let path = binary.display();
            return Err(failed(format!(
                "only 3.5.0 and later can be built; put its binary at {path}"
            )));
        }
        if !self.has_go() {
            return Err(failed(format!(
                "it is not at {} and there is no Go to build it with: install Go (https://go.dev/dl) or put a binary there",
                binary.display()
            )));
        }
        let build = folder.join("build");
        fs::create_dir_all(&build).map_err(WorldError::file_error_mapper("make", &build))?;
        let lock = folder.join("lock");
        let held = File::create(&lock).and_then(|file| file.lock().map(|()| file));
        let held = held.map_err(WorldError::file_error_mapper("lock", &lock))?;
        if binary.is_file() {
            return Ok(binary);
        }
        eprintln!("building etcd {version} with Go, once; this takes a few minutes");
        let built = self.build(version, &folder, &build);
        drop(held);
        built.map_err(|error| failed(error.to_string()))?;
        Ok(binary)
    }

    fn has_go(&self) -> bool {
        let status = Command::new(&self.go)
            .arg("version")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        status.is_ok_and(|status| status.success())
    }

    /// Builds a version.
    fn build(&self, version: &str, folder: &Path, build: &Path) -> Result<(), BuildError> {
        let log = folder.join("log");
        let unwritable = |path: &Path| BuildError::Unwritable(path.to_owned());
        let files = [
            // The version selects the defaults of Go's runtime. It is old, so that `go get` raises it to the release's own.
            ("go.mod", "module build\n\ngo 1.21\n".to_owned()),
            (
                "tools.go",
                format!("//go:build tools\n\npackage tools\n\nimport _ \"{MODULE}\"\n"),
            ),
        ];
        for (name, text) in files {
            fs::write(build.join(name), text).map_err(|_| unwritable(build))?;
        }
        // The requirements of an earlier attempt would pin other versions.
        let _ = fs::remove_file(build.join("go.sum"));
        let output = File::create(&log).map_err(|_| unwritable(&log))?;
        let module = format!("{MODULE}@v{version}");
        let partial = folder.join("etcd.partial");
        let target = partial.display().to_string();
        for arguments in [
            &["get", module.as_str()][..],
            &["build", "-trimpath", "-o", target.as_str(), MODULE],
        ] {
            let status = self.run_go(arguments, build, &output);
            if !status.map_err(BuildError::Spawn)?.success() {
                return Err(self.explain_build_failure(version, build, &log));
            }
        }
        fs::rename(&partial, folder.join("etcd")).map_err(|_| unwritable(folder))
    }

    /// Returns a command for a build tool that ends when Tribunal does.
    fn tool_command(&self, program: &Path) -> Command {
        let Some(trampoline) = &self.trampoline else {
            return Command::new(program);
        };
        let mut command = helper::command(trampoline, None);
        command.arg(program);
        command
    }

    fn run_go(&self, arguments: &[&str], build: &Path, output: &File) -> io::Result<ExitStatus> {
        self.tool_command(&self.go)
            .args(arguments)
            .current_dir(build)
            .env("CGO_ENABLED", "0")
            .env_remove("GOFLAGS")
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?)
            .status()
    }

    /// Returns an explanation of Go's error, with a remedy.
    fn explain_build_failure(&self, version: &str, build: &Path, log: &Path) -> BuildError {
        let said = fs::read_to_string(log).unwrap_or_default();
        let line = |what: &str| said.lines().find(|line| line.contains(what)).map(str::trim);
        if let Some(line) = line("requires go >=") {
            return BuildError::GoTooOld(line.to_owned());
        }
        if line("unknown revision")
            .or(line("invalid version"))
            .or(line("404 Not Found"))
            .is_some()
        {
            let near = self.nearby_versions(version, build);
            return if near.is_empty() {
                BuildError::UnknownVersion
            } else {
                BuildError::UnknownVersionWithAlternatives(near)
            };
        }
        let lines: Vec<&str> = said.lines().collect();
        let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        BuildError::Failed {
            log: log.to_owned(),
            tail: tail.iter().flat_map(|line| ["\n  ", *line]).collect(),
        }
    }

    /// Returns the latest published versions with the same major and minor number, in ascending order; if there are
    /// none, the latest of all.
    fn nearby_versions(&self, version: &str, build: &Path) -> Vec<String> {
        let output = Command::new(&self.go)
            .args(["list", "-m", "-versions", MODULE])
            .current_dir(build)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .output();
        let listed = output.map(|output| String::from_utf8_lossy_owned(output.stdout));
        let listed = listed.unwrap_or_default();
        let all: Vec<&str> = listed.split_whitespace().skip(1).filter_map(self::version).collect();
        let begin = version.rsplit_once('.').map_or("", |(begin, _)| begin);
        let alike: Vec<&str> = all
            .iter()
            .copied()
            .filter(|known| known.rsplit_once('.').is_some_and(|(known, _)| known == begin))
            .collect();
        let chosen = if alike.is_empty() { all } else { alike };
        let first = chosen.len().saturating_sub(NEAR_MAX);
        chosen[first..].iter().map(|known| (*known).to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn distinguishes_version_numbers_from_names() {
        assert_eq!(version("3.6.17"), Some("3.6.17"));
        assert_eq!(version("v3.5.0"), Some("3.5.0"));
        for other in [
            "etcd",
            "3.6",
            "3.6.17.1",
            "3.6.x",
            "3..1",
            "",
            "3.6.17-rc.0",
            "../3.6.1",
        ] {
            assert_eq!(version(other), None, "{other:?}");
        }
        assert!(is_at_least("3.6.17", [3, 6]) && is_at_least("3.10.0", [3, 6]) && is_at_least("4.0.0", [3, 6]));
        assert!(!is_at_least("3.5.36", [3, 6]) && !is_at_least("unknown", [3, 6]));
    }

    /// Creates a cache whose `go` command is a script.
    pub(super) fn with_go(folder: &Path, script: &str) -> Versions {
        let go = folder.join("go");
        // A child writes it: one that another test spawns would inherit our descriptor, and keep the file busy.
        let mut write = Command::new("sh");
        write
            .args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" >"$0""#])
            .arg(&go)
            .arg(script);
        assert!(write.status().expect("there is a shell").success());
        fs::set_permissions(&go, fs::Permissions::from_mode(0o755)).expect("permissions");
        Versions {
            folder: Some(folder.join("peers")),
            go,
            trampoline: None,
        }
    }

    fn build_error(script: &str, version: &str) -> String {
        let folder = tempfile::tempdir().expect("a folder");
        let versions = with_go(folder.path(), script);
        let error = versions.get(version).expect_err("it is not available").to_string();
        assert!(versions.built().is_empty(), "nothing is left that passes for it");
        error
    }

    #[test]
    fn unavailable_version_error_suggests_fix() {
        let error = build_error("exit 0", "3.4.23");
        assert!(error.contains("only 3.5.0 and later can be built"), "{error}");
        let error = build_error("exit 1", "3.6.17");
        assert!(error.contains("install Go (https://go.dev/dl)"), "{error}");
        let unknown = r#"case $1 in
            version) ;;
            list) echo "go.etcd.io/etcd/server/v3 v3.5.9 v3.6.0-rc.0 v3.6.16 v3.6.17" ;;
            *) echo "go: go.etcd.io/etcd/server/v3@v3.6.99: invalid version: unknown revision server/v3.6.99" >&2; exit 1 ;;
        esac"#;
        let error = build_error(unknown, "3.6.99");
        assert!(
            error.ends_with("there is no such version; there are: 3.6.16, 3.6.17"),
            "{error}"
        );
        let old = r#"[ "$1" = version ] || { echo "go: x requires go >= 1.26.0 (running go 1.21.0; GOTOOLCHAIN=local)"; exit 1; }"#;
        let error = build_error(old, "3.7.4");
        assert!(
            error.contains("this Go is too old for it: go: x requires go >= 1.26.0"),
            "{error}"
        );
        let broken = r#"case $1 in version | get) ;; *) echo "x.go:1: syntax error"; exit 1 ;; esac"#;
        let error = build_error(broken, "3.7.4");
        assert!(
            error.contains("it does not build") && error.contains("x.go:1: syntax error"),
            "{error}"
        );
    }

    #[test]
    fn built_version_is_cached() {
        let folder = tempfile::tempdir().expect("a folder");
        // The arguments are `go build -trimpath -o FILE`.
        let versions = with_go(folder.path(), r#"[ "$1" != build ] || echo built >"$4""#);
        for version in ["3.10.0", "3.6.17"] {
            let binary = versions.get(version).expect("it builds");
            assert_eq!(fs::read_to_string(binary).expect("a file"), "built\n");
        }
        fs::write(&versions.go, "#!/bin/sh\nexit 1\n").expect("written");
        assert!(versions.get("3.6.17").is_ok(), "Go is not needed any more");
        assert_eq!(versions.built(), ["3.6.17", "3.10.0"]);
    }
}
