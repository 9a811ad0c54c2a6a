//! Expiry of leases.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::group::{Cut, Group, Options, at_last, in_virtual_time};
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

/// The time to live in the following tests: many elections, and long enough for a countdown between two renewals.
const TTL: Duration = Duration::from_secs(15);

/// The ways in which a cluster gets another leader.
#[derive(Clone, Copy, Debug)]
enum Handover {
    Transfer,
    Partition,
    Restart,
    RestartAll,
}

impl Handover {
    const ALL: [Self; 4] = [Self::Transfer, Self::Partition, Self::Restart, Self::RestartAll];

    async fn perform(self, group: &mut Group) {
        let leader = group.leader().await;
        let place = group.nodes.iter().position(|node| node.id() == leader.id());
        let place = place.expect("it is a member");
        let other = (place + 1) % 3;
        match self {
            Self::Transfer => {
                let moved = leader.move_leader(group.within(LONG), group.nodes[other].id()).await;
                moved.expect("the target keeps up");
            }
            Self::Partition => {
                group.cut(leader.id(), Cut::Silent);
                group.leader().await;
                group.heal();
            }
            Self::Restart => group.restart(place).await,
            Self::RestartAll => {
                for place in 0..3 {
                    group.restart(place).await;
                }
            }
        }
        at_last(|| group.get(&group.nodes[place], LONG, "k")).await;
    }
}

/// Returns a group that takes snapshots often, so that restarts depend on them, and has granted lease 7.
async fn group_with_lease(ttl: Duration) -> Group {
    let options = Options {
        snapshot_count: 4,
        entries_kept: 1,
        ..Options::default()
    };
    let group = Group::with(3, options).await;
    let service = LeaseService::new(group.leader().await);
    let grant = pb::LeaseGrantRequest {
        id: 7,
        ttl: ttl.as_secs() as i64,
    };
    service.grant(group.within(LONG), grant).await.expect("grants");
    group
}

async fn seconds_left(group: &Group) -> Option<i64> {
    at_last(|| group.nodes[0].lease_time_left(group.within(LONG), 7)).await
}

async fn renew(group: &Group) -> Option<i64> {
    at_last(|| group.nodes[0].renew_lease(group.within(LONG), 7)).await
}

#[test]
fn abandoned_lease_expires_on_time_despite_frequent_elections() {
    for handover in Handover::ALL {
        for (renewals, pause_ms) in [(0, 200), (3, 1_200)] {
            in_virtual_time(async {
                let mut group = group_with_lease(TTL).await;
                let now = group.clock();
                let mut renewed = now();

                // Each renewal stops a countdown, and the leader is replaced right after it.
                for _ in 0..renewals {
                    TokioRuntime::sleep(TTL * 2 / 3).await;
                    renewed = now();
                    assert_eq!(renew(&group).await, Some(15), "{handover:?}");
                    handover.perform(&mut group).await;
                }

                let mut handovers = 0;
                while seconds_left(&group).await.is_some() {
                    assert!(now() < renewed + 2 * TTL, "{handover:?}: it does not expire");
                    TokioRuntime::sleep(Duration::from_millis(pause_ms)).await;
                    handover.perform(&mut group).await;
                    handovers += 1;
                }
                assert!(now() >= renewed + TTL, "{handover:?}: it expired early");
                assert!(handovers >= 4, "{handover:?}: {handovers}");
            });
        }
    }
}

#[test]
fn lease_keeps_remaining_time_until_it_is_renewed() {
    for handover in Handover::ALL {
        in_virtual_time(async {
            let mut group = group_with_lease(LONG).await;
            TokioRuntime::sleep(LONG / 2).await;
            handover.perform(&mut group).await;
            let left = seconds_left(&group).await.expect("it lives");
            assert!((25..=31).contains(&left), "{handover:?}: {left}");

            renew(&group).await.expect("it lives");
            handover.perform(&mut group).await;
            assert!(seconds_left(&group).await >= Some(59), "{handover:?}");
        });
    }
}

#[test]
fn timely_renewals_of_short_lease_write_nothing() {
    in_virtual_time(async {
        let group = group_with_lease(Duration::from_secs(9)).await;
        let mut log_ends = Vec::new();
        for _ in 0..5 {
            TokioRuntime::sleep(Duration::from_secs(3)).await;
            renew(&group).await.expect("it lives");
            log_ends.push(group.leader().await.status().last);
        }
        assert_eq!(log_ends[1], log_ends[4]);
    });
}
