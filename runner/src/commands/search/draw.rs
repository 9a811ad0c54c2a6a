//! Makes one test from a seed, and describes it by its features.

use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools as _;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use tribunal_nemesis::walk;
use tribunal_world_process::DiskMode;

use super::aimed_trigger;
use super::load::HeavyLoad;
use super::requirements::ExercisedFeatureCounts;
use super::space::{CRASH_TEST_TIME_MIN, FaultChoice, SearchSpace};
use crate::backend::Test;
use crate::config::capabilities::Defaults;
use crate::config::resolve::{CallerOptions, partial_partitions};
use crate::config::search_table::ToleranceAssumption;
use crate::config::settings::values::{FaultTiming, LoadShape, PerNode};
use crate::config::variation::with_options;
use crate::config::{Registry, RunConfig};

/// Length of a test in which each of the default faults has a turn.
const BROAD_TIME_LIMIT: Duration = Duration::from_secs(24);

/// Length of a crash test of a cluster: one tour, and four times as long for its states.
const CRASH_TEST_TIME_LIMIT: Duration = Duration::from_secs(90);

/// Length of a test under heavy load. It is short, because it takes CPU time from the tests beside it.
const HEAVY_LOAD_TIME_LIMIT: Duration = Duration::from_secs(8);

/// Number of operations that must succeed in a test with triggers.
const TRIGGERED_OK_MIN: u64 = 40;

/// etcd's default election timeout. Runs usually have a shorter one.
const ETCD_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Something that a test has or lacks. The search reports which features it tried, and which ones a failure needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum TestFeature {
    Workload(String),
    Fault(String),
    FinalRestart,
    CrashTest,
    /// A crash state that level `ext4` does not allow. Only the example of a failure has it.
    PosixState,
    HeavyLoad,
    Trigger(String),
    /// A setting of the system, as `NAME=VALUE`.
    Setting(String),
    Assumes(ToleranceAssumption),
}

/// The settings of a test, with the options of its system apart, so that each can be removed.
#[derive(Clone, Debug)]
pub(super) struct TestSettings {
    pub config: RunConfig,
    /// Each as `NAME=VALUE`.
    pub options: Vec<String>,
}

/// Returns the workload among the features of a test.
pub(super) fn workload_of(features: &BTreeSet<TestFeature>) -> &str {
    match features.first() {
        Some(TestFeature::Workload(name)) => name,
        _ => "",
    }
}

/// A test of the search.
#[derive(Clone)]
pub(super) struct DrawnTest {
    /// The index of its strategy.
    pub case: usize,
    pub settings: TestSettings,
    pub test: Test,
    pub features: BTreeSet<TestFeature>,
}

impl SearchSpace {
    /// Draws the settings of a test. Those that the user has set stay as they are.
    pub fn draw(&self, case: usize, seed: u64) -> TestSettings {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(case as u64);
        let choice = &self.strategies[case].faults;
        let mut config = self.plain_config(case, seed);

        // The choices that matter most take turns, so that a short search reaches each of them.
        let round = seed / self.shards;
        let turn = (round + case as u64) % self.workloads.len() as u64;
        let is_usual = rng.random_bool(choice.usual_workload_chance());
        config.workload = Some(self.workloads[if is_usual { 0 } else { turn as usize }].clone());
        match choice {
            FaultChoice::CrashTest => return self.draw_crash_test(config, round),
            FaultChoice::SlowLinks => return self.draw_slow_links(config, rng),
            FaultChoice::PartialPartitions => return self.draw_partial_partitions(config, rng),
            FaultChoice::Walk => return self.draw_walk(config, seed % super::SEEDS / self.shards, rng),
            FaultChoice::PileUps => return self.draw_pile_ups(config, rng),
            FaultChoice::HeavyLoad(load) => return self.draw_heavy_load(config, *load, rng),
            _ => {}
        }

        self.draw_faults(&mut config, choice, round, rng);
        if self.base.time_limit.is_none() {
            config.time_limit = config.time_limit.max(Some(self.strategies[case].time_limit_min));
        }
        self.draw_load(&mut config, choice, rng);
        let options = self.draw_cluster(&mut config, choice, rng);
        TestSettings { config, options }
    }

    pub fn plain_config(&self, case: usize, seed: u64) -> RunConfig {
        let strategy = &self.strategies[case];
        let is_crash_test = matches!(strategy.faults, FaultChoice::CrashTest);
        let given = if is_crash_test { &self.crash_test } else { &self.base };
        RunConfig {
            name: strategy.name.clone(),
            // The states of a crash test are independent, so one failure does not spoil the others.
            fail_fast: !is_crash_test || given.fail_fast,
            no_sensitivity: true,
            is_part_of_search: true,
            ..given.with_seed(seed).with_limits(given.limits())
        }
    }

