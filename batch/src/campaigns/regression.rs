//! Keeps a failure as a regression test: a `[[runs]]` table with its seed, its faults, and enough repetitions.
//!
//! The table is appended to the campaign file as text, so everything else in that file stays as the user wrote it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use tribunal_history::{Manifest, Record as _, RecordError, Report, output};
use tribunal_reports::tested_system::TestedSystem;
use tribunal_reports::{plural, visible};

use super::file::{CampaignFile, FileError};
use crate::batch::choice::{ChoiceError, ChosenFailure};
use crate::batch::plan::sanitize_name;
use crate::batch::recurrence::{FailureRate, Recurrence};
use crate::shrink::sequence::allow_slow_machine;
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::quorum::QuorumPromise;
use tribunal_harness::config::resolve::crash_test::{CLUSTER_TIME_LIMIT, chosen_flags};
use tribunal_harness::config::settings::stored::SEQUENCE_FILE;
use tribunal_harness::verdict::BuiltInProperty;
use tribunal_harness::verdict::untested::CoverageGap;
use tribunal_runner::run::TestRunner;

/// Maximum length of a table's name without its seed, in characters.
const NAME_CHARS_MAX: usize = 48;

/// Maximum length of the headline in the table's comment, in characters.
const HEADLINE_CHARS_MAX: usize = 160;

