//! Parsers for the values of flags that several commands have.

use std::time::Duration;

use clap::ValueEnum;
use tribunal_checker::{Consistency, convergence};
use tribunal_clients::{Isolation, Url, UrlError};
use tribunal_history::Value;
use tribunal_history::names::UnknownName;

/// Names of worlds in flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum WorldName {
    /// Real processes in real time
    Process,
    /// The bundled store in virtual time; a seed replays exactly
    Simulation,
}

/// The values of `--fault-timing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultTiming {
    /// Faults wait for the store to recover and to fail over, which extends the time limit
    Adaptive,
    /// Faults keep the times of their schedule
    Fixed,
}

/// Longest time that a flag accepts. A much longer one would overflow when it is added to a clock.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Parses a duration such as `30s`, `2m` or `1500ms`. A bare number is a number of seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => humantime::parse_duration(text).ok(),
    };
    match parsed {
        Some(duration) if duration > DURATION_MAX => Err("the time must be at most 100 years".to_owned()),
        Some(duration) => Ok(duration),
        None => Err("expected a time such as 30s, 2m or 500ms, or a number of seconds".to_owned()),
    }
}

/// Parses a positive duration that must have a unit, because etcd's flag of the same name counts milliseconds.
pub fn duration_with_unit(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(_) => Err(format!("add a unit, as in {text}ms")),
        Err(_) => positive_duration(text),
    }
}

/// A name that selects no supported consistency model.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ModelNameError {
    /// Eventual consistency, which has specifications of its own.
    #[error("use --spec eventual-set, eventual-counter or eventual-register instead")]
    Eventual,
    /// A model that only Elle checks.
    #[error(
        "Tribunal does not check this model of Elle. The closest ones are {weaker}, which is weaker, and {stronger}, \
             which is stronger"
    )]
    Unsupported {
        /// The closest weaker model.
        weaker: Consistency,
        /// The closest stronger model.
        stronger: Consistency,
    },
    /// Any other name.
    #[error(transparent)]
    Unknown(UnknownName),
}

/// Parses the name of a consistency model.
pub fn consistency_model(text: &str) -> Result<Consistency, ModelNameError> {
    if text == convergence::EVENTUAL {
        return Err(ModelNameError::Eventual);
    }
    if let Some([weaker, stronger]) = Consistency::closest_to(text) {
        return Err(ModelNameError::Unsupported { weaker, stronger });
    }
    let known = Consistency::ALL
        .into_iter()
        .map(Consistency::name)
        .chain([convergence::EVENTUAL]);
    let unknown = || UnknownName::new("consistency model", text, known).listed_as("consistency");
    Consistency::named(text).ok_or_else(|| ModelNameError::Unknown(unknown()))
}

/// Parses `all` or the name of an isolation level.
pub(crate) fn parse_isolation(text: &str) -> Result<String, UnknownName> {
    match Isolation::named(text) {
        Some(level) => Ok(level.name().to_owned()),
        None if text == "all" => Ok(text.to_owned()),
        None => {
            let known = Isolation::ALL.map(Isolation::name).into_iter().chain(["all"]);
            Err(UnknownName::new("isolation level", text, known))
        }
    }
}

/// The value of `--url`. It displays without its secrets.
#[derive(Clone, Debug)]
pub struct ServerUrl(pub Result<Url, UrlError>);

impl ServerUrl {
    /// Keeps a mistake for later, because clap would print it together with the whole text.
    pub(crate) fn parse(text: &str) -> Result<Self, !> {
        Ok(Self(text.parse()))
    }
}

impl std::fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Ok(url) => url.fmt(f),
            Err(_) => f.write_str("invalid"),
        }
    }
}

/// Parses a positive duration.
pub fn positive_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("the time must be greater than zero".to_owned()),
        longer => Ok(longer),
    }
}

/// A number in all, such as `10`, or for each node, such as `2n`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PerNode {
    number: u32,
    each: bool,
}

impl PerNode {
    /// Creates a number in all.
    pub fn all(number: u32) -> Self {
        Self { number, each: false }
    }

    /// Creates a number for each node.
    pub fn each(number: u32) -> Self {
        Self { number, each: true }
    }

    /// Returns the number for a cluster of `nodes`.
    pub(crate) fn resolve(self, nodes: u16) -> u32 {
        if self.each {
            self.number.saturating_mul(u32::from(nodes))
        } else {
            self.number
        }
    }
}

impl std::fmt::Display for PerNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.number, if self.each { "n" } else { "" })
    }
}

/// Parses a [`PerNode`].
pub(crate) fn per_node(text: &str) -> Result<PerNode, String> {
    let (digits, each) = text.strip_suffix('n').map_or((text, false), |digits| (digits, true));
    match digits.parse() {
        Ok(number) if (1..=10_000).contains(&number) => Ok(PerNode { number, each }),
        _ => Err("expected a number from 1 to 10000, or one for each node such as 2n".to_owned()),
    }
}

/// Parses a positive rate in operations per second.
pub fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 && rate <= 1_000_000.0 => Ok(rate),
        _ => Err("expected a rate above 0 and up to 1000000 operations per second".to_owned()),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected a number from 0 to 1, such as 0.9")]
pub(super) struct InvalidShare;

/// Parses a share of the operations.
pub(super) fn parse_share(text: &str) -> Result<f64, InvalidShare> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or(InvalidShare)
}

