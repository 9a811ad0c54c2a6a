//! The overview of a run on one time axis: faults, results, latency, rate, nodes, leaders.
//!
//! Failed and indeterminate operations have lanes of their own, at the time of their invocation: they have no latency,
//! and a dot at the height of the timeout would suggest one. More than [`DOTS_MAX`] successful operations are drawn as
//! cells, darker where there are more of them, to keep the page small; a note under the drawing explains this.
//!
//! If a history has no times, its events are drawn in their order, without latency and rate.

use std::collections::{BTreeMap, BTreeSet};

use minijinja::{Value as Page, context};
use tribunal_history::report::FaultSummary;
use tribunal_history::time::{UNTIMED_NS, is_time};
use tribunal_history::{Ending, Event, NodeId, NodeState, Operation, Phase, Report, operation};

use super::rows::Rows;
use super::scale::{Linear, nice_step};
use super::{Canvas, text_width};
use crate::words;

const WIDTH: f64 = 1180.0;
pub const LEFT: f64 = 112.0;
pub const RIGHT: f64 = 1164.0;

const NAME_ROW: f64 = 15.0;
/// Maximum number of rows for names of faults; those that do not fit only have a tooltip.
const NAME_ROWS_MAX: usize = 4;
pub const OUTCOME_ROW: f64 = 15.0;
pub const LATENCY: f64 = 118.0;
pub const RATE: f64 = 46.0;
const NODE_ROW: f64 = 13.0;
const LEADER: f64 = 19.0;
const APART: f64 = 12.0;

/// Maximum number of operations that are drawn as dots; more are drawn as cells.
pub const DOTS_MAX: usize = 20_000;

/// Maximum number of faults, of state changes of a node, and of leaders.
const SPANS_MAX: usize = 600;

/// Returns the overview of a run for the page, as `drawing` and `note`; none if there is nothing to draw.
pub fn draw(report: &Report, events: &[Event]) -> Option<Page> {
    let end_ns = events
        .iter()
        .map(Event::time_ns)
        .chain([report.run.duration_ns])
        .chain(report.findings.iter().map(|finding| finding.time_ns))
        .chain(
            report
                .faults
                .iter()
                .map(|fault| fault.stop_ns.unwrap_or(fault.start_ns)),
        )
        .chain(report.leaders.iter().map(|leader| leader.end_ns))
        .max()
        .unwrap_or(0);
    let begin_ns = if is_time(end_ns) { 0 } else { UNTIMED_NS };
    // Runs of the model explorer have neither clients nor times.
    let is_timeless = report.run.clients == 0 && events.is_empty() && report.faults.is_empty();
    if end_ns <= begin_ns || is_timeless {
        return None;
    }
    let mut notes = Vec::new();
    let operations = operation::pair(events).unwrap_or_else(|error| {
        notes.push(format!(
            "The history contradicts itself, so no operation is drawn: {error}."
        ));
        Vec::new()
    });
    let mut strip = Drawing {
        canvas: Canvas::new("run", WIDTH),
        axis: Linear::new(begin_ns, end_ns, LEFT, RIGHT),
        begin_ns,
        end_ns,
    };
    let violation_ns = report.findings.iter().map(|finding| finding.time_ns).min();
    let height = strip.all(report, events, &operations, violation_ns);
    let oks = operations
        .iter()
        .filter(|operation| operation.ending == Ending::Ok)
        .count();
    if oks > DOTS_MAX {
        notes.push(format!(
            "{} are too many to draw one by one: each cell stands for up to 2, up to 8 or more of them.",
            words::plural(oks as u64, "ok operation")
        ));
    }
    if report.faults.iter().any(|fault| !fault.effective) {
        notes.push("Hatched: a fault whose effect was not proved.".to_owned());
    }
    let label = match violation_ns {
        Some(ns) => format!("the run over time; first violation at {}", words::moment(ns)),
        None => "the run over time".to_owned(),
    };
    let drawing = Page::from_safe_string(strip.canvas.inline(height, &label));
    Some(context! { drawing, note => notes.join(" ") })
}

/// A drawing under construction.
pub struct Drawing {
    pub(super) canvas: Canvas,
    pub(super) axis: Linear,
    pub(super) begin_ns: u64,
    pub(super) end_ns: u64,
}

