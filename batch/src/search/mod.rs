//! The search for bugs: many short tests, each with a few of the ingredients that a system allows.
//!
//! The first tests cover every ingredient once, and the later ones pairs of them. No test has all, because ingredients
//! suppress each other: a test with every fault spends little time on the one that matters, and a write repairs what a
//! pause in the writes would have exposed. This is swarm testing (Groce et al., ISSTA 2012).
//!
//! A search is a campaign whose cases are strategies.
//!
//! | Modules | Job |
//! |---|---|
//! | `space`, `ingredient`, `requirements` | what the system allows, and what a pass needs |
//! | `draw`, `load`, `test` | make a test |
//! | `order`, `coverage`, `situations`, `known_failures` | choose the next test, and step around known failures |
//! | `execute`, `perform`, `cutoff`, `observations` | run the tests within the budget |
//! | `occurrences`, `causes`, `reduce` | tell failures apart, and make their tests smaller |
//! | `journal`, `summary`, `grid`, `advice` | what a campaign's files and pages have no field for |

mod advice;
mod causes;
mod coverage;
mod cutoff;
mod draw;
mod elections;
mod execute;
mod grid;
mod ingredient;
pub(crate) mod journal;
mod known_failures;
mod load;
mod observations;
mod occurrences;
mod order;
mod perform;
mod reduce;
mod requirements;
mod scope;
mod situations;
mod space;
pub(crate) mod summary;
mod test;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use itertools::Itertools as _;
use tribunal_history::campaign::{CampaignCase, CampaignPlan, Shard};

use self::coverage::Coverage;
pub use self::execute::SearchEvent;
use self::ingredient::{Ingredient, format_by_kind};
use self::order::TestScheduler;
use self::space::{FaultChoice, SearchSpace};
use crate::batch::folder::{BLOCKS_MAX, load_plan};
use crate::batch::resume::has_finished;
use tribunal_harness::config::resolve::ignored::{IgnoredSetting, SettingUsage};
use tribunal_harness::config::settings::draw_seed;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::support::STAMP;

/// Number of seeds of each strategy, which is more than a day of tests can use.
const SEEDS: u64 = 10_000;

/// A random seed of a search stays below this, so that the seeds of its tests are short enough to read.
const RANDOM_SEED_LIMIT: u64 = 100_000;

/// A search that is ready to run.
pub struct Search {
    plan: CampaignPlan,
    space: SearchSpace,
    budget: Duration,
    jobs: Option<usize>,
    /// The classes of crash states that an earlier search has tried.
    tried_before: BTreeMap<String, u64>,
    coverage_before: Coverage,
}

impl Search {
    /// Plans a search. Settings that `config` has apply to every test, and the search draws the others. If `out` holds
    /// an earlier search, its seed is the default.
    ///
    /// # Errors
    /// Returns an error if no test can be made from these settings.
    pub fn new(config: &RunConfig, budget: Duration, shard: Shard, out: Option<&Path>) -> anyhow::Result<Self> {
        let resumed = out.and_then(|out| load_plan(out).ok());
        let block = match config.seed.or(resumed.as_ref().map(|plan| plan.block)) {
            Some(0) => BLOCKS_MAX,
            Some(seed) => seed,
            None => {
                ensure!(shard.of == 1, "all shards need the same seed; pass --seed");
                draw_seed()? % RANDOM_SEED_LIMIT + 1
            }
        };
        ensure!(block <= BLOCKS_MAX, "--seed can be at most {BLOCKS_MAX} in a search");
        let mut space = SearchSpace::probe(config)?;
        let has_crash_tests = space
            .strategies
            .iter()
            .any(|one| matches!(one.faults, FaultChoice::CrashTest));
        ensure!(
            has_crash_tests || config.filesystem.is_none() && !config.torn_sectors,
            "--filesystem and --torn-sectors apply to crash tests, which this system or these flags rule out; leave them out"
        );

        // An unfinished search goes on with its own strategies, even if a later release has added others.
        if let Some(plan) = resumed.filter(|_| out.is_some_and(|out| has_finished(out).is_ok_and(|has| !has))) {
            space.adopt_plan_strategies(&plan);
        }

        let mut fixed = config.flags();
        let usual = RunConfig::default().flags();
        fixed.retain(|flag, value| flag != "seed" && usual.get(flag) != Some(value));
        let flags: Vec<String> = fixed.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
        let cases = space.strategies.iter().map(|strategy| CampaignCase {
            name: strategy.name.clone(),
            flags: flags.clone(),
            seeds: SEEDS,
        });
        let plan = CampaignPlan {
            name: "search".to_owned(),
            block,
            shard,
            started: jiff::Timestamp::now().strftime(STAMP).to_string(),
            tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
            cases: cases.collect(),
            accepted: space.table.accepted.clone(),
        };
        Ok(Self {
            plan,
            space,
            budget,
            jobs: None,
            tried_before: BTreeMap::new(),
            coverage_before: Coverage::default(),
        })
    }

