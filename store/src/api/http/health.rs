//! Health checks: `/health` for load balancers, `/livez` and `/readyz` for Kubernetes.
//!
//! Source: etcd, `server/etcdserver/api/etcdhttp/health.go`.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Response, StatusCode, Uri};
use axum::routing::get;
use futures_util::TryFutureExt as _;
use tribunal_proto::etcdserverpb::{AlarmType, RangeRequest};
use tribunal_proto::method::Rpc;

use super::http_response;
use crate::auth::Caller;
use crate::service::{ApiError, Consensus, Context, KvService, MaintenanceService, MemberState, admit};

/// A condition for a healthy member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthCheck {
    /// The member's state equals that of the others.
    DataCorruption,
    /// The member can read its own state.
    SerializableRead,
    /// The member also lets clients read it. A starting member does not, but a liveness probe must not restart it.
    ServesSerializableRead,
    /// The member can read with a quorum, and pending writes are being committed.
    LinearizableRead,
    /// The member has a vote. This is the only check that a healthy learner fails.
    NonLearner,
}

impl HealthCheck {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead | Self::ServesSerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Returns the reason if the check fails.
    async fn failure_reason(self, consensus: &impl Consensus) -> Option<String> {
        match self {
            Self::DataCorruption => {
                let alarms = alarms(consensus);
                let is_corrupt = alarms.contains(&AlarmType::Corrupt);
                is_corrupt.then(|| "alarm activated: CORRUPT".to_owned())
            }
            Self::SerializableRead => probe_read(consensus, true).await.err().map(|error| error.text),
            Self::ServesSerializableRead => {
                // A probe wants a response now, and does not wait for a leader.
                let context = Context {
                    deadline: consensus.status().leader.is_none().then_some(Duration::ZERO),
                    ..Context::default()
                };
                let admitted = admit(consensus, context, Rpc::KvRange);
                let checked = admitted.and_then(|()| probe_read(consensus, true));
                checked.await.err().map(|error| error.text)
            }
            Self::LinearizableRead => {
                let checked = probe_read(consensus, false).and_then(|()| consensus.await_commit_progress());
                checked.await.err().map(|error| error.text)
            }
            Self::NonLearner => consensus
                .status()
                .is_learner
                .then(|| "not supported for learner".to_owned()),
        }
    }
}

pub(super) fn router<C: Consensus>(consensus: C) -> Router {
    let checks = |path: &'static str, checks: &'static [HealthCheck]| {
        let consensus = consensus.clone();
        (
            path,
            get(move |uri: Uri| async move { run_checks(&consensus, path, checks, &uri).await }),
        )
    };
    let pages = [
        checks("/livez", &[HealthCheck::SerializableRead]),
        checks(
            "/readyz",
            &[
                HealthCheck::DataCorruption,
                HealthCheck::ServesSerializableRead,
                HealthCheck::LinearizableRead,
                HealthCheck::NonLearner,
            ],
        ),
        checks("/livez/serializable_read", &[HealthCheck::SerializableRead]),
        checks("/readyz/data_corruption", &[HealthCheck::DataCorruption]),
        checks("/readyz/serializable_read", &[HealthCheck::ServesSerializableRead]),
        checks("/readyz/linearizable_read", &[HealthCheck::LinearizableRead]),
        checks("/readyz/non_learner", &[HealthCheck::NonLearner]),
    ];
    let health = get(move |uri: Uri| async move { legacy_health_response(&consensus, &uri).await });
    pages
        .into_iter()
        .fold(Router::new().route("/health", health), |router, (path, page)| {
            router.route(path, page)
        })
}

