//! Checks the statuses of the nodes, where sampling cannot lie.
//!
//! A sample may be late, and many are missed. So each check needs only that a response describes one instant of its node.
//! Anything that a correct store can show, such as a term that falls after a power failure, appears in the lanes of a
//! finding and is no violation.

mod log;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeSet;

use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, NodeId, Outcome, Text, text};
use tribunal_world_process::system::file::StatusChecks;

pub(crate) use self::log::{Conflict, StatusLog, StuckFollower};
use super::liveness::inconclusive_if_machine_slow;
use super::run::FinishedRun;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// Adds the properties that need statuses. A row for the replicas is replaced if the digests show more than it does.
pub(super) fn add_properties(
    run: FinishedRun<'_>,
    events: &[Event],
    properties: &mut Vec<Assessed>,
    findings: &mut Vec<Finding>,
) {
    let FinishedRun { spec, seen, load, .. } = run;
    let log = &run.seen.statuses;
    let checks = spec.system.status_checks;
    if !seen.started {
        return;
    }

    let nodes = Vec::from_iter(seen.progress.iter().flatten().map(|progress| progress.node));
    // A declared status that lacks the fields of a check gets a row that says so.
    let is_declared = spec.system.has_status() && spec.cluster.nodes > 1;

    let is_agreement = |one: &Assessed| BuiltInProperty::MembersAgree.matches(one);
    let was_compared = properties.iter().any(is_agreement);
    if checks.digests && log.has_digests() && (log.divergence.is_some() || !was_compared) {
        properties.retain(|one| !is_agreement(one));
        properties.push(log.digests_property(&nodes));
    }
    if checks.leaders && (log.led_terms() > 0 || is_declared) {
        properties.push(log.leaders_property());
    }
    findings.extend(log.safety_findings(checks));

    // A broken switch also keeps a follower behind.
    if checks.followers && seen.harness_errors.is_empty() && (log.catch_ups > 0 || log.stuck.is_some() || is_declared) {
        let span_ns = log
            .stuck
            .as_ref()
            .map_or(0..0, |stuck| stuck.since_ns..stuck.follower.time_ns);
        let bound = spec.checks.liveness_bound;
        let property = inconclusive_if_machine_slow(log.catch_up_property(), span_ns, bound, seen, events, load);
        findings.extend(
            log.stuck
                .iter()
                .filter(|_| property.is_failure())
                .map(StuckFollower::finding),
        );
        properties.push(property);
    }

    if spec.system.has_status() && !seen.is_cut_short {
        properties.extend(log.missing_statuses_property(&nodes, checks));
    }

    let has_replicas = spec.system.has_configured_client() && spec.cluster.nodes > 1;
    let agreement = properties.iter().find(|one| is_agreement(one)).map(Assessed::verdict);
    if has_replicas && agreement.map_or(!spec.system.can_dump_replicas(), |verdict| verdict == Outcome::Vacuous) {
        properties.push(never_compared_property());
    }
}

fn never_compared_property() -> Assessed {
    let gap = Assessment::untested("the replicas were never all compared");
    let remedy = "add `holds`, or a `status` with `applied` and a `digest` of the data";
    BuiltInProperty::Replicas.property(gap.with_remedy(remedy))
}

impl StatusLog {
    /// Returns a finding for each conflict that these checks forbid.
    pub(crate) fn safety_findings(&self, checks: StatusChecks) -> impl Iterator<Item = Finding> {
        let two_leaders = self
            .two_leaders
            .as_ref()
            .filter(|_| checks.leaders)
            .map(|conflict| Finding {
                time_ns: conflict.second.time_ns,
                ..Finding::new(
                    BuiltInProperty::OneLeader.id(),
                    AnomalyClass::BrokenPromise,
                    text!("{}. {}", conflict.leaders_brief(), conflict.describe_claims()),
                )
            });
        let divergence = self
            .divergence
            .as_ref()
            .filter(|_| checks.digests)
            .map(|conflict| Finding {
                time_ns: conflict.second.time_ns,
                ..Finding::new(
                    BuiltInProperty::MembersAgree.id(),
                    AnomalyClass::MembersDiffer,
                    text!("The replicas diverged: {}.", conflict.describe_digests()),
                )
            });
        two_leaders.into_iter().chain(divergence)
    }

