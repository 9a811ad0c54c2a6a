//! The drawing of a counterexample.
//!
//! There is a lane for each client, with its node, and a bar for each operation, to scale, with gaps where nothing
//! happens (`BrokenAxis`). Numbers show the longest legal order, with the state of the object after each step below; ✗
//! marks an operation that cannot follow it, with the reason. Indeterminate operations are dashed and open at their
//! end, failed ones are gray.
//!
//! Labels are above the bars and never inside them, since a bar is as long as its operation, however short. Labels that
//! would overlap are put in different rows. If that takes them far from their bars, the axis gives up its scale and
//! spaces the events evenly.

use tribunal_history::finding::Evidence;
use tribunal_history::report::{FaultSummary, LeaderSpan};
use tribunal_history::time::is_time;
use tribunal_history::{DrawnOperation, Ending, Finding, NodeId, ProcessId};

use super::rows::Rows;
use super::scale::{BrokenAxis, Segment, nice_step};
use super::{Canvas, states, text_width};
use crate::words;

/// Width of a drawing for a desktop screen.
pub const WIDE: f64 = 1180.0;

/// Width of a drawing for a phone.
pub const NARROW: f64 = 372.0;

/// Left end of the time axis of a wide drawing; the names of clients are to the left of it.
pub const LEFT: f64 = 150.0;

/// The horizontal layout of a drawing.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    /// Left end of the time axis.
    pub left: f64,
    /// Right end of an operation without an end; the time axis ends a little earlier.
    pub end: f64,
    /// Height of the line for the name of a lane; 0 if there is room for it on the left.
    pub name_row: f64,
}

impl Layout {
    pub(crate) fn new(width: f64) -> Self {
        let is_narrow = width < 2.0 * NARROW;
        Self {
            left: if is_narrow { 8.0 } else { LEFT },
            end: width.max(NARROW) - 12.0,
            name_row: if is_narrow { ROW + 4.0 } else { 0.0 },
        }
    }

    /// Returns the number of characters of a font size that fit on a line.
    fn chars_per_line(self, size: f64, mono: bool) -> usize {
        ((self.end - 8.0) / text_width("x", size, mono)) as usize
    }
}

/// Minimum width of a visible bar.
const BAR_WIDTH_MIN: f64 = 4.0;

const NOT_TO_SCALE: &str = "not to scale";

const BAR: f64 = 22.0;
const ROW: f64 = 16.0;

/// Number of rows of labels in a lane beyond which the axis is evenly spaced.
const LABEL_ROWS_MAX: f64 = 2.0;

/// Maximum number of leader changes that get space of their own on an evenly spaced axis.
const SPACED_ELECTIONS_MAX: usize = 12;

/// Maximum number of steps that a line connects. A longer line crosses too many labels, and the numbers suffice.
const CONNECTED_STEPS_MAX: usize = 4;

/// Minimum distance between two regular ticks of the axis.
const TICK_SPACING: f64 = 70.0;

const LABEL_CHARS_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 160;

/// Maximum number of operations; a counterexample that could be minimized has far fewer.
const OPERATIONS_MAX: usize = 80;

/// Returns the drawing of a finding as a separate file, with those `faults` that were active at the time.
pub fn timeline_svg(finding: &Finding, faults: &[FaultSummary]) -> String {
    standalone(finding, faults, &[])
}

/// Like [`timeline_svg`], with the changes of leadership at the time.
pub fn standalone(finding: &Finding, faults: &[FaultSummary], leaders: &[LeaderSpan]) -> String {
    let (canvas, height) = draw("timeline", finding, (faults, leaders), WIDE);
    canvas.standalone(height, &accessible_label(finding))
}

/// Returns the drawing of a finding for a page; the name must be unique on it.
pub fn inline(name: &str, finding: &Finding, faults: &[FaultSummary], leaders: &[LeaderSpan]) -> String {
    inline_within(name, finding, (faults, leaders), WIDE)
}

