//! The entry of a sweep in the list of runs.

use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::report::RunSummary;
use tribunal_history::{Record as _, SweepSummary};
use tribunal_reports::campaign::SUMMARY_FILE;
use tribunal_reports::{plural, shell_word};

use super::Sweep;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::output::{RunError, Sources, TestResults};
use tribunal_harness::support::program::program;
use tribunal_harness::support::{STAMP, nanos};
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

/// Number of seeds that the page describes.
const SEEDS_SHOWN: usize = 50;

impl Sweep {
    /// Writes the summary and a page into a new run directory, and returns it.
    #[doc(hidden)]
    pub fn write_report(&self, summary: &SweepSummary, headline: String, took: Duration) -> Result<PathBuf, RunError> {
        let started = jiff::Timestamp::now() - took;
        let first = *self.seeds.start();
        let dir = RunDir::create(&self.runs_dir, "sweep", &started.strftime(STAMP).to_string(), first)?;
        let path = dir.path().join(SUMMARY_FILE);
        summary.save(&path).map_err(RunError::write(path))?;

        let run = RunSummary {
            name: dir.name().to_owned(),
            seed: None,
            workload: "simulation".to_owned(),
            system: "the bundled store".to_owned(),
            nodes: 0,
            clients: 0,
            defect: self
                .flags
                .iter()
                .find_map(|flag| flag.strip_prefix("--defect="))
                .map(str::to_owned),
            started: Some(started.to_string()),
            duration_ns: nanos(took),
            disk: None,
        };
        let mut draft = TestResults::new(run, &[], 0);

        let failing = summary
            .failing
            .iter()
            .map(|seed| (seed.seed, Assessment::violated(seed.headline.clone())));
        let undecided = summary
            .undecided
            .iter()
            .map(|seed| (seed.seed, Assessment::undecided(seed.headline.clone())));
        for (seed, assessment) in failing.chain(undecided).take(SEEDS_SHOWN) {
            draft.properties.push(BuiltInProperty::Consistency.property_with_name(
                &format!("seed-{seed}"),
                &format!("Seed {seed}"),
                assessment,
            ));
        }
        if draft.properties.is_empty() {
            let checked = Assessment::from_observation_count(summary.ok, plural(summary.ok, "successful operation"));
            draft.properties.push(BuiltInProperty::Consistency.property_with_name(
                "seeds",
                "No seed has a violation",
                checked,
            ));
        }

        let last = first.saturating_add(summary.seeds.saturating_sub(1));
        let last = summary.failing.iter().map(|seed| seed.seed).fold(last, u64::max);
        let flags = self.flags.iter().map(|flag| format!(" {}", shell_word(flag))).join("");
        draft.commands = vec![format!("{} simulate --seeds {first}..{last}{flags}", program())];

        // The sweep's own verdict also covers its coverage and its interruption.
        draft.headline = headline;
        let mut rendered = draft.render(&self.policy, Sources::default());
        rendered.report.verdict.outcome = summary.outcome;
        rendered.report.verdict.exit_code = summary.exit_code;
        rendered.write(&dir, &[], &[])?;
        Ok(dir.path().to_owned())
    }
}
