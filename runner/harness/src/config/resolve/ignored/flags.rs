//! The conditions under which a flag of `tribunal run` has no effect.

use std::collections::BTreeMap;

use tribunal_history::FaultKind;
use tribunal_nemesis::Script;
use tribunal_workload::Lie;
use tribunal_workload::definition::Protocol;
use tribunal_world_process::DiskMode;

use super::IgnoreRule;
use crate::config::RunConfig;
use crate::config::capabilities::DiskModel;
use crate::config::spec::{RunSpec, TestKind};

/// A rule whose condition gets the run and the value of the flag.
pub(super) type FlagRule = IgnoreRule<fn(&RunSpec, &str) -> bool>;

/// Values that turn a feature off. A run that lacks the feature does what they ask for.
const OFF: [(&str, &str); 5] = [
    ("value-bytes", "0"),
    ("load", "steady"),
    ("fault-timing", "fixed"),
    ("overlap", "1"),
    ("exclude", "none"),
];

pub(super) const CRASH_TEST_RULES: &[FlagRule] = &[
    IgnoreRule {
        settings: "rate load",
        when: |_, _| true,
        reason: "a crash test sets the pace of its requests",
    },
    IgnoreRule {
        settings: "op-timeout",
        when: |spec, _| spec.cluster.nodes == 1,
        reason: "a crash test waits for each response for up to --liveness-bound",
    },
    IgnoreRule {
        settings: "min-ok",
        when: |_, _| true,
        reason: "a crash test measures its coverage in crash points, not in operations",
    },
    IgnoreRule {
        settings: "max-outage",
        when: |_, _| true,
        reason: "a crash test does not check availability; --liveness-bound limits each recovery",
    },
    IgnoreRule {
        settings: "nemesis-interval fault-timing overlap upgrade-to interrupt",
        when: |_, _| true,
        reason: "a crash test chooses its own faults",
    },
    IgnoreRule {
        settings: "keep-data",
        when: |_, _| true,
        reason: "a crash test keeps only the files of the states that fail",
    },
    IgnoreRule {
        settings: "exclude",
        when: |spec, _| spec.cluster.nodes == 1,
        reason: "a crash test of one node always crashes that node",
    },
];

/// The rules for live and simulated tests, which have a schedule of faults.
pub(super) const FAULT_RULES: &[FlagRule] = &[
    IgnoreRule {
        settings: "max-outage",
        when: |spec, _| spec.config.bandwidth.is_some(),
        reason: "with --bandwidth, the limit on outages follows from the bandwidth",
    },
    IgnoreRule {
        settings: "nemesis-interval fault-timing overlap exclude",
        when: |spec, _| !has_faults(spec),
        reason: "the test injects no faults",
    },
    IgnoreRule {
        settings: "interrupt",
        when: |spec, _| !spec.has_walk() || !spec.nemesis.walk_moves.is_empty(),
        reason: "it applies to a walk that chooses its own moves; use --nemesis majority-walk",
    },
    IgnoreRule {
        settings: "nemesis-interval overlap",
        when: |spec, _| spec.has_walk() && !has_faults(&spec.without_walk()),
        reason: "a walk moves at the pace of the store's failovers",
    },
    IgnoreRule {
        settings: "overlap",
        when: |spec, _| !has_scheduled_faults(spec),
        reason: "it applies to the faults of --nemesis, and the test has only triggers",
    },
    IgnoreRule {
        settings: "nemesis-interval",
        when: |spec, _| has_only_a_sequence(spec),
        reason: "a sequence sets the time of every fault",
    },
    IgnoreRule {
        settings: "nemesis-interval",
        when: |spec, _| has_only_timed_pauses(spec),
        reason: "this workload sets the times of its pauses",
    },
    IgnoreRule {
        settings: "exclude",
        when: |spec, _| has_only_a_sequence(spec) && !can_exclude_from_sequence(spec),
        reason: "a sequence chooses its own targets; you can only exclude a node by its name",
    },
];

