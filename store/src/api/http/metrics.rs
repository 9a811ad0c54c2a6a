//! A member's metrics for Prometheus, under etcd's names where they mean the same.
//!
//! Source: etcd's documentation, "Metrics"; Prometheus' documentation, "Text-based format".

use std::fmt::{Display, Write as _};

use axum::body::Body;
use axum::http::{Response, StatusCode};

use crate::service::{Consensus, ETCD_VERSION};

pub(super) fn page(consensus: &impl Consensus) -> Response<Body> {
    let status = consensus.status();
    let (revision, compacted, in_use) = consensus.with_state(|kv| (kv.revision().0, kv.compacted(), kv.size_bytes()));
    let mut text = String::new();
    let mut add = |name: &str, help: &str, labels: &str, value: &dyn Display| {
        // Writing to a string does not fail.
        let _ = writeln!(
            text,
            "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{labels} {value}"
        );
    };
    let flag = u8::from;
    let leads = status.leader == Some(status.member);
    let gauges: [(&str, &str, &dyn Display); 10] = [
        (
            "etcd_server_has_leader",
            "Whether or not a leader exists. 1 is existence, 0 is not.",
            &flag(status.leader.is_some()),
        ),
        (
            "etcd_server_is_leader",
            "Whether or not this member is a leader. 1 if is, 0 otherwise.",
            &flag(leads),
        ),
        (
            "etcd_server_is_learner",
            "Whether or not this member is a learner. 1 if is, 0 otherwise.",
            &flag(status.is_learner),
        ),
        (
            "etcd_server_proposals_committed_total",
            "The total number of consensus proposals committed.",
            &status.committed.0,
        ),
        (
            "etcd_server_proposals_applied_total",
            "The total number of consensus proposals applied.",
            &status.applied.0,
        ),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            &status.size_bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
            &in_use,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "The current revision of store.",
            &revision,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction in store.",
            &compacted,
        ),
        ("tribunal_raft_term", "The term of consensus.", &status.term.0),
    ];
    for (name, help, value) in gauges {
        add(name, help, "", value);
    }
    add(
        "etcd_server_version",
        "Which version is running. 1 for 'server_version' label with current version.",
        &format!(r#"{{server_version="{ETCD_VERSION}"}}"#),
        &1,
    );
    add(
        "etcd_server_id",
        "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
        &format!(r#"{{server_id="{:x}"}}"#, status.member.0),
        &1,
    );
    super::page(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
}
