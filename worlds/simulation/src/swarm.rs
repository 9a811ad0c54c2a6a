//! Draws a configuration for each seed (swarm testing, Groce et al. 2012): a feature that is always on hides the bugs
//! that need it off.
//!
//! A seed that draws three nodes on a perfect network is as useful as one that draws five on a bad one. Each aspect has
//! its own stream of random numbers, so that a value given by hand changes no other.
//!
//! The load and the heartbeats determine the cost of a run. A higher load finds hardly more bugs, and openraft polls
//! its timers five times per heartbeat. Most seeds take frequent snapshots, or crashes during one would be very rare.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{Env as _, Purpose, Stream, seeded};
use tribunal_history::{Environment, Fault, FaultKind, NodeId, Schedule, Select, Step};
use tribunal_simulation::{Buggify, Delay, DiskSettings, Host, LinkSettings, SimEnv, World as Simulator};
use tribunal_store::wal;
use tribunal_workload::Mix;

use super::ABILITIES;

/// Default number of entries between snapshots, and number of them that a snapshot leaves in the log: more than most
/// runs of a minute make, and few enough that an hour's log does not stay in memory.
const SNAPSHOT_COUNT: u64 = 1_500;
const ENTRIES_KEPT: u64 = 200;

/// Number of heartbeats in an election timeout.
const HEARTBEATS: RangeInclusive<u64> = 5..=6;

/// Interval between compactions in a long run. Kubernetes compacts its etcd every five minutes, under a far smaller
/// load.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(90);

/// Number of revisions that such a compaction keeps.
const UPKEEP_KEEPS: u64 = 100;

/// The cluster and the load of a seed, where no option sets them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shape {
    /// Number of nodes.
    pub nodes: u16,
    /// Number of keys.
    pub keys: u32,
    /// Length of the longest values, in bytes.
    pub value_bytes: u32,
    /// Operations per second of all clients together.
    pub rate: f64,
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which a follower stands for election.
    pub election: Duration,
}

/// The faults of a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    /// The kinds of faults.
    pub kinds: BTreeSet<FaultKind>,
    /// Number of concurrent faults.
    pub tracks: u16,
    /// Mean time between the starts of two faults in each track.
    pub interval: Duration,
}

/// An aspect of the configuration, with its own random numbers.
#[derive(Clone, Copy)]
enum DrawPurpose {
    Nodes = 0,
    Keys = 1,
    Timers = 2,
    Delays = 3,
    Losses = 4,
    Disks = 5,
    Points = 6,
    Log = 7,
    Groups = 8,
    Tracks = 9,
    Interval = 10,
    Clocks = 11,
    Drift = 12,
    Roles = 13,
    Deletes = 14,
    Spares = 15,
    Values = 16,
    Skew = 17,
    Rate = 18,
}

fn rng(seed: u64, aspect: DrawPurpose) -> ChaCha8Rng {
    let stream = Stream {
        purpose: Purpose::Weather,
        a: aspect as u64,
        b: 0,
    };
    seeded(seed, 0, stream)
}

/// Returns the cluster and the load of a seed.
pub fn shape(seed: u64) -> Shape {
    // Five nodes cost twice as much as three, and seven twice as much again; they find little more. A single node that
    // forgets something cannot learn it from others.
    let nodes = match rng(seed, DrawPurpose::Nodes).random_range(0..100) {
        0..5 => 1,
        5..83 => 3,
        83..98 => 5,
        _ => 7,
    };
    let keys = rng(seed, DrawPurpose::Keys).random_range(3..=12);
    // Values of several sectors in every third seed: a value within one sector is never torn.
    let values = &mut rng(seed, DrawPurpose::Values);
    let are_long = values.random_ratio(1, 3);
    let long = values.random_range(512..=8_192);
    let value_bytes = if are_long { long } else { 0 };
    // An idle store has other problems than a busy one, and a run of it costs a third of the time.
    let rate = 10_u32 << rng(seed, DrawPurpose::Rate).random_range(0..=3);
    let timers = &mut rng(seed, DrawPurpose::Timers);
    // The shortest timeouts are still longer than the longest usual delay and sync together; the longest leave time for
    // an election during a fault of the default schedule.
    let election_ms: u64 = timers.random_range(3..=10) * 100;
    // A node requires at least five, as etcd does. More of them cost time and find nothing.
    let heartbeat_ms = election_ms / timers.random_range(HEARTBEATS);
    Shape {
        nodes,
        keys,
        value_bytes,
        rate: f64::from(rate),
        heartbeat: Duration::from_millis(heartbeat_ms),
        election: Duration::from_millis(election_ms),
    }
}

