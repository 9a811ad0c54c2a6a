//! Operations that have one time and a duration. The time may be the start or the end.

use crate::import::edn::Position;
use std::collections::BTreeMap;

use super::RowParser;
use crate::import::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use crate::import::clock::{RecordedTime, TimeNotation, date_unit_ns, parse_duration};
use crate::import::edn::Edn;
use crate::import::fields::{FieldId, RowCells};
use crate::import::mapping::{Mapping, Section};
use crate::import::outcome::{OutcomeMeaning, SignalSource, known_word_meaning};
use crate::import::reading::{RowError, Who, abbreviate, row_error};
use crate::import::vocabulary::FieldRole;

const SECOND_NS: i64 = 1_000_000_000;

/// What the durations of a file say about its times.
#[derive(Debug, Default)]
pub(super) struct Durations {
    /// The first row with a duration, and its time field.
    first: Option<(Position, FieldId)>,
    /// True if the time field does not say whether it is the start or the end.
    is_plain_time: bool,
    /// True if a time so far had a fraction.
    has_fractions: bool,
    /// True if the times are known to be in a smaller unit than seconds.
    has_fine_times: bool,
    /// True if only one of the two fields has a known unit.
    assumes_unit: bool,
    /// The field of durations that have no unit next to times finer than seconds, and the sum of their excess over 1.
    unitless: Option<(FieldId, f64)>,
    /// The time and the duration of each client's last operation.
    last: BTreeMap<Who, (i64, i64)>,
    /// Number of operations that follow another one of their client.
    successors: usize,
    /// Number of those that overlap it, if the time is the start, and if it is the end.
    overlaps: [usize; 2],
}

impl RowParser<'_> {
    /// Completes the times of a row that has a duration.
    pub(super) fn apply_duration(
        &mut self,
        at: Position,
        (who, row_type): (&Who, Option<OutcomeMeaning>),
        cells: &mut RowCells,
    ) -> Result<(), RowError> {
        let duration = cells.duration.take();
        if duration.is_none() && self.durations.first.is_none() {
            return Ok(());
        }
        let mut types = cells
            .signals
            .iter()
            .filter(|signal| signal.source == SignalSource::Type);
        let is_event = row_type == Some(OutcomeMeaning::Invoke)
            || self.first_part.is_some()
            || types.any(|signal| self.fields[signal.field].is_jepsen && known_word_meaning(&signal.word).is_some());
        let (time, time_field) = match (cells.start.or(cells.time), cells.end, cells.time_field) {
            (Some(time), None, Some(field)) | (None, Some(time), Some(field)) if !is_event => (time, field),
            // Next to both ends of an operation, it says nothing new.
            (Some(_), Some(_), _) => return Ok(()),
            _ if self.first_part.is_some() || is_event => return Ok(()),
            _ => {
                cells.remarks.extend(duration.filter(|(_, value)| *value != Edn::Nil));
                return Ok(());
            }
        };

        let is_end = cells.end.is_some();
        let is_plain_time = cells.start.is_none() && !is_end;
        self.durations.is_plain_time |= is_plain_time && !self.fields[time_field].is_stated;
        self.durations.has_fractions |= cells.has_fraction;
        self.durations.first.get_or_insert((at, time_field));
        if !is_end {
            cells.start = Some(time);
            self.fields.record_role(time_field, FieldRole::Start);
        }
        // An operation that never returned has no duration.
        let Some((field, value)) = duration.filter(|(_, value)| *value != Edn::Nil) else {
            return Ok(());
        };
        self.fields.record_role(field, FieldRole::Duration);
        let name = &self.fields[field].path;
        let Some((amount, unit_ns)) = parse_duration(&value) else {
            let found = abbreviate(&value);
            return row_error(
                at,
                format!("expected a number or a duration such as 12ms as {name:?}, found {found}"),
            );
        };
        if amount < 0.0 {
            return Ok(());
        }

        let units = (self.fields[time_field].unit_ns, unit_ns.or(self.fields[field].unit_ns));
        let Some((time, length, tick)) = self.durations.measure(time, amount, units) else {
            return row_error(
                at,
                format!("the unit of {name:?} is unknown: add it to the name, as in \"{name}_ms\""),
            );
        };
        if units.1.is_none() && self.durations.has_fine_times && !self.fields[field].is_stated {
            self.durations.unitless.get_or_insert((field, 0.0)).1 += amount - 1.0;
        }
        if *who != Who::Nobody {
            self.durations.record_overlaps(who, time.ns, length);
        }

        // A clock that is coarser than the duration may have shown this time for a whole tick.
        let shifted = |by: i64| {
            Some(RecordedTime {
                ns: time.ns.saturating_add(by),
                ..time
            })
        };
        (cells.start, cells.end) = match is_end {
            true => (shifted(-length), shifted(tick)),
            false => (shifted(0), shifted(length.saturating_add(tick))),
        };
        Ok(())
    }

    /// Returns the mapping that makes the time the end, if only then each client runs one operation at a time.
    pub(super) fn duration_correction(&self) -> Option<Mapping> {
        let (_, field) = self.durations.first.filter(|_| self.durations.is_plain_time)?;
        let [as_start, as_end] = self.durations.overlaps;
        (10 * as_end < as_start).then(|| Mapping::of(Section::Fields, &self.fields[field].path, FieldRole::End.name()))
    }

    /// Returns the question whether the time is the start or the end, unless the clients' operations answer it.
    pub(super) fn duration_ambiguity(&self) -> Option<Ambiguity> {
        let (at, field) = self.durations.first.filter(|_| self.durations.is_plain_time)?;
        let [as_start, as_end] = self.durations.overlaps;
        let name = &self.fields[field].path;
        let problem = format!("{name:?} may be the start or the end of the operation");
        let ambiguity = Ambiguity::new(at, (Section::Fields, name), Some(FieldRole::Start.name()), problem);
        (10 * as_start >= as_end).then(|| ambiguity.or(Effect::Changes, [FieldRole::End.name()]))
    }

    /// Returns the reading in which durations are seconds, if their average is otherwise below one tick of the clock.
    pub(super) fn duration_unit_ambiguity(&self) -> Option<Ambiguity> {
        let (at, _) = self.durations.first?;
        let (id, _) = self.durations.unitless.filter(|(_, excess)| *excess < 0.0)?;
        let name = &self.fields[id].path;
        let problem = format!("{name:?} may be in seconds, or in the unit of the times");
        let ambiguity = Ambiguity::new(at, (Section::Fields, name), Some(FieldRole::Duration.name()), problem);
        let ambiguity = ambiguity.or(Effect::Splits, [FieldRole::DurationSeconds.name()]);
        Some(ambiguity.of_kind(AmbiguityKind::Usual))
    }

    /// Returns a note if the unit of the times or of the durations is assumed, and an error if that seems wrong.
    pub(super) fn duration_note(&self) -> Result<Option<String>, RowError> {
        let Some((at, _)) = self.durations.first.filter(|_| self.durations.assumes_unit) else {
            return Ok(None);
        };
        let remedy = "add the units to the names of both fields, as in \"time_s\" and \"latency_ms\"";
        let overlaps = self.durations.overlaps.into_iter().min().unwrap_or(0);
        if overlaps > 2 && 2 * overlaps > self.durations.successors {
            let what =
                "if times and durations have the same unit, most operations overlap the previous one of their client";
            return row_error(at, format!("{what}: {remedy}"));
        }
        Ok(Some(format!(
            "times and durations are taken to have the same unit; if they do not, {remedy}"
        )))
    }
}

