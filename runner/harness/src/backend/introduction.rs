//! The lines with which a run introduces itself.

use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::FaultKind;
use tribunal_history::text::listed;

use super::Test;
use crate::config::spec::RunSpec;
use crate::support::counted;

/// Largest number of faults that are named.
const FAULTS_NAMED_MAX: usize = 6;

/// The usual time for the start of a cluster, its recovery and the checks.
const OVERHEAD: Duration = Duration::from_secs(3);

/// The usual time for the probes of the quorum, or for partial partitions.
const PROBES: Duration = Duration::from_secs(12);

#[doc(hidden)]
impl Test {
    /// Returns three lines: what is tested, under which faults, and about how long that takes.
    #[doc(hidden)]
    pub fn introduction(&self) -> [String; 3] {
        let spec = &self.spec;
        let subject = format!(
            "testing {} on {}, with {} and the workload {}",
            spec.system.title,
            counted(spec.cluster.nodes.into(), "node"),
            counted(spec.clients.count as usize, "client"),
            spec.clients.workload.name()
        );
        [subject, format!("faults: {}", faults(spec)), duration(spec)]
    }
}

fn faults(spec: &RunSpec) -> String {
    if spec.kind.is_crash() {
        return "power failures".to_owned();
    }

    let nemesis = &spec.nemesis;
    let kinds = nemesis.kinds.iter().filter(|kind| **kind != FaultKind::Upgrade);
    let kinds = kinds.map(|kind| kind.name());
    let mut names = Vec::from_iter(
        nemesis
            .custom_names()
            .into_iter()
            .chain(kinds)
            .unique()
            .map(str::to_owned),
    );
    if names.len() > FAULTS_NAMED_MAX + 1 {
        let others = names.split_off(FAULTS_NAMED_MAX).len();
        names.push(format!("{others} others"));
    }

    names.extend(
        spec.config
            .upgrade_to
            .iter()
            .map(|version| format!("an upgrade to {version}")),
    );

    let triggers = nemesis.triggers.triggers.len();
    let further = [
        (triggers > 0, counted(triggers, "trigger")),
        (spec.config.bandwidth.is_some(), "slow links".to_owned()),
        (spec.config.partial_partitions, "partial partitions".to_owned()),
        (spec.config.quorum.is_some(), "probes of the quorum".to_owned()),
        (spec.config.final_restart, "a final restart".to_owned()),
    ];
    names.extend(
        further
            .into_iter()
            .filter_map(|(is_used, name)| is_used.then_some(name)),
    );
    match names.is_empty() {
        true => "none".to_owned(),
        false => listed(names),
    }
}

fn duration(spec: &RunSpec) -> String {
    if spec.kind.is_simulated() {
        return format!("this simulates {}", humantime::format_duration(spec.time_limit));
    }

    let probes = u32::from(spec.config.quorum.is_some()) + u32::from(spec.config.partial_partitions);
    let usual = spec.time_limit.saturating_add(OVERHEAD + PROBES * probes);
    let may_take_longer = spec.nemesis.adaptive_timing.is_some() || spec.kind.is_crash();
    let condition = if may_take_longer {
        ", or longer on a slow store"
    } else {
        ""
    };
    format!("this takes about {}{condition}", rounded(usual))
}

/// Rounds a time as coarsely as an estimate deserves.
fn rounded(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..100 => format!("{} s", seconds.max(1).next_multiple_of(5)),
        seconds @ ..7_200 => format!("{} minutes", (seconds + 30) / 60),
        seconds => format!("{} hours", seconds.saturating_add(1_800) / 3_600),
    }
}
