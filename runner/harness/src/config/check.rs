//! Checks of recorded histories: the specifications of the checker, and your own.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tribunal_checker::{CheckError, Consistency, HistoryVerdict, Options, Specification, convergence, explain};
use tribunal_history::Property;
use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Blocked, Ending, Event, Finding, Operation, Outcome, PropertyClass, Text, Value};

use crate::support::counted;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, Note, consistency_property, sensitivity, severity};

/// A property of a recorded history. Its result is a row in the report, and a violation fails the test.
pub trait Check: Send + Sync + 'static {
    /// Returns the name, which is also the id of the property in `report.json`.
    fn name(&self) -> &str;

    /// Returns what must hold, in one line.
    fn about(&self) -> &str {
        self.name()
    }

    /// Checks the history after the run. A panic is reported as a harness error.
    fn check(&self, history: &History<'_>) -> CheckResult;

    /// Returns the name of the checker's specification that this check applies, if that is all it does. The runner can
    /// then check operations while they arrive, and need not hold a long history in memory.
    fn specification(&self) -> Option<&str> {
        None
    }
}

/// The history of a run.
#[derive(Debug)]
pub struct History<'a> {
    events: &'a [Event],
    operations: OnceCell<Vec<Operation>>,
    options: &'a Options,
    pub(crate) measures_sensitivity: bool,
}

impl<'a> History<'a> {
    /// Wraps recorded events, for example to unit test a check.
    pub fn new(events: &'a [Event], options: &'a Options) -> Self {
        Self {
            events,
            operations: OnceCell::new(),
            options,
            measures_sensitivity: false,
        }
    }

    pub(crate) fn with_sensitivity(mut self, measures_sensitivity: bool) -> Self {
        self.measures_sensitivity = measures_sensitivity;
        self
    }

    /// Returns all events in order, including faults and changes of leader.
    pub fn events(&self) -> &'a [Event] {
        self.events
    }

    /// Returns all operations in order of invocation, including failed and indeterminate ones.
    pub fn operations(&self) -> &[Operation] {
        self.operations.get_or_init(|| pair(self.events).unwrap_or_default())
    }

    /// Returns the successful operations of one function, in order of invocation.
    pub fn successful(&self, function: &str) -> impl Iterator<Item = &Operation> {
        let operations = self.operations().iter();
        operations.filter(move |operation| operation.ending == Ending::Ok && operation.function == function)
    }

    /// Returns the time and memory limits of the run's checks, and the requested consistency model.
    pub fn options(&self) -> &'a Options {
        self.options
    }
}

/// The result of a [`Check`]. A [`HistoryVerdict`] of the checker converts into one.
#[derive(Clone, Debug)]
pub struct CheckResult {
    /// Its id and title are empty until [`run_check`] copies them from the check.
    #[doc(hidden)]
    pub property: Assessed,
    pub(crate) findings: Vec<Finding>,
    /// How many injected errors the check would have detected.
    pub(crate) sensitivity: Option<Assessed>,
    /// The consistency model that was checked.
    pub(crate) model: Option<Consistency>,
    /// The words after "1,234 operations" in the headline of a pass.
    pub(crate) summary: String,
}

impl CheckResult {
    /// The property holds. `detail` says what was checked, with counts.
    pub fn pass(detail: impl Into<String>) -> Self {
        Self::new(Assessment::user_check_passed(detail.into()))
    }

    /// The property is violated. `sentence` says what happened, and the report draws `operations` on a timeline.
    pub fn violation<'a>(sentence: impl Into<String>, operations: impl IntoIterator<Item = &'a Operation>) -> Self {
        Self::violation_with_text(Text::from(sentence.into()), operations)
    }

    pub(crate) fn violation_with_text<'a>(sentence: Text, operations: impl IntoIterator<Item = &'a Operation>) -> Self {
        let mut finding = Finding::new("", AnomalyClass::BrokenPromise, sentence);
        let drawn = operations
            .into_iter()
            .map(|operation| explain::labelled(operation, operation_label(operation)));
        finding.operations = drawn.collect();
        finding.operations.sort_by_key(|operation| operation.invoked);
        let ends = finding
            .operations
            .iter()
            .map(|operation| operation.completed_ns.unwrap_or(operation.invoked_ns));
        finding.time_ns = ends.max().unwrap_or(0);
        finding
            .blocked
            .extend(finding.operations.len().checked_sub(1).map(|operation| Blocked {
                operation,
                why: "the violation became certain with this operation".into(),
            }));
        let result = Self::new(Assessment::violated(finding.sentence.clone()).with_quote(finding.sentence.as_str()));
        Self {
            findings: vec![finding],
            ..result
        }
    }

    /// The history has nothing that the property applies to, so the run tested too little.
    pub fn not_exercised(detail: impl Into<String>) -> Self {
        Self::new(Assessment::untested(detail.into()))
    }

    /// The check could not decide, for example within its time limit.
    pub fn inconclusive(detail: impl Into<String>) -> Self {
        Self::new(Assessment::undecided(detail.into()))
    }

    /// The check itself failed, which is a harness error and says nothing about the store.
    pub fn error(detail: impl Into<String>) -> Self {
        Self::new(Assessment::error(detail.into()))
    }

    /// Combines two results. The worse one decides the outcome, and the findings of both are kept.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        if severity(other.outcome()) < severity(self.outcome()) {
            self.property = other.property;
        }
        self.findings.extend(other.findings);
        self
    }

    /// A result that says how much was tested, not whether the store is correct.
    pub(crate) fn coverage(assessment: Assessment) -> Self {
        assessment.into_property("", "", PropertyClass::Coverage).into()
    }

    /// Sets the id and the title of the property.
    pub(crate) fn with_id_and_title(mut self, id: &str, title: impl Into<Note>) -> Self {
        self.property.set_id(id);
        self.property.set_title(title);
        self.findings
            .iter_mut()
            .for_each(|finding| id.clone_into(&mut finding.property));
        self
    }

    /// Returns the outcome.
    pub fn outcome(&self) -> Outcome {
        self.property.verdict()
    }

    pub(crate) fn new(assessment: Assessment) -> Self {
        Self {
            property: assessment.into_property("", "", PropertyClass::Safety),
            findings: Vec::new(),
            sensitivity: None,
            model: None,
            summary: String::new(),
        }
    }

    /// Converts the checker's result. `model` names the property if the history could not be checked.
    pub(crate) fn from_checker_result(model: Consistency, judgement: Result<HistoryVerdict, CheckError>) -> Self {
        let keys = counted(judgement.as_ref().map_or(0, |judgement| judgement.partitions), "key");
        let checked = judgement.as_ref().map_or(model, |judgement| judgement.consistency);
        let summary = match &judgement {
            Ok(judgement) if convergence::is_eventual(&judgement.specification) => {
                format!("eventually consistent on {keys}")
            }
            _ => format!("{} on {keys}", checked.adjective()),
        };
        let mut findings = Vec::new();
        Self {
            property: consistency_property(model, judgement, &mut findings),
            findings,
            sensitivity: None,
            model: Some(if checked == Consistency::CounterBounds {
                checked
            } else {
                model
            }),
            summary,
        }
    }
}

