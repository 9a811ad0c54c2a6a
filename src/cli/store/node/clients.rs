//! Flags of `tribunal node` that limit clients' requests and connections.

use std::time::Duration;

use clap::{ArgAction, Args};
use tribunal_store::real::NodeConfig;
use tribunal_store::service::RequestLimits;

#[derive(Clone, Debug, Args)]
pub(super) struct ClientFlags {
    /// Maximum size of a write request, up to 64 MiB; 0 selects the default
    #[arg(long, default_value_t = RequestLimits::default().request_bytes, value_name = "BYTES")]
    max_request_bytes: usize,
    /// Maximum number of operations in a transaction; 0 selects the default
    #[arg(long, default_value_t = RequestLimits::default().txn_operations, value_name = "COUNT")]
    max_txn_ops: usize,
    /// Maximum number of concurrent streams on a client connection [default: no limit]
    #[arg(long, value_name = "COUNT")]
    max_concurrent_streams: Option<u32>,
    /// Maximum number of learners in the cluster
    #[arg(long, default_value_t = RequestLimits::default().learners, value_name = "COUNT")]
    max_learners: usize,
    /// Reject membership changes that could cost the cluster its quorum
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", value_name = "BOOL")]
    strict_reconfig_check: bool,
    /// Origins of web pages that may send HTTP requests, or `*` for all [default: none]
    #[arg(long, value_delimiter = ',', value_name = "ORIGINS")]
    cors: Vec<String>,
    /// Ping a client after its connection has been idle for this long; 0 disables pings
    #[arg(long, default_value = "2h", value_parser = humantime::parse_duration, value_name = "TIME")]
    grpc_keepalive_interval: Duration,
    /// Close a client's connection if it does not respond to a ping within this time
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration, value_name = "TIME")]
    grpc_keepalive_timeout: Duration,
}

impl ClientFlags {
    pub(super) fn apply(&self, config: &mut NodeConfig) {
        let limits = &mut config.limits;
        if self.max_request_bytes > 0 {
            limits.request_bytes = self.max_request_bytes;
        }
        if self.max_txn_ops > 0 {
            limits.txn_operations = self.max_txn_ops;
        }
        limits.learners = self.max_learners;
        limits.strict_reconfig_check = self.strict_reconfig_check;
        config.cors_origins.clone_from(&self.cors);

        // As in etcd, a zero disables each of these.
        config.concurrent_streams_max = self.max_concurrent_streams.filter(|count| *count > 0);
        let keepalive = (self.grpc_keepalive_interval, self.grpc_keepalive_timeout);
        config.keepalive = Some(keepalive).filter(|(interval, timeout)| !interval.is_zero() && !timeout.is_zero());
    }
}
