//! The lanes of a finding on a cluster: what each node was doing, step by step.
//!
//! The picture is a table with a column for each node and a row for each step, so a second and a millisecond take the same
//! space. A reader steps through it with the component of the model's trace.

use std::path::Path;

use itertools::Itertools as _;
use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::status::Status;
use tribunal_history::{NodeId, Record};

use super::{Arrow, sanitize_text};
use crate::words::{moment, plural};

/// The limits for a file from another person's run.
const STEPS_MAX: usize = 400;
const NODES_MAX: usize = 32;
const LINES_MAX: usize = 20;

/// The steps that led to a finding.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeLanes {
    /// The steps in order of time.
    pub steps: Vec<LaneStep>,
    /// The index of the step at which the page opens.
    pub first_shown: usize,
    /// What the user can declare to see more.
    pub hint: Option<String>,
}

impl NodeLanes {
    /// The name of the file, in the directory of a finding.
    pub const FILE: &str = "lanes.json";
}

impl Record for NodeLanes {
    const FORMAT: &'static str = "tribunal-lanes";
    /// Version 2 has messages.
    const VERSION: u32 = 2;
    const VERSION_MIN: u32 = 1;
}

/// Something that happened, with the cluster after it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaneStep {
    /// Its time, in nanoseconds since the start of the run.
    pub time_ns: u64,
    /// Its kind.
    pub kind: StepKind,
    /// The nodes that it concerns.
    pub actors: Vec<NodeId>,
    /// Its description, or the lines of a log.
    pub text: String,
    /// The number of steps before it that were left out.
    pub omitted_before: usize,
    /// The state of each node.
    pub nodes: Vec<LaneNode>,
    /// The way of its messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrow: Option<Arrow>,
}

/// The kinds of steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StepKind {
    /// A request of a client, or its response.
    Request,
    /// The response or the status that shows the violation.
    Violation,
    /// The nodes that can reach each other have changed.
    Network,
    /// A process has ended, started, paused or resumed.
    Process,
    /// Any other fault.
    #[default]
    Fault,
    /// A node has become the leader.
    Leader,
    /// Any other change of a status.
    Status,
    /// Lines of a log.
    Log,
    /// Messages from one node to another.
    Message,
}

/// A node after a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaneNode {
    /// The node.
    pub node: NodeId,
    /// The state of its process.
    pub process: ProcessState,
    /// The other nodes to which it can send.
    pub reaches: Vec<NodeId>,
    /// The last status of this process.
    pub status: Status,
}

/// The states of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProcessState {
    /// It runs.
    Up,
    /// It is stopped, and will go on.
    Paused,
    /// It does not exist.
    Down,
}

impl LaneNode {
    /// Creates a running node that reaches no other, and has no status.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            process: ProcessState::Up,
            reaches: Vec::new(),
            status: Status::default(),
        }
    }

    /// Returns its role, such as `follower of n2`, or nothing if that is unknown.
    pub fn role(&self) -> String {
        match (self.status.role, self.status.leader) {
            _ if self.status.leads(self.node) => "leader".to_owned(),
            (_, Some(leader)) if leader != self.node => format!("follower of {leader}"),
            (role, _) => role.map(|role| role.to_string()).unwrap_or_default(),
        }
    }

    /// Returns its indexes, such as `last 9, applied 7`.
    pub fn indexes(&self) -> String {
        self.index_phrases().concat()
    }

    /// Returns the pieces of [`Self::indexes`] between which a line may break.
    fn index_phrases(&self) -> Vec<String> {
        let count = self.status.indexes().count();
        let phrases = (1..)
            .zip(self.status.indexes())
            .map(|(number, (name, index))| format!("{name} {index}{}", if number < count { ", " } else { "" }));
        phrases.collect()
    }

    /// Returns its role with its term.
    pub fn role_and_term(&self) -> String {
        let term = self.status.term.map(|term| format!("term {term}"));
        [self.role()]
            .into_iter()
            .chain(term)
            .filter(|part| !part.is_empty())
            .join(", ")
    }

    fn process_word(&self) -> &'static str {
        match self.process {
            ProcessState::Up => "up",
            ProcessState::Paused => "paused",
            ProcessState::Down => "down",
        }
    }
}

