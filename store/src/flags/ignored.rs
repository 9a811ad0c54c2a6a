//! Flags of etcd that are accepted and have no effect in this store.

use super::{EXPERIMENTAL, FlagKind};

/// Flags that are ignored for the same reason. Their names are separated by spaces.
struct IgnoredFlagGroup {
    reason: &'static str,
    with_value: &'static str,
    switches: &'static str,
}

const GROUPS: &[IgnoredFlagGroup] = &[
    IgnoredFlagGroup {
        reason: "the store keeps only its latest snapshot and the log after it",
        with_value: "max-wals max-snapshots",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "every write is synced",
        with_value: "",
        switches: "unsafe-no-fsync",
    },
    IgnoredFlagGroup {
        reason: "members always use pre-vote",
        with_value: "",
        switches: "pre-vote initial-election-tick-advance",
    },
    IgnoredFlagGroup {
        reason: "there is no v2 API",
        with_value: "v2-deprecation enable-v2v3 proxy proxy-failure-wait proxy-refresh-interval proxy-dial-timeout \
                     proxy-write-timeout proxy-read-timeout",
        switches: "enable-v2",
    },
    IgnoredFlagGroup {
        reason: "the store has no bbolt database",
        with_value: "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
                     bootstrap-defrag-threshold-megabytes compaction-batch-limit compaction-sleep-interval",
        switches: "txn-mode-write-with-shared-buffer memory-mlock stop-grpc-service-on-defrag",
    },
    IgnoredFlagGroup {
        reason: "members compare their states continuously",
        with_value: "corrupt-check-time compact-hash-check-time",
        switches: "initial-corrupt-check compact-hash-check-enabled",
    },
    IgnoredFlagGroup {
        reason: "leases always keep their remaining time",
        with_value: "",
        switches: "enable-lease-checkpoint enable-lease-checkpoint-persist",
    },
    IgnoredFlagGroup {
        reason: "the store has no feature gates",
        with_value: "feature-gates",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "the store has no downgrade procedure",
        with_value: "downgrade-check-time",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "the members of a new cluster come from --initial-cluster",
        with_value: "discovery discovery-fallback discovery-proxy discovery-srv discovery-srv-name discovery-endpoints \
                     discovery-token discovery-dial-timeout discovery-request-timeout discovery-keepalive-time \
                     discovery-keepalive-timeout discovery-cert discovery-key discovery-cacert discovery-user \
                     discovery-password",
        switches: "discovery-insecure-transport discovery-insecure-skip-tls-verify",
    },
    IgnoredFlagGroup {
        reason: "this server does not rotate its log or set levels by package",
        with_value: "log-rotation-config-json log-package-levels",
        switches: "enable-log-rotation debug",
    },
    IgnoredFlagGroup {
        reason: "clients may ping as often as they like",
        with_value: "grpc-keepalive-min-time",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "connection settings are fixed",
        with_value: "raft-read-timeout raft-write-timeout",
        switches: "socket-reuse-port socket-reuse-address",
    },
    IgnoredFlagGroup {
        reason: "there is no profiling or tracing",
        with_value: "warning-apply-duration warning-unary-request-duration distributed-tracing-address \
                     distributed-tracing-service-name distributed-tracing-instance-id \
                     distributed-tracing-sampling-rate",
        switches: "enable-pprof enable-distributed-tracing",
    },
    IgnoredFlagGroup {
        // `tribunal node` implements these. Other programs that use the translator may not.
        reason: "this program does not implement it",
        with_value: "wal-dir cors max-request-bytes max-txn-ops max-concurrent-streams max-learners grpc-keepalive-interval \
                     grpc-keepalive-timeout",
        switches: "strict-reconfig-check",
    },
    IgnoredFlagGroup {
        reason: "the JSON gateway opens no connection of its own",
        with_value: "client-cert-file client-key-file",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "generated certificates do not expire",
        with_value: "self-signed-cert-validity",
        switches: "",
    },
    IgnoredFlagGroup {
        reason: "etcd ignores it too",
        with_value: "cluster-active-size cluster-remove-delay cluster-sync-interval config max-result-buffer \
                     max-retry-attempts peer-heartbeat-interval peer-election-timeout retry-interval",
        switches: "force snapshot v vv skip-client-san-verification",
    },
];

/// Returns the kind of an ignored flag, and the reason why it has no effect.
pub(super) fn find_ignored_flag(name: &str) -> Option<(FlagKind, &'static str)> {
    let name = name.trim_prefix(EXPERIMENTAL);
    let is_in = |names: &str| names.split_ascii_whitespace().any(|known| known == name);
    GROUPS.iter().find_map(|group| {
        let with_value = is_in(group.with_value).then_some(FlagKind::Value);
        let kind = with_value.or_else(|| is_in(group.switches).then_some(FlagKind::Switch))?;
        Some((kind, group.reason))
    })
}
