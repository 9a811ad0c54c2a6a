//! Follows the logs of a run's nodes, and stamps each line with the time of the run.
//!
//! Nodes append to their logs directly, so a slow reader never blocks them, and no line is lost if Tribunal dies. A
//! thread sleeps on inotify, reads what was appended, and writes it to a stamped copy ([`tribunal_history::log`]), without secrets. A
//! stamp is therefore never earlier than its line, and later by the time that this thread needs to be scheduled.
//! Where inotify is not available, the thread polls.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use inotify::{EventMask, Inotify, WatchDescriptor, WatchMask, Watches};
use tribunal_history::log::{LINE_BYTES_MAX, LogLine, STAMPED_SUFFIX, node_of};
use tribunal_history::{NodeId, file};
use tribunal_secrets::{hide, hide_truncated};

use crate::support::harness::Harness;

/// Interval at which logs are read without inotify.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Number of bytes that are read from one log before the other logs get their turn.
const TURN_BYTES: u64 = 256 << 10;

/// Maximum size of a stamped copy, so that a runaway log does not fill the disk twice as fast.
const STAMPED_BYTES_MAX: u64 = 512 << 20;

type Subscriber = Box<dyn FnMut(&LogLine) -> ControlFlow<()> + Send>;

/// A source of the lines that nodes log. Clones share their subscribers.
#[derive(Clone, Default)]
pub struct LogFeed(Arc<Mutex<Vec<Subscriber>>>);

impl LogFeed {
    /// Calls `subscriber` with each new line of any node, until it returns `Break`.
    ///
    /// It runs on the thread that reads the logs, so it must return quickly and must not subscribe.
    pub fn subscribe(&self, subscriber: impl FnMut(&LogLine) -> ControlFlow<()> + Send + 'static) {
        let mut subscribers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        subscribers.push(Box::new(subscriber));
    }

    fn publish(&self, line: &LogLine) {
        let mut subscribers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        subscribers.retain_mut(|subscriber| subscriber(line).is_continue());
    }
}

impl std::fmt::Debug for LogFeed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("LogFeed").finish_non_exhaustive()
    }
}

/// The capture of the logs in a run directory: `nodes/NAME/log` and `node-logs/NAME.log`, whenever they appear.
#[derive(Debug)]
pub struct LogCapture {
    feed: LogFeed,
    stop: Arc<AtomicBool>,
    /// The watch of the run directory. Removing it wakes the thread.
    wake: Option<(Watches, WatchDescriptor)>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl LogCapture {
    /// Starts to follow the logs in `run_dir`. `clock` returns the time since the start of the run.
    pub fn start(run_dir: &Path, clock: impl Fn() -> Duration + Send + 'static) -> Self {
        Self::start_with(run_dir, Box::new(clock), Inotify::init().ok())
    }

    fn start_with(run_dir: &Path, clock: Box<dyn Fn() -> Duration + Send>, inotify: Option<Inotify>) -> Self {
        let wake = inotify.as_ref().and_then(|inotify| {
            let mut watches = inotify.watches();
            let watch = watches.add(run_dir, WatchMask::CREATE).ok()?;
            Some((watches, watch))
        });
        let feed = LogFeed::default();
        let stop = Arc::new(AtomicBool::new(false));
        let follower = LogFollower {
            run_dir: run_dir.to_owned(),
            clock,
            inotify: inotify.filter(|_| wake.is_some()),
            feed: feed.clone(),
            logs: BTreeMap::new(),
        };
        let stopped = Arc::clone(&stop);
        let follow = move || {
            // Triggers and checks depend on the lines.
            let report =
                |error: &io::Error| Harness::current().report(format_args!("cannot copy the nodes' logs: {error}"));
            follower.run(&stopped).inspect_err(report)
        };
        let thread = Harness::current().spawn_thread("the reader of the logs", follow).ok();
        Self {
            feed,
            stop,
            wake,
            thread,
        }
    }

    /// Returns the feed of new lines.
    pub fn feed(&self) -> LogFeed {
        self.feed.clone()
    }

    /// Reads what the logs have by now, and stops. Dropping the capture does the same, and ignores errors.
    ///
    /// # Errors
    /// Returns an error if a log could not be read or its stamped copy could not be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.stop_and_join()
    }

    fn stop_and_join(&mut self) -> io::Result<()> {
        self.stop.store(true, Ordering::SeqCst);
        if let Some((mut watches, watch)) = self.wake.take() {
            // This fails only if the directory was deleted, and then the thread is polling.
            let _ = watches.remove(watch);
        }
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(io::Error::other("the thread that reads the logs panicked")),
            None => Ok(()),
        }
    }
}