/// A column of the table of one step: its heading, and a node's cell.
type Column = (&'static str, fn(&LaneNode) -> Option<String>);

const COLUMNS: [Column; 8] = [
    ("Process", |node| Some(node.process_word().to_owned())),
    ("Reaches", |node| match node.reaches.is_empty() {
        true => Some("none".to_owned()),
        false => Some(crate::words::nodes(&node.reaches)),
    }),
    ("Role", |node| Some(node.role()).filter(|role| !role.is_empty())),
    ("Term", |node| Some(node.status.term?.to_string())),
    ("Last", |node| Some(node.status.last?.to_string())),
    ("Commit", |node| Some(node.status.commit?.to_string())),
    ("Applied", |node| Some(node.status.applied?.to_string())),
    ("Digest", |node| node.status.digest.clone()),
];

/// The lanes of a finding for the template: the stepper, and the picture.
pub(super) struct LanesView {
    pub stepper: TemplateValue,
    pub picture: TemplateValue,
}

/// Returns the lanes of finding `number`, if the run directory has them.
pub(super) fn view(dir: &Path, number: usize) -> Option<LanesView> {
    let mut lanes = NodeLanes::load_within(dir, format!("findings/{number}/{}", NodeLanes::FILE)).ok()?;
    lanes.steps.truncate(STEPS_MAX);
    lanes.steps.iter_mut().for_each(|step| step.nodes.truncate(NODES_MAX));
    let first = lanes.steps.first()?;

    let all_nodes = || lanes.steps.iter().flat_map(|step| &step.nodes);
    let columns = Vec::from_iter(
        COLUMNS
            .iter()
            .filter(|(_, cell)| all_nodes().any(|node| cell(node).is_some())),
    );
    let with_previous = || {
        std::iter::once(None)
            .chain(lanes.steps.iter().map(Some))
            .zip(&lanes.steps)
    };
    Some(LanesView {
        stepper: context! {
            heads => TemplateValue::from_iter(columns.iter().map(|(head, _)| *head)),
            steps => TemplateValue::from_iter(with_previous().map(|(before, step)| frame(before, step, &columns))),
            start => lanes.first_shown.min(lanes.steps.len() - 1) + 1,
            has_logs => false,
        },
        picture: context! {
            names => TemplateValue::from_iter(first.nodes.iter().map(|node| node.node.to_string())),
            rows => TemplateValue::from_iter(with_previous().map(|(before, step)| row(before, step))),
            has_arrows => lanes.steps.iter().any(|step| step.arrow.is_some()),
            hint => lanes.hint.as_deref().map(sanitize_text),
        },
    })
}

fn frame(before: Option<&LaneStep>, step: &LaneStep, columns: &[&Column]) -> TemplateValue {
    let nodes = step.nodes.iter().enumerate().map(|(index, node)| {
        let cells = columns.iter().map(|(head, cell)| {
            context! {
                text => sanitize_text(&cell(node).unwrap_or_default()),
                is_leader => *head == "Role" && node.status.leads(node.node),
            }
        });
        context! {
            name => node.node.to_string(),
            is_changed => before.is_some_and(|before| before.nodes.get(index) != Some(node)),
            cells => TemplateValue::from_iter(cells),
        }
    });
    let text = match step.kind {
        StepKind::Log => {
            let mut lines = step.text.lines();
            let first = lines.next().unwrap_or_default();
            let more = match lines.count() {
                0 => String::new(),
                count => format!(" and {}", plural(count as u64, "more line")),
            };
            format!("{} logged “{first}”{more}", crate::words::nodes(&step.actors))
        }
        _ => step.text.clone(),
    };
    context! {
        text => sanitize_text(&format!("at {}, {text}", moment(step.time_ns))),
        nodes => TemplateValue::from_iter(nodes),
        notes => "",
    }
}

fn row(before: Option<&LaneStep>, step: &LaneStep) -> TemplateValue {
    let cells = step.nodes.iter().enumerate().map(|(index, node)| {
        let earlier = before
            .filter(|_| step.omitted_before == 0)
            .and_then(|before| before.nodes.get(index));
        let is_new = |describe: fn(&LaneNode) -> String| {
            let text = describe(node);
            (earlier.map(describe).as_ref() != Some(&text)).then_some(text)
        };
        let is_reached = step.nodes.iter().any(|other| other.reaches.contains(&node.node));
        let classes = [
            (node.status.leads(node.node), "leader"),
            (node.process != ProcessState::Up, node.process_word()),
            (node.reaches.is_empty() || !is_reached, "cut"),
            (step.actors.contains(&node.node), "acts"),
        ];
        context! {
            class => classes.iter().filter(|(applies, _)| *applies).map(|(_, class)| class).join(" "),
            arrow => step.arrow.and_then(|arrow| arrow.css_classes(&step.nodes, index)),
            role => is_new(describe_state).unwrap_or_default(),
            indexes => TemplateValue::from_iter(is_new(LaneNode::indexes).iter().flat_map(|_| node.index_phrases())),
        }
    });
    context! {
        time => moment(step.time_ns),
        kind => format!("{:?}", step.kind).to_lowercase(),
        is_log => step.kind == StepKind::Log,
        actors => crate::words::nodes(&step.actors),
        lines => TemplateValue::from_iter(step.text.lines().take(LINES_MAX).map(sanitize_text)),
        omitted => (step.omitted_before > 0).then(|| plural(step.omitted_before as u64, "step")),
        cells => TemplateValue::from_iter(cells),
    }
}

fn describe_state(node: &LaneNode) -> String {
    match node.process {
        ProcessState::Up => node.role_and_term(),
        ProcessState::Paused | ProcessState::Down => node.process_word().to_owned(),
    }
}
