use tempfile::TempDir;
use tribunal_harness::fixtures::{ROWS, Recorded};
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::campaign::{CampaignPlan, CampaignRun, Shard};
use tribunal_history::{Outcome, Report};

use crate::batch::plan::runs;
use crate::batch::record::RunRecord;
use crate::batch::results::Results;
use crate::batch::stored::read_run;
use crate::batch::stored::tests::failures;
use crate::batch::summary::tests as campaign;
use crate::batch::summary::{Comparison, Tally};
use crate::campaigns::Shards;
use crate::search::summary::SearchSummary;

fn repeat_of(run: &Report) -> u8 {
    let mut tally = Tally::of_repetitions("run", Vec::new());
    for seed in 1..=2 {
        tally.add(&record_of(run, seed));
    }
    tally.summarize(&ExitPolicy::default(), Vec::new(), false).exit_code
}

fn record_of(run: &Report, seed: u64) -> RunRecord {
    read_run(&CampaignRun {
        outcome: run.verdict.outcome,
        properties: run.properties.clone(),
        failures: failures(run, "none"),
        ..campaign::run(seed, &[], Outcome::Pass)
    })
}

/// Stores the same run under each seed of a shard.
fn stored_results(run: &Report, shard: Shard) -> (TempDir, Results) {
    let dir = tempfile::tempdir().expect("a directory");
    let plan = CampaignPlan {
        shard,
        ..campaign::plan(&[])
    };
    let mut results = Results::open(dir.path(), plan.clone()).expect("an empty directory");
    for (_, seed) in runs(&plan) {
        results.append(&record_of(run, seed)).expect("written");
    }
    (dir, results)
}

fn exit_code_of(results: &Results, search: Option<&mut SearchSummary>) -> u8 {
    let comparison = Comparison {
        baseline: None,
        only_new: false,
        today: "2026-12-21",
        policy: &ExitPolicy::default(),
    };
    let summary = results.write_summary(&comparison, false, search.map(|search| search as _));
    summary.expect("a summary").0.exit_code
}

fn campaign_of(run: &Report) -> u8 {
    exit_code_of(&stored_results(run, Shard::WHOLE).1, None)
}

fn merged_shards_of(run: &Report) -> u8 {
    let shards = [1, 2].map(|number| {
        let (dir, results) = stored_results(run, Shard { number, of: 2 });
        results.mark_finished().expect("written");
        exit_code_of(&results, None);
        dir
    });
    let paths = shards.each_ref().map(|dir| dir.path().to_owned());
    let out = tempfile::tempdir().expect("a directory");
    let found = Shards::find(&paths).expect("two shards");
    let mut merged = Results::open(out.path(), found.plan()).expect("an empty directory");
    merged.merge(found).expect("merged");
    exit_code_of(&merged, None)
}

fn search_of(run: &Report) -> u8 {
    exit_code_of(
        &stored_results(run, Shard::WHOLE).1,
        Some(&mut SearchSummary::new(Vec::new())),
    )
}

#[test]
fn every_batch_gives_the_verdict_of_its_runs() {
    for (behavior, code, _) in ROWS {
        let run = Recorded::new(behavior, 3).run();
        let codes = [repeat_of, campaign_of, merged_shards_of, search_of].map(|batch_of| batch_of(&run));
        assert_eq!(codes, [code; 4], "{behavior}");
    }
}
