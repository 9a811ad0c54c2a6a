//! Makes the test of a failure smaller, one setting at a time, and measures how often it repeats the failure.
//!
//! Each simplification gets one try. A rare failure therefore keeps settings that it does not need, but every
//! reported test has shown it at least once. `tribunal shrink` goes on to remove single faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribunal_world_process::DiskMode;

use super::draw::fault_list;
use super::ingredient::Ingredient;
use super::journal::SmallestTest;
use super::space::SearchSpace;
use super::test::{DrawnTest, TestSettings};
use tribunal_harness::config::RunConfig;

/// Number of times that the smallest test is repeated.
const REPEATS: u32 = 4;

/// Tests are not shortened below this, which leaves room for a fault and a recovery.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(5);

/// The work on one failure.
pub(super) struct FailureReduction {
    pub smallest: SmallestTest,
    best: DrawnTest,
    /// The triggers that repeat the scenario in which `best` failed; empty if it had no generated scenarios.
    scenario: Vec<String>,
    /// The names of the simplifications that lost the failure.
    failed: BTreeSet<String>,
    running: Option<FollowUpKind>,
    /// Number of tests so far.
    pub tests: u32,
}

/// The purpose of a test.
enum FollowUpKind {
    Simplification(String),
    Repetition,
    /// It belongs to a test that is not the smallest anymore.
    Outdated,
}

impl FailureReduction {
    pub(crate) fn new(smallest: SmallestTest, test: DrawnTest, scenario: Vec<String>) -> Self {
        Self {
            smallest,
            best: test,
            scenario,
            failed: BTreeSet::new(),
            running: None,
            tests: 0,
        }
    }

    pub(crate) fn time_limit(&self) -> Duration {
        self.best.test.time_limit()
    }

    /// Returns the next test, or `None` if one is in progress or nothing is left to do. In a `hurry`, it only repeats.
    pub(crate) fn next_test(&mut self, space: &SearchSpace, hurry: bool) -> Option<DrawnTest> {
        // A crash test confirms and reduces its own findings.
        if self.running.is_some() || self.best.settings.config.crash_test {
            return None;
        }
        let candidates = if hurry {
            Vec::new()
        } else {
            simplifications(&self.best.settings, &self.scenario, space)
        };
        for (name, mut settings) in candidates {
            settings.config.skips_narrowing = true;
            if self.failed.contains(&name) {
                continue;
            }
            match space.resolve(self.best.case, settings) {
                Ok(test) => {
                    self.running = Some(FollowUpKind::Simplification(name));
                    return Some(test);
                }
                // The other settings need this one.
                Err(_) => self.failed.insert(name),
            };
        }
        self.running = (self.smallest.tries < REPEATS).then_some(FollowUpKind::Repetition);
        self.running.as_ref()?;

        let mut settings = self.best.settings.clone();
        settings.config.skips_narrowing = true;
        Some(
            space
                .resolve(self.best.case, settings)
                .unwrap_or_else(|_| self.best.clone()),
        )
    }

    /// Takes the result of the test in progress: its description if it showed the failure, and its last scenario. Returns true
    /// if that run is now the smallest.
    pub(crate) fn record_result(
        &mut self,
        test: DrawnTest,
        shown: Option<SmallestTest>,
        scenario: Vec<String>,
    ) -> bool {
        self.tests += 1;
        match (self.running.take(), shown) {
            (None | Some(FollowUpKind::Outdated), shown) => {
                return shown.is_some_and(|shown| self.adopt_if_smaller(shown, &test, &scenario));
            }
            (Some(FollowUpKind::Repetition), shown) => {
                self.smallest.tries += 1;
                self.smallest.repeats += u32::from(shown.is_some());
            }
            (Some(FollowUpKind::Simplification(name)), None) => _ = self.failed.insert(name),
            (Some(FollowUpKind::Simplification(_)), Some(smaller)) => {
                self.replace_smallest(smaller, test, scenario);
                return true;
            }
        }
        false
    }

    /// Forgets the test in progress, which has ended without a verdict.
    pub(crate) fn cancel_current_test(&mut self) {
        self.tests += 1;
        self.running = None;
    }

    /// Takes another test in which the failure has occurred. Returns true if it is now the smallest.
    pub(crate) fn adopt_if_smaller(&mut self, shown: SmallestTest, test: &DrawnTest, scenario: &[String]) -> bool {
        let is_smaller = shown.size() < self.smallest.size();
        if is_smaller {
            self.replace_smallest(shown, test.clone(), scenario.to_vec());
            self.running = self.running.take().map(|_| FollowUpKind::Outdated);
        }
        is_smaller
    }

    fn replace_smallest(&mut self, smaller: SmallestTest, test: DrawnTest, scenario: Vec<String>) {
        self.smallest = SmallestTest {
            simplifications: self.smallest.simplifications + 1,
            ..smaller
        };
        self.best = test;
        self.scenario = scenario;
    }
}

/// The flags that name a program or a server. A journal neither stores nor chooses them: it may come from another machine.
const USERS_FLAGS: [&str; 3] = ["system", "url", "upgrade-to"];

/// Returns the flags from which [`restore_settings`] makes the same settings again.
pub(super) fn stored_flags(settings: &TestSettings) -> BTreeMap<String, String> {
    let mut flags = settings.config.flags();
    flags.retain(|flag, _| !USERS_FLAGS.contains(&flag.as_str()));
    flags
}

