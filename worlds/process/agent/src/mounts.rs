//! Mounts in a private mount namespace. They are invisible outside, and end with the namespace's last process.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statvfs::{FsFlags, statvfs};

use crate::job::Job;
use crate::user::UidGid;
use crate::with_context;

const NOTHING: Option<&str> = None;

/// Moves the calling thread into a new mount namespace, from which no mount propagates.
pub(crate) fn enter_private_namespace() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    Ok(mount(
        NOTHING,
        "/",
        NOTHING,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        NOTHING,
    )?)
}

/// Moves this process into the mount namespace of a disk server, so that a command sees the same files and sockets as
/// the node. If the server has exited, the node is down, and the directory below the disk has all that is left.
pub(crate) fn join_disk_namespace(server: u32, job: &Job) -> io::Result<()> {
    let open = |kind| File::open(format!("/proc/{server}/ns/{kind}"));
    let (Ok(users), Ok(mounts)) = (open("user"), open("mnt")) else {
        return Ok(());
    };
    // The server of an ordinary user's node without namespaces has a user namespace of its own.
    if UidGid::effective().user != 0 {
        // Fault commands often need `sudo`, which does not work there.
        if job.leaves_others {
            return Ok(());
        }
        setns(users, CloneFlags::CLONE_NEWUSER)?;
    }
    Ok(setns(mounts, CloneFlags::CLONE_NEWNS)?)
}

/// Mounts the `/proc` of the caller's PID namespace.
pub(crate) fn mount_proc() -> io::Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    Ok(mount(Some("proc"), "/proc", Some("proc"), flags, NOTHING)?)
}

/// Mounts an empty `/dev/shm`, except for the entries that lead to one of `needed`.
pub(crate) fn mount_shared_memory(needed: &[PathBuf]) -> io::Result<()> {
    let directory = Path::new("/dev/shm");
    if !directory.is_dir() || needed.iter().any(|path| path == directory) {
        return Ok(());
    }
    mask_directory(directory, "mode=1777", entries_toward(directory, needed))
}

/// Mounts the data directory at the job's private path, if it has one. In an image, `root::enter` does that.
pub(crate) fn mount_data(job: &Job) -> io::Result<()> {
    let (Some(data), Some(target), None) = (&job.data, &job.data_at, &job.image) else {
        return Ok(());
    };
    let target = Path::new(target);
    let mounted = enter_private_namespace().and_then(|()| {
        if let Some(parent) = target.parent().filter(|_| !target.exists()) {
            let entries = fs::read_dir(parent)?.flatten().map(|entry| entry.file_name());
            mask_directory(parent, "mode=755", entries.collect())?;
            fs::create_dir(target)?;
        }
        bind_mount(Path::new(data), target)
    });
    mounted.map_err(with_context(format_args!("mount the data directory at {target:?}")))
}

/// Makes the job's directory read-only, if the job asks for that. A job in an image has a private view of it instead.
pub(crate) fn protect_directory(job: &Job) -> io::Result<()> {
    let (Some(directory), true, None) = (&job.directory, job.has_read_only_directory, &job.image) else {
        return Ok(());
    };
    let protect = || {
        let directory = Path::new(directory).canonicalize()?;
        let own = job.log().parent().into_iter().chain(job.data.as_deref().map(Path::new));
        // On an SSH host, the directory of the log does not exist.
        let own: Vec<PathBuf> = own.filter_map(|path| path.canonicalize().ok()).collect();
        enter_private_namespace()?;
        for path in own.iter().chain([&directory]) {
            bind_mount(path, path)?;
        }
        make_read_only_except(&directory, &own)
    };
    protect().map_err(with_context(format_args!(
        "make {directory:?} read-only; run `tribunal doctor`"
    )))
}

