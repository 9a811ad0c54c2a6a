//! Has the replicas compared between two faults, before a later snapshot can repair what a restart has damaged.

use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::FaultKind;

use super::Driver;
use crate::target::Target;
use crate::walk::{Load, Order, WalkLink};

/// The faults get at least this many times as much time as the comparisons.
const FAULT_TIME_FACTOR: u32 = 4;

/// The comparisons that a schedule owes, and those that it has had.
#[derive(Default)]
pub(super) struct Comparisons {
    /// The end of the last restart that no comparison has followed.
    restarted: Option<Duration>,
    spent: Duration,
}

impl Comparisons {
    pub(super) fn note_end_of(&mut self, kind: FaultKind, now: Duration) {
        if matches!(
            kind,
            FaultKind::Kill | FaultKind::Crash | FaultKind::Restart | FaultKind::Upgrade
        ) {
            self.restarted = Some(now);
        }
    }
}

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    /// Pauses the schedule and the load for a comparison, if a node has restarted and the store has served since.
    pub(super) async fn compare_after_restart(&mut self, link: &WalkLink<'_>) {
        let began = self.now();
        let has_time = self.comparisons.spent * FAULT_TIME_FACTOR <= began.saturating_sub(self.began);
        let has_recovered = |since| !link.store.is_starting() && link.store.has_acknowledged(since, &[]);
        let is_due = self.active.is_empty() && self.comparisons.restarted.is_some_and(has_recovered);
        if !link.rules.compares_after_restarts || !is_due || !has_time {
            return;
        }

        let quiet = Order::Load {
            load: Load::Quiet,
            cut_off: Vec::new(),
            failover: Duration::ZERO,
        };
        link.add_orders([quiet, Order::Compare, Order::End]);
        self.await_orders(link).await;

        let took = self.now().saturating_sub(began);
        self.comparisons.restarted = None;
        self.comparisons.spent += took;
        self.delay_schedule(took);
    }
}
