//! The search is compared with brute force on registers whose reads depend on chains of indeterminate operations.

use crate::small::rounds;
use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::{Answer, Entry, Partition, Search, Wgl, brute, verify};
use tribunal_checker::spec::numbered::{NumberedRegister, Operation, Return};

/// Returns indeterminate changes, and then arbitrary results that compete for them. A correct store would rarely need
/// more than one chain, or make the search take another one.
fn competing_reads(draw: &mut Draw) -> Vec<Entry<NumberedRegister>> {
    let values = 3 + draw.below(3);
    let indeterminate = 4 + draw.below(6);
    let mut entries = Vec::new();
    for id in 0..indeterminate + 2 + draw.below(5) {
        let [one, other] = [(); 2].map(|()| draw.below(values) as u32);
        let is_required = id >= indeterminate;
        let (op, ret) = match (is_required, draw.below(10)) {
            (_, 0) => (Operation::Write(one), Return::Changed),
            (false, _) | (true, 1) => (Operation::Cas(one, other), Return::Changed),
            (true, 2) => (Operation::Cas(one, other), Return::Rejected),
            (true, _) => (Operation::Read, Return::Found(one)),
        };

        // The last digits make all moments different. Some indeterminate operations begin late.
        let begin = match is_required {
            true => 1 + id - indeterminate,
            false => draw.below(6).saturating_sub(3) * 2,
        };
        entries.push(Entry {
            id: id as usize,
            op,
            ret: is_required.then_some(ret),
            call: 100 * begin + id,
            end: is_required.then(|| 100 * (begin + draw.below(3)) + 50 + id),
        });
    }
    entries
}

#[test]
fn chains_of_indeterminate_operations_match_brute_force() {
    let mut draw = Draw::new(1);
    let mut legal = [0, 0];
    for round in 0..4 * rounds() {
        let entries = competing_reads(&mut draw);
        let expected = brute::by_sets(&entries, usize::MAX).expect("a few entries");
        legal[usize::from(expected)] += 1;

        let partition = Partition::new(None, &entries);
        let mut search = Wgl::new(&partition);
        match std::iter::repeat_with(|| search.advance(3)).flatten().next() {
            Some(Answer::Linearizable(order)) => verify(&partition.entries, &order).expect("a valid order"),
            _ => assert!(!expected, "round {round}: {entries:#?}"),
        }
    }
    assert!(legal.iter().all(|count| *count > rounds() / 2), "{legal:?}");
}