/// Like [`inline`], at a width such as [`WIDE`] or [`NARROW`].
pub fn inline_within(name: &str, finding: &Finding, run: (&[FaultSummary], &[LeaderSpan]), width: f64) -> String {
    let (canvas, height) = draw(name, finding, run, width);
    canvas.inline(height, &accessible_label(finding))
}

fn accessible_label(finding: &Finding) -> String {
    words::clip(finding.full_sentence().as_str(), 1_000)
}

/// The lane of a client.
struct ClientLane<'a> {
    process: ProcessId,
    /// The operations, each with its index in the finding.
    operations: Vec<(usize, &'a DrawnOperation)>,
}

/// A text next to a bar.
struct BarLabel {
    index: usize,
    x: f64,
    width: f64,
    row: usize,
    text: String,
    then: String,
}

/// Arranges the texts of a lane in rows, from the bar outwards. A text starts where its bar starts, or further left if
/// it would not fit into the drawing.
fn arrange_in_rows(mut notes: Vec<BarLabel>, end: f64) -> Vec<BarLabel> {
    for note in &mut notes {
        note.x = note.x.min(end - note.width).max(8.0);
    }
    notes.sort_by(|a, b| a.x.total_cmp(&b.x));
    let mut rows = Rows::default();
    for note in &mut notes {
        note.row = rows.take(note.x, note.width);
    }
    notes
}

fn draw(
    name: &str,
    finding: &Finding,
    (faults, leaders): (&[FaultSummary], &[LeaderSpan]),
    width: f64,
) -> (Canvas, f64) {
    let layout = Layout::new(width);
    let shown = &finding.operations[..finding.operations.len().min(OPERATIONS_MAX)];
    let intervals: Vec<(u64, Option<u64>)> = shown
        .iter()
        .map(|operation| {
            (
                operation.invoked_ns,
                operation.completed_ns.map(|ns| ns.max(operation.invoked_ns)),
            )
        })
        .collect();

    // An operation at fault is never shortened, since its waiting is often the story.
    let guilty = finding.culprits().into_iter().filter_map(|index| intervals.get(index));
    let guilty_ns = guilty.filter_map(|(from, to)| Some((*to)? - from)).max().unwrap_or(0);
    let axis = BrokenAxis::new(guilty_ns, &intervals, layout.left + 12.0, layout.end - 38.0);
    let mut drawing = TimelineDrawing {
        canvas: Canvas::new(name, width),
        layout,
        finding,
        culprits: finding.culprits(),
        axis,
        centers: vec![None; finding.operations.len()],
    };
    let lanes = group_into_lanes(shown);
    let arrange = |drawing: &TimelineDrawing<'_>| Vec::from_iter(lanes.iter().map(|lane| drawing.lane_labels(lane)));
    let mut texts = arrange(&drawing);

    // Space goes to what happened, and a change of the leader is such an event.
    let span_ns = drawing.axis.first_ns()..drawing.axis.last_ns();
    let elections = Vec::from_iter(
        leaders
            .iter()
            .map(|span| span.start_ns)
            .filter(|ns| span_ns.contains(ns)),
    );
    let is_crowded = |texts: &LaneLabels| LaneLabels::row_count(&texts.labels) > LABEL_ROWS_MAX;
    let spaced = elections.iter().take(SPACED_ELECTIONS_MAX).map(|ns| (*ns, None));
    let events = Vec::from_iter(intervals.iter().copied().chain(spaced));
    if (texts.iter().any(is_crowded) || drawing.axis.is_misleading(&intervals, &elections))
        && let Some(axis) = BrokenAxis::evenly_spaced(&events, layout.left + 12.0, layout.end - 38.0)
    {
        drawing.axis = axis;
        texts = arrange(&drawing);
    }
    let bands = drawing.fault_bands(faults);
    let band_rows = bands.iter().map(|band| band.row + 1).max().unwrap_or(0);
    let changes = drawing.leader_changes(leaders);
    let change_rows = changes.iter().map(|change| change.row + 1).max().unwrap_or(0);
    let faults_bottom = 6.0 + ROW * band_rows as f64;
    let top = faults_bottom + ROW * change_rows as f64;
    let bottom = top + texts.iter().map(LaneLabels::height).sum::<f64>();
    drawing.draw_bands(&bands, bottom);
    drawing.draw_leader_changes(&changes, faults_bottom, bottom);
    let mut y = top;
    for (lane, texts) in lanes.iter().zip(&texts) {
        drawing.draw_bars(lane, y, texts);
        y += texts.height();
    }
    drawing.draw_axis(top, bottom);
    drawing.draw_linearization_order();
    let mut y = top;
    for (lane, texts) in lanes.iter().zip(&texts) {
        drawing.draw_texts(lane, y, texts);
        y += texts.height();
    }
    let mut height = states::draw(&mut drawing.canvas, layout, finding, &drawing.centers, bottom + 34.0);
    if let Some(more) = words::left_out(finding.operations.len(), OPERATIONS_MAX) {
        let text = format!("{more} in finding.json");
        drawing.canvas.text("quiet", [8.0, height + 12.0], &text);
        height += ROW;
    }
    (drawing.canvas, height)
}

