//! Runs a toy openraft store in the simulator: three nodes, five clients, unreliable links, drifting clocks, power
//! losses, paused nodes.
//!
//! `cargo run --release -p tribunal-simulation --example toy -- SEED [SECONDS] [ack-before-sync]` prints one line,
//! which is always the same for the same arguments. The last word plants a bug: followers and leader acknowledge
//! entries before they are synced, and some seeds lose acknowledged writes.
//!
//! The store is in `toy/store.rs` and `toy/log.rs`. To simulate your own: run it on `SimRuntime`, give it the disk,
//! clock and transport of its `SimEnv`, and let it `serve`.

pub(crate) mod load;
pub(crate) mod store;

use std::collections::BTreeSet;
use std::time::Duration;

use tribunal_history::{MemberId, NodeId};
use tribunal_simulation::{Host, Settings, Simulation, trace::Digest};

/// The nodes.
pub(crate) const NODES: [u16; 3] = [1, 2, 3];

/// Result of a run.
#[derive(Debug, PartialEq)]
pub(crate) struct Outcome {
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Keys of acknowledged writes that are lost.
    pub lost: Vec<String>,
    /// Number of errors that the simulator found in the code.
    pub findings: u64,
    /// Hash of everything that happened.
    pub digest: Digest,
    /// The trace, if it is kept.
    pub trace: Option<Vec<u8>>,
}

/// Runs the cluster for `seconds` under faults, then heals it and looks for the acknowledged writes.
pub(crate) fn run(seed: u64, seconds: u64, acks_before_sync: bool, keep_trace: bool) -> Outcome {
    let mut simulation = Simulation::new(Settings {
        seed,
        keep_trace,
        ..Settings::default()
    });
    let world = simulation.world();
    for node in NODES {
        world.add_member(MemberId(node.into()), NodeId(node));
        let members: Vec<u64> = NODES.map(u64::from).to_vec();
        world.boot(NodeId(node), move |env| {
            store::run(env, node.into(), members.clone(), acks_before_sync)
        });
    }
    let end = Duration::from_secs(seconds);
    let clients: Vec<_> = (0..5)
        .map(|client| world.spawn(Host::Harness, load::write(world.clone(), client, end)))
        .collect();
    drop(world.spawn(Host::Harness, load::trouble(world.clone(), end)));
    let last = Duration::from_secs(60);
    let (acknowledged, map) = simulation
        .run_until(end + last, async {
            let mut acknowledged = BTreeSet::new();
            for client in clients {
                acknowledged.extend(client.await.expect("a client does not panic"));
            }
            world.sleep(Duration::from_secs(2)).await;
            (acknowledged, load::read(&world).await)
        })
        .expect("a healed cluster answers");
    let lost = acknowledged
        .iter()
        .filter(|key| !map.contains_key(*key))
        .cloned()
        .collect();
    let acknowledged = acknowledged.len();
    let findings = world.findings().1;
    Outcome {
        acknowledged,
        lost,
        findings,
        digest: simulation.digest(),
        trace: simulation.trace(),
    }
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let number = |index: usize, otherwise| words.get(index).and_then(|word| word.parse().ok()).unwrap_or(otherwise);
    let outcome = run(
        number(0, 1),
        number(1, 10),
        words.iter().any(|word| word == "ack-before-sync"),
        false,
    );
    println!(
        "{} acknowledged, lost {:?}, {} findings, {}",
        outcome.acknowledged, outcome.lost, outcome.findings, outcome.digest
    );
}
