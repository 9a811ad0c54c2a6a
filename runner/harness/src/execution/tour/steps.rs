//! The steps of the tour.
#![expect(clippy::disallowed_methods, reason = "a tour follows real processes in real time")]

use std::time::Duration;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tokio::time::sleep;
use tribunal_history::fault::Injected;
use tribunal_history::{Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::{FaultContext, Target, fault_name};

use super::{NoEffectReason, POLL_INTERVAL, StepResult, Tour, TourHost, perform_fault};
use crate::config::nemesis::trigger_set::{ISOLATE, KILL};
use crate::config::spec::RunSpec;

/// The numbers of writes that a node misses. Stores commonly keep some hundred entries in memory for a late follower.
const SHORT_LAG: u64 = 20;
const LONG_LAG: u64 = 700;

/// Time for a store to react: to notice that it has no quorum, or to finish work in the background.
const REACTION_TIME: Duration = Duration::from_millis(700);

const REPLACE: Fault = Fault::MemberReplace { select: Select::All };

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TourStep {
    Steady,
    Lag { is_long: bool, is_partition: bool },
    LateQuorum,
    LateLeader,
    DeposedLeader,
    MemberChange,
    Maintenance { command: Fault, is_under_load: bool },
}

impl TourStep {
    pub fn name(&self) -> String {
        match self {
            Self::Steady => "steady writes".to_owned(),
            Self::Lag { is_long, is_partition } => format!(
                "{} catch-up after a {}",
                if *is_long { "long" } else { "short" },
                if *is_partition { "partition" } else { "restart" }
            ),
            Self::LateQuorum => "the quorum needs a late node".to_owned(),
            Self::LateLeader => "a late node leads".to_owned(),
            Self::DeposedLeader => "a deposed leader returns".to_owned(),
            Self::MemberChange => "a member is replaced".to_owned(),
            Self::Maintenance { command, is_under_load } => {
                format!(
                    "{} {}",
                    fault_name(command),
                    if *is_under_load { "under load" } else { "at rest" }
                )
            }
        }
    }

    pub fn is_long_lag(&self) -> bool {
        matches!(self, Self::Lag { is_long: true, .. })
    }
}

/// The parts that the replicas play in a step.
pub struct ReplicaRoles {
    /// The leader, or any replica if none is known.
    leader: NodeId,
    knows_leader: bool,
    /// The follower that falls behind; on a single node, that node.
    late: NodeId,
    /// All replicas but the late one, with the leader last.
    peers: Vec<NodeId>,
}

impl ReplicaRoles {
    /// Gives the part of the late node to `node`.
    pub(crate) fn with_lagging_node(mut self, node: NodeId) -> Self {
        if let Some(peer) = self.peers.iter_mut().find(|peer| **peer == node) {
            std::mem::swap(peer, &mut self.late);
        }
        self
    }

    /// Returns the peers that must leave so that a quorum needs the late node, and those that stay.
    fn split_peers(&self) -> (&[NodeId], &[NodeId]) {
        self.peers.split_at(self.peers.len() / 2)
    }

    /// Returns the staying peers that later change places with those that left.
    fn replaced_peers(&self) -> &[NodeId] {
        &self.peers[self.peers.len().div_ceil(2)..]
    }
}

fn require_effect(condition: bool, otherwise: &str) -> Result<(), NoEffectReason> {
    condition
        .then_some(())
        .ok_or_else(|| NoEffectReason(otherwise.to_owned()))
}

fn lag_fault(is_partition: bool) -> Fault {
    if is_partition { ISOLATE } else { KILL }
}

const NO_WRITES: &str = "the store acknowledged no write while a node was away";
const NO_LEADER: &str = "no leader is known; if the store has one, add `leader` to the system file";

/// Returns true unless the system file lists its faults, and neither they nor their sequences have this kind.
fn is_fault_kind_allowed(spec: &RunSpec, kind: FaultKind) -> bool {
    let tables = &spec.checks.extensions.nemesis;
    let names = tables.faults.as_deref().unwrap_or("all").split(',').map(str::trim);
    let sequences = names.clone().filter_map(|name| tables.sequences.get(name));
    let steps = sequences.flat_map(|file| &file.sequence.steps);
    names
        .chain(steps.map(|step| step.fault.as_str()))
        .any(|name| name == "all" || kind.selectors().contains(&name))
}

impl<H: TourHost, T: Target> Tour<'_, H, T> {
    /// Returns the steps for this system, apart from the first.
    pub fn steps(&self) -> Vec<TourStep> {
        let mut steps = Vec::new();
        if self.replicas.len() > 1 {
            for (is_long, is_partition) in [false, true].into_iter().cartesian_product([false, true]) {
                steps.push(TourStep::Lag { is_long, is_partition });
            }
            steps.extend([TourStep::LateQuorum, TourStep::LateLeader, TourStep::DeposedLeader]);
        }
        steps.extend(self.can_replace_member().then_some(TourStep::MemberChange));
        for (command, is_under_load) in self.maintenance_commands().into_iter().cartesian_product([false, true]) {
            steps.push(TourStep::Maintenance { command, is_under_load });
        }
        steps
    }

    /// The others must remain a quorum, and a node that serves no clients may not be a member at all.
    fn can_replace_member(&self) -> bool {
        self.replicas.len() >= 3
            && self.replicas == self.target.nodes()
            && self.spec.may_operate()
            && self.target.abilities().contains(&REPLACE.kind())
            && is_fault_kind_allowed(self.spec, REPLACE.kind())
    }

    fn maintenance_commands(&self) -> Vec<Fault> {
        let spec = self.spec;
        let abilities = self.target.abilities();

        let may_compact = spec.clients.workload.profile().reads_only_latest;
        let compact = may_compact.then_some(Fault::Compact {
            select: Select::All,
            keep: 0,
        });
        let built_in = compact.into_iter().chain([Fault::Snapshot { select: Select::All }]);

        let names = spec.checks.extensions.search.maintenance.iter();
        let names = names.filter(|name| {
            spec.nemesis
                .registered
                .get(name)
                .is_ok_and(|fault| fault.during().is_none())
        });
        built_in
            .filter(|command| abilities.contains(&command.kind()))
            .chain(names.map(|name| Injected::Named(name).to_fault()))
            .collect()
    }

    pub async fn assign_roles(&mut self) -> ReplicaRoles {
        let leader = self.target.leader().await;
        let mut replicas = self.replicas.clone();
        replicas.shuffle(&mut self.rng);
        replicas.sort_by_key(|node| Some(*node) == leader);
        ReplicaRoles {
            leader: replicas[replicas.len() - 1],
            knows_leader: leader.is_some(),
            late: replicas[0],
            peers: replicas[1..].to_vec(),
        }
    }

    /// Returns the node that a step is about.
    pub fn step_target_node(&self, step: &TourStep, roles: &ReplicaRoles) -> Option<NodeId> {
        match step {
            TourStep::Steady => None,
            TourStep::DeposedLeader => Some(roles.leader),
            TourStep::Maintenance { command, .. } if self.runs_on_leader(command) => Some(roles.leader),
            _ => Some(roles.late),
        }
    }

    fn runs_on_leader(&self, command: &Fault) -> bool {
        let registered = &self.spec.nemesis.registered;
        let definition = registered.get(fault_name(command)).ok();
        definition
            .filter(|_| !command.injected().is_built_in())
            .is_some_and(|fault| matches!(fault.target().select(self.replicas[0]), Select::Leader { .. }))
    }

    /// Returns true if the system promises to survive these faults at once. The nemesis would refuse a single one, but a
    /// step makes sense only with all of its faults.
    fn allows(&self, faults: &[(&Fault, &[NodeId])], roles: &ReplicaRoles) -> bool {
        let may_isolate = is_fault_kind_allowed(self.spec, FaultKind::Isolate)
            && self.target.abilities().contains(&FaultKind::Isolate);
        let context = FaultContext::new(&self.replicas, Some(roles.leader), faults);
        let exclusions = &self.spec.nemesis.exclusions;
        faults.iter().all(|(fault, nodes)| {
            (may_isolate || fault.kind() != FaultKind::Isolate)
                && nodes.iter().all(|node| self.target.may_hit(fault, *node))
                && !exclusions
                    .iter()
                    .any(|exclusion| exclusion.forbids(fault, nodes, context))
        })
    }

    pub async fn perform_step(&mut self, step: &TourStep, roles: &ReplicaRoles) -> StepResult<H> {
        let is_allowed = match step {
            TourStep::Steady | TourStep::Maintenance { .. } => true,
            TourStep::Lag { is_partition, .. } => self.allows(&[(&lag_fault(*is_partition), &[roles.late])], roles),
            TourStep::LateQuorum => self.allows(&[(&KILL, &self.replicas)], roles),
            TourStep::LateLeader => [&[roles.late], roles.replaced_peers()]
                .iter()
                .all(|others| self.allows(&[(&KILL, roles.split_peers().0), (&KILL, others)], roles)),
            TourStep::MemberChange => self.allows(&[(&REPLACE, &[roles.late])], roles),
            TourStep::DeposedLeader => self.allows(&[(&ISOLATE, &[roles.leader])], roles),
        };
        if !is_allowed {
            return Ok(require_effect(false, "skipped, because its faults are ruled out"));
        }

        match step {
            TourStep::Steady => Ok(require_effect(
                self.host.write(2 * SHORT_LAG).await?,
                "no write was acknowledged",
            )),
            TourStep::Lag { is_long, is_partition } => self.make_replica_lag(roles, *is_long, *is_partition).await,
            TourStep::LateQuorum => self.force_lagging_node_into_quorum(roles, false).await,
            TourStep::LateLeader => self.force_lagging_node_into_quorum(roles, true).await,
            TourStep::DeposedLeader => self.depose_leader(roles).await,
            TourStep::MemberChange => {
                self.host.avoid(roles.late);
                self.host
                    .replace_member(&REPLACE, roles.late, self.target.settles_within())
                    .await
            }
            TourStep::Maintenance { command, is_under_load } => {
                self.run_maintenance_step(roles, command, *is_under_load).await
            }
        }
    }

    async fn make_replica_lag(&mut self, roles: &ReplicaRoles, is_long: bool, is_partition: bool) -> StepResult<H> {
        self.host.avoid(roles.late);
        let left = match is_partition {
            true => self.host.start_fault(&ISOLATE, &[roles.late]).await,
            false => Ok(self.host.kill(&[roles.late]).await?),
        };
        let has_written = self
            .host
            .write_without_some(if is_long { LONG_LAG } else { SHORT_LAG })
            .await?;

        if is_long && has_written {
            let away = (&lag_fault(is_partition), &[roles.late][..]);

            // Maintenance may drop the entries that the node needs. Its own steps report whether it works.
            for command in self.maintenance_commands() {
                if self.rng.random_bool(0.5) {
                    let _ = self.run_command(roles, &command, &roles.peers, &[away]).await?;
                }
            }
            // A restart drops those that are only cached, so that far fewer writes force a snapshot.
            if self.allows(&[away, (&KILL, &roles.peers)], roles) {
                self.host.kill(&roles.peers).await?;
                self.host.restart(&roles.peers).await?;
            }
            self.host.write_without_some(SHORT_LAG).await?;
        }

        match is_partition {
            true => self.host.stop_fault(&ISOLATE, &[roles.late]).await?,
            false => self.host.restart(&[roles.late]).await?,
        }
        Ok(left.and(require_effect(has_written, NO_WRITES)))
    }

    /// Lets a node fall behind, and takes away so many others that nothing commits without it. If the rest of that quorum
    /// then leaves, it is the only node with the newest writes, and so has to lead.
    async fn force_lagging_node_into_quorum(&mut self, roles: &ReplicaRoles, makes_it_lead: bool) -> StepResult<H> {
        let (leaving, staying) = roles.split_peers();
        self.host.kill(&[roles.late]).await?;
        let mut effect = require_effect(self.host.write_without_some(SHORT_LAG).await?, NO_WRITES);
        if effect.is_err() {
            self.host.restart(&[roles.late]).await?;
            return Ok(effect);
        }

        self.host.kill(leaving).await?;
        if makes_it_lead {
            sleep(2 * REACTION_TIME).await;
        } else {
            // The node then catches up in a term that the absent ones have never seen.
            self.host.kill(staying).await?;
            self.host.restart(staying).await?;
        }
        self.host.restart(&[roles.late]).await?;
        effect = require_effect(
            self.host.write_without_some(SHORT_LAG).await?,
            "the quorum with the late node did not serve",
        );
        if !makes_it_lead || effect.is_err() {
            self.host.restart(leaving).await?;
            return Ok(effect);
        }

        let replaced = roles.replaced_peers();
        self.host.kill(replaced).await?;
        self.host.restart(leaving).await?;
        let leads = self.host.write_without_some(SHORT_LAG).await? && self.target.leader().await == Some(roles.late);
        self.host.restart(replaced).await?;
        Ok(require_effect(roles.knows_leader, NO_LEADER)
            .and(require_effect(leads, "the late node did not become the leader")))
    }

    /// Isolates the leader while its clients write, which leaves it with entries that its successor overwrites.
    async fn depose_leader(&mut self, roles: &ReplicaRoles) -> StepResult<H> {
        self.host.start_writing(5 * SHORT_LAG);
        sleep(2 * POLL_INTERVAL).await;
        let isolated = self.host.start_fault(&ISOLATE, &[roles.leader]).await;
        sleep(REACTION_TIME).await;

        self.host.avoid(roles.leader);
        let has_written = self.host.write_without_some(SHORT_LAG).await?;
        let is_deposed = has_written && self.target.leader().await != Some(roles.leader);
        self.host.stop_fault(&ISOLATE, &[roles.leader]).await?;
        Ok(isolated
            .and(require_effect(roles.knows_leader, NO_LEADER))
            .and(require_effect(is_deposed, "no other node took over")))
    }

    async fn run_maintenance_step(
        &mut self,
        roles: &ReplicaRoles,
        command: &Fault,
        is_under_load: bool,
    ) -> StepResult<H> {
        self.host.write(SHORT_LAG).await?;
        if is_under_load {
            self.host.start_writing(10 * SHORT_LAG);
            sleep(3 * POLL_INTERVAL).await;
        } else {
            self.host.rest().await;
            sleep(REACTION_TIME / 2).await;
        }

        let effect = self.run_command(roles, command, &[roles.late], &[]).await?;
        sleep(REACTION_TIME).await;
        Ok(effect)
    }

    /// Runs a maintenance command on the leader if it asks for that, and otherwise on `nodes`.
    async fn run_command(
        &mut self,
        roles: &ReplicaRoles,
        command: &Fault,
        nodes: &[NodeId],
        active: &[(&Fault, &[NodeId])],
    ) -> StepResult<H> {
        let candidates = match self.runs_on_leader(command) {
            true => vec![roles.leader],
            false => nodes.to_vec(),
        };
        let mut nodes = Vec::new();
        for node in candidates {
            if self.allows(&[active, &[(command, &nodes), (command, &[node])]].concat(), roles) {
                nodes.push(node);
            }
        }
        if nodes.is_empty() {
            return Ok(require_effect(
                false,
                "skipped, because the system file rules it out on this node",
            ));
        }

        perform_fault(self.host, command, &nodes, self.spec.checks.liveness_bound / 3).await
    }
}
