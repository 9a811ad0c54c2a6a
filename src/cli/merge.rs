//! `tribunal merge`: merges the shards of a campaign.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use tribunal_history::campaign::{CampaignPlan, Shard};

use super::campaign::FinishArgs;
use super::exit::{Exit, usage};
use tribunal_runner::campaigns::folder::{self, difference, load_plan};

/// Flags of `tribunal merge`.
#[derive(Clone, Debug, Args)]
pub struct MergeArgs {
    /// Folders with the results of the shards
    #[arg(required = true, value_name = "DIR")]
    folders: Vec<PathBuf>,
    #[command(flatten)]
    finish: FinishArgs,
}

/// The folder of a shard, with its plan.
type Part = (PathBuf, CampaignPlan);

/// Runs `tribunal merge`.
pub fn run(args: MergeArgs) -> Exit {
    let mut problems = Vec::new();
    let parts = parts(&args.folders, &mut problems).map_err(usage)?;
    merge(&args, &parts, problems)
}

/// Returns the shards of one campaign: the one to which most of the folders belong.
fn parts(folders: &[PathBuf], problems: &mut Vec<String>) -> anyhow::Result<Vec<Part>> {
    let mut parts: Vec<Part> = Vec::new();
    for path in folders {
        match load_plan(path) {
            Ok(plan) => parts.push((path.clone(), plan)),
            Err(error) => problems.push(format!("{:#}", anyhow::Error::new(error))),
        }
    }
    let plans = || parts.iter().map(|(_, plan)| plan);
    let differing = |plan: &&CampaignPlan| plans().filter_map(|other| difference(other, plan)).count();
    let Some(common) = plans().min_by_key(differing).cloned() else {
        bail!("there is nothing to merge: {}", problems.join("; "));
    };
    parts.retain(|(path, plan)| match difference(plan, &common) {
        None => true,
        Some(what) => {
            problems.push(format!("{} is of another campaign: {what}", path.display()));
            false
        }
    });
    let there: BTreeSet<u64> = parts.iter().map(|(_, plan)| plan.shard.number).collect();
    let of = common.shard.of;
    problems.extend(
        (1..=of)
            .filter(|number| !there.contains(number))
            .map(|number| format!("shard {number}/{of} is missing")),
    );
    Ok(parts)
}

fn merge(args: &MergeArgs, parts: &[Part], mut problems: Vec<String>) -> Exit {
    let baseline = args.finish.baseline()?;
    let started = parts.iter().map(|(_, plan)| &plan.started).min();
    let mut whole = CampaignPlan {
        shard: Shard::WHOLE,
        started: started.cloned().unwrap_or_default(),
        ..parts[0].1.clone()
    };
    let (mut out, mut done) = args.finish.open(&mut whole)?;
    let path = out.path().to_owned();
    for (from, plan) in parts {
        let mut failed = None;
        let mut uncopied = Vec::new();
        let read = folder::visit(from, plan, |mut run| {
            if failed.is_some() || !done.insert((run.case, run.seed)) {
                return;
            }
            if let Some(dir) = &run.dir
                && let Err(error) = folder::copy_run(from, &path, dir)
            {
                uncopied.push(error.to_string());
                run.dir = None;
            }
            failed = out.append(&run).err();
        });
        match read {
            Ok(damaged) => problems.extend(damaged),
            Err(error) => problems.push(error.to_string()),
        }
        problems.append(&mut uncopied);
        if let Some(error) = failed {
            return Err(error.into());
        }
    }
    drop(out);
    args.finish.finish(&path, &whole, baseline.as_ref(), problems, false)
}