/// An invalid value of `--etcd-flag`.
#[derive(Debug, thiserror::Error)]
pub(super) enum EtcdFlagError {
    #[error("expected --NAME or --NAME=VALUE")]
    Malformed,
    #[error("Tribunal chooses the names, directories and addresses; to set them, write a system file")]
    Reserved,
}

/// Parses a flag for etcd. Those that place a node or join it to the cluster would take it out of the run's control.
pub(super) fn parse_etcd_flag(text: &str) -> Result<String, EtcdFlagError> {
    let name = text.split('=').next().unwrap_or_default().strip_prefix("--");
    let Some(name) = name.filter(|name| name.starts_with(|c: char| c.is_ascii_lowercase()) && !text.contains('\n'))
    else {
        return Err(EtcdFlagError::Malformed);
    };
    let is_reserved = ["name", "config-file", "log-outputs"].contains(&name)
        || ["-dir", "-urls"].iter().any(|end| name.ends_with(end))
        || ["initial-cluster", "discovery"]
            .iter()
            .any(|start| name.starts_with(start));
    match is_reserved {
        true => Err(EtcdFlagError::Reserved),
        false => Ok(text.to_owned()),
    }
}

/// Parses the number of nodes in a cluster.
pub fn nodes(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(nodes) if (1..=9).contains(&nodes) => Ok(nodes),
        _ => Err("expected a number from 1 to 9".to_owned()),
    }
}

/// A range of seeds, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// The last seed, at least `first`.
    pub last: u64,
}

/// Parses `A..B`, both included, or one seed.
pub fn seeds(text: &str) -> Result<Seeds, String> {
    parse_range(text, "a seed")
}

/// Parses the sizes of clusters, in the same form as [`seeds`].
pub fn sizes(text: &str) -> Result<Seeds, String> {
    parse_range(text, "a number of nodes")
}

/// Parses a range of numbers. `what` describes one of them in errors.
fn parse_range(text: &str, what: &str) -> Result<Seeds, String> {
    let number = |digits: &str| {
        digits
            .parse::<u64>()
            .map_err(|_| format!("{digits:?} is not {what}: expected a number, or a range such as 1..7"))
    };
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let first = number(first)?;
    let last = number(last)?;
    if first > last {
        return Err(format!("the range is backwards; did you mean {last}..{first}?"));
    }
    Ok(Seeds { first, last })
}

/// Parses the value of an object: an integer, or any other text as it is.
pub fn value(text: &str) -> Result<Value, !> {
    Ok(text.parse().map_or_else(|_| text.into(), Value::Int))
}

/// Parses a size in bytes, such as `512MiB` or `4GiB`.
pub fn size(text: &str) -> Result<u64, String> {
    let units = [("KiB", 10_u32), ("MiB", 20), ("GiB", 30), ("B", 0)];
    let found = units
        .iter()
        .find_map(|(unit, shift)| text.strip_suffix(unit).map(|digits| (digits, *shift)));
    let (digits, shift) = found.unwrap_or((text, 0));
    let bytes = digits
        .trim()
        .parse::<u64>()
        .ok()
        .and_then(|number| number.checked_mul(1 << shift));
    bytes.ok_or_else(|| "expected a size such as 512MiB or 4GiB".to_owned())
}

/// The values of `--limits`: the flags that bind the clients that Tribunal adds, and not only the ordinary ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Limit {
    Keys,
    Rate,
    None,
}

/// The values of `--load`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoadShape {
    /// Requests arrive at a constant rate
    Steady,
    /// All clients pause together for a third of the time, and send faster in between
    Bursts,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_values_and_explains_invalid_ones() {
        assert_eq!(per_node("2n").map(|clients| clients.resolve(3)), Ok(6));
        assert_eq!(per_node("7").map(|clients| clients.resolve(3)), Ok(7));
        assert!(per_node("n").is_err() && per_node("0").is_err() && per_node("-1n").is_err());
        assert_eq!(size("4GiB"), Ok(4 << 30));
        assert_eq!(size("17"), Ok(17));
        assert!(size("4GB").is_err() && size("99999999999GiB").is_err());
        assert!(rate("0").is_err() && rate("NaN").is_err() && rate("200").is_ok());
        assert_eq!(seeds("3..5"), Ok(Seeds { first: 3, last: 5 }));
        assert_eq!(seeds("7"), Ok(Seeds { first: 7, last: 7 }));
        let turned = sizes("7..1").expect_err("it ends before it begins");
        assert!(turned.contains("1..7") && !turned.contains("seed"), "{turned}");
        assert!(sizes("x").expect_err("no number").contains("a number of nodes"));
        assert!(seeds("5..3").is_err() && seeds("a..3").is_err() && seeds("1..=3").is_err() && seeds("").is_err());
        assert!(nodes("0").is_err() && nodes("10").is_err() && nodes("5").is_ok());
        assert!(positive_duration("0s").is_err() && positive_duration("0").is_err() && duration("20s").is_ok());
    }

    #[test]
    fn unitless_duration_is_seconds_unless_unit_is_required() {
        assert_eq!(duration("5"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("0.25"), Ok(Duration::from_millis(250)));
        for wrong in ["", "-1", "NaN", "inf", "1e18", "1000y", "soon"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert_eq!(duration_with_unit("100"), Err("add a unit, as in 100ms".to_owned()));
        assert_eq!(duration_with_unit("100ms"), Ok(Duration::from_millis(100)));
    }
}
