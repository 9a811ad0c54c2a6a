//! Compares the auditor's reader of durable disks with the store's own recovery, with which it shares no code.
//!
//! A node writes a random log: entries, votes, truncations, purges after snapshots, small segments. The power fails
//! again and again, with every kind of loss. After each step, a reader that continues from its last position must agree
//! with one that starts from nothing, and after each loss with what the store recovers.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::assert_matches;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use tribunal_checker::raft::{DurableLog, Location};
use tribunal_env::{AsyncRuntime as _, Env as _, Purpose, Stream};
use tribunal_history::evidence::{Ballot, Chain, Position};
use tribunal_history::{LogIndex, MemberId, NodeId, Term};
use tribunal_simulation::{Crash, Settings, SimEnv, SimRuntime, Simulation, UnsyncedWeights, World};
use tribunal_store::wal::{self, Entry, LogImage, SnapshotStore, Wal};
use tribunal_world_simulation::audit::DurableFiles;

const N1: NodeId = NodeId(1);

/// The log that each incarnation recovered, and the amount of work of all of them.
#[derive(Default)]
struct Progress {
    recovered: Vec<LogImage>,
    purges: u32,
    truncations: u32,
}

/// Runs one incarnation, which makes random requests until its power fails.
async fn write_at_random(env: SimEnv, progress: Arc<Mutex<Progress>>) {
    let settings = wal::Settings {
        segment_bytes: 4096,
        ..wal::Settings::default()
    };
    let (wal, image) = Wal::open(&env, settings).await.expect("recovers");
    let snapshots = SnapshotStore::open(&env).await.expect("opens");
    let mut last = image.last;
    let mut purged = image.purged;
    let mut kept: VecDeque<Position> = image.entries.iter().map(|entry| entry.position).collect();
    // Entries that a snapshot covers are never truncated again, so the purge is repeated if it was lost.
    if let Some(snapshot) = snapshots.current() {
        let index = snapshot.meta().last_chunk::<8>().expect("it ends with the index");
        let index = LogIndex(u64::from_le_bytes(*index));
        if let Some(at) = kept.iter().position(|position| position.index == index) {
            let upto = kept[at];
            drop(kept.drain(..=at));
            purged = Some(upto);
            wal.purge(upto, Box::new(|_| {})).await;
        }
    }
    let mut term = image.vote.map_or(Term(1), |vote| Term(vote.term.0 + 1));
    progress.lock().expect("unpoisoned").recovered.push(image);
    let mut rng = env.rng(Stream {
        purpose: Purpose::Workload,
        a: 1,
        b: 0,
    });
    loop {
        match rng.random_range(0..12) {
            0..=6 => {
                let mut entries = Vec::new();
                for _ in 0..rng.random_range(1..4) {
                    let bytes = if rng.random_ratio(1, 20) { 9_000 } else { 300 };
                    let payload = Bytes::from(vec![rng.random::<u8>(); rng.random_range(0..bytes)]);
                    let index = last.map_or(LogIndex(0), |last| LogIndex(last.index.0 + 1));
                    let before = last.map(|last| last.chain).unwrap_or_default();
                    let chain = wal::chain(before, term, index, &payload);
                    let position = Position { index, term, chain };
                    last = Some(position);
                    kept.push_back(position);
                    entries.push(Entry { position, payload });
                }
                wal.append(entries, Box::new(|_| {})).await;
            }
            7 => {
                term = Term(term.0 + 1);
                let ballot = Ballot {
                    term,
                    voted_for: MemberId(7),
                    committed: rng.random(),
                };
                wal.vote(ballot, Box::new(|_| {})).await;
            }
            8 => {
                if let Some(last) = last {
                    wal.committed(last.index, last.term).await;
                }
            }
            9 | 10 if !kept.is_empty() => {
                let cut = rng.random_range(0..kept.len());
                kept.truncate(cut);
                last = kept.back().copied().or(purged);
                wal.truncate(last, Box::new(|_| {})).await;
                progress.lock().expect("unpoisoned").truncations += 1;
            }
            11 if kept.len() > 3 => {
                let at = rng.random_range(0..kept.len());
                let upto = kept[at];
                // A snapshot only covers applied entries, which are durable.
                let is_durable = Arc::new(AtomicBool::new(false));
                wal.flush({
                    let is_durable = Arc::clone(&is_durable);
                    Box::new(move |result| is_durable.store(result.is_ok(), Ordering::Relaxed))
                })
                .await;
                while !is_durable.load(Ordering::Relaxed) {
                    SimRuntime::sleep(Duration::from_micros(100)).await;
                }
                let mut about = Vec::new();
                put_leb128(upto.chain, &mut about);
                about.extend_from_slice(&upto.index.0.to_le_bytes());
                let stored = snapshots
                    .write(&about, [Bytes::from_static(b"state")])
                    .await
                    .expect("written");
                snapshots.keep(upto.term, upto.index, 0, stored).await.expect("kept");
                drop(kept.drain(..=at));
                purged = Some(upto);
                wal.purge(upto, Box::new(|_| {})).await;
                progress.lock().expect("unpoisoned").purges += 1;
            }
            _ => {}
        }
        SimRuntime::sleep(Duration::from_micros(rng.random_range(0..800))).await;
    }
}

