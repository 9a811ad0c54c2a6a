//! Output for the user: messages, progress bars and results.

#[macro_use]
pub(super) mod output;

pub(super) mod browser;
pub(super) mod progress;
pub(super) mod report_args;
pub(super) mod results;
pub(super) mod terminal;
