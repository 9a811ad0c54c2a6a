//! The properties that need the phases and the fault schedule of a live run.

use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_checker::Consistency;
use tribunal_history::report::{FaultSummary, LeaderSpan};
use tribunal_history::text::plural;
use tribunal_history::{Event, FaultKind, Outcome, Phase, Schedule};
use tribunal_nemesis::Coverage;

use super::availability::{AvailabilityCheck, FailoverClients};
use super::coverage::{RunCoverage, fault_name};
use super::evidence::Snapshots;
use super::history::CheckedHistory;
use super::liveness;
use super::load::MachineLoad;
use super::observations::{self, FollowerProbeResult, Observations};
use crate::config::capabilities::Leadership;
use crate::config::planted;
use crate::config::resolve::slow_links;
use crate::config::spec::RunSpec;
use crate::support::grouped;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty, caveat_property, enough_operations_property};

/// Everything that is known about a run apart from its history.
#[derive(Clone, Copy)]
pub(crate) struct FinishedRun<'a> {
    pub spec: &'a RunSpec,
    pub schedule: &'a Schedule,
    pub seen: &'a Observations,
    pub load: &'a MachineLoad,
}

/// A finished run with its history, and the faults and leaders in that.
pub(crate) struct LiveRun<'a> {
    pub(super) run: FinishedRun<'a>,
    pub(super) checked: &'a CheckedHistory<'a>,
    faults: &'a [FaultSummary],
    leaders: &'a [LeaderSpan],
    injected: Coverage,
}

impl<'a> LiveRun<'a> {
    pub(crate) fn new(
        run: FinishedRun<'a>,
        checked: &'a CheckedHistory<'a>,
        faults: &'a [FaultSummary],
        leaders: &'a [LeaderSpan],
    ) -> Self {
        // All custom faults share the kind `Recorded`, so they are counted by name instead.
        let mut injected = Coverage::of(run.schedule, checked.events);
        injected.not_tried.retain(|kind| *kind != FaultKind::Recorded);
        Self {
            run,
            checked,
            faults,
            leaders,
            injected,
        }
    }

    /// Returns the kinds of fault that were never injected.
    pub(crate) fn faults_not_tried(&self) -> Vec<FaultKind> {
        self.injected.not_tried.clone()
    }

    /// Returns the headline in case of a pass.
    pub(crate) fn summary(&self, properties: &[Assessed]) -> String {
        let operations = self.run.describe_operations(self.checked, self.successes());
        format!("{operations}, {}", self.coverage().summary(properties))
    }

    fn successes(&self) -> u64 {
        self.checked.counts.iter().map(|count| count.ok).sum()
    }

