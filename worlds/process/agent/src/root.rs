//! Runs a job in the file system of an unpacked image.
//!
//! Each job gets its own writable layer, in memory, so it starts from the unchanged image like a new container.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::pivot_root;

use crate::cannot;
use crate::job::Job;
use crate::mounts::{bind, make_private};

/// The parts of the node's host that every image needs.
const SYSTEM_PATHS: [&str; 4] = ["/proc", "/dev", "/sys", "/etc/hosts"];

/// The place of the previous root while the new one is set up.
const OLD_ROOT: &str = ".host";

/// Makes `image` the root directory of this process. The job's working directory and the directories of its log and
/// its data stay at their paths.
pub(crate) fn enter(image: &Path, job: &Job) -> io::Result<()> {
    let own = [&job.directory, &job.data, &job.data_at]
        .into_iter()
        .flatten()
        .map(Path::new);
    let paths = SYSTEM_PATHS.iter().map(Path::new).chain(job.log().parent()).chain(own);
    // Links must be resolved before the root changes. Parents sort before their children.
    let mut shared: Vec<(&Path, PathBuf)> = paths
        .filter_map(|path| Some((path, path.canonicalize().ok()?)))
        .collect();
    shared.sort();

    make_private().map_err(cannot("create a mount namespace for the image; run `tribunal doctor`"))?;
    let root =
        mount_overlay(image).map_err(cannot("mount the image, which needs overlayfs and Linux 5.11 or later"))?;
    fs::create_dir(root.join(OLD_ROOT))?;
    pivot_root(&root, &root.join(OLD_ROOT)).map_err(cannot("enter the image"))?;
    std::env::set_current_dir("/")?;
    for (target, source) in shared {
        let source = Path::new(OLD_ROOT).join(source.strip_prefix("/").unwrap_or(&source));
        share(&source, target).map_err(cannot(format_args!("mount {target:?} in the image")))?;
    }
    umount2(OLD_ROOT, MntFlags::MNT_DETACH)?;
    fs::remove_dir(OLD_ROOT)
}

/// Mounts a writable view of `image`, and returns its path.
fn mount_overlay(image: &Path) -> io::Result<PathBuf> {
    // The new layer is mounted over the image, which stays reachable through its descriptor.
    let lower = File::open(image)?;
    mount(Some("tmpfs"), image, Some("tmpfs"), MsFlags::empty(), None::<&str>)?;
    // Relative paths need no escaping in the options.
    std::env::set_current_dir(image)?;
    for name in ["upper", "work", "root"] {
        fs::create_dir(name)?;
        fs::set_permissions(name, Permissions::from_mode(0o755))?;
    }
    let lower_fd = lower.as_raw_fd();
    let options = format!("lowerdir=/proc/self/fd/{lower_fd},upperdir=upper,workdir=work,userxattr");
    mount(
        Some("overlay"),
        "root",
        Some("overlay"),
        MsFlags::MS_NODEV,
        Some(&*options),
    )?;
    Ok(image.join("root"))
}

fn share(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_dir() {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        fs::create_dir_all(target.parent().unwrap_or(target))?;
        File::create(target)?;
    }
    bind(source, target)
}
