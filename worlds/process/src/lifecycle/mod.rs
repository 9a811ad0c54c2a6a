//! The lifecycle of the nodes: starts, signals and reaps their processes, and runs the commands of a system file.

pub(crate) mod commands;
pub(crate) mod file_changes;
pub(crate) mod launcher;
pub(crate) mod log_summary;
pub(crate) mod node;
mod port_in_use;
pub(crate) mod power;
pub(crate) mod stop_windows;
pub(crate) mod supervisor;