    /// A crash test varies the system's settings on its own, for each tour.
    fn draw_crash_test(&self, mut config: RunConfig, round: u64) -> TestSettings {
        // Replicas hide what one node loses, and one node recovers many times faster.
        let may_be_alone = self.base.nodes.is_none() && (self.takes_etcd_flags || self.table.nodes.contains(&1));
        if may_be_alone && round % 4 == 2 && !self.forbidden.contains(&ToleranceAssumption::PowerFailures) {
            config.nodes = Some(1);
        }
        if config.nodes == Some(1) {
            config.filesystem.get_or_insert_with(|| "ext4".to_owned());
            config.time_limit.get_or_insert(CRASH_TEST_TIME_MIN);
        }
        config.time_limit.get_or_insert(CRASH_TEST_TIME_LIMIT);
        TestSettings {
            config,
            options: Vec::new(),
        }
    }

    /// The largest value takes one or two seconds to transmit, which is longer than most fixed deadlines.
    fn draw_slow_links(&self, mut config: RunConfig, rng: &mut ChaCha8Rng) -> TestSettings {
        let bandwidth = u64::from(self.value_bytes_max) / pick(rng, &[1, 2]);
        config.bandwidth = Some(bandwidth.max(32 << 10));
        config.nemesis = Some("none".to_owned());
        if self.varies_disk {
            config.disk = Some(DiskMode::Real.name().to_owned());
        }
        TestSettings {
            config,
            options: Vec::new(),
        }
    }

    fn draw_partial_partitions(&self, mut config: RunConfig, rng: &mut ChaCha8Rng) -> TestSettings {
        config.partial_partitions = true;
        config.nemesis = Some("none".to_owned());
        config.time_limit.get_or_insert(partial_partitions::DEFAULT_TIME_LIMIT);
        if !self.table.nodes.is_empty() {
            config.nodes = config
                .nodes
                .or(Some(pick(rng, &self.table.nodes)).filter(|nodes| *nodes >= 3));
        }
        if self.varies_disk {
            config.disk = Some(DiskMode::Real.name().to_owned());
        }
        TestSettings {
            config,
            options: Vec::new(),
        }
    }

    /// The default timing lets a successor take over, and with so few keys it overwrites all of them.
    fn draw_pile_ups(&self, mut config: RunConfig, rng: &mut ChaCha8Rng) -> TestSettings {
        config.nemesis = Some("pause".to_owned());
        config.keys.get_or_insert(2);
        config.time_limit.get_or_insert(BROAD_TIME_LIMIT);
        if self.adapts_timing && config.nemesis_interval.is_none() {
            config.fault_timing = Some(FaultTiming::Adaptive);
        }
        if self.varies_disk {
            config.disk = Some(DiskMode::Real.name().to_owned());
        }

        let options = self.draw_settings(&mut config, 0.3, rng);
        TestSettings { config, options }
    }

    /// Three nodes have the most elections for their CPU time, but some bugs need five.
    fn draw_walk(&self, mut config: RunConfig, round: u64, rng: &mut ChaCha8Rng) -> TestSettings {
        let count = pick(rng, &[0, 1, 2]);
        let maintenance = self.maintenance.sample(rng, count).map(String::as_str);
        config.nemesis = Some(fault_list([walk::NAME].into_iter().chain(maintenance)));
        config.time_limit.get_or_insert(BROAD_TIME_LIMIT);
        config.final_restart |= self.survives_restart;
        if self.adapts_timing {
            config.fault_timing = Some(FaultTiming::Adaptive);
        }
        if self.varies_disk {
            // Nodes restart faster on the real disk.
            let loses_power = !self.forbidden.contains(&ToleranceAssumption::PowerFailures) && round % 2 == 1;
            let disk = if loses_power {
                DiskMode::Volatile
            } else {
                DiskMode::Real
            };
            config.disk = Some(disk.name().to_owned());
        }
        config.probes_usual_quorum = round % 4 == 3;
        if round.is_multiple_of(4) {
            let largest = self.table.nodes.iter().copied().max();
            config.nodes = config.nodes.or(largest).or(self.takes_etcd_flags.then_some(5));
        }

        // A short search has few walks, so the first has the default options, and the next take their values in turns.
        let mut options = self.draw_cluster_for_tour(&mut config, rng);
        let in_turn = |(name, values): (&String, &Vec<String>)| {
            let value = values.iter().rev().nth(round.checked_sub(2)? as usize)?;
            Some(format!("{name}={value}"))
        };
        let turns = Vec::from_iter(self.table.options.iter().filter_map(in_turn));
        if round == 1 || !turns.is_empty() {
            options = turns;
        }
        TestSettings { config, options }
    }

