#![doc = include_str!("../README.md")]

// The command line uses the hidden modules.
#[doc(hidden)]
pub mod bench;
mod builder;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod demo;
#[doc(hidden)]
pub mod doctor;
#[cfg(feature = "bundled")]
#[doc(hidden)]
pub mod explore;
#[doc(hidden)]
pub mod isolation;
#[doc(hidden)]
pub mod quorum;
#[doc(hidden)]
pub mod run;

pub use tribunal_checker::model::Model;
pub use tribunal_harness::{
    BoxClient, Check, CheckResult, ClientContext, ClientFactory, Fault, FaultTarget, History, Injection, ModelCheck,
    Node, Registry,
};
pub use tribunal_history::report::RunOutcome;
pub use tribunal_history::{DiskEffect, FaultKind, LinkEffect, NodeId, Operation, Value};
pub use tribunal_maelstrom::{Body, ErrorCode};
pub use tribunal_workload::definition::{GeneratorContext, Profile, Protocol, Workload};
pub use tribunal_workload::{Call, Client, Draw, Failure, MessageWorkload, Request, Response};
pub use tribunal_world_process::helper::set as use_tribunal_program;

pub use self::builder::{Test, TestBuilder, TestResult};
