//! What a search can draw from: the workloads, faults and settings that the system, the machine and the user allow.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use itertools::Itertools as _;
use tribunal_checker::convergence::EVENTUAL;
use tribunal_history::FaultKind;
use tribunal_history::campaign::CampaignPlan;
use tribunal_nemesis::{Script, walk};
use tribunal_workload::definition::Protocol;
use tribunal_world_process::DiskMode;

use super::ingredient::{Ingredient, Ingredients};
use super::load::HeavyLoad;
use super::requirements::CoverageRequirements;
use crate::batch::plan::sanitize_name;
use tribunal_harness::backend::{Backend, Test};
use tribunal_harness::config::capabilities::Leadership;
use tribunal_harness::config::nemesis::trigger::{STALL, TOUR};
use tribunal_harness::config::quorum::suitable_workloads;
use tribunal_harness::config::resolve::{SequenceTooLong, needs_volatile_disk, slow_links};
use tribunal_harness::config::search_table::{SearchTable, ToleranceAssumption};
use tribunal_harness::config::settings::values::FaultTiming;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::config::variation::{etcd_flag_choices, varied_options};
use tribunal_harness::config::{Registry, RunConfig};

/// Largest number of strategies, which keeps a search within the limits of a campaign.
const STRATEGIES_MAX: usize = 100;

const MIXED: &str = "mixed";

/// The shortest time limits in which a tour gets through a few steps, and a crash test also tries some of their states.
pub(super) const TOUR_TIME_MIN: Duration = Duration::from_secs(12);
pub(super) const CRASH_TEST_TIME_MIN: Duration = Duration::from_secs(20);

/// The time that a test of slow links or partial partitions needs.
const PROBES_TIME_MIN: Duration = Duration::from_secs(30);

/// A way to choose the faults of a test. It is a case of the search's campaign.
#[derive(Clone)]
pub(super) struct Strategy {
    pub name: String,
    /// Its share of the time, relative to the other strategies.
    pub weight: u32,
    pub faults: FaultChoice,
    /// The shortest useful test, such as one round of its sequence.
    pub time_limit_min: Duration,
}

/// The faults of a strategy.
#[derive(Clone)]
pub(super) enum FaultChoice {
    /// The faults that are due, or a few of all faults, often at the same time.
    Mixed,
    /// Kills at crash points, with nothing beside them but maintenance.
    CrashPoints,
    Tour {
        has_stalls: bool,
    },
    CrashTest,
    /// Large values on links with little bandwidth.
    SlowLinks,
    /// A connected majority beside nodes that have only some of their links.
    PartialPartitions,
    /// Pauses that outlast a failover, with reads waiting at their end.
    PileUps,
    /// No faults, but many clients at a high rate.
    HeavyLoad(HeavyLoad),
    /// The walk between majorities.
    Walk,
    /// This value of `--nemesis`: a sequence, or `none`.
    Fixed(String),
}

impl FaultChoice {
    /// Returns the ingredients that all of its tests have.
    pub(crate) fn ingredients(&self) -> Ingredients {
        match self {
            Self::Walk => {
                let moves = walk::plan::opening_names().map(|name| Ingredient::Move(name.to_owned()));
                moves.chain([Ingredient::Fault(walk::NAME.to_owned())]).collect()
            }
            Self::CrashTest => [Ingredient::CrashTest].into(),
            Self::HeavyLoad(_) => [Ingredient::HeavyLoad].into(),
            Self::SlowLinks => [Ingredient::SlowLinks].into(),
            Self::PartialPartitions => [Ingredient::PartialPartitions].into(),
            Self::Fixed(name) if name != "none" => [Ingredient::Sequence(name.clone())].into(),
            _ => self
                .triggers()
                .iter()
                .map(|name| Ingredient::Trigger((*name).to_owned()))
                .collect(),
        }
    }

