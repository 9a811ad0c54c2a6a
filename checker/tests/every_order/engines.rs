//! Every engine and every specification is compared with trying every order.
//!
//! `cargo test --release -p tribunal-checker --test every_order engines` tries 25,000 small histories of each kind,
//! or the number in `TRIBUNAL_DIFFERENTIAL`, and different ones for each `TRIBUNAL_DIFFERENTIAL_SLICE`. In addition,
//! valid histories are changed in one place, and checked again.

use std::ops::Deref;
use std::sync::LazyLock;

use crate::small::{HistoryOdds, rounds, small, small_history_with_size};
use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::revision_order::{self, Verdict};
use tribunal_checker::linearizability::{
    Answer, Entry, Partition, Search, Wgl, brute, greedy, prefix_conflict, verify, window, zones,
};
use tribunal_checker::minimise::minimise;
use tribunal_checker::spec::etcd_kv::{self, Compare, Comparison, EtcdKv, Range, Request, Target, Txn};
use tribunal_checker::spec::multi_register::Part;
use tribunal_checker::spec::{
    CasRegister, Counter, FifoQueue, Kv, MultiRegister, Mutex, ReentrantMutex, Register, Set, Spec, UniqueIds,
    UnorderedQueue, cas_register, counter, fifo_queue, kv, multi_register, mutex, reentrant_mutex, register, set,
    unique_ids, unordered_queue,
};
use tribunal_history::Value;

/// Returns the random source for a kind of histories: the seed is the number of the kind, combined with the slice of a
/// long test in `TRIBUNAL_DIFFERENTIAL_SLICE`.
fn seeded_draw(kind: u64) -> Draw {
    let slice = std::env::var("TRIBUNAL_DIFFERENTIAL_SLICE");
    let slice = slice.map_or(0_u64, |slice| {
        slice.parse().expect("TRIBUNAL_DIFFERENTIAL_SLICE is a number")
    });
    Draw::new(kind | (slice << 32))
}

/// With `TRIBUNAL_DIFFERENTIAL_ENGINE=greedy`, only that engine is compared, which takes a fraction of the time.
static ONLY_GREEDY: LazyLock<bool> = LazyLock::new(|| {
    std::env::var("TRIBUNAL_DIFFERENTIAL_ENGINE").is_ok_and(|engine| ["greedy", "straight"].contains(&engine.as_str()))
});

/// Runs a search in small steps, and verifies its certificate. Returns the verdict.
fn search_and_verify<S: Spec>(entries: &[&Entry<S>], mut search: impl Search) -> bool {
    loop {
        if let Some(answer) = search.advance(7) {
            return is_legal(entries, &answer);
        }
    }
}

fn is_legal<S: Spec, O: Deref<Target = [u32]>>(entries: &[&Entry<S>], answer: &Answer<O>) -> bool {
    match answer {
        Answer::NotLinearizable => false,
        Answer::Linearizable(order) => {
            verify(entries, order).expect("a certificate that holds");
            true
        }
    }
}

/// Returns whether some part that begins with a write is illegal.
fn has_illegal_subhistory<S: Spec>(partition: &Partition<'_, S>) -> bool {
    (0..partition.entries.len() as u32).any(|blocked| {
        window::refutes(&partition.entries, blocked, window::WRITES_MAX, 1_000)
            .0
            .is_some()
    })
}

/// The numbers of histories by verdict and by engine.
#[derive(Debug, Default)]
struct VerdictCounts {
    legal: u64,
    illegal: u64,
    zones: u64,
    greedy: u64,
    prefix_conflicts: u64,
    windows: u64,
}

