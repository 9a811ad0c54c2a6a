//! Checks that the nodes form one cluster, by what each says about the leader.

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_history::status::Status;
use tribunal_history::text::listed;
use tribunal_world_process::cluster::LeaderAnswer;

/// The reason why the answers do not show one cluster with a leader.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeaderProblem {
    #[error(
        "`leader` names no node ({0}); it must give the leader's name or address, or a declared client's `node_id`"
    )]
    NoLeader(String),
    #[error("the nodes name different leaders ({0}), so they have not formed one cluster; check their lists of peers")]
    Disagreement(String),
    #[error(
        "{0} may never have joined the cluster: `leader` names no node there ({1}); check the logs, and set `node.wait_for_leader` if a join came too early"
    )]
    NotJoined(String, String),
    #[error("`status` fails on {0}: {1}")]
    NoStatus(NodeId, String),
}

/// Returns the leader. In a sharded store, several nodes may say that they lead, unless it `has_one_leader`.
pub(super) fn agreed_leader(answers: &[(NodeId, LeaderAnswer)], has_one_leader: bool) -> Result<NodeId, LeaderProblem> {
    let mut named = Vec::new();
    let mut silent = Vec::new();
    let mut reason = String::new();
    for (node, answer) in answers {
        match answer {
            LeaderAnswer::Names(leader) => named.push((*node, *leader)),
            LeaderAnswer::Unknown(why) => {
                silent.push(*node);
                reason = format!("on {node}, {why}");
            }
            _ => named.push((*node, *node)),
        }
    }
    let Some(&(_, leader)) = named.first() else {
        return Err(LeaderProblem::NoLeader(reason));
    };

    // If the leader only says that it leads, its followers have nothing to say.
    let uses_names = answers
        .iter()
        .any(|(_, answer)| matches!(answer, LeaderAnswer::Names(_)));
    if (uses_names || has_one_leader) && named.iter().any(|(_, other)| *other != leader) {
        let mut each = named.iter().map(|(node, leader)| format!("{node} names {leader}"));
        return Err(LeaderProblem::Disagreement(each.join(", ")));
    }
    if uses_names && !silent.is_empty() {
        return Err(LeaderProblem::NotJoined(listed(silent), reason));
    }
    Ok(leader)
}

/// Says which fields the nodes report, and returns whether they have named a leader.
pub(super) fn describe_statuses(
    responses: &[(NodeId, Result<Status, String>)],
) -> Result<(String, bool), LeaderProblem> {
    let statuses = responses.iter().map(|(node, response)| match response {
        Ok(status) => Ok((*node, status)),
        Err(error) => Err(LeaderProblem::NoStatus(*node, error.clone())),
    });
    let statuses: Vec<_> = statuses.try_collect()?;
    let has = |field: fn(&Status) -> bool| statuses.iter().any(|(_, status)| field(status));
    let without_digest = statuses.iter().find(|(_, status)| status.digest.is_none());

    let answers = statuses.iter().map(|(node, status)| match status.leader {
        Some(leader) if leader != *node => (*node, LeaderAnswer::Names(leader)),
        _ if status.leads(*node) => (*node, LeaderAnswer::Itself),
        _ => (*node, LeaderAnswer::Unknown("its `status` names none".to_owned())),
    });
    // A status whose only field is a leader is empty until there is one.
    let expects_leader = has(|status| status.role.is_some()) || !has(|status| status.progress().is_some());
    let leader = expects_leader
        .then(|| agreed_leader(&answers.collect_vec(), true))
        .transpose()?;

    let fields = [
        ("a leader", leader.is_some()),
        ("`term`", has(|status| status.term.is_some())),
        ("`last`", has(|status| status.last.is_some())),
        ("`commit`", has(|status| status.commit.is_some())),
        ("`applied`", has(|status| status.applied.is_some())),
        ("`digest`", has(|status| status.digest.is_some())),
    ];

    // A store that has applied nothing yet has no digest to show.
    let is_empty = statuses
        .iter()
        .all(|(_, status)| status.applied == Some(0) && status.digest.is_none());
    let fields = &fields[..fields.len() - usize::from(is_empty)];
    let named = |wanted: bool| listed(fields.iter().filter(|(_, has)| *has == wanted).map(|(name, _)| name));
    let description = match fields.iter().all(|(_, has)| *has) {
        true => format!("`status` has {}", named(true)),
        false => format!("`status` has {}, and lacks {}", named(true), named(false)),
    };
    let exception = without_digest
        .filter(|_| has(|status| status.digest.is_some()))
        .map(|(node, _)| format!(", but {node} has no `digest` yet"))
        .or(is_empty.then(|| "; a `digest` can show only after the first write".to_owned()));
    Ok((description + &exception.unwrap_or_default(), leader.is_some()))
}

#[cfg(test)]
mod tests {
    use super::LeaderAnswer::Itself;
    use super::*;

    #[test]
    fn digest_is_not_missing_before_the_first_write() {
        let describe = |applied| {
            let mut status = Status::default();
            status.applied = Some(applied);
            describe_statuses(&[(NodeId(1), Ok(status))]).unwrap().0
        };
        assert!(describe(0).ends_with("only after the first write") && describe(5).ends_with("and `digest`"));
    }

    #[test]
    fn all_nodes_must_name_the_same_leader() {
        let names = |number| LeaderAnswer::Names(NodeId(number));
        let silent = || LeaderAnswer::Unknown(String::new());
        for (answers, has_one_leader, expected) in [
            ([names(2), names(2)], true, "Ok(n2)"),
            ([silent(), Itself], true, "Ok(n2)"),
            ([Itself, Itself], false, "Ok(n1)"),
            ([Itself, Itself], true, "different leaders"),
            ([names(1), names(2)], false, "n1 names n1, n2 names n2"),
            ([names(1), silent()], false, "n2 may never have joined"),
            ([silent(), silent()], false, "`leader` names no node (on n2"),
        ] {
            let result = agreed_leader(&(1..).map(NodeId).zip(answers).collect_vec(), has_one_leader);
            let text = result.map_or_else(|problem| problem.to_string(), |leader| format!("Ok({leader})"));
            assert!(text.contains(expected), "{text}");
        }
    }
}
