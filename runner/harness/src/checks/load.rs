//! Measures the load of the machine during a run, and decides whether it can explain a node that was too slow.
//!
//! The machine's CPU pressure alone explains nothing: a deadlocked store is as broken on a busy machine as on an idle
//! one. What counts is whether the nodes themselves wanted to run and could not. Linux reports that for each thread.
//! The time that a thread has lost to the store's own threads is not the machine's doing, and is subtracted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_world_process::cluster::ThreadTimes;

use crate::support::nanos;
use crate::support::threads::lock;

/// Interval between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Share of the time that a node must wait for a CPU to count as starved. A node that only responds to requests stays
/// below it however busy the machine is, because most of a request's time passes in other processes.
const STARVED_SHARE: f64 = 0.5;

/// CPU pressure from which the machine counts as overloaded.
const OVERLOADED_SHARE: f64 = 0.8;

/// Shortest stall of Tribunal that is recorded.
const STALL_MIN: Duration = Duration::from_millis(100);

/// Share of the time from which a thread that runs, or wants to, counts as spinning.
const SPINNING_SHARE: f64 = 0.9;

/// The times of each thread, by node and thread id.
pub(crate) type NodeThreads = BTreeMap<(NodeId, u32), ThreadTimes>;

/// The load of the machine over the time of a run. It is empty for a simulation.
#[derive(Debug, Default)]
pub struct MachineLoad(Mutex<LoadRecord>);

#[derive(Debug, Default)]
struct LoadRecord {
    samples: Vec<LoadSample>,
    /// The periods in which Tribunal itself could not run; `None` if they were not measured.
    stalls_ns: Option<Vec<Range<u64>>>,
    last: Option<CpuWaitCounters>,
}

/// The kernel's counters at one time.
#[derive(Debug)]
struct CpuWaitCounters {
    time_ns: u64,
    pressure: Option<Duration>,
    threads: NodeThreads,
}

#[derive(Clone, Debug)]
struct LoadSample {
    span_ns: Range<u64>,
    /// The share of the time in which some task of the machine waited for a CPU.
    pressure: Option<f64>,
    /// The nodes on this machine.
    nodes: BTreeMap<NodeId, NodeLoad>,
}

/// Shares of the time, each for the thread of a node that has the highest.
#[derive(Clone, Copy, Debug, Default)]
struct NodeLoad {
    /// It ran, or waited for a CPU.
    runnable: f64,
    /// It waited, and the threads of its own node do not explain that.
    waited_for_others: f64,
    /// It waited, and no thread of the store explains that.
    waited_for_machine: f64,
    /// It waited for threads of the store.
    waited_for_store: f64,
}

/// Returns the load of each node between two samples. `share` divides the growth of a counter by their distance.
fn node_loads(
    now: &NodeThreads,
    before: &NodeThreads,
    share: impl Fn(Duration, Duration) -> f64,
) -> BTreeMap<NodeId, NodeLoad> {
    let threads = Vec::from_iter(now.iter().map(|(thread, times)| {
        let earlier = before.get(thread).copied().unwrap_or_default();
        (
            thread.0,
            times,
            share(times.ran, earlier.ran),
            share(times.waited, earlier.waited),
        )
    }));
    let ran_in_all: f64 = threads.iter().map(|(_, _, ran, _)| ran).sum();

    let mut nodes = BTreeMap::<_, NodeLoad>::new();
    for of_node in threads.chunk_by(|one, next| one.0 == next.0) {
        let ran_in_node: f64 = of_node.iter().map(|(_, _, ran, _)| ran).sum();
        let usual_niceness = of_node.iter().map(|(_, times, ..)| times.niceness).min();
        for &(node, times, ran, waited) in of_node {
            let load = nodes.entry(node).or_default();
            load.runnable = load.runnable.max(ran + waited);

            let lost_to = |ran_together: f64| waited.min((ran_together - ran) / times.cpus.max(1) as f64);
            load.waited_for_store = load.waited_for_store.max(lost_to(ran_in_all));
            // A thread that has lowered its priority has chosen to wait.
            if Some(times.niceness) == usual_niceness {
                load.waited_for_others = load.waited_for_others.max(waited - lost_to(ran_in_node));
                load.waited_for_machine = load.waited_for_machine.max(waited - lost_to(ran_in_all));
            }
        }
    }
    nodes
}

impl MachineLoad {
    /// Reads the machine's CPU pressure, and adds a sample for the time since the last call.
    pub fn sample(&self, time_ns: u64, threads: NodeThreads) {
        self.add_sample(time_ns, total_pressure(), threads);
    }

