//! The losses that are worth trying. There are far too many to try them all, so simple ones stand for the rest, and
//! random ones cover what those miss.

use std::collections::BTreeSet;
use std::ops::Range;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::unsynced::{ChangeEffect, Fate, FileId, Level, Loss, Unsynced, UnsyncedChange};
use super::{PAGE, SECTOR};

/// Number of the newest writes, and of the newest other changes, that are each lost alone.
const SINGLES_MAX: usize = 6;

/// Number of the newest writes that are each torn.
const TORN_MAX: usize = 2;

/// A short description of a [`Loss`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossPattern {
    /// Everything reaches the disk, as after a plain kill.
    Nothing,
    /// Everything that is not synced is lost.
    Everything,
    /// All writes are lost, and names and truncations are kept.
    Writes,
    /// All name changes are lost.
    Names,
    /// All changes to the contents of one file are lost.
    File(FileId),
    /// The writes before the one with this index are lost.
    WritesBefore(usize),
    /// The change with this index is damaged.
    One(usize, Fate),
    /// A random loss with this seed.
    Random(u64),
}

impl Unsynced {
    /// Returns the patterns to try, simplest first. Each has a name that is the same for similar ones.
    pub fn patterns(&self, level: Level, seed: u64) -> Vec<(LossPattern, String)> {
        let mut patterns = vec![(LossPattern::Nothing, "nothing".to_owned())];
        let (writes, others): (Vec<_>, Vec<_>) = self
            .losable_changes(level)
            .rev()
            .partition(|(_, change)| change.is_write());
        let count = writes.len() + others.len();
        let oldest = [&writes, &others].map(|changes| changes.iter().skip(SINGLES_MAX).next_back());
        let newest = writes.iter().take(SINGLES_MAX).chain(others.iter().take(SINGLES_MAX));
        for (index, change) in newest.chain(oldest.into_iter().flatten()) {
            let age = if index + 1 == self.changes.len() {
                ""
            } else {
                "earlier "
            };
            patterns.push((LossPattern::One(*index, Fate::Lost), format!("{age}{}", change.kind())));
        }
        let mut add = |is_new: bool, pattern, name: &str| patterns.extend(is_new.then(|| (pattern, name.to_owned())));
        add(count > 1, LossPattern::Everything, "everything");
        add(writes.len() > 1 && !others.is_empty(), LossPattern::Writes, "writes");
        add(others.len() > 1 && !writes.is_empty(), LossPattern::Names, "names");
        if let [(last, _), _, _, ..] = writes[..] {
            add(true, LossPattern::WritesBefore(last), "earlier writes");
        }
        let mut files = BTreeSet::new();
        for (_, change) in &writes {
            if count > 2 && files.len() < SINGLES_MAX && files.insert(change.file) {
                add(true, LossPattern::File(change.file), &format!("each {}", change.kind()));
            }
        }
        for (index, change) in writes.iter().take(TORN_MAX) {
            for (fate, name) in torn_write_outcomes(change) {
                add(
                    true,
                    LossPattern::One(*index, fate),
                    &format!("{name} {}", change.kind()),
                );
            }
        }
        for number in 0..self.choices(level).saturating_sub(2).min(4) {
            add(true, LossPattern::Random(seed.wrapping_add(number)), "random");
        }
        patterns
    }

    /// Returns the loss that a pattern stands for at this level.
    pub fn loss(&self, level: Level, pattern: &LossPattern) -> Loss {
        let all = |is_lost: &dyn Fn(usize, &UnsyncedChange) -> bool| {
            let lost = self
                .losable_changes(level)
                .filter(|(index, change)| is_lost(*index, change));
            lost.map(|(index, _)| (index, Fate::Lost)).collect()
        };
        let wanted = match pattern {
            LossPattern::Nothing => Loss::new(),
            LossPattern::Everything => all(&|_, _| true),
            LossPattern::Writes => all(&|_, change| change.is_write()),
            LossPattern::Names => all(&|_, change| change.is_name_change()),
            LossPattern::File(file) => all(&|_, change| change.file == *file && !change.is_name_change()),
            LossPattern::WritesBefore(last) => all(&|index, change| index < *last && change.is_write()),
            LossPattern::One(index, fate) => Loss::from([(*index, fate.clone())]),
            LossPattern::Random(seed) => self.random_loss(level, &mut ChaCha8Rng::seed_from_u64(*seed)),
        };
        self.restrict(level, &wanted)
    }