/// The rules for every kind of test.
pub(super) const COMMON_RULES: &[FlagRule] = &[
    // The workload
    IgnoreRule {
        settings: "keys value-bytes read-share",
        when: |spec, _| has_system_file_workload(spec),
        reason: "the system file defines the operations of this workload",
    },
    IgnoreRule {
        settings: "keys",
        when: |spec, _| has_built_in_workload(spec, "lease lock set counter queue unique-ids bank listing"),
        reason: "this workload has no number of keys to choose",
    },
    IgnoreRule {
        settings: "write-once-keys",
        when: |spec, _| !has_built_in_workload(spec, "register") || spec.kind.is_simulated(),
        reason: "it applies only to the workload register on real processes",
    },
    IgnoreRule {
        settings: "value-bytes",
        when: |spec, _| is_workload_built_in(spec) && !uses_etcd_api(spec),
        reason: "it applies only to etcd's API; for a client program, set `client.value_bytes` in the system file",
    },
    IgnoreRule {
        settings: "value-bytes",
        when: |spec, _| is_workload_built_in(spec) && !has_built_in_workload(spec, "register"),
        reason: "only the workload register pads its values",
    },
    IgnoreRule {
        settings: "read-share",
        when: |spec, _| has_fixed_mix(spec),
        reason: "this workload has a fixed mix of operations",
    },
    IgnoreRule {
        settings: "lie",
        when: |spec, _| has_nothing_to_falsify(spec),
        reason: "this workload sends no request that this lie can falsify; try --workload register",
    },
    IgnoreRule {
        settings: "consistency",
        when: |spec, _| has_only_check_programs(spec),
        reason: "only the system file's own checks apply to this workload",
    },
    // The cluster
    IgnoreRule {
        settings: "heartbeat-interval snapshot-count",
        when: |spec, _| !spec.sets_timers(),
        reason: "Tribunal passes it only to `--system etcd` and the bundled store",
    },
    IgnoreRule {
        settings: "election-timeout",
        when: |spec, _| !spec.sets_timers() && !has_faults(spec),
        reason: "for this system, it only sets the length of faults, and the test injects none",
    },
    IgnoreRule {
        settings: "disk",
        when: |spec, disk| disk == DiskMode::Real.name() && spec.disk_model().loses_unsynced_writes(),
        reason: "crash tests, simulations and disk faults always use a disk that loses unsynced writes",
    },
    IgnoreRule {
        settings: "keep-data",
        when: |spec, _| matches!(spec.disk_model(), DiskModel::Simulated | DiskModel::Unknown),
        reason: "Tribunal creates no data directories for these nodes",
    },
    IgnoreRule {
        settings: "keep-data",
        when: |spec, _| spec.system.declares(|file| file.has_key("compose")),
        reason: "the volumes of containers are always removed",
    },
    IgnoreRule {
        settings: "keep-data",
        when: |spec, _| spec.system.declares(|file| file.has_key("hosts")),
        reason: "on SSH hosts, `ssh.keep_data` in the system file decides whether data is kept",
    },
];

/// Returns the flags that are set, with their values.
pub(in crate::config::resolve) fn explicit_flags(config: &RunConfig) -> BTreeMap<String, String> {
    let mut flags = config.flags();

    // A run does not record these, but a test may ignore or reject them.
    let unrecorded = [
        ("keep-data", config.keep_data),
        ("fail-fast", config.fail_fast),
        ("crash-state", config.crash_state.is_some()),
    ];
    for (flag, _) in unrecorded.into_iter().filter(|(_, is_set)| *is_set) {
        flags.insert(flag.to_owned(), true.to_string());
    }
    flags
}

/// Returns the reason why a flag has no effect on a run, or `None` if it has one.
pub(super) fn ignore_reason(flag: &str, value: &str, spec: &RunSpec) -> Option<&'static str> {
    if OFF.contains(&(flag, value)) {
        return None;
    }
    matching_reason(flag, value, spec)
}

