//! Runs seeds in which older copies replace the data directories of nodes.

use std::collections::BTreeMap;

use tribunal_store::defect::Defect;
use tribunal_world_simulation::old_copies::{self, Outcome};

use super::scenario::ScenarioRun;
use tribunal_harness::verdict::Assessment;

/// Runs a seed in which older copies replace the data directories of nodes, and checks that the nodes that still
/// respond agree.
pub(super) fn run_seed(seed: u64, defect: Option<Defect>) -> ScenarioRun {
    let ended = old_copies::run(seed, defect.into_iter().collect());
    let assessment = match &ended {
        Ok((ran, _)) if let Some(finding) = ran.findings.first() => Assessment::violated(finding.clone()),
        Ok((ran, _)) if ran.agrees() => Assessment::pass_if_observed(
            ran.answers.len(),
            |_| "all responding nodes agree".to_owned(),
            "no node responded",
        ),
        Ok((ran, _)) => Assessment::violated(describe_disagreement(ran)),
        Err(why) => Assessment::error(why.clone()),
    };

    let (ran, events) = ended.unwrap_or_else(|_| (Outcome::default(), Vec::new()));
    let counters = [
        ("folders-replaced", ran.restored.len()),
        ("nodes-stopped", ran.stopped.len()),
        ("nodes-that-answer", ran.answers.len()),
        ("seeds-without-answers", usize::from(ran.answers.is_empty())),
    ];
    let counters = counters.map(|(name, count)| (name.to_owned(), count as u64));
    ScenarioRun {
        assessment,
        events,
        hash: ran.hash,
        written: ran.written,
        lasted: ran.lasted,
        counters: counters.into(),
    }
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
