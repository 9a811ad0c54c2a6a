//! Faults: their kinds, times, targets and effects.
//!
//! Faults are chosen without side effects. [`draw`] makes a whole [`Schedule`](tribunal_history::Schedule) from a
//! [`Plan`] before the run starts: the same plan gives the same bytes, in every world. A target that depends on the
//! moment, such as the leader, stays a [`Select`](tribunal_history::Select) until [`resolve()`] resolves it at the
//! start of the fault. Only a [`Nemesis`] acts on the cluster, through a [`Target`]; it proves the effect of each fault
//! or records that there was none. [`drive()`] follows a schedule with it, and [`Coverage`] checks afterwards whether every
//! kind of fault took effect.
//!
//! Shrinking a schedule to the steps that matter is not done here, but made possible: each step draws from streams of
//! its own and resolves its own nodes, so that it can be removed without changing the others.
//!
//! For real processes, `retarget.rs`, `overlap.rs` and `exclude.rs` adjust the drawn schedule, in this order.
//! `footprint.rs` decides which faults may overlap.
//!
//! # Fairness
//!
//! A run is fair if a correct store survives it. A replicated log preserves acknowledged writes as long as a quorum
//! preserves its synced data, which is the reason for the limits on disk faults (`docs/guide/disk.md`). Three cases
//! need an argument:
//!
//! - **After a failed sync**, the node is restarted. Otherwise its page cache would hold data that is not durable, and
//!   it could acknowledge that data.
//! - **`bit-rot`** may hit the end of the log, where a store expects torn writes. A store can tell the two apart,
//!   because a torn write leaves zeros.
//! - **`lying-sync`** breaks Raft's assumption of stable storage. While the node is up, its cache keeps everything that
//!   it acknowledged. Once it is down, it could vote for a leader that lacks the lost entries, so a new member replaces
//!   it. Every later election then needs a majority without that node, and such a majority has a durable copy of each
//!   acknowledged entry.
#![doc(hidden)]

pub mod catalogue;
pub mod coverage;
pub mod drive;
mod exclude;
mod fault_parameters;
mod footprint;
mod handle;
pub mod kinds;
pub mod links;
mod membership_cycle;
mod overlap;
mod placement;
pub mod plan;
pub mod requests;
pub mod resolve;
mod retarget;
pub mod schedule;
pub mod script;
pub mod sequence;
pub mod target;
pub mod triggers;
mod wait;
pub mod walk;

pub use catalogue::{Entry, catalogue, kinds_in};
pub use coverage::{Coverage, KindCoverage, is_certain};
pub use drive::{NemesisResult, StalledChange, StepEnd, StepOutcome, drive};
pub use exclude::{Exclusion, FaultContext, exclude, is_called};
pub use footprint::Footprint;
pub use handle::{FaultHandle, Nemesis, Permit, PlacedFault, StartError};
pub use kinds::parse_kinds;
pub use overlap::{OVERLAP_MAX, fault_name, make_room_for_overlap, overlap};
pub use plan::Plan;
pub use resolve::{View, resolve, targets};
pub use retarget::{cover_any_node, cover_leader, make_room_for_pauses};
pub use schedule::{draw, together};
pub use script::Script;
pub use target::{Effect, FaultError, NemesisRecorder, OpenChange, Retarget, Target};
pub use wait::{Waited, Watch};
