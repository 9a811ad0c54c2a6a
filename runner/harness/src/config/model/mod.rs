//! Checks against a model that the user wrote: in Rust ([`ModelCheck`]), or in any language ([`ExternalModel`]).

use std::fmt;

use tribunal_checker::model::{self, Model};
use tribunal_checker::{CheckError, Consistency, HistoryVerdict, Options};
use tribunal_history::{Operation, Property};

use crate::config::check::{Check, CheckResult, History};
use crate::verdict::sensitivity;

mod external;
mod process;

pub use external::ExternalModel;

/// The name of both checks.
const NAME: &str = "model";
const ABOUT: &str = "The history is linearizable with respect to your model";

/// The result of checking a history against a model.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ModelResult {
    /// The verdict. If the model misbehaved, the outcome is an error and there are no findings.
    pub judgement: HistoryVerdict,
    /// How many injected errors the model detects, if that was measured.
    pub sensitivity: Option<Property>,
}

/// A Rust [`Model`] as a [`Check`], which you can pass to `TestBuilder::check`.
///
/// ```
/// # use tribunal_checker::model::Model;
/// # use tribunal_harness::ModelCheck;
///
/// #[derive(Clone)]
/// struct Tickets;
///
/// impl Model for Tickets {
///     type State = i64;
///     type Op = ();
///     type Ret = i64;
///     fn initial(&self) -> i64 { 0 }
///     fn step(&self, last: &mut i64, _: &()) -> i64 { *last += 1; *last }
/// }
///
/// let check = ModelCheck::new(Tickets, |operation| Some(((), operation.output.as_int())));
/// ```
pub struct ModelCheck<M: Model> {
    model: M,
    parse: Box<OperationParser<M::Op, M::Ret>>,
}

type OperationParser<Op, Ret> = dyn Fn(&Operation) -> Option<(Op, Option<Ret>)> + Send + Sync;

impl<M: Model> ModelCheck<M> {
    /// Creates the check. `parse` converts a recorded operation to an operation of the model and, if it succeeded, its
    /// result. If it returns `None`, the run ends with a harness error that names the operation.
    pub fn new(
        model: M,
        parse: impl Fn(&Operation) -> Option<(M::Op, Option<M::Ret>)> + Send + Sync + 'static,
    ) -> Self {
        let parse = Box::new(parse);
        Self { model, parse }
    }
}

impl<M: Model> fmt::Debug for ModelCheck<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModelCheck").finish_non_exhaustive()
    }
}

impl<M: Model> Check for ModelCheck<M> {
    fn name(&self) -> &str {
        NAME
    }

    fn about(&self) -> &str {
        ABOUT
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let options = history.options();
        let judge = || {
            require_linearizability(options)?;
            let parsed = model::History::parse(history.events().to_vec(), &self.parse)?;
            let judgement = HistoryVerdict::from(model::check_with(&self.model, &parsed, options));
            let measure = || measure_sensitivity(&self.model, &parsed, &judgement, options);
            let sensitivity = history.measures_sensitivity.then(measure).flatten();
            Ok(ModelResult { judgement, sensitivity })
        };
        to_check_result(judge())
    }
}

/// Rejects a request for a weaker consistency model, which would otherwise be checked too strictly.
fn require_linearizability(options: &Options) -> Result<(), CheckError> {
    match options.consistency {
        None | Some(Consistency::Linearizable) => Ok(()),
        Some(other) => Err(CheckError::NoSuchConsistency {
            specification: "your model".to_owned(),
            consistency: other.to_string(),
            known: Consistency::Linearizable.to_string(),
        }),
    }
}

fn measure_sensitivity<M: Model>(
    model: &M,
    history: &model::History<M::Op, M::Ret>,
    judgement: &HistoryVerdict,
    options: &Options,
) -> Option<Property> {
    let inject = |each, options: &Options| model::sensitivity(model, history, each, options);
    sensitivity::measure_with_injector(judgement, sensitivity::time_in_run(options.time), inject).map(Property::from)
}

fn to_check_result(result: Result<ModelResult, CheckError>) -> CheckResult {
    match result {
        Ok(ModelResult { judgement, sensitivity }) => CheckResult {
            sensitivity: sensitivity.map(Into::into),
            ..judgement.into()
        },
        Err(error) => CheckResult::from_checker_result(Consistency::Linearizable, Err(error)),
    }
}
