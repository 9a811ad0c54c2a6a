//! Measures whether the machine has room for another cluster. Clusters mostly wait, so several fit on one core.
#![expect(clippy::disallowed_methods, reason = "the machine's load is measured in real time")]

use std::time::{Duration, Instant};

use super::cpu_usage::CpuUsage;

/// Time over which the load is measured. A test that has just started shows in the next measurement.
const WINDOW: Duration = Duration::from_secs(2);

/// Share of the CPU time that must be idle. Nodes need a reserve for their restarts and elections.
const IDLE_MIN: f64 = 0.3;

/// Memory that must be available, in KiB.
const MEMORY_MIN_KIB: u64 = 2 << 20;

/// Largest number of concurrent tests for each core.
const JOBS_PER_CORE: usize = 4;

/// The number of tests that may run at a time. It grows while the machine is idle, and shrinks while it is busy.
pub struct JobLimit {
    jobs: usize,
    measured: Instant,
    usage: Option<CpuUsage>,
}

impl Default for JobLimit {
    fn default() -> Self {
        Self {
            jobs: 1,
            measured: Instant::now(),
            usage: CpuUsage::now(),
        }
    }
}

impl JobLimit {
    /// Returns the current limit, given the number of tests in progress. It stays 1 if `/proc` cannot be read.
    pub fn current(&mut self, running: usize) -> usize {
        if self.measured.elapsed() >= WINDOW {
            let now = CpuUsage::now();
            if let Some((before, now)) = self.usage.as_ref().zip(now.as_ref()) {
                let idle = now.idle_share_since(before, self.measured.elapsed());
                let idle = if available_memory_kib() < Some(MEMORY_MIN_KIB) {
                    0.0
                } else {
                    idle
                };
                self.jobs =
                    adjusted_job_limit(self.jobs, running, idle).min(JOBS_PER_CORE * crate::support::threads::cores());
            }
            self.usage = now;
            self.measured = Instant::now();
        }
        self.jobs
    }
}

fn adjusted_job_limit(jobs: usize, running: usize, idle: f64) -> usize {
    match idle {
        IDLE_MIN.. => jobs.max(running + 1),
        // Tests in progress go on. The next one that ends is not replaced.
        _ if idle < IDLE_MIN / 2.0 => jobs.min(running.saturating_sub(1)).max(1),
        _ => jobs.min(running).max(1),
    }
}

fn available_memory_kib() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_limit_tracks_idle_cpu_in_steps_of_one() {
        assert_eq!(adjusted_job_limit(3, 3, 0.9), 4);
        assert_eq!(adjusted_job_limit(4, 4, 0.2), 4);
        assert_eq!(adjusted_job_limit(4, 4, 0.0), 3);
        assert_eq!(adjusted_job_limit(3, 4, 0.0), 3);
        assert_eq!(adjusted_job_limit(1, 1, 0.0), 1);
    }
}
