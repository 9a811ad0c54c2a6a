//! Hands out the seeds of a sweep.

use std::ops::RangeInclusive;

/// The seeds that no job has taken yet.
pub(super) struct SeedQueue {
    seeds: RangeInclusive<u64>,
    fail_fast: bool,
    /// Number of seeds that may still fail.
    failures_left: Option<u64>,
}

impl SeedQueue {
    pub(super) fn new(seeds: RangeInclusive<u64>, fail_fast: bool, stop_after: Option<u64>) -> Self {
        Self {
            seeds,
            fail_fast,
            failures_left: stop_after,
        }
    }

    /// Returns the next seed, if there is one.
    pub(super) fn take(&mut self) -> Option<u64> {
        self.seeds.next().filter(|_| self.failures_left != Some(0))
    }

    /// Records that a seed has failed. With `fail_fast`, the seeds before it are
    /// still run, so that the result does not depend on the timing of the jobs.
    pub(super) fn failed(&mut self, seed: u64) {
        if self.fail_fast && !self.seeds.is_empty() {
            self.seeds = *self.seeds.start()..=seed.min(*self.seeds.end());
        }
        self.failures_left = self.failures_left.map(|left| left.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_leaves_the_seeds_before_it() {
        let mut queue = SeedQueue::new(1..=9, true, None);
        assert_eq!([queue.take(), queue.take(), queue.take()], [Some(1), Some(2), Some(3)]);
        queue.failed(5);
        assert_eq!([queue.take(), queue.take(), queue.take()], [Some(4), Some(5), None]);
    }

    #[test]
    fn enough_failures_end_it_and_so_does_the_last_number() {
        let mut queue = SeedQueue::new(1..=9, false, Some(2));
        queue.failed(1);
        assert_eq!(queue.take(), Some(1));
        queue.failed(2);
        assert_eq!(queue.take(), None);
        let mut queue = SeedQueue::new(u64::MAX..=u64::MAX, false, None);
        assert_eq!([queue.take(), queue.take()], [Some(u64::MAX), None]);
    }
}
