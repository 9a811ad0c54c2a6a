//! The IDs of a search's failures, which name their cause and not the faults of their test.

use itertools::Itertools as _;
use tribunal_history::campaign::Failure;
use tribunal_history::{PropertyClass, Report, log};

use crate::commands::campaigns::failure;
use crate::verdict::headline::EXIT_SEPARATOR;

/// The last part of every ID. In a campaign, the requested faults stand there, and comparisons ignore them.
const ANY_FAULTS: &str = "all";

/// Number of words of a crash message that its ID keeps.
const WORDS_MAX: usize = 8;

/// Returns the failures of a test.
pub(super) fn failures(report: &Report) -> Vec<Failure> {
    let mut failures = failure::failures(report, ANY_FAULTS);
    let crash = report.properties.iter().find(|property| property.id == "no-crash");
    let Some((crash, failure)) = crash.zip(failures.iter_mut().find(|failure| failure.property == "no-crash")) else {
        return failures;
    };
    let id = format!("no-crash/{}/{ANY_FAULTS}", crash_name(&crash.detail));
    failure.id.clone_from(&id);
    // A cluster that cannot start makes no progress either.
    for failure in failures
        .iter_mut()
        .filter(|failure| failure.class == PropertyClass::Liveness)
    {
        failure.after = Some(id.clone());
    }
    failures
}

/// Returns the words of the first node's error that stay the same from run to run.
fn crash_name(detail: &str) -> String {
    let first = detail.split(EXIT_SEPARATOR).next().unwrap_or(detail);
    let message = first.split_once(": ").map_or(first, |(_, message)| message);
    let kind = log::kind(message);
    let plain = kind.split_whitespace().filter(|word| !word.contains(['/', '#']));
    let words = plain.flat_map(|word| word.split(|c: char| !c.is_ascii_alphabetic()));
    let name = words.filter(|word| word.len() > 1).take(WORDS_MAX).join("-");
    match name.is_empty() {
        true => "unknown".to_owned(),
        false => name.to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_is_named_by_its_message_without_nodes_numbers_and_paths() {
        let exit = |node: u8, error: &str| format!("n{node} exited unexpectedly (exit code 1): {error}");
        let one = exit(1, "ValueError: bad record at 4096 in /runs/a/n1/log");
        let same = exit(3, "ValueError: bad record at 77 in /runs/b/n3/log");
        let other = exit(2, "KeyError: 'term'");
        assert_eq!(crash_name(&one), "valueerror-bad-record-at-in");
        assert_eq!(crash_name(&format!("{same}{EXIT_SEPARATOR}{other}")), crash_name(&one));
        assert_eq!(crash_name(&other), "keyerror-term");
    }
}
