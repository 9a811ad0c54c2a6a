//! Runs seeds in which a majority is restored from a snapshot while the other nodes keep their old data.

use tribunal_store::defect::Defect;
use tribunal_world_simulation::restores::{self, Outcome};

use super::scenario::ScenarioRun;
use tribunal_harness::verdict::Assessment;

/// Runs a seed with restores, and checks that the old nodes neither serve nor disturb the restored ones.
pub(super) fn run_seed(seed: u64, defect: Option<Defect>) -> ScenarioRun {
    let ended = restores::run(seed, defect.into_iter().collect());
    let assessment = match &ended {
        Ok((ran, _)) if let Some(violation) = &ran.violation => Assessment::violated(format!("restore: {violation}")),
        Ok((ran, _)) => Assessment::pass_if_observed(
            ran.written,
            |_| "restore: the restored nodes served, and the old ones exited".to_owned(),
            "restore: no write was acknowledged",
        ),
        Err(why) => Assessment::error(format!("restore: {why}")),
    };

    let (ran, events) = ended.unwrap_or_else(|_| (Outcome::default(), Vec::new()));
    ScenarioRun {
        assessment,
        events,
        hash: ran.hash,
        written: ran.written,
        lasted: ran.lasted,
        counters: ran.counters,
    }
}
