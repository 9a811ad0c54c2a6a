//! Tells the user what a slow start is waiting for.

use std::time::Duration;

use tribunal_world_process::{Harness, StartStep};

use crate::support::waiting::with_timeout;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shortest time between two notices, and before the first. Most starts are over by then.
const INTERVAL_MIN: Duration = Duration::from_secs(5);

/// Time after which an unchanged notice is repeated.
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Awaits the start of a cluster, and passes the steps that take long to `notice`.
pub async fn with_notices<T>(start: impl Future<Output = T>, notice: impl Fn(&str)) -> T {
    let harness = Harness::current();
    let mut start = std::pin::pin!(harness.scope(start));
    let mut notices = StartNotices::default();
    loop {
        if let Some(output) = with_timeout(POLL_INTERVAL, start.as_mut()).await {
            return output;
        }
        if let Some(step) = harness.start_step().filter(|step| notices.is_due(step, POLL_INTERVAL)) {
            notice(&format!("waiting for {}", step.description));
        }
    }
}

#[derive(Default)]
struct StartNotices {
    last: String,
    since_last: Duration,
    has_shown_failure: bool,
}

impl StartNotices {
    /// Returns true if the current step is shown, after `time` has passed since the last call.
    fn is_due(&mut self, step: &StartStep, time: Duration) -> bool {
        self.since_last += time;
        let interval = if step.description == self.last {
            INTERVAL_MAX
        } else {
            INTERVAL_MIN
        };
        let is_due = self.since_last >= interval || step.has_failed && !self.has_shown_failure;
        if is_due {
            self.last = step.description.clone();
            self.since_last = Duration::ZERO;
            self.has_shown_failure |= step.has_failed;
        }
        is_due
    }
}
