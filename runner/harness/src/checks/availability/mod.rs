//! Measures the outages of a run, and checks them against `--max-outage` and against the promise of a failover.
//!
//! An outage is a time during the faults in which no write was acknowledged. Reads do not end it, since a node without a
//! quorum may still serve them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::fault::{Direction, FaultRole};
use tribunal_history::report::FaultSummary;
use tribunal_history::time::moment;
use tribunal_history::{
    Completion, Event, Fault, FaultKind, NemesisAction, NodeId, NodeState, Phase, ProcessId, Value,
};
use tribunal_nemesis::walk::is_walk;
use tribunal_workload::{FunctionRoles, Role};

use crate::checks::coverage::fault_name;
use crate::checks::liveness::{describe_stall, make_inconclusive};
use crate::checks::load::MachineLoad;
use crate::checks::observations::FollowerProbeResult;
use crate::support::nanos;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty, measurement_property};

/// Shortest outage that is recorded. It limits their number to ten a second.
const OUTAGE_MIN: Duration = Duration::from_millis(100);

/// Time after the last acknowledged write within which a fault that starts can be the cause of an outage.
const ONSET: Duration = Duration::from_secs(1);

/// The times at which writes were acknowledged, reduced to the first one and the outages. It is fed one event at a time,
/// because a long history is not held in memory.
#[derive(Debug, Default)]
pub struct WriteTimeline {
    /// The time at which each open operation was invoked, and the node that got it if it writes.
    open: BTreeMap<ProcessId, (u64, Option<NodeId>)>,
    first_write_ns: Option<u64>,
    /// The time since the last acknowledged write, while the workload runs.
    current: Option<Outage>,
    outages: Vec<Outage>,
}

#[derive(Clone, Debug)]
struct Outage {
    span_ns: Range<u64>,
    /// True if a client was affected. Otherwise the workload may just have had nothing to write.
    is_noticed: bool,
    /// The writes that have not succeeded, each with its time. Of those that end close together on a node, one is kept.
    failed_writes: BTreeMap<NodeId, Vec<Range<u64>>>,
    /// True if it has outlasted the workload.
    is_unfinished: bool,
}

impl WriteTimeline {
    pub(crate) fn add(&mut self, event: &Event, roles: &FunctionRoles) {
        let now = event.time_ns();
        match event {
            Event::Phase(event) => {
                if let Some(outage) = &mut self.current {
                    outage.is_unfinished = true;
                }
                self.end_outage();
                self.current = (event.phase == Phase::Safety).then(|| Outage::starting_at(now));
            }
            Event::Invoke(invocation) => {
                let role = roles.of(&invocation.function, &invocation.input);
                if role != Role::WaitingRead {
                    let written = role.is_write().then_some(invocation.node);
                    self.open.insert(invocation.process, (now, written));
                }
                self.extend_outage(now, false);
            }
            Event::Fail(end) | Event::Info(end) => {
                if let Some((invoked_ns, Some(node))) = self.open.remove(&end.process)
                    && let Some(outage) = &mut self.current
                {
                    let failed = outage.failed_writes.entry(node).or_default();
                    if failed.last().is_none_or(|last| now >= last.end + nanos(OUTAGE_MIN)) {
                        failed.push(invoked_ns..now);
                    }
                }
                self.extend_outage(now, true);
            }
            Event::Ok(end) => {
                let Some((invoked_ns, written)) = self.open.remove(&end.process) else {
                    return;
                };
                let has_waited = |since_ns: u64| now.saturating_sub(since_ns) >= nanos(OUTAGE_MIN);
                self.extend_outage(now, has_waited(invoked_ns));
                if written.is_none() || !has_written(end) {
                    return;
                }

                self.first_write_ns.get_or_insert(now);
                if let Some(outage) = &mut self.current {
                    // A new write can end an outage while the operations that have suffered from it are still open.
                    outage.is_noticed |=
                        has_waited(outage.span_ns.start) && self.open.values().any(|(ns, _)| has_waited(*ns));
                    self.end_outage();
                    self.current = Some(Outage::starting_at(now));
                }
            }
            _ => {}
        }
    }

    /// Returns the outages up to the time at which the clients stopped sending. After that, one request that waits for
    /// its timeout would look like an outage.
    pub(crate) fn until(&self, clients_stopped: Option<Duration>) -> Self {
        let observed_ns = 0..clients_stopped.map_or(u64::MAX, nanos);
        let outages = self.outages.iter().map(|outage| Outage {
            span_ns: overlap(&outage.span_ns, &observed_ns),
            ..outage.clone()
        });
        Self {
            first_write_ns: self.first_write_ns,
            outages: outages.filter(Outage::is_recorded).collect(),
            ..Self::default()
        }
    }

