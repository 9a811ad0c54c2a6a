//! Turns the state of a cluster into events: restarts, changes of leader, and bursts of traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_history::{Incarnation, NodeId, Term};
use tribunal_world_process::cluster::observer::{Control, Observer};

/// Time over which a burst is measured.
const BURST_WINDOW: Duration = Duration::from_millis(50);

/// A burst has at least so many times the node's average traffic.
const BURST_FACTOR: f64 = 4.0;

/// A burst has at least so many bytes.
const BURST_BYTES_MIN: u64 = 4 << 10;

/// Time after the end of a fault in which a node is assumed to lag.
const LAGS_FOR: Duration = Duration::from_secs(15);

/// The trigger engine's view of a cluster. See [`Observer`] for the one of processes.
pub(super) trait ClusterView: Send {
    /// Returns the incarnation of a node, or `None` if it is down.
    fn incarnation(&self, node: NodeId) -> Option<Incarnation>;
    fn is_ready(&self, node: NodeId) -> bool;
    fn disk(&self, node: NodeId) -> Option<Control>;
    fn received_bytes(&self, node: NodeId) -> u64;
    fn hurry(&self, is_hurried: bool);
}

impl ClusterView for Observer {
    fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        Some(self.running(node)?.incarnation)
    }

    fn is_ready(&self, node: NodeId) -> bool {
        self.running(node).is_some_and(|running| running.is_ready)
    }

    fn disk(&self, node: NodeId) -> Option<Control> {
        self.disk(node)
    }

    fn received_bytes(&self, node: NodeId) -> u64 {
        self.received_bytes(node)
    }

    fn hurry(&self, is_hurried: bool) {
        self.hurry(is_hurried);
    }
}

/// An event that was observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObservedEvent {
    Restart,
    LeaderChange,
    /// A lagging node received so many bytes at once.
    Burst(u64),
}

/// The last known state of the cluster.
#[derive(Debug, Default)]
pub(super) struct EventDetector {
    incarnations: BTreeMap<NodeId, Incarnation>,
    leader: Option<(NodeId, Term)>,
    lagging: BTreeMap<NodeId, LaggingNode>,
}

#[derive(Debug)]
struct LaggingNode {
    until: Duration,
    /// The start of the current window, and the bytes received before it.
    window: (Duration, u64),
}

impl EventDetector {
    /// Notes that a fault on `node` ends at `now`.
    pub(crate) fn mark_lagging(&mut self, node: NodeId, received: u64, now: Duration) {
        let until = now + LAGS_FOR;
        let window = (now, received);
        self.lagging.insert(node, LaggingNode { until, window });
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.map(|(node, _)| node)
    }

    /// Returns what has happened since the last call. `now` is the time since the start of the run.
    pub(crate) fn poll(
        &mut self,
        observer: &dyn ClusterView,
        nodes: &[NodeId],
        leader: Option<(NodeId, Term)>,
        now: Duration,
    ) -> Vec<(NodeId, ObservedEvent)> {
        let mut events = Vec::new();
        for &node in nodes {
            if let Some(incarnation) = observer.incarnation(node)
                && self
                    .incarnations
                    .insert(node, incarnation)
                    .is_some_and(|old| old != incarnation)
            {
                events.push((node, ObservedEvent::Restart));
            }
        }
        let previous = std::mem::replace(&mut self.leader, leader);
        if let Some((node, _)) = leader.filter(|_| previous.is_some() && previous != leader) {
            events.push((node, ObservedEvent::LeaderChange));
        }
        self.lagging.retain(|&node, lag| {
            let burst = lag.detect_catch_up_burst(observer.received_bytes(node), now);
            events.extend(burst.map(|bytes| (node, ObservedEvent::Burst(bytes))));
            burst.is_none() && now < lag.until
        });
        events
    }
}

impl LaggingNode {
    /// Returns the size of the burst, if the node is receiving one.
    fn detect_catch_up_burst(&mut self, received: u64, now: Duration) -> Option<u64> {
        let (began, before) = self.window;
        let bytes = received.saturating_sub(before);
        let length = now.saturating_sub(began);
        let usual = before as f64 * length.max(BURST_WINDOW).div_duration_f64(began.max(BURST_WINDOW));
        if length >= BURST_WINDOW {
            self.window = (now, received);
        }
        (bytes >= BURST_BYTES_MIN && bytes as f64 >= usual * BURST_FACTOR).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_detected_only_far_above_average_traffic() {
        let at = Duration::from_millis;
        // The node has received 100 kB a second, which is 5 kB a window.
        let mut lag = LaggingNode {
            until: at(60_000),
            window: (at(10_000), 1_000_000),
        };
        assert_eq!(lag.detect_catch_up_burst(1_006_000, at(10_050)), None);
        assert_eq!(
            lag.detect_catch_up_burst(1_106_000, at(11_050)),
            None,
            "a late poll sees more bytes"
        );
        assert_eq!(lag.detect_catch_up_burst(1_136_000, at(11_060)), Some(30_000));
    }
}
