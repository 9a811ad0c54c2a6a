//! Clock faults on a whole process tree.

use std::collections::BTreeSet;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::process::Process;
use crate::tree::Tree;
use crate::vdso::{Patch, Skew, VdsoImage};

/// Time for all threads of a tree to stop, and to leave the code that is replaced.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Time for one attempt. A process does not stop while the thread that got the signal waits for a stopped child.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Interval between checks whether a tree has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Tree {
    /// Skews the clocks of every process.
    pub(crate) fn skew_clocks(&mut self, skew: Skew) -> io::Result<()> {
        let image = VdsoImage::read()?;
        let patch = Patch::new(skew)?;
        let mut done = BTreeSet::new();
        self.while_stopped(|process| {
            if !done.contains(&process) {
                image.skew(process, &patch)?;
                done.insert(process);
            }
            Ok(())
        })
    }

    /// Restores the clocks of every process, including those that were forked since the clocks were skewed.
    pub(crate) fn restore_clocks(&mut self) -> io::Result<()> {
        let image = VdsoImage::read()?;
        self.while_stopped(|process| match image.is_skewed(process) {
            true => image.restore(process),
            false => Ok(()),
        })
    }

    /// Returns the pids of the processes with skewed clocks.
    pub(crate) fn skewed_pids(&self) -> io::Result<Vec<u32>> {
        let image = VdsoImage::read()?;
        let skewed = self
            .program_processes()
            .into_iter()
            .filter(|process| image.is_skewed(*process));
        Ok(skewed.map(|process| process.pid).collect())
    }

    /// Stops the tree briefly and calls `act` for each process, again if a thread was in the way. A paused tree stays
    /// paused, and so gets only one attempt.
    fn while_stopped(&mut self, mut act: impl FnMut(Process) -> io::Result<()>) -> io::Result<()> {
        let was_paused = self.is_paused();
        let deadline = Instant::now() + STOP_WITHIN;
        while self.poll().is_none() {
            self.signal(Signal::SIGSTOP)?;
            let done = self.wait_until_stopped().and_then(|processes| {
                // An attempt goes on after a failure, so that every process that is out of the way is done with.
                let results = processes.into_iter().map(|process| (process, act(process)));
                let failures = results.filter_map(|(process, result)| result.err().filter(|_| process.is_alive()));
                failures.reduce(|first, _| first).map_or(Ok(()), Err)
            });
            if was_paused {
                return done;
            }
            self.signal(Signal::SIGCONT)?;
            match done {
                // An exiting process has no memory any more, and is gone by the next attempt.
                Err(_) if Instant::now() < deadline => thread::sleep(POLL_INTERVAL),
                done => return done,
            }
        }
        Ok(())
    }

    /// Waits until no process of a tree that was sent SIGSTOP can run, and returns them.
    fn wait_until_stopped(&self) -> io::Result<Vec<Process>> {
        let deadline = Instant::now() + RETRY_AFTER;
        loop {
            let processes = self.program_processes();
            // No process can have forked between the two listings.
            if processes.iter().all(Process::is_halted) && processes == self.program_processes() {
                return Ok(processes);
            }
            if Instant::now() > deadline {
                return Err(io::Error::new(io::ErrorKind::WouldBlock, "it does not stop"));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}
