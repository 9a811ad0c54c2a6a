//! Messages for a member's operator: changes of leader, members and snapshots.

use openraft::ServerState;
use openraft_rt::{AsyncRuntime, Select2, WatchReceiver as _};
use tribunal_env::Env;
use tribunal_history::evidence::Role;
use tribunal_history::{Evidence, Term};

use super::node::Node;
use crate::metrics::Metrics;
use crate::service::{Consensus as _, MemberInfo};
use crate::wal::Position;

/// The last reported state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ReportedState {
    term: u64,
    leader: Option<String>,
    is_candidate: bool,
    members: String,
    snapshot: Option<u64>,
}

impl<E: Env> Node<E> {
    /// Calls `report` with a line for each change of leader, members or snapshot, until consensus ends.
    pub async fn follow(&self, mut report: impl FnMut(String)) {
        let mut metrics = self.inner.server_changes.clone();
        let mut before = ReportedState::default();
        loop {
            let now = self.current_state();
            describe_changes(&before, &now).into_iter().for_each(&mut report);
            before = now;
            // New snapshots and a loss of contact do not wake this watch, so it also polls.
            let changed = async { metrics.changed().await.is_ok() };
            let goes_on = E::Runtime::select2(changed, E::Runtime::sleep(self.inner.settings.election)).await;
            if matches!(goes_on, Select2::First(false)) {
                return;
            }
        }
    }

    /// Counts leaders and records evidence of roles, from openraft's metrics: short-lived roles may be missing.
    pub(super) async fn record_roles(self) {
        let mut metrics = self.inner.server_changes.clone();
        let mut before = None;
        let mut led_term = None;
        loop {
            let (state, term, has_leader) = {
                let metrics = metrics.borrow_and_update();
                (
                    metrics.state,
                    Term(metrics.vote.leader_id.term),
                    metrics.current_leader.is_some(),
                )
            };
            if has_leader && led_term.replace(term) != Some(term) {
                self.inner.metrics.leader_changed();
            }
            let role = match state {
                _ if self.has_resumed_leadership() => Role::Leader,
                ServerState::Leader => Role::Leader,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Shutdown => Role::Shutdown,
            };
            if before != Some((role, term)) {
                self.inner.env.record(Evidence::Role { role, term });
                before = Some((role, term));
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the last entry in this member's log, committed or not.
    pub(crate) fn log_end(&self) -> Option<Position> {
        self.inner.log.position(self.inner.log.next_index().checked_sub(1)?)
    }

    pub(crate) fn own_metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    fn current_state(&self) -> ReportedState {
        let all = self.members();
        let name = |id: u64| {
            let known = all.iter().find(|member| member.id.0 == id);
            known.map_or_else(|| format!("{id:x}"), display_name)
        };
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        ReportedState {
            term: metrics.current_term,
            leader: self.inner.contact.leader(&metrics).map(|leader| name(leader.0)),
            is_candidate: metrics.state == ServerState::Candidate,
            members: format_members(&all),
            snapshot: metrics.snapshot.map(|last| last.index),
        }
    }
}

/// Returns a member's name, or its id if it has not reported its name yet.
fn display_name(member: &MemberInfo) -> String {
    if member.name.is_empty() {
        member.id.to_string()
    } else {
        member.name.clone()
    }
}

fn format_members(members: &[MemberInfo]) -> String {
    let one = |member: &MemberInfo| {
        let learns = if member.is_learner { " (learner)" } else { "" };
        format!("{}{learns}", display_name(member))
    };
    members.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn describe_changes(before: &ReportedState, now: &ReportedState) -> Vec<String> {
    let mut lines = Vec::new();
    match &now.leader {
        Some(leader) if (&now.leader, now.term) != (&before.leader, before.term) => {
            lines.push(format!("{leader} leads in term {}", now.term));
        }
        None if before.leader.is_some() || now.is_candidate && !before.is_candidate => {
            let stands = if now.is_candidate {
                "; this member stands for election"
            } else {
                ""
            };
            lines.push(format!("no leader is known in term {}{stands}", now.term));
        }
        _ => {}
    }
    if now.members != before.members {
        lines.push(format!("members: {}", now.members));
    }
    if let Some(last) = now.snapshot.filter(|_| now.snapshot != before.snapshot) {
        lines.push(format!("a snapshot covers the log up to entry {last}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_logged_once() {
        let followed = ReportedState {
            term: 3,
            leader: Some("n2".to_owned()),
            members: "n1, n2".to_owned(),
            ..ReportedState::default()
        };
        assert_eq!(
            describe_changes(&ReportedState::default(), &followed),
            ["n2 leads in term 3", "members: n1, n2"]
        );
        assert_eq!(describe_changes(&followed, &followed), Vec::<String>::new());
        let stands = ReportedState {
            term: 4,
            leader: None,
            is_candidate: true,
            snapshot: Some(70),
            ..followed.clone()
        };
        assert_eq!(
            describe_changes(&followed, &stands),
            [
                "no leader is known in term 4; this member stands for election",
                "a snapshot covers the log up to entry 70"
            ]
        );
        let again = ReportedState { term: 5, ..followed };
        assert_eq!(describe_changes(&stands, &again), ["n2 leads in term 5"]);
    }
}
