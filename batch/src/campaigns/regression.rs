//! Keeps a failure as a regression test: a `[[runs]]` table with its seed, its faults, and enough repetitions.
//!
//! The table is appended to the campaign file as text, so everything else in that file stays as the user wrote it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use tribunal_history::report::RunOutcome;
use tribunal_history::{Manifest, Outcome, Record as _, RecordError, Report, output};
use tribunal_reports::{plural, visible};
use tribunal_world_process::SystemFiles;

use super::file::{CampaignFile, FileError};
use crate::batch::plan::sanitize_name;
use crate::batch::recurrence::{has_recurred, load_main_failure};
use crate::shrink::sequence;
use tribunal_harness::config::quorum::QuorumPromise;
use tribunal_harness::config::resolve::crash_test::{CLUSTER_TIME_LIMIT, chosen_flags};
use tribunal_harness::config::settings::is_switch;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};
use tribunal_runner::run::TestRunner;

/// The accepted probability that all repetitions miss the failure.
const MISS_PROBABILITY: f64 = 0.01;

/// Maximum length of the headline in the table's comment, in characters.
const HEADLINE_CHARS_MAX: usize = 160;

/// The reason why a failure cannot be saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegressionError {
    /// The run has no violation.
    #[error("the run did not fail: {0}")]
    NoViolation(String),
    /// The run tested a server by its URL.
    #[error("a campaign file cannot have a URL; test the server through a system file with `endpoints` and `api`")]
    HasUrl,
    /// The report cannot be read.
    #[error(transparent)]
    Report(#[from] RecordError),
    /// The campaign file has a mistake.
    #[error(transparent)]
    Campaign(#[from] FileError),
    /// A file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// The test cannot be run.
    #[error(transparent)]
    Test(#[from] anyhow::Error),
}

/// How often a failure recurred.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FailureRate {
    /// Number of runs with the same failure.
    pub failed: u32,
    /// Number of all runs.
    pub runs: u32,
    is_deterministic: bool,
}

impl FailureRate {
    /// Returns the number of runs that show the failure almost certainly.
    pub fn repetitions(self) -> u32 {
        if self.is_deterministic {
            return 1;
        }
        // Laplace's rule of succession, since a few runs prove neither "always" nor "never".
        let rate = f64::from(self.failed + 1) / f64::from(self.runs + 2);
        MISS_PROBABILITY.log(1.0 - rate).ceil() as u32
    }
}

/// A failure, and the campaign file that is to keep it.
#[derive(Debug)]
pub struct Regression {
    campaign: PathBuf,
    name: String,
    headline: String,
    failure: FailureId,
    is_crash_test: bool,
    has_status: bool,
    flags: BTreeMap<String, String>,
    /// The system with its secrets, which `flags` lack.
    system: Option<String>,
    system_files: SystemFiles,
    runs_dir: PathBuf,
}

impl Regression {
    /// Describes the failure of the run in `dir`, which `settings` repeat.
    pub fn new(dir: &Path, settings: &RunConfig, campaign: &Path) -> Result<Self, RegressionError> {
        let report = Report::load_within(dir, "report.json")?;
        let Some(failure) = load_main_failure(&report, dir) else {
            return Err(RegressionError::NoViolation(report.verdict.headline));
        };
        if !settings.url.is_empty() {
            return Err(RegressionError::HasUrl);
        }

        let mut settings = settings.clone();
        sequence::apply_shrunk_faults(&mut settings, dir)?;
        let test = settings.test(&Registry::default())?;
        let mut flags = match settings.crash_test {
            true => chosen_flags(&settings),
            false => test.spec.record.changed_flags.clone(),
        };
        if settings.crash_test {
            // With a time limit, a slow machine could end the test before it has tried enough states for a pass.
            flags.retain(|flag, _| flag != "time-limit" || test.time_limit() > CLUSTER_TIME_LIMIT);
        }
        flags.insert("seed".to_owned(), test.seed().to_string());

        // A saved test has only the limits that it names.
        flags.remove("limits");
        flags.extend(
            test.spec
                .record
                .flags
                .get("limits")
                .map(|names| ("limits".to_owned(), names.clone())),
        );

        // A default run holds syncs only if its machine can, and no other violation needs that.
        let is_requested = Manifest::load_within(dir, "run.json")?
            .argv
            .iter()
            .any(|word| word.starts_with("--quorum"));
        if let Some(promise) = flags
            .get_mut("quorum")
            .filter(|_| !is_requested && failure.property() != BuiltInProperty::Quorum.id())
        {
            QuorumPromise::Replicated.name().clone_into(promise);
        }

        let anomaly = failure.anomaly().map_or(failure.property(), |class| class.name());
        let name = sanitize_name(&format!("{anomaly}-{}", test.seed()));
        Ok(Self {
            campaign: campaign.to_owned(),
            name,
            headline: visible(&report.verdict.headline)
                .chars()
                .take(HEADLINE_CHARS_MAX)
                .collect(),
            failure,
            is_crash_test: settings.crash_test,
            has_status: test.spec.system.has_status(),
            flags,
            system: settings.system,
            system_files: settings.system_files,
            runs_dir: settings.runs_dir,
        })
    }

    /// Returns the name of its table.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns true if the campaign already has this table, and an error if it could not take it.
    pub fn is_saved(&self) -> Result<bool, RegressionError> {
        let file = CampaignFile::parse(&self.campaign, self.campaign_with_table(FailureRate::default())?)?;
        Ok(file
            .blocks
            .iter()
            .rev()
            .skip(1)
            .any(|block| block.name.as_ref() == Some(&self.name)))
    }

    /// Runs the test as the campaign will, `runs` times. Returns `None` if it was interrupted.
    pub fn measure(&self, runs: u32, runner: &mut dyn TestRunner) -> Result<Option<FailureRate>, RegressionError> {
        let saved = RunConfig::from_flags(&self.flags)?;
        let limits = saved.limits.clone();
        let config = RunConfig {
            name: "regression".to_owned(),
            system: self.system.clone(),
            system_files: self.system_files.clone(),
            runs_dir: self.runs_dir.clone(),
            fail_fast: self.fails_fast(),
            no_sensitivity: true,
            ..saved.with_limits(limits)
        };

        let mut rate = FailureRate::default();
        for _ in 0..runs.saturating_mul(2) {
            if rate.runs >= runs || rate.is_deterministic {
                break;
            }
            let test = config.test(&Registry::default())?;
            rate.is_deterministic = test.has_virtual_time();
            let (report, dir) = runner.run(test)?;
            match report.verdict.outcome {
                _ if runner.is_interrupted() => return Ok(None),
                RunOutcome::Interrupted => return Ok(None),
                RunOutcome::HarnessError => return Err(anyhow::Error::msg(report.verdict.headline).into()),
                _ => {}
            }

            // A crash test ends at its first failure, whichever that is.
            let tried = RenderedTest::load(report, &dir)?;
            let (property, is_violated) = match self.is_crash_test {
                true => (
                    BuiltInProperty::CrashRecovery.id(),
                    tried.report.verdict.outcome == RunOutcome::Violation,
                ),
                false => (
                    self.failure.property(),
                    has_recurred(&self.failure, &tried, self.has_status),
                ),
            };

            // A run that could not check the property says nothing about the rate.
            let mut rows = tried.properties.iter().filter(|one| one.id() == property);
            if !is_violated && rows.any(|one| matches!(one.verdict(), Outcome::Unknown | Outcome::Vacuous)) {
                continue;
            }
            rate.runs += 1;
            rate.failed += u32::from(is_violated);
            runner.status(&format!(
                "{} has recurred in {} of {}",
                self.name,
                rate.failed,
                plural(rate.runs.into(), "run")
            ));
        }
        Ok(Some(rate))
    }

    /// A run that ends at its first anomaly has no final phases, in which other kinds of failure show.
    fn fails_fast(&self) -> bool {
        self.is_crash_test || FailureId::of_property("linearizable").may_recur_as(&self.failure, self.has_status)
    }

    /// Appends the table to the campaign file.
    pub fn save(&mut self, rate: FailureRate) -> Result<(), RegressionError> {
        let write = |path: &Path, bytes: &[u8]| {
            output::write(path, &[], bytes).map_err(|error| RegressionError::File(path.to_owned(), error))
        };

        // The test must outlive the run directory in which `shrink` has left its faults.
        if let Some(faults) = self
            .flags
            .get_mut("nemesis")
            .filter(|faults| Path::new(faults).ends_with(sequence::FILE))
        {
            let text = std::fs::read(&faults).map_err(|error| RegressionError::File(faults.as_str().into(), error))?;
            let copy = self.campaign.with_extension(format!("{}.toml", self.name));
            write(&copy, &text)?;
            *faults = copy.display().to_string();
        }
        write(&self.campaign, self.campaign_with_table(rate)?.as_bytes())
    }

    fn campaign_with_table(&self, rate: FailureRate) -> Result<String, RegressionError> {
        let existing = match super::file::read(&self.campaign) {
            Err(FileError::Read { source, .. })
                if source.kind() == io::ErrorKind::NotFound && self.campaign.with_file_name(".").is_dir() =>
            {
                String::new()
            }
            text => text?,
        };

        let mut lines = vec![
            format!("# {}", self.headline),
            "[[runs]]".to_owned(),
            format!("name = {:?}", self.name),
            format!(
                "repeat = {}  # it recurred in {} of {}",
                rate.repetitions(),
                rate.failed,
                plural(rate.runs.into(), "run")
            ),
        ];
        for (flag, text) in &self.flags {
            let value = match text.parse::<i64>() {
                _ if is_switch(flag) => toml::Value::Boolean(true),
                Ok(number @ 0..) => number.into(),
                _ => text.as_str().into(),
            };
            lines.push(format!("{flag} = {value}"));
        }
        lines.extend(self.fails_fast().then(|| "fail-fast = true".to_owned()));

        let newline = if existing.contains("\r\n") { "\r\n" } else { "\n" };
        let gap = match existing.chars().last() {
            None => 0,
            Some('\n') => 1,
            Some(_) => 2,
        };
        Ok(existing + &newline.repeat(gap) + &lines.join(newline) + newline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rarer_failures_get_more_repetitions() {
        let of_five = |failed| {
            FailureRate {
                failed,
                runs: 5,
                is_deterministic: false,
            }
            .repetitions()
        };
        assert_eq!([5, 3, 1, 0].map(of_five), [3, 6, 14, 30]);
    }

    #[test]
    fn saving_preserves_the_rest_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let flags = [
            ("seed", "18446744073709551615"),
            ("trigger", "tour\nstall"),
            ("final-restart", "true"),
        ];
        let mut regression = Regression {
            has_status: false,
            campaign: directory.path().join("c.toml"),
            name: "stale-read-7".to_owned(),
            headline: "stale read".to_owned(),
            failure: FailureId::of_property("linearizable"),
            is_crash_test: false,
            flags: flags.map(|(flag, value)| (flag.to_owned(), value.to_owned())).into(),
            system: None,
            system_files: SystemFiles::default(),
            runs_dir: PathBuf::new(),
        };

        for existing in [
            "",
            "# no newline",
            "\u{feff}seeds=9 # mine\r\n[[runs]]\r\nkeys  = 2\r\n",
        ] {
            std::fs::write(&regression.campaign, existing).unwrap();
            assert!(!regression.is_saved().unwrap());
            regression.save(FailureRate::default()).unwrap();
            assert!(regression.is_saved().unwrap());
            assert!(
                std::fs::read_to_string(&regression.campaign)
                    .unwrap()
                    .starts_with(existing)
            );

            let block = CampaignFile::load(&regression.campaign).unwrap().blocks.pop().unwrap();
            let words = block.settings.iter().map(|setting| setting.word(&setting.values[0].0));
            assert_eq!(RunConfig::parse_words(words).unwrap().flags(), regression.flags);
            assert_eq!(block.seeds, 7);
        }

        std::fs::write(&regression.campaign, "[node]\ncount = 3\n").unwrap();
        assert!(regression.is_saved().unwrap_err().to_string().contains("c.toml:1:"));
    }
}
