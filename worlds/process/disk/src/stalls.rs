//! Stalls, which hold one sync or open while the disk keeps serving the program's other threads.
//!
//! Other operations cannot stall alone: the kernel locks a directory while it changes a name in it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

use crate::control::{Control, WatchedFile};
use crate::traps::{Held, Trap, TrapMatcher};

const STALLS: &str = "stalls.json";
const STALLED: &str = "stalled.json";
const STALL_POINTS: &str = "stall-points.json";

/// Longest stall, in case its trap is never removed.
const STALL_MAX: Duration = Duration::from_secs(3600);

const RELEASE_INTERVAL: Duration = Duration::from_millis(5);

impl Control {
    /// Replaces the traps that stall an operation. Their moments are `before sync` and `before open`. Removing a trap
    /// lets its operation continue.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_stalls(&self, traps: &[Trap]) -> io::Result<()> {
        self.write(STALLS, &traps)
    }

    /// Returns the operation that was stalled last. It is still waiting if its trap is set and its program runs.
    pub fn stalled(&self) -> Option<Held> {
        self.read(STALLED).ok().flatten()
    }

    /// Like [`Control::points`], for the operations that can stall.
    pub fn stall_points(&self) -> BTreeMap<String, u64> {
        self.read(STALL_POINTS).unwrap_or_default()
    }
}

/// The disk's side of the stalls.
#[derive(Debug)]
pub(crate) struct Stalls {
    control: Control,
    matcher: TrapMatcher,
    /// The trap of the latest stall.
    holding: Option<u64>,
}

impl Stalls {
    pub(crate) fn new(control: Control) -> Self {
        Self {
            matcher: TrapMatcher::new(control.clone(), STALLS, STALL_POINTS),
            control,
            holding: None,
        }
    }

    /// Passes the point before an operation, and returns its stall if it has to wait. Only one waits at a time.
    pub(crate) fn stall_at_point(&mut self, moment: &str, path: &Path) -> Option<Stall> {
        let held = self.matcher.match_point(moment, &[path]).into_iter().next()?;
        if self.holding.is_some_and(|trap| self.matcher.find_trap(trap).is_some()) {
            return None;
        }

        self.holding = Some(held.trap);
        self.control.write_or_fail_disk(STALLED, &held);
        Some(Stall {
            control: self.control.clone(),
            trap: held.trap,
        })
    }
}

/// The wait of one operation.
#[derive(Debug)]
pub(crate) struct Stall {
    control: Control,
    trap: u64,
}

impl Stall {
    /// Blocks until the trap is removed, or until the program is killed, which cannot exit before it has its response.
    pub(crate) fn wait(self) {
        let mut traps: WatchedFile<Vec<Trap>> = WatchedFile::new(&self.control, STALLS);
        let deadline = Instant::now() + STALL_MAX;
        while traps.get().into_iter().flatten().any(|trap| trap.id == self.trap)
            && !self.control.is_killed()
            && Instant::now() < deadline
        {
            thread::sleep(RELEASE_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Matcher;

    #[test]
    fn one_operation_stalls_until_its_trap_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let control = Control::new(dir.path());
        let mut stalls = Stalls::new(control.clone());
        let unless_log = Trap::new(1, Matcher::AnyExcept(["before sync log".to_owned()].into()));
        control.set_stalls(&[unless_log]).expect("written");

        assert!(stalls.stall_at_point("before sync", Path::new("log")).is_none());
        let stall = stalls
            .stall_at_point("before open", Path::new("7.snap"))
            .expect("a stall");
        assert!(stalls.stall_at_point("before open", Path::new("8.snap")).is_none());
        assert_eq!(control.stalled().expect("published").operation, "before open 7.snap");

        control.set_stalls(&[]).expect("written");
        stall.wait();
    }
}
