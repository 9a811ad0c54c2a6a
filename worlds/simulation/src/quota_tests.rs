//! Goal: all members agree on the `NOSPACE` alarm, and only a disarm or a compaction ends it.
//! Method: a small quota, and random rounds of filling, power failures, disarming and compacting. After each round,
//! every member is compared with the expected state. `TRIBUNAL_SEEDS` sets the number of seeds.
//!
//! This is a scenario of its own because a quota in `tribunal simulate` would change what every seed does.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Env as _, Method, Purpose, Stream, Transport as _, seeded};
use tribunal_history::{Environment, NodeId};
use tribunal_proto::etcdserverpb as pb;
use tribunal_simulation::{Crash, Settings, SimEnv, Simulation};
use tribunal_store::defect::Defects;
use tribunal_store::service::{ApiError, method};
use tribunal_world::NoRecorder;

use super::{SimulatedCluster, SimulationWorld, initial_member_id, swarm, wire};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const QUOTA_BYTES: u64 = 60_000;
const VALUE_BYTES: usize = 10_000;
const ROUNDS: usize = 12;

/// Longer than a start and an election take.
const SETTLE_TIME: Duration = Duration::from_secs(8);

struct Scenario<'a> {
    world: &'a SimulationWorld,
    client: SimEnv,
}

impl Scenario<'_> {
    async fn call<M: Message + Default>(
        &self,
        node: NodeId,
        method: Method,
        request: impl Message,
    ) -> Result<M, ApiError> {
        let request = wire::Request {
            operation: 0,
            within: SETTLE_TIME,
            message: request.encode_to_vec().into(),
        };
        let response = self
            .client
            .transport()
            .call(initial_member_id(node), method, request.encode(), SETTLE_TIME)
            .await;
        let message = wire::decode_answer(response.expect("a response")).expect("well-formed")?;
        Ok(M::decode(message).expect("well-formed"))
    }

    async fn put(&self, node: NodeId, bytes: usize) -> Result<pb::PutResponse, ApiError> {
        let request = pb::PutRequest {
            key: "k".into(),
            value: vec![0; bytes].into(),
            ..pb::PutRequest::default()
        };
        self.call(node, method::PUT, request).await
    }

    async fn alarms(&self, node: NodeId, action: pb::alarm_request::AlarmAction) -> Vec<pb::AlarmMember> {
        let request = pb::AlarmRequest {
            action: action.into(),
            ..pb::AlarmRequest::default()
        };
        let response: Result<pb::AlarmResponse, _> = self.call(node, method::ALARM, request).await;
        response.expect("is served").alarms
    }

    async fn fill(&self, node: NodeId) {
        for _ in 0..20 {
            // A follower that lags may let one put exceed the quota, after which even a small one would not fit.
            self.alarms(node, pb::alarm_request::AlarmAction::Get).await;
            if let Err(error) = self.put(node, VALUE_BYTES).await {
                return assert_eq!(error, ApiError::no_space());
            }
        }
        panic!("the quota has no effect");
    }

    /// Deletes the key and compacts all of its history.
    async fn free_space(&self, node: NodeId) {
        let delete = pb::DeleteRangeRequest {
            key: "k".into(),
            ..pb::DeleteRangeRequest::default()
        };
        let deleted: pb::DeleteRangeResponse = self.call(node, method::DELETE_RANGE, delete).await.expect("deletes");
        let compact = pb::CompactionRequest {
            revision: deleted.header.expect("a header").revision,
            physical: false,
        };
        let compacted: Result<pb::CompactionResponse, _> = self.call(node, method::COMPACT, compact).await;
        compacted.expect("compacts");
    }

    async fn power_off(&self, nodes: &[NodeId]) {
        for &node in nodes {
            assert!(self.world.lifecycles.crash(node, Crash::MACHINE, "power failure"));
        }
        self.world.simulator.sleep(SETTLE_TIME).await;
    }

    async fn power_on(&self, nodes: &[NodeId]) {
        for &node in nodes {
            assert!(self.world.lifecycles.restart(node));
        }
        self.world.simulator.sleep(SETTLE_TIME).await;
    }

    /// Returns the number of rounds that ended with the alarm raised.
    async fn run(&self, seed: u64, rng: &mut ChaCha8Rng) -> usize {
        use pb::alarm_request::AlarmAction::{Deactivate, Get};

        self.world.ready().await.expect("starts");
        self.world.lifecycles.set_quota(QUOTA_BYTES);
        self.power_off(&NODES).await;
        self.power_on(&NODES).await;
        self.put(NODES[0], 1).await.expect("fits");
        let mut is_raised = false;
        let mut raised_rounds = 0;
        for round in 0..ROUNDS {
            let first = rng.random_range(0..3);
            let node = NODES[first];
            let other = NODES[(first + 1) % 3];
            match rng.random_range(0..6) {
                0 => {
                    self.fill(node).await;
                    is_raised = true;
                }
                1 => {
                    self.power_off(&[other]).await;
                    self.fill(node).await;
                    self.power_on(&[other]).await;
                    is_raised = true;
                }
                2 => {
                    self.alarms(node, Deactivate).await;
                    is_raised = false;
                }
                3 => {
                    self.free_space(node).await;
                    is_raised = false;
                }
                _ => {
                    let nodes: Vec<NodeId> = NODES.into_iter().filter(|_| rng.random()).collect();
                    self.power_off(&nodes).await;
                    self.power_on(&nodes).await;
                }
            }
            let listed = self.alarms(node, Get).await;
            assert_eq!(!listed.is_empty(), is_raised, "seed {seed}, round {round}");
            for node in NODES {
                assert_eq!(
                    self.alarms(node, Get).await,
                    listed,
                    "seed {seed}, round {round}, {node}"
                );
                let rejection = self.put(node, 1).await.err();
                assert_eq!(
                    rejection,
                    is_raised.then(ApiError::no_space),
                    "seed {seed}, round {round}, {node}"
                );
            }
            raised_rounds += usize::from(is_raised);
        }
        raised_rounds
    }
}

fn run(seed: u64) -> usize {
    let mut simulation = Simulation::new(Settings {
        seed,
        forget_evidence: true,
        ..Settings::default()
    });
    let stream = Stream {
        purpose: Purpose::Nemesis,
        a: 0,
        b: 0,
    };
    let cluster = SimulatedCluster {
        nodes: 3,
        spares: 0,
        heartbeat: Duration::from_millis(100),
        election: Duration::from_millis(1000),
        defects: Defects::new(),
        weather: Environment {
            // In every other seed, members restart and catch up from snapshots.
            snapshot_count: if seed.is_multiple_of(2) { 3 } else { 100_000 },
            entries_kept: 1,
            ..swarm::calm()
        },
    };
    let simulator = simulation.world();
    let world = SimulationWorld::boot(&simulator, &cluster, Arc::new(NoRecorder), None);
    let scenario = Scenario {
        world: &world,
        client: simulator.client(1),
    };
    let mut rng = seeded(seed, 0, stream);
    let ended = simulation.run_until(Duration::from_secs(1200), scenario.run(seed, &mut rng));
    assert!(
        simulator.findings().0.is_empty() && world.audited().findings.is_empty(),
        "seed {seed}"
    );
    ended.expect("ends in time")
}

#[test]
fn members_agree_on_the_quota_alarm() {
    let seeds = std::env::var("TRIBUNAL_SEEDS").map_or(2, |count| count.parse().expect("a number"));
    assert!((1..=seeds).map(run).sum::<usize>() > 0, "the alarm was never raised");
}