    /// Returns a gap if one of `nodes` has escaped a check that the others got. It may well be the broken one.
    fn missing_statuses_property(&self, nodes: &[NodeId], checks: StatusChecks) -> Option<Assessed> {
        let outside = |reporting: &BTreeSet<NodeId>| {
            let missing = Vec::from_iter(nodes.iter().filter(|node| !reporting.contains(node)));
            (!reporting.is_empty() && !missing.is_empty()).then(|| listed(missing))
        };
        let responding = nodes.iter().copied().filter(|node| self.latest(*node).is_some());

        let reason = if self.changes().is_empty() {
            "no node returned a `status`".to_owned()
        } else if let Some(nodes) = outside(&responding.collect()).filter(|_| checks != StatusChecks::NONE) {
            format!("{nodes} never returned a `status`")
        } else if let Some(nodes) = outside(&self.with_index).filter(|_| checks.followers) {
            format!("the `status` of {nodes} never had `applied` or `commit`")
        } else {
            let nodes = outside(&self.with_digest).filter(|_| checks.digests)?;
            format!("the `status` of {nodes} never had `applied` and `digest`")
        };
        let gap = Assessment::untested(reason).with_remedy("see tribunal.log, or check it with `tribunal doctor`");
        Some(BuiltInProperty::Statuses.property(gap.fail_if_untested()))
    }

    fn digests_property(&self, nodes: &[NodeId]) -> Assessed {
        let alone = Vec::from_iter(nodes.iter().filter(|node| !self.has_agreed(**node)));
        BuiltInProperty::MembersAgree.property(match &self.divergence {
            Some(conflict) => Assessment::violated(conflict.describe_digests()),
            None if self.agreements > 0 && !alone.is_empty() => Assessment::untested(format!(
                "no digest of {} had the same applied index as that of another node",
                listed(alone)
            )),
            None => Assessment::pass_if_observed(
                self.agreements,
                |count| format!("the digests agreed at {}", count.format_with_noun("sampled state")),
                "no two nodes reported a changing digest at the same applied index",
            ),
        })
    }

    fn leaders_property(&self) -> Assessed {
        BuiltInProperty::OneLeader.property(match &self.two_leaders {
            Some(conflict) => Assessment::violated(conflict.leaders_brief()),
            None => Assessment::pass_if_observed(
                self.led_terms(),
                |count| format!("one leader in each of {}", count.format_with_noun("sampled term")),
                "no status had both a leader's role and a `term`",
            ),
        })
    }

    fn catch_up_property(&self) -> Assessed {
        BuiltInProperty::FollowersCatchUp.property(match &self.stuck {
            Some(stuck) => Assessment::violated(stuck.describe()),
            None => Assessment::pass_if_observed(
                self.catch_ups,
                |count| {
                    format!(
                        "a follower reached its leader's index {}",
                        count.format_with_noun("time")
                    )
                },
                "no leader and follower both reported `applied` or `commit`",
            ),
        })
    }
}

impl Conflict {
    fn leaders_brief(&self) -> Text {
        text!("{} and {} both led term {}", self.first.node, self.second.node, self.at)
    }

    fn describe_claims(&self) -> Text {
        let [first, second] = [&self.first, &self.second].map(|one| text!("{} at {}", one.node, moment(one.time_ns)));
        text!("They reported that in their statuses: {first}, and {second}.")
    }

    pub(crate) fn describe_digests(&self) -> Text {
        let [first, second] = [&self.first, &self.second].map(|one| {
            let digest = Text::data(one.status.digest.as_deref().unwrap_or_default());
            text!("{} had digest {digest} at {}", one.node, moment(one.time_ns))
        });
        text!("at applied index {}, {first}, but {second}", self.at)
    }
}

impl StuckFollower {
    fn describe(&self) -> Text {
        let [own, target] = [&self.follower, &self.leader].map(|one| one.status.progress().unwrap_or_default());
        let name = self.follower.status.applied.map_or("commit", |_| "applied");
        text!(
            "{} stayed at {name} index {own} at least from {} to {}, although {} had already reached {target}",
            self.follower.node,
            moment(self.since_ns),
            moment(self.follower.time_ns),
            self.leader.node,
        )
    }

    fn finding(&self) -> Finding {
        let sentence = text!(
            "{} did not catch up with its leader. All nodes were connected and writes succeeded, but {}.",
            self.follower.node,
            self.describe()
        );
        Finding {
            time_ns: self.follower.time_ns,
            ..Finding::new(
                BuiltInProperty::FollowersCatchUp.id(),
                AnomalyClass::BrokenPromise,
                sentence,
            )
        }
    }
}
