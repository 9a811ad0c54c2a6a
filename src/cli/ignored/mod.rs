//! Warns about flags that have no effect because of the rest of the command line.
//!
//! The effect of a run's settings also depends on its system, so [`tribunal_harness::config::resolve::ignored`] has the rules for those.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use itertools::Itertools as _;
use tribunal_batch::sweep::Scenario;
use tribunal_harness::config::resolve::ignored::{IgnoreRule, IgnoredSetting};
use tribunal_workload::maelstrom::Kind;
use tribunal_world_process::System;

type CommandRule = IgnoreRule<fn(&ParsedFlags) -> bool>;

/// Returns the rules of a command. The first one that matches a flag gives the reason.
fn rules(command: &str) -> &'static [CommandRule] {
    match command {
        "doctor" => DOCTOR,
        "run" => RUN,
        "search" => SEARCH,
        "campaign" => CAMPAIGN,
        "check" => CHECK,
        "maelstrom test" => MAELSTROM_TEST,
        "cluster" => CLUSTER,
        "simulate" => SIMULATE,
        "explore validate" => EXPLORE_VALIDATE,
        "node" => NODE,
        "quorum" => QUORUM,
        "rediscover" => REDISCOVER,
        "list" => LIST,
        _ => &[],
    }
}

const DOCTOR: &[CommandRule] = &[IgnoreRule {
    settings: "op-timeout",
    when: |flags| !flags.has_flag("file") && !flags.has_flag("system"),
    reason: "it applies to the client of a system file, and you named none",
}];

const RUN: &[CommandRule] = &[IgnoreRule {
    settings: "trace",
    when: |flags| flags.value("isolation") == "all",
    reason: "only a simulation has a trace",
}];

const SEARCH: &[CommandRule] = &[
    IgnoreRule {
        settings: "json open",
        when: |flags| flags.has_flag("list"),
        reason: "--list prints only text",
    },
    IgnoreRule {
        settings: "name",
        when: |_| true,
        reason: "a search names its own directories; use --out",
    },
    IgnoreRule {
        settings: "keep-data",
        when: |_| true,
        reason: "a search removes the tests that pass",
    },
];

const CAMPAIGN: &[CommandRule] = &[IgnoreRule {
    settings: "json open",
    when: |flags| flags.has_flag("list"),
    reason: "--list prints only text",
}];

const CHECK: &[CommandRule] = &[
    IgnoreRule {
        settings: "check-time check-memory check-steps expect-fail fail-on open json",
        when: |flags| flags.has_flag("export"),
        reason: "--export converts the history without checking it",
    },
    IgnoreRule {
        settings: "consistency",
        when: |flags| flags.has_flag("export") && flags.value("export") == "edn",
        reason: "EDN cannot store a model",
    },
    IgnoreRule {
        settings: "check-steps open",
        when: |flags| flags.has_flag("follow"),
        reason: "--follow does not search, and writes no report",
    },
];

const MAELSTROM_TEST: &[CommandRule] = &[
    IgnoreRule {
        settings: "latency-dist",
        when: |flags| flags.value("latency").trim_end_matches("ms").parse() == Ok(0.0),
        reason: "messages have no latency; add --latency",
    },
    IgnoreRule {
        settings: "nemesis-interval",
        when: |flags| !flags.has_flag("nemesis"),
        reason: "the test injects no faults; add --nemesis",
    },
    IgnoreRule {
        settings: "consistency-models max-txn-length",
        when: |flags| !flags.workload().is_some_and(Kind::is_transactional),
        reason: "this workload has no transactions",
    },
    IgnoreRule {
        settings: "key-count max-writes-per-key",
        when: |flags| !flags.workload().is_some_and(has_keys),
        reason: "this workload has no keys",
    },
    IgnoreRule {
        settings: "topology",
        when: |flags| flags.workload() != Some(Kind::Broadcast),
        reason: "only the workload broadcast has a topology",
    },
    IgnoreRule {
        settings: "recovery-time",
        when: |flags| !waits_for_recovery(flags),
        reason: "the nodes need no time to converge under this workload and model",
    },
];

const CLUSTER: &[CommandRule] = &[
    IgnoreRule {
        settings: "nemesis-interval seed",
        when: |flags| !injects_faults(flags),
        reason: "the cluster gets no random faults; add --nemesis",
    },
    IgnoreRule {
        settings: "disk",
        when: |flags| flags.value("system") != "builtin" && flags.value("disk") == "volatile",
        reason: "in this command, it applies only to the bundled store",
    },
    IgnoreRule {
        settings: "heartbeat-interval",
        when: |flags| System::is_described(flags.value("system")),
        reason: "Tribunal passes it only to `--system etcd` and the bundled store",
    },
    IgnoreRule {
        settings: "election-timeout",
        when: |flags| System::is_described(flags.value("system")) && !injects_faults(flags),
        reason: "for this system, it only sets the length of random faults; add --nemesis",
    },
];

