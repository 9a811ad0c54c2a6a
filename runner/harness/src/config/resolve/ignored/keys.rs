//! The conditions under which a key of a system file has no effect.
//!
//! One file serves every command, so a key for another command or workload gets no warning. The exception is a
//! requirement for a pass, which the user would otherwise take as met.

use std::collections::BTreeSet;

use toml::Value;
use tribunal_world_process::SystemFile;
use tribunal_world_process::system::file::SystemFileError;

use super::{IgnoreRule, IgnoredSetting, SettingUsage};
use tribunal_world_process::system::file::ClientKind;

/// A key whose effect is in question.
pub(super) struct KeyContext<'a> {
    file: &'a FileKeys,
    /// The second part of the key, such as `set` in `guarantees.set`.
    name: &'a str,
    is_crash_test: bool,
}

/// A rule in whose settings `*` stands for a name that the user chooses.
type KeyRule = IgnoreRule<fn(&KeyContext<'_>) -> bool>;

pub(super) const RULES: &[KeyRule] = &[
    IgnoreRule {
        settings: "options.*",
        when: |key| !key.file.uses_option(key.name),
        reason: "no `{option.NAME}` in the file inserts it",
    },
    IgnoreRule {
        settings: "timeouts.build",
        when: |key| !key.file.has_key_matching("build") && !key.file.has_key_matching("compose"),
        reason: "the file has no `build`",
    },
    IgnoreRule {
        settings: "timeouts.leader",
        when: |key| !key.file.has_probe("leader") && !key.file.has_probe("status"),
        reason: "the file has no `leader` or `status`",
    },
    IgnoreRule {
        settings: "status_checks.digests status_checks.leaders",
        when: |key| !key.file.has_probe("status"),
        reason: "the file has no `status`",
    },
    IgnoreRule {
        settings: "status_checks.followers",
        when: |key| !key.file.has_probe("status") && !key.file.has_etcd_api,
        reason: "the file has no `status`",
    },
    IgnoreRule {
        settings: "timeouts.holds",
        when: |key| !key.file.has_probe("holds"),
        reason: "the file has no `holds`",
    },
    IgnoreRule {
        settings: "timeouts.client",
        when: |key| !key.file.has_key_matching("client.command"),
        reason: "the file has no client `command`",
    },
    IgnoreRule {
        settings: "integrity",
        when: |key| {
            key.file.has_key_matching("compose")
                || key.file.has_key_matching("hosts")
                || key.file.has_key_matching("endpoints")
        },
        reason: "only a crash test runs it, which needs a [node] on this machine",
    },
    IgnoreRule {
        settings: "search.nodes",
        when: |key| key.file.has_key_matching("compose") || key.file.has_key_matching("endpoints"),
        reason: "the file's services or endpoints fix the number of nodes",
    },
    IgnoreRule {
        settings: "guarantees.* workload.*.model",
        when: |key| !key.file.may_run(key.name),
        reason: "the client does not support this workload",
    },
    IgnoreRule {
        settings: "workload.*.setup.weight workload.*.final.weight",
        when: |_| true,
        reason: "these operations run in order, and only `operations` are chosen at random",
    },
    IgnoreRule {
        settings: "logs.at_least_once assertions.require",
        when: |key| key.is_crash_test,
        reason: "a crash test checks logs and assertions only for violations",
    },
];

/// The keys that a system file has.
#[derive(Clone, Default)]
pub struct FileKeys {
    path: String,
    /// The file as it is written, with the placeholders of its options.
    text: String,
    /// The parts of each key. The tables of an array share their keys.
    keys: BTreeSet<Vec<String>>,
    /// The built-in workloads that the file's client supports.
    workloads: Vec<&'static str>,
    has_etcd_api: bool,
}

impl FileKeys {
    /// Reads the keys of a system file.
    ///
    /// # Errors
    /// Returns an error if the file can no longer be read or parsed.
    pub fn load(file: &SystemFile) -> Result<Self, SystemFileError> {
        let (path, text) = file.source()?;
        let table = toml::from_str(&text);
        let table = table.map_err(|error| SystemFileError::at(path, &text, 0, error.message().to_owned()))?;

        let mut keys = BTreeSet::new();
        collect_keys(&Value::Table(table), &[], &mut keys);
        Ok(Self {
            path: path.display().to_string(),
            text,
            keys,
            has_etcd_api: matches!(file.client, ClientKind::Etcd(_)),
            workloads: file.functions().keys().map(|workload| workload.name()).collect(),
        })
    }

    /// Returns the keys that no command can use.
    pub fn ignored(&self) -> Vec<IgnoredSetting> {
        self.usage(false).ignored_settings()
    }

    pub fn uses_option(&self, name: &str) -> bool {
        self.text.contains(&format!("{{option.{name}}}"))
    }

    pub(super) fn usage(&self, is_crash_test: bool) -> SettingUsage {
        let entries = self.keys.iter().map(|parts| {
            let name = parts.get(1).map_or("", String::as_str);
            let key = KeyContext {
                file: self,
                name,
                is_crash_test,
            };
            let mut rules = RULES
                .iter()
                .filter(|rule| rule.names().any(|pattern| key_matches_pattern(pattern, parts)));
            let reason = rules.find(|rule| (rule.when)(&key)).map(|rule| rule.reason);
            (format!("`{}` in {}", parts.join("."), self.path), reason)
        });
        SettingUsage(entries.collect())
    }

    pub(super) fn has_key_matching(&self, pattern: &str) -> bool {
        self.keys.iter().any(|parts| key_matches_pattern(pattern, parts))
    }

    /// Returns true if the file has this command, or a declared request in its place.
    fn has_probe(&self, name: &str) -> bool {
        self.has_key_matching(name) || self.has_key_matching(&format!("client.{name}"))
    }

    pub(crate) fn may_run(&self, workload: &str) -> bool {
        let defines = |key| self.has_key_matching(&format!("workload.{workload}.{key}"));

        // A file without a client gets one from a test in Rust.
        !self.has_key_matching("client")
            || self.workloads.contains(&workload)
            || defines("operations")
            || defines("command")
    }
}

fn key_matches_pattern(pattern: &str, parts: &[String]) -> bool {
    let mut pairs = pattern.split('.').zip(parts);
    pattern.split('.').count() == parts.len() && pairs.all(|(expected, part)| expected == "*" || expected == part)
}

fn collect_keys(value: &Value, parent: &[String], keys: &mut BTreeSet<Vec<String>>) {
    for item in value.as_array().into_iter().flatten() {
        collect_keys(item, parent, keys);
    }
    for (name, child) in value.as_table().into_iter().flatten() {
        let key = [parent, std::slice::from_ref(name)].concat();
        collect_keys(child, &key, keys);
        keys.insert(key);
    }
}
