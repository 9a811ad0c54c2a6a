//! The end of a campaign or a merge: compares the failures with those of earlier campaigns, and reports them.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use tribunal_batch::campaigns::folder::FolderError;
use tribunal_batch::campaigns::summary::{Comparison, today};
use tribunal_batch::campaigns::{Earlier, Results, Reuse};
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_history::campaign::{CampaignPlan, CampaignSummary};
use tribunal_history::{Record as _, RecordError};
use tribunal_reports::{campaign as pages, json};

use crate::cli::console::results::VerdictArgs;
use crate::cli::console::{output, terminal};
use crate::cli::exit::{CommandResult, FatalError, usage_error};

/// Flags of `tribunal campaign` and `tribunal merge` for their results.
#[derive(Clone, Debug, Args)]
pub(crate) struct FinishArgs {
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    #[command(flatten)]
    results: ResultArgs,
    #[command(flatten)]
    coverage: CoverageFlags,
}

/// The flags for results that `tribunal run` does not have.
#[derive(Clone, Debug, Args)]
pub(crate) struct ResultArgs {
    /// Directory for the results; interrupted work in it is resumed, and finished work is done again [default: a new one in --runs-dir]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Keep the results in --out and only add to them, even if they are complete or the system has changed
    #[arg(long, requires = "out")]
    resume: bool,
    /// Results of an earlier campaign; failures that it had are reported as known
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Exit 0 if all failures are known from the baseline
    #[arg(long, requires = "baseline")]
    only_new: bool,
    #[command(flatten)]
    verdict: VerdictArgs,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

impl ResultArgs {
    pub(crate) fn baseline(&self) -> Option<&Path> {
        self.baseline.as_deref()
    }

    pub(crate) fn out_dir(&self) -> Option<&Path> {
        self.out.as_deref()
    }
}

impl FinishArgs {
    pub(crate) fn new(results: ResultArgs, runs_dir: PathBuf) -> Self {
        Self {
            runs_dir,
            results,
            coverage: CoverageFlags::default(),
        }
    }

    pub(crate) fn out_dir(&self) -> Option<&Path> {
        self.results.out_dir()
    }

    /// Opens the directory for the results. `system` is the fingerprint of what is tested.
    pub(crate) fn open_results(
        &self,
        plan: CampaignPlan,
        system: Option<String>,
        reuse: Reuse,
        baseline: Option<&CampaignSummary>,
    ) -> Result<(Results, Earlier), FatalError> {
        let reuse = if self.results.resume { Reuse::Everything } else { reuse };
        let path = match &self.results.out {
            Some(out) => out.clone(),
            None => RunDir::create(&self.runs_dir, &plan.name, &plan.started, plan.block)?
                .path()
                .to_owned(),
        };
        // A directory with other contents is a usage error, one that cannot be written is not.
        let (mut results, earlier) = Results::start(&path, plan, system, reuse).map_err(|error| match error {
            FolderError::System { .. } => error.into(),
            _ => usage_error(error),
        })?;
        match &earlier {
            Earlier::Finished => {
                say!("this shard has already finished, and its system is unchanged; nothing was run again")
            }
            Earlier::SetAside {
                path,
                has_system_changed,
            } => {
                let reason = if *has_system_changed {
                    "the system has changed; "
                } else {
                    ""
                };
                status!(
                    "{reason}starting again, and keeping the earlier results in {}",
                    path.display()
                );
            }
            _ => {}
        }

        results.allow_untested(&self.coverage);
        if let Some(baseline) = baseline.filter(|_| self.results.only_new) {
            results.tolerate(baseline.clone());
        }
        Ok((results, earlier))
    }

    /// Loads the campaign to compare with. The first campaign has none to compare with yet, which is printed and no
    /// error; a summary that cannot be read is an error.
    pub(crate) fn load_baseline(&self) -> anyhow::Result<Option<CampaignSummary>> {
        let Some(dir) = &self.results.baseline else {
            return Ok(None);
        };
        match CampaignSummary::load(&dir.join(pages::SUMMARY_FILE)) {
            Ok(summary) => Ok(Some(summary)),
            Err(RecordError::Read { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                say!(
                    "warning: the baseline {} has no campaign, so every failure counts as new",
                    dir.display()
                );
                Ok(None)
            }
            Err(error) => Err(error).with_context(|| {
                format!(
                    "cannot read the baseline {}; regenerate its summary with `tribunal merge`, or remove --baseline",
                    dir.display()
                )
            }),
        }
    }

    /// Writes the reports beside the results, prints the summary, and returns the exit code.
    pub(crate) fn report_results(
        &self,
        results: &Results,
        baseline: Option<&CampaignSummary>,
        is_interrupted: bool,
    ) -> CommandResult {
        let comparison = Comparison {
            baseline,
            only_new: self.results.only_new,
            today: &today(),
            policy: &self.results.verdict.exit_policy(false),
        };
        let (summary, notes) = results.summarize(&comparison, is_interrupted)?;
        for warning in results.warnings(&summary) {
            say!("warning: {warning}");
        }
        // Shards leave the annotations to the merge, so that they appear once.
        if results.plan().shard.of == 1 {
            publish_to_github_actions(&summary, results.path());
        }
        if self.results.out.is_none() {
            crate::cli::console::results::update_index(&self.runs_dir);
        }
        self.results
            .verdict
            .open_if_requested(&results.path().join("index.html"));
        if self.results.json {
            answer!("{}", json(&summary.to_json_line()));
        } else {
            let notes = if output::verbose_count() > 0 {
                notes
            } else {
                notes.into_brief()
            };
            terminal::print_closing_lines(&pages::last_lines(
                &summary,
                &results.path().display().to_string(),
                &notes,
            ));
        }
        Ok(summary.exit_code)
    }
}

/// In a job of GitHub Actions, writes annotations and the summary of the step.
fn publish_to_github_actions(summary: &CampaignSummary, dir: &Path) {
    if std::env::var_os("GITHUB_ACTIONS").is_none_or(|is_there| is_there != "true") {
        return;
    }
    output::print_raw(&pages::annotations(summary));
    let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") else {
        return;
    };
    let file = std::fs::OpenOptions::new().append(true).create(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(&std::fs::read(dir.join("summary.md"))?));
    if let Err(error) = written {
        say!(
            "warning: cannot write the step summary to {}: {error}",
            Path::new(&path).display()
        );
    }
}
