//! Time axes.
//!
//! [`LinearAxis`] is the axis of a whole run. `BrokenAxis` is the axis of a counterexample: it has one scale, but spans
//! without events, or with nothing but waiting, are replaced by gaps of fixed width. Otherwise three operations of some
//! milliseconds that are seconds apart would be invisible.

/// An axis with one scale.
#[derive(Clone, Copy, Debug)]
pub struct LinearAxis {
    from_ns: u64,
    to_ns: u64,
    left: f64,
    right: f64,
}

impl LinearAxis {
    /// Creates an axis from `from_ns` at `left` to `to_ns` at `right`.
    pub fn new(from_ns: u64, to_ns: u64, left: f64, right: f64) -> Self {
        Self {
            from_ns,
            to_ns: to_ns.max(from_ns + 1),
            left,
            right,
        }
    }

    /// Returns the position of a moment; one outside the axis is at its edge.
    pub fn x(&self, ns: u64) -> f64 {
        let part = (ns.clamp(self.from_ns, self.to_ns) - self.from_ns) as f64 / (self.to_ns - self.from_ns) as f64;
        self.left + part * (self.right - self.left)
    }
}

/// Returns the smallest number of the form 1, 2 or 5 times a power of ten that is at least `min`.
pub fn nice_step(min: u64) -> u64 {
    let mut power: u64 = 1;
    loop {
        for step in [1, 2, 5] {
            let step = power.saturating_mul(step);
            if step >= min {
                return step;
            }
        }
        match power.checked_mul(10) {
            Some(more) => power = more,
            None => return u64::MAX,
        }
    }
}

/// A segment of a broken axis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Segment {
    /// The moment at which it begins.
    pub from_ns: u64,
    /// The moment at which it ends.
    pub to_ns: u64,
    /// The position at which it begins.
    pub left: f64,
    /// The position at which it ends.
    pub right: f64,
    /// True if it is not to scale.
    pub gap: bool,
}

/// An axis with one scale and gaps.
#[derive(Clone, Debug)]
pub(crate) struct BrokenAxis {
    segments: Vec<Segment>,
    units_per_ns: f64,
}

/// A span without a running operation becomes a gap if it is longer than this many short operations.
const IDLE_MAX: u64 = 8;

/// A span in which operations only wait, without a start or an end, becomes a gap if it is longer than this many short
/// operations.
const WAIT_MAX: u64 = 40;

/// Width of a gap, if there is room; enough for a label with its length.
const GAP_WIDTH: f64 = 78.0;

impl BrokenAxis {
    /// Creates an axis from `left` to `right` that shows all these intervals; the end of an interval may be unknown.
    /// An interval of up to `length_ns` has no gap.
    pub(crate) fn new(length_ns: u64, intervals: &[(u64, Option<u64>)], left: f64, right: f64) -> Self {
        assert!(right > left, "an axis from {left} to {right}");
        let mut points = sorted_times(intervals);
        let from = points.first().copied().unwrap_or(0);
        if points.len() < 2 {
            // With a single moment, or none, the axis shows a millisecond around it.
            points = vec![
                from.saturating_sub(500_000),
                from.saturating_sub(500_000).saturating_add(1_000_000),
            ];
        }
        let short = lower_quartile_duration(intervals, &points).max(length_ns.div_ceil(WAIT_MAX));
        let spans: Vec<(u64, u64, bool)> = points
            .windows(2)
            .map(|pair| {
                let covered = intervals
                    .iter()
                    .any(|(from, to)| *from <= pair[0] && to.is_some_and(|to| to >= pair[1]));
                let most = short.saturating_mul(if covered { WAIT_MAX } else { IDLE_MAX });
                (pair[0], pair[1], pair[1] - pair[0] > most)
            })
            .collect();
        let shown: u64 = spans.iter().filter(|span| !span.2).map(|span| span.1 - span.0).sum();
        let gaps = spans.iter().filter(|span| span.2 && shown > 0).count() as f64;
        let gap_width = if gaps > 0.0 {
            GAP_WIDTH.min((right - left) * 0.5 / gaps)
        } else {
            0.0
        };
        let shown = if shown > 0 {
            shown
        } else {
            points[points.len() - 1] - from
        };
        let units_per_ns = (right - left - gaps * gap_width) / shown as f64;
        let mut segments: Vec<Segment> = Vec::new();
        let mut x = left;
        for (from_ns, to_ns, gap) in spans {
            let gap = gap && gaps > 0.0;
            let width = if gap {
                gap_width
            } else {
                (to_ns - from_ns) as f64 * units_per_ns
            };
            match segments.last_mut() {
                Some(last) if !last.gap && !gap => {
                    last.to_ns = to_ns;
                    last.right = x + width;
                }
                _ => segments.push(Segment {
                    from_ns,
                    to_ns,
                    left: x,
                    right: x + width,
                    gap,
                }),
            }
            x += width;
        }
        Self { segments, units_per_ns }
    }

