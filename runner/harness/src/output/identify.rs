//! Completes the results with what only the logs know, and identifies the failures. This comes before any wording is final.

use std::ops::Range;

use itertools::Itertools as _;
use tribunal_history::{AnomalyClass, Outcome};
use tribunal_reports::outage::{FailedRun, Inspection};

use super::exceptions::survived_exceptions;
use super::render::{RealNodes, Sources, note_text};
use super::results::TestResults;
use crate::verdict::{BuiltInProperty, Cause, TestFailure, identify_failures};

/// Number of different crashes that get a finding.
const CRASHES_MAX: usize = 5;

/// The properties that an outage violates. If one outage violates several, the first of them gets the finding.
const OUTAGES: [BuiltInProperty; 5] = [
    BuiltInProperty::Recovery,
    BuiltInProperty::Followers,
    BuiltInProperty::PartialPartitions,
    BuiltInProperty::MaxOutage,
    BuiltInProperty::SlowLinks,
];

impl TestResults {
    /// Adds the findings of crashes and outages, and returns the failures.
    pub(super) fn identify(&mut self, sources: Sources<'_>) -> Vec<TestFailure> {
        self.causes.resize(self.findings.len(), None);
        if let Some(nodes) = sources.real_nodes {
            self.add_outage_findings(nodes);
            self.course.exceptions = survived_exceptions(nodes.events, nodes.dir, self.run.nodes, &self.course.exits);
        }
        identify_failures(&self.properties, &self.findings, &self.causes)
    }

    /// Adds a finding for each different crash, and for each outage, whose cause only the logs can name.
    fn add_outage_findings(&mut self, nodes: RealNodes<'_>) {
        let violated = |wanted: BuiltInProperty| {
            let mut all = self.properties.iter();
            all.position(|one| wanted.matches(one) && one.verdict() == Outcome::Fail)
        };
        let run = || FailedRun::new(&self.faults, nodes.events, nodes.dir);
        let has_crash = violated(BuiltInProperty::NoCrash).is_some();
        let outages = OUTAGES.map(violated);

        if has_crash {
            let run = run();
            let exits = self.course.exits.iter().map(|exit| (exit, Cause::of_exit(exit)));
            let exits = exits.unique_by(|(_, cause)| cause.parts().to_vec()).take(CRASHES_MAX);
            let crashes = exits.filter_map(|(exit, cause)| Some((run.crash_finding(exit)?, Some(cause))));
            let (findings, causes): (Vec<_>, Vec<_>) = crashes.unzip();

            // As in the headline, only a violated invariant comes before a crash.
            let invariants = self.findings.iter();
            let index = invariants
                .take_while(|one| one.class == AnomalyClass::BrokenPromise)
                .count();
            self.findings.splice(index..index, findings);
            self.causes.splice(index..index, causes);
        }

        let run = outages.iter().any(Option::is_some).then(run);
        let mut found = Vec::<(Range<u64>, _)>::new();
        for (rank, index) in outages.into_iter().flatten().enumerate() {
            let property = &mut self.properties[index];
            let mut error = None;
            if let Some((run, proved_ns)) = run.as_ref().zip(property.span_ns()) {
                let detail = note_text(property.note());
                let (finding, cause) = run.outage_finding(property.id(), detail, proved_ns.clone(), nodes.inspections);
                error = cause.filter(|_| rank == 0 && !has_crash);

                // A crash also explains an outage.
                let span_ns = finding.time_ns..proved_ns.end;
                let overlaps = |other: &Range<u64>| other.start < span_ns.end && span_ns.start < other.end;
                let is_explained = has_crash && run.has_crashed_node(&span_ns);
                if !is_explained && !found.iter().any(|(other, _)| overlaps(other)) {
                    found.push((span_ns, finding));
                }
            }

            // The IDs of the other properties have no cause.
            if tribunal_reports::outage::PROPERTIES.contains(&property.id()) {
                let cause = property
                    .causes()
                    .iter()
                    .fold(Cause::of_error(error.as_deref()), Cause::and);
                property.set_causes(vec![cause]);
            }
        }

        found.sort_by_key(|(span_ns, _)| span_ns.start);
        self.findings.extend(found.into_iter().map(|(_, finding)| finding));
        self.causes.resize(self.findings.len(), None);

        // A follower is stuck from the time of its finding until the end of the wait for it.
        let mut findings = self.findings.iter_mut();
        if let Some(finding) = findings.find(|one| one.property == BuiltInProperty::FollowersCatchUp.id())
            && let Some(property) = self
                .properties
                .iter()
                .find(|one| BuiltInProperty::FollowersCatchUp.matches(one))
            && let Some(inspection) = property
                .span_ns()
                .and_then(|span| Inspection::during(nodes.inspections, &span))
        {
            inspection.add_to(finding);
        }
    }
}
