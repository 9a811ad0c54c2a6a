//! Hosts: network namespaces with a name and an address, created with or without root.
//!
//! Without root, a process can create network namespaces only inside a user namespace, and a process with several
//! threads cannot enter one. A helper process ([`serve`]) therefore owns the namespaces, and passes devices and sockets
//! back over a Unix socket. It exits when that socket closes. A child joins a host by calling [`enter`] with its ticket.
//!
//! The user namespace maps the user to the same id, so programs on a host have no more privileges than elsewhere.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};
use rustix::io::retry_on_intr;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socket_with, socketpair,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::device::Device;
use crate::error::{SetupError, Step, StepContext as _};
use crate::netlink;
use crate::packet::Framing;

/// A request to the helper. Each response has the helper's descriptor of the namespace, and passes a descriptor.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Creates a namespace with this address, and passes its device.
    Create(Ipv4Addr),
    /// The same with a TUN device that has routes to these peers.
    CreateRouted(Ipv4Addr, Vec<Ipv4Addr>),
    /// Passes a new TCP socket in this namespace.
    Socket(i32),
}

type Response = Result<i32, SetupError>;

/// The contents of a ticket: everything that a process needs to join a host.
#[derive(Debug, Serialize, Deserialize)]
struct JoinTicket {
    helper: u32,
    namespace: i32,
    name: String,
    /// Bind mounts, each with its source and its target.
    resolver: Vec<(PathBuf, PathBuf)>,
}

/// A host that [`Hosts::create`] has created.
#[derive(Clone, Debug)]
pub struct Host {
    namespace: i32,
    ticket: PathBuf,
}

impl Host {
    /// Returns the argument for [`enter`].
    pub fn ticket(&self) -> &Path {
        &self.ticket
    }
}

/// The helper process that owns the hosts of one network. Dropping it ends the helper and removes its directory.
#[derive(Debug)]
pub struct Hosts {
    helper: Child,
    socket: Mutex<OwnedFd>,
    directory: PathBuf,
    /// The mounts that make the names of the network resolve.
    resolver: Vec<(PathBuf, PathBuf)>,
}

