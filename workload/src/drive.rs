//! The three phases of a client in a run: the workload, the liveness check after the heal, and the final reads.
//!
//! A client performs one operation at a time, each exactly once. An indeterminate operation retires its process, since
//! it may still be running: the same client continues under a new process number. Connecting is not an operation; it is
//! repeated with growing waits. An operation that is in flight when the time is over is awaited up to its own timeout,
//! so that no operation stays open only because we stopped listening.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use tribunal_env::{Env, Purpose, Stream};
use tribunal_history::text::listed;
use tribunal_history::{NodeId, Outcome, Property, PropertyClass};

use crate::client::Client;
use crate::recorder::Recorder;
use crate::session::Session;
use crate::worker::{Counts, Worker};

/// Minimum wait after an operation that did not succeed, so that a node that refuses at once does not fill the history
/// with refusals.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);

/// The same minimum for the phases after the heal, where the client waits for the node to recover.
const PAUSE_BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

/// Time after which a paused client checks whether the pause has ended.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Longest gap between two operations, as a multiple of the mean. It cuts the long tail of the exponential
/// distribution, which would leave a client idle for a whole fault.
const GAP_MAX: f64 = 4.0;

/// The report of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientReport {
    /// The client's node.
    pub node: NodeId,
    /// Numbers of operations by result.
    pub counts: Counts,
    /// The keys that the client used.
    pub keys: BTreeSet<String>,
    /// Number of process numbers used, one after the other.
    pub processes: u32,
    /// Failed connection attempts.
    pub connects_failed: u64,
    /// The longest time by which a sleep overran: stalls of Tribunal itself.
    pub stall: Duration,
}

/// Performs operations of the worker's generator for `limit`, or until told to stop, at exponentially distributed gaps. Ends at
/// most one operation timeout after its time is over. Starts no operation while `is_paused` returns true.
pub async fn work<E: Env, C: Client, R: Recorder>(
    worker: &mut Worker<E, C, R>,
    limit: Duration,
    is_paused: impl Fn() -> bool,
) -> ClientReport {
    let node = worker.client.node();
    let stream = |purpose| {
        worker.env.rng(Stream {
            purpose,
            a: u64::from(worker.lane.index),
            b: 0,
        })
    };
    let mut asks = stream(Purpose::Workload);
    let mut pace = stream(Purpose::Pace);
    let gap_mean = worker.settings.gap_mean;
    let mut gap = move || {
        // The inverse of the exponential distribution function; 1 - u is never 0.
        let u: f64 = pace.random_range(0.0..1.0);
        gap_mean.mul_f64((-(1.0 - u).ln()).min(GAP_MAX))
    };
    let mut keys = BTreeSet::new();
    let mut session = Session::new(worker, limit);
    let mut next = session.now().saturating_add(gap());
    // The operations of a sequence run without pauses. The client waits for the skipped time afterwards, to keep its
    // rate.
    let mut owed = Duration::ZERO;
    loop {
        session.sleep_until(next).await;
        if session.is_over() || session.skips_rest() || session.worker.generator.is_exhausted() {
            break;
        }
        if is_paused() && !session.worker.generator.is_mid_sequence() {
            next = session.now().saturating_add(PAUSE_POLL_INTERVAL);
            continue;
        }
        if session.skips_next() {
            // Generate the skipped operation anyway, so that later operations draw the same random numbers.
            session.worker.generator.next(&mut asks);
            next = session.now().saturating_add(gap());
            continue;
        }
        if !session.connect().await {
            break;
        }
        let started = session.now();
        let op = session.worker.generator.next(&mut asks);
        let ok = session.perform(&op).await;
        keys.extend(session.worker.generator.touched(&op));
        owed = owed.saturating_add(gap());
        if !session.worker.generator.is_mid_sequence() {
            next = started.saturating_add(std::mem::take(&mut owed));
        }
        if !ok {
            next = next.max(session.now().saturating_add(PAUSE_AFTER_FAILURE));
        }
    }
    ClientReport {
        node,
        counts: session.counts,
        keys,
        processes: session.processes,
        connects_failed: session.connects_failed,
        stall: session.stall,
    }
}

/// Performs the generator's setup operations in order, each until it succeeds, for at most `bound` in all.
///
/// # Errors
/// Returns the function of the operation that did not succeed.
pub async fn set_up<E: Env, C: Client, R: Recorder>(
    worker: &mut Worker<E, C, R>,
    bound: Duration,
) -> Result<(), &'static str> {
    let mut session = Session::new(worker, bound);
    for op in session.worker.generator.setup() {
        while !(session.connect().await && session.perform(&op).await) {
            if session.is_over() {
                return Err(op.function);
            }
            session
                .sleep_until(session.now().saturating_add(PAUSE_BETWEEN_ATTEMPTS))
                .await;
        }
    }
    Ok(())
}

