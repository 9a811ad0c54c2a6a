//! Tribunal tests whether replicated key-value stores lose or invent data.
//!
//! This crate is the command line. To run tests from Rust, use [`runner`], which is also published on its own as
//! `tribunal-runner`.
#![doc(hidden)]

pub mod cli;
mod compat;

pub use tribunal_runner as runner;
pub use tribunal_testing as testing;

#[doc(hidden)]
pub use compat::*;