impl Hosts {
    /// Starts `helper`, a command that calls [`serve`]. Each host resolves `names` and nothing else. `directory` is
    /// created for the files that describe the hosts.
    ///
    /// # Errors
    /// Returns an error if the command does not start or the directory cannot be written.
    pub fn start(mut helper: Command, directory: &Path, names: &[(Ipv4Addr, String)]) -> Result<Self, SetupError> {
        let directory = std::path::absolute(directory).during(Step::Helper)?;
        let resolver = write_resolver(&directory, names).during(Step::Helper)?;
        let pair = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None);
        let (ours, theirs) = pair.during(Step::Helper)?;
        // In its own process group, it survives Ctrl-C until the run has ended.
        helper.stdin(theirs).stdout(Stdio::null()).process_group(0);
        Ok(Self {
            helper: helper.spawn().during(Step::Helper)?,
            socket: Mutex::new(ours),
            directory,
            resolver,
        })
    }

    /// Creates a host, and returns it with its device.
    ///
    /// # Errors
    /// Returns the step that this machine does not allow.
    pub fn create(&self, name: &str, address: Ipv4Addr) -> Result<(Host, Device), SetupError> {
        self.create_with(name, address, &Request::Create(address), Framing::Ethernet)
    }

    /// Like [`Hosts::create`], with a TUN device that reaches `peers`. Use it if the other hosts have TUN devices.
    ///
    /// # Errors
    /// Returns the step that this machine does not allow.
    pub fn create_routed(
        &self,
        name: &str,
        address: Ipv4Addr,
        peers: &[Ipv4Addr],
    ) -> Result<(Host, Device), SetupError> {
        self.create_with(
            name,
            address,
            &Request::CreateRouted(address, peers.to_vec()),
            Framing::Ip,
        )
    }

    fn create_with(
        &self,
        name: &str,
        address: Ipv4Addr,
        request: &Request,
        framing: Framing,
    ) -> Result<(Host, Device), SetupError> {
        let (namespace, fd) = self.request(request)?;
        let contents = JoinTicket {
            helper: self.helper.id(),
            namespace,
            name: name.to_owned(),
            resolver: self.resolver.clone(),
        };
        let ticket = self.directory.join(format!("{address}.json"));
        let contents = serde_json::to_vec(&contents).during(Step::Helper)?;
        fs::write(&ticket, contents).during(Step::Helper)?;
        Ok((Host { namespace, ticket }, Device::from_fd(fd, framing)))
    }

    /// Returns a new, nonblocking TCP socket on a host. It stays on that host, whichever thread uses it.
    ///
    /// # Errors
    /// Returns an error if the helper has exited, or a process has no free file descriptor.
    pub fn tcp_socket(&self, host: &Host) -> Result<OwnedFd, SetupError> {
        self.request(&Request::Socket(host.namespace)).map(|(_, fd)| fd)
    }

    fn request(&self, request: &Request) -> Result<(i32, OwnedFd), SetupError> {
        let socket = self.socket.lock().unwrap_or_else(PoisonError::into_inner);
        send(socket.as_fd(), request, None).during(Step::Helper)?;
        let (response, fd) = receive::<Response>(socket.as_fd()).during(Step::Helper)?;
        // The kernel drops a descriptor that the receiver has no room for.
        Ok((response?, fd.ok_or(Errno::EMFILE).during(Step::Helper)?))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // The helper may have exited, and the run directory may have been removed.
        let _ = self.helper.kill().and_then(|()| self.helper.wait());
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Writes the files that resolve `names`, and returns the mounts that put them in place. Resolvers that run on the
/// machine (nscd, systemd-resolved) do not know these names, so they are turned off.
fn write_resolver(directory: &Path, names: &[(Ipv4Addr, String)]) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    fs::create_dir_all(directory)?;
    let hosts = names.iter().map(|(address, name)| format!("{address} {name}\n"));
    let hosts = format!("127.0.0.1 localhost\n{}", hosts.collect::<String>());
    let services = fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default();
    let services = services.lines().filter(|line| !line.trim_start().starts_with("hosts"));
    let services = services.chain(["hosts: files\n"]).collect::<Vec<_>>().join("\n");
    let mut mounts = Vec::new();
    for (name, target, text) in [
        ("hosts", "/etc/hosts", hosts),
        ("nsswitch.conf", "/etc/nsswitch.conf", services),
        ("nscd", "/var/run/nscd/socket", String::new()),
    ] {
        if name == "hosts" || Path::new(target).exists() {
            let source = directory.join(name);
            fs::write(&source, text)?;
            // Nodes may run as another user, whatever the umask is.
            fs::set_permissions(&source, fs::Permissions::from_mode(0o644))?;
            mounts.push((source, target.into()));
        }
    }
    Ok(mounts)
}

/// Runs the helper: serves the requests on standard input until it closes. The process must have no other thread.
pub fn serve() {
    let stdin = io::stdin();
    let mut namespaces = Vec::new();
    let privileges = gain_privileges();
    while let Ok((request, _)) = receive(stdin.as_fd()) {
        let handled = privileges
            .clone()
            .and_then(|()| handle_request(&request, &mut namespaces));
        let (response, fd): (Response, _) = match handled {
            Ok((namespace, fd)) => (Ok(namespace), Some(fd)),
            Err(error) => (Err(error), None),
        };
        if send(stdin.as_fd(), &response, fd.as_ref().map(AsFd::as_fd)).is_err() {
            return;
        }
    }
}

/// Enters a new user namespace, unless the process can create network namespaces without one.
fn gain_privileges() -> Result<(), SetupError> {
    if unshare(CloneFlags::CLONE_NEWNET) != Err(Errno::EPERM) {
        return Ok(());
    }
    let user = geteuid();
    let group = getegid();
    unshare(CloneFlags::CLONE_NEWUSER).during(Step::UserNamespace)?;
    fs::write("/proc/self/setgroups", "deny").during(Step::IdMap)?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1")).during(Step::IdMap)?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1")).during(Step::IdMap)
}

fn handle_request(request: &Request, namespaces: &mut Vec<File>) -> Result<(i32, OwnedFd), SetupError> {
    let mut keep = |device: Device| {
        let namespace = File::open("/proc/self/ns/net").during(Step::NetworkNamespace)?;
        let number = namespace.as_raw_fd();
        namespaces.push(namespace);
        Ok((number, device.fd))
    };
    match *request {
        Request::Create(address) => keep(enter_new_network_namespace(|| Device::tap(address))?),
        Request::CreateRouted(address, ref peers) => keep(enter_new_network_namespace(|| {
            Device::tun(address, peers.iter().copied())
        })?),
        Request::Socket(number) => {
            let namespace = namespaces.iter().find(|namespace| namespace.as_raw_fd() == number);
            let namespace = namespace.ok_or(Errno::EBADF).during(Step::Helper)?;
            setns(namespace, CloneFlags::CLONE_NEWNET).during(Step::Helper)?;
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None);
            Ok((number, socket.during(Step::Helper)?))
        }
    }
}