/// Lets a user pass through the directories above the job's paths that are closed to them, such as `/root`. Of such a
/// directory, the user sees only the entries that lead to those paths.
pub(crate) fn make_paths_traversable(job: &Job, ids: UidGid) -> io::Result<()> {
    let needed = &job.needed_paths();
    let is_data = |path: &&Path| {
        [&job.data, &job.data_at]
            .into_iter()
            .flatten()
            .any(|data| path.starts_with(data))
    };
    let is_closed = |directory: &&Path| {
        fs::symlink_metadata(directory).is_ok_and(|metadata| {
            let search = match (metadata.uid() == ids.user, metadata.gid() == ids.group) {
                (true, _) => 0o100,
                (false, true) => 0o010,
                (false, false) => 0o001,
            };
            metadata.is_dir() && metadata.mode() & search == 0
        })
    };
    // In this order, parents come before their children.
    let closed: BTreeSet<&Path> = needed
        .iter()
        .flat_map(|path| path.ancestors())
        .filter(|path| !is_data(path))
        .filter(is_closed)
        .collect();
    if !closed.is_empty() {
        enter_private_namespace()?;
    }
    let working_directory = std::env::current_dir()?;
    for directory in closed {
        let mut entries = entries_toward(directory, needed);
        // The directory of the system file has the programs.
        if needed.iter().any(|path| path == directory) && directory.parent() != Some(Path::new("/")) {
            entries.extend(fs::read_dir(directory)?.flatten().map(|entry| entry.file_name()));
        }
        mask_directory(directory, "mode=755", entries)?;
    }
    std::env::set_current_dir(working_directory)
}

/// Returns the names in `directory` through which one of `paths` leads.
fn entries_toward(directory: &Path, paths: &[PathBuf]) -> BTreeSet<OsString> {
    let below = paths.iter().filter_map(|path| path.strip_prefix(directory).ok());
    let names = below.filter_map(|rest| rest.iter().next());
    names.filter(|name| *name != "..").map(ToOwned::to_owned).collect()
}

/// Mounts an empty file system over a directory, and mounts these of its entries in it again.
fn mask_directory(directory: &Path, options: &str, entries: BTreeSet<OsString>) -> io::Result<()> {
    // Through its descriptor, the directory stays reachable under the mount.
    let below = File::open(directory)?;
    let source = PathBuf::from(format!("/proc/self/fd/{}", below.as_raw_fd()));
    mount(
        Some("tmpfs"),
        directory,
        Some("tmpfs"),
        MsFlags::MS_NOSUID,
        Some(options),
    )?;
    for name in entries {
        let from = source.join(&name);
        let to = directory.join(&name);
        match fs::symlink_metadata(&from) {
            Ok(metadata) if metadata.is_symlink() => symlink(fs::read_link(&from)?, &to)?,
            Ok(metadata) if metadata.is_dir() => fs::create_dir(&to).and_then(|()| bind_mount(&from, &to))?,
            Ok(_) => File::create(&to).and_then(|_| bind_mount(&from, &to))?,
            Err(_) => {}
        }
    }
    Ok(())
}

/// Makes the mount at `top` read-only, with all mounts below it.
pub(crate) fn make_read_only(top: &Path) -> io::Result<()> {
    make_read_only_except(top, &[])
}

fn make_read_only_except(top: &Path, writable: &[PathBuf]) -> io::Result<()> {
    let table = String::from_utf8_lossy(&fs::read("/proc/self/mountinfo")?).into_owned();
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let points = points.map(|point| PathBuf::from(point.replace("\\040", " ")));
    for point in points.filter(|point| point.starts_with(top) && !writable.iter().any(|path| point.starts_with(path))) {
        // A mount that is hidden or closed to this process is out of the job's reach too.
        let Ok(status) = statvfs(&point) else { continue };
        // A user namespace may not drop these flags. They have the same values in both types.
        let locked = status.flags() & (FsFlags::ST_NOSUID | FsFlags::ST_NODEV | FsFlags::ST_NOEXEC);
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
        let flags = flags | MsFlags::from_bits_truncate(locked.bits());
        match mount(NOTHING, &point, NOTHING, flags, NOTHING) {
            // Another mount covers this mount point.
            Err(nix::Error::EINVAL) if point != top => {}
            remounted => remounted?,
        }
    }
    Ok(())
}

pub(crate) fn bind_mount(from: &Path, to: &Path) -> io::Result<()> {
    Ok(mount(
        Some(from),
        to,
        NOTHING,
        MsFlags::MS_BIND | MsFlags::MS_REC,
        NOTHING,
    )?)
}
