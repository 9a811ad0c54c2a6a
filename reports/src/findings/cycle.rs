//! A dependency cycle as a graph: a box for each transaction, with its steps, and a labeled arrow for each edge.
//!
//! The boxes form a column and the last arrow leads back to the top, so a cycle of any length fits a phone.

use tribunal_history::finding::CycleTransaction;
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

pub(super) fn draw(name: &str, finding: &Finding) -> Option<Figure> {
    let cycle = Some(finding.cycle()).filter(|cycle| (1..=EDGES_MAX).contains(&cycle.len()))?;
    let mut canvas = Canvas::new(name, NARROW);
    let mut y = 2.0;
    for (index, transaction) in cycle.iter().enumerate() {
        let edge = &transaction.edge;
        y += draw_transaction(
            &mut canvas,
            y,
            finding.operations.get(transaction.operation)?,
            transaction,
        );
        let class = if edge.key.is_some() { "f-edge" } else { "f-edge order" };
        canvas.titled(&words::clip(edge.evidence.as_str(), 1_000), |canvas| {
            if index + 1 < cycle.len() {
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
            canvas.text("name", [DOWN + 12.0, y + 22.0], &words::clip(edge.label().as_str(), 38));
        });
        y += ARROW;
    }
    Some(Figure {
        html: canvas.inline(y, &words::clip(finding.sentence.as_str(), 1_000)),
        caption: "An arrow means \"must come before\". The reads and writes in red explain the arrows.".to_owned(),
    })
}

/// Draws the box of a transaction, and returns its height.
fn draw_transaction(canvas: &mut Canvas, top: f64, operation: &DrawnOperation, transaction: &CycleTransaction) -> f64 {
    let label = operation.label.as_str();
    let steps = transaction.steps.iter();
    let mut steps = Vec::from_iter(steps.map(|(step, forms_edge)| (step.as_str(), *forms_edge)));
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
        let name = format!("T{}", transaction.edge.from);
        canvas.text_with("name", [LEFT + 10.0, top + 18.0], &name, "quiet", &who);
        for (row, (step, forms_edge)) in steps.iter().enumerate() {
            let class = if *forms_edge { "f-step wrong" } else { "f-step" };
            let at = [LEFT + 10.0, top + TITLE + LINE * row as f64 + 11.0];
            canvas.text(class, at, &words::ends(&words::visible(step), STEP_CHARS_MAX));
        }
    });
    height
}