impl VerdictCounts {
    /// Checks a history by every engine and by trying every order.
    fn check<S: Spec + std::fmt::Debug>(&mut self, entries: Vec<Entry<S>>) {
        let expected = brute::try_every_order(&entries);
        let partition = Partition::new(None, &entries);
        let entries = &partition.entries;
        *if expected { &mut self.legal } else { &mut self.illegal } += 1;
        match greedy::walk(entries).0 {
            Ok(order) => {
                self.greedy += 1;
                verify(entries, &order).expect("a certificate that holds");
                assert!(expected, "the greedy linearization: {entries:#?}");
            }
            Err(stuck) => assert!(!stuck.is_refuted || !expected, "the greedy linearization: {entries:#?}"),
        }
        if prefix_conflict::refutes(entries, 0) {
            self.prefix_conflicts += 1;
            assert!(!expected, "what grew: {entries:#?}");
        }
        if *ONLY_GREEDY {
            return;
        }
        assert_eq!(
            search_and_verify(entries, Wgl::new(&partition)),
            expected,
            "depth first: {entries:#?}"
        );
        let is_refuted = has_illegal_subhistory(&partition);
        self.windows += u64::from(is_refuted);
        assert!(!is_refuted || !expected, "a window: {entries:#?}");
        if let Some(answer) = zones::decide(entries) {
            self.zones += 1;
            assert_eq!(is_legal(entries, &answer), expected, "zones: {entries:#?}");
        }
    }

    fn assert_both_verdicts_occur(&self) {
        let least = rounds() / 100;
        assert!(
            self.legal > least && self.illegal > least,
            "both kinds are there: {self:?}"
        );
        assert!(
            self.greedy > self.legal / 2,
            "the greedy linearization explains most: {self:?}"
        );
    }
}

/// Checks histories of a specification, and each legal one again with one change.
fn compare_with_brute_force<S: Spec + std::fmt::Debug>(
    kind: u64,
    mut op: impl FnMut(&mut Draw, usize) -> S::Op,
) -> VerdictCounts {
    let mut draw = seeded_draw(kind);
    let mut tally = VerdictCounts::default();
    for _ in 0..rounds() {
        let odds = HistoryOdds::any(&mut draw);
        let entries = small::<S>(&mut draw, 6, odds, &mut op);
        if odds.lies == 0 {
            tally.check(mutate_history(&mut draw, &entries));
        }
        tally.check(entries);
    }
    tally.assert_both_verdicts_occur();
    tally
}

/// Replaces one result by another one, shortens one interval, or repeats one operation.
fn mutate_history<S: Spec>(draw: &mut Draw, entries: &[Entry<S>]) -> Vec<Entry<S>> {
    let mut entries = entries.to_vec();
    let any = |draw: &mut Draw, entries: &[Entry<S>]| draw.below(entries.len() as u64) as usize;
    let one = any(draw, &entries);
    let other = any(draw, &entries);
    match draw.below(3) {
        0 if entries[one].end.is_some() && entries[other].end.is_some() => {
            entries[one].ret = entries[other].ret.clone();
        }
        1 if entries[one].end.is_some() => entries[one].end = Some(entries[one].call + 1),
        _ => {
            let mut again = entries[one].clone();
            again.id = entries.len();
            // No two events are at the same moment, and all others are at even ones.
            again.call += 1;
            again.end = again.end.map(|end| end + 1);
            entries.push(again);
        }
    }
    entries
}

/// Checks longer histories with many indeterminate operations by the searches, and compares them with exact sets of
/// linearized operations: remembered dead ends only matter if configurations have different pasts.
fn compare_with_breadth_first_search<S: Spec + std::fmt::Debug>(
    seed: u64,
    clients: u64,
    mut op: impl FnMut(&mut Draw, usize) -> S::Op,
) {
    let mut draw = Draw::new(seed);
    let mut legal = 0;
    let mut illegal = 0;
    let mut windows = 0;
    for round in 0..rounds() / 20 {
        let odds = HistoryOdds {
            lies: [10, 30][draw.below(2) as usize],
            indeterminate: [10, 30][draw.below(2) as usize],
            erased: 0,
        };
        let entries = small_history_with_size::<S>(&mut draw, 12, clients, odds, &mut op);
        let Some(expected) = brute::by_sets(&entries, 10_000) else {
            continue;
        };
        let partition = Partition::new(None, &entries);
        let entries = &partition.entries;
        *if expected { &mut legal } else { &mut illegal } += 1;
        assert_eq!(
            search_and_verify(entries, Wgl::new(&partition)),
            expected,
            "round {round}, depth first: {entries:#?}"
        );
        let is_refuted = has_illegal_subhistory(&partition);
        windows += u64::from(is_refuted);
        assert!(!is_refuted || !expected, "round {round}, a window: {entries:#?}");
        // A legal history stays legal when operations are left out.
        let minimal = minimise(&partition, 100_000);
        assert_eq!(
            minimal.proved_again,
            Some(!expected),
            "round {round}: {entries:#?} became {minimal:#?}"
        );
    }
    let least = rounds() / 200;
    assert!(legal > least && illegal > least, "both kinds: {legal} and {illegal}");
    assert!(windows > illegal / 4, "a part tells of {windows} of {illegal}");
}

