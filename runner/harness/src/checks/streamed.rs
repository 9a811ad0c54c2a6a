//! Passes a history to the checker while its file is read, and collects what its report needs.
//!
//! Only the events that a report draws are kept: faults, incarnations and leaders. Operations are counted and dropped.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_checker::incremental::{Finished, IncrementalCheck, with_value};
use tribunal_checker::{Consistency, HistoryVerdict, Options};
use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Outcome, Phase, ProcessId, Value, ValueView};
use tribunal_reports::{Counting, FaultSuccesses};

use super::activity::ClientActivity;

/// Largest number of events of a history whose page shows all operations next to the faults.
pub const EVENTS_HELD_MAX: u64 = 100_000;

/// Takes an event, with a value in place of its input or output if there is one. Returns false if it needs no more.
pub type AcceptEvent<'a> = dyn FnMut(&Event, Option<ValueView<'_>>) -> bool + 'a;

/// The result of checking a history while it is read.
pub enum StreamingResult {
    /// The history is valid, or, if it has transactions, decided in any way.
    Decided(Box<StreamedHistory>),
    /// The history is invalid. Its only finding has no counterexample.
    Violated(Box<StreamedHistory>),
    /// The history must be loaded and checked. These are its events, if they were kept.
    NeedsEvents(Option<Vec<Event>>),
}

/// The parts of a history that are kept.
pub struct StreamedHistory {
    /// The events that are not part of operations.
    pub marks: Vec<Event>,
    /// The counts.
    pub counted: HistoryCounts,
    /// The operations that succeeded during each fault.
    pub fault_successes: FaultSuccesses,
    /// The verdict, with its counts.
    pub judgement: HistoryVerdict,
    /// Valid parts of the history for injecting errors, if the checker has chosen some.
    pub sample: Option<Vec<Event>>,
}

/// Counts of a history.
#[derive(Clone)]
pub struct HistoryCounts {
    /// The counts of operations by function.
    pub functions: Vec<FunctionCounts>,
    /// Number of concurrent clients.
    pub clients: usize,
    /// Number of nodes that got requests, as far as is known.
    pub nodes: usize,
    /// The time of the last event.
    pub end_ns: u64,
}

impl HistoryCounts {
    /// Counts a history that is held.
    pub fn of(events: &[Event]) -> Self {
        let mut counting = Counting::default();
        for event in events {
            counting.event(event);
        }
        Self::from_counter(counting, events.last().map_or(0, Event::time_ns))
    }

    /// Returns the counts of a history of which only the totals are known.
    pub fn of_totals(totals: FunctionCounts) -> Self {
        Self {
            functions: vec![totals],
            ..Self::of(&[])
        }
    }

    fn from_counter(counting: Counting, end_ns: u64) -> Self {
        Self {
            clients: counting.clients(),
            nodes: counting.nodes(),
            functions: counting.finish(),
            end_ns,
        }
    }

    /// Returns the number of operations.
    pub fn operations(&self) -> u64 {
        self.functions.iter().map(FunctionCounts::total).sum()
    }
}

/// Returns the operations on one key with all events that are
/// not part of operations, and the counts of the whole history.
pub fn on_key<E>(events: impl Iterator<Item = Result<Event, E>>, key: &str) -> Result<(Vec<Event>, HistoryCounts), E> {
    let mut kept = Vec::new();
    let mut counting = Counting::default();
    let mut end_ns = 0;
    let mut open: BTreeSet<ProcessId> = BTreeSet::new();
    // The key of a request for a unique ID is the ID that it returns.
    let mut generating = BTreeMap::new();
    for event in events {
        let event = event?;
        counting.event(&event);
        end_ns = event.time_ns();
        let is_kept = match &event {
            Event::Invoke(invocation) if invocation.function == "generate" => {
                generating.insert(invocation.process, event);
                continue;
            }
            Event::Ok(end) if generating.contains_key(&end.process) => {
                let is_on_key = end.output.as_text() == Some(key) || end.output.to_string() == key;
                kept.extend(generating.remove(&end.process).filter(|_| is_on_key));
                is_on_key
            }
            Event::Invoke(invocation) => {
                invocation.input.get("key").and_then(Value::as_text) == Some(key) && open.insert(invocation.process)
            }
            Event::Ok(end) | Event::Fail(end) | Event::Info(end) => open.remove(&end.process),
            _ => true,
        };
        if is_kept {
            kept.push(event);
        }
    }
    if !kept.is_sorted_by_key(Event::seq) {
        kept.sort_by_key(Event::seq);
    }
    Ok((kept, HistoryCounts::from_counter(counting, end_ns)))
}

