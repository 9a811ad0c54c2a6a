//! The page of a sweep, which shows it as a campaign with one case.

use std::collections::BTreeMap;
use std::path::Path;

use tribunal_history::campaign::{CampaignSummary, CaseSummary, FailingRun, FailureStatus, SeenFailure, Shard};
use tribunal_history::{FailingSeed, Record as _, Report, SweepSummary, log};

use super::Notes;
use crate::words::clip;

/// The seeds of a sweep are in no block.
pub(super) const NO_BLOCK: u64 = 0;

const CASE: &str = "simulation";
const SEEDS_MAX: usize = 50;
const ID_CHARS_MAX: usize = 80;

pub(crate) fn page(report: &Report, sweep: &SweepSummary, dir: &Path) -> String {
    let command = report.commands.first().map_or("", String::as_str);
    let (program, rest) = command.split_once(" --seeds ").unwrap_or((command, ""));
    let (seeds, flags) = rest.split_once(' ').unwrap_or((rest, ""));
    let started = report.run.name.split_inclusive('Z').next().unwrap_or_default();

    let mut failures: Vec<SeenFailure> = Vec::new();
    let mut ids = BTreeMap::new();
    for seed in sweep.failing.iter().chain(&sweep.undecided) {
        let name = seed.dir.as_ref().and_then(|dir| Path::new(dir).file_name());
        let run_dir = name.map(|name| format!("../../simulate/{}", name.display()));

        // Only the first seeds have a report, so the others are recognized by their headlines.
        let id = ids.entry(log::kind(&seed.headline)).or_insert_with_key(|kind| {
            let own = run_dir
                .as_ref()
                .and_then(|run| Report::load_within(&dir.join(run), "report.json").ok());
            let finding = own.as_ref().and_then(|own| own.findings.first());
            finding.map_or_else(
                || clip(kind, ID_CHARS_MAX),
                |one| format!("{}/{}", one.property, one.class.name()),
            )
        });
        let index = failures.iter().position(|known| known.id == *id).unwrap_or_else(|| {
            failures.push(new_failure(id.clone(), seed, report, started));
            failures.len() - 1
        });
        failures[index].runs += 1;
        if failures[index].examples.len() < SEEDS_MAX {
            failures[index].examples.push(FailingRun {
                case: CASE.to_owned(),
                seed: seed.seed,
                sentence: seed.headline.clone(),
                command: format!("{program} --seed {} {flags}", seed.seed),
                dir: run_dir,
            });
        }
    }

    let case = CaseSummary {
        name: CASE.to_owned(),
        system: report.run.system.clone(),
        flags: format!("--seeds={seeds} {flags}")
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
        planned: sweep.seeds,
        runs: sweep.seeds,
        failing: sweep.failing.len() as u64,
        ok: sweep.ok,
        took_ms: report.run.duration_ns / 1_000_000,
        properties: report.properties.iter().take(1).cloned().collect(),
    };
    let summary = CampaignSummary {
        rates: Vec::new(),
        name: "sweep".to_owned(),
        block: NO_BLOCK,
        shard: Shard::WHOLE,
        started: started.to_owned(),
        outcome: sweep.outcome,
        exit_code: sweep.exit_code,
        headline: report.verdict.headline.clone(),
        baseline: None,
        failures,
        cases: vec![case],
        problems: Vec::new(),
    };
    super::page(&summary, &Notes::default(), true)
}

fn new_failure(id: String, seed: &FailingSeed, report: &Report, started: &str) -> SeenFailure {
    SeenFailure {
        id,
        system: report.run.system.clone(),
        status: FailureStatus::New,
        counts: true,
        property: String::new(),
        sentence: seed.headline.clone(),
        runs: 0,
        examples: Vec::new(),
        first_seen: started.to_owned(),
        last_seen: started.to_owned(),
        accepted: None,
    }
}
