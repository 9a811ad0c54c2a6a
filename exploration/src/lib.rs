//! The protocol of the bundled store as a model that can be explored completely, within bounds.
//!
//! [`Scope::explore`] visits every state that a small cluster can reach, whatever the order of its steps, and finds the
//! shortest trace to a violated [`Invariant`]; [`Scope::walk`] goes further at random. The model is in three files: the
//! state of a cluster (`state.rs`), the possible steps (`step.rs`), and their effects (`protocol.rs`). `messages.rs`
//! adds a delayed message to them.
//!
//! To add an action: a variant of [`Event`], its condition in `Scope::events` and its effect in `Scope::apply`. A step
//! that breaks an invariant calls `record_violation`. Both may change the numbers of states that `tests/` expects.
//!
//! Exploration proves properties of the model. That the store behaves the same is checked in two ways: traces of the
//! model are replayed on the store, and the evidence of the store's nodes is explained by steps of the model
//! ([`evidence`]).
#![doc(hidden)]

mod browse;
mod cover;
mod defect;
mod event;
pub mod evidence;
mod invariant;
mod messages;
mod model;
mod protocol;
mod reachable;
mod scope;
mod search;
mod snapshots;
mod state;
mod state_svg;
mod step;
mod trace;
mod walk;

pub use cover::{TransitionCover, cover};
pub use defect::ModelDefect;
pub use event::{Event, ModelState};
pub use invariant::Invariant;
pub use messages::Message;
pub use model::Protocol;
pub use scope::{ModelLayer, Scope};
pub use search::{Progress, STATE_BYTES, Search, SearchOutcome};
pub use state::{
    ENTRIES_MAX, Entry, Log, NODES_MAX, Node, NodeIndex, Nodes, OnDisk, Read, Role, State, TERMS_MAX, Vote, names_of,
};
pub use step::Step;
pub use trace::{TraceEvent, TraceStep, Violation, follow, possible, tell};