/// Answers `ok` or the failed checks; with `?verbose`, lists every check. `?exclude=NAME` omits one.
async fn run_checks(consensus: &impl Consensus, path: &str, checks: &[HealthCheck], uri: &Uri) -> Response<Body> {
    let excluded = query_values(uri, "exclude");
    let mut text = String::new();
    let mut fails = false;
    for check in checks.iter().filter(|check| !excluded.contains(&check.name())) {
        match check.failure_reason(consensus).await {
            None => text.push_str(&format!("[+]{} ok\n", check.name())),
            Some(why) => {
                fails = true;
                text.push_str(&format!("[-]{} failed: {why}\n", check.name()));
            }
        }
    }
    if fails {
        let text = format!("{text}{} check failed\n", path.trim_start_matches('/'));
        return http_response(StatusCode::SERVICE_UNAVAILABLE, "text/plain; charset=utf-8", text);
    }
    let is_verbose = uri
        .query()
        .is_some_and(|query| query.split('&').any(|part| part.starts_with("verbose")));
    let text = if is_verbose { text + "ok\n" } else { "ok\n".to_owned() };
    http_response(StatusCode::OK, "text/plain; charset=utf-8", text)
}

/// The older form: alarms, a leader, a read, and the progress of writes.
async fn legacy_health_response(consensus: &impl Consensus, uri: &Uri) -> Response<Body> {
    let excluded = query_values(uri, "exclude");
    let alarms = alarms(consensus);
    let alarm = alarms
        .into_iter()
        .map(|alarm| alarm.as_str_name())
        .find(|name| !excluded.contains(name));
    // kubeadm uses this as a liveness probe, so like `/livez` it passes on a starting member.
    let is_local = query_values(uri, "serializable").contains(&"true");
    let reason = match alarm {
        Some(name) => format!("ALARM {name}"),
        None if !is_local && consensus.status().leader.is_none() => "RAFT NO LEADER".to_owned(),
        None => match probe_read(consensus, is_local).await {
            Ok(()) if is_local => String::new(),
            Ok(()) => match consensus.await_commit_progress().await {
                Ok(()) => String::new(),
                Err(error) => format!("COMMIT ERROR:{}", error.text),
            },
            Err(error) => format!("RANGE ERROR:{}", error.text),
        },
    };
    let (status, health) = match reason.is_empty() {
        true => (StatusCode::OK, "true"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    // The reasons are this store's own texts, which contain nothing that JSON would have to escape.
    let text = format!(r#"{{"health":"{health}","reason":"{reason}"}}"#);
    http_response(status, "application/json", text)
}

/// Returns all values of a query parameter.
fn query_values<'a>(uri: &'a Uri, name: &str) -> Vec<&'a str> {
    let parts = uri.query().unwrap_or_default().split('&');
    parts
        .filter_map(|part| part.split_once('=').filter(|(key, _)| *key == name))
        .map(|(_, value)| value)
        .collect()
}

fn alarms(consensus: &impl Consensus) -> Vec<AlarmType> {
    let alarms = MaintenanceService::new(consensus.clone()).alarms();
    alarms.into_iter().map(|alarm| alarm.alarm()).collect()
}

/// Reads a key that probably does not exist, as etcd does.
async fn probe_read(consensus: &impl Consensus, serializable: bool) -> Result<(), ApiError> {
    if !serializable && consensus.state() == MemberState::Stopping {
        return Err(ApiError::stopped());
    }

    // A learner rejects the linearizable ranges of clients, but it can read in that way.
    let is_learner = consensus.status().is_learner;
    if is_learner && !serializable {
        consensus.read_barrier(Context::default()).await?;
    }

    let request = RangeRequest {
        key: "health".into(),
        limit: 1,
        serializable: serializable || is_learner,
        ..RangeRequest::default()
    };
    let kv = KvService::new(consensus.clone());
    kv.range(Context::of(Caller::Member), request).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_query_values_by_name() {
        let uri: Uri = "/health?exclude=NOSPACE&serializable=true&exclude=CORRUPT&x"
            .parse()
            .expect("a URI");
        assert_eq!(query_values(&uri, "exclude"), ["NOSPACE", "CORRUPT"]);
        assert!(query_values(&uri, "x").is_empty());
    }
}
