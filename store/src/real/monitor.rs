//! Logs when a member loses or regains contact with a quorum.

use std::convert::Infallible;
use std::time::Duration;

use tribunal_env::Env as _;

use super::env::RealEnv;
use crate::consensus::Node;
use crate::service::Consensus as _;

const PERIOD_MIN: Duration = Duration::from_millis(100);

/// Checks once per `period` how many voters this member can reach. Never returns.
pub(super) async fn report_quorum(node: &Node<RealEnv>, env: &RealEnv, period: Duration) -> Infallible {
    // `None` until the first quorum, because the members of a cluster start one after another.
    let mut had_quorum = None;
    loop {
        tokio::time::sleep(period.max(PERIOD_MIN)).await;
        let (mut voters, mut reachable) = (0, 0);
        for member in node.members().iter().filter(|member| !member.is_learner) {
            voters += 1;
            reachable += usize::from(member.id == node.id() || env.transport().is_reachable(member.id));
        }
        let has_quorum = reachable > voters / 2;
        match (had_quorum, has_quorum) {
            (None, false) => continue,
            (Some(true), false) => tracing::error!(
                reachable,
                voters,
                "quorum is lost; writes and linearizable reads fail until a majority of the voters is reachable"
            ),
            (Some(false), true) => tracing::info!(reachable, voters, "quorum is restored"),
            _ => {}
        }
        had_quorum = Some(has_quorum);
    }
}
