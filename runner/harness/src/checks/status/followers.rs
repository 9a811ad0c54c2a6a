//! The results of the waits for the followers.

use std::collections::BTreeMap;

use tribunal_history::status::StatusSample;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Finding, NodeId, Text, text};

use crate::verdict::{Assessment, BuiltInProperty};

/// How often each follower has caught up, or its first wait without a result. A later wait makes up for nothing, since
/// a restart or an election may have repaired the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct CatchUps(BTreeMap<NodeId, Result<u64, CatchUpGap>>);

/// The reason why a wait has neither seen a follower catch up, nor can blame it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CatchUpGap {
    Silent { since_ns: u64 },
    Slow { index: u64, target: u64 },
    NoWrites { since_ns: u64 },
}

/// A connected follower that has made no progress while its leader served.
#[derive(Clone, Debug)]
pub(crate) struct StuckFollower {
    /// Its last response.
    pub follower: StatusSample,
    pub since_ns: u64,
    /// The response of the leader at the start of the wait.
    pub leader: StatusSample,
}

impl CatchUps {
    pub(crate) fn add(&mut self, node: NodeId, result: Result<(), CatchUpGap>) {
        let known = self.0.entry(node).or_insert(Ok(0));
        *known = known.and_then(|count| result.map(|()| count + 1));
    }

    pub(crate) fn has_gap(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(Result::is_err)
    }

    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        matches!(self.0.get(&node), Some(Err(CatchUpGap::Silent { .. })))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `None` for a node that has led in every wait.
    pub(super) fn assess(&self, node: NodeId) -> Option<Assessment> {
        let reason = match *self.0.get(&node)? {
            Ok(count) => return Some(Assessment::from_observation_count(count, String::new())),
            Err(CatchUpGap::Silent { since_ns }) => {
                text!("{node} returned no index in its `status` from {} on", moment(since_ns))
            }
            Err(CatchUpGap::Slow { index, target }) => {
                text!("{node} made progress, but only reached index {index} of {target}")
            }
            Err(CatchUpGap::NoWrites { since_ns }) => {
                text!(
                    "{node} was behind from {} on, while no write succeeded",
                    moment(since_ns)
                )
            }
        };
        Some(Assessment::untested(reason).with_remedy("see its log, or raise --liveness-bound"))
    }
}

impl StuckFollower {
    pub(super) fn describe(&self) -> Text {
        let [own, target] = [&self.follower, &self.leader].map(|one| one.status.progress().unwrap_or_default());
        let name = self.follower.status.applied.map_or("commit", |_| "applied");
        text!(
            "{} stayed at {name} index {own} at least from {} to {}, although {} had already reached {target}",
            self.follower.node,
            moment(self.since_ns),
            moment(self.follower.time_ns),
            self.leader.node,
        )
    }

    pub(super) fn finding(&self) -> Finding {
        let sentence = text!(
            "{} did not catch up with its leader. All nodes were connected and writes succeeded, but {}.",
            self.follower.node,
            self.describe()
        );
        Finding {
            time_ns: self.since_ns,
            ..Finding::new(
                BuiltInProperty::FollowersCatchUp.id(),
                AnomalyClass::BrokenPromise,
                sentence,
            )
        }
    }
}
