//! Finds the time at which a failure became inevitable.
//!
//! A simulated run is repeated up to an instant, and continues from there with fresh randomness.
//! Before the cause of a failure it then seldom fails, after the cause always. So the share of
//! runs that still fail, plotted over that instant, has a step at the cause. Clients send the same
//! requests and the same faults occur: only delays, losses and the order of tasks are drawn anew.

use std::iter::from_fn;
use std::sync::Mutex;
use std::time::Duration;

use tribunal_harness::support::threads::{lock, on_threads};

/// Number of equal parts into which the run is divided first.
const PARTS: u32 = 8;

/// Largest number of times that the interval with the step is halved.
const HALVINGS_MAX: usize = 12;

/// Precision at which the search ends: an election takes longer.
const RESOLUTION: Duration = Duration::from_millis(5);

/// The share of runs that still fail if chance is drawn anew from an instant on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureRate {
    /// The instant.
    pub at: Duration,
    /// Number of runs that failed.
    pub failed: u32,
    /// Number of runs.
    pub runs: u32,
}

/// Measures the curve from the start to `end`, with `seeds` runs at each instant. `fails` does one run, is called by
/// several threads at a time, and returns none when the time is over; the curve then ends early.
pub fn curve(
    end: Duration,
    seeds: u32,
    jobs: usize,
    fails: impl Fn(Duration, u64) -> Option<bool> + Sync,
) -> Vec<FailureRate> {
    let measure = |at| measure_failure_rate(at, seeds, jobs, &fails);
    let mut points: Vec<FailureRate> = Vec::new();
    for part in 0..=PARTS {
        match measure(end * part / PARTS) {
            Some(point) => points.push(point),
            None => return points,
        }
    }
    for _ in 0..HALVINGS_MAX {
        let Some(step) = step(&points) else { break };
        let before = points[step].at;
        let after = points[step + 1].at;
        if after - before <= RESOLUTION {
            break;
        }
        match measure(before + (after - before) / 2) {
            Some(point) => points.insert(step + 1, point),
            None => break,
        }
    }
    points
}

/// Returns the index of the last point before the step, which best divides the curve into a lower and a higher part. A
/// single point that is high by chance makes no step. None if the curve never rises.
pub fn step(points: &[FailureRate]) -> Option<usize> {
    let failed = |points: &[FailureRate]| points.iter().map(|point| f64::from(point.failed)).sum::<f64>();
    let splits = (1..points.len()).filter_map(|index| {
        let (before, after) = points.split_at(index);
        let few = before.len() as f64;
        let many = after.len() as f64;
        let rise = failed(after) / many - failed(before) / few;
        // The decrease in the sum of the squared distances to the mean.
        (rise > 0.0).then(|| (index - 1, rise * rise * few * many / (few + many)))
    });
    let best = splits.reduce(|best, next| if next.1 > best.1 { next } else { best });
    best.map(|(index, _)| index)
}

fn measure_failure_rate(
    at: Duration,
    seeds: u32,
    jobs: usize,
    fails: &(impl Fn(Duration, u64) -> Option<bool> + Sync),
) -> Option<FailureRate> {
    // The same seeds at each instant, so that only the instant differs.
    let left = Mutex::new(1..=u64::from(seeds));
    let next = || lock(&left).next();
    let work = || -> Option<u32> { from_fn(next).map(|seed| fails(at, seed).map(u32::from)).sum() };
    let failed = on_threads(jobs, work).into_iter().sum::<Option<u32>>()?;
    Some(FailureRate {
        at,
        failed,
        runs: seeds,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_jump_in_failure_rate_at_the_cause() {
        let cause = Duration::from_millis(7_321);
        let points = curve(Duration::from_secs(60), 8, 2, |at, seed| Some(at >= cause || seed == 3));
        let step = step(&points).expect("a step");
        let [before, after] = [points[step], points[step + 1]];
        assert!(
            before.at < cause && cause <= after.at && after.at - before.at <= RESOLUTION * 2,
            "{points:?}"
        );
        assert_eq!((before.failed, after.failed), (1, 8));
        assert!(points.is_sorted_by_key(|point| point.at));
    }

    #[test]
    fn random_noise_is_no_jump_in_failure_rate() {
        let failed = [4, 5, 5, 7, 7, 3, 2, 3, 1, 2, 4, 4, 8, 8];
        let points: Vec<FailureRate> = (0..)
            .zip(failed)
            .map(|(second, failed)| FailureRate {
                at: Duration::from_secs(second),
                failed,
                runs: 8,
            })
            .collect();
        assert_eq!(step(&points), Some(11), "not 2, where it rises by two for a while");
    }

    #[test]
    fn handles_constant_failure_rate_and_exhausted_budget() {
        let points = curve(Duration::from_secs(8), 4, 1, |_, _| Some(true));
        assert_eq!((points.len(), step(&points)), (9, None));
        assert_eq!(
            curve(Duration::from_secs(8), 4, 1, |at, _| at.is_zero().then_some(false)).len(),
            1
        );
    }
}
