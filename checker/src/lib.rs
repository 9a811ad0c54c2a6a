//! Decides whether a recorded history is linearizable, and proves it either way.
//!
//! Describe your object as a [`model::Model`], record concurrent calls, and check them:
//!
//! ```
//! use std::{sync::Mutex, thread};
//! use tribunal_checker::model::{Model, Recorder, check};
//!
//! #[derive(Clone, Debug, PartialEq, Eq, Hash)]
//! enum Op { Push(u32), Pop }
//!
//! #[derive(Clone)]
//! struct Stack;
//!
//! impl Model for Stack {
//!     type State = Vec<u32>;
//!     type Op = Op;
//!     type Ret = Option<u32>;
//!     fn initial(&self) -> Vec<u32> { Vec::new() }
//!     fn step(&self, stack: &mut Vec<u32>, op: &Op) -> Option<u32> {
//!         match op {
//!             Op::Push(value) => { stack.push(*value); None }
//!             Op::Pop => stack.pop(),
//!         }
//!     }
//! }
//!
//! let (stack, recorder) = (&Mutex::new(Vec::new()), &Recorder::new()); // Your stack goes here.
//! thread::scope(|scope| for value in 0..4 {
//!     scope.spawn(move || {
//!         recorder.record(Op::Push(value), || { stack.lock().unwrap().push(value); None });
//!         recorder.record(Op::Pop, || stack.lock().unwrap().pop());
//!     });
//! });
//! let verdict = check(&Stack, &recorder.history());
//! verdict.write_page(std::env::temp_dir().join("stack.html")).unwrap();
//! verdict.assert_linearizable();
//! ```
//!
//! A history records the operations of a store's clients with their results, in the order in which they were invoked
//! and completed. It is *linearizable* (Herlihy and Wing 1990) if each operation can be thought to take effect at one
//! moment between its invocation and its completion, such that every result is right. This crate searches for those
//! moments, for each key separately. It knows no network, no store, and no clock but a time limit.
//!
//! - **valid** comes with a linearization for every key, replayed by a separate small function
//!   (`linearizability::certificate`);
//! - **invalid** comes with a few operations that already have no linearization (`minimise`), checked again by brute
//!   force (`linearizability::brute`), with a name and a sentence (`explain`);
//! - **unknown** names the key, the hard spot, the steps spent and the limit to raise.
//!
//! An indeterminate operation (the client timed out) may have taken effect at any time after its invocation, or never.
//! A definite failure had no effect; if its value is read all the same, the finding says so.
//!
//! Registers, sets, queues and other common objects are built in. [`check`] checks recorded events against one:
//!
//! ```
//! use tribunal_checker::{Options, check};
//! use tribunal_history::{Event, Outcome};
//!
//! let history = r#"
//!     {"type":"invoke","seq":0,"time_ns":10,"process":0,"node":"n1","function":"write","input":{"key":"x","value":1}}
//!     {"type":"ok","seq":1,"time_ns":20,"process":0}
//!     {"type":"invoke","seq":2,"time_ns":30,"process":1,"node":"n2","function":"read","input":{"key":"x"}}
//!     {"type":"ok","seq":3,"time_ns":40,"process":1,"output":null}"#;
//! let events: Vec<Event> = history
//!     .lines()
//!     .filter(|line| !line.is_empty())
//!     .map(|line| serde_json::from_str(line).expect("an event"))
//!     .collect();
//! let result = check("register", &events, &Options::default()).expect("a history of registers");
//! assert_eq!(result.outcome, Outcome::Fail);
//! println!("{}", result.findings[0].sentence);
//! ```
//!
//! `online` follows a history while it is recorded, and reports a violation with the event that completes it.
//!
//! A `spec::Spec` is the lower-level form of a model. It can describe the effects of its operations to the
//! specialized engines, which decide much longer histories; see `examples/own_specification.rs`. An engine is a type
//! that implements `linearizability::Search`.

// `spec` has the specifications, `engines` the searches, `guarantees` and `etcd` the checks, `explanations` the
// counterexamples, and `synthetic` generated histories. `verdict` defines the inputs and results of all checks, and
// `initial` starts them from a value. `incremental` checks a history without loading it, where that is possible.
// `etcd/requests/mod.rs` explains how the specifications of etcd use `spec/etcd_kv/`.
mod consistency;
mod engines;
mod etcd;
mod explanations;
mod guarantees;
#[doc(hidden)]
pub mod incremental;
#[doc(hidden)]
pub mod initial;
pub mod model;
#[doc(hidden)]
pub mod raft;
mod registry;
#[doc(hidden)]
pub mod spec;
mod support;
mod synthetic;
mod verdict;

pub use consistency::Consistency;
pub use registry::{Specification, check, check_as, specifications};
pub use verdict::{CheckError, HistoryVerdict, Options};

// The runner, the tests and the benchmarks use these.
#[doc(hidden)]
pub use self::{
    engines::entries::{Entries, entries},
    engines::{linearizability, online},
    etcd::{leases, locks, requests, revisions, watches},
    explanations::{explain, minimise},
    guarantees::{convergence, durability, transactions},
    support::budget,
    synthetic::{generate, sensitivity},
};
/// Runs the example in the README as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctest;