impl From<HistoryVerdict> for CheckResult {
    fn from(judgement: HistoryVerdict) -> Self {
        Self::from_checker_result(judgement.consistency, Ok(judgement))
    }
}

impl From<Assessed> for CheckResult {
    fn from(property: Assessed) -> Self {
        Self {
            property,
            ..Self::pass("")
        }
    }
}

impl From<Property> for CheckResult {
    fn from(property: Property) -> Self {
        Assessed::from(property).into()
    }
}

/// A property that was decided outside of the history.
impl Check for Property {
    fn name(&self) -> &str {
        &self.id
    }

    fn check(&self, _: &History<'_>) -> CheckResult {
        self.clone().into()
    }
}

impl Check for Specification {
    fn name(&self) -> &str {
        self.name
    }

    fn about(&self) -> &str {
        self.summary
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let events = history.events;
        let options = history.options;
        let judgement = tribunal_checker::check(self.name, events, options);
        let valid = judgement.as_ref().ok().filter(|_| history.measures_sensitivity);
        CheckResult {
            sensitivity: valid
                .and_then(|judgement| sensitivity::assess(judgement, events, sensitivity::time_in_run(options.time))),
            ..CheckResult::from_checker_result(options.consistency.unwrap_or(self.consistency), judgement)
        }
    }

    fn specification(&self) -> Option<&str> {
        Some(self.name)
    }
}

/// The check of a specification under a model that the options of the run do not name.
pub(crate) struct SpecificationUnderModel {
    pub specification: String,
    pub model: Consistency,
}

impl Check for SpecificationUnderModel {
    fn name(&self) -> &str {
        self.model.name()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let judgement =
            tribunal_checker::check(&self.specification, history.events, &history.options.under(self.model));
        CheckResult::from_checker_result(self.model, judgement)
    }

    fn specification(&self) -> Option<&str> {
        Some(&self.specification)
    }
}

/// Runs a check, and completes its result with the check's name and with the faults around each violation.
pub fn run_check(check: &dyn Check, history: &History<'_>) -> CheckResult {
    let mut result = catch_unwind(AssertUnwindSafe(|| check.check(history))).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        CheckResult::error(format!("the check {} panicked: {message}", check.name()))
    });
    if result.property.id().is_empty() {
        result = result.with_id_and_title(check.name(), check.about());
        result.summary = format!("passed the check {}", check.name());
        for finding in &mut result.findings {
            if let [first, ..] = &finding.operations[..] {
                let last = finding.operations.last().unwrap_or(first);
                finding.context = explain::context(history.events, first.invoked_ns, first.invoked_ns, last.invoked_ns);
            }
        }
    }
    result
}

/// Numbers the results whose ids repeat, such as a model's `linearizable` beside the workload's own.
pub fn with_distinct_ids(results: Vec<CheckResult>) -> impl Iterator<Item = CheckResult> {
    let mut counts = BTreeMap::new();
    results.into_iter().map(move |result| {
        let id = result.property.id().to_owned();
        let title = result.property.title().clone();
        match *counts.entry(id.clone()).and_modify(|count| *count += 1).or_insert(1) {
            1 => result,
            count => result.with_id_and_title(&format!("{id}_{count}"), &title),
        }
    })
}

/// Returns the text on an operation's bar, such as `take {"lot": 2} → {"ticket": 17}`.
pub(crate) fn operation_label(operation: &Operation) -> String {
    let part = |separator: &str, value: &Value| match value.is_null() || *value == Value::map([]) {
        true => String::new(),
        false => format!("{separator}{value}"),
    };
    format!(
        "{}{}{}",
        operation.function,
        part(" ", &operation.input),
        part(" → ", &operation.output)
    )
}