    /// Faults and the volatile disk would lower the throughput. The final restart shows what has not reached the files.
    fn draw_heavy_load(&self, mut config: RunConfig, load: HeavyLoad, rng: &mut ChaCha8Rng) -> TestSettings {
        load.apply_to(&mut config);
        config.nemesis = Some("none".to_owned());
        config.final_restart |= self.survives_restart;
        config.time_limit.get_or_insert(HEAVY_LOAD_TIME_LIMIT);
        if self.varies_disk {
            config.disk = Some(DiskMode::Real.name().to_owned());
        }

        let options = self.draw_settings(&mut config, 0.3, rng);
        TestSettings { config, options }
    }

    /// Returns a test with the faults and the workload that a pass still needs. The first one is like a default run.
    pub fn coverage_test_settings(&self, case: usize, seed: u64, exercised: &ExercisedFeatureCounts) -> TestSettings {
        let mut faults = BTreeSet::from_iter(self.usual_faults.iter().filter(|_| exercised.is_empty()));
        for names in self.required.missing_faults(exercised).into_values() {
            let mut possible = names.iter().filter(|name| self.faults.contains(name));
            let usual = possible
                .clone()
                .filter(|name| Defaults::default().nemesis.split(',').contains(name.as_str()))
                .collect_vec();
            faults.extend(possible.next().filter(|_| usual.is_empty()));
            faults.extend(usual);
        }

        let mut config = self.plain_config(case, seed);
        let missing = self.required.missing_workloads(exercised);
        config.workload = missing.first().copied().or(self.workloads.first()).cloned();
        config.time_limit.get_or_insert(BROAD_TIME_LIMIT);
        if self.varies_disk {
            let may_lose_power = !self.forbidden.contains(&ToleranceAssumption::PowerFailures);
            let needs_disk = faults.iter().any(|name| *name == "kill" || needs_volatile_disk(name));
            let disk = if may_lose_power && needs_disk {
                DiskMode::Volatile
            } else {
                DiskMode::Real
            };
            config.disk = Some(disk.name().to_owned());
        }
        config.final_restart |= self.survives_restart;
        config.probes_usual_quorum = self.base.nemesis.is_none();
        config.nemesis = Some(fault_list(faults.into_iter()));
        TestSettings {
            config,
            options: Vec::new(),
        }
    }

