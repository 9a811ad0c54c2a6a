//! Replays a trace of the model on the store.
//!
//! After each step every node is compared with the model's: its term, its vote and its log as they are durable on its
//! disk, whether it leads, and its commit index.

use tribunal_exploration::{Scope, State, Step, TraceStep, follow, possible};
use tribunal_history::{NodeId, Term};
use tribunal_store::defect::Defects;
use tribunal_world_simulation::scripted::{Scripted, Seen};

use super::report::node_id;

/// The first difference between the store and the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ModelMismatch {
    /// The steps up to the difference.
    pub trace: Vec<TraceStep>,
    /// The difference, for people.
    pub what: String,
}

/// Replays a trace on the store, up to the first difference.
pub(super) fn replay(nodes: u8, defects: &Defects, trace: &[TraceStep]) -> Option<ModelMismatch> {
    let mut steps = 0;
    let what = Scripted::found(u16::from(nodes), defects.clone()).and_then(|mut store| {
        let mut before = None;
        for taken in trace {
            steps += 1;
            apply_step(&mut store, nodes, taken.step, before.replace(&taken.state))?;
            for node in 0..nodes {
                describe_node_mismatch(&taken.state, node, &store.look(node_id(node))?).map_or(Ok(()), Err)?;
            }
        }
        Ok(())
    });
    Some(ModelMismatch {
        what: what.err()?,
        trace: trace[..steps].to_vec(),
    })
}

fn apply_step(store: &mut Scripted, nodes: u8, step: Step, before: Option<&State>) -> Result<(), String> {
    match step {
        Step::Stand { node } => {
            let voters = (0..nodes).filter(|other| *other != node);
            let grants = |voter: &u8| before.is_none_or(|state| state.would_vote(*voter, node));
            let granting: Vec<NodeId> = voters.filter(grants).map(node_id).collect();
            store.stand(node_id(node), &granting)
        }
        Step::Learn { node, from } => store.stand(node_id(node), &[node_id(from)]),
        Step::Vote { candidate, voter, .. } => store.vote(node_id(candidate), node_id(voter)),
        Step::Append { leader, follower, .. } => store.append(node_id(leader), node_id(follower)),
        Step::Crash { node, .. } => store.crash(node_id(node)),
        step => Err(format!("{step} is not supported on the store yet")),
    }
}

/// Describes how a node of the store differs from the model's. The store's cluster
/// was founded with an election that no one won, so its terms are one ahead.
fn describe_node_mismatch(state: &State, index: u8, seen: &Seen) -> Option<String> {
    let model = state.node(index);
    let name = format!("n{}", index + 1);
    let leads = |leads: bool| if leads { "leads" } else { "is not the leader" };
    if seen.leads != model.leads() {
        return Some(format!(
            "{name} {}, but in the model it {}",
            leads(seen.leads),
            leads(model.leads())
        ));
    }
    let entries: Vec<u64> = model
        .log
        .entries()
        .iter()
        .map(|entry| u64::from(entry.term()) + 1)
        .collect();
    let durable: Vec<u64> = seen.terms.iter().skip(1).map(|term| term.0).collect();
    if durable != entries {
        return Some(format!(
            "the disk of {name} has entries with the terms {durable:?}, but the model has {entries:?}"
        ));
    }
    let term = u64::from(model.vote.term) + 1;
    let candidate = NodeId(u16::from(model.vote.candidate().unwrap_or(index)) + 1);
    if seen.vote != Some((Term(term), candidate)) {
        let vote = match seen.vote {
            Some((term, candidate)) => format!("a vote for {candidate} in term {term}"),
            None => "no vote".to_owned(),
        };
        return Some(format!(
            "the disk of {name} has {vote}, but the model has a vote for {candidate} in term {term}"
        ));
    }
    let known = u64::from(model.commit)..=u64::from(state.committed.last());
    if !known.contains(&seen.committed) {
        return Some(format!(
            "{name} has committed the entries up to {}, but in the model up to {}",
            seen.committed, model.commit
        ));
    }
    None
}

/// Leaves out every step without which there is still a difference.
pub(super) fn shrink_trace(scope: &Scope, defects: &Defects, found: ModelMismatch) -> ModelMismatch {
    let mut shortest = found;
    let mut index = shortest.trace.len();
    while index > 0 {
        index -= 1;
        let steps = shortest.trace.iter().enumerate().filter(|(other, _)| *other != index);
        let (trace, _) = possible(scope, steps.map(|(_, taken)| taken.step));
        let shorter = follow(scope, trace);
        if shorter.len() < shortest.trace.len()
            && let Some(difference) = replay(scope.nodes, defects, &shorter)
        {
            shortest = difference;
            index = index.min(shortest.trace.len());
        }
    }
    shortest
}
