//! Checks histories that are too long to be held in memory, while their file is read, if possible.
//!
//! Only the events that a report draws are kept: faults, incarnations and leaders. Operations are counted and dropped.
//! No linearization is kept, so none is replayed. If something is violated, or a key cannot be followed to its end, the
//! history is held after all, and checked like any other.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_checker::online::{Follow, Violation};
use tribunal_checker::revisions::LongHistory;
use tribunal_checker::{CheckError, Consistency, HistoryVerdict, Options, online};
use tribunal_history::report::FunctionCounts;
use tribunal_history::text::shorten;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, EventView, Finding, Outcome, Phase, ProcessId, Value};
use tribunal_reports::Counting;

use super::activity::ClientActivity;
use super::ties::TieDetector;
use crate::support::{counted, grouped};

/// Largest number of events of a history that is held.
pub const EVENTS_HELD_MAX: u64 = 100_000;

/// Name of the engine in the verdict of such a history.
pub(crate) const ENGINE: &str = "online";

/// The result of checking a history while it is read.
pub enum StreamingResult {
    /// The history is valid, or, if it has transactions, decided in any way.
    Holds(Box<StreamedHistory>),
    /// The history is invalid; the key is that of the first violation.
    Violated(Option<String>),
    /// Undecided: histories of this kind cannot be checked so, or the responses leave too much open.
    Open,
}

/// The parts of a valid history that are kept.
pub struct StreamedHistory {
    /// The events that are not part of operations.
    pub marks: Vec<Event>,
    /// The counts.
    pub counted: HistoryCounts,
    /// The verdict that the history is valid, with its counts.
    pub judgement: HistoryVerdict,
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

/// Checks a history while it is read, by the requested model or else by that of the specification.
pub fn check<E>(
    specification: &str,
    requested: Option<Consistency>,
    events: impl Iterator<Item = Result<Event, E>>,
) -> Result<StreamingResult, E> {
    let Some(online) = OnlineCheck::new(specification, requested) else {
        return Ok(StreamingResult::Open);
    };
    Ok(match online.check_all(events)? {
        Some(mut streamed) => match streamed.judgement.findings.pop() {
            Some(finding) => StreamingResult::Violated(finding.key),
            None => StreamingResult::Holds(Box::new(streamed)),
        },
        None => StreamingResult::Open,
    })
}

/// Returns true if this result for a loaded history may replace the violation that a stream has found in it. A check
/// that ran into a limit, or fell back to a weaker model, may not.
pub fn supersedes_stream(outcome: Outcome, model: Consistency) -> bool {
    outcome == Outcome::Fail || outcome == Outcome::Pass && model != Consistency::CounterBounds
}

/// A check of linearizability that takes one event at a time, and knows when its pass would prove too little.
pub struct OnlineCheck {
    specification: String,
    follow: Box<dyn Follow>,
    ties: TieDetector,
    /// All functions together. Open operations count as indeterminate.
    totals: FunctionCounts,
    first_violation: Option<Violation>,
}

impl OnlineCheck {
    /// Returns `None` if this specification or model needs the complete history.
    pub fn new(specification: &str, model: Option<Consistency>) -> Option<Self> {
        let is_followed = model.is_none_or(|model| model == Consistency::Linearizable);
        Some(Self {
            specification: specification.to_owned(),
            follow: online::follow(specification).filter(|_| is_followed)?,
            ties: TieDetector::default(),
            totals: FunctionCounts {
                function: String::new(),
                ok: 0,
                fail: 0,
                info: 0,
                latency_us: None,
            },
            first_violation: None,
        })
    }

