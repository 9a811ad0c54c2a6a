//! The tables `[nemesis]` and `[sequence.NAME]` of a system file, and files with one sequence.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use tribunal_history::encoding::read_text;
use tribunal_history::names::{UnknownName, with_suggestion};
use tribunal_history::{Direction, FaultKind};
use tribunal_nemesis::sequence::{Parameter, Role, Sequence, SequenceStep};
use tribunal_nemesis::walk::{self, plan::Move};
use tribunal_nemesis::{Exclusion, OVERLAP_MAX, Plan, Script};
use tribunal_world_process::system::file::tables::{SequenceTable, StepTable};
use tribunal_world_process::system::file::{Spanned, SpannedError, SystemFile, SystemFileError};

use crate::config::nemesis::trigger::{Event, Trigger};

/// Largest size of a sequence file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Longest time in a sequence, in milliseconds: one year, which also bounds clock jumps.
const TIME_MAX_MS: u64 = 365 * 86_400_000;

/// An invalid value in a step.
#[derive(Debug, thiserror::Error)]
enum ValueError {
    #[error("expected \"both\", \"inbound\" or \"outbound\"")]
    Direction,
    #[error("expected a time of up to a year, such as \"500ms\", or a range such as \"1s..3s\"")]
    Time,
    #[error("the range is empty; put the shorter time first")]
    EmptyRange,
    #[error("{0}")]
    Target(String),
}

/// A parameter with its key and its position.
type KeyedParameter = (&'static str, Range<usize>, Parameter);

/// The checked tables of a system file.
#[derive(Clone, Debug, Default)]
pub struct NemesisTables {
    /// The default of `--nemesis`.
    pub faults: Option<String>,
    pub overlap: Option<u16>,
    pub exclusions: Vec<Exclusion>,
    pub triggers: Vec<Trigger>,
    pub sequences: BTreeMap<String, SequenceFile>,
}

/// A sequence with its source, for the errors that depend on the test.
#[derive(Clone, Debug)]
pub struct SequenceFile {
    pub sequence: Sequence,
    pub moves: Vec<Move>,
    path: PathBuf,
    pub(crate) text: Arc<str>,
    /// The byte offset of each step.
    offsets: Vec<usize>,
}

impl NemesisTables {
    /// Checks the tables of a system file. Triggers can start the `custom` faults.
    pub(crate) fn new(file: &SystemFile, custom: &[&str]) -> Result<Self, SpannedError> {
        let mut sequences = BTreeMap::new();
        let text = Arc::from(file.text());
        for (key, table) in &file.tables.sequence {
            let name = key.get_ref();
            let is_kind = |kind: &FaultKind| [kind.stored_name(), kind.group(), "all", "none"].contains(&name.as_str());
            if FaultKind::ALL.iter().any(is_kind) || Script::named(name).is_some() || name.contains(',') {
                let message = format!("--nemesis {name:?} already has a meaning; choose another name");
                return Err((key.span(), message));
            }
            sequences.insert(name.clone(), check_sequence(table, &file.path, &text)?);
        }

        let nemesis = &file.tables.nemesis;
        let overlap = nemesis.overlap.as_ref().map(|most| check_range(most, 1..=OVERLAP_MAX));
        let exclusions = nemesis.exclude.iter().map(|text| parse_spanned(text, str::parse));
        let triggers = nemesis.triggers.iter();
        let triggers = triggers.map(|text| parse_spanned(text, |text| Trigger::parse(text, custom)));
        Ok(Self {
            faults: nemesis.faults.as_ref().map(|names| match names.is_empty() {
                true => "none".to_owned(),
                false => names.join(","),
            }),
            overlap: overlap.transpose()?,
            exclusions: exclusions.collect::<Result<_, _>>()?,
            triggers: triggers.collect::<Result<_, _>>()?,
            sequences,
        })
    }
}

impl SequenceFile {
    /// Reads a file that has one sequence.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            anyhow::ensure!(path.metadata()?.is_file(), "it is not a regular file");
            Ok(read_text(path, FILE_BYTES_MAX)?)
        };
        let text = read().with_context(|| format!("cannot read the sequence {}", path.display()))?;
        Ok(Self::parse(path, &text)?)
    }

    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, SystemFileError> {
        let table = toml::from_str::<SequenceTable>(text).map_err(|error| {
            let message = with_suggestion(&error.message().replace('\n', "; "));
            (error.span().unwrap_or_default(), message)
        });
        let checked = table.and_then(|table| check_sequence(&table, path, &Arc::from(text)));
        checked.map_err(|(span, message)| SystemFileError::at(path, text, span.start, message))
    }

    /// Returns the names of its faults, as a value of `--nemesis`.
    pub(crate) fn fault_names(&self) -> String {
        let names: Vec<&str> = self.sequence.steps.iter().map(|step| step.fault.as_str()).collect();
        names.join(",")
    }

    /// Checks that each step names one of the `known` faults.
    pub(crate) fn check_names(&self, known: &[&str]) -> Result<(), SystemFileError> {
        let is_known = |step: &SequenceStep| step.kind().is_some() || known.contains(&step.fault.as_str());
        self.check_steps(|step| (!is_known(step)).then(|| unknown_fault_message(&step.fault, known)))
    }

    /// Checks that the cluster has enough nodes for each step.
    pub(crate) fn check_cluster(&self, plan: &Plan) -> Result<(), SystemFileError> {
        let applicable = plan.applicable();
        let last = plan.nodes + plan.spares;
        self.check_steps(|step| {
            let receivers = step.parameters.iter().filter_map(|parameter| match parameter {
                Parameter::To(role) => Some(role),
                _ => None,
            });
            let is_missing = |role: &Role| match role {
                Role::Nodes(nodes) => nodes.iter().any(|node| node.0 > last),
                Role::Follower(place) => *place >= last,
                _ => false,
            };
            let is_pointless = step.kind().is_some_and(|kind| !applicable.contains(&kind));
            (is_pointless || step.target.iter().chain(receivers).any(is_missing))
                .then(|| format!("this step needs a cluster of more than {}; raise --nodes", plan.nodes))
        })
    }

    fn check_steps(&self, problem: impl Fn(&SequenceStep) -> Option<String>) -> Result<(), SystemFileError> {
        let mut steps = self.sequence.steps.iter().zip(&self.offsets);
        match steps.find_map(|(step, offset)| Some((*offset, problem(step)?))) {
            Some((offset, message)) => Err(SystemFileError::at(&self.path, &self.text, offset, message)),
            None => Ok(()),
        }
    }
}

