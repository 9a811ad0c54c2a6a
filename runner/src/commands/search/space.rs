//! What a search can draw from: the workloads, faults and settings that the system, the machine and the user allow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use itertools::Itertools as _;
use tribunal_history::FaultKind;
use tribunal_nemesis::Script;
use tribunal_workload::definition::Protocol;
use tribunal_world_process::DiskMode;

use super::required::Requirements;
use crate::backend::{Backend, Test};
use crate::batch::plan::plain;
use crate::config::capabilities::Leadership;
use crate::config::resolve::{SequenceTooLong, needs_volatile_disk};
use crate::config::search_table::{Assumption, SearchTable};
use crate::config::variation::{etcd_flags, varied_options};
use crate::config::{Registry, RunConfig};

/// Largest number of strategies, which keeps a search within the limits of a campaign.
const STRATEGIES_MAX: usize = 100;

/// The faults that generated scenarios use, if the system supports them.
const SCENARIO_KINDS: [FaultKind; 3] = [FaultKind::Kill, FaultKind::Pause, FaultKind::Isolate];

/// A way to choose the faults of a test. It is a case of the search's campaign.
pub(super) struct Strategy {
    pub name: String,
    /// Its share of the tests, relative to the other strategies.
    pub weight: u32,
    pub faults: FaultChoice,
    /// The time that one round of its sequence needs, or zero without one.
    pub time_limit_min: Duration,
}