impl Drop for LogCapture {
    fn drop(&mut self) {
        // The harness has the error.
        let _ = self.stop_and_join();
    }
}

struct LogFollower {
    run_dir: PathBuf,
    clock: Box<dyn Fn() -> Duration + Send>,
    inotify: Option<Inotify>,
    feed: LogFeed,
    /// The logs, by their paths relative to the run directory.
    logs: BTreeMap<String, FollowedLog>,
}

impl LogFollower {
    fn run(mut self, stop: &AtomicBool) -> io::Result<()> {
        let mut may_have_new_files = true;
        while !stop.load(Ordering::SeqCst) {
            if may_have_new_files {
                self.open_new_logs()?;
            }
            let mut is_behind = false;
            for log in self.logs.values_mut() {
                is_behind |= log.read(TURN_BYTES, &self.clock, &self.feed)? == TURN_BYTES;
            }
            may_have_new_files = is_behind || self.wait_for_change();
        }
        self.open_new_logs()?;
        for log in self.logs.values_mut() {
            log.read(u64::MAX, &self.clock, &self.feed)?;
            if !log.line.is_empty() {
                log.end_line((self.clock)(), &self.feed)?;
            }
            log.stamped.flush()?;
        }
        Ok(())
    }

    /// Waits for a change. Returns false if the only changes are writes to known logs.
    fn wait_for_change(&mut self) -> bool {
        let mut buffer = [0; 4096];
        let Some(inotify) = &mut self.inotify else {
            thread::sleep(POLL_INTERVAL);
            return true;
        };
        let changes = inotify.read_events_blocking(&mut buffer);
        match changes.map(|events| events.fold(EventMask::empty(), |all, event| all | event.mask)) {
            Ok(changes) if !changes.contains(EventMask::IGNORED) => return changes != EventMask::MODIFY,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // A watch is gone, so changes could be missed.
            _ => self.inotify = None,
        }
        true
    }

    /// Opens the logs that are new. Each path is watched before it is read, so that no change falls in between.
    fn open_new_logs(&mut self) -> io::Result<()> {
        let mut names = self.watch_and_list("node-logs");
        for node in self.watch_and_list("nodes") {
            names.extend(self.watch_and_list(&node));
        }
        for name in names {
            let Some(node) = node_of(&name).filter(|_| !self.logs.contains_key(&name)) else {
                continue;
            };
            let path = self.run_dir.join(&name);
            if path.is_file() {
                self.watch(&path, WatchMask::MODIFY);
                let log = FollowedLog::open(node, &path, &self.run_dir.join(format!("{name}{STAMPED_SUFFIX}")))?;
                self.logs.insert(name, log);
            }
        }
        Ok(())
    }

    /// Watches a directory, and returns its entries. Both are relative to the run directory.
    fn watch_and_list(&mut self, directory: &str) -> Vec<String> {
        let path = self.run_dir.join(directory);
        if !path.is_dir() {
            return Vec::new();
        }
        self.watch(&path, WatchMask::CREATE | WatchMask::MOVED_TO);
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        let names = entries.map(|entry| format!("{directory}/{}", entry.file_name().display()));
        names.collect()
    }

    fn watch(&mut self, path: &Path, changes: WatchMask) {
        self.inotify
            .take_if(|inotify| inotify.watches().add(path, changes).is_err());
    }
}

struct FollowedLog {
    node: NodeId,
    file: File,
    /// Number of bytes that were read.
    position: u64,
    /// The start of a line whose end was not read yet.
    line: Vec<u8>,
    stamped: BufWriter<File>,
    stamped_bytes: u64,
}

impl FollowedLog {
    fn open(node: NodeId, path: &Path, stamped: &Path) -> io::Result<Self> {
        Ok(Self {
            node,
            file: File::open(path)?,
            position: 0,
            line: Vec::new(),
            stamped: BufWriter::new(file::create(stamped)?),
            stamped_bytes: 0,
        })
    }

    /// Reads at most `bytes_max` of the bytes that the log has now, and returns their number.
    fn read(&mut self, bytes_max: u64, clock: &dyn Fn() -> Duration, feed: &LogFeed) -> io::Result<u64> {
        let length = self.file.metadata()?.len();
        if length < self.position {
            // The node truncated its log.
            self.position = 0;
            self.file.rewind()?;
        }
        let bytes = bytes_max.min(length - self.position);
        if bytes == 0 {
            return Ok(0);
        }
        let now = clock();
        let mut reader = BufReader::new(self.file.try_clone()?.take(bytes));
        while let buffer @ [_, ..] = reader.fill_buf()? {
            let end = buffer.iter().position(|byte| *byte == b'\n');
            let piece = &buffer[..end.unwrap_or(buffer.len())];
            let used = piece.len() + usize::from(end.is_some());
            self.line.extend(piece.iter().take(LINE_BYTES_MAX - self.line.len()));
            self.position += used as u64;
            reader.consume(used);
            if end.is_some() {
                self.end_line(now, feed)?;
            }
        }
        self.stamped.flush()?;
        Ok(bytes)
    }

