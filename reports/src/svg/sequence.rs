//! The trace to a finding as a sequence diagram: a line for each node, with time downwards, thick while the node leads,
//! and a row with a description for each step.

use tribunal_history::{NodeId, Sequence};

use super::timeline::WIDE;
use super::{Canvas, text_width};
use crate::words;

/// Maximum distance between the lines of two nodes.
const LANE: f64 = 74.0;

/// Position of the first line.
const LEFT: f64 = 46.0;

const HEAD: f64 = 30.0;
const ROW: f64 = 26.0;

/// Distance between two lines of a text.
const LINE: f64 = 15.0;

const FONT: f64 = 13.0;

/// Maximum number of steps; the shortest trace to a violation has far fewer.
pub(crate) const STEPS_MAX: usize = 200;

/// Maximum number of nodes; models have fewer.
pub(crate) const NODES_MAX: usize = 9;

const TEXT_CHARS_MAX: usize = 400;

/// Returns the drawing as a separate file.
pub(crate) fn standalone_svg(sequence: &Sequence) -> String {
    let (canvas, height) = draw("sequence", sequence, WIDE, false);
    canvas.standalone(height, LABEL)
}

/// Returns the drawing for a page; the name must be unique on it.
pub(crate) fn inline_svg(name: &str, sequence: &Sequence, width: f64) -> String {
    let (canvas, height) = draw(name, sequence, width, true);
    canvas.inline(height, LABEL)
}

const LABEL: &str = "Sequence diagram of the steps that lead to the violation";

/// Draws the diagram. On a page, each row has a rectangle by which the reader selects its step.
fn draw(name: &str, sequence: &Sequence, width: f64, is_on_page: bool) -> (Canvas, f64) {
    let mut canvas = Canvas::new(name, width);
    let nodes = &sequence.nodes[..sequence.nodes.len().min(NODES_MAX)];
    // The lines of the nodes take at most a third of the width.
    let apart = LANE.min(width / 3.0 / nodes.len().max(1) as f64);
    let lane = |node: NodeId| {
        let index = nodes.iter().position(|known| *known == node)?;
        Some(LEFT + apart * index as f64)
    };
    let beside = LEFT + apart * (nodes.len() as f64 - 0.5);
    let chars = ((width - beside) / text_width("x", FONT, false)) as usize;
    let shown = &sequence.steps[..sequence.steps.len().min(STEPS_MAX)];
    let texts: Vec<Vec<String>> = shown
        .iter()
        .map(|step| words::wrapped(&words::clip(&step.text, TEXT_CHARS_MAX), chars))
        .collect();
    let heights: Vec<f64> = texts
        .iter()
        .map(|lines| ROW + LINE * (lines.len() as f64 - 1.0))
        .collect();
    let bottom = HEAD + heights.iter().sum::<f64>() + 6.0;
    for node in nodes {
        let Some(x) = lane(*node) else { continue };
        canvas.text("name middle", [x, 16.0], &node.to_string());
        canvas.line("axis", [x, HEAD - 8.0], [x, bottom]);
    }
    let mut y = HEAD + ROW / 2.0;
    let mut led: Vec<NodeId> = Vec::new();
    for (index, (step, (lines, height))) in shown.iter().zip(texts.iter().zip(&heights)).enumerate() {
        let is_last = index + 1 == sequence.steps.len();
        // A node that led before continues to lead during the step.
        for node in &step.leaders {
            if let Some(x) = lane(*node) {
                let from = if led.contains(node) { y - ROW / 2.0 } else { y };
                canvas.line("leads", [x, from], [x, y - ROW / 2.0 + height]);
            }
        }
        led.clone_from(&step.leaders);
        let tone = if is_last { " wrong" } else { "" };
        match (lane(step.from), step.to.and_then(lane)) {
            (Some(from), Some(to)) => draw_arrow(&mut canvas, tone, [from, to], y),
            (Some(x), None) if step.is_crash => {
                let cross = format!("M{0} {2}L{1} {3}M{0} {3}L{1} {2}", x - 6.0, x + 6.0, y - 6.0, y + 6.0);
                canvas.path("lost", &cross);
            }
            (Some(x), None) => canvas.circle(&format!("at{tone}"), [x, y], 4.5),
            (None, _) => {}
        }
        canvas.text("tick end", [26.0, y + 4.0], &(index + 1).to_string());
        for (line, text) in lines.iter().enumerate() {
            canvas.text(&format!("told{tone}"), [beside, y + 4.0 + LINE * line as f64], text);
        }
        if is_on_page {
            canvas.rect("f-row", [1.0, y - ROW / 2.0], [width - 2.0, *height], 4.0);
        }
        y += height;
    }
    let mut height = bottom + 4.0;
    if let Some(more) = words::left_out(sequence.steps.len(), STEPS_MAX) {
        canvas.text("quiet", [8.0, height + 12.0], &format!("{more} in sequence.json"));
        height += 18.0;
    }
    (canvas, height)
}

/// Draws a message between two nodes.
fn draw_arrow(canvas: &mut Canvas, tone: &str, [from, to]: [f64; 2], y: f64) {
    let back = if to > from { -7.0 } else { 7.0 };
    canvas.line(&format!("message{tone}"), [from, y], [to + back, y]);
    let head = format!("M{to} {y}L{0} {1}V{2}Z", to + back, y - 4.0, y + 4.0);
    canvas.path(&format!("at{tone}"), &head);
}
