//! What a search can draw from: the workloads, faults and settings that the system, the machine and the user allow.

use std::collections::BTreeSet;
use std::time::Duration;

use tribunal_history::FaultKind;
use tribunal_history::campaign::CampaignPlan;
use tribunal_nemesis::walk;
use tribunal_nemesis::walk::situation::Situation;
use tribunal_workload::definition::Protocol;

use super::elections::ShortElections;
use super::ingredient::{Ingredient, Ingredients};
use super::load::HeavyLoad;
use super::requirements::CoverageRequirements;
use super::scope::{Scope, single_run_config, time_needed};
use crate::batch::plan::sanitize_name;
use tribunal_harness::backend::Backend;
use tribunal_harness::config::capabilities::Leadership;
use tribunal_harness::config::nemesis::trigger::{STALL, TOUR};
use tribunal_harness::config::quorum::suitable_workloads;
use tribunal_harness::config::resolve::{Feature, slow_links};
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
    /// The situations that its walks can reach.
    pub situations: Vec<Situation>,
    pub short_elections: ShortElections,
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
        let scope = Scope::new(given)?;
        let mut space = Self::new(given, &scope);
        space.add_strategies(&scope);
        space.ingredients = space.list_ingredients();
        Ok(space)
    }

    fn list_ingredients(&self) -> Ingredients {
        let mut all = Ingredients::from_iter(self.strategies.iter().flat_map(|one| one.faults.ingredients()));
        all.extend(self.workloads.iter().cloned().map(Ingredient::Workload));
        all.extend(self.faults.iter().cloned().map(Ingredient::Fault));
        all.extend(self.situations.iter().copied().map(Ingredient::of_situation));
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

    /// Returns the choices, without any strategy yet.
    fn new(given: &RunConfig, scope: &Scope) -> Self {
        let Scope { base, usual, kinds, .. } = scope;
        let system = &usual.system;
        let mut table = usual.checks.extensions.search.clone();
        table.options = varied_options(base, &table.options);

        let names = |kind: &FaultKind| kind.name().to_owned();
        let usual_kinds = usual.nemesis.kinds.intersection(kinds).map(names);
        let probes_quorum = base.quorum.is_some() || base.nemesis.is_none() && usual.usual_quorum_probes().is_some();
        let has_own_times = base.time_limit.is_some() || base.nemesis_interval.is_some() || base.fault_timing.is_some();
        let allows = |feature| usual.available(feature).is_ok();

        Self {
            base: base.clone(),
            crash_test: RunConfig {
                crash_test: true,
                nodes: Some(usual.cluster.nodes),
                nemesis: None,
                final_restart: false,
                quorum: None,
                ..given.clone()
            },
            backend: scope.backend.clone(),
            required: CoverageRequirements::new(given, usual, kinds),
            table,
            workloads: scope.workloads.clone(),
            faults: kinds.iter().map(names).chain(scope.custom_faults()).collect(),
            usual_faults: usual_kinds.chain(usual.nemesis.custom.clone()).collect(),
            maintenance: Vec::new(),
            situations: Vec::new(),
            short_elections: ShortElections::new(base, usual),
            sizes: scope.other_sizes(),
            quorum_workloads: if probes_quorum {
                suitable_workloads(None)
            } else {
                Vec::new()
            },
            strategies: Vec::new(),
            ingredients: Ingredients::new(),
            left_out: Vec::new(),
            forbidden: scope.forbidden.clone(),
            varies_disk: base.disk.is_none() && allows(Feature::VolatileDisk),
            takes_etcd_flags: system.takes_etcd_flags(),
            takes_catchup_entries: system.takes_catchup_entries,
            etcd_flags: etcd_flag_choices(base, system.takes_catchup_entries),
            uses_etcd_api: usual.clients.factory.protocol() == Protocol::Etcd,
            knows_leader: system.leadership != Leadership::Unknown,
            survives_restart: kinds.contains(&FaultKind::Kill)
                && allows(Feature::FinalRestart)
                && scope.sequence().is_none(),
            weakenable: scope.weakenable_workloads(),
            value_bytes_max: match system.takes_etcd_flags() {
                true => base.value_bytes.unwrap_or(slow_links::VALUE_BYTES),
                false => usual.padded_value_bytes(),
            },
            adapts_timing: !has_own_times && scope.sequence().is_none() && allows(Feature::AdaptiveTiming),
            has_build: system.declares(|file| file.build.is_some()),
        }
    }

    /// Adds each strategy that the scope allows, and notes why it leaves out the others. Their order decides what a seed
    /// draws. The weights give the tours a sixth of the time, and the crash tests and the walks about a quarter each.
    fn add_strategies(&mut self, scope: &Scope) {
        if let Some(sequence) = scope.sequence() {
            self.add_strategy(sequence, 1, FaultChoice::Fixed(sequence.clone()));
            self.leave_out("tours, crash tests and heavy load", "every test follows one sequence");
            return;
        }

        self.add_mixed_faults(scope);
        self.add_triggered_tests(scope);
        self.add_aimed_faults(scope);
        if self.strategies.is_empty() && !scope.widest.has_walk() {
            self.add_strategy("no-faults", 1, FaultChoice::Fixed("none".to_owned()));
        }
        self.add_heavy_load(scope);
        self.note_omitted_parts(scope);
        self.add_walk(scope);
        self.add_partial_partitions(scope);
    }

    fn add_mixed_faults(&mut self, scope: &Scope) {
        let built_in = scope.kinds.iter().filter(|kind| kind.group() == "maintenance");
        let custom = scope
            .custom_faults()
            .filter(|name| self.table.maintenance.contains(name));
        self.maintenance = built_in.map(|kind| kind.name().to_owned()).chain(custom).collect();

        if !self.faults.is_empty() {
            self.add_strategy(MIXED, 20, FaultChoice::Mixed);
        }
    }

    /// Adds crash points, tours and crash tests.
    fn add_triggered_tests(&mut self, scope: &Scope) {
        let Scope { base, usual, kinds, .. } = scope;
        let trigger_obstacle = first_unmet([
            (kinds.contains(&FaultKind::Kill), "the search may not kill nodes"),
            (base.trigger.is_empty(), "`--trigger` is set"),
            (
                base.fault_timing != Some(FaultTiming::Adaptive),
                "`--fault-timing adaptive` rules out triggers",
            ),
        ]);
        let trigger_obstacle = trigger_obstacle.or_else(|| scope.obstacle(Feature::Trigger("crash-points")));
        if trigger_obstacle.is_none() {
            self.add_strategy("crash-points", 11, FaultChoice::CrashPoints);
        }

        let is_cluster = usual.cluster.nodes > 1;
        let may_isolate = !scope.is_narrowed || !is_cluster || kinds.contains(&FaultKind::Isolate);
        let tour_obstacle = first_unmet([
            (self.survives_restart, "the search may not kill all nodes"),
            (may_isolate, "the listed faults do not include `isolate`"),
        ]);
        let tour_obstacle = tour_obstacle.or(trigger_obstacle);
        if let Some(reason) = first_unmet([(is_cluster, "the system has one node")]).or(tour_obstacle.clone()) {
            self.leave_out("tours", &reason);
        } else {
            self.add_strategy("scenarios", 12, FaultChoice::Tour { has_stalls: false });
            if !scope.is_narrowed && usual.available(Feature::Trigger(STALL)).is_ok() {
                self.add_strategy("stalls", 10, FaultChoice::Tour { has_stalls: true });
            }
        }

        // A crash test records a tour, so it needs all that a tour needs.
        match tour_obstacle.or_else(|| self.crash_test_obstacle(is_cluster)) {
            Some(reason) => self.leave_out("crash tests", &reason),
            None => self.add_strategy("crash-test", 30, FaultChoice::CrashTest),
        }
    }

    /// Adds pile-ups, slow links and sequences.
    fn add_aimed_faults(&mut self, scope: &Scope) {
        let Scope { base, usual, kinds, .. } = scope;
        if scope.widest.clients.pile_ups.readers > 0 && kinds.contains(&FaultKind::Pause) {
            self.add_strategy("pile-ups", 6, FaultChoice::PileUps);
        }

        let has_slow_links = usual.system.promises_progress_on_slow_links || self.table.tolerates_slow_links;
        if has_slow_links && kinds.contains(&FaultKind::LinkSlow) && base.trigger.is_empty() {
            self.add_strategy("slow-links", 6, FaultChoice::SlowLinks);
        }

        for name in scope.further_sequences() {
            self.add_strategy(name, 2, FaultChoice::Fixed(name.to_owned()));
        }
    }

    fn add_heavy_load(&mut self, scope: &Scope) {
        if let Some(reason) = self.heavy_load_obstacle(&scope.usual, &scope.kinds) {
            return self.leave_out("heavy load", &reason);
        }

        let load = HeavyLoad::new(&scope.usual);
        self.add_strategy("heavy-load", 1, FaultChoice::HeavyLoad(load));
        let remedy = format!(
            "to test them, pass `{}`; a slow store also needs a longer `--op-timeout` and `--liveness-bound`",
            load.flags()
        );
        self.leave_out("faults under heavy load", &remedy);
    }

    fn note_omitted_parts(&mut self, scope: &Scope) {
        if scope.omits_client_cuts {
            self.leave_out("isolate-clients", "it needs a client program, or etcd's API");
        }
        if self.uses_etcd_api && self.base.workload.is_none() && !self.workloads.iter().any(|name| name == "register") {
            let remedy = r#"they need `functions.register = ["read", "write", "cas"]` under [client]"#;
            self.leave_out("the walk's own clients, and probes of the quorum", remedy);
        }
        if scope.omits_members {
            self.leave_out(
                "changes of the members",
                "they need more nodes than `--nodes`; leave it out, or add `membership` to `--nemesis`",
            );
        }
    }

    fn add_walk(&mut self, scope: &Scope) {
        let usual = &scope.usual;
        let unsuitable = first_unmet([
            (usual.nemesis.triggers.is_empty(), "every test has triggers"),
            (
                !usual.system.may_hold_old_data,
                "the nodes may serve other users; add `majority-walk` to `--nemesis`",
            ),
        ]);
        let obstacle = first_unmet([(!scope.is_narrowed, "the listed faults do not include `majority-walk`")])
            .or_else(|| scope.obstacle(Feature::Walk))
            .or(unsuitable);

        if let Some(reason) = obstacle.filter(|_| !scope.widest.has_walk()) {
            return self.leave_out("walks between majorities", &reason);
        }
        self.add_strategy(walk::NAME, 40, FaultChoice::Walk);

        let (mut possible, left_out) = super::situations::possible_and_left_out(usual);
        let named = self
            .base
            .interrupt
            .iter()
            .flat_map(|name| Situation::matching(name))
            .flatten();
        let named = BTreeSet::from_iter(named);
        possible.retain(|one| named.is_empty() || named.contains(one));
        self.situations = possible;
        self.left_out.extend(left_out);
    }

    fn add_partial_partitions(&mut self, scope: &Scope) {
        if !scope.usual.system.promises_progress_under_partial_partitions && !self.table.tolerates_partial_partitions {
            return;
        }

        let is_open = !scope.is_narrowed && scope.base.trigger.is_empty();
        match first_unmet([(is_open, "the faults are listed")]).or_else(|| scope.obstacle(Feature::PartialPartitions)) {
            Some(reason) => self.leave_out("partial partitions", &reason),
            None => self.add_strategy("partial-partitions", 6, FaultChoice::PartialPartitions),
        }
    }

    fn leave_out(&mut self, tests: &str, reason: &str) {
        self.left_out.push(format!("{tests}: {reason}"));
    }

    fn heavy_load_obstacle(&self, usual: &RunSpec, kinds: &BTreeSet<FaultKind>) -> Option<String> {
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

    fn crash_test_obstacle(&self, is_cluster: bool) -> Option<String> {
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
            test.err().map(|error| format!("{error:#}"))
        })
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
fn first_unmet<const N: usize>(conditions: [(bool, &str); N]) -> Option<String> {
    conditions
        .into_iter()
        .find(|(is_met, _)| !is_met)
        .map(|(_, reason)| reason.to_owned())
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;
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
