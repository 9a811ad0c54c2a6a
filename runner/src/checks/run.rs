//! Collects the properties of a finished run.

use itertools::Itertools as _;
use tribunal_checker::Consistency;
use tribunal_history::report::{FaultSummary, FunctionCounts, LeaderSpan, RunOutcome};
use tribunal_history::{AnomalyClass, Event, FaultKind, Finding, Outcome, Phase, Property, PropertyClass, Schedule};
use tribunal_nemesis::Coverage;
use tribunal_reports::FaultSuccesses;

use super::activity::ClientActivity;
use super::agreement::Difference;
use super::availability::AvailabilityCheck;
use super::coverage::{RunCoverage, fault_name};
use super::evidence::Snapshots;
use super::exercised;
use super::liveness::{self, STALL_MAX};
use super::load::MachineLoad;
use super::observations::{self, FollowerProbeResult, Measurements, Observations};
use crate::config::resolve::slow_links;
use crate::config::spec::RunSpec;
use crate::config::{CheckResult, History, check, planted};
use crate::support::grouped;
use crate::verdict::headline::sort_causes_first;
use crate::verdict::outcome::outcome;
use crate::verdict::untested::allow_coverage_gaps;
use crate::verdict::{Assessment, BuiltInProperty, caveat_property, severity, tested};

/// A recorded history with its counts and the results of its checks.
pub(crate) struct CheckedHistory<'a> {
    /// All events, or those that are not part of operations if the history is too long to hold. A pass must
    /// therefore not depend on the operations here. Count what it needs in `activity`.
    pub events: &'a [Event],
    pub activity: ClientActivity,
    /// Empty unless `events` lacks the operations.
    pub fault_successes: FaultSuccesses,
    /// The counts of operations by function.
    pub counts: Vec<FunctionCounts>,
    /// One result for each check of the test.
    pub results: Vec<CheckResult>,
}

impl<'a> CheckedHistory<'a> {
    /// Applies every check of a run to a history that is held in memory.
    pub fn check_in_memory(spec: &RunSpec, events: &'a [Event]) -> Self {
        let history = History::new(events, &spec.checks.options).with_sensitivity(spec.measures_sensitivity());
        let checks = spec.checks.history.iter();
        let results = checks.map(|each| check::run_check(&**each, &history)).collect();
        Self::new(events, tribunal_reports::function_counts(history.operations()), results)
    }

    /// Combines a history that is held in memory with the results of its checks.
    pub fn new(events: &'a [Event], counts: Vec<FunctionCounts>, results: Vec<CheckResult>) -> Self {
        Self {
            events,
            activity: ClientActivity::from_events(events),
            fault_successes: FaultSuccesses::default(),
            counts,
            results,
        }
    }
}

/// Everything that is known about a run apart from its history.
#[derive(Clone, Copy)]
pub(crate) struct FinishedRun<'a> {
    pub spec: &'a RunSpec,
    pub schedule: &'a Schedule,
    pub seen: &'a Observations,
    pub measured: &'a Measurements,
    pub load: &'a MachineLoad,
}

/// The results of all checks of a run.
#[derive(Default)]
pub(crate) struct RunResults {
    /// The worst comes first.
    pub properties: Vec<Property>,
    pub findings: Vec<Finding>,
    /// The kinds of fault that were never injected.
    pub not_tried: Vec<FaultKind>,
    /// The headline in case of a pass.
    pub summary: String,
}

