//! The searches for a linearization, of a whole history or of one that is still being recorded.
//!
//! The engines run in this order, each on the objects that are still undecided. A new engine must at least halve the
//! checker's CPU time on realistic histories, such as those of Porcupine and Knossos.
//!
//! | Engine | Decides |
//! |---|---|
//! | `revision_order` | `etcd-requests`, and `etcd-kv` with revisions |
//! | `zones` | registers with unique values |
//! | `strings` | strings whose appends are all different, by passing them on as a register |
//! | `queues` | FIFO queues with unique values |
//! | `chain` | grow-only sets, in one step per operation |
//! | `elements` | sets in which a read lacks an element that was added earlier |
//! | `greedy` | valid histories of any kind, by trying a single order; strings and sets with two contradicting reads |
//! | `window` | violations that one write and the operations after it prove |
//! | `wgl` | everything else, by depth-first search |
//!
//! The engines in `online` check a history while it is recorded. They discard finished operations, so they produce no
//! order to replay.

pub(crate) mod entries;
#[doc(hidden)]
pub mod linearizability;
#[doc(hidden)]
pub mod online;
