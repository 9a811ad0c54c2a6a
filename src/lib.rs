//! Tribunal tests whether replicated key-value stores lose or invent data.
//!
//! The library behind the binary of the same name: the worlds in which a cluster runs, a run from its plan to its
//! report, campaigns of many runs, and the command line. Generic parts are in crates of their own.

pub mod campaigns;
pub mod cli;
pub mod runner;
pub mod testing;
mod threads;
pub mod world;

/// Deprecated alias of [`runner`].
#[deprecated(note = "renamed to `runner`")]
pub mod campaign {
    pub use crate::runner::*;
}
