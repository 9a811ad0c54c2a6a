//! A child process with all of its descendants.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdin, ChildStdout, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use tribunal_disk::Control;

use crate::keeper::{DISK_RECEIPT, KEEPER_RECEIPT, SWEEP};
use crate::process::{Process, ProcessState};

/// Time for a keeper to start its program.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of listings for one SIGSTOP. Each finds the processes that were forked during the previous one.
const ROUNDS_MAX: usize = 100;

/// The processes between a child process and the program that it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shape {
    /// The child is the program and leads a process group, which is killed when the program exits. Daemons escape.
    Group,
    /// Like [`Shape::Group`], but the rest of the group continues to run.
    OpenGroup,
    /// The child is a keeper, which exits only when it has no descendant left.
    Kept,
    /// The child is a keeper, followed by a disk server and another keeper.
    KeptOnDisk,
}

/// A child process with all of its descendants. Signals reach the program's processes, and not the keepers or the disk
/// server.
#[derive(Debug)]
pub struct Tree {
    child: Child,
    root: Process,
    shape: Shape,
    /// The program's first process, once it has been seen.
    first: Option<Process>,
    /// The controls of the job's disk, if it has one.
    disk: Option<Control>,
    is_paused: bool,
    is_killed: bool,
    status: Option<ExitStatus>,
}

impl Tree {
    /// Takes over a child that leads its own process group.
    ///
    /// # Errors
    /// Returns an error, and kills the child, if `/proc` does not show it.
    pub fn new(mut child: Child, shape: Shape) -> io::Result<Self> {
        let root = Process::with_pid(child.id()).inspect_err(|_| {
            // The caller needs the first error.
            let _ = child.kill().and_then(|()| child.wait());
        })?;
        Ok(Self {
            child,
            root,
            shape,
            first: None,
            disk: None,
            is_paused: false,
            is_killed: false,
            status: None,
        })
    }

    pub(crate) fn with_disk(self, disk: Option<Control>) -> Self {
        Self { disk, ..self }
    }

    /// Returns the process that serves the disk of a program that has started and has not been killed.
    pub(crate) fn disk_server(&self) -> Option<Process> {
        let is_up = self.first.is_some() && !self.is_killed && self.status.is_none();
        (is_up && self.shape == Shape::KeptOnDisk).then(|| self.root.descendants().first().copied())?
    }

    /// Returns the child process, which may have exited.
    pub fn root(&self) -> Process {
        self.root
    }

    /// Returns our ends of the child's standard input and output, if they are pipes that have not been taken yet.
    pub fn take_pipes(&mut self) -> (Option<ChildStdin>, Option<ChildStdout>) {
        (self.child.stdin.take(), self.child.stdout.take())
    }

    /// Returns the exit status, if the child has been reaped.
    pub fn status(&self) -> Option<ExitStatus> {
        self.status
    }

    /// Reaps the child if it has exited, and returns the program's exit status.
    pub fn poll(&mut self) -> Option<ExitStatus> {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        if self.status.is_some() || waitid(Id::Pid(self.root.nix_pid()), flags) == Ok(WaitStatus::StillAlive) {
            return self.status;
        }
        if self.shape == Shape::Group {
            // Until the child is reaped, no other group can get its id.
            let _ = killpg(self.root.nix_pid(), Signal::SIGKILL);
        }
        // The program is only left if someone else killed its keeper.
        if let Some(first) = self.first.filter(Process::is_current) {
            for process in [vec![first], first.descendants()].concat() {
                // It may have exited in the meantime.
                let _ = process.signal(Signal::SIGKILL);
            }
        }
        let status = self.child.try_wait().ok().flatten()?;
        // A keeper that is swept while it starts has no handler yet.
        let is_swept = self.has_keeper() && self.first.is_none() && status.signal() == Some(SWEEP as i32);
        self.status = Some(match is_swept {
            true => ExitStatus::from_raw(Signal::SIGKILL as i32),
            false => status,
        });
        self.status
    }

    /// Waits until the keeper has started the program, and returns the program's first process. Returns the child
    /// itself if the program has exited already.
    pub(crate) fn wait_for_first_process(&mut self) -> Process {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.first.is_none() && self.root.is_alive() && Instant::now() < deadline {
            self.first = self.program_processes().first().copied();
            if self.first.is_none() {
                thread::sleep(Duration::from_millis(1));
            }
        }
        self.first.unwrap_or(self.root)
    }

