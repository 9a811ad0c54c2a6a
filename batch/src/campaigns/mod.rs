//! Campaigns: many runs that one file describes, shared among machines and compared with earlier ones.
//!
//! [`Campaign`] loads a file and executes its runs into [`Results`], which can also merge [`Shards`]. Below them,
//! [`mod@file`] parses campaign files, [`cases`] turns them into runs, [`folder`] stores the results, `failure` gives
//! failures a fingerprint, and [`summary`] tells new failures from known ones.

pub mod cases;
mod command;
pub(crate) mod document;
mod execute;
pub mod file;
mod merge;
mod regression;
mod resolve;
mod schema;

pub use self::execute::Campaign;
pub use self::merge::Shards;
#[doc(hidden)]
pub use self::regression::Regression;
pub(crate) use self::resolve::RESERVED;
pub use self::schema::schema;
pub use crate::batch::results::Results;
pub use crate::batch::resume::{Earlier, Reuse};
pub use crate::batch::{folder, summary};