    fn draw_faults(&self, config: &mut RunConfig, choice: &FaultChoice, round: u64, rng: &mut ChaCha8Rng) {
        let mut faults: Vec<String> = match choice {
            FaultChoice::Subset(faults) => {
                let count = pick(rng, &[1, 1, 1, 2, 3]);
                faults.sample(rng, count).cloned().collect()
            }
            FaultChoice::Mixed => {
                // Every mix has a fault that can depose a leader, since the milder ones find little without it.
                let core = self
                    .faults
                    .iter()
                    .filter(|name| ["kill", "pause", "isolate"].contains(&name.as_str()));
                let core = core.cloned().collect_vec();
                let count = pick(rng, &[1, 1, 2, 3]);
                let others = self.faults.sample(rng, count).cloned().collect_vec();
                config.overlap = config.overlap.or(pick(rng, &[None, Some(2), Some(2), Some(3)]));
                core.choose(rng).cloned().into_iter().chain(others).collect()
            }
            FaultChoice::CrashPoints
            | FaultChoice::Tour { .. }
            | FaultChoice::CrashTest
            | FaultChoice::SlowLinks
            | FaultChoice::PartialPartitions
            | FaultChoice::HeavyLoad(_)
            | FaultChoice::Walk
            | FaultChoice::PileUps => {
                config
                    .trigger
                    .extend(choice.triggers().iter().copied().map(str::to_owned));
                Vec::new()
            }
            FaultChoice::OneTrigger => {
                let aimed = aimed_trigger::draw(&self.faults, self.knows_leader, round, rng);
                config.trigger = vec![aimed.trigger];
                let interval = if aimed.provoked_by.is_some() { 1_500 } else { 400 };
                config.nemesis_interval.get_or_insert(Duration::from_millis(interval));
                aimed.provoked_by.into_iter().collect()
            }
            FaultChoice::Fixed(list) => vec![list.clone()],
        };
        let is_scheduled = matches!(choice, FaultChoice::Subset(_) | FaultChoice::Mixed);
        if !matches!(choice, FaultChoice::Fixed(_) | FaultChoice::Tour { .. }) && rng.random_bool(0.5) {
            let count = pick(rng, &[1, 2, 3]);
            faults.extend(self.maintenance.sample(rng, count).cloned());
        }
        if config.trigger != self.base.trigger {
            // Triggers rest while a run is short of operations, and faults matter more here than one test's coverage.
            config.min_ok.get_or_insert(TRIGGERED_OK_MIN);
        }
        if is_scheduled {
            let interval = pick(rng, &[None, Some(400), Some(700), Some(1_500), Some(3_000)]);
            config.nemesis_interval = config.nemesis_interval.or(interval.map(Duration::from_millis));
            if self.adapts_timing && config.nemesis_interval.is_none() {
                // Some faults then last until the store has failed over, however long that takes.
                config.fault_timing = Some(FaultTiming::Adaptive);
            }
            if config.exclude.is_empty() && self.knows_leader && rng.random_bool(0.1) {
                // Followers then fall far behind one leader, which a failover would hide.
                config.exclude = vec!["leader".to_owned()];
            }
        }
        let seconds = match choice {
            // A scenario takes up to 15 s, and the last one is cut off.
            FaultChoice::CrashPoints | FaultChoice::Tour { .. } => pick(rng, &[24, 32]),
            _ if is_scheduled && config.nemesis_interval.is_some() => pick(rng, &[8, 12, 16]),
            _ => pick(rng, &[12, 20]),
        };
        config.time_limit.get_or_insert(Duration::from_secs(seconds));

        // A few tests do without the restart, since it repairs stale replicas before the final reads.
        config.final_restart |= self.survives_restart && rng.random_bool(0.85);
        let may_kill = !config.trigger.is_empty() || faults.iter().any(|name| name == "kill");
        if self.varies_disk {
            let is_volatile =
                !self.forbidden.contains(&ToleranceAssumption::PowerFailures) && may_kill && rng.random_bool(0.85);
            let needs_volatile = faults.iter().any(|name| needs_volatile_disk(name));
            let disk = if is_volatile || needs_volatile {
                DiskMode::Volatile
            } else {
                DiskMode::Real
            };
            config.disk = Some(disk.name().to_owned());
        }
        config.nemesis = Some(fault_list(faults.into_iter().sorted().dedup()));
    }

    fn draw_load(&self, config: &mut RunConfig, choice: &FaultChoice, rng: &mut ChaCha8Rng) {
        let (many, fast) = if self.uses_etcd_api { (8, 1_000.0) } else { (3, 600.0) };
        let mut keys = pick(rng, &[Some(1), Some(3), None, None, Some(100)]);
        let mut per_node = pick(rng, &[Some(1), None, None, Some(many)]);
        // Requests cost most of the CPU time, so low rates leave room for more clusters.
        let mut rate = pick(rng, &[Some(40.0), Some(40.0), Some(100.0), None, Some(600.0)]);
        let mut read_share = pick(rng, &[None, None, Some(0.2), Some(0.8)]);
        // Recoveries have two extremes that independent draws would hardly ever combine.
        match rng.random_range(0..10) {
            // Only writes move a tour along.
            _ if matches!(choice, FaultChoice::Tour { .. }) => {
                rate = pick(rng, &[Some(100.0), None, Some(400.0)]);
                read_share = Some(0.2);
            }
            _ if !matches!(choice, FaultChoice::CrashPoints | FaultChoice::OneTrigger) => {}
            // A node that was away has a large backlog.
            0..3 => (per_node, rate, read_share) = (Some(many), Some(fast), Some(0.2)),
            // A lost write is read before another write replaces it.
            3..7 => (keys, per_node, rate) = (Some(100), Some(1), Some(40.0)),
            _ => {}
        }
        config.keys = config.keys.or(keys);
        config.concurrency = config.concurrency.or(per_node.map(PerNode::each));
        config.rate = config.rate.or(rate);
        config.read_share = config.read_share.or(read_share);
        config.load = config.load.or(pick(rng, &[None, None, Some(LoadShape::Bursts)]));
        if self.uses_etcd_api && config.workload.as_deref() == Some("register") {
            config.value_bytes = config.value_bytes.or(pick(rng, &[None, None, Some(512), Some(16_384)]));
            config.delete_share = config.delete_share.or(pick(rng, &[None, None, Some(0.3)]));
        }
    }

