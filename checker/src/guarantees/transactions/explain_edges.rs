//! Explains in words why one transaction comes before another, using only the recorded operations.
//!
//! Such an explanation is derived from the operations and not from the graph, so a cycle with an explanation for every
//! edge is proved a second time.

use tribunal_history::finding::CitedStep;
use tribunal_history::text::plural;
use tribunal_history::time::moment;
use tribunal_history::{Ending, Operation, Text, Value, text};

use super::direct_anomalies::{describe_transaction, format_value};
use super::graph::kind;
use super::nodes::completion_position;
use super::parse::{ObjectKind, ReadResult, Step, Transactions};
use crate::explanations::explain::phrase_if_nonzero;

/// The source of the explanations.
pub(super) struct EdgeExplainer<'a, 'p> {
    /// The recorded transactions.
    pub parsed: &'p Transactions<'a>,
}

/// An explanation, and another transaction that it rests on, if there is one.
pub(super) struct EdgeExplanation {
    /// The explanation for people.
    pub words: Text,
    /// Index of another transaction among the operations.
    pub shown_by: Option<u32>,
    /// The steps that it names besides the ends of the edge.
    pub cited: Vec<CitedStep>,
}

impl EdgeExplanation {
    fn new(words: Text) -> Self {
        Self {
            words,
            shown_by: None,
            cited: Vec::new(),
        }
    }

    /// Adds steps on a key, each as whether it belongs to the later transaction, and whether it is a read.
    fn citing(mut self, key: &Value, steps: &[(bool, bool)]) -> Self {
        self.cited.extend(steps.iter().map(|&(is_later, is_read)| CitedStep {
            is_later,
            is_read,
            key: key.to_string(),
        }));
        self
    }
}

/// Steps for [`EdgeExplanation::citing`].
const EARLIER_READ: (bool, bool) = (false, true);
const LATER_READ: (bool, bool) = (true, true);
const LATER_WRITE: (bool, bool) = (true, false);

/// Maximum number of transactions that saw a value whose clients are searched for an explanation.
const SESSIONS_MAX: usize = 64;