    /// An outage grows only with the events of clients.
    fn extend_outage(&mut self, now: u64, is_noticed: bool) {
        if let Some(outage) = &mut self.current {
            outage.span_ns.end = now;
            outage.is_noticed |= is_noticed;
        }
    }

    fn end_outage(&mut self) {
        self.outages.extend(self.current.take().filter(Outage::is_recorded));
    }

    /// Returns the measurement of the longest outage, unless no write was ever acknowledged. Partial partitions follow
    /// the workload, so their outages are not part of it. Nor is an upgrade for which the clients have paused.
    pub(crate) fn longest_outage(
        &self,
        faults: &[FaultSummary],
        has_partial_partitions: bool,
        pauses_for_upgrades: bool,
    ) -> Option<Assessed> {
        self.first_write_ns?;
        let is_pause = |fault: &&FaultSummary| pauses_for_upgrades && fault.kind == FaultKind::Upgrade;
        let pauses = Vec::from_iter(faults.iter().filter(is_pause).map(fault_span_ns));
        let is_counted = |outage: &&Outage| pauses.iter().all(|pause| overlap(pause, &outage.span_ns).is_empty());
        let counted = self.outages.iter().filter(is_counted);
        let mut detail = match counted.max_by_key(|outage| span_duration(&outage.span_ns)) {
            Some(outage) => describe_outage(&outage.span_ns, faults),
            None => format!("none of {} ms or more", OUTAGE_MIN.as_millis()),
        };
        if has_partial_partitions {
            detail += " (not counting the partial partitions)";
        }
        if !pauses.is_empty() {
            detail += " (clients paused for the upgrades; to measure those, set --max-outage)";
        }
        Some(measurement_property("longest-outage", "Longest outage", detail))
    }
}

impl Outage {
    fn starting_at(time_ns: u64) -> Self {
        Self {
            span_ns: time_ns..time_ns,
            is_noticed: false,
            failed_writes: BTreeMap::new(),
            is_unfinished: false,
        }
    }

    fn is_recorded(&self) -> bool {
        self.is_noticed && span_duration(&self.span_ns) >= OUTAGE_MIN
    }
}

/// Returns false for a write that has succeeded without changing anything.
pub(super) fn has_written(end: &Completion) -> bool {
    end.output.get("swapped").and_then(Value::as_bool) != Some(false)
}

fn span_duration(span_ns: &Range<u64>) -> Duration {
    Duration::from_nanos(span_ns.end.saturating_sub(span_ns.start))
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn fault_span_ns(fault: &FaultSummary) -> Range<u64> {
    fault.start_ns..fault.stop_ns.unwrap_or(u64::MAX)
}

/// Describes an outage, with the fault under which it began, or else the last one before it. Later faults only hit a
/// cluster that was already down.
fn describe_outage(span_ns: &Range<u64>, faults: &[FaultSummary]) -> String {
    let onset_ns = span_ns.start..span_ns.end.min(span_ns.start.saturating_add(nanos(ONSET) + 1));
    let is_active = |fault: &FaultSummary| !overlap(&onset_ns, &fault_span_ns(fault)).is_empty();
    let was_injected = |fault: &FaultSummary| fault.effective || span_duration(&fault_span_ns(fault)) >= OUTAGE_MIN;
    let earlier = faults
        .iter()
        .filter(|fault| fault.start_ns < onset_ns.end && was_injected(fault));
    // Of equal maxima, this returns the last.
    let cause = match earlier.max_by_key(|fault| is_active(fault)) {
        None => "before any fault".to_owned(),
        Some(fault) => {
            let when = if is_active(fault) { "during" } else { "after" };
            format!("{when} {} {}", fault_name(fault), fault.nodes.iter().join(" "))
        }
    };
    let seconds = span_duration(span_ns).as_secs_f64();
    let from = moment(span_ns.start);
    format!("no write was acknowledged for {seconds:.1} s, beginning at {from} {cause}")
}

/// The check that a cluster serves again within a limit while only a minority of its nodes is faulty.
pub(crate) struct AvailabilityCheck<'a> {
    pub limit: Duration,
    /// The smallest number of members that the cluster can have in this run.
    pub members: usize,
    pub events: &'a [Event],
    pub faults: &'a [FaultSummary],
    pub load: &'a MachineLoad,
}

