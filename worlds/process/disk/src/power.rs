//! Power failures of a running disk. The [model](crate::model) decides what is lost, at level `ext4`.
//!
//! The underlying directory has the durable contents of each file, and the newest names. A power failure therefore
//! writes the unsynced data that survives, and reverts the name changes that do not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use fuser::INodeNo;

use crate::control::{Control, DiscardedChanges, SEED};
use crate::inodes::{InodeTable, OpenFile};
use crate::journal::{Journal, NameChange};
use crate::model::{ChangeEffect, ChangeOrigin, Fate, Level, Loss, LossPattern, Unsynced};

/// The control file with the number of power failures at each kind of point.
const FAILURES: &str = "power-failures.json";

/// Number of unsynced changes at which the file of the oldest one is written back.
const CHANGES_MAX: usize = 1 << 14;

/// Number of unsynced name changes at which they become durable. Each may hold a deleted file open.
const NAME_CHANGES_MAX: usize = 256;

/// Number of lost bytes that are searched for the values of clients.
const SCANNED_BYTES_MAX: u64 = 1 << 18;

/// The place of a power failure among the file operations.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PowerFailurePoint {
    BeforeOperation,
    DuringWrite,
    AfterOperation,
}

/// What a running disk has not made durable.
#[derive(Debug)]
pub(crate) struct VolatileState {
    unsynced: Unsynced,
    /// The means to revert the name changes of `unsynced`.
    journal: Journal,
    control: Control,
    began: Instant,
}

impl VolatileState {
    pub(crate) fn new(control: Control) -> Self {
        Self {
            unsynced: Unsynced::default(),
            journal: Journal::default(),
            control,
            began: Instant::now(),
        }
    }

    pub(crate) fn has_name_changes(&self) -> bool {
        self.journal.len() > 0
    }

    fn push_change(&mut self, file: INodeNo, effect: ChangeEffect, path: &Path, from: Option<&Path>) {
        let label = ChangeOrigin {
            operation: 0,
            time: self.began.elapsed(),
            path: path.to_owned(),
            from: from.map(Path::to_owned),
            file_kind: None,
            modified: None,
        };
        self.unsynced.push(file.0, effect, label);
    }

    pub(crate) fn write(&mut self, file: INodeNo, path: &Path, range: Range<u64>, old_length: u64) {
        if !range.is_empty() {
            let effect = ChangeEffect::Write {
                range,
                old_length,
                sectors: Arc::default(),
                tears: Vec::new(),
            };
            self.push_change(file, effect, path, None);
        }
    }

    pub(crate) fn resize(&mut self, file: INodeNo, path: &Path, length: u64, old_length: u64) {
        if length != old_length {
            let is_shrink = length < old_length;
            self.push_change(file, ChangeEffect::Resize { length, is_shrink }, path, None);
        }
    }

    /// Adds a change of names. Without a way to revert it, it is durable, and so are all before it.
    pub(crate) fn change_names(&mut self, removed: Option<&Path>, added: Option<&Path>, revert: Option<NameChange>) {
        let (Some(revert), Some(path)) = (
            revert.filter(|_| self.journal.len() < NAME_CHANGES_MAX),
            added.or(removed),
        ) else {
            self.unsynced.commit(|change| !change.is_write());
            return self.forget_durable_names();
        };
        let entry = |path: &Path| (0, path.into());
        let effect = ChangeEffect::Names {
            removed: removed.map(entry),
            added: added.map(entry),
        };
        self.push_change(INodeNo(0), effect, path, removed.filter(|_| added.is_some()));
        self.journal.push(revert);
    }

    pub(crate) fn sync(&mut self, file: INodeNo) {
        // Names are not tied to their files here, so any sync keeps them all. That only leaves out states.
        self.unsynced.commit(|change| !change.is_write());
        self.unsynced.sync(file.0);
        self.forget_durable_names();
    }

    pub(crate) fn fail_sync(&mut self, file: INodeNo, length: u64) {
        self.unsynced.fail_sync(file.0, length, |_| Arc::default());
    }

    pub(crate) fn sync_all(&mut self) {
        self.unsynced = Unsynced::default();
        self.journal.keep_newest(0);
    }

    fn forget_durable_names(&mut self) {
        let changes = &mut self.unsynced.changes;
        changes.retain(|change| !(change.is_name_change() && change.is_committed));
        self.journal
            .keep_newest(changes.iter().filter(|change| change.is_name_change()).count());
    }

    /// Does what the kernel does over time: commits old name changes, and writes old data back.
    pub(crate) fn write_back(&mut self, nodes: &mut InodeTable) -> io::Result<()> {
        self.unsynced.advance_time(self.began.elapsed());
        self.forget_durable_names();
        let changes = &mut self.unsynced.changes;
        // The data of a deleted file is gone once it is closed.
        changes.retain(|change| change.is_name_change() || nodes.open_file_mut(INodeNo(change.file)).is_ok());
        let excess = changes.len().saturating_sub(CHANGES_MAX);
        let due = changes.iter().enumerate().filter(|(index, change)| {
            change.is_write() && !change.is_dropped && (change.is_committed || *index < excess)
        });
        for file in BTreeSet::from_iter(due.map(|(_, change)| change.file))
            .into_iter()
            .map(INodeNo)
        {
            nodes.open_file_mut(file).map_or(Ok(()), OpenFile::sync)?;
            self.sync(file);
        }
        Ok(())
    }

