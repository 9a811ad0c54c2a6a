//! Resolves the flags in a campaign file to checked settings of
//! runs, and reports errors with their position in the file.

use std::ops::Range;
use std::time::Duration;

use clap::Args as _;
use itertools::Itertools as _;
use tribunal_history::campaign::CampaignCase;
use tribunal_history::names::UnknownName;
use tribunal_world_process::SystemFiles;

use super::cases::Combination;
use super::command::{self, OtherCommand};
use super::document::RunsTable;
use super::file::{CampaignFile, FileError};
use crate::batch::plan::is_exploration;
use tribunal_harness::backend::Backend;
use tribunal_harness::config::quorum::PROBE_TIME;
use tribunal_harness::config::resolve::ignored::{IgnoredSetting, SettingUsage};
use tribunal_harness::config::{Registry, RunConfig};

/// Flags of `tribunal run` that only the campaign may set, and `url`, because the results of a campaign quote its file.
pub(crate) const RESERVED: [&str; 11] = [
    "url",
    "name",
    "runs-dir",
    "from",
    "repeat",
    "fail-on",
    "expect-fail",
    "json",
    "open",
    "trace",
    "help",
];

/// A case that can be run.
#[derive(Debug)]
pub(super) struct ResolvedCase {
    /// Settings, without a seed unless the file fixes it.
    pub settings: RunConfig,
    /// The command, unless it is `run`. The settings then have only its system.
    pub command: Option<OtherCommand>,
    /// True if it runs in virtual time.
    pub is_simulated: bool,
    time_limit: Duration,
    /// The time that a default run needs for its walk and its quorum probes. The walk is a part of the time limit.
    pub additions: Duration,
    probe_time: Duration,
    pub backend: Backend,
    usage: SettingUsage,
}

impl ResolvedCase {
    /// Returns the time of its faults and probes.
    pub(crate) fn planned_time(&self, is_short_of_time: bool) -> Duration {
        self.time_limit + self.probe_time
            - if is_short_of_time {
                self.additions
            } else {
                Duration::ZERO
            }
    }
}

