//! `tribunal campaign`: executes every run that a file describes, and reports which failures are new.
//!
//! Simulated runs come first, one on each core. Runs on processes follow, several at a time: they mostly wait, but a
//! concurrent simulation would take the time that their elections need.

mod finish;
mod jobs;
mod resolve;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tribunal_history::campaign::{CampaignPlan, Shard};
use tribunal_reports::plural;

use super::exit::{Exit, usage};
use super::values::positive_duration;
use tribunal_runner::campaigns::cases::{cases, combinations, runs};
use tribunal_runner::campaigns::file::CampaignFile;
use tribunal_runner::campaigns::folder::{self};
use tribunal_runner::judge::counted;
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;
use tribunal_runner::run_dir::STAMP;
use tribunal_runner::threads::cores;

pub(super) use finish::FinishArgs;

/// Flags of `tribunal campaign`.
#[derive(Clone, Debug, Args)]
pub struct CampaignArgs {
    /// File that describes the runs, such as campaigns/nightly.toml; see docs/guide/campaigns.md
    file: PathBuf,
    /// Block of seeds; blocks have no seed in common. All shards of a campaign need the same block
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=folder::BLOCKS_MAX))]
    block: u64,
    /// Run only part I of N, such as 1/3; `tribunal merge` merges the parts
    #[arg(long, value_parser = shard, value_name = "I/N")]
    shard: Option<Shard>,
    /// Start no run that would not end within this time [default: as in the file, or no limit]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
    /// Number of concurrent runs [default: as in the file, or one for each core that this process may use]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Print each combination with its seeds and flags, and run nothing
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    finish: FinishArgs,
}

/// Parses `I/N`.
fn shard(text: &str) -> Result<Shard, String> {
    let parts = text.split_once('/').and_then(|(number, of)| {
        let shard = Shard {
            number: number.parse().ok()?,
            of: of.parse().ok()?,
        };
        ((1..=folder::SHARDS_MAX).contains(&shard.of) && (1..=shard.of).contains(&shard.number)).then_some(shard)
    });
    parts.ok_or_else(|| "expected which part of how many, such as 1/3".to_owned())
}

/// Runs `tribunal campaign`.
pub fn run(args: CampaignArgs) -> Exit {
    // Everything is loaded and checked before a run starts.
    let file = CampaignFile::load(&args.file).map_err(usage)?;
    let combinations = combinations(&file).map_err(usage)?;
    let named = cases(&file, &combinations).map_err(usage)?;
    let cases = resolve::resolve(&file, &combinations, &named).map_err(usage)?;
    let baseline = args.finish.baseline().map_err(usage)?;
    let mut plan = CampaignPlan {
        name: file.name.clone(),
        block: args.block,
        shard: args.shard.unwrap_or(Shard::WHOLE),
        started: jiff::Timestamp::now().strftime(STAMP).to_string(),
        tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
        cases: named,
        accepted: file.accepted.clone(),
    };
    if args.list {
        list(&plan);
        return Ok(0);
    }

    let (folder, done) = args.finish.open(&mut plan)?;
    let path = folder.path().to_owned();
    let planned: Vec<_> = runs(&plan).filter(|run| !done.contains(run)).collect();
    let resumed = match done.len() {
        0 => String::new(),
        done => format!(", {done} of them done before"),
    };
    say!(
        "{} of {}{resumed}; seeds of block {}; results in {}",
        counted(planned.len() + done.len(), "run"),
        counted(plan.cases.len(), "case"),
        plan.block,
        path.display()
    );
    let jobs = args.jobs.or(file.jobs).map_or_else(cores, usize::from);
    let is_interrupted = jobs::run(folder, &cases, &planned, jobs, args.budget.or(file.budget))?;
    let code = args
        .finish
        .finish(&path, &plan, baseline.as_ref(), Vec::new(), is_interrupted)?;
    if is_interrupted {
        let words = in_folder(std::env::args().skip(1), &path.display().to_string());
        say!("to go on: {} {}", program(), words.join(" "));
    }
    Ok(code)
}

fn list(plan: &CampaignPlan) {
    for case in &plan.cases {
        let flags: Vec<String> = case.flags.iter().map(|flag| shell_word(flag)).collect();
        let seeds = plural(case.seeds, "seed");
        answer!("{}  {seeds}: {} run {}", case.name, program(), flags.join(" "));
    }
}

/// Returns the words of this command line, quoted for a shell, with this folder for the results.
fn in_folder(mut words: impl Iterator<Item = String>, folder: &str) -> Vec<String> {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--out" => drop(words.next()),
            word if word.starts_with("--out=") => {}
            word => kept.push(shell_word(word)),
        }
    }
    kept.extend(["--out".to_owned(), shell_word(folder)]);
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_goes_on_with_all_of_its_flags() {
        let words = "campaign same.toml --out=x --baseline last --only-new --out y --shard 1/3";
        let words = in_folder(words.split(' ').map(str::to_owned), "my runs");
        assert_eq!(
            words.join(" "),
            "campaign same.toml --baseline last --only-new --shard 1/3 --out 'my runs'"
        );
    }

    #[test]
    fn shards_are_counted_from_one() {
        assert_eq!(shard("2/3"), Ok(Shard { number: 2, of: 3 }));
        for wrong in ["0/3", "4/3", "3", "1/0", "/", "1/3/5", "-1/3"] {
            assert!(shard(wrong).is_err(), "{wrong}");
        }
    }
}
