//! Runs seeds in which the cluster must make progress on slow links.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, SeedOutcome};
use tribunal_store::defect::Defect;
use tribunal_world_simulation::slow_links::{self, Outcome};

use tribunal_harness::support::nanos;
use tribunal_harness::verdict::outcome::of_counts;

/// The beginning of the headline of such a seed.
pub(crate) const SLOW_LINKS_HEADLINE: &str = "slow links: ";

/// Runs a seed in which large values cross slow links, and checks that every node keeps serving.
///
/// # Errors
/// Returns an error if `defect` is not the name of a planted bug.
pub(super) fn run_seed(seed: u64, defect: Option<&str>) -> anyhow::Result<(SeedOutcome, Vec<Event>)> {
    let defect: Option<Defect> = defect.map(str::parse).transpose().context("--defect")?;
    let (ran, events) = match slow_links::run(seed, defect.into_iter().collect()) {
        Ok((ran, events)) => (Ok(ran), events),
        Err(why) => (Err(why), Vec::new()),
    };
    let (outcome, headline, ran) = match ran {
        Ok(ran) if !ran.violations.is_empty() => (RunOutcome::Violation, ran.violations[0].clone(), ran),
        Ok(ran) => (of_counts(ran.written, 0, 0), "all nodes made progress".to_owned(), ran),
        Err(why) => (RunOutcome::HarnessError, why, Outcome::default()),
    };
    let result = SeedOutcome {
        seed,
        outcome,
        headline: format!("{SLOW_LINKS_HEADLINE}{headline}"),
        hash: format!("{:032x}", ran.hash),
        ok: ran.written,
        lasted_ns: nanos(ran.lasted),
        faults: BTreeMap::new(),
        counters: [("slow-link-tests".to_owned(), 1)].into(),
        dir: None,
    };
    Ok((result, events))
}