    /// Sends a signal to every process of the program.
    ///
    /// # Errors
    /// Returns an error if the child has been reaped, or if a process cannot be signaled because it changed its user.
    pub fn signal(&mut self, signal: Signal) -> io::Result<()> {
        if self.status.is_some() {
            return Err(io::Error::other("it has exited"));
        }
        if signal == Signal::SIGKILL {
            return self.kill();
        }
        self.wait_for_first_process();
        match signal {
            Signal::SIGSTOP => {
                self.is_paused = true;
                self.pause_all()
            }
            // Children first, so that no parent sees a stopped child.
            Signal::SIGCONT => {
                self.is_paused = false;
                self.send_signal(self.program_processes().into_iter().rev(), signal)
            }
            _ => self.send_signal(self.program_processes(), signal),
        }
    }

    /// Returns the living processes of the program.
    pub fn states(&self) -> Vec<ProcessState> {
        self.program_processes().iter().filter_map(Process::state).collect()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the helper that died although no one killed the tree, given the receipts that the helpers left.
    pub(crate) fn dead_helper(&self, receipts: &[u8]) -> Option<&'static str> {
        match self.shape {
            _ if self.is_killed => None,
            Shape::KeptOnDisk if !receipts.contains(&DISK_RECEIPT) => Some("volatile disk"),
            Shape::Kept | Shape::KeptOnDisk if !receipts.contains(&KEEPER_RECEIPT) => Some("keeper process"),
            _ => None,
        }
    }

    /// Returns the processes of the program, parents first.
    pub(crate) fn program_processes(&self) -> Vec<Process> {
        if self.status.is_some() {
            return Vec::new();
        }
        let descendants = self.root.descendants();
        match self.has_keeper() {
            true => descendants.into_iter().skip(self.helper_count()).collect(),
            false => [vec![self.root], descendants].concat(),
        }
    }

    /// Kills all processes at once, as a power failure does: none of them sees another one exit.
    fn kill(&mut self) -> io::Result<()> {
        let is_first = !std::mem::replace(&mut self.is_killed, true);
        // The kill follows even if a process cannot be stopped, and returns the same error.
        let _ = self.pause_all();
        // The kernel writes back a program's mapped pages when it exits. A disk that stands in for the real one must
        // outlive the program to receive them.
        if let Some(disk) = self.disk.as_ref().filter(|disk| is_first && disk.keeps_all_writes())
            && let programs @ [_, ..] = &self.program_processes()[..]
            && disk.announce_kill().is_ok()
        {
            return self.send_signal(programs.iter().copied(), Signal::SIGKILL);
        }
        let helpers: Vec<Process> = self.root.descendants().into_iter().take(self.helper_count()).collect();
        // Stopped, the disk server cannot sync when it sees the program exit. The kill reports any error.
        let _ = self.send_signal(helpers.clone(), Signal::SIGSTOP);
        let killed = self.send_signal(self.program_processes().into_iter().chain(helpers), Signal::SIGKILL);
        if self.has_keeper() {
            self.root.signal(SWEEP)?;
            // Someone else may have stopped it.
            self.root.signal(Signal::SIGCONT)?;
        }
        killed
    }

    fn pause_all(&self) -> io::Result<()> {
        let mut seen = BTreeSet::new();
        let mut result = Ok(());
        for _ in 0..ROUNDS_MAX {
            let mut new = self.program_processes();
            new.retain(|process| seen.insert(*process));
            if new.is_empty() {
                break;
            }
            result = result.and(self.send_signal(new, Signal::SIGSTOP));
        }
        result
    }

    /// Sends a signal to each of these processes, and to the child's group if it has no keeper.
    fn send_signal(&self, processes: impl IntoIterator<Item = Process>, signal: Signal) -> io::Result<()> {
        let group = (!self.has_keeper()).then(|| self.root.nix_pid());
        // A second SIGTERM makes some programs exit without cleaning up.
        let is_outside =
            |process: &Process| group.is_none() || nix::unistd::getpgid(Some(process.nix_pid())).ok() != group;
        let outside: Vec<Process> = processes.into_iter().filter(is_outside).collect();
        let first = group.map_or(Ok(()), |group| killpg(group, signal).map_err(Into::into));
        let others: Vec<_> = outside.iter().map(|process| process.signal(signal)).collect();
        others.into_iter().try_for_each(|sent| sent).and(first)
    }

    fn has_keeper(&self) -> bool {
        matches!(self.shape, Shape::Kept | Shape::KeptOnDisk)
    }

    /// Returns the number of the agent's own processes below the child.
    fn helper_count(&self) -> usize {
        if self.shape == Shape::KeptOnDisk { 2 } else { 0 }
    }
}
