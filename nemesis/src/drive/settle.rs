//! The wait for member changes, which a store completes at its own pace.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tribunal_env::Env;

use super::Driver;
use crate::target::{FaultError, OpenChange, Target};
use crate::wait::{Waited, Watch};

/// A member change that did not complete in time, although no other fault was active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StalledChange {
    /// Its state at the end of the wait.
    pub change: OpenChange,
    /// The wait, on the clock of the environment.
    pub waited: Range<Duration>,
}

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    /// Undoes every fault, and leaves no member change in progress.
    pub(super) async fn heal(&mut self) -> Result<(), FaultError> {
        let healed = self.nemesis.heal().await;
        self.await_member_changes(&self.watch()).await;
        self.nemesis.target.give_up_changes();
        healed
    }

    /// Waits on a cluster without other faults. A change that stalls ends all faults, since the members are then unknown,
    /// and so is the meaning of a majority.
    pub(super) async fn await_member_changes(&mut self, watch: &Watch<'_, E>) {
        if self.stalled_change.is_some() {
            return;
        }

        let began = self.now();
        let target = &self.nemesis.target;
        let look = async || target.open_change().map_or(Ok(()), Err);
        if let Waited::Missed(change) = watch.retry(target.settles_within(), look).await {
            let waited = began..self.now();
            self.stalled_change = Some(StalledChange { change, waited });
            self.stop.store(true, Ordering::SeqCst);
        }
    }
}