    /// Creates an axis that only keeps the order: the starts and ends of the intervals are evenly spaced, as in
    /// Porcupine's visualizer. Returns `None` if there are fewer than two.
    pub(crate) fn evenly_spaced(intervals: &[(u64, Option<u64>)], left: f64, right: f64) -> Option<Self> {
        let points = sorted_times(intervals);
        let step = (right - left) / points.len().checked_sub(1).filter(|steps| *steps > 0)? as f64;
        let segments = points.windows(2).enumerate().map(|(index, pair)| Segment {
            from_ns: pair[0],
            to_ns: pair[1],
            left: left + step * index as f64,
            right: left + step * (index + 1) as f64,
            gap: false,
        });
        Some(Self {
            segments: segments.collect(),
            units_per_ns: f64::NAN,
        })
    }

    /// Returns true if a gap hides one of the `events`, or makes an interval look shorter than a much shorter one.
    pub(crate) fn is_misleading(&self, intervals: &[(u64, Option<u64>)], events: &[u64]) -> bool {
        let mut gaps = self.segments.iter().filter(|segment| segment.gap);
        let hides_event = gaps.any(|gap| events.iter().any(|ns| (gap.from_ns..gap.to_ns).contains(ns)));

        let ended = intervals.iter().filter_map(|(from, to)| Some((*from, (*to)?)));
        let sizes = Vec::from_iter(ended.map(|(from, to)| (to - from, self.x(to) - self.x(from))));
        let is_dwarfed = |&(length, width): &(u64, f64)| {
            let mut others = sizes.iter();
            others.any(|&(other, other_width)| other < length / 2 && other_width > width)
        };
        hides_event || sizes.iter().any(is_dwarfed)
    }

    /// Returns false for an axis that only keeps the order.
    pub(crate) fn is_to_scale(&self) -> bool {
        !self.units_per_ns.is_nan()
    }

    /// Returns the position of a moment; one outside the axis is at its edge.
    pub(crate) fn x(&self, ns: u64) -> f64 {
        let at = self.segments.partition_point(|segment| segment.to_ns < ns);
        let Some(segment) = self.segments.get(at) else {
            return self.segments[self.segments.len() - 1].right;
        };
        let part = ns.saturating_sub(segment.from_ns) as f64 / (segment.to_ns - segment.from_ns) as f64;
        segment.left + part * (segment.right - segment.left)
    }

    /// Returns the segments, in order.
    pub(crate) fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Returns the first moment.
    pub(crate) fn first_ns(&self) -> u64 {
        self.segments[0].from_ns
    }

    /// Returns the last moment.
    pub(crate) fn last_ns(&self) -> u64 {
        self.segments[self.segments.len() - 1].to_ns
    }

    /// Returns the width of a nanosecond, outside of gaps.
    pub(crate) fn units_per_ns(&self) -> f64 {
        self.units_per_ns
    }
}

/// Returns the distinct starts and ends of the intervals, in order.
fn sorted_times(intervals: &[(u64, Option<u64>)]) -> Vec<u64> {
    let mut times: Vec<u64> = intervals
        .iter()
        .flat_map(|(from, to)| [Some(*from), *to])
        .flatten()
        .collect();
    times.sort_unstable();
    times.dedup();
    times
}