    /// Returns the loss of a power failure that interrupts the newest change, which must be a write: the first half of it
    /// reaches the disk, with what that depends on, and the data of other files does not.
    ///
    /// Unlike `ext4`, this cuts an append within a page. A cluster run has too few kills to hit the end of a page.
    pub(crate) fn interrupted_write_loss(&self) -> Loss {
        let mut loss = self.loss(Level::Ext4, &LossPattern::Writes);
        if let Some(last) = self.changes.last() {
            loss.retain(|index, _| self.changes[*index].file != last.file);
            if let ChangeEffect::Write { range, .. } = &last.effect {
                loss.extend(aligned_midpoint(range, SECTOR).map(|at| (self.changes.len() - 1, Fate::Cut(at))));
            }
        }
        loss
    }

    fn random_loss(&self, level: Level, rng: &mut ChaCha8Rng) -> Loss {
        let mut is_drawn = |percent: u32| rng.next_u32() % 100 < percent;
        let percent = if is_drawn(50) { 50 } else { 15 };
        // A lost name hides everything else that happened to its file.
        let keeps_names = is_drawn(50);
        let mut loss = Loss::new();
        for (index, change) in self.losable_changes(level) {
            if !is_drawn(percent) || keeps_names && !change.is_write() {
                continue;
            }
            let fate = match &change.effect {
                ChangeEffect::Write { range, .. } if aligned_midpoint(range, SECTOR).is_some() && is_drawn(50) => {
                    let unit = if aligned_midpoint(range, PAGE).is_some() && is_drawn(50) {
                        PAGE
                    } else {
                        SECTOR
                    };
                    let numbers = (range.start / unit..range.end.div_ceil(unit)).filter(|_| is_drawn(50));
                    let holes: Vec<_> = numbers.map(|number| number * unit..(number + 1) * unit).collect();
                    (!holes.is_empty()).then_some(Fate::Holes(holes))
                }
                _ => Some(Fate::Lost),
            };
            loss.extend(fate.map(|fate| (index, fate)));
        }
        loss
    }

    /// Returns the number of sectors, lengths and names that may each be lost or kept. The number of crash states is
    /// about two to this power.
    pub fn choices(&self, level: Level) -> u64 {
        let choices = self.losable_changes(level).map(|(_, change)| match &change.effect {
            ChangeEffect::Write { range, old_length, .. } => {
                let length = u64::from(range.end > *old_length && level == Level::Posix);
                range.end.div_ceil(SECTOR) - range.start / SECTOR + length
            }
            _ => 1,
        });
        choices.sum()
    }
}

/// Returns the multiple of `unit` near the middle of a range, if the range crosses one.
fn aligned_midpoint(range: &Range<u64>, unit: u64) -> Option<u64> {
    let below = range.start.midpoint(range.end) / unit * unit;
    [below, below + unit]
        .into_iter()
        .find(|at| range.start < *at && *at < range.end)
}

/// Returns the ways in which a write may reach the disk in part.
fn torn_write_outcomes(change: &UnsyncedChange) -> Vec<(Fate, String)> {
    let ChangeEffect::Write {
        range,
        old_length,
        tears,
        ..
    } = &change.effect
    else {
        return Vec::new();
    };
    let start = range.start / SECTOR * SECTOR;
    let end = range.end.next_multiple_of(SECTOR);
    let hole = |bytes: Range<u64>| Fate::Holes(Vec::from([bytes]));
    let is_append = range.end > *old_length;
    let mut fates = Vec::new();
    if let Some(half) = aligned_midpoint(range, PAGE).or(aligned_midpoint(range, SECTOR)) {
        let mut boundaries = vec![half, start + SECTOR, end - SECTOR];
        boundaries.sort_unstable();
        boundaries.dedup();
        for at in boundaries {
            fates.push((Fate::Cut(at), "end of".to_owned()));
            fates.push((hole(start..at), "start of".to_owned()));
        }
        if half + SECTOR < range.end {
            fates.push((hole(half..half + SECTOR), "middle of".to_owned()));
        }
        if is_append && half > *old_length {
            fates.push((hole(half..end), "zeros at the end of".to_owned()));
            fates.push((Fate::Garbage(half), "garbage at the end of".to_owned()));
        }
    }
    if is_append {
        fates.push((hole(start..end), "zeros in".to_owned()));
        fates.push((Fate::Garbage(start), "garbage in".to_owned()));
    }
    for at in tears {
        // Each field of a header deserves a try.
        let place = if range.start == 0 {
            at.to_string()
        } else {
            "part".to_owned()
        };
        fates.push((Fate::Cut(*at), format!("bytes from {place} of")));
        fates.push((hole(start..*at), format!("bytes up to {place} of")));
    }
    fates
}
