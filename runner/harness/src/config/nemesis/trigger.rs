//! The text of a trigger: `FAULT [TARGET] [for TIME] [delay TIME] [once] [in-recovery] EVENT`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use regex_lite::Regex;
use tribunal_history::fault::Injected;
use tribunal_history::{Fault, FaultKind, Needs};
use tribunal_nemesis::{Plan, fault_name};

use crate::config::fault::untargeted_node_fault;

/// The trigger that runs the tour, and its earlier name.
pub const TOUR: &str = "tour";
const SCENARIOS: &str = "scenarios";

/// The name of a stall, in a trigger and in the history.
pub const STALL: &str = Injected::STALL;

const OPERATIONS: [&str; 7] = ["create", "write", "truncate", "sync", "rename", "delete", "open"];

/// The beginning of the name of a point that is a log line.
pub(crate) const LOG_PREFIX: &str = "on log-kind ";

/// Maximum length of a trigger, in bytes.
const LENGTH_MAX: usize = 2_000;

/// Longest duration or delay.
const TIME_MAX: Duration = Duration::from_secs(3600);

const EVENTS: &str = "`before|after [3rd] OPERATION [GLOB]`, `on log REGEX`, `on leader-change`, `on restart`, \
                      `on catch-up` or `at crash-points`";

/// A fault that starts whenever an event occurs.
#[derive(Clone, Debug)]
pub struct Trigger {
    /// The fault, without its target.
    pub fault: Fault,
    /// `None` means the node of the event. For crash points it means that the search chooses.
    pub target: Option<Target>,
    pub duration: Option<Duration>,
    /// The time between the event and the fault.
    pub delay: Option<Duration>,
    pub is_once: bool,
    /// True if it fires only on a node that is recovering from a triggered fault.
    pub is_in_recovery: bool,
    pub event: Event,
    pub kind: TriggerKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerKind {
    /// The nemesis injects the fault.
    Fault,
    /// The file operation of the event waits.
    Stall,
    /// The tour chooses the faults and their times, so the other fields mean nothing.
    Tour,
}

/// The nodes that a triggered fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The node on which the event occurred.
    Node,
    /// Another node that is running.
    Other,
    Leader,
    Majority,
    All,
}

const TARGETS: [(&str, Target); 5] = [
    ("node", Target::Node),
    ("other", Target::Other),
    ("leader", Target::Leader),
    ("majority", Target::Majority),
    ("all", Target::All),
];

/// Something that happens on a node.
#[derive(Clone, Debug)]
pub enum Event {
    File {
        is_before: bool,
        nth: u32,
        operation: &'static str,
        glob: String,
    },
    Log(Regex),
    /// A log line of this [kind](tribunal_history::log::kind).
    LogKind(String),
    LeaderChange,
    Restart,
    CatchUp,
    CrashPoints,
}

/// A mistake in the text of a trigger.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    #[error("a trigger is one line of at most {LENGTH_MAX} bytes")]
    TooLong,
    #[error(
        "expected {known} or another fault at the start, found {found:?}; for example, `kill before rename *.snap`, \
         `crash-points` or `tour`"
    )]
    Fault { found: String, known: String },
    #[error("{0} cannot hit the node of an event; use a sequence with a step that has `when`")]
    FixedTarget(FaultKind),
    #[error("expected a time of up to 1h after `{keyword}`, such as 500ms, found {found:?}")]
    Time { keyword: String, found: String },
    #[error("crash points are tried in recoveries anyway; remove `in-recovery`")]
    CrashPointsInRecovery,
    #[error("a stall holds one sync or open; write `stall [for TIME] [once] before sync|open [GLOB]`, or just `stall`")]
    Stall,
    #[error("only a stall can wait for `open`, as in `stall before open *.snap`")]
    Open,
    #[error("{0} hits one node; use the target `node`, `other` or `leader`")]
    TooManyNodes(FaultKind),
    #[error("expected an event, found {0:?}; events are {EVENTS}")]
    Event(String),
    #[error("expected a pattern, as in `on log became leader`")]
    NoPattern,
    #[error("invalid regular expression {0:?}: {1}")]
    Pattern(String, regex_lite::Error),
    #[error("expected an ordinal such as 1st or 3rd, found {0:?}")]
    Ordinal(String),
    #[error("unknown file operation {0:?}; expected {known}", known = OPERATIONS.join(", "))]
    Operation(String),
    #[error("the glob {0:?} must be the last word; put `for`, `delay` and `once` before the event")]
    GlobNotLast(String),
    #[error("the glob {0:?} must be relative to the node's data directory")]
    AbsoluteGlob(String),
    #[error("invalid glob {0:?}: {1}")]
    Glob(String, &'static str),
}