/// The time that a node needed to make progress after the heal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProgress {
    /// The node.
    pub node: NodeId,
    /// Time until the first successful write, if any.
    pub write_after: Option<Duration>,
    /// Time until the first successful linearizable read, if any.
    pub read_after: Option<Duration>,
    /// What other keys have shown about a node that lacks one of those.
    pub obstacle: Option<Obstacle>,
    /// Numbers of operations by result.
    pub counts: Counts,
    /// The longest time by which a sleep overran: stalls of Tribunal itself.
    pub stall: Duration,
}

/// The reason why a node that serves some requests has not completed a write and a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It has completed both on other keys, and then failed again on this one.
    LockedKey(String),
    /// It serves reads, but no write to any key that was tried.
    ReadOnly,
}

/// The times until a write and a read succeeded.
#[derive(Clone, Copy, Default)]
struct Served {
    write_after: Option<Duration>,
    read_after: Option<Duration>,
}

impl Served {
    fn is_complete(self) -> bool {
        self.write_after.is_some() && self.read_after.is_some()
    }
}

/// Writes and reads a key through the client's node until one of each has succeeded, for at most `bound`. Each attempt is
/// an operation of its own.
///
/// Other keys tell a stuck node from a locked key. They get their turns only in the second half of the time, because each
/// write could hide a loss from the final reads.
pub async fn liveness<E: Env, C: Client, R: Recorder>(worker: &mut Worker<E, C, R>, bound: Duration) -> NodeProgress {
    let node = worker.client.node();
    let mut keys = worker.generator.keys();
    assert!(!keys.is_empty(), "a workload has keys");
    let key = keys.remove(worker.lane.index as usize % keys.len());
    let mut other_keys = keys.iter().cycle();

    let mut session = Session::new(worker, bound);
    let began = session.now();
    let mut own = Served::default();
    let mut others = Served::default();
    let mut is_locked = false;
    // A retry is never skipped: skipped operations count as successful.
    let mut is_again = false;
    while !own.is_complete() {
        let is_left_out = !is_again && session.skips_next();
        if !is_left_out && !session.connect().await {
            break;
        }
        let (op, after) = match own.write_after {
            None => (session.worker.generator.write(&key), &mut own.write_after),
            Some(_) => (session.worker.generator.read(&key), &mut own.read_after),
        };
        is_again = !is_left_out && !session.perform(&op).await;
        if !is_again {
            *after = Some(session.now().saturating_sub(began));
            is_locked = false;
            continue;
        }

        is_locked = others.is_complete();
        if session.now().saturating_sub(began) >= bound / 2
            && let Some(other) = other_keys.next()
        {
            try_other_key(&mut session, other, began, &mut others).await;
        }
        session
            .sleep_until(session.now().saturating_add(PAUSE_BETWEEN_ATTEMPTS))
            .await;
    }

    let (served, obstacle) = match (own.is_complete(), others.is_complete()) {
        (false, true) if is_locked => (own, Some(Obstacle::LockedKey(key))),
        // The node has recovered at the last moment.
        (false, true) => (others, None),
        _ if own.write_after.is_none() && others.read_after.is_some() => (own, Some(Obstacle::ReadOnly)),
        _ => (own, None),
    };
    NodeProgress {
        node,
        write_after: served.write_after,
        read_after: served.read_after,
        obstacle,
        counts: session.counts,
        stall: session.stall,
    }
}

/// Tries once each of a write and a read that has not been `served` yet.
async fn try_other_key<E: Env, C: Client, R: Recorder>(
    session: &mut Session<'_, E, C, R>,
    key: &str,
    began: Duration,
    served: &mut Served,
) {
    for (is_write, after) in [(true, &mut served.write_after), (false, &mut served.read_after)] {
        if after.is_none() && session.connect().await {
            let generator = &mut session.worker.generator;
            let op = if is_write {
                generator.write(key)
            } else {
                generator.read(key)
            };
            let is_ok = session.perform(&op).await;
            *after = is_ok.then(|| session.now().saturating_sub(began));
        }
    }
}