/// The faults of a strategy.
pub(super) enum FaultChoice {
    /// One or a few of these.
    Subset(Vec<String>),
    /// A few of all faults, often at the same time.
    Mixed,
    /// A trigger, with nothing beside it but maintenance.
    Trigger(&'static str),
    /// One drawn trigger, which fires many times.
    OneTrigger,
    /// This value of `--nemesis`: a sequence, or `none`.
    Fixed(String),
}

impl FaultChoice {
    /// Returns true if the faults follow events or a sequence.
    pub fn is_aimed(&self) -> bool {
        matches!(self, Self::Trigger(_) | Self::OneTrigger) || matches!(self, Self::Fixed(list) if list != "none")
    }
}

/// The choices of a search.
pub(super) struct SearchSpace {
    /// The user's settings, which no test changes.
    pub base: RunConfig,
    pub backend: Backend,
    pub required: Requirements,
    pub table: SearchTable,
    pub workloads: Vec<String>,
    /// The names of all faults, including maintenance.
    pub faults: Vec<String>,
    pub maintenance: Vec<String>,
    pub strategies: Vec<Strategy>,
    /// The assumptions that no test may make.
    pub forbidden: BTreeSet<Assumption>,
    /// True if tests may choose between the real and the volatile disk.
    pub varies_disk: bool,
    /// True if the system takes etcd's flags, so that its size and its snapshots can be set without a file.
    pub takes_etcd_flags: bool,
    pub takes_catchup_entries: bool,
    /// The flags of a real etcd that make its rare work frequent. Each inner list has the choices for one setting.
    pub etcd_flags: Vec<Vec<String>>,
    pub uses_etcd_api: bool,
    pub knows_leader: bool,
    /// True if a run without timing flags would make its faults wait for the store.
    pub adapts_timing: bool,
    /// True if the system is built before each test.
    pub has_build: bool,
    /// Number of shards. Each has every so many seeds.
    pub shards: u64,
}

impl SearchSpace {
    /// Finds the choices by resolving tests, so that it agrees with `tribunal run` on what is possible.
    pub fn probe(base: &RunConfig, shards: u64) -> anyhow::Result<Self> {
        let registry = Registry::default();
        let resolve = |change: &dyn Fn(&mut RunConfig)| {
            let mut config = sample_config(base);
            change(&mut config);
            let mut test = config.test(&registry);

            // Unless the user has set the length of the tests, a sequence gets the time that it needs.
            if let Some(needed) = time_needed(&test).filter(|_| base.time_limit.is_none()) {
                config.time_limit = Some(needed);
                test = config.test(&registry);
            }
            test
        };
        let Test {
            backend, spec: usual, ..
        } = resolve(&|_| {})?;
        ensure!(
            !usual.system.has_virtual_time,
            "a search runs real processes; to search in simulation, use `tribunal simulate`"
        );
        let extensions = &usual.checks.extensions;
        let with_workload = |name: &str| resolve(&|config| config.workload = Some(name.to_owned()));
        let workloads: Vec<String> = match &base.workload {
            Some(list) => {
                let checked = list.split(',').map(|name| with_workload(name).map(|_| name.to_owned()));
                checked.try_collect()?
            }
            None => {
                let names = std::iter::once(usual.clients.workload.name());
                let names = names
                    .chain(registry.workloads().names())
                    .chain(extensions.workload_names());
                names
                    .unique()
                    .filter(|name| with_workload(name).is_ok())
                    .map(str::to_owned)
                    .collect()
            }
        };

        let named = base.nemesis.as_ref().or(extensions.nemesis.faults.as_ref());
        // A URL allows no faults, so there are none to list.
        let is_narrowed = named.is_some_and(|list| list != "all") || !base.url.is_empty();
        let widest = match is_narrowed {
            true => usual.clone(),
            false => {
                resolve(&|config| config.nemesis = Some("all".to_owned()))
                    .context("cannot list the faults")?
                    .spec
            }
        };
        let mut forbidden = extensions.search.not_tolerated.clone();
        if is_narrowed {
            let requested = widest.nemesis.kinds.iter().filter_map(|kind| Assumption::of(*kind));
            requested.for_each(|assumption| _ = forbidden.remove(&assumption));
        }
        match base.disk.as_deref() {
            Some(disk) if disk == DiskMode::Volatile.name() => _ = forbidden.remove(&Assumption::PowerFailures),
            // Some faults need the volatile disk, and would bring it back.
            Some(_) => _ = forbidden.insert(Assumption::PowerFailures),
            None if is_narrowed && widest.nemesis.kinds.iter().any(needs_volatile_disk) => {
                forbidden.remove(&Assumption::PowerFailures);
            }
            None => {}
        }
        let mut kinds = crate::config::nemesis::schedule::plan(&widest).applicable();
        kinds.retain(|kind| Assumption::of(*kind).is_none_or(|assumption| !forbidden.contains(&assumption)));
        if forbidden.contains(&Assumption::PowerFailures) {
            kinds.retain(|kind| !needs_volatile_disk(kind));
        }

        let mut table = extensions.search.clone();
        table.options = varied_options(base, &table);
        let volatile = resolve(&|config| config.disk = Some(DiskMode::Volatile.name().to_owned()));
        let takes_catchup_entries = resolve(&|config| config.snapshot_catchup_entries = Some(10)).is_ok();
        let mut space = Self {
            base: base.clone(),
            backend,
            required: Requirements::new(base, &usual, &kinds),
            workloads,
            faults: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
            maintenance: Vec::new(),
            strategies: Vec::new(),
            varies_disk: base.disk.is_none() && volatile.is_ok(),
            takes_etcd_flags: usual.system.takes_etcd_flags(),
            takes_catchup_entries,
            etcd_flags: etcd_flags(base, takes_catchup_entries),
            has_build: usual.system.has_build,
            shards,
            uses_etcd_api: usual.clients.factory.protocol() == Protocol::Etcd,
            knows_leader: usual.system.leadership != Leadership::Unknown,
            adapts_timing: usual.nemesis.adaptive_timing.is_some(),
            forbidden,
            table,
        };
        space.faults.extend(widest.nemesis.custom.iter().cloned());
        if let Some(sequence) = named.filter(|_| widest.nemesis.fixed_schedule.is_some()) {
            space.add(sequence, 1, FaultChoice::Fixed(sequence.clone()));
            return Ok(space);
        }
        let works = |trigger: &str| resolve(&|config| config.trigger = vec![trigger.to_owned()]).is_ok();
        let has_triggers = base.trigger.is_empty() && kinds.contains(&FaultKind::Kill) && works("crash-points");
        let has_scenarios = has_triggers && (!is_narrowed || SCENARIO_KINDS.iter().all(|kind| kinds.contains(kind)));
        space.add_strategies(&kinds, &widest.nemesis.custom, has_triggers, has_scenarios);
        if !is_narrowed {
            let sequences = extensions.nemesis.sequences.keys().map(String::as_str);
            for name in sequences.chain(Script::ALL.map(Script::name)) {
                if resolve(&|config| config.nemesis = Some(name.to_owned())).is_ok() {
                    space.add(name, 2, FaultChoice::Fixed(name.to_owned()));
                }
            }
        }
        if !is_narrowed || space.strategies.is_empty() {
            space.add("no-faults", 1, FaultChoice::Fixed("none".to_owned()));
        }
        Ok(space)
    }

