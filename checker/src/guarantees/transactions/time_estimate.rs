//! Estimates when transactions took effect, in a file that has no times and many short sessions.
//!
//! The position of a transaction in a short session says little about its time. But it also follows the transactions
//! that it read from, by about the average interval between two writes of the key. This finds the times that best fit
//! all such distances, by weighted least squares.

use super::accesses::{Accesses, INITIAL};

/// Number of times that each estimate is adjusted to those of its neighbors.
const ROUNDS: usize = 60;

/// Returns a number for each transaction. `sessions` has the lengths of the sessions, which follow each other.
pub(super) fn estimate_times(sessions: &[usize], accesses: &Accesses) -> Vec<u64> {
    // Times run from 0 to 1. Two more nodes stand for the start and the end of the history.
    let start = accesses.nodes().len();
    let end = start + 1;
    let mut times = Vec::with_capacity(end + 1);
    let mut distances: Vec<(usize, usize, f64)> = Vec::new();
    for &length in sessions {
        let interval = 1.0 / (length + 1) as f64;
        let mut previous = start;
        for position in 1..=length {
            distances.push((previous, times.len(), interval));
            previous = times.len();
            times.push(position as f64 * interval);
        }
        distances.push((previous, end, interval));
    }
    times.extend([0.0, 1.0]);

    let mut versions = vec![1_u32; accesses.key_count()];
    for key in accesses.nodes().flat_map(|node| accesses.writes(node)) {
        versions[*key as usize] += 1;
    }
    for reader in accesses.nodes() {
        for &(key, writer) in accesses.reads(reader) {
            let writer = if writer == INITIAL { start } else { writer as usize };
            distances.push((writer, reader as usize, 1.0 / f64::from(versions[key as usize])));
        }
    }

    for _ in 0..ROUNDS {
        relax_times(&mut times, &distances, start);
    }
    times[..start]
        .iter()
        .map(|time| ((time + 1.0) * f64::from(u32::MAX)) as u64)
        .collect()
}

/// Moves each of the first `count` times toward the weighted mean of what its distances suggest.
fn relax_times(times: &mut [f64], distances: &[(usize, usize, f64)], count: usize) {
    /// Neighbors that both went all the way would swap places in every round.
    const DAMPING: f64 = 0.8;

    let mut pulls = vec![0.0; times.len()];
    let mut weights = vec![0.0; times.len()];
    for &(earlier, later, expected) in distances {
        // The variance of a random interval is the square of its mean.
        let weight = 1.0 / (expected * expected);
        let excess = times[later] - times[earlier] - expected;
        pulls[earlier] += weight * excess;
        pulls[later] -= weight * excess;
        weights[earlier] += weight;
        weights[later] += weight;
    }
    for node in 0..count {
        times[node] += DAMPING * pulls[node] / weights[node];
    }
}
