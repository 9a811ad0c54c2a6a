//! Goal: a follower that lags neither decides from its old state nor gets the leadership.
//! Method: three members in virtual time. One receives no entries, but can still reach the leader.

use std::time::Duration;

use futures_util::future::join;
use tribunal_proto::authpb::UserAddOptions;
use tribunal_proto::etcdserverpb::{AuthUserAddRequest, AuthUserGrantRoleRequest};
use tribunal_proto::peer::auth_change::Change;
use tribunal_store::auth::Caller;
use tribunal_store::consensus::wire::APPEND;
use tribunal_store::consensus::{Node, PeerHandler};
use tribunal_store::service::{ApiError, AuthService, Consensus as _, Context, MemberChange};

use crate::group::{Cut, Group, MemberEnv, Options, in_virtual_time, until};

const PROPOSE: &str = "kv/propose";
const SHORT: Duration = Duration::from_millis(200);
const LONG: Duration = Duration::from_secs(5);

/// Returns a group, its leader and a follower that is up to date.
async fn start() -> (Group, Node<MemberEnv>, Node<MemberEnv>) {
    let group = Group::with(3, Options::default()).await;
    let leader = group.leader().await;
    let follower = group.followers(&leader).remove(0);
    group.put(&follower, LONG, "k", "v").await.unwrap();
    (group, leader, follower)
}

/// Enables authentication, and returns root.
async fn enable_auth(node: &Node<MemberEnv>) -> Caller {
    let auth = AuthService::new(node.clone());
    let add = AuthUserAddRequest {
        name: "root".into(),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    let grant = AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    for change in [Change::UserAdd(add), Change::UserGrantRole(grant)] {
        auth.change(Context::default(), change).await.unwrap();
    }
    auth.enable(Context::default(), vec![1]).await.unwrap();
    Caller::User(node.with_state(|kv| kv.auth().user("root").unwrap().0))
}

fn add_learner() -> MemberChange {
    MemberChange::Add {
        peer_urls: Group::urls(4),
        learner: true,
    }
}

#[test]
fn follower_acknowledges_only_what_it_has_applied() {
    in_virtual_time(async {
        let (group, leader, follower) = start().await;
        group.withhold(APPEND, follower.id());

        assert_eq!(
            group.put(&follower, SHORT, "k", "new").await,
            Err(ApiError::timed_out())
        );
        assert_eq!(group.get(&leader, SHORT, "k").await, Ok(Some(("new".into(), 3))));
        assert_eq!(
            follower.change_members(group.within(SHORT), add_learner()).await,
            Err(ApiError::timed_out())
        );
        assert_eq!(leader.members().len(), 4);

        group.heal();
        let revision = group.put(&follower, LONG, "k", "newer").await.unwrap();
        assert_eq!(follower.with_state(|kv| kv.revision().0), revision);
    });
}

#[test]
fn refused_write_is_forwarded_again_to_the_same_leader() {
    in_virtual_time(async {
        let (group, leader, follower) = start().await;
        group.withhold(PROPOSE, leader.id());
        let calls_before = group.calls(PROPOSE);

        let (put, ()) = join(group.put(&follower, LONG, "k", "new"), async {
            until(|| group.calls(PROPOSE) > calls_before).await;
            group.heal();
        })
        .await;

        assert_eq!(put, Ok(3));
        assert_eq!(group.leader().await.id(), leader.id());
    });
}

#[test]
fn leader_authorizes_forwarded_membership_change() {
    in_virtual_time(async {
        let (group, leader, follower) = start().await;
        group.withhold(APPEND, follower.id());
        let root = enable_auth(&leader).await;

        assert!(!follower.with_state(|kv| kv.auth().is_enabled()));
        assert_eq!(
            group.remove(&follower, follower.id()).await,
            Err(ApiError::user_empty())
        );

        group.heal();
        group.leader().await;
        follower.read_barrier(Context::default()).await.unwrap();
        follower.change_members(Context::of(root), add_learner()).await.unwrap();
        assert_eq!(follower.members().len(), 4);
    });
}

#[test]
fn leader_accepts_membership_change_from_earlier_version() {
    in_virtual_time(async {
        let (_group, leader, _) = start().await;
        enable_auth(&leader).await;

        let without_caller = postcard::to_vec(&(5_000_u64, add_learner())).unwrap();
        PeerHandler::new(leader.clone())
            .call("member/change", without_caller.into())
            .await
            .unwrap();
        assert_eq!(leader.members().len(), 4);
    });
}

#[test]
fn transfer_to_lagging_or_unreachable_member_is_rejected_without_outage() {
    for is_reachable in [true, false] {
        in_virtual_time(async {
            let (group, leader, follower) = start().await;
            if is_reachable {
                // Heartbeats still arrive, but this entry needs pieces.
                group.withhold("raft/append-piece", follower.id());
                group.put(&leader, LONG, "k", &"v".repeat(1_400_000)).await.unwrap();
            } else {
                group.cut(follower.id(), Cut::Refused);
                until(|| follower.status().leader.is_none()).await;
            }

            let transfer = leader.move_leader(Context::default(), follower.id());
            let (moved, written) = join(transfer, group.put(&leader, SHORT, "k", "meanwhile")).await;
            assert_eq!(moved, Err(ApiError::bad_leader_transferee()));
            written.unwrap();

            // A leader that stops chooses the other follower.
            leader.leave().await;
            assert_eq!(group.leader().await.id(), group.followers(&leader)[1].id());
        });
    }
}