/// Returns the strategy and the settings of a test in the journal, or `None` if an earlier release has written it.
pub(super) fn restore_settings(smallest: &SmallestTest, space: &SearchSpace) -> Option<(usize, TestSettings)> {
    let case = space
        .strategies
        .iter()
        .position(|strategy| strategy.name == smallest.run.case)?;
    let mut stored = RunConfig::from_flags(&smallest.flags)
        .ok()
        .filter(|config| config.seed.is_some())?;
    let plain = space.plain_config(case, smallest.run.seed);

    let is_drawn = |setting: &String| space.ingredients.contains(&Ingredient::Setting(setting.clone()));
    stored.etcd_flag.retain(is_drawn);
    let config = RunConfig {
        system: plain.system.clone(),
        upgrade_to: plain.upgrade_to.clone(),
        etcd_flag: [&plain.etcd_flag[..], &stored.etcd_flag].concat(),
        // Another known anomaly must not end it.
        fail_fast: !stored.write_once_keys,
        ..plain.with_recorded(stored)
    };
    let options = smallest
        .options
        .iter()
        .filter(|option| is_drawn(option) || space.short_elections.has_option(option))
        .cloned()
        .collect();
    Some((case, TestSettings { config, options }))
}

/// Returns every way to undo one draw, with a name. Those that say the most about the cause come first.
fn simplifications(settings: &TestSettings, scenario: &[String], space: &SearchSpace) -> Vec<(String, TestSettings)> {
    let config = &settings.config;
    let base = &space.base;
    let mut all = Vec::new();
    let mut add = |name: &str, change: &dyn Fn(&mut TestSettings)| {
        let mut simpler = settings.clone();
        change(&mut simpler);
        if simpler.config.flags() != config.flags() || simpler.options != settings.options {
            all.push((name.to_owned(), simpler));
        }
    };
    let without = |settings: &mut TestSettings, fault: &str| {
        let faults = config.nemesis.iter().flat_map(|list| list.split(','));
        settings.config.nemesis = Some(fault_list(faults.filter(|other| *other != fault)));
    };
    // Which crash points a test tries depends on the tests before it, so its command alone would try others.
    if !scenario.is_empty() {
        add(&scenario.join("\n"), &|settings| {
            settings.config.trigger = scenario.to_vec()
        });
    }
    add("all faults", &|settings| {
        settings.config.nemesis = Some(fault_list(std::iter::empty::<&str>()));
        settings.config.trigger.clone_from(&base.trigger);
        settings.config.final_restart = base.final_restart;
        settings.config.fault_timing = base.fault_timing;
        settings.config.overlap = base.overlap;
        settings.config.nemesis_interval = base.nemesis_interval;
    });
    add("quorum", &|settings| {
        settings.config.quorum = None;
        settings.config.probes_usual_quorum = false;
    });
    add("restart", &|settings| {
        settings.config.final_restart = base.final_restart
    });
    if config.final_restart {
        add("all faults but the restart", &|settings| {
            settings.config.nemesis = Some(fault_list(std::iter::empty::<&str>()));
            settings.config.trigger.clone_from(&base.trigger);
        });
    }
    if space.varies_disk {
        add("disk", &|settings| {
            settings.config.disk = Some(DiskMode::Real.name().to_owned())
        });
    }
    let faults: Vec<&str> = config.nemesis.iter().flat_map(|list| list.split(',')).collect();
    // Halves come first, since a test of new faults has many.
    for half in faults
        .chunks(faults.len().div_ceil(2).max(1))
        .filter(|_| faults.len() > 3)
    {
        let list = fault_list(half.iter());
        add(&format!("only {list}"), &|settings| {
            settings.config.nemesis = Some(list.clone())
        });
    }
    for fault in faults.iter().filter(|_| faults.len() + config.trigger.len() > 1) {
        add(&format!("fault {fault}"), &|settings| without(settings, fault));
    }
    // One try for all of these at once is usually enough, and saves a test for each.
    let load = |settings: &mut TestSettings| {
        let config = &mut settings.config;
        config.keys = base.keys;
        config.concurrency = base.concurrency;
        config.rate = base.rate;
        config.load = base.load;
        config.value_bytes = base.value_bytes;
        config.read_share = base.read_share;
        config.delete_share = base.delete_share;
    };
    add("load", &load);
    for option in &settings.options {
        add(&format!("option {option}"), &|settings| {
            settings.options.retain(|other| other != option)
        });
    }
    add("etcd flags", &|settings| {
        settings.config.etcd_flag.clone_from(&base.etcd_flag)
    });
    add("cluster", &|settings| {
        let config = &mut settings.config;
        config.snapshot_count = base.snapshot_count;
        config.snapshot_catchup_entries = base.snapshot_catchup_entries;
        config.heartbeat_interval = base.heartbeat_interval;
        config.election_timeout = base.election_timeout;
        config.op_timeout = base.op_timeout;
        config.nodes = base.nodes;
    });
    add("schedule", &|settings| {
        settings.config.exclude.clone_from(&base.exclude);
        settings.config.overlap = base.overlap;
    });
    let half = config.time_limit.map(|time| Duration::from_secs(time.as_secs() / 2));
    if base.time_limit.is_none() && half.is_some_and(|half| half >= TIME_LIMIT_MIN) {
        add("time", &|settings| settings.config.time_limit = half);
    }
    all
}
