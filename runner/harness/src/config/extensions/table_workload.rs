//! A workload that a system file defines as a table of weighted operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_history::Value;
use tribunal_workload::{Draw, MessageWorkload, Request};
use tribunal_world_process::system::file::Spanned;
use tribunal_world_process::system::file::tables::OperationTable;

use super::SpannedError;
use crate::support::threads::lock;

/// Maximum weight of an operation, so that the sum over a file of a megabyte fits in 32 bits.
const WEIGHT_MAX: u32 = 10_000;

/// What all workloads of a system file have, however their operations are generated.
#[derive(Clone)]
pub(super) struct WorkloadBase {
    pub name: String,
    /// The types of operations that change nothing.
    reads: Vec<String>,
    pub setup: Vec<Request>,
    pub last: Vec<Request>,
}

impl WorkloadBase {
    pub(crate) fn new(
        name: &str,
        reads: Vec<String>,
        setup: Vec<Spanned<OperationTable>>,
        last: Vec<Spanned<OperationTable>>,
    ) -> Result<Self, SpannedError> {
        let mut base = Self {
            name: name.to_owned(),
            reads,
            setup: Vec::new(),
            last: Vec::new(),
        };
        base.setup = setup
            .into_iter()
            .map(|table| base.parse_constant_request(table))
            .collect::<Result<_, _>>()?;
        base.last = last
            .into_iter()
            .map(|table| base.parse_constant_request(table))
            .collect::<Result<_, _>>()?;
        Ok(base)
    }

    /// Returns a request of this type without fields.
    pub(crate) fn empty_request(&self, function: &str) -> Result<Request, OperationError> {
        if function.is_empty() || function == "init" {
            return Err(OperationError::Type(function.to_owned()));
        }
        Ok(match self.reads.iter().any(|read| read == function) {
            true => Request::read(intern(function)),
            false => Request::write(intern(function)),
        })
    }

    fn parse_constant_request(&self, table: Spanned<OperationTable>) -> Result<Request, SpannedError> {
        let span = table.span();
        let OperationTemplate { request, args, .. } = OperationTemplate::new(self, table)?;
        args.into_iter()
            .try_fold(request, |request, (name, argument)| match argument {
                ArgumentGenerator::Choice(values) if values.len() == 1 => Ok(request.with(&name, values[0].clone())),
                _ => Err((
                    span.clone(),
                    format!("`{name}` must be a constant in `setup` and `final`"),
                )),
            })
    }
}

/// Returns a name that lives as long as the process, as operations need. Each distinct name is allocated once.
fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = lock(&NAMES);
    let name = names.get(name).copied().unwrap_or_else(|| name.to_owned().leak());
    names.insert(name);
    name
}

/// A mistake in an operation of the user's workload.
#[derive(Debug, thiserror::Error)]
pub(super) enum OperationError {
    #[error("it has no string `type`")]
    NoType,
    #[error("{0:?} cannot be the type of an operation")]
    Type(String),
    #[error("the protocol uses the field `{0}`; choose another name")]
    ReservedField(String),
    #[error("`{0}` cannot be recorded: {1}")]
    Unrecordable(String, serde_json::Error),
    #[error(
        "expected a constant, {{ unique = true }}, {{ range = [1, 9] }}, {{ choice = [\"a\", \"b\"] }} or \
         {{ last = \"TYPE.FIELD\" }}"
    )]
    Argument,
}

/// Returns an error if a field cannot be sent and recorded.
pub(super) fn check_field(name: &str, value: &Json) -> Result<(), OperationError> {
    if ["type", "msg_id", "in_reply_to"].contains(&name) {
        return Err(OperationError::ReservedField(name.to_owned()));
    }
    let recorded = Value::deserialize(value);
    recorded
        .map(drop)
        .map_err(|error| OperationError::Unrecordable(name.to_owned(), error))
}

/// The generator of one argument.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ArgumentGenerator {
    /// A number that no other operation uses.
    Unique(bool),
    /// An integer between two bounds, both included.
    Range(i32, i32),
    /// One of these values. A constant is a choice of one.
    Choice(Vec<Json>),
    /// `TYPE.FIELD`: a field of this client's latest successful response to that type.
    Last(String),
}

impl ArgumentGenerator {
    fn new(name: &str, written: Json) -> Result<Self, OperationError> {
        let argument = match written {
            Json::Object(_) => Self::deserialize(written).map_err(|_| OperationError::Argument)?,
            constant => Self::Choice(vec![constant]),
        };
        check_field(name, &Json::Null)?;
        match &argument {
            Self::Unique(true) => {}
            Self::Range(low, high) if low <= high && high.abs_diff(*low) < u32::MAX => {}
            Self::Choice(values) if !values.is_empty() => {
                values.iter().try_for_each(|value| check_field(name, value))?
            }
            Self::Last(path) if path.contains('.') => {}
            _ => return Err(OperationError::Argument),
        }
        Ok(argument)
    }

