//! Samples the status of the nodes of a system file, and finds the leader in it.
//!
//! A file with only `leader` has a status with that one field.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tribunal_history::status::{NodeRole, Status};
use tribunal_history::{Incarnation, NodeId, Term};

use super::monitor::{Monitor, POLL_INTERVAL};
use super::probes::ProbeError;
use super::status::StatusError;
use crate::lifecycle::node::NodeProcess;
use crate::support::lock;
use crate::support::status_fields::LeaderAnswer;
use crate::system::file::{ClientKind, Nodes, SystemFile};
use crate::system::template::Template;

/// The interval between samples that start a process, or that say too little to be worth more.
const SLOW_INTERVAL: Duration = Duration::from_millis(500);

/// The reason why a node has no status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SampleError {
    #[error(transparent)]
    Probe(#[from] ProbeError),
    #[error(transparent)]
    Etcd(#[from] StatusError),
}

impl Monitor {
    /// Samples the nodes until the future is dropped, if they are those of a system file and have a status.
    pub(crate) async fn sample_repeatedly(&self) {
        let layout = &self.supervisor.layout;
        let Some(file) = layout.system_file() else { return };
        let interval = match &file.status {
            Some(status) if status.is_client() && file.leader.iter().all(Template::is_client) => POLL_INTERVAL,
            _ if self.names_leader(file) || self.has_etcd_status(file) => SLOW_INTERVAL,
            _ => return,
        };

        while !self.has_started.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        loop {
            self.sample_nodes(file).await;
            tokio::time::sleep(interval).await;
        }
    }

    /// Returns the leader that the nodes name now, if the file has a way to ask them.
    pub(super) async fn sample_leader(&self, file: &SystemFile) -> Option<NodeId> {
        match self.names_leader(file) {
            true => self.sample_nodes(file).await,
            false => None,
        }
    }

    /// Returns the leader as one node sees it.
    pub(crate) async fn leader_reported_by(&self, file: &SystemFile, node: NodeId) -> Option<NodeId> {
        leader_in(&self.fetch_status(file, node).await.ok()?, node)
    }

    /// Asks a node for its status, in whichever way the file allows.
    pub(crate) async fn fetch_status(&self, file: &SystemFile, node: NodeId) -> Result<Status, SampleError> {
        let is_etcd = matches!(file.client.kind, ClientKind::Etcd(_));
        let own = file.status.as_ref();
        let mut status = match own.or(file.leader.as_ref()) {
            probe if is_etcd && probe.is_none_or(Template::is_client) => {
                return Ok(self.status(node).await?.to_status());
            }
            _ if own.is_some() => self.probes.ask_for_status(file, node).await?,
            _ => Status::default(),
        };

        // The role stays unknown, since this answer and the term are from different instants.
        if status.role.is_none() && file.leader.as_ref().is_some_and(|probe| !is_etcd || !probe.is_client()) {
            status.leader = match self.probes.ask_for_leader(file, node).await {
                Ok(LeaderAnswer::Itself) => Some(node),
                Ok(LeaderAnswer::Names(leader)) => Some(leader),
                Err(error) if own.is_none() => return Err(error.into()),
                Ok(LeaderAnswer::Unknown(_)) | Err(_) => None,
            };
        }
        Ok(status)
    }

    /// Records a response, unless its process has ended, or a later request has overtaken it.
    pub(super) fn record_status(&self, node: NodeId, incarnation: Incarnation, asked: Instant, status: &Status) {
        let mut sampled_at = lock(&self.sampled_at);
        if sampled_at.get(&node).is_none_or(|last| *last <= asked) {
            sampled_at.insert(node, asked);
            self.supervisor.record_status(node, incarnation, status);
        }
    }

    /// Records the status of each running node and a change of the leader, and returns the leader.
    async fn sample_nodes(&self, file: &SystemFile) -> Option<NodeId> {
        let layout = &self.supervisor.layout;
        let running = match layout.config.system.is_running() {
            true => layout.nodes.clone(),
            false => self
                .supervisor
                .lock()
                .filter_up_nodes(&layout.nodes, NodeProcess::is_running),
        };
        let responses = layout.serving_nodes(running).into_iter().map(|node| async move {
            let incarnation = self.supervisor.lock().node(node).incarnation;
            let asked = Instant::now();
            let status = self.fetch_status(file, node).await;
            let status = status.inspect(|status| self.record_status(node, incarnation, asked, status));
            // The probe has logged the error.
            (node, status.unwrap_or_default())
        });
        let statuses = BTreeMap::from_iter(join_all(responses).await);
        self.names_leader(file)
            .then(|| self.record_leader_among(file, &statuses))?
    }

    fn record_leader_among(&self, file: &SystemFile, statuses: &BTreeMap<NodeId, Status>) -> Option<NodeId> {
        // The term in etcd's API may belong to the previous leader.
        let trusts_terms = !matches!(file.client.kind, ClientKind::Etcd(_));
        let with_terms = statuses
            .iter()
            .filter_map(|(node, status)| Some((status.term.filter(|_| trusts_terms)?, *node, status.role?)));
        let has_terms = with_terms.clone().next().is_some();
        let claims = with_terms.filter(|(_, node, role)| *role == NodeRole::Leader && !is_outvoted(*node, statuses));
        let claim = claims
            .map(|(term, node, _)| (Term(term), statuses[&node].progress(), node))
            .max();
        let claim = claim.map(|(term, _, node)| (term, node));

        let has_stepped_down = |node| {
            statuses
                .get(&node)
                .is_none_or(|status| status.term.is_some() && !status.leads(node))
        };

        let mut table = self.supervisor.lock();
        let mut leaders = lock(&self.named_leaders);
        let (leader, term) = if has_terms {
            (
                claim.map(|(_, node)| node),
                claim.and_then(|(term, node)| leaders.observe_term(term, node, has_stepped_down)),
            )
        } else {
            let leader = leaders.leader_from_votes(&count_votes(statuses, table.restarted));
            (
                leader,
                leaders.observe(leader.map(|node| (node, table.node(node).incarnation))),
            )
        };

        self.probes.clients.leader.set(leader);
        if let Some((node, term)) = leader.zip(term) {
            self.supervisor.record_leader(&table, node, term);
        }
        leader
    }

    fn names_leader(&self, file: &SystemFile) -> bool {
        file.leader.is_some() || file.status.is_some()
    }

    fn has_etcd_status(&self, file: &SystemFile) -> bool {
        let is_etcd = matches!(&file.client.kind, ClientKind::Etcd(functions) if !functions.is_empty());
        is_etcd && matches!(file.nodes, Nodes::Started(_))
    }
}

fn leader_in(status: &Status, node: NodeId) -> Option<NodeId> {
    status.leads(node).then_some(node).or(status.leader)
}

/// Returns true if the other nodes of its term follow another leader. A deposed leader may name itself as the last that
/// it knows.
fn is_outvoted(claimant: NodeId, statuses: &BTreeMap<NodeId, Status>) -> bool {
    let term = statuses[&claimant].term;
    let followers = statuses
        .iter()
        .filter(|(node, status)| status.term == term && !status.leads(**node));
    let named = Vec::from_iter(followers.filter_map(|(_, status)| status.leader));
    let is_claimed = |other: &NodeId| statuses.get(other).is_some_and(|status| status.leads(*other));
    !named.contains(&claimant) && named.iter().any(is_claimed)
}

/// Returns how many nodes name each leader. After a quick restart, the others still name one that no longer claims to lead.
fn count_votes(statuses: &BTreeMap<NodeId, Status>, restarted: Option<NodeId>) -> BTreeMap<NodeId, usize> {
    let mut votes = BTreeMap::new();
    for leader in statuses.iter().filter_map(|(node, status)| leader_in(status, *node)) {
        *votes.entry(leader).or_default() += 1;
    }
    if let Some(node) = restarted.filter(|node| statuses.get(node).is_some_and(|status| !status.leads(*node))) {
        votes.remove(&node);
    }
    votes
}
