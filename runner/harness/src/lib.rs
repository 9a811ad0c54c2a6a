//! One test, from its settings to its report: resolves the settings, starts the cluster, runs the phases, and evaluates
//! what they observed. Every command builds on it. To run tests from Rust, use the crate `tribunal-runner`.
#![cfg_attr(
    not(feature = "bundled"),
    allow(dead_code, unreachable_pub, reason = "simulations use the rest")
)]

#[doc(hidden)]
pub mod backend;
#[doc(hidden)]
pub mod checks;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod execution;
#[doc(hidden)]
pub mod fixtures;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod support;
#[doc(hidden)]
pub mod verdict;

pub use self::config::{
    BoxClient, Check, CheckResult, ClientContext, ClientFactory, Fault, FaultTarget, History, Injection, ModelCheck,
    Node, Registry,
};
