//! Errors that the simulator itself finds in the code under simulation.
//!
//! Panics are caught by the hook below, which replaces the process's hook once and passes on every panic outside of
//! simulations.

use std::backtrace::Backtrace;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic;
use std::sync::Once;
use std::time::Duration;

use crate::host::Host;

/// An error in the code under simulation.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Virtual time since the start.
    pub at: Duration,
    /// The host.
    pub place: Host,
    /// Its incarnation.
    pub incarnation: u32,
    /// The number of the task in order of spawning; 0 outside any task.
    pub task: u64,
    /// Kind of the error.
    pub kind: FindingKind,
}

/// Kinds of errors.
#[derive(Clone, Debug)]
pub enum FindingKind {
    /// A task panicked. The task ends; its node and the sweep go on.
    Panic {
        /// Message of the panic.
        message: String,
        /// Source file and line of the panic.
        location: String,
        /// Source file and line where the task was spawned.
        spawned: String,
        /// Backtrace of the panic.
        backtrace: String,
    },
    /// A task was woken by another thread, which no seed controls.
    ForeignWake,
    /// Code of a crashed node, such as a destructor, tried to act. A real crash runs no `Drop`.
    ActsAfterDeath {
        /// The attempted action.
        what: &'static str,
    },
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}.{} ", self.at, self.place, self.incarnation)?;
        match &self.kind {
            FindingKind::Panic {
                message,
                location,
                spawned,
                ..
            } => write!(
                f,
                "task {} (spawned at {spawned}) panicked at {location}: {message}",
                self.task
            ),
            FindingKind::ForeignWake => f.write_str("a task was woken by another thread"),
            FindingKind::ActsAfterDeath { what } => write!(f, "it tried to {what} after its death"),
        }
    }
}

/// Data that the hook kept of a panic.
#[derive(Default)]
pub(super) struct CaughtPanic {
    pub message: String,
    pub location: String,
    pub backtrace: String,
}

thread_local! {
    static CATCHING: Cell<bool> = const { Cell::new(false) };
    static CAUGHT: RefCell<Option<CaughtPanic>> = const { RefCell::new(None) };
}

/// Installs the hook, once per process.
pub(super) fn install_panic_hook() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !CATCHING.get() {
                before(info);
                return;
            }
            let message = info.payload_as_str().unwrap_or("a value that is no text").to_owned();
            let location = info.location().map(ToString::to_string).unwrap_or_default();
            let backtrace = Backtrace::force_capture().to_string();
            CAUGHT.set(Some(CaughtPanic {
                message,
                location,
                backtrace,
            }));
        }));
    });
}

/// Outcome of code that may panic.
pub(super) enum CatchOutcome<T> {
    Done(T),
    Panicked(CaughtPanic),
    /// It requested a crash at this point, see [`crash_here`].
    Crashed,
}

/// Runs code that may panic, and catches its panics.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> T) -> CatchOutcome<T> {
    let before = CATCHING.replace(true);
    let result = panic::catch_unwind(panic::AssertUnwindSafe(work));
    CATCHING.set(before);
    match result {
        Ok(value) => CatchOutcome::Done(value),
        Err(payload) if payload.is::<CrashUnwindPayload>() => CatchOutcome::Crashed,
        Err(_) => CatchOutcome::Panicked(CAUGHT.take().unwrap_or_default()),
    }
}

struct CrashUnwindPayload;

/// Unwinds the running task; the executor then ends the incarnation of its node. Runs no panic hook.
pub(super) fn crash_here() -> ! {
    panic::resume_unwind(Box::new(CrashUnwindPayload))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn caught_panic_keeps_message_and_location() {
        install_panic_hook();
        let tried = catch_panic(|| -> u32 { panic!("no {}", "quorum") });
        let CatchOutcome::Panicked(caught) = tried else {
            panic!("it did not panic")
        };
        assert_eq!(caught.message, "no quorum");
        assert!(caught.location.contains("finding.rs"), "{}", caught.location);
        assert!(!caught.backtrace.is_empty());
        assert!(matches!(catch_panic(|| 7), CatchOutcome::Done(7)));
        assert!(matches!(catch_panic(|| crash_here()), CatchOutcome::<()>::Crashed));
    }
}
