//! The clients of the probes. They run in the prober's task, so its steps and their responses have one order.
//!
//! Each write of a probe has a client of its own, and waits until the fault has ended. One that waits thus holds up no other.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use itertools::Itertools as _;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::NodeId;
use tribunal_nemesis::Target as _;
use tribunal_workload::{Op, WriteKind};
use tribunal_world::World;
use tribunal_world_process::ToolRuntime;

use super::plan::ProbeOrder;
use super::window::{Latency, UnacknowledgedWrite};
use super::writer::{Attempt, Ending, Writer};
use crate::checks::quorum::{Acknowledgment, Obstacle, ProbeResponse};
use crate::execution::phases::PhaseRunner;

/// The shortest time for the followers to catch up with a write.
const REST_MIN: Duration = Duration::from_millis(30);

/// The wait for all nodes to respond, after which those that do are enough.
const ALL_SERVE_WITHIN: Duration = Duration::from_secs(3);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The longest sleep of a write that waits for its time.
const NAP_MAX: Duration = Duration::from_millis(20);

pub(super) struct Writers<'a, W: World> {
    run: &'a PhaseRunner<'a, W>,
    nodes: Vec<NodeWriters<'a, W>>,
    /// The leader at the last rest.
    pub leader: Option<NodeId>,
    latency: Latency,
    /// The keys of the writes that were acknowledged once their fault had ended. A deposed leader may have done that wrongly.
    pub late_keys: BTreeSet<String>,
}

/// The clients of one node.
struct NodeWriters<'a, W: World> {
    /// The first one makes the operations of all.
    clients: Vec<Writer<'a, W>>,
    /// Whether the node has taken a write at the last rest, and whether it has acknowledged it.
    is_reachable: bool,
    is_serving: bool,
}

/// The writes of one probe.
pub(super) struct PreparedWrites {
    /// The time after which the fault ends, unless a write is acknowledged.
    pub window: Duration,
    /// For each node, the write of each client. `None` if the write that it needs before it has failed.
    writes: Vec<Vec<Option<PreparedWrite>>>,
    /// The nodes whose first write decides whether the probe is a witness.
    deciding: Vec<NodeId>,
    needs_every_node: bool,
}

struct PreparedWrite {
    at: Duration,
    kind: WriteKind,
    op: Op,
}

impl<'a, W: World> Writers<'a, W> {
    pub(crate) async fn start(run: &'a PhaseRunner<'a, W>) -> Self {
        let nodes = Writer::at_each_node(run).await.into_iter().map(|writer| NodeWriters {
            clients: vec![writer],
            is_reachable: false,
            is_serving: false,
        });
        Self {
            run,
            nodes: nodes.collect(),
            leader: None,
            latency: Latency::default(),
            late_keys: BTreeSet::new(),
        }
    }

    /// Returns the kinds of write that can be probed. All but the plain one need keys of their own.
    pub(crate) fn kinds(&self) -> Vec<WriteKind> {
        match self.nodes.first() {
            Some(node) if !self.run.spec.clients.limits.binds_keys => node.clients[0].worker.generator.write_kinds(),
            _ => vec![WriteKind::Plain],
        }
    }

    /// Waits until the same leader has served twice in a row, and returns it. A node that returns from the last probe may
    /// still depose one.
    pub(crate) async fn come_to_rest(&mut self) -> Result<Option<NodeId>, Obstacle> {
        let run = self.run;
        run.wait_for_rate().await;

        let began = run.recorder.elapsed();
        let mut has_served = false;
        loop {
            let waited = run.recorder.elapsed() - began;
            if run.is_stopped() || waited > run.spec.failover_bound() + ALL_SERVE_WITHIN {
                return Err(Obstacle::NotServing);
            }

            let named = run.world.target().leader().await;
            let timeout = run.spec.config.op_timeout().max(waited / 4);
            let attempts = join_all(self.nodes.iter_mut().map(|node| node.write_at_rest(timeout))).await;
            let served = attempts
                .iter()
                .flatten()
                .filter(|one| one.is_acknowledged())
                .collect_vec();
            let responding = match run.spec.system.routes_to_leader() {
                true => attempts.iter().flatten().count(),
                false => served.len(),
            };
            if served.is_empty() || responding < attempts.len() && waited < ALL_SERVE_WITHIN {
                has_served = false;
                ToolRuntime::sleep(RETRY_INTERVAL).await;
                continue;
            }

            let servers = BTreeSet::from_iter(served.iter().map(|one| one.served_by));
            let only_server = servers.into_iter().exactly_one().ok().filter(|_| attempts.len() > 1);
            let leader = only_server.or(named);
            let is_stable = has_served && leader == self.leader;
            self.leader = leader;
            self.latency
                .add(served.iter().map(|one| one.took).min().unwrap_or_default());
            if is_stable {
                return Ok(leader);
            }
            has_served = true;
            self.let_followers_catch_up().await;
        }
    }

