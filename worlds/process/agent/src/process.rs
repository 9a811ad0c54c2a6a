//! Processes in `/proc`; see proc(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// A process, identified by pid and start time, since pids are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The pid.
    pub pid: u32,
    /// The start time, in clock ticks since the machine started (field 22 of `/proc/PID/stat`).
    pub started_ticks: u64,
}

/// How the scheduler has treated a thread so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadTimes {
    /// The time for which it has run.
    pub ran: Duration,
    /// The time for which it was runnable, and waited for a CPU.
    pub waited: Duration,
    /// The number of CPUs that it may use, by its affinity and by the quota of the container in which Tribunal runs.
    pub cpus: usize,
    /// Its nice value, which is higher for a lower priority.
    pub niceness: i32,
}

impl Process {
    /// Returns the current process with this pid.
    ///
    /// # Errors
    /// Returns an error if there is none, or there is no `/proc`.
    pub fn with_pid(pid: u32) -> io::Result<Self> {
        let started_ticks = ProcStat::read(format!("/proc/{pid}/stat"))?.started_ticks;
        Ok(Self { pid, started_ticks })
    }

    /// Returns whether the pid still belongs to this process; a zombie keeps its pid.
    pub fn is_current(&self) -> bool {
        Self::with_pid(self.pid).is_ok_and(|now| now == *self)
    }

    /// Returns the CPU time that all of its threads have used so far.
    ///
    /// # Errors
    /// Returns an error if the process is gone.
    pub fn processor_time(&self) -> io::Result<Duration> {
        let ticks = ProcStat::read(format!("/proc/{}/stat", self.pid))?.processor_ticks;
        // Always 100 ticks per second, whatever the kernel uses internally.
        Ok(Duration::from_millis(ticks * 10))
    }

    /// Returns the id of each thread, with the total time for which it was runnable and waited for a CPU; see the
    /// kernel's `scheduler/sched-stats.rst`. It is empty if the process is gone, or the kernel keeps no such statistics.
    pub fn cpu_waits(&self) -> Vec<(u32, Duration)> {
        let threads = self.thread_times().into_iter();
        threads.map(|(thread, times)| (thread, times.waited)).collect()
    }

    /// Like [`Process::cpu_waits`], with the time that each thread has run, and where it may.
    pub fn thread_times(&self) -> Vec<(u32, ThreadTimes)> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid))
            .into_iter()
            .flatten()
            .flatten();
        let quota = std::thread::available_parallelism().map_or(usize::MAX, usize::from);
        let times = threads.filter_map(|thread| {
            let id: u32 = thread.file_name().to_str()?.parse().ok()?;
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let mut durations = text
                .split_ascii_whitespace()
                .map_while(|ns| ns.parse().ok().map(Duration::from_nanos));

            let allowed = sched_getaffinity(Pid::from_raw(id.cast_signed())).ok()?;
            let times = ThreadTimes {
                ran: durations.next()?,
                waited: durations.next()?,
                cpus: (0..CpuSet::count())
                    .filter(|cpu| allowed.is_set(*cpu) == Ok(true))
                    .count()
                    .min(quota),
                niceness: ProcStat::read(thread.path().join("stat")).ok()?.niceness,
            };
            Some((id, times))
        });
        times.collect()
    }

    /// Returns the number of stopped threads (state T), and the number of all threads.
    ///
    /// # Errors
    /// Returns an error if the process is gone.
    pub fn stopped_threads(&self) -> io::Result<(usize, usize)> {
        let states = self.thread_states()?;
        Ok((states.matches('T').count(), states.len()))
    }

    /// Returns whether no thread can run after a SIGSTOP: each is stopped, has exited, or waits uninterruptibly.
    pub(crate) fn is_halted(&self) -> bool {
        let states = self.thread_states().unwrap_or_default();
        states.chars().all(|state| matches!(state, 'T' | 't' | 'D' | 'Z' | 'X'))
    }

    /// Returns whether the process has a thread that has not exited.
    pub fn is_alive(&self) -> bool {
        self.state().is_some()
    }

    /// Returns the state of the process; none if it has exited.
    pub fn state(&self) -> Option<ProcessState> {
        let states = self.thread_states().ok().filter(|_| self.is_current())?;
        let threads = states.matches(|state| !matches!(state, 'Z' | 'X')).count();
        let program = fs::read_link(format!("/proc/{}/exe", self.pid)).unwrap_or_default();
        (threads > 0).then(|| ProcessState {
            pid: self.pid,
            program: program.to_string_lossy().into_owned(),
            threads,
            stopped_threads: states.matches(['T', 't']).count(),
        })
    }

    /// Sends a signal, unless the process is gone.
    pub(crate) fn signal(&self, signal: Signal) -> io::Result<()> {
        match self.is_current().then(|| kill(self.nix_pid(), signal)) {
            None | Some(Ok(()) | Err(Errno::ESRCH)) => Ok(()),
            Some(Err(errno)) => Err(errno.into()),
        }
    }

    pub(crate) fn nix_pid(&self) -> Pid {
        Pid::from_raw(self.pid.cast_signed())
    }

    /// Returns the pid that the process has in its own PID namespace.
    pub(crate) fn innermost_pid(&self) -> Option<u32> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
        pids.split_whitespace().next_back()?.parse().ok()
    }

    /// Returns all descendants, parents before their children.
    pub fn descendants(&self) -> Vec<Self> {
        let by_parent = (!Path::new("/proc/thread-self/children").exists()).then(pids_by_parent);
        let children = |parent: u32| match &by_parent {
            Some(all) => all.get(&parent).cloned().unwrap_or_default(),
            None => children(parent),
        };
        let mut found = vec![*self];
        let mut seen = BTreeSet::from([self.pid]);
        let mut next = 0;
        while let Some(parent) = found.get(next) {
            let new = children(parent.pid).into_iter().filter(|pid| seen.insert(*pid));
            found.extend(new.filter_map(|pid| Self::with_pid(pid).ok()));
            next += 1;
        }
        found.split_off(1)
    }

    /// Returns the state of each thread, as a letter.
    fn thread_states(&self) -> io::Result<String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid))?.flatten();
        // A thread may end between the listing and the read.
        let stats = threads.filter_map(|thread| ProcStat::read(thread.path().join("stat")).ok());
        Ok(stats.map(|stat| stat.state).collect())
    }

    /// Returns the inodes of its open sockets; none if the process is gone.
    pub fn sockets(&self) -> BTreeSet<u64> {
        open_sockets(format!("/proc/{}", self.pid).as_ref()).unwrap_or_default()
    }
}

