//! Campaigns: many runs that one file describes, shared among machines and compared with earlier ones.
//!
//! [`mod@file`] parses campaign files, [`cases`] turns them into runs, [`folder`] stores the results, [`failure`] gives
//! failures a fingerprint, and [`summary`] tells new failures from known ones. The command line executes the runs
//! (`src/cli/campaign/`), and the reports show them.

pub mod cases;
pub mod failure;
pub mod file;
pub mod folder;
pub mod summary;