/// Returns the length of a short operation, the lower quartile of those that ended: it must remain visible.
fn lower_quartile_duration(intervals: &[(u64, Option<u64>)], points: &[u64]) -> u64 {
    let mut lengths: Vec<u64> = intervals
        .iter()
        .filter_map(|(from, to)| to.map(|to| to.saturating_sub(*from)))
        .filter(|length| *length > 0)
        .collect();
    lengths.sort_unstable();
    match lengths.get(lengths.len().saturating_sub(1) / 4) {
        Some(length) => *length,
        // Nothing ended, so the average distance between two moments is used.
        None => ((points[points.len() - 1] - points[0]) / points.len() as u64).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_must_not_hide_an_election_or_dwarf_a_long_operation() {
        let is_misleading = |intervals: &[(u64, Option<u64>)], events: &[u64]| {
            BrokenAxis::new(0, intervals, 0.0, 1_000.0).is_misleading(intervals, events)
        };
        let short_operations = [(0, Some(7)), (6_000, Some(6_007))];
        assert!(!is_misleading(&short_operations, &[]));
        assert!(is_misleading(&short_operations, &[3_000]));
        assert!(is_misleading(&[(0, Some(1_400)), (6_000, Some(6_007))], &[]));
    }

    const MS: u64 = 1_000_000;

    #[test]
    fn axis_has_no_gap_between_nearby_operations() {
        let axis = BrokenAxis::new(
            0,
            &[(0, Some(2 * MS)), (MS, Some(3 * MS)), (5 * MS, Some(8 * MS))],
            0.0,
            800.0,
        );
        assert_eq!(axis.segments().len(), 1);
        assert!((axis.x(4 * MS) - 400.0).abs() < 0.001);
    }

    #[test]
    fn axis_has_same_scale_on_both_sides_of_gap() {
        let axis = BrokenAxis::new(0, &[(0, Some(2 * MS)), (2_400 * MS, Some(2_404 * MS))], 100.0, 1_000.0);
        let gaps: Vec<_> = axis.segments().iter().filter(|segment| segment.gap).collect();
        assert_eq!(gaps.len(), 1);
        assert_eq!((gaps[0].from_ns, gaps[0].to_ns), (2 * MS, 2_400 * MS));
        let first = axis.x(2 * MS) - axis.x(0);
        let second = axis.x(2_404 * MS) - axis.x(2_400 * MS);
        assert!(
            (second / first - 2.0).abs() < 0.001,
            "4 ms is twice 2 ms: {first}, {second}"
        );
        assert!((axis.x(2_404 * MS) - 1_000.0).abs() < 0.001);
    }

    #[test]
    fn long_wait_gets_axis_gap() {
        let axis = BrokenAxis::new(
            0,
            &[
                (0, Some(1_000 * MS)),
                (400 * MS, Some(402 * MS)),
                (700 * MS, Some(703 * MS)),
            ],
            0.0,
            900.0,
        );
        assert_eq!(axis.segments().iter().filter(|segment| segment.gap).count(), 3);
        assert!(
            axis.x(402 * MS) - axis.x(400 * MS) > 100.0,
            "two milliseconds can be seen"
        );
    }

    #[test]
    fn axis_handles_single_instant_and_empty_input() {
        for intervals in [vec![], vec![(7, None)], vec![(7 * MS, Some(7 * MS))]] {
            let axis = BrokenAxis::new(0, &intervals, 0.0, 100.0);
            for ns in [0, 7, 7 * MS, u64::MAX] {
                assert!((0.0..=100.0).contains(&axis.x(ns)), "{intervals:?}: {ns}");
            }
        }
    }

    #[test]
    fn axis_includes_unfinished_operations() {
        let axis = BrokenAxis::new(0, &[(0, None), (3 * MS, None), (4 * MS, None)], 0.0, 100.0);
        assert!(axis.x(0) < axis.x(3 * MS) && axis.x(3 * MS) < axis.x(4 * MS));
    }

    #[test]
    fn tick_steps_are_round_numbers() {
        assert_eq!([1, 3, 12, 51, 999].map(nice_step), [1, 5, 20, 100, 1_000]);
        assert_eq!(nice_step(u64::MAX), u64::MAX);
    }
}