impl FinishedRun<'_> {
    /// Decides every property of the run.
    pub fn evaluate_properties(
        self,
        checked: &CheckedHistory<'_>,
        faults: &[FaultSummary],
        leaders: &[LeaderSpan],
    ) -> RunResults {
        let spec = self.spec;
        let ok: u64 = checked.counts.iter().map(|count| count.ok).sum();

        // First, what the system did: its history, its replicas and its nodes.
        let mut results = self.history_results(checked);
        let not_exercised =
            exercised::unexercised_property(&results.properties, &checked.counts, spec.supported_functions());
        self.add_replica_properties(checked, &mut results);
        self.add_node_properties(checked, faults, &mut results.properties);

        // Then, what the run tested. A valid history means little if no fault took effect or few operations succeeded.
        let mut coverage = Coverage::of(self.schedule, checked.events);

        // All custom faults share the kind `Recorded`, so they are counted by name instead.
        coverage.not_tried.retain(|kind| *kind != FaultKind::Recorded);
        let recorded_names = faults
            .iter()
            .filter(|fault| fault.kind == FaultKind::Recorded)
            .map(fault_name);
        let names = spec
            .nemesis
            .custom_names()
            .into_iter()
            .chain(recorded_names)
            .unique()
            .collect_vec();

        let Property { verdict, detail, .. } = coverage.property_with(&names, checked.events);
        let effective = faults.iter().filter(|fault| fault.effective).count();
        let account = RunCoverage {
            spec,
            schedule: self.schedule,
            faults,
            not_tried: &coverage.not_tried,
            leaders,
            activity: &checked.activity,
            measured: self.measured,
        };

        let properties = &mut results.properties;
        properties.push(self.final_reads_property(checked));
        properties.push(
            BuiltInProperty::FaultsEffective.property(Assessment::from_external_verdict(verdict, effective, detail)),
        );
        properties.extend(self.seen.snapshots.map(Snapshots::property));
        properties.push(tested(ok, spec.checks.ok_min));
        properties.extend(not_exercised.or_else(|| exercised::unreachable_check_property(spec)));
        properties.extend(exercised::missing_cas_property(
            spec.clients.workload.name(),
            spec.supported_functions(),
        ));
        if spec.system.has_declared_client {
            properties.extend(super::response_rules::property(
                &checked.activity.unmatched_reads,
                &checked.counts,
            ));
        }
        if self.seen.started {
            properties.extend(account.properties());
            properties.push(self.concurrency_property(checked));
        }

        properties.extend(checked.results.iter().filter_map(|result| result.sensitivity.clone()));
        properties.extend(checked.activity.outages.longest_outage(faults));
        properties.extend(
            spec.system
                .has_configured_client
                .then(|| observations::client_protocol_property(self.seen)),
        );
        properties.push(observations::harness_property(self.seen, self.load));

        // This comes last because it depends on the outcome of all other properties.
        self.waive_missing_coverage(properties);

        results.summary = format!(
            "{}, {}",
            self.describe_operations(checked, ok),
            account.summary(properties)
        );
        results.not_tried = coverage.not_tried;
        sort_causes_first(&mut results.findings);
        results
    }

    fn history_results(self, checked: &CheckedHistory<'_>) -> RunResults {
        let mut results = RunResults::default();
        let RunResults {
            properties, findings, ..
        } = &mut results;

        for mut result in check::with_distinct_ids(checked.results.clone()) {
            // A lease that expires late proves nothing if the whole machine was stalled.
            let is_late = |finding: &Finding| finding.class == AnomalyClass::LeaseNeverEnded;
            if self.seen.stall_max > STALL_MAX && !result.findings.is_empty() && result.findings.iter().all(is_late) {
                inconclusive_for_stalls(&mut result.property);
            }
            properties.push(result.property);
            findings.extend(result.findings);
        }
        properties.extend_from_slice(&self.measured.properties);

        if let Some(specification) = self.spec.checks.specification() {
            exercised::add_durability_check(specification, checked.events, properties, findings);
            if properties.first().is_some_and(|main| main.verdict == Outcome::Pass) {
                properties.extend(exercised::hidden_queue_loss_property(specification, checked.events));
            }
        }
        results
    }

    /// Adds what the nodes' own state shows.
    fn add_replica_properties(self, checked: &CheckedHistory<'_>, results: &mut RunResults) {
        let RunResults {
            properties, findings, ..
        } = results;
        let seen = self.seen;

        #[cfg(feature = "bundled")]
        if let Some(audited) = &seen.audited {
            properties.extend(audited.judged.iter().map(observations::invariant_property));
            findings.extend(audited.findings.iter().cloned());
        }

        if let Some(agreement) = &seen.agreement {
            properties.push(agreement.property(self.spec.cluster.nodes.into()));

            // The divergence goes before the other findings, in its minimal form if one was found.
            let minimal = seen.narrowed.as_ref().map(|minimal| minimal.finding.clone());
            findings.splice(
                ..0,
                minimal.or_else(|| agreement.difference.as_ref().map(Difference::finding)),
            );
        }

        if let Some(dumps) = &seen.holdings {
            properties.push(dumps.property());
            findings.extend(dumps.finding(checked.events.last().map_or(0, Event::time_ns)));
        }
        properties.extend(seen.acknowledged.clone());
    }

    /// Adds the properties that the nodes kept running and serving.
    fn add_node_properties(
        self,
        checked: &CheckedHistory<'_>,
        faults: &[FaultSummary],
        properties: &mut Vec<Property>,
    ) {
        let Self { spec, seen, load, .. } = self;
        let events = checked.events;

        // A crash comes before the lack of progress that it causes.
        let requests = checked.counts.iter().map(FunctionCounts::total).sum();
        properties.extend(
            seen.faulty_code
                .as_deref()
                .map(|found| observations::no_panic_property(found, requests)),
        );
        properties.push(observations::no_crash_property(seen, requests));

        let bound = spec.checks.liveness_bound;
        if spec.clients.workload.profile().checks_liveness {
            let served = checked.activity.serving_nodes(Phase::Liveness);
            let mut recovery = liveness::recovery_property(bound, seen, &served, events, load);
            if spec.system.has_declared_client {
                super::response_rules::excuse_wrong_rule(&mut recovery, events, &checked.counts);
            }
            properties.push(recovery);
        }

        // The follower and availability checks apply only to a run without harness errors.
        if !seen.harness_errors.is_empty() {
            return;
        }

        let bypassed = &checked.activity.bypassed;
        let bypassed =
            (spec.system.has_configured_client && !bypassed.is_empty()).then(|| FollowerProbeResult::Bypassed {
                nodes: bypassed.iter().copied().collect(),
            });
        let probe = self.measured.followers.as_ref().or(bypassed.as_ref());
        properties.extend(
            probe.map(|probe| liveness::follower_liveness_property(spec.failover_bound(), probe, seen, events, load)),
        );

        let outages = &checked.activity.outages;
        let availability_check = |limit| AvailabilityCheck {
            limit,
            members: spec.members_min().into(),
            events,
            faults,
            load,
        };
        if let Some(limit) = slow_links::outage_bound(spec) {
            let progress = availability_check(limit).slow_links_property(outages);
            if progress.verdict == Outcome::Vacuous {
                properties.push(
                    BuiltInProperty::Exercised.property(Assessment::untested(&progress.detail).fail_if_untested()),
                );
            }
            properties.push(progress);
        } else if let Some(limit) = spec.config.max_outage {
            properties.extend(availability_check(limit).properties(outages));
        }
    }

    fn final_reads_property(self, checked: &CheckedHistory<'_>) -> Property {
        let profile = self.spec.clients.workload.profile();
        let served = checked.activity.serving_nodes(Phase::FinalReads);
        let mut property = observations::final_reads_property(self.seen, &served, profile.needs_final_reads);
        self.spec.system.final_reads_id.clone_into(&mut property.id);
        if profile.is_grow_only_set {
            let dumps = self.seen.holdings.as_ref();
            property
                .detail
                .extend(observations::describe_final_set_sizes(checked.events));
            property
                .detail
                .extend(dumps.and_then(|dumps| dumps.lacking(checked.events)));
        }
        property
    }

    /// Transactions that run one after the other satisfy every isolation level. A pooler can queue them without the
    /// history showing it, so the count of a SQL client takes precedence.
    fn concurrency_property(self, checked: &CheckedHistory<'_>) -> Property {
        BuiltInProperty::Concurrency.property(match self.measured.overlapping_transactions {
            Some(count) => Assessment::pass_if_observed(
                if checked.activity.overlapping > 0 { count } else { 0 },
                |count| {
                    format!(
                        "{} began while another one was open",
                        count.format_with_noun("transaction")
                    )
                },
                "no two transactions were open at the same time, so isolation was not tested; raise --concurrency, \
                 or the connection limit of the user or the pooler",
            )
            .fail_if_untested(),
            None => Assessment::pass_if_observed(
                checked.activity.overlapping,
                |count| {
                    format!(
                        "{} overlapped with another one",
                        count.format_with_noun("successful operation")
                    )
                },
                "no two successful operations overlapped; raise --concurrency or --rate",
            ),
        })
    }

    /// Keeps missing coverage from deciding the outcome if the user accepts it, or if it is only a symptom.
    fn waive_missing_coverage(self, properties: &mut Vec<Property>) {
        allow_coverage_gaps(&self.spec.config.allow_untested, properties);

        // Missing coverage outranks an inconclusive result, so it would hide an undecided liveness check.
        let is_undecided = |one: &Property| one.class == PropertyClass::Liveness && one.verdict == Outcome::Unknown;
        if properties.iter().any(is_undecided) {
            properties.iter_mut().for_each(inconclusive_if_coverage_failed);
        }

        let verdict = outcome(properties, self.seen.interrupted);
        let planted = self
            .spec
            .record
            .flags
            .get("defect")
            .filter(|_| verdict == RunOutcome::Pass);
        properties.extend(planted.map(|names| undetected_defect_property(names)));

        // A run that ended early is expected to lack coverage. If that lack decides the outcome, it must remain a
        // failure, or the run could pass.
        if (self.seen.is_cut_short || !self.seen.started) && verdict != RunOutcome::InsufficientCoverage {
            properties.iter_mut().for_each(not_exercised_if_cut_short);
        }

        properties.sort_by_key(|property| severity(property.verdict));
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

/// Makes a failure of coverage inconclusive. A cluster that is too slow to recover also completes too little, and the
/// verdict must name that cause.
fn inconclusive_if_coverage_failed(property: &mut Property) {
    if property.verdict == Outcome::Fail && property.class == PropertyClass::Coverage {
        property.verdict = Outcome::Unknown;
    }
}

/// Makes a failure inconclusive, since the machine may have stalled the members as long as Tribunal.
fn inconclusive_for_stalls(property: &mut Property) {
    if property.verdict == Outcome::Fail {
        property.verdict = Outcome::Unknown;
        property
            .detail
            .push_str(" Tribunal itself was stalled, so this result is inconclusive.");
    }
}

/// Returns the property for a planted bug that did not show, with the commands that find it.
fn undetected_defect_property(names: &str) -> Property {
    let mut commands = names.split(',').filter_map(planted::detection_commands);
    let detail = format!("it was not detected in this run; try {}", commands.join(", and "));
    caveat_property("planted-bug-caught", "The planted bug was caught", detail)
}

/// Makes a failure of coverage vacuous, since the rest of the run might have reached it.
fn not_exercised_if_cut_short(property: &mut Property) {
    if property.verdict == Outcome::Fail && property.class == PropertyClass::Coverage {
        property.verdict = Outcome::Vacuous;
        property.detail = format!("the run ended early: {}", property.detail);
    }
}
