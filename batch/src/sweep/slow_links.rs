//! Runs seeds in which the cluster must make progress on slow links.

use tribunal_store::defect::Defect;
use tribunal_world_simulation::slow_links::{self, Outcome};

use super::scenario::ScenarioRun;
use tribunal_harness::verdict::Assessment;

/// Runs a seed in which large values cross slow links, and checks that every node keeps serving.
pub(super) fn run_seed(seed: u64, defect: Option<Defect>) -> ScenarioRun {
    let ended = slow_links::run(seed, defect.into_iter().collect());
    let assessment = match &ended {
        Ok((ran, _)) if let Some(violation) = ran.violations.first() => {
            Assessment::violated(format!("slow links: {violation}"))
        }
        Ok((ran, _)) => Assessment::pass_if_observed(
            ran.written,
            |_| "slow links: all nodes made progress".to_owned(),
            "slow links: no write was acknowledged",
        ),
        Err(why) => Assessment::error(format!("slow links: {why}")),
    };

    let (ran, events) = ended.unwrap_or_else(|_| (Outcome::default(), Vec::new()));
    ScenarioRun {
        assessment,
        events,
        hash: ran.hash,
        written: ran.written,
        lasted: ran.lasted,
        counters: [("slow-link-tests".to_owned(), 1)].into(),
    }
}
