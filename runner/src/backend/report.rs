//! Creates the report of a run.

use std::path::Path;

use itertools::Itertools as _;
use tribunal_checker::Consistency;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{AnomalyClass, Event, FaultKind, Finding, Outcome, Property, PropertyClass, Report, Schedule};
use tribunal_nemesis::Coverage;
use tribunal_reports::grouped;

use crate::backend::Test;
use crate::checks::agreement::Difference;
use crate::checks::availability::AvailabilityCheck;
use crate::checks::coverage::CoverageAccount;
use crate::checks::evidence::Snapshots;
use crate::checks::liveness::STALL_MAX;
use crate::checks::load::MachineLoad;
use crate::checks::observations::*;
use crate::checks::{exercised, liveness};
use crate::config::check;
use crate::output::report::ReportDraft;
use crate::verdict::aspect::allow;
use crate::verdict::headline::cause_first;
use crate::verdict::outcome::{ExitPolicy, outcome};
use crate::verdict::{severity, tested};

impl Test {
    /// Creates the report of a run.
    pub(crate) fn report(
        &self,
        dir: &Path,
        schedule: &Schedule,
        checked: CheckedHistory<'_>,
        seen: &Observations,
        load: &MachineLoad,
        policy: &ExitPolicy,
    ) -> Report {
        let CheckedHistory {
            events,
            writes,
            counts,
            results,
        } = checked;
        let spec = &self.spec;
        let end_ns = events.last().map_or(0, Event::time_ns);
        let (name, commands) = self.backend.driver().name_and_commands(spec, dir);
        let run = RunSummary {
            name,
            seed: Some(spec.seed),
            workload: spec.clients.workload.name().to_owned(),
            system: spec.system.title.clone(),
            nodes: usize::from(spec.cluster.nodes),
            clients: spec.clients.count as usize,
            defect: spec
                .record
                .flags
                .get("defect")
                .or_else(|| spec.record.flags.get("lie"))
                .cloned(),
            started: (!spec.system.has_virtual_time).then(|| spec.record.started.clone()),
            duration_ns: end_ns,
            disk: Some(spec.disk().description().to_owned()),
        };
        let mut draft = ReportDraft::new(run, events, end_ns);
        let ok: u64 = counts.iter().map(|count| count.ok).sum();
        let summary = results.first().map(|main| {
            let model = main.model.map(Consistency::adjective).unwrap_or_default();
            spec.clients
                .workload
                .summary(&model, spec.clients.keys)
                .unwrap_or_else(|| main.summary.clone())
        });

        let (mut properties, mut findings, mut sensitivities) = (Vec::new(), Vec::new(), Vec::new());
        for mut result in check::with_distinct_ids(results) {
            let is_late = |finding: &Finding| finding.class == AnomalyClass::LeaseNeverEnded;
            if seen.stall_max > STALL_MAX && !result.findings.is_empty() && result.findings.iter().all(is_late) {
                inconclusive_for_stalls(&mut result.property);
            }
            properties.push(result.property);
            findings.extend(result.findings);
            sensitivities.extend(result.sensitivity);
        }
        if let Some(specification) = spec.checks.specification() {
            exercised::add_durability(specification, events, &mut properties, &mut findings);
            if properties.first().is_some_and(|main| main.verdict == Outcome::Pass) {
                properties.extend(exercised::queue_losses(specification, events));
            }
        }
        let not_exercised = exercised::property(&properties, &counts, spec.functions());
        #[cfg(feature = "bundled")]
        if let Some(audited) = &seen.audited {
            properties.extend(audited.judged.iter().map(invariant));
            findings.extend(audited.findings.iter().cloned());
        }
        if let Some(agreement) = &seen.agreement {
            properties.push(agreement.property(usize::from(spec.cluster.nodes)));
            let small = seen.narrowed.as_ref().map(|small| small.finding.clone());
            let found = small.or_else(|| agreement.difference.as_ref().map(Difference::finding));
            findings.splice(..0, found);
        }
        if let Some(holdings) = &seen.holdings {
            properties.push(holdings.property());
            findings.extend(holdings.finding(end_ns));
        }
        properties.extend(seen.acknowledged.clone());
        let profile = spec.clients.workload.profile();
        // A crash comes before the lack of progress that it causes.
        properties.extend(seen.faulty_code.as_deref().map(no_panic));
        properties.push(no_crash(seen));
        let recovery = || liveness::recovery(spec.checks.liveness_bound, seen, events, load);
        properties.extend(profile.checks_liveness.then(recovery));
        if let Some(limit) = spec.config.max_outage.filter(|_| seen.harness_errors.is_empty()) {
            let check = AvailabilityCheck {
                limit,
                members: spec.members_min().into(),
                events,
                faults: &draft.faults,
                load,
            };
            properties.extend(check.properties(&writes));
        }
        let mut at_the_end = final_reads(seen);
        if at_the_end.verdict == Outcome::Fail && !profile.needs_final_reads {
            at_the_end.verdict = Outcome::Vacuous;
        }
        spec.system.final_reads_id.clone_into(&mut at_the_end.id);
        if profile.is_grow_only_set {
            at_the_end.detail.extend(set_sizes(events));
            at_the_end
                .detail
                .extend(seen.holdings.as_ref().and_then(|holdings| holdings.lacking(events)));
        }
        properties.push(at_the_end);
        let mut coverage = Coverage::of(schedule, events);
        coverage.not_tried.retain(|kind| *kind != FaultKind::Recorded);
        properties.push(coverage.property_with(&spec.nemesis.custom_names(), events));
        properties.extend(seen.snapshots.map(Snapshots::property));
        properties.push(tested(ok, spec.checks.ok_min));
        properties.extend(not_exercised);
        let account = CoverageAccount {
            spec,
            schedule,
            faults: &draft.faults,
            not_tried: &coverage.not_tried,
            leaders: &draft.leaders,
            first_write_ns: writes.first_write_ns,
        };
        if seen.started {
            properties.extend(account.properties());
        }
        properties.extend(sensitivities);
        properties.extend(writes.longest_outage(&draft.faults));
        properties.extend(spec.system.has_configured_client.then(|| clients(seen)));
        properties.push(harness(seen, load));
        allow(&spec.config.allow_untested, &mut properties);
        let is_undecided = |one: &Property| one.class == PropertyClass::Liveness && one.verdict == Outcome::Unknown;
        if properties.iter().any(is_undecided) {
            properties.iter_mut().for_each(inconclusive_if_coverage_failed);
        }

        let verdict = outcome(&properties, seen.interrupted);
        let planted = spec.record.flags.get("defect").filter(|_| verdict == RunOutcome::Pass);
        properties.extend(planted.map(|names| not_caught(names)));
        if (seen.is_cut_short || !seen.started) && verdict != RunOutcome::InsufficientCoverage {
            properties.iter_mut().for_each(not_exercised_if_cut_short);
        }
        cause_first(&mut findings);
        properties.sort_by_key(|property| severity(property.verdict));
        let tested = account.summary(&properties);
        (draft.properties, draft.findings, draft.operations) = (properties, findings, counts);
        (draft.not_tried, draft.commands, draft.interrupted) = (coverage.not_tried, commands, seen.interrupted);
        let mut headline = draft.headline(|| {
            format!(
                "{}{} successful operations {}, {tested}",
                planted.map_or_else(String::new, |names| format!(
                    "the planted bug {names} was not detected · "
                )),
                grouped(ok),
                summary.unwrap_or_default(),
            )
        });
        // The error of a failed start has its own note.
        let is_incomplete =
            verdict == RunOutcome::InsufficientCoverage || verdict == RunOutcome::HarnessError && seen.started;
        if let Some(overload) = load.overload().filter(|_| is_incomplete) {
            headline += &format!(" · {overload}");
        }
        let mut report = draft.finish(policy, headline);
        crate::output::node_names::add(&mut report, &spec.system.node_names);
        report
    }
}