/// Checks a history while it is read. Each call of `read` passes on the events from the beginning, and returns true if it
/// has passed on all of them. If it gives up, the history is left to the caller.
pub fn check<E>(
    mut check: IncrementalCheck,
    limits: &dyn Fn() -> Options,
    read: &mut dyn FnMut(&mut AcceptEvent<'_>) -> Result<bool, E>,
) -> Result<StreamingResult, E> {
    // A weak model does not notice the loss of an append.
    let may_hide_lost_writes = matches!(check.specification(), "list-append" | "rw-register");
    loop {
        let mut tally = Tally::default();
        let mut has_yielded = false;
        let is_read = read(&mut |event, value| {
            tally.add(event, value);
            if tally.has_phases && (may_hide_lost_writes || tally.is_healed_without_writes) {
                return false;
            }
            has_yielded = !check.push(event, value);
            !has_yielded
        })?;
        if !is_read && !has_yielded {
            return Ok(StreamingResult::NeedsEvents(None));
        }

        match check.finish(&tally.marks, &limits()) {
            Finished::Again(next) => check = *next,
            Finished::Decided { verdict, sample } => {
                return Ok(StreamingResult::Decided(tally.finish(verdict, sample)));
            }
            Finished::Violated(verdict) => return Ok(StreamingResult::Violated(tally.finish(verdict, None))),
            Finished::NeedsEvents(events) => return Ok(StreamingResult::NeedsEvents(events)),
        }
    }
}

/// What a report needs of the events so far.
#[derive(Default)]
struct Tally {
    marks: Vec<Event>,
    counting: Counting,
    fault_successes: FaultSuccesses,
    end_ns: u64,
    /// True for the history of a run, which is also checked for lost writes.
    has_phases: bool,
    until_first_write: ClientActivity,
    /// A linearizable history has lost no write. But if no write came before the heal, durability was not tested, and
    /// only the check of the whole history reports that.
    is_healed_without_writes: bool,
}

impl Tally {
    fn add(&mut self, event: &Event, value: Option<ValueView<'_>>) {
        self.end_ns = event.time_ns();
        self.counting.event(event);
        self.fault_successes.add(event);
        if !matches!(event, Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_)) {
            self.marks.push(event.clone());
        }

        self.has_phases |= matches!(event, Event::Phase(_));
        if self.has_phases && self.until_first_write.writes == 0 {
            self.until_first_write.add(&with_value(event, value));
            self.is_healed_without_writes |= matches!(event, Event::Phase(event) if event.phase >= Phase::Heal);
        }
    }

    fn finish(self, judgement: HistoryVerdict, sample: Option<Vec<Event>>) -> Box<StreamedHistory> {
        Box::new(StreamedHistory {
            marks: self.marks,
            counted: HistoryCounts::from_counter(self.counting, self.end_ns),
            fault_successes: self.fault_successes,
            judgement,
            sample,
        })
    }
}

/// Returns true if this result for a loaded history may replace the violation that a stream has found in it. A check
/// that ran into a limit, or fell back to a weaker model, may not.
pub fn supersedes_stream(outcome: Outcome, model: Consistency) -> bool {
    outcome == Outcome::Fail || outcome == Outcome::Pass && model != Consistency::CounterBounds
}