const SIMULATE: &[CommandRule] = &[IgnoreRule {
    settings: "time-limit nodes workload keys value-bytes concurrency rate nemesis nemesis-interval \
            partial-partitions heartbeat-interval election-timeout",
    when: |flags| {
        ["old-copies", "restores", "slow-links"]
            .iter()
            .any(|flag| flags.has_flag(flag))
            || Scenario::implied_by(flags.value("defect")).is_some()
    },
    reason: "--old-copies, --restores and --slow-links have their own cluster, workload and faults",
}];

const EXPLORE_VALIDATE: &[CommandRule] = &[IgnoreRule {
    settings: "jobs",
    when: |flags| !flags.has_flag("seeds"),
    reason: "only the simulations of --seeds run in parallel",
}];

const NODE: &[CommandRule] = &[
    IgnoreRule {
        settings: "auto-compaction-mode",
        when: |flags| flags.value("auto-compaction-retention") == "0",
        reason: "all history is kept; add --auto-compaction-retention",
    },
    IgnoreRule {
        settings: "logger",
        when: |flags| flags.has_flag("log-format"),
        reason: "--log-format replaces it",
    },
    IgnoreRule {
        settings: "auth-token-ttl",
        when: |flags| flags.value("auth-token").starts_with("jwt"),
        reason: "it applies to simple tokens; add `ttl=` to --auth-token",
    },
    IgnoreRule {
        settings: "cipher-suites",
        when: |flags| flags.value("tls-min-version") == "TLS1.3",
        reason: "it applies only to TLS 1.2",
    },
];

const QUORUM: &[CommandRule] = &[IgnoreRule {
    settings: "silence",
    when: |flags| flags.has_flag("recall"),
    reason: "--recall does not try writes on a minority",
}];

const REDISCOVER: &[CommandRule] = &[
    IgnoreRule {
        settings: "affected budget",
        when: |flags| flags.value("only") == "fixed",
        reason: "only the fixed release is tested",
    },
    IgnoreRule {
        settings: "fixed silence",
        when: |flags| flags.value("only") == "affected",
        reason: "only the affected release is tested",
    },
];

const LIST: &[CommandRule] = &[IgnoreRule {
    settings: "world",
    when: |flags| !matches!(flags.value("what"), "faults" | "defects"),
    reason: "it applies only to the lists of faults and defects",
}];

/// Prints a warning for each setting.
pub(super) fn warn(settings: &[IgnoredSetting]) {
    for setting in settings {
        say!("warning: {setting}");
    }
}

/// Returns the flags of a parsed command line that have no effect.
pub(super) fn find_ignored_flags(mut command: &Command, mut matches: &ArgMatches) -> Vec<IgnoredSetting> {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        path.push(name);
        command = subcommand;
        matches = inner;
    }

    let rules = rules(&path.join(" "));
    let flags = ParsedFlags::new(command, matches);
    let ignored = flags.given.iter().filter_map(|flag| {
        let mut rules = rules.iter().filter(|rule| rule.names().any(|name| name == flag));
        let rule = rules.find(|rule| (rule.when)(&flags))?;
        Some(IgnoredSetting::flag(flag, rule.reason))
    });
    ignored.collect()
}

/// The flags and the positional arguments of one command, by name.
#[derive(Default)]
struct ParsedFlags {
    /// Those that the user gave.
    given: BTreeSet<String>,
    /// The values, including defaults. Several values of one flag are joined by commas.
    values: BTreeMap<String, String>,
}

impl ParsedFlags {
    fn new(command: &Command, matches: &ArgMatches) -> Self {
        let mut flags = Self::default();
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let Some(values) = matches.get_raw(id) else { continue };

            let value = values.map(|value| value.to_string_lossy()).join(",");
            flags.values.insert(name_of(arg).to_owned(), value);
            if matches.value_source(id) != Some(ValueSource::DefaultValue) {
                flags.given.insert(name_of(arg).to_owned());
            }
        }
        flags
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.given.contains(flag)
    }

    fn value(&self, flag: &str) -> &str {
        self.values.get(flag).map_or("", String::as_str)
    }

    /// Returns the workload of `tribunal maelstrom test`.
    fn workload(&self) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.name() == self.value("workload"))
    }
}

fn name_of(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn has_keys(workload: Kind) -> bool {
    workload.is_transactional() || matches!(workload, Kind::LinKv | Kind::Kafka)
}

fn waits_for_recovery(flags: &ParsedFlags) -> bool {
    let has_weak_model = flags.value("consistency-models") != "strict-serializable";
    let waits = |workload: Kind| workload.is_eventually_consistent() || workload.is_transactional() && has_weak_model;
    flags.workload().is_some_and(waits)
}

fn injects_faults(flags: &ParsedFlags) -> bool {
    flags.has_flag("nemesis") && flags.value("nemesis") != "none"
}
