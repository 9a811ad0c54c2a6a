//! Turns the results of an online engine into a verdict.

use tribunal_history::report::FunctionCounts;
use tribunal_history::text::{grouped, plural, shorten};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, EventView, Finding, Outcome, Seq};

use super::ties::TieDetector;
use crate::consistency::Consistency;
use crate::engines::online::{self, Follow, Violation};
use crate::verdict::{CheckError, HistoryVerdict};

/// A check of linearizability that takes one event at a time, and knows when its pass would prove too little.
pub struct OnlineCheck {
    specification: String,
    follow: Box<dyn Follow>,
    ties: TieDetector,
    /// All functions together. Open operations count as indeterminate.
    totals: FunctionCounts,
    first_violation: Option<Violation>,
    previous: Option<Seq>,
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
            previous: None,
        })
    }

    /// Takes the next event of a history that can be read again. Returns false if another engine should check it.
    pub(super) fn advance(&mut self, event: EventView<'_>) -> bool {
        // The events after a violation are still read, since one that is out of order could explain it.
        let is_in_order = self.previous.replace(event.seq()) < Some(event.seq());
        // The reads of a loaded history show the order of appends, which this engine would have to search for.
        let is_append = matches!(event, EventView::Invoke(call) if call.function == "append");
        is_in_order
            && !is_append
            && (self.first_violation.is_some()
                || self
                    .look(event)
                    .is_ok_and(|violation| violation.is_some() || !self.follow.is_stalled()))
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
    pub fn totals(&self) -> FunctionCounts {
        self.totals.clone()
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
                    plural(followed.given_up, "key")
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
                plural(operations, "operation"),
                plural(followed.keys, "key"),
                grouped(followed.reads),
                grouped(self.totals.info),
                grouped(self.totals.fail)
            );
            (Outcome::Pass, counts)
        };
        let mut verdict = HistoryVerdict::from_counts(&self.specification, Consistency::Linearizable, &[]);
        verdict.outcome = outcome;
        verdict.partitions = followed.keys;
        verdict.operations = operations;
        verdict.reads = whole(followed.reads);
        verdict.indeterminate = whole(self.totals.info);
        verdict.failed = whole(self.totals.fail);
        verdict.engine = "online".to_owned();
        verdict.detail = detail.into();
        verdict.findings.extend(finding);
        (verdict, followed)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Event, Invocation, NodeId, ProcessId, Value};

    use super::*;

    #[test]
    fn yields_at_an_append() {
        let mut check = OnlineCheck::new("kv", None).expect("it has an online engine");
        let accepted = [(0, "put"), (1, "append")].map(|(number, function)| {
            let event = Event::Invoke(Invocation {
                seq: Seq(number.into()),
                time_ns: 0,
                process: ProcessId(number),
                node: NodeId::UNKNOWN,
                function: function.to_owned(),
                input: Value::map([("key", "x".into()), ("value", "a".into())]),
            });
            check.advance((&event).into())
        });
        assert_eq!(accepted, [true, false]);
    }
}
