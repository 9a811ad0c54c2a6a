//! Atomic: the changes of one revision arrive together, in one response, or in the fragments of one if the watch
//! requested fragments.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Atomic". Evidence: the events of one
//! watch, and any write, read or other watch that shows a change of the same revision.

use super::read::{KnownChanges, Response, Watch};
use super::{GuaranteeViolation, describe_change, missed_changes};

pub(super) fn check_revisions_not_split(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    let mut last = None;
    for response in &watch.responses {
        let Response::Events(events) = response else { continue };
        let first = events.first().map(|event| event.revision);
        if let Some(revision) = first.filter(|_| first == last) {
            return Some(GuaranteeViolation::new(
                revision,
                format!("received the events of revision {revision} in two separate responses"),
            ));
        }
        last = events.last().map(|event| event.revision);
    }
    let received = |revision| watch.events().find(|event| event.revision == revision);
    missed_changes(watch, known).find_map(|(revision, key, fact)| {
        let other = received(revision)?;
        let one = describe_change(&other.key, other.value.as_ref());
        let another = describe_change(key, fact.value.as_ref());
        let what = format!("received only part of revision {revision}: it got {one}, but not {another}");
        Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what))
    })
}
