//! Runs a program on its own disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::IntoRawFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fuser::{Config, MountOption, Session, SessionACL};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use nix::unistd::{getegid, geteuid};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::control::{Control, SYNC_REQUEST};
use crate::recording::WRITEBACK_REQUEST;
use crate::serve::Disk;

/// Limit of open files that the disk requests. Some programs allocate memory in proportion to the limit they inherit.
const OPEN_FILES_MAX: u64 = 1 << 16;

/// Interval between checks for [`Control::request_sync`] and [`Control::request_power_failure`].
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// Number of those checks between two writebacks of old changes.
const WRITEBACK_PERIOD: u64 = 50;

/// Interval between checks for [`Control::request_writeback`].
const WRITEBACK_REQUEST_INTERVAL: Duration = Duration::from_millis(1);

/// Exit code of a process whose disk has failed.
const FAILED: i32 = 125;

/// True once [`run`] has taken over this process.
static OWNS_PROCESS: AtomicBool = AtomicBool::new(false);

/// Ends the process of [`run`] because the disk itself has failed. If the disk went on, the program would get errors
/// that no fault asked for, and would be blamed for the result. A process that only uses [`Mounted`] continues.
pub(crate) fn exit_on_disk_failure(cause: impl std::fmt::Display) {
    if OWNS_PROCESS.load(Ordering::Relaxed) {
        // The exit code still shows the failure if the log cannot be written.
        let _ = writeln!(io::stderr(), "tribunal: {cause}");
        std::process::exit(FAILED);
    }
}

/// Error returned by [`run`].
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The process could not enter its own mount namespace.
    #[error("cannot create a mount namespace ({0}); the volatile disk needs root or unprivileged user namespaces")]
    Namespace(io::Error),
    /// The file system could not be mounted.
    #[error("the file system cannot be mounted on {}: {source}; it needs /dev/fuse{}", folder.display(), device_remedy())]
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
    #[error("cannot keep the last writes of the program: {0}")]
    Keep(io::Error),
}

/// Mounting has the same error codes for the device and the directory, so this tries the device alone.
fn device_remedy() -> &'static str {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    match device.err().and_then(|error| error.raw_os_error()) {
        None => "",
        Some(nix::libc::EACCES) => ", so run as root, or restore its usual permissions with `sudo chmod 666 /dev/fuse`",
        Some(_) => ", so run `sudo modprobe fuse`, or start the container with `--device /dev/fuse`",
    }
}

/// A volatile disk that threads of this process serve. Dropping it does not unmount it: it ends with the process, and
/// its unsynced writes are then lost.
#[derive(Debug)]
pub(crate) struct Mounted(Disk);

impl Mounted {
    /// Mounts a disk over the directory `data`, in the mount namespace of the caller. Every user may enter it as far as
    /// its permissions allow. The calling process must not use the disk itself.
    ///
    /// # Errors
    /// Returns an error if the file system cannot be mounted.
    pub(crate) fn new(data: &Path, control: Control) -> Result<Self, DiskError> {
        let unmounted = |source| DiskError::Mount {
            folder: data.to_owned(),
            source,
        };
        // Every open or unsynced file takes a descriptor. If the limit stays low, only programs with many files fail.
        let _ = rlimit::increase_nofile_limit(OPEN_FILES_MAX);
        // Through its descriptor, the directory stays reachable under the mount.
        let below = File::open(data).map_err(unmounted)?.into_raw_fd();
        let disk = Disk::new(PathBuf::from(format!("/proc/self/fd/{below}")), control.clone()).map_err(unmounted)?;
        let mut config = Config::default();
        config.acl = SessionACL::All;
        config.mount_options = vec![
            MountOption::FSName("tribunal".to_owned()),
            MountOption::DefaultPermissions,
        ];
        let session = Session::new(disk.clone(), data, &config).map_err(unmounted)?;
        let session = session.spawn().map_err(unmounted)?;
        thread::spawn(move || match session.join() {
            Ok(()) => exit_on_disk_failure("the disk was unmounted"),
            Err(error) => exit_on_disk_failure(format_args!("the disk stopped serving requests: {error}")),
        });
        if disk.is_paced() {
            let data = data.to_owned();
            let control = control.clone();
            thread::spawn(move || serve_writebacks(&data, &control));
        }
        let served = disk.clone();
        thread::spawn(move || {
            for round in 1..=u64::MAX {
                thread::sleep(REQUEST_INTERVAL);
                if let Err(error) = served.tick(round % WRITEBACK_PERIOD == 0) {
                    exit_on_disk_failure(format_args!("cannot write old changes back: {error}"));
                }
                if control.is_sync_pending() {
                    match served.sync_all() {
                        Ok(()) => control.remove(SYNC_REQUEST),
                        Err(error) => exit_on_disk_failure(format_args!("cannot sync the disk: {error}")),
                    }
                }
            }
        });
        Ok(Self(disk))
    }

    /// Makes everything durable, as a machine does that keeps running after the program has exited.
    ///
    /// # Errors
    /// Returns an error if the underlying directory cannot be written.
    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

/// Makes the kernel send the dirty pages of mapped files whenever [`Control::request_writeback`] asks for it.
fn serve_writebacks(data: &Path, control: &Control) {
    loop {
        thread::sleep(WRITEBACK_REQUEST_INTERVAL);
        if control.is_writeback_pending() {
            // Another process calls syncfs(2). A thread of this one could not be killed while it waits for the disk.
            // The call itself fails after a failed sync, which does not matter here.
            let mut sync = Command::new("sync");
            sync.arg("-f").arg(data).stdin(Stdio::null()).stderr(Stdio::null());
            if let Err(error) = sync.status() {
                exit_on_disk_failure(format_args!("cannot run `sync`: {error}"));
            }
            control.remove(WRITEBACK_REQUEST);
        }
    }
}

/// Runs `program` until it ends. The program sees a disk in place of the directory `data`: unsynced writes are lost if
/// this process is killed together with it, and kept otherwise. `control` sets the faults of the disk.
///
/// The calling process must have no other threads. It moves to a new mount namespace and ignores SIGTERM, SIGINT and
/// SIGHUP, which are meant for the program. It exits with code 125 if the disk itself fails.
///
/// # Errors
/// If the disk cannot be set up, the program does not start, or its unsynced writes cannot be kept.
pub fn run(data: &Path, control: Control, program: &mut Command) -> Result<ExitStatus, DiskError> {
    OWNS_PROCESS.store(true, Ordering::Relaxed);
    for signal in [SIGTERM, SIGINT, SIGHUP] {
        // A program inherits blocked and ignored signals, but not handlers.
        let seen = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(signal, seen).map_err(DiskError::Namespace)?;
    }
    enter_namespace().map_err(DiskError::Namespace)?;

    let disk = Mounted::new(data, control)?;
    let ended = program.status().map_err(|source| DiskError::Start {
        program: program.get_program().to_string_lossy().into_owned(),
        source,
    })?;
    // A kill is meant for this process too, even if its own signal arrives later.
    if ended.signal() != Some(Signal::SIGKILL as i32) {
        disk.sync_all().map_err(DiskError::Keep)?;
    }
    Ok(ended)
}

/// Moves this process into its own mount namespace, whose mounts are invisible elsewhere.
fn enter_namespace() -> io::Result<()> {
    let user = geteuid();
    let group = getegid();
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