    pub(crate) fn add_sample(&self, time_ns: u64, pressure: Option<Duration>, threads: NodeThreads) {
        let record = &mut *lock(&self.0);
        if let Some(last) = record.last.take().filter(|last| last.time_ns < time_ns) {
            let length = Duration::from_nanos(time_ns - last.time_ns);
            let share = |now: Duration, before| now.saturating_sub(before).div_duration_f64(length).min(1.0);
            record.samples.push(LoadSample {
                span_ns: last.time_ns..time_ns,
                pressure: pressure.zip(last.pressure).map(|(now, before)| share(now, before)),
                nodes: node_loads(&threads, &last.threads, share),
            });
        }
        record.last = Some(CpuWaitCounters {
            time_ns,
            pressure,
            threads,
        });
    }

    /// Records that Tribunal itself could not run for `stall`, which may be zero, until `time_ns`.
    pub(crate) fn add_stall(&self, time_ns: u64, stall: Duration) {
        let span_ns = (stall >= STALL_MIN).then(|| time_ns.saturating_sub(nanos(stall))..time_ns);
        lock(&self.0).stalls_ns.get_or_insert_default().extend(span_ns);
    }

    /// Returns the load as these nodes have felt it. The starvation of a node that did not have to act explains nothing.
    pub(crate) fn of_nodes(&self, nodes: &[NodeId]) -> Self {
        let record = lock(&self.0);
        let mut samples = record.samples.clone();
        for sample in &mut samples {
            sample.nodes.retain(|node, _| nodes.contains(node));
        }
        Self(Mutex::new(LoadRecord {
            samples,
            stalls_ns: record.stalls_ns.clone(),
            last: None,
        }))
    }

    /// Returns the longest stall of Tribunal within a period, if stalls were measured.
    pub(crate) fn longest_stall(&self, span_ns: &Range<u64>) -> Option<Duration> {
        let record = lock(&self.0);
        let within = |stall: &Range<u64>| {
            stall
                .end
                .min(span_ns.end)
                .saturating_sub(stall.start.max(span_ns.start))
        };
        let longest = record.stalls_ns.as_ref()?.iter().map(within).max();
        Some(Duration::from_nanos(longest.unwrap_or(0)))
    }

    /// Returns the mean of a share over the part of a period in which it is known.
    fn mean(&self, span_ns: &Range<u64>, share: impl Fn(&LoadSample) -> Option<f64>) -> Option<f64> {
        let mut sum = 0.0;
        let mut total = 0.0;
        for sample in &lock(&self.0).samples {
            let from = sample.span_ns.start.max(span_ns.start);
            let to = sample.span_ns.end.min(span_ns.end);
            if let Some(share) = share(sample).filter(|_| from < to) {
                sum += share * (to - from) as f64;
                total += (to - from) as f64;
            }
        }
        (total > 0.0).then(|| sum / total)
    }

    /// Returns the share of the whole run in which some task waited for a CPU, if the kernel reports it.
    pub(crate) fn cpu_pressure(&self) -> Option<f64> {
        self.mean(&(0..u64::MAX), |sample| sample.pressure)
    }

    /// Describes the overload of the machine over the whole run, if it was overloaded.
    pub(crate) fn describe_overload(&self) -> Option<String> {
        let foreign_pressure = |sample: &LoadSample| {
            let own = sample
                .nodes
                .values()
                .map(|load| load.waited_for_store)
                .fold(0.0, f64::max);
            Some(sample.pressure? - own)
        };
        self.mean(&(0..u64::MAX), foreign_pressure).and_then(describe_pressure)
    }

    /// Returns the node that other programs kept longest from a CPU in a period, with its share of that time.
    pub(crate) fn most_cpu_starved_node(&self, span_ns: &Range<u64>) -> Option<(NodeId, f64)> {
        self.highest(span_ns, |load| load.waited_for_machine)
    }

    /// Describes a node that wanted a CPU for a whole period, if there was one.
    pub(crate) fn describe_spinning(&self, span_ns: &Range<u64>) -> Option<String> {
        let (node, share) = self.highest(span_ns, |load| load.runnable.min(1.0))?;
        (share >= SPINNING_SHARE).then(|| {
            format!(
                "{node} was spinning: it was busy {} of that time",
                format_percent(share)
            )
        })
    }

    fn highest(&self, span_ns: &Range<u64>, share: fn(&NodeLoad) -> f64) -> Option<(NodeId, f64)> {
        let mut nodes: Vec<NodeId> = lock(&self.0)
            .samples
            .iter()
            .flat_map(|one| one.nodes.keys())
            .copied()
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        let share_of = |node| Some((node, self.mean(span_ns, |sample| sample.nodes.get(&node).map(share))?));
        nodes
            .into_iter()
            .filter_map(share_of)
            .max_by(|one, other| one.1.total_cmp(&other.1))
    }