    fn coverage(&self) -> RunCoverage<'_> {
        RunCoverage {
            spec: self.run.spec,
            schedule: self.run.schedule,
            faults: self.faults,
            not_tried: &self.injected.not_tried,
            leaders: self.leaders,
            activity: &self.checked.activity,
            seen: self.run.seen,
            is_cut_short: self.run.seen.is_cut_short,
        }
    }

    /// Adds the properties that each phase did its work. A valid history means little without them.
    pub(super) fn add_phase_coverage(&self, properties: &mut Vec<Assessed>) {
        let FinishedRun { spec, seen, .. } = self.run;
        let recorded = self
            .faults
            .iter()
            .filter(|fault| !fault.fault.injected().is_built_in() && !fault.is_quorum_probe());
        let custom = spec.nemesis.custom_names().into_iter();
        let names = custom.chain(recorded.map(fault_name)).unique().collect_vec();

        let (injected, misses) = self.injected.property_and_misses(&names, self.checked.events);
        let effective = self
            .faults
            .iter()
            .filter(|fault| fault.effective && !fault.is_quorum_probe())
            .count();
        let effective =
            Assessment::from_external_verdict(injected.verdict, effective, injected.detail).with_brief(misses);

        properties.push(self.run.final_reads_property(self.checked));
        properties.push(BuiltInProperty::FaultsEffective.property(effective));
        properties.extend(seen.snapshots.map(Snapshots::assess));
        properties.push(self.enough_operations_property());
    }

    /// A write of a walk earns a final read at each node even if it fails, so those reads prove no load.
    fn enough_operations_property(&self) -> Assessed {
        let extra = self.run.seen.extra_final_reads;
        let mut property =
            enough_operations_property(self.successes().saturating_sub(extra), self.run.spec.checks.ok_min);
        if extra > 0 {
            property.add_to_note(format!(
                ", not counting {} of the walk's keys",
                plural(extra, "final read")
            ));
        }
        property
    }

    /// Adds the properties that the run had the faults and the concurrency that it was asked for.
    pub(super) fn add_fault_coverage(&self, properties: &mut Vec<Assessed>) {
        if self.run.seen.started {
            properties.extend(self.coverage().properties());
            properties.push(self.run.concurrency_property(self.checked));
            properties.extend(self.run.seen.follower_reads.property(self.run.spec));
        }
    }

    /// Adds the rows that describe the test itself.
    pub(super) fn add_measurements(&self, properties: &mut Vec<Assessed>) {
        let FinishedRun { spec, seen, load, .. } = self.run;
        let has_partial_partitions = !self.run.seen.partial_partitions.is_empty();
        let outages = self.checked.activity.outages.until(self.run.seen.clients_stopped);
        let pauses_for_upgrades = spec.has_walk() && spec.config.max_outage.is_none();
        properties.extend(outages.longest_outage(self.faults, has_partial_partitions, pauses_for_upgrades));
        if spec.system.has_configured_client() {
            properties.push(observations::client_protocol_property(seen));
        }
        properties.push(observations::harness_property(seen, load));
    }

    /// Returns the property for a planted bug that did not show, with the commands that find it.
    pub(super) fn undetected_defect_property(&self) -> Option<Assessed> {
        let names = self.run.spec.record.flags.get("defect")?;
        let mut commands = names.split(',').filter_map(planted::detection_commands);
        let detail = format!("it was not detected in this run; try {}", commands.join(", and "));
        Some(caveat_property(
            "planted-bug-caught",
            "The planted bug was caught",
            detail,
        ))
    }

    fn availability_check(&self, limit: Duration) -> AvailabilityCheck<'_> {
        AvailabilityCheck {
            limit,
            members: self.run.spec.members_min().into(),
            events: self.checked.events,
            faults: self.faults,
            load: self.run.load,
        }
    }

    /// Returns a time before the end of the faults in which the cluster was healthy, and did not serve.
    pub(super) fn earlier_outage(&self) -> Option<Range<u64>> {
        let FinishedRun { spec, seen, .. } = self.run;

        // Someone else may have disturbed servers that Tribunal has not started.
        let owns_nodes = self.checked.events.iter().any(|event| matches!(event, Event::Node(_)));
        let applies = owns_nodes && !spec.kind.is_simulated() && seen.harness_errors.is_empty();
        seen.restarted_after.clone().or_else(|| {
            // Under load, a store must also work off the requests that came during the fault.
            let check = applies.then(|| self.availability_check(spec.checks.liveness_bound * 2))?;
            let outages = self.checked.activity.outages.until(seen.clients_stopped);
            check.outage_without_fault(&outages, self.run.failover_clients())
        })
    }

    /// Adds the properties that the cluster served while some of its nodes were faulty.
    pub(super) fn add_availability(&self, properties: &mut Vec<Assessed>) {
        let Self { checked, faults, .. } = *self;
        let FinishedRun { spec, seen, load, .. } = self.run;
        let events = checked.events;

        // The follower and availability checks apply only to a run without harness errors.
        if !seen.harness_errors.is_empty() {
            return;
        }

        let outages = &checked.activity.outages.until(self.run.seen.clients_stopped);
        let availability_check = |limit| self.availability_check(limit);

        let bypassed = &checked.activity.bypassed;
        let bypassed =
            (spec.system.has_configured_client() && !bypassed.is_empty()).then(|| FollowerProbeResult::Bypassed {
                nodes: bypassed.iter().copied().collect(),
            });
        let missed = match self.run.requires_failover_under_faults() {
            true => availability_check(spec.failover_bound()).missed_failovers(outages, self.run.failover_clients()),
            false => Vec::new(),
        };

        // The earliest violation decides. One that the machine can explain still outranks a probe that has passed.
        let results = missed.iter().chain(seen.followers.as_ref().or(bypassed.as_ref()));
        let results =
            results.map(|one| liveness::follower_liveness_property(spec.failover_bound(), one, seen, events, load));
        properties.extend(results.min_by_key(|one| match one.span_ns() {
            Some(span_ns) => (0, span_ns.start),
            None if one.verdict() == Outcome::Unknown => (1, 0),
            None => (2, 0),
        }));

        properties.extend(super::operations::properties(self.run, faults, events));
        properties.extend(super::partial_partitions::properties(self.run, events));
        properties.extend(super::skipped_claims::properties(spec));
        properties.extend(super::skipped_claims::unused_property(spec, faults));

        if let Some(limit) = slow_links::outage_bound(spec) {
            let progress = availability_check(limit).slow_links_property(outages);
            if progress.verdict() == Outcome::Vacuous {
                properties.push(BuiltInProperty::Exercised.property(progress.to_gap().fail_if_untested()));
            }
            properties.push(progress);
        } else if let Some(limit) = spec.config.max_outage {
            properties.extend(availability_check(limit).properties(outages));
        }
    }
}

