//! The protocol of the bundled store as a model that can be explored completely, within bounds.
//!
//! [`explore`] visits every state that a small cluster can reach, whatever the order of its messages, timeouts, syncs
//! and crashes, and finds the shortest trace to a violated [`Invariant`]; `walk` goes further at random. The model is
//! in three files: the state of a cluster (`state.rs`), the possible steps (`step.rs`), and their effects
//! (`protocol.rs`).
//!
//! To add an action: a variant of [`Step`], its condition in `Settings::steps` and its effect in `Transition::take`.
//! To add an invariant: a variant of `Invariant`, an entry in `HOLDS` in `model.rs`, and a call to `record_violation`
//! where a step breaks it. Both may change the numbers of states that `tests/` expects.
//!
//! Exploration proves properties of the model. That the store behaves the same is checked in two ways: traces of the
//! model are replayed on the store, and the evidence of the store's nodes is explained by steps of the model
//! ([`evidence`]).
#![doc(hidden)]

mod browse;
mod cover;
mod defect;
pub mod evidence;
mod invariant;
mod model;
mod protocol;
mod reachable;
mod search;
mod settings;
mod snapshots;
mod state;
mod state_svg;
mod step;
mod trace;
mod walk;

pub use browse::{browse, page};
pub use cover::{TransitionCover, cover};
pub use defect::Defect;
pub use invariant::Invariant;
pub use model::Protocol;
pub use search::{Progress, STATE_BYTES, Search, SearchResult, explore};
pub use settings::{Layer, OutOfRange, Settings};
pub use state::{
    ENTRIES_MAX, Entry, Log, NODES_MAX, Node, NodeIndex, NodeRenaming, Nodes, OnDisk, Read, Role, State, TERMS_MAX,
    Vote, names_of,
};
pub use step::Step;
pub use trace::{Counterexample, TraceStep, follow, possible, tell};
pub use walk::{WalkResult, walk};

/// Former name of [`NodeIndex`].
#[deprecated(note = "renamed to `NodeIndex`")]
pub type Place = NodeIndex;

// Released names.
#[doc(hidden)]
pub use self::{
    NodeRenaming as Names, SearchResult as Explored, TraceStep as Taken, TransitionCover as Cover, WalkResult as Walked,
};