#[test]
fn registers_with_many_timeouts_match_brute_force() {
    compare_with_breadth_first_search::<CasRegister>(21, 3, |draw, _| {
        let mut value = || Value::Int(draw.below(3) as i64);
        let expect = value();
        let to = value();
        let action = match draw.below(4) {
            0..2 => cas_register::Action::Read,
            2 => cas_register::Action::Write(to),
            _ => cas_register::Action::Cas { expect, value: to },
        };
        cas_register::Op { key: None, action }
    });
}

#[test]
fn strings_with_many_timeouts_match_brute_force() {
    compare_with_breadth_first_search::<Kv>(22, 3, |draw, _| {
        let text = |draw: &mut Draw| ["a", "b", "ab", "ba"][draw.below(4) as usize].into();
        let action = match draw.below(20) {
            0..9 => kv::Action::Get,
            9..13 => kv::Action::Put(text(draw)),
            13 => kv::Action::Delete,
            _ => kv::Action::Append(text(draw)),
        };
        kv::Op {
            key: "k".into(),
            action,
        }
    });
}

#[test]
fn registers_match_brute_force() {
    let tally = compare_with_brute_force::<Register>(1, |draw, _| {
        let value = draw.below(3) as i64;
        match draw.below(3) {
            0 => register::Op::read("k"),
            1 => register::Op::write("k", value),
            _ => register::Op::cas("k", draw.below(3) as i64, value),
        }
    });
    assert!(*ONLY_GREEDY || tally.zones > 0);
    assert!(*ONLY_GREEDY || tally.windows > tally.illegal / 4, "{tally:?}");
}

/// Values that look alike are different.
#[test]
fn mixed_type_registers_match_brute_force() {
    let values = [
        Value::Int(1),
        Value::from("1"),
        Value::Literal(":1".to_owned()),
        Value::from(":1"),
        Value::set([Value::Int(1)]),
        Value::List(vec![Value::Int(1)]),
    ];
    compare_with_brute_force::<CasRegister>(23, |draw, _| {
        let mut value = || values[draw.below(values.len() as u64) as usize].clone();
        let expect = value();
        let to = value();
        let action = match draw.below(4) {
            0..2 => cas_register::Action::Read,
            2 => cas_register::Action::Write(to),
            _ => cas_register::Action::Cas { expect, value: to },
        };
        cas_register::Op { key: None, action }
    });
}

#[test]
fn unique_value_registers_match_brute_force() {
    let tally = compare_with_brute_force::<Register>(2, |draw, made| {
        let seen = |draw: &mut Draw| Some(draw.below(made as u64 + 1) as i64).filter(|value| *value > 0);
        match draw.below(3) {
            0 => register::Op::read("k"),
            1 => register::Op::write("k", made as i64 + 1),
            _ => register::Op::cas("k", seen(draw), made as i64 + 1),
        }
    });
    assert!(*ONLY_GREEDY || tally.zones > rounds() / 2, "{tally:?}");
}

#[test]
fn jepsen_registers_match_brute_force() {
    compare_with_brute_force::<CasRegister>(3, |draw, _| {
        let mut value = || match draw.below(3) {
            0 => Value::Null,
            value => Value::Int(value as i64),
        };
        let expect = value();
        let to = value();
        let action = match draw.below(3) {
            0 => cas_register::Action::Read,
            1 => cas_register::Action::Write(to),
            _ => cas_register::Action::Cas { expect, value: to },
        };
        cas_register::Op { key: None, action }
    });
}

