//! One test suite for every world: the guarantees of `tribunal-env`
//! hold on real disks, links and clocks, and in simulation.
//!
//! Features of a single world (a cut link, a lying sync) are not tested here, nor how long
//! anything takes. Each wait is for an event, with a time limit that only a broken machine
//! reaches. Both runtimes also pass openraft's own suite, in the crates that define them.

#![expect(
    clippy::disallowed_methods,
    reason = "one of the worlds is the real one, with real sockets and real time"
)]

mod clock;
mod disk;
mod other;
mod real;
mod simulated;
mod transport;
mod world;

/// Generates a test of each case for each of these worlds, such as `disk::simulated::a_case`.
macro_rules! in_every_world {
    ($($world:ident: $type:ty),+ => $cases:tt) => {
        $(mod $world { $crate::conformance::in_every_world! { @tests $type, $cases } })+
    };
    (@tests $type:ty, [$($case:ident),+ $(,)?]) => {
        $(#[test] fn $case() { super::$case::<$type>(); })+
    };
}
use in_every_world;