impl Trigger {
    /// Returns the name of its fault, unless that is a built-in kind.
    pub(crate) fn custom_fault(&self) -> Option<&str> {
        self.fault
            .injected()
            .own_name()
            .filter(|_| self.kind == TriggerKind::Fault)
    }

    /// Returns true if it chooses its own events.
    pub fn is_crash_point_search(&self) -> bool {
        self.kind != TriggerKind::Tour && matches!(self.event, Event::CrashPoints)
    }

    fn is_valid_stall(&self) -> bool {
        let can_stall = match self.event {
            Event::File {
                is_before, operation, ..
            } => is_before && ["sync", "open"].contains(&operation),
            _ => self.is_crash_point_search(),
        };
        can_stall && matches!(self.target, None | Some(Target::Node)) && self.delay.is_none() && !self.is_in_recovery
    }
}

/// Returns a fault of this kind with parameters from the seed, or `None` if a trigger cannot choose its target.
pub(crate) fn draw_triggered_fault(kind: FaultKind, seed: u64) -> Option<Fault> {
    // Damage must stay on one minority of the nodes, and membership changes follow their own cycle.
    if kind.declaration().needs == Needs::FaultyMinority || ["member-grow", "member-shrink"].contains(&kind.name()) {
        return None;
    }
    untargeted_node_fault(kind).or_else(|| {
        // Five nodes are enough for every kind. The trigger replaces the target.
        let plan = Plan::new(seed, 5, [kind].into(), Duration::from_secs(10));
        tribunal_nemesis::draw(&plan, &[])
            .steps
            .into_iter()
            .map(|step| step.fault)
            .next()
    })
}

/// Splits off the first word.
fn split_first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn time(keyword: &str, text: &str) -> Result<Duration, SyntaxError> {
    let time = humantime::parse_duration(text).ok().filter(|time| *time <= TIME_MAX);
    time.ok_or_else(|| SyntaxError::Time {
        keyword: keyword.to_owned(),
        found: text.to_owned(),
    })
}

fn require_single_short_line(text: &str) -> Result<&str, SyntaxError> {
    if text.len() > LENGTH_MAX || text.trim().contains(['\n', '\r']) {
        return Err(SyntaxError::TooLong);
    }
    Ok(text.trim())
}

impl Trigger {
    /// Parses a trigger whose fault is a built-in one, or has one of the `custom` names.
    pub fn parse(text: &str, custom: &[&str]) -> Result<Self, SyntaxError> {
        let (name, mut rest) = match require_single_short_line(text)? {
            "crash-points" | TOUR | SCENARIOS => ("kill", "at crash-points"),
            text => split_first_word(text),
        };
        let kind = match text.trim() {
            TOUR | SCENARIOS => TriggerKind::Tour,
            _ if name == STALL && !custom.contains(&name) => TriggerKind::Stall,
            _ => TriggerKind::Fault,
        };
        let fault = match name.parse::<FaultKind>().ok() {
            _ if kind == TriggerKind::Stall => Injected::Stall.to_fault(),
            _ if custom.contains(&name) => Injected::Named(name).to_fault(),
            Some(kind) => draw_triggered_fault(kind, 0).ok_or(SyntaxError::FixedTarget(kind))?,
            None => {
                let found = name.to_owned();
                let known = [&["kill", "pause", "isolate"], custom].concat().join(", ");
                return Err(SyntaxError::Fault { found, known });
            }
        };
        let mut target = None;
        let mut duration = None;
        let mut delay = None;
        let mut is_once = false;
        let mut is_in_recovery = false;
        loop {
            let (keyword, after) = split_first_word(rest);
            let (value, after_value) = split_first_word(after);
            rest = match keyword {
                "for" if duration.is_none() => {
                    duration = Some(time(keyword, value)?);
                    after_value
                }
                "delay" if delay.is_none() => {
                    delay = Some(time(keyword, value)?);
                    after_value
                }
                "once" if !is_once => {
                    is_once = true;
                    after
                }
                "in-recovery" if !is_in_recovery => {
                    is_in_recovery = true;
                    after
                }
                _ if target.is_none()
                    && let Some((_, named)) = TARGETS.iter().find(|(name, _)| *name == keyword) =>
                {
                    target = Some(*named);
                    after
                }
                _ => break,
            };
        }
        let event = match kind {
            TriggerKind::Stall if rest.is_empty() => Event::CrashPoints,
            TriggerKind::Stall => parse_event(rest)?,
            TriggerKind::Fault | TriggerKind::Tour => rest.parse()?,
        };
        if is_in_recovery && matches!(event, Event::CrashPoints) {
            return Err(SyntaxError::CrashPointsInRecovery);
        }
        let hits_one_node =
            fault.injected().is_built_in() && !matches!(fault.kind(), FaultKind::Kill | FaultKind::Restart);
        if hits_one_node && matches!(target, Some(Target::Majority | Target::All)) {
            return Err(SyntaxError::TooManyNodes(fault.kind()));
        }
        let trigger = Self {
            fault,
            target,
            duration,
            delay,
            is_once,
            is_in_recovery,
            event,
            kind,
        };
        if kind == TriggerKind::Stall && !trigger.is_valid_stall() {
            return Err(SyntaxError::Stall);
        }
        Ok(trigger)
    }
}

