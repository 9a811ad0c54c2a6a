//! Ordered: a watch receives events in the order of their revisions.
//!
//! Source: <https://etcd.io/docs/v3.5/learning/api_guarantees/#watch-apis>, "Ordered". Evidence: the events of one
//! watch.

use itertools::Itertools;

use super::GuaranteeViolation;
use super::read::{KnownChanges, Watch};

pub(super) fn check_revision_order(watch: &Watch, _: &KnownChanges) -> Option<GuaranteeViolation> {
    let mut pairs = watch.events().tuple_windows();
    let (before, event) = pairs.find(|(before, event)| before.revision > event.revision)?;
    let what = format!("received {event} out of order, after revision {}", before.revision);
    Some(GuaranteeViolation::new(event.revision, what))
}
