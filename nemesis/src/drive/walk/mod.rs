//! Makes the moves of a [walk between majorities](crate::walk), at the pace of the store.

mod faults;
mod interrupt;
mod operator;
mod resume;
mod single_links;
mod stepping;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::fault::Injected;
use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId};

use super::{Driver, StepEnd};
use crate::footprint::Footprint;
use crate::handle::FaultHandle;
use crate::target::{FaultError, Target};
use crate::wait::Watch;
use crate::walk::plan::{Connect, Move, Repertoire, Round, SHORT_RUSH, Until, WalkPlan};
use crate::walk::situation::Activity;
use crate::walk::{Load, NODES_MIN, Order, WalkLink, is_walk};

/// The interval for what sends no event. It is short, because a move must come before the next message or sync.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The shortest failover time. A store without a leader has none, and moves must still leave time for requests.
const FAILOVER_MIN: Duration = Duration::from_millis(100);

/// The failover time until one is measured.
const FAILOVER_ASSUMED: Duration = Duration::from_secs(1);

/// The wait for the first failover, if nothing suggests that the store needs longer.
const FIRST_FAILOVER_WITHIN: Duration = Duration::from_secs(5);

/// The number of failover times for which a move waits for a write. That leaves room for a split vote.
const PATIENCE: f64 = 4.0;

/// Rushes grow with the failover time only up to this one, since their purpose is a number of writes.
const RUSH_UNIT_MAX: Duration = Duration::from_millis(400);

/// The number of moves that a walk makes even if a slow failover has used up its time.
const MOVES_MIN: u32 = 2;

/// The number of moves that are remembered. A walk makes a few each second.
const REMEMBERED_MOVES_MAX: usize = 20_000;

/// The number of rounds after which the followers must catch up, unless every round ends with all nodes connected anyway.
const ROUNDS_PER_CATCH_UP: u32 = 2;

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    /// Performs the step that stands for a walk, and the maintenance that is scheduled within it. Returns the next step.
    pub(super) async fn walk(&mut self, number: u32, link: &WalkLink<'_>) -> u32 {
        // Only the walk may disable nodes now, or it could not require anything of a majority.
        self.notify_triggers(|triggers| triggers.close());
        self.finish_active_steps().await;
        let healed = self.heal().await;

        let mut members = self.nemesis.target.nodes();
        let replicas = Vec::from_iter(
            members
                .iter()
                .copied()
                .filter(|node| !link.rules.supporting.contains(node)),
        );
        let has_replicas = replicas.len() >= NODES_MIN.into();
        if has_replicas {
            members = replicas;
        }

        self.record_step(number, NemesisAction::Start, "");
        let planned_end = self.planned_interval(number).1.min(self.end);

        // On a slow store or a busy machine, the walk takes longer rather than leave out some kinds of moves.
        let length = link
            .rules
            .moves
            .is_empty()
            .then_some(planned_end.saturating_sub(self.now()));
        let extension = self.timing.as_ref().and_then(|timing| timing.extension(length?));
        let mut walker = Walker {
            planned_end,
            deadline: planned_end + extension.unwrap_or_default(),
            failover_bound: link
                .rules
                .failover_bound
                .filter(|_| has_replicas && !link.result().has_gone_on),
            driver: self,
            link,
            number,
            next_step: number + 1,
            members,
            cut: None,
            has_survived_cut: false,
            pause: None,
            impairment: None,
            replies: Vec::new(),
            claimed: None,
            change: None,
            wiped: None,
            outdated: Vec::new(),
            brakes: stepping::Brakes::default(),
            interrupted_operations: BTreeSet::new(),
            leader: None,
            leader_query_time: Duration::ZERO,
            failovers: Vec::new(),
            moves: 0,
            proof: Err(None),
            has_cut_network: false,
            error: healed.err(),
        };
        walker.run().await;

        let obstacle = walker.describe_obstacle();
        let Walker {
            next_step,
            planned_end,
            proof,
            has_cut_network,
            error,
            ..
        } = walker;
        let (end, action, detail) = match (error, proof) {
            (Some(FaultError(reason)), _) => (StepEnd::Error, Some(NemesisAction::Error), reason),
            (None, Err(reason)) => (
                StepEnd::NoEffect,
                Some(NemesisAction::NoEffect),
                reason.unwrap_or(obstacle),
            ),
            (None, Ok(proof)) if has_cut_network => (StepEnd::Effective, None, proof),
            (None, Ok(proof)) => (StepEnd::Effective, Some(NemesisAction::Effective), proof),
        };
        if let Some(action) = action {
            self.record_step(number, action, &detail);
        }
        self.record_step(number, NemesisAction::Stop, "");
        self.set_outcome(number, Vec::new(), end, detail);
        self.delay_schedule(self.now().saturating_sub(planned_end));
        next_step
    }
}

