//! Completes the results with what only the logs know, and identifies the failures. This comes before any wording is final.

use itertools::Itertools as _;
use tribunal_history::{AnomalyClass, Outcome};
use tribunal_reports::outage::FailedRun;

use super::exceptions::survived_exceptions;
use super::render::{RealNodes, Sources, note_text};
use super::results::TestResults;
use crate::verdict::{BuiltInProperty, Cause, TestFailure, identify_failures};

/// Number of different crashes that get a finding.
const CRASHES_MAX: usize = 5;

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

    /// Adds a finding for each different crash, or else one for an outage, whose cause only the logs can name.
    fn add_outage_findings(&mut self, nodes: RealNodes<'_>) {
        let violated = |wanted: BuiltInProperty| {
            let mut all = self.properties.iter();
            all.position(|one| wanted.matches(one) && one.verdict() == Outcome::Fail)
        };
        let run = || FailedRun::new(&self.faults, nodes.events, nodes.dir);
        let has_crash = violated(BuiltInProperty::NoCrash).is_some();
        let outages = [BuiltInProperty::Recovery, BuiltInProperty::Followers].map(violated);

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

        for (rank, index) in outages.into_iter().flatten().enumerate() {
            // A crash also explains an outage.
            let outage = (!has_crash && rank == 0)
                .then(|| run().outage_finding(self.properties[index].id(), note_text(self.properties[index].note())));
            let (finding, error) = outage.unzip();

            let cause = Cause::of_error(error.flatten().as_deref());
            let cause = self.properties[index].causes().iter().fold(cause, Cause::and);
            self.properties[index].set_causes(vec![cause]);
            self.causes.extend(finding.as_ref().map(|_| None));
            self.findings.extend(finding);
        }
    }
}
