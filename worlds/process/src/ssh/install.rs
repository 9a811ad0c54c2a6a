//! Logs in to a host and installs the agent there.
//!
//! `ssh` passes its command to the user's login shell. The commands here are fixed texts with numbers in them. Paths and
//! words from the system file travel in the agent's messages, and so never reach a shell.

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

use crate::children::{Child, Launch, NOT_FOUND, Spawner, Surroundings};
use crate::cluster::log_tail;
use crate::helper;
use crate::system::file::SshHosts;

/// The directory with the agent on a host, relative to the user's home directory.
pub(super) const CACHE: &str = ".cache/tribunal";

/// Options that keep `ssh` from prompting, hanging or altering the stream. Everything else is the user's configuration.
const OPTIONS: [&str; 4] = ["-T", "-oBatchMode=yes", "-oConnectTimeout=10", "-oRemoteCommand=none"];

/// Time for a login and a short command.
const LOGIN_WITHIN: Duration = Duration::from_secs(30);

/// Time to copy the agent; enough for 50 MB at 1 Mbit/s.
const COPY_WITHIN: Duration = Duration::from_secs(600);

/// The start of the line with a host's facts, among the output of login scripts.
const MARK: &str = "tribunal-host";

/// A host on which the agent is installed.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) destination: String,
    /// The address at which the host accepted the connection.
    pub(super) address: Option<IpAddr>,
    architecture: String,
    config: Option<PathBuf>,
    /// The command that starts the agent.
    agent: String,
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (Linux {}", self.destination, self.architecture)?;
        self.address.map_or(Ok(()), |address| write!(f, ", {address}"))?;
        f.write_str(")")
    }
}

impl Login {
    /// Logs in, and copies the agent unless the host has it. The errors are human-readable.
    pub(super) fn new(settings: &SshHosts, destination: &str) -> Result<Self, String> {
        let mut login = Self {
            destination: destination.to_owned(),
            address: None,
            architecture: String::new(),
            config: settings.config.clone(),
            agent: String::new(),
        };
        let probe = format!("echo; echo {MARK} $(uname -sm) $SSH_CONNECTION; ls {CACHE} 2>/dev/null; true");
        let printed = login.run(&probe, None, LOGIN_WITHIN).map_err(|reason| {
            format!("cannot log in: {reason}\ncheck that `ssh {destination} true` works without a prompt")
        })?;
        let facts = printed.lines().find_map(|line| line.strip_prefix(MARK));
        let facts: Vec<&str> = facts.unwrap_or_default().split_whitespace().collect();
        let ["Linux", architecture, ref connection @ ..] = facts[..] else {
            return Err(format!(
                "nodes need Linux, but `uname` printed {:?}",
                facts.first().unwrap_or(&"")
            ));
        };
        architecture.clone_into(&mut login.architecture);
        login.address = connection.get(2).and_then(|address| address.parse().ok());

        let agent = choose_agent(settings, architecture)?;
        let unreadable = |error| format!("cannot read the agent {agent:?}: {error}");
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
            let copy = format!(
                "mkdir -p {CACHE} && cd {CACHE} && find . -maxdepth 1 -name \"agent-*\" -mtime +7 -delete && \
                 cat > agent-$$ && test $(wc -c < agent-$$) -eq {} && chmod 755 agent-$$ && mv agent-$$ {name}",
                metadata.len()
            );
            let copied = login.run(&copy, Some(file), COPY_WITHIN);
            copied.map_err(|reason| format!("cannot copy the agent to ~/{CACHE}: {reason}"))?;
        }
        let sudo = if settings.uses_sudo { "sudo -n " } else { "" };
        login.agent = format!("exec {sudo}{CACHE}/{name} {} remote", tribunal_agent::VERB);
        Ok(login)
    }

    /// Starts the agent. The errors of `ssh` and of the agent are appended to `log`.
    pub(super) fn start_agent(&self, spawner: &Spawner, log: &Path) -> Result<Child, String> {
        self.start(spawner, &self.agent, log)
    }

    fn start(&self, spawner: &Spawner, script: &str, log: &Path) -> Result<Child, String> {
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
        let piped = Surroundings {
            is_piped: true,
            // The master of a shared connection is the user's.
            leaves_others: true,
            ..Surroundings::default()
        };
        spawner.start_in(launch, piped).map_err(|error| error.to_string())
    }

    /// Runs a script on the host, and returns its output.
    fn run(&self, script: &str, input: Option<File>, within: Duration) -> Result<String, String> {
        let log = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
        let spawner = Spawner::new(helper::path()).map_err(|error| error.to_string())?;
        let mut child = self.start(&spawner, script, log.path())?;
        let (mut stdin, stdout) = child.take_pipes().ok_or("ssh has no pipes")?;
        thread::spawn(move || input.map(|mut input| io::copy(&mut input, &mut stdin)));
        let reader = thread::spawn(move || {
            let mut printed = Vec::new();
            let _ = stdout.take(1 << 20).read_to_end(&mut printed);
            String::from_utf8_lossy(&printed).into_owned()
        });
        let deadline = Instant::now() + within;
        while (child.poll().is_none() || !reader.is_finished()) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        match (child.poll(), log_tail(log.path(), 1)) {
            (Some(ending), _) if ending.code() == Some(0) && reader.is_finished() => {
                Ok(reader.join().unwrap_or_default())
            }
            (Some(ending), said) if ending.code() == Some(NOT_FOUND.into()) && said.contains("execute") => {
                Err("there is no `ssh` in PATH; install the OpenSSH client".to_owned())
            }
            (Some(ending), said) if said.is_empty() => Err(ending.to_string()),
            (Some(_), said) => Err(said),
            (None, _) => {
                child.kill_and_reap();
                Err(format!("no response within {} s", within.as_secs()))
            }
        }
    }
}

/// Returns the program to copy to a host with this architecture.
fn choose_agent(settings: &SshHosts, architecture: &str) -> Result<PathBuf, String> {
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
        None => return Err(helper::INSTALL.to_owned()),
    };
    let mut header = [0; 20];
    let read = File::open(&agent).and_then(|mut file| file.read_exact(&mut header));
    read.map_err(|error| format!("cannot read the agent {agent:?}: {error}"))?;
    match architecture_of(&header) {
        Some(built_for) if built_for != architecture => Err(format!(
            "it is an {architecture} machine, but the agent is built for {built_for}; build one with `cargo build \
             --release -p tribunal-agent --target {architecture}-unknown-linux-musl`, and set `agent` in [ssh] to its path"
        )),
        _ => Ok(agent),
    }
}

/// Returns the architecture of an ELF file as `uname -m` names it, if it is a common one; see elf(5).
fn architecture_of(header: &[u8; 20]) -> Option<&'static str> {
    match (header.starts_with(b"\x7fELF"), header[18], header[19]) {
        (true, 62, 0) => Some("x86_64"),
        (true, 183, 0) => Some("aarch64"),
        (true, 243, 0) => Some("riscv64"),
        _ => None,
    }
}
