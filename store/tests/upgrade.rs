//! Goal: users do not make the members of a cluster differ that is upgraded one by one.
//! Method: three members, one of which reports no more about itself than an earlier version does; then it is upgraded.

use std::time::Duration;

use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb::AuthRoleAddRequest;
use tribunal_proto::peer::auth_change::Change;
use tribunal_store::service::{ApiError, AuthService, Code};

use crate::group::{Group, Options};

const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(30);

async fn add_role(group: &Group, place: usize, time: Duration) -> Result<(), ApiError> {
    let service = AuthService::new(group.nodes[place].clone());
    let role = AuthRoleAddRequest { name: "r".to_owned() };
    service
        .change(group.within(time), Change::RoleAdd(role))
        .await
        .map(drop)
}

fn refused(ended: Result<(), ApiError>) -> String {
    let error = ended.expect_err("not every member knows users");
    assert_eq!(error.code, Code::FailedPrecondition, "{error}");
    error.text
}

#[test]
fn adding_users_requires_auth_support_on_all_members() {
    TokioRuntime::new(2).block_on(async {
        let mut group = Group::of(3, Options::default());
        group.start_next(0).await;
        group.start_next(1).await;
        group
            .put(&group.nodes[0], LONG, "k", "v")
            .await
            .expect("a majority is there");
        let absent = refused(add_role(&group, 0, SHORT).await);
        assert!(absent.contains("n3") && absent.contains("start it first"), "{absent}");

        group.set_old(2, true);
        group.start_next(2).await;
        for place in [0, 1] {
            let old = refused(add_role(&group, place, SHORT).await);
            assert_eq!(old, "member n3 runs a version without users: upgrade it first");
        }

        group.set_old(2, false);
        group.restart(2).await;
        add_role(&group, 0, LONG).await.expect("all know users now");
        // No member is asked again.
        group.kill(2).await;
        let exists = add_role(&group, 1, LONG).await.expect_err("there is such a role");
        assert_eq!(exists, ApiError::role_exists());
    });
}