    fn end_line(&mut self, now: Duration, feed: &LogFeed) -> io::Result<()> {
        let time_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let text = String::from_utf8_lossy(&self.line);
        let mut line = LogLine::new(self.node, time_ns, text.trim_end_matches('\r'));
        let is_truncated = self.line.len() == LINE_BYTES_MAX;
        self.line.clear();

        // Triggers match the original.
        feed.publish(&line);
        let hide = if is_truncated { hide_truncated } else { hide };
        if let Cow::Owned(hidden) = hide(&line.text) {
            line.text = hidden;
        }
        if self.stamped_bytes >= STAMPED_BYTES_MAX {
            return Ok(());
        }
        self.stamped_bytes += line.text.len() as u64 + 12;
        if self.stamped_bytes >= STAMPED_BYTES_MAX {
            line.text = format!("tribunal: stopped copying this log at {} MiB", STAMPED_BYTES_MAX >> 20);
        }
        writeln!(self.stamped, "{line}")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::sync::mpsc;

    use tribunal_history::log::kind;

    use super::*;

    fn append(path: &Path, bytes: &[u8]) {
        fs::create_dir_all(path.parent().expect("a directory")).expect("creates it");
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(bytes)).expect("appends");
    }

    #[test]
    fn log_lines_are_timestamped_with_and_without_inotify() {
        for inotify in [Inotify::init().ok(), None] {
            let dir = tempfile::tempdir().expect("a directory");
            let micros = Arc::new(AtomicU64::new(1_500_000));
            let clock = Arc::clone(&micros);
            let clock = Box::new(move || Duration::from_micros(clock.load(Ordering::SeqCst)));
            let capture = LogCapture::start_with(dir.path(), clock, inotify);
            let (sender, lines) = mpsc::channel();
            let send = move |line: &LogLine| sender.send(format!("{} {line}", line.node)).is_ok();
            capture.feed().subscribe(move |line| match send(line) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            });
            let next = || lines.recv_timeout(Duration::from_secs(60)).expect("a line");

            let log = dir.path().join("nodes/n2/log");
            append(&log, b"first\r\nsec");
            assert_eq!(next(), "n2 1.500000 first");
            micros.store(2_000_001, Ordering::SeqCst);
            append(&log, b"ond \xff\n");
            assert_eq!(next(), "n2 2.000001 second \u{fffd}");
            append(&dir.path().join("nodes/n2/clients.log"), b"not a node\n");
            append(&dir.path().join("node-logs/n0.log"), b"maelstrom\n");
            assert_eq!(next(), "n0 2.000001 maelstrom");
            append(&log, &vec![b'x'; 1 << 20]);
            append(&log, b"\nno newline");
            capture.finish().expect("finishes");

            let stamped = fs::read_to_string(dir.path().join("nodes/n2/log.stamped")).expect("reads");
            let lines = stamped.lines().filter_map(|line| LogLine::parse(NodeId(2), line));
            let lines: Vec<_> = lines.map(|line| (line.time_ns, line.text.len())).collect();
            let later = 2_000_001_000;
            assert_eq!(
                lines,
                [(1_500_000_000, 5), (later, 10), (later, LINE_BYTES_MAX), (later, 10)]
            );
        }
    }

    #[test]
    fn log_line_kind_omits_numbers_ids_and_timestamps() {
        for (line, expected) in [
            (
                "812:X 26 Dec 2026 02:55:31.633 * +switch-master main 127.0.0.2 6379 127.0.0.3 6379",
                "#:X # * +switch-master main #",
            ),
            (
                r#"{"level":"info","ts":"2026-12-26T02:55:31Z","msg":"deadbeefcafe became  leader at term 3"}"#,
                "# became leader at term #",
            ),
            ("voters [1, 2, 3] after 1.5µs, é", "voters [#] after #, é"),
            ("{ not JSON 7", "{ not JSON #"),
            ("", ""),
        ] {
            assert_eq!(kind(line), expected);
        }
        for text in ["", "1.5 x", "x.000000 y", "99999999999999.000000 y", "1.-00000 y"] {
            assert_eq!(LogLine::parse(NodeId(1), text), None);
        }
    }
}
