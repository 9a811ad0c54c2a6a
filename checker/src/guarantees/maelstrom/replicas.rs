//! Eventual consistency: a read may be stale, but it invents nothing, and the final reads reflect every acknowledged
//! write.
//!
//! That is all that Maelstrom's workloads require. The `eventual-*` specifications also require the final reads to agree
//! with each other, even about indeterminate writes.

use std::marker::PhantomData;

use itertools::Itertools as _;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Seq, Text, text};

use super::{FinalRead, Guarantee, History, Violations, is_read};
use crate::spec::ParseOperation;
use crate::spec::fields::abbreviate_value;

/// The id and the title of the property of the `eventual-*` specifications.
pub(crate) const EVENTUAL: (&str, &str) = ("eventual", "Eventually consistent");

/// What is wrong with a final read.
pub(crate) struct FinalReadViolation<'a> {
    pub class: AnomalyClass,
    pub operations: Vec<&'a Operation>,
    pub sentence: Text,
}

/// A kind of object with replicas.
pub(crate) trait ReplicatedObject {
    /// The name and the summary of its `eventual-*` specification.
    const EVENTUAL: (&'static str, &'static str);

    /// Returns an error for a malformed operation.
    fn validate(specification: &'static str, operation: &Operation) -> Result<(), ParseOperation>;

    /// Reports reads of something that no client had written.
    fn check_reads<'a>(history: &History<'a>, found: &mut Violations<'a>);

    /// Returns a function that finds the acknowledged writes that a final read does not reflect.
    fn losses<'a>(history: &History<'a>) -> impl Fn(&'a Operation) -> Option<FinalReadViolation<'a>>;

    /// Returns true if two reads show the same state.
    fn is_same(one: &Operation, other: &Operation) -> bool;

    /// Returns true if a node may still be catching up, given two of its reads in a row.
    fn is_changing(before: &Operation, read: &Operation) -> bool {
        !Self::is_same(before, read)
    }

    /// Returns false for a write whose loss no read could show.
    fn has_effect(_write: &Operation) -> bool {
        true
    }

    /// Describes a history whose final reads are all correct.
    fn describe_pass(history: &History<'_>, final_reads: usize) -> String;
}

/// The guarantee that the replicas of an object converge.
pub(crate) struct EventualConvergence<R>(PhantomData<R>);

impl<R: ReplicatedObject> Guarantee for EventualConvergence<R> {
    const NAME: &'static str = R::EVENTUAL.0;
    const SUMMARY: &'static str = R::EVENTUAL.1;
    const PROPERTY: (&'static str, &'static str) = EVENTUAL;
    const IS_PER_KEY: bool = true;
    const MUST_AGREE: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        check_replicated_object::<R>(Self::NAME, Self::MUST_AGREE, history, found)
    }
}

/// Checks one object; see [`Guarantee::check`].
pub(super) fn check_replicated_object<'a, R: ReplicatedObject>(
    specification: &'static str,
    must_agree: bool,
    history: &History<'a>,
    found: &mut Violations<'a>,
) -> Result<(Outcome, String), ParseOperation> {
    for operation in &history.operations {
        R::validate(specification, operation)?;
    }
    let earlier_violations = found.count();
    R::check_reads(history, found);

    let reads = history.final_reads(R::is_changing);
    let mut behind = Vec::new();
    if !must_agree {
        let loss_in = R::losses(history);
        for &FinalRead { read, is_changing } in &reads {
            match loss_in(read) {
                Some(loss) if is_changing && loss.class == AnomalyClass::LostWrite => behind.push(read),
                Some(loss) => found.add(loss.class, &loss.operations, || loss.sentence),
                None => {}
            }
        }
    } else if found.count() == earlier_violations {
        let reads = reads.iter().map(|one| one.read).collect_vec();
        if let Some(loss) =
            find_convergence_violation::<R>(history, &reads).filter(|_| !had_converged::<R>(history, &reads))
        {
            found.add(loss.class, &loss.operations, || loss.sentence);
        }
    }

    let missing_reads = history
        .missing_final_reads("read")
        .filter(|_| !must_agree || reads.is_empty());
    Ok(
        if !history
            .writes()
            .any(|write| write.ending == Ending::Ok && R::has_effect(write))
        {
            found.no_writes()
        } else if let Some(reason) = missing_reads {
            (Outcome::Vacuous, reason)
        } else if reads.is_empty() {
            (
                Outcome::Vacuous,
                "the last final read of every client was indeterminate".to_owned(),
            )
        } else if !behind.is_empty() {
            let nodes = behind.iter().map(|read| read.node).sorted().dedup().join(", ");
            (
                Outcome::Unknown,
                format!("{nodes} had not converged yet; raise --recovery-time"),
            )
        } else if found.count() > 0 {
            (Outcome::Fail, String::new())
        } else {
            (Outcome::Pass, R::describe_pass(history, reads.len()))
        },
    )
}

/// Returns what is wrong if these reads show the final states of their nodes.
fn find_convergence_violation<'a, R: ReplicatedObject>(
    history: &History<'a>,
    reads: &[&'a Operation],
) -> Option<FinalReadViolation<'a>> {
    let loss = reads.iter().copied().find_map(R::losses(history));

    let quiet = history.last_write_seq();
    let mut comparable = reads.iter().copied().filter(|read| Some(read.invoked) > quiet);
    let first = comparable.next();
    let Some((first, other)) =
        first.and_then(|first| Some((first, comparable.find(|other| !R::is_same(first, other))?)))
    else {
        return loss;
    };

    let [one, two] = [first, other].map(|read| {
        text!(
            "the {} returned {}",
            history.describe_final_read(read),
            abbreviate_value(&read.output)
        )
    });
    let mut divergence = FinalReadViolation {
        class: AnomalyClass::MembersDiffer,
        operations: vec![first, other],
        sentence: text!("The replicas did not converge after the last write: {one}, but {two}."),
    };
    if let Some(loss) = loss {
        divergence.sentence += &text!(" {}", loss.sentence);
        divergence.operations.extend(loss.operations);
    }
    Some(divergence)
}

/// Returns the last read of each node among those that began after all writes and before `end`.
fn last_reads<'a>(history: &History<'a>, end: Seq) -> Vec<&'a Operation> {
    let quiet = history.last_write_seq();
    let reads = history
        .operations
        .iter()
        .copied()
        .filter(|one| is_read(one) && one.ending == Ending::Ok);
    reads
        .filter(|read| Some(read.invoked) > quiet && read.invoked < end)
        .rev()
        .unique_by(|read| read.node)
        .collect()
}

/// Returns true if a run saw the nodes of these final reads converge just before. It stops waiting at that point,
/// although a store may still pick a stale replica for any single read.
fn had_converged<R: ReplicatedObject>(history: &History<'_>, reads: &[&Operation]) -> bool {
    let Some((healed, end)) = history.healed.zip(history.finals_after) else {
        return false;
    };
    let before = last_reads(history, end);
    let is_covered = |read: &&Operation| {
        before
            .iter()
            .any(|other| other.node == read.node && other.invoked > healed)
    };
    reads.iter().all(is_covered) && find_convergence_violation::<R>(history, &before).is_none()
}

/// Returns the number of keys whose latest reads have not converged.
pub(crate) fn count_unconverged_keys<R: ReplicatedObject>(operations: &[Operation]) -> usize {
    let objects = History::split_by_object(&[], operations, true);
    objects
        .iter()
        .filter(|object| find_convergence_violation::<R>(object, &last_reads(object, Seq(u64::MAX))).is_some())
        .count()
}