impl<'a> EdgeExplainer<'a, '_> {
    fn operation(&self, index: u32) -> &'a Operation {
        &self.parsed.operations[index as usize]
    }

    /// Returns a value that `writer` wrote to a key and that `reader` did not read, with what it read instead.
    pub(super) fn missed_value(&self, reader: u32, writer: u32, key: u32) -> Option<(ReadResult<'a>, &'a Value)> {
        let read = self.reads(reader, key).next()?;
        let missed = self.writes(writer, key).filter(|value| !read.elements.contains(value));
        Some((read, missed.last()?))
    }

    /// Returns the values that a transaction read from a key.
    pub(super) fn reads(&self, index: u32, key: u32) -> impl Iterator<Item = ReadResult<'a>> {
        let reads = self.parsed.reads(index);
        reads.filter_map(move |(read, value)| (read == key).then_some(value))
    }

    /// Returns the first read of a key, unless the transaction wrote to the key before.
    fn first_read(&self, index: u32, key: u32) -> Option<ReadResult<'a>> {
        let mut steps = self.parsed.steps(index as usize).iter().copied();
        match steps.find(|step| step.key() == key) {
            Some(Step::Read { value, .. }) => value,
            _ => None,
        }
    }

    /// Like [`first_read`](Self::first_read), for a register.
    fn external_register_read(&self, index: u32, key: u32) -> Option<&'a Value> {
        self.first_read(index, key).map(ReadResult::value)
    }

    /// Returns the values that a transaction wrote to a key.
    pub(super) fn writes(&self, index: u32, key: u32) -> impl Iterator<Item = &'a Value> {
        let writes = self.parsed.writes(index);
        writes.filter_map(move |(written, value)| (written == key).then_some(value))
    }

    /// Explains why `from`, called `a`, comes before `to`, called `b`.
    pub(super) fn explain_edge(
        &self,
        from: u32,
        to: u32,
        of: u16,
        key: u32,
        [a, b]: [&str; 2],
    ) -> Option<EdgeExplanation> {
        let earlier = self.operation(from);
        let later = self.operation(to);
        if of & kind::PROCESS != 0 {
            let holds = earlier.process == later.process && completion_position(earlier) < later.invoked.0;
            return holds.then(|| EdgeExplanation::new(text!("client {} ran {a} before {b}", earlier.process)));
        }
        if of & kind::TIME != 0 {
            let end = earlier.completed_ns?;
            let begin = later.invoked_ns;
            return (completion_position(earlier) < later.invoked.0).then(|| {
                EdgeExplanation::new(text!(
                    "{a} completed at {}, before {b} started at {}",
                    moment(end),
                    moment(begin)
                ))
            });
        }
        let name = self.parsed.keys.get(key as usize)?;
        if of & kind::FIRST_WINS != 0 {
            return self.explain_first_committer_wins(from, to, key, [a, b]);
        }
        if of & kind::BY_PROCESS != 0 {
            return self.explain_by_session(from, to, of, key, [a, b]);
        }
        match (self.parsed.kind, of & !(kind::BY_TIME | kind::BY_LATER_READ)) {
            (ObjectKind::Lists, kind::WW) => self.explain_list_ww(from, to, key, [a, b]),
            (ObjectKind::Lists, kind::WR) => self.reads(to, key).find_map(|read| {
                let is_written = |element: &&Value| self.writes(from, key).any(|value| value == *element);
                let last = read.elements.iter().rfind(is_written)?;
                let has = match read.elements.last() == Some(last) {
                    true => "which ends with",
                    false => "with",
                };
                Some(EdgeExplanation::new(text!(
                    "{b} read {name} as {read}, {has} the {last} that {a} appended"
                )))
            }),
            (ObjectKind::Lists, kind::RW) => self.reads(from, key).find_map(|read| {
                let missed = self.writes(to, key).find(|value| !read.elements.contains(value))?;
                Some(EdgeExplanation::new(text!(
                    "{a} read {name} as {read}, without the {missed} that {b} appended"
                )))
            }),
            (ObjectKind::Registers, kind::WR) => self.reads(to, key).find_map(|read| {
                let value = self.writes(from, key).find(|value| *value == read.value())?;
                Some(EdgeExplanation::new(text!(
                    "{b} read {name} as {}, which {a} wrote",
                    format_value(value)
                )))
            }),
            (ObjectKind::Registers, kind::RW) => self.explain_register_rw(from, to, key, [a, b]),
            (ObjectKind::Registers, kind::WW) => self.explain_register_ww(from, to, key, [a, b]),
            _ => None,
        }
    }

    /// Explains an edge by a reader to which `a` was visible over `distance` dependencies, and which read a key from `b`.
    pub(super) fn explain_by_visibility(
        &self,
        reader: u32,
        key: u32,
        distance: usize,
        [a, b]: [&str; 2],
    ) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        let read = self.first_read(reader, key)?;
        let through = phrase_if_nonzero(distance - 1, |n| {
            format!(" through {n}", n = plural(n, "other transaction"))
        });
        Some(EdgeExplanation::new(text!(
            "{} read {name} as {read} from {b}, although it had seen {a}{through}, which also wrote {name}",
            describe_transaction(self.parsed, reader)
        )))
    }

    /// Explains a ww edge: a read shows an element of one transaction before one of the other, or the longest read
    /// lacks the other.
    fn explain_list_ww(&self, from: u32, to: u32, key: u32, [a, b]: [&str; 2]) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        let indexes = 0..self.parsed.operations.len() as u32;
        let reads = indexes.flat_map(|index| self.reads(index, key).map(move |read| (index, read.elements)));
        let mut longest: Option<(u32, &[Value])> = None;
        for (index, read) in reads {
            let before = read
                .iter()
                .position(|element| self.writes(from, key).any(|value| value == element));
            if longest.is_none_or(|(_, longest)| longest.len() < read.len()) {
                longest = Some((index, read));
            }
            let Some(before) = before else { continue };
            let after = (before + 1..read.len()).find(|at| self.writes(to, key).any(|value| *value == read[*at]));
            if let Some(after) = after {
                let cut = format_value(&Value::List(read[..=after].to_vec()));
                let more = if after + 1 < read.len() {
                    " (and further elements)"
                } else {
                    ""
                };
                return Some(EdgeExplanation {
                    words: text!(
                        "{a} appended {} to {name} before {b} appended {}, as shown by a read of {cut}{more}",
                        read[before],
                        read[after]
                    ),
                    shown_by: Some(index),
                    cited: Vec::new(),
                });
            }
        }
        let (index, longest) = longest?;
        let shown_of_a = longest
            .iter()
            .rfind(|element| self.writes(from, key).any(|value| value == *element))?;
        let missing = self.writes(to, key).find(|value| !longest.contains(value))?;
        Some(EdgeExplanation {
            words: text!(
                "the longest read of {name}, {}, includes the {shown_of_a} from {a} but not the {missing} from {b}, \
                 so {missing} was lost or appended later",
                format_value(&Value::List(longest.to_vec()))
            ),
            shown_by: Some(index),
            cited: Vec::new(),
        })
    }

    /// Explains the order of two transactions that wrote a key, where one missed another write of the other.
    fn explain_first_committer_wins(&self, from: u32, to: u32, key: u32, [a, b]: [&str; 2]) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        self.writes(from, key).next()?;
        self.writes(to, key).next()?;
        let (read_name, read, missed) = self.parsed.reads(from).find_map(|(read_key, _)| {
            let read = self.first_read(from, read_key)?;
            let missed = self.writes(to, read_key).find(|value| match self.parsed.kind {
                ObjectKind::Lists => !read.elements.contains(value),
                ObjectKind::Registers => read.elements.is_empty(),
            })?;
            Some((self.parsed.keys[read_key as usize], read, missed))
        })?;
        let words = text!(
            "{a} read {read_name} as {read}, without the {missed} from {b}, and both wrote {name}, so the later \
             one must have seen the earlier one"
        );
        Some(EdgeExplanation::new(words).citing(read_name, &[EARLIER_READ, LATER_WRITE]))
    }

    /// Explains an edge by a client that saw one value first and then read the other.
    fn explain_by_session(&self, from: u32, to: u32, of: u16, key: u32, [a, b]: [&str; 2]) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        // The writer of the earlier value: the source itself, or the transaction that it read from.
        let earlier = match of & kind::RW {
            0 => from,
            _ => {
                self.parsed
                    .writer(key, self.external_register_read(from, key)?)?
                    .operation
            }
        };
        // Returns the value that a transaction read from another one.
        let seen = |index: u32, writer: u32| {
            let value = self.external_register_read(index, key)?;
            let is_of = self.parsed.writer(key, value)?.operation == writer;
            is_of.then_some(value)
        };
        let indexes =
            || (0..self.parsed.operations.len() as u32).filter(|index| self.operation(*index).ending == Ending::Ok);
        let knew = indexes().filter_map(|index| {
            if index == earlier {
                return Some((index, "wrote", self.writes(index, key).last()?));
            }
            Some((index, "read", seen(index, earlier)?))
        });
        let (second, knew, old, new) = knew.take(SESSIONS_MAX).find_map(|(first, knew, old)| {
            let client = self.operation(first).process;
            indexes().find_map(|index| {
                let operation = self.operation(index);
                let is_later =
                    operation.process == client && completion_position(self.operation(first)) < operation.invoked.0;
                is_later.then(|| Some((index, knew, old, seen(index, to)?)))?
            })
        })?;
        let client = self.operation(second).process;
        let old = format_value(old);
        let new = format_value(new);
        let missed = match of & kind::RW {
            0 => Text::default(),
            _ => text!(
                "{a} read {name} as {}, and ",
                format_value(self.external_register_read(from, key)?)
            ),
        };
        Some(EdgeExplanation {
            words: text!(
                "{missed}{b} wrote {new} to {name} after {old}, because client {client} {knew} {old} and then \
                 read {new}"
            ),
            shown_by: Some(second),
            cited: Vec::new(),
        })
    }

    fn explain_register_rw(&self, from: u32, to: u32, key: u32, [a, b]: [&str; 2]) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        let read = self.external_register_read(from, key)?;
        let written = self.writes(to, key).last()?;
        if read.is_null() {
            return Some(EdgeExplanation::new(text!(
                "{a} read {name} as {read}, before {b} wrote {written}"
            )));
        }
        let value = format_value(read);
        if self.external_register_read(to, key) == Some(read) {
            let words = text!("{a} read {name} as {value}, which {b} also read and then overwrote with {written}");
            return Some(EdgeExplanation::new(words).citing(name, &[LATER_READ]));
        }
        let writer = self.parsed.writer(key, read)?.operation;
        let end = self.operation(writer).completed_ns?;
        (completion_position(self.operation(writer)) < self.operation(to).invoked.0).then(|| EdgeExplanation {
            words: text!(
                "{a} read {name} as {value}, which {b} overwrote with {written} (the write of {value} completed \
                 at {}, before {b} started)",
                moment(end)
            ),
            shown_by: Some(writer),
            cited: Vec::new(),
        })
    }

    fn explain_register_ww(&self, from: u32, to: u32, key: u32, [a, b]: [&str; 2]) -> Option<EdgeExplanation> {
        let name = self.parsed.keys[key as usize];
        let over = completion_position(self.operation(from));
        let old = self.writes(from, key).last()?;
        let reader = (0..self.parsed.operations.len() as u32).find(|index| {
            let read = self.external_register_read(*index, key);
            let is_of_b = read.is_some_and(|read| self.writes(to, key).any(|value| value == read));
            is_of_b && over < self.operation(*index).invoked.0
        })?;
        let new = self.external_register_read(reader, key)?;
        Some(EdgeExplanation {
            words: text!(
                "{a} wrote {old} to {name}, and {b} overwrote it with {new} ({new} was read after {a} had \
                 completed)"
            ),
            shown_by: Some(reader),
            cited: Vec::new(),
        })
    }
}
