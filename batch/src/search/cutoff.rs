//! Interrupts the tests that would waste the budget of a search, or overrun it.
#![expect(clippy::disallowed_methods, reason = "the budget of a search is real time")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use tribunal_harness::execution::{Progress, Stage};
use tribunal_harness::support::threads::lock;

/// Time after the end of the budget at which a test is interrupted, unless that is more than a tenth of the budget.
const GRACE_MAX: Duration = Duration::from_secs(10);

/// A start counts as stuck after this multiple of the slowest one so far, and the margin.
const START_FACTOR: u32 = 3;
const START_MARGIN: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The limits that all tests of a search share.
pub(super) struct TimeLimits {
    /// The end of the faults, and that of the final reads.
    deadline: Option<Instant>,
    last_deadline: Option<Instant>,
    /// False if a start may include a build, which takes any time.
    limits_starts: bool,
    slowest_start: Mutex<Option<Duration>>,
    has_begun: AtomicBool,
    has_failed: AtomicBool,
}

impl TimeLimits {
    pub(crate) fn new(time_left: Duration, limits_starts: bool) -> Self {
        let after = |grace| Instant::now().checked_add(time_left.saturating_add(grace));
        Self {
            deadline: after(GRACE_MAX.min(time_left / 10)),
            last_deadline: after(time_left / 6),
            limits_starts,
            slowest_start: Mutex::default(),
            has_begun: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Notes that the search has failed. A late test can then no longer change its verdict.
    pub(crate) fn note_failure(&self) {
        self.has_failed.store(true, Ordering::SeqCst);
    }
}

/// Watches one test.
pub(super) struct TestWatchdog {
    limits: Arc<TimeLimits>,
    abort: Arc<AtomicBool>,
    /// The first test always runs to its end, so that even a tiny budget gives a result.
    is_first: bool,
    began: Instant,
    /// `None` in a crash test.
    stage: Mutex<Option<Stage>>,
    reason: OnceLock<&'static str>,
}

impl TestWatchdog {
    pub(crate) fn new(limits: &Arc<TimeLimits>, abort: &Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            limits: Arc::clone(limits),
            abort: Arc::clone(abort),
            is_first: !limits.has_begun.swap(true, Ordering::SeqCst),
            began: Instant::now(),
            stage: Mutex::default(),
            reason: OnceLock::new(),
        })
    }

    /// Returns a future that completes when the test must end.
    pub(crate) fn interruption(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        let cutoff = Arc::clone(self);
        Box::pin(async move {
            while !cutoff.abort.load(Ordering::SeqCst) {
                if let Some(reason) = cutoff.interruption_reason_at(Instant::now()) {
                    cutoff.reason.get_or_init(|| reason);
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Returns the reason if it has interrupted the test. That excludes the end of the whole search.
    pub(crate) fn interruption_reason(&self) -> Option<&'static str> {
        self.reason.get().copied()
    }

    fn interruption_reason_at(&self, now: Instant) -> Option<&'static str> {
        let slowest = lock(&self.limits.slowest_start).filter(|_| self.limits.limits_starts);
        let is_stuck = slowest.is_some_and(|slowest| now > self.began + slowest * START_FACTOR + START_MARGIN);
        let stage = *lock(&self.stage);
        let deadline = match stage {
            _ if self.is_first => None,
            _ if self.limits.has_failed.load(Ordering::SeqCst) => self.limits.deadline,
            None | Some(Stage::Start | Stage::Safety | Stage::Narrow) => self.limits.deadline,
            Some(Stage::FinalReads) => self.limits.last_deadline,
            // A store that hangs needs the whole liveness bound to fail.
            Some(Stage::Heal | Stage::Liveness | Stage::Check | Stage::Report) => None,
        };
        if is_stuck && stage == Some(Stage::Start) {
            return Some("its cluster needed far longer to start than the others");
        }
        let is_late = deadline.is_some_and(|deadline| now > deadline);
        is_late.then_some("it was still running at the end of the budget")
    }
}

impl Progress for TestWatchdog {
    fn stage(&self, stage: Stage) {
        *lock(&self.stage) = Some(stage);
        if stage == Stage::Safety {
            let mut slowest = lock(&self.limits.slowest_start);
            *slowest = (*slowest).max(Some(self.began.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupts_stuck_starts_and_tests_past_the_budget() {
        const HOUR: Duration = Duration::from_secs(3600);
        let limits = Arc::new(TimeLimits::new(2 * HOUR, true));
        let [first, second] = [(); 2].map(|()| TestWatchdog::new(&limits, &Arc::default()));
        let is_cut = |test: &TestWatchdog, stage, hours: u32| {
            test.stage(stage);
            test.interruption_reason_at(test.began + hours * HOUR).is_some()
        };

        assert!(!is_cut(&second, Stage::Start, 1), "no start is known yet");
        assert!(!is_cut(&first, Stage::Safety, 3));
        assert!(is_cut(&second, Stage::Start, 1));
        assert!(!is_cut(&second, Stage::Safety, 1));
        assert!(is_cut(&second, Stage::Safety, 3));
        assert!(!is_cut(&second, Stage::Liveness, 3));
        assert!(!is_cut(&second, Stage::FinalReads, 2) && is_cut(&second, Stage::FinalReads, 3));

        limits.note_failure();
        assert!(!is_cut(&second, Stage::Liveness, 1));
        assert!(is_cut(&second, Stage::Liveness, 3));
    }
}