/// Says what a node has failed to do, if anything.
fn describe_lack(progress: &NodeProgress) -> Option<String> {
    let write = progress.write_after.is_some();
    let read = progress.read_after.is_some();
    Some(match (&progress.obstacle, write, read) {
        (_, true, true) => return None,
        (Some(Obstacle::LockedKey(key)), false, _) => {
            format!("served other keys, but did not complete a write to {key}")
        }
        (Some(Obstacle::LockedKey(key)), true, _) => format!("served other keys, but did not complete a read of {key}"),
        (Some(Obstacle::ReadOnly), ..) | (None, false, true) => "did not complete a write".to_owned(),
        (None, false, false) => "did not complete a write or a read".to_owned(),
        (None, true, false) => "did not complete a read".to_owned(),
    })
}

/// Returns the property that every node completes a write and a read within `bound` after the heal.
/// Inconclusive rather than violated if Tribunal itself was stalled for a large part of that time.
pub fn progress_property(nodes: &[NodeProgress], bound: Duration) -> Property {
    let mut by_lack: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
    for (lack, node) in nodes.iter().filter_map(|one| Some((describe_lack(one)?, one.node))) {
        by_lack.entry(lack).or_default().insert(node);
    }
    let mut late = Vec::from_iter(
        by_lack
            .into_iter()
            .map(|(lack, nodes)| format!("{} {lack}", listed(nodes))),
    );
    late.sort();

    let stall = nodes.iter().map(|progress| progress.stall).max().unwrap_or_default();
    let slowest = nodes
        .iter()
        .filter_map(|progress| Some((progress.write_after?.max(progress.read_after?), progress.node)))
        .max();
    let (verdict, detail) = match slowest {
        _ if nodes.is_empty() => (Outcome::Vacuous, "no node was probed".to_owned()),
        Some((after, node)) if late.is_empty() => (
            Outcome::Pass,
            format!(
                "every node completed a write and a read within {:.2} s ({node} was the slowest)",
                after.as_secs_f64()
            ),
        ),
        _ => {
            let what = format!("{} within {:.0} s", late.join(", "), bound.as_secs_f64());
            if stall > bound / STALL_SHARE {
                let stalled = format!(
                    "{what}, but Tribunal itself was stalled for {:.1} s",
                    stall.as_secs_f64()
                );
                (Outcome::Unknown, stalled)
            } else {
                (Outcome::Fail, what)
            }
        }
    };
    Property {
        id: "progress-after-heal".to_owned(),
        title: "Every node recovers after the faults end".to_owned(),
        class: PropertyClass::Liveness,
        verdict,
        detail,
    }
}

/// If Tribunal was stalled for more than this fraction of the bound, the verdict on progress is inconclusive.
const STALL_SHARE: u32 = 4;

/// The result of the final reads through one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReads {
    /// The node.
    pub node: NodeId,
    /// The keys that were read successfully.
    pub read: BTreeSet<String>,
    /// The keys that were not read within the bound.
    pub unread: BTreeSet<String>,
    /// Numbers of operations by result.
    pub counts: Counts,
}

/// Reads each of `keys` through the client's node until one read of it has succeeded, or until no further key has been
/// read for `bound`. Each attempt is an operation of its own; a key that fails does not hold up the others.
pub async fn final_reads<E: Env, C: Client, R: Recorder>(
    worker: &mut Worker<E, C, R>,
    keys: &BTreeSet<String>,
    bound: Duration,
) -> NodeReads {
    let node = worker.client.node();
    let mut session = Session::new(worker, bound);
    let mut unread = keys.clone();
    let mut is_again = false;
    while !unread.is_empty() && !session.is_over() {
        let mut read = BTreeSet::new();
        for key in &unread {
            if !is_again && session.skips_next() {
                read.insert(key.clone());
                continue;
            }
            if !session.connect().await {
                break;
            }
            loop {
                let op = session.worker.generator.read(key);
                if !session.perform(&op).await {
                    break;
                }
                if session.worker.generator.is_read_out(key) {
                    read.insert(key.clone());
                    // A long run can leave more keys than one client reads within the bound.
                    session.reset_deadline(bound);
                    break;
                }
                session
                    .sleep_until(session.now().saturating_add(session.worker.generator.reread_delay()))
                    .await;
                if session.is_over() {
                    break;
                }
            }
        }
        let complete = read.len() == unread.len();
        is_again = true;
        unread.retain(|key| !read.contains(key));
        if !complete {
            session
                .sleep_until(session.now().saturating_add(PAUSE_BETWEEN_ATTEMPTS))
                .await;
        }
    }
    NodeReads {
        node,
        read: keys.difference(&unread).cloned().collect(),
        unread,
        counts: session.counts,
    }
}
