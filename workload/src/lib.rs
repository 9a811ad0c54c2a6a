//! Workloads: the operations that clients send, and how their responses are classified.
//!
//! A [`Generator`] is pure: from a stream of random numbers and the responses of its own client it makes the next
//! [`Op`], and it checks the shape of a response. The drivers (`drive`) send operations through a [`Client`] and
//! record invocation and completion through a [`Recorder`]. One operation is one request, or a few of which only the
//! last may have an effect. A request with an indeterminate result is never repeated, and [`classify()`] alone decides
//! whether an operation without a response failed or is indeterminate.
//!
//! Everything is generic over [`tribunal_env::Env`], so the same clients work in real and in simulated time.

#[doc(hidden)]
pub mod append;
mod builtin;
#[doc(hidden)]
pub mod classify;
pub mod client;
mod contended;
mod custom;
pub mod definition;
#[doc(hidden)]
pub mod drive;
mod emulated_write;
mod etcd;
pub mod generator;
#[doc(hidden)]
pub mod kubernetes;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod lie;
mod listing;
#[doc(hidden)]
pub mod lock;
mod log;
#[doc(hidden)]
pub mod maelstrom;
#[doc(hidden)]
pub mod messages;
mod ranges;
pub mod recorder;
#[doc(hidden)]
pub mod register;
mod register_settings;
#[doc(hidden)]
pub mod requests;
mod roles;
mod rotation;
mod rpc;
mod session;
#[doc(hidden)]
pub mod stored;
#[doc(hidden)]
pub mod watch;
mod worker;
mod write_kind;

#[doc(hidden)]
pub use append::{Append, AppendSettings};
pub use classify::Access;
#[doc(hidden)]
pub use classify::classify;
pub use client::{Call, Client, Failure, Response, Service, ServiceResponse};
pub use custom::{Draw, MessageWorkload, Request};
#[doc(hidden)]
pub use drive::{ClientReport, NodeProgress, NodeReads, Obstacle, final_reads, liveness, progress_property, work};
pub use generator::{BadReply, ClientIndex, Generator, Next, Op};
#[doc(hidden)]
pub use generator::{ParseWorkload, Workload};
#[doc(hidden)]
pub use kubernetes::Kubernetes;
#[doc(hidden)]
pub use lease::Leases;
#[doc(hidden)]
pub use lie::{FaultyClient, Lie};
pub(crate) use lock::Locks;
#[doc(hidden)]
pub use messages::{Function, MessageSettings, Messages};
pub use recorder::{Completion, Recorder, Reply};
#[doc(hidden)]
pub use register::Register;
#[doc(hidden)]
pub use register_settings::{Mix, RegisterSettings};
#[doc(hidden)]
pub use requests::Requests;
#[doc(hidden)]
pub use roles::{FunctionRoles, Role};
#[doc(hidden)]
pub use rotation::KeyRotation;
#[doc(hidden)]
pub use watch::{WatchStream, Watches};
#[doc(hidden)]
pub use worker::{Counts, Performed, Settings, Worker};
#[doc(hidden)]
pub use write_kind::WriteKind;
#[doc(hidden)]
pub use {
    client::{Exchange, WatchRequests, WatchResult},
    rpc::recordable_value,
};