impl Durations {
    /// Returns a time, and in its notation a duration and the length of a coarse tick. `None` if a date has a duration
    /// without a unit.
    fn measure(
        &mut self,
        mut time: RecordedTime,
        amount: f64,
        (time_unit_ns, unit_ns): (Option<i64>, Option<i64>),
    ) -> Option<(RecordedTime, i64, i64)> {
        // The number of `RecordedTime::ns` for each unit of the file.
        let scale = match time.clock {
            TimeNotation::Bare => 1,
            TimeNotation::Decimal(exponent) => 10_i64.pow(exponent.into()),
            TimeNotation::WithUnit => time_unit_ns.unwrap_or(SECOND_NS),
        };
        let is_date = time.clock == TimeNotation::WithUnit && time_unit_ns.is_none();
        let time_unit_ns = time_unit_ns
            .or(is_date.then_some(SECOND_NS))
            .or_else(|| date_unit_ns(time.ns / scale));
        self.has_fine_times = time_unit_ns.is_some_and(|unit_ns| unit_ns < SECOND_NS);
        let (units, is_coarse) = match (time_unit_ns, unit_ns) {
            (Some(of_time), Some(own)) => (
                amount * own as f64 / of_time as f64,
                own < of_time && !self.has_fractions,
            ),
            (_, None) if is_date => return None,
            _ => {
                self.assumes_unit |= time_unit_ns.or(unit_ns).is_some();
                (amount, false)
            }
        };

        let mut scale = scale;
        if time.clock == TimeNotation::Bare && units.fract() != 0.0 && time_unit_ns != Some(1) {
            time = RecordedTime::parse(&Edn::Other(format!("{}.0", time.ns)), None)?;
            if let TimeNotation::Decimal(exponent) = time.clock {
                scale = 10_i64.pow(exponent.into());
            }
        }
        Some((
            time,
            (units * scale as f64).round() as i64,
            if is_coarse { scale } else { 0 },
        ))
    }

    fn record_overlaps(&mut self, who: &Who, time: i64, length: i64) {
        let Some((last_time, last_length)) = self.last.insert(who.clone(), (time, length)) else {
            return;
        };
        let ((_, earlier_length), (_, later_length)) = match last_time <= time {
            true => ((last_time, last_length), (time, length)),
            false => ((time, length), (last_time, last_length)),
        };
        let distance = time.saturating_sub(last_time).saturating_abs();
        self.successors += 1;
        self.overlaps[0] += usize::from(distance < earlier_length);
        self.overlaps[1] += usize::from(distance < later_length);
    }
}
