//! `tribunal rediscover`: finds published bugs of etcd again, and checks that their fixes work.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use humantime::format_duration;
use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_runner::outcome::exit_code;
use tribunal_runner::rediscover::{BUGS, Bug, Search};

use super::exit::{Exit, usage};
use super::run::Terminal;
use super::values::positive_duration;

/// Flags of `tribunal rediscover`.
#[derive(Clone, Debug, Args)]
pub struct RediscoverArgs {
    /// etcd issue numbers of the bugs to reproduce [default: all]
    #[arg(value_name = "ISSUE")]
    issues: Vec<u32>,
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
    #[arg(visible_alias = "fixed", long, value_name = "VERSION")]
    mended: Option<String>,
    /// Seed for the faults and requests
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal rediscover`. Exits 0 if each bug was found in the affected release only.
pub fn run(args: &RediscoverArgs) -> Exit {
    let known = || BUGS.iter().map(|bug| bug.issue);
    if let Some(unknown) = args.issues.iter().find(|issue| !known().contains(*issue)) {
        let known = known().join(", ");
        return Err(usage(anyhow!("unknown issue {unknown}; expected one of: {known}")));
    }
    let mut search = Search::default();
    (search.budget, search.silence) = (args.budget, args.silence);
    (search.seed, search.runs_dir) = (args.seed, args.runs_dir.clone());
    answer!("| issue | effect | found in | not found in | flags |");
    answer!("|---|---|---|---|---|");
    let mut outcome = RunOutcome::Pass;
    let is_chosen = |bug: &&Bug| args.issues.is_empty() || args.issues.contains(&bug.issue);
    for bug in BUGS.iter().filter(is_chosen) {
        let affected = args.affected.as_deref().unwrap_or(bug.affected);
        let fixed = args.mended.as_deref().unwrap_or(bug.fixed);
        let Some(result) = search.run(bug, affected, fixed, &mut Terminal)? else {
            return Ok(exit_code(RunOutcome::Interrupted));
        };
        let found = match result.found_after {
            Some(time) => format!("{affected}, after {:.1} s", time.as_secs_f64()),
            None => format!("not found in {affected} within {}", format_duration(args.budget)),
        };
        let silence = format_duration(args.silence);
        let silent = match &result.later_bugs {
            Ok(later) if later.is_empty() => format!("{fixed}, {silence}"),
            Ok(later) => format!("{fixed}, {silence}; it still has {}", later.iter().join(" and ")),
            Err(headline) => format!("{fixed}: {}", headline.replace('|', "/")),
        };
        let (issue, effect, flags) = (bug.issue, bug.effect, bug.flags);
        answer!(
            "| [{issue}](https://github.com/etcd-io/etcd/issues/{issue}) | {effect} | {found} | {silent} | `{flags}` |"
        );
        if result.found_after.is_none() || result.later_bugs.is_err() {
            outcome = RunOutcome::Violation;
        }
    }
    let result = match outcome {
        RunOutcome::Pass => "every bug was found, and its fix works",
        _ => "a bug was not found, or its fixed release failed",
    };
    // Standard output is a Markdown table.
    say!("{}  {result}", super::terminal::verdict(outcome));
    Ok(exit_code(outcome))
}
