//! A deterministic simulator for openraft stores: one thread, one seed.
//!
//! A [`Simulation`] runs the code of a whole cluster on one thread in virtual time. Everything that could differ
//! between two runs is drawn from the seed: the order of tasks, delays, losses, the effects of a crash. So every
//! failure can be reproduced with its seed, in a fraction of the time that it took.
//!
//! Code runs on the traits of `tribunal-env`: it is generic over `Env`, takes tasks, timers and channels from
//! [`SimRuntime`] and everything else from its [`SimEnv`], and uses no threads, no system clock and no other
//! randomness. A node is a program that the harness boots, crashes and restarts through the [`World`]:
//!
//! ```
//! use std::time::Duration;
//! use tribunal_env::AsyncRuntime;
//! use tribunal_history::NodeId;
//! use tribunal_simulation::{Crash, Settings, SimRuntime, Simulation};
//!
//! let mut simulation = Simulation::new(Settings { seed: 7, ..Settings::default() });
//! let world = simulation.world();
//! world.boot(NodeId(1), |env| async move {
//!     SimRuntime::sleep(Duration::from_secs(3600)).await;
//!     assert_eq!(env.incarnation(), 1, "only the second incarnation gets so far");
//! });
//! simulation.run_for(Duration::from_secs(60)).expect("time passes");
//! world.crash(NodeId(1), Crash::MACHINE);
//! world.restart(NodeId(1));
//! let ended = world.ended(NodeId(1));
//! simulation.run_until(Duration::from_secs(7200), ended).expect("an hour passes in no time");
//! assert_eq!(world.findings().1, 0);
//! ```
//!
//! A panic of a task is a [`Finding`], not the end of the run.
//!
//! # Simulating a store
//!
//! 1. Configure openraft with `AsyncRuntime = SimRuntime`, or be generic over `Env` and take its `Runtime`.
//! 2. Read and write through the `Disk` of the [`SimEnv`], reach other nodes through its `Transport`, and answer them
//!    from [`SimEnv::serve`]. Members are found by their ids, see [`World::add_member`].
//! 3. [`World::boot`] each node with a function from its `SimEnv` to the future that is its process.
//! 4. Let clients ([`World::client`]) call the nodes, and inject faults: [`World::crash`], [`World::cut`],
//!    [`World::pause`], [`World::set_disk`], [`World::set_drift`] and others.
//! 5. Wait for a condition with [`Simulation::run_until`], and compare [`Simulation::digest`]s to check that two runs
//!    are the same.
//!
//! `examples/toy/main.rs` does all of this in under a hundred lines.
//!
//! # Avoiding nondeterminism
//!
//! Code in a simulation must take all randomness from its streams. Do not use these, but what is given in parentheses:
//! tokio's `spawn`, `time`, `net`, `fs`, `select!` and `sync::watch` (the runtime's own), `futures::select!`
//! (`select_biased!`), iteration over `HashMap` (`BTreeMap`), `Instant::now` and `SystemTime::now` (the clock),
//! threads, `spawn_blocking` and rayon (tasks), and any `Drop` that writes or sends (a crash runs none; here it is a
//! finding). Locks are fine. Waking a task from another thread panics that thread. Do not run a simulation inside a
//! tokio runtime, since tokio's channels would obey its cooperative budget.
//!
//! # Approximations
//!
//! Computing takes no time: between two awaits the clock stands still. Reads and writes of a disk take no time either,
//! unless [`DiskSettings`] says so. Each call has its own connection. Directories are durable as soon as they are
//! created.
#![doc(hidden)]

mod buggify;
mod clock;
mod crash;
mod disk;
mod env;
mod evidence;
mod executor;
mod host;
mod network;
mod random;
mod runtime;
mod simulation;
mod world;

pub use buggify::Buggify;
pub use clock::SimClock;
pub use crash::Crash;
pub use disk::{DiskCounters, DiskImage, DiskSettings, DurableView, SimDisk, SimFile, UnsyncedWeights};
pub use env::SimEnv;
pub use evidence::Recorded;
pub use executor::{Finding, FindingKind, Limits, StopReason, trace};
pub use host::Host;
pub use network::{CallDecision, Cut, LinkCounters, LinkSettings, SimStream};
pub use random::Delay;
pub use runtime::{JoinError, JoinHandle, SimRuntime, Timeout, yield_now};
pub use simulation::{Settings, Simulation};
pub use world::World;

/// Runs the example in the README as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