/// Returns the message for an unknown name of a fault.
pub(crate) fn unknown_fault_message(name: &str, known: &[&str]) -> String {
    UnknownName::new("fault", name, known).listed_as("faults").to_string()
}

fn check_sequence(written: &SequenceTable, path: &Path, text: &Arc<str>) -> Result<SequenceFile, SpannedError> {
    if written.steps.get_ref().is_empty() {
        let example = "add a step, such as { fault = \"kill\", target = \"leader\" }";
        return Err((written.steps.span(), format!("the sequence is empty; {example}")));
    }
    let tables = written.steps.get_ref();
    let steps = tables.iter().enumerate().map(|(index, table)| check_step(table, index));
    let mut sequence = Sequence::new(steps.collect::<Result<_, _>>()?);
    if let Some(rest) = &written.rest {
        sequence.rest_ms = parse_spanned(rest, parse_duration_range_ms)?;
    }
    if let Some(first) = written
        .moves
        .first()
        .filter(|_| !sequence.steps.iter().any(|step| step.fault == walk::NAME))
    {
        let example = format!("{{ fault = \"{}\", for = \"20s\" }}", walk::NAME);
        return Err((first.span(), format!("`moves` need a walk; add the step {example}")));
    }
    let moves = written.moves.iter().map(|table| {
        let checked = table.get_ref().to_move();
        checked.map_err(|error| (table.span(), error.to_string()))
    });
    Ok(SequenceFile {
        sequence,
        moves: moves.collect::<Result<_, _>>()?,
        path: path.to_owned(),
        text: Arc::clone(text),
        offsets: tables.iter().map(|table| table.fault.span().start).collect(),
    })
}

