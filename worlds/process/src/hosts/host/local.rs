//! A node on this machine.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tribunal_agent::{ListenerScanner, Process};
use tribunal_history::{FaultKind, NodeId};

use super::connection::Connection;
use super::{CommandLimits, CommandOutput, Deployment, Host, HostKind, Job, Listener, RunningProgram};
use crate::hosts::network::{NetworkHost, NetworkWiring, SharedNetwork};
use crate::support::children::{Child, Launch, SpawnOptions, Spawner, own_executable};
use crate::support::error::WorldError;
use crate::support::harness::Harness;
use crate::support::helper;
use crate::system::config::ClusterConfig;
use crate::system::layout::node_directory;
use crate::system::network_mode::NetworkMode;

/// Time for an agent to clean up and exit; a little more than it allows itself.
const EXIT_TIMEOUT: Duration = Duration::from_secs(12);

/// A node on this machine. Its agent starts with the first job.
#[derive(Debug)]
struct LocalHost {
    node: NodeId,
    harness: Harness,
    spawner: Spawner,
    helper: PathBuf,
    log: PathBuf,
    /// False if the node gets no namespaces even where they are allowed.
    has_namespaces: bool,
    agent: Mutex<Agent>,
    /// None on the private network.
    network: Option<Arc<LocalNetwork>>,
}

/// This machine's network, as one node uses it.
#[derive(Debug, Default)]
struct LocalNetwork {
    agent: OnceLock<Process>,
    scanner: Mutex<ListenerScanner>,
}

impl SharedNetwork for LocalNetwork {
    fn remote_name(&self) -> Option<&str> {
        None
    }

    fn listeners(&self, addresses: &[SocketAddr]) -> io::Result<Vec<Listener>> {
        let mut scanner = self.scanner.lock().unwrap_or_else(PoisonError::into_inner);
        scanner.scan(self.agent.get().copied(), addresses)
    }
}

#[derive(Debug)]
enum Agent {
    NotStarted,
    Process(Connection, Child),
    /// Without a `tribunal` program, the agent is a thread of ours.
    Thread(Connection, JoinHandle<io::Result<()>>),
    Closed,
}

/// The default kind of host.
#[derive(Debug)]
pub(crate) struct ThisMachine;

impl HostKind for ThisMachine {
    fn open(&self, config: &ClusterConfig, mode: NetworkMode, nodes: &[NodeId]) -> Result<Deployment, WorldError> {
        let wiring = NetworkWiring::new(config, mode, nodes)?;
        let dialer = wiring.links.dialer();
        let spawner = Spawner::new(config.trampoline.clone())?;
        let has_namespaces = dialer.network().is_some() || !may_need_sudo(config);
        let open = |&node| -> Box<dyn Host> {
            Box::new(LocalHost {
                node,
                harness: Harness::current(),
                spawner: spawner.on_host(dialer.join_ticket_path(NetworkHost::Node(node))),
                helper: config.trampoline.clone(),
                log: node_directory(&config.run_dir, node).join("log"),
                has_namespaces,
                agent: Mutex::new(Agent::NotStarted),
                network: dialer.network().is_none().then(Arc::default),
            })
        };
        Ok(Deployment::new(wiring, nodes.iter().map(open).collect()))
    }
}

/// Returns whether an ordinary user runs a system with fault commands of its own. Those often use `sudo`, which does
/// not work in a user namespace. A node in an image cannot do without one.
fn may_need_sudo(config: &ClusterConfig) -> bool {
    let Some(file) = config.system.file() else { return false };
    let has_commands = !file.faults.is_empty() || !file.named_faults.is_empty();
    has_commands && !nix::unistd::geteuid().is_root() && file.roles.iter().all(|(role, _)| role.image.is_none())
}