struct Walker<'w, 'a, 't, E, T> {
    driver: &'w mut Driver<'a, 't, E, T>,
    link: &'w WalkLink<'w>,
    /// The step of the walk, and the first one after it that has not started.
    number: u32,
    next_step: u32,
    planned_end: Duration,
    /// Later than the planned end until every opening has had its turn.
    deadline: Duration,
    failover_bound: Option<Duration>,
    members: Vec<NodeId>,
    cut: Option<FaultHandle>,
    /// True if the other nodes have acknowledged a write during `cut`.
    has_survived_cut: bool,
    pause: Option<FaultHandle>,
    impairment: Option<FaultHandle>,
    /// The holds on the links to the nodes that a staggered move has cut off.
    replies: Vec<FaultHandle>,
    claimed: Option<FaultHandle>,
    /// A member change that is not known to be complete. Until it is, no set of nodes is certain to be a majority.
    change: Option<FaultHandle>,
    /// The only node that may lose its data, since the walk cannot always see whether it has recovered it.
    wiped: Option<NodeId>,
    /// The nodes that have not had their turn to be upgraded.
    outdated: Vec<NodeId>,
    brakes: stepping::Brakes,
    /// The kinds of file operation under load at which an interruption has begun.
    interrupted_operations: BTreeSet<String>,
    /// The connected node that was last seen to lead.
    leader: Option<NodeId>,
    /// The time that it usually takes to ask for the leader.
    leader_query_time: Duration,
    /// The measured failover times, sorted.
    failovers: Vec<Duration>,
    moves: u32,
    /// The proof that a move has cut nodes off, or the reason why there is none if a move has tried to.
    proof: Result<String, Option<String>>,
    /// True once a move has cut the network. From then on, a pause is no proof: it also works if the nodes bypass every cut.
    has_cut_network: bool,
    /// A fault that could not be undone. It ends the walk.
    error: Option<FaultError>,
}

impl<'w, E: Env, T: Target> Walker<'w, '_, '_, E, T> {
    async fn run(&mut self) {
        let earlier = self.driver.steps[..self.number as usize].iter();
        let label = earlier.filter(|step| is_walk(&step.fault)).count() as u64;

        self.measure_failover().await;
        self.resume_after_outage().await;
        let founders = self.members.clone();
        let mut plan = WalkPlan::new(
            self.driver.seed,
            label,
            self.members.clone(),
            self.protected_nodes(),
            self.repertoire(),
        );
        let mut rounds = 0;
        self.outdated = self.driver.outdated_nodes(self.link);
        // Each mix of versions gets a round, even if that takes longer than the time limit.
        while !self.is_over() || !self.outdated.is_empty() && !self.is_stopped() {
            let mut written = self.link.rules.moves.iter().filter_map(|one| one.interruption);
            let has_written_upgrade = written.any(|one| one.situation.activity == Activity::Upgrade);
            let saves_upgrades = (plan.agenda.needs_upgrade() || has_written_upgrade) && !self.is_over();
            let is_upgrading = !saves_upgrades && self.upgrade_next(&mut plan).await;
            let written = Some(self.link.rules.moves.clone()).filter(|moves| !moves.is_empty());
            let round = written.map_or_else(|| plan.next_round(), |moves| Round { moves, opening: None });
            for (count, next) in (1..).zip(round.moves) {
                // A majority that does not serve is audited before another move can help it.
                let has_ended = if is_upgrading {
                    self.is_stopped()
                } else {
                    self.is_over()
                };
                if has_ended || !self.make_move(&mut plan, &next).await {
                    break;
                }
                if let Some((name, _)) = round.opening.filter(|(_, moves)| *moves == count) {
                    self.link.result().openings.insert(name);
                }
            }
            if plan.has_done_its_duty() {
                self.deadline = self.planned_end;
            }
            rounds += 1;
            self.audit(&mut plan, rounds % ROUNDS_PER_CATCH_UP == 0).await;
            self.resume_after_outage().await;
        }

        self.connect_all().await;
        self.restore_members(&mut plan, &founders).await;
        self.driver.finish_active_steps().await;
        self.order(Order::End);
    }