fn put_leb128(chain: Chain, out: &mut Vec<u8>) {
    let mut rest = chain.0;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn refresh_log(world: &World, log: &mut DurableLog) {
    world.with_durable(N1, |durable| log.refresh(&DurableFiles(durable)));
}

/// Checks that the reader agrees with one that starts from nothing.
fn same_as_from_nothing(world: &World, log: &DurableLog, case: &str) {
    let mut fresh = DurableLog::default();
    refresh_log(world, &mut fresh);
    assert_eq!(log.last(), fresh.last(), "{case}");
    assert_eq!(log.vote(), fresh.vote(), "{case}");
    assert_eq!(log.snapshot(), fresh.snapshot(), "{case}");
    assert_eq!(log.ends_early(), fresh.ends_early(), "{case}");
    for index in 0..=fresh.last().map_or(0, |last| last.index.0 + 1) {
        assert_eq!(log.position(LogIndex(index)), fresh.position(LogIndex(index)), "{case}");
    }
}

/// Checks that the reader agrees with what the store recovers.
fn same_as_recovered(log: &DurableLog, image: &LogImage, case: &str) {
    assert_eq!(log.ends_early(), None, "{case}");
    assert_eq!(log.vote(), image.vote, "{case}");
    assert_eq!(log.last(), image.last, "{case}");
    for entry in &image.entries {
        let Position { index, chain, .. } = entry.position;
        assert_eq!(log.position(index), Some(entry.position), "{case}");
        // The purge of entries that a snapshot covers may not have reached the disk.
        if log.snapshot().is_some_and(|snapshot| snapshot.index >= index) {
            assert_matches!(
                log.holds(index, chain),
                Some(Location::Snapshot(_)),
                "{case}: entry {index}"
            );
            continue;
        }
        assert_matches!(log.holds(index, chain), Some(Location::Log(_)), "{case}: entry {index}");
        assert_eq!(log.holds(index, Chain(chain.0 ^ 1)), None, "{case}: entry {index}");
    }
    let next = LogIndex(image.last.map_or(0, |last| last.index.0 + 1));
    assert_eq!(log.holds(next, Chain(0)), None, "{case}");
    if let Some(purged) = image.purged {
        assert_matches!(
            log.holds(purged.index, purged.chain),
            Some(Location::Snapshot(_)),
            "{case}"
        );
    }
}

#[test]
fn durable_log_reader_matches_store_recovery() {
    let mut work = (0, 0, 0);
    for seed in 1..=20 {
        let mut simulation = Simulation::new(Settings {
            seed,
            ..Settings::default()
        });
        let world = simulation.world();
        let mut disk = world.disk(N1);
        disk.unsynced = UnsyncedWeights {
            lost: 1,
            prefix: 3,
            reordered: 0,
            kept: 1,
        };
        world.set_disk(N1, disk);
        let progress = Arc::new(Mutex::new(Progress::default()));
        assert!(world.boot(N1, {
            let progress = Arc::clone(&progress);
            move |env| write_at_random(env, Arc::clone(&progress))
        }));
        let mut log = DurableLog::default();
        for incarnation in 0..8 {
            for step in 0..20 {
                simulation.run_for(Duration::from_millis(5)).expect("runs");
                refresh_log(&world, &mut log);
                if step % 5 == 0 {
                    same_as_from_nothing(
                        &world,
                        &log,
                        &format!("seed {seed}, incarnation {incarnation}, step {step}"),
                    );
                }
            }
            assert_eq!(world.findings().1, 0, "{:?}", world.findings());
            assert!(world.crash(N1, Crash::MACHINE));
            refresh_log(&world, &mut log);
            let case = format!("seed {seed}, after incarnation {incarnation}");
            same_as_from_nothing(&world, &log, &case);
            let recoveries = progress.lock().expect("unpoisoned").recovered.len();
            assert!(world.restart(N1));
            // Until the node has recovered, and not much longer.
            let mut before = DurableLog::default();
            refresh_log(&world, &mut before);
            while progress.lock().expect("unpoisoned").recovered.len() == recoveries {
                simulation.run_for(Duration::from_micros(50)).expect("runs");
            }
            let progress = progress.lock().expect("unpoisoned");
            same_as_recovered(&before, &progress.recovered[recoveries], &case);
        }
        let progress = progress.lock().expect("unpoisoned");
        work.0 += progress
            .recovered
            .iter()
            .map(|image| image.entries.len())
            .sum::<usize>();
        work.1 += progress.purges;
        work.2 += progress.truncations;
    }
    assert!(work.0 > 1_000 && work.1 > 100 && work.2 > 100, "{work:?}");
}