    /// Draws the size and the settings of the cluster, and returns the options of its system file.
    fn draw_cluster(&self, config: &mut RunConfig, choice: &FaultChoice, rng: &mut ChaCha8Rng) -> Vec<String> {
        if let FaultChoice::Tour { .. } = choice {
            return self.draw_cluster_for_tour(config, rng);
        }
        config.nodes = config.nodes.or(self.table.nodes.choose(rng).copied());
        if self.takes_etcd_flags {
            config.nodes = config.nodes.or(pick(rng, &[Some(1), None, None, None, None, Some(5)]));
            config.snapshot_count = config.snapshot_count.or(pick(rng, &[None, Some(20), Some(200)]));
            if self.takes_catchup_entries && config.snapshot_count.is_some() {
                config.snapshot_catchup_entries = config.snapshot_catchup_entries.or(pick(rng, &[None, Some(10)]));
            }
        }
        // With etcd's own timing, its internal retries fall inside a failover. Scenarios would only get slower.
        let chance = match choice {
            FaultChoice::Fixed(_) => 0.6,
            FaultChoice::Subset(_) | FaultChoice::Mixed => 0.15,
            _ => 0.0,
        };
        let is_timed = config.election_timeout.is_some() || config.op_timeout.is_some();
        if self.takes_etcd_flags && !is_timed && rng.random_bool(chance) {
            config.election_timeout = Some(ETCD_ELECTION_TIMEOUT);
            config.op_timeout = Some(ETCD_ELECTION_TIMEOUT * 2);
        }
        self.draw_settings(config, 0.6, rng)
    }

    /// A tour needs peers, and gets the most out of frequent snapshots.
    fn draw_cluster_for_tour(&self, config: &mut RunConfig, rng: &mut ChaCha8Rng) -> Vec<String> {
        if self.takes_etcd_flags {
            config.snapshot_count.get_or_insert(pick(rng, &[20, 50]));
        }
        if self.takes_catchup_entries {
            config.snapshot_catchup_entries.get_or_insert(10);
        }
        self.draw_settings(config, 0.75, rng)
    }

    /// Draws etcd's flags, and returns the options of a system file, each with the given chance.
    fn draw_settings(&self, config: &mut RunConfig, chance: f64, rng: &mut ChaCha8Rng) -> Vec<String> {
        for choices in &self.etcd_flags {
            let flag = choices.choose(rng).filter(|_| rng.random_bool(0.3));
            config.etcd_flag.extend(flag.cloned());
        }
        let options = self.table.options.iter().filter_map(|(name, values)| {
            let value = values.choose(rng).filter(|_| rng.random_bool(chance))?;
            Some(format!("{name}={value}"))
        });
        options.collect()
    }

