//! Connects the model of the protocol with the bundled store and with reports.
//!
//! [`Exploration`] searches the model's states, [`Replay`] runs the model's traces on the store, and [`Validation`]
//! checks that the model explains what the nodes of real runs did.
#![expect(clippy::disallowed_methods, reason = "reports state how long a search took")]

mod conform;
mod replay;
mod report;
mod trace_view;
mod validate;

pub use replay::Replay;
pub use report::{Exploration, StopReason};
pub use validate::Validation;
