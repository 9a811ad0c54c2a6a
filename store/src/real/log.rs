//! The member's log for its operator.
//!
//! The store emits [`tracing`] events and does not install a subscriber. A program that has none calls
//! [`Logging::install`].

use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Map, Value};
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use super::privacy;

/// Minimum time between two events from the same place in a library, which may report every failed request.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// The least severe events that are logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogLevel {
    /// Everything, including each step of openraft.
    Trace,
    /// Also openraft's informational events, warnings and errors.
    Debug,
    /// Changes of the leader, the members and their connections.
    #[default]
    Info,
    /// Problems that the cluster tolerates.
    Warn,
    /// Problems that stop this member from serving requests.
    Error,
}

impl FromStr for LogLevel {
    type Err = String;

    /// Accepts etcd's levels and `trace`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "trace" => Ok(Self::Trace),
            "debug" => Ok(Self::Debug),
            "info" | "" => Ok(Self::Info),
            "warn" => Ok(Self::Warn),
            "error" | "dpanic" | "panic" | "fatal" => Ok(Self::Error),
            _ => Err("use trace, debug, info, warn, error, panic or fatal".to_owned()),
        }
    }
}

/// The format of the log. Each event is one line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogFormat {
    /// Time, level, message and `name=value` fields.
    #[default]
    Console,
    /// A JSON object with etcd's keys `level`, `ts`, `logger` and `msg`, and the fields.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "console" => Ok(Self::Console),
            "json" => Ok(Self::Json),
            _ => Err("use console or json".to_owned()),
        }
    }
}

/// The settings of the log. The default is text on standard error, from level `info` on.
#[derive(Clone, Debug, Default)]
pub struct Logging {
    level: LogLevel,
    format: LogFormat,
    outputs: Vec<String>,
}

impl Logging {
    /// Sets the level.
    #[must_use]
    pub fn level(self, level: LogLevel) -> Self {
        Self { level, ..self }
    }

    /// Sets the format.
    #[must_use]
    pub fn format(self, format: LogFormat) -> Self {
        Self { format, ..self }
    }

    /// Sets the outputs: `stderr`, `stdout`, or the path of a file to append to. etcd's `default` and `systemd/journal`
    /// mean standard error, which systemd sends to the journal.
    #[must_use]
    pub fn outputs(self, outputs: Vec<String>) -> Self {
        Self { outputs, ..self }
    }

    /// Makes this the log of the whole process.
    ///
    /// # Errors
    /// A file cannot be opened, or the process already has a subscriber.
    pub fn install(&self) -> io::Result<()> {
        tracing::subscriber::set_global_default(self.subscriber()?).map_err(io::Error::other)
    }

    /// Logs the error with which the process ends, unless the log is the text on standard error where it is printed
    /// anyway.
    pub fn report(&self, error: &dyn fmt::Display) {
        if self.format != LogFormat::Console || !self.outputs.iter().all(|output| is_stderr(output)) {
            tracing::error!("{error}");
        }
    }

    fn subscriber(&self) -> io::Result<impl Subscriber + Send + Sync + use<>> {
        let mut outputs: Vec<Box<dyn Write + Send>> = Vec::new();
        if self.outputs.is_empty() || self.outputs.iter().any(|output| is_stderr(output)) {
            outputs.push(Box::new(io::stderr()));
        }
        for output in self.outputs.iter().filter(|output| !is_stderr(output)) {
            if output == "stdout" {
                outputs.push(Box::new(io::stdout()));
                continue;
            }
            let file = LogFile::open(output.into());
            let named =
                |error: io::Error| io::Error::new(error.kind(), format!("cannot open the log file {output}: {error}"));
            outputs.push(Box::new(file.map_err(named)?));
        }
        let lines = LineWriter {
            format: self.format,
            outputs: Mutex::new(outputs),
            limits_repeats: !matches!(self.level, LogLevel::Trace | LogLevel::Debug),
            last_logged: Mutex::default(),
        };
        Ok(tracing_subscriber::registry().with(lines).with(self.filter()))
    }

    /// The filter depends only on where an event comes from, so a disabled event costs one comparison.
    fn filter(&self) -> Targets {
        // openraft reports every failed call as a nested debug structure. The store has its own messages for an
        // unreachable peer and for the errors that stop consensus.
        let (own, raft) = match self.level {
            LogLevel::Trace => (Level::TRACE, LevelFilter::DEBUG),
            LogLevel::Debug => (Level::DEBUG, LevelFilter::INFO),
            LogLevel::Info => (Level::INFO, LevelFilter::OFF),
            LogLevel::Warn => (Level::WARN, LevelFilter::OFF),
            LogLevel::Error => (Level::ERROR, LevelFilter::OFF),
        };
        Targets::new()
            .with_default(own.min(Level::WARN))
            .with_target("tribunal", own)
            .with_target("openraft", raft)
    }
}

fn is_stderr(output: &str) -> bool {
    matches!(output, "stderr" | "default" | "systemd/journal" | "")
}

/// A file that is opened again once its path names another file, or none, so that a tool can rotate it.
struct LogFile {
    path: PathBuf,
    file: File,
    inode: u64,
}

