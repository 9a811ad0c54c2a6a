//! Logs in to a host and installs the agent there.
//!
//! `ssh` passes its command to the user's login shell. The commands here are fixed texts with numbers and one checked path.
//! Other paths and words from the system file travel in the agent's messages, and so never reach a shell.

use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};

use super::error::HostError;
use crate::support::children::{Child, Launch, NOT_FOUND, SpawnOptions, Spawner};
use crate::support::helper;
use crate::support::log_tail::log_tail;
use crate::system::file::SshHosts;

/// The directory with the agent on a host, relative to the user's home directory.
pub(super) const CACHE: &str = ".cache/tribunal";

/// Options that keep `ssh` from prompting, hanging or altering the stream. Everything else is the user's configuration.
const OPTIONS: [&str; 6] = [
    "-T",
    "-oBatchMode=yes",
    "-oConnectTimeout=10",
    "-oRemoteCommand=none",
    // A second login could not listen on the same forwarded ports.
    "-oClearAllForwardings=yes",
    // This still uses the user's shared connection. As its master, our `ssh` would end the sessions of other runs.
    "-oControlMaster=no",
];

/// Time for a login and a short command.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Time to copy the agent; enough for 50 MB at 1 Mbit/s.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// The start of the line with a host's facts, among the output of login scripts.
const FACTS_PREFIX: &str = "tribunal-host";

/// A host on which the agent is installed.
#[derive(Clone, Debug)]
pub(super) struct InstalledHost {
    pub(super) destination: String,
    /// The address at which the host accepted the connection.
    pub(super) address: Option<IpAddr>,
    architecture: String,
    config: Option<PathBuf>,
    /// The command that starts the agent.
    agent: String,
}

impl fmt::Display for InstalledHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (Linux {}", self.destination, self.architecture)?;
        self.address.map_or(Ok(()), |address| write!(f, ", {address}"))?;
        f.write_str(")")
    }
}

impl InstalledHost {
    /// Logs in, and copies the agent unless the host has it.
    pub(super) fn new(settings: &SshHosts, destination: &str) -> Result<Self, HostError> {
        let mut login = Self {
            destination: destination.to_owned(),
            address: None,
            architecture: String::new(),
            config: settings.config.clone(),
            agent: String::new(),
        };
        // The agents get a directory of their own, because old ones are deleted.
        let cache = settings
            .agent_directory
            .as_ref()
            .map_or(CACHE.to_owned(), |path| format!("{path}/tribunal-agents"));
        let probe = format!("echo; echo {FACTS_PREFIX} $(uname -sm) $SSH_CONNECTION; ls {cache} 2>/dev/null; true");
        let printed = login
            .run_script(&probe, None, LOGIN_TIMEOUT)
            .map_err(|cause| HostError::Login {
                destination: destination.to_owned(),
                cause: cause.into(),
            })?;
        let facts = printed.lines().find_map(|line| line.strip_prefix(FACTS_PREFIX));
        let facts: Vec<&str> = facts.unwrap_or_default().split_whitespace().collect();
        let ["Linux", architecture, ref connection @ ..] = facts[..] else {
            return Err(HostError::NotLinux(
                facts.first().copied().unwrap_or_default().to_owned(),
            ));
        };
        architecture.clone_into(&mut login.architecture);
        login.address = connection.get(2).and_then(|address| address.parse().ok());

        let agent = choose_agent(settings, architecture)?;
        let unreadable = |error| HostError::AgentUnreadable(agent.clone(), error);
        let file = File::open(&agent).map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        // Hashing the contents would cost more than the rest of the login.
        let identity = format!(
            "{:?} {} {}.{}",
            agent,
            metadata.len(),
            metadata.mtime(),
            metadata.mtime_nsec()
        );
        let name = format!("agent-{}", hex::encode(&Sha256::digest(identity)[..8]));
        if printed.lines().all(|line| line != name) {
            // Hosts may share a home directory, and their shells may have the same PID.
            let partial = format!("agent-{}-$$", hex::encode(&Sha256::digest(destination)[..8]));
            let copy = format!(
                "mkdir -p {cache} && cd {cache} && find . -maxdepth 1 -name \"agent-*\" -mtime +7 -delete && \
                 cat > {partial} && test $(wc -c < {partial}) -eq {} && chmod 755 {partial} && mv {partial} {name}",
                metadata.len()
            );
            let copied = login.run_script(&copy, Some(file), COPY_TIMEOUT);
            copied.map_err(|cause| HostError::AgentCopy(cache.clone(), cause.into()))?;
        }
        let sudo = if settings.uses_sudo { "sudo -n " } else { "" };
        login.agent = format!("exec {sudo}{cache}/{name} {} remote", tribunal_agent::VERB);
        Ok(login)
    }

