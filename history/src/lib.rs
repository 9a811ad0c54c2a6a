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

#[doc(hidden)]
pub mod binary;
#[doc(hidden)]
pub mod campaign;
mod check_settings;
#[doc(hidden)]
pub mod crash;
#[doc(hidden)]
pub mod encoding;
pub mod event;
#[doc(hidden)]
pub mod evidence;
#[cfg(feature = "import")]
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod fault;
mod fields;
#[doc(hidden)]
pub mod file;
pub mod finding;
mod flat;
#[doc(hidden)]
pub mod follow;
pub mod id;
#[cfg(feature = "import")]
#[doc(hidden)]
pub mod import;
pub mod jsonl;
#[doc(hidden)]
pub mod log;
#[doc(hidden)]
pub mod manifest;
mod named_enum;
#[doc(hidden)]
pub mod names;
pub mod operation;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod phantom;
#[doc(hidden)]
pub mod picture;

#[doc(hidden)]
pub mod record;
pub mod report;
#[doc(hidden)]
pub mod sequence;
#[doc(hidden)]
pub mod simulated;
#[doc(hidden)]
pub mod status;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod time;
pub mod value;
#[doc(hidden)]
pub mod view;

#[doc(hidden)]
pub use campaign::{CampaignPlan, CampaignRun, CampaignSummary};
#[doc(hidden)]
pub use check_settings::CheckSettings;
pub use event::{
    Cause, CauseCode, Completion, Ending, Event, Invocation, LeaderEvent, NemesisAction, NemesisEvent, NodeEvent,
    NodeState, Phase, PhaseEvent,
};
#[doc(hidden)]
pub use evidence::Evidence;
#[doc(hidden)]
pub use fault::{
    ClockEffect, Direction, Fault, FolderEffect, FolderPart, Moment, Needs, Outage, Schedule, Select, Step,
};
pub use fault::{DiskEffect, FaultKind, LinkEffect};
pub use fields::Fields;
pub use finding::{AnomalyClass, Blocked, DrawnOperation, Finding, Minimised};
#[doc(hidden)]
pub use follow::{Declared, FollowedSummary};
pub use id::{Incarnation, LogIndex, MemberId, NodeId, ProcessId, Revision, Seq, Term};
#[doc(hidden)]
pub use manifest::Manifest;
pub use operation::Operation;
#[doc(hidden)]
pub use picture::Picture;
#[doc(hidden)]
pub use record::{Record, RecordError};
pub use report::{Outcome, Property, PropertyClass, Report};
#[doc(hidden)]
pub use sequence::{Sequence, SequenceStep};
#[doc(hidden)]
pub use simulated::{Environment, FailingSeed, SimulatedPlan, SweepSummary, TraceSummary};
pub use text::Text;
pub use value::Value;
#[doc(hidden)]
pub use view::{CompletionView, EventView, InvocationView, ValueView};

/// Runs the example in the README as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctest;