    /// Checks a whole history. Returns `None` unless it is valid, or has a violation, which is then its only finding.
    pub fn check_all<E>(
        mut self,
        events: impl Iterator<Item = Result<Event, E>>,
    ) -> Result<Option<StreamedHistory>, E> {
        let mut marks = Vec::new();
        let mut counting = Counting::default();
        let mut end_ns = 0;
        let mut previous = None;
        let mut until_first_write = ClientActivity::default();
        let mut has_phases = false;
        for event in events {
            let event = event?;
            end_ns = event.time_ns();
            counting.event(&event);

            // A linearizable history has lost no write. But if no write came before the heal, durability was not tested,
            // and only the check of the whole history reports that.
            has_phases |= matches!(event, Event::Phase(_));
            if has_phases && until_first_write.writes == 0 && self.first_violation.is_none() {
                until_first_write.add(&event);
                if matches!(&event, Event::Phase(event) if event.phase >= Phase::Heal) {
                    return Ok(None);
                }
            }

            // The events after a violation are still read, since one that is out of order could explain it.
            let is_in_order = previous.replace(event.seq()) < Some(event.seq());
            if !is_in_order || self.first_violation.is_none() && self.look((&event).into()).is_err() {
                return Ok(None);
            }
            match event {
                Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_) => {}
                _ => marks.push(event),
            }
        }
        self.finish();

        let (mut judgement, _) = self.verdict();
        if judgement.outcome == Outcome::Pass {
            judgement.detail += &format!(
                "; checked as a stream because the history has more than {} events, so no linearization was verified \
                 by replay",
                grouped(EVENTS_HELD_MAX)
            );
        }
        Ok(
            matches!(judgement.outcome, Outcome::Pass | Outcome::Fail).then(|| StreamedHistory {
                marks,
                counted: HistoryCounts::from_counter(counting, end_ns),
                judgement,
            }),
        )
    }

    /// Takes the next event, and returns the violation that it makes certain.
    pub fn look(&mut self, event: EventView<'_>) -> Result<Option<Violation>, CheckError> {
        let violation = self.follow.look(event)?;
        self.ties.add(&event);
        match event {
            EventView::Invoke(_) => self.totals.info += 1,
            EventView::End(end) if end.ending != Ending::Info => {
                self.totals.info -= 1;
                self.totals.ok += u64::from(end.ending == Ending::Ok);
                self.totals.fail += u64::from(end.ending == Ending::Fail);
            }
            EventView::End(_) | EventView::Other(_) => {}
        }
        if let Some(violation) = &violation {
            self.first_violation.get_or_insert_with(|| violation.clone());
        }
        Ok(violation)
    }

    /// Ends the history, and returns the violations that waited for open operations.
    pub fn finish(&mut self) -> Vec<Violation> {
        let violations = self.follow.finish();
        self.first_violation = self.first_violation.take().or_else(|| violations.first().cloned());
        violations
    }

    /// Returns the counts of all functions together.
    pub fn totals(&self) -> HistoryCounts {
        HistoryCounts {
            functions: vec![self.totals.clone()],
            ..HistoryCounts::of(&[])
        }
    }

    /// Returns the verdict on the finished history, and the engine's statistics.
    pub fn verdict(&self) -> (HistoryVerdict, online::Followed) {
        let followed = self.follow.followed();
        let whole = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let operations = whole(self.totals.total());
        let finding = self.first_violation.as_ref().map(|violation| {
            let sentence = tribunal_history::text!(
                "The operation {} ended at {}, and {}.",
                shorten(violation.operation.clone()),
                moment(violation.time_ns),
                violation.reason.sentence()
            );
            Finding {
                key: violation.key.clone(),
                time_ns: violation.time_ns,
                ..Finding::new(
                    Consistency::Linearizable.name(),
                    AnomalyClass::NotLinearizable,
                    sentence,
                )
            }
        });

        let (outcome, detail) = if let Some(finding) = &finding {
            (Outcome::Fail, finding.sentence.to_string())
        } else if followed.given_up > 0 {
            (
                Outcome::Unknown,
                format!(
                    "skipped {} with too many possible orders",
                    counted(followed.given_up, "key")
                ),
            )
        } else if followed.reads == 0 {
            (Outcome::Vacuous, "no operation observed a value".to_owned())
        } else if self.ties.has_tie {
            (
                Outcome::Unknown,
                "skipped the order of a client's operations with equal times".to_owned(),
            )
        } else {
            let counts = format!(
                "{} on {} ({} observed a value, {} indeterminate, {} failed)",
                counted(operations, "operation"),
                counted(followed.keys, "key"),
                grouped(followed.reads),
                grouped(self.totals.info),
                grouped(self.totals.fail)
            );
            (Outcome::Pass, counts)
        };
        let mut judgement = HistoryVerdict::from_counts(&self.specification, Consistency::Linearizable, &[]);
        judgement.outcome = outcome;
        judgement.partitions = followed.keys;
        judgement.operations = operations;
        judgement.reads = whole(followed.reads);
        judgement.indeterminate = whole(self.totals.info);
        judgement.failed = whole(self.totals.fail);
        judgement.engine = ENGINE.to_owned();
        judgement.detail = detail.into();
        judgement.findings.extend(finding);
        (judgement, followed)
    }
}

