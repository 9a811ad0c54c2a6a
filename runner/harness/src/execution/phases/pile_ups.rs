//! Extra clients that pile requests up at a node, because races need requests that are already waiting.
//!
//! The ordinary clients hardly ever do that. They arrive at random times, and they leave a paused node when their
//! requests time out. These clients are idle during most faults, so they keep their connections, and do three things:
//!
//! - **Read from a paused node just before it continues.** A deposed leader may answer before it hears of its successor.
//! - **Read during a partition.** The ordinary clients of a leader that is cut off wait for their writes.
//! - **Race.** All read a key. One then writes to another key, and the rest send their compare-and-sets directly behind
//!   that write. A store that releases its lock between the compare and the write lets two of them win.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::{FaultKind, NodeId};
use tribunal_workload::{Client, Op, Worker};
use tribunal_world::World;

use super::{POLL_INTERVAL, PhaseRunner};
use crate::execution::recorder::Recorder;

/// The operations of the races, as a share of the run's rate.
const RACE_SHARE: f64 = 0.15;

/// Time for the first write of a race to reach its sync.
const HEAD_START: Duration = Duration::from_millis(1);

/// Interval between checks for the end of a pause.
const RESUME_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Interval at which readers confirm their connections, which a restart breaks and a failover makes useless.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The faults that make writes slow without making them fail.
const SLOWDOWNS: [FaultKind; 3] = [FaultKind::SlowSync, FaultKind::SlowProcess, FaultKind::LinkDelay];

/// A client that waits for its cue.
struct WaitingClient<E, C> {
    worker: Worker<E, C, Recorder>,
    /// The node to which the client was last assigned. A routed client may have left it.
    home: NodeId,
    /// True if its last operation or attempt to connect succeeded.
    is_connected: bool,
    /// True if it cannot leave its node, although the store may route to its leader.
    is_pinned: bool,
}

impl<E: Env, C: Client> WaitingClient<E, C> {
    /// Sends a request on the existing connection. Connecting would move a routed client to the new leader.
    async fn perform(&mut self, op: Op) {
        self.is_connected = self.worker.perform(&op).await.is_ok();
    }

    async fn read(&mut self, key: &str) {
        self.perform(self.worker.generator.read(key)).await;
    }

    async fn connect_and_read(&mut self, key: &str) {
        self.is_connected = self.worker.connect().await.is_ok();
        if self.is_connected {
            self.read(key).await;
        }
    }

    async fn compare_and_swap(&mut self, key: &str) {
        let op = self.worker.generator.conditional_write(key);
        self.perform(op).await;
    }
}

