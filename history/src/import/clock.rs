//! Times of rows, in the notations of many clocks.

use crate::import::edn::Position;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::edn::Edn;
use super::reading::{RowError, row_error};

/// An end time from this one on means that the operation never returned, as with Go's `math.MaxInt64`.
const NEVER: i64 = 1 << 62;

/// Notation of a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TimeNotation {
    /// A whole number of nanoseconds, or of an unknown unit.
    #[default]
    Bare,
    /// A decimal number, multiplied by ten to this power. All numbers of a file get the same scale once it is read.
    Decimal(u8),
    /// A time with a known unit.
    WithUnit,
}

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordedTime {
    /// Nanoseconds, or the number as written if its unit is unknown.
    pub ns: i64,
    pub clock: TimeNotation,
}

impl RecordedTime {
    /// Returns true if this end time is a placeholder, because the operation never returned.
    pub(crate) fn is_unset_end(self, start: Self) -> bool {
        let is_never = self.ns >= NEVER && !matches!(self.clock, TimeNotation::Decimal(1..));
        is_never || self.ns <= 0 && start.ns >= 0 && self.ns < start.ns
    }

    /// Returns the largest scale that fits a number without a unit. `None` if it says nothing about the file's scale.
    pub(crate) fn largest_fitting_scale(self) -> Option<u8> {
        match self.clock {
            TimeNotation::Bare | TimeNotation::Decimal(0) if self.ns >= NEVER => None,
            TimeNotation::Bare => Some(nanosecond_exponent(self.ns as f64)),
            TimeNotation::Decimal(scale) => Some(scale),
            TimeNotation::WithUnit => None,
        }
    }

    /// Returns the nanoseconds in a file whose numbers have this scale.
    pub(crate) fn nanoseconds_at_scale(self, scale: u8) -> i64 {
        match self.clock {
            TimeNotation::Bare => self.ns.saturating_mul(10_i64.pow(scale.into())),
            TimeNotation::Decimal(own) => self.ns / 10_i64.pow(own.saturating_sub(scale).into()),
            TimeNotation::WithUnit => self.ns,
        }
    }

    /// Reads a time; `None` if the value is none. The name of the member may give the unit, in nanoseconds.
    pub(crate) fn parse(value: &Edn, unit_ns: Option<i64>) -> Option<Self> {
        let known = |ns| Self {
            ns,
            clock: TimeNotation::WithUnit,
        };
        let number = |text: &str| {
            let number: f64 = text.parse().ok().filter(|number: &f64| number.is_finite())?;
            Some(match unit_ns {
                Some(unit_ns) => known(multiply_decimal(text, number, unit_ns)),
                None => Self {
                    ns: multiply_decimal(text, number, 10_i64.pow(nanosecond_exponent(number).into())),
                    clock: TimeNotation::Decimal(nanosecond_exponent(number)),
                },
            })
        };
        match value {
            // Nanoseconds need no conversion, so findings can show them as they are written.
            Edn::Int(number) => Some(match unit_ns.filter(|unit_ns| *unit_ns != 1) {
                Some(unit_ns) => known(number.saturating_mul(unit_ns)),
                None => Self {
                    ns: *number,
                    clock: TimeNotation::Bare,
                },
            }),
            Edn::Other(text) => number(text),
            Edn::Text(text) => match text.trim().parse() {
                Ok(whole) => Self::parse(&Edn::Int(whole), unit_ns),
                Err(_) => number(text.trim()).or_else(|| parse_date_ns(text.trim()).map(known)),
            },
            _ => None,
        }
    }
}

/// Reads the time of the member `name`. Text that is not a time is an error, since the order of the rows may depend on
/// it.
pub(super) fn parse_time_field(
    at: Position,
    name: &str,
    value: &Edn,
    unit_ns: Option<i64>,
) -> Result<Option<RecordedTime>, RowError> {
    match (RecordedTime::parse(value, unit_ns), value) {
        (None, Edn::Text(text)) => row_error(
            at,
            format!("expected nanoseconds or a date such as 2024-05-01T10:00:00Z as :{name}, found {text:?}"),
        ),
        (moment, _) => Ok(moment),
    }
}

