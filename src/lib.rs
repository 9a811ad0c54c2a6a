//! The command line of Tribunal. To run tests from Rust, use the crate `tribunal-runner`.
#![doc(hidden)]

pub mod cli;

// Only its features are needed; see `Cargo.toml`.
use tokio_test as _;
