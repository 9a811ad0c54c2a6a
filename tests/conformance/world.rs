//! The interface that a world must implement to be tested.

use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::{Evidence, MemberId};

use crate::conformance::other::Script;

/// Time limit of every wait, far more than anything here takes on a busy machine; in simulation it costs nothing.
pub(crate) const BOUND: Duration = Duration::from_secs(30);

/// The member under test, which has a disk, a clock and links.
pub(crate) const HERE: MemberId = MemberId(1);

/// The member that answers it; see [`crate::conformance::other`].
pub(crate) const THERE: MemberId = MemberId(2);

/// A known member whose process does not run.
pub(crate) const DOWN: MemberId = MemberId(3);

/// An unknown member.
pub(crate) const UNKNOWN: MemberId = MemberId(99);

/// A world with two running members.
pub(crate) trait World: Sized {
    /// The environment of a member.
    type Env: Env;

    /// Creates a world, and runs `act` in it.
    fn run(act: impl AsyncFnOnce(&Self));

    /// Returns the environment of the member under test in its current incarnation.
    fn here(&self) -> Self::Env;

    /// Kills the member under test, as harshly as this world can, and starts its next incarnation.
    fn restart_here(&self);

    /// Kills the other member.
    fn kill_there(&self);

    /// Starts the other member again after it was killed.
    async fn start_there(&self, serves_streams: bool);

    /// Returns the state that the other member's program shares with the test.
    fn script(&self) -> &Script;

    /// Returns the evidence that the member under test had settled in its
    /// last incarnation, in order. May be called once after each restart.
    fn settled(&self) -> Vec<Evidence>;
}
