//! Waits until the members answer and agree on a leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tribunal_history::NodeId;

use super::log_summary::log_summary;
use super::node::Lifecycle;
use super::shared::Shared;
use super::status::NodeStatus;
use crate::error::WorldError;
use crate::system::System;

/// Interval between checks whether the nodes are ready; each one polls them all.
const READY_LOOK: Duration = Duration::from_millis(50);

/// The interval grows up to this, so that the checks do not take CPU time from a system that starts slowly.
const READY_LOOK_MAX: Duration = Duration::from_millis(500);

impl Shared {
    pub(super) async fn wait_until_ready(&self, within: Duration, starting: bool) -> Result<(), WorldError> {
        let began = Instant::now();
        loop {
            let missing = match &self.config.system {
                System::File(file) => self.missing_described(file).await,
                System::Builtin(_) | System::Etcd(_) => self.missing(&self.observe().await),
            };
            if starting {
                self.check_startup()?;
            }
            let Some((node, what)) = missing else {
                return Ok(());
            };
            if began.elapsed() > within {
                return Err(self.not_ready(node, within, what));
            }
            tokio::time::sleep((began.elapsed() / 20).clamp(READY_LOOK, READY_LOOK_MAX)).await;
        }
    }

    /// Returns the error for a start that took too long, with the log of `node`.
    pub(super) fn not_ready(&self, node: NodeId, within: Duration, what: String) -> WorldError {
        let log = self.log(node);
        let tail = log_summary(&log);
        WorldError::NotReady {
            within,
            what,
            log,
            tail,
        }
    }

    /// Returns an error if the start cannot succeed any more: a node has exited, or one of its commands cannot work.
    pub(super) fn check_startup(&self) -> Result<(), WorldError> {
        let mut state = self.lock();
        self.reap(&mut state);
        for node in state.nodes.values() {
            if let Lifecycle::Down { ending, .. } = node.lifecycle {
                let log = self.log(node.id);
                return Err(WorldError::DiedAtStart {
                    node: node.id,
                    status: ending.to_string(),
                    tail: log_summary(&log),
                    log,
                });
            }
        }
        let Some((node, status, log)) = self.probes.fatal.get() else {
            return Ok(());
        };
        let log = self.directory(*node).join(log);
        Err(WorldError::DiedAtStart {
            node: *node,
            status: status.clone(),
            tail: log_summary(&log),
            log,
        })
    }

    /// Returns the first node that is not ready, or does not agree with the others on a leader, with the reason.
    fn missing(&self, statuses: &BTreeMap<NodeId, Result<NodeStatus, String>>) -> Option<(NodeId, String)> {
        let mut named = BTreeMap::new();
        for node in self.membership.members().into_keys() {
            match statuses.get(&node) {
                None => return Some((node, format!("{node} is down or paused"))),
                Some(Err(reason)) => return Some((node, format!("{node} does not answer: {reason}"))),
                Some(Ok(status)) => match status.leader {
                    None => return Some((node, format!("{node} knows no leader"))),
                    Some(leader) => named.insert(leader, node),
                },
            };
        }
        let (&leader, &node) = named.first_key_value()?;
        if named.len() > 1 {
            let names: Vec<String> = named
                .iter()
                .map(|(leader, node)| format!("{node} follows {leader}"))
                .collect();
            return Some((
                node,
                format!("the nodes do not agree on a leader: {}", names.join(", ")),
            ));
        }
        let known = statuses
            .values()
            .flatten()
            .any(|status| status.member == leader && status.leads());
        if !known {
            return Some((node, format!("the leader {leader} is none of the nodes that answer")));
        }
        let noted = self.lock().leaders.is_noted();
        (!noted).then(|| (node, format!("{leader} leads for a moment only")))
    }
}