    /// Returns the chance that a test has the system's usual workload, once all are covered. Aimed faults are too rare to
    /// be spread evenly over the workloads.
    pub(crate) fn usual_workload_chance(&self) -> f64 {
        match self {
            Self::Tour { has_stalls: true } => 0.9,
            Self::CrashPoints => 0.4,
            Self::Fixed(list) if list != "none" => 0.4,
            _ => 0.0,
        }
    }

    /// Returns the values of `--trigger` that all of its tests have.
    pub(crate) fn triggers(&self) -> &'static [&'static str] {
        match self {
            Self::CrashPoints => &["crash-points"],
            Self::Tour { has_stalls: false } => &[TOUR],
            Self::Tour { has_stalls: true } => &[TOUR, STALL],
            _ => &[],
        }
    }

    /// Returns the typical length of its tests, relative to the shortest ones.
    pub(crate) fn relative_test_length(&self) -> u32 {
        match self {
            Self::CrashTest | Self::PartialPartitions => 5,
            Self::CrashPoints | Self::Tour { .. } | Self::SlowLinks => 2,
            _ => 1,
        }
    }
}

/// The choices of a search.
pub(super) struct SearchSpace {
    /// The user's settings, which no test changes, except that a heavy load or slow links extend timeouts.
    pub base: RunConfig,
    /// The settings of a crash test. Only they have the user's `--filesystem` and `--torn-sectors`.
    pub crash_test: RunConfig,
    pub backend: Backend,
    pub required: CoverageRequirements,
    pub table: SearchTable,
    pub workloads: Vec<String>,
    /// The names of all faults, including maintenance.
    pub faults: Vec<String>,
    /// Those of them that `tribunal run` would inject.
    pub usual_faults: Vec<String>,
    pub maintenance: Vec<String>,
    /// The numbers of nodes that tests may have besides the usual one.
    pub sizes: Vec<u16>,
    /// The workloads with which the quorum can be probed; none if the search leaves that out.
    pub quorum_workloads: Vec<String>,
    pub strategies: Vec<Strategy>,
    /// All that the tests can cover.
    pub ingredients: Ingredients,
    /// The kinds of test that have no strategy, each with the reason.
    pub left_out: Vec<String>,
    /// The assumptions that no test may make.
    pub forbidden: BTreeSet<ToleranceAssumption>,
    /// True if tests may choose between the real and the volatile disk.
    pub varies_disk: bool,
    /// True if the system takes etcd's flags, so that its size and its snapshots can be set without a file.
    pub takes_etcd_flags: bool,
    pub takes_catchup_entries: bool,
    /// The flags of a real etcd that make its rare work frequent. Each inner list has the choices for one setting.
    pub etcd_flags: Vec<Vec<String>>,
    pub uses_etcd_api: bool,
    pub knows_leader: bool,
    /// True if the system promises to survive a kill of all its nodes.
    pub survives_restart: bool,
    /// The workloads that can also be checked for eventual consistency, and are not yet.
    pub weakenable: Vec<String>,
    /// The size of the largest values that a test on slow links can write.
    pub value_bytes_max: u32,
    /// True if the user's flags let the faults wait for the store.
    pub adapts_timing: bool,
    /// True if the system is built before each test.
    pub has_build: bool,
}

impl SearchSpace {
    pub(crate) fn probe(given: &RunConfig) -> anyhow::Result<Self> {
        let mut space = Self::probe_choices(given)?;
        space.ingredients = space.list_ingredients();
        Ok(space)
    }

