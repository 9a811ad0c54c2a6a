//! The settings in `run.json`: how a [`RunConfig`] becomes flags with their values, and back.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use itertools::Itertools as _;
use serde::{Serialize as _, Serializer};
use serde_json::{Map, Value};
use tribunal_history::{Manifest, Record as _};
use tribunal_reports::shell_word;
use tribunal_world_process::System;

use super::RunConfig;
use super::secrets::redact_value;
use super::stored::{current_defect_names, requested_network, use_kept_sequence};
use super::values::Limit;
use crate::config::quorum::suitable_workloads;

/// The flags that a run records, with their defaults.
static RECORDED: LazyLock<Map<String, Value>> = LazyLock::new(|| RunConfig::default().to_json_fields());

impl RunConfig {
    fn to_json_fields(&self) -> Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(fields)) => fields,
            other => unreachable!("a struct of text and numbers is an object, not {other:?}"),
        }
    }

    /// Returns the value of each recorded flag that is set.
    pub fn flags(&self) -> BTreeMap<String, String> {
        let flags = self.to_json_fields().into_iter();
        // Earlier releases, which may read this record, did not write the default world.
        let flags = flags.filter(|(flag, value)| flag != "world" || value != "process");
        flags
            .filter_map(|(flag, value)| Some((flag, format_flag_value(&value)?)))
            .collect()
    }

    /// Like [`RunConfig::flags`], without the network that one machine has chosen, which another may not have.
    pub(crate) fn requested_flags(&self) -> BTreeMap<String, String> {
        let mut flags = self.flags();
        match self.requested_network.as_deref() {
            Some("") => flags.remove("network"),
            Some(network) => flags.insert("network".to_owned(), network.to_owned()),
            None => None,
        };
        flags
    }

    /// Parses the result of [`RunConfig::flags`].
    pub fn from_flags(flags: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        Self::parse_words(flags.iter().map(|(flag, value)| flag_word(flag, value)))
    }

    /// Returns the settings of the run in `from`, in which those that are set here replace the recorded ones.
    ///
    /// # Errors
    /// Returns an error if it is not a run directory, or names a program that these settings do not name.
    pub fn repeating(&self, from: &Path) -> anyhow::Result<Self> {
        let manifest = Manifest::load_within(from, "run.json");
        let manifest = manifest.with_context(|| format!("{} is not a run directory", from.display()))?;
        let mut flags = manifest.config;
        if let Some(names) = flags.get_mut("defect") {
            *names = current_defect_names(names);
        }
        let path = from.join("run.json");
        let path = path.display();
        for (flag, own, prefix, verb) in [
            ("system", &self.system, "", "test"),
            ("upgrade-to", &self.upgrade_to, "etcd:", "run"),
        ] {
            if let Some(own) = own {
                flags.insert(flag.to_owned(), own.clone());
            } else if let Some(value) = flags.get(flag)
                && System::names_program(&format!("{prefix}{}", value.trim_start_matches(prefix)))
            {
                let value = shell_word(value);
                bail!("{path} names a program to {verb}; if you trust it, add --{flag} {value}");
            }
        }
        // The user's credentials would be sent to the recorded host.
        if let Some(urls) = flags.remove("url") {
            let named = shell_flags(&[("url".to_owned(), urls)].into());
            ensure!(
                !self.url.is_empty() || self.system.is_some(),
                "{path} names a server to test; if you trust it, add{named}"
            );
            flags.remove("nodes");
        }
        // A flag of etcd may name a file to write.
        if let Some(recorded) = flags.remove("etcd-flag") {
            let named = shell_flags(&[("etcd-flag".to_owned(), recorded)].into());
            ensure!(
                !self.etcd_flag.is_empty(),
                "{path} passes flags to the nodes; if you trust it, add{named}"
            );
        }
        self.override_recorded_flags(&mut flags);
        if let Some(flag) = flags.keys().find(|flag| !RECORDED.contains_key(*flag)) {
            bail!("{path} sets --{flag}, which a run directory cannot set; pass it on the command line instead");
        }
        let restored = Self::from_flags(&flags);
        let mut restored = restored.with_context(|| format!("{path} has settings that this version does not know"))?;
        restored.requested_network = requested_network(from).filter(|_| self.network.is_none());
        use_kept_sequence(&mut restored, from)?;
        Ok(self.with_recorded(restored))
    }

    /// Returns `recorded`, with the settings of `self` that no record may choose.
    pub fn with_recorded(&self, recorded: Self) -> Self {
        // A record has every default, so its keys and its rate are limits only if it says so.
        let limits = recorded.limits.iter().copied().chain(self.limits());
        let limits = limits.filter(|limit| *limit != Limit::None).unique().collect();
        Self {
            is_part_of_search: self.is_part_of_search,
            system_files: self.system_files.clone(),
            url: self.url.clone(),
            etcd_flag: self.etcd_flag.clone(),
            crash_state: self.crash_state.clone(),
            check_time: self.check_time,
            check_memory: self.check_memory,
            check_steps: self.check_steps,
            keep_data: self.keep_data,
            no_sensitivity: self.no_sensitivity,
            fail_fast: self.fail_fast,
            runs_dir: self.runs_dir.clone(),
            name: self.name.clone(),
            ..recorded.with_limits(limits)
        }
    }

    /// Writes the flags that are set here over those of a run directory.
    fn override_recorded_flags(&self, recorded: &mut BTreeMap<String, String>) {
        // A run records adaptive timing even as a default, and triggers cannot have it.
        if !self.trigger.is_empty() {
            recorded.remove("fault-timing");
        }

        // A default run also records its final restart, which an exclusion may rule out.
        if !self.exclude.is_empty() && self.exclude != ["none"] {
            recorded.remove("final-restart");
        }

        // Its probes of the quorum may not suit another workload.
        if self
            .workload
            .as_ref()
            .is_some_and(|name| !suitable_workloads(None).contains(name))
        {
            recorded.remove("quorum");
        }

        for (flag, mut value) in self.flags() {
            match (flag.as_str(), recorded.get(&flag)) {
                // `repeating` passes these on as they were typed, with their passwords.
                ("system" | "upgrade-to" | "url" | "etcd-flag", _) => continue,
                // The record also lists the gaps that the run's defaults allow.
                ("allow-untested", Some(earlier)) => value = format!("{earlier},{value}"),
                _ => {}
            }
            recorded.insert(flag, value);
        }
    }
}