/// Returns the lanes of the clients, in order of their first operation.
fn group_into_lanes(operations: &[DrawnOperation]) -> Vec<ClientLane<'_>> {
    let mut lanes: Vec<ClientLane<'_>> = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        match lanes.iter_mut().find(|lane| lane.process == operation.process) {
            Some(lane) => lane.operations.push((index, operation)),
            None => lanes.push(ClientLane {
                process: operation.process,
                operations: vec![(index, operation)],
            }),
        }
    }
    lanes.sort_by_key(|lane| lane.operations[0].1.invoked);
    lanes
}

/// The texts of a lane, arranged in rows.
struct LaneLabels {
    name_row: f64,
    labels: Vec<BarLabel>,
    reasons: Vec<BarLabel>,
}

impl LaneLabels {
    fn row_count(notes: &[BarLabel]) -> f64 {
        notes.iter().map(|note| note.row + 1).max().unwrap_or(0) as f64
    }

    /// Returns the distance from the top of the lane to the top of its bars.
    fn bar_top(&self) -> f64 {
        4.0 + self.name_row + ROW * Self::row_count(&self.labels)
    }

    fn height(&self) -> f64 {
        self.bar_top() + BAR + ROW * Self::row_count(&self.reasons) + 8.0
    }
}

/// A fault, drawn behind the bars.
struct FaultBand<'a> {
    fault: &'a FaultSummary,
    left: f64,
    right: f64,
    row: usize,
    text: String,
    text_x: f64,
    tooltip: String,
}

/// A leader that was first seen during the operations.
struct LeaderChange {
    x: f64,
    text_x: f64,
    row: usize,
    text: String,
}

struct TimelineDrawing<'a> {
    canvas: Canvas,
    layout: Layout,
    finding: &'a Finding,
    /// The indexes of the operations that are at fault.
    culprits: Vec<usize>,
    axis: BrokenAxis,
    /// The position of each operation's number.
    centers: Vec<Option<[f64; 2]>>,
}

