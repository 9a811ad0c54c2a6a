#![doc = include_str!("../README.md")]
#![doc(hidden)]

pub mod api;
pub mod auth;
pub(crate) mod bolt;
pub mod consensus;
pub mod defect;
pub mod flags;
pub mod folder;
pub mod kv;
pub mod metrics;
pub mod points;
pub mod real;
pub mod service;
pub mod wal;

pub use defect::Defect;