impl Drawing {
    /// Draws all parts, and returns the height.
    fn all(&mut self, report: &Report, events: &[Event], operations: &[Operation], violation_ns: Option<u64>) -> f64 {
        let nodes = nodes(report, events);
        let faults = &report.faults[..report.faults.len().min(SPANS_MAX)];
        let (names, rows) = self.names(faults);
        let top = 6.0 + NAME_ROW * rows as f64 + if violation_ns.is_some() { NAME_ROW } else { 0.0 };
        let latency = top + 2.0 * OUTCOME_ROW + APART;
        let rate = latency + LATENCY + APART + 6.0;
        let is_timed = is_time(self.begin_ns);
        let states = if is_timed { rate + RATE + APART } else { latency };
        let leaders = states + NODE_ROW * nodes.len() as f64 + if nodes.is_empty() { 0.0 } else { 6.0 };
        let bottom = leaders + if report.leaders.is_empty() { 0.0 } else { LEADER + 4.0 };
        self.bands(faults, top - 3.0, bottom);
        for (x, row, class, text) in names {
            self.canvas.text(&class, [x, 12.0 + NAME_ROW * row as f64], &text);
        }
        self.outcomes(operations, top);
        if is_timed {
            self.latencies(operations, latency);
            self.rates(operations, rate);
        }
        self.states(&nodes, events, states);
        self.cuts(&nodes, faults, states);
        self.leaders(report, leaders);
        self.time(events, bottom);
        if let Some(ns) = violation_ns {
            self.violation(ns, top - 15.0, bottom);
        }
        bottom + 34.0
    }

    /// Arranges the names of faults. Returns the position, row, class and text of each, and the number of rows.
    fn names(&self, faults: &[FaultSummary]) -> (Vec<(f64, usize, String, String)>, usize) {
        let mut rows = Rows::default();
        let mut names = Vec::new();
        for fault in faults {
            let text = words::fault(fault);
            // The names are bold, which is about a tenth wider.
            let width = text_width(&text, 12.0, false) * 1.1;
            let x = self.axis.x(fault.start_ns).min(WIDTH - 4.0 - width);
            if rows.free(x) < NAME_ROWS_MAX {
                let class = format!("band-name {}", fault.kind.group());
                names.push((x, rows.take(x, width), class, text));
            }
        }
        (names, rows.len())
    }

    fn bands(&mut self, faults: &[FaultSummary], top: f64, bottom: f64) {
        for fault in faults {
            let left = self.axis.x(fault.start_ns);
            let right = self.axis.x(fault.stop_ns.unwrap_or(self.end_ns)).max(left + 1.0);
            let (at, size) = ([left, top], [right - left, bottom - top]);
            let title = format!(
                "{} from {} to {}: {}; {} ended ok meanwhile",
                words::fault(fault),
                words::moment(fault.start_ns),
                fault.stop_ns.map_or("the end".to_owned(), words::moment),
                words::clip(&fault.detail, 300),
                words::plural(fault.ok_meanwhile, "operation"),
            );
            let class = format!("band {}", fault.kind.group());
            self.canvas.titled(&title, |canvas| {
                canvas.rect(&class, at, size, 0.0);
                if !fault.effective {
                    canvas.hatched(at, size);
                }
            });
        }
    }

    /// Draws the states of each node: up, starting, paused, down.
    fn states(&mut self, nodes: &BTreeSet<NodeId>, events: &[Event], top: f64) {
        let mut states: BTreeMap<NodeId, Vec<(u64, NodeState)>> = BTreeMap::new();
        for event in events {
            if let Event::Node(change) = event {
                let changes = states.entry(change.node).or_default();
                if changes.len() < SPANS_MAX {
                    changes.push((change.time_ns, change.state));
                }
            }
        }
        for (row, node) in nodes.iter().enumerate() {
            let y = top + NODE_ROW * row as f64;
            self.canvas
                .text("tick end", [LEFT - 8.0, y + NODE_ROW - 3.0], &node.to_string());
            let changes = states.get(node).map_or(&[][..], Vec::as_slice);
            for (index, (from_ns, state)) in changes.iter().enumerate() {
                let to_ns = changes.get(index + 1).map_or(self.end_ns, |next| next.0);
                let (left, right) = (self.axis.x(*from_ns), self.axis.x(to_ns.max(*from_ns)));
                let (class, said) = match state {
                    NodeState::Started => ("life starting", "starting"),
                    NodeState::Ready | NodeState::Resumed => ("life up", "up"),
                    NodeState::Paused => ("life paused", "paused"),
                    NodeState::Killed => ("life down", "killed"),
                    NodeState::Exited => ("life down", "down: it ended by itself"),
                };
                let title = format!(
                    "{node} {said} from {} to {}",
                    words::moment(*from_ns),
                    words::moment(to_ns)
                );
                self.canvas.titled(&title, |canvas| {
                    canvas.rect(class, [left, y + 2.0], [right - left, NODE_ROW - 4.0], 0.0);
                    let word = said.split(':').next().unwrap_or(said);
                    if !matches!(class, "life up" | "life starting")
                        && right - left > text_width(word, 9.0, false) + 6.0
                    {
                        canvas.text("life-name", [left + 4.0, y + NODE_ROW - 3.6], word);
                    }
                });
            }
        }
    }