/// The clients that show whether a failover has happened.
#[derive(Clone, Copy)]
pub(crate) struct FailoverClients<'a> {
    /// The members that serve clients.
    pub serving: &'a [NodeId],
    /// True if they move to the leader, and try each node while none is known.
    pub follow_leader: bool,
    /// False if some were not served after the faults. That violation says more about an outage that never ended.
    pub have_recovered: bool,
}

impl AvailabilityCheck<'_> {
    /// Returns the property itself, and the one that says whether a fault was long enough to test it.
    pub(crate) fn properties(&self, writes: &WriteTimeline) -> [Assessed; 2] {
        let limit = humantime::format_duration(self.limit);
        let periods = self.minority_fault_periods();
        let outages = writes.outages.iter().cartesian_product(&periods);
        let outages = outages.map(|(outage, period)| overlap(&outage.span_ns, period));
        let too_long = outages.filter(|span_ns| span_duration(span_ns) > self.limit);
        // The earliest outage that the machine cannot explain decides. Later ones may follow from it.
        let explained = too_long.map(|span_ns| (self.overload_explanation(&span_ns), span_ns));
        let first = explained.min_by_key(|(explanation, span_ns)| (explanation.is_some(), span_ns.start));

        // A store that recovers only when the fault ends would pass any shorter fault.
        let outlasts = |span_ns: &Range<u64>| {
            periods
                .iter()
                .any(|period| span_duration(&overlap(span_ns, period)) > self.limit)
        };
        let is_test = |fault: &&FaultSummary| {
            let span_ns = fault_span_ns(fault);
            // A walk also spans its audits, in which no node is faulty. Its moves count on their own.
            let lasts = match is_walk(&fault.fault) {
                true => self
                    .downtimes()
                    .iter()
                    .any(|down_ns| outlasts(&overlap(down_ns, &span_ns))),
                false => outlasts(&span_ns),
            };
            fault.effective && fault.kind.group() != "maintenance" && lasts
        };
        let tests = self.faults.iter().filter(is_test).count();
        let is_of_walk = |fault: &FaultSummary| is_walk(&fault.fault) || fault.role() == FaultRole::WalkMove;
        let reason = match self.members {
            0..3 => "a cluster needs three nodes to have a minority; raise --nodes".to_owned(),
            _ if self.faults.iter().all(is_of_walk) && !self.faults.is_empty() => {
                format!("no move of the walk lasted longer than {limit}; add `pause` to --nemesis")
            }
            _ => format!("no fault on a minority lasted longer than {limit}; raise --time-limit or --nemesis-interval"),
        };

        let mut available = BuiltInProperty::MaxOutage.property(match &first {
            None => Assessment::pass_if_observed(
                tests,
                |faults| {
                    format!(
                        "no outage under {} lasted longer than {limit}",
                        faults.format_with_noun("such fault")
                    )
                },
                &reason,
            ),
            Some((_, span_ns)) => Assessment::violated(format!(
                "{} (the limit is {limit})",
                describe_outage(span_ns, self.faults)
            )),
        });
        match first {
            Some((Some(explanation), _)) => make_inconclusive(&mut available, &explanation, "--max-outage"),
            Some((None, span_ns)) => available.set_span_ns(span_ns),
            None => {}
        }

        let exercised = Assessment::pass_if_observed(
            tests,
            |faults| {
                format!(
                    "{} on a minority lasted longer than {limit}",
                    faults.format_with_noun("fault")
                )
            },
            reason,
        );
        [
            available,
            BuiltInProperty::MinorityFault.property(exercised.fail_if_untested()),
        ]
    }

    /// Returns the property that writes succeed within the limit although every link is slow.
    pub(crate) fn slow_links_property(&self, writes: &WriteTimeline) -> Assessed {
        let limit = humantime::format_duration(self.limit);
        let longest = writes
            .outages
            .iter()
            .map(|outage| &outage.span_ns)
            .max_by_key(|span_ns| span_duration(span_ns));
        let Some(span_ns) = longest.filter(|span_ns| span_duration(span_ns) > self.limit) else {
            let is_test = |fault: &&FaultSummary| fault.effective && span_duration(&fault_span_ns(fault)) > self.limit;
            return BuiltInProperty::SlowLinks.property(Assessment::pass_if_observed(
                self.faults.iter().filter(is_test).count(),
                |nodes| {
                    format!(
                        "no outage lasted longer than {limit} while {} had slow links",
                        nodes.format_with_noun("node")
                    )
                },
                format!("no link was slow for longer than {limit}; raise --time-limit"),
            ));
        };

        let sentence = format!(
            "{} (the bandwidth explains up to {limit})",
            describe_outage(span_ns, self.faults)
        );
        let mut property = BuiltInProperty::SlowLinks.property(Assessment::violated(sentence));
        property.set_span_ns(span_ns.clone());
        if let Some(explanation) = self.overload_explanation(span_ns) {
            make_inconclusive(&mut property, &explanation, "--bandwidth");
        }
        property
    }

    /// Returns the outages in which a majority did not take over from the nodes of one fault, in order.
    ///
    /// Only a fault that leaves nothing of a minority counts. A node that can still send, or that is only slow, can keep a
    /// correct store from electing a leader. And the clients must have tried: a write that was sent after the limit has to
    /// fail on each of the `serving` nodes that are left, or on any node if the clients follow the leader.
    pub(crate) fn missed_failovers(
        &self,
        writes: &WriteTimeline,
        clients: FailoverClients<'_>,
    ) -> Vec<FollowerProbeResult> {
        let periods = self.minority_fault_periods();
        let outages = writes.outages.iter();
        let outages = outages.filter(|outage| span_duration(&outage.span_ns) > self.limit);
        let outages = outages.filter(|outage| clients.have_recovered || !outage.is_unfinished);

        let missed = outages.cartesian_product(self.faults).filter_map(|(outage, fault)| {
            let during_ns = overlap(&outage.span_ns, &self.time_without_its_nodes(fault)?);
            let spans = periods.iter().map(|period| overlap(&during_ns, period));
            let span_ns = spans.max_by_key(span_duration)?;

            let is_active = |other: &&FaultSummary| !overlap(&span_ns, &fault_span_ns(other)).is_empty();
            let is_alone = self.faults.iter().filter(is_active).count() == 1;
            let (cut_off, connected): (Vec<_>, Vec<_>) = clients
                .serving
                .iter()
                .copied()
                .partition(|node| fault.nodes.contains(node));

            let were_tried = self.were_tried(outage, &span_ns, &connected, clients);
            let is_minority = cut_off.len() == fault.nodes.len() && cut_off.len() < connected.len();
            (is_alone && is_minority && were_tried).then_some(FollowerProbeResult::FailedUnderFault {
                cut_off,
                connected,
                span_ns,
            })
        });
        missed.collect()
    }

    /// Returns the first outage that outlasts the limit while no fault is active and every node is ready. A later fault may
    /// end it by chance, as a restart ends a deadlock.
    ///
    /// It counts only after faults that leave nothing behind. A full disk, damaged files or a member change may need more.
    pub(crate) fn outage_without_fault(
        &self,
        writes: &WriteTimeline,
        clients: FailoverClients<'_>,
    ) -> Option<Range<u64>> {
        let leaves_nothing =
            |fault: &FaultSummary| ["kill", "pause", "partition", "link"].contains(&fault.kind.group());
        let lasting = self.faults.iter().filter(|fault| !leaves_nothing(fault));
        let exits = self.events.iter().filter_map(|event| match event {
            Event::Node(event) if event.state == NodeState::Exited => Some(event.time_ns),
            _ => None,
        });
        let end_ns = lasting
            .map(|fault| fault.start_ns)
            .chain(exits)
            .min()
            .unwrap_or(u64::MAX);

        let disturbed = self.faults.iter().map(fault_span_ns).chain(self.downtimes());
        let mut calm = Vec::new();
        let mut since_ns = 0;
        for span_ns in disturbed
            .chain(std::iter::once(end_ns..u64::MAX))
            .sorted_by_key(|span| span.start)
        {
            calm.extend((since_ns < span_ns.start).then_some(since_ns..span_ns.start));
            since_ns = since_ns.max(span_ns.end);
        }

        let outages = writes.outages.iter().cartesian_product(&calm);
        let mut outages = outages.map(|(outage, calm_ns)| (outage, overlap(&outage.span_ns, calm_ns)));
        let (_, span_ns) =
            outages.find(|(outage, span_ns)| self.were_tried(outage, span_ns, clients.serving, clients))?;
        Some(span_ns)
    }

    /// Returns true if writes that were sent after the limit have failed within a span, on all `nodes` that could serve.
    fn were_tried(
        &self,
        outage: &Outage,
        span_ns: &Range<u64>,
        nodes: &[NodeId],
        clients: FailoverClients<'_>,
    ) -> bool {
        let is_late = |write: &Range<u64>| {
            write.start >= span_ns.start.saturating_add(nanos(self.limit)) && write.end <= span_ns.end
        };
        let has_failed = |node: &NodeId| outage.failed_writes.get(node).into_iter().flatten().any(is_late);
        match clients.follow_leader {
            true => clients.serving.iter().any(has_failed),
            false => !nodes.is_empty() && nodes.iter().all(has_failed),
        }
    }

    /// Returns the time in which a fault is proved to have stopped its nodes, or cut them off in both directions.
    fn time_without_its_nodes(&self, fault: &FaultSummary) -> Option<Range<u64>> {
        let is_total = matches!(
            fault.fault,
            Fault::Kill { .. }
                | Fault::Pause { .. }
                | Fault::Split { .. }
                | Fault::Isolate {
                    direction: Direction::Both,
                    ..
                }
        );
        let is_proof = |event: &&Event| matches!(event, Event::Nemesis(event) if event.step == fault.step && event.action == NemesisAction::Effective);
        let proof = is_total.then(|| self.events.iter().find(is_proof))??;
        Some(proof.time_ns()..fault_span_ns(fault).end)
    }

    fn overload_explanation(&self, span_ns: &Range<u64>) -> Option<String> {
        let stall = self.load.longest_stall(span_ns).unwrap_or_default();
        let stall = (span_duration(span_ns) <= self.limit + stall).then(|| describe_stall(stall));
        stall.or_else(|| self.load.describe_cpu_starvation(span_ns))
    }

    /// Returns the periods from the end of a node's process until the node was ready again.
    fn downtimes(&self) -> Vec<Range<u64>> {
        let mut down_since = BTreeMap::new();
        let mut downtimes = Vec::new();
        for event in self.events {
            let Event::Node(event) = event else { continue };
            match event.state {
                NodeState::Killed | NodeState::Exited => {
                    down_since.entry(event.node).or_insert(event.time_ns);
                }
                NodeState::Ready => downtimes.extend(down_since.remove(&event.node).map(|ns| ns..event.time_ns)),
                NodeState::Started | NodeState::Paused | NodeState::Resumed => {}
            }
        }
        downtimes
    }

    /// Returns the periods in which only a minority is faulty. Each new fault begins a new period, because it may hit
    /// the leader that was just elected. A node that was killed is faulty until it is ready again.
    fn minority_fault_periods(&self) -> Vec<Range<u64>> {
        let mut active: BTreeMap<u32, (FaultKind, &[NodeId])> = BTreeMap::new();
        let mut down = BTreeSet::new();
        let mut periods = Vec::new();
        let mut since_ns = Some(0);
        for event in self.events {
            let is_new_fault = match event {
                Event::Nemesis(event) => match event.action {
                    NemesisAction::Start => active.insert(event.step, (event.kind, &event.nodes)).is_none(),
                    NemesisAction::Stop => {
                        active.remove(&event.step);
                        false
                    }
                    NemesisAction::Effective | NemesisAction::NoEffect | NemesisAction::Error => continue,
                },
                Event::Node(event) => match event.state {
                    NodeState::Killed | NodeState::Exited => down.insert(event.node),
                    NodeState::Ready => {
                        down.remove(&event.node);
                        false
                    }
                    NodeState::Started | NodeState::Paused | NodeState::Resumed => continue,
                },
                _ => continue,
            };
            // These affect every node, whichever ones they name.
            let affects_all =
                |kind: FaultKind| matches!(kind, FaultKind::Bridge | FaultKind::Ring) || kind.group() == "membership";
            let faulty = active
                .values()
                .flat_map(|(_, nodes)| *nodes)
                .chain(&down)
                .unique()
                .count();
            let is_minority = faulty * 2 < self.members && !active.values().any(|(kind, _)| affects_all(*kind));
            if is_new_fault || !is_minority {
                periods.extend(since_ns.take().map(|since_ns| since_ns..event.time_ns()));
            }
            if is_minority {
                since_ns.get_or_insert(event.time_ns());
            }
        }
        periods.extend(since_ns.map(|since_ns| since_ns..self.events.last().map_or(0, Event::time_ns)));
        periods
    }
}

#[cfg(test)]
mod tests;