/// Returns the number of further nodes that can become members: enough for a single node to grow to three or five.
pub fn spares(seed: u64, nodes: u16) -> u16 {
    let drawn = rng(seed, DrawPurpose::Spares).random_range(1..=2);
    if nodes == 1 { 2 * drawn } else { drawn }
}

/// Returns the faults of a seed, chosen from those that are `possible`. If no option restricts these, a seed has only
/// some groups of them: a node that is killed all the time never lags, and a cluster that is always partitioned never
/// fills a disk.
pub fn faults(seed: u64, possible: &BTreeSet<FaultKind>) -> Faults {
    let groups: BTreeSet<&str> = possible.iter().map(|kind| kind.group()).collect();
    let is_all = ABILITIES.iter().all(|kind| possible.contains(kind));
    let draws = &mut rng(seed, DrawPurpose::Groups);
    // Each group with a probability of three quarters, or all groups if none was drawn.
    let on: BTreeSet<&str> = groups.into_iter().filter(|_| draws.random_ratio(3, 4)).collect();
    let is_on = |kind: &FaultKind| !is_all || on.is_empty() || on.contains(kind.group());
    Faults {
        kinds: possible.iter().copied().filter(is_on).collect(),
        tracks: rng(seed, DrawPurpose::Tracks).random_range(1..=3),
        interval: Duration::from_millis(rng(seed, DrawPurpose::Interval).random_range(1_500..=5_000)),
    }
}

/// Returns the maintenance of a long run, whatever faults its seed draws: periodic compactions, since otherwise all
/// revisions of an hour would stay in memory. A run of a minute needs none.
pub fn upkeep(seed: u64, time_limit: Duration) -> Schedule {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let compaction = |number: u32| Step {
        at_ms: millis(UPKEEP_INTERVAL.saturating_mul(number)),
        duration_ms: 1_000,
        fault: Fault::Compact {
            select: Select::Leader { otherwise: NodeId(1) },
            keep: UPKEEP_KEEPS,
        },
    };
    let is_within = |step: &Step| step.at_ms.saturating_add(2 * step.duration_ms) < millis(time_limit);
    Schedule {
        seed,
        steps: (1..).map(compaction).take_while(is_within).collect(),
        not_tried: Vec::new(),
    }
}

/// Returns the mix of client `number`. Some clients only read: a client that writes to an isolated leader blocks, and
/// does not see what that leader answers to reads. Some only write, and in half of the seeds some delete.
pub fn role(seed: u64, number: u32) -> Mix {
    let usual = Mix::default();
    let stream = Stream {
        purpose: Purpose::Weather,
        a: DrawPurpose::Roles as u64,
        b: u64::from(number),
    };
    match seeded(seed, 0, stream).random_range(0..8) {
        0..2 => Mix {
            writes: 0,
            swaps: 0,
            ..usual
        },
        2 => Mix { reads: 0, ..usual },
        3 if rng(seed, DrawPurpose::Deletes).random_bool(0.5) => Mix { deletes: 40, ..usual },
        _ => usual,
    }
}

