//! The previous key in an event is the last state of the key before that event.
//!
//! If the watch requested it, it may only be absent if the event created the key or the revision before it was
//! compacted.
//!
//! Source: `Event.prev_kv` in etcd's `api/mvccpb/kv.proto`, `WatchCreateRequest.prev_kv` in `rpc.proto`.
//! Evidence: any write, read or other watch that shows a change of the key.

use super::read::{KnownChanges, Watch, WatchEvent};
use super::{GuaranteeViolation, describe_change};

pub(super) fn check_prev_kv_correct(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    for event in watch.events() {
        let Some(before) = &event.before else { continue };
        let key = event.key.as_str();
        let revision = event.revision;
        let previous = describe_change(&before.key, before.value.as_ref());
        let shown = format!("received {event} with the previous value {previous}");
        if before.key != key || event.creates_key() {
            return Some(GuaranteeViolation::new(
                revision,
                format!("{shown}, although the key did not exist before"),
            ));
        }
        if before.modified >= revision {
            return Some(GuaranteeViolation::new(
                revision,
                format!("{shown}, which was not written until revision {}", before.modified),
            ));
        }
        // Reports of other tools only have the value.
        let modified = match before.modified {
            0 => known.last_revision_with_value(key, before.value.as_ref(), revision),
            modified => Some(modified),
        };
        let Some(modified) = modified else { continue };
        let newer = known.first_change_between(key, modified, revision);
        if let Some((newer, fact)) = newer {
            let what = describe_change(key, fact.value.as_ref());
            let what = format!("{shown}, although revision {newer} had already replaced it ({what})");
            return Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what));
        }
        let written = known.change_at(key, modified);
        if let Some(fact) = written.filter(|fact| fact.value != before.value) {
            let what = describe_change(key, fact.value.as_ref());
            let what = format!("{shown}, although the change at revision {modified} was {what}");
            return Some(GuaranteeViolation::shown_by(fact.shown_by, revision, what));
        }
    }
    None
}

/// Finds an event that lacks the previous value that its watch requested.
pub(super) fn check_prev_kv_present(watch: &Watch, _: &KnownChanges) -> Option<GuaranteeViolation> {
    let lacks =
        |event: &&WatchEvent| event.before.is_none() && !event.creates_key() && event.revision > watch.compacted_max;
    let event = watch.events().find(lacks).filter(|_| watch.wants_previous)?;
    let resumed = watch
        .events()
        .find(|later| later.revision > event.revision && later.before.is_some());
    // etcd forgets the options of a watch when its client cancels it, and may still send events that were queued.
    if watch.is_canceled_by_client && resumed.is_none() {
        return None;
    }
    let later = resumed.map_or_else(String::new, |later| {
        format!("; the event at revision {} had one", later.revision)
    });
    Some(GuaranteeViolation::new(
        event.revision,
        format!(
            "requested previous values, but received {event} without one, although revision {} was not \
         compacted{later}",
            event.revision - 1
        ),
    ))
}
