//! The state of every member at the time of a violation.

use tribunal_history::evidence::{Chain, Configuration};
use tribunal_history::picture::{Basis, Holding, MemberPicture, Picture, Standing};
use tribunal_history::{LogIndex, MemberId};

use super::{Location, LogReader, View};

/// Draws the members of a configuration, and every other node that has reported an event.
pub(crate) fn capture_cluster_state(
    view: &View,
    logs: &mut dyn LogReader,
    configuration: Option<&Configuration>,
    entry: Option<(LogIndex, Option<Chain>)>,
) -> Picture {
    let entry = entry.map(|(index, chain)| (index, chain.or_else(|| view.committed().chain(index))));
    let mut members = Vec::new();
    for (node, member) in view.nodes() {
        let mut drawn = MemberPicture {
            node: Some(node),
            member: member.member,
            standing: member_status(configuration, member.member),
            is_up: logs.is_up(node),
            term: member.vote.map(|vote| vote.term),
            leads: member.leads,
            durable_last: member.log.last(),
            durable_chain: None,
            holds: Holding::Unknown,
            at_entry: None,
            snapshot: member.snapshot.map(|snapshot| snapshot.index),
            committed: member.commit.map(|(index, _)| index),
            applied: member.applied,
            basis: Basis::Evidence,
            note: member.suspect.clone().unwrap_or_default(),
        };
        if let Some((index, _)) = entry {
            drawn.at_entry = member.log.term(index);
            drawn.holds = match drawn.at_entry {
                Some(term) if Some(term) == view.committed().term(index) => Holding::Log,
                _ if member.snapshot.is_some_and(|snapshot| snapshot.index >= index) => Holding::Snapshot,
                _ if member.log.last().is_none_or(|last| last < index) => Holding::No,
                _ => Holding::Unknown,
            };
        }
        if let Some(log) = logs.log(node) {
            drawn.basis = Basis::DurableImage;
            drawn.durable_last = log.last().map(|last| last.index);
            drawn.durable_chain = log.last().map(|last| abbreviate_chain_hash(last.chain));
            drawn.snapshot = log.snapshot().map(|snapshot| snapshot.index);
            if let Some(what) = log.ends_early() {
                drawn.note = what.to_owned();
            }
            if let Some((index, chain)) = entry {
                drawn.at_entry = log.position(index).map(|position| position.term);
                drawn.holds = match chain.map(|chain| log.holds(index, chain)) {
                    Some(Some(Location::Log(_))) => Holding::Log,
                    Some(Some(Location::Snapshot(_))) => Holding::Snapshot,
                    Some(None) if drawn.at_entry.is_some() => Holding::Other,
                    Some(None) => Holding::No,
                    None => Holding::Unknown,
                };
            }
        }
        members.push(drawn);
    }
    let silent = configuration.into_iter().flat_map(|configuration| {
        let sets = configuration.voters.iter().flatten();
        sets.chain(&configuration.learners).copied()
    });
    for id in silent {
        if members.iter().all(|drawn| drawn.member != id) {
            members.push(MemberPicture {
                node: None,
                member: id,
                standing: member_status(configuration, id),
                note: "never reported any state".to_owned(),
                ..MemberPicture::default()
            });
        }
    }
    Picture {
        entry: entry.map(|(index, _)| index),
        term: entry.and_then(|(index, _)| view.committed().term(index)),
        chain: entry.and_then(|(_, chain)| chain).map(abbreviate_chain_hash),
        members,
    }
}

pub(super) fn member_status(configuration: Option<&Configuration>, member: MemberId) -> Standing {
    let Some(configuration) = configuration else {
        return Standing::Unknown;
    };
    let votes = |set: &Vec<_>| set.contains(&member);
    match configuration.voters.as_slice() {
        [_, new] if votes(new) => Standing::Voter,
        [old, _] if votes(old) => Standing::LeavingVoter,
        sets if sets.iter().any(votes) => Standing::Voter,
        _ if configuration.learners.contains(&member) => Standing::Learner,
        _ => Standing::Stranger,
    }
}

/// Returns the first digits of a chain, which are enough to tell two apart.
pub(crate) fn abbreviate_chain_hash(chain: Chain) -> String {
    let text = format!("{:032x}", chain.0);
    text[..8].to_owned()
}
