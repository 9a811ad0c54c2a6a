//! `tribunal rediscover`: finds published bugs again, and checks that their fixes work.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, ValueEnum};
use humantime::format_duration;
use itertools::Itertools as _;
use tribunal_batch::rediscover::{Case, Search};
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::verdict::outcome::{exit_code, of_counts};
use tribunal_history::report::RunOutcome;

use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::run::TerminalTestRunner;
use crate::cli::values::positive_duration;

/// Flags of `tribunal rediscover`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RediscoverArgs {
    /// Bugs to reproduce: names such as `nats-6888`, issue numbers, or stores [default: all that are found reliably]
    #[arg(value_name = "BUG")]
    bugs: Vec<String>,
    /// Read the bugs from this campaign file [default: the built-in one]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// List the bugs without running anything
    #[arg(long)]
    list: bool,
    /// Test only one of the two releases
    #[arg(long, value_enum, value_name = "RELEASE")]
    only: Option<Release>,
    /// Inject only random faults, without triggers. Runs that have only triggers get random kills instead
    #[arg(long)]
    no_triggers: bool,
    /// Time limit for finding each bug
    #[arg(long, default_value = "3m", value_parser = positive_duration, value_name = "TIME")]
    budget: Duration,
    /// How long to test the fixed release
    #[arg(long, default_value = "1m", value_parser = positive_duration, value_name = "TIME")]
    silence: Duration,
    /// Look for the bugs in this release, such as 3.5.1 [default: depends on the bug]
    #[arg(long, value_name = "VERSION")]
    affected: Option<String>,
    /// Use this as the fixed release [default: depends on the bug]
    #[arg(long, value_name = "VERSION")]
    fixed: Option<String>,
    /// Seed for the faults and requests
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    coverage: CoverageFlags,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// One of the two releases of a bug.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Release {
    Affected,
    Fixed,
}

impl RediscoverArgs {
    /// Returns the bugs among `all` that were requested, as the flags change them.
    fn select_cases(&self, all: &[Case]) -> anyhow::Result<Vec<Case>> {
        if let Some(unknown) = self
            .bugs
            .iter()
            .find(|word| !all.iter().any(|case| case.is_called(word)))
        {
            let known = all.iter().map(|case| &case.name).join(", ");
            return Err(anyhow!("unknown bug {unknown:?}; expected one of: {known}"));
        }
        let is_chosen = |case: &&Case| match self.bugs.as_slice() {
            [] => self.list || !case.is_on_request,
            words => words.iter().any(|word| case.is_called(word)),
        };
        let mut cases = all.iter().filter(is_chosen).cloned().collect_vec();
        for case in &mut cases {
            case.set_releases(self.affected.as_deref(), self.fixed.as_deref());
            match self.only {
                Some(Release::Affected) => case.fixed = None,
                Some(Release::Fixed) => case.affected = None,
                None => {}
            }
            if self.no_triggers {
                case.remove_triggers();
            }
        }
        cases.retain(|case| case.affected.is_some() || case.fixed.is_some());
        anyhow::ensure!(
            !cases.is_empty(),
            "there is no release to test; see `tribunal rediscover --list`"
        );
        Ok(cases)
    }
}

/// Runs `tribunal rediscover`. Exits 0 if each bug was found in the affected release only.
pub(crate) fn run(args: &RediscoverArgs) -> CommandResult {
    let all = match &args.file {
        Some(path) => Case::load(path).map_err(usage_error)?,
        None => Case::built_in(),
    };
    let cases = args.select_cases(&all).map_err(usage_error)?;
    if args.list {
        for case in &cases {
            let note = if case.is_on_request { " (on request)" } else { "" };
            answer!("{:<16}{}{note}", case.name, case.effect);
        }
        return Ok(0);
    }
    let mut search = Search::default();
    search.budget = args.budget;
    search.silence = args.silence;
    search.seed = args.seed;
    search.runs_dir = args.runs_dir.clone();
    search.allow(args.coverage.clone());
    answer!("| issue | effect | found in | not found in | flags |");
    answer!("|---|---|---|---|---|");
    let mut surprises = 0;
    for case in &cases {
        let Some(result) = search.check(case, &all, &mut TerminalTestRunner)? else {
            answer!("INTERRUPTED  the table has only the bugs that were tested so far");
            return Ok(exit_code(RunOutcome::Interrupted));
        };
        let found = match (&case.affected, result.found_after) {
            (None, _) => "not tested".to_owned(),
            (Some(affected), Some(time)) => format!("{affected}, after {:.1} s", time.as_secs_f64()),
            (Some(affected), None) => format!("not found in {affected} within {}", format_duration(args.budget)),
        };
        let silence = format_duration(args.silence);
        let silent = match (&case.fixed, &result.later_bugs) {
            (None, _) => "not tested".to_owned(),
            (Some(fixed), Ok(later)) if later.is_empty() => format!("{fixed}, {silence}"),
            (Some(fixed), Ok(later)) => format!("{fixed}, {silence}; it still has {}", later.iter().join(" and ")),
            (Some(fixed), Err(headline)) => format!("{fixed}: {}", headline.replace('|', "/")),
        };
        let Case { name, url, effect, .. } = case;
        answer!(
            "| [{name}]({url}) | {effect} | {found} | {silent} | `{}` |",
            case.flags()
        );
        if case.affected.is_some() && result.found_after.is_none() || result.later_bugs.is_err() {
            surprises += 1;
        }
    }
    let outcome = of_counts(cases.len() as u64, surprises, 0);
    let result = match outcome {
        RunOutcome::Pass if cases.iter().any(|case| case.affected.is_none() || case.fixed.is_none()) => {
            "every release that was tested behaved as expected"
        }
        RunOutcome::Pass => "every bug was found, and its fix works",
        _ => "a bug was not found, or its fixed release failed",
    };
    // Standard output is a Markdown table.
    say!("{}  {result}", crate::cli::console::terminal::verdict(outcome));
    Ok(exit_code(outcome))
}
