//! Describes changes and losses in words.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use super::unsynced::{ChangeEffect, Fate, Loss, Unsynced, UnsyncedChange};
use crate::traps::file_kind_glob;

/// Number of lost changes that a description names.
const NAMED_MAX: usize = 3;

/// Number of files that a list by file names.
const FILES_MAX: usize = 12;

impl UnsyncedChange {
    fn action_name(&self) -> &'static str {
        match &self.effect {
            ChangeEffect::Names { removed: None, .. } => "creation",
            ChangeEffect::Names { added: None, .. } => "deletion",
            ChangeEffect::Names { .. } => "rename",
            ChangeEffect::Resize { is_shrink: true, .. } => "truncation",
            ChangeEffect::Resize { .. } => "extension",
            ChangeEffect::Attributes(_) => "attribute change",
            ChangeEffect::Write { .. } => "write",
        }
    }

    /// Returns a name that is the same for similar changes, such as `append *.log`.
    pub(super) fn kind(&self) -> String {
        let verb = match &self.effect {
            _ if self.is_dropped => "dropped page",
            ChangeEffect::Write { range, old_length, .. } if range.end > *old_length => "append",
            ChangeEffect::Write { range, .. } if range.start == 0 => "header",
            _ => self.action_name(),
        };
        match &self.label.file_kind {
            Some(kind) => format!("{verb} {kind}"),
            None => format!("{verb} {}", file_kind_glob(&self.label.path.to_string_lossy())),
        }
    }

    /// Returns a noun phrase without its article.
    fn description(&self) -> String {
        let verb = self.action_name();
        let path = self.label.path.display();
        match (&self.effect, &self.label.from) {
            (ChangeEffect::Write { range, .. }, _) => {
                let range = self.dirty.as_ref().unwrap_or(range);
                format!(
                    "write to {path} (offset {}, {} bytes)",
                    range.start,
                    range.end - range.start
                )
            }
            (ChangeEffect::Resize { length, .. }, _) => format!("{verb} of {path} to {length} bytes"),
            (_, Some(from)) => format!("{verb} of {} to {path}", from.display()),
            _ => format!("{verb} of {path}"),
        }
    }

    /// Returns the predicate of a sentence about the change.
    fn describe_fate(&self, fate: &Fate) -> String {
        let ChangeEffect::Write { range, old_length, .. } = &self.effect else {
            return "was lost".to_owned();
        };
        let range = self.dirty.as_ref().unwrap_or(range);
        let size = range.end - range.start;
        let within = |bytes: &Range<u64>| bytes.end.min(range.end).saturating_sub(bytes.start.max(range.start));
        match fate {
            Fate::Lost => "was lost".to_owned(),
            Fate::Cut(at) => format!(
                "was torn after {} of {size} bytes",
                at.saturating_sub(range.start).min(size)
            ),
            Fate::Garbage(at) => format!(
                "extended the file, but left garbage from offset {} on",
                at.max(old_length).max(&range.start)
            ),
            Fate::Holes(holes) => {
                let missing: u64 = holes.iter().map(within).sum();
                let first = holes.first().map_or(0, |hole| hole.start).max(range.start);
                match missing == size && range.end > *old_length {
                    true => "extended the file, but left zeros in place of its data".to_owned(),
                    false => format!("was torn and lacks {missing} bytes, the first at offset {first}"),
                }
            }
        }
    }
}

impl Unsynced {
    /// Lists what a loss discards, as a clause that starts in lower case. It is empty if nothing is lost.
    pub fn describe(&self, loss: &Loss) -> String {
        let mut lost: Vec<_> = loss.iter().map(|(index, fate)| (&self.changes[*index], fate)).collect();
        // Partial writes and names are rarer than lost writes, and say more.
        lost.sort_by_key(|(change, fate)| (**fate == Fate::Lost, change.is_write()));
        let named = lost.iter().take(NAMED_MAX);
        let mut clauses: Vec<String> = named
            .map(|(change, fate)| format!("the {} {}", change.description(), change.describe_fate(fate)))
            .collect();
        if let Some(rest @ [_, ..]) = lost.get(NAMED_MAX..) {
            let paths: BTreeSet<_> = rest
                .iter()
                .map(|(change, _)| change.label.path.to_string_lossy())
                .collect();
            let others = if paths.len() > NAMED_MAX {
                " and other files"
            } else {
                ""
            };
            let paths = Vec::from_iter(paths.into_iter().take(NAMED_MAX)).join(", ");
            let changes = if rest.len() == 1 { "change" } else { "changes" };
            let were = if rest.len() == 1 { "was" } else { "were" };
            clauses.push(format!("{} more {changes} to {paths}{others} {were} lost", rest.len()));
        }
        match clauses.split_last() {
            Some((last, first @ [_, ..])) => format!("{}, and {last}", first.join(", ")),
            _ => clauses.concat(),
        }
    }