impl LogFile {
    fn open(path: PathBuf) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).mode(privacy::FILE_MODE).open(&path)?;
        let inode = file.metadata()?.ino();
        Ok(Self { path, file, inode })
    }
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_current = fs::metadata(&self.path).is_ok_and(|named| named.ino() == self.inode);
        // If no new file can be opened, the old one is better than none.
        if !is_current && let Ok(reopened) = Self::open(self.path.clone()) {
            *self = reopened;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Writes each event as a line.
struct LineWriter {
    format: LogFormat,
    outputs: Mutex<Vec<Box<dyn Write + Send>>>,
    limits_repeats: bool,
    last_logged: Mutex<HashMap<Identifier, Instant>>,
}

impl LineWriter {
    fn is_repeat(&self, place: Identifier) -> bool {
        let mut last_logged = self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        let is_repeat = last_logged
            .get(&place)
            .is_some_and(|last| last.elapsed() < REPEAT_AFTER);
        if !is_repeat {
            last_logged.insert(place, Instant::now());
        }
        is_repeat
    }

    fn format_line(&self, event: &Event<'_>, logger: &str) -> String {
        let level = event.metadata().level().as_str();
        let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string();
        let mut fields = EventFields::default();
        event.record(&mut fields);
        if self.format == LogFormat::Json {
            let head = [
                ("level", level.to_ascii_lowercase()),
                ("ts", time),
                ("logger", logger.to_owned()),
                ("msg", fields.message),
            ];
            let mut object: Map<_, _> = head
                .into_iter()
                .map(|(key, text)| (key.to_owned(), text.into()))
                .collect();
            for (name, value) in fields.others {
                object.entry(name).or_insert(value);
            }
            return format!("{}\n", Value::Object(object));
        }
        let mut text = format!("{time} {level:<5} {logger}: {}", fields.message);
        for (name, value) in fields.others {
            let _ = write!(text, " {name}={value}");
        }
        // Messages contain names that clients chose. They must not start a line or control a terminal.
        let mut line = String::with_capacity(text.len() + 1);
        for character in text.chars() {
            if character.is_control() {
                line.extend(character.escape_default());
            } else {
                line.push(character);
            }
        }
        line + "\n"
    }
}

impl<S: Subscriber> Layer<S> for LineWriter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let logger = match event.metadata().target().split("::").next().unwrap_or_default() {
            "tribunal_store" => "store",
            "openraft" => "raft",
            other => other,
        };
        if logger != "store" && self.limits_repeats && self.is_repeat(event.metadata().callsite()) {
            return;
        }
        let line = self.format_line(event, logger);
        for output in self.outputs.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            // The member keeps running if an output is closed or full.
            let _ = output.write_all(line.as_bytes());
        }
    }
}

/// The fields of an event.
#[derive(Default)]
struct EventFields {
    message: String,
    others: Vec<(&'static str, Value)>,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => self.others.push((name, value.into())),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.push((field.name(), value.into()));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.push((field.name(), value.into()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.push((field.name(), value.into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lines that `emit` logs.
    fn logged(logging: Logging, emit: impl FnOnce()) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let logging = logging.outputs(vec![file.path().display().to_string()]);
        tracing::subscriber::with_default(logging.subscriber().expect("opens"), emit);
        let text = fs::read_to_string(file.path()).expect("reads");
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn log_level_filters_events_without_evaluating_them() {
        for (level, expected) in [("fatal", 1), ("warn", 2), ("INFO", 3), ("debug", 6), ("trace", 7)] {
            let mut evaluated = 0;
            let mut count = || {
                evaluated += 1;
                evaluated
            };
            let lines = logged(Logging::default().level(level.parse().expect("a level")), || {
                tracing::error!("{}", count());
                tracing::warn!("{}", count());
                tracing::info!("{}", count());
                tracing::debug!("{}", count());
                tracing::warn!(target: "openraft::core", "{}", count());
                tracing::info!(target: "openraft::core", "{}", count());
                tracing::debug!(target: "openraft::core", "{}", count());
                tracing::debug!(target: "h2::codec", "{}", count());
            });
            assert_eq!((lines.len(), evaluated), (expected, expected), "{level}: {lines:?}");
        }
        assert!("loud".parse::<LogLevel>().is_err());
    }

    #[test]
    fn renamed_log_file_is_created_again() {
        let rotated = tempfile::NamedTempFile::new().expect("a file");
        let path = rotated.path().with_extension("log");
        let mut file = LogFile::open(path.clone()).expect("opens");
        file.write_all(b"before").expect("written");
        fs::rename(&path, rotated.path()).expect("renamed");
        file.write_all(b"after").expect("written");

        assert_eq!(fs::read(rotated.path()).expect("reads"), b"before");
        assert_eq!(fs::read(&path).expect("reads"), b"after");
        fs::remove_file(path).expect("removed");
    }

    #[test]
    fn log_event_is_one_line_in_text_and_json() {
        let emit = || tracing::warn!(voters = 3, user = "a\"b", "first\nsecond\x1b[2J");
        let text = logged(Logging::default(), emit);
        let expected = r#"Z WARN  store: first\nsecond\u{1b}[2J voters=3 user="a\"b""#;
        assert!(text.len() == 1 && text[0].ends_with(expected), "{text:?}");

        let json = logged(Logging::default().format(LogFormat::Json), emit);
        let mut event: Value = serde_json::from_str(&json.concat()).expect("one object");
        let time = event["ts"].take();
        assert!(
            time.as_str()
                .is_some_and(|time| time.parse::<jiff::Timestamp>().is_ok())
        );
        let expected = serde_json::json!({
            "level": "warn", "ts": null, "logger": "store", "msg": "first\nsecond\x1b[2J", "voters": 3, "user": "a\"b"
        });
        assert_eq!(event, expected);
    }

    #[test]
    fn repeated_library_messages_are_limited_except_at_debug_level() {
        let emit = || (0..50).for_each(|_| tracing::warn!(target: "h2::proto", "a stream failed"));
        assert!((1..5).contains(&logged(Logging::default(), emit).len()));
        assert_eq!(logged(Logging::default().level(LogLevel::Debug), emit).len(), 50);
    }
}
