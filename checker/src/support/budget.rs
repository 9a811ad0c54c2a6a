//! The limits of a verdict: steps, time, memory.
//!
//! This is the only module of the crate that reads a clock. Steps are checked first: they are the same on every
//! machine, so a verdict that ran out of steps can be repeated exactly.
#![expect(
    clippy::disallowed_methods,
    reason = "a time limit needs the clock; no verdict but unknown depends on it"
)]

use std::time::{Duration, Instant};

/// The steps and the time that are left, and the memory limit.
#[derive(Clone, Debug)]
pub struct Budget {
    steps_left: u64,
    steps_used: u64,
    started: Instant,
    time: Option<Duration>,
    memory_bytes_max: u64,
    stalled_steps_max: u64,
}

/// The limit that was reached first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The number of search steps.
    Steps,
    /// The time.
    Time,
    /// The memory for configurations that were visited.
    Memory,
}

impl Limit {
    /// Returns the command-line flag that raises the limit.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Steps => "--check-steps",
            Self::Time => "--check-time",
            Self::Memory => "--check-memory",
        }
    }

    /// Returns the field of the options that raises the limit.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Steps => "steps",
            Self::Time => "time",
            Self::Memory => "memory_bytes",
        }
    }
}

impl Budget {
    /// Creates a budget whose time starts now.
    pub fn new(steps: u64, time: Option<Duration>, memory_bytes_max: u64) -> Self {
        Self {
            steps_left: steps,
            steps_used: 0,
            started: Instant::now(),
            time,
            memory_bytes_max,
            stalled_steps_max: u64::MAX,
        }
    }

    /// Ends a search that takes this many steps without getting further, for a check that has a fallback.
    pub(crate) fn yielding_after(self, stalled_steps_max: u64) -> Self {
        Self {
            stalled_steps_max,
            ..self
        }
    }

    /// Returns true if a search must end after this many steps without progress.
    pub(crate) fn is_stalled_after(&self, steps: u64) -> bool {
        steps > self.stalled_steps_max
    }

    /// Returns a budget of at most `steps` steps with the same deadline and memory limit.
    pub fn share(&self, steps: u64) -> Self {
        Self {
            steps_left: steps.min(self.steps_left),
            steps_used: 0,
            ..self.clone()
        }
    }

    /// Subtracts `steps` from the steps that are left.
    pub fn spend(&mut self, steps: u64) {
        self.steps_used = self.steps_used.saturating_add(steps);
        self.steps_left = self.steps_left.saturating_sub(steps);
    }

    /// Returns the time that is left, or `None` if it is not limited.
    pub fn time_left(&self) -> Option<Duration> {
        self.time.map(|time| time.saturating_sub(self.started.elapsed()))
    }

    /// Returns the number of steps that are left.
    pub fn steps_left(&self) -> u64 {
        self.steps_left
    }

    /// Returns the memory limit in bytes.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.memory_bytes_max
    }

    /// Returns the number of steps taken.
    pub fn steps_used(&self) -> u64 {
        self.steps_used
    }

    /// Returns the limit that is reached when searches hold `memory_bytes`, if any.
    pub fn reached(&self, memory_bytes: u64) -> Option<Limit> {
        if self.steps_left == 0 {
            Some(Limit::Steps)
        } else if memory_bytes > self.memory_bytes_max {
            Some(Limit::Memory)
        } else if self.time.is_some_and(|time| self.started.elapsed() >= time) {
            Some(Limit::Time)
        } else {
            None
        }
    }
}
