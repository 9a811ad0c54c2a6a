//! A member's metrics for Prometheus, under etcd's names.
//!
//! Every member has its own [`Metrics`], so several can run in one process. Recording a value is an atomic addition.
//! Names, labels and sizes are looked at only when the page is requested.
//!
//! Source: etcd's documentation, "Metrics"; its alerts and dashboard in `contrib/mixin`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge, Opts, TextEncoder};

use crate::api::GrpcMetrics;
use crate::service::{Consensus, ETCD_VERSION};

/// The reason why creating a metric cannot fail.
pub(crate) const VALID: &str = "the names, labels and buckets of metrics are valid constants";

type MetricSource = Box<dyn Fn() -> Vec<MetricFamily> + Send + Sync>;

/// The metrics of one member.
#[derive(Default)]
pub struct Metrics {
    leader_changes: AtomicU64,
    proposals_pending: AtomicU64,
    proposals_failed: AtomicU64,
    read_indexes_failed: AtomicU64,
    /// True if the durations of gRPC requests are not recorded.
    is_basic: AtomicBool,
    grpc: OnceLock<Arc<GrpcMetrics>>,
    /// Metrics of the environment: disk, network and process.
    sources: Mutex<Vec<MetricSource>>,
}

/// A proposal that is pending. It counts as failed if it is dropped before it has succeeded.
pub(crate) struct PendingProposal<'a> {
    metrics: &'a Metrics,
    has_succeeded: bool,
}

impl PendingProposal<'_> {
    pub(crate) fn mark_succeeded(mut self) {
        self.has_succeeded = true;
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.metrics.proposals_pending.fetch_sub(1, Ordering::Relaxed);
        if !self.has_succeeded {
            self.metrics.proposals_failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Metrics {
    pub(crate) fn leader_changed(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read_index_failed(&self) {
        self.read_indexes_failed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn proposal_started(&self) -> PendingProposal<'_> {
        self.proposals_pending.fetch_add(1, Ordering::Relaxed);
        PendingProposal {
            metrics: self,
            has_succeeded: false,
        }
    }

    /// Leaves out the histograms of gRPC requests. Takes effect only before the services are created.
    pub(crate) fn set_basic(&self, is_basic: bool) {
        self.is_basic.store(is_basic, Ordering::Relaxed);
    }

    /// Returns the metrics that all client listeners share.
    pub(crate) fn grpc(&self) -> &Arc<GrpcMetrics> {
        self.grpc
            .get_or_init(|| Arc::new(GrpcMetrics::new(!self.is_basic.load(Ordering::Relaxed))))
    }

    /// Adds metrics that `source` collects for each page.
    pub(crate) fn add_source(&self, source: impl Fn() -> Vec<MetricFamily> + Send + Sync + 'static) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        sources.push(Box::new(source));
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let get = |number: &AtomicU64| number.load(Ordering::Relaxed) as f64;
        let mut families = vec![
            counter(
                "etcd_server_leader_changes_seen_total",
                "Terms in which this member has seen a leader since it started.",
                get(&self.leader_changes),
            ),
            gauge(
                "etcd_server_proposals_pending",
                "Writes of this member's clients that are waiting to be committed.",
                get(&self.proposals_pending),
            ),
            counter(
                "etcd_server_proposals_failed_total",
                "Writes of this member's clients that were not confirmed, for example because of a timeout.",
                get(&self.proposals_failed),
            ),
            counter(
                "etcd_server_read_indexes_failed_total",
                "Linearizable reads that failed because no leader confirmed them in time.",
                get(&self.read_indexes_failed),
            ),
        ];
        families.extend(self.grpc.get().into_iter().flat_map(|grpc| grpc.collect()));
        let sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        families.extend(sources.iter().flat_map(|source| source()));
        families
    }
}

/// Returns all metrics of a member in Prometheus' text format, version 0.0.4.
pub(crate) fn render_prometheus_text(consensus: &impl Consensus) -> String {
    let mut families = state_gauges(consensus);
    families.extend(consensus.metrics().into_iter().flat_map(Metrics::collect));
    families.retain(|family| !family.get_metric().is_empty());
    families.sort_by(|a, b| a.name().cmp(b.name()));
    let text = TextEncoder::new().encode_to_string(&families);
    text.expect("every family has a name and a metric")
}

/// Returns the gauges that are read from the member's current state.
fn state_gauges(consensus: &impl Consensus) -> Vec<MetricFamily> {
    let status = consensus.status();
    let (revision, compacted, used) = consensus.with_state(|kv| (kv.revision().0, kv.compacted(), kv.used_bytes()));
    let gauges: [(&str, &str, f64); 11] = [
        (
            "etcd_server_has_leader",
            "1 if this member knows a leader, otherwise 0.",
            status.leader.is_some().into(),
        ),
        (
            "etcd_server_is_leader",
            "1 if this member is the leader, otherwise 0.",
            (status.leader == Some(status.member)).into(),
        ),
        (
            "etcd_server_is_learner",
            "1 if this member has no vote, otherwise 0.",
            status.is_learner.into(),
        ),
        (
            "etcd_server_proposals_committed_total",
            "Index of the last log entry that this member knows to be committed.",
            status.committed.0 as f64,
        ),
        (
            "etcd_server_proposals_applied_total",
            "Index of the last log entry that this member has applied.",
            status.applied.0 as f64,
        ),
        (
            "etcd_server_quota_backend_bytes",
            "Database size at which this member rejects puts.",
            consensus.quota_bytes() as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Database size, including compacted data that the snapshot on disk still holds.",
            status.size_bytes as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Size of the keys, their history and the leases.",
            used as f64,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "Newest revision that this member has applied.",
            revision as f64,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "Oldest revision that can still be read, or -1 before the first compaction.",
            compacted as f64,
        ),
        ("tribunal_raft_term", "Current Raft term.", status.term.0 as f64),
    ];
    let labels = [
        Opts::new(
            "etcd_server_version",
            "Always 1. The label is the etcd version that this member reports.",
        )
        .const_label("server_version", ETCD_VERSION),
        Opts::new(
            "etcd_server_id",
            "Always 1. The label is this member's id in hexadecimal.",
        )
        .const_label("server_id", format!("{:x}", status.member.0)),
    ];
    let gauges = gauges.into_iter().map(|(name, help, value)| gauge(name, help, value));
    gauges.chain(labels.map(|opts| gauge_with_opts(opts, 1.0))).collect()
}

/// Returns a family with one gauge.
pub(crate) fn gauge(name: &str, help: &str, value: f64) -> MetricFamily {
    gauge_with_opts(Opts::new(name, help), value)
}

fn gauge_with_opts(opts: Opts, value: f64) -> MetricFamily {
    let gauge = Gauge::with_opts(opts).expect(VALID);
    gauge.set(value);
    gauge.collect().remove(0)
}

/// Returns a family with one counter.
pub(crate) fn counter(name: &str, help: &str, value: f64) -> MetricFamily {
    let counter = Counter::new(name, help).expect(VALID);
    counter.inc_by(value);
    counter.collect().remove(0)
}

/// Collects the families of several metrics.
pub(crate) fn collect_all(metrics: &[&dyn Collector]) -> Vec<MetricFamily> {
    metrics.iter().flat_map(|metric| metric.collect()).collect()
}
