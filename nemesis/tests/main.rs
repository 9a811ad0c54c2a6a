//! Tests of schedules and of the driver. One binary, since each links the whole crate: a new file is a module here.

mod compose;
mod drive;
mod schedule;
#[path = "../../workload/tests/support/mod.rs"]
mod support;
mod walk;
