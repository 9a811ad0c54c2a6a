#![doc = include_str!("../README.md")]
#![cfg_attr(
    not(feature = "bundled"),
    allow(dead_code, reason = "campaigns and simulations use the rest")
)]

mod backend;
#[doc(hidden)]
pub mod batch;
mod builder;
mod checks;
mod commands;
mod config;
mod execution;
mod output;
mod support;
#[doc(hidden)]
pub mod verdict;

pub use tribunal_checker::model::Model;
pub use tribunal_history::report::RunOutcome;
pub use tribunal_history::{DiskEffect, FaultKind, LinkEffect, NodeId, Operation, Value};
pub use tribunal_maelstrom::{Body, ErrorCode};
pub use tribunal_workload::definition::{GeneratorContext, Profile, Protocol, Workload};
pub use tribunal_workload::{Call, Client, Draw, Failure, MessageWorkload, Request, Response};
pub use tribunal_world_process::helper::set as use_tribunal_program;

pub use self::backend::{Backend, Test};
pub use self::builder::{TestBuilder, TestResult};
pub use self::commands::TestRunner;
pub use self::config::{
    BoxClient, Check, CheckResult, ClientContext, ClientFactory, Entries, ExternalModel, Fault, FaultTarget, History,
    Injection, ModelCheck, ModelResult, Node, Registry, RunConfig,
};
pub use self::execution::{Progress, Quiet, Stage};
pub use self::output::RunError;
pub use self::support::threads::block_on;
// The command line uses these modules.
#[doc(hidden)]
pub use self::{
    backend::process::{bisect_divergence, reproduce},
    backend::run,
    checks::{agreement, evidence, streamed},
    commands::{bench, check, control, demo, doctor, isolation, quorum, reseed},
    config::resolve::ignored,
    config::settings,
    execution::recorder,
    output::{recheck, report, run_dir},
    support::{counted, grouped, nanos, program, threads, user_program},
    verdict::{outcome, sensitivity},
};
#[cfg(feature = "bundled")]
#[doc(hidden)]
pub use self::{
    backend::simulation::{record, run as simulated},
    commands::{campaigns, explore, rediscover, schema, search, shrink, sweep},
};