    /// Adds the strategies for these faults. Those that find the most come first, for short budgets.
    fn add_strategies(
        &mut self,
        kinds: &BTreeSet<FaultKind>,
        custom: &[String],
        has_triggers: bool,
        has_scenarios: bool,
    ) {
        let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for kind in kinds {
            groups.entry(kind.group()).or_default().push(kind.name().to_owned());
        }
        let (maintenance, custom): (Vec<&String>, Vec<&String>) =
            custom.iter().partition(|name| self.table.maintenance.contains(name));
        self.maintenance = groups.remove("maintenance").unwrap_or_default();
        self.maintenance.extend(maintenance.into_iter().cloned());
        for (group, weight) in [("kill", 4), ("partition", 4), ("pause", 2)] {
            if let Some(faults) = groups.remove(group) {
                self.add(group, weight, FaultChoice::Subset(faults));
            }
        }
        if has_triggers {
            self.add("one-trigger", 5, FaultChoice::OneTrigger);
        }
        for (trigger, weight, is_possible) in [("scenarios", 3, has_scenarios), ("crash-points", 5, has_triggers)] {
            if is_possible {
                self.add(trigger, weight, FaultChoice::Trigger(trigger));
            }
        }
        if self.faults.len() > 1 {
            self.add("mixed", 4, FaultChoice::Mixed);
        }
        for name in custom {
            self.add(name, 2, FaultChoice::Subset(vec![name.clone()]));
        }
        if !self.maintenance.is_empty() {
            groups.insert("maintenance", self.maintenance.clone());
        }
        for (group, faults) in groups {
            self.add(group, 1, FaultChoice::Subset(faults));
        }
    }

    fn add(&mut self, name: &str, weight: u32, faults: FaultChoice) {
        let mut name = plain(name);
        while self.strategies.iter().any(|other| other.name == name) {
            name.push('_');
        }
        let time_limit_min = match &faults {
            FaultChoice::Fixed(list) => {
                let mut too_short = sample_config(&self.base);
                too_short.nemesis = Some(list.clone());
                too_short.time_limit = Some(Duration::from_millis(1));
                time_needed(&too_short.test(&Registry::default())).unwrap_or_default()
            }
            _ => Duration::ZERO,
        };
        if self.strategies.len() < STRATEGIES_MAX {
            self.strategies.push(Strategy {
                name,
                weight,
                faults,
                time_limit_min,
            });
        }
    }

    /// Returns the shortest time limit that allows a test of some strategy.
    pub fn time_limit_min(&self) -> Duration {
        let limits = self.strategies.iter().map(|strategy| strategy.time_limit_min);
        limits.min().unwrap_or_default()
    }
}

/// Returns the user's settings as those of a single run.
fn sample_config(base: &RunConfig) -> RunConfig {
    let mut config = base.with_seed(1);
    config.fail_fast = false;
    config.workload = config
        .workload
        .and_then(|list| list.split(',').next().map(str::to_owned));
    config
}

/// Returns the time limit that a test needs, if it was rejected as too short for its sequence.
fn time_needed(test: &anyhow::Result<Test>) -> Option<Duration> {
    let error: &SequenceTooLong = test.as_ref().err()?.downcast_ref()?;
    Some(error.needed)
}