impl LocalHost {
    fn connection(&self) -> Result<Connection, WorldError> {
        let mut agent = self.agent.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*agent, Agent::NotStarted) {
            *agent = match helper::is_tribunal(&self.helper) {
                true => self.start_process()?,
                false => self.start_thread().map_err(|source| self.spawn_error(source))?,
            };
            if let Some(network) = &self.network {
                let process = match &*agent {
                    Agent::Process(_, child) => child.process(),
                    _ => Process::with_pid(std::process::id()).map_err(|source| self.spawn_error(source))?,
                };
                network.agent.get_or_init(|| process);
            }
            if let Agent::Process(connection, _) | Agent::Thread(connection, _) = &*agent {
                connection.report_failures_to(self.harness.clone(), format!("the agent of {}", self.node));
            }
        }
        match &*agent {
            Agent::Process(connection, _) | Agent::Thread(connection, _) => Ok(connection.clone()),
            Agent::NotStarted | Agent::Closed => Err(WorldError::Closed),
        }
    }

    fn start_process(&self) -> Result<Agent, WorldError> {
        let role = if self.has_namespaces { "serve" } else { "serve-open" };
        let launch = Launch {
            // The helper executes it, so this is the helper again.
            program: own_executable(),
            arguments: vec![tribunal_agent::VERB.into(), role.into()],
            log: self.log.clone(),
        };
        let piped = SpawnOptions {
            is_piped: true,
            ..SpawnOptions::default()
        };
        let mut child = self.spawner.start_in(launch, piped)?;
        let pipes = child.take_pipes().ok_or_else(|| io::Error::other("it has no pipes"));
        let connection = pipes.and_then(|(input, output)| Connection::new(input, output, &self.log));
        Ok(Agent::Process(
            connection.map_err(|source| self.spawn_error(source))?,
            child,
        ))
    }

    fn start_thread(&self) -> io::Result<Agent> {
        let (orders, input) = io::pipe()?;
        let (output, replies) = io::pipe()?;
        let setpriv = self.helper.clone();
        let serve = move || tribunal_agent::serve_embedded(setpriv, orders, replies);
        let thread = self.harness.spawn_thread("a node's agent", serve)?;
        Ok(Agent::Thread(Connection::new(input, output, &self.log)?, thread))
    }

    fn spawn_error(&self, source: io::Error) -> WorldError {
        WorldError::Spawn {
            program: self.helper.clone(),
            source,
        }
    }
}

impl Host for LocalHost {
    fn start(&self, job: Job) -> Result<Arc<dyn RunningProgram>, WorldError> {
        self.connection()?.start_program(job, true)
    }

    fn run(&self, job: Job, limits: CommandLimits) -> BoxFuture<'_, Result<CommandOutput, WorldError>> {
        Box::pin(async move { self.connection()?.run_command(job, limits).await })
    }

    fn write_file(&self, path: &Path, contents: &[u8], replaces: bool) -> Result<(), WorldError> {
        self.connection()?.write_file(path, contents, replaces)
    }

    fn shared_network(&self) -> Option<Arc<dyn SharedNetwork>> {
        Some(self.network.clone()?)
    }

    fn lacks(&self, fault: FaultKind) -> Option<String> {
        (fault.group() == "clock" && !tribunal_agent::CAN_SKEW_CLOCKS).then(|| "an x86-64 machine".to_owned())
    }

    fn close(&self) {
        let mut agent = self.agent.lock().unwrap_or_else(PoisonError::into_inner);
        match std::mem::replace(&mut *agent, Agent::Closed) {
            Agent::Process(connection, mut child) => {
                connection.close();
                let deadline = Instant::now() + EXIT_TIMEOUT;
                while child.poll().is_none() && Instant::now() < deadline {
                    thread::sleep(Duration::from_millis(1));
                }
                child.kill_and_reap();
            }
            Agent::Thread(connection, thread) => {
                connection.close();
                // The connection has reported an early end, and the harness a panic.
                let _ = thread.join();
            }
            Agent::NotStarted | Agent::Closed => {}
        }
    }
}

impl Drop for LocalHost {
    fn drop(&mut self) {
        self.close();
    }
}
