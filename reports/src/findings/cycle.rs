//! A dependency cycle as a graph: a box for each transaction, with its steps, and a labeled arrow for each edge.
//!
//! The boxes form a column and the last arrow leads back to the top, so a cycle of any length fits a phone.

use tribunal_history::reason::{Dependency, Reasons};
use tribunal_history::text::plural;
use tribunal_history::{DrawnOperation, Finding};

use super::Figure;
use crate::svg::timeline::NARROW;
use crate::svg::{Canvas, number};
use crate::words;

/// Maximum number of edges that are shown.
pub(super) const EDGES_MAX: usize = 80;

const LEFT: f64 = 2.0;
const BOX: f64 = 336.0;
const TITLE: f64 = 26.0;
const LINE: f64 = 16.0;

/// Position of the arrows between the boxes, and of the one that leads back.
const DOWN: f64 = 40.0;
const UP: f64 = NARROW - 8.0;

/// Distance between two boxes.
const ARROW: f64 = 38.0;

/// Number of steps up to which a box shows all of them, and not just those that form the edges.
const STEPS_MAX: usize = 4;

const STEP_CHARS_MAX: usize = 42;

/// Returns the transactions of a cycle in order, each with its outgoing edge; none for other findings.
pub(super) fn edges<'a>(finding: &'a Finding, reasons: &Reasons) -> Vec<(&'a DrawnOperation, Dependency)> {
    let edges = reasons.cycle.iter();
    Vec::from_iter(edges.filter_map(|(index, edge)| Some((finding.operations.get(*index)?, edge.clone()))))
}

/// Returns the label of an edge: `write-read on k3`.
pub(super) fn edge_label(edge: &Dependency) -> String {
    match &edge.key {
        Some(key) => format!("{} on {key}", edge.kind),
        None => edge.kind.clone(),
    }
}

pub(super) fn draw(name: &str, finding: &Finding, edges: &[(&DrawnOperation, Dependency)]) -> Option<Figure> {
    let (_, closing) = edges.last().filter(|_| edges.len() <= EDGES_MAX)?;
    let mut canvas = Canvas::new(name, NARROW);
    let mut y = 2.0;
    let mut incoming = closing;
    for (index, (operation, edge)) in edges.iter().enumerate() {
        y += draw_transaction(&mut canvas, y, operation, [incoming, edge]);
        let class = if edge.key.is_some() { "f-edge" } else { "f-edge order" };
        canvas.titled(&words::clip(&edge.evidence, 1_000), |canvas| {
            if index + 1 < edges.len() {
                canvas.line(class, [DOWN, y], [DOWN, y + ARROW - 8.0]);
                canvas.path("f-head", &format!("M{DOWN} {}l-5 -9h10Z", number(y + ARROW - 1.0)));
            } else {
                let right = LEFT + BOX;
                let low = y + ARROW - 6.0;
                let high = 2.0 + TITLE / 2.0;
                let way = [[DOWN, y], [DOWN, low], [UP, low], [UP, high], [right + 8.0, high]];
                canvas.polyline(class, way);
                canvas.path("f-head", &format!("M{} {high}l9 -5v10Z", right + 1.0));
            }
            canvas.text("name", [DOWN + 12.0, y + 22.0], &words::clip(&edge_label(edge), 38));
        });
        y += ARROW;
        incoming = edge;
    }
    Some(Figure {
        html: canvas.inline(y, &words::clip(super::prose::opening_sentence(finding), 1_000)),
        caption: "An arrow means \"must come before\". The reads and writes in red cause the arrows.".to_owned(),
    })
}

/// Draws the box of a transaction, and returns its height.
fn draw_transaction(canvas: &mut Canvas, top: f64, operation: &DrawnOperation, edges: [&Dependency; 2]) -> f64 {
    let label = operation.label.as_str();
    let steps = label.split_once(": ").map_or(label, |(_, steps)| steps).split(", ");
    let mut steps: Vec<(&str, bool)> = steps.map(|step| (step, forms_edge(step, edges))).collect();
    let all = steps.len();
    if all > STEPS_MAX {
        steps.retain(|(_, forms_edge)| *forms_edge);
        steps.truncate(STEPS_MAX);
    }
    let more = (steps.len() < all).then(|| format!("+ {}", plural(all - steps.len(), "other step")));
    steps.extend(more.as_deref().map(|more| (more, false)));
    let height = TITLE + LINE * steps.len() as f64 + 4.0;
    let who = format!(
        "client {}{} at {}",
        operation.process,
        operation.node.on(),
        words::moment(operation.invoked_ns)
    );
    canvas.titled(&words::clip(label, 1_000), |canvas| {
        canvas.rect("f-box", [LEFT, top], [BOX, height], 6.0);
        let name = format!("T{}", edges[1].from);
        canvas.text_with("name", [LEFT + 10.0, top + 18.0], &name, "quiet", &who);
        for (row, (step, forms_edge)) in steps.iter().enumerate() {
            let class = if *forms_edge { "f-step wrong" } else { "f-step" };
            let at = [LEFT + 10.0, top + TITLE + LINE * row as f64 + 11.0];
            canvas.text(class, at, &words::ends(&words::visible(step), STEP_CHARS_MAX));
        }
    });
    height
}

/// Returns true if a step such as `r k3 → [1 2]` is an end of the incoming or the outgoing edge.
fn forms_edge(step: &str, [incoming, outgoing]: [&Dependency; 2]) -> bool {
    let (function, rest) = step.split_once(' ').unwrap_or_default();
    let access = if ["r", "read"].contains(&function) {
        "read"
    } else {
        "write"
    };
    let is_on = |edge: &Dependency| {
        let after_key = edge.key.as_ref().and_then(|key| rest.strip_prefix(key.as_str()));
        after_key.is_some_and(|after| after.is_empty() || after.starts_with(' '))
    };
    is_on(incoming) && incoming.kind.ends_with(access) || is_on(outgoing) && outgoing.kind.starts_with(access)
}
