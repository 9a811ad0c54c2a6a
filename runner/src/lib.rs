#![doc = include_str!("../README.md")]
#![cfg_attr(
    not(feature = "bundled"),
    allow(dead_code, unreachable_pub, reason = "campaigns and simulations use the rest")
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

pub use self::backend::Test;
pub use self::builder::{TestBuilder, TestResult};
pub use self::config::{
    BoxClient, Check, CheckResult, ClientContext, ClientFactory, Fault, FaultTarget, History, Injection, ModelCheck,
    Node, Registry,
};
// The command line uses these modules.
#[cfg(feature = "bundled")]
#[doc(hidden)]
pub use self::{
    backend::simulation::{record, run as simulated},
    commands::{campaigns, explore, rediscover, schema, search, shrink, sweep},
};
#[doc(hidden)]
pub use self::{
    backend::{Backend, process::reproduce, run},
    checks::{agreement, evidence, streamed},
    commands::{TestRunner, bench, check, control, demo, doctor, isolation, quorum, reseed},
    config::{Entries, ExternalModel, RunConfig, resolve::ignored, settings},
    execution::{Progress, Quiet, Stage, recorder},
    output::{RunError, report, run_dir},
    support::{
        counted, grouped, program,
        threads::{self, block_on},
        user_program,
    },
    verdict::{outcome, sensitivity},
};