/// Moves this process to a new network namespace with this device.
fn enter_new_network_namespace(device: impl FnOnce() -> Result<Device, SetupError>) -> Result<Device, SetupError> {
    unshare(CloneFlags::CLONE_NEWNET).during(Step::NetworkNamespace)?;
    let device = device()?;
    netlink::bring_device_up("lo", None).during(Step::Addresses)?;
    // Lets any user listen on any port of this namespace. In a container, /proc/sys is read-only.
    let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    Ok(device)
}

/// Moves this process to a new host without a helper, and returns the host's device. This is for a host whose switch
/// runs on another machine. The process must have no other thread. The arguments are those of [`Hosts::start`] and
/// [`Hosts::create`], but the caller removes `directory`.
///
/// # Errors
/// Returns the step that this machine does not allow.
pub fn isolate(
    name: &str,
    address: Ipv4Addr,
    directory: &Path,
    names: &[(Ipv4Addr, String)],
) -> Result<Device, SetupError> {
    let resolver = write_resolver(directory, names).during(Step::Names)?;
    gain_privileges()?;
    let device = enter_new_network_namespace(|| Device::tap(address))?;
    set_hostname_and_resolver(name, &resolver)?;
    Ok(device)
}

/// Moves this process to the host of a ticket: its network, its host name and its `/etc/hosts`. The process must have no
/// other thread. The kernel may clear its parent-death signal.
///
/// # Errors
/// Returns the step that this machine does not allow.
pub fn enter(ticket: &Path) -> Result<(), SetupError> {
    let ticket = fs::read(ticket).during(Step::Helper)?;
    let ticket: JoinTicket = serde_json::from_slice(&ticket).during(Step::Helper)?;
    let helper = PathBuf::from(format!("/proc/{}", ticket.helper));
    let network = File::open(helper.join(format!("fd/{}", ticket.namespace))).during(Step::Helper)?;
    let users = helper.join("ns/user");
    if fs::read_link(&users).ok() != fs::read_link("/proc/self/ns/user").ok() {
        let users = File::open(users).during(Step::Helper)?;
        setns(users, CloneFlags::CLONE_NEWUSER).during(Step::UserNamespace)?;
    }
    setns(network, CloneFlags::CLONE_NEWNET).during(Step::NetworkNamespace)?;
    set_hostname_and_resolver(&ticket.name, &ticket.resolver)
}

fn set_hostname_and_resolver(name: &str, resolver: &[(PathBuf, PathBuf)]) -> Result<(), SetupError> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS).during(Step::Names)?;
    rustix::system::sethostname(name.as_bytes()).during(Step::Names)?;
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).during(Step::Names)?;
    for (source, target) in resolver {
        mount(Some(source), target, none, MsFlags::MS_BIND, none).during(Step::Names)?;
    }
    show_own_interfaces().during(Step::Names)
}

/// Makes `/sys/class/net` list the interfaces of this network namespace, instead of the machine's. The rest of `/sys`
/// stays, because a new one would lack the cgroups.
fn show_own_interfaces() -> nix::Result<()> {
    let interfaces = Path::new("/sys/class/net");
    let none = None::<&str>;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // A container that hides parts of /sys does not allow another one. Few programs read these files.
    if mount(Some("sysfs"), interfaces, Some("sysfs"), flags, none).is_err() {
        return Ok(());
    }
    // The second mount covers the new sysfs.
    for part in ["devices/virtual/net", "class/net"] {
        mount(
            Some(&interfaces.join(part)),
            &Path::new("/sys").join(part),
            none,
            MsFlags::MS_BIND,
            none,
        )?;
    }
    Ok(())
}

fn send(socket: BorrowedFd<'_>, message: &impl Serialize, fd: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if fd.is_some() {
        control.push(SendAncillaryMessage::ScmRights(fd.as_slice()));
    }
    retry_on_intr(|| sendmsg(socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL))?;
    Ok(())
}

fn receive<T: DeserializeOwned>(socket: BorrowedFd<'_>) -> io::Result<(T, Option<OwnedFd>)> {
    let mut bytes = [0; 1_024];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC;
    let length = retry_on_intr(|| recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags))?.bytes;
    if length == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it has exited"));
    }
    let fd = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    Ok((serde_json::from_slice(&bytes[..length])?, fd))
}
