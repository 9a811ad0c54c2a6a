//! Unique: a watch receives each change once.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Unique". Evidence: the events of one
//! watch.

use itertools::Itertools;

use super::GuaranteeViolation;
use super::read::{KnownChanges, Watch};

pub(super) fn check_no_duplicate_events(watch: &Watch, _: &KnownChanges) -> Option<GuaranteeViolation> {
    let mut again = watch.events().duplicates_by(|event| (event.revision, &event.key));
    let event = again.next()?;
    Some(GuaranteeViolation::new(
        event.revision,
        format!("received {event} twice"),
    ))
}
