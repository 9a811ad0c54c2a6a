//! The notes below a failure: how it was found, what it assumes, and how to accept it.

use tribunal_history::campaign::SeenFailure;

use super::ingredient::{Ingredient, format_by_kind};
use super::journal::SmallestTest;
use tribunal_harness::support::counted;

pub(super) fn describe_smallest_test(smallest: &SmallestTest, occurs_under_usual_load: bool) -> Vec<String> {
    let mut notes = vec![describe_origin(smallest)];
    let needed = smallest
        .features
        .iter()
        .filter(|one| **one != Ingredient::HeavyLoad || !occurs_under_usual_load);
    notes.extend(needed.filter_map(describe_assumption));

    // A crash state that loses nothing may still depend on a power failure during its tour.
    if notes.len() == 1 && !smallest.features.contains(&Ingredient::CrashTest) {
        notes.push("assumes: nothing about disks or clocks".to_owned());
    }
    notes
}

/// Explains how to keep a failure from failing later searches.
pub(super) fn acceptance_note(failure: &SeenFailure) -> String {
    // The file of a shipped system cannot be edited.
    if !failure.system.contains(".toml") {
        return "to fail only on other failures, pass these results to `--baseline`, with `--only-new`".to_owned();
    }
    format!(
        "to accept a known failure, add `[[search.accepted]]` to the system file, with `failure = {:?}`, a `reason` and \
         an `until` date",
        failure.id
    )
}

fn describe_origin(smallest: &SmallestTest) -> String {
    if smallest.features.contains(&Ingredient::CrashTest) {
        return match smallest.crash_state {
            Some(number) => format!(
                "found by a crash test; to start that state again, run `tribunal rerun DIRECTORY/findings/{number} --trust`"
            ),
            None => "found during the tour of a crash test".to_owned(),
        };
    }

    let rate = match smallest.tries {
        0 => "the search ended before it was repeated".to_owned(),
        tries => format!(
            "it failed again in {} of {}",
            smallest.repeats,
            counted(tries as usize, "repetition")
        ),
    };
    let needed = smallest
        .features
        .iter()
        .filter(|feature| !matches!(feature, Ingredient::Assumes(_)));
    let needed = format_by_kind(needed.map(|feature| (feature, String::new()))).join("; ");
    format!("smallest test ({needed}): {rate}")
}

fn describe_assumption(feature: &Ingredient) -> Option<String> {
    match feature {
        Ingredient::Assumes(assumption) => {
            let (key, what) = assumption.key_and_description();
            Some(format!(
                "assumes: the store tolerates {what}; if not, set `tolerates.{key} = false` in the `[search]` table of its system file"
            ))
        }
        Ingredient::PosixState => Some(
            "assumes: a file system with weaker guarantees than ext4 and XFS; if yours is one of these, use `--filesystem ext4`"
                .to_owned(),
        ),
        Ingredient::HeavyLoad => {
            Some("assumes: the store tolerates a heavy load; if not, limit it with `--concurrency`".to_owned())
        }
        _ => None,
    }
}