    fn list_ingredients(&self) -> Ingredients {
        let mut all = Ingredients::from_iter(self.strategies.iter().flat_map(|one| one.faults.ingredients()));
        all.extend(self.workloads.iter().cloned().map(Ingredient::Workload));
        all.extend(self.faults.iter().cloned().map(Ingredient::Fault));
        all.extend(self.sizes.iter().copied().map(Ingredient::size));
        all.extend((!self.quorum_workloads.is_empty()).then_some(Ingredient::Quorum));
        all.extend(self.etcd_flags.concat().into_iter().map(Ingredient::Setting));
        for (name, values) in &self.table.options {
            all.extend(
                values
                    .iter()
                    .map(|value| Ingredient::Setting(format!("{name}={value}"))),
            );
        }

        let kinds = self.faults.iter().filter_map(|name| name.parse().ok());
        let mut claims = Vec::from_iter(kinds.filter_map(ToleranceAssumption::from_fault_kind));
        let has_walk = all.contains(&Ingredient::Fault(walk::NAME.to_owned()));
        claims.extend((has_walk && self.table.tolerates_data_loss).then_some(ToleranceAssumption::DataLoss));
        let may_kill = self.faults.iter().any(|name| name == "kill");
        claims.extend(
            (may_kill && !self.forbidden.contains(&ToleranceAssumption::PowerFailures))
                .then_some(ToleranceAssumption::PowerFailures),
        );
        all.extend(claims.into_iter().map(Ingredient::Assumes));
        all
    }