    fn repertoire(&self) -> Repertoire {
        let rules = &self.link.rules;
        let is_possible = |kind| {
            let mut members = self.members.iter();
            members.any(|node| self.allowed_fault(kind, &[*node], &[]).is_some())
        };
        Repertoire {
            changes_members: rules.may_operate && is_possible(FaultKind::MemberReplace),
            can_resize: !self.driver.nemesis.target.spares().is_empty() || self.members.len() > NODES_MIN.into(),
            hands_over: rules.may_operate && is_possible(FaultKind::TransferLeader),
            wipes: rules.may_wipe && is_possible(FaultKind::WipedFolder),
            claimed: rules
                .claimed
                .iter()
                .copied()
                .filter(|kind| is_possible(*kind))
                .collect(),
            situations: rules.situations.clone(),
            first_situations: rules.first_situations.clone(),
        }
    }

    /// Kills the leader, or each node in turn until one is missed, and measures the time until the others serve.
    async fn measure_failover(&mut self) {
        let adaptive = self.driver.timing.as_ref().and_then(|timing| timing.failover_within());
        let within = adaptive.unwrap_or(FIRST_FAILOVER_WITHIN);
        self.await_service(within).await;

        let asked = self.now();
        self.find_leader().await;
        self.leader_query_time = self.now() - asked;

        for node in self.leader.map_or_else(|| self.members.clone(), |leader| vec![leader]) {
            if self.is_stopped() || !self.disable(node).await {
                continue;
            }
            let began = self.now();
            let has_served = self.await_service(within).await;
            let took = self.now() - began;
            self.failovers = Vec::from_iter(has_served.then_some(took));

            self.connect_all().await;
            self.wait(within, |link| !link.store.is_starting()).await;
            self.await_service(within).await;
            if took > FAILOVER_MIN {
                break;
            }
        }
        self.find_leader().await;
    }

    /// Returns false if the move has waited for a write or an activity in vain.
    async fn make_move(&mut self, plan: &mut WalkPlan, next: &Move) -> bool {
        self.moves += 1;
        self.remember(next);
        self.start_due_maintenance().await;
        if let Some(aimed) = next.interruption {
            // Written moves go on after a miss, or their round would never get past it.
            return self.interrupt(plan, next, aimed).await || !self.link.rules.moves.is_empty();
        }

        let known_leader = self.leader;
        let likely_leader = known_leader.unwrap_or(plan.shared_node());
        let cut_off = plan.advance(next.connect, known_leader);
        let shared = plan.shared_node();
        let deposes = cut_off.contains(&likely_leader);

        let began = self.now();
        let burst = (deposes && next.burst > 0).then_some(Order::Burst(likely_leader, next.burst));
        let restarts = next.restarts && !self.link.store.is_starting();
        self.move_to(next, cut_off, burst, restarts.then_some(shared)).await;
        self.replace_claimed_fault(next.claimed.filter(|_| deposes), likely_leader, shared)
            .await;
        if let Some(kind) = next.impairment {
            self.impair_links(kind, shared, next.until).await;
        }

        // The proof of a pause takes time, which the store needs now anyway.
        self.leader.take_if(|leader| restarts && *leader == shared);
        self.check_effects().await;

        if let Some(operation) = next.operation {
            self.operate(plan, operation).await;
            self.set_load(next.load);
        }
        if next.flicker > 0.0 {
            self.flicker(plan, likely_leader, next.flicker).await;
            self.set_load(next.load);
        }

        match next.until {
            Until::Time => {}
            Until::Election => self.await_election().await,
            Until::Write => {
                if !self.await_write(self.scaled(PATIENCE)).await && !self.await_slow_start().await {
                    return false;
                }
                let is_plain = !restarts && next.impairment.is_none() && !next.is_staggered && next.claimed.is_none();
                if deposes && known_leader.is_some() && is_plain && self.change.is_none() {
                    self.failovers.push(self.now() - began);
                    self.failovers.sort_unstable();
                }
            }
        }
        self.release_replies().await;

        let linger = self.scaled(next.linger).min(self.deadline.saturating_sub(self.now()));
        self.wait(linger.max(POLL_INTERVAL), |_| false).await;
        self.check_effects().await;
        if next.connect != Connect::None && (next.until != Until::Election || next.linger > 0.0) {
            self.find_leader().await;
        }

        if next.until == Until::Write {
            self.await_moment_to_leave(next, self.leader.unwrap_or(shared)).await;
        }
        true
    }

