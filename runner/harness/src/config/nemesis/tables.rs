//! The tables `[nemesis]` and `[sequence.NAME]` of a system file, and files with one sequence.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_history::names::{UnknownName, with_suggestion};
use tribunal_history::{Direction, FaultKind};
use tribunal_nemesis::sequence::{Parameter, Role, Sequence, SequenceStep};
use tribunal_nemesis::{Exclusion, OVERLAP_MAX, Plan, Script};
use tribunal_world_process::system::file::{Spanned, SystemFileError};

use crate::config::nemesis::moves::MoveTable;
use crate::config::nemesis::trigger::{Event, Trigger};
use tribunal_nemesis::walk::{self, plan::Move};

/// Largest size of a sequence file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Longest time in a sequence, in milliseconds: one year, which also bounds clock jumps.
const TIME_MAX_MS: u64 = 365 * 86_400_000;

/// The position and the text of an error.
type SpannedError = (Range<usize>, String);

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

/// The keys of a system file that this module reads.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Document {
    #[serde(default)]
    nemesis: NemesisTable,
    /// Faults in a fixed order, repeated in rounds. `--nemesis NAME` selects the sequence.
    #[serde(default)]
    sequence: BTreeMap<Spanned<String>, SequenceTable>,
}

/// The faults of a run with this system, unless flags say otherwise.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NemesisTable {
    /// The faults to inject, as in `--nemesis`. Default: kills, pauses, isolations, `link-delay`, and the file's own.
    faults: Option<Vec<String>>,
    /// The largest number of simultaneous faults, from 1 to 4, as in `--overlap`. Default: 1.
    overlap: Option<Spanned<u16>>,
    /// Targets that faults must avoid, such as `kill:all`. `--exclude` adds to them. Default: none.
    #[serde(default)]
    exclude: Vec<Spanned<String>>,
    /// Faults that start on events, such as `kill before rename *.snap`. `--trigger` replaces them. Default: none.
    #[serde(default)]
    triggers: Vec<Spanned<String>>,
}

/// Faults in a fixed order, repeated in rounds. `--nemesis NAME` selects the sequence.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SequenceTable {
    /// The steps of one round.
    steps: Spanned<Vec<StepTable>>,
    /// The time without faults between two rounds, or a range such as `1s..3s`. Default: `2s`.
    rest: Option<Spanned<String>>,
    /// The moves that a `majority-walk` step repeats, with an audit after the last one. Default: the seed chooses them.
    #[serde(default)]
    moves: Vec<Spanned<MoveTable>>,
}

/// One fault of a sequence. The seed chooses the parameters that you leave out.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepTable {
    /// A kind of fault, or the name of one of your own.
    fault: Spanned<String>,
    /// `leader`, `follower`, `follower 2`, `majority`, `all`, `restarted`, `random`, nodes such as `n1,n2`, or
    /// `step 1` for the nodes that an earlier step hit. Default: as in a random schedule.
    target: Option<Spanned<String>>,
    /// The start within the round, or a range such as `0s..500ms`. Default: the end of the previous step.
    at: Option<Spanned<String>>,
    /// An event that the step waits for, such as `before rename *.snap` or `on restart`. The target `triggered` is the
    /// node on which it occurred. Default: none.
    when: Option<Spanned<String>>,
    /// The duration, or a range. Default: `2s`.
    #[serde(rename = "for")]
    duration: Option<Spanned<String>>,
    /// For a link fault on one link: the node that receives. `target` is the node that sends.
    to: Option<Spanned<String>>,
    /// For link faults and `isolate-clients`: `both`, `inbound` or `outbound`. Default: `both`.
    direction: Option<Spanned<String>>,
    /// The share of messages, disk operations or time that the fault affects; for `truncate-file`, the share that remains.
    percent: Option<Spanned<u32>>,
    /// For `link-delay`, `link-reorder` and `slow-sync`: the delay, or a range.
    delay: Option<Spanned<String>>,
    /// For `link-slow`: bytes per second.
    bandwidth: Option<Spanned<u64>>,
    /// For `clock-jump` and `wall-clock-jump`: the distance, such as `30s`. The wall clock can also go back, as in `-1h`.
    by: Option<Spanned<String>>,
}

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
    text: Arc<str>,
    /// The byte offset of each step.
    offsets: Vec<usize>,
}

/// Parses `text` as a `T` and checks it.
pub(crate) fn parse<T: for<'a> Deserialize<'a>, R>(
    path: &Path,
    text: &str,
    check: impl FnOnce(T) -> Result<R, SpannedError>,
) -> Result<R, SystemFileError> {
    let table = toml::from_str::<T>(text);
    let table = table.map_err(|error| {
        (
            error.span().unwrap_or_default(),
            with_suggestion(&error.message().replace('\n', "; ")),
        )
    });
    let checked = table.and_then(check);
    checked.map_err(|(span, message)| SystemFileError::at(path, text, span.start, message))
}

