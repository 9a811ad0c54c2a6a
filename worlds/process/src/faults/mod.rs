//! Starts faults, proves their effects, and undoes them. `target.rs` passes each fault to the module of its kind.

mod admin;
mod clocks;
mod command_faults;
mod damage;
pub(crate) mod disks;
mod kill_and_pause;
mod member_list;
mod members;
mod restarts;
mod slow_process;
pub(crate) mod target;