#[test]
fn appended_strings_match_brute_force() {
    let tally = compare_with_brute_force::<Kv>(4, |draw, _| {
        let text = || ["a", "b", "ab"][draw.clone().below(3) as usize].into();
        let action = match draw.clone().below(7) {
            0..3 => kv::Action::Get,
            3 => kv::Action::Put(text()),
            4 => kv::Action::Delete,
            _ => kv::Action::Append(text()),
        };
        draw.bits();
        kv::Op {
            key: "k".into(),
            action,
        }
    });
    assert!(
        tally.prefix_conflicts > tally.illegal / 10,
        "two operations tell: {tally:?}"
    );
}

#[test]
fn unique_token_lists_match_brute_force() {
    compare_with_brute_force::<Kv>(5, |draw, made| kv::Op {
        key: "k".into(),
        action: match draw.below(2) {
            0 => kv::Action::Get,
            _ => kv::Action::Append(format!("{made},").into()),
        },
    });
}

#[test]
fn counters_match_brute_force() {
    compare_with_brute_force::<Counter>(6, |draw, _| match draw.below(2) {
        0 => counter::Op::Read,
        _ => counter::Op::Add(draw.below(3) as i64 - 1),
    });
}

#[test]
fn sets_match_brute_force() {
    compare_with_brute_force::<Set>(7, |draw, _| match draw.below(2) {
        0 => set::Op::Read,
        _ => set::Op::Add((draw.below(3) as i64).into()),
    });
}

#[test]
fn mutexes_match_brute_force() {
    compare_with_brute_force::<Mutex>(8, |draw, _| match draw.below(2) {
        0 => mutex::Op::Acquire,
        _ => mutex::Op::Release,
    });
}

#[test]
fn reentrant_mutexes_match_brute_force() {
    compare_with_brute_force::<ReentrantMutex>(8, |draw, _| {
        let who = (draw.below(2) as i64).into();
        match draw.below(2) {
            0 => reentrant_mutex::Op::Acquire(who),
            _ => reentrant_mutex::Op::Release(who),
        }
    });
}

#[test]
fn fifo_queues_match_brute_force() {
    compare_with_brute_force::<FifoQueue>(9, |draw, _| match draw.below(2) {
        0 => fifo_queue::Op::Dequeue,
        _ => fifo_queue::Op::Enqueue((draw.below(3) as i64).into()),
    });
}

#[test]
fn unordered_queues_match_brute_force() {
    compare_with_brute_force::<UnorderedQueue>(10, |draw, _| match draw.below(2) {
        0 => unordered_queue::Op::dequeue(1.into()),
        _ => unordered_queue::Op::enqueue(1.into()),
    });
}

#[test]
fn unique_ids_match_brute_force() {
    compare_with_brute_force::<UniqueIds>(11, |_, _| unique_ids::Op::generate(1.into()));
}

#[test]
fn multi_registers_match_brute_force() {
    compare_with_brute_force::<MultiRegister>(12, |draw, _| {
        let parts = 1 + draw.below(2);
        let part = |draw: &mut Draw| {
            let key = ["x", "y"][draw.below(2) as usize];
            match draw.below(2) {
                0 => Part::read(key),
                _ => Part::write(key, draw.below(2) as i64),
            }
        };
        multi_register::Op((0..parts).map(|_| part(draw)).collect())
    });
}

