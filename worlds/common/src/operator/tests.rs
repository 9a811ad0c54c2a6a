//! Tests the operator against a scripted store, whose requests and sleeps complete at once.

use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use prost::Message;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{MemberId, NodeId};
use tribunal_nemesis::Effect;
use tribunal_proto::error::ApiError;
use tribunal_proto::etcdserverpb::{Member, MemberListResponse};
use tribunal_proto::method;

use super::{AdminApi, AdminError, Change, Membership, Operator, RemovalPermit};

const ADDED: MemberId = MemberId(9);
const REQUESTS_MAX: usize = 50;

/// Adds a member without responding. As etcd does, it then refuses further ones because that member has not started.
/// Its first list gets no response, and its second lacks the member.
struct SilentStore {
    membership: Membership,
    requests: Mutex<Vec<&'static str>>,
    operator: OnceLock<Weak<Operator<Self>>>,
    /// The step of the change, and whether it counted as refused, whenever the operator waited.
    states: Mutex<Vec<(&'static str, bool)>>,
}

impl SilentStore {
    fn operator() -> Arc<Operator<Self>> {
        let operator = Operator::new(Self {
            membership: Membership::new([(NodeId(1), MemberId(1))].into(), [NodeId(2)]),
            requests: Mutex::default(),
            operator: OnceLock::new(),
            states: Mutex::default(),
        });
        operator.admin().operator.get_or_init(|| Arc::downgrade(&operator));
        operator
    }

    fn record_state(&self) {
        let operator = self.operator.get().and_then(Weak::upgrade).expect("its operator");
        let change = operator.open_change().expect("a change");
        let mut states = self.states.lock().expect("not poisoned");
        states.push((change.step, change.is_refused));
    }
}

impl AdminApi for SilentStore {
    async fn ask<M, R>(&self, _: (NodeId, MemberId), name: &'static str, _: R) -> Result<M, AdminError>
    where
        M: Message + Default + 'static,
        R: Message + 'static,
    {
        let mut requests = self.requests.lock().expect("not poisoned");
        let repetition = requests.iter().filter(|earlier| **earlier == name).count();
        requests.push(name);
        match (name, repetition) {
            (method::MEMBER_ADD | method::MEMBER_LIST, 0) => Err(AdminError::unknown("no response")),
            (method::MEMBER_ADD, _) => Err(ApiError::not_enough_started().text.to_string().into()),
            (method::MEMBER_LIST, 2..) => {
                let added = Member {
                    id: ADDED.0,
                    peer_ur_ls: self.peer_urls(NodeId(2)),
                    ..Member::default()
                };
                let list = MemberListResponse {
                    members: vec![added],
                    ..MemberListResponse::default()
                };
                Ok(M::decode(&list.encode_to_vec()[..]).expect("a list"))
            }
            _ => Ok(M::default()),
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        assert!(pin!(task).poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }

    fn is_closed(&self) -> bool {
        self.requests.lock().expect("not poisoned").len() > REQUESTS_MAX
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    async fn leader(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }

    async fn sleep(&self, _: Duration) {
        self.record_state();
    }

    fn draws(&self, number: u64) -> ChaCha8Rng {
        ChaCha8Rng::seed_from_u64(number)
    }

    fn peer_urls(&self, node: NodeId) -> Vec<String> {
        vec![node.to_string()]
    }

    fn members_min(&self) -> usize {
        1
    }

    fn may_leave(&self, _: NodeId) -> RemovalPermit {
        RemovalPermit::Now
    }

    fn is_lost(&self, _: NodeId) -> bool {
        false
    }

    fn set_leaving(&self, _: NodeId, _: bool) {}

    async fn wipe(&self, _: NodeId, _: MemberId) -> Result<(), String> {
        Ok(())
    }

    async fn join(&self, _: NodeId, _: MemberId) -> Result<(), String> {
        self.record_state();
        Ok(())
    }

    fn count(&self, _: &'static str) {}
}

#[test]
fn addition_whose_response_was_lost_is_found_after_any_refusal() {
    let operator = SilentStore::operator();
    let effect = operator.order(Change::Grow, NodeId(2)).answer.get();
    assert!(matches!(effect, Effect::Proved(_)), "{effect:?}");
    assert_eq!(operator.admin().membership.member(NodeId(2)), Some(ADDED));
}

#[test]
fn only_a_confirmed_refusal_of_the_current_step_counts_against_the_store() {
    let operator = SilentStore::operator();
    operator.order(Change::Grow, NodeId(2));

    let adding = "adding the member";
    assert_eq!(
        *operator.admin().states.lock().expect("not poisoned"),
        [
            (adding, false),
            (adding, false),
            (adding, true),
            ("starting the new member", false)
        ]
    );
}
