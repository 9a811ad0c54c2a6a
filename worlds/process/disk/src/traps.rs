//! Traps, which hold a file operation until a fault has been injected, and the kinds of points where they can do so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use glob::{MatchOptions, Pattern};
use serde::{Deserialize, Serialize};

use crate::cluster_names::{CLUSTER_NAMES, ClusterNames};
use crate::control::{Control, HELD, KILLED, POINTS, POWER_FAILURE, TRAPS, WatchedFile};

/// Longest time for which an operation is held.
const HOLD_MAX: Duration = Duration::from_secs(10);

/// Interval between checks for the release of a held operation.
const HOLD_INTERVAL: Duration = Duration::from_millis(1);

/// Interval between updates of the counts on disk. A new kind of point is written at once.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// Number of kinds of points that are counted. Programs with random file names would have no end of them.
const KINDS_MAX: usize = 1_000;

/// A request to hold one file operation. All other requests to the disk wait meanwhile, unless it is set as a
/// [stall](Control::set_stalls).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Trap {
    /// A number that no other trap of this disk has had.
    pub id: u64,
    /// The operation to hold.
    pub matcher: Matcher,
    /// Set this while the operation is held to simulate a power failure there. The disk then never responds again,
    /// and its process must be killed.
    pub cuts_power: bool,
}

impl Trap {
    /// Creates a trap.
    pub fn new(id: u64, matcher: Matcher) -> Self {
        Self {
            id,
            matcher,
            cuts_power: false,
        }
    }
}

/// The operations that a [`Trap`] holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Matcher {
    /// The nth matching operation since the trap was set or the disk was mounted.
    Nth {
        /// `before` or `after`, a space, and `create`, `write`, `truncate`, `sync`, `rename` or `delete`.
        moment: String,
        /// A pattern for the path in the data directory. One without a slash matches names at any depth.
        glob: String,
        /// The ordinal, from 1.
        nth: u32,
    },
    /// The first operation whose kind of point is not among these.
    AnyExcept(BTreeSet<String>),
}

/// An operation that a trap holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Held {
    /// The id of the trap.
    pub trap: u64,
    /// The kind of point, such as `before rename *.snap`.
    pub point: String,
    /// The operation with its actual path, such as `before rename 0042.snap`.
    pub operation: String,
    /// What the power failure has lost; `None` until the power is cut, and empty if nothing.
    pub damage: Option<String>,
}

/// Counts the points that a disk passes, and finds the traps of one control file that match them.
#[derive(Debug)]
pub(crate) struct TrapMatcher {
    control: Control,
    traps: WatchedFile<Vec<Trap>>,
    /// Number of operations that each trap has matched.
    matched: BTreeMap<u64, u32>,
    points: BTreeMap<String, u64>,
    points_file: &'static str,
    names: WatchedFile<ClusterNames>,
    flushed: Instant,
}

impl TrapMatcher {
    pub(crate) fn new(control: Control, traps_file: &str, points_file: &'static str) -> Self {
        Self {
            traps: WatchedFile::new(&control, traps_file),
            matched: BTreeMap::new(),
            points: control.read(points_file).unwrap_or_default(),
            points_file,
            names: WatchedFile::new(&control, CLUSTER_NAMES),
            flushed: Instant::now(),
            control,
        }
    }

    /// Returns the trap with this ID, unless it has been removed.
    pub(crate) fn find_trap(&mut self, id: u64) -> Option<&Trap> {
        self.traps.get()?.iter().find(|trap| trap.id == id)
    }

    /// Counts a point, and returns it once for each trap that holds it. The first of `paths` names the point, and a trap
    /// may match any of them.
    pub(crate) fn match_point(&mut self, moment: &str, paths: &[&Path]) -> Vec<Held> {
        let Some(traps) = self.traps.get() else {
            return Vec::new();
        };
        let path = if paths[0].as_os_str().is_empty() {
            Path::new(".")
        } else {
            paths[0]
        };
        let point = format!("{moment} {}", file_kind_glob(&path.to_string_lossy()));
        let point = self.names.get().map(|names| names.generalize(&point)).unwrap_or(point);
        let is_new = !self.points.contains_key(&point);
        let is_counted = !is_new || self.points.len() < KINDS_MAX;

        self.matched.retain(|id, _| traps.iter().any(|trap| trap.id == *id));
        let mut triggered = Vec::new();
        for trap in traps {
            let (matches, nth) = match &trap.matcher {
                Matcher::Nth {
                    moment: wanted,
                    glob,
                    nth,
                } => {
                    let mut paths = paths[1..].iter().chain([&path]);
                    (wanted == moment && paths.any(|path| matches_glob(glob, path)), *nth)
                }
                Matcher::AnyExcept(points) => (is_counted && !points.contains(&point), 1),
            };
            if matches {
                let count = self.matched.entry(trap.id).or_default();
                *count = count.saturating_add(1);
                triggered.extend((*count == nth).then_some(trap.id));
            }
        }

        if is_counted {
            *self.points.entry(point.clone()).or_default() += 1;
        }
        if (is_new && is_counted) || !triggered.is_empty() || self.flushed.elapsed() >= FLUSH_INTERVAL {
            self.control.write_or_fail_disk(self.points_file, &self.points);
            self.flushed = Instant::now();
        }

        let held_by = |trap| Held {
            trap,
            point: point.clone(),
            operation: format!("{moment} {}", path.display()),
            damage: None,
        };
        triggered.into_iter().map(held_by).collect()
    }
}

/// The disk's side of the traps.
#[derive(Debug)]
pub(crate) struct Traps {
    control: Control,
    matcher: TrapMatcher,
    /// True if a held operation was released because its program is being killed.
    is_killed: bool,
}

