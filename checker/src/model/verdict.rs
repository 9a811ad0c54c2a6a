//! Checks a history against a model, and presents the result.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tribunal_history::finding::Linearized;
use tribunal_history::text::Part;
use tribunal_history::{AnomalyClass, Finding, Outcome, Text, text};

use super::adapter::{ModelReader, truncate_start};
use super::decide::decide_partitions;
use super::excerpt::find_counterexample_excerpt;
use super::{History, Model};
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::initial;
use crate::engines::linearizability::rounds::Decision;
use crate::explanations::explain::to_drawn_operation;
use crate::explanations::minimise::minimise_erased;
use crate::guarantees::objects::{ObjectDecisions, verdict_with_findings};
use crate::spec::erased::{Entry, Partition, Reader};
use crate::spec::{Erased, Spec};
use crate::support::budget::Budget;
use crate::verdict::{HistoryVerdict, Options};

/// Maximum number of linearizable objects that are drawn, and of operations for each.
const SAMPLES_MAX: usize = 4;
const SAMPLE_OPERATIONS_MAX: usize = 16;

/// The result of a [`check`]. It displays as the explanation.
#[derive(Clone, Debug)]
#[must_use = "call `assert_linearizable`, or inspect the outcome"]
pub struct Verdict {
    pub(super) result: HistoryVerdict,
    /// The beginnings of linearizations, in the form that can be drawn.
    #[cfg_attr(not(feature = "page"), expect(dead_code, reason = "only the page shows them"))]
    pub(super) samples: Vec<Finding>,
}

/// Checks whether `history` is linearizable with respect to `model`, within one minute and 4 GiB.
pub fn check<M: Model>(model: &M, history: &History<M::Op, M::Ret>) -> Verdict {
    check_with(model, history, &Options::default())
}

/// Like [`check`], with the limits of `options`. Linearizability is the only consistency model that is checked.
pub fn check_with<M: Model>(model: &M, history: &History<M::Op, M::Ret>, options: &Options) -> Verdict {
    let budget = Budget::new(options.steps, options.time, options.memory_bytes);
    let check = |reader: &ModelReader<'_, M>| check_once(reader, options, &budget);
    ModelReader::run_check_with_fallback(model, history, check, Verdict::is_linearizable)
}

fn check_once<M: Model>(reader: &ModelReader<'_, M>, options: &Options, budget: &Budget) -> Verdict {
    let History { events, operations, .. } = reader.history;
    let entries = parse_erased_entries(reader, operations).expect("the operations of a history are already parsed");
    let mut samples = Vec::new();
    let mut hint = None;
    let decide_and_sample = |partitions: &[Partition<'_>], budget: &mut Budget| {
        let decided = decide_partitions::<M>(partitions, budget);
        let orders = partitions.iter().zip(&decided.decisions);
        let sampled = orders.filter_map(|(partition, decision)| match decision {
            Decision::Linearizable(order) if !order.is_empty() => Some(linearization_prefix(reader, partition, order)),
            _ => None,
        });
        samples.extend(sampled.take(SAMPLES_MAX));
        let is_illegal = |decision: &Decision| matches!(decision, Decision::NotLinearizable);
        if reader.history.is_parsed && decided.decisions.iter().all(is_illegal) {
            hint = model_mismatch_hint(reader, partitions);
        }
        decided
    };
    let checked = ObjectDecisions::new(&entries, |_, _| true, decide_and_sample, budget.clone());

    // By key: the state that an excerpt starts from.
    let starts = RefCell::new(BTreeMap::new());
    let minimise = |entries: &[Entry], steps: u64, time: Duration| {
        let minimal = minimise_erased(entries, steps, time);
        let mut budget = Budget::new(steps, Some(time), options.memory_bytes);
        let Some(excerpt) = find_counterexample_excerpt(entries, &minimal, decide_partitions::<M>, &mut budget) else {
            return minimal;
        };
        let key = Erased::partition(&entries[0].op).map(str::to_owned);
        starts.borrow_mut().insert(key, excerpt.start.value());
        excerpt
    };
    let mut result = verdict_with_findings(reader, events, operations, options, &checked, budget, &minimise);
    for finding in &mut result.findings {
        if let Some(start) = starts.borrow_mut().remove(&finding.key) {
            finding.sentence += " This is an excerpt. It starts from the state after one legal order of the earlier operations; \
                 no other order of them avoids the violation.";
            finding.state_before = start;
        }
    }
    if let Some((finding, hint)) = result.findings.first_mut().zip(hint) {
        finding.sentence += &hint;
    }
    if result.outcome == Outcome::Vacuous {
        result.detail = text!(
            "no operation succeeded, so there is nothing to check; {}",
            result.describe_counts()
        );
    }
    Verdict { result, samples }
}

