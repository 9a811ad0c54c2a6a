//! The times at which a fault may have ended a node's process.
//!
//! An HTTP body without a length ends with its connection, so a client cannot tell a complete one from one that a kill has
//! cut short (RFC 9112, 6.3). Tribunal can, because it causes the kills.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use tribunal_history::NodeId;

use crate::support::lock;

#[derive(Debug, Default)]
pub(crate) struct StopWindows(Mutex<BTreeMap<NodeId, NodeWindows>>);

#[derive(Debug, Default)]
struct NodeWindows {
    open: u32,
    last_closed: Option<Instant>,
}

/// Closes a window when it is dropped.
pub(crate) struct OpenWindow<'a>(&'a StopWindows, Vec<NodeId>);

impl StopWindows {
    pub(crate) fn may_have_stopped(&self, node: NodeId, since: Instant) -> bool {
        let all = lock(&self.0);
        all.get(&node)
            .is_some_and(|windows| windows.open > 0 || windows.last_closed >= Some(since))
    }

    pub(crate) fn open_for_scope(&self, nodes: &[NodeId]) -> OpenWindow<'_> {
        self.open(nodes);
        OpenWindow(self, nodes.to_vec())
    }

    pub(crate) fn open(&self, nodes: &[NodeId]) {
        for &node in nodes {
            lock(&self.0).entry(node).or_default().open += 1;
        }
    }

    pub(crate) fn close(&self, nodes: &[NodeId]) {
        let mut all = lock(&self.0);
        for &node in nodes {
            let windows = all.entry(node).or_default();
            windows.open -= 1;
            windows.last_closed = Some(Instant::now());
        }
    }
}

impl Drop for OpenWindow<'_> {
    fn drop(&mut self) {
        self.0.close(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_request_that_overlaps_a_window_of_its_node_is_affected() {
        let stops = StopWindows::default();
        let began = Instant::now();
        let affected = |since| [1, 2].map(|node| stops.may_have_stopped(NodeId(node), since));

        let window = stops.open_for_scope(&[NodeId(1)]);
        assert_eq!(affected(began), [true, false]);

        drop(window);
        assert_eq!(affected(began), [true, false]);
        assert_eq!(affected(Instant::now() + Duration::from_millis(1)), [false, false]);
    }
}
