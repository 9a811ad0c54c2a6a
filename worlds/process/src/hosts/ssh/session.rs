//! One node on an SSH host: the connection to its agent, the tunnel to the switch, and the mirror of its disk's controls.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tribunal_agent::Mirror;
use tribunal_agent::wire::{self, LEASE, Order, Reply, Setup};
use tribunal_history::{FaultKind, NodeId};
use tribunal_switch::Device;

use super::error::HostError;
use super::install::{CACHE, InstalledHost};
use super::upload::upload;
use super::{SshError, SshFleet};
use crate::hosts::host::{
    CommandLimits, CommandOutput, Connection, Host, Job, Listener, RunningProgram, describe_unexpected_reply,
};
use crate::hosts::network::{NetworkHost, PrivateNetwork, SharedNetwork};
use crate::support::children::{Child, Spawner};
use crate::support::error::WorldError;
use crate::support::harness::Harness;
use crate::support::helper;
use crate::support::log_tail::log_tail;
use crate::system::file::SshHosts;
use crate::system::network_mode::NetworkMode;

/// Interval at which the controls of a disk are mirrored. It adds to the delay of disk faults and triggers.
const MIRROR_INTERVAL: Duration = Duration::from_millis(20);

/// Interval between checks whether the agent still responds.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// The silence after which a host counts as lost. Its agent has stopped the node by then.
const SILENCE_MAX: Duration = LEASE.saturating_add(Duration::from_secs(1));

/// Time for an agent to stop its node, remove the data and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Size of the tunnel's socket buffers, as far as the machine allows it. A full buffer loses packets.
const TUNNEL_BYTES: usize = 4 << 20;

/// The features that a host supports, or the reasons why it does not.
#[derive(Debug)]
pub(super) struct HostCapabilities {
    pub(super) network: Result<(), HostError>,
    pub(super) disk: Result<(), HostError>,
    pub(super) can_skew_clocks: bool,
}

/// Runs an agent on a host and finds out which features work there.
pub(super) fn probe_capabilities(login: &InstalledHost, settings: &SshHosts) -> Result<HostCapabilities, HostError> {
    let scratch = tempfile::tempdir()?;
    let open = |network| {
        let mut setup = agent_settings(settings, "trial");
        setup.network = network;
        setup.keeps_directory = false;
        Session::open(login, setup, &scratch.path().join("ssh.log"))
    };
    let (session, network) = match open(Some(network_settings(NodeId(1), &[]))) {
        Ok(session) => (session, Ok(())),
        Err(reason) => (
            open(None).map_err(|cause| HostError::AgentStart(cause.into()))?,
            Err(reason),
        ),
    };
    let log = scratch.path().join("log");
    let job = Job::new(["true"], &log).data(session.directory.join(wire::DATA));
    let status = session
        .connection
        .run_blocking(job.disk(session.directory.join(wire::DISK)))
        .map_err(|error| HostError::Remote(error.to_string()))?;
    let disk = match status.code() {
        Some(0) => Ok(()),
        _ => Err(HostError::Remote(
            log_tail(&log, 1).trim_start_matches("tribunal: ").to_owned(),
        )),
    };
    Ok(HostCapabilities {
        network,
        disk,
        can_skew_clocks: session.can_skew_clocks,
    })
}

/// Returns the settings of an agent with a directory of its own.
fn agent_settings(settings: &SshHosts, name: &str) -> Setup {
    // Runs with the same seed may share a host, so the name does not depend on the seed.
    let name = format!("{name}-{:016x}", RandomState::new().hash_one(name));
    let mut setup = Setup::default();
    setup.directory = settings
        .directory
        .as_deref()
        .unwrap_or(Path::new(CACHE))
        .join(name)
        .into();
    setup.keeps_directory = settings.keeps_data;
    setup
}

/// Returns the settings of a node in a private network with these nodes.
fn network_settings(node: NodeId, nodes: &[NodeId]) -> wire::Network {
    let sites = nodes
        .iter()
        .copied()
        .map(NetworkHost::Node)
        .chain([NetworkHost::Clients]);
    let names = sites.map(|site| (site.address(), site.name())).collect();
    wire::Network::new(node.to_string(), NetworkHost::Node(node).address(), names)
}

/// An `ssh` process with an agent at its other end. Dropping it ends both.
#[derive(Debug)]
struct Session {
    connection: Connection,
    ssh: Mutex<Child>,
    /// The agent's directory on the host.
    directory: PathBuf,
    can_skew_clocks: bool,
    _spawner: Spawner,
}

impl Session {
    fn open(login: &InstalledHost, setup: Setup, log: &Path) -> Result<Self, HostError> {
        let spawner = Spawner::new(helper::path())?;
        let mut ssh = login.start_agent(&spawner, log)?;
        let (input, output) = ssh.take_pipes().expect("it was started with pipes");
        let mut session = Self {
            connection: Connection::new(input, output, log)?,
            ssh: Mutex::new(ssh),
            directory: PathBuf::new(),
            can_skew_clocks: false,
            _spawner: spawner,
        };
        match session.connection.set_up_remote_agent(setup) {
            Some(Reply::Opened {
                directory,
                can_skew_clocks,
            }) => (session.directory, session.can_skew_clocks) = (directory.into(), can_skew_clocks),
            other => return Err(HostError::Remote(describe_unexpected_reply(other))),
        }
        Ok(session)
    }

    fn close(&self) {
        let is_lost = self.connection.disconnect_reason().is_some();
        self.connection.close();
        let mut ssh = self.ssh.lock().unwrap_or_else(PoisonError::into_inner);
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !is_lost && ssh.poll().is_none() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(2));
        }
        ssh.kill_and_reap();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.close();
    }
}

