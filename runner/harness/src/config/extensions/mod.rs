//! The parts of a system file that extend Tribunal: workloads, models, checks, log patterns and assertions.
//!
//! `docs/guide/extending.md` describes the format. Every error has the line and column of its cause.

mod assertions;
mod command_check;
mod command_fault;
mod command_workload;
mod logs;
mod table_workload;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use itertools::Itertools as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_history::names::{UnknownName, with_suggestion};
use tribunal_workload::Workload as BuiltIn;
use tribunal_world_process::SystemFile;
use tribunal_world_process::system::file::{ClientKind, NamedFault, Nodes, Spanned, SystemFileError, Words};

use self::command_check::CommandCheck;
use self::command_fault::CommandFault;
use self::command_workload::CommandWorkload;
use self::logs::LogRules;
use self::table_workload::{OperationTable, TableWorkload};
use crate::config::nemesis::tables::NemesisTables;
use crate::config::resolve::ignored::FileKeys;
use crate::config::{Check, CheckResult, ExternalModel, Registry};

/// The position and the text of an error.
pub(crate) type SpannedError = (Range<usize>, String);

/// The extensions in a system file.
#[derive(Clone, Default)]
pub struct Extensions {
    workloads: Vec<CustomWorkload>,
    /// The model of each workload that has one; the key `None` is for all others.
    models: BTreeMap<Option<String>, Arc<dyn Check>>,
    /// Each check with the workloads that it applies to; all if there are none.
    checks: Vec<(Arc<CommandCheck>, Vec<String>)>,
    logs: LogRules,
    /// Messages of the assertions that a run must exercise.
    required_assertions: Vec<String>,
    pub nemesis: NemesisTables,
    pub search: crate::config::search_table::SearchTable,
    /// The faults that the file defines under its own names.
    pub faults: BTreeMap<String, NamedFault>,
    /// All keys of the file, for warnings about those without an effect.
    pub keys: FileKeys,
}

#[derive(Clone)]
enum CustomWorkload {
    Table(TableWorkload),
    Command(CommandWorkload),
}

