//! Runs a program on its own disk.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use fuser::{Config, MountOption, Session};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use nix::unistd::{getegid, geteuid};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::faults::Control;
use crate::serve::Disk;

/// Error returned by [`run`].
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The process could not enter its own mount namespace.
    #[error(
        "the system gives this process no mount namespace ({0}): a disk that forgets needs root, or user namespaces for \
         everybody"
    )]
    Namespace(io::Error),
    /// The file system could not be mounted.
    #[error("the file system cannot be mounted on {}: {source}; it needs /dev/fuse", folder.display())]
    Mount {
        /// The mount point.
        folder: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The program could not be started.
    #[error("{program} cannot be started: {source}")]
    Start {
        /// Name of the program.
        program: String,
        /// The cause.
        source: io::Error,
    },
    /// The program ended, but its unsynced writes could not be kept.
    #[error("what the program wrote last cannot be kept: {0}")]
    Keep(io::Error),
}

/// Runs `program` until it ends. The program sees a disk in place of the folder `data`: unsynced writes are lost if
/// this process is killed together with it, and kept otherwise. `control` sets the faults of the disk.
///
/// The calling process must have no other threads. It moves to a new mount namespace and ignores SIGTERM, SIGINT and
/// SIGHUP, which are meant for the program.
///
/// # Errors
/// If the disk cannot be set up, the program does not start, or its unsynced writes cannot be kept.
pub fn run(data: &Path, control: Control, program: &mut Command) -> Result<ExitStatus, DiskError> {
    for signal in [SIGTERM, SIGINT, SIGHUP] {
        // A program inherits blocked and ignored signals, but not handlers.
        let seen = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(signal, seen).map_err(DiskError::Namespace)?;
    }
    enter_namespace().map_err(DiskError::Namespace)?;

    let unmounted = |source| DiskError::Mount {
        folder: data.to_owned(),
        source,
    };
    // Through its descriptor, the folder stays reachable under the mount.
    let below = File::open(data).map_err(unmounted)?;
    let disk = Disk::new(PathBuf::from(format!("/proc/self/fd/{}", below.as_raw_fd())), control);
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName("tribunal".to_owned()),
        MountOption::DefaultPermissions,
    ];
    let session = Session::new(disk.clone(), data, &config).map_err(unmounted)?;
    let session = session.spawn().map_err(unmounted)?;

    let ended = program.status().map_err(|source| DiskError::Start {
        program: program.get_program().to_string_lossy().into_owned(),
        source,
    })?;
    // A kill is meant for this process too, even if its own signal arrives later.
    if ended.signal() != Some(Signal::SIGKILL as i32) {
        disk.sync_all().map_err(DiskError::Keep)?;
    }
    // Processes that the program left behind may still use the disk. The mount ends with the namespace.
    std::mem::forget(session);
    Ok(ended)
}

/// Moves this process into its own mount namespace, whose mounts are invisible elsewhere.
fn enter_namespace() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    if user.is_root() {
        unshare(CloneFlags::CLONE_NEWNS)?;
    } else {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    }
    let nothing = None::<&str>;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing)?;
    Ok(())
}
