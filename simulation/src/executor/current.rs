//! The current owner: a runtime's functions are static, so the running task's host is a thread-local.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use super::Kernel;
use crate::host::HostIncarnation;

thread_local! {
    static KERNEL: RefCell<Option<Arc<Kernel>>> = const { RefCell::new(None) };
    static OWNER: Cell<HostIncarnation> = const { Cell::new(HostIncarnation::HARNESS) };
}

/// A guard: while it exists, static functions act in this simulation.
pub(crate) struct EnterGuard {
    before: Option<Arc<Kernel>>,
    owner: HostIncarnation,
}

pub(crate) fn enter(kernel: &Arc<Kernel>) -> EnterGuard {
    EnterGuard {
        before: KERNEL.replace(Some(Arc::clone(kernel))),
        owner: OWNER.replace(HostIncarnation::HARNESS),
    }
}

impl Drop for EnterGuard {
    fn drop(&mut self) {
        OWNER.set(self.owner);
        KERNEL.set(self.before.take());
    }
}

/// Runs `work` with `owner` as the current owner.
pub(crate) fn with_owner<T>(owner: HostIncarnation, work: impl FnOnce() -> T) -> T {
    let _restore = std::mem::DropGuard::new(OWNER.replace(owner), |before| OWNER.set(before));
    work()
}

/// Returns the simulation and the owner of the running task.
pub(crate) fn current() -> (Arc<Kernel>, HostIncarnation) {
    let kernel = KERNEL.with_borrow(Clone::clone);
    let kernel = kernel.expect(NOBODY_RUNS);
    (kernel, OWNER.get())
}

/// Reads from the simulation, with the owner of the running task.
pub(crate) fn with_current<T>(read: impl FnOnce(&Kernel, HostIncarnation) -> T) -> T {
    KERNEL.with_borrow(|kernel| {
        let kernel = kernel.as_ref().expect(NOBODY_RUNS);
        read(kernel, OWNER.get())
    })
}

const NOBODY_RUNS: &str = "SimRuntime works only in code that a Simulation runs; use World::spawn or boot";

/// Returns the owner of the running task.
pub(crate) fn owner() -> HostIncarnation {
    OWNER.get()
}
