//! Expiry of leases.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::group::{Group, Options, in_virtual_time};
use openraft_rt_tokio::TokioRuntime;
use tribunal_env::AsyncRuntime as _;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::peer::{Command, command};
use tribunal_store::service::{Consensus as _, KvService, LeaseService};

/// Timeout for everything that must end.
const LONG: Duration = Duration::from_secs(60);

/// A new leader extends existing leases by an election timeout, but not those that it grants itself, however early.
#[test]
fn lease_granted_by_new_leader_expires_on_time() {
    TokioRuntime::new(2).block_on(async {
        let options = Options {
            election: 100 * LONG,
            ..Options::default()
        };
        let group = Group::with(1, options).await;
        let leader = group.leader().await;
        let grant = pb::LeaseGrantRequest { id: 7, ttl: 1 };
        let command = Command {
            request: Some(command::Request::LeaseGrant(grant)),
            ..Command::default()
        };
        leader.propose(group.within(LONG), command).await.expect("grants");
        let ended = TokioRuntime::timeout(LONG, async {
            while leader.with_state(|kv| kv.lease_ttl(7)).is_some() {
                TokioRuntime::sleep(Duration::from_millis(20)).await;
            }
        });
        assert!(ended.await.is_ok(), "the lease of a second is there after {LONG:?}");
    });
}

/// A follower that has not applied a grant yet does not say that the lease has expired.
#[test]
fn lagging_follower_reports_lease_ttl_and_keys() {
    TokioRuntime::new(2).block_on(async {
        let group = Group::steady(3, Options::default()).await;
        let leader = &group.nodes[0];
        let follower = &group.nodes[1];
        group.withhold("raft/append", follower.id());
        let grant = pb::LeaseGrantRequest { id: 7, ttl: 6000 };
        let granted = LeaseService::new(leader.clone()).grant(group.within(LONG), grant).await;
        granted.expect("grants");
        let put = pb::PutRequest {
            key: "k".into(),
            lease: 7,
            ..pb::PutRequest::default()
        };
        let written = KvService::new(leader.clone()).put(group.within(LONG), put).await;
        written.expect("writes");

        let service = LeaseService::new(follower.clone());
        let ask = |time| service.time_to_live(group.within(time), pb::LeaseTimeToLiveRequest { id: 7, keys: true });
        let early = ask(Duration::from_millis(300)).await;
        assert!(early.is_err(), "{early:?}");
        group.heal();
        let answer = ask(LONG).await.expect("answers");
        assert!(answer.ttl > 0, "{answer:?}");
        assert_eq!((answer.granted_ttl, answer.keys), (6000, vec!["k".into()]));
    });
}

#[test]
fn leases_that_expire_together_share_syncs() {
    const LEASES: usize = 300;
    in_virtual_time(async {
        let group = Group::with(1, Options::default()).await;
        let leader = group.leader().await;
        for id in 1..=LEASES as i64 {
            let service = LeaseService::new(leader.clone());
            let granted = service.grant(group.within(LONG), pb::LeaseGrantRequest { id, ttl: 2 });
            granted.await.expect("grants");
        }

        let syncs_before = group.disk(0).syncs.load(Ordering::SeqCst);
        while leader.with_state(|kv| kv.leases().next().is_some()) {
            TokioRuntime::sleep(Duration::from_millis(100)).await;
        }
        let syncs = group.disk(0).syncs.load(Ordering::SeqCst) - syncs_before;
        assert!(syncs < LEASES / 4, "{syncs} syncs");
    });
}