impl<'a> FinishedRun<'a> {
    fn failover_clients(self) -> FailoverClients<'a> {
        let system = &self.spec.system;
        FailoverClients {
            serving: &self.seen.members,
            // These clients ask no follower, so a failing `leader` could keep them from a majority that serves.
            follow_leader: system.routes_to_leader() && !system.declares(|file| file.client.has_stale_followers),
            have_recovered: !self.seen.has_unrecovered_node(),
        }
    }

    /// `--max-outage` has a property of its own, and a crash explains an outage better.
    fn requires_failover_under_faults(self) -> bool {
        let Self { spec, seen, .. } = self;
        (spec.system.promises_failover() || spec.system.leadership == Leadership::Elected)
            && spec.clients.workload.profile().checks_liveness
            && spec.config.max_outage.is_none()
            && !spec.kind.is_simulated()
            && seen.unexpected_exits.is_empty()
    }

    fn final_reads_property(self, checked: &CheckedHistory<'_>) -> Assessed {
        let profile = self.spec.clients.workload.profile();
        let served = checked.activity.serving_nodes(Phase::FinalReads);
        let mut property = observations::final_reads_property(self.seen, &served, profile.needs_final_reads);
        property.set_id(self.spec.system.final_reads_id);
        if profile.is_grow_only_set {
            let dumps = self.seen.holdings.as_ref();
            property.add_to_note(observations::describe_final_set_sizes(checked.events).unwrap_or_default());
            property.add_to_note(
                dumps
                    .and_then(|dumps| dumps.lacking(checked.events))
                    .unwrap_or_default(),
            );
        }
        property
    }

    /// Transactions that run one after the other satisfy every isolation level. A pooler can queue them without the
    /// history showing it, so the count of a SQL client takes precedence.
    fn concurrency_property(self, checked: &CheckedHistory<'_>) -> Assessed {
        BuiltInProperty::Concurrency.property(match self.seen.overlapping_transactions {
            Some(count) => Assessment::pass_if_observed(
                if checked.activity.overlapping > 0 { count } else { 0 },
                |count| {
                    format!(
                        "{} began while another one was open",
                        count.format_with_noun("transaction")
                    )
                },
                "no two transactions were open at the same time, so isolation was not tested",
            )
            .with_remedy("raise --concurrency, or the connection limit of the user or the pooler")
            .fail_if_untested(),
            None => Assessment::pass_if_observed(
                checked.activity.overlapping,
                |count| {
                    format!(
                        "{} overlapped with another one",
                        count.format_with_noun("successful operation")
                    )
                },
                "no two successful operations overlapped",
            )
            .with_remedy("raise --concurrency or --rate"),
        })
    }

    /// Returns the beginning of the headline of a pass.
    fn describe_operations(self, checked: &CheckedHistory<'_>, ok: u64) -> String {
        let clients = &self.spec.clients;
        let shown = checked.results.first().map(|main| {
            let model = main.model.map(Consistency::adjective).unwrap_or_default();
            let own = clients.workload.summary(&model, clients.keys);
            own.unwrap_or_else(|| main.summary.clone())
        });
        let planted = self.spec.record.flags.get("defect");
        let planted = planted.map(|names| format!("the planted bug {names} was not detected · "));
        format!(
            "{}{} successful operations {}",
            planted.unwrap_or_default(),
            grouped(ok),
            shown.unwrap_or_default()
        )
    }
}
