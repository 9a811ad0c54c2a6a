//! Campaigns: many runs that one file describes, shared among machines and compared with earlier ones.
//!
//! [`Campaign`] loads a file and executes its runs into [`Results`], which can also merge [`Shards`]. Below them,
//! [`mod@file`] parses campaign files, [`cases`] turns them into runs, [`folder`] stores the results, [`failure`] gives
//! failures a fingerprint, and [`summary`] tells new failures from known ones.

pub mod cases;
pub(crate) mod document;
mod execute;
pub mod failure;
pub mod file;
pub mod folder;
mod matching;
mod resolve;
mod results;
pub mod summary;

pub use execute::{Campaign, RunCounts};
pub(crate) use execute::{harness_error, remove_empty_case_dirs, run_record};
pub(crate) use resolve::RESERVED;
pub use results::{Results, Shards};
