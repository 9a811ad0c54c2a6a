//! Checks the statuses of the nodes.
//!
//! Each node is a subject of each check, and has to be seen until the end of the run. A single sample convicts no store,
//! because stores differ in what their fields mean; `leaders` and `digests` say what confirms one. Anything else that a
//! correct store can show, such as a term that falls after a power failure, only appears in the lanes of a finding.

mod digests;
mod followers;
mod leaders;
mod log;
#[cfg(test)]
pub(crate) mod tests;

use tribunal_history::status::StatusSample;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, NodeId, Text, text};
use tribunal_world_process::system::file::StatusChecks;

pub(crate) use self::followers::{CatchUpGap, StuckFollower};
pub(crate) use self::log::StatusLog;
use super::liveness::inconclusive_if_machine_slow;
use super::run::FinishedRun;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// Two samples that contradict each other, if their fields mean what they seem to.
#[derive(Clone, Debug)]
pub(crate) struct Conflict {
    /// Their term, or their applied index.
    pub at: u64,
    pub first: StatusSample,
    pub second: StatusSample,
    /// The last sample with the digest of another node, from the one of the two that has gone longer without such a sample.
    pub last_agreement: Option<StatusSample>,
}

impl Conflict {
    fn new(at: u64, first: &StatusSample, second: &StatusSample) -> Self {
        Self {
            at,
            first: first.clone(),
            second: second.clone(),
            last_agreement: None,
        }
    }

    fn finding(&self, property: BuiltInProperty, class: AnomalyClass, sentence: Text) -> Finding {
        Finding {
            time_ns: self.second.time_ns,
            ..Finding::new(property.id(), class, sentence)
        }
    }
}

/// Adds the properties that need statuses. A row for the replicas is replaced if the digests show more than it does.
pub(super) fn add_properties(
    run: FinishedRun<'_>,
    events: &[Event],
    properties: &mut Vec<Assessed>,
    findings: &mut Vec<Finding>,
) {
    let FinishedRun { spec, seen, load, .. } = run;
    let log = &seen.statuses;
    let nodes = &seen.members;
    let checks = spec.system.status_checks;
    if !seen.started {
        return;
    }

    // A declared status that lacks the fields of a check gets a row that says so.
    let is_declared = spec.system.has_status() && spec.cluster.nodes > 1;

    let is_agreement = |one: &Assessed| BuiltInProperty::MembersAgree.matches(one);
    let was_compared = properties.iter().any(is_agreement);
    if checks.digests && !log.digests.is_empty() && (log.digests.divergence().is_some() || !was_compared) {
        properties.retain(|one| !is_agreement(one));
        properties.push(log.digests_property(nodes));
    }
    if checks.leaders && (log.leaders.led_terms() > 0 || is_declared) {
        properties.push(log.leaders_property(nodes));
    }
    findings.extend(log.safety_findings(checks));

    // A broken switch also keeps a follower behind.
    let was_awaited = !log.catch_ups.is_empty() || log.stuck.is_some();
    if checks.followers && seen.harness_errors.is_empty() && (was_awaited || is_declared) {
        let mut property = log.catch_up_property(nodes);
        if let Some(stuck) = &log.stuck {
            // The leader has acknowledged writes, so it had enough of a CPU.
            let load = load.of_nodes(&[stuck.follower.node]);
            let span_ns = stuck.since_ns..stuck.follower.time_ns;
            property = inconclusive_if_machine_slow(property, span_ns, spec.checks.liveness_bound, seen, events, &load);
            findings.extend(property.is_failure().then(|| stuck.finding()));
        }
        properties.push(property);
    }

    if spec.system.has_status() && !seen.is_cut_short {
        properties.push(log.statuses_property(nodes, checks, &spec.system.selected_status_fields()));
    }

    let has_replicas = spec.system.has_configured_client() && spec.cluster.nodes > 1;
    let is_compared = properties.iter().any(|one| is_agreement(one) && one.gap().is_none());
    if has_replicas && !is_compared && !spec.system.can_dump_replicas() {
        let gap = Assessment::untested("the replicas were never all compared");
        let remedy = "add `holds`, or a `status` with `applied` and a `digest` of the data";
        properties.push(BuiltInProperty::Replicas.property(gap.with_remedy(remedy)));
    }
}

