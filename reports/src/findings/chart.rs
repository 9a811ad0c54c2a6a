//! The frame of a picture over time: named rows on a time axis, below the faults and the leaders of that period.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use tribunal_history::event::{Completion, Invocation};
use tribunal_history::time::is_time;
use tribunal_history::{Event, Report};

use crate::svg::rows::Rows;
use crate::svg::scale::{LinearAxis, nice_step};
use crate::svg::{Canvas, number, text_width};
use crate::words;

const LEFT: f64 = 84.0;
const LINE: f64 = 16.0;
const ROW: f64 = 26.0;

/// Half the height of a mark in a row.
pub(super) const MARK: f64 = 8.0;

/// The distance between the columns of counts, their maximum height, and the minimum height of each part.
const COLUMN: f64 = 3.0;
const COLUMN_HEIGHT: f64 = ROW - 6.0;
const PART_HEIGHT_MIN: f64 = 2.0;

/// Maximum number of faults that are drawn.
const FAULTS_MAX: usize = 12;

/// A picture over time.
pub(super) struct Chart {
    pub canvas: Canvas,
    scale: LinearAxis,
    range_ns: (u64, u64),
    right: f64,
    /// Top and bottom of the named rows.
    top: f64,
    bottom: f64,
}

impl Chart {
    /// Draws the frame for rows with these names.
    pub(crate) fn new(name: &str, width: f64, (from, to): (u64, u64), report: &Report, names: &[String]) -> Self {
        let to = to.max(from.saturating_add(1));
        let right = width - 8.0;
        let scale = LinearAxis::new(from, to, LEFT, right);
        let x = |ns: u64| scale.x(ns.clamp(from, to));
        let mut canvas = Canvas::new(name, width);

        let faults = report.faults.iter().filter(|fault| fault.effective);
        let faults = faults.filter(|fault| fault.start_ns <= to && fault.stop_ns.is_none_or(|stop| stop >= from));
        let mut rows = Rows::default();
        let mut bands = Vec::new();
        for fault in faults.take(FAULTS_MAX) {
            let text = words::clip(&words::fault(fault), 40);
            let text_x = x(fault.start_ns).min(right - text_width(&text, 12.0, true));
            let y = LINE * rows.take(text_x, text_width(&text, 12.0, true)) as f64;
            let group = fault.kind.group();
            canvas.text(&format!("band-name {group}"), [text_x, y + 12.0], &text);
            bands.push((fault, y + LINE));
        }
        let leaders = report.leaders.iter();
        let leaders: Vec<_> = leaders
            .filter(|span| span.start_ns <= to && span.end_ns >= from)
            .collect();
        let leaders_top = LINE * rows.len() as f64 + 2.0;
        let top = leaders_top + if leaders.is_empty() { 0.0 } else { ROW };
        let bottom = top + ROW * names.len() as f64;
        for (fault, y) in bands {
            let left = x(fault.start_ns);
            let end = x(fault.stop_ns.unwrap_or(to).max(fault.start_ns));
            let class = format!("band {}", fault.kind.group());
            canvas.rect(&class, [left, y], [(end - left).max(1.0), bottom - y], 0.0);
        }
        if !leaders.is_empty() {
            canvas.text("quiet", [4.0, leaders_top + 17.0], "leader");
        }
        for span in leaders {
            let left = x(span.start_ns);
            let end = x(span.end_ns.max(span.start_ns));
            canvas.rect("f-span", [left, leaders_top + 4.0], [end - left, 18.0], 3.0);
            if end - left > 22.0 {
                canvas.text(
                    "middle",
                    [(left + end) / 2.0, leaders_top + 17.0],
                    &span.node.to_string(),
                );
            }
        }
        for (row, name) in names.iter().enumerate() {
            let y = top + ROW * (row as f64 + 0.5);
            canvas.text("told", [4.0, y + 4.0], name);
            canvas.line("lane", [LEFT, y], [right, y]);
        }
        canvas.line("axis", [LEFT, bottom], [right, bottom]);
        let step = nice_step(((to - from) as f64 * 70.0 / (right - LEFT)) as u64).max(1_000_000);
        for ns in (from.div_ceil(step)..=to / step).map(|tick| tick * step) {
            canvas.line("axis", [x(ns), bottom], [x(ns), bottom + 4.0]);
            canvas.text(
                "tick middle",
                [x(ns).min(width - 26.0), bottom + 16.0],
                &words::moment(ns),
            );
        }
        Self {
            canvas,
            scale,
            range_ns: (from, to),
            right,
            top,
            bottom,
        }
    }

