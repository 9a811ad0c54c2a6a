//! The user of a job.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid, setgid, setgroups, setuid};
use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::{mounts, with_context};

/// A user id and a group id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UidGid {
    pub(crate) user: u32,
    pub(crate) group: u32,
}

impl UidGid {
    pub(crate) const ROOT: Self = Self { user: 0, group: 0 };

    pub(crate) fn effective() -> Self {
        Self {
            user: geteuid().as_raw(),
            group: getegid().as_raw(),
        }
    }

    /// Moves this process into a new user namespace in which it has these ids. It must have no other threads.
    pub(crate) fn enter_user_namespace(self) -> io::Result<()> {
        let own = Self::effective();
        unshare(CloneFlags::CLONE_NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{} {} 1", self.user, own.user))?;
        fs::write("/proc/self/gid_map", format!("{} {} 1", self.group, own.group))
    }

    /// Returns whether this process can really take these ids: it is root, and its user namespace has them.
    fn can_switch_to(self) -> bool {
        let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
        let has_user = |line: &str| {
            let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            matches!(numbers[..], [first, _, count] if count > 1 && (first..first + count).contains(&self.user.into()))
        };
        geteuid().is_root() && (map.is_empty() || map.lines().any(has_user))
    }
}

/// A user of this machine.
struct Account {
    ids: UidGid,
    /// The name and the home directory; none for an id that `/etc/passwd` does not list.
    entry: Option<(String, PathBuf)>,
}

impl Account {
    fn from_job(job: &Job) -> io::Result<Option<Self>> {
        let Some(name) = &job.user else { return Ok(None) };
        let id = name.parse::<u32>().ok();
        // The accounts of an image have been looked up already.
        if let (Some(user), Some(&group)) = (id, job.image_options.groups.first()) {
            let ids = UidGid { user, group };
            let entry = None;
            return Ok(Some(Self { ids, entry }));
        }
        // `getpwnam` would load NSS modules, which crashes a static binary. `getent` finds network accounts instead.
        let local = Self::find(&fs::read_to_string("/etc/passwd").unwrap_or_default(), name);
        let remote = || {
            let found = Command::new("getent").args(["passwd", "--", name]).output().ok()?;
            Self::find(&String::from_utf8_lossy(&found.stdout), name)
        };
        let unlisted = id.map(|id| Self {
            ids: UidGid { user: id, group: id },
            entry: None,
        });
        let advice = "create it, or set `user` to an existing one such as \"nobody\"";
        let account = local.or(unlisted).or_else(remote).map(Some);
        account.ok_or_else(|| io::Error::other(format!("the user {name:?} does not exist: {advice}")))
    }

    /// Finds a user by name or id in text that has the format of `/etc/passwd`.
    fn find(passwd: &str, wanted: &str) -> Option<Self> {
        passwd
            .lines()
            .find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
                [name, _, user, group, _, home, ..] if name == wanted || user == wanted => Some(Self {
                    ids: UidGid {
                        user: user.parse().ok()?,
                        group: group.parse().ok()?,
                    },
                    entry: Some((name.to_owned(), home.into())),
                }),
                _ => None,
            })
    }
}

/// Makes `command` run as the job's user, or else with `real_ids`. This process must have no other threads.
pub(crate) fn switch_user(job: &Job, real_ids: Option<UidGid>, command: &mut Command) -> io::Result<()> {
    let account = Account::from_job(job)?;
    if let Some((name, _)) = account.as_ref().and_then(|account| account.entry.as_ref()) {
        command.env("USER", name).env("LOGNAME", name);
    }
    match account.as_ref().map(|account| account.ids).or(real_ids) {
        Some(ids) if ids.user == UidGid::effective().user => Ok(()),
        Some(ids) if ids.can_switch_to() => {
            if let Some((_, home)) = account.and_then(|account| account.entry) {
                command.env("HOME", home);
            }
            // Without a mount namespace, the job still runs if its files are in a place that the user can reach.
            let _ = mounts::make_paths_traversable(job, ids);
            if let groups @ [_, _, ..] = &job.image_options.groups[..] {
                // `Command::uid` drops the supplementary groups, so the keeper itself becomes the user.
                setgroups(&groups.iter().map(|group| (*group).into()).collect::<Vec<_>>())?;
                setgid(ids.group.into())?;
                setuid(ids.user.into())?;
            } else {
                command.uid(ids.user).gid(ids.group);
            }
            Ok(())
        }
        Some(ids) => ids.enter_user_namespace().map_err(with_context(format_args!(
            "run as user {} without root or user namespaces",
            job.user.as_deref().unwrap_or_default()
        ))),
        None => Ok(()),
    }
}

/// Makes the job's user the owner of the data directory, if the job really runs as that user. A node's start checks
/// every file, since Tribunal may have written some while the node was down.
pub(crate) fn chown_data_directory(job: &Job, is_thorough: bool) -> io::Result<()> {
    let (Some(data), Some(Account { ids, .. })) = (&job.data, Account::from_job(job)?) else {
        return Ok(());
    };
    let is_foreign = || fs::metadata(data).is_ok_and(|metadata| metadata.uid() != ids.user);
    let is_image_root = job.image.is_some() && ids.user == 0;
    if is_image_root && ids.can_switch_to() && !is_foreign() {
        open_to_any_user(Path::new(data)).map_err(with_context(format_args!("change the mode of {data:?}")))?;
    }
    if !is_image_root && ids.can_switch_to() && (is_thorough || is_foreign()) {
        change_owner(Path::new(data), ids).map_err(with_context(format_args!("change the owner of {data:?}")))?;
    }
    Ok(())
}

/// An entry point that starts as root may switch to any user, without giving it the data directory. Other users of this
/// machine gain nothing, because a directory above keeps them out.
fn open_to_any_user(data: &Path) -> io::Result<()> {
    let is_closed = |directory: &Path| fs::metadata(directory).is_ok_and(|metadata| metadata.mode() & 0o011 == 0);
    if data.is_dir() && data.ancestors().skip(1).any(is_closed) {
        fs::set_permissions(data, fs::Permissions::from_mode(0o777))?;
    }
    Ok(())
}

fn change_owner(top: &Path, ids: UidGid) -> io::Result<()> {
    let mut left = vec![top.to_owned()];
    while let Some(path) = left.pop() {
        // A command that runs at the same time may have removed it.
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        if metadata.uid() != ids.user {
            lchown(&path, Some(ids.user), Some(ids.group))?;
        }
        if metadata.is_dir() {
            left.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        }
    }
    Ok(())
}