/// Returns the inodes of the sockets of the process or thread with this directory in `/proc`.
pub(crate) fn open_sockets(directory: &Path) -> io::Result<BTreeSet<u64>> {
    let inode = |link: &Path| link.to_str()?.strip_circumfix("socket:[", ']')?.parse::<u64>().ok();
    let mut inodes = BTreeSet::new();
    for descriptor in fs::read_dir(directory.join("fd"))?.flatten() {
        match fs::read_link(descriptor.path()) {
            Ok(link) => inodes.extend(inode(&link)),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
            // It was closed after the listing.
            Err(_) => {}
        }
    }
    Ok(inodes)
}

/// A living process of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProcessState {
    /// The pid on the node's machine.
    pub pid: u32,
    /// The path of its executable; empty if it cannot be read.
    pub program: String,
    /// Number of threads.
    pub threads: usize,
    /// Number of threads that are stopped.
    pub stopped_threads: usize,
}

/// Returns the pids of the children of all threads of a process.
fn children(parent: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{parent}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let lists: Vec<String> = lists.collect();
    let pids = lists.iter().flat_map(|list| list.split_ascii_whitespace());
    pids.filter_map(|pid| pid.parse().ok()).collect()
}

/// Returns the pids of all processes by their parent, for kernels that do not list children.
fn pids_by_parent() -> BTreeMap<u32, Vec<u32>> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()) {
        if let Ok(stat) = ProcStat::read(format!("/proc/{pid}/stat")) {
            all.entry(stat.parent).or_default().push(pid);
        }
    }
    all
}

/// The fields of `/proc/PID/stat` that we use.
#[derive(Debug, PartialEq, Eq)]
struct ProcStat {
    state: char,
    parent: u32,
    /// User and system time.
    processor_ticks: u64,
    niceness: i32,
    started_ticks: u64,
}

impl ProcStat {
    fn read(path: impl AsRef<Path>) -> io::Result<Self> {
        let text = fs::read_to_string(path)?;
        Self::parse(&text).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, text))
    }

    /// The second field is the program's name in parentheses and may contain spaces and parentheses itself, so the
    /// fields are counted from the last closing one.
    fn parse(text: &str) -> Option<Self> {
        let (_, fields) = text.rsplit_once(')')?;
        let mut fields = fields.split_ascii_whitespace();
        let state = fields.next()?.chars().next()?;
        let parent = fields.next()?.parse().ok()?;
        let user: u64 = fields.nth(9)?.parse().ok()?;
        let system: u64 = fields.next()?.parse().ok()?;
        let niceness = fields.nth(3)?.parse().ok()?;
        let started_ticks = fields.nth(2)?.parse().ok()?;
        Some(Self {
            state,
            parent,
            processor_ticks: user + system,
            niceness,
            started_ticks,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_spaces_and_parentheses_in_name() {
        let fields: Vec<String> = (4..=52).map(|field| field.to_string()).collect();
        let text = format!("7 (a ) b (c) T {}\n", fields.join(" "));
        let expected = ProcStat {
            state: 'T',
            parent: 4,
            processor_ticks: 14 + 15,
            niceness: 19,
            started_ticks: 22,
        };
        assert_eq!(ProcStat::parse(&text), Some(expected));
        assert_eq!(ProcStat::parse("7 (cut) T 4 5"), None);
    }

    #[test]
    fn own_process_is_alive_and_not_stopped() {
        let own = Process::with_pid(std::process::id()).expect("we run");
        assert!(own.is_current());
        let earlier = Process {
            started_ticks: own.started_ticks - 1,
            ..own
        };
        assert!(!earlier.is_current());
        let (stopped, all) = own.stopped_threads().expect("we run");
        assert_eq!(stopped, 0);
        assert!(all >= 1);
    }

    #[test]
    fn descendant_list_and_proc_scan_both_find_child() {
        let mut child = std::process::Command::new("sleep").arg("100").spawn().expect("a child");
        let own = Process::with_pid(std::process::id()).expect("we run");
        let listed = own.descendants().iter().any(|process| process.pid == child.id());
        let scanned = pids_by_parent()[&own.pid].contains(&child.id());
        child.kill().expect("killed");
        child.wait().expect("reaped");
        assert_eq!((listed, scanned), (true, true));
    }
}