impl StatusLog {
    /// Returns a finding for each confirmed conflict that these checks forbid.
    pub(crate) fn safety_findings(&self, checks: StatusChecks) -> impl Iterator<Item = Finding> {
        let two_leaders = self.leaders.confirmed.as_ref().filter(|_| checks.leaders);
        let divergence = self.digests.divergence().filter(|_| checks.digests);
        let two_leaders = two_leaders.map(Conflict::leaders_finding);
        two_leaders.into_iter().chain(divergence.map(Conflict::digests_finding))
    }

    /// Returns a gap unless `node` has responded until the end of the run, with the `field` if there is one.
    fn blindness(&self, node: NodeId, field: Option<&str>) -> Option<Assessment> {
        let status = field.map_or_else(|| "a `status`".to_owned(), |name| format!("a `status` with `{name}`"));
        let last_ns = self.record(node).and_then(|record| match field {
            None => Some(record.latest.time_ns),
            Some(name) => record.fields.get(name).copied(),
        });
        match last_ns {
            None if self.changes().is_empty() => Some(blind("no node returned a `status`".into())),
            None => Some(blind(text!("{node} never returned {status}"))),
            Some(ns) if Some(ns) < self.quiet_since_ns => {
                Some(blind(text!("{node} last returned {status} at {}", moment(ns))))
            }
            Some(_) => None,
        }
    }

    /// Returns `None` for a node that has led in every wait, and whose index can be trusted.
    fn assess_catch_up(&self, node: NodeId) -> Option<Assessment> {
        let index = if self.has_field("applied") { "applied" } else { "commit" };
        if let Some(gap) = self.blindness(node, Some(index)) {
            Some(gap)
        } else if self.has_field("role") && !self.has_shown_leader && self.catch_ups.is_empty() {
            let gap =
                Assessment::untested("no `status` had the role of a leader, so no follower was compared with one");
            Some(gap.with_remedy("report the role as `leader`, or see `status_checks`"))
        } else if self.record(node).is_some_and(|record| record.has_advanced) {
            self.catch_ups.assess(node)
        } else {
            Some(blind(text!("the index in the `status` of {node} never advanced")))
        }
    }

    fn assess_digests(&self, node: NodeId) -> Assessment {
        if let Some(gap) = ["digest", "applied"]
            .iter()
            .find_map(|name| self.blindness(node, Some(name)))
        {
            gap
        } else if self.has_agreed_at_end(node) {
            Assessment::from_observation_count(self.digests.agreements(node), String::new())
        } else if self.digests.has_changed(node) {
            blind(text!("no other node had the last digest of {node}"))
        } else {
            blind(text!("the digest of {node} never changed"))
        }
    }

