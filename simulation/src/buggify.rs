//! Named fault points in the code under simulation, at which rare events can be made common.
//!
//! As in FoundationDB, each run enables some points, which are then triggered occasionally. A point that the code
//! rarely reaches gets a much higher probability, because it would otherwise almost never be triggered. Each node and
//! point has its own random stream.

use std::collections::BTreeMap;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};
use xxhash_rust::xxh3::xxh3_64;

use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::random::{nanos, random_bool};

/// Probabilities of named fault points.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Buggify {
    /// Probability that a point is enabled in this run, on all nodes alike.
    pub enabled: f64,
    /// Probability that an enabled point is triggered when it is passed.
    pub acts: f64,
    /// Probability for a point that the node has not reached for `RARE_POINT_INTERVAL`. The higher of the two
    /// applies.
    pub acts_seldom: f64,
}

/// A fault point counts as rare if a node has not reached it for this long.
pub(crate) const RARE_POINT_INTERVAL: Duration = Duration::from_millis(100);

impl Buggify {
    /// No point is triggered.
    pub const OFF: Self = Self {
        enabled: 0.0,
        acts: 0.0,
        acts_seldom: 0.0,
    };
}

/// The fault points of a run.
pub(crate) struct FaultPoints {
    settings: Buggify,
    /// True for enabled points; only points that were passed are known.
    enabled: BTreeMap<&'static str, bool>,
    streams: BTreeMap<(Host, &'static str), PointState>,
    acted: BTreeMap<&'static str, u64>,
}

/// State of a point on one node.
struct PointState {
    stream: ChaCha8Rng,
    /// Time of the last pass, in nanoseconds; `None` before the first.
    last: Option<u64>,
}

impl Default for FaultPoints {
    fn default() -> Self {
        Self {
            settings: Buggify::OFF,
            enabled: BTreeMap::new(),
            streams: BTreeMap::new(),
            acted: BTreeMap::new(),
        }
    }
}

impl FaultPoints {
    /// Sets the probabilities from now on.
    pub(crate) fn set_probabilities(&mut self, settings: Buggify) {
        self.settings = settings;
        self.enabled.clear();
    }

    /// Returns how often each point was triggered; points that never were are left out.
    pub(crate) fn trigger_counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.acted
    }
}

impl Kernel {
    /// Returns true if the point is triggered this time. If the host is to crash here, this does not return.
    pub(crate) fn buggify(&self, owner: HostIncarnation, point: &'static str) -> bool {
        self.pass_crash_point(owner, point);
        let now = self.now();
        let mut points = lock(&self.points);
        if points.settings == Buggify::OFF {
            return false;
        }
        let label = |host: u64| Stream {
            purpose: Purpose::Buggify,
            a: host,
            b: xxh3_64(point.as_bytes()),
        };
        let Buggify {
            enabled,
            acts,
            acts_seldom,
        } = points.settings;
        // Use the stream of the harness (host 0), so that a point is enabled on all nodes or on none.
        let decide = || random_bool(&mut seeded(self.seed, 0, label(0)), enabled);
        if !*points.enabled.entry(point).or_insert_with(decide) {
            return false;
        }
        let passed = points.streams.entry((owner.host, point)).or_insert_with(|| PointState {
            stream: seeded(self.seed, 0, label(owner.host.number())),
            last: None,
        });
        let before = passed.last.replace(now);
        let is_rare = before.is_none_or(|before| now.saturating_sub(before) >= nanos(RARE_POINT_INTERVAL));
        let probability = if is_rare { acts.max(acts_seldom) } else { acts };
        let is_acting = random_bool(&mut passed.stream, probability);
        if is_acting {
            *points.acted.entry(point).or_default() += 1;
        }
        is_acting
    }
}
