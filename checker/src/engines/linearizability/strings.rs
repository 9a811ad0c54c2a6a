//! Rewrites a history of appended strings as one of a register, using the order that the reads reveal.
//!
//! If each string is appended once, and each read can be split in only one way, a read names all operations that made
//! its value: the last write, and the appends since then in their order. The last of them identifies the value.
//!
//! ```text
//! put "p"                      write p
//! append "a"                   compare-and-set from p to a, since a read shows "a" right after "p"
//! append "b"                   write b, since no read shows it
//! get "pa"                     read a
//! ```
//!
//! An append that no read shows spoils the string until the next write, just like a write of a value that nothing
//! reads. If it is indeterminate, it may as well not have happened. A read that cannot be split, or that shows an append
//! after another part than an earlier read did, returns a value that nothing writes.
//!
//! One history is linearizable exactly if the other is, and by the same orders. With unique writes, `zones` then decides
//! it in the time of sorting it, however many clients there are.

use tribunal_history::Value;

use super::{Entry, initial};
use crate::spec::numbered::{Number, NumberedRegister, Operation, Return};
use crate::spec::{Class, Spec};

/// A value that no operation writes.
const UNWRITTEN: Number = Number::MAX;

/// Returns an entry of a register for each of these entries; `None` if they are not those of such a string.
pub fn as_register<S: Spec>(entries: &[&Entry<S>]) -> Option<Vec<Entry<NumberedRegister>>> {
    let mut parts = StringParts::new(entries)?;

    // The reads come first, since they determine what an append means.
    let mut register = Vec::with_capacity(entries.len());
    for entry in entries {
        let found = match S::is_read(&entry.op, entry.ret.as_ref()).then(|| entry.class()) {
            Some(Class::Read(Some(Value::Text(text)))) if entry.is_required() => Some(parts.read(&text)?),
            Some(_) if entry.ret.is_some() => return None,
            _ => None,
        };
        register.push(entry.with_operation((Operation::Read, found.map(Return::Found))));
    }

    for (number, part) in (0..).zip(&parts.all) {
        for &index in &part.writers {
            let entry = &mut register[index as usize];
            entry.op = match part.follows {
                Some(before) => Operation::Cas(before, number),
                None if number >= parts.first_appended && !entry.is_required() => continue,
                None => Operation::Write(number),
            };
            entry.ret = entry.end.map(|_| Return::Changed);
        }
    }
    Some(register)
}

/// The strings that a value can consist of, by their numbers: the initial one, the written ones, the appended ones.
struct StringParts {
    all: Vec<Part>,
    first_appended: Number,
    written: PrefixIndex,
    appended: PrefixIndex,
    /// For each position in the string that is being read, the ways to split the string up to there.
    splits: Vec<Splits>,
}

#[derive(Default)]
struct Part {
    length: usize,
    /// The indexes of the entries that write or append it.
    writers: Vec<u32>,
    /// The part that a read has shown right before it.
    follows: Option<Number>,
}

#[derive(Clone, Copy, Default)]
struct Splits {
    count: u8,
    /// The last part of one of them.
    last: Number,
}

impl StringParts {
    fn new<S: Spec>(entries: &[&Entry<S>]) -> Option<Self> {
        let mut written = Vec::new();
        let mut appended = Vec::new();
        for (index, entry) in (0u32..).zip(entries) {
            if S::is_read(&entry.op, entry.ret.as_ref()) {
                continue;
            }
            match entry.class() {
                Class::Write(Value::Text(text)) => written.push((text, index)),
                Class::Grow(Value::Text(text)) if !text.is_empty() => appended.push((text, index)),
                _ => return None,
            }
        }
        let Value::Text(first) = initial::<S>(entries).value() else {
            return None;
        };
        appended.sort_unstable();
        if appended.is_empty() || appended.array_windows().any(|[one, next]| one.0 == next.0) {
            return None;
        }

        // A new register holds 0, so that is the number of the initial string.
        let mut all = vec![Part {
            length: first.len(),
            ..Part::default()
        }];
        let written = Self::number(&mut all, vec![(first, 0)], written);
        let first_appended = all.len() as Number;
        let appended = Self::number(&mut all, Vec::new(), appended);
        Some(Self {
            all,
            first_appended,
            written,
            appended,
            splits: Vec::new(),
        })
    }

    /// Adds a part for each different string of the `writers`, unless it is the one that is `known` already.
    fn number(all: &mut Vec<Part>, mut known: Vec<(String, Number)>, mut writers: Vec<(String, u32)>) -> PrefixIndex {
        writers.sort_unstable();
        for (text, index) in writers {
            let mut candidates = known.first().into_iter().chain(known.last());
            match candidates.find(|(other, _)| *other == text) {
                Some((_, number)) => all[*number as usize].writers.push(index),
                None => {
                    all.push(Part {
                        length: text.len(),
                        writers: vec![index],
                        follows: None,
                    });
                    known.push((text, all.len() as Number - 1));
                }
            }
        }
        PrefixIndex::new(known)
    }

    /// Notes the order of the parts in a string that was read, and returns its value; `None` if it has several splits.
    fn read(&mut self, text: &str) -> Option<Number> {
        self.split(text.as_bytes());
        let whole = self.splits[text.len()];
        if whole.count != 1 {
            return (whole.count == 0).then_some(UNWRITTEN);
        }

        let mut end = text.len();
        while self.splits[end].last >= self.first_appended {
            let part = &mut self.all[self.splits[end].last as usize];
            end -= part.length;
            if *part.follows.get_or_insert(self.splits[end].last) != self.splits[end].last {
                return Some(UNWRITTEN);
            }
        }
        Some(whole.last)
    }

    /// Counts the splits of each prefix of `text` into one written part and any number of appended ones.
    fn split(&mut self, text: &[u8]) {
        self.splits.clear();
        self.splits.resize(text.len() + 1, Splits::default());
        for (length, last) in self.written.prefixes_of(text) {
            self.splits[length] = Splits { count: 1, last };
        }

        for begin in 0..text.len() {
            let before = self.splits[begin].count;
            if before == 0 {
                continue;
            }
            for (length, last) in self.appended.prefixes_of(&text[begin..]) {
                let count = self.splits[begin + length].count.saturating_add(before);
                self.splits[begin + length] = Splits { count, last };
            }
        }
    }
}

/// Finds the words that a text begins with.
struct PrefixIndex {
    /// Different words with their numbers, sorted.
    words: Vec<(String, Number)>,
    /// For each word, the index of the longest other word that it begins with.
    shorter: Vec<Option<usize>>,
}

impl PrefixIndex {
    fn new(mut words: Vec<(String, Number)>) -> Self {
        words.sort();
        let mut shorter: Vec<Option<usize>> = Vec::with_capacity(words.len());
        for (index, (word, _)) in words.iter().enumerate() {
            let mut candidates = std::iter::successors(index.checked_sub(1), |other| shorter[*other]);
            let longest = candidates.find(|other| word.starts_with(&words[*other].0));
            shorter.push(longest);
        }
        Self { words, shorter }
    }

    /// Returns the length and the number of each word that `text` begins with.
    fn prefixes_of(&self, text: &[u8]) -> impl Iterator<Item = (usize, Number)> {
        // Everything that sorts between such a word and the text begins with that word too.
        let closest = self.words.partition_point(|(word, _)| word.as_bytes() <= text);
        std::iter::successors(closest.checked_sub(1), |index| self.shorter[*index])
            .map(|index| &self.words[index])
            .filter(move |(word, _)| text.starts_with(word.as_bytes()))
            .map(|(word, number)| (word.len(), *number))
    }
}