/// Checks every setting and every combination.
pub(super) fn resolve(
    file: &CampaignFile,
    combinations: &[Combination<'_>],
    cases: &[CampaignCase],
) -> Result<Vec<ResolvedCase>, FileError> {
    check_flags(file)?;
    let files = SystemFiles::default();
    let resolved = combinations.iter().zip(cases).map(|(combination, case)| {
        resolve_case(&combination.words_without(None), &case.name, &files)
            .map_err(|error| file.source.error(&error_span(combination, &case.name, &files), error))
    });
    resolved.collect()
}

/// Returns the settings that have no effect on any case of their table.
pub(super) fn ignored(
    file: &CampaignFile,
    combinations: &[Combination<'_>],
    cases: &[ResolvedCase],
) -> Vec<IgnoredSetting> {
    let tables = (1..).zip(&file.blocks).flat_map(|(number, block)| {
        let mut usage = SettingUsage::default();
        for (combination, case) in combinations.iter().zip(cases) {
            if std::ptr::eq(combination.block, block) && case.command.is_none() {
                usage.merge(&case.usage);
            }
        }

        let table = format!("[[runs]] table {number}");
        usage
            .ignored_settings()
            .into_iter()
            .map(move |setting| setting.in_table(&table))
    });
    tables.unique().collect()
}

/// Returns the names of the flags that a campaign file can set.
pub(super) fn allowed_flag_names() -> Vec<String> {
    let command = RunConfig::augment_args(clap::Command::new("run"));
    let names = command.get_arguments().filter_map(clap::Arg::get_long);
    names
        .filter(|name| !RESERVED.contains(name))
        .map(str::to_owned)
        .collect()
}

/// Checks each value separately, like the command line does.
fn check_flags(file: &CampaignFile) -> Result<(), FileError> {
    for (block, setting) in file
        .blocks
        .iter()
        .flat_map(|block| block.settings.iter().map(move |one| (block, one)))
    {
        if RESERVED.contains(&setting.flag.as_str()) {
            let message = match setting.flag.as_str() {
                "url" => {
                    "a campaign records its file, so it cannot have a URL; use a system file with `endpoints` and `api`"
                        .to_owned()
                }
                flag => format!("{flag} cannot be set in a campaign file"),
            };
            return Err(file.source.error(&setting.at, message));
        }
        if block.command().is_some() {
            continue;
        }
        if !allowed_flag_names().contains(&setting.flag) {
            let known = allowed_flag_names()
                .into_iter()
                .chain(RunsTable::KEYS.iter().chain([&command::KEY]).map(ToString::to_string));
            return Err(file
                .source
                .error(&setting.at, UnknownName::new("key", &setting.flag, known)));
        }
        for (value, at) in &setting.values {
            // Some flags are valid only in a crash test. Whether the table has one is checked with its combinations.
            let words = ["--crash-test".to_owned(), setting.word(value)];
            if let Err(error) = RunConfig::parse_words(words.into_iter().unique()) {
                return Err(file.source.error(at, condense_clap_error(&error.to_string())));
            }
        }
    }
    Ok(())
}

/// Formats an error of clap without the usage of a command, which the user did not type.
fn condense_clap_error(text: &str) -> String {
    let text = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:"))
        .filter(|line| !line.is_empty() && !line.starts_with("For more information"))
        .join("; ");
    text.trim_prefix("error: ").to_owned()
}

/// The reason why a case cannot run.
#[derive(Debug, thiserror::Error)]
enum CaseError {
    #[error("{}", condense_clap_error(&.0.to_string()))]
    Flags(anyhow::Error),
    #[error("{0:#}")]
    Settings(anyhow::Error),
}

/// Checks the flags of a case.
fn resolve_case(flags: &[String], name: &str, files: &SystemFiles) -> Result<ResolvedCase, CaseError> {
    let command = OtherCommand::parse(flags).map_err(CaseError::Flags)?;
    let of_run = flags
        .iter()
        .filter(|flag| command.is_none() || flag.starts_with("--system="));
    let written = RunConfig::parse_words(of_run.cloned()).map_err(CaseError::Flags)?;
    let settings = RunConfig {
        name: name.to_owned(),
        system_files: files.clone(),
        ..written
    };
    let test = settings
        .with_seed(settings.seed.unwrap_or(1))
        .test(&Registry::default());
    let test = test.map_err(CaseError::Settings)?;

    // Only what the file did not ask for can be left out.
    let is_default = command.is_none() && settings.nemesis.is_none();
    let probe_time = match is_default && settings.quorum.is_none() && test.spec.config.quorum.is_some() {
        true => PROBE_TIME,
        false => Duration::ZERO,
    };
    let has_default_time = is_default && settings.time_limit.is_none();
    let walk_time =
        match has_default_time && test.spec.has_walk() && test.spec.checks.extensions.nemesis.faults.is_none() {
            true => test.time_limit() - test.spec.walk_start(),
            false => Duration::ZERO,
        };
    Ok(ResolvedCase {
        additions: walk_time + probe_time,
        probe_time,
        usage: SettingUsage::from_run(&settings, &test.spec),
        settings,
        is_simulated: test.has_virtual_time() || is_exploration(flags),
        time_limit: if command.is_some() {
            Duration::ZERO
        } else {
            test.time_limit()
        },
        command,
        backend: test.backend,
    })
}

/// Returns the position of an error in the file: the value without
/// which the other ones are valid, or else the whole table.
fn error_span(combination: &Combination<'_>, name: &str, files: &SystemFiles) -> Range<usize> {
    let guilty = (0..combination.chosen.len())
        .rev()
        .find(|index| resolve_case(&combination.words_without(Some(*index)), name, files).is_ok());
    match guilty.and_then(|index| combination.chosen.get(index)) {
        Some((setting, value)) => setting.values[*value].1.clone(),
        None => combination.block.at.clone(),
    }
}