#[cfg(test)]
mod tests {
    use tribunal_history::jsonl::{Writer, read};

    use super::*;

    const HEAD: &str = r#"{"type":"phase","seq":0,"time_ns":1,"phase":"safety"}
{"type":"invoke","seq":1,"time_ns":1000,"process":0,"node":"n1","function":"write","input":{"key":"x","value":1}}
{"type":"ok","seq":2,"time_ns":5000,"process":0}
{"type":"invoke","seq":3,"time_ns":6000,"process":2,"node":"n1","function":"write","input":{"key":"x","value":2}}
{"type":"invoke","seq":4,"time_ns":7000,"process":1,"node":"n2","function":"read","input":{"key":"x"}}
"#;

    /// With no memory, the online engine checks the history. With enough, it is held in compact form.
    const MEMORY_LIMITS: [u64; 2] = [0, 1 << 30];

    fn check_events(events: &[Event], memory_bytes: u64) -> StreamingResult {
        let registers = IncrementalCheck::new("register", None, memory_bytes).expect("it needs no events");
        let Ok(result) = check::<!>(registers, &Options::default, &mut |accept| {
            Ok(events.iter().all(|event| accept(event, None)))
        });
        result
    }

    fn check_history(output: &str, memory_bytes: u64) -> StreamingResult {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("history.jsonl");
        let header = Writer::new(Vec::new())
            .expect("a header")
            .into_inner()
            .expect("flushed");
        let header = String::from_utf8(header).expect("text");
        let end = format!(r#"{{"type":"ok","seq":5,"time_ns":9000,"process":1,"output":{output}}}"#);
        std::fs::write(&path, format!("{header}{HEAD}{end}\n")).expect("a file");
        check_events(&read(&path).expect("a history"), memory_bytes)
    }

    #[test]
    fn valid_history_is_counted_without_keeping_operations() {
        for memory_bytes in MEMORY_LIMITS {
            let StreamingResult::Decided(streamed) = check_history("1", memory_bytes) else {
                panic!("it holds");
            };
            assert_eq!(streamed.marks.len(), 1);
            let counts = streamed.counted.functions.iter();
            let reported: Vec<(&str, u64, u64, Option<[u64; 3]>)> = counts
                .map(|count| (count.function.as_str(), count.ok, count.info, count.latency_us))
                .collect();
            let expected = [("read", 1, 0, Some([2, 2, 2])), ("write", 1, 1, Some([4, 4, 4]))];
            assert_eq!(reported, expected);
            let judgement = streamed.judgement;
            let numbers = (
                judgement.partitions,
                judgement.operations,
                judgement.reads,
                judgement.indeterminate,
            );
            assert_eq!((judgement.outcome, numbers), (Outcome::Pass, (1, 3, 1, 1)));
            assert_eq!(judgement.engine == "online", memory_bytes == 0);
        }
    }

    #[test]
    fn history_without_a_write_before_the_heal_falls_back_to_full_check() {
        for memory_bytes in MEMORY_LIMITS {
            let is_decided = |steps| {
                let events = crate::checks::tests::history(steps);
                matches!(check_events(&events, memory_bytes), StreamingResult::Decided(_))
            };

            assert!(is_decided("write 1, heal, final, read 1"));
            assert!(!is_decided("read 0, heal, write 1, final, read 1"));
        }
    }

    #[test]
    fn invalid_history_falls_back_to_full_check() {
        for (output, what) in [("null", "a stale read"), ("3", "a value that nobody wrote")] {
            let [followed, held] = MEMORY_LIMITS.map(|memory_bytes| check_history(output, memory_bytes));
            let StreamingResult::Violated(followed) = followed else {
                panic!("{what} was missed");
            };
            assert_eq!(followed.judgement.findings[0].key.as_deref(), Some("x"), "{what}");
            assert!(matches!(held, StreamingResult::NeedsEvents(None)), "{what}");
        }
    }
}
