//! Histories of registers that list one session after the other, without times. They are too long for brute force, so
//! that vector clocks share their columns and the search for a version order has to learn from conflicts.

use std::collections::BTreeSet;

use itertools::Itertools;
use tribunal_checker::generate::Draw;
use tribunal_checker::{Consistency, HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Ending, Outcome};

use super::history::{Txn, check_transactions, concurrent_txns, events};

/// A transaction that reads and then writes. Its number in the order of execution is the value that it writes.
#[derive(Clone, Debug)]
struct ExecutedTxn {
    session: u32,
    /// The key, and the writer of the value unless it is the initial one.
    reads: Vec<(char, Option<usize>)>,
    writes: Vec<char>,
}

/// Runs transactions one at a time. With a probability of `stale` percent, a read misses the last write of its key.
fn execute(draw: &mut Draw, count: usize, sessions: u64, keys: u64, stale: u64) -> Vec<ExecutedTxn> {
    let mut txns: Vec<ExecutedTxn> = Vec::new();
    for _ in 0..count {
        let mut some_keys = || {
            let keys = (0..draw.below(4)).map(|_| char::from_u32(0x4e00 + draw.below(keys) as u32).unwrap());
            keys.unique().collect_vec()
        };
        let read = some_keys();
        let mut writes = some_keys();
        writes.extend((read.is_empty() && writes.is_empty()).then_some('z'));
        let reads = read.into_iter().map(|key| {
            let mut writers = txns.iter().positions(|txn| txn.writes.contains(&key));
            (key, writers.nth_back(usize::from(draw.percent(stale as _))))
        });
        let reads = reads.collect();
        let session = draw.below(sessions) as u32;
        txns.push(ExecutedTxn { session, reads, writes });
    }
    txns
}

fn verdict(txns: &[ExecutedTxn], model: Consistency, options: &Options) -> HistoryVerdict {
    let by_session = txns.iter().enumerate().sorted_by_key(|(_, txn)| txn.session);
    let recorded = (0..).zip(by_session).map(|(at, (number, txn))| {
        let value = |writer: Option<usize>| writer.map_or(String::new(), |writer| writer.to_string());
        let reads = txn
            .reads
            .iter()
            .map(|(key, writer)| format!("r{key}={}", value(*writer)));
        Txn {
            process: txn.session,
            began: 2 * at,
            ended: 2 * at + 1,
            ending: Ending::Ok,
            steps: reads
                .chain(txn.writes.iter().map(|key| format!("w{key}={number}")))
                .join(" "),
        }
    });
    check("rw-register", &events(&recorded.collect_vec()), &options.under(model)).unwrap()
}

/// Decides causal consistency with the whole causal past of each transaction, and an edge for every visible write.
fn is_causal(txns: &[ExecutedTxn]) -> bool {
    let mut pasts = Vec::<BTreeSet<usize>>::new();
    let mut edges = Vec::new();
    for (reader, txn) in txns.iter().enumerate() {
        let before = txns[..reader].iter().rposition(|other| other.session == txn.session);
        let direct = txn.reads.iter().filter_map(|(_, writer)| *writer).chain(before);
        let past: BTreeSet<usize> = direct.flat_map(|one| pasts[one].iter().copied().chain([one])).collect();
        for (&visible, (key, source)) in past.iter().cartesian_product(&txn.reads) {
            if txns[visible].writes.contains(key) && *source != Some(visible) {
                let Some(source) = source else { return false };
                edges.push((visible, *source));
            }
        }
        edges.extend(past.iter().map(|visible| (*visible, reader)));
        pasts.push(past);
    }
    while !edges.is_empty() {
        let targets = edges.iter().map(|(_, to)| *to).collect::<BTreeSet<_>>();
        let count = edges.len();
        edges.retain(|(from, _)| targets.contains(from));
        if edges.len() == count {
            return false;
        }
    }
    true
}

#[test]
fn causal_check_matches_naive_definition() {
    let mut draw = Draw::new(1);
    let mut outcomes = [0, 0];
    for round in 0..crate::support::cases(1_200u64) {
        let txns = execute(&mut draw, 30, 2 + round % 17, 4 + round % 7, 3 + round % 20);
        // With so little memory, each pass has one column.
        let memory_bytes = if round % 2 == 0 { 1 } else { 1 << 30 };
        let options = Options {
            memory_bytes,
            ..Options::default()
        };
        let verdict = verdict(&txns, Consistency::Causal, &options);
        let expected = is_causal(&txns);
        assert_eq!(
            verdict.outcome == Outcome::Pass,
            expected,
            "{}: {txns:?}",
            verdict.detail
        );
        assert!(
            verdict.findings.iter().all(|finding| finding.minimised.proved_again),
            "{verdict:?}"
        );
        outcomes[usize::from(expected)] += 1;
    }
    assert!(outcomes.iter().all(|count| *count > 30), "{outcomes:?}");
}