    /// Finds the choices by resolving tests, so that it agrees with `tribunal run` on what is possible.
    fn probe_choices(given: &RunConfig) -> anyhow::Result<Self> {
        ensure!(
            given.bandwidth.is_none(),
            "a search chooses the bandwidth; set search.tolerates.slow_links = true, or use `tribunal run --bandwidth`"
        );
        ensure!(
            !given.partial_partitions,
            "set search.tolerates.partial_partitions = true, or use `tribunal run --partial-partitions`"
        );
        let base = &RunConfig {
            filesystem: given.filesystem.clone().filter(|_| given.crash_test),
            torn_sectors: given.torn_sectors && given.crash_test,
            ..given.clone()
        };
        let registry = Registry::default();
        let resolve = |change: &dyn Fn(&mut RunConfig)| {
            let mut config = single_run_config(base);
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
            !usual.kind.is_simulated(),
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
            let requested = widest
                .nemesis
                .kinds
                .iter()
                .filter_map(|kind| ToleranceAssumption::from_fault_kind(*kind));
            requested.for_each(|assumption| _ = forbidden.remove(&assumption));
        }
        match base.disk.as_deref() {
            Some(disk) if disk == DiskMode::Volatile.name() => {
                _ = forbidden.remove(&ToleranceAssumption::PowerFailures)
            }
            // Some faults need the volatile disk, and would bring it back.
            Some(_) => _ = forbidden.insert(ToleranceAssumption::PowerFailures),
            None if is_narrowed && widest.nemesis.kinds.iter().any(needs_volatile_disk) => {
                forbidden.remove(&ToleranceAssumption::PowerFailures);
            }
            None => {}
        }
        let mut kinds = tribunal_harness::config::spec::schedule::nemesis_plan(&widest).applicable();
        kinds.retain(|kind| {
            ToleranceAssumption::from_fault_kind(*kind).is_none_or(|needed| !forbidden.contains(&needed))
        });
        if forbidden.contains(&ToleranceAssumption::PowerFailures) {
            kinds.retain(|kind| !needs_volatile_disk(kind));
        }

        // A new member needs a further node.
        let has_node_limit = base.nodes.is_some() && !is_narrowed;
        let changes_members = |kind: &FaultKind| kind.group() == "membership";
        let omits_members = has_node_limit && kinds.iter().any(changes_members);
        kinds.retain(|kind| !(omits_members && changes_members(kind)));

        // These clients connect from Tribunal's own host, which no fault cuts off.
        let has_own_sockets = usual.system.has_declared_client() || usual.system.built_in_client.is_some();
        let omits_client_cuts = has_own_sockets && !is_narrowed && kinds.remove(&FaultKind::CutClients);

        let mut table = extensions.search.clone();
        table.options = varied_options(base, &table);
        let volatile = resolve(&|config| config.disk = Some(DiskMode::Volatile.name().to_owned()));
        let takes_catchup_entries = resolve(&|config| config.snapshot_catchup_entries = Some(10)).is_ok();
        let can_be_weakened = |name: &&String| {
            let weaker = resolve(&|config| {
                config.workload = Some((*name).clone());
                config.consistency = Some(EVENTUAL.to_owned());
            });
            let is_weak = usual.system.guarantee(name) == Some(EVENTUAL);
            base.consistency.is_none() && !is_weak && weaker.is_ok()
        };
        let usual_kinds = usual
            .nemesis
            .kinds
            .intersection(&kinds)
            .map(|kind| kind.name().to_owned());
        let mut sizes = table.nodes.clone();
        sizes.extend([1, 5].into_iter().filter(|_| usual.system.takes_etcd_flags()));
        sizes.retain(|nodes| {
            let resized = resolve(&|config| {
                config.nodes = Some(*nodes);
                config.nemesis = Some("none".to_owned());
                config.quorum = None;
            });
            base.nodes.is_none() && resized.is_ok_and(|test| test.spec.cluster.nodes != usual.cluster.nodes)
        });
        let probed = resolve(&|config| config.probes_usual_quorum = base.nemesis.is_none());
        let mut quorum_workloads = suitable_workloads(None);
        quorum_workloads.retain(|_| probed.as_ref().is_ok_and(|test| test.spec.config.quorum.is_some()));
        let has_own_times = base.time_limit.is_some() || base.nemesis_interval.is_some();
        let is_adaptive = resolve(&|config| config.fault_timing = Some(FaultTiming::Adaptive)).is_ok();

        let mut space = Self {
            sizes,
            quorum_workloads,
            ingredients: Ingredients::new(),
            base: base.clone(),
            crash_test: RunConfig {
                crash_test: true,
                nodes: Some(usual.cluster.nodes),
                nemesis: None,
                final_restart: false,
                quorum: None,
                ..given.clone()
            },
            usual_faults: usual_kinds.chain(usual.nemesis.custom.clone()).collect(),
            survives_restart: kinds.contains(&FaultKind::Kill)
                && usual.may_kill_all()
                && widest.nemesis.fixed_schedule.is_none(),
            weakenable: workloads.iter().filter(can_be_weakened).cloned().collect(),
            value_bytes_max: match usual.system.takes_etcd_flags() {
                true => base.value_bytes.unwrap_or(slow_links::VALUE_BYTES),
                false => usual.padded_value_bytes(),
            },
            backend,
            required: CoverageRequirements::new(given, &usual, &kinds),
            workloads,
            faults: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
            maintenance: Vec::new(),
            strategies: Vec::new(),
            left_out: Vec::new(),
            varies_disk: base.disk.is_none() && volatile.is_ok(),
            takes_etcd_flags: usual.system.takes_etcd_flags(),
            takes_catchup_entries,
            etcd_flags: etcd_flag_choices(base, takes_catchup_entries),
            has_build: usual.system.declares(|file| file.build.is_some()),
            uses_etcd_api: usual.clients.factory.protocol() == Protocol::Etcd,
            knows_leader: usual.system.leadership != Leadership::Unknown,
            adapts_timing: is_adaptive && base.fault_timing.is_none() && !has_own_times,
            forbidden,
            table,
        };
        let mut custom = widest.nemesis.custom.clone();
        custom.retain(|name| name != walk::NAME || !widest.has_walk());
        space.faults.extend(custom.iter().cloned());
        if let Some(sequence) = named.filter(|_| widest.nemesis.fixed_schedule.is_some()) {
            space.add_strategy(sequence, 1, FaultChoice::Fixed(sequence.clone()));
            space.leave_out("tours, crash tests and heavy load", "every test follows one sequence");
            return Ok(space);
        }
        let works = |trigger: &str| resolve(&|config| config.trigger = vec![trigger.to_owned()]).is_ok();
        let has_triggers = base.trigger.is_empty() && kinds.contains(&FaultKind::Kill) && works("crash-points");
        space.add_strategies(&kinds, &custom, has_triggers);

        // A crash test records a tour, so it needs all that a tour needs.
        let is_cluster = usual.cluster.nodes > 1;
        let may_isolate = !is_narrowed || !is_cluster || kinds.contains(&FaultKind::Isolate);
        let tour_obstacle = first_unmet([
            (space.survives_restart, "the search may not kill all nodes"),
            (may_isolate, "the listed faults do not include `isolate`"),
            (base.trigger.is_empty(), "`--trigger` is set"),
            (
                has_triggers,
                "triggers do not work here; `tribunal run --trigger crash-points` says why",
            ),
        ]);

        // The weights give the tours a sixth of the time, and the crash tests and the walks about a quarter each.
        if let Some(reason) = first_unmet([(is_cluster, "the system has one node")]).or(tour_obstacle) {
            space.leave_out("tours", reason);
        } else {
            space.add_strategy("scenarios", 12, FaultChoice::Tour { has_stalls: false });
            if !is_narrowed && works(STALL) {
                space.add_strategy("stalls", 10, FaultChoice::Tour { has_stalls: true });
            }
        }
        match tour_obstacle.or_else(|| space.crash_test_obstacle(is_cluster)) {
            Some(reason) => space.leave_out("crash tests", reason),
            None => space.add_strategy("crash-test", 30, FaultChoice::CrashTest),
        }

        if widest.clients.pile_ups.readers > 0 && kinds.contains(&FaultKind::Pause) {
            space.add_strategy("pile-ups", 6, FaultChoice::PileUps);
        }

        let has_slow_links = usual.system.promises_progress_on_slow_links || space.table.tolerates_slow_links;
        if has_slow_links && kinds.contains(&FaultKind::LinkSlow) && base.trigger.is_empty() {
            space.add_strategy("slow-links", 6, FaultChoice::SlowLinks);
        }
        if !is_narrowed {
            let sequences = extensions.nemesis.sequences.keys().map(String::as_str);
            for name in sequences.chain(Script::ALL.map(Script::name)) {
                if resolve(&|config| config.nemesis = Some(name.to_owned())).is_ok() {
                    space.add_strategy(name, 2, FaultChoice::Fixed(name.to_owned()));
                }
            }
        }
        if space.strategies.is_empty() && !widest.has_walk() {
            space.add_strategy("no-faults", 1, FaultChoice::Fixed("none".to_owned()));
        }

        if let Some(reason) = space.heavy_load_obstacle(&usual, &kinds) {
            space.leave_out("heavy load", reason);
        } else {
            let load = HeavyLoad::new(&usual);
            space.add_strategy("heavy-load", 1, FaultChoice::HeavyLoad(load));
            space.leave_out(
                "faults under heavy load",
                &format!(
                    "to test them, pass `{}`; a slow store also needs a longer `--op-timeout` and `--liveness-bound`",
                    load.flags()
                ),
            );
        }

        if omits_client_cuts {
            space.leave_out("isolate-clients", "it needs a client program, or etcd's API");
        }
        if space.uses_etcd_api && base.workload.is_none() && !space.workloads.iter().any(|name| name == "register") {
            let remedy = r#"they need `functions.register = ["read", "write", "cas"]` under [client]"#;
            space.leave_out("the walk's own clients, and probes of the quorum", remedy);
        }
        if omits_members {
            space.leave_out(
                "changes of the members",
                "they need more nodes than `--nodes`; leave it out, or add `membership` to `--nemesis`",
            );
        }

        let can_walk =
            resolve(&|config| config.nemesis = Some(walk::NAME.to_owned())).is_ok_and(|test| test.spec.has_walk());
        let walk_obstacle = first_unmet([
            (!is_narrowed, "the listed faults do not include `majority-walk`"),
            (can_walk, "they need three nodes that can be isolated or paused"),
            (usual.nemesis.triggers.is_empty(), "every test has triggers"),
            (
                !usual.system.may_hold_old_data,
                "the nodes may serve other users; add `majority-walk` to `--nemesis`",
            ),
        ]);
        match walk_obstacle.filter(|_| !widest.has_walk()) {
            Some(reason) => space.leave_out("walks between majorities", reason),
            None => space.add_strategy(walk::NAME, 40, FaultChoice::Walk),
        }

        if usual.system.promises_progress_under_partial_partitions || space.table.tolerates_partial_partitions {
            let obstacle = first_unmet([
                (!is_narrowed && base.trigger.is_empty(), "the faults are listed"),
                (
                    resolve(&|config| config.partial_partitions = true).is_ok(),
                    "they do not work here; `tribunal run --partial-partitions` says why",
                ),
            ]);
            match obstacle {
                Some(reason) => space.leave_out("partial partitions", reason),
                None => space.add_strategy("partial-partitions", 6, FaultChoice::PartialPartitions),
            }
        }
        Ok(space)
    }