/// Returns the amount of a duration, and its unit in nanoseconds if it has one, as in `12.5ms`.
pub(super) fn parse_duration(value: &Edn) -> Option<(f64, Option<i64>)> {
    const UNITS: [(&str, i64); 5] = [
        ("ns", 1),
        ("us", 1_000),
        ("µs", 1_000),
        ("ms", 1_000_000),
        ("s", 1_000_000_000),
    ];
    let text = match value {
        Edn::Int(number) => return Some((*number as f64, None)),
        Edn::Text(text) | Edn::Other(text) => text.trim(),
        _ => return None,
    };
    let with_unit = UNITS
        .iter()
        .find_map(|(unit, ns)| Some((text.strip_suffix(unit)?, Some(*ns))));
    let (number, unit_ns) = with_unit.unwrap_or((text, None));
    let amount: f64 = number.trim().parse().ok()?;
    amount.is_finite().then_some((amount, unit_ns))
}

/// Returns the unit in nanoseconds in which a number is a Unix time between 2001 and 2065, if there is one.
pub(super) fn date_unit_ns(number: i64) -> Option<i64> {
    let is_date = |per_second: &i64| (1_000_000_000 * per_second..3_000_000_000 * per_second).contains(&number);
    let per_second = [1, 1_000, 1_000_000, 1_000_000_000].into_iter().find(is_date)?;
    Some(1_000_000_000 / per_second)
}

/// Returns true for the date that Go and .NET write for a time that was never set, in any time zone.
pub(super) fn is_zero_date(value: &Edn) -> bool {
    matches!(value, Edn::Text(text) if text.starts_with("0001-01-01") || text.starts_with("0000-12-31"))
}

/// Returns the power of ten that converts a number to nanoseconds. Fewer than 9 billion seconds have passed since 1970,
/// so a larger number counts milliseconds, and so on.
fn nanosecond_exponent(number: f64) -> u8 {
    let fits = |scale: &u8| number.abs() * 10_f64.powi((*scale).into()) < 9e18;
    [9, 6, 3].into_iter().find(fits).unwrap_or(0)
}

/// Multiplies the `number` that was parsed from `text`. Its whole and fractional parts are read separately, since
/// together they have more digits than a floating-point number.
fn multiply_decimal(text: &str, number: f64, unit_ns: i64) -> i64 {
    let exact_parts = || {
        let point = text.find('.').filter(|_| !text.contains(['e', 'E']))?;
        let fraction: f64 = text[point..].parse().ok()?;
        Some((text[..point].parse().ok()?, fraction.copysign(number)))
    };
    let (whole, fraction) = exact_parts().unwrap_or((number.trunc() as i64, number.fract()));

    whole
        .saturating_mul(unit_ns)
        .saturating_add((fraction * unit_ns as f64).round() as i64)
}

/// Returns the nanoseconds of a date such as `2024-05-01T10:00:00.5Z`; without a zone it is in UTC.
fn parse_date_ns(text: &str) -> Option<i64> {
    let in_utc = || -> Result<Timestamp, jiff::Error> {
        Ok(text.parse::<DateTime>()?.to_zoned_datetime(TimeZone::UTC)?.timestamp())
    };
    let date = text.parse::<Timestamp>().or_else(|_| in_utc()).ok()?;
    i64::try_from(date.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_time_in_stated_unit() {
        let text = |text: &str| Edn::Text(text.to_owned());
        let decimal = |text: &str| Edn::Other(text.to_owned());
        for (value, unit_ns, expected) in [
            (Edn::Int(5), None, Some((5, TimeNotation::Bare))),
            (Edn::Int(5), Some(1_000_000), Some((5_000_000, TimeNotation::WithUnit))),
            (text("5"), None, Some((5, TimeNotation::Bare))),
            (decimal("1.5"), None, Some((1_500_000_000, TimeNotation::Decimal(9)))),
            (text("1.5"), Some(1_000_000), Some((1_500_000, TimeNotation::WithUnit))),
            // Milliseconds since 1970.
            (
                decimal("1714557600000.5"),
                None,
                Some((1_714_557_600_000_500_000, TimeNotation::Decimal(6))),
            ),
            (
                text("2024-05-01 10:00:00.5"),
                None,
                Some((1_714_557_600_500_000_000, TimeNotation::WithUnit)),
            ),
            (text("soon"), None, None),
            (decimal("##NaN"), None, None),
            (text("inf"), None, None),
            (Edn::Nil, None, None),
        ] {
            let found = RecordedTime::parse(&value, unit_ns).map(|moment| (moment.ns, moment.clock));
            assert_eq!(found, expected, "{value}");
        }
    }
}