    /// Sets the number of concurrent tests. By default, it follows the machine's idle time.
    pub fn set_jobs(&mut self, jobs: usize) {
        self.jobs = Some(jobs);
    }

    /// Continues with the ingredients and the crash states that the search in `baseline` has not tried.
    ///
    /// # Errors
    /// Returns an error if the journal of that search cannot be read.
    pub fn continue_from(&mut self, baseline: &Path) -> anyhow::Result<()> {
        let entries = journal::read(baseline)?.unwrap_or_default();
        self.coverage_before = Coverage::continuing(&entries, &self.space.ingredients);
        for entry in entries {
            let journal::JournalEntry::CrashStates(tried) = entry else {
                continue;
            };
            for (class, count) in tried {
                let known = self.tried_before.entry(class).or_default();
                *known = count.max(*known);
            }
        }
        Ok(())
    }

    /// Returns a text that changes when the system does.
    pub fn fingerprint(&self) -> String {
        tribunal_harness::backend::fingerprint::fingerprint([&self.space.backend])
    }

    /// Returns the plan of the campaign that holds the results.
    pub fn plan(&self) -> &CampaignPlan {
        &self.plan
    }

    /// Returns the user's settings that have no effect on any test of the search.
    pub fn ignored_settings(&self) -> Vec<IgnoredSetting> {
        let space = &self.space;
        let faults = match &space.strategies[..] {
            [only] if let FaultChoice::Fixed(list) = &only.faults => list.clone(),
            _ => draw::fault_list(space.faults.iter()),
        };

        // No search keeps the data of its tests, which the command line reports.
        let mut given = space.base.with_seed(1);
        given.keep_data = false;

        let mut usage = SettingUsage::default();
        for workload in &space.workloads {
            let mut widest = given.clone();
            widest.workload = Some(workload.clone());
            widest.nemesis = Some(faults.clone());
            let Ok(test) = widest.test(&Registry::default()) else {
                continue;
            };

            // Each test probes the hosts, so stop as soon as every setting is known to apply.
            usage.merge(&SettingUsage::from_run(&given, &test.spec));
            if usage.ignored_settings().is_empty() {
                break;
            }
        }
        usage.ignored_settings()
    }

    /// Returns the directory that holds the runs.
    pub fn runs_dir(&self) -> &Path {
        &self.space.base.runs_dir
    }

    /// Returns the strategy and the command of the first `count` tests, as long as none of them fails.
    ///
    /// # Errors
    /// Returns an error if the settings allow no test.
    pub fn first_tests(&self, count: usize) -> anyhow::Result<Vec<(String, String)>> {
        let mut order = TestScheduler::new(self, &[]);
        let tests = (0..count).map(|_| order.next_test(self, self.budget, &|settings| settings));
        let named = |drawn: test::DrawnTest| (self.plan.cases[drawn.case].name.clone(), drawn.test.command());
        tests.map(|drawn| drawn.map(named)).collect()
    }

    /// Returns a line for each kind of ingredient or test that the first `count` tests lack, with the reason.
    ///
    /// # Errors
    /// Returns an error if the settings allow no test.
    pub fn gaps_of_first_tests(&self, count: usize) -> anyhow::Result<Vec<String>> {
        let mut order = TestScheduler::new(self, &[]);
        for _ in 0..count {
            order.next_test(self, self.budget, &|settings| settings)?;
        }

        let coverage = order.coverage();
        let missing = self.space.ingredients.iter().filter(|one| !coverage.has(one));
        let reason = |ingredient: &Ingredient| match ingredient {
            _ if coverage.is_given_up(ingredient) => "the flags or the exclusions leave no test with this",
            _ if coverage.inherited().contains(ingredient) => "the baseline has covered this",
            Ingredient::Workload(_) => "a test has one workload",
            Ingredient::Setting(_) => "a test has one value of each setting",
            Ingredient::Fault(_) | Ingredient::Quorum => "the earlier tests have no room for this",
            Ingredient::Situation(_) => "a walk has time for only a few",
            Ingredient::Assumes(_) => "none of them has a fault that needs this",
            _ => "this needs a test of its own",
        };

        let mut lines = Vec::new();
        for (reason, missing) in &missing.chunk_by(|one| reason(one)) {
            let kinds = format_by_kind(missing.map(|one| (one, String::new())));
            lines.extend(
                kinds
                    .iter()
                    .map(|kind| format!("not in the first {count} tests: {kind} ({reason})")),
            );
        }
        lines.extend(self.space.left_out.iter().map(|line| format!("left out: {line}")));
        Ok(lines)
    }
}