    /// Returns the property that no node has escaped a check. It may well be the broken one. `selected` are the fields
    /// for which the system file has a rule.
    fn statuses_property(&self, nodes: &[NodeId], checks: StatusChecks, selected: &[&str]) -> Assessed {
        let has_index = self.has_field("applied") || self.has_field("commit");
        let awaits_followers = checks.followers && nodes.len() > 1 && has_index && self.stuck.is_none();
        let wants_digests = !self.digests.is_empty() || selected.contains(&"digest") && self.has_field("digest");
        let compares = checks.digests && nodes.len() > 1 && wants_digests && self.digests.divergence().is_none();

        let of_node = |node: NodeId| {
            let is_checked = checks != StatusChecks::NONE || self.changes().is_empty();
            let results = [
                self.blindness(node, None).filter(|_| is_checked),
                self.assess_catch_up(node).filter(|_| awaits_followers),
                compares.then(|| self.assess_digests(node)),
            ];
            let gap = results.into_iter().flatten().find(|one| one.witnesses() == 0);
            let seen = || Assessment::from_observation_count(1, String::new());
            (node.to_string(), gap.unwrap_or_else(seen))
        };
        // `leader` and `id` only serve to find the role.
        let was_read = |name: &str| self.has_field(if matches!(name, "leader" | "id") { "role" } else { name });
        let unread = selected
            .iter()
            .filter(|name| !self.changes().is_empty() && !was_read(name));
        let unread = unread.map(|name| ((*name).to_owned(), blind(text!("the rule for `{name}` never matched"))));
        let dispute = self.quiet_dispute(nodes).filter(|_| compares).map(|conflict| {
            let reason = text!(
                "{}, and `applied` does not follow the data",
                conflict.describe_digests()
            );
            let gap = Assessment::untested(reason).with_remedy("read both fields under one lock");
            ("digest".to_owned(), gap)
        });

        let assessment = Assessment::of_subjects(
            nodes.iter().copied().map(of_node).chain(unread).chain(dispute),
            |count| format!("{}, until the end of the run", count.format_with_noun("node")),
            "the cluster had no members",
        );
        BuiltInProperty::Statuses.property(assessment.fail_if_untested())
    }

    fn digests_property(&self, nodes: &[NodeId]) -> Assessed {
        BuiltInProperty::MembersAgree.property(match (self.digests.divergence(), &self.digests.suspicion) {
            (Some(conflict), _) => Assessment::violated(conflict.describe_digests()),
            (None, Some(conflict)) => Assessment::untested(text!(
                "{}; later samples did not confirm that, so the two fields may be from different moments",
                conflict.describe_digests()
            )),
            (None, None) => Assessment::of_subjects(
                nodes.iter().map(|node| (node, self.assess_digests(*node))),
                |count| format!("a node had the digest of another {}", count.format_with_noun("time")),
                "the cluster had no members",
            ),
        })
    }

    fn leaders_property(&self, nodes: &[NodeId]) -> Assessed {
        let is_constant = |node: &&NodeId| self.record(**node).is_some_and(|record| !record.has_changed);
        let constant = nodes.iter().find(is_constant);
        let gap = nodes.iter().find_map(|node| self.blindness(*node, None));
        let gap = gap.or(constant.map(|node| Assessment::untested(text!("the `status` of {node} never changed"))));

        BuiltInProperty::OneLeader.property(match (&self.leaders.confirmed, &self.leaders.suspicion, gap) {
            (Some(conflict), ..) => Assessment::violated(conflict.describe_leaders()),
            (None, Some(conflict), _) => Assessment::untested(conflict.describe_suspected_leaders()),
            (None, None, Some(gap)) => gap,
            (None, None, None) => Assessment::pass_if_observed(
                self.leaders.led_terms(),
                |count| format!("one leader in each of {}", count.format_with_noun("sampled term")),
                "no status had both a leader's role and a `term`",
            ),
        })
    }

    fn catch_up_property(&self, nodes: &[NodeId]) -> Assessed {
        let nodes = nodes.iter().filter(|_| !self.catch_ups.is_empty());
        BuiltInProperty::FollowersCatchUp.property(match &self.stuck {
            Some(stuck) => Assessment::violated(stuck.describe()),
            None => Assessment::of_subjects(
                nodes.filter_map(|node| Some((node, self.assess_catch_up(*node)?))),
                |count| {
                    let times = count.format_with_noun("time");
                    format!("a follower reached its leader's index {times}")
                },
                match self.has_shown_leader && (self.has_field("applied") || self.has_field("commit")) {
                    true => "the run did not get to a wait for the followers",
                    false => "no leader and follower both reported `applied` or `commit`",
                },
            ),
        })
    }
}

fn blind(reason: Text) -> Assessment {
    Assessment::untested(reason).with_remedy("see tribunal.log, or check it with `tribunal doctor`")
}