/// Returns the environment of a seed.
pub fn environment(seed: u64) -> Environment {
    let calm = calm();
    let delays = &mut rng(seed, DrawPurpose::Delays);
    let delay_max_us = delays.random_range(500..=10_000);
    let delay_tail_ppm = delays.random_range(0..=20_000);
    let losses = &mut rng(seed, DrawPurpose::Losses);
    // Each of these faults is off in half of the seeds.
    let mut ppm = |max: u32| {
        let is_on = losses.random_bool(0.5);
        let ppm = losses.random_range(0..=max);
        if is_on { ppm } else { 0 }
    };
    let loss_ppm = ppm(20_000);
    let duplication_ppm = ppm(50_000);
    let reordering_ppm = ppm(50_000);
    let disks = &mut rng(seed, DrawPurpose::Disks);
    let sync_max_us = disks.random_range(300..=8_000);
    let sync_tail_ppm = disks.random_range(0..=40_000);
    let points = &mut rng(seed, DrawPurpose::Points);
    let is_on = points.random_bool(0.5);
    let points_act_ppm = points.random_range(1_000..=50_000);
    let clocks = &mut rng(seed, DrawPurpose::Clocks);
    // Far more than real clocks drift; heartbeats tolerate it.
    let is_skewed = clocks.random_bool(0.5);
    let drift_max_ppm = clocks.random_range(1_000..=200_000);
    let is_ahead = clocks.random_bool(0.5);
    let ahead_max_ms = clocks.random_range(1..=600_000);
    let log = &mut rng(seed, DrawPurpose::Log);
    // Small segments make the log start new ones all the time.
    let segment_bytes = 1 << log.random_range(12..=22_u32);
    // With frequent snapshots and a short log, nodes that lag need a snapshot.
    let is_short = log.random_bool(0.6);
    let short_count = log.random_range(10..=250);
    let short_kept = log.random_range(0..=80);
    let (snapshot_count, entries_kept) = if is_short {
        (short_count, short_kept)
    } else {
        (calm.snapshot_count, calm.entries_kept)
    };
    Environment {
        segment_bytes,
        snapshot_count,
        entries_kept,
        delay_max_us,
        delay_tail_ppm,
        loss_ppm,
        duplication_ppm,
        reordering_ppm,
        sync_max_us,
        sync_tail_ppm,
        points_enabled_ppm: if is_on { 250_000 } else { 0 },
        points_act_ppm,
        points_seldom_ppm: if is_on { 250_000 } else { 0 },
        drift_max_ppm: if is_skewed { drift_max_ppm } else { 0 },
        skew_max_ms: if is_ahead { ahead_max_ms } else { 0 },
        ..calm
    }
}

/// Returns an environment in which only the schedule's faults occur.
pub fn calm() -> Environment {
    let links = LinkSettings::default();
    let disk = DiskSettings::default();
    let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let ppm = |probability: f64| (probability * 1e6).round() as u32;
    Environment {
        segment_bytes: wal::Settings::default().segment_bytes,
        snapshot_count: SNAPSHOT_COUNT,
        entries_kept: ENTRIES_KEPT,
        delay_min_us: us(links.delay.min),
        delay_max_us: us(links.delay.max),
        delay_tail_ppm: ppm(links.delay.tail_chance),
        delay_tail_max_us: us(links.delay.tail_max),
        loss_ppm: ppm(links.loss),
        duplication_ppm: ppm(links.duplication),
        reordering_ppm: ppm(links.reordering),
        sync_min_us: us(disk.sync.min),
        sync_max_us: us(disk.sync.max),
        sync_tail_ppm: ppm(disk.sync.tail_chance),
        sync_tail_max_us: us(disk.sync.tail_max),
        points_enabled_ppm: 0,
        points_act_ppm: 0,
        points_seldom_ppm: 0,
        drift_max_ppm: 0,
        skew_max_ms: 0,
    }
}

/// Returns the link settings of this environment.
pub fn links(environment: &Environment) -> LinkSettings {
    LinkSettings {
        delay: delay_from_micros(
            (environment.delay_min_us, environment.delay_max_us),
            (environment.delay_tail_ppm, environment.delay_tail_max_us),
        ),
        loss: ppm_to_probability(environment.loss_ppm),
        duplication: ppm_to_probability(environment.duplication_ppm),
        reordering: ppm_to_probability(environment.reordering_ppm),
        ..LinkSettings::default()
    }
}

/// Returns the disk settings of this environment.
pub fn disk(environment: &Environment) -> DiskSettings {
    DiskSettings {
        sync: delay_from_micros(
            (environment.sync_min_us, environment.sync_max_us),
            (environment.sync_tail_ppm, environment.sync_tail_max_us),
        ),
        ..DiskSettings::default()
    }
}