/// Returns a hint if no key has a successful operation that the model accepts as the first. A store is rarely that
/// broken, so the history and the model probably write the same result in different ways.
fn model_mismatch_hint<M: Model>(reader: &ModelReader<'_, M>, partitions: &[Partition<'_>]) -> Option<String> {
    let first_rejected = |partition: &Partition<'_>| {
        let first = *partition
            .entries
            .iter()
            .filter(|entry| entry.is_required())
            .min_by_key(|entry| entry.end)?;
        let start: Erased = initial(&partition.entries);
        let mut candidates = partition
            .entries
            .iter()
            .filter(|entry| entry.is_required() && !first.precedes(entry));
        if candidates.any(|entry| entry.step(&mut start.clone())) {
            return None;
        }
        let operation = &reader.history.operations[first.id];
        let recorded = reader.history.typed_call(operation).1.as_ref()?;
        let refusal = reader.refusal(&start, &first.op, first.ret.as_ref()?)?;
        let function = &operation.function;
        let recorded = truncate_start(format!("{recorded:?}"));
        Some(format!(
            "the recorded output of {function} is {recorded}, but {refusal}"
        ))
    };
    let rejected: Vec<String> = partitions.iter().map(first_rejected).collect::<Option<_>>()?;
    let of = if partitions.len() > 1 { " of every key" } else { "" };
    Some(format!(
        " The model rejects even the first operation{of}: {}. Check that the history and the model give outputs the \
         same shape, and that they start from the same state.",
        rejected.first()?
    ))
}

/// Returns the first operations of a linearization, with the state after each.
fn linearization_prefix<M: Model>(reader: &ModelReader<'_, M>, partition: &Partition<'_>, order: &[u32]) -> Finding {
    let all = order.len();
    let shown = order.len().min(SAMPLE_OPERATIONS_MAX);
    let on = partition.key.as_ref().map(|key| format!(" on key {key}"));
    let which = match shown < all {
        true => format!("The first {shown} of {all}"),
        false => "The".to_owned(),
    };
    let sentence = format!("{which} operations{}, in a legal order.", on.unwrap_or_default());
    let mut finding = Finding::new(reader.name(), AnomalyClass::NotLinearizable, sentence);
    let mut state: Erased = initial(&partition.entries);
    finding.key = partition.key.clone();
    finding.state_before = state.value();
    for (operation, &index) in order[..shown].iter().enumerate() {
        let entry = partition.entries[index as usize];
        entry.step(&mut state);
        let state = state.value();
        finding
            .operations
            .push(to_drawn_operation(reader, &reader.history.operations[entry.id]));
        finding.longest_legal.push(Linearized { operation, state });
    }
    finding
}

impl Verdict {
    /// Returns the outcome: `Pass`, `Fail`, `Unknown` if a limit was reached, or `Vacuous` if no operation succeeded.
    pub fn outcome(&self) -> Outcome {
        self.result.outcome
    }

    /// Returns true if a linearization was found and replayed.
    pub fn is_linearizable(&self) -> bool {
        self.outcome() == Outcome::Pass
    }

    /// Returns the counts and the findings.
    pub fn judgement(&self) -> &HistoryVerdict {
        &self.result
    }

    /// Asserts that the history is linearizable.
    ///
    /// # Panics
    /// Panics with the explanation on any other outcome. For a violation, it first writes the HTML page to `tribunal/`
    /// in Cargo's target directory, or else in the temporary directory, and the message has its path.
    #[track_caller]
    pub fn assert_linearizable(&self) {
        #[cfg(feature = "page")]
        if self.outcome() == Outcome::Fail {
            match self.write_default_page() {
                Ok(path) => panic!("{self}\n\nTimeline: {}", path.display()),
                Err(error) => panic!("{self}\n\nThe timeline could not be written: {error}"),
            }
        }
        assert!(self.is_linearizable(), "{self}");
    }

    pub(super) fn headline(&self) -> &'static str {
        match self.outcome() {
            Outcome::Pass => "The history is linearizable",
            Outcome::Fail => "The history is not linearizable",
            Outcome::Unknown => "The check is inconclusive",
            Outcome::Vacuous => "Nothing was checked",
            Outcome::Error => "The check failed; make sure that the model is deterministic",
        }
    }

    /// Returns the verdict's detail, with the limits named as fields of [`Options`] instead of as flags.
    pub(super) fn detail(&self) -> Text {
        self.result.detail.renamed(|part| match part {
            Part::Limit(field) => Some(format!("`Options::{field}`")),
            _ => None,
        })
    }
}

impl From<Verdict> for HistoryVerdict {
    fn from(verdict: Verdict) -> Self {
        verdict.result
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.result.findings.is_empty() {
            return write!(f, "{}: {}", self.headline(), self.detail());
        }
        write!(f, "{}.", self.headline())?;
        for finding in &self.result.findings {
            write!(
                f,
                "\n\n{}\n\n     initial state: {}",
                finding.sentence, finding.state_before
            )?;
            let describe = |index: usize| {
                let operation = &finding.operations[index];
                format!("client {}: {}", operation.process, operation.label)
            };
            for (number, step) in (1..).zip(&finding.longest_legal) {
                write!(f, "\n{number:>3}. {}, state {}", describe(step.operation), step.state)?;
            }
            for blocked in &finding.blocked {
                write!(f, "\n  ✗  {}, but {}", describe(blocked.operation), blocked.why)?;
            }
        }
        Ok(())
    }
}
