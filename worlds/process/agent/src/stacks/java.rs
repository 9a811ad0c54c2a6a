//! The stacks of a HotSpot JVM, through the protocol that `jcmd` uses. A JRE has no `jcmd`, and starting one takes a
//! second.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{DUMP_BYTES_MAX, TIMEOUT, read_text};
use crate::process::Process;

/// Interval between checks whether the JVM has opened its socket.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// `maps` lists the memory of the process.
pub(super) fn stacks(process: Process, maps: &str) -> Option<String> {
    // OpenJ9 has another protocol, and writes a file on SIGQUIT.
    if !maps.contains("/libjvm.so") || maps.contains("/libj9") {
        return None;
    }
    let jvm = Jvm {
        process,
        root: format!("/proc/{}/root", process.pid),
        inner_pid: process.innermost_pid()?,
    };

    let mut stacks = jvm.run("Thread.print -l");
    // That command leaves out virtual threads, whose carriers belong to such a pool.
    if let Some(stacks) = &mut stacks
        && (stacks.contains("ForkJoinPool") || stacks.contains("VirtualThread"))
    {
        stacks.extend(jvm.virtual_threads());
    }

    // A JVM that is killed would leave its socket behind. It opens a new one when it is asked again.
    if stacks.is_some() {
        let _ = fs::remove_file(jvm.socket_path());
    }
    stacks
}

struct Jvm {
    process: Process,
    /// The root directory that it sees.
    root: String,
    inner_pid: u32,
}

impl Jvm {
    /// Runs a diagnostic command, and returns its output.
    fn run(&self, command: &str) -> Option<String> {
        let mut socket = self.connect().or_else(|| self.attach())?;
        socket.set_read_timeout(Some(TIMEOUT)).ok()?;
        socket.write_all(format!("1\0jcmd\0{command}\0\0\0").as_bytes()).ok()?;

        let mut response = Vec::new();
        socket.take(DUMP_BYTES_MAX).read_to_end(&mut response).ok()?;
        let output = response.strip_prefix(b"0\n")?;
        Some(String::from_utf8_lossy(output).into_owned())
    }

    fn socket_path(&self) -> String {
        format!("{}/tmp/.java_pid{}", self.root, self.inner_pid)
    }

    fn connect(&self) -> Option<UnixStream> {
        let socket = UnixStream::connect(self.socket_path()).ok()?;

        // A JVM in another PID namespace can have the same pid, and the same `/tmp`.
        let peer = rustix::net::sockopt::socket_peercred(&socket).ok()?;
        (peer.pid.as_raw_nonzero().get().cast_unsigned() == self.process.pid).then_some(socket)
    }

    /// Makes the JVM open its socket, which it does on SIGQUIT if a certain file exists.
    fn attach(&self) -> Option<UnixStream> {
        if !self.awaits_attach() {
            return None;
        }
        let path = format!("{}/tmp/.attach_pid{}", self.root, self.inner_pid);
        File::create_new(&path).ok()?;

        let deadline = Instant::now() + TIMEOUT;
        let mut socket = None;
        let is_signaled = self.process.signal(Signal::SIGQUIT).is_ok();
        while is_signaled && socket.is_none() && self.process.is_current() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
            socket = self.connect();
        }
        // An empty file that stays only keeps a later JVM with this pid from being read.
        let _ = fs::remove_file(path);
        socket
    }

    /// Returns false if SIGQUIT would end the JVM, as with `-Xrs`, or make it print into its log.
    fn awaits_attach(&self) -> bool {
        let directory = format!("/proc/{}", self.process.pid);
        let threads = fs::read_dir(format!("{directory}/task"))
            .into_iter()
            .flatten()
            .flatten();
        let names = String::from_iter(threads.map(|thread| read_text(&format!("{}/comm", thread.path().display()))));

        let status = read_text(&format!("{directory}/status"));
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());

        let options = ["cmdline", "environ"].map(|name| read_text(&format!("{directory}/{name}")));
        caught.is_some_and(|mask| mask & (1 << (Signal::SIGQUIT as u32 - 1)) != 0)
            && names.contains("Signal Dispatch")
            && !(names.contains("Attach Listener") && fs::exists(self.socket_path()).unwrap_or(true))
            && !options.concat().contains("+DisableAttachMechanism")
    }

    /// Since Java 21, the JVM can list these, but only into a file.
    fn virtual_threads(&self) -> Option<String> {
        let path = format!("/tmp/.tribunal-threads-{}", self.process.pid);
        self.run(&format!("Thread.dump_to_file -overwrite -format=plain {path}"))?;

        let path = format!("{}{path}", self.root);
        let mut dump = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(DUMP_BYTES_MAX).read_to_end(&mut dump));
        // The next dump overwrites a file that stays.
        let _ = fs::remove_file(path);
        read.ok()?;

        let dump = String::from_utf8_lossy(&dump);
        let is_virtual = |thread: &&str| {
            thread
                .lines()
                .next()
                .is_some_and(|header| header.contains("\" virtual"))
        };
        Some(String::from_iter(
            dump.split("\n\n")
                .filter(is_virtual)
                .map(|thread| format!("\n{thread}\n")),
        ))
    }
}