/// Checks the step that follows `index` others.
fn check_step(table: &StepTable, index: usize) -> Result<SequenceStep, SpannedError> {
    let mut step = SequenceStep::new(table.fault.get_ref().clone());
    if let Some(target) = &table.target {
        let role = parse_spanned(target, str::parse)?;
        if step.has_fixed_target() {
            let reason = "damage stays on one minority of the nodes, and a new member is a spare node";
            return Err((target.span(), format!("remove the target of {}: {reason}", step.fault)));
        }
        if matches!(role, Role::Step(number) if number > index) {
            let message = format!("this is step {}; only an earlier step can be its target", index + 1);
            return Err((target.span(), message));
        }
        if role == Role::Triggered && table.when.is_none() {
            return Err((target.span(), "this target needs an event; add `when`".to_owned()));
        }
        step.target = Some(role);
    }
    if let Some(when) = &table.when {
        step.trigger = Some(parse_spanned(when, str::parse::<Event>)?.to_string());
    }
    step.at_ms = table
        .at
        .as_ref()
        .map(|at| parse_spanned(at, parse_duration_range_ms))
        .transpose()?;
    if let Some(duration) = &table.duration {
        step.duration_ms = parse_spanned(duration, parse_duration_range_ms)?;
    }
    for (key, span, parameter) in step_parameters(table)? {
        if !step.accepts(&parameter) {
            return Err((
                span,
                format!("this `{key}` does not apply to {}; remove it", step.fault),
            ));
        }
        step.parameters.push(parameter);
    }
    if let Some(to) = &table.to {
        let is_one = |role: &Role| match role {
            Role::Nodes(nodes) => nodes.len() == 1,
            other => !matches!(other, Role::Majority | Role::All),
        };
        let receiver = parse_spanned(to, str::parse)?;
        let has_sender = step
            .target
            .as_ref()
            .is_some_and(|role| is_one(role) && *role != receiver);
        if !has_sender || !is_one(&receiver) || matches!(receiver, Role::Step(_) | Role::Random | Role::Triggered) {
            let message = "a link needs two different nodes, such as target = \"leader\" and to = \"follower\"";
            return Err((to.span(), message.to_owned()));
        }
        if let Some(direction) = &table.direction {
            return Err((direction.span(), "`to` sets the direction; remove this key".to_owned()));
        }
    }
    Ok(step)
}

fn step_parameters(table: &StepTable) -> Result<Vec<KeyedParameter>, SpannedError> {
    type Parser = fn(&str) -> Result<Parameter, ValueError>;
    let texts: [(_, _, Parser); 4] = [
        ("direction", &table.direction, parse_direction),
        ("to", &table.to, |text| {
            text.parse().map(Parameter::To).map_err(ValueError::Target)
        }),
        ("delay", &table.delay, |text| {
            parse_duration_range_ms(text).map(Parameter::Delay)
        }),
        ("by", &table.by, |text| match text.strip_prefix('-') {
            Some(text) => parse_duration_ms(text).map(|ms| Parameter::By(-ms.cast_signed())),
            None => parse_duration_ms(text).map(|ms| Parameter::By(ms.cast_signed())),
        }),
    ];
    let mut all = Vec::new();
    for (key, text, parser) in texts {
        if let Some(text) = text {
            all.push((key, text.span(), parse_spanned(text, parser)?));
        }
    }
    if let Some(percent) = &table.percent {
        all.push((
            "percent",
            percent.span(),
            Parameter::Percent(check_range(percent, 0..=100)?),
        ));
    }
    if let Some(rate) = &table.bandwidth {
        all.push((
            "bandwidth",
            rate.span(),
            Parameter::Bandwidth(check_range(rate, 1..=1 << 40)?),
        ));
    }
    Ok(all)
}

fn parse_spanned<T, E: ToString>(
    text: &Spanned<String>,
    parser: impl Fn(&str) -> Result<T, E>,
) -> Result<T, SpannedError> {
    parser(text.get_ref()).map_err(|error| (text.span(), error.to_string()))
}

fn check_range<T: Copy + PartialOrd + std::fmt::Display>(
    number: &Spanned<T>,
    range: RangeInclusive<T>,
) -> Result<T, SpannedError> {
    if range.contains(number.get_ref()) {
        return Ok(*number.get_ref());
    }
    let message = format!("expected a number from {} to {}", range.start(), range.end());
    Err((number.span(), message))
}

fn parse_direction(text: &str) -> Result<Parameter, ValueError> {
    Ok(Parameter::Direction(match text {
        "both" => Direction::Both,
        "inbound" => Direction::Inbound,
        "outbound" => Direction::Outbound,
        _ => return Err(ValueError::Direction),
    }))
}

/// Parses a time or a range of times, in milliseconds.
fn parse_duration_range_ms(text: &str) -> Result<RangeInclusive<u64>, ValueError> {
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    let range = parse_duration_ms(least)?..=parse_duration_ms(most)?;
    if range.is_empty() {
        return Err(ValueError::EmptyRange);
    }
    Ok(range)
}

fn parse_duration_ms(text: &str) -> Result<u64, ValueError> {
    let duration = humantime::parse_duration(text.trim()).ok();
    let ms = duration.and_then(|duration| u64::try_from(duration.as_millis()).ok());
    ms.filter(|ms| *ms <= TIME_MAX_MS).ok_or(ValueError::Time)
}