    /// Returns the type and the field of the response that it needs.
    fn response_dependency(&self) -> Option<(&str, &str)> {
        match self {
            Self::Last(path) => path.split_once('.'),
            _ => None,
        }
    }
}

struct OperationTemplate {
    request: Request,
    weight: u32,
    args: Vec<(String, ArgumentGenerator)>,
}

impl OperationTemplate {
    fn new(base: &WorkloadBase, table: Spanned<OperationTable>) -> Result<Self, SpannedError> {
        let span = table.span();
        let table = table.into_inner();
        if let Some(weight) = table
            .weight
            .as_ref()
            .filter(|weight| !(1..=WEIGHT_MAX).contains(weight.get_ref()))
        {
            return Err((weight.span(), format!("expected a weight from 1 to {WEIGHT_MAX}")));
        }
        let args = table.args.into_iter().map(|(name, value)| {
            let span = value.span();
            let argument = ArgumentGenerator::new(name.get_ref(), value.into_inner())
                .map_err(|error| (span, error.to_string()))?;
            Ok((name.into_inner(), argument))
        });
        Ok(Self {
            request: base
                .empty_request(&table.function)
                .map_err(|error| (span, error.to_string()))?,
            weight: table.weight.map_or(1, Spanned::into_inner),
            args: args.collect::<Result<_, SpannedError>>()?,
        })
    }

    fn response_dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        self.args
            .iter()
            .filter_map(|(_, argument)| argument.response_dependency())
    }
}

/// The workload, with the state of one client.
#[derive(Clone)]
pub(super) struct TableWorkload {
    base: Arc<WorkloadBase>,
    operations: Arc<[OperationTemplate]>,
    /// The latest successful response of each type.
    responses: BTreeMap<String, Value>,
}

impl TableWorkload {
    pub(crate) fn new(base: WorkloadBase, tables: Spanned<Vec<Spanned<OperationTable>>>) -> Result<Self, SpannedError> {
        let all = tables.span();
        let spans: Vec<_> = tables.get_ref().iter().map(Spanned::span).collect();
        let operations = tables
            .into_inner()
            .into_iter()
            .map(|table| OperationTemplate::new(&base, table));
        let operations: Vec<OperationTemplate> = operations.collect::<Result<_, _>>()?;
        for (operation, span) in operations.iter().zip(spans) {
            let is_listed = |function: &str| operations.iter().any(|other| other.request.function() == function);
            if let Some((function, _)) = operation
                .response_dependencies()
                .find(|(function, _)| !is_listed(function))
            {
                return Err((
                    span,
                    format!("`last` names the type {function:?}, which is not in `operations`"),
                ));
            }
        }
        if operations
            .iter()
            .all(|operation| operation.response_dependencies().next().is_some())
        {
            return Err((
                all,
                "expected at least one operation that does not use `last`".to_owned(),
            ));
        }
        Ok(Self {
            base: Arc::new(base),
            operations: operations.into(),
            responses: BTreeMap::new(),
        })
    }

    pub(crate) fn functions(&self) -> impl Iterator<Item = &str> {
        self.operations.iter().map(|operation| operation.request.function())
    }

    fn last_response_field(&self, (function, field): (&str, &str)) -> Option<&Value> {
        self.responses.get(function)?.get(field)
    }
}

impl MessageWorkload for TableWorkload {
    fn name(&self) -> &str {
        &self.base.name
    }

    fn next(&mut self, draw: &mut Draw<'_>) -> Request {
        let is_ready = |operation: &&OperationTemplate| {
            operation
                .response_dependencies()
                .all(|source| self.last_response_field(source).is_some())
        };
        let ready = || self.operations.iter().filter(is_ready);
        let mut left = draw.below(ready().map(|operation| operation.weight).sum());
        let chosen = ready().find(|operation| {
            let is_chosen = left < operation.weight;
            left = left.saturating_sub(operation.weight);
            is_chosen
        });
        let operation = chosen.expect("an operation without `last` is always ready");
        operation
            .args
            .iter()
            .fold(operation.request.clone(), |request, (name, argument)| {
                let value: Json = match argument {
                    ArgumentGenerator::Unique(_) => draw.unique().into(),
                    ArgumentGenerator::Range(low, high) => {
                        (i64::from(*low) + i64::from(draw.below(high.abs_diff(*low) + 1))).into()
                    }
                    ArgumentGenerator::Choice(values) => values[draw.below(values.len() as u32) as usize].clone(),
                    ArgumentGenerator::Last(_) => serde_json::json!(
                        argument
                            .response_dependency()
                            .and_then(|source| self.last_response_field(source))
                    ),
                };
                request.with(name, value)
            })
    }

    fn setup(&self) -> Vec<Request> {
        self.base.setup.clone()
    }

    fn final_reads(&self) -> Vec<Request> {
        self.base.last.clone()
    }

    fn observe(&mut self, function: &str, output: &Value) {
        self.responses.insert(function.to_owned(), output.clone());
    }
}
