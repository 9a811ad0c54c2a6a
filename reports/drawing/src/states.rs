//! The states under a counterexample: before its first operation, and after each step of the legal order.

use tribunal_history::{Finding, Value};

use super::timeline::Layout;
use super::{Canvas, text_width};
use crate::words;

const SPACING: f64 = 18.0;
const ROW: f64 = 28.0;
const STATE_CHARS_MAX: usize = 28;

/// Maximum number of steps.
const STEPS_MAX: usize = 80;

/// Draws the states from `top` on, each under the number of its operation if there is room, and otherwise in rows.
/// `centers` has the position of each operation, by its index in the finding. Returns the lower end. Transactions have
/// no state.
pub(crate) fn draw(
    canvas: &mut Canvas,
    layout: Layout,
    finding: &Finding,
    centers: &[Option<[f64; 2]>],
    top: f64,
) -> f64 {
    if finding.longest_legal.is_empty() && finding.state_before.is_null() {
        return top;
    }
    let of = finding
        .key
        .as_ref()
        .map_or_else(String::new, |key| match key.parse::<i64>() {
            Ok(_) => format!(" of key {key}"),
            Err(_) => format!(" of {key}"),
        });
    let name = words::clip(&words::visible(&format!("state{of}")), 16);
    canvas.text("name", [8.0, top + 16.0], &name);
    let top = top + layout.name_row * 1.2;
    let mut chips = vec![StateChip::new(None, &finding.state_before, layout.left)];
    for (index, step) in finding.longest_legal.iter().enumerate().take(STEPS_MAX) {
        let under = centers.get(step.operation).copied().flatten();
        let x = under.map_or(layout.left, |[x, _]| x - 11.0);
        chips.push(StateChip::new(Some(index + 1), &step.state, x));
    }
    let mut y = top;
    if chips.iter().map(|chip| chip.width + SPACING).sum::<f64>() <= layout.end - layout.left {
        spread_chips_apart(&mut chips, layout);
        for pair in chips.windows(2) {
            draw_arrow(canvas, pair[0].x + pair[0].width, pair[1].x, y);
        }
        for chip in &chips {
            chip.draw(canvas, [chip.x, y]);
        }
    } else {
        let mut x = layout.left;
        for chip in &chips {
            if x + chip.width > layout.end {
                x = layout.left;
                y += ROW;
            }
            if x > layout.left {
                draw_arrow(canvas, x - SPACING, x, y);
            }
            chip.draw(canvas, [x, y]);
            x += chip.width + SPACING;
        }
    }
    y + ROW + 4.0
}

fn draw_arrow(canvas: &mut Canvas, from: f64, to: f64, y: f64) {
    canvas.line("then", [from + 3.0, y + 12.0], [to - 3.0, y + 12.0]);
}

/// The state of the object, as drawn.
struct StateChip {
    step: Option<usize>,
    text: String,
    title: String,
    x: f64,
    width: f64,
}

impl StateChip {
    fn new(step: Option<usize>, state: &Value, x: f64) -> Self {
        let state = &*words::alternatives(state).unwrap_or_else(|| state.to_string());
        let text = match state {
            "" => "\"\"".to_owned(),
            state => words::ends(&words::visible(state), STATE_CHARS_MAX),
        };
        let sign = if step.is_some() {
            25.0
        } else {
            19.0 + text_width("before", 12.0, false)
        };
        Self {
            step,
            title: words::clip(state, 1_000),
            width: sign + text_width(&text, 13.0, true) + 11.0,
            text,
            x,
        }
    }

    fn draw(&self, canvas: &mut Canvas, [x, y]: [f64; 2]) {
        canvas.titled(&self.title, |canvas| {
            canvas.rect("chip", [x, y], [self.width, 24.0], 12.0);
            match self.step {
                Some(step) => {
                    canvas.circle("placed", [x + 12.0, y + 12.0], 8.0);
                    canvas.text("sign small middle", [x + 12.0, y + 15.5], &step.to_string());
                    canvas.text("state", [x + 25.0, y + 16.0], &self.text);
                }
                None => canvas.text_with("quiet", [x + 11.0, y + 16.0], "before", "state", &self.text),
            }
        });
    }
}

/// Moves chips apart, in their order: first to the right, then back to the left if they are beyond the edge. There must
/// be room for all of them.
fn spread_chips_apart(chips: &mut [StateChip], layout: Layout) {
    let mut free_from = layout.left;
    for chip in chips.iter_mut() {
        chip.x = chip.x.max(free_from);
        free_from = chip.x + chip.width + SPACING;
    }
    let mut free_to = layout.end;
    for chip in chips.iter_mut().rev() {
        chip.x = chip.x.min(free_to - chip.width);
        free_to = chip.x - SPACING;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::{LEFT, WIDE};

    #[test]
    fn state_labels_are_spread_within_bounds() {
        let mut chips: Vec<StateChip> = [LEFT, 1_100.0, 1_100.0, 1_150.0]
            .into_iter()
            .map(|x| StateChip::new(Some(1), &Value::Int(17), x))
            .collect();
        spread_chips_apart(&mut chips, Layout::new(WIDE));
        assert!(chips[0].x >= LEFT);
        for pair in chips.windows(2) {
            assert!(pair[0].x + pair[0].width + SPACING <= pair[1].x + 0.001);
        }
        assert!(chips[3].x + chips[3].width <= WIDE - 12.0 + 0.001);
    }
}