    pub(crate) async fn await_service_without(&mut self, paused: NodeId) -> bool {
        let run = self.run;
        let write = async || {
            let others = self.nodes.iter_mut().filter(|node| node.id() != paused);
            let attempts = join_all(others.map(|node| node.clients[0].write(run.spec.config.op_timeout()))).await;
            attempts.into_iter().flatten().find(Attempt::is_acknowledged).ok_or(())
        };
        let watch = run.watch().every(RETRY_INTERVAL);
        watch.retry(run.spec.failover_bound(), write).await.is_met()
    }

    /// Starts the clients of a probe, and writes the values that its overwrites, compares and deletes need. The nodes in
    /// `unasked` get no writes.
    pub(crate) async fn prepare(&mut self, order: &ProbeOrder, unasked: &[NodeId]) -> PreparedWrites {
        let run = self.run;
        let latency = self.latency;
        let asked = self.nodes.iter().filter(|node| !unasked.contains(&node.id()));
        let serving = asked.filter(|node| node.is_serving).map(NodeWriters::id).collect_vec();

        // A follower may be waiting for a leader, and not for a quorum.
        let deciding = match self.leader.filter(|leader| serving.contains(leader)) {
            Some(leader) => vec![leader],
            None if !serving.is_empty() => serving,
            None => order.able.clone(),
        };

        let writes = join_all(self.nodes.iter_mut().map(async |node| {
            // The brief probes take each kind through every node, so a long one needs them only at one.
            let has_every_kind = node.is_serving && (order.kinds.len() == 1 || deciding.first() == Some(&node.id()));
            let kinds = if has_every_kind {
                &order.kinds[..]
            } else {
                &[WriteKind::Plain]
            };
            let silence = if node.is_reachable {
                order.silence
            } else {
                Duration::ZERO
            };
            match unasked.contains(&node.id()) {
                true => Vec::new(),
                false => {
                    let mut schedule = latency.schedule(kinds, silence, run.spec.has_cheap_clients());
                    schedule.iter_mut().for_each(|(at, _)| *at += order.delay);
                    node.prepare(run, &schedule, latency.wait()).await
                }
            }
        }))
        .await;

        self.let_followers_catch_up().await;
        PreparedWrites {
            window: order.delay + order.silence + latency.wait(),
            writes,
            deciding,
            needs_every_node: order.needs_every_node,
        }
    }

    /// Sends the writes until one is acknowledged, or until their window ends. Then calls `end_fault`, which is told whether
    /// one was. A later response does not count.
    pub(crate) async fn write_during_fault<T>(
        &mut self,
        prepared: PreparedWrites,
        end_fault: impl AsyncFnOnce(bool) -> T,
    ) -> (ProbeResponse, T) {
        let run = self.run;
        let latency = self.latency;
        let began = run.recorder.elapsed();
        let until = began + prepared.window;
        let first = OnceCell::new();
        let has_ended = Cell::new(false);
        let late_keys = RefCell::new(&mut self.late_keys);

        // A timeout costs a client program its process, so its write gets the time to complete after the fault.
        let grace = match run.spec.has_cheap_clients() {
            true => RETRY_INTERVAL,
            false => run.spec.config.op_timeout(),
        };
        let send = async |client: &mut Writer<'a, W>, write: Option<PreparedWrite>| {
            let PreparedWrite { at, kind, op } = write?;
            while !has_ended.get() && run.recorder.elapsed() < began + at {
                ToolRuntime::sleep((began + at).saturating_sub(run.recorder.elapsed()).min(NAP_MAX)).await;
            }
            if has_ended.get() {
                return None;
            }

            let timeout = until.saturating_sub(run.recorder.elapsed()) + grace;
            let attempt = client.send(op, timeout).await?;
            if attempt.is_acknowledged() && has_ended.get() {
                late_keys.borrow_mut().insert(attempt.op.key);
            } else if attempt.is_acknowledged() {
                first.get_or_init(|| Acknowledgment {
                    invoked: attempt.invoked,
                    node: attempt.served_by,
                    kind,
                    disks: [].into(),
                });
            }
            Some(latency.classify(UnacknowledgedWrite {
                took: attempt.took,
                is_rejected: attempt.ending == Ending::Rejected,
                has_outlasted_fault: has_ended.get(),
            }))
        };
        let writes = self.nodes.iter_mut().zip(prepared.writes).map(async |(node, writes)| {
            let sent = node
                .clients
                .iter_mut()
                .zip(writes)
                .map(|(client, write)| send(client, write));
            let response = join_all(sent).await.into_iter().next().flatten();
            (node.id(), response.unwrap_or(ProbeResponse::Unsent))
        });

