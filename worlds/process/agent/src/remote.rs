//! The agent on another machine: its directory, its lease, and the tunnel for its node's packets.
//!
//! The node gets a network namespace whose only device leads through the agent's connection to Tribunal's switch. Network
//! faults happen in that switch, so they cannot affect the connection or any other traffic of the machine.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};
use std::process;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::prctl::set_child_subreaper;

use crate::mirror::Mirror;
use crate::serve::{Agent, SpawnMethod, kill_descendants, send_reply};
use crate::wire::{self, DATA, DISK, FILES, GREETING, Id, LEASE, Order, Reply, Setup};
use crate::{CAN_SKEW_CLOCKS, ListenerScanner, Process, sandbox, with_context};

/// Size of the largest Ethernet frame.
const FRAME_MAX: usize = 1 << 16;

/// Runs the agent on standard input and output. The first order is [`Order::Open`].
pub(crate) fn serve() -> io::Result<u8> {
    set_child_subreaper(true)?;
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    output.write_all(GREETING.as_bytes())?;
    let (id, Order::Open(setup)) = wire::read::<(Id, Order)>(&mut input)? else {
        return Err(io::Error::other("the first order does not open the host"));
    };
    // The namespaces come first, because a process with threads cannot enter a user namespace.
    let (directory, device) = match set_up_node(&setup) {
        Ok(opened) => opened,
        Err(error) => return wire::write(&mut output, &(id, Reply::Failed(error.to_string()))).map(|()| 1),
    };
    let mut agent = Agent::new(SpawnMethod::Keepers(sandbox::gain_namespace_privileges()), output)?;
    agent.remote = Some(RemoteState {
        mirror: Mirror::new(directory.path.join(DISK)),
        files: directory.path.join(FILES),
    });
    let opened = Reply::Opened {
        directory: directory.path.clone().into(),
        can_skew_clocks: CAN_SKEW_CLOCKS,
    };
    send_reply(&agent.replies, id, opened);

    let device = device.map(Arc::new);
    if let Some(device) = device.clone() {
        let replies = agent.replies.clone();
        thread::spawn(move || send_frames(&device, &replies));
    }
    let (scans, scan_orders) = mpsc::channel();
    let own = Process::with_pid(process::id())?;
    let replies = agent.replies.clone();
    thread::spawn(move || find_listeners(own, &scan_orders, &replies));

    let (orders, inbox) = mpsc::channel();
    let (renewal, renewals) = mpsc::sync_channel(1);
    let replies = agent.replies.clone();
    thread::spawn(move || {
        let mut input = io::BufReader::new(input);
        while let Ok((id, order)) = wire::read::<(Id, Order)>(&mut input) {
            // One pending renewal is enough.
            let _ = renewal.try_send(());
            match order {
                Order::Ping => drop(replies.try_send((id, Reply::Done))),
                Order::Frame(frame) => drop(device.as_deref().map(|mut device| device.write(&frame))),
                Order::FindListeners(addresses) => drop(scans.send((id, addresses))),
                order => drop(orders.send((id, order))),
            }
        }
    });
    let is_muted = Arc::clone(&agent.is_muted);
    thread::spawn(move || agent.serve_orders(inbox));

    // This thread waits for nothing else, so neither a blocked order nor a full connection delays the cleanup.
    let expiry = loop {
        if let Err(expiry) = renewals.recv_timeout(LEASE) {
            break expiry;
        }
    };
    // The connection may still work in this direction, and these kills must not look like failures of a node.
    is_muted.store(true, Ordering::SeqCst);
    kill_descendants();
    drop(directory);
    // The other threads may hold locks or be blocked in a write.
    process::exit(i32::from(expiry == RecvTimeoutError::Timeout));
}

/// The state that only an agent on another machine has.
pub(crate) struct RemoteState {
    pub(crate) mirror: Mirror,
    files: PathBuf,
}

impl RemoteState {
    /// Appends to an uploaded file, which is created with this mode.
    pub(crate) fn upload(&self, name: &Path, mode: u32, bytes: &[u8]) -> io::Result<()> {
        if !name.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(io::Error::other(format!("{name:?} is not a relative path")));
        }
        let path = self.files.join(name);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut options = File::options();
        let file = options.create(true).append(true).mode(mode & 0o777 | 0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(bytes));
        written.map_err(with_context(format_args!("write {path:?}")))
    }
}

/// The directory of one node for one run. It is removed when this is dropped, unless it is to be kept.
struct NodeDirectory {
    path: PathBuf,
    is_kept: bool,
}

impl Drop for NodeDirectory {
    fn drop(&mut self) {
        if !self.is_kept {
            // The connection has ended, so no one could receive an error.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Creates the directory, and moves this process into the node's network if it has one.
fn set_up_node(setup: &Setup) -> io::Result<(NodeDirectory, Option<File>)> {
    let path = std::path::absolute(&setup.directory)?;
    let private = |path: &Path| DirBuilder::new().mode(0o700).create(path);
    let created = path
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| private(&path));
    created.map_err(with_context(format_args!("create {path:?}")))?;
    let directory = NodeDirectory {
        path: path.canonicalize()?,
        is_kept: setup.keeps_directory,
    };
    let path = &directory.path;
    private(&path.join(DATA))?;
    [DISK, FILES]
        .iter()
        .try_for_each(|name| fs::create_dir(path.join(name)))?;
    let Some(network) = &setup.network else {
        return Ok((directory, None));
    };
    let device = tribunal_switch::isolate(&network.name, network.address, &path.join("network"), &network.names);
    let device = OwnedFd::from(device.map_err(io::Error::other)?);
    fcntl(&device, FcntlArg::F_SETFL(OFlag::empty()))?;
    Ok((directory, Some(device.into())))
}

/// Clients wait for these replies, so they do not queue behind orders that may block.
fn find_listeners(agent: Process, orders: &mpsc::Receiver<(Id, Vec<SocketAddr>)>, replies: &SyncSender<(Id, Reply)>) {
    let mut scanner = ListenerScanner::default();
    for (id, addresses) in orders {
        let reply = match scanner.scan(Some(agent), &addresses) {
            Ok(listeners) => Reply::Listeners(listeners),
            Err(error) => Reply::Failed(error.to_string()),
        };
        send_reply(replies, id, reply);
    }
}

fn send_frames(mut device: &File, replies: &SyncSender<(Id, Reply)>) {
    let mut frame = vec![0; FRAME_MAX];
    loop {
        match device.read(&mut frame) {
            // A full connection loses packets, as a full link does.
            Ok(length) => drop(replies.try_send((0, Reply::Frame(frame[..length].to_vec())))),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                let reason = format!("cannot read from the node's network device: {error}");
                return send_reply(replies, 0, Reply::Failed(reason));
            }
        }
    }
}
