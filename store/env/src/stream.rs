//! Labelled streams of random numbers.

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use xxhash_rust::xxh3::xxh3_64;

/// Label of a stream of random numbers. Streams with different labels are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream {
    /// The purpose.
    pub purpose: Purpose,
    /// First number of the label, such as a node or a client.
    pub a: u64,
    /// Second number of the label, such as the other end of a link or a counter.
    pub b: u64,
}

/// Purposes of random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Purpose {
    /// Election timeouts.
    Election = 1,
    /// Operations of clients.
    Workload = 2,
    /// Pauses between the operations of clients.
    Pace = 3,
    /// Choice and times of faults.
    Nemesis = 4,
    /// Addresses and ports.
    Addresses = 5,
    /// Delays and losses on links.
    Network = 6,
    /// Data that a crash leaves on a disk.
    Disk = 7,
    /// The order of tasks.
    Scheduling = 8,
    /// Named fault points.
    Buggify = 9,
    /// Identifiers.
    Identity = 10,
    /// Settings of a run.
    Weather = 11,
    /// Any use in a test.
    Test = 255,
}

/// Returns the random numbers for `seed`, `incarnation` and the label `stream`.
pub fn seeded(seed: u64, incarnation: u32, stream: Stream) -> ChaCha8Rng {
    let mut label = [0_u8; 29];
    label[..8].copy_from_slice(&seed.to_le_bytes());
    label[8..12].copy_from_slice(&incarnation.to_le_bytes());
    label[12] = stream.purpose as u8;
    label[13..21].copy_from_slice(&stream.a.to_le_bytes());
    label[21..].copy_from_slice(&stream.b.to_le_bytes());
    ChaCha8Rng::seed_from_u64(xxh3_64(&label))
}

#[cfg(test)]
mod tests {
    use rand::Rng as _;

    use super::*;

    #[test]
    fn label_determines_random_stream() {
        let draw = |seed, incarnation, purpose, a| seeded(seed, incarnation, Stream { purpose, a, b: 0 }).next_u64();
        let first = draw(1, 0, Purpose::Test, 0);
        assert_eq!(first, draw(1, 0, Purpose::Test, 0));
        for other in [
            draw(2, 0, Purpose::Test, 0),
            draw(1, 1, Purpose::Test, 0),
            draw(1, 0, Purpose::Workload, 0),
            draw(1, 0, Purpose::Test, 1),
        ] {
            assert_ne!(first, other);
        }
    }
}
