//! Waits until the members answer and agree on a leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tribunal_history::NodeId;

use super::node::{Lifecycle, log_tail};
use super::shared::Shared;
use super::status::NodeStatus;
use crate::error::WorldError;
use crate::system::System;

/// Interval between checks whether the nodes are ready; each one polls them all.
const READY_LOOK: Duration = Duration::from_millis(50);

/// Number of log lines in an error.
const TAIL_LINES: usize = 15;

impl Shared {
    pub(super) async fn wait_until_ready(&self, within: Duration, starting: bool) -> Result<(), WorldError> {
        let deadline = Instant::now() + within;
        loop {
            let missing = match &self.config.system {
                System::File(file) => self.missing_described(file).await,
                System::Builtin(_) | System::Etcd(_) => self.missing(&self.observe().await),
            };
            if starting {
                self.check_alive()?;
            }
            let Some((node, what)) = missing else {
                return Ok(());
            };
            if Instant::now() > deadline {
                let log = self.log(node);
                let tail = log_tail(&log, TAIL_LINES);
                return Err(WorldError::NotReady {
                    within,
                    what,
                    log,
                    tail,
                });
            }
            tokio::time::sleep(READY_LOOK).await;
        }
    }

    fn check_alive(&self) -> Result<(), WorldError> {
        let mut state = self.lock();
        self.reap(&mut state);
        for node in state.nodes.values() {
            if let Lifecycle::Down { ending, .. } = node.lifecycle {
                let log = self.log(node.id);
                return Err(WorldError::DiedAtStart {
                    node: node.id,
                    status: ending.to_string(),
                    tail: log_tail(&log, TAIL_LINES),
                    log,
                });
            }
        }
        Ok(())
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