impl Traps {
    pub(crate) fn new(control: Control) -> Self {
        control.remove(KILLED);
        Self {
            is_killed: false,
            matcher: TrapMatcher::new(control.clone(), TRAPS, POINTS),
            control,
        }
    }

    /// Returns true if the program was killed at the last point, so that the operation must not go on.
    pub(crate) fn is_killed(&self) -> bool {
        self.is_killed
    }

    /// Passes a point, and blocks while a trap holds it. `cut_power` damages the disk as a power failure would, and
    /// describes what it did.
    pub(crate) fn pass_point(&mut self, moment: &str, paths: &[&Path], cut_power: impl FnOnce(&str) -> String) {
        self.is_killed = false;
        for mut held in self.matcher.match_point(moment, paths) {
            if self.hold_until_released(&held) {
                held.damage = Some(cut_power(&held.point));
                self.control.write_or_fail_disk(HELD, &held);
                self.control.write_or_fail_disk(POWER_FAILURE, &held.damage);
                wait_for_kill();
            }
        }
    }

    /// Waits until the trap is removed. Returns true if the power is to be cut instead.
    fn hold_until_released(&mut self, held: &Held) -> bool {
        if self.control.is_killed() {
            return false;
        }
        self.control.write_or_fail_disk(HELD, held);
        let deadline = Instant::now() + HOLD_MAX;
        while Instant::now() < deadline {
            if self.control.is_killed() {
                self.is_killed = true;
                return false;
            }
            match self.matcher.find_trap(held.trap) {
                Some(trap) if trap.cuts_power || self.control.is_power_failure_requested() => return true,
                Some(_) => thread::sleep(HOLD_INTERVAL),
                None => break,
            }
        }
        self.control.remove(HELD);
        false
    }
}

/// Stops the disk after a power failure. The files no longer match what is in memory, so the program must not continue.
pub(crate) fn wait_for_kill() -> ! {
    thread::sleep(HOLD_MAX * 6);
    std::process::abort();
}

fn matches_glob(glob: &str, path: &Path) -> bool {
    let options = MatchOptions {
        require_literal_separator: true,
        ..MatchOptions::new()
    };
    let name = path.file_name().filter(|_| !glob.contains('/'));
    let text = name.unwrap_or(path.as_os_str()).to_string_lossy();
    Pattern::new(glob).is_ok_and(|pattern| pattern.matches_with(&text, options))
}

/// Returns a glob for the files that are like `path`: numbers, ids and random parts of names become `*`.
pub(crate) fn file_kind_glob(path: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric();
    let mut kind = String::new();
    for part in path.split_inclusive(|c| !is_word(c)) {
        let word = part.trim_end_matches(|c| !is_word(c));
        let stem = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
        let is_hex = word.chars().all(|c| c.is_ascii_hexdigit()) && (has_digit(word) || word.len() >= 8);
        if is_hex || has_random_case(word) || has_digit(stem) && !word.starts_with("tmp") {
            kind.push('*');
        } else if word.starts_with("tmp") && word.len() > 3 {
            kind.push_str("tmp*");
        } else {
            kind.push_str(stem);
            kind.extend((stem != word).then_some('*'));
        }
        match &part[word.len()..] {
            // A trigger is a line of words.
            space if space.contains(|c: char| c.is_whitespace() || c.is_control()) => kind.push('?'),
            separator => kind.push_str(&Pattern::escape(separator)),
        }
    }
    kind
}

/// Returns true if the word changes its case more often than a name in camel case does.
fn has_random_case(word: &str) -> bool {
    let pairs = word.as_bytes().windows(2);
    let changes = pairs.filter(|pair| pair[0].is_ascii_uppercase() != pair[1].is_ascii_uppercase());
    word.len() >= 6 && changes.count() * 2 >= word.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_and_ids_are_stripped_from_paths() {
        let kinds = [
            ("member/wal/0000000000000000-00000000000004d2.wal", "member/wal/*-*.wal"),
            ("member/snap/db", "member/snap/db"),
            ("version-2/log.100000001", "version-*/log.*"),
            ("base/5/16384_fsm", "base/*/*_fsm"),
            ("journal/WiredTigerLog.0000000001", "journal/WiredTigerLog.*"),
            ("ib_logfile0", "ib_logfile*"),
            ("S-R3F-YCsPmPjq/tav.idx", "S-*-*/tav.idx"),
            ("tmpk3x9q", "tmp*"),
            ("state.tmp", "state.tmp"),
            (".", "."),
        ];
        for (path, kind) in kinds {
            assert_eq!(file_kind_glob(path), kind);
        }
    }

    #[test]
    fn a_glob_without_a_slash_matches_names_at_any_depth() {
        let path = Path::new("member/snap/1.snap");
        assert!(
            ["*.snap", "*", "member/snap/*", "**/snap/*"]
                .iter()
                .all(|glob| matches_glob(glob, path))
        );
        assert!(
            !["snap", "snap/*", "member/*", "["]
                .iter()
                .any(|glob| matches_glob(glob, path))
        );
    }

    proptest! {
        /// A crash point can be repeated with its kind as the glob of a trigger.
        #[test]
        fn path_matches_glob_derived_from_it(path in "([a-fx-z0-9_*?\\[\\] é-][a-fx-z0-9._*é-]{0,9}/){0,2}(tmp)?[a-z0-9 *]{1,9}") {
            prop_assert!(matches_glob(&file_kind_glob(&path), Path::new(&path)), "{}", file_kind_glob(&path));
        }
    }
}