/// A node on an SSH host.
#[derive(Debug)]
pub(crate) struct RemoteHost {
    session: Session,
    fleet: Arc<SshFleet>,
    node: NodeId,
    network: NetworkMode,
    /// The node's directory in the run directory.
    directory: PathBuf,
    /// The result of the upload, which waits for the first job because the system's build comes first.
    uploaded: OnceLock<Result<(), SshError>>,
}

impl RemoteHost {
    /// Starts the agent of `node`, and plugs it into the private network if there is one. `directory` is the node's
    /// directory in the run directory.
    pub(crate) fn open(
        fleet: &Arc<SshFleet>,
        (node, nodes): (NodeId, &[NodeId]),
        directory: &Path,
        network: Option<&Arc<PrivateNetwork>>,
        has_disk: bool,
    ) -> Result<Self, SshError> {
        let login = fleet.login(node);
        let failed = SshError::for_host(&login.destination);
        let local = |error: io::Error| failed(error.into());
        let directory = std::path::absolute(directory).map_err(local)?;
        fs::create_dir_all(&directory).map_err(local)?;
        let mut setup = agent_settings(&fleet.settings, &node.to_string());
        setup.network = network.map(|_| network_settings(node, nodes));
        let session = Session::open(login, setup, &directory.join("ssh.log")).map_err(&failed)?;
        if fleet.settings.keeps_data {
            let location = format!(
                "{}:{}\n",
                login.destination,
                session.directory.join(wire::DATA).display()
            );
            fs::write(directory.join("kept-data.txt"), location).map_err(local)?;
        }
        let connection = &session.connection;
        connection.report_failures_to(Harness::current(), format!("SSH host {}", login.destination));
        if let Some(network) = network {
            network.attach_tunnel(node, create_tunnel_device(connection).map_err(local)?);
        }
        if has_disk {
            connection.set_disk_mirror(Mirror::new(directory.join(wire::DISK)));
        }
        let watched = connection.clone();
        let interval = if has_disk { MIRROR_INTERVAL } else { WATCH_INTERVAL };
        let watch = move || {
            while watched.sync_mirror_and_check_alive(SILENCE_MAX) {
                thread::sleep(interval);
            }
        };
        Harness::current()
            .spawn_thread("the watchdog of an SSH host", watch)
            .map_err(local)?;
        Ok(Self {
            session,
            fleet: Arc::clone(fleet),
            node,
            network: network.map_or(NetworkMode::Proxy, |_| NetworkMode::Private),
            directory,
            uploaded: OnceLock::new(),
        })
    }

    /// Returns a job as the host needs it, once the files are there.
    fn prepare_job(&self, job: Job) -> Result<Job, WorldError> {
        let on_host = SshError::for_host(&self.fleet.login(self.node).destination);
        let upload = || upload(&self.session.connection, &self.fleet.settings).map_err(on_host);
        match self.uploaded.get_or_init(upload) {
            Ok(()) => Ok(job.relocated(|path| self.locate(path))),
            Err(error) => Err(WorldError::Spawn {
                program: job.program().to_owned(),
                source: io::Error::other(error.clone()),
            }),
        }
    }
}

/// Returns a device for the switch whose frames travel through the connection.
fn create_tunnel_device(connection: &Connection) -> io::Result<Device> {
    let (ours, theirs) = UnixDatagram::pair()?;
    for socket in [&ours, &theirs] {
        socket2::SockRef::from(socket).set_send_buffer_size(TUNNEL_BYTES)?;
    }
    connection.start_tunnel(ours)?;
    Device::ethernet(theirs.into())
}

impl Host for RemoteHost {
    fn start(&self, job: Job) -> Result<Arc<dyn RunningProgram>, WorldError> {
        self.session.connection.start_program(self.prepare_job(job)?, false)
    }

    fn run(&self, job: Job, limits: CommandLimits) -> BoxFuture<'_, Result<CommandOutput, WorldError>> {
        Box::pin(async move {
            self.session
                .connection
                .run_command(self.prepare_job(job)?, limits)
                .await
        })
    }

    fn write_file(&self, path: &Path, contents: &[u8], replaces: bool) -> Result<(), WorldError> {
        self.session
            .connection
            .write_file(&self.locate(path), contents, replaces)
    }

    fn locate(&self, path: &Path) -> PathBuf {
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        // The run directory may be inside the system's directory, so it comes first.
        let places = [
            (&self.directory, self.session.directory.clone()),
            (&self.fleet.settings.folder, self.session.directory.join(wire::FILES)),
        ];
        let located = places.into_iter().find_map(|(here, mut there)| {
            there.extend(absolute.strip_prefix(here).ok()?);
            Some(there)
        });
        located.unwrap_or(absolute)
    }

    fn shared_network(&self) -> Option<Arc<dyn SharedNetwork>> {
        let network = RemoteNetwork {
            connection: self.session.connection.clone(),
            name: format!("SSH host {}", self.fleet.login(self.node).destination),
        };
        (self.network == NetworkMode::Proxy).then(|| Arc::new(network) as _)
    }

    fn lacks(&self, fault: FaultKind) -> Option<String> {
        self.fleet.lacks(fault, self.network)
    }

    fn close(&self) {
        self.session.close();
    }
}

/// The own network of an SSH host, as one node uses it.
#[derive(Debug)]
struct RemoteNetwork {
    connection: Connection,
    name: String,
}

impl SharedNetwork for RemoteNetwork {
    fn remote_name(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn listeners(&self, addresses: &[SocketAddr]) -> io::Result<Vec<Listener>> {
        match self.connection.call_blocking(Order::FindListeners(addresses.to_vec())) {
            Some(Reply::Listeners(listeners)) => Ok(listeners),
            other => Err(io::Error::other(describe_unexpected_reply(other))),
        }
    }
}
