//! Gets a walk past an outage, so that one bug does not hide the others.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::FaultKind;

use super::{POLL_INTERVAL, Walker};
use crate::target::Target;
use crate::wait::{Waited, Watch};
use crate::walk::Load;

impl<E: Env, T: Target> Walker<'_, '_, '_, E, T> {
    /// Connects all nodes, and restarts them if that is not enough. If they serve then, the walk goes on, and gets back
    /// the time that it has lost. It does so only once, and no longer waits for the cluster to keep those promises.
    pub(super) async fn resume_after_outage(&mut self) {
        let seen = self.link.result().clone();
        let may_resume = self.link.rules.outlasts_outages && !seen.has_diverged && self.change.is_none();
        let stalled = seen.outage.as_ref().map_or(self.now(), |(_, began)| *began);
        if !may_resume || !self.link.has_found_violation() || self.error.is_some() || stalled >= self.deadline {
            return;
        }

        self.driver.finish_active_steps().await;
        self.connect_all().await;

        // An outage without a cut has already had its time.
        let has_waited = seen.outage.is_some_and(|(cut_off, _)| cut_off.is_empty());
        let began = if has_waited { stalled } else { self.now() };
        let bound = (began + self.link.rules.recovery_bound).saturating_sub(self.now());
        let served = self.await_recovery(bound).await;
        let unrecovered = served.is_missed().then(|| began..self.now());

        let has_recovered = match unrecovered.is_some() || seen.has_stuck_follower {
            true => self.restart_all().await,
            false => served.is_met(),
        };
        if has_recovered {
            let lost = self.now().saturating_sub(stalled);
            self.driver.delay_schedule(lost);
            self.planned_end += lost;
            self.deadline += lost;
            self.failover_bound = None;
            self.leader = None;
            self.link.store.notice("the cluster serves again, so the walk goes on");

            let mut result = self.link.result();
            result.has_gone_on = true;
            result.unrecovered = unrecovered;
        }
    }

    /// Returns true if the nodes serve after their restart.
    async fn restart_all(&mut self) -> bool {
        let nodes = self.members.clone();
        let Some(kill) = self.allowed_fault(FaultKind::Kill, &nodes, &[]) else {
            return false;
        };
        let kill = self.start(kill, nodes).await;
        self.stop(kill).await;
        self.await_recovery(self.link.rules.recovery_bound).await.is_met()
    }

    /// Waits for a write. Unlike the other waits of a walk, this one does not end at a violation.
    async fn await_recovery(&self, bound: Duration) -> Waited {
        self.set_load(Load::Probes);
        let since = self.now();
        let stop = self.driver.stop;
        let store = self.link.store;
        let watch = Watch::new(self.driver.env, POLL_INTERVAL, move || stop.load(Ordering::Relaxed));
        watch.until(bound, || store.has_acknowledged(since, &[])).await
    }
}