    /// Describes the overload that can explain why the cluster made no progress in a period, if there was any. Any
    /// starved node counts, because the others may depend on it.
    pub fn describe_cpu_starvation(&self, span_ns: &Range<u64>) -> Option<String> {
        match self.most_cpu_starved_node(span_ns) {
            Some((node, share)) if share >= STARVED_SHARE => {
                let share = format_percent(share);
                Some(format!(
                    "the machine was overloaded ({node} waited for a CPU {share} of that time)"
                ))
            }
            // One node may spin and starve the others, or the machine may be too small for all of them.
            Some(_) => {
                let (node, share) = self.highest(span_ns, |load| load.waited_for_others)?;
                let percent = format_percent(share);
                let is_starved = share >= STARVED_SHARE;
                is_starved
                    .then(|| format!("the nodes competed for the CPUs, and {node} got none for {percent} of that time"))
            }
            // The nodes cannot be observed, but they or their clients may run on this machine.
            None => self.mean(span_ns, |sample| sample.pressure).and_then(describe_pressure),
        }
    }
}

fn describe_pressure(share: f64) -> Option<String> {
    (share >= OVERLOADED_SHARE).then(|| format!("the machine was overloaded (CPU pressure {})", format_percent(share)))
}

pub(crate) fn format_percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

/// Returns the total time in which some task waited for a CPU; see the kernel's `accounting/psi.rst`.
fn total_pressure() -> Option<Duration> {
    // Kernels without CONFIG_PSI lack the file.
    let text = std::fs::read_to_string("/proc/pressure/cpu").ok()?;
    let (_, total) = text
        .lines()
        .find(|line| line.starts_with("some "))?
        .rsplit_once("total=")?;
    total.trim().parse().ok().map(Duration::from_micros)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const SECOND: u64 = 1_000_000_000;

    fn thread(time: Duration, ran: f64, waited: f64) -> ThreadTimes {
        let mut times = ThreadTimes::default();
        times.ran = time.mul_f64(ran);
        times.waited = time.mul_f64(waited);
        times.cpus = 1;
        times
    }

    /// Returns 20 seconds in which a thread of each of these nodes spins, all on one CPU.
    fn spinning(nodes: [u16; 3]) -> MachineLoad {
        let load = MachineLoad::default();
        for second in 0..=20 {
            let time = Duration::from_secs(second);
            let threads = (0..)
                .zip(nodes)
                .map(|(id, node)| ((NodeId(node), id), thread(time, 0.33, 0.67)));
            load.add_sample(second * SECOND, Some(time), threads.collect());
        }
        load
    }

    #[test]
    fn own_threads_of_the_store_are_no_overload() {
        let span = 5 * SECOND..15 * SECOND;
        let alone = spinning([1, 1, 1]);
        assert_eq!(
            [alone.describe_cpu_starvation(&span), alone.describe_overload()],
            [None, None]
        );
        assert!(
            alone
                .describe_spinning(&span)
                .is_some_and(|text| text.starts_with("n1 was spinning"))
        );

        let together = spinning([1, 2, 3]).describe_cpu_starvation(&span);
        assert!(together.is_some_and(|text| text.starts_with("the nodes competed")));
        assert_eq!(busy_machine(Some(0.3)).describe_spinning(&span), None);
    }

    /// Returns 20 seconds under full pressure, in which two threads of n2 each wait for this share of the time.
    pub(crate) fn busy_machine(node_share: Option<f64>) -> MachineLoad {
        let load = MachineLoad::default();
        for second in 0..=20 {
            let time = Duration::from_secs(second);
            let threads = node_share
                .into_iter()
                .flat_map(|share| [7, 8].map(|id| ((NodeId(2), id), thread(time, 0.0, share))));
            load.add_sample(second * SECOND, Some(time), threads.collect());
        }
        load
    }

    #[test]
    fn only_the_starvation_of_a_node_that_had_to_act_counts() {
        let load = MachineLoad::default();
        for second in 0..=20 {
            let time = Duration::from_secs(second);
            let threads = [(1, 0.9), (2, 0.1)].map(|(node, waited)| ((NodeId(node), 7), thread(time, 0.0, waited)));
            load.add_sample(second * SECOND, Some(time), threads.into());
        }
        let is_starved = |node| {
            let load = load.of_nodes(&[NodeId(node)]);
            load.describe_cpu_starvation(&(5 * SECOND..15 * SECOND)).is_some()
        };
        assert_eq!([1, 2].map(is_starved), [true, false]);
    }

    #[test]
    fn cpu_pressure_excuses_only_starved_or_unmonitored_nodes() {
        let explanation = |share| busy_machine(share).describe_cpu_starvation(&(5 * SECOND..15 * SECOND));
        assert_eq!(explanation(Some(0.3)), None);
        assert!(explanation(Some(0.8)).is_some_and(|text| text.contains("n2 waited for a CPU 80%")));
        assert!(explanation(None).is_some_and(|text| text.contains("CPU pressure 100%")));
        assert_eq!(
            busy_machine(Some(0.8)).describe_cpu_starvation(&(30 * SECOND..40 * SECOND)),
            None
        );
        assert_eq!(MachineLoad::default().describe_overload(), None);
    }
}
