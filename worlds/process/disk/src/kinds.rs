//! Groups the files of a recording into kinds, such as `wal/*.log`.
//!
//! [`file_kind_glob`] guesses from one name which of its parts vary. That fails for many random names: `state.qzkwpa` could be a
//! fixed one. A recording shows more, since a program that makes up names creates many that differ in only one word.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::recording::{FileAction, FileOperation};
use crate::traps::file_kind_glob;

/// Number of different words of one length, in the same place, from which on they count as random.
const RANDOM_WORDS_MIN: usize = 6;

/// The place of a word in a path: the kinds of the text around it, and its length.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct WordContext {
    before: String,
    length: usize,
    after: String,
}

/// The places at which a program's file names are random.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FileKinds(BTreeSet<WordContext>);

impl FileKinds {
    /// Adds the random names among the files that these operations create.
    pub fn learn<'a>(&mut self, operations: impl Iterator<Item = &'a FileOperation>) {
        let created = operations.filter(|one| {
            matches!(
                one.action,
                FileAction::Create(..) | FileAction::Link(_) | FileAction::Rename(_)
            )
        });
        let paths: BTreeSet<String> = created.map(FileOperation::name).collect();

        // A name in a random directory shows only once that directory is known, so this takes a pass for each level.
        for _ in 0..3 {
            let mut words: BTreeMap<WordContext, BTreeSet<String>> = BTreeMap::new();
            for path in &paths {
                self.visit_words(path, |place, word| {
                    _ = words.entry(place.clone()).or_default().insert(file_kind_glob(word))
                });
            }
            words.retain(|_, words| words.len() >= RANDOM_WORDS_MIN);
            self.0.extend(words.into_keys());
        }
    }

    /// Gives an operation the kind of its file.
    pub fn label(&self, operation: &mut FileOperation) {
        operation.file_kind = Some(self.classify_path(&operation.name()).into());
    }

    fn classify_path(&self, path: &str) -> String {
        match self.0.is_empty() {
            true => file_kind_glob(path),
            false => self.visit_words(path, |_, _| {}),
        }
    }

    /// Returns the kind of a path, and calls `visit` with each of its words.
    fn visit_words(&self, path: &str, mut visit: impl FnMut(&WordContext, &str)) -> String {
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        let mut kind = String::new();
        let mut rest = path;
        for part in path.split_inclusive(is_separator) {
            let word = part.trim_end_matches(is_separator);
            let place = WordContext {
                before: kind.clone(),
                length: word.len(),
                after: file_kind_glob(rest[word.len()..].split('/').next().unwrap_or_default()),
            };
            visit(&place, word);

            match self.0.contains(&place) {
                true => kind.push('*'),
                false => kind += &file_kind_glob(word),
            }
            kind += &file_kind_glob(&part[word.len()..]);
            rest = &rest[part.len()..];
        }
        kind
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_kinds_group_random_names_but_not_fixed_names() {
        let words = ["qzkwpa", "Hxmtuv", "pl_krs", "ZZQRTy", "mnopq7", "uvwxyz"];
        let paths = words.map(|word| [format!("state.{word}"), format!("jobs/{word}/{word}.tmp")]);
        let operations = paths
            .as_flattened()
            .iter()
            .map(|path| FileOperation::new(path.as_ref(), FileAction::Link("a".into())));
        let mut kinds = FileKinds::default();
        kinds.learn(Vec::from_iter(operations).iter());

        for (path, kind) in [
            ("state.unseen", "state.*"),
            ("jobs/unseen/other_.tmp", "jobs/*/*.tmp"),
            ("state.new", "state.new"),
            ("wal/log_17.backup", "wal/log_*.backup"),
        ] {
            assert_eq!(kinds.classify_path(path), kind);
        }
    }
}