    fn remember(&self, next: &Move) {
        let moves = &mut self.link.result().moves;
        if moves.len() == REMEMBERED_MOVES_MAX {
            moves.pop_front();
        }
        moves.push_back((self.now(), next.clone()));
    }

    /// The next move should come right after an acknowledgment, or after a late message, before another one can repair it.
    async fn await_moment_to_leave(&mut self, current: &Move, leader: NodeId) {
        let has_late_messages = current.impairment == Some(FaultKind::LinkReorder);
        let unit = self.scaled(1.0).min(RUSH_UNIT_MAX);
        if current.rush > 0.0 || has_late_messages {
            self.set_load(Load::Rush(leader));
            self.wait(unit.mul_f64(current.rush.max(SHORT_RUSH)), |_| false).await;
        }
        self.await_write(self.scaled(0.5)).await;

        if has_late_messages {
            self.set_load(Load::Quiet);
            self.wait(unit.mul_f64(SHORT_RUSH), |_| false).await;
        }
    }

    /// Looks for damage before later elections, restarts and snapshots repair it.
    async fn audit(&mut self, plan: &mut WalkPlan, is_catch_up_due: bool) {
        self.driver.finish_active_steps().await;
        self.end_impairment().await;

        // A node that can still send may keep deposing the leader.
        let is_one_way = self.cut.as_ref().is_some_and(faults::is_one_way);
        if self.cut_off().len() * 2 >= self.members.len() || is_one_way || self.claimed.is_some() {
            self.connect_all().await;
        }
        self.complete_change(plan).await;

        let has_served = self.await_service(self.scaled(1.0)).await;
        if has_served {
            self.find_leader().await;
            self.order_and_wait(Order::Audit(self.leader)).await;
        }

        // A store that needs more than a bare majority would otherwise never get a write.
        let rules = &self.link.rules;
        let awaits_followers = rules.can_await_followers && !self.link.result().has_gone_on;
        if !has_served || rules.can_compare || awaits_followers && is_catch_up_due {
            plan.advance(Connect::All, None);
            self.connect_all().await;
            let serves = self.await_service(self.scaled(PATIENCE)).await;
            if serves && awaits_followers {
                self.find_leader().await;
                self.order_and_wait(Order::AwaitFollowers).await;
            }
            if serves && rules.can_compare && !self.is_stopped() {
                self.set_load(Load::Quiet);
                self.order_and_wait(Order::Compare).await;
            }
            self.find_leader().await;
        }
    }

    /// Waits for the connected nodes to acknowledge a write. If the store promises that, a timeout is a violation.
    async fn await_service(&mut self, otherwise: Duration) -> bool {
        self.set_load(Load::Probes);
        let began = self.now();
        let has_served = self.await_write(self.failover_bound.unwrap_or(otherwise)).await;
        if !has_served && self.failover_bound.is_some() && !self.is_stopped() {
            // A leader that was not really cut off keeps serving, and gives the others no reason to take over.
            self.check_effects().await;
            if self.cut.as_ref().is_none_or(FaultHandle::is_proved) || !self.link.store.has_acknowledged(began, &[]) {
                self.link.result().outage = Some((self.cut_off(), began));
            }
        }
        has_served
    }

    /// Waits for a connected node to acknowledge a write that begins from now on.
    async fn await_write(&mut self, within: Duration) -> bool {
        let since = self.now();
        let cut_off = self.cut_off();
        let has_served = self
            .wait(within, |link| link.store.has_acknowledged(since, &cut_off))
            .await;
        self.has_survived_cut |= has_served && self.cut.is_some();
        has_served
    }

    /// Gives a majority more time for a write if one of its nodes is still starting.
    async fn await_slow_start(&mut self) -> bool {
        let time_left = self.deadline.saturating_sub(self.now());
        self.link.store.is_starting() && self.await_write(time_left.min(FIRST_FAILOVER_WITHIN)).await
    }

    /// Waits for a new leader, or for as long as an election takes if the store names none.
    async fn await_election(&mut self) {
        let before = self.leader;
        let is_named = self.link.store.leader().is_some();
        let until = self.now() + self.scaled(if is_named { 3.0 } else { 1.3 });
        while self.now() < until && !self.is_stopped() {
            self.wait(self.scaled(0.03), |_| false).await;
            self.find_leader().await;
            if self.leader.is_some() && self.leader != before {
                return;
            }
        }
    }