impl<'a> TimelineDrawing<'a> {
    /// Returns why an operation is at fault. Cycles and watches have pictures of their own for that.
    fn violation_reason(&self, index: usize) -> Option<&'a str> {
        self.finding
            .blocked
            .iter()
            .find(|blocked| blocked.operation == index)
            .map(|blocked| blocked.why.as_str())
            .filter(|_| !matches!(self.finding.evidence, Evidence::Cycle(_) | Evidence::Watch(..)))
    }

    /// Returns the position at which a span starts: the left edge if it began before the first operation.
    fn span_start_x(&self, ns: u64) -> f64 {
        match ns < self.axis.first_ns() {
            true => self.layout.left,
            false => self.axis.x(ns),
        }
    }

    /// Returns the left and right end of a bar.
    fn bar_x_range(&self, operation: &DrawnOperation) -> (f64, f64) {
        let left = self.axis.x(operation.invoked_ns);
        let right = match (operation.ending, operation.completed_ns) {
            (Ending::Ok | Ending::Fail, Some(ns)) => self.axis.x(ns.max(operation.invoked_ns)),
            (Ending::Info, _) | (_, None) => self.layout.end,
        };
        (left, right.max(left + BAR_WIDTH_MIN))
    }

    /// Arranges the labels and reasons of a lane.
    fn lane_labels(&self, lane: &ClientLane<'_>) -> LaneLabels {
        let mut labels = Vec::new();
        let mut reasons = Vec::new();
        for (index, operation) in &lane.operations {
            let note = |text, width, then| BarLabel {
                index: *index,
                x: self.axis.x(operation.invoked_ns),
                width,
                row: 0,
                text,
                then,
            };
            let text = sanitize(
                &operation.label,
                LABEL_CHARS_MAX.min(self.layout.chars_per_line(13.0, true)),
            );
            let width = text_width(&text, 13.0, true);
            let then = timing_label(operation);
            match width + 8.0 + text_width(&then, 11.0, false) {
                both if both < self.layout.end && self.axis.is_to_scale() => labels.push(note(text, both, then)),
                _ => labels.push(note(text, width, String::new())),
            }
            if let Some(reason) = self.violation_reason(*index) {
                let lines = words::wrapped(
                    &sanitize(reason, REASON_CHARS_MAX),
                    self.layout.chars_per_line(12.5, false),
                );
                let widths = lines.iter().map(|line| text_width(line, 12.5, false));
                let width = widths.fold(0.0, f64::max);
                reasons.extend(lines.into_iter().map(|line| note(line, width, String::new())));
            }
        }
        LaneLabels {
            name_row: self.layout.name_row,
            labels: arrange_in_rows(labels, self.layout.end),
            reasons: arrange_in_rows(reasons, self.layout.end),
        }
    }

    fn fault_bands<'f>(&self, faults: &'f [FaultSummary]) -> Vec<FaultBand<'f>> {
        let from = self.axis.first_ns();
        let to = self.axis.last_ns();
        // Operations without times cannot be related to a fault with a time.
        let active = faults.iter().filter(|fault| {
            is_time(fault.start_ns) == is_time(from)
                && fault.start_ns <= to
                && fault.stop_ns.is_none_or(|stop| stop >= from)
        });
        // Faults that begin and end within one gap of the axis would pile up there, so they share a band.
        let gap_of = |fault: &FaultSummary| {
            let mut segments = self.axis.segments().iter();
            let stop_ns = fault.stop_ns?;
            segments.position(|one| one.gap && one.from_ns <= fault.start_ns && stop_ns <= one.to_ns)
        };
        let active: Vec<&FaultSummary> = active.collect();
        let mut rows = Rows::default();
        let mut bands = Vec::new();
        for group in active.chunk_by(|one, next| gap_of(one).is_some() && gap_of(one) == gap_of(next)) {
            let fault = group[0];
            let left = self.span_start_x(fault.start_ns);
            let right = match group.iter().map(|fault| fault.stop_ns).max().flatten() {
                Some(stop) if stop <= to => self.axis.x(stop),
                _ => self.layout.end,
            };
            let name = words::fault(fault);
            let start = words::moment(fault.start_ns);
            let when = match fault.stop_ns {
                Some(stop) => format!("from {start} to {}", words::moment(stop)),
                None => format!("since {start}"),
            };
            let unconfirmed = if fault.effective { "" } else { " (effect not confirmed)" };
            let (text, tooltip) = match group {
                [_] => (format!("{name} {when}{unconfirmed}"), fault.detail.clone()),
                _ => (
                    words::plural(group.len() as u64, "fault"),
                    Vec::from_iter(group.iter().copied().map(words::fault)).join(", "),
                ),
            };
            let text = words::clip(&text, self.layout.chars_per_line(12.0, false));
            let width = text_width(&text, 12.0, false);
            let text_x = left.min(self.layout.end - width).max(0.0);
            bands.push(FaultBand {
                fault,
                left,
                right: right.max(left + 1.0),
                row: rows.take(text_x, width),
                text,
                text_x,
                tooltip,
            });
        }
        bands
    }

    fn draw_bands(&mut self, bands: &[FaultBand<'_>], bottom: f64) {
        for band in bands {
            let y = 4.0 + ROW * band.row as f64;
            let class = format!("band {}", band.fault.kind.group());
            let at = [band.left, y + ROW - 3.0];
            let size = [band.right - band.left, bottom - y - ROW + 3.0];
            self.canvas.titled(&band.tooltip, |canvas| {
                canvas.rect(&class, at, size, 0.0);
                if !band.fault.effective {
                    canvas.hatched(at, size);
                }
            });
            let class = format!("band-name {}", band.fault.kind.group());
            self.canvas.text(&class, [band.text_x, y + 10.0], &band.text);
        }
    }

    /// Returns the leader at the start, and all later ones.
    fn leader_changes(&self, leaders: &[LeaderSpan]) -> Vec<LeaderChange> {
        let from = self.axis.first_ns();
        let to = self.axis.last_ns();
        let mut rows = Rows::default();
        let mut changes = Vec::new();
        let has_terms = self.finding.operations.iter().any(|operation| operation.term.is_some());
        for span in leaders.iter().filter(|span| span.start_ns <= to && span.end_ns >= from) {
            let text = match has_terms {
                true => format!("leader {} (term {})", span.node, span.term),
                false => format!("leader {}", span.node),
            };
            let width = text_width(&text, 12.0, false);
            let x = self.span_start_x(span.start_ns);
            let text_x = (x + 4.0).min(self.layout.end - width);
            changes.push(LeaderChange {
                x,
                text_x,
                row: rows.take(text_x, width),
                text,
            });
        }
        changes
    }

    fn draw_leader_changes(&mut self, changes: &[LeaderChange], top: f64, bottom: f64) {
        for change in changes {
            let y = top + ROW * change.row as f64;
            self.canvas.line("leader", [change.x, y], [change.x, bottom]);
            self.canvas
                .text("leader-change", [change.text_x, y + 11.0], &change.text);
        }
    }

    fn draw_bars(&mut self, lane: &ClientLane<'_>, y: f64, texts: &LaneLabels) {
        let top = y + texts.bar_top();
        let middle = top + BAR / 2.0;
        self.canvas
            .line("lane", [self.layout.left, middle], [self.layout.end, middle]);
        for (index, operation) in &lane.operations {
            let (left, right) = self.bar_x_range(operation);
            let blocked = self.culprits.contains(index);
            let class = match operation.ending {
                _ if blocked => "bar blocked",
                Ending::Ok => "bar ok",
                Ending::Fail => "bar fail",
                Ending::Info => "bar info",
            };
            let gave_up = operation
                .completed_ns
                .filter(|_| operation.ending == Ending::Info)
                .map(|ns| self.axis.x(ns));
            self.canvas.titled(&operation_tooltip(operation), |canvas| {
                if operation.ending == Ending::Info || operation.completed_ns.is_none() {
                    let [l, r, t, b] = [left, right, top, top + BAR].map(super::number);
                    canvas.path(&format!("{class} open"), &format!("M{r} {t}H{l}V{b}H{r}"));
                    if let Some(x) = gave_up {
                        canvas.line("gave-up", [x, top + 4.0], [x, top + BAR - 4.0]);
                    }
                } else {
                    canvas.rect(class, [left, top], [right - left, BAR], 4.0);
                }
            });
            let x = if right - left >= BAR {
                left + BAR / 2.0
            } else {
                (left + right) / 2.0
            };
            self.centers[*index] = Some([x, middle]);
        }
    }

    /// Draws the axis: gaps with their lengths, and ticks between them.
    fn draw_axis(&mut self, top: f64, bottom: f64) {
        self.canvas
            .line("axis", [self.layout.left, bottom], [self.layout.end, bottom]);
        let segments = self.axis.segments().to_vec();
        let mut free_from = 0.0;
        let text_end = match self.axis.is_to_scale() {
            true => self.layout.end,
            false => self.layout.end - text_width(NOT_TO_SCALE, 11.0, false) - 8.0,
        };
        for segment in segments {
            if segment.gap {
                // With many gaps, each is narrow.
                let inset = ((segment.right - segment.left) / 8.0).min(4.0);
                let left = segment.left + inset;
                let right = segment.right - inset;
                let length = words::length(segment.from_ns, segment.to_ns);
                let text = format!("⋯ {length} ⋯");
                let middle = (left + right) / 2.0;
                let half = text_width(&text, 11.0, true) / 2.0;
                let named = middle - half > free_from;
                self.canvas.titled(&format!("{length} omitted"), |canvas| {
                    canvas.rect("gap", [left, top], [right - left, bottom - top + 1.0], 0.0);
                    for x in [left, right] {
                        canvas.line("gap-edge", [x, top], [x, bottom]);
                    }
                    let [l, r, y, up] = [left, right, bottom + 9.0, bottom + 3.0].map(super::number);
                    canvas.path("bracket", &format!("M{l} {up}V{y}H{r}V{up}"));
                    if named {
                        canvas.text("gap-name middle", [middle, bottom + 22.0], &text);
                    }
                });
                if named {
                    free_from = middle + half + 4.0;
                }
            } else {
                // The label of a tick must leave room for that of the next gap.
                let is_last = segment.to_ns == self.axis.last_ns() || !self.axis.is_to_scale();
                let free_to = if is_last { text_end } else { segment.right + 4.0 };
                for ns in self.tick_times(&segment) {
                    let x = self.axis.x(ns);
                    let text = words::moment(ns);
                    self.canvas.line("axis", [x, bottom], [x, bottom + 5.0]);
                    let half = text_width(&text, 11.0, false) / 2.0;
                    let middle = x.max(half);
                    if middle - half >= free_from && middle + half <= free_to {
                        self.canvas.text("tick middle", [middle, bottom + 22.0], &text);
                        free_from = middle + half + 8.0;
                    }
                }
            }
        }
        if !self.axis.is_to_scale() {
            self.canvas
                .text("tick end", [self.layout.end, bottom + 22.0], NOT_TO_SCALE);
        }
    }

    /// Returns the times of the ticks in a segment: round times, or its start if it has none.
    fn tick_times(&self, segment: &Segment) -> Vec<u64> {
        if !self.axis.is_to_scale() || !is_time(segment.from_ns) {
            return vec![segment.from_ns];
        }
        // Labels show milliseconds, so closer ticks would repeat them.
        let step = nice_step((TICK_SPACING / self.axis.units_per_ns()) as u64).max(1_000_000);
        match segment.from_ns.div_ceil(step)..=segment.to_ns / step {
            ticks if ticks.is_empty() => vec![segment.from_ns],
            ticks => ticks.map(|tick| tick * step).collect(),
        }
    }

    /// Draws the numbers of the legal order with a line between them, and the crosses.
    fn draw_linearization_order(&mut self) {
        let finding = self.finding;
        let order: Vec<[f64; 2]> = finding
            .longest_legal
            .iter()
            .filter_map(|step| self.centers.get(step.operation).copied().flatten())
            .collect();
        if (2..=CONNECTED_STEPS_MAX).contains(&order.len()) {
            self.canvas.polyline("order", order);
        }
        for (index, step) in finding.longest_legal.iter().enumerate() {
            if let Some([x, y]) = self.centers.get(step.operation).copied().flatten() {
                self.canvas.circle("placed", [x, y], 9.0);
                self.canvas.text("sign middle", [x, y + 4.0], &(index + 1).to_string());
            }
        }
        for culprit in &self.culprits {
            if let Some([x, y]) = self.centers[*culprit] {
                self.canvas.circle("crossed", [x, y], 9.0);
                self.canvas.text("sign middle", [x, y + 4.5], "✗");
            }
        }
    }

    fn draw_texts(&mut self, lane: &ClientLane<'_>, y: f64, texts: &LaneLabels) {
        let bar_top = y + texts.bar_top();
        let mut nodes: Vec<_> = lane.operations.iter().map(|(_, operation)| operation.node).collect();
        nodes.dedup();
        nodes.retain(|node| *node != NodeId::UNKNOWN);
        let client = format!("client {}", lane.process);
        let at = [
            8.0,
            if texts.name_row > 0.0 {
                y + ROW
            } else {
                bar_top + BAR / 2.0 + 4.0
            },
        ];
        if nodes.is_empty() {
            self.canvas.text("name", at, &client);
        } else {
            let nodes = format!("on {}", words::clip(&words::nodes(&nodes), 8));
            self.canvas.text_with("name", at, &client, "quiet", &nodes);
        }
        for note in texts.labels.iter().filter(|note| note.row > 0) {
            let x = self.axis.x(self.finding.operations[note.index].invoked_ns);
            let top = bar_top - 2.0 - ROW * note.row as f64;
            self.canvas.line("stem", [x, top], [x, bar_top]);
        }
        for note in &texts.labels {
            let y = bar_top - 5.0 - ROW * note.row as f64;
            let class = if self.culprits.contains(&note.index) {
                "label wrong"
            } else {
                "label"
            };
            let operation = lane.operations.iter().find(|(index, _)| *index == note.index);
            let title = operation.map_or_else(String::new, |(_, operation)| operation_tooltip(operation));
            self.canvas.titled(&title, |canvas| {
                canvas.text_with(class, [note.x, y], &note.text, "meta", &note.then);
            });
        }
        for note in &texts.reasons {
            let y = bar_top + BAR + 14.0 + ROW * note.row as f64;
            let reason = self.violation_reason(note.index).unwrap_or_default();
            self.canvas.titled(&words::clip(reason, 1_000), |canvas| {
                canvas.text("reason", [note.x, y], &note.text);
            });
        }
    }
}