impl<W: World> PhaseRunner<'_, W> {
    /// Runs the extra clients until `is_over` is set, and returns the keys that they may have written.
    pub(super) async fn run_pile_up_clients(&self, is_over: &AtomicBool) -> BTreeSet<String> {
        let Some(load) = self
            .load
            .as_ref()
            .filter(|_| self.spec.clients.pile_ups.client_count() > 0)
        else {
            return BTreeSet::new();
        };
        let mut clients = self.waiting_clients();
        let racer_count = self.spec.clients.pile_ups.racers;

        // The workload writes its first keys most often, so a new leader soon overwrites them.
        let mut keys = clients[0].worker.generator.keys();
        keys.truncate(2);

        // Each racer reads and writes, and about half of them read again.
        let operations_per_race = 2.5 * f64::from(racer_count);
        let race_interval = Duration::try_from_secs_f64(operations_per_race / (self.spec.clients.rate * RACE_SHARE));
        let race_interval = race_interval.unwrap_or(Duration::MAX);
        let mut next_race = self.recorder.elapsed().saturating_add(race_interval);
        let mut next_refresh = Duration::ZERO;
        let mut next_partition_read = Duration::ZERO;
        let mut next_connect = Duration::ZERO;
        let mut races = 0;
        let mut leader_before_pause = self.serving_leader();

        while !is_over.load(Ordering::SeqCst) && !self.has_workload_ended() {
            let resuming = load.take_resuming_nodes();
            let waiting = clients
                .iter_mut()
                .filter(|one| one.is_connected && resuming.contains(&one.worker.client.node()));
            join_all(
                waiting
                    .zip(keys.iter().cycle())
                    .map(|(one, key)| one.read(key))
                    .collect::<Vec<_>>(),
            )
            .await;

            let faults = self.recorder.active_faults();
            let is_paused = faults.contains(&FaultKind::Pause);
            let now = self.recorder.elapsed();
            if !is_paused {
                leader_before_pause = self.serving_leader();
            } else if let Some(leader) = leader_before_pause.filter(|_| now >= next_connect) {
                next_connect = now + REFRESH_INTERVAL / 4;
                self.ensure_client_at(leader, &mut clients).await;
            }

            let (racers, readers) = clients.split_at_mut(racer_count as usize);
            let is_calm = faults.iter().all(|kind| SLOWDOWNS.contains(kind)) && !load.is_paused();
            let has_rate = load.has_spare_rate();
            if !is_calm {
                next_refresh = now + REFRESH_INTERVAL / 4;
                let is_partitioned = faults.iter().all(|kind| kind.group() == "partition");
                if is_partitioned && !load.is_paused() && has_rate && now >= next_partition_read {
                    next_partition_read = now + REFRESH_INTERVAL / 4;
                    self.read_without_moving(readers, &keys[0]).await;
                }
            } else if has_rate && now >= next_refresh {
                next_refresh = now + REFRESH_INTERVAL;
                for reader in readers.iter_mut().filter(|reader| reader.is_pinned) {
                    self.replace_connection(reader, reader.home);
                }
                join_all(readers.iter_mut().map(|reader| reader.connect_and_read(&keys[0]))).await;
            } else if has_rate && now >= next_race && !racers.is_empty() {
                next_race = now.saturating_add(race_interval);
                races += 1;
                self.move_to_leader(racers);
                race_conditional_writes(racers, &keys, races % 2 == 0).await;
            }

            <W::Env as Env>::Runtime::sleep(if is_paused { RESUME_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
        keys.into_iter().filter(|_| races > 0).collect()
    }

    /// Connects a reader to the leader, if a fault or an election just before a pause has left no client there.
    ///
    /// The kernel accepts the connection even if the node is paused. Followers get none, since they may be stale by
    /// design.
    async fn ensure_client_at(&self, leader: NodeId, clients: &mut [WaitingClient<W::Env, W::Client>]) {
        if clients
            .iter()
            .any(|one| one.is_connected && one.worker.client.node() == leader)
        {
            return;
        }
        let readers = &mut clients[self.spec.clients.pile_ups.racers as usize..];
        let Some(reader) = readers.iter_mut().find(|reader| reader.home == leader) else {
            return;
        };

        // A client program may need several attempts to start, so it is replaced only once.
        if !reader.is_pinned {
            self.replace_connection(reader, leader);
            reader.worker.client.stay_at_node();
            reader.is_pinned = true;
        }
        reader.is_connected = reader.worker.connect().await.is_ok();
    }

    fn replace_connection(&self, client: &mut WaitingClient<W::Env, W::Client>, node: NodeId) {
        (_, client.worker.client) = self.world.client(client.worker.lane.index, node);
        // Session guarantees do not carry over to another connection.
        client.worker.retire_process();
        client.is_connected = false;
        client.is_pinned = false;
    }

    /// Connecting would move a routed reader away from a deposed leader.
    async fn read_without_moving(&self, readers: &mut [WaitingClient<W::Env, W::Client>], key: &str) {
        let reads = readers.iter_mut().map(async |reader| match reader.is_connected {
            true => reader.read(key).await,
            false if !self.spec.system.routes_to_leader() => reader.connect_and_read(key).await,
            false => {}
        });
        join_all(reads).await;
    }

    /// Returns the racers, which share the node that leads now, followed by a reader for each node.
    fn waiting_clients(&self) -> Vec<WaitingClient<W::Env, W::Client>> {
        let counts = self.spec.clients.pile_ups;
        let nodes = self.world.nodes();
        let shared = self.serving_leader().or(nodes.first().copied());

        let homes = std::iter::repeat_n(shared.unwrap_or(NodeId(1)), counts.racers as usize).chain(nodes);
        let numbers = self.spec.clients_without_walk() - counts.client_count()..self.spec.clients_without_walk();
        let clients = numbers.zip(homes).map(|(number, node)| WaitingClient {
            worker: self.new_worker(node, number),
            home: node,
            is_connected: false,
            is_pinned: false,
        });
        clients.collect()
    }

    /// Moves the racers to a new leader. A follower may reject their requests, and when the leader is paused, each
    /// further read has a chance to be served before the successor's first message.
    fn move_to_leader(&self, racers: &mut [WaitingClient<W::Env, W::Client>]) {
        let Some(leader) = self.serving_leader() else { return };

        for racer in racers {
            if racer.home != leader && racer.worker.client.node() != leader {
                self.replace_connection(racer, leader);
            }
            racer.home = leader;
        }
    }

    /// Returns the latest known leader, if it serves clients.
    fn serving_leader(&self) -> Option<NodeId> {
        let (leader, _) = self.recorder.counts().leader?;
        self.world.nodes().contains(&leader).then_some(leader)
    }
}

/// Runs one race for the first key. A head start suits a slow disk, but a fast one would have finished by then.
async fn race_conditional_writes<E: Env, C: Client>(
    racers: &mut [WaitingClient<E, C>],
    keys: &[String],
    has_head_start: bool,
) {
    let ([blocker, rivals @ ..], [contested, ..], [.., other]) = (racers, keys, keys) else {
        return;
    };
    let reads = join_all(rivals.iter_mut().map(|rival| rival.connect_and_read(contested)));
    join(blocker.connect_and_read(other), reads).await;
    if !blocker.is_connected || !rivals.iter().all(|rival| rival.is_connected) {
        return;
    }

    let swaps = async {
        if has_head_start {
            E::Runtime::sleep(HEAD_START).await;
        }
        join_all(rivals.iter_mut().map(|rival| rival.compare_and_swap(contested))).await;
    };
    join(blocker.compare_and_swap(other), swaps).await;

    // A lost race looks like a lost connection. A read tells them apart, so that the losers are ready for a pause.
    if rivals.iter().any(|rival| rival.is_connected) {
        let losers = rivals.iter_mut().filter(|rival| !rival.is_connected);
        let reads: Vec<_> = losers.map(|loser| loser.connect_and_read(contested)).collect();
        join_all(reads).await;
    }
}
