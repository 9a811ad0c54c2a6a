//! The stacks of a Python program. Only the same version of the interpreter can read them.

use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

use super::{DUMP_BYTES_MAX, TIMEOUT};
use crate::process::Process;

/// The first release of Python 3 that can read another process.
const MINOR_VERSION_MIN: u32 = 14;

pub(super) fn stacks(process: Process) -> Option<String> {
    let link = format!("/proc/{}/exe", process.pid);
    let program = fs::read_link(&link).ok()?;
    let version = program.file_name()?.to_str()?.strip_prefix("python")?;
    let minor = version
        .strip_prefix("3.")
        .and_then(|minor| minor.trim_end_matches('t').parse::<u32>().ok());

    // Any other name may be the store itself, which must not be started again.
    if !minor.map_or(["", "3"].contains(&version), |minor| minor >= MINOR_VERSION_MIN) {
        return None;
    }

    // The interpreter runs with our permissions. It must be neither part of an image, nor a file of a less trusted user.
    let running = fs::metadata(&link).ok()?;
    let installed = fs::metadata(&program).ok()?;
    let is_trusted = [0, nix::unistd::geteuid().as_raw(), overflow_user()].contains(&installed.uid());
    if (running.dev(), running.ino()) != (installed.dev(), installed.ino()) || !is_trusted {
        return None;
    }

    let mut reader = Command::new(program)
        .args(["-I", "-S", "-c", include_str!("stacks.py")])
        .args([process.pid.to_string(), TIMEOUT.as_secs().to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let mut output = Vec::new();
    let read = reader.stdout.take()?.take(DUMP_BYTES_MAX).read_to_end(&mut output);
    // The agent may have reaped it already, and the output shows whether it has worked.
    let _ = reader.wait();
    (read.ok()? > 0).then(|| String::from_utf8_lossy(&output).into_owned())
}

/// Returns the owner that root's files have in a user namespace. Outside of one, it returns root.
fn overflow_user() -> u32 {
    let is_initial_namespace = super::read_text("/proc/self/uid_map").contains("4294967295");
    let user = super::read_text("/proc/sys/kernel/overflowuid");
    user.trim().parse().ok().filter(|_| !is_initial_namespace).unwrap_or(0)
}
