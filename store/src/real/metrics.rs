//! Metrics of a real member's disk, network and process.

use std::fs;

use nix::time::{ClockId, clock_gettime};
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, exponential_buckets,
};
use tribunal_history::MemberId;

use crate::metrics::{VALID, collect_all, counter, gauge};
use crate::wal;

/// Returns the options of a histogram whose buckets double in size. etcd's histograms have the same buckets.
fn exponential_histogram(name: &str, help: &str, first: f64, count: usize) -> HistogramOpts {
    HistogramOpts::new(name, help).buckets(exponential_buckets(first, 2.0, count).expect(VALID))
}

/// Durations of `fdatasync`.
#[derive(Clone)]
pub(super) struct DiskMetrics {
    log: Histogram,
    snapshot: Histogram,
}

impl DiskMetrics {
    pub(crate) fn new() -> Self {
        let histogram = |name, help| Histogram::with_opts(exponential_histogram(name, help, 0.001, 14)).expect(VALID);
        Self {
            log: histogram(
                "etcd_disk_wal_fsync_duration_seconds",
                "Time to sync a batch of the write-ahead log.",
            ),
            snapshot: histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "Time to sync a part of a snapshot, which is the database's form on disk.",
            ),
        }
    }

    /// Returns the histogram for the syncs of a file, if it has one.
    pub(crate) fn histogram_for_file(&self, path: &str) -> Option<Histogram> {
        match path.split_once('/')?.0 {
            wal::FOLDER => Some(self.log.clone()),
            wal::snapshot::FOLDER => Some(self.snapshot.clone()),
            _ => None,
        }
    }

    pub(crate) fn collect(&self) -> Vec<MetricFamily> {
        collect_all(&[&self.log, &self.snapshot])
    }
}

/// Traffic with all other members.
pub(super) struct NetworkMetrics {
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    failures: IntCounterVec,
    round_trip: HistogramVec,
    active: IntGaugeVec,
}

/// Traffic with one member.
pub(super) struct PeerMetrics {
    pub sent_bytes: IntCounter,
    pub received_bytes: IntCounter,
    pub failures: IntCounter,
    pub round_trip: Histogram,
    /// 1 while the member is reachable.
    pub active: IntGauge,
}

impl NetworkMetrics {
    pub(crate) fn new() -> Self {
        let counters = |name, help, label| IntCounterVec::new(Opts::new(name, help), &[label]).expect(VALID);
        let round_trip = exponential_histogram(
            "etcd_network_peer_round_trip_time_seconds",
            "Time until another member responds to a probe.",
            0.0001,
            16,
        );
        let active = Opts::new(
            "etcd_network_active_peers",
            "1 if the remote member is reachable, otherwise 0.",
        );
        Self {
            sent_bytes: counters(
                "etcd_network_peer_sent_bytes_total",
                "Bytes of messages sent to another member.",
                "To",
            ),
            received_bytes: counters(
                "etcd_network_peer_received_bytes_total",
                "Bytes of messages received from another member.",
                "From",
            ),
            failures: counters(
                "etcd_network_peer_sent_failures_total",
                "Calls and connection attempts to another member that failed.",
                "To",
            ),
            round_trip: HistogramVec::new(round_trip, &["To"]).expect(VALID),
            active: IntGaugeVec::new(active, &["Local", "Remote"]).expect(VALID),
        }
    }

    pub(crate) fn peer_metrics(&self, own: MemberId, peer: MemberId) -> PeerMetrics {
        let [own, peer] = [own, peer].map(|member| format!("{:x}", member.0));
        PeerMetrics {
            sent_bytes: self.sent_bytes.with_label_values(&[&peer]),
            received_bytes: self.received_bytes.with_label_values(&[&peer]),
            failures: self.failures.with_label_values(&[&peer]),
            round_trip: self.round_trip.with_label_values(&[&peer]),
            active: self.active.with_label_values(&[&own, &peer]),
        }
    }

    /// Stops reporting whether a removed member is reachable.
    pub(crate) fn remove_peer(&self, own: MemberId, peer: MemberId) {
        let labels = [own, peer].map(|member| format!("{:x}", member.0));
        let _ = self.active.remove_label_values(&labels);
    }

    pub(crate) fn collect(&self) -> Vec<MetricFamily> {
        collect_all(&[
            &self.sent_bytes,
            &self.received_bytes,
            &self.failures,
            &self.round_trip,
            &self.active,
        ])
    }
}

/// Returns the metrics of this process that the system reports.
pub(super) fn process_metrics() -> Vec<MetricFamily> {
    let number = |file: &str, name: &str| -> Option<f64> {
        let text = fs::read_to_string(file).ok()?;
        let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse().ok()
    };
    let bytes = |name| number("/proc/self/status", name).map(|kibibytes| kibibytes * 1024.0);
    let open_files = fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as f64);
    let gauges = [
        (
            "process_resident_memory_bytes",
            "Memory of this process that is in RAM.",
            bytes("VmRSS:"),
        ),
        (
            "process_virtual_memory_bytes",
            "Address space of this process.",
            bytes("VmSize:"),
        ),
        (
            "process_open_fds",
            "File descriptors that this process has open.",
            open_files,
        ),
        (
            "process_max_fds",
            "Limit on the file descriptors of this process.",
            number("/proc/self/limits", "Max open files"),
        ),
    ];
    let cpu = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).ok().map(|time| {
        let seconds = std::time::Duration::from(time).as_secs_f64();
        counter(
            "process_cpu_seconds_total",
            "CPU time that this process has used.",
            seconds,
        )
    });
    let gauges = gauges
        .into_iter()
        .filter_map(|(name, help, value)| Some(gauge(name, help, value?)));
    gauges.chain(cpu).collect()
}
