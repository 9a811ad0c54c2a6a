//! Unique: a watch receives each change once.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Unique". Evidence: the events of one
//! watch.

use itertools::Itertools;

use super::GuaranteeViolation;
use super::read::{Changes, Watch};

pub(super) fn check(watch: &Watch, _: &Changes) -> Option<GuaranteeViolation> {
    let mut again = watch.events().duplicates_by(|event| (event.revision, &event.key));
    let event = again.next()?;
    Some(GuaranteeViolation::new(
        event.revision,
        format!("received {event} twice"),
    ))
}