const SEARCHED: [Consistency; 4] = [
    Consistency::SnapshotIsolation,
    Consistency::StrongSessionSnapshotIsolation,
    Consistency::Serializable,
    Consistency::StrongSessionSerializable,
];

#[test]
fn serial_history_passes_and_planted_anomaly_is_minimized() {
    for (keys, model) in [10, 200].into_iter().cartesian_product(SEARCHED) {
        let mut txns = execute(&mut Draw::new(keys), 1_000, 20, keys, 0);
        let valid = verdict(&txns, model, &Options::default());
        assert_eq!(
            (valid.outcome, valid.certificates_verified),
            (Outcome::Pass, 1),
            "{model}: {}",
            valid.detail
        );
        // No single read shows which of the two writers came first.
        for writer in [800, 805] {
            txns[writer].writes.extend(['x', 'y']);
        }
        txns[810].reads.extend([('x', Some(800)), ('y', Some(805))]);
        let invalid = verdict(&txns, model, &Options::default());
        assert!(
            invalid.detail.as_str().starts_with("violates snapshot-isolation"),
            "{model}: {}",
            invalid.detail
        );
        let finding = &invalid.findings[0];
        assert_eq!(
            (finding.class, finding.operations.len()),
            (AnomalyClass::GSingle, 3),
            "{}",
            finding.sentence
        );
    }
}

/// A refutation of a history that has an order would be a false alarm, and no replay guards against that.
#[test]
fn serial_history_passes_regardless_of_session_order() {
    let mut draw = Draw::new(2);
    for round in 0..crate::support::cases(200u64) {
        let shuffled = shuffle(&execute(&mut draw, 60, 4, 3 + round % 12, 0), &mut draw);
        for model in [Consistency::SnapshotIsolation, Consistency::Serializable] {
            let verdict = verdict(&shuffled, model, &Options::default());
            assert_eq!(
                verdict.outcome,
                Outcome::Pass,
                "{model}: {}: {shuffled:?}",
                verdict.detail
            );
        }
    }
}

/// Lists the same transactions in a random order.
fn shuffle(txns: &[ExecutedTxn], draw: &mut Draw) -> Vec<ExecutedTxn> {
    let order = (0..txns.len())
        .sorted_by_cached_key(|_| draw.below(1 << 30))
        .collect_vec();
    let moved = |old: usize| order.iter().position(|one| *one == old).unwrap();
    let mut shuffled = order.iter().map(|old| txns[*old].clone()).collect_vec();
    for (_, writer) in shuffled.iter_mut().flat_map(|txn| &mut txn.reads) {
        *writer = writer.map(moved);
    }
    shuffled
}

#[test]
fn reports_limit_that_ended_search() {
    let txns = execute(&mut Draw::new(3), 300, 20, 20, 0);
    let default = Options::default;
    for (options, flag) in [
        (
            Options {
                steps: 100,
                ..default()
            },
            "--check-steps",
        ),
        (
            Options {
                time: Some(std::time::Duration::ZERO),
                ..default()
            },
            "--check-time",
        ),
        (
            Options {
                memory_bytes: 0,
                ..default()
            },
            "--check-memory",
        ),
    ] {
        let verdict = verdict(&txns, Consistency::StrongSessionSerializable, &options);
        assert_eq!(verdict.outcome, Outcome::Unknown, "{flag}");
        assert!(
            verdict.detail.as_str().contains(&format!("raise {flag};")),
            "{}",
            verdict.detail
        );
    }
}

/// Each of the two transactions that append to z begins before the other commits, which only a chain of three
/// dependencies shows.
#[test]
fn unread_appends_must_not_overlap_under_snapshot_isolation() {
    for (other, expected) in [("az=2", Outcome::Fail), ("at=2", Outcome::Pass)] {
        let second = format!("rr= aq=1 {other}");
        let txns = concurrent_txns(&["rp= as=1 az=1", "ap=1", "rp=1 rq=", &second, "ar=1", "rr=1 rs="]);
        assert_eq!(
            check_transactions(&txns, Consistency::SnapshotIsolation).outcome,
            expected,
            "{other}"
        );
    }
}