/// Applies an environment.
pub(super) fn apply_environment(
    simulator: &Simulator,
    env: &SimEnv,
    environment: &Environment,
    nodes: impl IntoIterator<Item = NodeId>,
) {
    simulator.set_links(links(environment));
    for node in nodes {
        simulator.set_disk(node, disk(environment));
        simulator.set_drift(Host::Node(node), draw_clock_drift(env, node, environment.drift_max_ppm));
        simulator.leap(Host::Node(node), draw_clock_skew(env, node, environment.skew_max_ms));
    }
    simulator.set_buggify(Buggify {
        enabled: ppm_to_probability(environment.points_enabled_ppm),
        acts: ppm_to_probability(environment.points_act_ppm),
        acts_seldom: ppm_to_probability(environment.points_seldom_ppm),
    });
}

/// Returns the clock drift of a node, in parts per million.
fn draw_clock_drift(env: &SimEnv, node: NodeId, max_ppm: u32) -> i32 {
    let stream = Stream {
        purpose: Purpose::Weather,
        a: DrawPurpose::Drift as u64,
        b: u64::from(node.0),
    };
    // In thousandths of the maximum, so that with another maximum the same share is drawn.
    let share = i64::from(env.rng(stream).random_range(-1_000..=1_000_i32));
    i32::try_from(share * i64::from(max_ppm) / 1_000).unwrap_or(0)
}

/// Returns how far a node's clocks are ahead of true time at the start.
fn draw_clock_skew(env: &SimEnv, node: NodeId, max_ms: u32) -> Duration {
    let stream = Stream {
        purpose: Purpose::Weather,
        a: DrawPurpose::Skew as u64,
        b: u64::from(node.0),
    };
    let share = env.rng(stream).random_range(0..=1_000_u64);
    Duration::from_millis(share * u64::from(max_ms) / 1_000)
}

fn delay_from_micros((min_us, max_us): (u64, u64), (tail_ppm, tail_max_us): (u32, u64)) -> Delay {
    let min = Duration::from_micros(min_us);
    let max = Duration::from_micros(max_us).max(min);
    Delay {
        min,
        max,
        tail_chance: ppm_to_probability(tail_ppm),
        tail_max: Duration::from_micros(tail_max_us).max(max),
    }
}

fn ppm_to_probability(ppm: u32) -> f64 {
    f64::from(ppm.min(1_000_000)) / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_varies_by_seed_and_is_deterministic() {
        let all: Vec<(Shape, Environment)> = (0..50).map(|seed| (shape(seed), environment(seed))).collect();
        assert!(all.iter().any(|(shape, _)| shape.nodes == 5) && all.iter().any(|(shape, _)| shape.nodes == 3));
        assert!(all.iter().any(|(_, environment)| environment.loss_ppm == 0));
        assert!(
            all.iter()
                .any(|(_, environment)| environment.loss_ppm > 0 && environment.points_enabled_ppm > 0)
        );
        for (seed, (shape_before, environment_before)) in (0..).zip(&all) {
            assert_eq!((shape(seed), &environment(seed)), (*shape_before, environment_before));
            assert!(shape_before.election >= shape_before.heartbeat * 5);
        }
    }

    #[test]
    fn faults_vary_by_seed_within_requested_kinds() {
        let all: BTreeSet<FaultKind> = ABILITIES.into();
        let drawn: Vec<Faults> = (0..200).map(|seed| faults(seed, &all)).collect();
        for kind in &all {
            let with = drawn.iter().filter(|mix| mix.kinds.contains(kind)).count();
            assert!((100..200).contains(&with), "{kind} in {with} of 200 seeds");
        }
        assert!(
            drawn
                .iter()
                .all(|mix| !mix.kinds.is_empty() && mix.kinds.is_subset(&all))
        );
        let requested: BTreeSet<FaultKind> = [FaultKind::Kill, FaultKind::Pause].into();
        assert!((0..50).all(|seed| faults(seed, &requested).kinds == requested));
        assert!((0..200).all(|seed| faults(seed, &requested).tracks == drawn[seed as usize].tracks));
    }

    #[test]
    fn calm_environment_matches_simulator_defaults() {
        assert_eq!(links(&calm()), LinkSettings::default());
        assert_eq!(disk(&calm()), DiskSettings::default());
    }
}
