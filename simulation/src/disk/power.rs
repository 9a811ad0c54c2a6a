//! Effects of a power loss on a disk.
//!
//! The fate of each file is drawn by weight. In each directory, a random prefix of the unsynced name changes survives:
//! file systems with a journal keep the order within a directory, and POSIX guarantees nothing between directories.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::content::{FileContent, SECTOR, split_at_units};
use super::settings::UnsyncedWeights;
use super::state::{ContentChange, DiskState, RngStream};
use crate::random::{random_below, random_bool};

enum UnsyncedOutcome {
    Lost,
    Prefix,
    Reordered,
    Kept,
}

impl DiskState {
    /// Drops everything that is not synced, except for what survives by chance.
    pub(super) fn lose_power(&mut self) {
        self.changed.otherwise += 1;
        let numbers: Vec<u64> = self.inodes.keys().copied().collect();
        for number in numbers {
            let Some(inode) = self.inodes.get_mut(&number) else {
                continue;
            };
            inode.opens = 0;
            let unsynced = std::mem::take(&mut inode.unsynced);
            let mut content = (*inode.durable).clone();
            if !unsynced.is_empty() {
                self.counters.crashes_with_unsynced += 1;
                self.apply_surviving_changes(unsynced, &mut content);
            }
            // The restarted node reads the file from its beginning, and so do outside readers.
            content.coalesce();
            if let Some(inode) = self.inodes.get_mut(&number) {
                inode.seen.clone_from(&content);
                inode.durable = Arc::new(content);
            }
        }
        self.lose_unsynced_name_changes();
    }

    fn apply_surviving_changes(&mut self, unsynced: Vec<(u64, ContentChange)>, content: &mut FileContent) {
        match self.draw_unsynced_outcome() {
            UnsyncedOutcome::Lost => {}
            UnsyncedOutcome::Kept => {
                for (_, change) in unsynced {
                    change.apply(content);
                }
            }
            UnsyncedOutcome::Prefix => {
                let whole = random_below(self.rng(RngStream::Crash), unsynced.len() as u64 + 1) as usize;
                for (index, (_, change)) in unsynced.into_iter().enumerate() {
                    if index < whole {
                        change.apply(content);
                    } else if index == whole
                        && let ContentChange::Write(offset, bytes) = change
                    {
                        let sectors = split_at_units(offset, bytes.len() as u64, SECTOR).count() as u64;
                        let survive = random_below(self.rng(RngStream::Crash), sectors);
                        let end = split_at_units(offset, bytes.len() as u64, SECTOR)
                            .take(survive as usize)
                            .last();
                        let end = end.map_or(0, |piece| piece.to);
                        self.counters.torn_writes += u64::from(end > 0);
                        if end > 0 {
                            content.write(offset, bytes.slice(..end));
                        }
                    }
                }
            }
            UnsyncedOutcome::Reordered => {
                for (_, change) in unsynced {
                    match change {
                        ContentChange::SetLen(length) => {
                            if random_bool(self.rng(RngStream::Crash), 0.5) {
                                content.set_len(length);
                            }
                        }
                        ContentChange::Write(offset, bytes) => {
                            let mut kept = 0;
                            let mut lost = 0;
                            for piece in split_at_units(offset, bytes.len() as u64, SECTOR) {
                                if random_bool(self.rng(RngStream::Crash), 0.5) {
                                    content.write(offset + piece.from as u64, bytes.slice(piece.from..piece.to));
                                    kept += 1;
                                } else {
                                    lost += 1;
                                }
                            }
                            self.counters.torn_writes += u64::from(kept > 0 && lost > 0);
                            // The new length may be on the medium before the bytes, which then read as zeros.
                            if random_bool(self.rng(RngStream::Crash), 0.5) {
                                content.extend(offset + bytes.len() as u64);
                            }
                        }
                    }
                }
            }
        }
    }

    fn draw_unsynced_outcome(&mut self) -> UnsyncedOutcome {
        let UnsyncedWeights {
            lost,
            prefix,
            reordered,
            kept,
        } = self.settings.unsynced;
        let weights = [lost, prefix, reordered, kept].map(u64::from);
        let mut drawn = random_below(self.rng(RngStream::Crash), weights.iter().sum());
        let mut fates = [
            UnsyncedOutcome::Lost,
            UnsyncedOutcome::Prefix,
            UnsyncedOutcome::Reordered,
            UnsyncedOutcome::Kept,
        ]
        .into_iter();
        for weight in weights {
            let outcome = fates.next().unwrap_or(UnsyncedOutcome::Lost);
            if drawn < weight {
                return outcome;
            }
            drawn -= weight;
        }
        UnsyncedOutcome::Lost
    }

    fn lose_unsynced_name_changes(&mut self) {
        let renames = std::mem::take(&mut self.renames);
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        for change in &renames {
            *counts.entry(change.directory().to_owned()).or_default() += 1;
        }
        let mut survive: BTreeMap<String, u64> = BTreeMap::new();
        for (folder, count) in counts {
            let is_all_lost = matches!(self.draw_unsynced_outcome(), UnsyncedOutcome::Lost);
            let drawn = random_below(self.rng(RngStream::Crash), count + 1);
            survive.insert(folder, if is_all_lost { 0 } else { drawn });
        }
        for change in renames {
            match survive.get_mut(change.directory()) {
                Some(left) if *left > 0 => {
                    *left -= 1;
                    change.apply(&mut self.durable);
                }
                _ => self.counters.names_lost += 1,
            }
        }
        self.seen.clone_from(&self.durable);
        let named: Vec<u64> = self.durable.values().copied().collect();
        self.inodes.retain(|number, _| named.contains(number));
    }
}