    /// Like [`Unsynced::describe`], with one clause for the lost writes of each file.
    pub(crate) fn describe_by_file(&self, loss: &Loss) -> Vec<String> {
        let mut by_file: BTreeMap<&Path, Vec<(&UnsyncedChange, &Fate)>> = BTreeMap::new();
        for (index, fate) in loss {
            let change = &self.changes[*index];
            by_file.entry(&change.label.path).or_default().push((change, fate));
        }

        let mut clauses = Vec::new();
        for (path, changes) in by_file.iter_mut().take(FILES_MAX) {
            let lost_range = |(change, fate): &(&UnsyncedChange, &Fate)| match (&change.effect, fate) {
                (ChangeEffect::Write { range, .. }, Fate::Lost) => Some(change.dirty.as_ref().unwrap_or(range).clone()),
                _ => None,
            };
            let writes = Vec::from_iter(changes.iter().filter_map(lost_range));
            if writes.len() > 1 {
                changes.retain(|change| lost_range(change).is_none());
                clauses.push(format!(
                    "{} writes to {} (offset {} and later, {} bytes) were lost",
                    writes.len(),
                    path.display(),
                    writes.iter().map(|range| range.start).min().unwrap_or(0),
                    writes.iter().map(|range| range.end - range.start).sum::<u64>()
                ));
            }

            let named = changes.iter().take(NAMED_MAX);
            clauses.extend(
                named.map(|(change, fate)| format!("the {} {}", change.description(), change.describe_fate(fate))),
            );
            clauses
                .extend((changes.len() > NAMED_MAX).then(|| format!("more changes to {} were lost", path.display())));
        }
        clauses.extend((by_file.len() > FILES_MAX).then(|| format!("{} files lost changes in all", by_file.len())));
        clauses
    }

    /// Says in a sentence or two why the changes of a loss were not safe. It is empty if nothing is lost.
    pub fn missing_sync(&self, loss: &Loss) -> String {
        let Some((index, fate)) = loss.first_key_value() else {
            return String::new();
        };
        let lost = &self.changes[*index];
        let path = &self.changes[*index].label.path;
        if lost.is_dropped {
            return format!(
                "A sync of {} failed, so Linux marked the page clean, and later syncs skip it.",
                path.display()
            );
        }
        if *fate != Fate::Lost {
            return "A write is not atomic until it is synced.".to_owned();
        }
        let synced = match path.parent().filter(|_| lost.is_name_change()) {
            Some(parent) if parent == Path::new("") => "the data directory".to_owned(),
            Some(parent) => format!("the directory {}", parent.display()),
            None => path.display().to_string(),
        };
        let mut later = self.changes.iter().enumerate().skip(*index).rev();
        // Changes to a file whose name is lost have no effect.
        let names = loss
            .keys()
            .map(|index| &self.changes[*index])
            .filter(|one| one.is_name_change());
        let unnamed: BTreeSet<_> = names.map(|one| one.file).collect();
        match later.find(|(index, later)| !loss.contains_key(index) && !unnamed.contains(&later.file)) {
            Some((_, kept)) => format!(
                "The later {} reached the disk. No sync of {synced} separates them.",
                kept.description()
            ),
            None => format!("No sync of {synced} follows it."),
        }
    }

    /// Returns the number of the operation that made the first change of a loss, unless a failed sync has dropped it.
    pub fn first_lost_operation(&self, loss: &Loss) -> Option<usize> {
        let change = &self.changes[*loss.keys().next()?];
        (!change.is_dropped).then_some(change.label.operation)
    }

    /// Returns true if a change of the operation with this number is not durable.
    pub fn has_operation(&self, number: usize) -> bool {
        self.changes.iter().any(|change| change.label.operation == number)
    }

    /// Returns names for what a loss discards that are the same for similar losses.
    pub fn cause(&self, loss: &Loss) -> BTreeSet<String> {
        let kinds = loss.iter().map(|(index, fate)| {
            let part = if *fate == Fate::Lost { "" } else { "part of " };
            format!("{part}{}", self.changes[*index].kind())
        });
        kinds.collect()
    }

    /// Returns the number of the operation that made each change, and what became of it if it is part of the loss.
    pub fn outcomes(&self, loss: &Loss) -> Vec<(usize, Option<String>)> {
        let outcomes = self.changes.iter().enumerate().map(|(index, change)| {
            (
                change.label.operation,
                loss.get(&index).map(|fate| change.describe_fate(fate)),
            )
        });
        outcomes.collect()
    }
}
