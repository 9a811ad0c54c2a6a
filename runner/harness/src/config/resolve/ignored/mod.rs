//! Finds the settings that a user has made, but that cannot have an effect.
//!
//! A setting is applied or rejected. Combinations that a release has accepted must keep running, so they get a warning
//! instead. `flags` has the rules for the flags of a run, which are also the keys of a campaign file, and `keys` has
//! those for a system file. The tests fail for a setting that has no rule and is not listed as always applied.

mod flags;
mod keys;
#[cfg(all(test, feature = "bundled"))]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub(super) use self::flags::explicit_flags;
pub use self::keys::ignored_keys;
use crate::config::RunConfig;
use crate::config::spec::RunSpec;
use crate::config::spec::schedule::exclusions_broken_by_sequence;

/// The flags that a batch sets without asking whether its test can use them.
const DRAWN_FLAGS: [&str; 7] = [
    "write-once-keys",
    "keys",
    "read-share",
    "nemesis-interval",
    "fault-timing",
    "overlap",
    "exclude",
];

/// The flags whose effect depends on the system, the workload or the kind of test, and not on the faults. A run that was
/// shrunk has other faults than those that its record draws.
const SYSTEM_FLAGS: [&str; 10] = [
    "heartbeat-interval",
    "snapshot-count",
    "keys",
    "write-once-keys",
    "value-bytes",
    "read-share",
    "rate",
    "load",
    "op-timeout",
    "min-ok",
];

/// A condition under which some settings have no effect.
#[derive(Debug)]
pub struct IgnoreRule<Condition> {
    /// The names of the settings, separated by spaces.
    pub settings: &'static str,
    /// A function that returns true if they have no effect.
    pub when: Condition,
    /// The cause, with the remedy if there is one.
    pub reason: &'static str,
}

impl<Condition> IgnoreRule<Condition> {
    /// Returns the names of the settings.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<Condition> {
        self.settings.split_whitespace()
    }
}

/// A setting that has no effect. It displays as the text of a warning.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IgnoredSetting {
    name: String,
    reason: &'static str,
}

impl IgnoredSetting {
    /// Describes the flag with this name, which has no dashes before it.
    pub fn flag(name: &str, reason: &'static str) -> Self {
        let name = format!("--{name}");
        Self { name, reason }
    }

    /// Names the table of a campaign file that has this setting, if it is a flag.
    pub fn in_table(mut self, table: &str) -> Self {
        if let Some(key) = self.name.strip_prefix("--") {
            self.name = format!("`{key}` in {table}");
        }
        self
    }
}

impl fmt::Display for IgnoredSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has no effect: {}", self.name, self.reason)
    }
}

/// The settings that a user has made for one or more tests. Each has a reason if none of the tests applies it.
#[derive(Debug, Default)]
pub struct SettingUsage(BTreeMap<String, Option<&'static str>>);

impl SettingUsage {
    /// Returns how a run uses its system file and the settings in `given`, which must have no defaults filled in.
    pub fn from_run(given: &RunConfig, spec: &RunSpec) -> Self {
        let file = spec.system.file.as_deref();
        let mut usage = file.map(|file| keys::usage(file, spec.kind)).unwrap_or_default();
        for (flag, value) in explicit_flags(given) {
            usage
                .0
                .insert(format!("--{flag}"), flags::ignore_reason(&flag, &value, spec));
        }

        if !matches!(usage.0.get("--exclude"), Some(Some(_))) {
            for exclusion in exclusions_broken_by_sequence(spec) {
                let reason = "its steps conflict with it, and run as they are written";
                usage
                    .0
                    .insert(format!("in the sequence, the exclusion {exclusion}"), Some(reason));
            }
        }
        usage
    }

    /// Adds the usage of further tests.
    pub fn merge(&mut self, other: &Self) {
        for (name, reason) in &other.0 {
            let known = self.0.entry(name.clone()).or_insert(*reason);
            *known = reason.and(*known);
        }
    }

    /// Returns the settings that no test applies.
    pub fn ignored_settings(&self) -> Vec<IgnoredSetting> {
        let settings = self.0.iter().filter_map(|(name, reason)| {
            let name = name.clone();
            reason.map(|reason| IgnoredSetting { name, reason })
        });
        settings.collect()
    }
}

impl RunSpec {
    /// Removes the settings that do not apply to this system and workload from the record, which reports quote.
    pub(super) fn omit_inapplicable_settings(&mut self, usual_election_timeout: Duration) {
        for flag in SYSTEM_FLAGS {
            let value = self.record.flags.get(flag);
            if value.is_some_and(|value| flags::matching_reason(flag, value, self).is_some()) {
                self.record.flags.remove(flag);
            }
        }

        // For other systems, it only scales the faults. A repetition needs that only if the user has chosen it.
        if !self.sets_timers() && self.cluster.election_timeout == usual_election_timeout {
            self.record.flags.remove("election-timeout");
        }
    }

    /// Removes drawn flags without an effect from the command that repeats the run, which would warn about them.
    pub(super) fn omit_ignored_flags(&mut self) {
        for flag in DRAWN_FLAGS {
            let value = self.record.changed_flags.get(flag);
            if value.is_some_and(|value| flags::ignore_reason(flag, value, self).is_some()) {
                self.record.changed_flags.remove(flag);
            }
        }
    }
}
