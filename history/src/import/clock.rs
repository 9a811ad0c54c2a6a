//! Times of rows, in the notations of many clocks.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::edn::{Edn, Position};
use super::reading::{RowError, row_error};

/// Notation of a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Clock {
    /// A whole number of nanoseconds, or of an unknown unit.
    #[default]
    Bare,
    /// A decimal number of seconds. Whole numbers beside it are seconds, too.
    Decimal,
    /// A time with a known unit.
    WithUnit,
}

/// A point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Moment {
    /// Nanoseconds, or the number as written if its unit is unknown.
    pub ns: i64,
    pub clock: Clock,
}

impl Moment {
    /// Reads a time; `None` if the value is none. The name of the member may give the unit, in nanoseconds.
    pub fn of(value: &Edn, unit_ns: Option<i64>) -> Option<Self> {
        let known = |ns| Self {
            ns,
            clock: Clock::WithUnit,
        };
        let number = |text: &str| {
            let number: f64 = text.parse().ok().filter(|number: &f64| number.is_finite())?;
            Some(match unit_ns {
                Some(unit_ns) => known(product(number, unit_ns as f64)),
                None => Self {
                    ns: of_decimal(number),
                    clock: Clock::Decimal,
                },
            })
        };
        match value {
            // Nanoseconds need no conversion, so findings can show them as they are written.
            Edn::Int(number) => Some(match unit_ns.filter(|unit_ns| *unit_ns != 1) {
                Some(unit_ns) => known(number.saturating_mul(unit_ns)),
                None => Self {
                    ns: *number,
                    clock: Clock::Bare,
                },
            }),
            Edn::Other(text) => number(text),
            Edn::Text(text) => match text.trim().parse() {
                Ok(whole) => Self::of(&Edn::Int(whole), unit_ns),
                Err(_) => number(text.trim()).or_else(|| date(text.trim()).map(known)),
            },
            _ => None,
        }
    }
}

/// Reads the time of the member `name`. Text that is not a time is an error, since the order of the rows may depend on
/// it.
pub(super) fn time(at: Position, name: &str, value: &Edn, unit_ns: Option<i64>) -> Result<Option<Moment>, RowError> {
    match (Moment::of(value, unit_ns), value) {
        (None, Edn::Text(text)) => row_error(
            at,
            format!("expected nanoseconds or a date such as 2024-05-01T10:00:00Z as :{name}, found {text:?}"),
        ),
        (moment, _) => Ok(moment),
    }
}

/// Converts decimal seconds to nanoseconds. Fewer than 9 billion seconds have passed since 1970, so a larger number
/// counts milliseconds, and so on.
pub(super) fn of_decimal(number: f64) -> i64 {
    let unit_ns = [1e9, 1e6, 1e3].into_iter().find(|unit| number.abs() * unit < 9e18);
    product(number, unit_ns.unwrap_or(1.0))
}

/// Multiplies whole and fractional part separately: together they have more digits than a floating-point number.
fn product(number: f64, unit_ns: f64) -> i64 {
    let whole = (number.trunc() as i64).saturating_mul(unit_ns as i64);
    whole.saturating_add((number.fract() * unit_ns) as i64)
}

/// Returns the nanoseconds of a date such as `2024-05-01T10:00:00.5Z`; without a zone it is in UTC.
fn date(text: &str) -> Option<i64> {
    let in_utc =
        || -> Result<Timestamp, jiff::Error> { Ok(text.parse::<DateTime>()?.to_zoned(TimeZone::UTC)?.timestamp()) };
    let date = text.parse::<Timestamp>().or_else(|_| in_utc()).ok()?;
    i64::try_from(date.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_in_the_unit_that_it_says() {
        let text = |text: &str| Edn::Text(text.to_owned());
        let decimal = |text: &str| Edn::Other(text.to_owned());
        for (value, unit_ns, expected) in [
            (Edn::Int(5), None, Some((5, Clock::Bare))),
            (Edn::Int(5), Some(1_000_000), Some((5_000_000, Clock::WithUnit))),
            (text("5"), None, Some((5, Clock::Bare))),
            (decimal("1.5"), None, Some((1_500_000_000, Clock::Decimal))),
            (text("1.5"), Some(1_000_000), Some((1_500_000, Clock::WithUnit))),
            // Milliseconds since 1970.
            (
                decimal("1714557600000.5"),
                None,
                Some((1_714_557_600_000_500_000, Clock::Decimal)),
            ),
            (
                text("2024-05-01 10:00:00.5"),
                None,
                Some((1_714_557_600_500_000_000, Clock::WithUnit)),
            ),
            (text("soon"), None, None),
            (decimal("##NaN"), None, None),
            (text("inf"), None, None),
            (Edn::Nil, None, None),
        ] {
            let found = Moment::of(&value, unit_ns).map(|moment| (moment.ns, moment.clock));
            assert_eq!(found, expected, "{value}");
        }
    }
}
