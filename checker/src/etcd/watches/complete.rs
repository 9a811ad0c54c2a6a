//! Reliable: between two events that a watch receives, it receives all others that it requested.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Reliable". Evidence: any write, read or
//! other watch that shows a change in between. Changes that nothing else shows are not checked.

use super::read::{KnownChanges, Watch};
use super::{GuaranteeViolation, describe_change, missed_changes};

pub(super) fn check_no_missed_events(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    let first = watch.events().next()?.revision;
    let (revision, key, fact) = missed_changes(watch, known).find(|(revision, ..)| *revision > first)?;
    let after = watch.events().find(|event| event.revision > revision)?.revision;
    let what = describe_change(key, fact.value.as_ref());
    let what =
        format!("never received the event at revision {revision} ({what}), although it received revision {after}");
    Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what))
}