/// Shortens a text, and makes hidden characters visible.
fn sanitize(text: &str, chars_max: usize) -> String {
    words::clip(&words::visible(text), chars_max)
}

/// Returns the start of an operation, and its duration or result.
fn timing_label(operation: &DrawnOperation) -> String {
    let from = words::moment(operation.invoked_ns);
    match (operation.ending, operation.completed_ns) {
        (Ending::Ok, Some(to)) => {
            format!("{from} · {}", words::length(operation.invoked_ns, to))
        }
        (Ending::Fail, _) => format!("{from} · failed"),
        (Ending::Info, Some(to)) => {
            format!("{from} · no response after {}", words::length(operation.invoked_ns, to))
        }
        (_, None) => format!("{from} · no response"),
    }
}

/// Returns all details of an operation, for its tooltip.
fn operation_tooltip(operation: &DrawnOperation) -> String {
    let point = |seq, ns| match is_time(ns) {
        true => format!("{} (event {seq})", words::moment(ns)),
        false => words::moment(ns),
    };
    let mut text = format!(
        "{} · client {}{} · {} · {}",
        words::clip(&operation.label, 1_000),
        operation.process,
        operation.node.on(),
        words::ending(operation.ending),
        point(operation.invoked, operation.invoked_ns),
    );
    if let (Some(seq), Some(ns)) = (operation.completed, operation.completed_ns) {
        text.push_str(&format!(" to {}", point(seq, ns)));
    }
    if let Some(revision) = operation.revision {
        text.push_str(&format!(" · revision {revision}"));
    }
    if let Some(term) = operation.term {
        text.push_str(&format!(" · term {term}"));
    }
    if let Some(cause) = &operation.cause {
        text.push_str(&format!(" · {}", words::clip(&cause.text, 500)));
    }
    text
}