/// Checks a history of etcd while it is read. Its operations are held in a fifth of the memory that its events take.
pub fn check_etcd<E>(events: impl Iterator<Item = Result<Event, E>>, options: &Options) -> Result<StreamingResult, E> {
    let mut marks = Vec::new();
    let mut counting = Counting::default();
    let mut end_ns = 0;
    let mut long = LongHistory::default();
    for event in events {
        let event = event?;
        end_ns = event.time_ns();
        counting.event(&event);
        match event {
            Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_) => {
                if long.event(event).is_err() {
                    return Ok(StreamingResult::Open);
                }
            }
            _ => marks.push(event),
        }
    }
    Ok(match long.finish(options) {
        Ok(Some(judgement)) => StreamingResult::Holds(Box::new(StreamedHistory {
            marks,
            counted: HistoryCounts::from_counter(counting, end_ns),
            judgement,
        })),
        // The check of the whole history says what is wrong.
        Ok(None) | Err(_) => StreamingResult::Open,
    })
}

#[cfg(test)]
mod tests {

    use tribunal_history::jsonl::{Reader, Writer, read};

    use super::*;

    const HEAD: &str = r#"{"type":"phase","seq":0,"time_ns":1,"phase":"safety"}
{"type":"invoke","seq":1,"time_ns":1000,"process":0,"node":"n1","function":"write","input":{"key":"x","value":1}}
{"type":"ok","seq":2,"time_ns":5000,"process":0}
{"type":"invoke","seq":3,"time_ns":6000,"process":2,"node":"n1","function":"write","input":{"key":"x","value":2}}
{"type":"invoke","seq":4,"time_ns":7000,"process":1,"node":"n2","function":"read","input":{"key":"x"}}
"#;

    fn check_history(output: &str) -> StreamingResult {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("history.jsonl");
        let header = Writer::new(Vec::new())
            .expect("a header")
            .into_inner()
            .expect("flushed");
        let header = String::from_utf8(header).expect("text");
        let end = format!(r#"{{"type":"ok","seq":5,"time_ns":9000,"process":1,"output":{output}}}"#);
        std::fs::write(&path, format!("{header}{HEAD}{end}\n")).expect("a file");
        assert_eq!(read(&path).expect("a history").len(), 6);
        let mut reader = Reader::open(&path).expect("opens");
        let events = std::iter::from_fn(|| reader.next_event().transpose());
        check("register", None, events).expect("it can be read")
    }

    #[test]
    fn valid_history_is_counted_without_keeping_operations() {
        let StreamingResult::Holds(streamed) = check_history("1") else {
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
    }

    #[test]
    fn history_without_a_write_before_the_heal_falls_back_to_full_check() {
        let is_decided = |steps| {
            let events = crate::checks::tests::history(steps).into_iter().map(Ok::<_, ()>);
            matches!(check("register", None, events), Ok(StreamingResult::Holds(_)))
        };

        assert!(is_decided("write 1, heal, final, read 1"));
        assert!(!is_decided("read 0, heal, write 1, final, read 1"));
    }

    #[test]
    fn invalid_history_falls_back_to_full_check() {
        for (output, what) in [("null", "a stale read"), ("3", "a value that nobody wrote")] {
            let followed = check_history(output);
            assert!(
                matches!(&followed, StreamingResult::Violated(Some(key)) if key == "x"),
                "{what}"
            );
        }
    }
}
