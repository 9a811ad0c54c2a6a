//! `tribunal check --model`: checks a history against a model that is a program.

use std::iter;
use std::path::Path;

use tribunal_history::import::{Interpretation, ReadOptions, Stream};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Outcome};
use tribunal_runner::again::{self, Source};
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::run_dir::{self, STAMP};
use tribunal_runner::streamed::HistoryCounts;
use tribunal_runner::{ExternalModel, ModelResult};

use super::foreign::HistorySource;
use super::mapping::InterpretedHistory;
use super::{
    CheckArgs, FileProgress, locate_history, open_history_quietly, print_import_summary, start_limit_watchdog,
    warn_if_truncated,
};
use crate::cli::console::results;
use crate::cli::exit::{FatalError, usage_error};
use crate::cli::process::limits::Limits;

/// Most other readings of a file that are offered to a model.
const ATTEMPTS_MAX: usize = 12;

pub(super) fn check_with_external_model(
    args: &CheckArgs,
    model: &ExternalModel,
    given: &Path,
    policy: &ExitPolicy,
    progress: &FileProgress,
) -> Result<RunOutcome, FatalError> {
    let (history, manifest) = locate_history(given).map_err(usage_error)?;
    run_dir::writable(&args.runs_dir, "check")?;
    let limits = Limits::new(args.check_memory, args.check_time);
    let watched = start_limit_watchdog(limits, &history, String::new(), policy, progress);
    let first = LoadedHistory::read(&history, args.read_options()).map_err(usage_error)?;
    // The model enforces the time limit, and reports whether it was slow or hung.
    watched.lift_time_limit();
    let checker = ModelChecker {
        args,
        model,
        history: &history,
        limits,
    };
    let (loaded, mut result) = checker.check_and_infer_mapping(first).map_err(usage_error)?;
    print_import_summary(&loaded.stream, &history);
    checker
        .require_unambiguous_verdict(&loaded, &result)
        .map_err(usage_error)?;
    HistorySource::from_stream(&loaded.stream, &history, &loaded.options).annotate_findings(&mut result.judgement, 0);
    let source = Source {
        history: &history,
        specification: args.model.as_deref().unwrap_or_default(),
        initial: None,
        manifest: manifest.as_ref(),
        sensitivity: None,
        stamp: &jiff::Timestamp::now().strftime(STAMP).to_string(),
    };
    let results = vec![result.judgement.clone()];
    let mut extras = args.report_extras();
    extras.model = Some(result);
    let events = (loaded.events.as_slice(), HistoryCounts::of(&loaded.events));
    let (report, dir) = again::write_with(&args.runs_dir, &source, events, results, extras, policy)?;
    drop(watched);
    args.verdict.open_if_requested(&dir.join("report.html"));
    results::print_report(&report, &dir, args.json);
    Ok(report.verdict.outcome)
}

/// A history under one reading of its file.
struct LoadedHistory {
    options: ReadOptions,
    stream: Stream,
    events: Vec<Event>,
}

impl LoadedHistory {
    fn read(history: &Path, options: ReadOptions) -> anyhow::Result<Self> {
        let mut stream = open_history_quietly(history, &options)?;
        let events = stream.read_all()?;
        warn_if_truncated(&stream, history);
        Ok(Self {
            options,
            stream,
            events,
        })
    }

    fn interpretation<'a>(&'a self, history: &'a Path) -> Option<InterpretedHistory<'a>> {
        let options = &self.options;
        let interpretation = self.stream.interpretation()?;
        Some(InterpretedHistory {
            history,
            options,
            interpretation,
        })
    }
}

struct ModelChecker<'a> {
    args: &'a CheckArgs,
    model: &'a ExternalModel,
    history: &'a Path,
    limits: Limits,
}

impl ModelChecker<'_> {
    fn options(&self) -> tribunal_checker::Options {
        self.args.checker_options(&self.limits, None)
    }

    fn check(&self, loaded: &LoadedHistory) -> anyhow::Result<ModelResult> {
        let result = self
            .model
            .judge(&loaded.events, &self.options(), !self.args.no_sensitivity);
        result.map_err(|error| {
            HistorySource::from_stream(&loaded.stream, self.history, &loaded.options).add_location_to_error(error, 0)
        })
    }

    /// Checks the history, and lets the model settle what its functions are called and which values they have. Only
    /// the model knows that: under a wrong reading, it crashes or rejects the history.
    fn check_and_infer_mapping(&self, mut loaded: LoadedHistory) -> anyhow::Result<(LoadedHistory, ModelResult)> {
        let mut result = self.check(&loaded)?;
        let mut attempts = 0..ATTEMPTS_MAX;
        'improved: while matches!(result.judgement.outcome, Outcome::Error | Outcome::Fail) && self.history.is_file() {
            let has_crashed = result.judgement.outcome == Outcome::Error;
            for (options, _) in alternative_read_options(&loaded, self.history, has_crashed)
                .into_iter()
                .zip(&mut attempts)
            {
                let other = LoadedHistory::read(self.history, options)?;
                let other_result = self.check(&other)?;
                let outcome = other_result.judgement.outcome;
                if outcome == Outcome::Pass || has_crashed && outcome == Outcome::Fail {
                    loaded = other;
                    result = other_result;
                    continue 'improved;
                }
            }
            break;
        }
        Ok((loaded, result))
    }

    /// Returns an error if the result may be due to a wrong guess about the file.
    fn require_unambiguous_verdict(&self, loaded: &LoadedHistory, result: &ModelResult) -> anyhow::Result<()> {
        let Some(reading) = loaded.interpretation(self.history) else {
            return Ok(());
        };
        // The model may have crashed because an argument was taken for a result.
        let mut ambiguities = reading.interpretation.ambiguities().iter();
        if result.judgement.outcome == Outcome::Error
            && let Some(ambiguity) = ambiguities.find(|one| one.is_about_values() && one.guess() == "output")
        {
            let reason = format!("Taking it for the output failed: {}", result.judgement.detail);
            return Err(reading.ambiguity_error(ambiguity, reason.trim_end().trim_end_matches('.')));
        }
        let origin = HistorySource::from_stream(&loaded.stream, self.history, &loaded.options);
        reading.require_known_outcomes(&result.judgement, |finding| origin.completion_positions(finding, 0))?;
        reading.require_unambiguous_verdict(result.judgement.outcome, |mut stream| {
            let result = self.model.judge(&stream.read_all().ok()?, &self.options(), false);
            Some(result.ok()?.judgement.outcome)
        })
    }
}

/// Returns the options for each other way to present the operations to a model.
fn alternative_read_options(loaded: &LoadedHistory, history: &Path, has_crashed: bool) -> Vec<ReadOptions> {
    let Some(reading) = loaded.interpretation(history) else {
        return Vec::new();
    };
    let interpretation: &Interpretation = reading.interpretation;
    let renamed = iter::once(interpretation.usual_names().clone()).filter(|names| has_crashed && !names.is_empty());
    let ambiguities = interpretation.ambiguities().iter().filter(|one| one.is_about_values());
    let values: Vec<_> = ambiguities
        .flat_map(|one| one.alternatives(true))
        .map(|(_, entry)| entry)
        .collect();
    let all_values = values.iter().cloned().reduce(|mut all, entry| {
        all.extend(&entry);
        all
    });
    let all_values = all_values.filter(|_| values.len() > 1);
    let mappings = renamed.chain(values).chain(all_values);
    mappings.map(|entries| reading.options_with_mapping(&entries)).collect()
}
