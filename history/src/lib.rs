//! All types that Tribunal records, and their file formats.
//!
//! Workload, nemesis and nodes write these types; checkers and reports read them. Nothing here runs anything: no tokio,
//! no clock, no randomness. All types that are serialized for others are defined here, with a format version
//! ([`record`]); readers reject versions that they do not know.
//!
//! An operation is recorded as two events, its invocation and its completion. Their order is [`Seq`], one counter for
//! the whole run; times are for display only.
#![cfg_attr(
    not(feature = "import"),
    allow(dead_code, reason = "some helpers serve only the importers")
)]

pub mod binary;
pub mod campaign;
pub mod event;
pub mod evidence;
#[cfg(feature = "import")]
pub mod export;
pub mod fault;
mod fields;
pub mod file;
pub mod finding;
mod flat;
pub mod follow;
pub mod id;
#[cfg(feature = "import")]
pub mod import;
pub mod jsonl;
pub mod log;
pub mod manifest;
mod named;
pub mod names;
pub mod operation;
pub mod output;
pub mod picture;
pub mod reason;
pub mod record;
pub mod report;
pub mod sequence;
pub mod simulated;
pub mod text;
pub mod time;
pub mod value;
pub mod view;

pub use campaign::{CampaignPlan, CampaignRun, CampaignSummary};
pub use event::{
    Cause, CauseCode, Completion, Ending, Event, Invocation, LeaderEvent, NemesisAction, NemesisEvent, NodeEvent,
    NodeState, Phase, PhaseEvent,
};
pub use evidence::Evidence;
pub use fault::{
    ClockEffect, Declaration, Direction, DiskEffect, Fault, FaultKind, FolderEffect, FolderPart, LinkEffect, Moment,
    Needs, Outage, Schedule, Select, Step,
};
pub use fields::Fields;
pub use finding::{AnomalyClass, Blocked, DrawnOperation, Finding, Minimised};
pub use follow::{Declared, FollowedSummary};
pub use id::{Incarnation, LogIndex, MemberId, NodeId, ProcessId, Revision, Seq, Term};
pub use manifest::Manifest;
pub use operation::Operation;
pub use picture::Picture;
pub use record::{Record, RecordError};
pub use report::{Outcome, Property, PropertyClass, Report};
pub use sequence::{Sequence, SequenceStep};
#[expect(deprecated, reason = "kept for those who use it")]
pub use simulated::Weather;
pub use simulated::{Environment, FailingSeed, SeedOutcome, SimulatedPlan, SweepSummary, TraceSummary};
pub use value::Value;
pub use view::{CompletionView, EventView, InvocationView, ValueView};

/// Runs the example in the README as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
