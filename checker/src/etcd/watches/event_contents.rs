//! An event shows the change that was made, and is one that the watch requested and has not canceled.
//!
//! Source: `WatchCreateRequest` in etcd's `api/etcdserverpb/rpc.proto`, which holds the keys and the filters of a
//! watch. Evidence: any write, read or other watch that shows the change, and all changes by the request that made the
//! revision.

use super::read::{KnownChanges, Watch};
use super::{GuaranteeViolation, describe_change};

pub(super) fn check_event_contents(watch: &Watch, known: &KnownChanges) -> Option<GuaranteeViolation> {
    if let Some(event) = &watch.after_cancel {
        let what = format!("received {event} after the server had confirmed that the watch was canceled");
        return Some(GuaranteeViolation::new(event.revision, what));
    }
    for event in watch.events() {
        let key = event.key.as_str();
        let revision = event.revision;
        let received = format!("received {event}");
        if !watch.range.contains(key) || !watch.passes_filters(event.value.as_ref()) {
            return Some(GuaranteeViolation::new(
                revision,
                format!("{received}, which does not match its keys or filters"),
            ));
        }
        if let Some((operation, changed)) = known.whole.get(&revision)
            && !changed.iter().any(|changed| changed == key)
        {
            let what = format!("{received}, but that revision only changed {}", changed.join(", "));
            return Some(GuaranteeViolation::shown_by(*operation, revision, what));
        }
        let fact = known.change_at(key, revision);
        if let Some(fact) = fact.filter(|fact| fact.value != event.value) {
            let what = describe_change(key, fact.value.as_ref());
            return Some(GuaranteeViolation::shown_by(
                fact.shown_by,
                revision,
                format!("{received}, but the actual change was {what}"),
            ));
        }
    }
    None
}
