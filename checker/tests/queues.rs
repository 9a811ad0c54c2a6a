//! The engine for queues is compared with trying every order, and decides long histories of busy queues at once.

use std::assert_matches;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tribunal_checker::linearizability::{Answer, Entry, Partition, brute, queues, verify};
use tribunal_checker::spec::fifo_queue::{Op, Ret};
use tribunal_checker::spec::{FifoQueue, Spec};

/// Generates operations of a few clients on a queue, with unique values. `lies` percent of the dequeues return a wrong
/// value, and `indeterminate` percent of the operations get no answer.
fn generate_entries(
    rng: &mut ChaCha8Rng,
    [operations, clients]: [usize; 2],
    [lies, indeterminate]: [u32; 2],
) -> Vec<Entry<FifoQueue>> {
    let mut queue = FifoQueue::default();
    let mut entries: Vec<Entry<FifoQueue>> = Vec::new();
    let mut open: Vec<Option<usize>> = vec![None; clients];
    let mut now = 0;
    while entries.len() < operations || open.iter().any(Option::is_some) {
        now += 1;
        let client = rng.random_range(0..clients);
        let Some(id) = open[client].take() else {
            if entries.len() < operations {
                open[client] = Some(entries.len());
                let op = match rng.random_range(0..2) {
                    0 => Op::Enqueue((entries.len() as i64).into()),
                    _ => Op::Dequeue,
                };
                entries.push(Entry {
                    id: entries.len(),
                    op,
                    ret: None,
                    call: now,
                    end: None,
                });
            }
            continue;
        };
        if rng.random_range(0..100) < indeterminate {
            if rng.random_range(0..2) == 0 {
                queue.invoke(&entries[id].op);
            }
            continue;
        }
        let response = queue.invoke(&entries[id].op);
        let lie = match rng.random_range(0..4) {
            0 => Ret::Out(None),
            _ => Ret::Out(Some(rng.random_range(0..entries.len() as i64).into())),
        };
        let ret = match response {
            Ret::Out(_) if rng.random_range(0..100) < lies => lie,
            response => response,
        };
        entries[id].ret = Some(ret);
        entries[id].end = Some(now);
    }
    entries
}

/// Tries 30,000 histories, or the number in `TRIBUNAL_DIFFERENTIAL`.
#[test]
fn queue_engine_matches_brute_force() {
    let mut rng = ChaCha8Rng::seed_from_u64(6);
    let mut legal = [0, 0];
    let mut open = 0;
    let rounds = std::env::var("TRIBUNAL_DIFFERENTIAL");
    let rounds = rounds.map_or(30_000, |rounds| rounds.parse().expect("a number of histories"));
    for round in 0..rounds {
        let size = [rng.random_range(1..=8), rng.random_range(1..=5)];
        let odds = [[0, 15, 40][rng.random_range(0..3)], [0, 15, 40][rng.random_range(0..3)]];
        let entries = generate_entries(&mut rng, size, odds);
        let expected = brute::try_every_order(&entries);
        legal[usize::from(expected)] += 1;
        match queues::decide(&Partition::new(None, &entries).entries) {
            Some(Answer::Linearizable(order)) => {
                assert!(expected, "round {round}: {entries:#?}");
                verify(&entries, &order).expect("a certificate that holds");
            }
            Some(Answer::NotLinearizable) => assert!(!expected, "round {round}: {entries:#?}"),
            None => {
                // Only an indeterminate dequeue may leave the verdict open.
                let is_unseen = |entry: &Entry<FifoQueue>| entry.op == Op::Dequeue && entry.ret.is_none();
                assert!(entries.iter().any(is_unseen), "round {round}: {entries:#?}");
                assert!(entries.iter().any(|entry| entry.ret == Some(Ret::Out(None))));
                open += 1;
            }
        }
    }
    assert!(open < rounds / 50, "{open} of {rounds} are left to a search");
    assert!(
        legal.iter().all(|count| *count > rounds / 10),
        "both kinds are there: {legal:?}"
    );
}

#[test]
fn long_concurrent_queue_history_needs_no_search() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut entries = generate_entries(&mut rng, [100_000, 20], [0, 1]);
    assert_matches!(
        queues::decide(&Partition::new(None, &entries).entries),
        Some(Answer::Linearizable(_))
    );
    // Swap two of the last values that came out.
    let outs: Vec<usize> = (0..entries.len())
        .filter(|index| matches!(entries[*index].ret, Some(Ret::Out(Some(_)))))
        .collect();
    let one = outs[outs.len() - 100];
    let other = outs[outs.len() - 1];
    let ret = entries[one].ret.clone();
    entries[one].ret = std::mem::replace(&mut entries[other].ret, ret);
    assert_eq!(
        queues::decide(&Partition::new(None, &entries).entries),
        Some(Answer::NotLinearizable)
    );
}
