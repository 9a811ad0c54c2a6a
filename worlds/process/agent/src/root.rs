//! Runs a job in the file system of an unpacked image.
//!
//! Each job gets its own writable layer, in memory, so it starts from the unchanged image like a new container. Its
//! working directory is the user's project, and gets such a layer too, because entry points often change the owner of
//! everything in it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::pivot_root;

use crate::cannot;
use crate::job::Job;
use crate::mounts::{bind, make_private, make_read_only};

/// The parts of the node's host that every image needs.
const SYSTEM_PATHS: [&str; 3] = ["/proc", "/dev", "/sys"];

/// The machine's settings. As under an engine, an entry point that tunes the kernel cannot change them.
const READ_ONLY_PATHS: [&str; 2] = ["/proc/sys", "/sys"];

/// The names of the nodes. The image gets a copy, because entry points append to this file.
const HOSTS: &str = "/etc/hosts";

/// The place of the previous root while the new one is set up.
const OLD_ROOT: &str = ".host";

/// Makes `image` the root directory of this process. The job's working directory and the directories of its log and
/// its data stay at their paths.
pub(crate) fn enter(image: &Path, job: &Job) -> io::Result<()> {
    let own = [&job.data, &job.data_at].into_iter().flatten().map(Path::new);
    let paths = SYSTEM_PATHS.iter().map(Path::new).chain(job.log().parent()).chain(own);
    // Links must be resolved before the root changes.
    let mut shared: Vec<(&Path, PathBuf)> = paths
        .filter_map(|path| Some((path, path.canonicalize().ok()?)))
        .collect();
    let hosts = fs::read(HOSTS).unwrap_or_default();

    make_private().map_err(cannot("create a mount namespace for the image; run `tribunal doctor`"))?;
    let (root, project) = mount_layers(image, job.directory.as_deref().map(Path::new))?;
    shared.extend(job.directory.as_deref().map(Path::new).zip(project));
    // Parents sort before their children.
    shared.sort();
    fs::create_dir(root.join(OLD_ROOT))?;
    pivot_root(&root, &root.join(OLD_ROOT)).map_err(cannot("enter the image"))?;
    std::env::set_current_dir("/")?;
    fs::create_dir_all("/etc")?;
    fs::write(HOSTS, hosts).map_err(cannot("write /etc/hosts in the image"))?;
    fs::set_permissions(HOSTS, Permissions::from_mode(0o644))?;
    for (target, source) in shared {
        let source = Path::new(OLD_ROOT).join(source.strip_prefix("/").unwrap_or(&source));
        let mounted = fs::create_dir_all(target).and_then(|()| bind(&source, target));
        mounted.map_err(cannot(format_args!("mount {target:?} in the image")))?;
    }
    for path in READ_ONLY_PATHS.map(Path::new).into_iter().filter(|path| path.is_dir()) {
        let protected = bind(path, path).and_then(|()| make_read_only(path));
        protected.map_err(cannot(format_args!("make {path:?} read-only in the image")))?;
    }
    umount2(OLD_ROOT, MntFlags::MNT_DETACH)?;
    fs::remove_dir(OLD_ROOT)
}

/// Mounts private views of the image and of the project, and returns their paths.
fn mount_layers(image: &Path, project: Option<&Path>) -> io::Result<(PathBuf, Option<PathBuf>)> {
    // The new layers are mounted over the image, which stays reachable through its descriptor.
    let lower = File::open(image)?;
    mount(Some("tmpfs"), image, Some("tmpfs"), MsFlags::empty(), None::<&str>)?;
    // Relative paths need no escaping in the options.
    std::env::set_current_dir(image)?;
    mount_overlay(&lower, "root", 0o755)
        .map_err(cannot("mount the image, which needs overlayfs and Linux 5.11 or later"))?;
    if let Some(project) = project {
        let view = image.join("project");
        // Not every directory can be a layer: without root, one that contains a mount point cannot.
        let mounted = mount_overlay(&File::open(project)?, "project", 0o777)
            .or_else(|_| bind(project, &view).and_then(|()| make_read_only(&view)));
        mounted.map_err(cannot(format_args!("mount a private view of {project:?}")))?;
    }
    Ok((image.join("root"), project.map(|_| image.join("project"))))
}

/// Mounts a writable view of `lower` at the relative path `name`. Its top directory gets `mode`.
fn mount_overlay(lower: &File, name: &str, mode: u32) -> io::Result<()> {
    for directory in [name, &format!("{name}.upper"), &format!("{name}.work")] {
        fs::create_dir(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(mode))?;
    }
    // With `metacopy`, a change of owner does not copy a file's contents into memory. A user namespace cannot have it.
    let is_real_root = fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.contains(&u32::MAX.to_string()));
    let feature = if is_real_root { "metacopy=on" } else { "userxattr" };
    let lower = lower.as_raw_fd();
    let options = format!("lowerdir=/proc/self/fd/{lower},upperdir={name}.upper,workdir={name}.work,{feature}");
    Ok(mount(
        Some("overlay"),
        name,
        Some("overlay"),
        MsFlags::MS_NODEV,
        Some(&*options),
    )?)
}
