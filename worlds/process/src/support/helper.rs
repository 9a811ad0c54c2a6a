//! The helper: the program through which every child starts, so that the kernel kills the child when Tribunal dies.
//!
//! In the `tribunal` command the helper is the running binary. A program that embeds the runner, such as a test binary,
//! does not understand `__child`. It uses an installed `tribunal`, or else `setpriv` from util-linux, which can request
//! the death signal but cannot serve a volatile disk or run the bundled store.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::sync::OnceLock;

use crate::support::children::own_executable;

/// The remedy for a test that needs more than `setpriv` can do.
pub const INSTALL: &str =
    "this needs the `tribunal` program: put it in your PATH, or set the environment variable TRIBUNAL to its path";

static HELPER: OnceLock<PathBuf> = OnceLock::new();

/// Sets the path of the `tribunal` program for this process. Only the first call has an effect.
pub fn set(path: impl Into<PathBuf>) {
    HELPER.get_or_init(|| path.into());
}

/// Sets the helper of a program that embeds the runner, unless it is set already: the program that the environment
/// variable `TRIBUNAL` names, or else `tribunal` or `setpriv` from `PATH`.
///
/// # Errors
/// Returns the remedy if there is none.
pub fn discover() -> Result<(), String> {
    if HELPER.get().is_some() {
        return Ok(());
    }
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let find = |name: &Path| match name.components().count() {
        1 => std::env::split_paths(&directories)
            .map(|directory| directory.join(name))
            .find(|path| path.is_file()),
        _ => name.is_file().then(|| name.to_owned()),
    };
    let found = match std::env::var_os("TRIBUNAL").map(PathBuf::from) {
        Some(named) => find(&named).ok_or_else(|| format!("TRIBUNAL is set to {named:?}, which is not a program"))?,
        None => ["tribunal", "setpriv"]
            .iter()
            .find_map(|name| find(name.as_ref()))
            .ok_or(INSTALL)?,
    };
    // Children start in other directories.
    set(std::path::absolute(&found).unwrap_or(found));
    Ok(())
}

/// Returns the helper: the one that was set, or else the running binary.
pub fn path() -> PathBuf {
    HELPER.get().cloned().unwrap_or_else(own_executable)
}

/// Returns true if `helper` is the `tribunal` program.
pub fn is_tribunal(helper: &Path) -> bool {
    !helper.ends_with("setpriv")
}

/// Returns the command that runs the program added to it as a child that dies with the calling thread. `disk` is the
/// data directory to serve as a volatile disk, and the directory with its control files.
pub(crate) fn command(helper: &Path, disk: Option<(&Path, &Path)>) -> Command {
    let mut command = base_command(helper, disk);
    command.arg("--");
    command
}

/// Like [`command`], but more options can be added, and must be followed by `--`.
pub(crate) fn base_command(helper: &Path, disk: Option<(&Path, &Path)>) -> Command {
    let mut command = Command::new(helper);
    if is_tribunal(helper) {
        command
            .arg0("tribunal")
            .args(["__child", "--parent", &process::id().to_string()]);
    } else {
        command.args(["--pdeathsig", "KILL"]);
    }
    if let Some((data, control)) = disk {
        command.arg("--disk").arg(data).arg("--disk-control").arg(control);
    }
    command
}