    /// Resolves the settings. Returns an error if they do not fit together, or assume more than the system claims.
    pub fn resolve(&self, case: usize, mut settings: TestSettings) -> anyhow::Result<DrawnTest> {
        let mut config = settings.config.clone();
        if !settings.options.is_empty() {
            config.system = Some(with_options(config.system(), &settings.options));
        }

        // These timeouts are not among the settings, so that no simplification can remove them and keep the load.
        let has_heavy_load = match self.strategies[case].faults {
            FaultChoice::HeavyLoad(load) if load.is_applied_to(&config) => {
                load.extend_timeouts(&mut config);
                true
            }
            _ => false,
        };

        let test = Test::new(&config, &Registry::default(), &CallerOptions::for_generated_test())?;
        let spec = &test.spec;
        let applicable = crate::config::nemesis::schedule::nemesis_plan(spec).applicable();
        if let Some(kind) = spec.nemesis.kinds.difference(&applicable).next() {
            anyhow::bail!("a cluster of {} is too small for {kind}", spec.cluster.nodes);
        }
        let mut features = BTreeSet::from([TestFeature::Workload(spec.clients.workload.name().to_owned())]);
        let triggered = spec
            .nemesis
            .triggers
            .triggers
            .iter()
            .map(|trigger| trigger.fault.kind());
        let kinds: BTreeSet<_> = applicable.into_iter().chain(triggered).collect();
        let faults = kinds
            .iter()
            .filter(|kind| **kind != tribunal_history::FaultKind::Recorded)
            .map(|kind| kind.name());
        features.extend(
            faults
                .chain(spec.nemesis.custom_names())
                .map(|name| TestFeature::Fault(name.to_owned())),
        );
        features.extend(config.trigger.iter().cloned().map(TestFeature::Trigger));
        features.extend(settings.options.iter().cloned().map(TestFeature::Setting));
        let flags = config.etcd_flag.iter().skip(self.base.etcd_flag.len());
        features.extend(flags.cloned().map(TestFeature::Setting));
        features.extend(config.final_restart.then_some(TestFeature::FinalRestart));
        features.extend(
            config
                .partial_partitions
                .then(|| TestFeature::Setting(partial_partitions::FLAG.to_owned())),
        );
        features.extend(config.crash_test.then_some(TestFeature::CrashTest));
        features.extend(has_heavy_load.then_some(TestFeature::HeavyLoad));
        if let Some(model) = config.consistency.as_ref().filter(|_| self.base.consistency.is_none()) {
            features.insert(TestFeature::Setting(format!("consistency={model}")));
        }
        features.extend(
            config
                .bandwidth
                .map(|bytes| TestFeature::Setting(format!("bandwidth={}KiB", bytes >> 10))),
        );
        if Some(spec.cluster.nodes) != self.crash_test.nodes {
            features.insert(TestFeature::Setting(format!("nodes={}", spec.cluster.nodes)));
        }
        let mut assumptions: BTreeSet<_> = kinds
            .iter()
            .filter_map(|kind| ToleranceAssumption::from_fault_kind(*kind))
            .collect();

        // After a restart of all nodes, a damaged one may be part of the first quorum.
        let damages_data =
            !assumptions.is_disjoint(&[ToleranceAssumption::Corruption, ToleranceAssumption::DataLoss].into());
        if damages_data && config.final_restart && !self.base.final_restart {
            settings.config.final_restart = false;
            return self.resolve(case, settings);
        }

        let may_kill = config.final_restart
            || spec.has_walk()
            || kinds.iter().any(|kind| ["kill", "disk"].contains(&kind.group()));
        if spec.disk_model().loses_unsynced_writes() && may_kill {
            assumptions.insert(ToleranceAssumption::PowerFailures);
        }
        if let Some(assumption) = assumptions.intersection(&self.forbidden).next() {
            anyhow::bail!(
                "the system does not claim to tolerate {}",
                assumption.key_and_description().1
            );
        }
        features.extend(assumptions.into_iter().map(TestFeature::Assumes));
        Ok(DrawnTest {
            case,
            settings,
            test,
            features,
        })
    }

    /// Returns the features that a long search tries.
    pub fn possible_features(&self) -> BTreeSet<TestFeature> {
        let mut features: BTreeSet<_> = self.workloads.iter().cloned().map(TestFeature::Workload).collect();
        features.extend(self.faults.iter().cloned().map(TestFeature::Fault));
        for choice in self.strategies.iter().map(|strategy| &strategy.faults) {
            features.extend(
                choice
                    .triggers()
                    .iter()
                    .map(|name| TestFeature::Trigger((*name).to_owned())),
            );
            features.extend(matches!(choice, FaultChoice::Walk).then(|| TestFeature::Fault(walk::NAME.to_owned())));
            features.extend(matches!(choice, FaultChoice::CrashTest).then_some(TestFeature::CrashTest));
            features.extend(matches!(choice, FaultChoice::HeavyLoad(_)).then_some(TestFeature::HeavyLoad));
        }
        features.extend(self.etcd_flags.concat().into_iter().map(TestFeature::Setting));
        for (name, values) in &self.table.options {
            features.extend(
                values
                    .iter()
                    .map(|value| TestFeature::Setting(format!("{name}={value}"))),
            );
        }
        if !self.forbidden.contains(&ToleranceAssumption::PowerFailures)
            && self.faults.iter().any(|name| name == "kill")
        {
            features.insert(TestFeature::Assumes(ToleranceAssumption::PowerFailures));
        }
        features
    }
}

/// Returns the value of `--nemesis` for these faults.
pub(super) fn fault_list(mut faults: impl Iterator<Item = impl std::fmt::Display>) -> String {
    Some(faults.join(","))
        .filter(|list| !list.is_empty())
        .unwrap_or_else(|| "none".to_owned())
}

fn needs_volatile_disk(name: &str) -> bool {
    let mut kinds = tribunal_history::FaultKind::ALL.iter();
    kinds.any(|kind| kind.name() == name && crate::config::resolve::needs_volatile_disk(kind))
}

fn pick<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}
