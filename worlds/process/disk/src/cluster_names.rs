//! Learns the parts of file names that a store chooses anew for each cluster, such as the ID of a Raft group.
//!
//! Within one cluster, such a word looks like a fixed one. It shows only when another cluster has a different word in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};

use crate::control::Control;

pub(crate) const CLUSTER_NAMES: &str = "cluster-names.json";

/// Shorter words are too often fixed names that only one test has reached, such as `snap` and `lock`.
const WORD_LENGTH_MIN: usize = 6;

/// The text around a word in a kind of file: all of the path before it, and the rest of its own name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Place {
    before: String,
    after: String,
}

/// The places at which clusters have words of their own, each with the length of those words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNames(BTreeSet<(Place, usize)>);

impl ClusterNames {
    /// Compares the kinds of point that several clusters have passed, such as `after sync wal/*.log`.
    pub fn learn(&mut self, clusters: &[BTreeSet<String>]) {
        // A name in a random directory shows only once that directory is known.
        while self.learn_one_level(clusters) {}
    }

    /// Returns true if it has learned something.
    fn learn_one_level(&mut self, clusters: &[BTreeSet<String>]) -> bool {
        let mut places = BTreeMap::<Place, BTreeMap<String, BTreeSet<usize>>>::new();
        for (cluster, points) in clusters.iter().enumerate() {
            for point in points {
                self.visit_words(point, |place, word| {
                    let words = places.entry(place.clone()).or_default();
                    words.entry(word.to_owned()).or_default().insert(cluster);
                });
            }
        }

        let known = self.0.len();
        for (place, words) in &places {
            for (word, owners) in words.iter().filter(|(word, _)| word.len() >= WORD_LENGTH_MIN) {
                let mut alike = words
                    .iter()
                    .filter(|(other, _)| other.len() == word.len())
                    .map(|(_, owners)| owners);

                // Another cluster's word may have been recognized as random by its form.
                let is_replaced = alike
                    .clone()
                    .chain(words.get("*"))
                    .any(|others| others.is_disjoint(owners));
                if is_replaced && alike.all(|owners| owners.len() == 1) {
                    self.0.insert((place.clone(), word.len()));
                }
            }
        }
        self.0.len() > known
    }

    /// Adds what was learned elsewhere.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns true if no such name is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a kind of point with `*` for each word that belongs to one cluster.
    pub fn generalize(&self, point: &str) -> String {
        match self.is_empty() {
            true => point.to_owned(),
            false => self.visit_words(point, |_, _| {}),
        }
    }

    fn visit_words(&self, point: &str, mut visit: impl FnMut(&Place, &str)) -> String {
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '*';
        let (moment, mut rest) = point.split_at(point.rfind(' ').map_or(0, |space| space + 1));
        let mut path = String::new();

        for part in rest.split_inclusive(is_separator) {
            let word = part.trim_end_matches(is_separator);
            let place = Place {
                before: path.clone(),
                after: rest[word.len()..]
                    .split_inclusive('/')
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            };
            visit(&place, word);

            path += if self.0.contains(&(place, word.len())) {
                "*"
            } else {
                word
            };
            path += &part[word.len()..];
            rest = &rest[part.len()..];
        }
        format!("{moment}{path}")
    }
}

impl Control {
    /// Sets the words that the disk leaves out of its kinds of point. It must precede the first traps.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_cluster_names(&self, names: &ClusterNames) -> io::Result<()> {
        self.write(CLUSTER_NAMES, names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generalizes_only_words_that_differ_between_clusters() {
        for (first, second, path, expected) in [
            (
                "g-qzkwpa/journal",
                "g-hxmtuv/journal",
                "g-unseen/journal",
                "g-*/journal",
            ),
            ("qzkwpa/mnopqr.log", "hxmtuv/stuvwx.log", "unseen/others.log", "*/*.log"),
            ("S-*-Qzkwpa/wal", "S-*-*/wal", "S-*-Qzkwpa/wal", "S-*-*/wal"),
            ("manifest snapshot", "manifest", "snapshot", "snapshot"),
            ("manifest snapshot", "manifest metadata", "snapshot", "snapshot"),
            ("* snapshot", "*", "snapshot", "snapshot"),
            ("snap", "lock", "snap", "snap"),
        ] {
            let point = |path: &str| format!("after sync {path}");
            let mut names = ClusterNames::default();
            names.learn(&[first, second].map(|paths| paths.split(' ').map(point).collect()));
            assert_eq!(names.generalize(&point(path)), point(expected));
        }
    }
}
