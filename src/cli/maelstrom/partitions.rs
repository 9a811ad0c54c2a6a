//! Partitions the network repeatedly while clients work.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Direction, Fault, NemesisAction, NodeId, Select};
use tribunal_nemesis::NemesisRecorder as _;

use super::network::Network;
use tribunal_runner::recorder::Recorder;

/// A partition of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Partition {
    fault: Fault,
    /// The nodes that are cut off.
    nodes: Vec<NodeId>,
    /// Pairs of nodes; no message of the first reaches the second.
    pairs: Vec<(NodeId, NodeId)>,
}

impl Partition {
    /// Draws a partition that cuts off one node, or a minority, or leaves each node a majority that no other node sees.
    fn draw(nodes: &[NodeId], rng: &mut ChaCha8Rng) -> Self {
        let mut mixed = nodes.to_vec();
        mixed.shuffle(rng);
        let kinds = match nodes.len() {
            0..3 => 1,
            3 => 2,
            _ => 3,
        };
        let minority = (nodes.len() - 1) / 2;
        let (mut group, kind) = match rng.random_range(0..kinds) {
            1 => (mixed[..minority.max(1)].to_vec(), 1),
            kind => (mixed[..1].to_vec(), kind),
        };
        group.sort_unstable();
        let is_cut = |one: usize, other: usize| {
            if kind < 2 {
                return group.contains(&mixed[one]) != group.contains(&mixed[other]);
            }
            let apart = one.abs_diff(other);
            apart.min(mixed.len() - apart) > (mixed.len() / 2).div_ceil(2)
        };
        let indices = || 0..mixed.len();
        let pairs = indices()
            .flat_map(|one| indices().map(move |other| (one, other)))
            .filter(|(one, other)| is_cut(*one, *other))
            .map(|(one, other)| (mixed[one], mixed[other]))
            .collect();
        let select = Select::Nodes { nodes: group.clone() };
        let fault = match kind {
            0 => Fault::Isolate {
                select,
                direction: Direction::Both,
            },
            1 => Fault::Split { select },
            _ => Fault::Ring { select: Select::All },
        };
        let nodes = if kind == 2 { nodes.to_vec() } else { group };
        Self { fault, nodes, pairs }
    }
}

/// Creates partitions, with a mean of `interval` between the start and the end of each. Never returns.
pub async fn run(
    network: &Network,
    nodes: &[NodeId],
    interval: Duration,
    recorder: &Recorder,
    rng: &mut ChaCha8Rng,
    active: &mut Active,
) {
    if nodes.len() < 2 {
        return std::future::pending().await;
    }
    // The first partition comes early, so that a short test has one too.
    tokio::time::sleep(interval / 2).await;
    loop {
        let partition = Partition::draw(nodes, rng);
        recorder.nemesis(
            active.step,
            NemesisAction::Start,
            &partition.fault,
            &partition.nodes,
            "",
        );
        network.cut(partition.pairs.iter().copied());
        active.partition = Some(partition);
        tokio::time::sleep(interval.mul_f64(rng.random_range(0.5..1.5))).await;
        active.heal(network, recorder);
        tokio::time::sleep(interval.mul_f64(rng.random_range(0.5..1.5))).await;
    }
}

/// The active partition.
#[derive(Debug, Default)]
pub struct Active {
    step: u32,
    partition: Option<Partition>,
    /// Number of messages that partitions have stopped.
    pub stopped: u64,
}

impl Active {
    /// Ends the active partition, if there is one.
    pub fn heal(&mut self, network: &Network, recorder: &Recorder) {
        let stopped = network.heal();
        let Some(Partition { fault, nodes, .. }) = self.partition.take() else {
            return;
        };
        self.stopped += stopped;
        let (action, detail) = match stopped {
            0 => (NemesisAction::NoEffect, "no message was in its way".to_owned()),
            stopped => (NemesisAction::Effective, format!("{stopped} messages were stopped")),
        };
        recorder.nemesis(self.step, action, &fault, &nodes, &detail);
        recorder.nemesis(self.step, NemesisAction::Stop, &fault, &nodes, "");
        self.step += 1;
    }

    /// Returns the number of partitions so far.
    pub fn count(&self) -> u32 {
        self.step
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;

    use super::*;

    /// Partitions cut links in both directions and never from a node to itself; a ring leaves each node a majority.
    #[test]
    fn partitions_cut_some_links_and_not_all() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for count in 2..10_u16 {
            let nodes: Vec<NodeId> = (0..count).map(NodeId).collect();
            for _ in 0..50 {
                let partition = Partition::draw(&nodes, &mut rng);
                let pairs: BTreeSet<_> = partition.pairs.iter().copied().collect();
                assert!(!pairs.is_empty(), "{count}: {partition:?}");
                assert!(
                    pairs
                        .iter()
                        .all(|(one, other)| one != other && pairs.contains(&(*other, *one)))
                );
                if matches!(partition.fault, Fault::Ring { .. }) {
                    let hears = |node| usize::from(count) - pairs.iter().filter(|(_, to)| *to == node).count();
                    assert!(
                        nodes.iter().all(|node| hears(*node) > usize::from(count) / 2),
                        "{partition:?}"
                    );
                }
            }
        }
    }
}