        let fault = async {
            // Both ends are results: `first` has the acknowledgment, and each write says how it has waited.
            let watch = run.watch().every(POLL_INTERVAL);
            let _ = watch.until(prepared.window, || first.get().is_some()).await;
            has_ended.set(true);
            let in_time = first.get().cloned();
            let ended = end_fault(in_time.is_some()).await;
            (in_time, ended)
        };
        let (responses, (acknowledgment, ended)) = join(join_all(writes), fault).await;

        // Some servers have a small pool of threads, each of which an idle connection would block.
        if run.spec.has_cheap_clients() {
            self.nodes.iter_mut().for_each(|node| node.clients.truncate(1));
        }

        let deciding = responses
            .into_iter()
            .filter(|(node, _)| prepared.deciding.contains(node));
        let deciding = deciding.map(|(_, response)| response);
        let response = match acknowledgment {
            Some(acknowledgment) => Some(ProbeResponse::Acknowledged(acknowledgment)),
            None if prepared.needs_every_node => deciding.min_by_key(ProbeResponse::strength),
            None => deciding.max_by_key(ProbeResponse::strength),
        };
        (response.unwrap_or(ProbeResponse::Unsent), ended)
    }

    async fn let_followers_catch_up(&self) {
        ToolRuntime::sleep(REST_MIN.max(self.latency.latest())).await;
    }
}

impl<'a, W: World> NodeWriters<'a, W> {
    fn id(&self) -> NodeId {
        self.clients[0].node()
    }

    async fn write_at_rest(&mut self, timeout: Duration) -> Option<Attempt> {
        let attempt = self.clients[0].write(timeout).await;
        self.is_reachable = attempt.is_some();
        self.is_serving = attempt.as_ref().is_some_and(Attempt::is_acknowledged);
        attempt
    }

    async fn prepare(
        &mut self,
        run: &'a PhaseRunner<'a, W>,
        schedule: &[(Duration, WriteKind)],
        timeout_min: Duration,
    ) -> Vec<Option<PreparedWrite>> {
        while self.clients.len() < schedule.len() {
            self.clients.push(self.clients[0].companion());
        }
        if !run.spec.has_cheap_clients() {
            join_all(self.clients[1..schedule.len()].iter_mut().map(Writer::start)).await;
        }

        let timeout = run.spec.config.op_timeout().max(timeout_min);
        let mut writes = Vec::new();
        for (index, &(at, kind)) in schedule.iter().enumerate() {
            let op = self.prepare_write(run, index, kind, timeout).await;
            writes.push(op.map(|op| PreparedWrite { at, kind, op }));
        }
        writes
    }

    /// Returns a write that will change something, for the client with this index.
    async fn prepare_write(
        &mut self,
        run: &PhaseRunner<'a, W>,
        index: usize,
        kind: WriteKind,
        timeout: Duration,
    ) -> Option<Op> {
        let mut plain = self.clients[0].plain_write();
        if kind.needs_earlier_write() {
            let attempt = self.clients[0].send(plain, timeout).await;
            plain = attempt.filter(Attempt::is_acknowledged)?.op;
        }

        // The fault may block reads, so the client that will need a version reads it now.
        if kind == WriteKind::CompareAndSet && run.spec.system.has_versions() {
            let read = self.clients[0].worker.generator.read(&plain.key);
            self.clients[index]
                .send(read, timeout)
                .await
                .filter(Attempt::is_acknowledged)?;
        }
        Some(self.clients[0].worker.generator.write_of_kind(kind, plain))
    }
}
