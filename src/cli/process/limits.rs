//! Ends the command before it exceeds its limits of memory or time.
//!
//! A search counts what it remembers, checks the clock, and says at its end how far it got. But a history is first
//! read, paired and split, and each of these steps holds all of it and takes time. So the whole process is watched
//! until the history is checked. If the system allows less address space than the limit (`ulimit -v`), an allocation
//! would fail and abort; that is detected in time, too.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// Interval between checks, in which a history grows by a few megabytes.
const EVERY: Duration = Duration::from_millis(10);

/// Least time that a search needs to report its result after it has ended.
const LAST_WORDS: Duration = Duration::from_millis(100);

/// The limits for checking a history, reading included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    memory_bytes: u64,
    time: Duration,
    begun: Instant,
}

impl Limits {
    /// Creates limits whose time starts at once.
    pub(crate) fn new(memory_bytes: u64, time: Duration) -> Self {
        Self {
            memory_bytes,
            time,
            begun: Instant::now(),
        }
    }

    /// Returns the memory that is left.
    pub(crate) fn memory_left(&self) -> u64 {
        self.memory_bytes.saturating_sub(resident_bytes())
    }

    /// Returns the time that was taken.
    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Returns the time that is left for a search, with a reserve to report its result.
    pub(crate) fn time_left(&self) -> Duration {
        (self.time - self.time / 20).saturating_sub(self.elapsed())
    }

    /// Exits with the code that `end` returns for a limit, as soon as one is reached. The memory is watched as long as
    /// the returned value is held, the time until the history is checked.
    pub(crate) fn start_watchdog(self, end: impl FnOnce(ExceededLimit) -> u8 + Send + 'static) -> LimitWatchdog {
        let (judged, is_judged) = mpsc::channel();
        let address_space = address_space_limit();
        if lacks_address_space(address_space, virtual_and_resident_bytes()) {
            // There may be no room for the thread below.
            std::process::exit(i32::from(end(ExceededLimit::AddressSpace)));
        }
        std::thread::spawn(move || {
            let mut time_max = Some(self.time + (self.time / 20).max(LAST_WORDS));
            loop {
                match is_judged.recv_timeout(EVERY) {
                    Err(RecvTimeoutError::Timeout) => {}
                    Ok(()) => time_max = None,
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                let [size, resident] = virtual_and_resident_bytes();
                let limit = if resident > self.memory_bytes {
                    ExceededLimit::Memory
                } else if lacks_address_space(address_space, [size, resident]) {
                    ExceededLimit::AddressSpace
                } else if time_max.is_some_and(|time| self.elapsed() >= time) {
                    ExceededLimit::Time
                } else {
                    continue;
                };
                std::process::exit(i32::from(end(limit)));
            }
        });
        LimitWatchdog { judged }
    }
}

/// Returns true if the next allocation may exceed the `limit` of the address space.
fn lacks_address_space(limit: Option<u64>, [size, resident]: [u64; 2]) -> bool {
    /// Room for a thread's stack, and for the first memory that the allocator maps for it.
    const SPARE_BYTES_MIN: u64 = 8 << 20;

    // A growing collection is copied to a place twice as large.
    limit.is_some_and(|limit| size + SPARE_BYTES_MIN >= limit || size + resident >= limit && resident >= limit / 4)
}

/// The limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExceededLimit {
    /// The memory.
    Memory,
    /// The system's limit of the address space.
    AddressSpace,
    /// The time.
    Time,
}

/// Keeps the limits watched as long as it is held.
pub(crate) struct LimitWatchdog {
    judged: Sender<()>,
}

impl LimitWatchdog {
    /// Lifts the time limit when the verdict is known, however long it takes to report it.
    pub(crate) fn lift_time_limit(&self) {
        // The watching thread ends only after this value.
        let _ = self.judged.send(());
    }
}

/// Returns the resident memory of the process, in bytes; 0 if the system does not say.
fn resident_bytes() -> u64 {
    virtual_and_resident_bytes()[1]
}

/// Returns the address space and the resident memory, in bytes.
fn virtual_and_resident_bytes() -> [u64; 2] {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    ["VmSize:", "VmRSS:"].map(|name| parse_proc_field_bytes(&text, name).unwrap_or(0))
}

/// Returns the size in bytes that a file of `/proc` gives in the line with this name.
pub(crate) fn parse_proc_field_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Returns the system's limit of the address space; none if there is no limit.
fn address_space_limit() -> Option<u64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max address space"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_process_memory_usage() {
        let [size, resident] = virtual_and_resident_bytes();
        assert!(size >= resident && resident > 1 << 18, "{size}, {resident}");
    }
}
