//! The command line of Docker or Podman. Every argument is a word of its own; no shell is involved.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::error::{ComposeError, EngineError};
use crate::support::helper;
use crate::system::file::compose::EngineKind;

/// Timeout of a command that does not build or pull.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a command's output, in bytes.
const OUTPUT_MAX: u64 = 16 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An engine on this machine.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) kind: EngineKind,
    pub(super) helper: PathBuf,
    /// The words that run Compose, and the `DOCKER_HOST` that it needs.
    compose: OnceLock<(Vec<&'static str>, Option<String>)>,
    is_closed: AtomicBool,
}

impl Engine {
    pub(super) fn new(kind: EngineKind, helper: &Path) -> Self {
        Self {
            kind,
            helper: helper.to_owned(),
            compose: OnceLock::new(),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Returns the wanted engine, or else the first one that responds.
    pub(super) fn find(wanted: Option<EngineKind>, helper: &Path) -> Result<Self, EngineError> {
        let mut reasons = Vec::new();
        for &kind in wanted.as_ref().map_or(EngineKind::ALL, std::slice::from_ref) {
            let engine = Self::new(kind, helper);
            match engine.check_available() {
                Ok(()) => return Ok(engine),
                Err(reason) => reasons.push(reason),
            }
        }
        Err(EngineError::NoneAvailable(reasons))
    }

    /// Returns an error unless the engine is installed, runs on this machine and responds.
    pub(super) fn check_available(&self) -> Result<(), EngineError> {
        let program = self.kind.program();
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
            return Err(EngineError::NotInstalled(program));
        }
        let variable = match self.kind {
            EngineKind::Docker => "DOCKER_HOST",
            EngineKind::Podman => "CONTAINER_HOST",
        };
        let is_remote = |host: &str| !host.is_empty() && !host.starts_with("unix://");
        if std::env::var(variable).is_ok_and(|host| is_remote(&host)) {
            return Err(EngineError::Remote(variable));
        }
        // This reads only the client's configuration. Old clients have no contexts.
        let context = || self.run(&["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]);
        if self.kind == EngineKind::Docker && context().is_ok_and(|host| is_remote(&host)) {
            return Err(EngineError::Remote("the current Docker context"));
        }
        self.run(&["version"]).map(drop)
    }

    /// Returns an error if the engine has this image, and it is for another kind of CPU.
    pub(super) fn check_architecture(&self, image: &str) -> Result<(), ComposeError> {
        let own = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            _ => return Ok(()),
        };
        match self.run(&["image", "inspect", "--format", "{{.Architecture}}", "--", image]) {
            Ok(found) if !found.is_empty() && found != own => Err(ComposeError::ForeignArchitecture {
                image: image.to_owned(),
                found,
                own,
            }),
            _ => Ok(()),
        }
    }

    /// Returns the command that runs the engine's program. It dies with the calling thread.
    pub(super) fn command(&self, arguments: &[impl AsRef<OsStr>]) -> Command {
        let mut command = helper::command(&self.helper, None);
        command.arg(self.kind.program()).args(arguments);
        command
    }

    /// Runs the engine's program, and returns its trimmed output.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String, EngineError> {
        let title = format!("{} {}", self.kind.program(), arguments[0]);
        self.run_for_output(&title, self.command(arguments), TIMEOUT)
    }

    /// Runs a command of Compose, and returns its trimmed output. `options` select the files and the project.
    pub(super) fn run_compose(
        &self,
        options: &[OsString],
        arguments: &[&str],
        within: Duration,
    ) -> Result<String, EngineError> {
        let (words, host) = match self.compose.get() {
            Some(found) => found,
            None => self.find_compose().map(|found| self.compose.get_or_init(|| found))?,
        };
        let mut command = helper::command(&self.helper, None);
        command.args(words).args(options).args(arguments);
        command.envs(host.iter().map(|host| ("DOCKER_HOST", host)));
        self.run_for_output(&format!("{} {}", words.join(" "), arguments[0]), command, within)
    }

    /// Returns the output of `compose config`, in which the project has the name that the user's own copy would have.
    pub(super) fn project_config(&self, options: &[OsString]) -> Result<Value, ComposeError> {
        let config = |options: &[OsString]| self.run_compose(options, &["config", "--format", "json"], TIMEOUT);
        // Compose cannot derive a name from every directory.
        let named = [options, &["--project-name=tribunal".into()]].concat();
        Ok(serde_json::from_str(&config(options).or_else(|_| config(&named))?)?)
    }

    fn find_compose(&self) -> Result<(Vec<&'static str>, Option<String>), EngineError> {
        let host = match self.kind {
            EngineKind::Docker => None,
            EngineKind::Podman => {
                let socket = self.run(&["info", "--format", "{{.Host.RemoteSocket.Path}}"])?;
                let socket = socket.trim_start_matches("unix://");
                if !Path::new(socket).exists() {
                    return Err(EngineError::NoPodmanSocket(socket.to_owned()));
                }
                Some(format!("unix://{socket}"))
            }
        };
        let works = |words: &Vec<&str>| {
            let mut command = helper::command(&self.helper, None);
            command.args(words).arg("version");
            self.run_for_output("", command, TIMEOUT).is_ok()
        };
        let words = [vec!["docker", "compose"], vec!["docker-compose"]]
            .into_iter()
            .find(works);
        Ok((words.ok_or(EngineError::NoCompose)?, host))
    }

    fn run_for_output(&self, title: &str, command: Command, within: Duration) -> Result<String, EngineError> {
        let failed = |error: io::Error| EngineError::CannotRun {
            command: title.to_owned(),
            error,
        };
        let mut errors = tempfile::tempfile().map_err(failed)?;
        let ran = errors
            .try_clone()
            .and_then(|errors| self.execute(command, errors, within, OUTPUT_MAX));
        match ran.map_err(failed)? {
            (Some(status), output) if status.success() => Ok(String::from_utf8_lossy(&output).trim().to_owned()),
            (Some(_), _) => {
                let errors = read_from_start(&mut errors, OUTPUT_MAX).map_err(failed)?;
                let errors = String::from_utf8_lossy(&errors);
                let last = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
                Err(EngineError::Failed {
                    command: title.to_owned(),
                    message: tribunal_secrets::hide(last).chars().take(500).collect(),
                })
            }
            (None, _) => Err(EngineError::TimedOut {
                command: title.to_owned(),
                within,
            }),
        }
    }

    /// Runs a command with its standard error in `errors`. Returns its exit status, unless it timed out or the engine
    /// was closed, and the start of its output.
    pub(super) fn execute(
        &self,
        mut command: Command,
        errors: File,
        within: Duration,
        output_max: u64,
    ) -> io::Result<(Option<ExitStatus>, Vec<u8>)> {
        let mut output = tempfile::tempfile()?;
        command.stdout(output.try_clone()?).stderr(errors);
        let status = self.wait_or_kill(spawn(&mut command)?, within)?;
        Ok((status, read_from_start(&mut output, output_max)?))
    }

    /// Waits for a child, and kills it if it takes too long or the engine is closed.
    pub(super) fn wait_or_kill(&self, mut child: Child, within: Duration) -> io::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + within;
        while Instant::now() < deadline && !self.is_closed() {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        child.kill()?;
        child.wait().map(|_| None)
    }

    /// Interrupts every running command, and every later one.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}

/// Starts a command in its own process group, which Ctrl-C does not reach.
pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
    std::os::unix::process::CommandExt::process_group(command, 0);
    command.stdin(Stdio::null()).spawn()
}

fn read_from_start(file: &mut File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}