impl NemesisTables {
    /// Parses the tables in the text of a system file. Triggers can start the `custom` faults.
    pub(crate) fn parse(path: &Path, text: &str, custom: &[&str]) -> Result<Self, SystemFileError> {
        parse(path, text, |Document { nemesis, sequence }| {
            let mut sequences = BTreeMap::new();
            let text = Arc::from(text);
            for (name, table) in sequence {
                let span = name.span();
                let name = name.into_inner();
                let is_kind =
                    |kind: &FaultKind| [kind.stored_name(), kind.group(), "all", "none"].contains(&name.as_str());
                if FaultKind::ALL.iter().any(is_kind) || Script::named(&name).is_some() || name.contains(',') {
                    return Err((
                        span,
                        format!("--nemesis {name:?} already has a meaning; choose another name"),
                    ));
                }
                sequences.insert(name, table.into_sequence_file(path, &text)?);
            }
            let exclusions = nemesis.exclude.iter().map(|text| parse_spanned(text, str::parse));
            Ok(Self {
                faults: nemesis.faults.map(|names| match names.is_empty() {
                    true => "none".to_owned(),
                    false => names.join(","),
                }),
                overlap: nemesis
                    .overlap
                    .map(|most| check_range(&most, 1..=OVERLAP_MAX))
                    .transpose()?,
                exclusions: exclusions.collect::<Result<_, _>>()?,
                triggers: nemesis
                    .triggers
                    .iter()
                    .map(|text| parse_spanned(text, |text| Trigger::parse(text, custom)))
                    .collect::<Result<_, _>>()?,
                sequences,
            })
        })
    }
}

impl SequenceFile {
    /// Reads a file that has one sequence.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            anyhow::ensure!(path.metadata()?.is_file(), "it is not a regular file");
            let mut text = String::new();
            let length = std::fs::File::open(path)?
                .take(FILE_BYTES_MAX + 1)
                .read_to_string(&mut text)?;
            anyhow::ensure!(length as u64 <= FILE_BYTES_MAX, "it is larger than 1 MiB");
            Ok(text)
        };
        let text = read().with_context(|| format!("cannot read the sequence {}", path.display()))?;
        Ok(Self::parse(path, &text)?)
    }

    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, SystemFileError> {
        parse(path, text, |table: SequenceTable| {
            table.into_sequence_file(path, &Arc::from(text))
        })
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

impl SequenceTable {
    fn into_sequence_file(self, path: &Path, text: &Arc<str>) -> Result<SequenceFile, SpannedError> {
        if self.steps.get_ref().is_empty() {
            let example = "add a step, such as { fault = \"kill\", target = \"leader\" }";
            return Err((self.steps.span(), format!("the sequence is empty; {example}")));
        }
        let tables = self.steps.into_inner();
        let steps = tables
            .iter()
            .enumerate()
            .map(|(index, table)| table.to_sequence_step(index));
        let mut sequence = Sequence::new(steps.collect::<Result<_, _>>()?);
        if let Some(rest) = &self.rest {
            sequence.rest_ms = parse_spanned(rest, parse_duration_range_ms)?;
        }
        if let Some(first) = self
            .moves
            .first()
            .filter(|_| !sequence.steps.iter().any(|step| step.fault == walk::NAME))
        {
            let example = format!("{{ fault = \"{}\", for = \"20s\" }}", walk::NAME);
            return Err((first.span(), format!("`moves` need a walk; add the step {example}")));
        }
        let moves = self.moves.iter().map(|table| {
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
}

impl StepTable {
    /// Checks the step that follows `index` others.
    fn to_sequence_step(&self, index: usize) -> Result<SequenceStep, SpannedError> {
        let mut step = SequenceStep::new(self.fault.get_ref().clone());
        if let Some(target) = &self.target {
            let role = parse_spanned(target, str::parse)?;
            if step.has_fixed_target() {
                let reason = "damage stays on one minority of the nodes, and a new member is a spare node";
                return Err((target.span(), format!("remove the target of {}: {reason}", step.fault)));
            }
            if matches!(role, Role::Step(number) if number > index) {
                let message = format!("this is step {}; only an earlier step can be its target", index + 1);
                return Err((target.span(), message));
            }
            if role == Role::Triggered && self.when.is_none() {
                return Err((target.span(), "this target needs an event; add `when`".to_owned()));
            }
            step.target = Some(role);
        }
        if let Some(when) = &self.when {
            step.trigger = Some(parse_spanned(when, str::parse::<Event>)?.to_string());
        }
        step.at_ms = self
            .at
            .as_ref()
            .map(|at| parse_spanned(at, parse_duration_range_ms))
            .transpose()?;
        if let Some(duration) = &self.duration {
            step.duration_ms = parse_spanned(duration, parse_duration_range_ms)?;
        }
        for (key, span, parameter) in self.parameters()? {
            if !step.accepts(&parameter) {
                return Err((
                    span,
                    format!("this `{key}` does not apply to {}; remove it", step.fault),
                ));
            }
            step.parameters.push(parameter);
        }
        if let Some(to) = &self.to {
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
            if let Some(direction) = &self.direction {
                return Err((direction.span(), "`to` sets the direction; remove this key".to_owned()));
            }
        }
        Ok(step)
    }

    fn parameters(&self) -> Result<Vec<KeyedParameter>, SpannedError> {
        type Parser = fn(&str) -> Result<Parameter, ValueError>;
        let texts: [(_, _, Parser); 4] = [
            ("direction", &self.direction, parse_direction),
            ("to", &self.to, |text| {
                text.parse().map(Parameter::To).map_err(ValueError::Target)
            }),
            ("delay", &self.delay, |text| {
                parse_duration_range_ms(text).map(Parameter::Delay)
            }),
            ("by", &self.by, |text| match text.strip_prefix('-') {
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
        if let Some(percent) = &self.percent {
            all.push((
                "percent",
                percent.span(),
                Parameter::Percent(check_range(percent, 0..=100)?),
            ));
        }
        if let Some(rate) = &self.bandwidth {
            all.push((
                "bandwidth",
                rate.span(),
                Parameter::Bandwidth(check_range(rate, 1..=1 << 40)?),
            ));
        }
        Ok(all)
    }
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
