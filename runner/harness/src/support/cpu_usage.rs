//! The CPU time that is left for this process: on the cores that it may use, at its priority, and within its cgroup's limit.

use std::fs::read_to_string;
use std::path::Path;
use std::time::Duration;

/// The counters of one moment.
pub(super) struct CpuUsage {
    idle_ticks: u64,
    all_ticks: u64,
    quotas: Vec<CgroupQuota>,
}

/// A cgroup that limits this process.
struct CgroupQuota {
    cores: f64,
    used: Duration,
}

impl CpuUsage {
    /// Returns `None` if `/proc` cannot be read.
    pub(crate) fn now() -> Option<Self> {
        Self::read(Path::new("/"))
    }

    fn read(root: &Path) -> Option<Self> {
        let text = |path: &str| read_to_string(root.join(path)).ok();
        let status = text("proc/self/status")?;
        let allowed = status
            .lines()
            .find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;

        // The name of the program comes before the other fields, and may contain spaces.
        let niceness: i32 = text("proc/self/stat")?
            .rsplit_once(')')?
            .1
            .split_whitespace()
            .nth(16)?
            .parse()
            .ok()?;

        let mut usage = Self {
            idle_ticks: 0,
            all_ticks: 0,
            quotas: read_cgroup_quotas(
                &root.join("sys/fs/cgroup"),
                &text("proc/self/cgroup").unwrap_or_default(),
            ),
        };
        for line in text("proc/stat")?.lines() {
            let mut fields = line.split_whitespace();
            let core = fields.next().and_then(|name| name.strip_prefix("cpu")?.parse().ok());
            let ticks: Vec<u64> = fields.take(8).map_while(|field| field.parse().ok()).collect();
            if let (Some(core), &[_, nice, _, idle, waiting, ..]) = (core, &ticks[..])
                && is_core_in_list(core, allowed)
            {
                // Work with a low priority yields to our clusters, unless it is our own.
                usage.idle_ticks += idle + waiting + if niceness > 0 { 0 } else { nice };
                usage.all_ticks += ticks.iter().sum::<u64>();
            }
        }
        Some(usage)
    }

    /// Returns the share of the available CPU time that was not used in the `elapsed` time since `before`.
    pub(crate) fn idle_share_since(&self, before: &Self, elapsed: Duration) -> f64 {
        let idle = self.idle_ticks.saturating_sub(before.idle_ticks) as f64;
        let of_cores = idle / self.all_ticks.saturating_sub(before.all_ticks).max(1) as f64;
        let of_quotas = self
            .quotas
            .iter()
            .zip(&before.quotas)
            .map(|(now, before)| 1.0 - now.used.saturating_sub(before.used).div_duration_f64(elapsed) / now.cores);
        of_quotas.fold(of_cores, f64::min).max(0.0)
    }
}

/// Returns true if a list such as `0-3,8` includes the core.
fn is_core_in_list(core: u32, list: &str) -> bool {
    list.trim().split(',').any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&core))
    })
}

/// Returns the limits of this process's cgroup and of those above it. `membership` is the text of `/proc/self/cgroup`.
fn read_cgroup_quotas(mount: &Path, membership: &str) -> Vec<CgroupQuota> {
    let mut quotas = Vec::new();
    for line in membership.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let Some((controllers, path)) = fields.next().zip(fields.next()) else {
            continue;
        };
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            if controllers.is_empty() {
                quotas.extend(read_cgroup_v2_quota(&mount.join(group)));
            } else if controllers.split(',').any(|name| name == "cpu") {
                quotas.extend(read_cgroup_v1_quota(mount, group));
            }
        }
    }
    quotas
}

fn read_cgroup_v2_quota(group: &Path) -> Option<CgroupQuota> {
    let limit = read_to_string(group.join("cpu.max")).ok()?;
    let (quota, period) = limit.trim().split_once(' ')?;
    let statistics = read_to_string(group.join("cpu.stat")).ok()?;
    let used = statistics.lines().find_map(|line| line.strip_prefix("usage_usec "))?;
    Some(CgroupQuota {
        cores: quota.parse::<f64>().ok()? / period.parse::<f64>().ok()?,
        used: Duration::from_micros(used.parse().ok()?),
    })
}

fn read_cgroup_v1_quota(mount: &Path, group: &Path) -> Option<CgroupQuota> {
    let number = |controller: &str, file: &str| -> Option<u64> {
        read_to_string(mount.join(controller).join(group).join(file))
            .ok()?
            .trim()
            .parse()
            .ok()
    };
    Some(CgroupQuota {
        cores: number("cpu", "cpu.cfs_quota_us")? as f64 / number("cpu", "cpu.cfs_period_us")? as f64,
        used: Duration::from_nanos(number("cpuacct", "cpuacct.usage")?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the idle percentage of a second in which core 0 did only work with a low priority, and core 1 nothing.
    fn idle_percent(niceness: i32, cores: &str, limit: &str) -> u32 {
        let root = tempfile::tempdir().expect("a directory");
        let [before, after] = [0, 100].map(|ticks| {
            for (path, text) in [
                (
                    "proc/stat",
                    format!("cpu  9 9 9 9 9\ncpu0 0 {ticks} 0 0 0\ncpu1 0 0 0 {ticks} 0\n"),
                ),
                ("proc/self/stat", format!("7 (a) b) R{} {niceness} 1", " 0".repeat(15))),
                ("proc/self/status", format!("Cpus_allowed_list:\t{cores}\n")),
                ("proc/self/cgroup", "0::/pod/container\n".to_owned()),
                ("sys/fs/cgroup/pod/cpu.max", format!("{limit} 100000\n")),
                ("sys/fs/cgroup/pod/cpu.stat", format!("usage_usec {}\n", ticks * 10_000)),
            ] {
                let path = root.path().join(path);
                std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
                std::fs::write(path, text).expect("written");
            }
            CpuUsage::read(root.path()).expect("valid files")
        });
        (after.idle_share_since(&before, Duration::from_secs(1)) * 100.0).round() as u32
    }

    #[test]
    fn idle_time_respects_priority_affinity_and_quota() {
        assert_eq!(idle_percent(0, "0-1", "max"), 100);
        assert_eq!(idle_percent(10, "0-1", "max"), 50);
        assert_eq!(idle_percent(10, "0,4-7", "max"), 0);
        assert_eq!(idle_percent(0, "0-1", "125000"), 20);
    }
}