/// Draws a request on two keys.
fn random_etcd_request(draw: &mut Draw, made: usize) -> etcd_kv::Op {
    let key = |draw: &mut Draw| ["a", "b"][draw.below(2) as usize];
    // Values repeat now and then.
    let value = if draw.percent(70) {
        made as i64
    } else {
        draw.below(2) as i64
    };
    let put = |draw: &mut Draw| Request::Put {
        key: key(draw).into(),
        value: value.into(),
        lease: i64::from(draw.percent(15)) * 7,
    };
    etcd_kv::Op::Txn(match draw.below(10) {
        0..3 => Txn::get(key(draw)),
        3..6 => Txn::one(put(draw)),
        6 => Txn::one(Request::Range(Range {
            end: Some("c".into()),
            ..Range::one("a")
        })),
        7 => Txn::one(Request::Delete {
            key: key(draw).into(),
            end: draw.percent(30).then(|| "c".into()),
        }),
        8 if draw.percent(30) => return etcd_kv::Op::End { lease: 7 },
        _ => {
            let compared = key(draw);
            let (target, value) = match draw.below(3) {
                0 => (Target::Value, draw.below(made as u64 + 1) as i64),
                1 => (Target::Created, 0),
                _ => (Target::Modified, draw.below(4) as i64),
            };
            Txn {
                compares: vec![Compare {
                    key: compared.into(),
                    target,
                    is: [Comparison::Equal, Comparison::Differs][draw.below(2) as usize],
                    value: value.into(),
                }],
                then: vec![put(draw)].into(),
                otherwise: vec![Request::Range(Range::one(compared))].into(),
            }
        }
    })
}

/// Erases fields as different clients do: some record all numbers, some only the values, and some not even the
/// revision.
fn erase_random_fields(draw: &mut Draw, entries: &mut [Entry<EtcdKv>]) {
    let erases_numbers = draw.percent(60);
    for entry in entries {
        if draw.percent(2)
            && let Some(ret) = &mut entry.ret
            && let Some(revision) = &mut ret.revision
        {
            // A wrong revision, which the specification never returns.
            *revision += draw.below(2);
        }
        let answers = entry
            .ret
            .as_mut()
            .and_then(|ret| ret.txn.as_mut())
            .map(|txn| &mut txn.answers);
        for answer in answers.into_iter().flatten().filter(|_| erases_numbers) {
            match answer {
                etcd_kv::Answer::Range { kvs, .. } => kvs.iter_mut().for_each(|kv| {
                    kv.modified = None;
                    kv.created = None;
                    kv.version = None;
                    kv.lease = None;
                }),
                etcd_kv::Answer::Put { prev } => *prev = None,
                etcd_kv::Answer::Delete { prev, .. } => *prev = None,
                etcd_kv::Answer::Txn(_) => {}
            }
        }
    }
}

#[test]
fn etcd_revisions_match_brute_force() {
    let mut draw = seeded_draw(13);
    let mut decided = 0;
    let mut legal = 0;
    let mut left = 0;
    for round in 0..rounds() {
        let odds = HistoryOdds {
            erased: 0,
            ..HistoryOdds::any(&mut draw)
        };
        let mut entries = small::<EtcdKv>(&mut draw, 7, odds, random_etcd_request);
        erase_random_fields(&mut draw, &mut entries);
        let expected = brute::try_every_order(&entries);
        let partition = Partition::new(None, &entries);
        let verdict = |exclusive| revision_order::decide(&partition.entries, exclusive, 1_000_000);
        match verdict(true) {
            Verdict::Linearizable(order) => {
                assert!(expected, "round {round}: {entries:#?}");
                verify(&entries, &order).expect("a certificate that holds");
                decided += 1;
                legal += 1;
            }
            Verdict::Conflict(conflict) => {
                assert!(!expected, "round {round}: {conflict:?} in {entries:#?}");
                decided += 1;
            }
            Verdict::NotApplicable => left += 1,
            other => panic!("round {round}: {other:?}: {entries:#?}"),
        }
        // If others may have used the store, fewer verdicts are certain, but no other ones.
        match verdict(false) {
            Verdict::Linearizable(_) => assert!(expected, "round {round}: {entries:#?}"),
            Verdict::Conflict(conflict) => assert!(!expected, "round {round}: {conflict:?} in {entries:#?}"),
            _ => {}
        }
        if round % 8 == 0 {
            let entries = &partition.entries;
            assert_eq!(
                search_and_verify(entries, Wgl::new(&partition)),
                expected,
                "round {round}: {entries:#?}"
            );
        }
    }
    assert!(
        legal > rounds() / 10 && decided - legal > rounds() / 20,
        "both kinds: {legal} of {decided}"
    );
    assert!(left < rounds() / 20, "{left} left to others");
}
