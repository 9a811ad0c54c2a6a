//! Runs seeds in which older copies replace the data directories of nodes.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, SeedOutcome};
use tribunal_store::defect::Defect;
use tribunal_world_simulation::restored::{self, Outcome};

use tribunal_harness::support::nanos;
use tribunal_harness::verdict::outcome::of_counts;

/// Runs a seed in which older copies replace the data directories of nodes, and checks that the nodes that still
/// respond agree.
///
/// # Errors
/// Returns an error if `defect` is not the name of a planted bug.
pub(super) fn run_seed(seed: u64, defect: Option<&str>) -> anyhow::Result<(SeedOutcome, Vec<Event>)> {
    let defect: Option<Defect> = defect.map(str::parse).transpose().context("--defect")?;
    let (ran, events) = match restored::run(seed, defect.into_iter().collect()) {
        Ok((ran, events)) => (Ok(ran), events),
        Err(why) => (Err(why), Vec::new()),
    };
    let (outcome, headline, ran) = match ran {
        Ok(ran) if !ran.findings.is_empty() => (RunOutcome::Violation, ran.findings[0].clone(), ran),
        Ok(ran) if ran.agrees() => (
            of_counts(ran.answers.len() as u64, 0, 0),
            "all responding nodes agree".to_owned(),
            ran,
        ),
        Ok(ran) => (RunOutcome::Violation, describe_disagreement(&ran), ran),
        Err(why) => (RunOutcome::HarnessError, why, Outcome::default()),
    };
    let counters = [
        ("folders-replaced", ran.restored.len()),
        ("nodes-stopped", ran.stopped.len()),
        ("nodes-that-answer", ran.answers.len()),
        ("seeds-without-answers", usize::from(ran.answers.is_empty())),
    ];
    let counters = counters.map(|(name, count)| (name.to_owned(), count as u64));
    let result = SeedOutcome {
        seed,
        outcome,
        headline,
        hash: format!("{:032x}", ran.hash),
        ok: ran.written,
        lasted_ns: nanos(ran.lasted),
        faults: BTreeMap::new(),
        counters: counters.into(),
        dir: None,
    };
    Ok((result, events))
}

/// Describes the responses of the nodes.
fn describe_disagreement(ran: &Outcome) -> String {
    let count = |(node, keys): (_, &BTreeMap<_, _>)| format!("{node} has {} keys", keys.len());
    let answers: Vec<String> = ran.answers.iter().map(count).collect();
    let restored: Vec<String> = ran.restored.iter().map(ToString::to_string).collect();
    format!(
        "nodes returned different results for linearizable reads after {} restarted from older copies of their \
         data: {}",
        restored.join(", "),
        answers.join(", ")
    )
}