    /// Starts the agent. The errors of `ssh` and of the agent are appended to `log`.
    pub(super) fn start_agent(&self, spawner: &Spawner, log: &Path) -> Result<Child, HostError> {
        self.start_script(spawner, &self.agent, log)
    }

    fn start_script(&self, spawner: &Spawner, script: &str, log: &Path) -> Result<Child, HostError> {
        assert!(
            !script.contains(['\'', '\\', '!', '\n']),
            "a login shell may misread {script:?}"
        );
        let config = self.config.iter().flat_map(|path| ["-F".into(), path.into()]);
        let mut arguments: Vec<OsString> = OPTIONS.into_iter().map(Into::into).chain(config).collect();
        arguments.extend(["--", &self.destination, &format!("exec sh -c '{script}'")].map(Into::into));
        let launch = Launch {
            program: "ssh".into(),
            arguments,
            log: log.to_owned(),
        };
        let piped = SpawnOptions {
            is_piped: true,
            // A proxy command may start the master of a shared connection, which is the user's.
            leaves_others: true,
            ..SpawnOptions::default()
        };
        Ok(spawner.start_in(launch, piped)?)
    }

    /// Runs a script on the host, and returns its output.
    fn run_script(&self, script: &str, input: Option<File>, within: Duration) -> Result<String, HostError> {
        let log = tempfile::NamedTempFile::new()?;
        let spawner = Spawner::new(helper::path())?;
        let mut child = self.start_script(&spawner, script, log.path())?;
        let (mut stdin, stdout) = child.take_pipes().expect("it was started with pipes");
        // If the copy fails, the script finds that the size is wrong.
        thread::spawn(move || input.map(|mut input| io::copy(&mut input, &mut stdin)));
        let reader = thread::spawn(move || {
            let mut printed = Vec::new();
            stdout.take(1 << 20).read_to_end(&mut printed)?;
            Ok(String::from_utf8_lossy_owned(printed))
        });
        let deadline = Instant::now() + within;
        while (child.poll().is_none() || !reader.is_finished()) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        match (child.poll(), log_tail(log.path(), 1)) {
            (Some(status), _) if status.code() == Some(0) && reader.is_finished() => {
                reader.join().expect("the reader does not panic")
            }
            (Some(status), last_line) if status.code() == Some(NOT_FOUND.into()) && last_line.contains("execute") => {
                Err(HostError::NoSshClient)
            }
            (Some(status), last_line) if last_line.is_empty() => Err(HostError::Remote(status.to_string())),
            (Some(_), last_line) => Err(HostError::Remote(last_line)),
            (None, _) => {
                child.kill_and_reap();
                Err(HostError::TimedOut {
                    seconds: within.as_secs(),
                })
            }
        }
    }
}

/// Returns the program to copy to a host with this architecture.
fn choose_agent(settings: &SshHosts, architecture: &str) -> Result<PathBuf, HostError> {
    let own = helper::path();
    let resolved = fs::canonicalize(&own).unwrap_or_else(|_| own.clone());
    let is_name = architecture
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let sibling = resolved.with_file_name(format!("tribunal-agent-{architecture}"));
    let agent = match &settings.agent {
        Some(agent) => agent.clone(),
        None if is_name && sibling.is_file() => sibling,
        None if helper::is_tribunal(&own) => own,
        None => return Err(HostError::NoAgent),
    };
    let mut header = [0; 20];
    let read = File::open(&agent).and_then(|mut file| file.read_exact(&mut header));
    read.map_err(|error| HostError::AgentUnreadable(agent.clone(), error))?;
    match elf_architecture(&header) {
        Some(built_for) if built_for != architecture => Err(HostError::AgentArchitecture {
            host: architecture.to_owned(),
            agent: built_for,
        }),
        _ => Ok(agent),
    }
}

/// Returns the architecture of an ELF file as `uname -m` names it, if it is a common one; see elf(5).
fn elf_architecture(header: &[u8; 20]) -> Option<&'static str> {
    match (header.starts_with(b"\x7fELF"), header[18], header[19]) {
        (true, 62, 0) => Some("x86_64"),
        (true, 183, 0) => Some("aarch64"),
        (true, 243, 0) => Some("riscv64"),
        _ => None,
    }
}
