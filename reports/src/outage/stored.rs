//! Reads the cause of an outage from the finding of a run that has stored no results.

use tribunal_history::Finding;
use tribunal_history::finding::Heading;

use super::{CLIENT_ERROR, RECURRING, is_cause};
use crate::log_clues::is_routine;
use crate::stored::without_code;

/// Returns the error that sets a failed recovery apart from others: one that keeps recurring in a log, or else the one
/// that the clients got.
pub fn cause(finding: &Finding) -> Option<&str> {
    let recurring = finding
        .excerpts
        .iter()
        .find(|excerpt| excerpt.heading == Heading::from(RECURRING));
    let logged = recurring
        .and_then(|excerpt| excerpt.text.lines().next()?.split_once(": "))
        .filter(|(_, text)| is_cause(text));
    let returned = || {
        finding
            .context
            .as_str()
            .split_once(CLIENT_ERROR)?
            .1
            .split_once(": ")
            .filter(|(_, text)| !is_routine(without_code(text)))
    };
    logged.or_else(returned).map(|(_, text)| without_code(text))
}