impl FromStr for Event {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        match parse_event(text)? {
            Self::File { operation: "open", .. } => Err(SyntaxError::Open),
            event => Ok(event),
        }
    }
}

fn parse_event(text: &str) -> Result<Event, SyntaxError> {
    let (first, rest) = split_first_word(require_single_short_line(text)?);
    match (first, split_first_word(rest)) {
        ("before" | "after", _) => parse_file_event(first == "before", rest),
        ("on", ("log" | "log-kind", "")) => Err(SyntaxError::NoPattern),
        ("on", ("log", pattern)) => Regex::new(pattern)
            .map(Event::Log)
            .map_err(|error| SyntaxError::Pattern(pattern.to_owned(), error)),
        ("on", ("log-kind", kind)) => Ok(Event::LogKind(kind.to_owned())),
        ("on", ("leader-change", "")) => Ok(Event::LeaderChange),
        ("on", ("restart", "")) => Ok(Event::Restart),
        ("on", ("catch-up", "")) => Ok(Event::CatchUp),
        ("at", ("crash-points", "")) => Ok(Event::CrashPoints),
        _ => Err(SyntaxError::Event(text.trim().to_owned())),
    }
}

fn parse_file_event(is_before: bool, text: &str) -> Result<Event, SyntaxError> {
    let (nth, text) = match split_first_word(text) {
        (ordinal, rest) if ordinal.starts_with(|c: char| c.is_ascii_digit()) => {
            let suffixes = ["st", "nd", "rd", "th"];
            let digits = suffixes.iter().find_map(|suffix| ordinal.strip_suffix(suffix));
            let nth = digits.unwrap_or(ordinal).parse().ok().filter(|nth| *nth > 0);
            (nth.ok_or_else(|| SyntaxError::Ordinal(ordinal.to_owned()))?, rest)
        }
        _ => (1, text),
    };
    let (name, glob) = split_first_word(text);
    let operation = OPERATIONS.into_iter().find(|operation| *operation == name);
    let operation = operation.ok_or_else(|| SyntaxError::Operation(name.to_owned()))?;
    if glob.contains(char::is_whitespace) {
        return Err(SyntaxError::GlobNotLast(glob.to_owned()));
    }
    if glob.starts_with('/') {
        return Err(SyntaxError::AbsoluteGlob(glob.to_owned()));
    }
    glob::Pattern::new(glob).map_err(|error| SyntaxError::Glob(glob.to_owned(), error.msg))?;
    let glob = if glob.is_empty() { "*" } else { glob }.to_owned();
    Ok(Event::File {
        is_before,
        nth,
        operation,
        glob,
    })
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == TriggerKind::Tour {
            return f.write_str(TOUR);
        }
        f.write_str(fault_name(&self.fault))?;
        if let Some((name, _)) = TARGETS.iter().find(|(_, target)| Some(*target) == self.target) {
            write!(f, " {name}")?;
        }
        for (keyword, time) in [("for", self.duration), ("delay", self.delay)] {
            if let Some(time) = time {
                write!(
                    f,
                    " {keyword} {}",
                    humantime::format_duration(time).to_string().replace(' ', "")
                )?;
            }
        }
        for (keyword, is_set) in [(" once", self.is_once), (" in-recovery", self.is_in_recovery)] {
            f.write_str(if is_set { keyword } else { "" })?;
        }
        if self.kind == TriggerKind::Stall && self.is_crash_point_search() {
            return Ok(());
        }
        write!(f, " {}", self.event)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File {
                is_before,
                nth,
                operation,
                glob,
            } => {
                let ordinal = match (nth % 10, nth % 100) {
                    _ if *nth == 1 => String::new(),
                    (_, 11..=13) | (0 | 4.., _) => format!(" {nth}th"),
                    (last, _) => format!(" {nth}{}", ["st", "nd", "rd"][last as usize - 1]),
                };
                write!(
                    f,
                    "{}{ordinal} {operation} {glob}",
                    if *is_before { "before" } else { "after" }
                )
            }
            Self::Log(pattern) => write!(f, "on log {pattern}"),
            Self::LogKind(kind) => write!(f, "{LOG_PREFIX}{kind}"),
            Self::LeaderChange => f.write_str("on leader-change"),
            Self::Restart => f.write_str("on restart"),
            Self::CatchUp => f.write_str("on catch-up"),
            Self::CrashPoints => f.write_str("at crash-points"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        let trigger = Trigger::parse(text, &["wipe"]).map_err(|error| error.to_string())?;
        Ok(trigger.to_string())
    }

    #[test]
    fn trigger_syntax_round_trips() {
        for text in [
            "kill before rename *.snap",
            "kill all for 1s500ms delay 5ms once after 12th sync wal/*",
            "pause leader on log became (pre-)?leader at term \\d+",
            "isolate-inbound node on catch-up",
            "kill after 22nd write *",
            "wipe majority on restart",
            "restart on catch-up",
            "link-delay leader for 2s on leader-change",
            "tour",
            "stall",
            "stall for 3s once before 2nd open *.snap",
            "kill other in-recovery on restart",
            "kill on log-kind # became leader",
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(text));
        }
        assert_eq!(parsed("scenarios").as_deref(), Ok("tour"));
        assert_eq!(parsed(" crash-points ").as_deref(), Ok("kill at crash-points"));
    }

    #[test]
    fn syntax_errors_suggest_fix() {
        for (text, remedy) in [
            ("before sync", "expected kill, pause"),
            ("wipes on restart", "isolate, wipe or another fault at the start"),
            ("bit-rot on restart", "use a sequence"),
            ("kill", "events are"),
            ("kill for soon on restart", "such as 500ms"),
            ("kill before fsync", "expected create, write"),
            ("kill before 0th sync", "such as 1st"),
            ("kill before sync a once", "before the event"),
            ("kill before sync /data/a", "relative"),
            ("kill before sync [", "invalid glob"),
            ("kill on log (", "invalid regular expression"),
            ("pause all on restart", "hits one node"),
            ("stall before rename", "one sync or open"),
            ("stall leader before sync", "one sync or open"),
            ("kill before open", "only a stall"),
            ("kill on log a\nb", "one line"),
        ] {
            assert!(
                parsed(text).is_err_and(|error| error.contains(remedy)),
                "{text}: {:?}",
                parsed(text)
            );
        }
    }

    #[test]
    fn random_trigger_text_is_rejected_or_round_trips() {
        let words: Vec<&str> =
            "all other in-recovery for delay 0s 1.5s once before before after after on log log sync sync open 4294967295th 13 * é ( \t restart"
                .split(' ')
                .collect();
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let mut valid = 0;
        for fault in ["kill", "kill", "stall"].into_iter().cycle().take(45_000) {
            let chosen: Vec<&str> = (0..rng.random_range(0..6))
                .filter_map(|_| words.choose(&mut rng).copied())
                .collect();
            if let Ok(text) = parsed(&format!("{fault} {}", chosen.join(" "))) {
                assert_eq!(parsed(&text), Ok(text));
                valid += 1;
            }
        }
        assert!(valid > 50, "{valid}");
    }
}
