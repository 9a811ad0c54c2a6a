//! Settings that affect membership changes, and peers that are not members of this store.

use tokio::net::TcpListener;

use super::*;
use crate::real::transport::request_join;
use crate::service::RequestLimits;

/// Adds members that never start, and returns how many of three were accepted.
async fn accepted_members(member: Member, limits: RequestLimits, is_learner: bool) -> usize {
    let mut accepted = 0;
    let test = async {
        for port in 2390..2393 {
            let request = json!({"peerURLs": member.urls(port), "isLearner": is_learner});
            accepted += usize::from(member.call("", "cluster/member/add", request).await.0 == 200);
        }
    };
    member
        .run(
            NodeConfig {
                limits,
                ..member.config()
            },
            test,
        )
        .await;
    accepted
}

#[tokio::test]
async fn learner_limit_and_strict_reconfig_check_are_configurable() {
    let usual = RequestLimits::default();
    let changed = RequestLimits {
        learners: 2,
        strict_reconfig_check: false,
        ..usual
    };
    let accepted = tokio::join!(
        accepted_members(Member(31), usual, true),
        accepted_members(Member(32), changed, true),
        accepted_members(Member(33), usual, false),
        accepted_members(Member(34), changed, false),
    );
    assert_eq!(accepted, (1, 2, 1, 3));
}

#[tokio::test]
async fn join_error_identifies_etcd_peer() {
    let peer = Member(35);
    let listener = TcpListener::bind(peer.address(PEER)).await.expect("listens");
    let serve = async {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream
            .write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
            .await
            .expect("sent");
        std::future::pending::<()>().await;
    };
    let url = peer.urls(PEER).remove(0);
    let error = tokio::select! {
        () = serve => unreachable!(),
        joined = request_join(&url, &[], TIMEOUT, None) => joined.expect_err("it is no member").to_string(),
    };
    assert!(error.contains("looks like an etcd member"), "{error}");
}