    fn leave_out(&mut self, tests: &str, reason: &str) {
        self.left_out.push(format!("{tests}: {reason}"));
    }

    fn heavy_load_obstacle(&self, usual: &RunSpec, kinds: &BTreeSet<FaultKind>) -> Option<&'static str> {
        let base = &self.base;
        first_unmet([
            (base.concurrency.is_none(), "`--concurrency` is set"),
            (base.rate.is_none(), "`--rate` is set"),
            (
                base.nemesis.as_ref().is_none_or(|list| list == "all"),
                "`--nemesis` is set",
            ),
            (!usual.system.is_embedded(), "an embedded engine has one client"),
            // Such nodes may serve other users too.
            (
                kinds.contains(&FaultKind::Kill),
                "the search overloads only nodes that it may kill",
            ),
        ])
    }

    fn crash_test_obstacle(&self, is_cluster: bool) -> Option<&'static str> {
        // Only the system file can limit a crash test to plain kills, and only that of a cluster.
        let has_fair_crashes = !self.forbidden.contains(&ToleranceAssumption::PowerFailures)
            || self.crash_test.filesystem.is_some()
            || is_cluster && self.table.not_tolerated.contains(&ToleranceAssumption::PowerFailures);
        let has_time = self.base.time_limit.is_none_or(|limit| limit >= CRASH_TEST_TIME_MIN);
        let obstacle = first_unmet([
            (
                has_fair_crashes,
                "`--disk` or `search.tolerates` rules out power failures",
            ),
            (has_time, "`--time-limit` is too short for them"),
        ]);
        obstacle.or_else(|| {
            let test = single_run_config(&self.crash_test).test(&Registry::default());
            test.is_err()
                .then_some("they do not work with this system or these flags; `tribunal crash-test` says why")
        })
    }

    fn add_strategies(&mut self, kinds: &BTreeSet<FaultKind>, custom: &[String], has_triggers: bool) {
        let built_in = kinds.iter().filter(|kind| kind.group() == "maintenance");
        self.maintenance = built_in.map(|kind| kind.name().to_owned()).collect();
        self.maintenance.extend(
            custom
                .iter()
                .filter(|name| self.table.maintenance.contains(name))
                .cloned(),
        );

        if !self.faults.is_empty() {
            self.add_strategy(MIXED, 20, FaultChoice::Mixed);
        }
        if has_triggers {
            self.add_strategy("crash-points", 11, FaultChoice::CrashPoints);
        }
    }

    fn add_strategy(&mut self, name: &str, weight: u32, faults: FaultChoice) {
        let mut name = sanitize_name(name);
        while self.strategies.iter().any(|other| other.name == name) {
            name.push('_');
        }
        let time_limit_min = match &faults {
            FaultChoice::Fixed(list) => {
                let mut too_short = single_run_config(&self.base);
                too_short.nemesis = Some(list.clone());
                too_short.time_limit = Some(Duration::from_millis(1));
                time_needed(&too_short.test(&Registry::default())).unwrap_or_default()
            }
            FaultChoice::Tour { .. } => TOUR_TIME_MIN,
            FaultChoice::CrashTest => CRASH_TEST_TIME_MIN,
            FaultChoice::SlowLinks | FaultChoice::PartialPartitions => PROBES_TIME_MIN,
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

    /// Switches to the strategies of an earlier plan, if it has all of them.
    pub(crate) fn adopt_plan_strategies(&mut self, plan: &CampaignPlan) {
        let find = |name: &str| self.strategies.iter().find(|strategy| strategy.name == name);

        // Earlier releases had scenarios where no tour is possible, a strategy that repeated one trigger, and one for
        // each group of faults.
        let successor = |name: &str| {
            let is_group = FaultKind::ALL.iter().any(|kind| kind.group() == name);
            let is_mixed =
                is_group || name == "no-faults" || self.faults.iter().any(|fault| sanitize_name(fault) == name);
            match name {
                "scenarios" | "one-trigger" => find("crash-points").cloned(),
                _ => find(MIXED).filter(|_| is_mixed).map(|mixed| Strategy {
                    weight: 1,
                    ..mixed.clone()
                }),
            }
        };
        let kept = plan.cases.iter().map(|case| {
            Some(Strategy {
                name: case.name.clone(),
                ..find(&case.name).cloned().or_else(|| successor(&case.name))?
            })
        });
        if let Some(kept) = kept.collect() {
            self.strategies = kept;
        }
    }

    pub(crate) fn has_mixed_tests(&self) -> bool {
        self.strategies
            .iter()
            .any(|one| matches!(one.faults, FaultChoice::Mixed))
    }

    /// Returns the shortest time limit that allows a test of some strategy.
    pub(crate) fn time_limit_min(&self) -> Duration {
        let limits = self.strategies.iter().map(|strategy| strategy.time_limit_min);
        limits.min().unwrap_or_default()
    }
}

/// Returns the reason that belongs to the first condition that is false.
fn first_unmet<const N: usize>(conditions: [(bool, &'static str); N]) -> Option<&'static str> {
    conditions
        .into_iter()
        .find(|(is_met, _)| !is_met)
        .map(|(_, reason)| reason)
}

/// Returns the user's settings as those of a single run.
fn single_run_config(base: &RunConfig) -> RunConfig {
    let mut config = base.with_seed(1);
    config.fail_fast = false;
    config.is_part_of_search = true;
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

#[cfg(test)]
mod tests {
    use tribunal_history::campaign::{CampaignCase, Shard};

    use super::*;

    #[test]
    fn a_resumed_search_keeps_the_names_of_removed_strategies() {
        let mut space = SearchSpace::probe(&RunConfig::default()).expect("the bundled store");
        space.strategies.clear();
        space.add_strategy(MIXED, 1, FaultChoice::Mixed);
        space.add_strategy("crash-points", 1, FaultChoice::CrashPoints);

        let names = ["one-trigger", "partition", "no-faults"];
        let cases = names.map(|name| CampaignCase {
            name: name.to_owned(),
            flags: Vec::new(),
            seeds: 1,
        });
        space.adopt_plan_strategies(&CampaignPlan {
            name: "search".to_owned(),
            block: 1,
            shard: Shard { number: 1, of: 1 },
            started: String::new(),
            tribunal_version: String::new(),
            cases: cases.into(),
            accepted: Vec::new(),
        });

        assert_eq!(space.strategies.iter().map(|one| &one.name).collect_vec(), names);
        assert!(matches!(space.strategies[0].faults, FaultChoice::CrashPoints));
        assert!(matches!(space.strategies[1].faults, FaultChoice::Mixed));
    }
}
