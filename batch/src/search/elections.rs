//! Shortens the elections of most walks, so that more terms fit into them.
//!
//! A short timeout may be too short for a busy machine. So such a test can show that a store is wrong, but not that it is
//! stuck: that needs a second test, with the usual timeout.

use std::time::Duration;

use tribunal_harness::config::RunConfig;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::config::variation::varied_options;
use tribunal_history::PropertyClass;
use tribunal_history::report::RunOutcome;

use super::observations::is_undecided;
use super::test::TestSettings;
use crate::batch::record::RunRecord;

/// The timers of a store that takes etcd's flags. Restarts take longer than such an election, so shorter ones gain nothing.
const HEARTBEAT: Duration = Duration::from_millis(30);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(150);

/// The ways in which a search can shorten the elections of its system.
#[derive(Default)]
pub(super) struct ShortElections {
    sets_timers: bool,
    /// The short values of the system file's option, each as `NAME=VALUE`.
    options: Vec<String>,
}

impl ShortElections {
    /// Timers that the user has set stay as they are.
    pub(super) fn new(base: &RunConfig, usual: &RunSpec) -> Self {
        let is_timer = |flag: &String| flag.contains("election-timeout") || flag.contains("heartbeat-interval");
        let is_timed = base.election_timeout.is_some() || base.heartbeat_interval.is_some();
        let options = varied_options(base, &usual.checks.extensions.search.election).into_iter();
        let options = options.flat_map(|(name, values)| values.into_iter().map(move |value| format!("{name}={value}")));
        Self {
            sets_timers: usual.system.takes_etcd_flags() && !is_timed && !base.etcd_flag.iter().any(is_timer),
            options: options.collect(),
        }
    }

    /// Shortens two walks of three, by their `number` from 0. The first one tests the system as its file describes it.
    pub(super) fn apply(&self, number: u32, settings: &mut TestSettings) {
        if number.is_multiple_of(3) {
            return;
        }
        if self.sets_timers {
            settings.config.heartbeat_interval = Some(HEARTBEAT);
            settings.config.election_timeout = Some(ELECTION_TIMEOUT);
        }
        if let Some(index) = (number as usize).checked_rem(self.options.len()) {
            self.undo_options(settings);
            settings.options.push(self.options[index].clone());
        }
    }

    pub(super) fn has_option(&self, option: &String) -> bool {
        self.options.contains(option)
    }

    /// Returns to the usual timeout. Returns false if the settings had that already.
    pub(super) fn undo(&self, settings: &mut TestSettings) -> bool {
        let config = &mut settings.config;
        let had_timers = self.sets_timers && config.heartbeat_interval.take().is_some();
        if had_timers {
            config.election_timeout = None;
        }
        self.undo_options(settings) || had_timers
    }

    fn undo_options(&self, settings: &mut TestSettings) -> bool {
        settings.options.extract_if(.., |one| self.has_option(one)).count() > 0
    }
}

/// Removes what short elections alone could explain from the result of a test that had them. Returns true if that has left it
/// without a verdict.
pub(super) fn discount(run: &mut RunRecord) -> bool {
    let has_trouble = matches!(run.outcome, RunOutcome::Violation | RunOutcome::HarnessError) || is_undecided(run);
    if !has_trouble {
        return false;
    }

    run.failures.retain(|failure| failure.class == PropertyClass::Safety);
    run.properties
        .retain(|property| matches!(property.class(), PropertyClass::Safety | PropertyClass::Coverage));
    if run.failures.is_empty() {
        run.outcome = RunOutcome::Inconclusive;
        run.headline = format!("with short elections, {}", run.headline);
    }
    run.failures.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safety_failures_count_with_short_elections() {
        let discounted = |classes: &[PropertyClass]| {
            let mut run = RunRecord::of_harness_error("it failed");
            let failure = run.failures.remove(0);
            for class in classes {
                run.failures.push(failure.clone());
                run.failures.last_mut().expect("a failure").class = *class;
            }
            run.outcome = if classes.is_empty() {
                RunOutcome::Pass
            } else {
                RunOutcome::Violation
            };
            (discount(&mut run), run.outcome, run.failures.len())
        };

        use PropertyClass::{Liveness, Safety};
        assert_eq!(discounted(&[]), (false, RunOutcome::Pass, 0));
        assert_eq!(discounted(&[Liveness]), (true, RunOutcome::Inconclusive, 0));
        assert_eq!(discounted(&[Safety, Liveness]), (false, RunOutcome::Violation, 1));
    }
}