    /// Returns the position of a time; the nearest edge for one outside the picture.
    pub(crate) fn x(&self, ns: u64) -> f64 {
        self.scale.x(ns.clamp(self.range_ns.0, self.range_ns.1))
    }

    /// Returns the middle of a row.
    pub(crate) fn y(&self, row: usize) -> f64 {
        self.top + ROW * (row as f64 + 0.5)
    }

    /// Draws a tick for each time in the picture, at most one per unit of width.
    pub(crate) fn draw_ticks(&mut self, class: &str, row: usize, times_ns: impl Iterator<Item = u64>) {
        let shown = times_ns.filter(|ns| (self.range_ns.0..=self.range_ns.1).contains(ns));
        let positions: BTreeSet<u32> = shown.map(|ns| self.x(ns).round() as u32).collect();
        let top = number(self.y(row) - MARK);
        let ticks = positions.iter().map(|x| format!("M{x} {top}v{}", 2.0 * MARK));
        self.canvas.path(class, &ticks.collect::<String>());
    }

    /// Draws the number of events in each interval as a column, on one scale for all `rows`. The parts of a column are
    /// stacked in the order of `classes`, since ticks would cover each other. An event has its time and its class's index.
    pub(crate) fn draw_counts<const N: usize>(
        &mut self,
        classes: [&str; N],
        first_row: usize,
        rows: &[Vec<(u64, usize)>],
    ) {
        let mut columns: BTreeMap<(usize, u32), [u32; N]> = BTreeMap::new();
        for (row, events) in (first_row..).zip(rows) {
            for (ns, class) in events
                .iter()
                .filter(|(ns, _)| (self.range_ns.0..=self.range_ns.1).contains(ns))
            {
                let column = (self.x(*ns) / COLUMN).round() as u32;
                columns.entry((row, column)).or_insert([0; N])[*class] += 1;
            }
        }
        let highest = columns.values().map(|counts| counts.iter().sum::<u32>()).max();
        let unit = COLUMN_HEIGHT / f64::from(highest.unwrap_or(1));

        let mut paths = classes.map(|_| String::new());
        for ((row, column), counts) in columns {
            let mut y = self.y(row) + COLUMN_HEIGHT / 2.0;
            for (path, count) in paths.iter_mut().zip(counts).filter(|(_, count)| *count > 0) {
                let height = (f64::from(count) * unit).max(PART_HEIGHT_MIN);
                y -= height;
                let _ = write!(path, "M{} {}v{}", f64::from(column) * COLUMN, number(y), number(height));
            }
        }
        for (class, path) in classes.into_iter().zip(paths) {
            self.canvas.path(class, &path);
        }
    }

    /// Marks a period in red across all rows, explains it below the axis, and returns the picture.
    pub(crate) fn finish(mut self, (from, to): (u64, u64), what: &str) -> String {
        let left = self.x(from);
        let right = self.x(to.max(from));
        let size = [right - left, self.bottom - self.top];
        self.canvas.rect("f-overlap", [left, self.top], size, 0.0);
        self.canvas.line("f-mark", [left, self.top], [left, self.bottom]);
        let half = text_width(what, 12.0, true) / 2.0;
        let middle = ((left + right) / 2.0).min(self.right - half).max(half);
        self.canvas.text("f-alarm middle", [middle, self.bottom + 33.0], what);
        self.canvas.inline(self.bottom + 40.0, what)
    }
}

/// Widens a period by a margin on each side, as far as the run goes. Returns `None` if the history has no times.
pub(super) fn with_margins((from, to): (u64, u64), events: &[Event]) -> Option<(u64, u64)> {
    let margin = (to.saturating_sub(from) / 3).max(1_000_000);
    let end = events.last().map_or(to, Event::time_ns).max(to);
    is_time(end).then(|| (from.saturating_sub(margin), (to + margin).min(end)))
}

/// Returns the successful operations of a history, in order of completion, without copying their values.
pub(super) fn successful_operations(events: &[Event]) -> impl Iterator<Item = (&Invocation, &Completion)> {
    let mut open = BTreeMap::new();
    events.iter().filter_map(move |event| match event {
        Event::Invoke(invocation) => {
            open.insert(invocation.process, invocation);
            None
        }
        Event::Ok(completion) => Some((open.remove(&completion.process)?, completion)),
        _ => None,
    })
}
