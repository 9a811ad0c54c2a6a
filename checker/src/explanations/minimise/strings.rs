//! Drops the parts of an appended string that no read shows.
//!
//! An appended token stays in the string until the next write. So every read between an operation and the next write
//! contains what the operation wrote or appended. An operation whose token is in no read can therefore be removed from
//! every legal order, and the rest is legal as well. If it is indeterminate, it may also not have happened, so the
//! history is legal without it exactly if it is legal with it: it is dropped without a search.
//!
//! A token can also be removed **everywhere**, from the reads too, if its positions in them are known. An order that is
//! legal with the token is legal without it.

use std::collections::BTreeSet;

use itertools::Itertools;
use tribunal_history::Value;

use super::{IllegalityProver, drop_removable_entries};
use crate::explanations::tokens::{StringTokens, is_string_operation};
use crate::spec::Class;
use crate::spec::erased::Entry;

/// Returns the entries with few of their reads, and without most operations whose tokens are not in these. Returns all
/// of them if any operation is neither a read nor a change of a string.
pub(crate) fn drop_unobserved_writes(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    if !entries.iter().all(|entry| is_string_operation(&entry.class())) {
        return entries;
    }
    let reads = entries.iter().positions(|entry| entry.class().is_read()).collect();
    let entries = prover.smallest_illegal_subset(reads, |kept| restrict_to_reads(&entries, kept));
    let strings: Vec<String> = entries.iter().filter_map(read_result).collect();
    let can_go = |entry: &Entry| is_unobserved_write(entry, &strings);
    let unseen = entries.iter().positions(can_go).collect();
    drop_removable_entries(prover, entries, unseen)
}

/// Returns the entries with as few of the appended tokens as possible. Returns all of them if the reads cannot be split
/// into tokens: one token is a prefix of another, or an operation is neither a read nor a change of a string.
pub(crate) fn drop_tokens(prover: &mut IllegalityProver, entries: Vec<Entry>) -> Vec<Entry> {
    let Some(tokens) = StringTokens::from_entries(&entries) else {
        return entries;
    };
    let added = tokens.append_only_tokens();
    let build = |kept: &[String]| {
        // Tokens are sorted.
        let dropped = added.iter().filter(|token| kept.binary_search(token).is_err());
        tokens.entries_without_tokens(&entries, &dropped.map(String::as_str).collect())
    };
    // The violation may be a read that does not consist of tokens.
    if !prover.proves_illegal(&build(&added)) {
        return entries;
    }
    prover.smallest_illegal_subset(added.clone(), build)
}

/// Returns the string that the operation read, if it did.
fn read_result(entry: &Entry) -> Option<String> {
    entry.class().into_read_string()
}

/// Returns whether the operation wrote or appended something that is in none of the strings. An empty write is always
/// visible.
fn is_unobserved_write(entry: &Entry, strings: &[String]) -> bool {
    match entry.class() {
        Class::Write(Value::Text(made)) | Class::Grow(Value::Text(made)) => {
            !strings.iter().any(|text| text.contains(made.as_str()))
        }
        _ => false,
    }
}

/// Returns the entries with only these reads, and without indeterminate operations whose token is in none of them.
fn restrict_to_reads(entries: &[Entry], reads: &[usize]) -> Vec<Entry> {
    let strings: Vec<String> = reads.iter().filter_map(|&index| read_result(&entries[index])).collect();
    let reads: BTreeSet<usize> = reads.iter().copied().collect();
    let stays = |(index, entry): &(usize, &Entry)| match entry.class() {
        Class::Read(_) => reads.contains(index),
        _ => entry.is_required() || !is_unobserved_write(entry, &strings),
    };
    let left = entries.iter().enumerate().filter(stays);
    left.map(|(_, entry)| entry.clone()).collect()
}
