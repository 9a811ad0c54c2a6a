//! The lines with which a run introduces itself.

use itertools::Itertools as _;
use tribunal_history::FaultKind;
use tribunal_history::text::listed;

use super::Test;
use crate::config::spec::RunSpec;
use crate::execution::forecast::announcement;
use crate::support::counted;

/// Largest number of faults that are named.
const FAULTS_NAMED_MAX: usize = 6;

#[doc(hidden)]
impl Test {
    /// Returns what is tested, and under which faults. A third line has the time, unless that depends on the store's pace.
    #[doc(hidden)]
    pub fn introduction(&self) -> Vec<String> {
        let spec = &self.spec;
        let subject = format!(
            "testing {} on {}, with {} and the workload {}",
            spec.system.title,
            counted(spec.cluster.nodes.into(), "node"),
            counted(spec.clients.count as usize, "client"),
            spec.clients.workload.name()
        );
        let lines = [subject, format!("faults: {}", faults(spec))];
        lines.into_iter().chain(duration(spec)).collect()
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

fn duration(spec: &RunSpec) -> Option<String> {
    match &spec.kind {
        kind if kind.is_simulated() => Some(format!(
            "this simulates {}",
            humantime::format_duration(spec.time_limit)
        )),
        kind if kind.is_crash() => Some(announcement(spec.time_limit)),
        _ => None,
    }
}
