//! Pauses for workloads with leases. Each outlasts a lease, and most hit the leader.
//!
//! A leader that resumes after such a pause finds leases that have expired by its own clock, although clients have
//! renewed them with its successor. Between two pauses the members agree on a leader again, and clients get new leases.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{Fault, FaultKind, NodeId, Schedule, Select, Step};

/// Time before the first pause, in which the clients get leases, in milliseconds.
const WARM_UP_MS: u64 = 1_500;

/// Time by which a pause is longer than a lease, in milliseconds.
const BEYOND_MS: RangeInclusive<u64> = 500..=1_500;

/// Time between two pauses, in milliseconds.
const BETWEEN_MS: RangeInclusive<u64> = 900..=1_500;

/// Share of the pauses after the first one that the leader gets.
const OF_LEADER: f64 = 0.9;

/// Random stream of these draws, apart from the others of the schedule.
const STREAM: u64 = 2 << 32;

/// Draws the pauses for a whole run with this number of nodes.
pub(super) fn draw_pause_schedule(seed: u64, nodes: u16, time_limit: Duration, lease: Duration) -> Schedule {
    let stream = Stream {
        purpose: Purpose::Nemesis,
        a: 0,
        b: STREAM,
    };
    let mut rng = seeded(seed, 0, stream);
    let end = u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX);
    let lease = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX / 2);
    let mut steps = Vec::new();
    let mut at_ms = WARM_UP_MS;
    loop {
        let duration_ms = lease + rng.random_range(BEYOND_MS);
        let node = NodeId(rng.random_range(1..=nodes.max(1)));
        let is_leader = rng.random_bool(OF_LEADER) || steps.is_empty();
        // Clients notice the end of a lease after the pause.
        if at_ms.saturating_add(duration_ms + BETWEEN_MS.start()) > end {
            break;
        }
        let select = if is_leader {
            Select::Leader { otherwise: node }
        } else {
            Select::Nodes { nodes: vec![node] }
        };
        steps.push(Step {
            at_ms,
            duration_ms,
            fault: Fault::Pause { select },
        });
        at_ms += duration_ms + rng.random_range(BETWEEN_MS);
    }
    let not_tried = Vec::from_iter(steps.is_empty().then_some(FaultKind::Pause));
    Schedule { seed, steps, not_tried }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn pauses_outlast_lease_and_target_leader_first() {
        let drawn = draw_pause_schedule(7, 3, Duration::from_secs(60), Duration::from_secs(2));
        assert_eq!(
            drawn,
            draw_pause_schedule(7, 3, Duration::from_secs(60), Duration::from_secs(2))
        );
        assert!(drawn.steps.len() >= 12, "{} pauses", drawn.steps.len());
        assert_matches!(drawn.steps[0].fault.select(), Select::Leader { .. });
        for pair in drawn.steps.windows(2) {
            assert!(pair[0].duration_ms > 2_000);
            assert!(
                pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms,
                "one after the other"
            );
        }
        assert_eq!(drawn.not_tried, []);
    }

    #[test]
    fn reports_run_too_short_for_pause() {
        let drawn = draw_pause_schedule(7, 3, Duration::from_secs(3), Duration::from_secs(2));
        assert_eq!((drawn.steps, drawn.not_tried), (Vec::new(), vec![FaultKind::Pause]));
    }
}