    /// Turns the underlying directory into a state after a power failure, and says what was lost. `point` is the kind of
    /// place at which it happens. The disk must not be used afterwards.
    pub(crate) fn cut_power(&mut self, nodes: &mut InodeTable, moment: PowerFailurePoint, point: &str) -> String {
        let applied = self.write_back(nodes).and_then(|()| {
            let loss = self.draw_loss(moment, point)?;
            let changes = DiscardedChanges {
                clauses: self.unsynced.describe_by_file(&loss),
                numbers: self.lost_numbers(nodes, &loss)?,
            };
            self.apply_loss(nodes, &loss)?;
            self.control.write(crate::control::DISCARDED, &changes)?;
            Ok(changes.clauses.join("; "))
        });
        applied.unwrap_or_else(|error| {
            crate::host::exit_on_disk_failure(format_args!("cannot simulate a power failure: {error}"));
            format!("some unsynced changes were lost ({error})")
        })
    }

    /// Chooses a loss. The first two power failures at a point, and every second one after them, lose as much as they can
    /// without undoing the operation before them, so that a trigger has a known effect. The others are random.
    fn draw_loss(&self, moment: PowerFailurePoint, point: &str) -> io::Result<Loss> {
        let mut counts: BTreeMap<String, u64> = self.control.read(FAILURES)?;
        let count = *counts
            .entry(point.to_owned())
            .and_modify(|count| *count += 1)
            .or_insert(1);
        self.control.write(FAILURES, &counts)?;
        let of = |pattern| self.unsynced.loss(Level::Ext4, &pattern);
        let mut loss = match moment {
            _ if count > 2 && count % 2 == 1 => {
                let mut seed = DefaultHasher::new();
                (self.control.read::<u64>(SEED)?, point, count).hash(&mut seed);
                of(LossPattern::Random(seed.finish()))
            }
            PowerFailurePoint::BeforeOperation => of(LossPattern::Everything),
            PowerFailurePoint::DuringWrite => return Ok(self.unsynced.interrupted_write_loss()),
            PowerFailurePoint::AfterOperation => of(LossPattern::Writes),
        };
        // Only the newest contents are in memory, so the writes before a lost truncation cannot survive.
        let changes = self.unsynced.changes.iter().enumerate();
        let is_shrink = |effect: &ChangeEffect| matches!(effect, ChangeEffect::Resize { is_shrink: true, .. });
        let lost_shrinks = changes
            .clone()
            .filter(|(index, change)| is_shrink(&change.effect) && loss.contains_key(index));
        let files = BTreeSet::from_iter(lost_shrinks.map(|(_, change)| change.file));
        let writes = changes.filter(|(_, change)| change.is_write() && files.contains(&change.file));
        loss.extend(writes.map(|(index, _)| (index, Fate::Lost)));
        Ok(self.unsynced.restrict(Level::Ext4, &loss))
    }

    /// Returns the decimal numbers in the newest of the lost writes, by file.
    fn lost_numbers(&self, nodes: &mut InodeTable, loss: &Loss) -> io::Result<BTreeMap<String, BTreeSet<u64>>> {
        let mut numbers = BTreeMap::<_, BTreeSet<_>>::new();
        let mut bytes_left = SCANNED_BYTES_MAX;
        for change in loss.keys().rev().map(|index| &self.unsynced.changes[*index]) {
            if let ChangeEffect::Write { range, .. } = &change.effect
                && let Ok(open) = nodes.open_file_mut(INodeNo(change.file))
            {
                let length = bytes_left.min(range.end - range.start);
                bytes_left -= length;
                let bytes = open.contents.read(&open.file, range.start, length)?;
                let words = bytes.split(|byte| !byte.is_ascii_digit());
                let found = words.filter_map(|word| str::from_utf8(word).ok()?.parse::<u64>().ok());
                numbers
                    .entry(change.label.path.display().to_string())
                    .or_default()
                    .extend(found);
            }
        }
        Ok(numbers)
    }

    fn apply_loss(&mut self, nodes: &mut InodeTable, loss: &Loss) -> io::Result<()> {
        let mut survivors: BTreeMap<u64, (Vec<Range<u64>>, u64)> = BTreeMap::new();
        let mut lost_names = 0;
        for (index, change) in self.unsynced.changes.iter().enumerate() {
            let fate = loss.get(&index);
            lost_names += usize::from(change.is_name_change() && fate.is_some());
            let Some(open) = nodes
                .open_file_mut(INodeNo(change.file))
                .ok()
                .filter(|_| fate != Some(&Fate::Lost))
            else {
                continue;
            };
            let durable_length = open.file.metadata()?.len();
            let (ranges, length) = survivors.entry(change.file).or_insert((Vec::new(), durable_length));
            match change.effect {
                ChangeEffect::Resize { length: new, is_shrink } if is_shrink => {
                    open.file.set_len(new.min(durable_length))?;
                    ranges.iter_mut().for_each(|range| range.end = range.end.min(new));
                    *length = new.min(*length);
                }
                ChangeEffect::Resize { length: new, .. } => *length = new.max(*length),
                _ => {
                    let (parts, end) = change.surviving_ranges(fate);
                    ranges.extend(parts);
                    *length = end.max(*length);
                }
            }
        }
        for (file, (ranges, length)) in survivors {
            if let Ok(open) = nodes.open_file_mut(INodeNo(file)) {
                open.contents.persist_ranges(&open.file, ranges, length)?;
            }
        }
        self.journal.revert(lost_names)
    }
}
