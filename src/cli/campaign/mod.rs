//! `tribunal campaign`: executes every run that a file describes, and reports which failures are new.

mod finish;
pub(super) mod merge;
pub(super) mod search;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
pub(super) use finish::FinishArgs;
use tribunal_batch::campaigns::cases::{fixed_seed, split_command};
use tribunal_batch::campaigns::{Campaign, Earlier, Reuse, folder};
use tribunal_harness::config::settings::secrets::redacted_command_line;
use tribunal_harness::support::counted;
use tribunal_harness::support::program::program;
use tribunal_history::campaign::{CampaignPlan, Shard};
use tribunal_history::report::RunOutcome;
use tribunal_reports::{plural, shell_word, visible};

use super::console::progress::BatchProgressDisplay;
use super::exit::{CommandResult, usage_error};
use super::ignored;
use super::process::interrupt;
use super::values::positive_duration;

/// Flags of `tribunal campaign`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CampaignArgs {
    /// Campaign file, such as campaigns/nightly.toml
    file: PathBuf,
    /// Test this system instead, for example a version with a fix
    #[arg(long, value_name = "SYSTEM")]
    system: Option<String>,
    /// Selects a set of seeds; pass your CI build number to get new ones. All shards need the same block
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=folder::BLOCKS_MAX))]
    block: u64,
    /// Run only part I of N, such as 1/3; combine the parts with `tribunal merge`
    #[arg(long, value_parser = parse_shard, value_name = "I/N")]
    shard: Option<Shard>,
    /// Total time limit; runs that would exceed it are skipped [default: as in the file, or none]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
    /// Number of concurrent runs [default: as in the file, or one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Print each combination with its seeds and flags, but run nothing
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    finish: FinishArgs,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected I/N with I from 1 to N, such as 1/3")]
struct InvalidShard;

/// Parses `I/N`.
fn parse_shard(text: &str) -> Result<Shard, InvalidShard> {
    let parts = text.split_once('/').and_then(|(number, of)| {
        let shard = Shard {
            number: number.parse().ok()?,
            of: of.parse().ok()?,
        };
        ((1..=folder::SHARDS_MAX).contains(&shard.of) && (1..=shard.of).contains(&shard.number)).then_some(shard)
    });
    parts.ok_or(InvalidShard)
}

fn reuse_policy(shard: Option<Shard>) -> Reuse {
    shard.map_or(Reuse::Unfinished, |_| Reuse::SameSystem)
}

/// Runs `tribunal campaign`.
pub(crate) fn run(args: CampaignArgs) -> CommandResult {
    let shard = args.shard.unwrap_or(Shard::WHOLE);
    let mut campaign = Campaign::load(&args.file, args.block, shard, args.system.as_deref()).map_err(usage_error)?;
    ignored::warn(campaign.ignored_settings());
    campaign.jobs = args.jobs.map_or(campaign.jobs, usize::from);
    campaign.budget = args.budget.or(campaign.budget);
    let baseline = args.finish.load_baseline().map_err(usage_error)?;
    let plan = &campaign.plan;
    if args.list {
        print_cases(plan);
        return Ok(0);
    }

    let (mut results, earlier) = args.finish.open_results(
        plan.clone(),
        Some(campaign.fingerprint()),
        reuse_policy(args.shard),
        baseline.as_ref(),
    )?;
    if earlier == Earlier::Finished {
        return args.finish.report_results(&results, baseline.as_ref(), false);
    }

    let pending = results.pending().len();
    let path = results.path().display().to_string();
    let resumed = match results.finished() {
        0 => String::new(),
        done => format!(" ({done} already done)"),
    };
    status!(
        "{} of {}{resumed}, seed block {}; results go to {path}",
        counted(pending + results.finished(), "run"),
        counted(plan.cases.len(), "case"),
        plan.block,
    );
    let interrupted = interrupt::install_flag()?;
    let shown = BatchProgressDisplay::new(Some(pending as u64), "run");
    let began = Instant::now();
    let failing = AtomicU64::new(0);
    let counts = campaign.run(&mut results, &interrupted, &|run, counts| {
        if !matches!(run.outcome, RunOutcome::Pass | RunOutcome::InsufficientCoverage) {
            failing.fetch_add(1, Ordering::SeqCst);
            let case = &plan.cases[run.case];
            let seed = fixed_seed(case).unwrap_or(run.seed);
            shown.show_failing_run(&format!("{}, seed {seed}: {}", case.name, visible(&run.headline)));
        }
        let text = format!("{} failing", failing.load(Ordering::SeqCst));
        shown.show_counts(began.elapsed(), counts.finished + counts.skipped, &text);
    })?;
    drop(shown);
    if counts.skipped > 0 {
        say!(
            "warning: skipped {} of {pending} runs to stay within the budget; a run needs its time limit and about 10 s more",
            counts.skipped
        );
    }
    if counts.shortened > 0 {
        say!(
            "warning: to stay within the budget, {} of {pending} runs had no majority walk, quorum probes or final restart",
            counts.shortened
        );
    }
    let is_interrupted = interrupted.load(Ordering::SeqCst);
    if is_interrupted {
        let words = command_with_out_dir(redacted_command_line().skip(1), &path);
        say!("resume: {} {}", program(), words.join(" "));
    }
    args.finish.report_results(&results, baseline.as_ref(), is_interrupted)
}

fn print_cases(plan: &CampaignPlan) {
    for case in &plan.cases {
        let (command, flags) = split_command(&case.flags);
        let flags: Vec<String> = flags.iter().map(|flag| shell_word(flag)).collect();
        let seeds = plural(case.seeds, fixed_seed(case).map_or("seed", |_| "run"));
        answer!("{}  {seeds}: {} {command} {}", case.name, program(), flags.join(" "));
    }
}

/// Returns the words of this command line, quoted for a shell, with this directory for the results.
fn command_with_out_dir(mut words: impl Iterator<Item = String>, directory: &str) -> Vec<String> {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--out" => drop(words.next()),
            word if word.starts_with("--out=") => {}
            word => kept.push(shell_word(word)),
        }
    }
    kept.extend(["--out".to_owned(), shell_word(directory)]);
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_command_keeps_all_flags() {
        let words = "campaign same.toml --out=x --baseline last --only-new --out y --shard 1/3";
        let words = command_with_out_dir(words.split(' ').map(str::to_owned), "my runs");
        assert_eq!(
            words.join(" "),
            "campaign same.toml --baseline last --only-new --shard 1/3 --out 'my runs'"
        );
    }

    #[test]
    fn shards_are_counted_from_one() {
        assert_eq!(parse_shard("2/3"), Ok(Shard { number: 2, of: 3 }));
        for wrong in ["0/3", "4/3", "3", "1/0", "/", "1/3/5", "-1/3"] {
            assert!(parse_shard(wrong).is_err(), "{wrong}");
        }
    }
}
