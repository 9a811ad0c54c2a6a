//! Large entries between members. The simulator tests them on slow links.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use tower::ServiceExt as _;
use tribunal_store::api;
use tribunal_store::consensus::Node;

use crate::group::{Group, MemberEnv, Options, in_virtual_time};

const LONG: Duration = Duration::from_secs(60);
const PIECE: &str = "raft/append-piece";

async fn status_of(node: &Node<MemberEnv>, path: &str) -> StatusCode {
    let router =
        api::router(node.clone(), || Duration::ZERO, Default::default(), Default::default()).into_axum_router();
    let request = Request::get(path).body(Body::empty()).expect("a request");
    router.oneshot(request).await.expect("a response").status()
}

/// Heartbeats arrive, so reads succeed, but the pieces of a large entry do not.
#[test]
fn members_that_cannot_commit_are_unhealthy() {
    in_virtual_time(async {
        let group = Group::with(3, Options::default()).await;
        let leader = group.leader().await;
        group.put(&leader, LONG, "small", "v").await.expect("writes");
        for node in &group.nodes {
            assert_eq!(status_of(node, "/health").await, StatusCode::OK);
            group.withhold(PIECE, node.id());
        }

        let large = "v".repeat(100_000);
        group.put(&leader, LONG, "large", &large).await.expect_err("stalls");
        for node in &group.nodes {
            group.get(node, LONG, "small").await.expect("reads");
            assert_eq!(status_of(node, "/health").await, StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(status_of(node, "/readyz").await, StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(status_of(node, "/livez").await, StatusCode::OK);
        }

        group.heal();
        for node in &group.nodes {
            assert_eq!(status_of(node, "/health").await, StatusCode::OK);
        }
    });
}

#[test]
fn old_version_peers_receive_unsplit_entries() {
    in_virtual_time(async {
        let group = Group::with(3, Options::default()).await;
        (0..3).for_each(|place| group.set_old(place, true));
        let leader = group.leader().await;

        let large = "v".repeat(100_000);
        for key in ["a", "b", "c"] {
            group.put(&leader, LONG, key, &large).await.expect("writes");
        }
        for node in &group.nodes {
            let (value, _) = group.get(node, LONG, "c").await.expect("reads").expect("exists");
            assert_eq!(value, large);
            assert_eq!(status_of(node, "/health").await, StatusCode::OK);
        }
        assert_eq!(group.calls(PIECE), 2, "each follower is asked once");
    });
}