/// Returns the reason of the first rule that matches, even for a value that turns a feature off.
pub(super) fn matching_reason(flag: &str, value: &str, spec: &RunSpec) -> Option<&'static str> {
    let of_kind = match spec.kind {
        TestKind::Crash => CRASH_TEST_RULES,
        TestKind::Live | TestKind::Simulated(_) => FAULT_RULES,
    };
    let mut rules = of_kind
        .iter()
        .chain(COMMON_RULES)
        .filter(|rule| rule.names().any(|name| name == flag));
    rules.find(|rule| (rule.when)(spec, value)).map(|rule| rule.reason)
}

/// A workload that is written in Rust can read any setting, so no rule applies to it.
fn is_workload_built_in(spec: &RunSpec) -> bool {
    spec.clients.workload.profile().is_built_in
}

/// Returns true if the run has one of these built-in workloads.
fn has_built_in_workload(spec: &RunSpec, workloads: &str) -> bool {
    is_workload_built_in(spec) && workloads.split(' ').any(|name| name == spec.clients.workload.name())
}

fn has_system_file_workload(spec: &RunSpec) -> bool {
    let mut names = spec.checks.extensions.workload_names();
    names.any(|name| name == spec.clients.workload.name())
}

fn uses_etcd_api(spec: &RunSpec) -> bool {
    spec.clients.factory.protocol() == Protocol::Etcd
}

fn has_fixed_mix(spec: &RunSpec) -> bool {
    match uses_etcd_api(spec) {
        true => is_workload_built_in(spec) && !has_built_in_workload(spec, "register"),
        false => has_built_in_workload(spec, "unique-ids listing"),
    }
}

fn has_nothing_to_falsify(spec: &RunSpec) -> bool {
    match (spec.config.lie, uses_etcd_api(spec)) {
        (Some(Lie::StaleRead), false) => has_built_in_workload(spec, "append rw-register queue log listing"),
        (Some(Lie::LostWrite), false) => has_built_in_workload(spec, "rw-register unique-ids log"),
        (Some(Lie::LostWrite), true) => has_built_in_workload(spec, "append kubernetes"),
        _ => false,
    }
}

fn has_only_check_programs(spec: &RunSpec) -> bool {
    let programs = spec.checks.extensions.checks(spec.clients.workload.name());
    programs.count() == spec.checks.history.len()
}

fn has_scheduled_faults(spec: &RunSpec) -> bool {
    !spec.nemesis.kinds.is_empty() || !spec.nemesis.custom.is_empty()
}

fn has_faults(spec: &RunSpec) -> bool {
    has_scheduled_faults(spec) || !spec.nemesis.triggers.is_empty()
}

fn has_only_a_sequence(spec: &RunSpec) -> bool {
    // A simulation also fixes the schedule that it has drawn.
    let is_drawn = spec.kind.is_simulated() && Script::named(&spec.record.fault_list).is_none();
    spec.nemesis.fixed_schedule.is_some() && !is_drawn && spec.nemesis.triggers.is_empty()
}

/// Excluded nodes are spared when a fault starts, and custom faults choose their targets only then.
fn can_exclude_from_sequence(spec: &RunSpec) -> bool {
    let nemesis = &spec.nemesis;
    !nemesis.custom.is_empty() || nemesis.exclusions.iter().any(|exclusion| exclusion.node().is_some())
}

fn has_only_timed_pauses(spec: &RunSpec) -> bool {
    let nemesis = &spec.nemesis;
    spec.clients.workload.profile().pause_longer_than.is_some()
        && !spec.kind.is_simulated()
        && nemesis.kinds.iter().eq([&FaultKind::Pause])
        && nemesis.custom.is_empty()
        && nemesis.overlap == 1
        && nemesis.triggers.is_empty()
}