/// The file as written. The process world reads the other keys, and rejects unknown ones.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Document {
    /// A program that implements your own model. It replaces the built-in specification for every workload that has no
    /// model of its own.
    model: Option<Spanned<Words>>,
    /// Your own workload, which `--workload NAME` selects. If NAME is a built-in workload, the only key allowed is
    /// `model`.
    #[serde(default)]
    workload: BTreeMap<Spanned<String>, WorkloadTable>,
    /// Your own check, which is a program that reads the history.
    #[serde(default)]
    check: BTreeMap<Spanned<String>, CheckTable>,
    /// Regular expressions that the logs of the nodes must or must not match.
    logs: Option<Spanned<LogsTable>>,
    /// Settings for assertions that the nodes make with an Antithesis SDK.
    assertions: Option<Spanned<AssertionsTable>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WorkloadTable {
    /// The operations that clients choose from at random. Set either this or `command`.
    operations: Option<Spanned<Vec<Spanned<OperationTable>>>>,
    /// A program that prints the operations, one JSON object per line. It can use the placeholders `{seed}` and
    /// `{count}`.
    command: Option<Spanned<Words>>,
    /// The types of operations that change nothing. If one times out, it counts as failed, not indeterminate.
    #[serde(default)]
    reads: Vec<String>,
    /// Operations that one client runs before the workload starts.
    #[serde(default)]
    setup: Vec<Spanned<OperationTable>>,
    /// Operations that are sent through every node after the faults are repaired.
    #[serde(default, rename = "final")]
    last: Vec<Spanned<OperationTable>>,
    /// A program that implements the model for this workload. Default: the top-level `model`.
    model: Option<Spanned<Words>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CheckTable {
    /// The program that checks the history.
    command: Spanned<Words>,
    /// What the check verifies, as shown in reports. Default: its name.
    about: Option<String>,
    /// The workloads that the check applies to. Default: all.
    #[serde(default)]
    workloads: Vec<Spanned<String>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LogsTable {
    /// A log line that matches one of these is a violation.
    #[serde(default)]
    never: Vec<Spanned<String>>,
    /// Each of these must match a line of some node, or the run has insufficient coverage.
    #[serde(default)]
    at_least_once: Vec<Spanned<String>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AssertionsTable {
    /// The messages of assertions that a run must exercise, or it has insufficient coverage.
    require: Vec<String>,
}

impl Extensions {
    /// Reads the extensions of a system file. Its triggers can start its own faults and those in `registry`.
    pub fn load(file: &SystemFile, registry: &Registry) -> Result<Self, SystemFileError> {
        let faults = file.details()?.named_faults;
        let mut custom = registry.faults().custom_names();
        custom.extend(faults.keys().map(String::as_str));
        let extensions = Self::parse(file, &SystemFile::text(&file.path)?, &custom)?;
        let keys = FileKeys::load(file)?;
        Ok(Self {
            faults,
            keys,
            ..extensions
        })
    }

    pub(crate) fn parse(file: &SystemFile, text: &str, custom_faults: &[&str]) -> Result<Self, SystemFileError> {
        let document = toml::from_str::<Document>(text).map_err(|error| {
            (
                error.span().unwrap_or_default(),
                with_suggestion(&error.message().replace('\n', "; ")),
            )
        });
        let extensions = document.and_then(|document| Self::from_toml(file, document));
        let mut extensions =
            extensions.map_err(|(span, message)| SystemFileError::at(&file.path, text, span.start, message))?;
        extensions.nemesis = NemesisTables::parse(&file.path, text, custom_faults)?;
        extensions.search = crate::config::search_table::SearchTable::parse(&file.path, text, custom_faults)?;
        Ok(extensions)
    }

    fn from_toml(file: &SystemFile, document: Document) -> Result<Self, SpannedError> {
        let mut extensions = Self::default();
        let mut models = vec![(None, document.model)];
        // The first workload in the file is the default one.
        let mut workloads = Vec::from_iter(document.workload);
        workloads.sort_by_key(|(name, _)| name.span().start);
        for (name, mut table) in workloads {
            models.push((Some(name.get_ref().clone()), table.model.take()));
            extensions.workloads.extend(parse_custom_workload(file, &name, table)?);
        }
        for (workload, words) in models {
            if let Some(words) = words {
                let model = ExternalModel::new(parse_command(words)?, file.folder.clone());
                extensions.models.insert(workload, Arc::new(model));
            }
        }
        for (name, table) in document.check {
            validate_name(&name)?;
            for workload in &table.workloads {
                let named = workload.get_ref();
                let mut known: Vec<&str> = extensions.workload_names().collect();
                known.extend(BuiltIn::ALL.map(BuiltIn::name));
                if !known.contains(&named.as_str()) {
                    return Err((workload.span(), UnknownName::new("workload", named, known).to_string()));
                }
            }
            let check = CommandCheck::new(
                name.into_inner(),
                table.about,
                parse_command(table.command)?,
                &file.folder,
            );
            let workloads = table.workloads.into_iter().map(Spanned::into_inner).collect();
            extensions.checks.push((Arc::new(check), workloads));
        }
        let spans = [
            document.logs.as_ref().map(Spanned::span),
            document.assertions.as_ref().map(Spanned::span),
        ];
        if let (Some(span), Nodes::Running(_)) = (spans.into_iter().flatten().next(), &file.nodes) {
            let message = "Tribunal collects logs and assertions only from nodes that it starts; remove this table";
            return Err((span, message.to_owned()));
        }
        if let Some(logs) = document.logs.map(Spanned::into_inner) {
            extensions.logs = LogRules::new(&logs.never, &logs.at_least_once)?;
        }
        extensions.required_assertions = document
            .assertions
            .map_or_else(Vec::new, |table| table.into_inner().require);
        Ok(extensions)
    }

    /// Returns the names of the file's own workloads, in order.
    pub fn workload_names(&self) -> impl Iterator<Item = &str> {
        self.workloads.iter().map(|workload| match workload {
            CustomWorkload::Table(table) => tribunal_workload::definition::Workload::name(table),
            CustomWorkload::Command(command) => tribunal_workload::definition::Workload::name(command),
        })
    }

    /// Returns the types of operations that the file lists for one of its own workloads.
    pub fn functions(&self, workload: &str) -> BTreeSet<&str> {
        let tables = self.workloads.iter().filter_map(|own| match own {
            CustomWorkload::Table(table) if tribunal_workload::definition::Workload::name(table) == workload => {
                Some(table)
            }
            _ => None,
        });
        tables.flat_map(TableWorkload::functions).collect()
    }

    /// Adds the file's workloads and faults to a registry.
    pub(crate) fn register(&self, registry: &mut Registry) {
        for (name, definition) in self.faults.clone() {
            registry.add_fault(CommandFault { name, definition });
        }
        for workload in self.workloads.clone() {
            match workload {
                CustomWorkload::Table(table) => registry.add_workload(table),
                CustomWorkload::Command(command) => registry.add_workload(command),
            }
        }
    }

    /// Returns the model that checks a workload in place of its built-in specification.
    pub fn model(&self, workload: &str) -> Option<Arc<dyn Check>> {
        self.models
            .get(&Some(workload.to_owned()))
            .or(self.models.get(&None))
            .cloned()
    }

    /// Returns the file's checks that apply to a workload.
    pub(crate) fn checks(&self, workload: &str) -> impl Iterator<Item = Arc<dyn Check>> {
        let applies = move |names: &[String]| names.is_empty() || names.iter().any(|name| name == workload);
        let checks = self.checks.iter().filter(move |(_, workloads)| applies(workloads));
        checks.map(|(check, _)| Arc::clone(check) as Arc<dyn Check>)
    }

    /// Returns the name of a check that applies only to workloads which the file's client does not support.
    pub(crate) fn unreachable_check(&self) -> Option<&str> {
        let can_run = |names: &[String]| names.is_empty() || names.iter().any(|name| self.keys.may_run(name));
        let (check, _) = self.checks.iter().find(|(_, workloads)| !can_run(workloads))?;
        Some(check.name())
    }

    /// Returns true if the file adds nothing to a run of this workload.
    pub fn is_empty_for(&self, workload: &str) -> bool {
        let inspects = !self.logs.is_empty() || !self.required_assertions.is_empty();
        !inspects && self.model(workload).is_none() && self.checks(workload).next().is_none()
    }

    /// Reads the logs and the assertions that the nodes left in a run directory.
    pub fn read_node_output(&self, run_dir: &Path) -> NodeOutput {
        let entries = std::fs::read_dir(run_dir.join("nodes")).into_iter().flatten().flatten();
        let mut nodes: Vec<_> = entries.map(|entry| entry.path()).collect();
        nodes.sort();
        NodeOutput {
            logs: self.logs.read(&nodes),
            assertions: assertions::read(&nodes),
        }
    }

    /// Returns a result for each log pattern and each assertion.
    pub(crate) fn assess_node_output(&self, output: &NodeOutput) -> Vec<CheckResult> {
        let mut results = self.logs.assess(&output.logs);
        results.extend(assertions::assess(&output.assertions, &self.required_assertions));
        results
    }
}

/// What the nodes have logged and asserted.
#[derive(Debug, Default)]
pub struct NodeOutput {
    logs: logs::LogMatches,
    assertions: assertions::Assertions,
}

impl NodeOutput {
    /// Adds the output of another run of the nodes.
    pub fn add(&mut self, other: Self) {
        self.logs.add(other.logs);
        self.assertions.add(other.assertions);
    }
}

/// Returns the workload that a table defines, or `None` if it only gives a built-in workload a model.
fn parse_custom_workload(
    file: &SystemFile,
    name: &Spanned<String>,
    table: WorkloadTable,
) -> Result<Option<CustomWorkload>, SpannedError> {
    validate_name(name)?;
    let mistake = |message: &str| Err((name.span(), message.to_owned()));
    let has_operations = table.operations.is_some() || table.command.is_some();
    // System files had workloads of their own with these names before they were built in.
    let is_replaced =
        |built_in| has_operations && matches!(built_in, BuiltIn::Log | BuiltIn::Listing | BuiltIn::RwRegister);
    if name.get_ref().parse().is_ok_and(|built_in| !is_replaced(built_in)) {
        let is_empty = !has_operations && table.reads.is_empty();
        return match is_empty && table.setup.is_empty() && table.last.is_empty() {
            true => Ok(None),
            false => mistake("a built-in workload has this name; choose another one, or set only `model`"),
        };
    }
    let is_declared = file.details().is_ok_and(|details| details.has_declared_client());
    if is_declared || matches!(file.client, ClientKind::Etcd(_)) {
        return mistake("your own workload needs a table [client] with a `command`");
    }
    let base = table_workload::WorkloadBase::new(name.get_ref(), table.reads, table.setup, table.last)?;
    match (table.operations, table.command) {
        (Some(operations), None) => Ok(Some(CustomWorkload::Table(TableWorkload::new(base, operations)?))),
        (None, Some(words)) => Ok(Some(CustomWorkload::Command(CommandWorkload::new(
            base,
            parse_command(words)?,
            &file.folder,
        )))),
        _ => mistake("expected either `operations`, or a `command` that prints them"),
    }
}

fn parse_command(words: Spanned<Words>) -> Result<Vec<OsString>, SpannedError> {
    let span = words.span();
    match words.into_inner().split() {
        Ok(words) if words.first().is_some_and(|program| !program.is_empty()) => {
            Ok(words.into_iter().map(OsString::from).collect())
        }
        Ok(_) => Err((span, "expected a command, such as \"python3 check.py\"".to_owned())),
        Err(message) => Err((span, message)),
    }
}

/// Returns the id of the property for a pattern or a message, such as `assertion-terms-only-grow`.
fn property_id(prefix: &str, text: &str) -> String {
    let words = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    std::iter::once(prefix).chain(words).join("-")
}

/// Names become property ids and parts of file names.
fn validate_name(name: &Spanned<String>) -> Result<(), SpannedError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    match !name.get_ref().is_empty() && name.get_ref().chars().all(is_plain) {
        true => Ok(()),
        false => Err((
            name.span(),
            "expected a name of letters, digits, `-` and `_`".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests;
