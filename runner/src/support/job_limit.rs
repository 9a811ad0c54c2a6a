//! Measures whether the machine has room for another cluster. Clusters mostly wait, so several fit on one core.
#![expect(clippy::disallowed_methods, reason = "the machine's load is measured in real time")]

use std::time::{Duration, Instant};

/// Time over which the load is measured. A test that has just started shows in the next measurement.
const WINDOW: Duration = Duration::from_secs(2);

/// Share of the CPU time that must be idle. Nodes need a reserve for their restarts and elections.
const IDLE_MIN: f64 = 0.3;

/// Memory that must be available, in KiB.
const MEMORY_MIN_KIB: u64 = 2 << 20;

/// Largest number of concurrent tests for each core.
const JOBS_PER_CORE: usize = 4;

/// The number of tests that may run at a time. It grows while the machine is idle, and shrinks while it is busy.
pub(crate) struct JobLimit {
    jobs: usize,
    measured: Instant,
    ticks: Option<CpuTicks>,
}

#[derive(Clone, Copy)]
struct CpuTicks {
    /// Includes the time of processes with a low priority, which yield to a cluster.
    idle: u64,
    all: u64,
}

impl JobLimit {
    pub fn new() -> Self {
        Self {
            jobs: 1,
            measured: Instant::now(),
            ticks: cpu_ticks(),
        }
    }

    /// Returns the current limit, given the number of tests in progress. It stays 1 if `/proc` cannot be read.
    pub fn current(&mut self, running: usize) -> usize {
        if self.measured.elapsed() >= WINDOW {
            let now = cpu_ticks();
            if let Some((before, now)) = self.ticks.zip(now) {
                let idle =
                    now.idle.saturating_sub(before.idle) as f64 / now.all.saturating_sub(before.all).max(1) as f64;
                let idle = if available_kib() < Some(MEMORY_MIN_KIB) {
                    0.0
                } else {
                    idle
                };
                self.jobs = adjusted(self.jobs, running, idle).min(JOBS_PER_CORE * crate::support::threads::cores());
            }
            (self.ticks, self.measured) = (now, Instant::now());
        }
        self.jobs
    }
}

fn adjusted(jobs: usize, running: usize, idle: f64) -> usize {
    match idle {
        IDLE_MIN.. => jobs.max(running + 1),
        // Tests in progress go on. The next one that ends is not replaced.
        _ if idle < IDLE_MIN / 2.0 => jobs.min(running.saturating_sub(1)).max(1),
        _ => jobs.min(running).max(1),
    }
}

fn cpu_ticks() -> Option<CpuTicks> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let fields = text.lines().next()?.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [_, nice, _, idle, waiting, ..] = ticks[..] else {
        return None;
    };
    Some(CpuTicks {
        idle: nice + idle + waiting,
        all: ticks.iter().sum(),
    })
}

fn available_kib() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_idle_time_one_test_at_a_time() {
        assert_eq!(adjusted(3, 3, 0.9), 4);
        assert_eq!(adjusted(4, 4, 0.2), 4);
        assert_eq!(adjusted(4, 4, 0.0), 3);
        assert_eq!(adjusted(3, 4, 0.0), 3);
        assert_eq!(adjusted(1, 1, 0.0), 1);
    }
}