    /// Marks the times at which a node was partitioned, on top of its states.
    fn cuts(&mut self, nodes: &BTreeSet<NodeId>, faults: &[FaultSummary], top: f64) {
        for fault in faults.iter().filter(|fault| fault.kind.group() == "partition") {
            for (row, node) in nodes.iter().enumerate().filter(|(_, node)| fault.nodes.contains(node)) {
                let y = top + NODE_ROW * row as f64;
                let left = self.axis.x(fault.start_ns);
                let right = self.axis.x(fault.stop_ns.unwrap_or(self.end_ns)).max(left);
                let word = fault.kind.name();
                self.canvas
                    .titled(&format!("{node}: {}", words::clip(&fault.detail, 300)), |canvas| {
                        let class = if fault.effective {
                            "life cut"
                        } else {
                            "life cut unproved"
                        };
                        canvas.rect(class, [left, y + 2.0], [right - left, NODE_ROW - 4.0], 0.0);
                        if right - left > text_width(word, 9.0, false) + 6.0 {
                            canvas.text("life-name", [left + 4.0, y + NODE_ROW - 3.6], word);
                        }
                    });
            }
        }
    }

    fn leaders(&mut self, report: &Report, top: f64) {
        if report.leaders.is_empty() {
            return;
        }
        self.canvas.text("name", [8.0, top + 14.0], "raft leader");
        self.canvas.rect("nobody", [LEFT, top], [RIGHT - LEFT, LEADER], 0.0);
        for leader in report.leaders.iter().take(SPANS_MAX) {
            let left = self.axis.x(leader.start_ns);
            let width = self.axis.x(leader.end_ns).max(left) - left;
            let class = format!("leader l{}", (leader.node.0.max(1) - 1) % 8 + 1);
            let title = format!(
                "{} was seen to lead term {} from {} to {}",
                leader.node,
                leader.term,
                words::moment(leader.start_ns),
                words::moment(leader.end_ns)
            );
            let long = format!("{} · term {}", leader.node, leader.term);
            let short = leader.node.to_string();
            self.canvas.titled(&title, |canvas| {
                canvas.rect(&class, [left, top], [width, LEADER], 0.0);
                let text = [long, short]
                    .into_iter()
                    .find(|text| text_width(text, 11.0, false) + 8.0 < width);
                if let Some(text) = text {
                    canvas.text("leader-name", [left + 5.0, top + 13.5], &text);
                }
            });
        }
    }

    /// Draws the time axis, with the start of each phase.
    fn time(&mut self, events: &[Event], bottom: f64) {
        self.canvas.line("axis", [LEFT, bottom], [RIGHT, bottom]);
        let length_ns = self.end_ns - self.begin_ns;
        let step_ns = nice_step((length_ns / 13).max(1_000));
        for ns in (0..=length_ns / step_ns).map(|step| step * step_ns) {
            let x = self.axis.x(self.begin_ns + ns);
            self.canvas.line("axis", [x, bottom], [x, bottom + 4.0]);
            let text = match ns {
                _ if !is_time(self.begin_ns) => words::moment(self.begin_ns + ns),
                0 => "0".to_owned(),
                _ if step_ns < 1_000_000_000 => words::duration(ns),
                _ => format!("{} s", ns / 1_000_000_000),
            };
            self.canvas.text("tick middle", [x, bottom + 16.0], &text);
        }
        let mut free_from = LEFT;
        for event in events {
            let Event::Phase(begun) = event else { continue };
            let name = match begun.phase {
                // The default phase needs no label.
                Phase::Safety | Phase::End => continue,
                Phase::Heal => "heal",
                Phase::Liveness => "progress again",
                Phase::FinalReads => "final reads",
            };
            let x = self.axis.x(begun.time_ns);
            let width = text_width(name, 11.0, false);
            // At the right edge the label is on the other side of its line.
            let at = if x + 4.0 + width < WIDTH {
                x + 4.0
            } else {
                x - 4.0 - width
            };
            // A phase that starts right after another has no label.
            if at >= free_from {
                self.canvas.line("phase", [x, bottom + 20.0], [x, bottom + 30.0]);
                self.canvas.text("tick", [at, bottom + 29.0], name);
                free_from = at + width + 14.0;
            }
        }
    }

    fn violation(&mut self, ns: u64, top: f64, bottom: f64) {
        let x = self.axis.x(ns);
        self.canvas.line("violation", [x, top], [x, bottom]);
        let text = format!("first violation {}", words::moment(ns));
        let width = text_width(&text, 12.0, false) + 8.0;
        if x + width < WIDTH {
            self.canvas.text("violation-name", [x + 5.0, top + 9.0], &text);
        } else {
            self.canvas.text("violation-name end", [x - 5.0, top + 9.0], &text);
        }
    }
}

/// Returns the nodes that have a lane: all that are mentioned, if any change of state was recorded.
fn nodes(report: &Report, events: &[Event]) -> BTreeSet<NodeId> {
    let changed: BTreeSet<NodeId> = events
        .iter()
        .filter_map(|event| match event {
            Event::Node(change) => Some(change.node),
            _ => None,
        })
        .collect();
    if changed.is_empty() {
        return changed;
    }
    let hit = report.faults.iter().flat_map(|fault| fault.nodes.iter().copied());
    let led = report.leaders.iter().map(|leader| leader.node);
    changed.into_iter().chain(hit).chain(led).collect()
}