    async fn find_leader(&mut self) {
        // A slow command would make every term long, so the last poll has to do.
        let leader = match self.leader_query_time > self.scaled(0.5) {
            true => self.link.store.leader(),
            false => self.driver.leader_if(!self.is_stopped()).await,
        };
        self.leader = leader.filter(|node| self.members.contains(node) && !self.cut_off().contains(node));
    }

    /// Starts the next step of the schedule if it is due, and only a request to the store. Other steps follow the walk.
    async fn start_due_maintenance(&mut self) {
        let driver = &mut *self.driver;
        while let Some(index) = driver.active.iter().position(|active| active.ends <= driver.now()) {
            driver.finish_step(index).await;
        }
        if self.next_step >= driver.scheduled_count || driver.planned_interval(self.next_step).0 > driver.now() {
            return;
        }

        let fault = &driver.step(self.next_step).fault;
        let is_maintenance = match fault.injected() {
            Injected::BuiltIn(fault) => fault.kind().group() == "maintenance",
            Injected::Named(_) => driver.nemesis.target.footprint(fault, &self.members) == Footprint::default(),
            _ => false,
        };
        if is_maintenance && driver.active.is_empty() {
            driver.start_scheduled(self.next_step, None).await;
            self.next_step += 1;
        }
    }

    /// Says why the walk has cut no node off.
    fn describe_obstacle(&self) -> String {
        let has_exclusions = !self.driver.nemesis.target.exclusions(false).is_empty();
        let written = &self.link.rules.moves;
        let reason = match self.moves {
            _ if self.link.result().has_ended_at_outage() => {
                "the store stopped serving before a move had cut nodes off; fix that outage first"
            }
            _ if self.is_stopped() => "the run ended before a move had cut nodes off",
            _ if !written.is_empty() && written.iter().all(|one| one.connect == Connect::All) => {
                "none of its moves cuts nodes off; add one, such as { connect = \"without-leader\" }"
            }
            1.. if has_exclusions => "the exclusions rule out every move",
            _ => "no move could cut nodes off; the system must allow partitions or pauses",
        };
        reason.to_owned()
    }

    fn set_load(&self, load: Load) {
        self.order(Order::Load {
            load,
            cut_off: self.cut_off(),
            failover: self.scaled(1.0),
        });
    }

    fn order(&self, order: Order) {
        self.link.add_orders([order]);
    }

    /// The clients limit the time of each order.
    async fn order_and_wait(&mut self, order: Order) {
        self.order(order);
        self.wait(Duration::MAX, |link| link.orders().is_empty()).await;
    }

    /// Returns true if `is_done` holds before the time is over or the walk is stopped.
    async fn wait(&mut self, within: Duration, is_done: impl Fn(&WalkLink<'_>) -> bool) -> bool {
        // The clients share this task, so they get a turn before the first look.
        let mut has_slept = false;
        let is_met = || std::mem::replace(&mut has_slept, true) && is_done(self.link);
        self.watch().until(within, is_met).await.is_met()
    }

    /// Returns a watch that ends with the walk. No fault is undone during a wait, so the error stays as it is.
    fn watch(&self) -> Watch<'w, E> {
        let stop = self.driver.stop;
        let link = self.link;
        let has_failed = self.error.is_some();
        Watch::new(self.driver.env, POLL_INTERVAL, move || {
            stop.load(Ordering::Relaxed) || has_failed || link.has_found_violation()
        })
        .woken_by(link.store.events())
    }

    /// Returns a multiple of the failover time. That is the lower quartile, since returning nodes often force a second election.
    fn scaled(&self, factor: f64) -> Duration {
        let usual = self.failovers.get(self.failovers.len() / 4);
        usual
            .map_or(FAILOVER_ASSUMED, |time| FAILOVER_MIN.max(*time))
            .mul_f64(factor)
    }

    fn cut_off(&self) -> Vec<NodeId> {
        self.cut.as_ref().map(|cut| cut.nodes().to_vec()).unwrap_or_default()
    }

    fn walk_fault(&self) -> &Fault {
        &self.driver.step(self.number).fault
    }

    fn now(&self) -> Duration {
        self.driver.now()
    }

    fn is_over(&self) -> bool {
        self.is_stopped() || self.now() >= self.deadline && self.moves >= MOVES_MIN
    }

    fn is_stopped(&self) -> bool {
        self.driver.stop.load(Ordering::Relaxed) || self.error.is_some() || self.link.has_found_violation()
    }
}