/// The reason why a failure cannot be saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegressionError {
    /// The run has no violation, or not the wanted one.
    #[error(transparent)]
    Choice(#[from] ChoiceError),
    /// No repetition worked.
    #[error("its test does not work: {0}")]
    Broken(String),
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

/// A failure, and the campaign file that is to keep it.
#[derive(Debug)]
pub struct Regression {
    campaign: PathBuf,
    name: String,
    /// The lines above the table.
    comments: Vec<String>,
    flags: BTreeMap<String, String>,
    /// The settings that repeat the run, and the search for its failure. A command that is not `run` has neither.
    repetition: Option<(RunConfig, Recurrence)>,
}

impl Regression {
    /// Describes the `wanted` or the main failure of the run in `dir`, which `settings` repeat.
    pub fn new(
        dir: &Path,
        wanted: Option<&str>,
        settings: &RunConfig,
        campaign: &Path,
    ) -> Result<Self, RegressionError> {
        let report = Report::load_within(dir, "report.json")?;
        let (chosen, violation) = ChosenFailure::of_run(&report, dir, wanted)?;
        if !settings.url.is_empty() {
            return Err(RegressionError::HasUrl);
        }

        let failure = chosen.id.clone();
        let recurrence = Recurrence::new(chosen);
        let settings = allow_slow_machine(settings.clone(), &failure)?;
        let test = recurrence.test(&settings)?;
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

        // Two crashes under one seed differ only in their causes.
        let anomaly = failure.anomaly().map_or(failure.property(), |class| class.name());
        let name = [anomaly]
            .into_iter()
            .chain(failure.cause().first().map(String::as_str))
            .join("-");
        let headline = match violation.finding {
            Some(1..) => failure.to_string(),
            _ => report.verdict.headline,
        };
        Ok(Self {
            campaign: campaign.to_owned(),
            name: sanitize_name(&format!("{name:.NAME_CHARS_MAX$}-{}", test.seed())),
            comments: comments(&headline, dir),
            flags,
            repetition: Some((settings, recurrence)),
        })
    }

    /// Describes the failure of `tribunal quorum` in `dir`, which had these arguments. Its probes need no luck.
    pub fn of_quorum(
        dir: &Path,
        wanted: Option<&str>,
        arguments: &[String],
        campaign: &Path,
    ) -> Result<Self, RegressionError> {
        let report = Report::load_within(dir, "report.json")?;
        let (chosen, _) = ChosenFailure::of_run(&report, dir, wanted)?;

        let mut flags = BTreeMap::from([(super::command::KEY.to_owned(), "quorum".to_owned())]);
        let mut words = arguments.iter().map(String::as_str).peekable();
        while let Some(word) = words.next().map(|word| word.trim_prefix("--")) {
            let next = || (word, words.next_if(|next| !next.starts_with("--")).unwrap_or("true"));
            let (flag, value) = word.split_once('=').unwrap_or_else(next);
            let value = tribunal_clients::redact_argument(value);
            let list = flags.entry(flag.to_owned()).and_modify(|list| list.push(','));
            list.or_default().push_str(&value);
        }
        Ok(Self {
            campaign: campaign.to_owned(),
            name: sanitize_name(chosen.id.property()),
            comments: comments(&report.verdict.headline, dir),
            flags,
            repetition: None,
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

    /// Returns what the runs of [`Regression::measure`] have met, or `None` if this test needs no such runs.
    pub fn recurrence(&self) -> Option<&Recurrence> {
        self.repetition.as_ref().map(|(_, recurrence)| recurrence)
    }

    /// Runs the test with the flags of its table, `runs` times. Returns `None` if it was interrupted.
    pub fn measure(&mut self, runs: u32, runner: &mut dyn TestRunner) -> Result<Option<FailureRate>, RegressionError> {
        let Some((settings, recurrence)) = &mut self.repetition else {
            return Ok(Some(FailureRate::default()));
        };
        let saved = RunConfig::from_flags(&self.flags)?;
        let limits = saved.limits.clone();
        let config = RunConfig {
            name: "regression".to_owned(),
            // The flags lack the system's secrets.
            system: settings.system.clone(),
            system_files: settings.system_files.clone(),
            runs_dir: settings.runs_dir.clone(),
            ..saved.with_limits(limits)
        };

        let rate = recurrence.measure(&config, runs, runner)?;
        if rate.is_some_and(|rate| rate.runs == 0) && recurrence.error_count() > 0 {
            return Err(RegressionError::Broken(recurrence.describe_others().join("; ")));
        }

        // A fault that the failure does without must not keep the fixed store from passing.
        if recurrence.has_idle_fault {
            let allowed = config.allow_untested.iter().chain(&[CoverageGap::Faults]);
            let allowed = allowed.sorted().dedup().map(|gap| gap.id()).join(",");
            self.flags.insert("allow-untested".to_owned(), allowed);
        }
        if !recurrence.has_met_other_failures() && recurrence.test(&config)?.spec.config.fail_fast {
            self.flags.insert("fail-fast".to_owned(), true.to_string());
        }
        Ok(rate)
    }

    /// Appends the table to the campaign file.
    pub fn save(&mut self, rate: FailureRate) -> Result<(), RegressionError> {
        let write = |path: &Path, bytes: &[u8]| {
            output::write(path, &[], bytes).map_err(|error| RegressionError::File(path.to_owned(), error))
        };

        // The test must outlive the run directory that has its sequence.
        if let Some(faults) = self
            .flags
            .get_mut("nemesis")
            .filter(|faults| Path::new(faults).ends_with(SEQUENCE_FILE))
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

        let mut lines = Vec::from_iter(self.comments.iter().map(|comment| format!("# {comment}")));
        lines.extend(["[[runs]]".to_owned(), format!("name = {:?}", self.name)]);
        if self.repetition.is_some() {
            let runs = plural(rate.runs.into(), "run");
            lines.push(format!(
                "repeat = {}  # it recurred in {} of {runs}",
                rate.repetitions(),
                rate.failed
            ));
        }
        for (flag, text) in &self.flags {
            let value = match text.parse::<i64>() {
                _ if text == "true" => toml::Value::Boolean(true),
                Ok(number @ 0..) => number.into(),
                _ => text.as_str().into(),
            };
            lines.push(format!("{flag} = {value}"));
        }

        let newline = if existing.contains("\r\n") { "\r\n" } else { "\n" };
        let gap = match existing.chars().last() {
            None => 0,
            Some('\n') => 1,
            Some(_) => 2,
        };
        Ok(existing + &newline.repeat(gap) + &lines.join(newline) + newline)
    }
}

/// Returns the comments of a table: its failure, and the variables without which it cannot run.
fn comments(headline: &str, dir: &Path) -> Vec<String> {
    let variables = TestedSystem::of_run(dir)
        .into_iter()
        .flat_map(|system| system.variables);
    let needs = variables.map(|name| format!("It needs {name} in the environment."));
    let lines = [headline.to_owned()].into_iter().chain(needs);
    lines
        .map(|line| visible(&line).chars().take(HEADLINE_CHARS_MAX).collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saving_preserves_the_rest_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let flags = [
            ("seed", "18446744073709551615"),
            ("trigger", "tour\nstall"),
            ("final-restart", "true"),
        ];
        let failure = serde_json::from_str(r#"{"id": "linearizable", "others": []}"#).unwrap();
        let mut regression = Regression {
            campaign: directory.path().join("c.toml"),
            name: "stale-read-7".to_owned(),
            comments: vec!["stale read".to_owned()],
            flags: flags.map(|(flag, value)| (flag.to_owned(), value.to_owned())).into(),
            repetition: Some((RunConfig::default(), Recurrence::new(failure))),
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
                    .starts_with(existing.trim_prefix('\u{feff}'))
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
