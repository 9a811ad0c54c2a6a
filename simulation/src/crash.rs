//! Kinds of crashes.

/// Effects of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// True if the machine loses power: unsynced writes may be lost, torn or reordered. Otherwise only the process
    /// dies, and its operating system keeps all writes.
    pub loses_unsynced: bool,
    /// True if the machine is gone: callers get no response and time out. Otherwise its operating system resets open
    /// calls and refuses new ones.
    pub is_silent: bool,
}

impl Crash {
    /// SIGKILL: the operating system keeps running.
    pub const PROCESS: Self = Self {
        loses_unsynced: false,
        is_silent: false,
    };

    /// The machine loses power.
    pub const MACHINE: Self = Self {
        loses_unsynced: true,
        is_silent: true,
    };

    /// The machine loses power and is back at once, so that calls are refused.
    pub const REBOOT: Self = Self {
        loses_unsynced: true,
        is_silent: false,
    };
}
