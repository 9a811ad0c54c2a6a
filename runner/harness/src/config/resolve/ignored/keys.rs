//! The conditions under which a key of a system file has no effect.
//!
//! One file serves every command, so a key for another command or workload gets no warning. The exception is a
//! requirement for a pass, which the user would otherwise take as met.

use tribunal_world_process::SystemFile;
use tribunal_world_process::system::file::ClientKind;

use super::{IgnoreRule, IgnoredSetting, SettingUsage};
use crate::config::spec::TestKind;

/// A key whose effect is in question.
pub(super) struct KeyContext<'a> {
    file: &'a SystemFile,
    /// The second part of the key, such as `set` in `guarantees.set`.
    name: &'a str,
    kind: TestKind,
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
        when: |key| !key.file.has_key("build") && !key.file.has_key("compose"),
        reason: "the file has no `build`",
    },
    IgnoreRule {
        settings: "timeouts.leader",
        when: |key| key.file.leader.is_none() && key.file.status.is_none(),
        reason: "the file has no `leader` or `status`",
    },
    IgnoreRule {
        settings: "status_checks.digests status_checks.leaders",
        when: |key| key.file.status.is_none(),
        reason: "the file has no `status`",
    },
    IgnoreRule {
        settings: "status_checks.followers",
        when: |key| key.file.status.is_none() && !matches!(key.file.client.kind, ClientKind::Etcd(_)),
        reason: "the file has no `status`",
    },
    IgnoreRule {
        settings: "timeouts.holds",
        when: |key| key.file.holds.is_none(),
        reason: "the file has no `holds`",
    },
    IgnoreRule {
        settings: "timeouts.client",
        when: |key| !key.file.has_key("client.command"),
        reason: "the file has no client `command`",
    },
    IgnoreRule {
        settings: "integrity",
        when: |key| key.file.has_key("compose") || key.file.has_key("hosts") || key.file.has_key("endpoints"),
        reason: "only a crash test runs it, which needs a [node] on this machine",
    },
    IgnoreRule {
        settings: "search.nodes",
        when: |key| key.file.has_key("compose") || key.file.has_key("endpoints"),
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
        when: |key| key.kind.is_crash(),
        reason: "a crash test checks logs and assertions only for violations",
    },
];

/// Returns the keys of a system file that no command can use.
pub fn ignored_keys(file: &SystemFile) -> Vec<IgnoredSetting> {
    usage(file, TestKind::Live).ignored_settings()
}

pub(super) fn usage(file: &SystemFile, kind: TestKind) -> SettingUsage {
    let entries = file.keys().map(|parts| {
        let name = parts.get(1).map_or("", String::as_str);
        let key = KeyContext { file, name, kind };
        let mut rules = RULES
            .iter()
            .filter(|rule| rule.names().any(|pattern| key_matches_pattern(pattern, parts)));
        let reason = rules.find(|rule| (rule.when)(&key)).map(|rule| rule.reason);
        (
            format!("`{}` in {}", parts.join("."), file.file_path().display()),
            reason,
        )
    });
    SettingUsage(entries.collect())
}

fn key_matches_pattern(pattern: &str, parts: &[String]) -> bool {
    let mut pairs = pattern.split('.').zip(parts);
    pattern.split('.').count() == parts.len() && pairs.all(|(expected, part)| expected == "*" || expected == part)
}
