//! Tribunal tests whether replicated key-value stores lose or invent data.
//!
//! The library behind the binary of the same name: the worlds in which a cluster runs, campaigns from the plan to the
//! report, and the command line. Generic parts are in crates of their own.

pub mod campaign;
pub mod campaigns;
pub mod cli;
pub mod testing;
mod threads;
pub mod world;
