//! The sum of one test that is run several times: by a sweep, by `--repeat` or by `rediscover`. It is that of a campaign
//! with one case, and has neither a baseline nor accepted failures.

use std::path::Path;

use tribunal_history::Report;
use tribunal_history::campaign::{CampaignCase, CampaignPlan, CampaignSummary, NO_BLOCK, Shard};

use super::{BatchKind, Comparison, Tally};
use crate::batch::record::RunRecord;
use tribunal_harness::backend::Test;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::STAMP;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::ExitPolicy;

impl Tally {
    /// Starts the sum of a test with this name and these flags.
    pub fn of_repetitions(name: &str, flags: Vec<String>) -> Self {
        let plan = CampaignPlan {
            name: name.to_owned(),
            block: NO_BLOCK,
            shard: Shard::WHOLE,
            started: jiff::Timestamp::now().strftime(STAMP).to_string(),
            tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
            cases: vec![CampaignCase {
                name: name.to_owned(),
                flags,
                seeds: 0,
            }],
            accepted: Vec::new(),
        };
        Self {
            kind: BatchKind::Repetitions { coverage: Vec::new() },
            ..Self::new(&plan)
        }
    }

    /// Adds the run of `test` that has written this report into `dir`.
    ///
    /// # Errors
    /// Returns an error if its results cannot be read.
    pub fn add_test(&mut self, test: &Test, report: Report, dir: &Path) -> anyhow::Result<()> {
        self.add(&RunRecord::of_test(test, RenderedTest::load(report, dir)?));
        Ok(())
    }

    /// Adds a run that has no report.
    pub fn add_error(&mut self, error: &anyhow::Error) {
        self.add(&RunRecord::of_harness_error(&format!("{error:#}")));
    }

    /// Adds coverage that only all repetitions together can meet.
    pub(crate) fn require(&mut self, property: Assessed) {
        if let BatchKind::Repetitions { coverage } = &mut self.kind {
            coverage.push(property);
        }
    }

    /// Returns the summary of the repetitions. `problems` describes errors of the harness that belong to no single run.
    pub fn summarize(self, policy: &ExitPolicy, problems: Vec<String>, interrupted: bool) -> CampaignSummary {
        let comparison = Comparison {
            baseline: None,
            only_new: false,
            today: "",
            policy,
        };
        let mut summary = self.finish(&comparison, problems, interrupted);

        // Nobody resumes repetitions, so an interruption need not override the policy.
        summary.exit_code = policy.code(summary.outcome);
        summary
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;
    use tribunal_history::report::RunOutcome;

    use super::*;
    use crate::batch::stored::read_run;
    use crate::batch::summary::tests::run;

    #[test]
    fn repetitions_add_up_coverage_and_keep_every_failure() {
        let short = read_run(&run(1, &[], Outcome::Fail));
        let passed = read_run(&run(2, &[], Outcome::Pass));
        let failed = read_run(&run(3, &["linearizable/stale-read/read/all"], Outcome::Pass));
        let broken = RunRecord::of_harness_error("the disk is full");
        for (runs, is_interrupted, expected) in [
            (vec![], false, RunOutcome::InsufficientCoverage),
            (vec![&short, &short], false, RunOutcome::InsufficientCoverage),
            (vec![&short, &passed], false, RunOutcome::Pass),
            (vec![&passed], true, RunOutcome::Interrupted),
            (vec![&passed, &broken], false, RunOutcome::HarnessError),
            (vec![&passed, &broken, &failed], true, RunOutcome::Violation),
        ] {
            let mut tally = Tally::of_repetitions("run", Vec::new());
            runs.iter().for_each(|run| tally.add(run));

            let summary = tally.summarize(&ExitPolicy::default(), Vec::new(), is_interrupted);
            assert_eq!(summary.outcome, expected, "{}", summary.headline);
        }
    }
}