/// Formats recorded flags for a shell, each with a space before it.
pub(crate) fn shell_flags(flags: &BTreeMap<String, String>) -> String {
    // A flag that was given several times has a line for each value.
    let words = flags.iter().flat_map(|(flag, values)| {
        values.split('\n').map(move |value| match is_switch(flag) {
            true => format!(" --{flag}"),
            false => format!(" --{flag} {}", shell_word(value)),
        })
    });
    words.collect()
}

/// Formats a recorded flag as one word of a command line.
pub(super) fn flag_word(flag: &str, value: &str) -> String {
    match is_switch(flag) {
        true => format!("--{flag}"),
        false => format!("--{flag}={value}"),
    }
}

/// Returns true if the flag takes no value.
pub fn is_switch(flag: &str) -> bool {
    RECORDED.get(flag).is_some_and(Value::is_boolean)
}

/// Formats a field as the value of its flag; `None` if the flag is not set.
fn format_flag_value(value: &Value) -> Option<String> {
    match value {
        Value::Null | Value::Bool(false) => None,
        Value::String(text) => Some(redact_value(text)),
        // JSON would print a whole rate as `200.0`.
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Bool(true) | Value::Number(_) => Some(value.to_string()),
        Value::Array(items) => (!items.is_empty()).then(|| items.iter().filter_map(format_flag_value).join(",")),
        Value::Object(_) => {
            let time: Duration = serde_json::from_value(value.clone()).ok()?;
            Some(humantime::format_duration(time).to_string().replace(' ', ""))
        }
    }
}

/// Serializes a value as it is displayed.
pub(super) fn serialize_as_text<S: Serializer>(value: &Option<impl Display>, serializer: S) -> Result<S::Ok, S::Error> {
    value.as_ref().map(ToString::to_string).serialize(serializer)
}

/// Serializes the values of a repeated flag, which may contain commas, as lines.
pub(super) fn serialize_as_lines<S: Serializer>(values: &[impl Display], serializer: S) -> Result<S::Ok, S::Error> {
    (!values.is_empty())
        .then(|| values.iter().join("\n"))
        .serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run directory can set each of these, so none may name a file to write. Review a new one before you add it.
    const REVIEWED: &str = "allow-untested=faults,triggers max-outage=5s crash-test=true filesystem=ext4 torn-sectors=true \
        bandwidth=4096 partial-partitions=true final-restart=true no-pile-ups=true quorum=durable limits=keys,rate \
        concurrency=3n consistency=sequential defect=a,b disk=real election-timeout=1s \
        exclude=n1,kill:all fault-timing=fixed heartbeat-interval=50ms isolation=serializable keys=7 \
        delete-share=0.1 read-share=0.9 load=bursts lie=stale-read liveness-bound=1m5s min-ok=3 \
        nemesis=kill,pause nemesis-interval=2s network=auto nodes=5 op-timeout=1s500ms overlap=2 interrupt=snapshot,election:kill \
        rate=200 seed=9 \
        snapshot-catchup-entries=4 snapshot-count=8 system=etcd time-limit=1m trigger=crash-points\nobserve \
        upgrade-to=etcd:3.6.17 value-bytes=16 workload=set world=simulation write-once-keys=true";

    #[test]
    fn recorded_flags_match_reviewed_list() {
        let pairs = REVIEWED.split(' ').filter_map(|word| word.split_once('='));
        let flags: BTreeMap<String, String> = pairs.map(|(flag, value)| (flag.into(), value.into())).collect();
        // `repeating` takes these only from the command line.
        let recorded = RECORDED
            .keys()
            .filter(|flag| !["url", "etcd-flag"].contains(&flag.as_str()));
        assert!(recorded.sorted().eq(flags.keys()), "{RECORDED:?}");
        let config = RunConfig::parse_words(REVIEWED.split(' ').map(|word| format!("--{word}").replace("=true", "")));
        assert_eq!(config.expect("valid flags").flags(), flags);
    }
}
